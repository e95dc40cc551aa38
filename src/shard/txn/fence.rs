//! Fences: the locks of tables. Whoever changes a table keeps writers out of it, and lets those finish who have begun.
//!
//! A transaction writes to a table on any core without asking anybody: on each core its writes are known by the tables they
//! were planned with (`Open::tables`). Whoever changes the table takes its fence on every core, in three steps, each on all
//! cores before the next:
//! 1. [`Transactions::fence`] keeps all others out from now on and tells who has written to the table here and is still
//!    open. What all cores tell together are all the holders there will be.
//! 2. [`Transactions::let_finish`] lets these write on, also on cores where they have not written yet. So whoever holds
//!    the table somewhere never waits for the one that waits for it.
//! 3. [`Transactions::drain`] waits until none of them is left here.
//!
//! A transaction that has only taken KEY SHARE locks, as a foreign key does on its parent, holds the table without a version
//! ([`TableUse::key_share`]). A fence may spare these: it neither keeps them out nor waits for them. Its owner must then leave the
//! keys of the table's rows and unique indexes as they are encoded, or upgrade the fence first.
//!
//! What it does not do: readers are not kept out, they read what their snapshot shows. Fences lie in memory: after a restart
//! there is neither a holder nor anybody who changes a table. A replica that is elected has none either; so whoever changes
//! a table looks, while it commits, whether its fences still stand (`kv/transaction/catalog_change.rs`), and a leader that finds a change
//! under way lets nobody begin to write until that is decided.
//!
//! Invariants: a table has one fence at a time, or several shared ones (LOCK TABLE IN SHARE MODE); who waits has an edge to whom it waits for in the graph of waits
//! (`waits.rs`), so a circle is refused; a request that was taken back ([`Transactions::unfence`], the rollback of a
//! statement) waits no longer and takes no fence.

use super::{
    Expected, Failure, TableUse, Transactions,
    failure::{gone, lock_timeout, stale, table_changed, taken_over, too_many_waits},
    gate::Gate,
    locks::Refused,
    pending::Pending,
    sequencer::Sequencer,
    state::{Counters, State},
    waits::WaitsFor,
    write::{Obstacle, Writer},
};
use crate::base::{
    hash::HashSet,
    ids::{StorageId, TableId, TransactionId},
    limits::LOCK_WAITERS_MAX,
    time::Timestamp,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// A table that is being changed.
struct Fence {
    owner: TransactionId,
    is_shared: bool,
    spares_key_share: bool,
    /// It spared KEY SHARE before. Its owner may have read or indexed the table since, so `holders` may lock but not write.
    is_upgraded: bool,
    /// When it was taken, or its owner was last found to be gone.
    since: Duration,
    /// The leader is about to release it without its owner, by a catalog that lacks any change that prepares from now on.
    is_abandoned: bool,
    /// Who may write all the same: transactions that had written to the table on some core before.
    holders: HashSet<TransactionId>,
    /// Opens when the fence is taken away.
    gone: Gate,
}

/// An edge in the graph of waits, as long as it lives.
struct Edge {
    sequencer: Arc<Sequencer>,
    waiter: TransactionId,
    holder: TransactionId,
}

impl Drop for Edge {
    fn drop(&mut self) {
        self.sequencer.waits().leave(self.waiter, self.holder);
    }
}

/// Somebody who asks for a fence, waits for holders, or waits for a fence to go.
struct Waiter {
    table: TableId,
    transaction: TransactionId,
    /// The statement that is to write; `None` for whoever changes the table.
    statement: Option<u32>,
    /// Whom it waits for right now.
    edges: RefCell<Vec<Edge>>,
    /// Opens when it was taken back, or gave way.
    over: Gate,
    /// It waits for writers to end, and not for a fence.
    is_draining: Cell<bool>,
    /// It was ended because of a deadlock.
    gave_way: Cell<bool>,
}

impl Waiter {
    fn end(&self) {
        self.edges.borrow_mut().clear();
        self.over.open();
    }
}

/// A waiter's place, which it gives up when it is dropped.
pub struct Waiting {
    transactions: Transactions,
    waiter: Rc<Waiter>,
    spares_key_share: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waiter.end();
        self.transactions.0.state.borrow_mut().fences.waiters.retain(|other| !Rc::ptr_eq(other, &self.waiter));
    }
}

