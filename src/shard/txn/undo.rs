//! Takes back the writes and locks of some statements, in time proportional to what these have done.
//!
//! Few transactions roll back to a savepoint, and those that do often do it in a loop. So the first rollback visits all keys of the
//! transaction, and starts a log of the keys that later statements write or lock.

use super::{buffer::Own, locks::Locks, pending::key_hash, state::Open};
use crate::base::{hash::HashSet, ids::TransactionId, lock_mode::LockMode, steps};
use std::{
    collections::VecDeque,
    ops::{Range, RangeInclusive},
};

/// The log may take this part of the memory of the writes and locks. A rollback that reaches further back visits all keys, which
/// are then not many more than it has logged.
const LOG_SHARE: usize = 4;
/// A smaller transaction gets no log.
const LOGGED_BYTES_MIN: usize = 4 << 10;

/// The keys of a transaction's latest statements on one tablet.
pub struct UndoLog {
    /// It has all keys of this statement and of later ones.
    since: u32,
    /// In the order of their statements. A key may repeat.
    keys: VecDeque<(u32, Vec<u8>)>,
    bytes: usize,
}

fn entry_bytes(key: &[u8]) -> usize {
    size_of::<(u32, Vec<u8>)>() + key.len()
}

impl UndoLog {
    fn add(&mut self, statement: u32, key: &[u8], bytes_max: usize) {
        if statement < self.since || self.keys.back().is_some_and(|(by, last)| *by == statement && last == key) {
            return;
        }
        self.keys.insert(self.keys.partition_point(|(by, _)| *by <= statement), (statement, key.to_vec()));
        self.bytes += entry_bytes(key);
        while self.bytes > bytes_max
            && let Some((by, oldest)) = self.keys.pop_front()
        {
            (self.since, self.bytes) = (by.saturating_add(1), self.bytes - entry_bytes(&oldest));
        }
    }

    /// Where the keys of some statements are, if it has all of them.
    fn places(&self, statements: &RangeInclusive<u32>) -> Option<Range<usize>> {
        let start = self.keys.partition_point(|(by, _)| by < statements.start());
        let end = self.keys.partition_point(|(by, _)| by <= statements.end());
        (*statements.start() >= self.since).then_some(start..end.max(start))
    }

    fn remove(&mut self, places: Range<usize>) -> Vec<Vec<u8>> {
        let keys = Vec::from_iter(self.keys.drain(places).map(|(_, key)| key));
        self.bytes -= keys.iter().map(|key| entry_bytes(key)).sum::<usize>();
        keys
    }
}

impl Open {
    /// Precedes each write of a key, and each request for its lock.
    #[inline]
    pub fn log_for_undo(&mut self, statement: u32, key: &[u8]) {
        if let Some(log) = &mut self.undo {
            log.add(statement, key, (self.buffer.bytes() + self.locked.bytes()) / LOG_SHARE);
        }
    }

    /// Forgets the buffered writes and the explicit locks of some statements. The lock table keeps their keys.
    pub fn undo_statements(&mut self, statements: &RangeInclusive<u32>) {
        let Some((log, places)) = self.undo.as_ref().and_then(|log| Some((log, log.places(statements)?))) else {
            self.buffer.rollback(statements);
            return self.locked.rollback(statements);
        };
        steps::count(places.len());
        for (_, key) in log.keys.range(places) {
            self.buffer.rollback_key(key, statements);
            self.locked.rollback_key(key, statements);
        }
    }

    /// Follows [`Open::undo_statements`]: gives back the locks that only those statements needed.
    pub fn release_undone(&mut self, locks: &mut Locks, transaction: TransactionId, statements: &RangeInclusive<u32>) {
        let Some(keys) = self.undo.as_mut().and_then(|log| log.places(statements).map(|places| log.remove(places)))
        else {
            return self.release_unneeded(locks, transaction);
        };
        let mut released = HashSet::default();
        for key in keys {
            let (hash, mut needed) = (key_hash(&key), self.locked.modes_of(&key));
            let held = locks.modes_of(hash, transaction);
            if held.is_empty() {
                continue;
            }
            if self.buffer.newest(&key) != Own::Nothing {
                let is_deleted = held.contains(LockMode::of_write(true)) && self.buffer.has_deleted(&key);
                needed = needed.with(LockMode::of_write(is_deleted));
            }
            locks.reduce(hash, transaction, needed);
            released.extend(needed.is_empty().then_some(hash));
        }
        self.drop_claims(released);
    }

    /// Forgets the claims of released locks, which are among the last.
    pub fn drop_claims(&mut self, mut released: HashSet<u64>) {
        let mut place = self.claims.len();
        while place > 0 && !released.is_empty() {
            place -= 1;
            steps::count(1);
            if released.remove(&self.claims[place]) {
                self.claims.swap_remove(place);
            }
        }
    }

