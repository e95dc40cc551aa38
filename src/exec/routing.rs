//! Partition pruning: the tablets that the fragments of an exchange run on.
//!
//! The planner records which bounds restrict the partition key ([`Pruning`]). They are evaluated here each time the plan runs,
//! against the partition map of that moment, so a plan stays valid when partitions split or move.

use super::{
    expr::Context,
    plan::{Gather, Node, Pruning, Scan, Targets, table_of},
    point::encode_key,
    spans::{key_columns, spans},
};
use crate::{
    base::{
        fiber::{self, Fiber},
        ids::TabletId,
        position::Intervals,
    },
    catalog::Keyspace,
    error::{Error, Result},
};
use std::{
    collections::{BTreeSet, VecDeque},
    ops::{Bound, Range},
    sync::Arc,
};

/// The most partitions that are looked at one by one, so that routing costs the same however many a table has.
const LISTED_PARTITIONS_MAX: usize = 32;
/// The most fiber slices spent on evaluating bounds. Routing does not yield, and costlier bounds are left to the fragments.
const PRUNING_SLICES_MAX: usize = 4;

/// Where one fragment runs.
#[derive(Clone, Debug)]
pub struct Target {
    pub tablet: TabletId,
    /// The positions that it reads: all that the tablet owns, except in a scan of keys that are partitioned by range.
    pub positions: Intervals,
}

/// The targets of an exchange whose fragments may run in any order, by ascending tablet.
pub fn targets(gather: &Gather, keyspace: &Keyspace, context: &Context) -> Result<Vec<Target>> {
    let selected = match &gather.targets {
        Targets::All => Selection::all(keyspace),
        Targets::Workers => return Err(Error::internal("a fragment without a table has no tablets")),
        Targets::Matching(pruning) | Targets::InOrder { pruning, .. } => Selection::of(pruning, keyspace, context),
        Targets::PartitionOf(key) => {
            let table = table_of(&gather.input).ok_or_else(|| Error::internal("a fragment without a table"))?;
            let key = encode_key(table, key, context)?;
            let pid = key.map(|key| keyspace.pid_at(&keyspace.partitioner().position(table.partition_key(&key))));
            Selection(pid.map(|pid| pid..pid + 1).into_iter().collect())
        }
    };
    let may_narrow = keyspace.partitioner().is_ordered()
        && selected.len() <= LISTED_PARTITIONS_MAX
        && only_scan(&gather.input).is_some_and(|scan| keyspace.partitioner().orders_keys(&scan.table, scan.index));
    let target = |tablet| {
        let own = selected.pids().filter(|&pid| keyspace.partitions()[pid].tablet == tablet);
        Target { tablet, positions: if may_narrow { positions_of(keyspace, own) } else { keyspace.owned_by(tablet) } }
    };
    Ok(selected.tablets(keyspace).into_iter().map(target).collect())
}

/// The targets of an ordered scan of a range table or of an index with its own keyspace, in the order in which they are read. Each is made when it is asked for.
pub struct OrderedTargets {
    keyspace: Arc<Keyspace>,
    remaining: Selection,
    reverse: bool,
}

impl OrderedTargets {
    /// Evaluates the bounds.
    pub fn new(pruning: &Pruning, reverse: bool, keyspace: Arc<Keyspace>, context: &Context) -> OrderedTargets {
        OrderedTargets { remaining: Selection::of(pruning, &keyspace, context), keyspace, reverse }
    }

    /// The tablets of the remaining targets, and perhaps others.
    pub fn tablets(&self) -> BTreeSet<TabletId> {
        match self.remaining.len() {
            ..=LISTED_PARTITIONS_MAX => self.remaining.tablets(&self.keyspace),
            _ => self.keyspace.tablets().map(|(tablet, _)| tablet).collect(),
        }
    }
}

impl Iterator for OrderedTargets {
    type Item = Target;

