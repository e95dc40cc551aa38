//! Sets of operations, as runs of sequence numbers per origin.
//!
//! Operations arrive in any order: over two paths of a topology, from a hint, or by a pull while newer ones are pushed. A single
//! counter per origin would make operation 5 hide a late operation 4 for good, so the gaps are kept.

use super::proto::{OperationId, Run};
use crate::base::{ids::NodeId, session::SEQUENCE_BITS};
use std::collections::BTreeMap;

/// A replica of a tablet: its node and its incarnation.
pub type ReplicaName = (NodeId, u32);

impl OperationId {
    /// The replica that has originated it.
    pub fn origin(self) -> ReplicaName {
        (NodeId(self.node), (self.sequence >> SEQUENCE_BITS) as u32)
    }
}

/// The first sequence number of the incarnation that `sequence` belongs to.
fn first_of(sequence: u64) -> u64 {
    (sequence >> SEQUENCE_BITS << SEQUENCE_BITS) + 1
}

/// Disjoint, non-adjacent runs: from the origin's node and the first sequence number to the last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedSet(BTreeMap<(u32, u64), u64>);

impl AppliedSet {
    /// The union of runs in any order.
    pub fn from_runs(runs: &[Run]) -> AppliedSet {
        let mut set = AppliedSet::default();
        runs.iter().for_each(|run| set.insert_run(*run));
        set
    }

    /// These operations, and all earlier ones of their incarnations.
    pub fn up_to(operations: &[OperationId]) -> AppliedSet {
        let mut set = AppliedSet::default();
        for &OperationId { node, sequence } in operations {
            set.insert_run(Run { node, first: first_of(sequence), last: sequence });
        }
        set
    }

    /// Its runs, by node and in ascending order.
    pub fn runs(&self) -> impl Iterator<Item = Run> + '_ {
        self.0.iter().map(|(&(node, first), &last)| Run { node, first, last })
    }

    /// The number of operations.
    pub fn len(&self) -> u64 {
        self.runs().fold(0, |sum, run| sum.saturating_add(run.last - run.first).saturating_add(1))
    }

    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The last run of a node that begins at or before a sequence number.
    fn run_before(&self, node: u32, sequence: u64) -> Option<Run> {
        let (&(_, first), &last) = self.0.range((node, 0)..=(node, sequence)).next_back()?;
        Some(Run { node, first, last })
    }

    /// Whether it has an operation.
    pub fn contains(&self, id: OperationId) -> bool {
        self.run_before(id.node, id.sequence).is_some_and(|run| run.last >= id.sequence)
    }

    /// Whether it has all operations of another set.
    pub fn covers(&self, other: &AppliedSet) -> bool {
        other.runs().all(|run| self.run_before(run.node, run.first).is_some_and(|own| own.last >= run.last))
    }

    /// Whether it has an operation and all earlier ones of its incarnation.
    pub fn covers_up_to(&self, OperationId { node, sequence }: OperationId) -> bool {
        let first = first_of(sequence);
        first > sequence || self.run_before(node, first).is_some_and(|run| run.last >= sequence)
    }

    /// Adds an operation.
    pub fn insert(&mut self, id: OperationId) {
        self.insert_run(Run { node: id.node, first: id.sequence, last: id.sequence });
    }

    /// Adds a run; an empty one changes nothing.
    pub fn insert_run(&mut self, Run { node, mut first, mut last }: Run) {
        if first > last {
            return;
        }
        while let Some(own) = self.run_before(node, last.saturating_add(1))
            && own.last.saturating_add(1) >= first
        {
            self.0.remove(&(node, own.first));
            (first, last) = (first.min(own.first), last.max(own.last));
        }
        self.0.insert((node, first), last);
    }

    /// Removes a run.
    pub fn remove_run(&mut self, Run { node, first, last }: Run) {
        while let Some(own) = self.run_before(node, last).filter(|own| own.last >= first && first <= last) {
            self.0.remove(&(node, own.first));
            if own.first < first {
                self.0.insert((node, own.first), first - 1);
            }
            if own.last > last {
                self.0.insert((node, last + 1), own.last);
            }
        }
    }

    /// Adds all operations of another set.
    pub fn union(&mut self, other: &AppliedSet) {
        other.runs().for_each(|run| self.insert_run(run));
    }

    /// The operations that another set lacks.
    pub fn difference(&self, other: &AppliedSet) -> AppliedSet {
        let mut rest = self.clone();
        other.runs().for_each(|run| rest.remove_run(run));
        rest
    }

    /// The operations that another set has too.
    pub fn intersection(&self, other: &AppliedSet) -> AppliedSet {
        self.difference(&self.difference(other))
    }

    /// Keeps the operations of the origins that a predicate selects.
    pub fn retain_origins(&mut self, keep: impl Fn(ReplicaName) -> bool) {
        self.0.retain(|&(node, sequence), _| keep(OperationId { node, sequence }.origin()));
    }

    /// The id of an origin's next operation.
    pub fn next_of(&self, (NodeId(node), incarnation): ReplicaName) -> OperationId {
        let base = u64::from(incarnation) << SEQUENCE_BITS;
        let last = self.run_before(node, base | ((1 << SEQUENCE_BITS) - 1)).map_or(base, |run| run.last.max(base));
        OperationId { node, sequence: last + 1 }
    }

    /// The last operation of each origin, whatever is missing before it.
    pub fn highest(&self) -> Vec<OperationId> {
        let mut highest: Vec<OperationId> = Vec::new();
        for id in self.runs().map(|run| OperationId { node: run.node, sequence: run.last }) {
            highest.pop_if(|before| before.origin() == id.origin());
            highest.push(id);
        }
        highest
    }

    /// For each node, the sequence number up to which nothing of its latest incarnation is missing.
    pub fn last_seen(&self) -> Vec<(NodeId, u64)> {
        let prefixes = self.runs().filter(|run| run.first == first_of(run.first));
        prefixes.map(|run| (NodeId(run.node), run.last)).collect::<BTreeMap<_, _>>().into_iter().collect()
    }
}
