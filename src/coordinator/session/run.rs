//! Running a statement: from a plan and values to rows or a tag.
//!
//! A statement runs in the session's transaction, or in one of its own that ends with it. `start` does all the work of
//! statements without rows; of those with rows it sets up a [`Run`] that `fetch` drives.

use super::{
    Session, after_lock,
    cursor::{Fetching, next_of_cursor},
    lookahead, own_writes,
    prepared::Prepared,
    protocol::{Fetch, Started},
    retry::Retry,
    statements::evict_unnamed,
    utility::{run_utility, text_rows},
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState, value::Value},
    coordinator::{
        ddl::run_define_with,
        dml::{
            copy::{CopyIn, CopyOut, CopyStream, abort_copy, feed_copy, finish_copy, next_of_copy, start_copy},
            copy_lock::{hold_tables, holds_tables, is_locking_copy},
            run_change,
        },
        execution::{
            catch_up::{current_plan, visible_plan},
            domains::check_parameters,
            explain::run_explain,
            gather::Query,
            kept::Kept,
            keyed,
            nested::{ALL_ROWS, locks_rows, may_write, run_call, run_query},
            page,
            point::point_read,
            read_ahead::plain_read,
            subplans::statement_context,
        },
        routines::is_raised,
        state::audit::AuditKind,
    },
    error::{Error, Result},
    sql::{
        self,
        parse::Tree,
        plan::{Body, Explain, Statement},
        utility::Utility,
    },
};
use std::rc::Rc;

/// The tag of a query that was suspended, which counts only the rows of its last run.
const RESUMED_TAG: &str = "SELECT";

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
    Fetch(Fetching),
    CopyIn(Box<CopyIn>),
    CopyOut(Box<CopyOut>),
}

impl Session {
    /// Begins a statement with values for its parameters. Its timer runs already (`begin_running`).
    pub(super) async fn start(&mut self, prepared: Rc<Prepared>, mut values: Vec<Value>) -> Result<Started> {
        self.forget_last_statement();
        after_lock::before_statement(self, &prepared).await?;
        self.connection.start_statement();
        if !prepared.user_types.is_empty() {
            Box::pin(check_parameters(&mut self.execution(), &prepared.user_types, &values)).await?;
        }
        if !self.state.ahead.queries.is_empty()
            && let Some(started) = Box::pin(lookahead::answer(self, &prepared, &values)).await?
        {
            return Ok(started);
        }
        let mut is_noted = false;
        if prepared.is_query() && keyed::may_skip_oracle(&self.execution(), prepared.plan()) {
            self.state.ahead.clear();
            if let Some(started) = Box::pin(self.read_without_oracle(&prepared, &values)).await? {
                return Ok(started);
            }
            is_noted = true;
        }
        let mut statement = current_plan(&mut self.execution(), prepared.plan(), &values).await?;
        if !is_noted {
            super::activity::note_start(self, &prepared, &statement);
        }
        if !self.state.ahead.is_empty()
            && plain_read(&statement).is_none()
            && !self.connection.core.shard.transactions().is_broken(crate::txn::Broken::IgnoresPipelineOrder)
        {
            self.state.ahead.clear();
        }
        if holds_tables(&statement, &self.connection) {
            statement = Box::pin(hold_tables(&mut self.execution(), prepared.plan(), &values)).await?;
        }
        let mut retry = match &statement.body {
            Body::Utility(Utility::Copy(copy)) if is_locking_copy(copy) => Retry::of_change(&self.execution()),
            // Boxed: every statement would have to have room for what these need, also on the stack.
            Body::Utility(utility) => return Box::pin(run_utility(self, utility, values, &prepared)).await,
            Body::Explain(explain) if !explain.shape.analyze => {
                return Box::pin(self.start_explain(explain, values, &prepared)).await;
            }
            Body::PointRead(_) | Body::Query(_)
                if prepared.is_query() && !may_write(&statement) && !locks_rows(&statement) =>
            {
                Retry::of_read(&self.execution())
            }
            _ => Retry::of_change(&self.execution()),
        };
        let notices = self.connection.notices.mark();
        loop {
            let values_now = if retry.is_possible() { values.clone() } else { std::mem::take(&mut values) };
            let attempt = match retry.is_read() {
                true => self.attempt_read(&prepared, &statement, values_now, retry.restarts()).await,
                false => self.attempt_change(&prepared, values_now).await,
            };
            let Err(error) = attempt else { return attempt };
            self.state.take_cursors();
            let error = Box::pin(self.cause_of(error, retry.is_read())).await;
            let error = self.connection.without_unreadable_key(error);
            if self.state.has_ended_transaction.take().is_some_and(|has_ended| has_ended.get()) || is_raised(&error) {
                return Err(error);
            }
            let is_stale = error.is_stale_catalog();
            Box::pin(retry.recover(self, error)).await?;
            self.state.ops.restart();
            self.connection.notices.truncate(notices);
            if is_stale {
                statement = Box::pin(current_plan(&mut self.execution(), prepared.plan(), &values)).await?;
            }
        }
    }

