//! `POST /sql`: runs a script, or one statement with parameters, in a session that lasts for one request.

mod notices;
pub(super) mod params;
mod rows;

use crate::{
    base::sqlstate::SqlState,
    coordinator::{Fetch, Session, Started, Startup},
    error::{Effect, Error, Result},
    server::http::{
        parameters::{invalid, shorten},
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use futures_lite::future::or;
use notices::Notices;
use rows::Rows;
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use std::{collections::BTreeMap, future::pending};

/// The default database, and the user of a node without credentials.
const DEFAULT_NAME: &str = "distdb";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    sql: String,
    /// Kept as text, so that no digit of a number is lost.
    #[serde(borrow)]
    params: Option<Vec<&'a RawValue>>,
    database: Option<String>,
    settings: Option<BTreeMap<String, Value>>,
    session: Option<String>,
}

pub(super) fn group() -> Group {
    let handler =
        |request| async move { Ok(answer(&request).await.unwrap_or_else(|error| Response::sql_error(error, None))) };
    Group { routes: vec![Route::post("/sql", handler).with_level(Level::User)], openapi: include_str!("../sql.json") }
}

async fn answer(request: &Request) -> Result<Response> {
    request.query()?.finish()?;
    let body: Body = request.json()?;
    refuse_nul("sql", &body.sql)?;
    let mut session = request.coordinator()?.open_session_as(request.principal()?, startup(&body)?)?;
    session.set_tls(request.guard().tls);
    // A PostgreSQL client only gets a warning for some bad settings.
    if let Some(warning) = session.take_notices().pop() {
        return Err(warning.error);
    }
    let watcher = session.watcher();
    let cancel = async {
        request.disconnected().await;
        watcher.give_up();
        pending().await
    };
    let run = Run { request, session, notices: Notices::default(), may_have_committed: false };
    Ok(or(cancel, run.execute(&body.sql, body.params.as_deref().unwrap_or_default())).await)
}

fn startup(body: &Body) -> Result<Startup> {
    let mut parameters = Vec::new();
    for (name, value) in body.settings.iter().flatten() {
        let refuse = |why: &str, hint: &str| Err(invalid(format!("setting \"{}\" {why}", shorten(name)), hint));
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => return refuse("must be a single value", "Give a string, a number or a boolean."),
        };
        // A session would accept these and forget them before its first statement.
        if let Some("isolation" | "read_only" | "deferrable") = name.to_lowercase().strip_prefix("transaction_") {
            return refuse("applies to one transaction", "Put default_ before its name.");
        }
        refuse_nul("a setting's name", name)?;
        refuse_nul("a setting", &text)?;
        parameters.push((name.clone(), text));
    }
    parameters.extend(body.session.clone().map(|token| ("distdb.session".to_owned(), token)));
    let database = body.database.clone().unwrap_or_else(|| DEFAULT_NAME.into());
    Ok(Startup { user: DEFAULT_NAME.into(), database, parameters, remote: "http".into() })
}

/// The PostgreSQL protocol cannot carry a NUL in text, so none may reach the catalog or a row by this route.
fn refuse_nul(what: &str, text: &str) -> Result<()> {
    if !text.contains('\0') {
        return Ok(());
    }
    Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, format!("{what} contains a NUL character"))
        .with_hint("Text cannot hold \\u0000; use bytea."))
}

/// Replaces the hint that is meant for clients of the PostgreSQL protocol.
fn hint_at_params(error: Error) -> Error {
    match error.state() {
        SqlState::UNDEFINED_PARAMETER => error.with_hint("Give the values of $1, $2, … in \"params\"."),
        _ => error,
    }
}

/// The statements of one request.
struct Run<'a> {
    request: &'a Request,
    session: Session,
    notices: Notices,
    /// An error from here on cannot say that nothing was changed.
    may_have_committed: bool,
}