impl Waiting {
    /// Sets whether the request ignores the transactions that only take KEY SHARE locks.
    pub fn sparing_key_share(mut self, spares: bool) -> Waiting {
        self.spares_key_share = spares;
        self
    }

    /// Waits for the gate, which one of `holders` is going to open, or until the waiter is taken back.
    async fn wait(&self, holders: impl IntoIterator<Item = TransactionId>, gate: &Gate) -> Result<(), Failure> {
        let mut edges = Vec::new();
        for holder in holders {
            edges.push(self.transactions.edge(self.waiter.transaction, holder)?);
        }
        *self.waiter.edges.borrow_mut() = edges;
        futures_lite::future::or(gate.wait(), self.waiter.over.wait()).await;
        self.waiter.edges.borrow_mut().clear();
        if self.waiter.gave_way.get() { Err(self.transactions.refusal(Refused::Deadlock)) } else { Ok(()) }
    }

    fn check(&self) -> Result<(), Failure> {
        if self.waiter.over.is_open() { Err(gone()) } else { Ok(()) }
    }
}

/// The fences of a core.
#[derive(Default)]
pub struct Fences {
    standing: BTreeMap<(TableId, TransactionId), Fence>,
    waiters: Vec<Rc<Waiter>>,
    /// While it is there, nobody begins to write to any table (see [`Transactions::close_tables`]).
    closed: Option<Gate>,
    /// When a fence of each table was last taken away, until the horizon has passed that time.
    released: BTreeMap<TableId, Timestamp>,
}

impl Fences {
    /// What keeps a transaction from beginning to write to a table.
    fn obstacle(&self, used: &TableUse, transaction: Option<TransactionId>) -> Option<Obstacle> {
        let (table, is_key_share) = (used.table, used.is_key_share());
        if let Some(gone) = &self.closed {
            // Who changes it is not known here.
            return Some(Obstacle::Fence { table, owner: TransactionId(0), gone: gone.clone() });
        }
        let admits = |fence: &Fence| {
            let may_finish = |it: TransactionId| fence.holders.contains(&it) && (is_key_share || !fence.is_upgraded);
            is_key_share && fence.spares_key_share || transaction.is_some_and(|it| it == fence.owner || may_finish(it))
        };
        let fence = self.of(table).find(|fence| !admits(fence))?;
        Some(Obstacle::Fence { table, owner: fence.owner, gone: fence.gone.clone() })
    }

    fn of(&self, table: TableId) -> impl Iterator<Item = &Fence> {
        self.standing.range((table, TransactionId(0))..=(table, TransactionId(u64::MAX))).map(|(_, fence)| fence)
    }

    /// Whether any transaction has a fence of the table.
    pub fn is_locked(&self, table: TableId) -> bool {
        self.of(table).next().is_some()
    }

    /// Fails with 40001 unless a transaction can still rely on its fence of a table.
    fn check_held(&self, table: TableId, transaction: TransactionId) -> Result<(), Failure> {
        match self.standing.get(&(table, transaction)) {
            None => Err(taken_over()),
            Some(fence) if fence.is_abandoned => Err(gone()),
            Some(_) => Ok(()),
        }
    }

    /// Whether a writer must run again to see what the owner of a fence has committed: see [`Writer::follows_locks`].
    pub fn outdates(&self, snapshot: Timestamp, tables: &[TableUse]) -> bool {
        tables.iter().any(|used| self.released.get(&used.table).is_some_and(|at| snapshot < *at))
    }

    /// The writers that wait for a fence, with their tables.
    pub fn waiting_writers(&self) -> impl Iterator<Item = (TableId, TransactionId)> {
        let writers = self.waiters.iter().filter(|waiter| waiter.statement.is_some());
        writers.map(|waiter| (waiter.table, waiter.transaction))
    }

    /// The transactions that wait to get a fence, or for the writers behind theirs, with their tables.
    pub fn waiting_owners(&self) -> impl Iterator<Item = (TableId, TransactionId)> {
        let owners =
            self.waiters.iter().filter(|waiter| waiter.statement.is_none() && !waiter.edges.borrow().is_empty());
        owners.map(|waiter| (waiter.table, waiter.transaction))
    }

