//! The keys that a transaction has given a row, in bounded memory.

use crate::base::hash::{self, HashSet};

/// Beyond so many keys a Bloom filter replaces the set.
const EXACT_MAX: usize = 8 << 10;
/// One in twenty of its answers is wrong after a million keys.
const FILTER_BYTES: usize = 1 << 20;

/// It may have keys that were never added, which only makes the journal longer.
#[derive(Default)]
pub(super) struct WrittenKeys {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_every_added_key_and_few_others() {
        for count in [10, 10 * EXACT_MAX] {
            let mut keys = WrittenKeys::default();
            (0..count).for_each(|number| keys.add(&number.to_be_bytes()));
            assert!((0..count).all(|number| keys.may_have(&number.to_be_bytes())));
            assert!((count..2 * count).filter(|number| keys.may_have(&number.to_be_bytes())).count() <= count / 100);
            assert!(keys.bytes() <= FILTER_BYTES);
        }
    }
}
