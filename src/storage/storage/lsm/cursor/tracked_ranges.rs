//! Tells the empty ranges of all transactions' buffers about the writes to their tree.

use super::empty_ranges::Ranges;
use super::gaps::{bit_of, index_of};
use super::undecided::Undecided;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The empty ranges of all buffers of one tree. Each buffer bounds its own, and a write searches all those of its index.
#[derive(Default)]
pub struct TrackedRanges {
    /// Each with its index.
    all: RefCell<Vec<(u64, Weak<RefCell<Ranges>>)>>,
    /// Has the bit of each of those indexes.
    filter: Cell<u64>,
}

impl TrackedRanges {
    pub fn track(&self, ranges: Ranges) -> Rc<RefCell<Ranges>> {
        self.visit(|_| false, |_| ());
        let (index, ranges) = (ranges.index, Rc::new(RefCell::new(ranges)));
        self.all.borrow_mut().push((index, Rc::downgrade(&ranges)));
        self.filter.update(|filter| filter | bit_of(index));
        ranges
    }

    /// Shows `each` the ranges of some indexes, and forgets those that it or their buffer has dropped.
    fn visit(&self, wants: impl Fn(u64) -> bool, mut each: impl FnMut(&mut Ranges)) {
        let mut filter = 0;
        self.all.borrow_mut().retain(|(index, ranges)| {
            let Some(ranges) = ranges.upgrade() else { return false };
            if wants(*index) {
                let mut ranges = ranges.borrow_mut();
                each(&mut ranges);
                if ranges.is_dropped {
                    return false;
                }
            }
            filter |= bit_of(*index);
            true
        });
        self.filter.set(filter);
    }

    pub fn visit_all(&self, each: impl FnMut(&mut Ranges)) {
        self.visit(|_| true, each);
    }

    #[inline]
    pub fn note_write(&self, key: &[u8], undecided: &Option<Undecided>) {
        if self.filter.get() != 0 {
            self.pass_write_on(key, undecided);
        }
    }

    #[inline(never)]
    fn pass_write_on(&self, key: &[u8], undecided: &Option<Undecided>) {
        let written = index_of(key);
        if self.filter.get() & bit_of(written) != 0 {
            self.visit(|index| index == written, |ranges| ranges.note_write(key, undecided));
        }
    }
}
