//! Dispatches a statement by its kind.
//!
//! A statement runs in the session's transaction, or in one of its own that ends with it. [`start`] does all the work of
//! statements without rows; of those with rows it sets up a [`Run`] that `fetch` drives (`progress.rs`).

use super::{
    Session, after_lock,
    cursor::Fetching,
    own_writes,
    prepared::Prepared,
    protocol::Started,
    read,
    retry::run_with_retries,
    shortcuts::answer_or_admit,
    tag::Tag,
    utility::{run_utility, text_rows},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        value::Value,
    },
    coordinator::{
        ddl::run_define_with,
        dml::{
            copy::{CopyIn, CopyOut, CopyStream, start_copy},
            copy_lock::{hold_tables, holds_tables, is_locking_copy},
            run_change, run_claim, run_statement,
        },
        execution::{
            admission::{Admitted, Clock, admit},
            nested::{ALL_ROWS, domains::check_parameters, run_call, run_query},
            query::{explain::run_explain, gather::Query, kept::Kept, subplans::statement_context},
        },
    },
    error::Result,
    sql::{
        self,
        expr::Context,
        parse::Tree,
        program::Program,
        statement::{Body, Explain},
        utility::Utility,
    },
};
use std::{ops::ControlFlow, rc::Rc, sync::Arc};

/// What `fetch` continues.
pub enum Run {
    None,
    /// Rows that a plan makes while they are fetched.
    Query(Box<Query>),
    /// Rows that are there already, and the tag that follows them.
    Rows {
        batches: Kept,
        tag: Tag,
    },
    /// Rows of a cursor.
    Fetch(Fetching),
    CopyIn(Box<CopyIn>),
    CopyOut(Box<CopyOut>),
}

impl Run {
    /// Before it is put aside in a portal: a query takes over the holds of the running statement.
    pub(super) fn hold_tables(&mut self, session: &Session) {
        if let Run::Query(query) = self
            && query.visibility.tables.is_none()
        {
            query.visibility.tables = session.connection.activity.holds.keep(session.began);
        }
    }
}

/// Begins a statement with values for its parameters. Its timer runs already (`begin_running`).
// An `async fn` builds its future in place. The caller would copy one that a plain function returns, and this one is large.
pub(super) async fn start(session: &mut Session, prepared: Rc<Prepared>, mut values: Vec<Value>) -> Result<Started> {
    forget_last_statement(session);
    if own_writes::has_deferred(session) && !prepared.parsed().ends_transaction() {
        boxed(own_writes::send_deferred(session)).await?;
    }
    after_lock::before_statement(session, &prepared).await?;
    session.connection.start_statement();
    if !prepared.user_types.is_empty() {
        boxed(check_parameters(&mut session.execution(), &prepared.user_types, &values)).await?;
    }
    let mut statement = match answer_or_admit(session, &prepared, &values).await? {
        ControlFlow::Break(started) => return Ok(started),
        ControlFlow::Continue(statement) => statement,
    };
    if matches!(&statement.body, Body::Utility(Utility::Copy(copy)) if copy.from)
        && session.running_portal.is_some()
        // The protocol ignores a Sync during the COPY, so only one behind its data ends the batch.
        && std::mem::take(&mut session.last_in_batch)
    {
        let entry = session.entry(Clock::Inherited);
        statement = boxed(admit(&mut session.execution(), prepared.plan(), &values, entry)).await?;
    }
    if holds_tables(&statement, &session.connection) {
        let entry = session.entry(Clock::AsNeeded);
        statement = boxed(hold_tables(&mut session.execution(), prepared.plan(), &values, entry)).await?;
    }
    let is_read = match &statement.body {
        Body::Utility(Utility::Copy(copy)) if is_locking_copy(copy) => false,
        Body::Utility(utility) => return run_utility(session, utility, values, &prepared).await,
        // Boxed: every statement would have to have room for it, also on the stack.
        Body::Explain(explain) if !explain.shape.analyze => {
            return start_explain(session, explain, values, &prepared).await;
        }
        _ => read::only_reads(&prepared, &statement),
    };
    run_with_retries(session, &prepared, statement, &mut values, is_read).await
}

fn forget_last_statement(session: &mut Session) {
    if !matches!(session.run, Run::None) {
        session.run = Run::None;
    }
    session.state.ops = Default::default();
    session.state.has_ended_transaction = None;
    // Those of deferred triggers.
    if session.state.has_cursors() {
        session.state.take_cursors();
    }
}

