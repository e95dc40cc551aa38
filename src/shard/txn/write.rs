//! Writing within an open transaction: the key's lock, conflict checks, then the buffer.
//!
//! A write is checked once, when it is made; from then on the transaction holds the key's lock, and whoever commits the key without taking locks
//! dooms it. So commit reads nothing. A write of a key whose newest version is later than the transaction's snapshot is refused as *stale*: the lock
//! is kept, so that the statement may be run again at a later snapshot and then meets nobody else. A row's lock and check also cover its own index
//! entries (`entries.rs`). Start with [`Transactions::write`]; `write_lock.rs` takes the locks.

use super::{
    Failure, TableUse, TableUses, Transactions,
    applying::Work,
    buffer::{Buffer, Own},
    entries::{buffer_entries, own_entries},
    failure::{conflict, gone, stale, taken_over},
    gate::Gate,
    journal::leads_no_more,
    locks::Wait,
    record::{Decision, Encoder},
    state::{Counters, Open, State},
    write_lock::{WriteLock, acquire, is_row, lock_moved_rows, mode_of, take_lock},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, TransactionId},
        limits::{KEY_BYTES_MAX, TOKEN_KEY_BYTES_MAX},
        lock_mode::LockMode,
        pack::Pack,
        time::Timestamp,
        write::{Write, WriteKind, check_key_bytes, check_row_bytes},
    },
    storage::lsm::{Newest, Resolution, View},
};
use hashbrown::hash_map::Entry;
use std::{mem, ops::RangeInclusive, rc::Rc, time::Duration, vec};

/// Rows between two looks at the clock.
const ROWS_BETWEEN_YIELDS: usize = 16;

/// How a step that must not wait ended.
pub(super) enum Tried<T> {
    Done(T),
    /// Another transaction is half-way through its commit, or the table is being changed: wait, then try again.
    Wait(Obstacle),
    /// A block must be read from disk first.
    Read,
}

/// What stands in the way.
pub(super) enum Obstacle {
    Commit(Gate),
    /// A table that another transaction changes.
    Fence {
        table: crate::base::ids::TableId,
        owner: TransactionId,
        gone: Gate,
    },
    /// The lock of the key with this hash, which is wanted in this mode.
    Lock(u64, LockMode),
    /// A version that an open transaction has put into the tree.
    Version(Timestamp),
}

/// A statement that writes, as [`Transactions::begin`] made it known on this core.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    pub transaction: TransactionId,
    pub statement: u32,
    /// How long it waits for a lock; `None`: as long as it takes; nothing: it is stale instead.
    pub patience: Option<Duration>,
    /// It is stale if its snapshot is older than the last release of a lock of its table. PostgreSQL locks tables before it takes
    /// the snapshot, so under READ COMMITTED a statement sees what the lock's holder has committed.
    pub follows_locks: bool,
}

impl Writer {
    /// The same writer for a call with these tables.
    pub fn using(self, tables: &TableUses) -> Writer {
        Writer { follows_locks: tables.follows_locks, ..self }
    }

    /// Its transaction, unless that has ended or the statement was rolled back.
    pub(super) fn open<'s>(&self, state: &'s mut State) -> Result<&'s mut Open, Failure> {
        if state.is_closed {
            return Err(leads_no_more().into());
        }
        let open = state.open.get_mut(&self.transaction);
        open.filter(|open| open.first_alive <= self.statement).ok_or_else(gone)
    }
}

