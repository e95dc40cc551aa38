//! Waiting: for a lock, an open transaction's version, a commit under way, or a fence (`fence.rs`).

use super::{
    Failure, Transactions,
    buffer::Own,
    failure::{deadlock, lock_timeout, stale, too_many_waits},
    locks::{Refused, Wait},
    pending::key_hash,
    sequencer::Sequencer,
    state::{Counters, State},
    waits::WaitsFor,
    write::{Obstacle, Writer},
    write_lock::{WriteLock, reduce_lock},
};
use crate::{
    base::{boxed::boxed, ids::TransactionId, limits::LOCK_WAITERS_MAX, lock_mode::LockMode, time::Timestamp},
    storage::lsm::{Newest, Resolution},
};
use std::{cell::Cell, mem, rc::Rc, time::Duration};

impl Transactions {
    /// Takes a key's lock ahead of a read that is followed by a write, and gives the snapshot to read at: the statement's, if
    /// the key has no later version. If it has one: a new snapshot if the transaction `may_move`, because it has read
    /// nothing yet that others can change; else the statement is stale.
    pub async fn lock(
        &self,
        writer: &Writer,
        key: &[u8],
        snapshot: Timestamp,
        may_move: bool,
    ) -> Result<Timestamp, Failure> {
        WriteLock { transactions: self, writer, key }.acquire(LockMode::of_write(false)).await?;
        let newest = match self.0.lsm.newest_cached(key)? {
            Newest::Unknown => self.newest(key).await?,
            newest => newest,
        };
        self.snapshot_for_locked(writer, newest, snapshot, may_move)
    }

    /// The end of [`Transactions::lock`], given the key's newest version.
    pub(super) fn snapshot_for_locked(
        &self,
        writer: &Writer,
        newest: Newest,
        snapshot: Timestamp,
        may_move: bool,
    ) -> Result<Timestamp, Failure> {
        let Newest::Version { at, .. } = newest else { return Ok(snapshot) };
        let committed = match self.0.retained.retention.provisional.borrow().get(at) {
            None => at,
            Some(Resolution::Committed(at)) => at,
            // The write tells what is to be told.
            Some(Resolution::Open | Resolution::Aborted) => Timestamp::MIN,
        };
        if committed <= snapshot {
            return Ok(snapshot);
        }
        if !may_move {
            return Err(self.conflicts(stale()));
        }
        // The later, the fewer commits it will be too old for. But the next leader may not hear of this one's clock any more.
        let moved = if self.0.journal.is_replicated() { committed } else { self.0.sequencer.last() };
        writer.open(&mut self.0.state.borrow_mut())?.snapshot = moved;
        Ok(moved)
    }

    /// After [`Transactions::lock`]: moves the writer's snapshot past every commit that is applied here, and returns it. A later
    /// leader may commit other keys below it, so it is good for the locked key only.
    pub fn move_to_now(&self, writer: &Writer) -> Result<Timestamp, Failure> {
        let mut state = self.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        open.snapshot = open.snapshot.max(self.0.sequencer.last());
        Ok(open.snapshot)
    }

    /// Releases the lock that [`Transactions::lock`] took ahead of a write that did not follow, unless an earlier statement
    /// has written or locked the key.
    pub fn unlock(&self, writer: &Writer, key: &[u8]) {
        let mut state = self.0.state.borrow_mut();
        let Ok(open) = writer.open(&mut state) else { return };
        if open.buffer.newest(key) == Own::Nothing {
            let kept = open.locked.modes_of(key);
            reduce_lock(&mut state, writer.transaction, key_hash(key), kept);
        }
    }

    /// Waits until an obstacle is gone, as long as the writer has patience.
    pub(super) async fn wait_for(&self, writer: &Writer, obstacle: Obstacle) -> Result<(), Failure> {
        match obstacle {
            Obstacle::Lock(..) | Obstacle::Version(_) if writer.patience == Some(Duration::ZERO) => Err(stale()),
            Obstacle::Lock(key, mode) => boxed(self.wait_for_lock(writer, key, mode)).await,
            Obstacle::Version(version) => boxed(self.wait_for_version(writer, version)).await,
            Obstacle::Fence { table, owner, gone } => boxed(self.wait_for_fence(writer, (table, owner, gone))).await,
            // That ends by itself.
            commit @ Obstacle::Commit(_) => self.wait(commit).await,
        }
    }

    async fn wait_for_lock(&self, writer: &Writer, key: u64, mode: LockMode) -> Result<(), Failure> {
        let wait = {
            let mut state = self.0.state.borrow_mut();
            let wait = state.locks.queue(key, (writer.transaction, writer.statement), mode);
            state.note_grants();
            let wait = wait.map_err(|refused| self.refusal(refused))?;
            writer.open(&mut state)?.waits.push((key, wait.clone()));
            wait
        };
        Counters::count(&self.0.statistics.lock_waits);
        let waiting = Waiting { transactions: self, writer, key, wait };
        let over = waiting.wait.over.wait();
        match writer.patience {
            None => over.await,
            Some(patience) => {
                let waited = self.0.env.timeout(patience, over).await;
                waited.ok_or_else(lock_timeout)?;
            }
        }
        if waiting.wait.gave_way.get() {
            return Err(self.refusal(Refused::Deadlock));
        }
        // If the statement was rolled back instead, the next try finds that out.
        Ok(())
    }

