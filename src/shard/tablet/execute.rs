//! Executes tablet calls in two steps: [`Tablet::start`] takes effect in the order of arrival, and [`Tablet::finish`] may wait.

use super::{
    Family, Tablet,
    calls::{self, CommitResult, Lookup, TabletReply, TabletRequest, Version},
    report::find_median,
    together,
};
use crate::{
    base::{boxed::boxed, pack::Pack, time::Timestamp, write::Write},
    error::{Effect, Error, Result},
    storage::lsm::{Direction, ValueRef},
    txn::{Decision, Failure, KeyState, LoadStep, Look, ReadView, TableUse, Whole, Writer},
};
use futures_lite::future;
use std::{ops::Bound, pin::pin, time::Duration};

/// How often a flush in flight is checked for failure.
const FAILURE_CHECK: Duration = Duration::from_millis(100);
/// A scan's reply ends with the row that brings it to this size.
const SCAN_REPLY_BYTES: usize = 1 << 20;

/// How far a call got without waiting.
pub enum Started {
    Done(Result<TabletReply>),
    Waiting(TabletRequest),
    /// With the statement's snapshot.
    Writing((Writer, Timestamp), Vec<Write>, Vec<TableUse>),
    /// The same for [`calls::TryWrites`].
    Trying((Writer, Timestamp), Vec<Write>, Vec<TableUse>),
    Loading(Writer, Pack, Vec<TableUse>, LoadStep),
    LockingKeys(Writer, Box<calls::LockKeys>),
}

impl calls::ScanVersions {
    /// Whether a reply may have ended before the end of the range.
    pub fn may_have_more(reply: &[Version], limit: u32) -> bool {
        let bytes: usize = reply.iter().map(|((key, value), _)| key.len() + value.len()).sum();
        reply.len() >= limit as usize || bytes >= SCAN_REPLY_BYTES
    }
}

fn copy(version: ValueRef) -> (Vec<u8>, Timestamp) {
    (version.to_vec(), version.timestamp())
}

impl Tablet {
    /// The part of a call that takes effect at once.
    pub fn start(&self, request: TabletRequest) -> Started {
        self.try_start(request).unwrap_or_else(|failure| Started::Done(Err(self.error(failure))))
    }

    /// The checks of [`calls::BufferWrites`], routed or direct. Registers its statement.
    #[inline]
    pub(crate) fn admit_writes(&self, call: &calls::BufferWrites) -> Result<Writer, Failure> {
        let transactions = &self.transactions;
        transactions.check_expected(call.transaction, call.expected)?;
        let writer = transactions.begin(call.transaction, call.statement, call.snapshot, call.lock_timeout)?;
        transactions.check_plan(&call.tables).map(|()| writer.using(&call.tables))
    }

    fn try_start(&self, request: TabletRequest) -> Result<Started, Failure> {
        let transactions = &self.transactions;
        let done = |reply| Started::Done(Ok(reply));
        let checked = |writer: Writer, tables: &_| transactions.check_plan(tables).map(|()| writer.using(tables));
        Ok(match request {
            TabletRequest::BufferWrites(call) => {
                Started::Writing((self.admit_writes(&call)?, call.snapshot), call.writes, call.tables.uses)
            }
            TabletRequest::TryWrites(call) => {
                transactions.check_expected(call.transaction, call.expected)?;
                let writer = transactions.begin(call.transaction, call.statement, call.snapshot, call.lock_timeout)?;
                Started::Trying((checked(writer, &call.tables)?, call.snapshot), call.writes, call.tables.uses)
            }
            TabletRequest::Load(call) => {
                transactions.check_expected(call.transaction, call.expected)?;
                let writer = transactions.begin(call.transaction, call.statement, call.snapshot, call.lock_timeout)?;
                Started::Loading(writer.using(&call.tables), call.writes, call.tables.uses, call.step)
            }
            TabletRequest::Decide(calls::Decide { transaction, decision: Decision::Abort, .. }) => {
                transactions.abort(transaction);
                Started::Waiting(request)
            }
            TabletRequest::Rollback(ref call) => {
                transactions.rollback(call.transaction, call.statements.clone(), call.keep_locks);
                if self.is_replicated() { Started::Waiting(request) } else { done(TabletReply::Rollback(())) }
            }
            TabletRequest::GetNewestCommit(_) => done(TabletReply::GetNewestCommit(transactions.lsm().newest_commit())),
            TabletRequest::Forget(call) => {
                transactions.check_accepts()?;
                transactions.forget(&call.transactions);
                done(TabletReply::Forget(()))
            }
            TabletRequest::LockKeys(call) => {
                transactions.check_expected(call.transaction, call.expected)?;
                let writer = transactions.begin(call.transaction, call.statement, call.snapshot, call.lock_timeout)?;
                Started::LockingKeys(writer.using(&call.tables), Box::new(call))
            }
            TabletRequest::UnlockTable(call) => {
                transactions.unfence(call.transaction, call.only);
                done(TabletReply::UnlockTable(()))
            }
            TabletRequest::CheckOwnWrites(call) => {
                transactions.check_writes_stay(call.transaction, call.expected)?;
                done(TabletReply::CheckOwnWrites(()))
            }
            TabletRequest::AdmitWriters(call) => {
                transactions.let_finish(call.table, call.transaction, &call.holders);
                done(TabletReply::AdmitWriters(()))
            }
            TabletRequest::InstallLeaderCatalog(call) => {
                transactions.install_catalog(call.catalog);
                done(TabletReply::InstallLeaderCatalog(()))
            }
            _ => self.start_get(request)?,
        })
    }

