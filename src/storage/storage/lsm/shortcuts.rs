//! A memtable's direct-mapped table from the hash of a key to its newest version. It saves reads and updates the descent of the tree.
//!
//! Keys whose hashes share a slot displace each other, so a reader compares the key of the entry that it finds.
//!
//! Invariant: the entry in a slot is the newest version of its key, because every write of that key overwrites the slot.

use super::arena::Place;
use std::cell::{Cell, OnceCell};

/// Where a version lies.
#[derive(Clone, Copy)]
pub struct Shortcut {
    pub place: Place,
    /// The leaf that had it when the slot was set. A split may have moved it since.
    pub leaf: u32,
}

/// The slots. There are none until [`Shortcuts::allocate`].
#[derive(Default)]
pub struct Shortcuts(OnceCell<Box<[Cell<u64>]>>);

impl Shortcuts {
    pub fn allocate(&self, bytes: usize) {
        self.0.get_or_init(|| vec![Cell::new(0); bytes / size_of::<u64>()].into());
    }

    pub fn bytes(&self) -> usize {
        self.0.get().map_or(0, |slots| size_of_val(&**slots))
    }

    #[inline]
    pub fn get(&self, hash: u64) -> Option<Shortcut> {
        let word = self.slot(hash)?.get();
        Some(Shortcut { place: Place::unpack(word as u32)?, leaf: (word >> 32) as u32 })
    }

    /// `None` empties the slot.
    #[inline]
    pub fn set(&self, hash: u64, newest: Option<Shortcut>) {
        if let Some(slot) = self.slot(hash) {
            let word = newest.and_then(|it| Some((u64::from(it.leaf) << 32) | u64::from(it.place.pack()?)));
            slot.set(word.unwrap_or(0));
        }
    }

    #[inline]
    fn slot(&self, hash: u64) -> Option<&Cell<u64>> {
        let slots = self.0.get()?;
        slots.get((((hash >> 32) * slots.len() as u64) >> 32) as usize)
    }
}
