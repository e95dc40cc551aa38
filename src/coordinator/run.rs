//! Running a statement: from a plan and values to rows or a tag.
//!
//! A statement runs in the session's transaction, or in one of its own that ends with it. `start` does all the work of
//! statements without rows; of those with rows it sets up a [`Run`] that `fetch` drives.

use super::{
    gather::{Place, Query},
    kept::Kept,
    prepared::Prepared,
    session::{Fetch, Session, Started},
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState, value::Value},
    error::{Effect, Error, Result},
    sql::{
        expr::{Context, Expr},
        plan::{Body, ChangeFound, Statement},
    },
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How often a statement is tried when others keep changing the same rows.
const CONFLICT_TRIES_MAX: u32 = 100;
/// How often a read is tried when partitions get other leaders meanwhile. Each try waits for them by itself.
pub(super) const READ_TRIES_MAX: u32 = 5;
/// For how long a statement is tried again because a partition's leader was lost, and how soon.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
const LEADERLESS_PAUSE: Duration = Duration::from_millis(20);

/// What `fetch` continues.
pub enum Run {
    None,
    /// Rows that a plan makes while they are fetched.
    Query(Box<Query>),
    /// Rows that are there already, and the tag that follows them.
    Rows {
        batches: Kept,
        tag: String,
    },
    /// Rows of a cursor.
    Fetch(super::cursor::Fetching),
    CopyIn(Box<super::copy::CopyIn>),
    CopyOut(Box<super::copy::CopyOut>),
}

impl Session {
    /// Begins a statement with values for its parameters. Its timer runs already (`begin_running`).
    pub(super) async fn start(&mut self, prepared: Rc<Prepared>, values: Vec<Value>) -> Result<Started> {
        self.run = Run::None;
        let statement = self.current_plan(&prepared, &values).await?;
        match &statement.body {
            Body::PointRead(_) | Body::Query(_) => {
                self.run_read(&prepared, statement, values).await?;
                Ok(Started::Rows(prepared.shared_fields()))
            }
            // Boxed: every statement would have to have room for what these need, also on the stack.
            Body::Utility(utility) => Box::pin(self.run_utility(utility, values, &prepared)).await,
            Body::Explain(explain) => Box::pin(self.run_explain(explain, values, &prepared)).await,
            Body::Define(_) | Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::ChangeFound(_) => {
                self.run_change(&prepared, values).await
            }
        }
    }

    /// Whether the statement that is about to run is a transaction of its own.
    pub(super) fn is_alone(&self) -> bool {
        self.transaction.is_none() && self.last_in_batch
    }

    /// SELECT. In a cluster it is run again if a tablet rejects its plan as outdated, and one that is a transaction of its own also
    /// when it meets a partition that has just got another leader: up to its first rows the client has seen nothing of it.
    async fn run_read(&mut self, prepared: &Prepared, mut statement: Arc<Statement>, values: Vec<Value>) -> Result<()> {
        if self.core.shard.nodes().is_none() {
            return self.try_read(&statement, values).await;
        }
        let (alone, portal) = (self.is_alone(), self.running_portal.clone());
        let mut tries = 1;
        loop {
            let error = match self.try_read(&statement, values.clone()).await {
                Ok(()) if alone => self.fetch_ahead().await.err(),
                tried => tried.err(),
            };
            let Some(error) = error else { return Ok(()) };
            let may_retry = error.is_stale_catalog() || alone && (error.is_retryable() || self.awaits_leader(&error));
            if !may_retry || tries == READ_TRIES_MAX {
                return Err(error);
            }
            if alone {
                self.fail(&error).await;
                (self.last_in_batch, self.running_portal) = (true, portal.clone());
            }
            self.cancel.check()?;
            if error.is_stale_catalog() {
                self.refresh_catalog().await?;
                // Boxed: every read would have to have room for it.
                statement = Box::pin(self.current_plan(prepared, &values)).await?;
            }
            tries += 1;
        }
    }

    /// Whether a partition will soon have the leader that a statement has missed, as far as one can tell.
    fn awaits_leader(&self, error: &Error) -> bool {
        error.has_lost_leader() && self.core.shard.env().now().saturating_sub(self.began) < LEADERLESS_MAX
    }