    /// Answers a read by keys at once where it needs no disk, lock wait or read barrier. Any other call waits.
    #[inline]
    fn start_get(&self, request: TabletRequest) -> Result<Started, Failure> {
        let transactions = &self.transactions;
        let done = |reply| Started::Done(Ok(reply));
        Ok(match request {
            TabletRequest::Get(ref call) if self.may_read_at_once(&call.view, &call.key) => {
                match transactions.look_with(&call.view, &call.key, <[u8]>::to_vec)? {
                    Look::Value(value) => done(TabletReply::Get(Lookup::Committed(value))),
                    Look::Own(value) => done(TabletReply::Get(Lookup::Own(value))),
                    Look::Wait(_) | Look::Read => Started::Waiting(request),
                }
            }
            TabletRequest::GetVouched(ref call)
                if self.may_read_at_once_with(Some(call.follower), &call.view, &call.key) =>
            {
                match transactions.look_with(&call.view, &call.key, <[u8]>::to_vec)? {
                    Look::Value(value) => done(TabletReply::GetVouched(Lookup::Committed(value))),
                    Look::Own(_) | Look::Wait(_) | Look::Read => Started::Waiting(request),
                }
            }
            // No other leader can change what the transaction itself has written, so that needs no barrier.
            TabletRequest::Get(ref call) if self.is_replicated() && call.view.transaction.is_some() => {
                match transactions.look_with(&call.view, &call.key, <[u8]>::to_vec) {
                    Ok(Look::Own(value)) => done(TabletReply::Get(Lookup::Own(value))),
                    _ => Started::Waiting(request),
                }
            }
            TabletRequest::GetMany(ref call) => match self.try_read_many(&call.view, &call.keys) {
                Some(values) => done(TabletReply::GetMany(values)),
                None => Started::Waiting(request),
            },
            TabletRequest::GetVersion(ref call) if self.may_read_at_once(&call.view, &call.key) => {
                match transactions.look_version(&call.view, &call.key, Default::default())? {
                    Some(version) => done(TabletReply::GetVersion(version.map(copy))),
                    None => Started::Waiting(request),
                }
            }
            other => Started::Waiting(other),
        })
    }

    /// The rest of a call. This future has room only for the calls that write and commit, and boxes the others.
    pub async fn finish(&self, started: Started) -> Result<TabletReply> {
        let reply = match started {
            Started::Done(reply) => return reply,
            Started::Writing(writer, writes, tables) => {
                self.buffer_writes(writer, writes, &tables).await.map(TabletReply::BufferWrites)
            }
            Started::Trying(writer, writes, tables) => {
                boxed(self.try_writes(writer, writes, &tables)).await.map(TabletReply::TryWrites)
            }
            Started::Waiting(TabletRequest::CommitOne(call)) => self.commit_one(call).await.map(TabletReply::CommitOne),
            Started::Waiting(TabletRequest::CommitTransaction(call)) => {
                self.read_barrier_for(call.transaction).await?;
                self.transactions.commit(call.transaction).await.map(TabletReply::CommitTransaction)
            }
            Started::Waiting(TabletRequest::Prepare(call)) if self.appointee().is_none() => {
                self.transactions.prepare(call.transaction, call.participants).await.map(TabletReply::Prepare)
            }
            other => return boxed(self.finish_other(other)).await,
        };
        reply.map_err(|failure| self.error(failure))
    }

