//! The memory of a core's finished cursors, so that a short scan allocates none of its own.

use super::{merge::Merge, run::RunCursor};
use std::cell::RefCell;

const MERGES_MAX: usize = 4;
const RUNS_MAX: usize = 32;
/// A run whose buffers have grown beyond this for long keys is not kept.
const RUN_BYTES_MAX: usize = 2 << 10;

/// What is kept here holds no memtable, SSTable or block.
#[derive(Default)]
pub struct Spare {
    merges: RefCell<Vec<Merge>>,
    runs: RefCell<Vec<BoxedRun>>,
}

type BoxedRun = Box<RunCursor>;

impl Spare {
    /// A merge without sources.
    pub fn merge(&self) -> Merge {
        self.merges.borrow_mut().pop().unwrap_or_default()
    }

    /// A run to [restart](RunCursor::restart).
    pub fn run(&self) -> BoxedRun {
        self.runs.borrow_mut().pop().unwrap_or_default()
    }

    pub fn give_back(&self, mut merge: Merge) {
        let (mut merges, mut runs) = (self.merges.borrow_mut(), self.runs.borrow_mut());
        for mut run in merge.take_runs() {
            if runs.len() < RUNS_MAX && run.retire() <= RUN_BYTES_MAX {
                runs.push(run);
            }
        }
        if merges.len() < MERGES_MAX {
            merges.push(merge);
        }
    }
}
