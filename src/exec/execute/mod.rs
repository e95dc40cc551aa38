//! Running a physical plan: operators that pull column batches from each other.
//!
//! An [`Executor`] does no I/O and waits for nothing. Its leaves are *sources*; when one runs dry, [`Executor::next`]
//! answers [`Step::Need`] with the source's number, and whoever drives it feeds a batch (or the end) and asks again.
//! A [`Step::Batch`] may be empty: then the executor worked for a while without a result, and the driver may yield.
//! Drivers call it inside a [`fiber`](crate::base::fiber), so that a long step yields too and can be cancelled.
//!
//! Sources are numbered in preorder of the plan. The executor evaluates a scan's filter itself; the driver only reads
//! rows within the scan's bounds. The sorted streams of a gather with `merge` are brought together by a
//! [`merge::Merge`], which the driver feeds the same way, and whose output it feeds here.
//!
//! What operators hold (hash tables, sorted rows) is counted ([`memory`]). Those that can put rows aside when they hold
//! too much: then the answer is [`Step::Spill`], and the driver does what [`Executor::take_work`] says, keeps blocks of
//! bytes or gives them back ([`spill`]). The others end the statement with 53200. Batches have at most [`BATCH_ROWS`](crate::base::limits::BATCH_ROWS) rows, except those
//! that a driver fed larger.
//!
//! One operator a file; start at [`operator::Operator`].

mod aggregate;
mod append;
mod apply;
pub(crate) mod batched_lateral;
#[cfg(test)]
mod budget_tests;
mod demand;
mod dense_keys;
mod distinct;
mod filter;
mod generate;
mod halves;
mod hash_join;
mod incremental;
mod inner;
mod join;
mod joined;
mod keys;
mod lateral;
mod limit;
mod lock_rows;
mod lookup_join;
mod loop_join;
mod measure;
pub mod memory;
pub mod merge;
mod merge_append;
pub(crate) mod merge_join;
pub(crate) mod normalized;
pub mod one_batch;
mod operator;
pub mod partition;
mod parts;
pub(crate) mod passes;
mod portions;
mod project;
mod recursive;
mod row_by_row;
mod runtime_filter;
mod sample;
pub(crate) mod search_join;
mod seen_rows;
mod set_functions;
mod simple_values;
mod sort;
mod source;
pub mod spill;
mod table_sample;
mod top_n;
mod types;
mod value_draws;
mod values;
mod window;

#[cfg(test)]
mod spill_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use keys::compare_keys;
pub use measure::{Clock, Measured, Measurements, Sent, SubplanMeasurements, TabletMeasured};
pub use types::output_types;
pub use value_draws::value_rows;
pub use values::values;

use crate::{
    base::{batch::Batch, ids::TabletId, sqlstate::SqlState, types::DataType},
    error::{Error, Result},
    sql::{
        expr::Context,
        plan::{Gather, Node, Scan, exchange::Receive},
    },
};
use append::Append;
use memory::{Budget, Memory};
use operator::{Environment, Leaves, Operator};
use spill::{BlockId, Spill, Work};
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Stands for the tablet of a fragment that reads none, in its request and its measurements.
pub const NO_TABLET: TabletId = TabletId(u32::MAX >> 1);

/// A leaf of the plan that the driver feeds.
#[derive(Clone, Debug)]
pub enum Source {
    Scan(Scan),
    Gather(Gather),
    Receive(Receive),
    Past(Box<super::plan::coordinated::PastScan>),
    /// A catalog relation: its name, the columns wanted, and their types.
    Virtual {
        relation: String,
        columns: Vec<usize>,
        types: Vec<DataType>,
    },
    /// A subquery that is run for each row: its number, the slots that the keys asked for go to, and their types.
    Subquery {
        number: usize,
        slots: Vec<usize>,
        types: Vec<DataType>,
    },
    /// A plan that is run anew whenever a row of values for its slots is [asked](Executor::asked) for. Each run is fed to its end.
    /// For a recursive term one more value follows: how many iterations the run may do ([`Executor::end_iterations`]).
    Inner {
        plan: Arc<Node>,
        slots: Vec<usize>,
        /// If a run fails before its first rows in a way that another plan may avoid, it is fed one row without columns and ends.
        is_tentative: bool,
        /// It is behind a gate, so a slot whose subquery has failed holds that error.
        is_gated: bool,
    },
}

/// What came of asking for more.
#[derive(Debug)]
pub enum Step {
    /// Some rows. None at all when there was only work to do: ask again.
    Batch(Batch),
    /// The source of this number must be fed before there is more.
    Need(usize),
    /// What [`Executor::take_work`] gives must be done before there is more.
    Spill,
    /// There are no more rows.
    Done,
}

/// Batches that operators may take in within one step.
const STEP_BATCHES_MAX: usize = 4;

/// A plan at work.
pub struct Executor {
    root: Operator,
    sources: Vec<Source>,
    environment: Environment,
    done: bool,
    /// Still set after a step that was cancelled: its operators have lost rows.
    in_step: bool,
    /// By source: the operators that wait for it.
    paths: Vec<Vec<usize>>,
    may_change_settings: bool,
}

impl Executor {
    /// Prepares to run a plan that is alone on its core.
    pub fn new(plan: &Node, context: Arc<Context>) -> Result<Executor> {
        Executor::within(plan, context, Budget::unlimited(), None)
    }

