//! Commits on this core alone: one record in the log.
//!
//! Validate, draw the timestamp, mark the keys as pending and append the record: one step that nothing interrupts. Then
//! the log syncs, while the writes may go into the tree already (`applying.rs`), and the keys are let go in log order.

use super::{
    Broken, Failure, TableUse, Transactions,
    applying::{Changes, Work},
    changed::Written,
    failure::{conflict, gone},
    gate::Gate,
    long_values::Splitter,
    new_rows::NewRows,
    pending::{Pending, key_hash},
    record::Encoder,
    row_change::is_committed,
    row_locks::{excludes_blind_commit, key_share_marker},
    spill::pairs,
    state::{Counters, Open, State},
    write::{Obstacle, Tried, doom},
    write_lock::mode_of,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{StorageId, TransactionId},
        limits::ROW_BYTES_MAX,
        lock_mode::LockMode,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    storage::{
        log::{Log, LogPosition},
        lsm::{Newest, Resolution},
    },
};
use std::{iter::once, mem, rc::Rc, time::Duration};

/// Writes of a single statement that are checked pair by pair for the same key; more go through `new_rows.rs` or a buffer.
pub(super) const SHORT_COMMIT_WRITES_MAX: usize = 8;
/// How often a commit without locks waits for others. A hot row always has one pending, and only its lock stops them.
const COMMIT_WAITS_MAX: usize = 4;

/// What became of a whole transaction.
#[derive(Debug)]
pub enum Whole {
    Committed(Timestamp),
    /// Nothing was done: an open transaction holds the lock of a key, has written it, or changes the table. Here are the
    /// writes again.
    Locked(Vec<Write>),
}

/// A commit whose record is in the log.
pub(super) struct Ticket {
    pub(super) at: Timestamp,
    pub(super) end: LogPosition,
}

