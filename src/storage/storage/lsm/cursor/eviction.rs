//! Random eviction for the caches of polls. Polls use their entries in the same order each time, so LRU would evict the next one needed.

use std::cell::Cell;

/// A fixed pseudo-random sequence, so that simulations repeat.
#[derive(Default)]
pub struct RandomEviction(Cell<u64>);

impl RandomEviction {
    /// The position of the next victim among so many entries.
    pub fn next_of(&self, entries: usize) -> usize {
        self.0.update(|state| state.wrapping_add(0x9e37_79b9_7f4a_7c15));
        (self.0.get() >> u32::BITS) as usize % entries
    }
}