    async fn try_read(&mut self, statement: &Statement, values: Vec<Value>) -> Result<()> {
        let context = self.statement_context(statement, values).await?;
        self.run = match &statement.body {
            Body::PointRead(read) => {
                let batch = self.point_read(read, &context).await?;
                let tag = if batch.rows == 0 { "SELECT 0" } else { "SELECT 1" };
                Run::Rows { batches: Kept::for_client(batch, self.core.shard.scratch().budget())?, tag: tag.into() }
            }
            Body::Query(node) => Run::Query(self.evaluate(|session| session.query(node, context).map(Box::new)).await?),
            _ => return Err(Error::internal("not a read")),
        };
        Ok(())
    }

    /// Waits for a query's first rows, or its end, and keeps them for `fetch`.
    async fn fetch_ahead(&mut self) -> Result<()> {
        self.run = match std::mem::replace(&mut self.run, Run::None) {
            Run::Query(mut query) => match self.next_of_query(&mut query).await? {
                None => Run::Rows { batches: Kept::default(), tag: "SELECT 0".into() },
                first => {
                    query.put_back(first);
                    Run::Query(query)
                }
            },
            there => there,
        };
        Ok(())
    }

    /// INSERT, UPDATE, DELETE and changes of the catalog. One that came too late for its snapshot is run again at a later one if
    /// the transaction allows it (`refresh.rs`); one that is a transaction of its own is also run again as a new one, for example
    /// after a deadlock, or when a partition is just being handed over. The client has seen nothing of it.
    async fn run_change(&mut self, prepared: &Prepared, values: Vec<Value>) -> Result<Started> {
        let alone = self.is_alone();
        let mark = self.mark();
        let mut tries = 0;
        loop {
            tries += 1;
            let error = match self.try_change(prepared, values.clone()).await {
                Err(error) => error,
                Ok(started) => {
                    self.give_back_locks().await;
                    return Ok(started);
                }
            };
            let has_missed_leader = error.effect() == Effect::NotDone && self.awaits_leader(&error);
            if tries == CONFLICT_TRIES_MAX || !error.is_retryable() && !has_missed_leader {
                return Err(error);
            }
            self.cancel.check()?;
            if error.is_stale_catalog() {
                self.refresh_catalog().await?;
            }
            if error.is_stale_snapshot() && self.refresh(mark).await? {
                continue;
            }
            if !alone {
                return Err(error);
            }
            self.fail(&error).await;
            if error.has_lost_leader() {
                self.core.shard.env().sleep(LEADERLESS_PAUSE).await;
            }
            self.last_in_batch = true;
        }
    }

    /// All of the change happens here; RETURNING's rows are kept for `fetch`.
    async fn try_change(&mut self, prepared: &Prepared, values: Vec<Value>) -> Result<Started> {
        let statement = &self.planned(prepared).await?;
        if let Body::Define(_) = &statement.body {
            let tag = Box::pin(self.run_define(prepared)).await?;
            self.finish_command().await?;
            return Ok(Started::Command(tag));
        }
        self.check_writable(statement_name(&statement.body))?;
        let context = self.statement_context(statement, values).await?;
        let (rows, batches) = self.change(&statement.body, &context).await?;
        let tag = match &statement.body {
            Body::Insert(_) => format!("INSERT 0 {rows}"),
            body => format!("{} {rows}", statement_name(body)),
        };
        self.finish_command().await?;
        if statement.fields.is_empty() {
            return Ok(Started::Command(tag));
        }
        self.run = Run::Rows { batches, tag };
        Ok(Started::Rows(prepared.shared_fields()))
    }

    /// How many rows were changed, and what RETURNING asks for.
    pub(super) async fn change(&mut self, body: &Body, context: &Arc<Context>) -> Result<(u64, Kept)> {
        match body {
            Body::Insert(insert) => self.insert(insert, context).await,
            Body::Update(update) => self.update(update, context).await,
            Body::Delete(delete) => self.delete(delete, context).await,
            Body::ChangeFound(change) => Box::pin(self.change_found(change, context)).await,
            _ => Err(Error::internal("not a change")),
        }
    }

