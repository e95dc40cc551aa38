//! Deals the partitions of a keyspace over cores, so that each gets the same share with few moves.
//!
//! A hash partition weighs as much as its interval is wide, which is its share of a uniform load. Range partitions weigh the same,
//! since splits by size and by load keep them comparable.

use super::{Keyspace, Partition};
use crate::base::{
    ids::TabletId,
    limits::PARTITIONS_PER_KEYSPACE_MAX,
    position::{hash_from_number, hash_to_number},
};
use std::collections::{BTreeMap, BTreeSet};

/// A keyspace is spread well enough if every share is within these percentages of the mean.
const FAIR_PERCENT: std::ops::RangeInclusive<u128> = 50..=126;
/// No partition moves for a difference below this fraction of the mean.
const EVEN_FRACTION: u128 = 64;

/// How far dealing goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effort {
    /// Partitions move even if the keyspace is spread well enough.
    pub is_exact: bool,
    /// Hash partitions are halved if it cannot be spread well enough otherwise.
    pub may_split: bool,
}

/// Deals keyspaces over groups of tablets, usually those of one core each.
pub struct Dealer {
    groups: Vec<Vec<TabletId>>,
    group_of: BTreeMap<TabletId, usize>,
    /// By group: the partitions of the keyspaces that have too few for all groups.
    small: Vec<usize>,
}

/// A group's part of one keyspace.
#[derive(Clone, Default)]
struct Share {
    weight: u128,
    /// Weights and indexes.
    partitions: BTreeSet<(u128, usize)>,
}

impl Dealer {
    /// A dealer that knows where these keyspaces lie, among them all that it will deal. No group is empty.
    pub fn new<'a>(groups: Vec<Vec<TabletId>>, keyspaces: impl Iterator<Item = &'a Keyspace>) -> Dealer {
        let numbered = groups.iter().enumerate().flat_map(|(at, group)| group.iter().map(move |tablet| (*tablet, at)));
        let mut dealer = Dealer { group_of: numbered.collect(), small: vec![0; groups.len()], groups };
        keyspaces.for_each(|keyspace| dealer.count(keyspace, 1));
        dealer
    }

    /// The tablets for the partitions of a new keyspace, in turn. They begin with the groups that small keyspaces use least.
    pub fn turns(&self) -> Vec<TabletId> {
        let mut order = Vec::from_iter(0..self.groups.len());
        order.sort_by_key(|at| self.small[*at]);
        let rounds = self.groups.iter().map(Vec::len).max().unwrap_or(0);
        let turns = (0..rounds).flat_map(|round| order.iter().map(move |at| (round, *at)));
        turns.map(|(round, at)| self.groups[at][round % self.groups[at].len()]).collect()
    }

    /// The keyspace with the moves that spread it. Partitions in other tablets stay.
    pub fn deal(&mut self, keyspace: &Keyspace, effort: Effort) -> Keyspace {
        self.count(keyspace, -1);
        let mut shares = vec![Share::default(); self.groups.len()];
        for (pid, partition) in keyspace.partitions().iter().enumerate().filter(|(_, it)| !it.is_merging) {
            let Some(at) = self.group_of.get(&partition.destination()) else { continue };
            let end = keyspace.end_of(pid).filter(|_| !keyspace.partitioner().is_ordered());
            let weight = end.map_or(1, |end| hash_to_number(end) - hash_to_number(&partition.start));
            shares[*at].weight += weight;
            shares[*at].partitions.insert((weight, pid));
        }
        let dealt = keyspace.edited(|partitions| {
            if effort.is_exact || !is_fair(&shares) {
                self.even_out(partitions, &mut shares, effort.may_split);
            }
            if partitions.len() < self.groups.len() {
                self.avoid_others(partitions, &mut shares);
            }
            partitions.sort_by(|one, other| one.start.cmp(&other.start));
        });
        self.count(&dealt, 1);
        dealt
    }

    fn count(&mut self, keyspace: &Keyspace, step: isize) {
        if keyspace.partitions().len() < self.groups.len() {
            for at in keyspace.partitions().iter().filter_map(|it| self.group_of.get(&it.destination())) {
                self.small[*at] = self.small[*at].saturating_add_signed(step);
            }
        }
    }

    /// Each move lowers the sum of the squares of the shares, so the moves end.
    fn even_out(&self, partitions: &mut Vec<Partition>, shares: &mut [Share], may_split: bool) {
        let mean = shares.iter().map(|share| share.weight).sum::<u128>() / shares.len().max(1) as u128;
        // Groups that have nothing small enough to give.
        let mut exhausted = BTreeSet::<usize>::new();
        loop {
            let key = |at: &usize| (shares[*at].weight, self.small[*at]);
            let heaviest = (0..shares.len()).filter(|at| !exhausted.contains(at)).max_by_key(key);
            let Some((from, to)) = heaviest.zip((0..shares.len()).min_by_key(key)) else { return };
            let gap = shares[from].weight - shares[to].weight;
            if gap <= mean / EVEN_FRACTION {
                return;
            }
            let own = &shares[from].partitions;
            let fitting =
                own.range(..=(gap * 2 / 3, usize::MAX)).next_back().copied().filter(|(weight, _)| *weight > 0);
            let must_split = may_split && partitions.len() < PARTITIONS_PER_KEYSPACE_MAX && !is_fair(shares);
            match (fitting, own.first().copied()) {
                (Some(entry), _) => self.give(partitions, shares, entry, [from, to]),
                (None, Some((weight @ 2.., pid))) if must_split => {
                    let (lower, half) = (partitions[pid].clone(), weight / 2);
                    let middle = hash_from_number(hash_to_number(&lower.start) + half);
                    shares[from].partitions.pop_first();
                    shares[from].partitions.extend([(half, pid), (weight - half, partitions.len())]);
                    partitions.push(Partition { target: lower.target, ..Partition::new(middle, lower.tablet) });
                }
                _ => exhausted.extend([from]),
            }
        }
    }

    /// Moves the partitions of a small keyspace to groups that other small keyspaces use less.
    fn avoid_others(&self, partitions: &mut [Partition], shares: &mut [Share]) {
        for from in 0..shares.len() {
            let Some(entry) = shares[from].partitions.first().copied() else { continue };
            let unused = (0..shares.len()).filter(|at| shares[*at].partitions.is_empty());
            if let Some(to) = unused.min_by_key(|at| self.small[*at]).filter(|to| self.small[*to] < self.small[from]) {
                self.give(partitions, shares, entry, [from, to]);
            }
        }
    }

    fn give(&self, partitions: &mut [Partition], shares: &mut [Share], entry: (u128, usize), [from, to]: [usize; 2]) {
        let (tablets, partition) = (&self.groups[to], &mut partitions[entry.1]);
        let in_turn = tablets[shares[to].partitions.len() % tablets.len()];
        partition.move_to(if tablets.contains(&partition.tablet) { partition.tablet } else { in_turn });
        shares[from].partitions.remove(&entry);
        shares[from].weight -= entry.0;
        shares[to].partitions.insert(entry);
        shares[to].weight += entry.0;
    }
}

