//! The lock table of a tablet: the holders of each key with their modes, and the queue of waiters.
//!
//! A transaction takes a key's lock with its first write of it, ahead of the read that an UPDATE begins with, or explicitly
//! (`row_locks.rs`). It keeps the lock until its commit has its place in the log, until it rolls back, wholly or to a savepoint, or
//! until the UPDATE has found nothing to change. Locks are granted in the order of the queue, except that a holder that wants a
//! stronger mode goes first. Keys are 64-bit hashes: a collision makes a transaction wait without need.
//!
//! Locks lie in memory and are lost in a crash, with all the transactions that held them. That no conflict of writes is missed rests
//! on the versions in the tree, the pending commits and the dooming of transactions that a blind commit has overtaken (`write.rs`,
//! `commit.rs`). Waiting is in `obstacle.rs`, deadlocks in `waits.rs`.
//!
//! Invariant: in the wait-for graph, each waiter reaches every transaction that must go before it. A transaction that is gone from
//! the tablet neither holds nor waits.

use super::{gate::Gate, pending::HashedMap, sequencer::Sequencer};
use crate::base::{
    ids::TransactionId,
    limits::LOCK_WAITERS_MAX,
    lock_mode::{LockMode, LockModes},
};
use hashbrown::hash_map::Entry;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    sync::Arc,
};

/// One wait for a lock: opened when it is over, one way or the other.
pub struct Wait {
    transaction: TransactionId,
    pub statement: u32,
    pub mode: LockMode,
    /// Where its edges in the graph lead.
    behind: RefCell<Vec<TransactionId>>,
    pub over: Gate,
    pub granted: Cell<bool>,
    /// It was ended because of a deadlock.
    pub gave_way: Cell<bool>,
}

impl Wait {
    /// Whether one of its edges in the graph leads to this transaction.
    pub fn is_behind(&self, other: TransactionId) -> bool {
        self.behind.borrow().contains(&other)
    }

    /// Makes its edges lead to `blockers`. False if one would close a cycle.
    fn link(&self, blockers: &[TransactionId], sequencer: &Sequencer) -> bool {
        let mut behind = self.behind.borrow_mut();
        if *behind == blockers {
            return true;
        }
        for gone in behind.extract_if(.., |other| !blockers.contains(other)) {
            sequencer.waits().leave(self.transaction, gone);
        }
        for blocker in blockers {
            if !behind.contains(blocker) {
                if !sequencer.waits().enter(self.transaction, *blocker) {
                    return false;
                }
                behind.push(*blocker);
            }
        }
        true
    }

    fn end(&self, sequencer: &Sequencer) {
        self.link(&[], sequencer);
        self.over.open();
    }
}

type Holder = (TransactionId, LockModes);

struct Lock {
    /// Nearly always the only holder. Without modes it stands for none.
    first: Holder,
    others: Vec<Holder>,
    queue: VecDeque<Rc<Wait>>,
}

impl Lock {
    fn holders(&self) -> impl Iterator<Item = Holder> + '_ {
        std::iter::once(&self.first).chain(&self.others).copied().filter(|(_, modes)| !modes.is_empty())
    }

    fn modes_of(&self, transaction: TransactionId) -> LockModes {
        self.holders().find(|(holder, _)| *holder == transaction).map(|(_, modes)| modes).unwrap_or_default()
    }

    fn set_modes(&mut self, transaction: TransactionId, modes: LockModes) {
        self.others.retain(|(holder, _)| *holder != transaction);
        if self.first.0 == transaction || self.first.1.is_empty() {
            self.first = (transaction, modes);
        } else if !modes.is_empty() {
            self.others.push((transaction, modes));
        }
    }

    /// The other holders whose modes conflict with a request.
    fn conflicting(&self, transaction: TransactionId, mode: LockMode) -> impl Iterator<Item = TransactionId> + '_ {
        self.holders().filter(move |(holder, modes)| *holder != transaction && modes.blocks(mode)).map(|held| held.0)
    }

    /// The transactions that the waiter at a place in the queue needs edges to.
    fn blockers(&self, place: usize, blockers: &mut Vec<TransactionId>) {
        let Wait { transaction, mode, .. } = *self.queue[place];
        blockers.clear();
        let ahead = if self.modes_of(transaction).is_empty() { place } else { 0 };
        for other in self.queue.range(..ahead).rev() {
            if other.transaction != transaction && other.mode.conflicts_with(mode) {
                blockers.push(other.transaction);
                // That one waits for all the rest, so a long queue has one edge per waiter.
                if other.mode.covers(mode) && self.modes_of(other.transaction).is_empty() {
                    return;
                }
            }
        }
        blockers.extend(self.conflicting(transaction, mode));
    }
}