    /// The gate that opens when a new leader has the current catalog; `None` if it has.
    pub fn closed(&self) -> Option<Gate> {
        self.closed.clone()
    }

    /// Takes all of them away, and ends all waits.
    pub fn clear(&mut self) {
        std::mem::take(&mut self.standing).into_values().for_each(|fence| fence.gone.open());
        self.closed.take().into_iter().for_each(|gone| gone.open());
        self.waiters.iter().for_each(|waiter| waiter.end());
    }

    /// Whether no table is kept from anybody, nor about to be.
    pub fn is_empty(&self) -> bool {
        self.standing.is_empty() && self.waiters.is_empty()
    }

    /// The transactions that hold a fence, or ask for one.
    pub fn changers(&self) -> impl Iterator<Item = TransactionId> {
        let asking = self.waiters.iter().filter(|waiter| waiter.statement.is_none()).map(|waiter| waiter.transaction);
        self.standing.values().map(|fence| fence.owner).chain(asking)
    }

    /// Who has had a fence since before some time.
    pub fn owners_since(&self, then: Duration) -> impl Iterator<Item = TransactionId> {
        self.standing.values().filter(move |fence| fence.since < then).map(|fence| fence.owner)
    }

    /// Owners that are gone. Each is given again only after it was gone once more: somebody sees to it now.
    pub fn take_abandoned(
        &mut self,
        is_gone: impl Fn(TransactionId, Duration) -> bool,
        now: Duration,
    ) -> Vec<TransactionId> {
        let mut owners = Vec::new();
        for fence in self.standing.values_mut().filter(|fence| is_gone(fence.owner, fence.since)) {
            (fence.since, fence.is_abandoned) = (now, true);
            owners.push(fence.owner);
        }
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    /// How many wait.
    pub fn waiting(&self) -> usize {
        self.waiters.iter().filter(|waiter| !waiter.edges.borrow().is_empty()).count()
    }

    /// Ends a wait that is part of a deadlock.
    pub fn give_way(&self, wait: &WaitsFor) {
        for waiter in self.waiters.iter().filter(|waiter| waiter.transaction == wait.waiter) {
            if waiter.edges.borrow().iter().any(|edge| edge.holder == wait.holder) {
                waiter.gave_way.set(true);
                waiter.end();
            }
        }
    }

    /// A transaction's statements up to one no longer wait.
    pub fn end_statements(&self, transaction: TransactionId, last: u32) {
        let over = |waiter: &&Rc<Waiter>| {
            waiter.transaction == transaction && waiter.statement.is_some_and(|statement| statement <= last)
        };
        self.waiters.iter().filter(over).for_each(|waiter| waiter.end());
    }
}

/// Open transactions other than one that have written to a table.
fn holders(state: &State, table: TableId, except: TransactionId, spares_key_share: bool) -> Vec<TransactionId> {
    let open = state.open.iter().filter(|(id, _)| **id != except);
    let counts = |used: &TableUse| used.table == table && !(spares_key_share && used.is_key_share());
    let holding = open.filter(|(_, open)| open.tables.iter().any(counts));
    let mut holding: Vec<TransactionId> = holding.map(|(id, _)| *id).collect();
    holding.sort_unstable();
    holding
}

/// The gate that opens when the first of some open transactions ends or releases a table.
fn end_of_first(state: &mut State, holders: &[TransactionId]) -> Option<Gate> {
    Some(state.open.get_mut(holders.first()?)?.ended.get_or_insert_default().clone())
}

/// Whether a prepared transaction has at most locked keys of a storage.
fn has_only_locked(state: &State, pending: &Pending, storage: StorageId) -> bool {
    let prepared = pending.transaction.and_then(|id| state.prepared.get(&id)).filter(|_| !pending.spilled);
    prepared.is_some_and(|it| !it.pending.changes_storage(storage))
}

/// What a call holds of the tables that it names. With KEY SHARE the version is checked, but not held.
fn held_of(tables: &[TableUse]) -> &[TableUse] {
    match tables {
        [_, last] if last.is_key_share() => &tables[1..],
        _ => tables,
    }
}

impl Transactions {
    /// Waits until all tables may be written to, and fails if one is not what the writer takes it for. The transaction holds
    /// them from then on.
    pub async fn admit(&self, writer: &Writer, tables: &[TableUse]) -> Result<(), Failure> {
        while let Some(obstacle) = self.check_tables(Some(writer.transaction), tables)? {
            // The fence outlasts a rollback of the statement, which must not wait for it again.
            self.check_open(writer)?;
            self.wait_for(writer, obstacle).await?;
        }
        let mut state = self.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        open.use_tables(held_of(tables), writer.statement);
        let snapshot = open.snapshot;
        if writer.follows_locks && state.fences.outdates(snapshot, tables) { Err(stale()) } else { Ok(()) }
    }