fn is_fair(shares: &[Share]) -> bool {
    let total: u128 = shares.iter().map(|share| share.weight).sum();
    total == 0 || shares.iter().all(|share| FAIR_PERCENT.contains(&(share.weight * 100 * shares.len() as u128 / total)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::KeyspaceId;

    const GROWING: Effort = Effort { is_exact: false, may_split: true };
    const WHOLE: Effort = Effort { is_exact: false, may_split: false };

    fn dealer(tablets: u32, keyspaces: &[Keyspace]) -> Dealer {
        Dealer::new((0..tablets).map(|tablet| vec![TabletId(tablet)]).collect(), keyspaces.iter())
    }

    fn in_one_tablet(partitions: usize) -> Keyspace {
        Keyspace::hashed(KeyspaceId(9), "k", 1, partitions, &[TabletId(0)])
    }

    fn share(keyspace: &Keyspace, selects: impl Fn(&Partition) -> bool) -> f64 {
        let positions = keyspace.positions(|_, partition| selects(partition));
        let widths = positions.iter().map(|(start, end)| hash_to_number(end.unwrap()) - hash_to_number(start));
        widths.sum::<u128>() as f64 / 2f64.powi(64)
    }

    #[test]
    fn each_further_tablet_gets_a_fair_share_and_dealing_again_changes_nothing() {
        for partitions in [4, 7, 12, 128] {
            let mut keyspace = in_one_tablet(partitions);
            for tablets in 2..40 {
                let dealt = dealer(tablets, &[]).deal(&keyspace, GROWING);
                for tablet in (0..tablets).map(TabletId) {
                    let own = share(&dealt, |it| it.destination() == tablet) * f64::from(tablets);
                    assert!((0.49..1.27).contains(&own), "{own} with {partitions} partitions on {tablets}");
                }
                assert!(dealt.partitions().len() <= partitions + 6 * tablets as usize, "{partitions} on {tablets}");
                assert_eq!(dealer(tablets, &[]).deal(&dealt, GROWING), dealt);
                keyspace =
                    dealt.edited(|all| all.iter_mut().for_each(|it| it.tablet = it.target.take().unwrap_or(it.tablet)));
            }
        }
    }

    #[test]
    fn partitions_are_split_and_moved_only_as_needed() {
        assert_eq!(dealer(5, &[]).deal(&in_one_tablet(8), GROWING).partitions().len(), 8);
        assert_eq!(dealer(5, &[]).deal(&in_one_tablet(2), WHOLE).partitions().len(), 2);
        let on_four = Keyspace::hashed(KeyspaceId(9), "k", 1, 100, &[0, 1, 2, 3].map(TabletId));
        let moved = share(&dealer(5, &[]).deal(&on_four, GROWING), |it| it.target.is_some());
        assert!((0.19..0.21).contains(&moved), "{moved}");
    }

    #[test]
    fn keyspaces_of_one_partition_go_to_different_tablets() {
        let keyspaces = vec![in_one_tablet(1); 9];
        let mut dealer = dealer(5, &keyspaces);
        let dealt = Vec::from_iter(keyspaces.iter().map(|keyspace| dealer.deal(keyspace, WHOLE)));
        assert_eq!(dealer.small, [2, 2, 2, 2, 1]);
        assert!(dealt.iter().all(|keyspace| dealer.deal(keyspace, WHOLE) == *keyspace));
        assert_eq!(dealer.turns()[0], TabletId(4));
    }
}
