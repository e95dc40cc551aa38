//! All that a core knows of transactions under way, in one place: plain data and the steps that keep it consistent.

use super::{
    Queue, TableUse,
    aborted::Aborted,
    buffer::Buffer,
    changed::Written,
    deletions::{Deleted, Deletions},
    fence::Fences,
    gate::Gate,
    load::Installing,
    load_buffer::Load,
    locks::{Locks, Wait},
    pending::{Pending, PendingNumber, PendingTable, key_hash},
    record::Decision,
    row_locks::RowLocks,
    sequencer::Sequencer,
    undo::UndoLog,
};
use crate::{
    base::{
        hash::HashMap,
        ids::{StorageId, TabletId, TransactionId},
        lock_mode::{LockMode, LockModes},
        time::Timestamp,
    },
    storage::{
        log::LogPosition,
        lsm::{DeletedRange, Installed},
    },
};
use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    ops::{Bound, RangeInclusive},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// A transaction that has written here and has not begun to commit.
pub struct Open {
    /// That of the running statement: it may move from one to the next.
    pub snapshot: Timestamp,
    /// That of the first statement that wrote here, or the time of the ownership row if that statement had none. It advances
    /// with [`Transactions::confirm_places`](super::Transactions::confirm_places).
    pub first_snapshot: Timestamp,
    /// Statements before this one are over: what is still under way for them was rolled back and has no effect any more.
    pub first_alive: u32,
    pub buffer: Buffer,
    /// Keys that it has locked without writing them.
    pub locked: RowLocks,
    /// What was spilled: (statement, version), ascending. The versions ascend too, unless a coordinator of release 0.4 has
    /// run nested statements during a load.
    pub spilled: Vec<(u32, Timestamp)>,
    /// The versions in `spilled`, ascending, as readers take them.
    pub own: Rc<[Timestamp]>,
    /// Those of them that hold their keys only in the mode of an update, and so admit KEY SHARE. Ascending.
    pub key_preserving: Vec<Timestamp>,
    /// What was loaded in bulk: not installed, being installed, and installed but not known to be saved.
    pub load: Load,
    pub installing: Option<Installing>,
    pub installed: Vec<Installed>,
    /// A restart would replay records from before one of those bulks.
    pub is_ahead_of_replay: bool,
    /// Grows with every spill, so that scans notice.
    pub spills: u64,
    /// The storages that spilled keys lie in, ascending.
    pub spilled_storages: Vec<StorageId>,
    /// Hashes of the keys whose locks it holds.
    pub claims: Vec<u64>,
    /// Present once it has rolled back to a savepoint.
    pub undo: Option<Box<UndoLog>>,
    /// The locks it waits for, by the same hashes.
    pub waits: Vec<(u64, Rc<Wait>)>,
    /// Rows it has written.
    pub written: Written,
    /// Tables its writes were planned with.
    pub tables: Vec<TableUse>,
    /// For each of `tables`, the first and the last statement that wrote to it.
    pub table_statements: Vec<(u32, u32)>,
    /// A key of it that was committed by somebody who takes no locks, and whether that left a live version.
    pub doomed: Option<(Vec<u8>, bool)>,
    /// The commit timestamp that it has reserved, and the entry that makes its keys pending meanwhile (`reserve.rs`).
    pub reserved: Option<(Timestamp, PendingNumber)>,
    /// When it was last used.
    pub used: Duration,
    /// It is a session's, and not one that a single request makes here and ends.
    pub has_session: bool,
    /// See [`Transactions::is_confirmed`](super::Transactions::is_confirmed).
    pub is_confirmed: bool,
    /// Opens when it is not open any more or has released a table. `None` until a schema change waits for that.
    pub ended: Option<Gate>,
}

/// A transaction that has promised to commit.
pub struct Prepared {
    pub pending: Rc<Pending>,
    pub number: PendingNumber,
    pub participants: Vec<TabletId>,
    pub versions: Vec<Timestamp>,
    pub locked: Vec<Vec<u8>>,
    /// Not after the start of its record.
    pub start: LogPosition,
    /// The end of its record.
    pub end: LogPosition,
    pub ender: Ender,
    pub deleted: Deleted,
}