    async fn finish_other(&self, started: Started) -> Result<TabletReply> {
        let reply = match started {
            Started::Done(_) | Started::Writing(..) | Started::Trying(..) => {
                Err(Error::internal("a tablet call has no handler").into())
            }
            Started::Waiting(request) if request.must_survive_failover() && self.appointee().is_some() => {
                boxed(self.execute_in_sync(request)).await
            }
            Started::Waiting(TabletRequest::CommitChild(call)) => {
                boxed(self.commit_child(call)).await.map(TabletReply::CommitChild)
            }
            Started::Waiting(TabletRequest::GetVouched(call)) => {
                boxed(self.get_vouched(call)).await.map(TabletReply::GetVouched)
            }
            Started::Waiting(TabletRequest::PrepareWithRow(call)) => {
                boxed(self.prepare_with_row(call)).await.map(TabletReply::PrepareWithRow)
            }
            Started::Waiting(TabletRequest::PrepareMany(call)) => {
                return boxed(together::prepare(self, call)).await.map(TabletReply::PrepareMany);
            }
            Started::Waiting(TabletRequest::CommitMany(call)) => {
                Ok(TabletReply::CommitMany(boxed(together::decide(self, call)).await))
            }
            Started::Waiting(request) => self.execute(request).await,
            Started::Loading(writer, pack, tables, step) => {
                self.read_barrier_for(writer.transaction).await?;
                let loaded = boxed(self.transactions.load(&writer, pack, &tables, step)).await;
                loaded.map(TabletReply::Load).map_err(|failure| self.load_error(failure).into())
            }
            Started::LockingKeys(writer, call) => {
                self.read_barrier_for(writer.transaction).await?;
                let calls::LockKeys { keys, request, tables, .. } = *call;
                let states = boxed(self.transactions.lock_keys(&writer, keys, request, &tables.uses)).await;
                // Reporting a key as missing or taken is a read, which no commit proves.
                if states.as_ref().is_ok_and(|states| states.iter().any(|state| *state != KeyState::Locked)) {
                    self.read_barrier().await?;
                }
                states.map(TabletReply::LockKeys)
            }
        };
        reply.map_err(|failure| self.error(failure))
    }

    /// Executes a call of a leader-follower tablet, and replies once all followers in sync have its result.
    async fn execute_in_sync(&self, request: TabletRequest) -> Result<TabletReply, Failure> {
        let appointee = self.appointee().ok_or_else(|| Error::internal("the tablet has changed its mode"))?;
        let effect = if request.is_idempotent() { Effect::NotDone } else { Effect::Unknown };
        if effect == Effect::Unknown {
            appointee.check_not_paused()?;
        }
        let reply = self.execute(request).await?;
        // Had the leadership gone and come back meanwhile, the barrier would speak for another log.
        let replicated = appointee.replicate_all().await.map_err(Failure::from);
        match replicated.and_then(|()| self.transactions.check_leads()) {
            Err(failure) => Err(self.error(failure).with_effect(effect).into()),
            Ok(()) => Ok(reply),
        }
    }

