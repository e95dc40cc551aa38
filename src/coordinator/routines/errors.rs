//! RAISE, ASSERT, exception handlers and diagnostics.

use super::{
    frame::Frame,
    steps::{Flow, run_steps},
    values::Typed,
};
use crate::{
    base::{sqlstate::SqlState, types::TypeKind, value::Value},
    coordinator::{
        execution::nested::{held_rows::before_effect, send_notices},
        state::{
            connection::{Connection, Notice},
            transaction::subtransaction::Subtransaction,
        },
    },
    error::{Effect, Error, Result},
    sql::syntax::{
        conditions,
        program::{Block, Diagnostic, Raise, Sql, Target},
    },
};

/// Runs the body of a block in a subtransaction, and a handler if that fails.
pub async fn run_guarded(frame: &mut Frame<'_>, block: &Block) -> Result<Flow> {
    before_effect(&mut frame.execution).await?;
    let (connection, cursors) = (&mut *frame.execution.connection, frame.routines.cursors.mark());
    let subtransaction = Subtransaction::begin(connection)?;
    frame.guarded_blocks += 1;
    let flow = run_steps(frame, &block.body).await;
    frame.guarded_blocks -= 1;
    let error = match flow {
        Ok(flow) => {
            subtransaction.release(frame.execution.connection);
            return Ok(flow);
        }
        Err(error) => error,
    };
    let takes = |conditions: &[_]| conditions.iter().any(|condition| conditions::matches(*condition, error.state()));
    let handler = block.handlers.iter().find(|handler| takes(&handler.conditions));
    let located = frame.located(error.clone());
    let connection = &mut *frame.execution.connection;
    let Some(handler) = handler.filter(|_| connection.cancel.check().is_ok() && may_be_caught(&located)) else {
        subtransaction.release(connection);
        return Err(error);
    };
    frame.routines.cursors.close_since(cursors);
    connection.open_transaction().kv.reads_mut().note_error(&error);
    subtransaction.roll_back(connection).await?;
    let error = connection.facts().style.types.resolve_error(located);
    frame.provide(block.error_slot, Typed::text(error.state().as_str()));
    frame.provide(block.error_slot + 1, Typed::text(error.message()));
    let outer = frame.caught.replace(error);
    let flow = run_steps(frame, &handler.body).await;
    frame.caught = outer;
    flow
}

/// Conflicts and lost leaders are for the session, which runs the whole statement again. They say nothing about the data.
fn may_be_caught(error: &Error) -> bool {
    let is_transient = error.is_retryable() || error.has_lost_leader() || error.is_damaged_replica();
    !error.is_stale_catalog() && error.effect() == Effect::NotDone && (is_raised(error) || !is_transient)
}

/// Whether a body has raised an error itself. Its state then says nothing about the server.
pub fn is_raised(error: &Error) -> bool {
    error.context().and_then(|context| context.lines().next()).is_some_and(|line| line.ends_with(" at RAISE"))
        && !error.is_stale_snapshot()
        && error.not_owner().is_none()
}

/// RAISE without anything.
pub fn raise_again(frame: &mut Frame<'_>) -> Error {
    let Some(error) = frame.caught.clone() else { return outside_handler("RAISE without parameters") };
    frame.place = None;
    error
}

fn outside_handler(what: &str) -> Error {
    let message = format!("{what} cannot be used outside an exception handler");
    Error::new(SqlState::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER, message)
}

pub async fn raise(frame: &mut Frame<'_>, raise: &Raise) -> Result<()> {
    let mut options = Vec::new();
    if let Some(pieces) = &raise.format {
        let mut message = pieces.first().cloned().unwrap_or_default();
        for (argument, piece) in raise.arguments.iter().zip(pieces.iter().skip(1)) {
            message += frame.text_of(argument).await?.as_deref().unwrap_or("<NULL>");
            message += piece;
        }
        options.push((Diagnostic::Message, message));
    }
    options.extend(raise.condition.iter().map(|(_, written)| (Diagnostic::State, written.clone())));
    for (option, value) in &raise.options {
        if options.iter().any(|(given, _)| given == option) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "RAISE option already specified"));
        }
        let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "RAISE statement option cannot be null");
        options.push((*option, frame.text_of(value).await?.ok_or_else(null)?));
    }
    let error = error_of(raise.severity, options)?;
    let Some(severity) = raise.severity else { return Err(error) };
    send_notices(frame.execution.connection).await?;
    tell(frame.execution.connection, severity, error);
    Ok(())
}