/// How a request for a lock ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acquired {
    /// The transaction has the mode, and held the key before.
    Held,
    /// It has the mode, and the key is new to it.
    Taken,
    /// It has to queue.
    Busy,
}

/// Why a transaction may not wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    Deadlock,
    /// Too many wait on this core already.
    Full,
}

/// The locks of a tablet.
pub struct Locks {
    sequencer: Arc<Sequencer>,
    held: HashedMap<Lock>,
    waiting: usize,
    /// Keys that waiters have newly been granted, until [`Locks::next_grant`] reports them.
    grants: Vec<(u64, TransactionId)>,
}

impl Locks {
    /// No locks; waits are entered in the graph of all cores.
    pub fn new(sequencer: Arc<Sequencer>) -> Locks {
        Locks { sequencer, held: HashedMap::default(), waiting: 0, grants: Vec::new() }
    }

    /// Takes a lock unless it conflicts with a holder or a waiter.
    pub fn acquire(&mut self, key: u64, transaction: TransactionId, mode: LockMode) -> Acquired {
        let lock = match self.held.entry(key) {
            Entry::Vacant(vacant) => {
                let first = (transaction, LockModes::default().with(mode));
                vacant.insert(Lock { first, others: Vec::new(), queue: VecDeque::new() });
                return Acquired::Taken;
            }
            Entry::Occupied(lock) => lock.into_mut(),
        };
        let held = lock.modes_of(transaction);
        if held.contains(mode) {
            return Acquired::Held;
        }
        let is_ahead = |wait: &Rc<Wait>| wait.transaction != transaction && wait.mode.conflicts_with(mode);
        if lock.conflicting(transaction, mode).next().is_some() || held.is_empty() && lock.queue.iter().any(is_ahead) {
            return Acquired::Busy;
        }
        lock.set_modes(transaction, held.with(mode));
        self.settle(key);
        if held.is_empty() { Acquired::Taken } else { Acquired::Held }
    }

    /// Queues for a lock that was busy just now. The wait may be over at once.
    pub fn queue(
        &mut self,
        key: u64,
        (transaction, statement): (TransactionId, u32),
        mode: LockMode,
    ) -> Result<Rc<Wait>, Refused> {
        if self.waiting >= LOCK_WAITERS_MAX {
            return Err(Refused::Full);
        }
        let Some(lock) = self.held.get_mut(&key) else { return Err(Refused::Full) };
        let (behind, over, granted, gave_way) = Default::default();
        let wait = Rc::new(Wait { transaction, statement, mode, behind, over, granted, gave_way });
        // A holder, and one that waits here already, would otherwise wait for those who wait for it.
        let place = match lock.modes_of(transaction).is_empty() {
            true => {
                lock.queue.iter().rposition(|it| it.transaction == transaction).map_or(lock.queue.len(), |at| at + 1)
            }
            false => 0,
        };
        lock.queue.insert(place, wait.clone());
        let mut blockers = Vec::new();
        lock.blockers(place, &mut blockers);
        if !wait.link(&blockers, &self.sequencer) {
            lock.queue.remove(place);
            wait.link(&[], &self.sequencer);
            if lock.conflicting(transaction, mode).next().is_some() {
                return Err(Refused::Deadlock);
            }
            // Only the order of the queue makes the cycle.
            lock.queue.push_front(wait.clone());
            blockers.clear();
        }
        self.waiting += 1;
        if blockers.is_empty() || place + 1 < lock.queue.len() {
            self.settle(key);
        }
        Ok(wait)
    }

    /// Ends a wait that was not granted.
    pub fn leave(&mut self, key: u64, wait: &Rc<Wait>) {
        let Some(lock) = self.held.get_mut(&key) else { return };
        let Some(place) = lock.queue.iter().position(|other| Rc::ptr_eq(other, wait)) else { return };
        lock.queue.remove(place);
        self.waiting -= 1;
        wait.end(&self.sequencer);
        self.settle(key);
    }