    fn forget_last_statement(&mut self) {
        (self.run, self.state.ops) = (Run::None, Default::default());
        self.state.has_ended_transaction = None;
        // Those of deferred triggers.
        self.state.take_cursors();
    }

    /// The error of an attempt, or the conflict that may have caused it.
    async fn cause_of(&mut self, error: Error, is_read: bool) -> Error {
        let error = own_writes::explain(self, error).await;
        if is_read { error } else { after_lock::explain(self, error).await }
    }

    /// Tries a query by keys with a snapshot from the tablets that it reads. `None` if it has to run the usual way.
    async fn read_without_oracle(&mut self, prepared: &Prepared, values: &[Value]) -> Result<Option<Started>> {
        let statement = visible_plan(&mut self.execution(), prepared.plan()).await?;
        super::activity::note_start(self, prepared, &statement);
        let mut execution = self.execution();
        let (Body::Query(plan), true) = (&statement.body, keyed::may_skip_oracle(&execution, prepared.plan())) else {
            return Ok(None);
        };
        let context = execution.context(values.to_vec());
        let Ok(row) = keyed::run_without_oracle(&execution, plan, &context).await else {
            self.state.ops.restart();
            return self.connection.cancel.check().map(|()| None);
        };
        self.run = self.few_rows(row)?;
        Ok(Some(Started::Rows(prepared.fields_of(&statement))))
    }

    /// The result of a query that has one batch at most.
    fn few_rows(&self, row: Option<Batch>) -> Result<Run> {
        let Some(row) = row.filter(|row| row.rows > 0) else {
            return Ok(Run::Rows { batches: Kept::default(), tag: "SELECT 0".into() });
        };
        let tag = if row.rows == 1 { "SELECT 1".into() } else { format!("SELECT {}", row.rows) };
        let batches = Kept::for_client(row, self.connection.core.shard.scratch().budget())?;
        Ok(Run::Rows { batches, tag })
    }

    /// INSERT, UPDATE, DELETE or DDL. All of the change happens here; the rows of RETURNING are kept for `fetch`.
    async fn attempt_change(&mut self, prepared: &Prepared, values: Vec<Value>) -> Result<Started> {
        let statement = &visible_plan(&mut self.execution(), prepared.plan()).await?;
        if let Body::Explain(explain) = &statement.body {
            let started = Box::pin(self.start_explain(explain, values, prepared)).await?;
            return after_lock::after_statement(self, true).await.map(|()| started);
        }
        if let Body::Utility(Utility::Copy(copy)) = &statement.body {
            return Box::pin(self.begin_copy(copy, values)).await;
        }
        let (tag, batches) = if let Body::Define(_) = &statement.body {
            (Box::pin(run_define_with(&mut self.execution(), prepared.plan(), &values)).await?, None)
        } else if !statement.body.is_change() {
            Box::pin(self.run_writing_query(prepared, statement, values)).await?
        } else {
            self.connection.check_writable(statement.body.command())?;
            let context = statement_context(&mut self.execution(), statement, values).await?;
            let (rows, batches) = run_change(&mut self.execution(), &statement.body, &context).await?;
            let tag = statement.body.tag(rows);
            (tag, (!statement.fields.is_empty()).then_some(batches))
        };
        after_lock::after_statement(self, !matches!(statement.body, Body::Define(_))).await?;
        self.finish_command().await?;
        if let Some(open) = &mut self.connection.transaction {
            open.kv.release_unused_locks().await;
        }
        let Some(batches) = batches else { return Ok(Started::Command(tag)) };
        self.run = Run::Rows { batches, tag };
        Ok(Started::Rows(prepared.fields_of(statement)))
    }

