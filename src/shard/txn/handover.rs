//! Carries open transactions over a planned change of leaders.
//!
//! The leader pauses: it refuses new statements and commits, which their senders repeat until the successor serves. When it steps
//! down it keeps its open transactions, unchanged from then on, as a [`LeaderState`]: buffered writes, locks, the rows that a load has not installed yet, and what it has
//! aborted. The successor fetches that before it serves (`control/handover.rs`) and goes on as if it were the same leader.
//!
//! Nothing of this is logged. If either side fails, the successor starts like any other leader: it refuses the transactions that
//! are older than itself.
//!
//! Invariants:
//! - A state is adopted only if the successor's log has all records of its leader, and no other leader has served in between
//!   (`tablet/raft/replica.rs`). So no key was committed behind the back of the adopted locks.
//! - A transaction that had something here and is left out has an id below the state's `led_from`, so it cannot go on.
//! - A call that loses its leader after its first write is never sent again. It fails as [`interrupted`](super::interrupted), and its
//!   coordinator rolls the statement back.

use super::{
    Broken, Failure, TableUse, Transactions,
    gate::Gate,
    load_buffer::Load,
    locks::Acquired,
    state::{Ender, Open, State},
};
use crate::{
    base::{
        ids::{StorageId, TableId, TransactionId},
        limits::HANDOVER_BYTES_MAX,
        lock_mode::LockMode,
        sqlstate::SqlState,
        time::Timestamp,
        write::WriteKind,
    },
    cluster::proto::{BufferedWrite, LeaderState, LockedKey, OpenTransaction, SpilledVersion, WrittenTable},
    error::Error,
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// The part of a tablet's leader that concerns its handover.
#[derive(Default)]
pub(super) struct Handover {
    /// Present during a pause, and opens at its end.
    pause: RefCell<Option<Gate>>,
    /// The leader has stepped down during a pause.
    was_planned: Cell<bool>,
    /// Each pack of a bulk load that is being written holds a clone.
    pub packs: Rc<()>,
    /// Each running fragment holds a clone.
    readers: Readers,
    /// What the step-down has cleared and the successor must know: the owners of table locks, and `LeaderState::awaited`.
    table_lockers: RefCell<Vec<TransactionId>>,
    awaited: RefCell<Vec<TransactionId>>,
    /// Until then sessions may rely on advisory locks that this leader has not inherited (`leases.rs`).
    pub earlier_leases_end: Cell<Duration>,
}

/// Counts the fragments that read through one leader of a tablet. Every clone counts as one.
#[derive(Clone, Default)]
pub struct Readers(Rc<()>);

/// Keeps a leader paused until it is dropped.
pub struct Pause(Transactions);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.0.handover.pause.take().iter().for_each(Gate::open);
    }
}

impl Transactions {
    /// Refuses new statements and commits for now. Reads and the ends of transactions go on.
    pub fn pause(&self) -> Pause {
        self.forget_collected();
        self.0.handover.pause.borrow_mut().get_or_insert_default();
        Pause(self.clone())
    }

