//! The blocks that a cursor has read ahead.

use super::{
    file::Store,
    table::{block::Block, format::Handle},
};
use std::{collections::VecDeque, rc::Rc};

/// Blocks read and not walked yet, in the order of the walk; accounted for, because many readers hold some.
#[derive(Default)]
pub struct Ahead {
    /// The number of the SSTable that they are from.
    table: u64,
    blocks: VecDeque<(u64, Rc<Block>)>,
    account: Option<Rc<Store>>,
    /// Only a compaction keeps these.
    pub stored: Option<Box<StoredBlocks>>,
}

impl Ahead {
    /// The walk is in this SSTable now. A seek may leave blocks of another one behind, whose offsets this one has too.
    #[inline]
    pub fn enter(&mut self, table: u64) {
        if std::mem::replace(&mut self.table, table) != table {
            self.clear();
        }
    }

    pub fn fill(&mut self, store: &Rc<Store>, blocks: impl Iterator<Item = (u64, Rc<Block>)>) {
        self.clear();
        self.account = Some(store.clone());
        for (offset, block) in blocks {
            store.memory.ahead_bytes.update(|bytes| bytes + block.bytes());
            self.blocks.push_back((offset, block));
        }
    }

    /// The block at an offset; those before it are not wanted any more.
    pub fn take(&mut self, wanted: u64) -> Option<Rc<Block>> {
        while let Some((offset, block)) = self.blocks.pop_front() {
            if let Some(store) = &self.account {
                store.memory.ahead_bytes.update(|bytes| bytes - block.bytes());
            }
            if offset == wanted {
                return Some(block);
            }
        }
        None
    }

    /// The block at an offset, which stays.
    pub fn find(&self, wanted: u64) -> Option<Rc<Block>> {
        self.blocks.iter().find(|(offset, _)| *offset == wanted).map(|(_, block)| block.clone())
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        self.blocks.iter().map(|(_, block)| block.bytes()).sum()
    }

    fn clear(&mut self) {
        self.take(u64::MAX);
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Only a very long value makes a read longer. It is compressed again instead of being held twice.
const STORED_BYTES_MAX: usize = 1 << 20;

/// The blocks of the last read as their file has them. All have passed their checksums.
#[derive(Default)]
pub struct StoredBlocks {
    table: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl StoredBlocks {
    pub fn fill(&mut self, table: u64, offset: u64, bytes: &[u8]) {
        (self.table, self.offset) = (table, offset);
        self.bytes.clear();
        if bytes.len() <= STORED_BYTES_MAX {
            self.bytes.reserve_exact(bytes.len());
            self.bytes.extend_from_slice(bytes);
        }
    }

    pub fn get(&self, table: u64, handle: Handle) -> Option<&[u8]> {
        let start = handle.offset.checked_sub(self.offset).filter(|_| table == self.table)?;
        self.bytes.get(start as usize..)?.get(..handle.len as usize)
    }
}