    /// CALL, DO, or a query that locks rows or whose functions may write. Gives its tag and its rows.
    async fn run_writing_query(
        &mut self,
        prepared: &Prepared,
        statement: &Statement,
        values: Vec<Value>,
    ) -> Result<(String, Option<Kept>)> {
        if let Tree::Routine(tree) = prepared.parsed().tree() {
            let is_alone =
                self.state.last_in_batch && self.connection.transaction.as_ref().is_none_or(|open| !open.explicit);
            self.state.has_ended_transaction = is_alone.then(Rc::default);
            let outputs = run_call(&mut self.execution(), statement, values).await?;
            return Ok((tree.tag().to_owned(), prepared.returns_rows().then_some(outputs)));
        }
        let (rows, batches) = run_query(&mut self.execution(), statement, values, ALL_ROWS).await?;
        Ok((format!("SELECT {rows}"), Some(batches)))
    }

    async fn start_explain(&mut self, explain: &Explain, values: Vec<Value>, prepared: &Prepared) -> Result<Started> {
        let lines = run_explain(&mut self.execution(), explain, values, run_change).await?;
        text_rows(self, lines.into_iter().map(|line| vec![line]).collect(), 1, "EXPLAIN");
        Ok(Started::Rows(prepared.shared_fields()))
    }

    pub(super) async fn begin_copy(&mut self, copy: &sql::utility::Copy, values: Vec<Value>) -> Result<Started> {
        let format = copy.options.format;
        let (started, run) = match start_copy(&mut self.execution(), copy, values).await? {
            CopyStream::In(copy) => (Started::CopyIn { format, columns: copy.columns() }, Run::CopyIn(copy)),
            CopyStream::Out(copy) => (Started::CopyOut { format, columns: copy.columns() }, Run::CopyOut(copy)),
        };
        self.run = run;
        Ok(started)
    }

    /// SELECT. With `reads_ahead` it waits for the first rows, so that an error up to there can still be retried.
    async fn attempt_read(
        &mut self,
        prepared: &Prepared,
        statement: &Statement,
        values: Vec<Value>,
        reads_ahead: bool,
    ) -> Result<Started> {
        let context = statement_context(&mut self.execution(), statement, values).await?;
        self.run = match &statement.body {
            Body::PointRead(read) => {
                let batch = point_read(&mut self.execution(), read, &context).await?;
                self.few_rows(Some(batch))?
            }
            // The followers of a leader-follower table each have their own snapshot, which the general path keeps track of.
            Body::Query(node)
                if prepared.plan().is_keyed() && (!self.state.reads_followers || self.state.closed.is_some()) =>
            {
                let row = keyed::run(&mut self.execution(), node, &context).await?;
                self.few_rows(row)?
            }
            Body::Query(node) => {
                let rows = match prepared.plan().page(statement) {
                    Some(plan) => Box::pin(page::read(&mut self.execution(), &plan, &context)).await?,
                    None => None,
                };
                if rows.is_some() {
                    self.few_rows(rows)?
                } else {
                    let fibers = self.connection.preemptible();
                    Run::Query(fibers.run(|| self.execution().query(node, context).map(Box::new)).await?)
                }
            }
            _ => return Err(Error::internal("not a read")),
        };
        if reads_ahead {
            self.fetch_ahead().await?;
        }
        Ok(Started::Rows(prepared.fields_of(statement)))
    }