    /// Whether the leader is paused.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.0.handover.pause.borrow().is_some()
    }

    /// Fails with 57P03 if the leader is paused or has stepped down. The transaction stays as it is, so the call may be repeated.
    #[inline]
    pub fn check_accepts(&self) -> Result<(), Failure> {
        self.check_leads()?;
        if self.is_paused() { Err(handing_over().into()) } else { Ok(()) }
    }

    /// Waits for the end of a pause.
    pub(super) async fn resumed(&self) {
        let pause = self.0.handover.pause.borrow().clone();
        if let Some(pause) = pause {
            pause.wait().await;
        }
    }

    /// Whether a successor could go on with every transaction: none changes a table, and the buffers are not too large.
    pub fn is_transferable(&self) -> bool {
        let state = self.0.state.borrow();
        state.fences.is_empty() && state.buffered_bytes <= HANDOVER_BYTES_MAX
    }

    /// Whether a pack of a bulk load is being written. Such a statement cannot be run again.
    pub fn is_loading(&self) -> bool {
        Rc::strong_count(&self.0.handover.packs) > 1
    }

    /// Counts a fragment as running here until the result is dropped.
    pub fn add_reader(&self) -> Readers {
        self.0.handover.readers.clone()
    }

    /// Whether a fragment is running here.
    pub fn has_readers(&self) -> bool {
        Rc::strong_count(&self.0.handover.readers.0) > 1
    }

    /// Whether the leader has handed over, and its tree is still the replica's.
    pub(super) fn has_handed_over(&self) -> bool {
        self.0.handover.was_planned.get() && !self.0.lsm.is_closed()
    }

    /// The first part of a step-down: ends all waits, and moves the open transactions to [`State::former`] with their locks.
    pub(super) fn freeze(&self, state: &mut State) {
        let handover = &self.0.handover;
        handover.was_planned.set(self.is_paused());
        handover.pause.take().iter().for_each(Gate::open);
        handover.table_lockers.replace(state.fences.changers().collect());
        let awaited = state.prepared.iter().filter(|(_, prepared)| matches!(prepared.ender, Ender::Coordinator(_)));
        handover.awaited.replace(awaited.map(|(transaction, _)| *transaction).collect());
        // Before any lock is released, which would hand it to a waiter.
        let claims: Vec<_> = state.open.iter().map(|(transaction, open)| (*transaction, open.claims.clone())).collect();
        for (transaction, claims) in claims {
            if let Some(open) = state.take_open(transaction) {
                state.former.insert(transaction, Open { claims, ..open });
            }
        }
        state.is_closed = true;
    }

    /// What the successor needs to go on with the transactions. `None` until the leader has stepped down.
    pub fn leader_state(&self) -> Option<LeaderState> {
        let (state, handover) = (self.0.state.borrow(), &self.0.handover);
        if !state.is_closed {
            return None;
        }
        let mut left_out = handover.table_lockers.borrow().clone();
        let (mut open, mut bytes) = (Vec::new(), 0);
        for (transaction, former) in state.former.iter().filter(|(_, former)| former.has_session) {
            let own_bytes = former.buffer.bytes() + former.load.bytes();
            if left_out.contains(transaction) || bytes + own_bytes > HANDOVER_BYTES_MAX {
                left_out.push(*transaction);
            } else {
                bytes += own_bytes;
                open.push(export(*transaction, former));
            }
        }
        if self.is_broken(Broken::ForgottenLoads) {
            open.iter_mut().for_each(|open| open.load = None);
        }
        if self.is_broken(Broken::ForgetsOpenTransactions) {
            open.clear();
        }
        let (aborted, forgotten_below) = state.aborted.export();
        let led_from = self.0.led_from.0.max(forgotten_below.0);
        Some(LeaderState {
            last_index: self.0.journal.end().0,
            led_from: left_out.iter().map(|transaction| transaction.0 + 1).fold(led_from, u64::max),
            open,
            awaited: handover.awaited.borrow().iter().map(|transaction| transaction.0).collect(),
            aborted,
            earlier_leases_millis: self.earlier_leases_left().as_millis() as u64,
        })
    }

    /// Enters the predecessor's transactions, before the first call is served.
    pub(super) fn adopt(&self, inherited: LeaderState) {
        self.respect_earlier_leases(Duration::from_millis(inherited.earlier_leases_millis));
        let (mut state, now) = (self.0.state.borrow_mut(), self.0.env.now());
        for aborted in inherited.aborted {
            state.aborted.import(aborted);
        }
        for (transaction, prepared) in &mut state.prepared {
            if !inherited.awaited.contains(&transaction.0) {
                prepared.ender = Ender::Participants { are_asked: false };
            }
        }
        let mut spare = Vec::new();
        for exported in inherited.open {
            let transaction = TransactionId(exported.id);
            let mut open = import(exported, Open::new(Timestamp::MIN, &self.0.no_versions, now));
            open.update_own();
            // The other claims were kept for a statement that runs again. They only spare conflicts.
            let needed = open.needed_locks();
            for (key, modes) in &needed {
                modes.iter().for_each(|mode| _ = state.locks.acquire(*key, transaction, mode));
            }
            let kept = std::mem::replace(&mut open.claims, needed.keys().copied().collect());
            spare.extend(kept.into_iter().filter(|key| !needed.contains_key(key)).map(|key| (key, transaction)));
            self.0.retained.open.borrow_mut().extend(open.own.iter().map(|version| (*version, transaction)));
            state.buffered_bytes += open.buffer.bytes() + open.load.bytes();
            state.open.insert(transaction, open);
        }
        for (key, transaction) in spare {
            if state.locks.acquire(key, transaction, LockMode::of_write(false)) == Acquired::Taken {
                state.open.entry(transaction).and_modify(|open| open.claims.push(key));
            }
        }
    }
}

