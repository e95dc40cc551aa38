//! What the loss of a zone would do.

use distdb::{
    base::{
        ids::{NodeId, TabletId},
        modes::{
            Failover,
            Quorum::{self, All, Majority, One},
        },
        zone::Zone,
    },
    catalog::{Catalog, MultiOptions},
    cluster::{Change, Member, Mode, Pool, Topology},
    coordinator::{ZoneLoss, for_tests::Outage},
};

/// A node for each letter, which names its zone; `?` has none. Each node has a replica of every tablet.
fn cluster(layout: &str) -> Topology {
    let member = |zone: char| Member {
        zone: Zone::parse(&zone.to_string()),
        ..Member::new("n", ([10, 0, 0, 1], 5000).into(), 1)
    };
    Topology::first(layout.chars().map(member).collect(), TabletId::of_new_cluster(1), layout.len())
}

/// Whether a tablet that the first node leads is unavailable and loses writes without the first `lost` nodes.
fn verdict(layout: &str, pool: Pool, lost: u32, multi: Option<&MultiOptions>) -> (bool, bool) {
    let topology = cluster(layout).changed(&Change::ClaimPool(pool), 0).unwrap().unwrap();
    let (id, _) = topology.open_tablets(pool).into_iter().find(|(_, node)| *node == NodeId(1)).unwrap();
    let (nodes_left, lost) = (layout.len() - lost as usize, (1..=lost).map(NodeId).collect());
    let found = Outage { topology: &topology, lost, nodes_left, is_fit: &|_, _| true }.of_tablet(id, multi);
    (found.is_unavailable, found.loses_writes)
}

#[test]
fn raft_needs_a_working_majority_outside_the_zone() {
    let catalog = Catalog::bootstrap_cluster(TabletId::of_new_cluster(1));
    for (layout, down, fatal) in
        [("abc", 0, ""), ("abc", 1, "bc"), ("aab", 0, "a"), ("aabc", 0, "a"), ("aabbc", 0, ""), ("ab?", 0, "ab")]
    {
        let losses = ZoneLoss::of_each(&cluster(layout), &catalog, &|_| true, &|_, at| at.seat.node.0 != down);
        let found: String = losses.iter().filter(|(_, it)| !it.is_survived()).map(|(it, _)| it.as_str()).collect();
        assert_eq!(found, fatal, "{layout} without node {down}");
    }
}

#[test]
fn the_other_modes_are_judged_by_their_options() {
    let leader = |sync_followers, failover| Pool { mode: Mode::Leader, sync_followers, failover, ..Pool::default() };
    assert_eq!(verdict("abc", leader(0, Failover::Freshest), 1, None), (false, true));
    assert_eq!(verdict("abc", leader(1, Failover::Freshest), 1, None), (false, false));
    assert_eq!(verdict("abc", leader(1, Failover::Sequential), 1, None), (false, true));
    assert_eq!(verdict("abc", leader(2, Failover::Freshest), 1, None), (true, false));
    assert_eq!(verdict("aabbc", leader(1, Failover::Freshest), 2, None), (true, true));
    let multi = |write_quorum: Quorum, sloppy| {
        let options = MultiOptions { write_quorum, sloppy, ..MultiOptions::default() };
        verdict("abcd", Pool { mode: Mode::Multi, copies: Some(3), ..Pool::default() }, 1, Some(&options))
    };
    assert_eq!([multi(One, false), multi(Majority, false)], [(false, true), (false, false)]);
    assert_eq!([multi(All, false), multi(All, true)], [(true, false), (false, false)]);
}