    /// Waits until it is known what becomes of a version of another transaction, or the writer's statement is over.
    async fn wait_for_version(&self, writer: &Writer, version: Timestamp) -> Result<(), Failure> {
        let waiter = writer.transaction;
        if self.0.edges.borrow().len() >= LOCK_WAITERS_MAX {
            return Err(self.refusal(Refused::Full));
        }
        // One that is about to commit waits for nobody.
        let owner = self.0.state.borrow().owner(version);
        if owner.is_some_and(|owner| !self.0.sequencer.waits().enter(waiter, owner)) {
            return Err(self.refusal(Refused::Deadlock));
        }
        let (is_left, gave_way) = (Cell::default(), Cell::default());
        let edge = owner.map(|owner| Rc::new(Edge { version, waiter, owner, is_left, gave_way }));
        self.0.edges.borrow_mut().extend(edge.clone());
        let leaving = edge.map(|edge| Leaving { transactions: self, edge });
        let gave_way = || leaving.as_ref().is_some_and(|leaving| leaving.edge.gave_way.get());
        Counters::count(&self.0.statistics.lock_waits);
        let is_over = || {
            let is_open = self.0.retained.retention.provisional.borrow().get(version) == Some(Resolution::Open);
            !is_open || gave_way() || writer.open(&mut self.0.state.borrow_mut()).is_err()
        };
        let over = async {
            while !is_over() {
                self.0.settled.wait().await;
            }
        };
        match writer.patience {
            None => over.await,
            Some(patience) => self.0.env.timeout(patience, over).await.ok_or_else(lock_timeout)?,
        }
        if gave_way() { Err(self.refusal(Refused::Deadlock)) } else { Ok(()) }
    }

    /// Ends a wait that closes a circle over several nodes, if it is here and not over yet: whoever waits meets a deadlock.
    pub fn give_way(&self, wait: &WaitsFor) {
        if !self.0.sequencer.waits().has(wait) {
            return;
        }
        let mut state = self.0.state.borrow_mut();
        let State { open, locks, fences, .. } = &mut *state;
        if let Some(open) = open.get_mut(&wait.waiter) {
            let ends = |(_, other): &(u64, Rc<Wait>)| other.is_behind(wait.holder);
            let (ending, others): (Vec<_>, Vec<_>) = mem::take(&mut open.waits).into_iter().partition(ends);
            open.waits = others;
            for (key, ending) in ending {
                ending.gave_way.set(true);
                locks.leave(key, &ending);
            }
        }
        fences.give_way(wait);
        state.note_grants();
        drop(state);
        let edges = self.0.edges.borrow();
        let ending = edges.iter().filter(|edge| (edge.waiter, edge.owner) == (wait.waiter, wait.holder));
        ending.for_each(|edge| edge.gave_way.set(true));
        self.0.settled.set();
    }

    /// Versions that were open may be so no more: who waited for them goes on, and waits for their transaction no longer, which
    /// others may be told before.
    pub(super) fn settle_waits(&self) {
        let provisional = self.0.retained.retention.provisional.borrow();
        let edges = self.0.edges.borrow();
        let over = edges.iter().filter(|edge| provisional.get(edge.version) != Some(Resolution::Open));
        over.for_each(|edge| edge.leave(&self.0.sequencer));
        self.0.settled.set();
    }

    pub(super) fn refusal(&self, refused: Refused) -> Failure {
        match refused {
            Refused::Deadlock => {
                Counters::count(&self.0.statistics.deadlocks);
                deadlock()
            }
            Refused::Full => too_many_waits(),
        }
    }

    /// Waits until a commit is through.
    pub(super) async fn wait(&self, obstacle: Obstacle) -> Result<(), Failure> {
        Counters::count(&self.0.statistics.waits);
        match obstacle {
            Obstacle::Commit(gate) => gate.wait().await,
            // Only an open transaction waits for another.
            Obstacle::Lock(..) | Obstacle::Version(_) | Obstacle::Fence { .. } => return Err(stale()),
        }
        Ok(())
    }
}

/// A wait for a version, in the graph of waits.
pub(super) struct Edge {
    version: Timestamp,
    waiter: TransactionId,
    owner: TransactionId,
    is_left: Cell<bool>,
    /// The wait ends because of a deadlock.
    gave_way: Cell<bool>,
}

impl Edge {
    fn leave(&self, sequencer: &Sequencer) {
        if !self.is_left.replace(true) {
            sequencer.waits().leave(self.waiter, self.owner);
        }
    }
}

/// Takes a wait away when it is dropped.
struct Leaving<'a> {
    transactions: &'a Transactions,
    edge: Rc<Edge>,
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.edge.leave(&self.transactions.0.sequencer);
        self.transactions.0.edges.borrow_mut().retain(|edge| !Rc::ptr_eq(edge, &self.edge));
    }
}

/// A place in a queue; given up when it is dropped.
struct Waiting<'a> {
    transactions: &'a Transactions,
    writer: &'a Writer,
    key: u64,
    wait: Rc<Wait>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.transactions.0.state.borrow_mut();
        if !self.wait.over.is_open() {
            state.locks.leave(self.key, &self.wait);
            state.note_grants();
        }
        if let Some(open) = state.open.get_mut(&self.writer.transaction) {
            open.waits.retain(|(_, wait)| !Rc::ptr_eq(wait, &self.wait));
        }
    }
}
