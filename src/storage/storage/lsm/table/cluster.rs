//! Clusters of keys: neighbours that share a much longer prefix with each other than with the keys around them, like the lines of
//! an order with a random id.
//!
//! A data block ends with its cluster if it is large enough. New clusters then fall between blocks, so compaction can copy those.
//! The block's index entry has one more byte after the handle: the length of the prefix that the index key shares with all keys of
//! the block. It rules out the keys between two clusters exactly, and whole ranges of them. A reader may ignore it.

use super::varint;

/// The keys of a cluster share at least so many more bytes than they do with a neighbour. Dense numbers seldom differ by as much.
const DISTANCE_BYTES: usize = 3;
const ENTRIES_MIN: usize = 8;
/// A cluster's last key goes into the index unshortened.
const KEY_BYTES_MAX: usize = 64;

/// What the keys of a data block have in common.
#[derive(Default)]
pub struct Cluster {
    entries: usize,
    shared_bytes: usize,
    /// The bytes that the first key shares with the key before the block.
    before: Option<usize>,
}

impl Cluster {
    /// Notes a key that shares `common` bytes with the one before it, if the SSTable has one.
    #[inline]
    pub fn add(&mut self, key: &[u8], common: Option<usize>) {
        if self.entries == 0 {
            (self.shared_bytes, self.before) = (key.len(), common);
        } else {
            self.shared_bytes = self.shared_bytes.min(common.unwrap_or(0));
        }
        self.entries += 1;
    }

    /// Whether the keys are a cluster, and a neighbour that shares `common` bytes with them is outside of it.
    #[inline]
    pub fn is_far_from(&self, common: usize) -> bool {
        common + DISTANCE_BYTES <= self.shared_bytes && self.entries >= ENTRIES_MIN
    }

    /// The byte for the index entry, if it would rule much out. `after` is what the last key shares with the next block's first.
    pub fn prefix_bytes(&self, last_key: &[u8], after: Option<usize>) -> Option<u8> {
        let is_apart = self.before.into_iter().chain(after).any(|common| self.is_far_from(common));
        (is_apart && last_key.len() <= KEY_BYTES_MAX).then_some(self.shared_bytes as u8)
    }
}

/// Whether an index entry shows that no key of its block begins with `start`.
pub fn rules_out(index_key: &[u8], index_value: &[u8], start: &[u8]) -> bool {
    let mut at = 0;
    let handle = varint::read(index_value, &mut at).and_then(|_| varint::read(index_value, &mut at));
    let Some(&shared_bytes) = handle.and(index_value.get(at)) else { return false };
    let len = start.len().min(usize::from(shared_bytes));
    index_key.get(..len).is_some_and(|shared| *shared != start[..len])
}