fn export(transaction: TransactionId, open: &Open) -> OpenTransaction {
    let writes = open.buffer.versions().map(|(key, value, is_inserted, statement)| BufferedWrite {
        key: Bytes::copy_from_slice(key),
        value: value.map(Bytes::copy_from_slice),
        statement,
        is_inserted,
    });
    let locked = open.locked.iter().map(|(key, mode, statement)| LockedKey {
        key: Bytes::copy_from_slice(key),
        statement,
        mode: Some(mode as u32),
    });
    // The successor may lack SSTables of the bulk that is being installed. Its statement fails.
    let spilled = open.spilled.iter().filter(|(_, version)| Some(*version) != open.installing_version());
    let spilled = spilled.map(|&(statement, version)| SpilledVersion {
        statement,
        version: version.0,
        preserves_keys: open.key_preserving.binary_search(&version).is_ok(),
    });
    let tables = open.tables.iter().zip(&open.table_statements).map(|(used, &(first, last))| WrittenTable {
        table: used.table.0,
        version: used.version,
        first_statement: first,
        last_statement: last,
    });
    OpenTransaction {
        id: transaction.0,
        snapshot: open.snapshot.0,
        first_snapshot: open.first_snapshot.0,
        first_alive: open.first_alive,
        writes: writes.collect(),
        locked: locked.collect(),
        wants_locks: open.locked.are_wanted,
        claims: open.claims.clone(),
        spilled: spilled.collect(),
        spilled_storages: open.spilled_storages.iter().map(|storage| storage.0).collect(),
        tables: tables.collect(),
        doomed_key: open.doomed.as_ref().map(|(key, _)| Bytes::copy_from_slice(key)),
        is_doomed_key_live: open.doomed.as_ref().is_some_and(|(_, is_live)| *is_live),
        load: open.load.export(),
    }
}

/// Fills a new transaction with what was exported.
fn import(exported: OpenTransaction, mut open: Open) -> Open {
    (open.snapshot, open.first_snapshot) = (Timestamp(exported.snapshot), Timestamp(exported.first_snapshot));
    (open.first_alive, open.claims) = (exported.first_alive, exported.claims);
    for BufferedWrite { key, value, statement, is_inserted } in exported.writes {
        let kind = match (&value, is_inserted) {
            (None, _) => WriteKind::Delete,
            (Some(_), true) => WriteKind::Insert(Vec::new()),
            (Some(_), false) => WriteKind::Put(Vec::new()),
        };
        open.written.count(&key, &kind);
        open.buffer.put(key.to_vec(), value.map(|value| value.to_vec()), is_inserted, statement);
    }
    for LockedKey { key, statement, mode } in exported.locked {
        let mode = mode.and_then(|mode| LockMode::ALL.get(mode as usize).copied());
        open.locked.insert(key.to_vec(), mode.unwrap_or(LockMode::AccessExclusive), statement);
    }
    open.written.deleted = super::deletions::Deleted::UNKNOWN;
    open.locked.are_wanted = exported.wants_locks;
    open.spilled = exported.spilled.iter().map(|spilled| (spilled.statement, Timestamp(spilled.version))).collect();
    let key_preserving = exported.spilled.iter().filter(|spilled| spilled.preserves_keys);
    open.key_preserving = key_preserving.map(|spilled| Timestamp(spilled.version)).collect();
    open.spilled_storages = exported.spilled_storages.into_iter().map(StorageId).collect();
    for WrittenTable { table, version, first_statement, last_statement } in exported.tables {
        open.tables.push(TableUse::new(TableId(table), version));
        open.table_statements.push((first_statement, last_statement));
    }
    open.doomed = exported.doomed_key.map(|key| (key.to_vec(), exported.is_doomed_key_live));
    match exported.load.as_ref().map(Load::import) {
        Some(Some(load)) => open.load = load,
        // It must not commit without these rows.
        Some(None) => _ = open.doomed.get_or_insert_default(),
        None => {}
    }
    open
}

#[cold]
fn handing_over() -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, "the tablet is being handed to another leader")
        .with_hint("Run the transaction again.")
}
