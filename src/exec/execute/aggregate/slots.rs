//! A hash table of numbers with linear probing. The keys are elsewhere, in the order of their numbers.
//!
//! A slot has the upper half of the key's hash, whose first bits are also its position. So a key is compared only when it is
//! nearly certain to be equal, and the table grows in one sequential pass that reads no key and can be preempted.

use crate::base::fiber;

/// Stands for a key that is not in the table.
pub(crate) const MISSING: u32 = u32::MAX;

const TAG: u64 = !(u32::MAX as u64);
const SLOTS_MIN: usize = 16;
/// Slots that are moved between two chances to yield.
const MOVED_AT_ONCE: usize = 4096;

/// At most half of the slots are taken. The lower half of a slot is its number plus one; an empty slot is 0.
#[derive(Default)]
pub(super) struct Slots {
    slots: Vec<u64>,
    /// What a hash is shifted by to give a position.
    shift: u32,
}

impl Slots {
    /// Makes room for `count` keys in all.
    pub fn reserve(&mut self, count: usize) {
        if 2 * count < self.slots.len() {
            return;
        }
        let length = (2 * count + 1).next_power_of_two().max(SLOTS_MIN);
        let old = std::mem::replace(&mut self.slots, vec![0; length]);
        self.shift = 64 - length.trailing_zeros();
        for chunk in old.chunks(MOVED_AT_ONCE) {
            fiber::charge(8 * chunk.len());
            for &slot in chunk.iter().filter(|&&slot| slot != 0) {
                if let Err(position) = self.search(slot, |_| false) {
                    self.slots[position] = slot;
                }
            }
        }
    }

    /// The number of a key, or the empty slot where it belongs.
    #[inline]
    fn search(&self, hash: u64, is_key: impl Fn(u32) -> bool) -> Result<u32, usize> {
        let mut position = (hash >> self.shift) as usize;
        while let Some(&slot) = self.slots.get(position).filter(|&&slot| slot != 0) {
            if (slot ^ hash) & TAG == 0 && is_key(slot as u32 - 1) {
                return Ok(slot as u32 - 1);
            }
            position = (position + 1) & (self.slots.len() - 1);
        }
        Err(position)
    }

    #[inline]
    pub fn find(&self, hash: u64, is_key: impl Fn(u32) -> bool) -> u32 {
        self.search(hash, is_key).unwrap_or(MISSING)
    }

    /// The number of a key, which gets `next` if it is new. There must be room for it.
    #[inline]
    pub fn find_or_add(&mut self, hash: u64, next: u32, is_key: impl Fn(u32) -> bool) -> u32 {
        self.search(hash, is_key).unwrap_or_else(|position| {
            self.slots[position] = (hash & TAG) | u64::from(next + 1);
            next
        })
    }

    /// The number in the first slot of a hash if its tag matches, and else 0. It has no branch to mispredict, so the processor
    /// overlaps the cache misses of a loop over it.
    #[inline]
    pub fn guess(&self, hash: u64) -> u32 {
        let slot = self.slots.get((hash >> self.shift) as usize).copied().unwrap_or(0);
        (slot as u32).saturating_sub(1) * u32::from((slot ^ hash) & TAG == 0)
    }

    pub fn bytes(&self) -> usize {
        self.slots.len() * size_of::<u64>()
    }
}