    /// Waits for a query's first rows, or its end, and keeps them for `fetch`.
    async fn fetch_ahead(&mut self) -> Result<()> {
        self.run = match std::mem::replace(&mut self.run, Run::None) {
            Run::Query(mut query) => match self.execution().next_batch(&mut query).await? {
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
        let fetched = match self.fetch_next(left).await {
            Ok(fetched) => fetched,
            Err(error) => return Err(Box::pin(own_writes::explain(self, error)).await),
        };
        if let Fetch::Batch(batch) = &fetched {
            self.rows_in_run += batch.rows;
        }
        Ok(fetched)
    }

    async fn fetch_next(&mut self, left: usize) -> Result<Fetch> {
        match std::mem::replace(&mut self.run, Run::None) {
            Run::None => Err(Error::new(SqlState::INVALID_CURSOR_STATE, "no statement is running")),
            Run::Rows { mut batches, tag } => match batches.pop().await? {
                None => {
                    let tag = if tag == RESUMED_TAG { format!("SELECT {}", self.rows_in_run) } else { tag };
                    self.complete(tag).await
                }
                Some(batch) => {
                    let (first, rest) = split(batch, left);
                    if let Some(rest) = rest {
                        batches.put_back(rest);
                    }
                    self.run = Run::Rows { batches, tag };
                    Ok(Fetch::Batch(first))
                }
            },
            Run::Query(mut query) => match self.execution().next_batch(&mut query).await? {
                None => {
                    let tag = format!("SELECT {}", self.rows_in_run);
                    drop(query);
                    self.complete(tag).await
                }
                Some(batch) => {
                    query.check_room(self.connection.core.shard.scratch().budget())?;
                    let (first, rest) = split(batch, left);
                    query.put_back(rest);
                    self.run = Run::Query(query);
                    Ok(Fetch::Batch(first))
                }
            },
            Run::Fetch(mut fetching) => match next_of_cursor(self, &mut fetching, left).await? {
                None => self.complete(fetching.tag()).await,
                Some(batch) => {
                    self.run = Run::Fetch(fetching);
                    Ok(Fetch::Batch(batch))
                }
            },
            Run::CopyOut(mut copy) => match next_of_copy(&mut self.execution(), &mut copy).await? {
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
        own_writes::check(self).await?;
        // The rest may never be asked for, and what the rows so far have done must count.
        if let Run::Query(query) = &self.run {
            query.note_seen(&self.connection.core).await?;
        }
        if let Run::Rows { tag, .. } = &mut self.run
            && tag.starts_with(RESUMED_TAG)
        {
            tag.truncate(RESUMED_TAG.len());
        }
        let context = self.state.context.clone();
        self.state.closed = None;
        self.execution().apply_effects().await?;
        let run = std::mem::replace(&mut self.run, Run::None);
        if let Some(name) = self.running_portal.take()
            && let Some(portal) = self.portals.get_mut(&name)
        {
            (portal.suspended, portal.context) = (Some(run), context);
        }
        self.connection.activity.pause();
        Ok(Fetch::Suspended)
    }

    async fn complete(&mut self, tag: String) -> Result<Fetch> {
        (self.running_portal, self.state.closed) = (None, None);
        self.finish_command().await?;
        self.count_end(&tag);
        Ok(Fetch::Complete(tag))
    }

    /// Counts a statement that has come to its end.
    pub(super) fn count_end(&self, tag: &str) {
        let took = self.connection.core.shard.env().now().saturating_sub(self.began);
        self.connection.core.metrics.statement.observe_duration(took);
        super::activity::note_end(self, took, tag);
    }

    /// A statement is done: if it is the last of an implicit transaction, the transaction commits before the client is
    /// told of success.
    pub(super) async fn finish_command(&mut self) -> Result<()> {
        after_lock::after_statement(self, false).await?;
        self.execution().apply_effects().await?;
        // A commit checks the same.
        if !self.state.last_in_batch || self.connection.transaction.as_ref().is_some_and(|open| open.explicit) {
            own_writes::check(self).await?;
        }
        let cursors = self.state.take_cursors();
        if !cursors.is_empty() {
            Box::pin(super::returned::adopt(self, cursors)).await?;
        }
        if std::mem::take(&mut self.state.last_in_batch) {
            return self.end_batch().await;
        }
        Ok(())
    }

    /// A statement begins to run, or goes on after it was suspended: `statement_timeout` counts from here.
    pub(super) fn begin_running(&mut self) -> Result<()> {
        self.began = self.connection.core.shard.env().now();
        self.timed_since_parse = false;
        self.connection.cancel.begin();
        self.connection.cancel.check()?;
        let (env, limits) = (self.connection.core.shard.env(), self.connection.settings.limits());
        self.connection.cancel.limit_transaction(env, limits.transaction);
        if let Some(time) = limits.statement {
            self.timer.start(env, &self.connection.cancel, time);
        }
        Ok(())
    }

    /// Takes a chunk of the stream, cut anywhere.
    pub async fn copy_data(&mut self, bytes: &[u8]) -> Result<()> {
        let copy = self.take_copy_in()?;
        self.run = Run::CopyIn(feed_copy(&mut self.execution(), copy, bytes).await?);
        Ok(())
    }

    /// The stream has ended; gives the command tag.
    pub async fn copy_done(&mut self) -> Result<String> {
        let copy = self.take_copy_in()?;
        let rows = finish_copy(&mut self.execution(), copy).await?;
        self.finish_command().await?;
        let tag = format!("COPY {rows}");
        self.count_end(&tag);
        Ok(tag)
    }

    /// The client gave up; gives the error to answer with.
    pub async fn copy_fail(&mut self, message: &str) -> Error {
        let error = Error::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {message}"));
        match std::mem::replace(&mut self.run, Run::None) {
            Run::CopyIn(copy) => abort_copy(&mut self.execution(), &copy, error).await,
            _ => error,
        }
    }

    fn take_copy_in(&mut self) -> Result<Box<CopyIn>> {
        self.connection.cancel.check()?;
        match std::mem::replace(&mut self.run, Run::None) {
            Run::CopyIn(copy) => Ok(copy),
            other => {
                self.run = other;
                Err(Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY FROM STDIN is under way"))
            }
        }
    }

    /// The end of a simple query or Sync: an implicit transaction commits.
    pub async fn end_batch(&mut self) -> Result<()> {
        self.state.last_in_batch = false;
        match &self.connection.transaction {
            Some(transaction) if !transaction.explicit => self.commit().await?,
            Some(_) => return Ok(()),
            None => self.portals.clear(),
        }
        self.connection.cancel.end_transaction(true);
        evict_unnamed(self);
        Ok(())
    }

    /// The listener met an error: an implicit transaction rolls back, an explicit one waits for its end.
    pub async fn fail(&mut self, error: &Error) {
        if error.state() == SqlState::INSUFFICIENT_PRIVILEGE {
            self.connection.core.audit(&self.connection.event(AuditKind::Denied, error.message()));
        }
        self.connection.core.metrics.statement_errors.increment();
        self.connection.transaction.iter_mut().for_each(|open| open.kv.reads_mut().note_error(error));
        self.abandon_statement().await;
        if self.connection.transaction.as_ref().is_none_or(|open| open.savepoints() == 0) {
            self.connection.cancel.end_transaction(false);
        }
    }

    /// The same for an error that the client may never see.
    pub(super) async fn abandon_statement(&mut self) {
        self.state.last_in_batch = false;
        self.run = Run::None;
        (self.state.context, self.state.closed) = (None, None);
        self.state.ahead.clear();
        self.state.take_cursors();
        let portal = self.running_portal.take();
        match &mut self.connection.transaction {
            Some(transaction) if transaction.explicit => {
                transaction.failed = true;
                if let Some(portal) = portal.and_then(|name| self.portals.get_mut(&name)) {
                    portal.failed = true;
                }
                self.connection.settings.roll_back_to(transaction.savepoints());
                transaction.kv.release_after_failure().await;
                self.connection.release_advisory_since_savepoint().await;
            }
            Some(_) => self.roll_back().await,
            None => {}
        }
        self.connection.activity.fail();
    }

    /// Commits the open transaction, which closes its portals.
    pub(super) fn commit(&mut self) -> impl Future<Output = Result<()>> {
        super::ending::commit(self)
    }

    /// Rolls the open transaction back, which closes its portals.
    pub(super) fn roll_back(&mut self) -> impl Future<Output = ()> {
        if self.connection.transaction.is_some() {
            self.portals.clear();
        }
        self.connection.roll_back()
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