    /// Gives a lock back.
    pub fn release(&mut self, key: u64, transaction: TransactionId) {
        self.reduce(key, transaction, LockModes::default());
    }

    /// Gives back the modes that are not in `kept`. A mode in it must be covered by one that the transaction holds.
    pub fn reduce(&mut self, key: u64, transaction: TransactionId, kept: LockModes) {
        let Entry::Occupied(mut entry) = self.held.entry(key) else { return };
        let lock = entry.get_mut();
        if kept.is_empty() && lock.first.0 == transaction && lock.others.is_empty() && lock.queue.is_empty() {
            entry.remove();
            return;
        }
        lock.set_modes(transaction, kept);
        if !lock.queue.is_empty() {
            self.settle(key);
        } else if lock.holders().next().is_none() {
            entry.remove();
        }
    }

    /// After a change of holders or waiters: grants what can be granted, and corrects the edges of the rest.
    fn settle(&mut self, key: u64) {
        let Entry::Occupied(mut entry) = self.held.entry(key) else { return };
        let lock = entry.get_mut();
        let (mut place, mut blockers) = (0, Vec::new());
        while place < lock.queue.len() {
            lock.blockers(place, &mut blockers);
            if !blockers.is_empty() && lock.queue[place].link(&blockers, &self.sequencer) {
                place += 1;
                continue;
            }
            let Some(wait) = lock.queue.remove(place) else { break };
            self.waiting -= 1;
            wait.end(&self.sequencer);
            if lock.conflicting(wait.transaction, wait.mode).next().is_some() {
                wait.gave_way.set(true);
                continue;
            }
            let held = lock.modes_of(wait.transaction);
            lock.set_modes(wait.transaction, held.with(wait.mode));
            wait.granted.set(true);
            if held.is_empty() {
                self.grants.push((key, wait.transaction));
            }
            // Those ahead may have a new holder to wait for.
            place = 0;
        }
        if lock.queue.is_empty() && lock.holders().next().is_none() {
            entry.remove();
        }
    }

    /// A key that a waiter has been granted and did not hold before.
    pub fn next_grant(&mut self) -> Option<(u64, TransactionId)> {
        self.grants.pop()
    }

    /// The modes in which a transaction holds a key.
    pub fn modes_of(&self, key: u64, transaction: TransactionId) -> LockModes {
        self.held.get(&key).map(|lock| lock.modes_of(transaction)).unwrap_or_default()
    }

