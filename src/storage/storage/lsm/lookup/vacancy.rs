//! Remembers a range of keys that no SSTable of a version has, so that the uniqueness checks of adjacent new keys search only the
//! memtables. A version never changes, so nothing has to be invalidated.
//!
//! A key's *stem* is all but its last bytes. After two misses in a row with one stem, the bounds and the index blocks of the SSTables
//! are asked once whether any key begins with it.

use crate::storage::lsm::{file::Table, table::block::BlockCursor};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

const ENDING_BYTES: usize = 2;
const STEM_BYTES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Known {
    /// One lookup with this stem has found nothing.
    Missed,
    Vacant,
    MayBeOccupied,
}

/// See the module.
pub struct Vacancy {
    stem: RefCell<[u8; STEM_BYTES_MAX]>,
    len: Cell<usize>,
    known: Cell<Known>,
}

impl Default for Vacancy {
    fn default() -> Vacancy {
        Vacancy { stem: RefCell::new([0; STEM_BYTES_MAX]), len: Cell::new(0), known: Cell::new(Known::MayBeOccupied) }
    }
}

impl Vacancy {
    /// Whether the key is known to be in no SSTable.
    #[inline]
    pub fn covers(&self, key: &[u8]) -> bool {
        self.known.get() == Known::Vacant && self.keep_for(key)
    }

    /// Another key ends the vacancy, so that reads do not go on paying for the comparison.
    #[inline(never)]
    fn keep_for(&self, key: &[u8]) -> bool {
        let has_stem = key.starts_with(&self.stem.borrow()[..self.len.get()]);
        if !has_stem {
            self.known.set(Known::Missed);
        }
        has_stem
    }

    /// Notes that a lookup found nothing in the version, whose runs these are. `index` is any cursor.
    pub fn note_miss(&self, key: &[u8], runs: &[Rc<[Rc<Table>]>], index: &mut BlockCursor) {
        let stem = &key[..key.len().saturating_sub(ENDING_BYTES).min(STEM_BYTES_MAX)];
        let mut last = self.stem.borrow_mut();
        if last[..self.len.get()] != *stem {
            last[..stem.len()].copy_from_slice(stem);
            self.len.set(stem.len());
            self.known.set(Known::Missed);
        } else if self.known.get() == Known::Missed {
            let is_vacant = runs.iter().all(|run| lacks(run, stem, index));
            self.known.set(if is_vacant { Known::Vacant } else { Known::MayBeOccupied });
        }
    }
}

fn lacks(run: &[Rc<Table>], stem: &[u8], index: &mut BlockCursor) -> bool {
    let Some(table) = run.get(run.partition_point(|table| table.meta.largest() < stem)) else { return true };
    let smallest = table.meta.smallest();
    if smallest >= stem { !smallest.starts_with(stem) } else { table.index_rules_out(stem, index) }
}
