//! Runs the statements of a PL/pgSQL body.

use super::{
    assignments,
    conversion::into_result,
    cursors, errors, extra_checks,
    frame::Frame,
    inserts,
    loops::run_loop,
    transactions,
    values::{Typed, is_row, is_shapeless, result_of},
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, value::Value},
    coordinator::execution::nested::{ALL_ROWS, held_rows::before_effect, with_stack},
    error::{Error, Result},
    sql::{
        access::Need,
        bind::overloads::call_parameters,
        settings::ExtraCheck,
        syntax::program::{Action, Block, Rows, Sql, Step, Target},
    },
};

/// How a statement ends.
pub enum Flow {
    Next,
    /// EXIT or CONTINUE, on its way to its loop or block.
    Leave {
        continues: bool,
        label: Option<String>,
    },
    Return(Option<Value>),
}

pub async fn run_block(frame: &mut Frame<'_>, block: &Block) -> Result<Flow> {
    for slot in &block.declared {
        boxed(frame.declare(*slot)).await?;
    }
    let flow = match block.handlers.is_empty() {
        true => run_steps(frame, &block.body).await?,
        false => boxed(errors::run_guarded(frame, block)).await?,
    };
    Ok(match flow {
        Flow::Leave { label: label @ Some(_), .. } if label == block.label => Flow::Next,
        flow => flow,
    })
}

pub async fn run_steps(frame: &mut Frame<'_>, steps: &[Step]) -> Result<Flow> {
    match run_at_once(frame, steps)? {
        [] => Ok(Flow::Next),
        rest => run_rest(frame, rest).await,
    }
}

/// Runs the statements that [`run_at_once`] has left, without trying the first of them in that way again.
async fn run_rest(frame: &mut Frame<'_>, mut steps: &[Step]) -> Result<Flow> {
    let around = frame.place;
    while let [step, rest @ ..] = steps {
        frame.place = Some((step.line, step.action.name()));
        frame.effort.add_step();
        match run_action(frame, &step.action).await? {
            Flow::Next => steps = run_at_once(frame, rest)?,
            flow => return Ok(flow),
        }
    }
    frame.place = around;
    Ok(Flow::Next)
}

/// Runs the first statements for as long as they are assignments that take no wait, and gives the others.
fn run_at_once<'s>(frame: &mut Frame<'_>, mut steps: &'s [Step]) -> Result<&'s [Step]> {
    let around = frame.place;
    while let [Step { line, action: action @ Action::Assign { target, subscripts, value } }, rest @ ..] = steps {
        frame.place = Some((*line, action.name()));
        if !assignments::run_at_once(frame, target, subscripts, value)? {
            break;
        }
        frame.effort.add_step();
        steps = rest;
    }
    frame.place = around;
    Ok(steps)
}

/// The statements that loops mostly consist of allocate no future.
async fn run_action(frame: &mut Frame<'_>, action: &Action) -> Result<Flow> {
    match action {
        Action::Assign { target, subscripts, value } => assignments::run(frame, target, subscripts, value).await?,
        Action::Choose { operand, branches, otherwise } => {
            if let Some((slot, operand)) = operand {
                let typed = frame.evaluate(operand).await?;
                frame.provide(*slot, typed);
            }
            let chosen = first_that_holds(frame, branches).await?.or(otherwise.as_deref()).ok_or_else(no_case)?;
            let rest = run_at_once(frame, chosen)?;
            if !rest.is_empty() {
                return with_stack(Box::pin(run_rest(frame, rest))).await;
            }
        }
        Action::Leave { continues, label, condition } => {
            if let Some(condition) = condition
                && !frame.holds(condition).await?
            {
                return Ok(Flow::Next);
            }
            return Ok(Flow::Leave { continues: *continues, label: label.clone() });
        }
        _ => return with_stack(Box::pin(run_rare_action(frame, action))).await,
    }
    Ok(Flow::Next)
}

/// Whether a statement can have an effect without running SQL.
fn has_own_effect(action: &Action) -> bool {
    match action {
        Action::Raise(raise) => raise.severity.is_some(),
        Action::Open { .. } | Action::Fetch { .. } | Action::Close(_) | Action::EndTransaction { .. } => true,
        _ => false,
    }
}