    /// What the writer of these tables must wait for, if anything.
    pub(super) fn check_tables(
        &self,
        transaction: Option<TransactionId>,
        tables: &[TableUse],
    ) -> Result<Option<Obstacle>, Failure> {
        let state = self.0.state.borrow();
        if state.fences.standing.is_empty() && state.fences.closed.is_none() {
            return self.check_versions(transaction, tables).map(|()| None);
        }
        let held = transaction.and_then(|transaction| state.open.get(&transaction)).map(|open| &open.tables);
        let holds = |wanted: &TableUse| {
            let covers =
                |used: &TableUse| used.table == wanted.table && (wanted.is_key_share() || !used.is_key_share());
            held.is_some_and(|held| held.iter().any(covers))
        };
        let mut new = held_of(tables).iter().filter(|used| !holds(used));
        if let Some(obstacle) = new.find_map(|used| state.fences.obstacle(used, transaction)) {
            return Ok(Some(obstacle));
        }
        drop(state);
        self.check_versions(transaction, tables).map(|()| None)
    }

    /// Fails if a table is not what the writer took it for.
    pub(super) fn check_versions(
        &self,
        transaction: Option<TransactionId>,
        tables: &[TableUse],
    ) -> Result<(), Failure> {
        let (catalog, state) = (self.0.catalog.borrow(), self.0.state.borrow());
        // The owner of a fence writes with a picture of the catalog that is not installed yet.
        let owns = |table| state.fences.of(table).any(|fence| Some(fence.owner) == transaction && !fence.is_shared);
        let is_current = |used: &TableUse| {
            catalog.table(used.table).is_some_and(|it| it.version == used.version || used.is_key_share())
        };
        match tables.iter().find(|used| !is_current(used) && !owns(used.table)) {
            Some(used) => Err(table_changed(used.table)),
            None => Ok(()),
        }
    }

    /// Waits until a fence is gone, as long as the writer has patience.
    pub(super) async fn wait_for_fence(
        &self,
        writer: &Writer,
        (table, owner, gone): (TableId, TransactionId, Gate),
    ) -> Result<(), Failure> {
        if writer.patience == Some(Duration::ZERO) {
            return Err(stale());
        }
        let waiting = self.enter(table, writer.transaction, Some(writer.statement))?;
        Counters::count(&self.0.statistics.lock_waits);
        let wait = waiting.wait([owner], &gone);
        match writer.patience {
            None => wait.await,
            Some(patience) => self.0.env.timeout(patience, wait).await.unwrap_or_else(|| Err(lock_timeout())),
        }
        // If the statement was rolled back instead, the next try finds that out.
    }

    /// Enters the wish for a fence, or for the end of its holders, so that it can be taken back from now on.
    pub fn ask(&self, table: TableId, transaction: TransactionId) -> Result<Waiting, Failure> {
        self.enter(table, transaction, None)
    }

    /// Fails with 40001 if a call expects a fence that is lost. Taking it anew would hide the writers that came in between.
    pub fn check_expected_fence(
        &self,
        table: TableId,
        transaction: TransactionId,
        expected: Expected,
    ) -> Result<(), Failure> {
        match expected {
            Expected::Nothing => Ok(()),
            Expected::Open => self.0.state.borrow().fences.check_held(table, transaction),
        }
    }