impl Transactions {
    /// A whole transaction, which takes no locks and does not wait for any. With `snapshot` = [`Timestamp::MAX`] its writes
    /// come after whatever is there, and only explicit locks (`row_locks.rs`) concern it.
    pub async fn commit_one(
        &self,
        snapshot: Timestamp,
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> Result<Whole, Failure> {
        self.commit_one_with(snapshot, writes, tables, false).await
    }

    /// The same with a choice of [`Writer::follows_locks`](super::Writer::follows_locks). Outdated writes are given back.
    pub async fn commit_one_with(
        &self,
        snapshot: Timestamp,
        mut writes: Vec<Write>,
        tables: &[TableUse],
        follows_locks: bool,
    ) -> Result<Whole, Failure> {
        self.check_writes(&writes)?;
        self.admit_snapshot(snapshot)?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        let is_outdated = || follows_locks && self.0.state.borrow().fences.outdates(snapshot, tables);
        if !is_short_commit(&writes) {
            if let Some(rows) = NewRows::of(self, snapshot, &mut writes, tables)
                && let Some(ticket) = boxed(rows.commit(follows_locks)).await?
            {
                return self.applied(ticket).await.map(Whole::Committed);
            }
            let is_kept_off = self.is_locked(snapshot, &writes) || self.is_closed(snapshot, &writes)?;
            if is_kept_off || is_outdated() || self.check_tables(None, tables)?.is_some() {
                return Ok(Whole::Locked(writes));
            }
            return boxed(self.commit_or_give_back(snapshot, writes, tables)).await;
        }
        let mut waits = 0;
        loop {
            if is_outdated() || waits > COMMIT_WAITS_MAX && snapshot != Timestamp::MAX {
                return Ok(Whole::Locked(writes));
            }
            match self.try_commit_one(snapshot, &mut writes, tables)? {
                Tried::Done(ticket) => return self.applied(ticket).await.map(Whole::Committed),
                Tried::Wait(Obstacle::Lock(..) | Obstacle::Version(_) | Obstacle::Fence { .. }) => {
                    return Ok(Whole::Locked(writes));
                }
                Tried::Wait(obstacle) => {
                    waits += 1;
                    self.wait(obstacle).await?;
                }
                Tried::Read => return boxed(self.commit_or_give_back(snapshot, writes, tables)).await,
            }
        }
    }

    /// The same for a row whose foreign keys refer to `parents`. It gives the writes back unless they can commit at once, and
    /// leaves violated constraints to a transaction.
    ///
    /// The parents need no lock: a transaction on one tablet, too, releases its locks as soon as its writes are pending. A later delete
    /// of a parent looks for children at a later snapshot, and so waits for this commit.
    pub async fn commit_child(
        &self,
        snapshot: Timestamp,
        mut writes: Vec<Write>,
        tables: &[TableUse],
        parents: &[Vec<u8>],
    ) -> Result<Whole, Failure> {
        self.check_writes(&writes)?;
        self.admit_snapshot(snapshot)?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        if !is_short_commit(&writes) || !parents.iter().all(|key| self.could_share(key, snapshot)) {
            return Ok(Whole::Locked(writes));
        }
        match self.try_commit_one(snapshot, &mut writes, tables) {
            Ok(Tried::Done(ticket)) => self.applied(ticket).await.map(Whole::Committed),
            Ok(_) | Err(Failure::Duplicate { .. }) => Ok(Whole::Locked(writes)),
            Err(failure) => Err(failure),
        }
    }

    /// Whether a key has a value, and a KEY SHARE lock of it would be granted without a wait.
    fn could_share(&self, key: &[u8], snapshot: Timestamp) -> bool {
        let is_held =
            self.0.state.borrow().locks.holders_against(key_hash(key), LockMode::AccessShare).next().is_some();
        let is_live =
            |newest: Newest| matches!(newest, Newest::Version { live: true, .. }) && is_committed(self, newest);
        (!is_held || self.is_broken(Broken::IgnoresRowLocks))
            && self.busy(once(key), None, false).is_none()
            && matches!(self.check_place(key, snapshot), Ok(None))
            && self.0.lsm.newest_cached(key).is_ok_and(is_live)
    }

    /// Whether an open transaction holds one of the keys' locks.
    fn is_locked(&self, snapshot: Timestamp, writes: &[Write]) -> bool {
        let state = self.0.state.borrow();
        let held = |write: &Write| match snapshot {
            Timestamp::MAX => excludes_blind_commit(&state, write),
            _ => state.locks.holders_against(key_hash(&write.key), mode_of(write)).next().is_some(),
        };
        !state.locks.is_empty() && writes.iter().any(held)
    }

    /// The long way, which does not wait for open transactions either.
    async fn commit_or_give_back(
        &self,
        snapshot: Timestamp,
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> Result<Whole, Failure> {
        let is_open = |(_, resolution): (Timestamp, Resolution)| resolution == Resolution::Open;
        let may_meet_open = self.0.retained.retention.provisional.borrow().iter().any(is_open);
        let kept = (may_meet_open && snapshot != Timestamp::MAX).then(|| writes.clone());
        match (self.commit_long(snapshot, writes, tables).await, kept) {
            (Err(Failure::Error(error)), Some(writes)) if error.is_stale_snapshot() => Ok(Whole::Locked(writes)),
            (committed, _) => committed.map(Whole::Committed),
        }
    }

    /// The same through a buffer, as a transaction that lives only here.
    async fn commit_long(
        &self,
        snapshot: Timestamp,
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> Result<Timestamp, Failure> {
        let transaction = TransactionId(self.draw().0);
        let writer = self.begin(transaction, 0, snapshot, Some(Duration::ZERO))?;
        writer.open(&mut self.0.state.borrow_mut())?.has_session = false;
        // Also when this future is dropped half-way.
        let _abort = AbortOnDrop { transactions: self, transaction };
        self.write(&writer, writes, tables).await?;
        self.commit(transaction).await
    }

    pub(super) fn try_commit_one(
        &self,
        snapshot: Timestamp,
        writes: &mut Vec<Write>,
        tables: &[TableUse],
    ) -> Result<Tried<Ticket>, Failure> {
        self.check_accepts()?;
        if let Some(obstacle) = self.check_tables(None, tables)? {
            return Ok(Tried::Wait(obstacle));
        }
        if self.is_locked(snapshot, writes) || self.is_closed(snapshot, writes)? {
            return Ok(Tried::Wait(Obstacle::Lock(0, LockMode::Exclusive)));
        }
        let blind = snapshot == Timestamp::MAX;
        if let Some(gate) = self.busy(writes.iter().map(|write| write.key.as_slice()), None, blind) {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        let mut deleted = writes.iter().filter(|write| write.value().is_none());
        if let Some(gate) = deleted.find_map(|write| self.busy(once(&key_share_marker(&write.key)[..]), None, blind)) {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        let ordinary = self.0.retained.retention.provisional.borrow().is_empty();
        for write in writes.iter() {
            let insert = matches!(write.kind, WriteKind::Insert(_));
            if blind && !insert && ordinary || self.is_ignored(write) {
                continue;
            }
            match self.0.lsm.newest_cached(&write.key)? {
                Newest::Unknown => return Ok(Tried::Read),
                newest => {
                    if let Some(at) = self.check(&write.key, newest, snapshot, insert, &[])? {
                        return if blind {
                            Err(self.conflicts(conflict()))
                        } else {
                            Ok(Tried::Wait(Obstacle::Version(at)))
                        };
                    }
                }
            }
        }
        self.start_whole(mem::take(writes)).map(Tried::Done)
    }

    /// Starts the commit of writes that have passed all checks and belong to no open transaction.
    pub(super) fn start_whole(&self, writes: Vec<Write>) -> Result<Ticket, Failure> {
        let mut written = Written::default();
        writes.iter().for_each(|write| written.count(&write.key, &write.kind));
        self.demand().count_writes(writes.iter().map(|write| write.key.as_slice()));
        let started = self.start_commit(None, changes_of(writes), Vec::new(), &[])?;
        self.0.changed.add(&written);
        self.0.state.borrow_mut().deletions.note(written.deleted, started.at);
        Ok(started)
    }

    /// The gate of a pending transaction on one of the keys. Blind writes wait only for those that are not sure of their
    /// place in time yet.
    pub(super) fn busy<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k [u8]>,
        except: Option<TransactionId>,
        blind: bool,
    ) -> Option<Gate> {
        let state = self.0.state.borrow();
        if state.pending.is_empty() {
            return None;
        }
        let matters = |pending: &Pending| {
            (except.is_none() || pending.transaction != except) && (!blind || pending.prepared || pending.spilled)
        };
        keys.find_map(|key| state.pending.on_key(key, matters)).map(|pending| pending.gate())
    }

    /// Commits a transaction that has written on this core alone. If it fails, the transaction is rolled back, unless it may commit
    /// with the next leader ([`Transactions::check_accepts`]).
    pub async fn commit(&self, transaction: TransactionId) -> Result<Timestamp, Failure> {
        self.save_loads(transaction).await?;
        self.0.journal.room().await;
        loop {
            self.check_accepts()?;
            match self.try_commit(transaction) {
                Ok(Tried::Done(ticket)) => return self.applied(ticket).await,
                Ok(Tried::Wait(obstacle)) => {
                    if let Err(failure) = self.wait(obstacle).await {
                        self.abort_open(transaction);
                        return Err(failure);
                    }
                }
                Ok(Tried::Read) => {}
                Err(failure) => {
                    self.abort_open(transaction);
                    return Err(failure);
                }
            }
        }
    }

    fn try_commit(&self, transaction: TransactionId) -> Result<Tried<Ticket>, Failure> {
        self.0.journal.check_followers()?;
        let blind = {
            let state = self.0.state.borrow();
            let open = state.open.get(&transaction).ok_or_else(gone)?;
            self.check_doom(open)?;
            self.check_places(open)?;
            self.check_versions(Some(transaction), &open.tables)?;
            open.is_blind()
        };
        let mut state = self.0.state.borrow_mut();
        if let Some(gate) = self.busy_open(&state, transaction, blind) {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        let open = state.take_open(transaction).ok_or_else(gone)?;
        drop(state);
        let versions: Vec<Timestamp> = open.spilled.iter().map(|(_, version)| *version).collect();
        if versions.is_empty() && open.spills > 0 {
            // All its versions were rolled back, and a commit record names its transaction only through one that it keeps.
            self.tell_replicas_of_abort(transaction);
        }
        let changes = open.buffer.into_writes();
        if changes.is_empty() && versions.is_empty() && !self.must_prove(&open.locked) {
            // Nothing is left to make durable.
            return Ok(Tried::Done(Ticket { at: self.0.sequencer.last(), end: LogPosition::default() }));
        }
        let started = self.start_commit(Some(transaction), changes, versions, &open.spilled_storages)?;
        self.0.changed.add(&open.written);
        self.0.state.borrow_mut().deletions.note(open.written.deleted, started.at);
        Ok(Tried::Done(started))
    }

    fn busy_open(&self, state: &State, transaction: TransactionId, blind: bool) -> Option<Gate> {
        let open = state.open.get(&transaction)?;
        let matters = |pending: &Pending| {
            pending.transaction != Some(transaction) && (!blind || pending.prepared || pending.spilled)
        };
        if state.pending.is_empty() {
            return None;
        }
        open.buffer.keys().find_map(|key| state.pending.on_key(key, matters)).map(|pending| pending.gate())
    }

    /// Fails if a commit without locks has overtaken this transaction on a key.
    pub(super) fn check_doom(&self, open: &Open) -> Result<(), Failure> {
        match &open.doomed {
            None => Ok(()),
            Some((key, live)) => Err(self.conflicts(doom(open, key, *live))),
        }
    }

    /// From here on the commit happens, unless the node stops before the log has synced.
    pub(super) fn start_commit(
        &self,
        transaction: Option<TransactionId>,
        mut changes: Changes,
        versions: Vec<Timestamp>,
        spilled_storages: &[StorageId],
    ) -> Result<Ticket, Failure> {
        // Nodes must write the system's own rows to start and to serve reads.
        let is_system =
            |key: &[u8]| crate::base::key::split(key).is_some_and(|it| it.0 == crate::catalog::SYSTEM_STORAGE);
        if self.0.sequencer.has_ended() && !(versions.is_empty() && pairs(&changes).all(|(key, _)| is_system(key))) {
            return Err(super::out_of_timestamps().into());
        }
        self.check_epoch()?;
        Splitter(self).split(&mut changes, &self.0.state.borrow(), transaction);
        let at = self.draw();
        let appended = {
            let mut record = self.0.record.borrow_mut();
            Encoder::commit(&mut record, at, &versions).writes(pairs(&changes));
            self.0.journal.append(&record)
        };
        let end = appended.inspect_err(|_| self.resolve(&versions, Resolution::Aborted))?;
        let pending = Rc::new(Pending {
            transaction,
            end,
            storages: spilled_storages.to_vec(),
            spilled: !versions.is_empty(),
            ..Pending::new(at, changes)
        });
        let mut state = self.0.state.borrow_mut();
        if transaction.is_none() {
            state.doom_holders(pending.changes.iter().map(|(key, value)| (key.as_slice(), value.is_some())));
        }
        let number = state.pending.insert(pending.clone(), pending.keys());
        state.applying.push(end, Work::Commit { pending, number, versions, is_entered: false });
        Counters::count(&self.0.statistics.committed);
        Ok(Ticket { at, end })
    }

    /// Commits changes that nobody else makes, or reads.
    pub(super) async fn commit_unchecked(&self, changes: Changes) -> Result<Timestamp, Failure> {
        let started = self.start_commit(None, changes, Vec::new(), &[])?;
        self.applied(started).await
    }

    /// The caller may tell its client when this is over.
    pub(super) async fn applied(&self, ticket: Ticket) -> Result<Timestamp, Failure> {
        if self.is_broken(Broken::AcknowledgesBeforeSync) {
            self.apply_until(ticket.end);
        } else {
            self.0.journal.durable(ticket.end).await?;
            if ticket.end != LogPosition::default() {
                self.note_confirmed_at(ticket.at);
            }
            self.apply_durable();
            if let Some(followers) = self.0.journal.acknowledgement(ticket.end) {
                followers.await?;
            }
        }
        Ok(ticket.at)
    }

    /// Applies, in log order, all that is there to stay.
    pub fn apply_durable(&self) {
        let durable = self.0.journal.durable_end();
        self.apply_until(durable);
        let mut state = self.0.state.borrow_mut();
        while let Some((_, transaction, decision, prepared)) = state.deciding.pop_front_if(|(end, ..)| *end <= durable)
        {
            self.0.retained.note_decision(prepared.start, transaction, decision);
            // A carried prepare is not in the log: that the decision is must not be forgotten before it is in the manifest.
            self.0.lsm.advance(durable);
        }
    }

    fn apply_until(&self, durable: LogPosition) {
        loop {
            let next = self.0.state.borrow_mut().applying.pop(durable);
            match next {
                None => return,
                Some((end, Work::Nothing)) => self.0.lsm.advance(end),
                Some((end, Work::Commit { pending, number, versions, is_entered })) => {
                    let (at, changes) = (pending.proposed, &pending.changes);
                    self.resolve(&versions, Resolution::Committed(at));
                    if is_entered {
                        self.0.lsm.advance(end);
                    } else {
                        self.0.lsm.apply(pairs(changes), at, end);
                    }
                    self.0.retained.held.note(pairs(changes), at);
                    self.0.state.borrow_mut().pending.remove(number, pending.keys());
                }
                Some((end, Work::DeleteRange { range, pending, number })) => {
                    self.0.lsm.delete_range(range, pairs(&pending.changes), end);
                    self.0.state.borrow_mut().pending.remove(number, pending.keys());
                }
            }
        }
    }

    /// From now on commits are entered while a batch of the log is on its way to the device, which must be the own one. The tree
    /// makes no tables of them before they are there: see [`flush_when_durable`].
    ///
    /// [`flush_when_durable`]: super::flush_when_durable
    pub fn enter_while_writing(&self, log: &Log) {
        let inner = Rc::downgrade(&self.0);
        log.while_writing(Rc::new(move |end| {
            if let Some(inner) = inner.upgrade() {
                Transactions(inner).enter_commits(end);
            }
        }));
    }

    fn enter_commits(&self, end: LogPosition) {
        let applying = &mut self.0.state.borrow_mut().applying;
        // The mark stays where it is: a crash may yet take them back.
        let applied = applying.applied();
        applying.enter(end, |at, changes| self.0.lsm.apply(pairs(changes), at, applied));
    }

    /// Tells the tree what became of provisional versions.
    pub(super) fn resolve(&self, versions: &[Timestamp], resolution: Resolution) {
        if versions.is_empty() {
            return;
        }
        self.0.retained.retention.provisional.borrow_mut().set_all(versions, resolution);
        self.0.retained.note_end(versions);
        if resolution != Resolution::Open {
            self.0.lsm.note_decisions();
            self.settle_waits();
        }
    }
}

/// What writes come to.
pub(super) fn changes_of(writes: Vec<Write>) -> Changes {
    let change = |write: Write| match write.kind {
        WriteKind::Put(value) | WriteKind::Insert(value) => Some((write.key, Some(value))),
        WriteKind::Delete => Some((write.key, None)),
        WriteKind::Lock => None,
    };
    writes.into_iter().filter_map(change).collect()
}

/// Whether writes can go into one record without passing through a buffer.
#[inline]
fn is_short_commit(writes: &[Write]) -> bool {
    let fits_one_record = writes.iter().filter_map(Write::value).map(<[u8]>::len).sum::<usize>() <= ROW_BYTES_MAX;
    writes.len() <= SHORT_COMMIT_WRITES_MAX && fits_one_record && !has_duplicates(writes)
}

fn has_duplicates(writes: &[Write]) -> bool {
    writes.iter().enumerate().any(|(number, write)| writes[..number].iter().any(|before| before.key == write.key))
}

/// Rolls a transaction back that was not committed.
struct AbortOnDrop<'a> {
    transactions: &'a Transactions,
    transaction: TransactionId,
}

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        self.transactions.abort_open(self.transaction);
    }
}
