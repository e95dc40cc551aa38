//! The keys that a transaction has given a row, in bounded memory.

use crate::base::hash::{self, HashSet};

/// Beyond so many keys a Bloom filter replaces the set.
pub const EXACT_MAX: usize = 8 << 10;
/// One in twenty of its answers is wrong after a million keys.
pub const FILTER_BYTES: usize = 1 << 20;

/// It may have keys that were never added, which only makes the journal longer.
#[derive(Default)]
pub struct WrittenKeys {
    hashes: HashSet<u64>,
    filter: Vec<u8>,
}

/// Two places in the filter, each with its bit.
fn bits_of(hash: u64) -> [(usize, u8); 2] {
    [hash, hash >> 32].map(|half| ((half >> 3) as usize % FILTER_BYTES, 1 << (half & 7)))
}

impl WrittenKeys {
    pub fn add(&mut self, key: &[u8]) {
        let hash = hash::bytes(key);
        if self.filter.is_empty() && self.hashes.len() < EXACT_MAX {
            self.hashes.insert(hash);
            return;
        }
        self.filter.resize(FILTER_BYTES, 0);
        for (place, bit) in std::mem::take(&mut self.hashes).into_iter().chain([hash]).flat_map(bits_of) {
            self.filter[place] |= bit;
        }
    }

    pub fn may_have(&self, key: &[u8]) -> bool {
        let hash = hash::bytes(key);
        match self.filter.is_empty() {
            true => self.hashes.contains(&hash),
            false => bits_of(hash).iter().all(|(place, bit)| self.filter[*place] & bit != 0),
        }
    }

    pub fn bytes(&self) -> usize {
        self.hashes.capacity() * size_of::<u64>() + self.filter.len()
    }
}