    /// Rare calls with large futures are boxed, or every call would pay for their size.
    pub(super) async fn execute(&self, request: TabletRequest) -> Result<TabletReply, Failure> {
        let transactions = &self.transactions;
        if request.needs_barrier() {
            self.read_barrier().await?;
        } else if let Some(transaction) = request.needs_barrier_for() {
            self.read_barrier_for(transaction).await?;
        }
        match request {
            TabletRequest::ReadBarrier(_) => transactions.check_accepts().map(TabletReply::ReadBarrier),
            TabletRequest::Rollback(_) => Ok(TabletReply::Rollback(())),
            TabletRequest::Get(calls::Get { view, key }) => {
                let read = pin!(self.read(&view, vec![key]));
                let values = if self.is_confirmed_read(&view) { read.await } else { self.during_barrier(read).await };
                Ok(TabletReply::Get(Lookup::Committed(values?.pop().flatten())))
            }
            TabletRequest::GetMany(calls::GetMany { view, keys }) => {
                self.during_barrier(pin!(self.read(&view, keys))).await.map(TabletReply::GetMany)
            }
            TabletRequest::GetVersion(call) => {
                self.during_barrier(pin!(self.read_version(call))).await.map(TabletReply::GetVersion)
            }
            TabletRequest::ScanRange(call) => {
                let versions = self.during_barrier(Box::pin(self.scan(call)).as_mut()).await?;
                Ok(TabletReply::ScanRange(versions.into_iter().map(|(row, _)| row).collect()))
            }
            TabletRequest::ScanVersions(calls::ScanVersions { view, start, end, limit, owned }) => {
                let call = calls::ScanRange { view, start, end: Some(end), limit, owned: Some(owned) };
                let versions = self.during_barrier(Box::pin(self.scan(call)).as_mut()).await?;
                transactions.check_schema(&view, &[]).await.map(|()| TabletReply::ScanVersions(versions))
            }
            TabletRequest::LatestTimestamp(call) => {
                boxed(self.latest_timestamp(call.key)).await.map(TabletReply::LatestTimestamp)
            }
            TabletRequest::ConfirmCommits(call) => self.confirm_commits(call).await.map(TabletReply::ConfirmCommits),
            TabletRequest::Prepare(call) => {
                transactions.prepare(call.transaction, call.participants).await.map(TabletReply::Prepare)
            }
            TabletRequest::PrepareWrites(calls::PrepareWrites {
                transaction,
                snapshot,
                writes,
                tables,
                participants,
            }) => {
                transactions.check_plan(&tables)?;
                let preparing = transactions.prepare_writes(transaction, snapshot, (writes, &tables), participants);
                boxed(preparing).await.map(TabletReply::PrepareWrites)
            }
            TabletRequest::Decide(call) => {
                transactions.decide(call.transaction, call.decision, call.flush).await.map(TabletReply::Decide)
            }
            TabletRequest::GetOutcome(call) => {
                transactions.outcome(call.transaction).await.map(TabletReply::GetOutcome)
            }
            TabletRequest::RenewLocks(call) => transactions.renew_locks(call.transaction).map(TabletReply::RenewLocks),
            TabletRequest::ReserveCommit(call) => {
                boxed(transactions.reserve_commit(call.transaction, call.least)).await.map(TabletReply::ReserveCommit)
            }
            TabletRequest::Flush(_) => Ok(TabletReply::Flush(boxed(self.flush()).await?)),
            other => boxed(self.assist_locking(other)).await,
        }
    }

    /// The calls that go with a batch of row locks. It passes the others on.
    async fn assist_locking(&self, request: TabletRequest) -> Result<TabletReply, Failure> {
        let transactions = &self.transactions;
        match request {
            TabletRequest::UnlockKeys(call) => {
                transactions.unlock_keys(call.transaction, call.statement, &call.keys).map(TabletReply::UnlockKeys)
            }
            TabletRequest::FindSkippedKeys(calls::FindSkippedKeys {
                transaction,
                snapshot,
                keys,
                request,
                free_max,
            }) => {
                let states = transactions.find_skipped((transaction, snapshot), &keys, request, free_max).await;
                states.map(TabletReply::FindSkippedKeys)
            }
            TabletRequest::FindDeletedKeys(call) => {
                crate::txn::deletions::find_deleted(transactions, call.snapshot, &call.keys)
                    .map(TabletReply::FindDeletedKeys)
            }
            TabletRequest::FindChangedKeys(call) => {
                transactions.find_changed(call.snapshot, call.keys).await.map(TabletReply::FindChangedKeys)
            }
            other => boxed(self.migrate(other)).await,
        }
    }

    /// The calls that move rows from one tablet to another.
    async fn migrate(&self, request: TabletRequest) -> Result<TabletReply, Failure> {
        let transactions = &self.transactions;
        let returns_timestamp = matches!(request, TabletRequest::GetOwnership(_) | TabletRequest::ReadPage(_));
        let reply = match request {
            TabletRequest::GetOwnership(_) => {
                transactions.ownership(&ReadView::at(Timestamp::MAX)).await.map(|ownership| {
                    // Every change of the row begins here, and may drop its earlier periods.
                    transactions.confirm_places();
                    TabletReply::GetOwnership((ownership.as_deref().cloned(), transactions.sequencer().last()))
                })
            }
            TabletRequest::ReadPage(call) => transactions.page(&call.wanted).await.map(TabletReply::ReadPage),
            TabletRequest::Fill(call) => transactions.fill(call.token, call.writes).await.map(TabletReply::Fill),
            TabletRequest::FindMedian(call) => Ok(TabletReply::FindMedian(find_median(self, call.request).await?)),
            TabletRequest::Sweep(call) => transactions.sweep_from(call.span, call.from).await.map(TabletReply::Sweep),
            _ => return Err(Error::internal("a tablet call has no handler").into()),
        };
        if returns_timestamp {
            // The barrier's messages carry the timestamp to the next leader.
            self.read_barrier().await?;
        }
        reply
    }