    /// Prepares to run a plan; what its operators hold counts against the budget. With a clock, what each operator does is
    /// measured.
    pub fn within(plan: &Node, context: Arc<Context>, budget: Budget, clock: Option<Clock>) -> Result<Executor> {
        let mut leaves = Leaves { operators: clock.as_ref().map(|_| 0), ..Leaves::default() };
        let root = Operator::build(plan, &context, &mut leaves)?;
        let inputs = leaves.sources.iter().map(|_| Input::default()).collect();
        let memory = Memory::new(&context, budget);
        let measured = vec![Measured { runs: 1, ..Measured::default() }; leaves.operators.unwrap_or(0)];
        let (spill, waiting) = (Spill::default(), Vec::new());
        let (wanted, wanted_of_source) = (demand::ALL_ROWS, 1);
        let environment = Environment {
            context,
            inputs,
            memory,
            spill,
            budget: 0,
            wanted,
            wanted_of_source,
            clock,
            measured,
            waiting,
        };
        let Leaves { sources, paths, may_change_settings, .. } = leaves;
        Ok(Executor { root, sources, environment, done: false, in_step: false, paths, may_change_settings })
    }

    /// Whether it has a gate, or calls `set_config` or a volatile routine that needs no table's rows. Its sources must then start only when they
    /// are needed, because another node gets the settings that hold when its fragment starts.
    pub fn may_change_settings(&self) -> bool {
        self.may_change_settings
    }

    /// Tells how many more rows the driver is certain to take, which a locking clause may lock ahead. By default it takes all.
    pub fn want(&mut self, rows: u64) {
        self.environment.wanted = rows;
    }

    /// How many more rows are certain to be taken from the source that [`Step::Need`] has named.
    pub fn wanted_of_source(&self) -> u64 {
        self.environment.wanted_of_source
    }

    /// Whether what the operators do is measured.
    pub fn is_watched(&self) -> bool {
        self.environment.clock.is_some()
    }

    /// The driver has spent so long to get what a source must be fed: it counts for all who wait for it.
    pub fn add_time(&mut self, source: usize, took: Duration) {
        for &operator in self.paths.get(source).into_iter().flatten() {
            if let Some(measured) = self.environment.measured.get_mut(operator) {
                measured.busy_nanos += took.as_nanos() as u64;
            }
        }
    }

    /// What the operators did so far, if they are watched.
    pub fn measured(&self) -> &[Measured] {
        &self.environment.measured
    }

    /// What must be fed, by number.
    pub fn sources(&self) -> &[Source] {
        &self.sources
    }

    /// More rows, or what is needed for them.
    pub fn next(&mut self) -> Result<Step> {
        if self.done {
            return Ok(Step::Done);
        }
        if std::mem::replace(&mut self.in_step, true) {
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "a cancelled query cannot be resumed"));
        }
        self.environment.budget = STEP_BATCHES_MAX;
        self.environment.waiting.clear();
        let step = self.root.next(&mut self.environment);
        self.in_step = false;
        let step = step?;
        if matches!(step, Step::Done) {
            self.finish();
        }
        self.environment.memory.check_others()?;
        Ok(step)
    }

    /// Lets go of everything: a LIMIT may end the plan while operators below still hold rows.
    fn finish(&mut self) {
        self.done = true;
        self.root = Operator::Append(Append::new(Vec::new()));
        self.environment.inputs.iter_mut().for_each(|input| input.queue.clear());
        self.environment.spill = Spill::default();
        self.environment.memory.clear();
    }

    /// Gives a source its next batch, or tells that it has ended (`None`).
    pub fn feed(&mut self, source: usize, batch: Option<Batch>) -> Result<()> {
        let Some(input) = self.environment.inputs.get_mut(source) else {
            return Err(Error::internal(format!("there is no source {source} to feed")));
        };
        match batch {
            Some(batch) => input.queue.push_back(batch),
            None => input.ended = true,
        }
        Ok(())
    }

    /// Tells that the batch that is fed next is the whole run of a recursive term, and that the term has been run on so many of its
    /// first rows too.
    pub fn end_iterations(&mut self, source: usize, expanded: usize) {
        if let Some(input) = self.environment.inputs.get_mut(source) {
            (input.expanded, input.ended) = (expanded, true);
        }
    }

    /// Tells whether the scan's filter has been applied to the batch that is fed next.
    pub fn set_filtered(&mut self, source: usize, is_filtered: bool) {
        if let Some(input) = self.environment.inputs.get_mut(source) {
            input.is_filtered = is_filtered;
        }
    }

    /// The keys that a subquery is to be run with before its source is fed, a row each.
    pub fn asked(&mut self, source: usize) -> Option<Batch> {
        self.environment.inputs.get_mut(source)?.asked.take()
    }

    /// What the driver is to do with rows that operators put aside, in this order.
    pub fn take_work(&mut self) -> Vec<Work> {
        self.environment.spill.take_work()
    }

    /// Hands back a block that was asked for.
    pub fn put_found(&mut self, block: BlockId, bytes: Vec<u8>) {
        self.environment.spill.put_found(block, bytes);
    }

    /// The driver has done what was to be done; it took so long.
    pub fn work_done(&mut self, took: Duration) {
        let environment = &mut self.environment;
        environment.spill.done(&mut environment.memory);
        for &operator in &environment.waiting {
            if let Some(measured) = environment.measured.get_mut(operator) {
                measured.busy_nanos += took.as_nanos() as u64;
            }
        }
    }

    /// Bytes that operators hold now.
    pub fn memory_bytes(&self) -> usize {
        self.environment.memory.used()
    }
}

/// Batches that were fed and not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub queue: VecDeque<Batch>,
    pub ended: bool,
    /// The driver has applied the scan's filter to the batch in the queue.
    pub is_filtered: bool,
    /// Of a subquery or an inner plan.
    pub asked: Option<Batch>,
    /// See [`Executor::end_iterations`].
    pub expanded: usize,
}