/// Who is to end a prepared transaction.
#[derive(Clone, Copy, Debug)]
pub enum Ender {
    /// Its coordinator, which has been waited for since then.
    Coordinator(Duration),
    /// Its participants, for the coordinator is gone or takes too long; they may be being asked already.
    Participants { are_asked: bool },
}

/// Everything under way.
pub struct State {
    pub open: HashMap<TransactionId, Open>,
    /// The leader has stepped down.
    pub is_closed: bool,
    /// The transactions that were open then, for scans in flight and for the successor.
    pub former: BTreeMap<TransactionId, Open>,
    /// The commits that were pending then. A scan in flight cannot tell what has become of them.
    pub former_pending: Vec<Rc<Pending>>,
    pub prepared: BTreeMap<TransactionId, Prepared>,
    /// Decisions that a participant may still ask for, with the start of their prepare.
    pub decided: BTreeMap<TransactionId, (Decision, LogPosition)>,
    /// Of a replicated journal: prepared transactions whose decision is applied, and not there to stay yet, by its position.
    pub deciding: VecDeque<(LogPosition, TransactionId, Decision, Prepared)>,
    /// Commits that every participant has durably, to be forgotten together with the next tick.
    pub forgettable: Vec<TransactionId>,
    pub aborted: Aborted,
    /// Transactions up to this one may have been reported as not prepared here (`one_round.rs`).
    pub asked_up_to: TransactionId,
    /// See `confirmed.rs`.
    pub confirmed_at: Timestamp,
    /// See `versions.rs`.
    pub closed_at: Timestamp,
    pub deletions: Deletions,
    pub pending: PendingTable,
    pub locks: Locks,
    pub applying: Queue,
    pub fences: Fences,
    pub superseded: super::schema::Superseded,
    /// Bytes in all buffers.
    pub buffered_bytes: usize,
}

impl State {
    /// Nothing under way; the log is applied up to `applied`.
    pub fn new(applied: LogPosition, sequencer: Arc<Sequencer>, aborts_max: usize) -> State {
        State {
            open: HashMap::default(),
            is_closed: false,
            former: BTreeMap::new(),
            former_pending: Vec::new(),
            prepared: BTreeMap::new(),
            decided: BTreeMap::new(),
            deciding: VecDeque::new(),
            forgettable: Vec::new(),
            aborted: Aborted::new(aborts_max),
            asked_up_to: TransactionId(sequencer.last().0),
            confirmed_at: Timestamp::MIN,
            closed_at: Timestamp::MIN,
            deletions: Deletions::since(sequencer.last()),
            pending: PendingTable::default(),
            locks: Locks::new(sequencer),
            applying: Queue::new(applied),
            fences: Fences::default(),
            superseded: Default::default(),
            buffered_bytes: 0,
        }
    }

    /// A transaction's writes for a read that has begun, which may outlast the leadership.
    pub fn readable(&self, transaction: TransactionId) -> Option<&Open> {
        self.open.get(&transaction).or_else(|| self.former.get(&transaction))
    }

    /// Takes an open transaction out: it neither holds nor waits for anything after this.
    pub fn take_open(&mut self, transaction: TransactionId) -> Option<Open> {
        let mut open = self.open.remove(&transaction)?;
        self.buffered_bytes -= open.buffer.bytes() + open.load.bytes();
        for (key, wait) in open.waits.drain(..) {
            self.locks.leave(key, &wait);
        }
        if let Some((_, number)) = open.reserved.take() {
            self.pending.remove(number, open.buffer.keys());
            // A successor that inherits it would commit it at a time for which its reads were not validated.
            open.doomed.get_or_insert_default();
        }
        let claims = std::mem::take(&mut open.claims);
        self.release(claims, transaction);
        self.fences.end_statements(transaction, u32::MAX);
        if let Some(ended) = open.ended.take() {
            ended.open();
        }
        Some(open)
    }

    /// Gives locks back, or hands them on.
    pub fn release(&mut self, claims: Vec<u64>, transaction: TransactionId) {
        claims.into_iter().for_each(|key| self.locks.release(key, transaction));
        self.note_grants();
    }

    /// Follows every change of the lock table that may have let a waiter in.
    pub fn note_grants(&mut self) {
        while let Some((key, next)) = self.locks.next_grant() {
            match self.open.get_mut(&next) {
                Some(open) => open.claims.push(key),
                None => self.locks.release(key, next),
            }
        }
    }

