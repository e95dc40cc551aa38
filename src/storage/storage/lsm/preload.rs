//! Brings memory into the processor's cache before it is needed.
//!
//! A lookup is a chain of loads, each of which needs the result of the one before and may miss that cache. Loads that do not depend
//! on each other wait at the same time. So a batch of keys takes each link of the chain together, and discards what it has read.

use super::{engine::Engine, table::filter};
use std::hint::black_box;

const LINE_BYTES: usize = 64;
/// About as many misses as a processor has in flight.
pub const GROUP_KEYS: usize = 16;
/// A memtable with fewer entries mostly stays in the processor's cache.
const ENTRIES_MIN: usize = 4096;

/// Loads a piece of memory.
#[inline]
pub fn bytes(bytes: &[u8]) {
    let (lines, last) = (bytes.as_chunks::<LINE_BYTES>().0, bytes.last().copied().unwrap_or(0));
    black_box(lines.iter().fold(last, |sum, line| sum ^ line[LINE_BYTES - 1]));
}

/// Loads what the lookups of some keys will probably read.
pub fn lookups<'k>(engine: &Engine, mut keys: impl ExactSizeIterator<Item = &'k [u8]>) {
    let (snapshot, cache) = (engine.snapshot.borrow(), &engine.store.memory.cache);
    let (has_entries, has_blocks) = (snapshot.active.len() >= ENTRIES_MIN, cache.is_worth_preloading());
    while keys.len() > 1 && (has_entries || has_blocks) {
        let mut hashes = [0; GROUP_KEYS];
        let hashes = &mut hashes[..keys.len().min(GROUP_KEYS)];
        hashes.iter_mut().zip(&mut keys).for_each(|(hash, key)| *hash = filter::hash(key));
        if has_entries {
            snapshot.active.preload(hashes);
        }
        if has_blocks {
            cache.preload(hashes);
        }
    }
}