impl Run<'_> {
    async fn execute(mut self, sql: &str, params: &[&RawValue]) -> Response {
        let outcome = self.run_to_end(sql, params).await;
        self.notices.take_from(&mut self.session);
        let notices = std::mem::take(&mut self.notices).into_json();
        let error = match outcome {
            Ok((rows, tag)) => return rows.finish(&tag, &self.session.token(), notices),
            Err(error) => error,
        };
        let has_effect = self.may_have_committed || self.session.has_written_replicas();
        let error = if has_effect { error.with_effect(Effect::Unknown) } else { error };
        let error = self.session.style().types.resolve_error(error);
        self.session.fail(&error).await;
        // Dropping the session rolls back too, but in the background: the next request could still meet its locks.
        if self.session.transaction_status() != b'I'
            && let Err(error) = self.script("ROLLBACK").await
        {
            tracing::debug!(%error, "a transaction is left to roll back in the background");
        }
        Response::sql_error(error, notices)
    }

    async fn run_to_end(&mut self, sql: &str, params: &[&RawValue]) -> Result<(Rows, String)> {
        let _memory = self.session.admit(sql).await?;
        let (rows, tag) = if params.is_empty() { self.script(sql).await? } else { self.statement(sql, params).await? };
        self.session.end_batch().await?;
        if self.session.transaction_status() != b'I' {
            return Err(Error::new(SqlState::INVALID_TRANSACTION_STATE, "the request left a transaction open")
                .with_detail("The transaction was rolled back.")
                .with_hint("End it with COMMIT in the same request."));
        }
        Ok((rows, tag))
    }

    /// The rows and the command tag of the last statement.
    async fn script(&mut self, sql: &str) -> Result<(Rows, String)> {
        let mut script = self.session.parse_script(sql).await?;
        let (mut left, mut outcome) = (script.statements(), None);
        while let Some(statement) = self.session.next_statement(&mut script).await? {
            left = left.saturating_sub(1);
            let started = self.session.start_simple(&statement, script.statements()).await.map_err(hint_at_params)?;
            outcome = Some(self.collect(started, left == 0).await?);
            self.notices.take_from(&mut self.session);
        }
        Ok(outcome.unwrap_or_else(|| (Rows::new(self.request, &[], &self.session.style()), String::new())))
    }

    async fn statement(&mut self, sql: &str, params: &[&RawValue]) -> Result<(Rows, String)> {
        let values = params::prepare(&mut self.session, sql, params).await?;
        self.session.bind("", "", values).await?;
        self.session.expect_sync(true);
        let started = self.session.start_portal("").await?;
        self.collect(started, true).await
    }

    /// Runs a started statement to its end. Its rows are dropped unless `is_last`.
    async fn collect(&mut self, started: Started, is_last: bool) -> Result<(Rows, String)> {
        let fields = match started {
            Started::Rows(fields) => fields,
            Started::Empty => return Ok((Rows::new(self.request, &[], &self.session.style()), String::new())),
            Started::Command(tag) => {
                self.may_have_committed |= tag.command() == "COMMIT";
                return Ok((Rows::new(self.request, &[], &self.session.style()), tag.to_string()));
            }
            Started::CopyIn { .. } | Started::CopyOut { .. } => {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "COPY is not supported over HTTP")
                    .with_hint("Use INSERT or SELECT, `distdb import`, or the PostgreSQL port."));
            }
        };
        let mut rows = Rows::new(self.request, &fields, &self.session.style());
        loop {
            match self.session.fetch(0).await? {
                Fetch::Batch(batch) if is_last => {
                    let appended = rows.append(batch, &fields, &mut self.session);
                    // A lone write with RETURNING commits before its rows are fetched.
                    self.may_have_committed |= appended.is_err() && !self.session.is_running_query();
                    appended?;
                }
                Fetch::Batch(_) => {}
                Fetch::Complete(tag) => return Ok((rows, tag.to_string())),
                Fetch::Suspended | Fetch::CopyData(_) => return Err(Error::internal("an unexpected part of a result")),
            }
            self.request.env().yield_if_needed().await;
        }
    }
}