    /// The holders of a key whose modes conflict with `mode`.
    pub fn holders_against(&self, key: u64, mode: LockMode) -> impl Iterator<Item = TransactionId> + '_ {
        let holders = self.held.get(&key).into_iter().flat_map(Lock::holders);
        holders.filter(move |(_, modes)| modes.blocks(mode)).map(|(holder, _)| holder)
    }

    /// One of many keys, by a test of hashes, that another transaction keeps this one from writing.
    pub fn held_by_other(&self, contains: impl Fn(u64) -> bool, than: TransactionId) -> Option<u64> {
        let is_blocked = |lock: &Lock| lock.conflicting(than, LockMode::of_write(false)).next().is_some();
        self.held.iter().find(|(key, lock)| is_blocked(lock) && contains(**key)).map(|(key, _)| *key)
    }

    /// Whether none is held.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// How many are held, and how many waits there are.
    pub fn counts(&self) -> (usize, usize) {
        (self.held.len(), self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: LockMode = LockMode::Exclusive;

    const fn id(number: u64) -> TransactionId {
        TransactionId(number)
    }

    fn locks() -> (Locks, Arc<Sequencer>) {
        let sequencer = Arc::new(Sequencer::new(1));
        (Locks::new(sequencer.clone()), sequencer)
    }

    #[test]
    fn a_lock_goes_to_those_who_wait_in_their_order() {
        let (mut locks, sequencer) = locks();
        assert_eq!(locks.acquire(7, id(1), WRITE), Acquired::Taken);
        assert_eq!(locks.acquire(7, id(1), WRITE), Acquired::Held);
        assert_eq!(locks.acquire(7, id(2), WRITE), Acquired::Busy);
        assert_eq!(locks.held_by_other(|key| key == 7, id(2)), Some(7));
        assert_eq!(locks.held_by_other(|key| key == 7, id(1)), None);
        assert_eq!(locks.held_by_other(|key| key == 8, id(2)), None);
        let (second, third) = (locks.queue(7, (id(2), 1), WRITE).unwrap(), locks.queue(7, (id(3), 1), WRITE).unwrap());
        let again = locks.queue(7, (id(2), 1), WRITE).unwrap();
        locks.release(7, id(9));
        assert_eq!(locks.next_grant(), None);
        locks.release(7, id(1));
        assert_eq!(locks.next_grant(), Some((7, id(2))));
        assert!(second.granted.get() && again.granted.get() && !third.over.is_open());
        assert_eq!(locks.acquire(7, id(3), WRITE), Acquired::Busy);
        locks.release(7, id(2));
        assert_eq!(locks.next_grant(), Some((7, id(3))));
        assert!(third.granted.get());
        locks.release(7, id(3));
        assert_eq!(locks.next_grant(), None);
        assert!(locks.is_empty());
        assert_eq!((locks.counts(), sequencer.waits().len()), ((0, 0), 0));
    }

    #[test]
    fn a_deadlock_is_refused_also_behind_others() {
        let (mut locks, sequencer) = locks();
        locks.acquire(1, id(1), WRITE);
        locks.acquire(2, id(2), WRITE);
        let first = locks.queue(1, (id(2), 1), WRITE).unwrap();
        let behind = locks.queue(1, (id(3), 1), WRITE).unwrap();
        assert_eq!(locks.queue(2, (id(1), 1), WRITE).err(), Some(Refused::Deadlock));
        // The one in between goes: whoever was behind it waits for the holder now.
        locks.leave(1, &first);
        assert!(first.over.is_open() && !first.granted.get());
        assert!(locks.queue(2, (id(1), 1), WRITE).is_ok());
        assert!(behind.is_behind(id(1)));
        assert!(!sequencer.waits().enter(id(2), id(3)));
        assert_eq!(sequencer.waits().len(), 2);
    }

    #[test]
    fn shared_holders_block_a_writer_and_deadlock_when_both_upgrade() {
        let (mut locks, sequencer) = locks();
        for holder in [1, 2] {
            assert_eq!(locks.acquire(7, id(holder), LockMode::RowShare), Acquired::Taken);
        }
        let writer = locks.queue(7, (id(3), 1), WRITE).unwrap();
        assert!(writer.is_behind(id(1)) && writer.is_behind(id(2)));
        assert_eq!(locks.acquire(7, id(4), LockMode::RowShare), Acquired::Busy);
        assert_eq!(locks.acquire(7, id(4), LockMode::AccessShare), Acquired::Taken);
        let upgrade = locks.queue(7, (id(1), 2), WRITE).unwrap();
        assert_eq!(locks.queue(7, (id(2), 2), WRITE).err(), Some(Refused::Deadlock));
        locks.release(7, id(2));
        assert!(upgrade.granted.get() && !writer.over.is_open());
        locks.release(7, id(1));
        assert!(writer.granted.get());
        assert_eq!(sequencer.waits().len(), 0);
    }

    #[test]
    fn a_request_passes_the_queue_rather_than_deadlock_in_it() {
        let (mut locks, _) = locks();
        locks.acquire(1, id(1), LockMode::RowShare);
        locks.acquire(2, id(3), WRITE);
        let writer = locks.queue(1, (id(2), 1), WRITE).unwrap();
        locks.queue(2, (id(1), 1), WRITE).unwrap();
        assert!(locks.queue(1, (id(3), 1), LockMode::RowShare).unwrap().granted.get());
        assert!(writer.is_behind(id(3)));
    }

    #[test]
    fn the_queue_is_bounded() {
        let (mut locks, _) = locks();
        locks.acquire(1, id(1), WRITE);
        let waits: Vec<_> =
            (0..LOCK_WAITERS_MAX as u64).map(|number| locks.queue(1, (id(2 + number), 1), WRITE).unwrap()).collect();
        assert_eq!(locks.queue(1, (id(1 << 40), 1), WRITE).err(), Some(Refused::Full));
        locks.leave(1, &waits[0]);
        assert!(locks.queue(1, (id(1 << 40), 1), WRITE).is_ok());
    }
}
