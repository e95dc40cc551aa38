//! The consistent-hash ring: each node has tokens, and the arc from a token up to the next lies in a tablet of that node.
//!
//! A node that joins cuts its tokens into the existing arcs and takes the upper parts, about 1/(n+1) of the rows. The arcs of a
//! node that leaves are merged into the arcs before them. No other row moves.

use super::{Keyspace, Partition, Partitioner, Replication};
use crate::base::ids::{KeyspaceId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

/// The tablets of each node that can take arcs, by the node's name. No list is empty.
pub type RingTablets = BTreeMap<String, Vec<TabletId>>;

/// The arcs of some nodes in ring order, dealt round robin to each node's tablets.
fn arcs<'a>(partitioner: &Partitioner, nodes: impl Iterator<Item = (&'a String, &'a Vec<TabletId>)>) -> Vec<Partition> {
    let of_node = |(name, tablets): (&String, &'a Vec<TabletId>)| {
        let dealt = partitioner.tokens(name).into_iter().zip(tablets.iter().cycle());
        dealt.map(|(token, tablet)| Partition::new(token, *tablet))
    };
    let mut arcs: Vec<Partition> = nodes.flat_map(of_node).collect();
    arcs.sort_by(|one, other| one.start.cmp(&other.start));
    arcs
}

/// A new ring over these nodes.
pub fn create(
    id: KeyspaceId,
    name: String,
    replication: Replication,
    tokens_per_node: u16,
    nodes: &RingTablets,
) -> Keyspace {
    let partitioner = Partitioner::Ring { tokens_per_node, nodes: nodes.keys().cloned().collect() };
    let partitions = arcs(&partitioner, nodes.iter());
    Keyspace::new(id, name, replication, partitioner, partitions)
}

/// A ring after nodes have joined or left. `members` are the nodes that stay, with or without tablets so far. Partitions in a
/// tablet that `may_keep` rejects go to the node whose arc they lie in.
pub fn adjusted(
    keyspace: &Keyspace,
    members: &BTreeSet<String>,
    tablets: &RingTablets,
    may_keep: impl Fn(TabletId) -> bool,
) -> Keyspace {
    let partitioner = keyspace.partitioner();
    let Partitioner::Ring { tokens_per_node, nodes: before } = partitioner else { return keyspace.clone() };
    let mut partitions = keyspace.partitions().to_vec();
    let departed = before.iter().filter(|name| !members.contains(*name));
    let dropped: BTreeSet<Vec<u8>> = departed.flat_map(|name| partitioner.tokens(name)).collect();
    let all = arcs(partitioner, tablets.iter());
    for partition in &mut partitions {
        partition.is_merging |= dropped.contains(&partition.start);
        let arc = all.get(all.partition_point(|arc| arc.start <= partition.start).saturating_sub(1));
        if let Some(arc) = arc.filter(|_| !may_keep(partition.destination())) {
            partition.move_to(arc.tablet);
        }
    }
    let joined = || tablets.iter().filter(|(name, _)| !before.contains(name));
    for arc in arcs(partitioner, joined()) {
        let after = partitions.partition_point(|partition| partition.start <= arc.start);
        let Some(cut) = partitions[..after].last_mut() else { continue };
        if cut.start == arc.start {
            // A replacement has the name, and so the tokens, of a node whose arcs are still being merged away.
            cut.is_merging = false;
            cut.move_to(arc.tablet);
            continue;
        }
        let mut upper = Partition::new(arc.start, cut.tablet);
        upper.move_to(arc.tablet);
        partitions.insert(after, upper);
    }
    let staying = before.iter().filter(|name| members.contains(*name));
    let nodes: BTreeSet<&String> = staying.chain(joined().map(|(name, _)| name)).collect();
    let partitioner =
        Partitioner::Ring { tokens_per_node: *tokens_per_node, nodes: nodes.into_iter().cloned().collect() };
    Keyspace::new(keyspace.id, keyspace.name.clone(), keyspace.replication, partitioner, partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[u32]) -> RingTablets {
        numbers.iter().map(|number| (format!("node{number}"), vec![TabletId(*number)])).collect()
    }

    /// The ring of these nodes after all its moves.
    fn settled(keyspace: &Keyspace, numbers: &[u32]) -> Keyspace {
        let tablets = nodes(numbers);
        let planned = adjusted(keyspace, &tablets.keys().cloned().collect(), &tablets, |it| numbers.contains(&it.0));
        planned.edited(|all| all.iter_mut().for_each(|it| (it.tablet, it.target) = (it.destination(), None)))
    }

    /// The tablets of 10,000 keys.
    fn owners(keyspace: &Keyspace) -> Vec<TabletId> {
        let keys = (0..10_000u32).map(u32::to_be_bytes);
        keys.map(|key| keyspace.tablet_at(&keyspace.partitioner().position(&key))).collect()
    }

    #[test]
    fn a_replacement_takes_over_the_arcs_that_are_not_merged_away_yet() {
        let (three, rest) =
            (create(KeyspaceId(9), "ring".into(), Replication::default(), 64, &nodes(&[1, 2, 3])), nodes(&[1, 3]));
        let leaving = adjusted(&three, &rest.keys().cloned().collect(), &rest, |it| it != TabletId(2));
        assert!(leaving.partitions().iter().any(|partition| partition.is_merging));
        let replaced = settled(&leaving, &[1, 2, 3]);
        let arcs = replaced.partitions().iter().filter(|partition| partition.tablet == TabletId(2));
        assert_eq!(arcs.count(), 64);
    }

    #[test]
    fn a_joining_node_takes_its_share_and_a_leaving_one_gives_only_its_own() {
        let three = create(KeyspaceId(9), "ring".into(), Replication::default(), 64, &nodes(&[1, 2, 3]));
        assert_eq!(three.partitions().len(), 192);
        assert_eq!(settled(&three, &[1, 2, 3]), three);

        let four = settled(&three, &[1, 2, 3, 4]);
        assert_eq!(four.partitions().len(), 256);
        let moved: Vec<_> = owners(&three).into_iter().zip(owners(&four)).filter(|(old, new)| old != new).collect();
        assert!((2000..3000).contains(&moved.len()), "{} of 10,000 keys moved", moved.len());
        assert!(moved.iter().all(|(_, new)| *new == TabletId(4)));

        let without = settled(&four, &[1, 3, 4]);
        let pairs = owners(&four).into_iter().zip(owners(&without));
        assert!(pairs.into_iter().all(|(old, new)| (old == new) == (old != TabletId(2))));
        assert!((192..=193).contains(&without.partitions().len()));
    }
}
