//! The memory of a core's flushed memtables, which the next ones use again.
//!
//! The allocator would return it to the kernel within a second. Each 2 MiB of the next memtable would then stop the core for a page
//! fault, which takes milliseconds in a virtual machine.
//!
//! Invariant: it holds at most one full memtable, and nothing for long on a core without writes.

use crate::storage::lsm::{
    arena::{CHUNK_BYTES_MAX, ChunkMemory},
    tree::Leaf,
};
use std::cell::{Cell, RefCell};

/// After so many ticks without demand, each further one frees [`TICK_BYTES`].
const IDLE_TICKS: u32 = 120;
const TICK_BYTES: usize = 2 << 20;

type BoxedLeaf = Box<Leaf>;

/// Chunks of arenas and leaves of trees, with their old contents.
#[derive(Default)]
pub struct Recycler {
    chunks: RefCell<Vec<ChunkMemory>>,
    leaves: RefCell<Vec<BoxedLeaf>>,
    bytes_max: usize,
    idle_ticks: Cell<u32>,
}

impl Recycler {
    pub fn new(bytes_max: usize) -> Recycler {
        Recycler { bytes_max, ..Recycler::default() }
    }

    fn bytes(&self) -> usize {
        self.chunks.borrow().len() * CHUNK_BYTES_MAX + self.leaves.borrow().len() * size_of::<Leaf>()
    }

    /// A chunk of this length, if there is one.
    pub fn chunk(&self, bytes: usize) -> Option<ChunkMemory> {
        self.idle_ticks.set(0);
        self.chunks.borrow_mut().pop_if(|chunk| chunk.len() == bytes)
    }

    pub fn leaf(&self) -> Option<BoxedLeaf> {
        self.leaves.borrow_mut().pop()
    }

    pub fn keep_chunks(&self, chunks: impl Iterator<Item = ChunkMemory>) {
        self.chunks.borrow_mut().extend(chunks.filter(|chunk| chunk.len() == CHUNK_BYTES_MAX));
        self.shrink_to(self.bytes_max);
    }

    pub fn keep_leaves(&self, leaves: impl Iterator<Item = BoxedLeaf>) {
        self.leaves.borrow_mut().extend(leaves);
        self.shrink_to(self.bytes_max);
    }

    pub fn shrink_to(&self, bytes: usize) {
        while self.bytes() > bytes {
            if self.chunks.borrow_mut().pop().is_none() {
                self.leaves.borrow_mut().pop();
            }
        }
    }

    pub fn tick(&self) {
        self.idle_ticks.update(|ticks| ticks.saturating_add(1));
        if self.idle_ticks.get() > IDLE_TICKS {
            self.shrink_to(self.bytes().saturating_sub(TICK_BYTES));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::time::Timestamp,
        storage::lsm::{arena::Mark, memtable::Memtable},
    };
    use std::rc::Rc;

    fn filled(recycler: &Rc<Recycler>, rows: u32, byte: u8) -> Memtable {
        let memtable = Memtable::recycling(4 << 20, recycler);
        (0..rows).for_each(|row| memtable.insert(&row.to_be_bytes(), Timestamp(1), Some(&[byte; 1000])));
        memtable
    }

    #[test]
    fn the_next_memtable_takes_the_memory_of_the_last_and_shows_none_of_its_rows() {
        let recycler = Rc::new(Recycler::new(4 << 20));
        drop(filled(&recycler, 4000, 1));
        assert!(recycler.bytes() > 3 << 20);
        let next = filled(&recycler, 3990, 2);
        assert_eq!(recycler.bytes(), 0);
        assert!(next.since(Mark::default()).all(|entry| entry.value == Some(&[2; 1000][..])));
        for row in 0..4000_u32 {
            assert_eq!(next.touches(&row.to_be_bytes(), &row.to_be_bytes()), row < 3990);
        }
    }

    #[test]
    fn it_keeps_one_memtable_at_most_and_nothing_on_an_idle_core() {
        let recycler = Rc::new(Recycler::new(4 << 20));
        drop(filled(&recycler, 9000, 1));
        (0..IDLE_TICKS).for_each(|_| recycler.tick());
        assert!((3 << 20..=4 << 20).contains(&recycler.bytes()));
        (0..2).for_each(|_| recycler.tick());
        assert_eq!(recycler.bytes(), 0);
    }
}
