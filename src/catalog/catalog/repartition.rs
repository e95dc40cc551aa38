//! Decides how partition maps change. Each function gives the changed keyspaces; the jobs commit them and move the rows.

use super::{Catalog, Keyspace, Partition, SQL_KEYSPACE, SYSTEM_KEYSPACE};
use crate::base::{
    ids::{KeyspaceId, TabletId},
    limits::PARTITIONS_PER_KEYSPACE_MAX,
    position::{Intervals, hash_to_number},
};
use std::collections::{BTreeMap, BTreeSet};

impl Keyspace {
    /// The positions that are to move from one tablet to another.
    pub fn moving(&self, source: TabletId, target: TabletId) -> Intervals {
        self.positions(|_, partition| partition.tablet == source && partition.target == Some(target))
    }

    /// The keyspace after these positions have moved; `None` if they are not to move that way any more.
    pub fn after_move(&self, positions: &Intervals, source: TabletId, target: TabletId) -> Option<Keyspace> {
        let moved = self.edited(|partitions| {
            let arrived = partitions.iter_mut().filter(|partition| positions.contains(&partition.start));
            arrived.for_each(|partition| (partition.tablet, partition.target) = (target, None));
        });
        let is_exact = moved.owned_by(target) == self.owned_by(target).union(positions);
        (is_exact && self.moving(source, target).covers(positions)).then_some(moved)
    }

    /// The keyspace with one more bound, whose upper part is to move to `target`.
    pub fn split_at(&self, bound: Vec<u8>, target: TabletId) -> Keyspace {
        let pid = self.pid_at(&bound);
        self.edited(|partitions| {
            let mut upper = Partition::new(bound, partitions[pid].tablet);
            upper.move_to(target);
            partitions.insert(pid + 1, upper);
        })
    }

    /// The keyspace with the splits and merges that give it the bounds of another. It keeps its own automatic bounds.
    pub fn with_bounds_of(&self, other: &Keyspace, candidates: &[TabletId]) -> Keyspace {
        let mut split = self.clone();
        for wanted in other.partitions().iter().filter(|partition| !partition.is_merging) {
            let pid = split.pid_at(&wanted.start);
            if split.partitions()[pid].start != wanted.start && split.partitions().len() < PARTITIONS_PER_KEYSPACE_MAX {
                split = split.split_at(wanted.start.clone(), split.split_target(pid, candidates));
            }
        }
        split.edited(|partitions| {
            for own in partitions {
                let theirs = &other.partitions()[other.pid_at(&own.start)];
                if theirs.start == own.start {
                    *own = Partition { tablet: own.tablet, target: own.target, ..theirs.clone() };
                } else {
                    own.is_merging |= !own.is_automatic && !own.is_split_by_load;
                }
            }
        })
    }

    /// The tablet for the upper half of a partition: of the candidates other than its own, that with the fewest partitions.
    pub fn split_target(&self, pid: usize, candidates: &[TabletId]) -> TabletId {
        let (own, counts) = (self.partitions()[pid].destination(), self.counts(candidates));
        let others = counts.into_iter().filter(|(tablet, _)| *tablet != own);
        others.min_by_key(|(tablet, count)| (*count, *tablet < own)).map_or(own, |(tablet, _)| tablet)
    }

    /// The keyspace with its partitions spread evenly over these tablets, by as few moves as possible. `selects` picks the
    /// partitions that take part.
    pub fn evened_out(&self, tablets: &[TabletId], selects: impl Fn(&Partition) -> bool) -> Keyspace {
        let mut counts = self.counts(tablets);
        self.edited(|partitions| {
            // Those in other tablets first, since they must move in any case.
            let mut movable: Vec<&mut Partition> =
                partitions.iter_mut().filter(|it| !it.is_merging && selects(it)).collect();
            movable.sort_by_key(|partition| counts.contains_key(&partition.destination()));
            for partition in movable {
                let Some((&lightest, &fewest)) = counts.iter().min_by_key(|(_, count)| **count) else { return };
                let share = counts.values().sum::<usize>() / counts.len();
                if counts.get(&partition.destination()).is_none_or(|own| *own > fewest + 1 && *own > share) {
                    counts.entry(partition.destination()).and_modify(|count| *count -= 1);
                    counts.insert(lightest, fewest + 1);
                    partition.move_to(lightest);
                }
            }
        })
    }

    /// The hash keyspace with its widest partitions halved until it has `count`.
    pub fn with_at_least(&self, count: usize) -> Keyspace {
        let mut keyspace = self.clone();
        while keyspace.partitions().len() < count {
            let bounds = |pid: usize| (keyspace.partitions()[pid].start.as_slice(), keyspace.end_of(pid));
            let width = |pid: &usize| bounds(*pid).1.map(|end| hash_to_number(end) - hash_to_number(bounds(*pid).0));
            let Some(widest) = (0..keyspace.partitions().len()).max_by_key(width) else { break };
            let Some(middle) = keyspace.partitioner().midpoint(bounds(widest).0, bounds(widest).1) else { break };
            keyspace = keyspace.split_at(middle, keyspace.partitions()[widest].destination());
        }
        keyspace
    }

    /// How many partitions each of these tablets has once no move is pending.
    fn counts(&self, tablets: &[TabletId]) -> BTreeMap<TabletId, usize> {
        let mut counts: BTreeMap<TabletId, usize> = tablets.iter().map(|tablet| (*tablet, 0)).collect();
        for partition in self.partitions().iter().filter(|partition| !partition.is_merging) {
            counts.entry(partition.destination()).and_modify(|count| *count += 1);
        }
        counts
    }

    /// The partitions that a tablet has once no move is pending.
    fn pids_of(&self, tablet: TabletId) -> Vec<usize> {
        (0..self.partitions().len()).filter(|pid| self.partitions()[*pid].destination() == tablet).collect()
    }

