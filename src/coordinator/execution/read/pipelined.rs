//! Runs the short queries of a pipeline at the same time, at one snapshot, when the first of them starts.
//!
//! Each statement still takes its turn: it checks its plan and its privileges, and then finds its rows here. A query that fails here
//! or proves long reports nothing. It runs again by itself, and the rows of those behind it are discarded.
//!
//! Invariants:
//! - Only queries without side effects run ahead, and nothing else runs between them. Any other statement and any failure discard
//!   all rows.
//! - In a transaction they read its snapshot, and only while it has no writes. All their reads are recorded at once.
//! - In autocommit the snapshot is taken after the client has sent them all. So it is current for each, and none sees an older state
//!   than the one before it.

use super::{key_batches::KeyBatches, reads_raft_only};
use crate::{
    base::{batch::Batch, boxed::boxed, ids::TabletId, join::join_all, time::Timestamp, value::Value},
    coordinator::{
        execution::{
            Execution,
            admission::{
                Admitted,
                ahead::{may_read_ahead, within_time},
            },
            program::{self, Mode, Reads, Run},
            query::{
                gather::{Place, Query},
                short::is_short,
            },
            read,
        },
        state::{connection::Connection, preemptible::Preemptible, shared::Core},
    },
    error::{Error, Result},
    kv::Level,
    rpc::Reread,
    sql::{
        execute::memory::Held,
        expr::{Context, Expr},
        plan::{Bound, Node, coordinated::Nesting, expressions::of_aggregate},
        program::{
            is_plain,
            read::{NODES_MAX, plain_query},
        },
        statement::{Body, Statement},
    },
    tablet::reads::BatchView,
    txn::{Broken, ReadView},
};
use futures_lite::future::{or, try_zip};
use std::{collections::VecDeque, rc::Rc, sync::Arc, time::Duration};

/// The most queries that run beside the first, and the most bytes of each one's rows.
const QUERIES_MAX: usize = 31;
const RESULT_BYTES_MAX: usize = 64 << 10;
/// How long the first statement waits for the others.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The most statements that run by themselves after attempts that have gained nothing.
const PAUSE_MAX: u32 = 64;

/// The rows of the queries that follow the running statement.
#[derive(Default)]
pub struct QueriesAhead {
    done: VecDeque<Job>,
    /// That of the transaction whose rows they are.
    snapshot: Option<Timestamp>,
    /// How many queries to expect at most, since a batch has ended early. With the pause, it bounds the work that is done in vain.
    window: Option<usize>,
    pause: u32,
    next_pause: u32,
}

/// One query that runs ahead.
struct Job {
    statement: Admitted,
    context: Arc<Context>,
    /// Until it runs, unless it runs as a program.
    query: Option<Box<Query>>,
    /// What the program has read.
    reads: Vec<(TabletId, Reread)>,
    /// Once it has succeeded.
    rows: Option<Vec<Batch>>,
    held: Held,
}

/// Whether a statement is a query without side effects that has a program, or of which every fragment is short.
pub fn is_short_query(statement: &Statement) -> bool {
    // The context of a job has no slots for them.
    if !statement.subplans.is_empty() {
        return false;
    }
    let mut left = NODES_MAX;
    program::of(statement).is_some_and(|program| program.is_plain)
        || !statement.dependencies.is_empty()
            && plain_query(statement).is_some_and(|node| is_short_plan(node, &mut left))
}

fn is_short_plan(node: &Node, left: &mut usize) -> bool {
    let Some(rest) = left.checked_sub(1) else { return false };
    *left = rest;
    let is_plain_bound = |bound: &Bound| match bound {
        Bound::Equal(value) => is_plain(value),
        // The statement has no subqueries, so that is the slot of a lookup.
        Bound::In(values) => values.iter().all(|value| matches!(value, Expr::Subplan { .. }) || is_plain(value)),
        Bound::Range { low, high } => low.iter().chain(high).all(|(value, _)| is_plain(value)),
        Bound::Null => true,
        Bound::Search(_) | Bound::Any(_) | Bound::ForEach { .. } | Bound::Skip { .. } => false,
    };
    let is_plain_node = match node {
        // A limit that is a parameter counts as small.
        Node::Gather(gather) => {
            return is_short_plan(&gather.input, left) && is_short(&gather.input, &Context::default());
        }
        Node::Scan(scan) => scan.bounds.iter().all(is_plain_bound) && scan.filter.iter().all(is_plain),
        Node::Filter { predicate, .. } => is_plain(predicate),
        Node::Project { expressions, .. } => expressions.iter().all(is_plain),
        Node::Limit { limit, offset, .. } => limit.iter().chain(offset).all(is_plain),
        Node::Sort { keys, .. } => keys.iter().all(|key| is_plain(&key.expression)),
        Node::TopN { keys, limit, .. } => keys.iter().all(|key| is_plain(&key.expression)) && is_plain(limit),
        Node::Aggregate { groups, aggregates, .. } => {
            aggregates.iter().flat_map(of_aggregate).chain(groups).all(is_plain)
        }
        Node::HashJoin { keys, residual, .. } => is_plain_join(keys, residual.as_ref()),
        Node::Nested { nesting, .. } => {
            matches!(&**nesting, Nesting::Lookup(it) if is_plain(&it.key) && is_plain_join(&it.keys, it.residual.as_ref()))
        }
        _ => false,
    };
    is_plain_node && node.inputs().into_iter().all(|input| is_short_plan(input, left))
}

