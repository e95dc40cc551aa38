//! Starts a read, of a client or of a nested statement: as a row program if it has one that can run now, or else with operators.

pub mod candidates;
pub mod key_batches;
mod latest;
pub mod pipelined;

pub use latest::{may_skip_oracle, read_without_oracle};

use super::{
    Execution,
    admission::{Admitted, clock::point_view, followers::Followers},
    program::{self, Mode, Reads, Run, Stop},
    query::{gather::Query, reroute},
};
use crate::{
    base::{batch::Batch, boxed::boxed, time::Timestamp, value::Value},
    coordinator::state::connection::Connection,
    error::{Error, Result},
    kv::{followers::has_followers, reads},
    sql::{
        expr::Context,
        program::{Program, ReadProgram},
        statement::{Body, Statement},
    },
    txn::{ReadView, Snapshot, is_moved},
};
use std::{
    pin::pin,
    sync::Arc,
    task::{self, Poll, Waker},
};

/// The rows of a read that has started.
pub enum ReadRows {
    /// All of them, in one batch at most.
    Complete(Option<Batch>),
    /// A plan that makes them while they are fetched.
    Streamed(Box<Query>),
}

/// Whether [`start_read`] takes a statement.
pub fn is_read(statement: &Statement) -> bool {
    matches!(statement.body, Body::PointRead(_) | Body::Query(_))
}

/// The rows of a program that needs no context, if they are in the memory of this core. A batch without rows may have any columns.
/// It is pending if they are not or are unlikely to be, and `None` for any other statement. Both go through [`start_read`], which also
/// reports any error.
pub fn try_read(execution: &mut Execution<'_>, statement: &Admitted, parameters: &[Value]) -> Poll<Option<Batch>> {
    let program =
        program::of(statement).filter(|program| program.is_plain && !program.evaluates && !program.reads_lists);
    let Some(program) = program else { return Poll::Ready(None) };
    let (core, state) = (execution.connection.core.clone(), &*execution.state);
    let is_alone = is_alone(execution, program);
    let is_possible = !state.admission.reads_followers()
        && (is_alone || !program.has_scans && core.shard.control().is_clock_current())
        && (!program.may_prove_long() || !program.is_paused() && may_read_ranges(execution));
    if !is_possible {
        return Poll::Ready(None);
    } else if program.may_prove_long() || core.shard.count() > 1 && lone_program(execution, statement).is_some() {
        // Another core is likely to have a row, and `read_alone` would repeat the work up to there.
        return Poll::Pending;
    }
    execution.state.visibility.start(execution.connection.kv().map_or(0, |open| open.statement()));
    let catalog = execution.connection.catalog();
    let mode = Mode::Cached;
    let (view, _snapshot) = view_of(execution, program, is_alone);
    let reads = Reads::default();
    let mut run =
        Run { shard: &core.shard, catalog: &catalog, parameters, context: None, view, mode, reads, pages: None };
    let polled = pin!(run.rows(program)).poll(&mut task::Context::from_waker(Waker::noop()));
    let Poll::Ready(Ok(rows)) = polled else {
        return Poll::Pending;
    };
    finish(execution, run, !is_alone, None);
    Poll::Ready(Some(rows))
}

/// The program of a statement for which [`try_read`] is pending, if [`read_alone`] may run it. A single node has no leader to wait
/// for, so a run that fails there has taken little time.
#[inline]
pub fn lone_program<'s>(execution: &Execution<'_>, statement: &'s Admitted) -> Option<&'s ReadProgram> {
    let is_single = !execution.connection.core.shard.router().has_other_nodes();
    program::of(statement).filter(|program| is_single && is_alone(execution, program))
}

/// The rows of such a program, without a context or the state for retries. It sets `has_waited` unless they were in the memory of
/// this core. After `None` nothing has happened.
pub async fn read_alone(
    execution: &mut Execution<'_>,
    program: &ReadProgram,
    parameters: &[Value],
    has_waited: &mut bool,
) -> Option<Batch> {
    let (core, catalog) = (execution.connection.core.clone(), execution.connection.catalog());
    execution.state.visibility.start(0);
    let (view, _snapshot) = view_of(execution, program, true);
    let (mode, reads) = (Mode::Leaders, Reads::default());
    let mut run =
        Run { shard: &core.shard, catalog: &catalog, parameters, context: None, view, mode, reads, pages: None };
    let cancelled = async {
        *has_waited = true;
        Err(Stop::Failed(execution.connection.cancel.requested().await))
    };
    let rows = futures_lite::future::or(pin!(run.rows(program)), cancelled).await.ok()?;
    finish(execution, run, false, None);
    Some(rows)
}

