//! The memory of a core's finished cursors, so that a short scan allocates none of its own.

use super::{cursor::Runs, lookup::Scratch, merge::Merge, run::RunCursor};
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
    dead_runs: RefCell<Vec<DeadRuns>>,
    /// For the cursors that look up their keys.
    pub scratch: RefCell<Scratch>,
}

type BoxedRun = Box<RunCursor>;
type DeadRuns = Box<Runs>;

impl Spare {
    /// A merge without sources.
    pub fn merge(&self) -> Merge {
        self.merges.borrow_mut().pop().unwrap_or_default()
    }

    /// A run to [restart](RunCursor::restart).
    pub fn run(&self) -> BoxedRun {
        self.runs.borrow_mut().pop().unwrap_or_default()
    }

    /// Empty buffers for the runs of dead keys that a scan passes.
    pub fn dead_runs(&self) -> DeadRuns {
        self.dead_runs.borrow_mut().pop().unwrap_or_default()
    }

    pub fn give_back_dead_runs(&self, runs: DeadRuns) {
        let mut kept = self.dead_runs.borrow_mut();
        if kept.len() < MERGES_MAX {
            kept.push(runs);
        }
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