    /// The next rows or bytes of the statement just started. With a row limit (`max_rows`, 0 for none, the same in every
    /// call of a run) the answer is `Suspended` once that many rows were given, whether or not there are more.
    pub async fn fetch(&mut self, max_rows: usize) -> Result<Fetch> {
        if let (Run::Query(query), 1..) = (&mut self.run, max_rows) {
            query.deadline = None;
        }
        let left = match max_rows {
            0 => usize::MAX,
            limit if self.rows_in_run >= limit => return Box::pin(self.suspend()).await,
            limit => limit - self.rows_in_run,
        };
        let fetched = self.fetch_next(left).await?;
        if let Fetch::Batch(batch) = &fetched {
            self.rows_in_run += batch.rows;
        }
        Ok(fetched)
    }

    async fn fetch_next(&mut self, left: usize) -> Result<Fetch> {
        match std::mem::replace(&mut self.run, Run::None) {
            Run::None => Err(Error::new(SqlState::INVALID_CURSOR_STATE, "no statement is running")),
            Run::Rows { mut batches, tag } => match batches.pop() {
                None => self.complete(tag).await,
                Some(batch) => {
                    let (first, rest) = split(batch, left);
                    if let Some(rest) = rest {
                        batches.put_back(rest);
                    }
                    self.run = Run::Rows { batches, tag };
                    Ok(Fetch::Batch(first))
                }
            },
            Run::Query(mut query) => match self.next_of_query(&mut query).await? {
                None => {
                    let tag = format!("SELECT {}", self.rows_in_run);
                    drop(query);
                    self.complete(tag).await
                }
                Some(batch) => {
                    query.check_room(self.core.shard.scratch().budget())?;
                    let (first, rest) = split(batch, left);
                    query.put_back(rest);
                    self.run = Run::Query(query);
                    Ok(Fetch::Batch(first))
                }
            },
            Run::Fetch(mut fetching) => match self.next_of_cursor(&mut fetching, left).await? {
                None => self.complete(fetching.tag()).await,
                Some(batch) => {
                    self.run = Run::Fetch(fetching);
                    Ok(Fetch::Batch(batch))
                }
            },
            Run::CopyOut(mut copy) => match self.next_of_copy(&mut copy).await? {
                None => {
                    let tag = copy.tag();
                    self.complete(tag).await
                }
                Some(bytes) => {
                    self.run = Run::CopyOut(copy);
                    Ok(Fetch::CopyData(bytes))
                }
            },
            copy @ Run::CopyIn(_) => {
                self.run = copy;
                Err(Error::new(SqlState::PROTOCOL_VIOLATION, "COPY FROM STDIN awaits data"))
            }
        }
    }

    /// Puts the running portal aside after its row limit was met.
    async fn suspend(&mut self) -> Result<Fetch> {
        // The rest may never be asked for, and what the rows so far have done must count.
        let context = self.context.clone();
        self.apply_effects().await?;
        let run = std::mem::replace(&mut self.run, Run::None);
        if let Some(name) = self.running_portal.take()
            && let Some(portal) = self.portals.get_mut(&name)
        {
            (portal.suspended, portal.context) = (Some(run), context);
        }
        Ok(Fetch::Suspended)
    }

    async fn complete(&mut self, tag: String) -> Result<Fetch> {
        self.running_portal = None;
        self.finish_command().await?;
        self.count_end();
        Ok(Fetch::Complete(tag))
    }

    /// Counts a statement that has come to its end.
    pub(super) fn count_end(&self) {
        let took = self.core.shard.env().now().saturating_sub(self.began);
        self.core.metrics.statement.observe_duration(took);
    }

    /// A statement is done: if it is the last of an implicit transaction, the transaction commits before the client is
    /// told of success.
    pub(super) async fn finish_command(&mut self) -> Result<()> {
        self.apply_effects().await?;
        if std::mem::take(&mut self.last_in_batch) {
            return self.end_batch().await;
        }
        Ok(())
    }