/// Starts a read.
pub async fn start_read(
    execution: &mut Execution<'_>,
    statement: &Statement,
    context: Arc<Context>,
) -> Result<ReadRows> {
    let program = match &statement.program {
        // Between nodes, partial aggregates save sending the rows.
        Some(Program::Total(total)) if program::scan::is_single_node(&execution.connection.core.shard) => {
            Some(&**total)
        }
        _ => program::of(statement),
    };
    if let Some(program) = program.filter(|program| may_run(execution, program))
        // Boxed: every statement would have to have room for it.
        && let Some(rows) = boxed(run_program(execution, program, &context)).await?
    {
        return Ok(ReadRows::Complete(Some(rows).filter(|rows| rows.rows > 0)));
    }
    let Body::Query(node) = &statement.body else { return Err(Error::internal("a read has no plan")) };
    let fibers = execution.connection.preemptible();
    let mut query = fibers.run(|| execution.query(node, context).map(Box::new)).await?;
    // A program that has given up has made the same reads. Of several lists, only one may have been long.
    query.reads_directly &= program::of(statement).is_none_or(|program| program.reads_lists);
    Ok(ReadRows::Streamed(query))
}

/// The result of a [`Body::PointRead`], which has one row or none.
pub async fn point_read(execution: &mut Execution<'_>, statement: &Statement, context: &Arc<Context>) -> Result<Batch> {
    match (start_read(execution, statement, context.clone()).await?, &statement.body) {
        (ReadRows::Complete(row), Body::PointRead(read)) => Ok(row.unwrap_or_else(|| read.no_rows())),
        _ => Err(Error::internal("not a point read")),
    }
}

/// The program of a query that locks a row by key, if it is certain not to give up after it has taken the lock.
pub(super) fn locking_program<'s>(
    execution: &Execution<'_>,
    statement: &'s Statement,
    parameters: &[Value],
) -> Option<&'s ReadProgram> {
    program::of(statement)
        .filter(|it| it.locks && !execution.state.admission.reads_followers() && it.has_valid_limits(parameters))
}

/// Whether this run of a statement is to use its program.
pub(super) fn may_run(execution: &Execution<'_>, program: &ReadProgram) -> bool {
    // The followers of a leader-follower table each have their own snapshot, which the general path keeps track of.
    let has_one_snapshot = program.is_point
        || !execution.state.admission.reads_followers()
        || execution.state.admission.closed().is_some();
    has_one_snapshot && !program.locks && (!program.may_prove_long() || may_read_ranges(execution) && program.is_due())
}

/// Whether the short scans of a query with operators may read as programs do (`program/scan.rs`).
pub(super) fn may_read_directly(execution: &Execution<'_>, view: &ReadView) -> bool {
    view.snapshot != Timestamp::MAX
        && execution.connection.settings.planner().has_row_programs()
        && may_read_ranges(execution)
}

fn may_read_ranges(execution: &Execution<'_>) -> bool {
    let (connection, shard) = (&*execution.connection, &execution.connection.core.shard);
    !execution.state.admission.reads_followers()
        && !execution.state.in_background
        && !connection.lags
        // The tablets look the index up in the committed catalog.
        && connection.catalog_change().is_none()
        && !shard.scratch().budget().has_many_results()
        && reads::is_available(shard.kv())
}

/// Whether a program needs no transaction: no later statement has to agree with what it reads.
fn is_alone(execution: &Execution<'_>, program: &ReadProgram) -> bool {
    execution.is_autocommit() && (program.is_point || !program.locks && execution.state.admission.closed().is_none())
}

/// What a program reads at the leaders, and the snapshot that keeps those versions if no transaction does.
#[inline]
fn view_of(execution: &mut Execution<'_>, program: &ReadProgram, is_alone: bool) -> (ReadView, Option<Snapshot>) {
    if !is_alone {
        return (if program.is_point { point_view(execution) } else { execution.statement_view() }, None);
    }
    let shard = &execution.connection.core.shard;
    let snapshot = shard.begin_snapshot();
    // The clock is not brought up to date for a point read.
    let at = snapshot.timestamp();
    let at = if program.is_point { shard.control().read_timestamp_for_latest(at) } else { at };
    (ReadView { schema: execution.schema_version(), ..ReadView::at(at) }, Some(snapshot))
}