    /// Gives back all locks that no write and no explicit lock needs, and starts a new log.
    fn release_unneeded(&mut self, locks: &mut Locks, transaction: TransactionId) {
        let needed = self.needed_locks();
        steps::count(self.claims.len());
        for claim in &self.claims {
            locks.reduce(*claim, transaction, needed.get(claim).copied().unwrap_or_default());
        }
        self.claims.retain(|claim| needed.contains_key(claim));
        let writers = self.buffer.versions().map(|(.., by)| by);
        let last = writers.chain(self.locked.iter().map(|(.., by)| by)).max().unwrap_or(0);
        self.undo = (self.buffer.bytes() + self.locked.bytes() >= LOGGED_BYTES_MIN)
            .then(|| Box::new(UndoLog { since: last.saturating_add(1), keys: VecDeque::new(), bytes: 0 }));
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        base::{
            ids::TransactionId,
            lock_mode::LockModes,
            random::splitmix64,
            write::{Write, WriteKind},
        },
        txn::{
            Transactions,
            follower_tests::{lead, replica, simulate, user_key},
            pending::key_hash,
        },
    };
    use std::time::Duration;

    const KEYS: u64 = 6;

    fn below(state: &mut u64, end: u64) -> u64 {
        splitmix64(state) % end
    }

    fn key(number: u64) -> Vec<u8> {
        user_key(&format!("key {number}"))
    }

    /// The versions and explicit locks of a transaction, the modes that it keeps from others, and its number of claims.
    fn state_of(transactions: &Transactions, id: TransactionId) -> String {
        let state = transactions.0.state.borrow();
        let open = &state.open[&id];
        let blocked = |modes: LockModes| crate::base::lock_mode::LockMode::ALL.map(|mode| modes.blocks(mode));
        let held = Vec::from_iter((0..KEYS).map(|number| blocked(state.locks.modes_of(key_hash(&key(number)), id))));
        let (versions, locked) = (Vec::from_iter(open.buffer.versions()), Vec::from_iter(open.locked.iter()));
        format!("{versions:?} {locked:?} {held:?} {} {}", open.claims.len(), open.buffer.bytes())
    }

    async fn write(transactions: &Transactions, (id, statement): (TransactionId, u32), write: Write) {
        let writer = transactions.begin(id, statement, transactions.sequencer().last(), Some(Duration::ZERO)).unwrap();
        // An insert of a live key fails, and keeps its lock.
        let _ = transactions.write(&writer, vec![write], &[]).await;
    }

    /// Runs random statements and rollbacks, and gives the state after each rollback and how many of them found a log.
    async fn history(transactions: &Transactions, seed: u64, keeps_log: bool) -> (Vec<String>, usize) {
        let (id, mut random) = (TransactionId(transactions.draw().0), seed);
        // Locks are never spilled, so they make the transaction large enough for a log.
        for number in KEYS..KEYS + 80 {
            write(transactions, (id, 1), Write { key: key(number), kind: WriteKind::Lock }).await;
        }
        let (mut states, mut logged) = (Vec::new(), 0);
        for statement in 2..60 {
            let kinds = [WriteKind::Put(vec![1]), WriteKind::Insert(vec![2]), WriteKind::Delete, WriteKind::Lock];
            let kind = kinds[below(&mut random, 4) as usize].clone();
            write(transactions, (id, statement), Write { key: key(below(&mut random, KEYS)), kind }).await;
            if below(&mut random, 2) == 0 {
                continue;
            }
            let statements = statement.saturating_sub(below(&mut random, 5) as u32).max(2)..=statement;
            {
                let mut state = transactions.0.state.borrow_mut();
                let undo = &mut state.open.get_mut(&id).unwrap().undo;
                undo.take_if(|_| !keeps_log);
                logged += usize::from(undo.as_ref().is_some_and(|log| log.places(&statements).is_some()));
            }
            if below(&mut random, 3) == 0 {
                transactions.rollback(id, statements.clone(), true);
            }
            transactions.rollback(id, statements, false);
            states.push(state_of(transactions, id));
        }
        transactions.abort_open(id);
        assert_eq!(transactions.statistics().locks, 0);
        (states, logged)
    }

    #[test]
    fn a_rollback_by_the_log_leaves_what_one_over_all_keys_does() {
        simulate(|env| async move {
            let (common, follower) = replica(&env, "/node").await;
            let (_, transactions) = lead(&env, &common, follower);
            for seed in 1..20 {
                let (states, logged) = history(&transactions, seed, true).await;
                assert!(logged > 5, "seed {seed}: the log served {logged} rollbacks");
                assert_eq!((states, 0), history(&transactions, seed, false).await, "seed {seed}");
            }
        });
    }
}
