//! The planner in clusters with zones of many sizes: it comes to rest, and with the best spread that the nodes allow.

use super::{Change, Member, Mode, Newcomer, Place, Pool, Seat, Settings, Topology, tablet_count, zones};
use crate::base::{
    ids::{NodeId, ShardId, TabletId},
    zone::Zone,
};
use std::collections::BTreeSet;

/// A node for each letter, which names its zone.
const LAYOUTS: [&str; 9] = ["abc", "aabc", "aaabc", "aabbc", "aabbcc", "aaaabbc", "aabcd", "aaab", "aabb"];

fn zone(letter: char) -> Option<Zone> {
    Zone::parse(&letter.to_string())
}

fn member(number: usize, letter: char) -> Member {
    Member { zone: zone(letter), ..Member::new(&format!("n{}", number + 1), ([10, 0, 0, 1], 5000).into(), 1) }
}

fn apply(topology: &mut Topology, change: Change) {
    if let Some(changed) = topology.changed(&change, 0).unwrap_or_else(|error| panic!("{change:?}: {error}")) {
        *topology = changed;
    }
}

/// A new cluster with a pool of each kind.
fn founded(layout: &str) -> Topology {
    founded_with(layout, Some(2))
}

/// `copies` is the replication factor of the pool that has a leader zone.
fn founded_with(layout: &str, copies: Option<u8>) -> Topology {
    let members = layout.chars().enumerate().map(|(number, letter)| member(number, letter)).collect();
    let mut topology =
        tablet_count::first_topology(members, 3, Settings { tablets_per_core: 2, ..Settings::default() });
    zones::place_founders(&mut topology);
    for pool in [
        Pool { is_ring: true, ..Pool::default() },
        Pool { mode: Mode::Multi, ..Pool::default() },
        Pool { mode: Mode::Leader, ..Pool::default() },
        Pool { leader_zone: zone('b'), copies, ..Pool::default() },
    ] {
        apply(&mut topology, Change::ClaimPool(pool));
    }
    topology
}

/// Carries out what the planner asks for, until it asks for nothing.
fn settle(topology: &mut Topology, gone: &BTreeSet<NodeId>) {
    for _ in 0..500 {
        for (tablet, state) in topology.tablets.clone() {
            if state.is_moving() {
                apply(topology, Change::Settle { tablet, voters: state.wanted.iter().map(Place::id).collect() });
            }
            if let Some(other) = state.filled_from.or(state.emptied_into) {
                apply(topology, Change::Reshaped { tablet, other });
            }
        }
        let Some(change) = super::plan(topology, gone, gone) else { return };
        apply(topology, change);
    }
    panic!("the planner does not come to rest: {topology:?}");
}

fn assert_spread(topology: &Topology, what: &str) {
    let known = zones::staying(topology);
    for (id, tablet) in &topology.tablets {
        let used: Vec<Zone> = tablet.wanted.iter().filter_map(|at| zones::zone_of(topology, at.seat.node)).collect();
        assert_eq!(BTreeSet::from_iter(&used).len(), known.len().min(used.len()), "{what}: {id} is in {used:?}");
        if *id == TabletId::FIRST_REPLICATED && known.len() >= 3 {
            let is_minority = |zone: &Zone| 2 * used.iter().filter(|it| *it == zone).count() < used.len();
            assert!(known.iter().all(is_minority), "{what}: the system tablet is in {used:?}");
        }
        assert!(tablet.pool.leader_zone.is_none_or(|zone| used[0] == zone), "{what}: {id} is led in {}", used[0]);
    }
}

#[test]
fn replicas_are_spread_from_the_start_and_again_after_an_outage() {
    for layout in LAYOUTS {
        let mut topology = founded(layout);
        assert_spread(&topology, layout);
        for lost in ['b', 'c'] {
            let gone = (1..).zip(layout.chars()).filter(|(_, it)| *it == lost).map(|(node, _)| NodeId(node));
            settle(&mut topology, &gone.collect());
            settle(&mut topology, &BTreeSet::new());
            assert_spread(&topology, &format!("{layout} after the loss of {lost}"));
        }
    }
}

#[test]
fn a_cluster_gets_zones_and_changes_them_node_by_node() {
    for layout in LAYOUTS {
        let mut topology = founded(&"?".repeat(layout.len()));
        for layout in [layout.to_owned(), layout.chars().rev().collect()] {
            for (node, letter) in (1..).zip(layout.chars()) {
                apply(&mut topology, Change::SetZone { node: NodeId(node), zone: zone(letter) });
                settle(&mut topology, &BTreeSet::new());
            }
            assert_spread(&topology, &layout);
        }
    }
}

#[test]
fn nodes_that_join_share_the_work_of_their_zone_and_those_that_leave_keep_the_spread() {
    // A Raft tablet with two replicas would have no majority once a node is lost.
    let mut topology = founded_with("abc", None);
    for (number, letter) in (3..).zip("aabc".chars()) {
        apply(&mut topology, Change::Invite { token: "t".into(), until: 1 });
        apply(&mut topology, Change::Join(Box::new(Newcomer { token: "t".into(), member: member(number, letter) })));
        settle(&mut topology, &BTreeSet::new());
        assert_spread(&topology, &format!("{} nodes", number + 1));
        let load = topology.load();
        let in_zone = || load.iter().filter(|(seat, _)| zones::zone_of(&topology, seat.node) == zone(letter));
        assert!(in_zone().all(|(_, few)| in_zone().all(|(_, many)| *many <= 2 * few)), "{load:?}");
    }
    let leave = |name: &str| Change::Leave { name: name.into() };
    for change in [leave("n1"), Change::Replace { name: "n2".into(), until: 1 }, leave("n3"), leave("n4")] {
        apply(&mut topology, change.clone());
        settle(&mut topology, &BTreeSet::new());
        assert_spread(&topology, &format!("{change:?}"));
    }
    assert_eq!(topology.members.len(), 3, "{topology:?}");
}

#[test]
fn hints_go_to_the_zones_without_a_copy() {
    let mut seats = [2, 4, 5, 7].map(|node| Seat { node: NodeId(node), core: ShardId(0) });
    zones::order_substitutes(&founded("aabbbcc"), vec![NodeId(1)], &mut seats, 3);
    assert_eq!(seats.map(|seat| seat.node.0), [4, 7, 2, 5]);
}