impl Transactions {
    /// Makes a transaction known on this core, before its first write, and the snapshot of a statement. Never waits, so that
    /// requests that arrive in order take effect in order.
    pub fn begin(
        &self,
        transaction: TransactionId,
        statement: u32,
        snapshot: Timestamp,
        patience: Option<Duration>,
    ) -> Result<Writer, Failure> {
        self.check_accepts()?;
        self.admit_snapshot(snapshot)?;
        let now = self.0.env.recently();
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        let open = match state.open.entry(transaction) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => {
                let is_over = state.prepared.contains_key(&transaction) || state.decided.contains_key(&transaction);
                if is_over || state.aborted.refuses(transaction, statement) {
                    return Err(gone());
                }
                if transaction.0 < self.0.led_from.0 {
                    // What it may have written to the former leader is lost: the rest must not be committed alone.
                    return Err(taken_over());
                }
                let first_alive = state.aborted.take_rolled_back(transaction).map_or(0, |last| last + 1);
                let first_snapshot = self.ownership_checked_from(snapshot);
                place.insert(Open { first_alive, first_snapshot, ..Open::new(snapshot, &self.0.no_versions, now) })
            }
        };
        if statement < open.first_alive {
            return Err(gone());
        }
        open.used = now;
        open.snapshot = snapshot;
        Ok(Writer { transaction, statement, patience, follows_locks: false })
    }

    /// Whether this replica is known to have led after a transaction began. Later leaders refuse transactions that are older
    /// than they are, or inherit them: so what it has written, or promised, to this tablet is here, or it does not commit.
    pub fn is_confirmed(&self, transaction: TransactionId) -> bool {
        let state = self.0.state.borrow();
        match state.open.get(&transaction) {
            Some(open) => open.is_confirmed,
            None => state.prepared.contains_key(&transaction) || state.decided.contains_key(&transaction),
        }
    }

    /// Notes that it is, of one that is open.
    pub fn note_confirmed(&self, transaction: TransactionId) {
        self.0.state.borrow_mut().open.entry(transaction).and_modify(|open| open.is_confirmed = true);
    }

    /// Fails if the writer's statement was rolled back, or its transaction has ended.
    pub(crate) fn check_open(&self, writer: &Writer) -> Result<(), Failure> {
        writer.open(&mut self.0.state.borrow_mut()).map(drop)
    }

    /// Buffers writes of an open transaction that [`Transactions::begin`] made known.
    pub async fn write(&self, writer: &Writer, writes: Vec<Write>, tables: &[TableUse]) -> Result<(), Failure> {
        self.check_writes(&writes)?;
        if self.is_paused() && self.is_large(writer.transaction, 0) {
            // Nothing is spilled during a pause.
            boxed(self.resumed()).await;
        }
        self.admit(writer, tables).await?;
        self.0.lsm.throttle().await;
        if writes.len() > 1 && !is_row(&writes[0]) {
            boxed(lock_moved_rows(self, writer, &writes)).await?;
        }
        self.write_admitted(writer, writes, Newest::Unknown).await
    }

    /// Fails if the writes are too long, or if there is no room for them.
    pub(super) fn check_writes(&self, writes: &[Write]) -> Result<(), Failure> {
        writes.iter().try_for_each(|write| self.check_size(&write.key, write.value()))?;
        self.check_space()?;
        self.check_budgets(writes.iter().map(|write| (write.key.as_slice(), write.value())))
    }

    /// The rest of [`Transactions::write`]. `first` is the newest version of the first key, if the caller has just locked and read it.
    pub(super) async fn write_admitted(
        &self,
        writer: &Writer,
        mut writes: Vec<Write>,
        mut first: Newest,
    ) -> Result<(), Failure> {
        let mut done = 0;
        while done < ROWS_BETWEEN_YIELDS
            && let Some((write, following)) = writes[done..].split_first_mut()
        {
            let bytes = Buffer::bytes_of(&write.key, write.value());
            if matches!(write.kind, WriteKind::Lock) || self.is_large(writer.transaction, bytes) {
                break;
            }
            let entries = own_entries(self, write, following);
            match self.try_write(writer, write, mem::replace(&mut first, Newest::Unknown)) {
                Ok(Tried::Done(())) => done += 1 + buffer_entries(self, writer, entries),
                Ok(Tried::Wait(_) | Tried::Read) => break,
                Err(failure) => {
                    let failure = if done == 0 { failure } else { failure.interrupted() };
                    return Err(self.lock_ahead(writer, failure, writes.into_iter().skip(done + 1)));
                }
            }
        }
        if done == writes.len() { Ok(()) } else { boxed(self.write_rest(writer, writes, done)).await }
    }

    /// Goes on after the writes that needed no wait.
    async fn write_rest(&self, writer: &Writer, writes: Vec<Write>, done: usize) -> Result<(), Failure> {
        let (count, mut writes) = (writes.len(), writes.into_iter());
        writes.by_ref().take(done).for_each(drop);
        while let Some(write) = writes.next() {
            let (number, next) = (count - writes.len() - 1, writes.as_slice().first());
            if matches!(write.kind, WriteKind::Lock) && next.is_some_and(|next| next.key == write.key) {
                boxed(self.lock_for_key_change(writer, write.key)).await.map_err(Failure::interrupted)?;
            } else if let Err(failure) = self.write_next(writer, number, write, &mut writes).await {
                return Err(self.lock_ahead(writer, failure, writes));
            }
        }
        Ok(())
    }

    /// Takes the free locks of the writes that a stale statement has not reached, so that its next attempt is not stale on those.
    #[cold]
    fn lock_ahead(&self, writer: &Writer, failure: Failure, writes: impl Iterator<Item = Write>) -> Failure {
        let mut state = self.0.state.borrow_mut();
        let is_stale = matches!(&failure, Failure::Error(error) if error.is_stale_snapshot());
        if is_stale && writer.open(&mut state).is_ok_and(|open| open.has_session) {
            writes.for_each(|write| drop(acquire(&mut state, writer, &write.key, mode_of(&write))));
        }
        failure
    }

    /// The same for a pack of a statement whose load was let in.
    pub(super) async fn write_pack(&self, writer: &Writer, pack: &Pack) -> Result<(), Failure> {
        let _counted = self.0.handover.packs.clone();
        self.check_space()?;
        self.0.lsm.throttle().await;
        for (number, entry) in pack.iter().enumerate() {
            let written = self.write_next(writer, number, entry.to_write(), &mut vec::IntoIter::default()).await;
            written.map_err(|failure| failure.of_row(entry.row))?;
        }
        Ok(())
    }

    /// Makes a write, and takes the entries that need no check of their own out of those that follow it.
    async fn write_next(
        &self,
        writer: &Writer,
        number: usize,
        write: Write,
        following: &mut vec::IntoIter<Write>,
    ) -> Result<(), Failure> {
        let entries = own_entries(self, &write, following.as_mut_slice());
        let written = self.write_one(writer, write).await;
        written.map_err(|failure| if number == 0 { failure } else { failure.interrupted() })?;
        let buffered = buffer_entries(self, writer, entries);
        following.by_ref().take(buffered).for_each(drop);
        if self.is_large(writer.transaction, 0) {
            self.spill(writer.transaction).await.map_err(Failure::interrupted)?;
            self.0.lsm.throttle().await;
        }
        if buffered > 0 || number.is_multiple_of(ROWS_BETWEEN_YIELDS) {
            self.0.env.yield_if_needed().await;
        }
        Ok(())
    }

    async fn write_one(&self, writer: &Writer, mut write: Write) -> Result<(), Failure> {
        if self.is_ignored(&write) {
            return Ok(());
        }
        let mut may_be_duplicate = matches!(write.kind, WriteKind::Insert(_));
        loop {
            let mut tried = self.try_write(writer, &mut write, Newest::Unknown)?;
            if matches!(tried, Tried::Read) {
                let newest = self.newest(&write.key).await?;
                tried = match self.deleting(&write.key) {
                    Some(gate) => Tried::Wait(Obstacle::Commit(gate)),
                    // The writer holds the lock, and a commit without one during the read has doomed it. So `newest` still holds.
                    None => self.check_and_buffer(writer, &mut write, newest, false)?,
                };
            }
            let Tried::Wait(obstacle) = tried else { return Ok(()) };
            let lock = WriteLock { transactions: self, writer, key: &write.key };
            if matches!(obstacle, Obstacle::Lock(..)) && mem::take(&mut may_be_duplicate) {
                boxed(lock.check_duplicate()).await?;
            } else {
                lock.wait_for(obstacle).await?;
            }
        }
    }

    /// The newest version of a key, from disk if it must be.
    pub(super) async fn newest(&self, key: &[u8]) -> Result<Newest, Failure> {
        Ok(match boxed(self.0.lsm.newest(key)).await? {
            Some((at, live)) => Newest::Version { at, live },
            None => Newest::Absent,
        })
    }

    fn try_write(&self, writer: &Writer, write: &mut Write, known: Newest) -> Result<Tried<()>, Failure> {
        if known != Newest::Unknown && write.value().is_some() {
            return self.check_and_buffer(writer, write, known, false);
        }
        let (is_new, spilled) = {
            let mut state = self.0.state.borrow_mut();
            let open = writer.open(&mut state)?;
            open.locked.are_wanted |= matches!(write.kind, WriteKind::Lock);
            let (mode, claims) = (mode_of(write), open.claims.len());
            let is_strongest = mode == LockMode::AccessExclusive;
            let needs_lock = is_strongest || open.buffer.newest(&write.key) == Own::Nothing;
            // An insert also needs to know whether the version that it sees is live.
            let may_skip = !open.own.is_empty() && !matches!(write.kind, WriteKind::Insert(_));
            let spilled = may_skip.then(|| View { snapshot: open.snapshot, own: open.own.clone() });
            if needs_lock && let Some(obstacle) = take_lock(&mut state, writer, &write.key, mode)? {
                return Ok(Tried::Wait(obstacle));
            }
            // It holds the locks of all rows and unique keys in its buffer, so a new lock saves a search there.
            let is_new = |open: &mut Open| open.claims.len() > claims || open.buffer.newest(&write.key) == Own::Nothing;
            (if is_strongest { is_new(writer.open(&mut state)?) } else { needs_lock }, spilled)
        };
        // A long row is compared with its stored version later, which must be in the cache then.
        if spilled.is_some_and(|view| {
            !super::long_values::is_long(write.value()) && self.0.lsm.rules_out_conflict(&view, &write.key)
        }) {
            return self.check_and_buffer(writer, write, Newest::Absent, is_new);
        }
        match if matches!(known, Newest::Unknown) { self.0.lsm.newest_cached(&write.key)? } else { known } {
            Newest::Unknown => Ok(Tried::Read),
            newest => self.check_and_buffer(writer, write, newest, is_new),
        }
    }

    /// The end of a write: nothing waits between the check and the buffer. `is_new`: the buffer is known not to have the key.
    fn check_and_buffer(
        &self,
        writer: &Writer,
        write: &mut Write,
        newest: Newest,
        is_new: bool,
    ) -> Result<Tried<()>, Failure> {
        let mut state = self.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        self.check_doom(open)?;
        if let Some(gate) = self.check_place(&write.key, open.snapshot)?.or_else(|| self.drain_gate(open, &write.key)) {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        let insert = matches!(write.kind, WriteKind::Insert(_));
        let own = if is_new { Own::Nothing } else { open.buffer.newest(&write.key) };
        match own {
            Own::Value(_) if insert => {
                return Err(Failure::Duplicate { key: mem::take(&mut write.key), is_newer: false });
            }
            Own::Value(_) | Own::Deleted => {}
            Own::Nothing => {
                if let Some(version) = self.check(&write.key, newest, open.snapshot, insert, &open.own)? {
                    return Ok(Tried::Wait(Obstacle::Version(version)));
                }
            }
        }
        open.written.count(&write.key, &write.kind);
        self.demand().count_write(&write.key);
        open.log_for_undo(writer.statement, &write.key);
        let value = match mem::replace(&mut write.kind, WriteKind::Delete) {
            WriteKind::Put(value) | WriteKind::Insert(value) => Some(value),
            WriteKind::Delete => None,
            WriteKind::Lock => {
                let key = mem::take(&mut write.key);
                return open.locked.add(key, LockMode::AccessExclusive, writer.statement).map(Tried::Done);
            }
        };
        let before = open.buffer.bytes();
        open.buffer.put(mem::take(&mut write.key), value, insert, writer.statement);
        let after = open.buffer.bytes();
        state.buffered_bytes = state.buffered_bytes + after - before;
        Ok(Tried::Done(()))
    }

    /// Whether a key, of which `newest` is the newest version, may be written by a transaction of this snapshot. If not, that
    /// counts as a conflict. Gives the version if that depends on the open transaction it belongs to.
    pub(super) fn check(
        &self,
        key: &[u8],
        newest: Newest,
        snapshot: Timestamp,
        insert: bool,
        own: &[Timestamp],
    ) -> Result<Option<Timestamp>, Failure> {
        // The horizon may have passed the snapshot while the writer waited. The tombstone of a later delete may be gone then.
        if snapshot < self.0.retained.retention.horizon.get() && self.0.sequencer.follows() {
            return Err(super::failure::snapshot_too_old());
        }
        self.admit_key(snapshot, key)?;
        let Newest::Version { at, live } = newest else { return Ok(None) };
        let resolution = self.0.retained.retention.provisional.borrow().get(at);
        let committed = match resolution {
            None => at,
            Some(Resolution::Committed(at)) => at,
            Some(Resolution::Open) if own.binary_search(&at).is_ok() => Timestamp::MIN,
            Some(Resolution::Open) => return Ok(Some(at)),
            // The tree skips these.
            Some(Resolution::Aborted) => Timestamp::MIN,
        };
        if insert && live {
            return Err(self.conflicts(Failure::Duplicate { key: key.to_vec(), is_newer: committed > snapshot }));
        }
        if committed > snapshot { Err(self.conflicts(stale())) } else { Ok(None) }
    }

    /// Counts a conflict.
    pub(super) fn conflicts(&self, failure: Failure) -> Failure {
        Counters::count(&self.0.statistics.conflicts);
        failure
    }

    /// Forgets the writes of some statements, the last of which is the last there was, and ends what they still wait for.
    /// Their locks are given back, unless `keep_locks`: then the same statement is about to be run again.
    pub fn rollback(&self, transaction: TransactionId, statements: RangeInclusive<u32>, keep_locks: bool) {
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        let Some(open) = state.open.get_mut(&transaction) else {
            // It may have overtaken their first write.
            return state.aborted.roll_back(transaction, *statements.end());
        };
        open.first_alive = open.first_alive.max(statements.end().saturating_add(1));
        let before = open.buffer.bytes();
        open.undo_statements(&statements);
        state.buffered_bytes = state.buffered_bytes + open.buffer.bytes() - before - open.drop_load(&statements);
        let first_spilled = open.spilled.get(open.spilled.partition_point(|(by, _)| by < statements.start()));
        if first_spilled.is_some_and(|(by, _)| statements.contains(by)) {
            let undone = open.spilled.extract_if(.., |(by, _)| statements.contains(by)).map(|(_, version)| version);
            self.resolve(&Vec::from_iter(undone), Resolution::Aborted);
            open.update_own();
            open.key_preserving.retain(|version| open.own.binary_search(version).is_ok());
            open.spills += 1;
        }
        let over = |(_, wait): &(u64, Rc<Wait>)| wait.statement <= *statements.end();
        let (over, waits): (Vec<_>, Vec<_>) = mem::take(&mut open.waits).into_iter().partition(over);
        open.waits = waits;
        for (key, wait) in over {
            state.locks.leave(key, &wait);
        }
        state.fences.end_statements(transaction, *statements.end());
        if !keep_locks {
            open.release_tables(&statements);
            open.release_undone(&mut state.locks, transaction, &statements);
        }
        state.note_grants();
        self.settle_waits();
    }

    /// Ends a transaction that may have writes here, now or on their way by way of another core: those come too late.
    pub fn abort(&self, transaction: TransactionId) {
        self.0.state.borrow_mut().aborted.end(transaction);
        self.abort_open(transaction);
    }

    /// Ends an open transaction without a trace. It may be unknown.
    pub fn abort_open(&self, transaction: TransactionId) {
        let Some(open) = self.0.state.borrow_mut().take_open(transaction) else { return };
        Counters::count(&self.0.statistics.aborted);
        // Replicas also have the versions of statements that were rolled back.
        if open.spilled.is_empty() && open.spills == 0 {
            return;
        }
        let versions: Vec<Timestamp> = open.spilled.iter().map(|(_, version)| *version).collect();
        self.resolve(&versions, Resolution::Aborted);
        // Its own waits are over as well.
        self.settle_waits();
        self.tell_replicas_of_abort(transaction);
    }

    /// Replicas cannot know otherwise that provisional versions of a transaction are garbage. If they are not told, they
    /// keep them until one of them leads.
    pub(super) fn tell_replicas_of_abort(&self, transaction: TransactionId) {
        self.tell_replicas(|record| Encoder::decided(record, transaction, Decision::Abort));
    }

    /// Adds a record that only replicas need, and that may get lost.
    pub(super) fn tell_replicas(&self, encode: impl FnOnce(&mut Vec<u8>)) {
        if !self.0.journal.is_replicated() {
            return;
        }
        let appended = {
            let mut record = self.0.record.borrow_mut();
            encode(&mut record);
            self.0.journal.append_without_hurry(&record)
        };
        if let Ok(end) = appended {
            self.0.state.borrow_mut().applying.push(end, Work::Nothing);
        }
    }

    pub fn row_bytes_max(&self) -> usize {
        self.0.options.row_bytes_max
    }

    /// Every new write passes here before it is buffered or logged, from any caller. Rows that were acknowledged before (in
    /// recovery, on followers, in a partition that moves) do not.
    pub(super) fn check_size(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), Failure> {
        let (row_bytes, mut limits) = (value.map_or(0, <[u8]>::len), (KEY_BYTES_MAX, self.row_bytes_max()));
        if key.len() > limits.0 || row_bytes > limits.1 {
            let is_entry = crate::base::key::split(key).is_some_and(|(_, index, ..)| index != IndexId::PRIMARY);
            // The index may be new in the writer's transaction, so its method is not known here.
            limits.0 += if is_entry { TOKEN_KEY_BYTES_MAX } else { 0 };
            limits = self.record_limits(key).unwrap_or(limits);
        }
        check_key_bytes(key.len(), limits.0)?;
        Ok(check_row_bytes(row_bytes, limits.1)?)
    }

    /// While memtables cannot be written out (the disk is full) nothing more is taken in, so that memory stays bounded.
    pub(super) fn check_space(&self) -> Result<(), Failure> {
        self.0.journal.check_followers()?;
        self.0.lsm.failure().map_or(Ok(()), |error| Err(error.into()))
    }

    /// Fails if the writes would take the core's memory tables beyond their bound (53200), or use a disk reserve (53100).
    #[inline]
    pub(super) fn check_budgets<'w>(
        &self,
        writes: impl Iterator<Item = (&'w [u8], Option<&'w [u8]>)> + Clone,
    ) -> Result<(), Failure> {
        let memory = self.0.lsm.memory();
        self.check_reserve(writes.clone())?;
        if memory.has_resident() { Ok(memory.admit_writes(writes)?) } else { Ok(()) }
    }
}

/// The error for a transaction that came second on a key.
pub(super) fn doom(open: &Open, key: &[u8], live: bool) -> Failure {
    if live && open.buffer.inserted(key) {
        Failure::Duplicate { key: key.to_vec(), is_newer: false }
    } else {
        conflict()
    }
}
