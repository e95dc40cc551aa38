//! An index block decoded for point lookups: a binary search over integers leads to the one data block that can hold a key.
//!
//! It exists only in memory. A key whose head equals that of an index key is left to the index block.

use super::format::Handle;
use crate::storage::lsm::head::{common_bytes, compare_start, long_head_of};
use std::cell::Cell;

/// The data blocks of one part of an SSTable.
pub struct Directory {
    /// What all keys of the part begin with.
    shared: Box<[u8]>,
    /// The next 16 bytes of each index key. Eight would not reach past the prefixes in a part that has several indexes.
    heads: Box<[u128]>,
    blocks: Box<[Listed]>,
}

/// One data block.
pub struct Listed {
    offset: u64,
    len: u32,
    /// The slot of the block cache in which it was found last.
    pub slot: Cell<u32>,
}

impl Listed {
    pub fn handle(&self) -> Handle {
        Handle { offset: self.offset, len: self.len }
    }
}

impl Directory {
    /// The memory that each data block takes in it.
    pub const ENTRY_BYTES: usize = size_of::<u128>() + size_of::<Listed>();

    /// From the entries of an index block, and a key at or before the first of its part.
    pub fn new(first: &[u8], entries: &[(Vec<u8>, Handle)]) -> Directory {
        let shared = &first[..entries.last().map_or(0, |(last, _)| common_bytes(first, last))];
        Directory {
            shared: shared.into(),
            heads: entries.iter().map(|(key, _)| long_head_of(key, shared.len())).collect(),
            blocks: entries
                .iter()
                .map(|(_, it)| Listed { offset: it.offset, len: it.len, slot: Cell::new(0) })
                .collect(),
        }
    }

    /// The block that has all of the part's versions of a key. `None` if the heads cannot tell.
    #[inline]
    pub fn block_for(&self, key: &[u8]) -> Option<&Listed> {
        if compare_start(key, &self.shared).is_ne() {
            return None;
        }
        let head = long_head_of(key, self.shared.len());
        let position = self.heads.partition_point(|other| *other < head);
        if *self.heads.get(position)? == head { None } else { self.blocks.get(position) }
    }
}
