//! Takes a started statement to its end: passes its rows or COPY data on, and then commits or rolls back an implicit transaction.

use super::{
    Session, after_lock, cursor::next_of_cursor, own_writes, protocol::Fetch, run::Run, sealing,
    statements::evict_unnamed, tag::Tag,
};
use crate::{
    base::{
        batch::Batch,
        boxed::{Boxed, boxed},
        sqlstate::SqlState,
    },
    coordinator::{
        dml::copy::{CopyIn, abort_copy, feed_copy, finish_copy, next_of_copy},
        state::{access::audit::AuditKind, policy_watch::PolicyFetch},
    },
    error::{Error, Result},
};
use std::task::Poll;

impl Session {
    /// What [`Session::fetch`] gives without a row limit, if that needs no wait and cannot fail.
    #[inline]
    pub fn try_fetch(&mut self) -> Option<Fetch> {
        let Run::Rows { batches, .. } = &mut self.run else { return None };
        let Poll::Ready(next) = batches.try_pop() else { return None };
        if let Some(batch) = next {
            self.rows_in_run += batch.rows;
            return Some(Fetch::Batch(batch));
        }
        if !self.is_settled() || self.last_in_batch && !self.try_end_batch() {
            return None;
        }
        let Run::Rows { tag, .. } = &mut self.run else { return None };
        let tag = std::mem::take(tag);
        self.leave_run();
        Some(self.completed(tag))
    }

    /// The next rows or bytes of the statement just started. With a row limit (`max_rows`, 0 for none, the same in every
    /// call of a run) the answer is `Suspended` once that many rows were given, whether or not there are more.
    pub async fn fetch(&mut self, max_rows: usize) -> Result<Fetch> {
        if let (Run::Query(query), 1..) = (&mut self.run, max_rows) {
            query.deadline = None;
        }
        let left = match max_rows {
            0 => usize::MAX,
            limit if self.rows_in_run >= limit => return boxed(self.suspend()).await,
            limit => limit - self.rows_in_run,
        };
        let fetched = match self.fetch_next(left).await {
            Ok(fetched) => fetched,
            Err(error) => return Err(boxed(own_writes::explain(self, error)).await),
        };
        if let Fetch::Batch(batch) = &fetched {
            self.rows_in_run += batch.rows;
        }
        Ok(fetched)
    }