/// The rows of a program; `None` if the general plan has to run.
pub(super) async fn run_program(
    execution: &mut Execution<'_>,
    program: &ReadProgram,
    context: &Arc<Context>,
) -> Result<Option<Batch>> {
    let (core, catalog) = (execution.connection.core.clone(), execution.connection.catalog());
    let parameters = &context.parameters[..];
    let mode = match Followers::of(execution) {
        _ if program.chain.source.table.is_multi() => Mode::Replicas(Box::new(execution.connection.replicas())),
        Some(followers) => Mode::Followers(followers),
        None => Mode::Leaders,
    };
    let (is_at_leaders, is_alone) = (matches!(mode, Mode::Leaders), is_alone(execution, program));
    let (view, _snapshot) = match is_at_leaders {
        true => view_of(execution, program, is_alone),
        false => (ReadView { schema: execution.schema_version(), ..ReadView::at(Timestamp::MAX) }, None),
    };
    let reads = Reads::default();
    let mut run = Run {
        shard: &core.shard,
        catalog: &catalog,
        parameters,
        context: Some(context),
        view,
        mode,
        reads,
        pages: None,
    };
    let outcome = super::host::drive(execution, pin!(async { Ok(run.rows(program).await) })).await;
    let rows = match outcome {
        Ok(Ok(rows)) => Ok(Some(rows)),
        Ok(Err(Stop::Failed(error)))
            if is_moved(&error) && !is_alone && may_follow_moves(execution, program, &run.view) =>
        {
            return boxed(follow_moves(execution, program, run, error)).await;
        }
        // An error tells of the rows too.
        Ok(Err(Stop::Failed(error))) | Err(error) => Err(error),
        Ok(Err(_)) => return execution.connection.cancel.check().map(|()| None),
    };
    finish(execution, run, is_at_leaders && !is_alone, Some(context));
    rows
}

/// A read without a snapshot is planned again instead.
fn may_follow_moves(execution: &Execution<'_>, program: &ReadProgram, view: &ReadView) -> bool {
    !program.locks && view.snapshot != Timestamp::MAX && reroute::is_allowed(execution.connection, view)
}

/// Repeats a point read where its row was at the snapshot. Any other program leaves that to its general plan.
async fn follow_moves<'a>(
    execution: &mut Execution<'_>,
    program: &'a ReadProgram,
    mut run: Run<'a>,
    refusal: Error,
) -> Result<Option<Batch>> {
    if !program.is_point {
        return Ok(None);
    }
    run.mode = Mode::Moved;
    let reading = async {
        run.shard.control().try_refresh_catalog().await;
        Ok(run.rows(program).await)
    };
    let outcome = super::host::drive(execution, pin!(reading)).await?;
    let rows = outcome.map_err(|stop| if let Stop::Failed(error) = stop { error } else { refusal });
    if !rows.as_ref().is_err_and(is_moved) {
        // No tablet has the row both at this snapshot and at a later one.
        execution.transaction().reads_mut().give_up();
    }
    rows.map(Some)
}

/// Counts what a program has read, and records it in the transaction.
#[inline]
fn finish(execution: &mut Execution<'_>, run: Run<'_>, is_recorded: bool, context: Option<&Arc<Context>>) {
    run.reads.rows().for_each(|(table, key)| execution.count_op(run.catalog, table, key));
    if is_recorded {
        let reads = execution.transaction().reads_mut();
        if !run.reads.remember(context, |tablet, read| reads.add(tablet, read)) {
            reads.give_up();
        }
    }
}

/// Whether no table of a statement has followers, whose leaders answer no batched reads.
pub fn reads_raft_only(connection: &Connection, statement: &Statement) -> bool {
    let (catalog, kv) = (connection.catalog(), connection.core.shard.kv());
    statement.dependencies.iter().all(|(table, _)| {
        let keyspace = catalog.table(*table).and_then(|table| catalog.keyspace(table.keyspace));
        keyspace.is_some_and(|keyspace| !has_followers(kv, keyspace))
    })
}

/// The program of a statement that does nothing but read one row by key.
pub fn plain_read(statement: &Statement) -> Option<&ReadProgram> {
    program::of(statement).filter(|program| program.plain_key().is_some())
}

/// The result of a [`plain_read`] whose row a batch has read and recorded.
pub async fn result_of_row(
    execution: &mut Execution<'_>,
    statement: &Statement,
    parameters: &[Value],
    row: Option<Vec<u8>>,
) -> Result<Batch> {
    let not_plain = || Error::internal("a batch has read for a statement that is no point read");
    let program = plain_read(statement).ok_or_else(not_plain)?;
    let source = &program.chain.source;
    if program.chain.steps.is_empty() {
        let mut batch = source.batch(1);
        return row.iter().try_for_each(|row| source.push(row, &mut batch)).map(|()| batch);
    }
    let context = program.evaluates.then(|| execution.context(parameters.to_vec()));
    let (shard, catalog) = (&execution.connection.core.shard, execution.connection.catalog());
    let (view, mode, reads) = (ReadView::at(Timestamp::MAX), Mode::Ahead(row), Reads::default());
    let mut run =
        Run { shard, catalog: &catalog, parameters, context: context.as_deref(), view, mode, reads, pages: None };
    let rows = execution.connection.cancel.race(Box::pin(async { Ok(run.rows(program).await) })).await?;
    rows.map_err(|stop| if let Stop::Failed(error) = stop { error } else { not_plain() })
}