fn is_plain_join(keys: &[(Expr, Expr)], residual: Option<&Expr>) -> bool {
    keys.iter().flat_map(|(one, other)| [one, other]).chain(residual).all(is_plain)
}

/// Whether the next queries of a session can share a snapshot.
pub fn may_share_snapshot(connection: &Connection) -> bool {
    may_read_ahead(connection)
        && connection.kv().is_none_or(|open| open.level() != Level::ReadCommitted && open.participants().is_empty())
}

impl QueriesAhead {
    /// How many queries may be expected after the next statement. `None` if that is to run by itself.
    pub fn room(&mut self) -> Option<usize> {
        let is_paused = self.pause > 0;
        self.pause = self.pause.saturating_sub(1);
        (!is_paused).then_some(self.window.unwrap_or(QUERIES_MAX))
    }

    /// Whether it has no rows.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.done.is_empty()
    }

    /// Discards all rows.
    pub fn clear(&mut self) {
        self.done.clear();
    }

    /// Runs the admitted statement and the short queries behind it, and keeps their rows. Fails only if it is cancelled.
    pub async fn run(&mut self, execution: &mut Execution<'_>, queries: Vec<(Admitted, Vec<Value>)>) -> Result<()> {
        if may_run(execution) {
            let (jobs, snapshot) = run_jobs(execution, queries).await?;
            self.keep(
                jobs,
                snapshot,
                execution.connection.core.shard.transactions().is_broken(Broken::IgnoresPipelineOrder),
            );
        }
        Ok(())
    }

    /// The rows of the statement that starts. `None` if it has to run by itself.
    pub fn take(
        &mut self,
        execution: &mut Execution<'_>,
        statement: &Admitted,
        values: &[Value],
    ) -> Option<Vec<Batch>> {
        let snapshot = execution.connection.kv().and_then(|open| open.snapshot()).map(|snapshot| snapshot.timestamp());
        let has_snapshot = self.snapshot == snapshot && (snapshot.is_some() || execution.is_autocommit());
        let job = self.done.pop_front()?;
        if !has_snapshot || !Arc::ptr_eq(&job.statement, statement) || job.context.parameters != values {
            // A session that gets a new plan with each Parse would run every batch in vain.
            self.pause = PAUSE_MAX;
            self.clear();
            return None;
        }
        execution.state.context = Some(job.context);
        job.rows
    }

    /// Keeps the jobs up to the first that has not succeeded.
    fn keep(&mut self, jobs: Vec<Job>, snapshot: Option<Timestamp>, ignores_order: bool) {
        let (asked, is_kept) = (jobs.len(), |job: &Job| job.rows.is_some() || ignores_order);
        (self.done, self.snapshot) = (jobs.into_iter().take_while(is_kept).collect(), snapshot);
        let window = if self.done.len() < asked { Some(self.done.len() + 1) } else { self.window.map(|it| 4 * it) };
        self.window = window.filter(|window| *window < QUERIES_MAX);
        (self.pause, self.next_pause) = match self.done.len() {
            0 | 1 => (self.next_pause, (2 * self.next_pause + 1).min(PAUSE_MAX)),
            _ => (0, 0),
        };
    }
}

/// Whether a snapshot of now suits the plans that were announced.
fn may_run(execution: &Execution<'_>) -> bool {
    let connection = &*execution.connection;
    may_share_snapshot(connection)
        && !connection.lags
        && execution.state.admission.catalog() == connection.committed_catalog_version()
        && !connection.core.shard.scratch().budget().has_many_results()
}