    fn enter(&self, table: TableId, transaction: TransactionId, statement: Option<u32>) -> Result<Waiting, Failure> {
        let mut state = self.0.state.borrow_mut();
        if state.fences.waiters.len() >= LOCK_WAITERS_MAX {
            return Err(too_many_waits());
        }
        let (edges, over, is_draining, gave_way) = Default::default();
        let waiter = Rc::new(Waiter { table, transaction, statement, edges, over, is_draining, gave_way });
        state.fences.waiters.push(waiter.clone());
        Ok(Waiting { transactions: self.clone(), waiter, spares_key_share: false })
    }

    fn edge(&self, waiter: TransactionId, holder: TransactionId) -> Result<Edge, Failure> {
        if self.0.sequencer.waits().enter(waiter, holder) {
            return Ok(Edge { sequencer: self.0.sequencer.clone(), waiter, holder });
        }
        Err(self.refusal(Refused::Deadlock))
    }

    /// The first step: once no other transaction has the table's fence, takes it, and gives the open transactions that have
    /// written to the table here.
    pub async fn fence(&self, waiting: Waiting, is_shared: bool) -> Result<Vec<TransactionId>, Failure> {
        let (table, transaction) = (waiting.waiter.table, waiting.waiter.transaction);
        loop {
            waiting.check()?;
            let (owner, gone) = {
                let mut state = self.0.state.borrow_mut();
                let blocks = |fence: &&Fence| fence.owner != transaction && !(is_shared && fence.is_shared);
                let other = state.fences.of(table).find(blocks).map(|fence| (fence.owner, fence.gone.clone()));
                let Some(other) = other else {
                    let fence = state.fences.standing.entry((table, transaction)).or_insert_with(|| Fence {
                        owner: transaction,
                        is_shared,
                        spares_key_share: waiting.spares_key_share,
                        is_upgraded: false,
                        since: self.0.env.now(),
                        is_abandoned: false,
                        holders: HashSet::default(),
                        gone: Gate::default(),
                    });
                    fence.is_shared &= is_shared;
                    fence.is_upgraded |= fence.spares_key_share && !waiting.spares_key_share;
                    fence.spares_key_share &= waiting.spares_key_share;
                    return Ok(holders(&state, table, transaction, waiting.spares_key_share));
                };
                other
            };
            Counters::count(&self.0.statistics.lock_waits);
            waiting.wait([owner], &gone).await?;
        }
    }

    /// The second step: the holders of the table, on whatever core they are, write on. Those that waited for the fence look
    /// again. Holders that an earlier call named and this one does not are kept out from now on.
    pub fn let_finish(&self, table: TableId, transaction: TransactionId, finishing: &[TransactionId]) {
        let mut state = self.0.state.borrow_mut();
        let Some(fence) = state.fences.standing.get_mut(&(table, transaction)) else {
            return;
        };
        fence.holders = finishing.iter().copied().collect();
        std::mem::take(&mut fence.gone).open();
        // Before anybody who waits for them enters edges of its own.
        let freed = |waiter: &&Rc<Waiter>| waiter.table == table && finishing.contains(&waiter.transaction);
        for waiter in state.fences.waiters.iter().filter(freed).filter(|waiter| !waiter.is_draining.get()) {
            waiter.edges.borrow_mut().retain(|edge| edge.holder != transaction);
        }
    }

    /// The third step: waits until no other transaction that has written to the table is open, or half-way through its
    /// commit, here. Fails if the fence does not stand (any more): others may have written then.
    pub async fn drain(&self, waiting: Waiting) -> Result<(), Failure> {
        let (table, transaction) = (waiting.waiter.table, waiting.waiter.transaction);
        waiting.waiter.is_draining.set(true);
        loop {
            waiting.check()?;
            let Some((holders, gate)) = self.remaining_writers(table, transaction)? else { break };
            Counters::count(&self.0.statistics.lock_waits);
            waiting.wait(holders, &gate).await?;
        }
        self.sync_writes_ahead().await?;
        self.note_drained(table);
        Ok(())
    }

    /// The same if there is no writer to wait for. Otherwise it returns false.
    pub async fn try_drain(&self, table: TableId, transaction: TransactionId) -> Result<bool, Failure> {
        if self.remaining_writers(table, transaction)?.is_some() {
            return Ok(false);
        }
        self.sync_writes_ahead().await?;
        self.confirm_fence(table, transaction).map(|()| true)
    }