    /// Tells the transactions that hold the locks of these keys that a commit which takes no locks came first.
    pub fn doom_holders<'k>(&mut self, keys: impl Iterator<Item = (&'k [u8], bool)>) {
        if self.locks.is_empty() {
            return;
        }
        for (key, live) in keys {
            for holder in self.locks.holders_against(key_hash(key), LockMode::of_write(!live)) {
                // Blind writers come after whatever there is.
                if let Some(open) = self.open.get_mut(&holder).filter(|open| !open.is_blind()) {
                    open.doomed.get_or_insert_with(|| (key.to_vec(), live));
                }
            }
        }
    }

    /// The same for those who have written or locked keys of a range that was deleted.
    pub fn doom_writers(&mut self, range: &DeletedRange) {
        let keys = (Bound::Included(&*range.start), Bound::Excluded(&*range.end));
        for open in self.open.values_mut().filter(|open| !open.is_blind()) {
            let written = open.buffer.next_in(keys, u32::MAX, false).map(|(key, _)| key);
            if let Some(key) = written.or_else(|| open.locked.first_in(&range.start, &range.end)) {
                open.doomed.get_or_insert_with(|| (key.to_vec(), false));
            }
        }
    }

    /// The open transaction that a provisional version belongs to.
    pub fn owner(&self, version: Timestamp) -> Option<TransactionId> {
        let owns = |open: &Open| open.own.binary_search(&version).is_ok();
        self.open.iter().find_map(|(transaction, open)| owns(open).then_some(*transaction))
    }

    /// Open transactions that were last used before `then`, oldest id first.
    pub fn idle_since(&self, then: Duration) -> Vec<TransactionId> {
        let idle = self.open.iter().filter(|(_, open)| open.used < then);
        let mut idle: Vec<TransactionId> = idle.map(|(transaction, _)| *transaction).collect();
        idle.sort_unstable();
        idle
    }
}

impl Open {
    /// A transaction that has written nothing yet.
    pub fn new(snapshot: Timestamp, no_versions: &Rc<[Timestamp]>, now: Duration) -> Open {
        Open {
            snapshot,
            first_snapshot: snapshot,
            first_alive: 0,
            buffer: Buffer::default(),
            locked: RowLocks::default(),
            spilled: Vec::new(),
            own: no_versions.clone(),
            key_preserving: Vec::new(),
            load: Load::default(),
            installing: None,
            installed: Vec::new(),
            is_ahead_of_replay: false,
            spills: 0,
            spilled_storages: Vec::new(),
            claims: Vec::new(),
            undo: None,
            waits: Vec::new(),
            written: Written::default(),
            tables: Vec::new(),
            table_statements: Vec::new(),
            doomed: None,
            reserved: None,
            used: now,
            has_session: true,
            is_confirmed: false,
            ended: None,
        }
    }

    /// Whether it is a blind commit. A session's COPY may have no snapshot either, but earlier statements had one.
    pub fn is_blind(&self) -> bool {
        self.snapshot == Timestamp::MAX && !self.has_session
    }

    /// The keys in its buffer, and those that it has locked.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.buffer.keys().chain(self.locked.keys())
    }

    /// The modes that its buffered writes and explicit locks need, by the hashes of their keys.
    pub fn needed_locks(&self) -> BTreeMap<u64, LockModes> {
        let written = self.buffer.versions().map(|(key, value, ..)| (key, LockMode::of_write(value.is_none())));
        let mut needed: BTreeMap<u64, LockModes> = BTreeMap::new();
        for (key, mode) in written.chain(self.locked.iter().map(|(key, mode, _)| (key, mode))) {
            let modes = needed.entry(key_hash(key)).or_default();
            *modes = modes.with(mode);
        }
        needed
    }

    /// Must follow each change of `spilled`.
    pub fn update_own(&mut self) {
        self.own = self.spilled.iter().map(|(_, version)| *version).collect();
        Rc::make_mut(&mut self.own).sort_unstable();
    }

    /// The spilled versions that statement `statement` sees.
    pub fn own_before(&self, statement: u32) -> Rc<[Timestamp]> {
        let unseen = &self.spilled[self.spilled.partition_point(|(by, _)| *by < statement)..];
        match unseen.iter().map(|(_, version)| version).min() {
            None => self.own.clone(),
            Some(first) => self.own[..self.own.partition_point(|version| version < first)].into(),
        }
    }

    /// Remembers the tables that writes were planned with.
    pub fn use_tables(&mut self, tables: &[TableUse], statement: u32) {
        for table in tables {
            match self.tables.iter().zip(&mut self.table_statements).find(|(used, _)| *used == table) {
                Some((_, (first, last))) => (*first, *last) = (statement.min(*first), statement.max(*last)),
                None => {
                    self.tables.push(*table);
                    self.table_statements.push((statement, statement));
                }
            }
        }
    }

    /// Releases the tables that only these statements wrote to, and wakes those who wait to change one.
    pub fn release_tables(&mut self, statements: &RangeInclusive<u32>) {
        let is_kept = |(first, last): &(u32, u32)| !statements.contains(first) || !statements.contains(last);
        if self.table_statements.iter().all(is_kept) {
            return;
        }
        let mut kept = self.table_statements.iter().map(is_kept);
        self.tables.retain(|_| kept.next().unwrap_or(true));
        self.table_statements.retain(is_kept);
        if let Some(ended) = self.ended.take() {
            ended.open();
        }
    }
}