    /// Neighbouring partitions of one tablet share a fragment.
    fn next(&mut self) -> Option<Target> {
        let runs = &mut self.remaining.0;
        let run = if self.reverse { runs.back_mut() } else { runs.front_mut() }?;
        let partitions = self.keyspace.partitions();
        let nth = |count: usize| if self.reverse { run.end - 1 - count } else { run.start + count };
        let tablet = partitions[nth(0)].tablet;
        let same =
            (0..run.len().min(LISTED_PARTITIONS_MAX)).take_while(|&count| partitions[nth(count)].tablet == tablet);
        let count = same.count();
        let first = nth(0).min(nth(count - 1));
        *run = if self.reverse { run.start..first } else { first + count..run.end };
        if Range::is_empty(run) {
            let _ = if self.reverse { runs.pop_back() } else { runs.pop_front() };
        }
        let positions = Intervals::between(&partitions[first].start, self.keyspace.end_of(first + count - 1));
        Some(Target { tablet, positions })
    }
}

/// Partitions of a keyspace, as runs of their numbers that are ascending, disjoint and not empty.
struct Selection(VecDeque<Range<usize>>);

impl Selection {
    fn all(keyspace: &Keyspace) -> Selection {
        Selection(std::iter::once(0..keyspace.partitions().len()).collect())
    }

    /// The partitions that bounds allow. If evaluating them fails or takes long, that is all: a fragment evaluates them again,
    /// and fails only if its rows are needed.
    fn of(pruning: &Pruning, keyspace: &Keyspace, context: &Context) -> Selection {
        let evaluate = || {
            let mut fiber = Fiber::new(|| Selection::evaluate(pruning, keyspace, context)).ok()?;
            (0..PRUNING_SLICES_MAX).find_map(|_| fiber.resume())?.ok()
        };
        let selected = if pruning.bounds.is_empty() { None } else { evaluate() };
        selected.unwrap_or_else(|| Selection::all(keyspace))
    }

    fn evaluate(pruning: &Pruning, keyspace: &Keyspace, context: &Context) -> Result<Selection> {
        let columns = key_columns(&pruning.table, pruning.index)?;
        let partitioner = keyspace.partitioner();
        let mut runs = Vec::new();
        for span in spans(&pruning.bounds, &columns, context)?.unwrap_or_default() {
            fiber::charge(50);
            runs.push(if partitioner.orders_keys(&pruning.table, pruning.index) {
                partitions_of_keys(keyspace, span.range(&[]))
            } else {
                let pid = keyspace.pid_at(&partitioner.position(&span.equal));
                pid..pid + 1
            });
        }
        runs.retain(|run| !run.is_empty());
        runs.sort_unstable_by_key(|run| run.start);
        runs.dedup_by(|next, run| {
            let touches = next.start <= run.end;
            if touches {
                run.end = run.end.max(next.end);
            }
            touches
        });
        Ok(Selection(runs.into()))
    }

    fn len(&self) -> usize {
        self.0.iter().map(Range::len).sum()
    }

    fn pids(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.iter().cloned().flatten()
    }

    fn tablets(&self, keyspace: &Keyspace) -> BTreeSet<TabletId> {
        let all = keyspace.tablets();
        if self.len() == keyspace.partitions().len() {
            return all.map(|(tablet, _)| tablet).collect();
        }
        let mut tablets = BTreeSet::new();
        for pid in self.pids() {
            if tablets.insert(keyspace.partitions()[pid].tablet) && tablets.len() == all.len() {
                break;
            }
        }
        tablets
    }
}

/// The range partitions that overlap a range of keys.
fn partitions_of_keys(keyspace: &Keyspace, (low, high): super::spans::Range) -> Range<usize> {
    let start = match low {
        Bound::Included(key) | Bound::Excluded(key) => key,
        Bound::Unbounded => Vec::new(),
    };
    match &high {
        Bound::Included(key) => keyspace.pid_at(&start)..keyspace.pid_at(key) + 1,
        Bound::Excluded(key) => keyspace.pids_between(&start, Some(key.as_slice())),
        Bound::Unbounded => keyspace.pids_between(&start, None),
    }
}

fn positions_of(keyspace: &Keyspace, pids: impl Iterator<Item = usize>) -> Intervals {
    Intervals::from_sorted(pids.map(|pid| (keyspace.partitions()[pid].start.as_slice(), keyspace.end_of(pid))))
}

/// The scan of a fragment that has one. The scans of a join share the fragment's positions.
fn only_scan(mut node: &Node) -> Option<&Scan> {
    loop {
        match (node, &node.inputs()[..]) {
            (Node::Scan(scan), _) => return Some(scan),
            (_, [input]) => node = input,
            _ => return None,
        }
    }
}
