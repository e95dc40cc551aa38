//! What operators did, for EXPLAIN ANALYZE.
//!
//! The clock comes from whoever drives the executor; it decides nothing.

use super::{
    Step,
    operator::{Environment, Operator},
    spill::Usage,
};
use crate::{
    base::ids::{NodeId, ShardId, TabletId},
    error::Result,
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// Tells the time since some start.
pub type Clock = Rc<dyn Fn() -> Duration>;

/// What an operator did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Rows put out, of all cores together.
    pub rows: u64,
    /// Time spent in it and below; of several cores the longest.
    pub busy_nanos: u64,
    /// The part of that time before its first row. Zero if it had none.
    pub first_row_nanos: u64,
    /// Cores that ran it.
    pub runs: u32,
    /// What it needed: of several cores the most memory, and all bytes on disk.
    pub usage: Usage,
}

impl Measured {
    /// The time until its first row, or else until its end.
    pub fn startup_nanos(&self) -> u64 {
        if self.first_row_nanos == 0 { self.busy_nanos } else { self.first_row_nanos }
    }

    /// Rows that one core put out, on average.
    pub fn rows_of_a_run(&self) -> f64 {
        self.rows as f64 / f64::from(self.runs.max(1))
    }
}

/// What the fragments of a plan on one core sent to their reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// `NodeId(0)` if the node is alone.
    pub node: NodeId,
    pub shard: ShardId,
    pub fragments: u32,
    pub rows: u64,
    /// What the rows took in memory.
    pub bytes: u64,
    /// Time spent in their operators, added up.
    pub busy_nanos: u64,
}

impl Sent {
    fn add(&mut self, other: &Sent) {
        self.fragments += other.fragments;
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.busy_nanos += other.busy_nanos;
    }
}

/// What the fragments of a plan did in one tablet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TabletMeasured {
    pub tablet: TabletId,
    pub sent: Sent,
    /// In preorder.
    pub operators: Vec<Measured>,
}

/// What the operators of a plan did, in preorder, and those of what their sources read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    pub operators: Vec<Measured>,
    pub sources: Vec<Measurements>,
    /// By node, core and tablet, if the plan ran in fragments.
    pub tablets: Vec<TabletMeasured>,
}

/// What the subqueries of a statement did, by their numbers.
pub type SubplanMeasurements = BTreeMap<usize, Measurements>;

impl Measurements {
    /// What one fragment did. Its time is that of its first operator.
    pub fn of_fragment(tablet: TabletId, sent: Sent, operators: Vec<Measured>) -> Measurements {
        let sent = Sent { busy_nanos: operators.first().map_or(0, |first| first.busy_nanos), ..sent };
        let tablets = vec![TabletMeasured { tablet, sent, operators: operators.clone() }];
        Measurements { operators, sources: Vec::new(), tablets }
    }

    /// Adds what another core did for the same plan.
    pub fn add(&mut self, other: Measurements) {
        add_operators(&mut self.operators, other.operators);
        if self.sources.len() < other.sources.len() {
            self.sources.resize(other.sources.len(), Measurements::default());
        }
        self.sources.iter_mut().zip(other.sources).for_each(|(own, other)| own.add(other));
        let order = |it: &TabletMeasured| (it.sent.node, it.sent.shard, it.tablet);
        for other in other.tablets {
            match self.tablets.binary_search_by_key(&order(&other), order) {
                Err(place) => self.tablets.insert(place, other),
                Ok(place) => {
                    self.tablets[place].sent.add(&other.sent);
                    add_operators(&mut self.tablets[place].operators, other.operators);
                }
            }
        }
    }

    /// What the tablets of each core sent together, by node and core.
    pub fn sent_by_core(&self) -> Vec<Sent> {
        let mut cores: Vec<Sent> = Vec::new();
        for TabletMeasured { sent, .. } in &self.tablets {
            match cores.last_mut().filter(|last| (last.node, last.shard) == (sent.node, sent.shard)) {
                Some(last) => last.add(sent),
                None => cores.push(*sent),
            }
        }
        cores
    }
}

fn add_operators(all: &mut Vec<Measured>, more: Vec<Measured>) {
    if all.len() < more.len() {
        all.resize(more.len(), Measured::default());
    }
    for (own, other) in all.iter_mut().zip(more) {
        own.rows += other.rows;
        own.busy_nanos = own.busy_nanos.max(other.busy_nanos);
        own.first_row_nanos = own.first_row_nanos.max(other.first_row_nanos);
        own.runs += other.runs;
        own.usage.add(other.usage);
    }
}

/// An operator that is watched.
pub(crate) struct Watched {
    pub operator: Box<Operator>,
    /// Its number in preorder.
    pub number: usize,
}

impl Watched {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let clock = environment.clock.clone();
        let began = clock.as_ref().map(|clock| clock());
        let step = self.operator.next(environment);
        let took = clock.zip(began).map_or(Duration::ZERO, |(clock, began)| clock().saturating_sub(began));
        if let Some(measured) = environment.measured.get_mut(self.number) {
            measured.busy_nanos += took.as_nanos() as u64;
            measured.usage = self.operator.usage();
            match &step {
                Ok(Step::Batch(batch)) if batch.rows > 0 => {
                    if measured.rows == 0 {
                        measured.first_row_nanos = measured.busy_nanos;
                    }
                    measured.rows += batch.rows as u64;
                }
                Ok(Step::Spill) => environment.waiting.push(self.number),
                _ => {}
            }
        }
        step
    }
}