    /// Fails with 40001 unless a fence that was drained still stands.
    pub fn confirm_fence(&self, table: TableId, transaction: TransactionId) -> Result<(), Failure> {
        self.0.state.borrow().fences.check_held(table, transaction)?;
        self.note_drained(table);
        Ok(())
    }

    /// The transactions that a fence has to wait for, and a gate that opens when one of them ends.
    fn remaining_writers(
        &self,
        table: TableId,
        owner: TransactionId,
    ) -> Result<Option<(Vec<TransactionId>, Gate)>, Failure> {
        let mut state = self.0.state.borrow_mut();
        state.fences.check_held(table, owner)?;
        let spares = state.fences.of(table).any(|fence| fence.owner == owner && fence.spares_key_share);
        let holders = holders(&state, table, owner, spares);
        if let Some(gate) = end_of_first(&mut state, &holders) {
            return Ok(Some((holders, gate)));
        }
        let Some(storage) = self.0.catalog.borrow().table(table).map(|table| table.storage) else { return Ok(None) };
        let matters = |it: &Pending| it.transaction != Some(owner) && !(spares && has_only_locked(&state, it, storage));
        let pending = state.pending.on_storage(storage, matters);
        Ok(pending.map(|pending| (pending.transaction.into_iter().collect(), pending.gate())))
    }

    /// Waits for the open transactions that hold the table now. It needs no fence, and ignores those that come later.
    pub async fn await_writers(&self, waiting: Waiting) -> Result<(), Failure> {
        let (table, transaction) = (waiting.waiter.table, waiting.waiter.transaction);
        waiting.waiter.is_draining.set(true);
        let current = || holders(&self.0.state.borrow(), table, transaction, waiting.spares_key_share);
        let mut awaited = current();
        loop {
            waiting.check()?;
            let Some(gate) = end_of_first(&mut self.0.state.borrow_mut(), &awaited) else { return Ok(()) };
            Counters::count(&self.0.statistics.lock_waits);
            waiting.wait(awaited.iter().copied(), &gate).await?;
            let left = current();
            awaited.retain(|holder| left.binary_search(holder).is_ok());
        }
    }

    /// Keeps everybody from beginning to write to any table: a change may be under way whose fence the former leader had, and
    /// whose end nobody knows yet.
    pub fn close_tables(&self) {
        self.0.state.borrow_mut().fences.closed.get_or_insert_default();
    }

    /// The catalog is known here again.
    pub fn open_tables(&self) {
        self.0.state.borrow_mut().fences.closed.take().into_iter().for_each(|gone| gone.open());
    }

    /// Who changes tables is gone, and they could not be opened: [`Transactions::abandon`] tells of it again.
    pub fn still_fenced(&self, transaction: TransactionId) {
        let mut state = self.0.state.borrow_mut();
        let own = state.fences.standing.values_mut().filter(|fence| fence.owner == transaction);
        own.for_each(|fence| fence.since = Duration::ZERO);
    }

    /// Takes the fences of an orphaned transaction away, unless it has released the abandoned ones itself and gone on. The
    /// transaction is refused from then on: its writes name no table version, so a schema change would not wait for them.
    pub fn unfence_abandoned(&self, transaction: TransactionId) {
        let is_abandoned = |fence: &Fence| fence.owner == transaction && fence.is_abandoned;
        if self.0.state.borrow().fences.standing.values().any(is_abandoned) {
            self.refuse(transaction);
            self.unfence(transaction, None);
        }
    }

    /// Takes fences of a transaction away, that of one table or all, and takes back what it asks for.
    pub fn unfence(&self, transaction: TransactionId, only: Option<TableId>) {
        let mut state = self.0.state.borrow_mut();
        let fences = &mut state.fences;
        let meant = |table: TableId| only.is_none_or(|only| only == table);
        for waiter in &fences.waiters {
            if waiter.transaction == transaction && waiter.statement.is_none() && meant(waiter.table) {
                waiter.end();
            }
        }
        let horizon = self.0.retained.retention.horizon.get();
        fences.released.retain(|_, at| *at > horizon);
        fences.standing.retain(|(table, _), fence| {
            let goes = fence.owner == transaction && meant(*table);
            if goes {
                fence.gone.open();
                fences.released.insert(*table, self.draw());
            }
            !goes
        });
    }
}