/// The largest futures are boxed once more.
async fn run_rare_action(frame: &mut Frame<'_>, action: &Action) -> Result<Flow> {
    frame.effort.add_unknown();
    if has_own_effect(action) {
        before_effect(&mut frame.execution).await?;
    }
    match action {
        Action::Assign { .. } | Action::Choose { .. } | Action::Leave { .. } | Action::Null => {}
        Action::Block(block) => return boxed(run_block(frame, block)).await,
        Action::Loop { label, kind, body } => return boxed(run_loop(frame, label, kind, body)).await,
        Action::Return(None) => return Ok(Flow::Return(None)),
        Action::Return(Some(value)) => return Ok(Flow::Return(Some(result(frame, value).await?))),
        Action::ReturnNext(None) => {
            let row = frame.outputs();
            frame.rows.push_value(row).await?;
        }
        Action::ReturnNext(Some(value)) => {
            let row = result(frame, value).await?;
            frame.rows.push_value(row).await?;
        }
        Action::ReturnQuery(rows) => boxed(return_query(frame, rows)).await?,
        Action::Raise(raise) => boxed(errors::raise(frame, raise)).await?,
        Action::RaiseAgain => return Err(errors::raise_again(frame)),
        Action::Assert { condition, message } => boxed(errors::assert(frame, condition, message.as_ref())).await?,
        Action::Perform(query) => {
            frame.row_count =
                boxed(async { frame.open_static(query).await?.finish(&mut frame.execution).await }).await?;
            frame.set_found(frame.row_count > 0);
        }
        Action::Run { rows, into, is_strict } => {
            if let (Rows::Static(sql), []) = (rows, &into[..])
                && inserts::is_due(frame)
                && boxed(inserts::hold(frame, sql)).await?
            {
                frame.row_count = 1;
                frame.set_found(true);
            } else {
                boxed(run_statement(frame, rows, into, *is_strict)).await?;
            }
        }
        Action::Call { call, arguments } => boxed(call_procedure(frame, call, arguments)).await?,
        Action::Diagnostics(items) => boxed(errors::diagnostics(frame, items)).await?,
        Action::Open { cursor, arguments, rows } => {
            boxed(cursors::open(frame, *cursor, arguments, rows.as_ref())).await?
        }
        Action::Fetch { cursor, into } => boxed(cursors::fetch(frame, *cursor, into)).await?,
        Action::Close(cursor) => cursors::close(frame, *cursor)?,
        Action::EndTransaction { commits, chains } => boxed(transactions::end(frame, *commits, *chains)).await?,
    }
    Ok(Flow::Next)
}

async fn first_that_holds<'s>(frame: &mut Frame<'_>, branches: &'s [(Sql, Vec<Step>)]) -> Result<Option<&'s [Step]>> {
    for (condition, steps) in branches {
        if frame.holds(condition).await? {
            return Ok(Some(steps));
        }
    }
    Ok(None)
}

fn no_case() -> Error {
    Error::new(SqlState::CASE_NOT_FOUND, "case not found").with_hint("CASE statement is missing ELSE part.")
}

/// The value of RETURN or RETURN NEXT, in the function's type.
async fn result(frame: &mut Frame<'_>, value: &Sql) -> Result<Value> {
    let (typed, to) = (frame.evaluate(value).await?, frame.result);
    let (routine, fits) = (&*frame.code.routine, typed.fits(to));
    if fits && !is_shapeless(to) && routine.result.domain.is_none() {
        return Ok(typed.value);
    }
    let context = frame.context();
    let message = match is_row(to) && !fits {
        true if !is_row(typed.data_type) => "cannot return non-composite value from function returning composite type",
        true if !typed.has_width_of(to, &context) => "returned record type does not match expected record type",
        _ => return boxed(into_result(frame.routines, &mut frame.execution, (routine, to), typed, &context)).await,
    };
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
}