    async fn fetch_next(&mut self, left: usize) -> Result<Fetch> {
        if let Run::Query(query) = &mut self.run {
            query.executor.want(left as u64);
        }
        match std::mem::replace(&mut self.run, Run::None) {
            Run::None => Err(Error::new(SqlState::INVALID_CURSOR_STATE, "no statement is running")),
            Run::Rows { mut batches, tag } => match batches.pop().await? {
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
            Run::Query(mut query) => match self.execution().next_batch(&mut query).await? {
                None => {
                    drop(query);
                    self.complete(Tag::new("SELECT")).await
                }
                Some(batch) => {
                    query.check_room(self.connection.core.shard.scratch().budget())?;
                    let (first, rest) = split(batch, left);
                    query.put_back(rest);
                    self.run = Run::Query(query);
                    Ok(Fetch::Batch(first))
                }
            },
            Run::Fetch(mut fetching) => match boxed(next_of_cursor(self, &mut fetching, left)).await? {
                None => self.complete(fetching.tag()).await,
                Some(batch) => {
                    self.run = Run::Fetch(fetching);
                    Ok(Fetch::Batch(batch))
                }
            },
            Run::CopyOut(mut copy) => match boxed(next_of_copy(&mut self.execution(), &mut copy)).await? {
                None => {
                    let tag = copy.tag().into();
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
            && tag.command() == "SELECT"
        {
            tag.rows = None;
        }
        let context = self.state.context.clone();
        self.state.admission.release_closed();
        self.execution().apply_effects().await?;
        let mut run = std::mem::replace(&mut self.run, Run::None);
        run.hold_tables(self);
        if let Some(name) = self.running_portal.take()
            && let Some(portal) = self.portals.get_mut(&name)
        {
            let watch = self.state.policy_watch.as_ref().filter(|_| portal.prepared.is_query());
            if matches!(&run, Run::Fetch(fetching) if fetching.is_execute) {
                // It was read as a cursor, and has kept its query.
                run = portal.suspended.take().unwrap_or(Run::None);
            } else if matches!(run, Run::Query(_)) {
                portal.policies = watch.cloned().map(PolicyFetch::of_running);
            } else {
                portal.policies = PolicyFetch::new(watch, &self.connection)?;
            }
            (portal.suspended, portal.context) = (Some(run), context);
            sealing::keep_portal(self, &name).await.inspect_err(|_| self.running_portal = Some(name.clone()))?;
        }
        self.connection.activity.pause();
        Ok(Fetch::Suspended)
    }

    async fn complete(&mut self, tag: Tag) -> Result<Fetch> {
        self.leave_run();
        self.finish_command().await?;
        Ok(self.completed(tag))
    }

    #[inline(always)]
    fn leave_run(&mut self) {
        self.run = Run::None;
        self.running_portal = None;
        self.state.admission.release_closed();
    }

    /// A query that was streamed or suspended has no count yet. It gets that of the rows of its last run.
    #[inline(always)]
    fn completed(&self, mut tag: Tag) -> Fetch {
        if tag.rows.is_none() && tag.command() == "SELECT" {
            tag.rows = Some(self.rows_in_run as u64);
        }
        self.count_end(&tag);
        Fetch::Complete(tag)
    }

    /// Counts a statement that has come to its end.
    pub(super) fn count_end(&self, tag: &Tag) {
        let took = self.connection.core.shard.env().now().saturating_sub(self.began);
        self.connection.core.metrics.statement.observe_duration(took);
        super::activity::note_end(self, took, tag.rows.unwrap_or(0));
    }

    /// A statement is done: if it is the last of an implicit transaction, the transaction commits before the client is
    /// told of success.
    pub(super) async fn finish_command(&mut self) -> Result<()> {
        if !self.is_settled() {
            boxed(self.settle()).await?;
        }
        if self.last_in_batch { self.end_batch().await } else { Ok(()) }
    }

    /// Whether the statement has left nothing for [`Session::settle`] to do, as most have.
    #[inline(always)]
    fn is_settled(&mut self) -> bool {
        !self.connection.granted.is_pending()
            && !self.connection.transaction.as_mut().is_some_and(|open| open.kv.may_have_lost_writes())
            && !self.state.has_cursors()
            && !sealing::is_due(self)
            && self.state.release_context()
    }

    /// Follows the locks that a statement was granted, applies its effects, checks its reads, adopts its cursors, and seals its snapshot.
    async fn settle(&mut self) -> Result<()> {
        after_lock::after_statement(self, false).await?;
        self.execution().apply_effects().await?;
        // A commit checks the same.
        if !self.last_in_batch || self.connection.is_in_block() {
            own_writes::check(self).await?;
        }
        let cursors = self.state.take_cursors();
        if !cursors.is_empty() {
            boxed(super::returned::adopt(self, cursors)).await?;
        }
        sealing::after_statement(self).await
    }

    /// A statement begins to run, or goes on after it was suspended: `statement_timeout` counts from here.
    pub(super) fn begin_running(&mut self) -> Result<()> {
        if std::mem::take(&mut self.keeps_timer) {
            return self.connection.cancel.check();
        }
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
    pub fn copy_data<'a>(&'a mut self, bytes: &'a [u8]) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let copy = self.take_copy_in()?;
            self.run = Run::CopyIn(feed_copy(&mut self.execution(), copy, bytes).await?);
            Ok(())
        })
    }

    /// The stream has ended; gives the command tag.
    pub fn copy_done(&mut self) -> Boxed<'_, Result<Tag>> {
        boxed(async move {
            let copy = self.take_copy_in()?;
            let rows = finish_copy(&mut self.execution(), copy).await?;
            self.finish_command().await?;
            let tag = Tag::counted("COPY", rows);
            self.count_end(&tag);
            Ok(tag)
        })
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
        if !self.try_end_batch() {
            self.last_in_batch = false;
            self.commit().await?;
            self.become_idle();
        }
        Ok(())
    }

    /// Does what [`Session::end_batch`] does, unless there is a transaction to commit.
    #[inline]
    pub fn try_end_batch(&mut self) -> bool {
        match &mut self.connection.transaction {
            Some(transaction) if !transaction.explicit => return false,
            Some(transaction) => transaction.release_idle_snapshot(),
            None => {
                self.portals.clear();
                self.become_idle();
            }
        }
        self.last_in_batch = false;
        true
    }

    #[inline]
    fn become_idle(&self) {
        self.connection.cancel.end_transaction(true);
        self.connection.activity.script.take();
        if self.has_oversized {
            evict_unnamed(self);
        }
    }

    /// The listener met an error: an implicit transaction rolls back, an explicit one waits for its end.
    pub async fn fail(&mut self, error: &Error) {
        if error.state() == SqlState::INSUFFICIENT_PRIVILEGE {
            self.connection.core.audit(&self.connection.event(AuditKind::Denied, error.message()));
        }
        (self.keeps_timer, self.script_plan) = (false, None);
        self.connection.core.metrics.statement_errors.increment();
        self.connection.transaction.iter_mut().for_each(|open| open.kv.reads_mut().note_error(error));
        self.abandon_statement().await;
        sealing::after_failure(self).await;
        self.connection.transaction.iter_mut().for_each(|open| open.release_idle_snapshot());
        if self.connection.transaction.as_ref().is_none_or(|open| open.savepoints() == 0) {
            self.connection.cancel.end_transaction(false);
            self.connection.activity.holds.end_transaction();
        }
    }

    /// The same for an error that the client may never see.
    pub(super) async fn abandon_statement(&mut self) {
        self.last_in_batch = false;
        self.run = Run::None;
        self.state.context = None;
        self.state.admission.release_closed();
        self.shortcuts.clear();
        self.state.take_cursors();
        let portal = self.running_portal.take();
        match &mut self.connection.transaction {
            Some(transaction) if transaction.explicit => {
                transaction.failed = true;
                if let Some(portal) = portal.and_then(|name| self.portals.get_mut(&name)) {
                    portal.failed = true;
                }
                self.connection.settings.roll_back_to(transaction.savepoints());
                let overdue = self.connection.cancel.rollback_overdue(self.connection.core.shard.router());
                transaction.kv.release_after_failure(overdue).await;
                self.connection.release_advisory_since_savepoint().await;
            }
            Some(_) => self.roll_back().await,
            None => {}
        }
        self.connection.activity.fail();
    }

    /// Commits the open transaction, which closes its portals.
    #[inline]
    pub(super) fn commit(&mut self) -> impl Future<Output = Result<()>> {
        super::ending::commit(self)
    }

    /// Rolls the open transaction back, which closes its portals.
    #[inline]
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