/// Counts since the start.
#[derive(Default)]
pub(super) struct Counters {
    pub committed: Cell<u64>,
    pub prepared: Cell<u64>,
    pub aborted: Cell<u64>,
    pub conflicts: Cell<u64>,
    pub spills: Cell<u64>,
    pub waits: Cell<u64>,
    pub lock_waits: Cell<u64>,
    pub deadlocks: Cell<u64>,
    /// The memory of bulk loads that are not installed yet, right now.
    pub load_bytes: Rc<Cell<usize>>,
    pub demand: super::Demand,
}

impl Counters {
    /// One more.
    pub fn count(counter: &Cell<u64>) {
        counter.set(counter.get() + 1);
    }
}

/// Figures of a core's transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Commits on this core alone.
    pub committed: u64,
    /// Prepares of transactions over several cores.
    pub prepared: u64,
    pub aborted: u64,
    /// Writes and commits refused with 40001.
    pub conflicts: u64,
    /// Times that a buffer was spilled.
    pub spills: u64,
    /// Times that a reader or writer waited for a commit under way.
    pub waits: u64,
    /// Times that somebody waited for another transaction's lock of a key or table.
    pub lock_waits: u64,
    /// Waits refused because they would have closed a circle.
    pub deadlocks: u64,
    /// Locks held, and waits for one, right now.
    pub locks: usize,
    pub lock_waiters: usize,
    /// Open transactions with writes here.
    pub open: usize,
    /// Transactions between their commit's begin and end.
    pub pending: usize,
    /// Open snapshots that began on this core.
    pub snapshots: usize,
    /// Bytes of buffered writes.
    pub buffered_bytes: usize,
    /// Provisional versions the tree may hold.
    pub provisional: usize,
}

impl super::Transactions {
    /// Whether nobody would notice if another replica led from now on: no transaction has written and not ended, and no
    /// table is being changed.
    pub fn is_quiet(&self) -> bool {
        let state = self.0.state.borrow();
        let is_settled = state.prepared.is_empty() && state.pending.is_empty() && state.deciding.is_empty();
        is_settled && state.open.is_empty() && state.fences.is_empty()
    }

    /// Figures as of now.
    pub fn statistics(&self) -> Statistics {
        let (state, counters) = (self.0.state.borrow(), &self.0.statistics);
        let (locks, key_waiters) = state.locks.counts();
        let key_waiters = key_waiters + self.0.edges.borrow().len();
        Statistics {
            committed: counters.committed.get(),
            prepared: counters.prepared.get(),
            aborted: counters.aborted.get(),
            conflicts: counters.conflicts.get(),
            spills: counters.spills.get(),
            waits: counters.waits.get(),
            lock_waits: counters.lock_waits.get(),
            deadlocks: counters.deadlocks.get(),
            locks,
            lock_waiters: key_waiters + state.fences.waiting(),
            open: state.open.len(),
            pending: state.pending.len(),
            snapshots: self.0.snapshots.count(),
            buffered_bytes: state.buffered_bytes,
            provisional: self.0.retained.retention.provisional.borrow().iter().count(),
        }
    }
}