/// Runs queries at the same time. Gives them with the snapshot of their transaction, if they have one.
async fn run_jobs(
    execution: &mut Execution<'_>,
    queries: Vec<(Admitted, Vec<Value>)>,
) -> Result<(Vec<Job>, Option<Timestamp>)> {
    let (core, fibers) = (execution.connection.core.clone(), execution.connection.preemptible());
    // In autocommit no transaction is opened, so that a statement which has to run by itself can still be retried.
    let own_snapshot = execution.is_autocommit().then(|| core.shard.transactions().begin_snapshot());
    let view = match &own_snapshot {
        Some(snapshot) => ReadView { schema: execution.schema_version(), ..ReadView::at(snapshot.timestamp()) },
        None => execution.read_view(),
    };
    let mut jobs = Vec::with_capacity(queries.len());
    for (statement, values) in queries {
        if statement.wants_values() || !reads_raft_only(execution.connection, &statement) {
            break;
        }
        let Ok(job) = Job::new(execution, (statement, values), view, &fibers).await else { break };
        jobs.push(job);
    }
    execution.state.context = None;
    let batch_view =
        BatchView { snapshot: view.snapshot, is_latest: false, catalog: execution.state.admission.catalog() };
    let batches = KeyBatches::new(core.shard.kv().clone(), batch_view);
    let running = or(run_all(&mut jobs, (&core, &batches, view)), batches.serve());
    let limited = async {
        within_time(execution.connection, running).await;
        Ok(())
    };
    execution.connection.cancel.race(limited).await?;
    if own_snapshot.is_none() {
        let reads = execution.transaction().reads_mut();
        jobs.iter_mut().flat_map(|job| job.reads.drain(..)).for_each(|(tablet, read)| reads.add(tablet, read));
    }
    Ok((jobs, own_snapshot.is_none().then_some(view.snapshot)))
}

/// What the jobs of a batch share.
type Shared<'a> = (&'a Rc<Core>, &'a KeyBatches, ReadView);

async fn run_all(jobs: &mut [Job], shared: Shared<'_>) {
    let Some((first, others)) = jobs.split_first_mut() else { return };
    let others = async {
        let running = join_all(others.iter_mut().map(|job| Box::pin(job.run(shared))).collect());
        shared.0.shard.env().timeout(WAIT_MAX, running).await;
        Ok(())
    };
    // If the first fails, the others are of no use.
    let _ = try_zip(first.run(shared), others).await;
}

impl Job {
    async fn new(
        execution: &mut Execution<'_>,
        (statement, values): (Admitted, Vec<Value>),
        view: ReadView,
        fibers: &Preemptible,
    ) -> Result<Job> {
        let is_program = program::of(&statement).is_some_and(|program| read::may_run(execution, program));
        let (context, connection) = (execution.context(values), &mut *execution.connection);
        let mut query = None;
        if let (Body::Query(node), false) = (&statement.body, is_program) {
            let catalog = &context.session.catalog;
            let new =
                || Query::new(node, context.clone(), view, None, Place::of(connection, catalog), None).map(Box::new);
            let query = query.insert(fibers.run(new).await?);
            query.deadline = connection.cancel.deadline();
            if let Some(open) = &mut connection.transaction {
                query.remember(open.kv.reads_mut());
            }
        }
        let held = connection.core.shard.scratch().budget().hold_result(0);
        Ok(Job { statement, context, query, reads: Vec::new(), rows: None, held })
    }

    async fn run(&mut self, (core, batches, view): Shared<'_>) -> Result<()> {
        let mut rows = Vec::new();
        let mut add = |batch: Batch| {
            self.held.change(self.held.bytes() + batch.bytes());
            rows.push(batch);
            let is_short = self.held.bytes() <= RESULT_BYTES_MAX;
            is_short.then_some(()).ok_or_else(|| Error::internal("a query has too many rows to run ahead"))
        };
        match (self.query.take(), program::of(&self.statement)) {
            (Some(mut query), _) => {
                while let Some(batch) = boxed(query.next(core)).await? {
                    add(batch)?;
                }
            }
            (None, Some(program)) => {
                let (shard, context, mode) = (&core.shard, &*self.context, Mode::Batches(batches));
                let (catalog, parameters, reads) =
                    (&*context.session.catalog, &context.parameters[..], Reads::default());
                let mut run =
                    Run { shard, catalog, parameters, context: Some(context), view, mode, reads, pages: None };
                let batch = run.rows(program).await.map_err(|_| Error::internal("a program has to run by itself"))?;
                run.reads.rows().for_each(|(table, key)| shard.kv().ops().record(catalog, table, key));
                run.reads.remember(Some(&self.context), |tablet, read| self.reads.push((tablet, read)));
                if batch.rows > 0 {
                    add(batch)?;
                }
            }
            (None, None) => return Err(Error::internal("not a read")),
        }
        self.rows = Some(rows);
        Ok(())
    }
}