    async fn confirm_commits(&self, call: calls::ConfirmCommits) -> Result<(), Failure> {
        // A deposed leader would take a transaction that has prepared at its successor for a forgotten one.
        if self.is_replicated() && !call.commits.iter().all(|(id, _)| self.transactions.is_confirmed(*id)) {
            self.read_barrier().await?;
        }
        self.transactions.confirm_commits(&call.commits).await
    }

    /// It needs no read barrier: the transaction is open here, and its record proves the leadership.
    async fn prepare_with_row(&self, call: calls::PrepareWithRow) -> Result<Timestamp, Failure> {
        let calls::PrepareWithRow { transaction, statement, write, table, participants } = call;
        self.transactions.add_deferred_row((transaction, statement), write, table).await?;
        match participants.len() {
            1 => self.transactions.commit(transaction).await,
            _ => self.transactions.prepare(transaction, participants).await,
        }
    }

    async fn commit_child(&self, call: calls::CommitChild) -> Result<CommitResult, Failure> {
        let calls::CommitChild { snapshot, writes, tables, parents } = call;
        self.transactions.check_plan(&tables)?;
        self.transactions.commit_child(snapshot, writes, &tables.uses, &parents).await.map(commit_result)
    }

    async fn commit_one(&self, call: calls::CommitOne) -> Result<CommitResult, Failure> {
        let calls::CommitOne { snapshot, writes, tables } = call;
        self.transactions.check_plan(&tables)?;
        let committed = self.transactions.commit_one_with(snapshot, writes, &tables.uses, tables.follows_locks).await;
        // Reporting a duplicate is a read.
        if let Err(Failure::Duplicate { .. }) = committed {
            self.read_barrier().await?;
        }
        committed.map(commit_result)
    }

    pub(super) async fn read(&self, view: &ReadView, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>, Failure> {
        let values = self.transactions.get_many(view, &keys).await?;
        self.check_read(view, &keys).await.map(|()| values)
    }

    async fn read_version(&self, call: calls::GetVersion) -> Result<Option<(Vec<u8>, Timestamp)>, Failure> {
        let version = self.transactions.get_version(&call.view, &call.key, Default::default()).await?.map(copy);
        self.check_read(&call.view, &[call.key]).await.map(|()| version)
    }

    /// Follows a read of keys: rows that have moved away meanwhile would look absent.
    async fn check_read(&self, view: &ReadView, keys: &[Vec<u8>]) -> Result<(), Failure> {
        self.transactions.check_read(view, keys).await?;
        self.transactions.check_schema(view, &[]).await?;
        Ok(self.recheck_lease().await?)
    }

    async fn scan(&self, call: calls::ScanRange) -> Result<Vec<Version>, Failure> {
        let range = (Bound::Included(call.start), call.end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut scan = self.transactions.scan(call.view, range, Direction::Forward).await;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < call.limit as usize && bytes < SCAN_REPLY_BYTES && scan.next().await? {
            bytes += scan.key().len() + scan.value().len();
            rows.push(((scan.key().to_vec(), scan.value().to_vec()), scan.timestamp()));
        }
        if let Some(owned) = &call.owned {
            // Checked afterwards, as for a read of keys.
            self.transactions.check_scan(&call.view, owned.keyspace, &owned.positions).await?;
        }
        self.recheck_lease().await?;
        Ok(rows)
    }

    async fn latest_timestamp(&self, key: Option<Vec<u8>>) -> Result<Timestamp, Failure> {
        // Waits for an acknowledged commit whose timestamp is not known here yet.
        self.read(&ReadView::at(Timestamp::MAX), key.into_iter().collect()).await?;
        Ok(self.transactions.sequencer().last())
    }

    /// Writes all memtables out, or reports why that makes no progress.
    async fn flush(&self) -> Result<()> {
        let lsm = self.transactions.lsm();
        let failing = async {
            loop {
                self.env().sleep(FAILURE_CHECK).await;
                if let Some(error) = lsm.failure() {
                    return Err(error);
                }
            }
        };
        future::or(lsm.flush(), failing).await
    }
}

fn commit_result(whole: Whole) -> CommitResult {
    match whole {
        Whole::Committed(at) => CommitResult::Committed(at),
        Whole::Locked(writes) => CommitResult::Locked(writes),
    }
}
