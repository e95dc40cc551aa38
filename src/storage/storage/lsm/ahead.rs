//! The blocks that a cursor has read ahead.

use super::{file::Store, table::block::Block};
use std::{collections::VecDeque, rc::Rc};

/// Blocks read and not walked yet, in the order of the walk; accounted for, because many readers hold some.
#[derive(Default)]
pub struct Ahead {
    blocks: VecDeque<(u64, Rc<Block>)>,
    account: Option<Rc<Store>>,
}

impl Ahead {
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