    pub(super) async fn next_of_query(&mut self, query: &mut Query) -> Result<Option<Batch>> {
        let cancel = self.cancel.clone();
        let core = self.core.clone();
        cancel.race(query.next(&core)).await
    }

    /// Runs synchronous work that evaluates expressions, so that it yields to other tasks and stops with the statement.
    pub(super) async fn evaluate<T>(&mut self, work: impl FnOnce(&mut Session) -> Result<T>) -> Result<T> {
        let (cancel, core) = (self.cancel.clone(), self.core.clone());
        cancel.race(core.shard.env().run_preemptible(|| work(self))).await
    }

    /// The same for work that evaluates only `expressions`. Columns, literals and parameters need no fiber.
    pub(super) async fn evaluate_only<T>(
        &mut self,
        expressions: &[Expr],
        work: impl FnOnce(&mut Session) -> Result<T>,
    ) -> Result<T> {
        let is_leaf = |expr: &Expr| matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. });
        if expressions.iter().all(is_leaf) { work(self) } else { Box::pin(self.evaluate(work)).await }
    }

    /// A statement begins to run, or goes on after it was suspended: `statement_timeout` counts from here.
    pub(super) fn begin_running(&mut self) -> Result<()> {
        self.began = self.core.shard.env().now();
        self.timed_since_parse = false;
        self.cancel.begin();
        self.cancel.check()?;
        if let Some(time) = self.settings.limits().statement {
            self.timer.start(self.core.shard.env(), &self.cancel, time);
        }
        Ok(())
    }

    /// How long others are to work for the running statement.
    pub(super) fn time_left(&self) -> Option<Duration> {
        self.cancel.deadline().map(|deadline| deadline.saturating_sub(self.core.shard.env().now()))
    }

    /// How long they are to wait for a lock.
    pub(super) fn patience(&self) -> Option<Duration> {
        // Zero would mean that a lock is a conflict.
        let left = self.time_left().map(|left| left.max(Duration::from_millis(1)));
        self.settings.limits().lock.into_iter().chain(left).min()
    }

    /// Refuses writes in a read-only transaction (25006).
    pub(super) fn check_writable(&self, name: &str) -> Result<()> {
        match self.settings.is_read_only() {
            false => Ok(()),
            true => Err(Error::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {name} in a read-only transaction"),
            )),
        }
    }

    /// Sets up a plan to be fetched from.
    pub(super) fn query(&mut self, node: &crate::sql::plan::Node, context: Arc<Context>) -> Result<Query> {
        let view = self.read_view();
        self.query_at(node, context, view, None)
    }

    /// The same, reading what the view shows; with a clock, what its operators do is measured.
    pub(super) fn query_at(
        &mut self,
        node: &crate::sql::plan::Node,
        context: Arc<Context>,
        view: crate::shard::ReadView,
        clock: Option<crate::sql::execute::Clock>,
    ) -> Result<Query> {
        let snapshot = self.transaction.as_ref().and_then(|open| open.snapshot.clone());
        let catalog = self.catalog();
        let place = Place { catalog: &catalog, database: self.database, scratch: self.core.shard.scratch() };
        let mut query = Query::new(node, context, view, snapshot, place, clock)?;
        (query.in_background, query.deadline) = (self.in_background, self.cancel.deadline());
        query.remember(&mut self.open_transaction().reads);
        Ok(query)
    }
}

/// The name that error messages use for a statement.
pub(super) fn statement_name(body: &Body) -> &'static str {
    match body {
        Body::Insert(_) => "INSERT",
        Body::Update(_) | Body::ChangeFound(ChangeFound { updated: Some(_), .. }) => "UPDATE",
        _ => "DELETE",
    }
}

/// The first `max_rows` rows and the rest.
pub(super) fn split(batch: Batch, max_rows: usize) -> (Batch, Option<Batch>) {
    if batch.rows <= max_rows {
        return (batch, None);
    }
    let rest = batch.slice(max_rows, batch.rows - max_rows);
    (batch.slice(0, max_rows), Some(rest))
}