    fn with_moves(&self, pids: &[usize], target: TabletId) -> Keyspace {
        self.edited(|partitions| pids.iter().for_each(|pid| partitions[*pid].move_to(target)))
    }
}

/// The moves that are pending, each as keyspace, source and target.
pub fn pending_moves(catalog: &Catalog) -> BTreeSet<(KeyspaceId, TabletId, TabletId)> {
    let partitions = catalog.keyspaces().flat_map(|keyspace| keyspace.partitions().iter().map(|it| (keyspace.id, it)));
    partitions.filter_map(|(keyspace, partition)| Some((keyspace, partition.tablet, partition.target?))).collect()
}

/// The keyspaces whose partitions may move: all but that of the catalog itself.
pub fn movable(catalog: &Catalog) -> impl Iterator<Item = &Keyspace> {
    catalog.keyspaces().map(|keyspace| &**keyspace).filter(|keyspace| keyspace.id != SYSTEM_KEYSPACE)
}

/// Sends all partitions of a tablet to another one. Empty once that is planned.
pub fn empty_tablet(catalog: &Catalog, source: TabletId, target: TabletId) -> Vec<Keyspace> {
    let with_pids = movable(catalog).map(|keyspace| (keyspace, keyspace.pids_of(source)));
    with_pids.filter(|(_, pids)| !pids.is_empty()).map(|(keyspace, pids)| keyspace.with_moves(&pids, target)).collect()
}

/// Sends about half of a tablet's rows to a new one. Empty once that is planned.
pub fn halve_tablet(catalog: &Catalog, source: TabletId, target: TabletId) -> Vec<Keyspace> {
    let present: Vec<&Keyspace> = movable(catalog).filter(|keyspace| !keyspace.pids_of(source).is_empty()).collect();
    let is_planned = |keyspace: &Keyspace| !keyspace.pids_of(target).is_empty();
    // A tablet that format 1 has emptied may still be named by the key-value keyspace, so the default one decides if it can.
    let is_done = match present.iter().find(|keyspace| keyspace.id == SQL_KEYSPACE) {
        Some(default) => is_planned(default),
        None => movable(catalog).any(is_planned),
    };
    let mut moves_single = false;
    let halved = present.into_iter().filter(|_| !is_done).filter_map(|keyspace| match keyspace.pids_of(source)[..] {
        [pid] if keyspace.id == SQL_KEYSPACE => {
            let middle = keyspace.partitioner().midpoint(&keyspace.partitions()[pid].start, keyspace.end_of(pid))?;
            Some(keyspace.split_at(middle, target))
        }
        [_] if keyspace.is_unsplit_auto() => None,
        // Tables with declared partitions keep their number: every second one moves as it is.
        [pid] => {
            moves_single = !moves_single;
            moves_single.then(|| keyspace.with_moves(&[pid], target))
        }
        ref pids => Some(keyspace.with_moves(&pids[pids.len().div_ceil(2)..], target)),
    });
    halved.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits changed keyspaces and carries out all moves.
    fn apply(catalog: &mut Catalog, changed: Vec<Keyspace>) {
        changed.into_iter().for_each(|keyspace| catalog.put_keyspace(keyspace));
        for (id, source, target) in pending_moves(catalog) {
            let keyspace = catalog.keyspace(id).unwrap();
            let moved = keyspace.after_move(&keyspace.moving(source, target), source, target).unwrap();
            catalog.put_keyspace(moved);
        }
    }

    #[test]
    fn a_tablet_can_be_halved_again_and_again_and_emptied() {
        let mut catalog = Catalog::bootstrap(1);
        for number in 0..40 {
            let (source, target) = (TabletId(number), TabletId(number + 1));
            let changed = halve_tablet(&catalog, source, target);
            apply(&mut catalog, changed);
            let default = catalog.keyspace(SQL_KEYSPACE).unwrap();
            assert!(!default.owned_by(source).is_empty() && !default.owned_by(target).is_empty());
            assert_eq!(halve_tablet(&catalog, source, target), [], "planning twice changes nothing");
        }
        let changed = empty_tablet(&catalog, TabletId(3), TabletId(1));
        apply(&mut catalog, changed);
        assert_eq!(catalog.tablets().len(), 40);
    }

    #[test]
    fn one_more_tablet_gets_its_share_and_nothing_else_moves() {
        let tablets: Vec<TabletId> = (0..5).map(TabletId).collect();
        let before = Keyspace::hashed(KeyspaceId(9), "k", 1, 100, &tablets[..4]);
        let after = before.evened_out(&tablets, |_| true);
        assert_eq!(after.counts(&tablets).into_values().collect::<Vec<_>>(), [20; 5]);
        assert_eq!(after.partitions().iter().filter(|partition| partition.target.is_some()).count(), 20);
        let shrunk = before.evened_out(&tablets[..2], |_| true);
        assert_eq!(shrunk.counts(&tablets).into_values().collect::<Vec<_>>(), [50, 50, 0, 0, 0]);
        assert_eq!(before.with_at_least(130).partitions().len(), 130);
    }

    #[test]
    fn a_move_that_is_no_longer_wanted_is_refused() {
        let keyspace = Keyspace::hashed(KeyspaceId(9), "k", 1, 2, &[TabletId(0)]).with_moves(&[1], TabletId(1));
        let positions = keyspace.moving(TabletId(0), TabletId(1));
        assert!(keyspace.after_move(&positions, TabletId(0), TabletId(1)).is_some());
        assert!(keyspace.with_moves(&[1], TabletId(2)).after_move(&positions, TabletId(0), TabletId(1)).is_none());
    }
}
