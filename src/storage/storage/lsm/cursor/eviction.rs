//! What the caches of polls have in common when they run out of memory.

use std::cell::Cell;

/// The bound on a tree's row lists, and on its spilled keys.
pub const BYTES_MAX: usize = 256 << 10;
/// See [`key_cost`].
const SHORT_KEY_BYTES: usize = 64;
const LONG_KEY_FACTOR: usize = 16;

/// What a key of this length counts towards such a fixed bound. A short queue needs as many entries however long its keys are, so most
/// bytes of a long key count as a sixteenth. A cache may therefore take 16 times its bound.
#[inline]
pub fn key_cost(length: usize) -> usize {
    length.min(SHORT_KEY_BYTES + length.saturating_sub(SHORT_KEY_BYTES) / LONG_KEY_FACTOR)
}

/// Polls use their entries in the same order each time, so LRU would evict the next one needed. This is a fixed pseudo-random sequence,
/// so that simulations repeat.
#[derive(Default)]
pub struct RandomEviction(Cell<u64>);

impl RandomEviction {
    /// The position of the next victim among so many entries.
    pub fn next_of(&self, entries: usize) -> usize {
        self.0.update(|state| state.wrapping_add(0x9e37_79b9_7f4a_7c15));
        (self.0.get() >> u32::BITS) as usize % entries
    }
}
