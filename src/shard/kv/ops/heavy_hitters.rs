//! The most used keys of a stream, by the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005).
//!
//! While there are no more keys than counters, the counts are exact. After that a new key takes over the counter with the least
//! count, but only in one of [`ADMISSION_ODDS`] tries: most keys are cold, and a takeover costs several times as much as a count. Of n
//! operations, about n / [`COUNTERS`] + [`ADMISSION_ODDS`] of a key are missed at most, and none is counted that it has not had.
//!
//! The counters are not kept in order. A clock hand sweeps over them and stops at those that have the least count. Each round raises
//! that count, which cannot exceed n / [`COUNTERS`], so an operation takes constant time on average and three rounds at worst.

use super::Random;
use crate::base::{hash::HashMap, ids::TableId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) const COUNTERS: usize = 1024;
const ADMISSION_ODDS: u64 = 8;
/// Of a longer key only the beginning is kept.
const KEY_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct HeavyHitters {
    counters: Vec<Counter>,
    /// The counter of each hash.
    index: HashMap<u64, usize>,
    hand: usize,
    /// No count is less.
    least: u64,
    /// No count behind the hand is less.
    least_passed: u64,
    random: Random,
}

#[derive(Default)]
pub(super) struct Counter {
    pub table: TableId,
    pub key: Vec<u8>,
    /// Of the table and the whole key. Keys with the same hash count as one.
    pub hash: u64,
    count: u64,
    /// The part of the count that was taken over from other keys.
    inherited: u64,
}

impl Counter {
    /// The operations since the key got the counter: never more than it has had.
    pub fn ops(&self) -> u64 {
        self.count - self.inherited
    }
}

impl HeavyHitters {
    pub fn record(&mut self, table: TableId, key: &[u8], weight: u64) {
        let hash = xxh3_64_with_seed(key, table.0.into());
        if let Some(&place) = self.index.get(&hash) {
            self.counters[place].count += weight;
            return;
        }
        // An operation with a weight was sampled already.
        if self.counters.len() == COUNTERS && weight == 1 && !self.random.one_in(ADMISSION_ODDS) {
            return;
        }
        let place = self.free_counter();
        self.index.insert(hash, place);
        let counter = &mut self.counters[place];
        (counter.table, counter.hash, counter.inherited) = (table, hash, counter.count);
        counter.count += weight;
        counter.key.clear();
        counter.key.extend_from_slice(&key[..key.len().min(KEY_BYTES_MAX)]);
    }

    /// A new counter, or else one with the least count.
    fn free_counter(&mut self) -> usize {
        if self.counters.len() < COUNTERS {
            self.counters.push(Counter::default());
            return self.counters.len() - 1;
        }
        loop {
            if self.hand == 0 {
                self.least = std::mem::replace(&mut self.least_passed, u64::MAX);
            }
            let (place, counter) = (self.hand, &self.counters[self.hand]);
            self.hand = (place + 1) % COUNTERS;
            // A counter that is given away is raised at once.
            self.least_passed = self.least_passed.min(counter.count.max(self.least + 1));
            if counter.count <= self.least {
                self.index.remove(&counter.hash);
                return place;
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Counter> {
        self.counters.iter()
    }

    /// Drops the keys of other tables.
    pub fn retain(&mut self, keeps: impl Fn(TableId) -> bool) {
        self.counters.retain(|counter| keeps(counter.table));
        self.index.clear();
        self.index.extend(self.counters.iter().enumerate().map(|(place, counter)| (counter.hash, place)));
        (self.hand, self.least_passed) = (0, 0);
    }
}
