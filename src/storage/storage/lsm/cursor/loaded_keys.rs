//! Finds the indexes to which a bulk load adds only a few keys. The caches of scans take those one by one, as they take a spill, so that a
//! load of a few large rows costs a queue no more than its keys.

use super::gaps::{PARTITION_BITS, index_of};
use crate::base::time::Timestamp;
use crate::storage::lsm::memtable::{MemoryCursor, Memtable};
use std::rc::Rc;

/// So many rows are no short queue.
const KEYS_MAX: usize = 512;

/// Shows `each` the keys of the indexes that have few, and whether they have a value. Returns the other indexes in their order.
pub fn visit_small_indexes(memtable: &Rc<Memtable>, mut each: impl FnMut(&[u8], bool)) -> Vec<u64> {
    let (mut cursor, mut large) = (MemoryCursor::new(memtable.clone()), Vec::new());
    cursor.seek(&[], Timestamp::MAX);
    while let Some(first) = cursor.entry().map(|entry| entry.key.to_vec()) {
        let (index, mut keys) = (index_of(&first), 0);
        while keys <= KEYS_MAX && cursor.entry().is_some_and(|entry| index_of(entry.key) == index) {
            cursor.advance();
            keys += 1;
        }
        if keys > KEYS_MAX {
            large.push(index);
            let Some(next) = start_of_next(index) else { break };
            cursor.seek(&next, Timestamp::MAX);
            continue;
        }
        cursor.seek(&first, Timestamp::MAX);
        while let Some(entry) = cursor.entry().filter(|entry| index_of(entry.key) == index) {
            each(entry.key, entry.value.is_some());
            cursor.advance();
        }
    }
    large
}

/// The least key behind an index.
fn start_of_next(index: u64) -> Option<Vec<u8>> {
    let start = (index + 1).checked_mul(1 << PARTITION_BITS)?;
    Some(start.to_be_bytes()[..8 - start.trailing_zeros() as usize / 8].to_vec())
}
