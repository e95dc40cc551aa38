//! Partition pruning: the tablets that the fragments of an exchange run on.
//!
//! The planner records which bounds restrict the partition key ([`Pruning`]). They are evaluated here each time the plan runs,
//! against the partition map of that moment, so a plan stays valid when partitions split or move.

use super::{
    expr::Context,
    plan::{Gather, Node, Pruning, Targets, table_of},
    point::encode_key,
    spans::{key_columns, spans},
};
use crate::{
    base::{
        fiber::{self, Fiber},
        ids::{IndexId, TabletId},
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
    /// The positions that it reads: all that the tablet owns, except in a primary-key scan of a range table.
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
        && is_primary_key_scan(&gather.input);
    let target = |tablet| {
        let own = selected.pids().filter(|&pid| keyspace.partitions()[pid].tablet == tablet);
        Target { tablet, positions: if may_narrow { positions_of(keyspace, own) } else { keyspace.owned_by(tablet) } }
    };
    Ok(selected.tablets(keyspace).into_iter().map(target).collect())
}

/// The targets of an ordered scan of a range table, in the order in which they are read. Each is made when it is asked for.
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
            runs.push(if partitioner.is_ordered() && pruning.index == IndexId::PRIMARY {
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

/// The partitions of a range table that overlap a range of primary keys. A partition's bound consists of whole columns of the
/// partition key, so a key compares with it as its position does.
fn partitions_of_keys(keyspace: &Keyspace, (low, high): super::spans::Range) -> Range<usize> {
    let first = match &low {
        Bound::Included(key) | Bound::Excluded(key) => keyspace.pid_at(key),
        Bound::Unbounded => 0,
    };
    let end = match &high {
        Bound::Included(key) => keyspace.pid_at(key) + 1,
        Bound::Excluded(key) => keyspace.partitions().partition_point(|partition| partition.start < *key),
        Bound::Unbounded => keyspace.partitions().len(),
    };
    first..end
}

fn positions_of(keyspace: &Keyspace, pids: impl Iterator<Item = usize>) -> Intervals {
    Intervals::from_sorted(pids.map(|pid| (keyspace.partitions()[pid].start.as_slice(), keyspace.end_of(pid))))
}

/// Whether a fragment reads one table, by its primary key. The scans of a join share the fragment's positions.
fn is_primary_key_scan(mut node: &Node) -> bool {
    loop {
        match (node, &node.inputs()[..]) {
            (Node::Scan(scan), _) => return scan.index == IndexId::PRIMARY,
            (_, [input]) => node = input,
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::value::Value,
        sql::{bounds::bound_text, plan::Body, tests::World},
    };

    /// Partitions (-∞,10), [10,20), [20,30), [30,40), [40,∞) in the tablets 0, 1, 2, 0, 1.
    fn world() -> World {
        let mut world = World::new();
        world.run(
            "CREATE TABLE r (a int, b int, c int, PRIMARY KEY (a, b)) PARTITION BY RANGE (a) WITH (bounds = '{10,20,30,40}')",
        );
        world.run(
            "CREATE TABLE h (a int, b int, c int, PRIMARY KEY (a, b)) PARTITION BY HASH (a) WITH (partitions = 6)",
        );
        world
    }

    /// The targets of a query's first exchange.
    fn route(world: &World, query: &str, parameters: &[Value]) -> Vec<Target> {
        let statement = world.prepare(query).unwrap().remove(0);
        let Body::Query(top) = &statement.body else { panic!("{query} is no query") };
        let mut node = top;
        let gather = loop {
            match node {
                Node::Gather(gather) => break gather,
                other => node = other.inputs()[0],
            }
        };
        let keyspace = world.catalog.keyspace(table_of(&gather.input).unwrap().keyspace).unwrap();
        let context = Context { parameters: parameters.to_vec(), ..Context::default() };
        match &gather.targets {
            Targets::InOrder { pruning, reverse } => {
                OrderedTargets::new(pruning, *reverse, keyspace.clone(), &context).collect()
            }
            _ => targets(gather, keyspace, &context).unwrap(),
        }
    }

    /// Each target as `tablet:start..end`.
    fn shown(query: &str, parameters: &[Value]) -> String {
        let world = world();
        let table = world.catalog.tables().find(|table| table.name == "r").unwrap();
        let text = |bound: Option<&[u8]>| bound_text(table, bound.unwrap_or_default());
        let each = route(&world, query, parameters).into_iter().map(|Target { tablet, positions }| {
            let intervals = positions.iter().map(|(start, end)| format!("{}..{}", text(Some(start)), text(end)));
            format!("{}:{}", tablet.0, intervals.collect::<Vec<_>>().join(","))
        });
        each.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn bounds_on_a_range_key_select_the_partitions_that_overlap_them() {
        for (condition, expected) in [
            ("a = 10", "1:10..20"),
            ("a = 9 AND b > 3", "0:..10"),
            ("a >= 10 AND a < 20", "1:10..20"),
            ("a > 9 AND a <= 20", "1:10..20 2:20..30"),
            ("a > 39", "1:40.."),
            ("a IN (1, 35, 2)", "0:..10,30..40"),
            ("a > 25 AND a < 15", ""),
            ("a = $1", ""),
            ("c = 1", "0:..10,30..40 1:10..20,40.. 2:20..30"),
        ] {
            assert_eq!(shown(&format!("SELECT c FROM r WHERE {condition}"), &[Value::Null]), expected, "{condition}");
        }
    }

    #[test]
    fn an_ordered_scan_visits_partitions_in_key_order() {
        let at = [Value::Int4(25)];
        assert_eq!(shown("SELECT c FROM r WHERE a >= $1 ORDER BY a LIMIT 5", &at), "2:20..30 0:30..40 1:40..");
        assert_eq!(shown("SELECT c FROM r WHERE a <= $1 ORDER BY a DESC, b DESC", &at), "2:20..30 1:10..20 0:..10");
        assert_eq!(shown("SELECT c FROM r WHERE a IN (45, 5) ORDER BY a DESC LIMIT 5", &[]), "1:40.. 0:..10");
    }

    #[test]
    fn bounds_that_cannot_be_evaluated_prune_nothing() {
        assert_eq!(route(&world(), "SELECT c FROM r WHERE a = 10 / $1", &[Value::Int4(0)]).len(), 3);
        assert_eq!(route(&world(), "SELECT c FROM r WHERE a = 10 / $1", &[Value::Int4(1)]).len(), 1);
    }

    #[test]
    fn a_hashed_partition_key_selects_the_tablet_of_its_rows() {
        let world = world();
        let table = world.catalog.tables().find(|table| table.name == "h").unwrap();
        let keyspace = world.catalog.keyspace(table.keyspace).unwrap();
        let layout = crate::sql::modify::Layout::new(table, keyspace);
        for a in (0..40).map(Value::Int4) {
            let key = layout.row_key(&[a.clone(), Value::Int4(7), Value::Null], 0).unwrap();
            let [target] = &route(&world, "SELECT c FROM h WHERE a = $1", &[a])[..] else { panic!("not one target") };
            assert_eq!(Some(target.tablet), keyspace.tablet_of_key(table, &key));
            assert_eq!(target.positions, keyspace.owned_by(target.tablet));
        }
        assert_eq!(route(&world, "SELECT c FROM h WHERE a > 5", &[]).len(), 3);
    }
}