/// INSERT, UPDATE, DELETE or DDL. All of the change happens here; the rows of RETURNING are kept for `fetch`. It leaves `values` for
/// the next attempt.
pub(super) async fn attempt_change(
    session: &mut Session,
    prepared: &Prepared,
    statement: &Admitted,
    values: &mut Vec<Value>,
) -> Result<Started> {
    if let Body::Explain(explain) = &statement.body {
        let started = start_explain(session, explain, values.clone(), prepared).await?;
        return after_lock::after_statement(session, true).await.map(|()| started);
    }
    if let Body::Utility(Utility::Copy(copy)) = &statement.body {
        return boxed(begin_copy(session, copy, values.clone())).await;
    }
    let (tag, batches) = if let Body::Define(_) = &statement.body {
        (boxed(define(session, prepared, values)).await?, None)
    } else if !statement.body.is_change() {
        boxed(run_writing_query(session, prepared, statement, values.clone())).await?
    } else {
        session.connection.check_writable(statement.body.command())?;
        let (rows, batches) = if let Some(Program::Claim(program)) = &statement.program
            && let Some(claimed) = boxed(run_claim(&mut session.execution(), (statement, program), values)).await?
        {
            claimed
        } else {
            let lends_values = statement.subplans.is_empty() && !statement.reads_sizes;
            let context = match lends_values {
                true => session.execution().context(std::mem::take(values)),
                false => statement_context(&mut session.execution(), statement, values.clone()).await?,
            };
            if statement.program.as_ref().is_some_and(Program::replaces_plan) || session.state.admission.has_old_clock()
            {
                let catalog = session.state.admission.catalog();
                session.execution().begin_plan_checks(catalog);
            }
            let changed = run_statement(&mut session.execution(), statement, &context).await;
            session.execution().end_plan_checks();
            if lends_values {
                *values = take_parameters(session, context);
            }
            changed?
        };
        let tag = Tag::counted(statement.body.command(), rows);
        (tag, (!statement.fields.is_empty()).then_some(batches))
    };
    after_lock::after_statement(session, !matches!(statement.body, Body::Define(_))).await?;
    session.finish_command().await?;
    session.connection.release_unused_locks().await?;
    let Some(batches) = batches else { return Ok(Started::Command(tag)) };
    session.run = Run::Rows { batches, tag };
    Ok(Started::Rows(prepared.fields_of(statement)))
}

/// The parameters of a change that has run. They are copied if anything can still evaluate them, such as a recorded read.
#[inline]
fn take_parameters(session: &mut Session, context: Arc<Context>) -> Vec<Value> {
    let Some(running) = session.state.context.as_mut().filter(|running| Arc::ptr_eq(running, &context)) else {
        return context.parameters.clone();
    };
    drop(context);
    match Arc::get_mut(running) {
        Some(only) => std::mem::take(&mut only.parameters),
        None => running.parameters.clone(),
    }
}

/// DDL. Some commits by itself, which must not end the settings of the statements around it.
async fn define(session: &mut Session, prepared: &Prepared, values: &[Value]) -> Result<Tag> {
    let held = session.in_block.then(|| session.connection.hold_settings());
    let tag = run_define_with(&mut session.execution(), prepared.plan(), values).await;
    if let Some(held) = held {
        session.connection.resume_transaction(held);
    }
    tag.map(Tag::from)
}

/// CALL, DO, or a query that locks rows or whose functions may write. Gives its tag and its rows.
async fn run_writing_query(
    session: &mut Session,
    prepared: &Prepared,
    statement: &Admitted,
    values: Vec<Value>,
) -> Result<(Tag, Option<Kept>)> {
    if let Tree::Routine(tree) = prepared.parsed().tree() {
        session.state.has_ended_transaction = (!session.in_block).then(Rc::default);
        let outputs = run_call(&mut session.execution(), statement, values).await?;
        return Ok((tree.tag().into(), prepared.returns_rows().then_some(outputs)));
    }
    let (rows, batches) = run_query(&mut session.execution(), statement, values, ALL_ROWS).await?;
    Ok((Tag::counted("SELECT", rows), Some(batches)))
}

fn start_explain<'a>(
    session: &'a mut Session,
    explain: &'a Explain,
    values: Vec<Value>,
    prepared: &'a Prepared,
) -> Boxed<'a, Result<Started>> {
    boxed(async move {
        let lines = run_explain(&mut session.execution(), explain, values, run_change).await?;
        text_rows(session, lines.into_iter().map(|line| vec![line]).collect(), 1, "EXPLAIN");
        Ok(Started::Rows(prepared.shared_fields()))
    })
}

pub(super) async fn begin_copy(
    session: &mut Session,
    copy: &sql::utility::Copy,
    values: Vec<Value>,
) -> Result<Started> {
    let format = copy.options.format;
    let (started, run) = match start_copy(&mut session.execution(), copy, values).await? {
        CopyStream::In(copy) => (Started::CopyIn { format, columns: copy.columns() }, Run::CopyIn(copy)),
        CopyStream::Out(copy) => (Started::CopyOut { format, columns: copy.columns() }, Run::CopyOut(copy)),
    };
    session.run = run;
    Ok(started)
}