fn error_of(severity: Option<&str>, options: Vec<(Diagnostic, String)>) -> Result<Error> {
    let given =
        |wanted: Diagnostic| options.iter().find(|(option, _)| *option == wanted).map(|(_, text)| text.as_str());
    let state = match (given(Diagnostic::State), severity) {
        (Some(written), _) => conditions::coded(written).map_or_else(|| conditions::named(written), Ok)?,
        (None, None) => SqlState::RAISE_EXCEPTION,
        (None, Some("WARNING")) => SqlState::WARNING,
        (None, Some(_)) => SqlState::SUCCESSFUL_COMPLETION,
    };
    let message = given(Diagnostic::Message).or(given(Diagnostic::State)).unwrap_or(state.as_str());
    let mut error = Error::new(state, message);
    for (option, text) in &options {
        error = match option {
            Diagnostic::Detail => error.with_detail(text),
            Diagnostic::Hint => error.with_hint(text),
            Diagnostic::Column => error.with_column(text),
            Diagnostic::Constraint => error.with_constraint(text),
            Diagnostic::DataType => error.with_data_type(text),
            Diagnostic::Table | Diagnostic::Schema => error.with_table(
                given(Diagnostic::Schema).unwrap_or_default(),
                given(Diagnostic::Table).unwrap_or_default(),
            ),
            _ => error,
        };
    }
    Ok(error)
}

pub fn tell(connection: &Connection, severity: &'static str, error: Error) {
    let least = connection.settings.get("client_min_messages").unwrap_or_default();
    let is_wanted = match severity {
        "DEBUG" => least.starts_with("debug"),
        "LOG" => least.starts_with("debug") || least == "log",
        _ => connection.settings.wants(severity),
    };
    if is_wanted {
        connection.notices.push(Notice { severity, error });
    }
}

pub async fn assert(frame: &mut Frame<'_>, condition: &Sql, message: Option<&Sql>) -> Result<()> {
    let is_off = frame.execution.connection.settings.get("plpgsql.check_asserts").is_some_and(|value| value == "off");
    if is_off || frame.holds(condition).await? {
        return Ok(());
    }
    let message = if let Some(message) = message { frame.text_of(message).await? } else { None };
    Err(Error::new(SqlState::ASSERT_FAILURE, message.as_deref().unwrap_or("assertion failed")))
}

pub async fn diagnostics(frame: &mut Frame<'_>, items: &[(Target, Diagnostic)]) -> Result<()> {
    for (target, item) in items {
        let value = match (item, &frame.caught) {
            (Diagnostic::RowCount, _) => Typed::of(Value::Int8(frame.row_count as i64), TypeKind::Int8),
            (Diagnostic::Context, _) => Typed::text(&frame.shown_place().unwrap_or_default()),
            (_, Some(error)) => Typed::text(&item_of(error, *item).unwrap_or_default()),
            (_, None) => return Err(outside_handler("GET STACKED DIAGNOSTICS")),
        };
        frame.assign(target, value).await?;
    }
    Ok(())
}

fn item_of(error: &Error, item: Diagnostic) -> Option<String> {
    let state = error.state();
    let text = match item {
        Diagnostic::State => Some(state.as_str()),
        Diagnostic::Message => Some(error.message()),
        Diagnostic::Detail => error.detail(),
        Diagnostic::Hint => error.hint(),
        Diagnostic::ErrorContext => error.context(),
        Diagnostic::Column => error.column(),
        Diagnostic::Constraint => error.constraint(),
        Diagnostic::DataType => error.data_type(),
        Diagnostic::Table => error.table(),
        Diagnostic::Schema => error.schema(),
        Diagnostic::RowCount | Diagnostic::Context => None,
    };
    text.map(str::to_owned)
}