async fn return_query(frame: &mut Frame<'_>, rows: &Rows) -> Result<()> {
    let (mut reader, context) = (cursors::open_query(frame, rows, ALL_ROWS).await?, frame.context());
    frame.row_count = 0;
    while let Some(row) = reader.next(&mut frame.execution).await? {
        let (typed, to) = (result_of(row, frame.result, &context)?, (&*frame.code.routine, frame.result));
        let value = into_result(frame.routines, &mut frame.execution, to, typed, &context).await?;
        frame.rows.push_value(value).await?;
        frame.row_count += 1;
    }
    frame.set_found(frame.row_count > 0);
    Ok(())
}

/// A SQL statement or EXECUTE.
async fn run_statement(frame: &mut Frame<'_>, rows: &Rows, into: &[Target], is_strict: bool) -> Result<()> {
    // STRICT must find out whether there is a second row.
    let is_static = matches!(rows, Rows::Static(_));
    let is_checked = is_static && extra_checks::is_wanted(frame, ExtraCheck::TooManyRows);
    let wanted = if into.is_empty() { ALL_ROWS } else { 1 + u64::from(is_strict || is_checked) };
    let mut reader = frame.open(rows, wanted).await?;
    let sets_found = is_static && reader.has_count;
    if into.is_empty() && reader.returns_rows && is_static {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "query has no destination for result data")
            .with_hint("If you want to discard the results of a SELECT, use PERFORM instead."));
    } else if into.is_empty() {
        frame.row_count = reader.finish(&mut frame.execution).await?;
    } else if !reader.returns_rows {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "INTO used with a command that cannot return data"));
    } else {
        let row = reader.next(&mut frame.execution).await?;
        if row.is_none() && is_strict {
            return Err(Error::new(SqlState::NO_DATA_FOUND, "query returned no rows"));
        }
        let needs_one = is_strict || is_static && reader.has_returning();
        if (needs_one || is_checked) && reader.next(&mut frame.execution).await?.is_some() {
            let error = Error::new(SqlState::TOO_MANY_ROWS, "query returned more than one row")
                .with_hint("Make sure the query returns a single row, or use LIMIT 1.");
            if needs_one {
                return Err(error);
            }
            extra_checks::report(frame, ExtraCheck::TooManyRows, error)?;
        }
        frame.row_count = row.is_some().into();
        frame.assign_row(into, row.unwrap_or(Typed::null(reader.row_type))).await?;
    }
    if sets_found {
        frame.set_found(frame.row_count > 0);
    }
    Ok(())
}

/// CALL. The outputs of the procedure go to the variables that were its arguments.
async fn call_procedure(
    frame: &mut Frame<'_>,
    call: &Sql,
    arguments: &[(Option<String>, Option<Target>)],
) -> Result<()> {
    let (plan, _) = frame.prepare(call).await?;
    let (statement, catalog) =
        (plan.statement(frame.execution.connection).await?, frame.execution.connection.catalog());
    let called = |need: &Need| if let Need::Routine { oid, .. } = need { catalog.routine(*oid) } else { None };
    let procedure = statement.needs.iter().filter_map(called).find(|routine| routine.is_procedure);
    let mut targets = Vec::new();
    let parameters = procedure.map(|procedure| call_parameters(procedure)).unwrap_or_default();
    for (place, parameter) in parameters.into_iter().enumerate().filter(|(_, parameter)| parameter.mode.is_output()) {
        let by_name = || arguments.iter().find(|(name, _)| name.is_some() && *name == parameter.name);
        let argument = arguments.get(place).filter(|(name, _)| name.is_none()).or_else(by_name);
        targets.push(argument.and_then(|(_, target)| target.as_ref()).ok_or_else(|| {
            let message = "is an output parameter but corresponding argument is not writable";
            Error::new(SqlState::SYNTAX_ERROR, format!("procedure parameter {} {message}", place + 1))
        })?);
    }
    let row = frame.open_static(call).await?.next(&mut frame.execution).await?;
    let outputs = row.map(|row| row.fields(&frame.context())).unwrap_or_default();
    for (target, (_, value)) in targets.into_iter().zip(outputs) {
        frame.assign(target, value).await?;
    }
    Ok(())
}
