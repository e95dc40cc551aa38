//! What the loss of each zone would do, given the replicas that work now. `/health`, the metrics and `system.zones` show it.

use crate::{
    base::{
        ids::{NodeId, TableId, TabletId},
        modes::Failover,
        zone::Zone,
    },
    catalog::{Catalog, MultiOptions},
    cluster::{Mode, Place, Tablet, Topology, zones},
};
use std::collections::{BTreeMap, BTreeSet};

/// The consequences of losing all nodes of one zone.
#[derive(Debug, Default)]
pub struct ZoneLoss {
    /// The tablets that would not serve the catalog, or one of their tables.
    pub unavailable: BTreeSet<TabletId>,
    pub unavailable_tables: BTreeSet<TableId>,
    /// The tables that can acknowledge a write which no node outside the zone would keep.
    pub tables_losing_writes: BTreeSet<TableId>,
}

impl ZoneLoss {
    /// The loss of each zone. `is_up` tells whether a node can keep hints, and `is_fit` whether its replica of a tablet takes writes.
    pub fn of_each(
        topology: &Topology,
        catalog: &Catalog,
        is_up: &dyn Fn(NodeId) -> bool,
        is_fit: &dyn Fn(TabletId, &Place) -> bool,
    ) -> BTreeMap<Zone, ZoneLoss> {
        let all: BTreeSet<Zone> = topology.live_members().filter_map(|(_, member)| member.zone).collect();
        let of_zone = |zone| {
            // A node that names no zone may be in any.
            let is_lost = |node: &NodeId| zones::zone_of(topology, *node).is_none_or(|own| own == zone);
            let lost: BTreeSet<NodeId> = topology.members.keys().copied().filter(is_lost).collect();
            let staying = topology.members.iter().filter(|(_, member)| !member.is_leaving);
            let nodes_left = staying.filter(|(node, _)| !lost.contains(node) && is_up(**node)).count();
            (zone, Outage { topology, lost, nodes_left, is_fit }.consequences(catalog))
        };
        all.into_iter().map(of_zone).collect()
    }

    /// Whether the catalog and all tables would go on serving reads and writes.
    pub fn is_survived(&self) -> bool {
        self.unavailable.is_empty()
    }
}

/// A supposed failure of some nodes.
struct Outage<'a> {
    topology: &'a Topology,
    lost: BTreeSet<NodeId>,
    nodes_left: usize,
    is_fit: &'a dyn Fn(TabletId, &Place) -> bool,
}

#[derive(Clone, Copy, Default)]
struct Verdict {
    is_unavailable: bool,
    loses_writes: bool,
}

impl Verdict {
    fn or(self, other: Verdict) -> Verdict {
        Verdict {
            is_unavailable: self.is_unavailable || other.is_unavailable,
            loses_writes: self.loses_writes || other.loses_writes,
        }
    }
}

impl Outage<'_> {
    fn consequences(&self, catalog: &Catalog) -> ZoneLoss {
        let (mut loss, system) = (ZoneLoss::default(), self.topology.system_tablet());
        loss.unavailable.extend(self.of_tablet(system, None).is_unavailable.then_some(system));
        // Thousands of tables may share a keyspace, and only multi-leader tables differ within one.
        let mut verdicts = BTreeMap::new();
        for (table, id) in catalog.tables().flat_map(|table| table.keyspaces().map(move |id| (table, id))) {
            let Some(keyspace) = catalog.keyspace(id) else { continue };
            let verdict = verdicts.entry((keyspace.id, table.is_multi().then_some(table.id))).or_insert_with(|| {
                keyspace.tablets().fold(Verdict::default(), |all, (id, _)| {
                    let own = self.of_tablet(id, table.multi.as_ref());
                    loss.unavailable.extend(own.is_unavailable.then_some(id));
                    all.or(own)
                })
            });
            loss.unavailable_tables.extend(verdict.is_unavailable.then_some(table.id));
            loss.tables_losing_writes.extend(verdict.loses_writes.then_some(table.id));
        }
        loss
    }

    fn of_tablet(&self, id: TabletId, multi: Option<&MultiOptions>) -> Verdict {
        let Some(tablet) = self.topology.tablets.get(&id) else { return Verdict::default() };
        // Until a move has ended, either set may be the one that counts.
        let before = self.of_replicas(id, tablet, &tablet.established(), multi);
        let verdict = before.or(self.of_replicas(id, tablet, &tablet.wanted, multi));
        // A group that is dropping a replica may still count all of them.
        match tablet.mode {
            Mode::Raft if id == self.topology.system_tablet() && tablet.is_moving() => {
                verdict.or(self.of_replicas(id, tablet, &Vec::from_iter(tablet.places().copied()), None))
            }
            _ => verdict,
        }
    }

    fn of_replicas(&self, id: TabletId, tablet: &Tablet, replicas: &[Place], multi: Option<&MultiOptions>) -> Verdict {
        let is_lost = |place: &&Place| self.lost.contains(&place.seat.node);
        let survives = |place: &&Place| !is_lost(place) && (self.is_fit)(id, place);
        let survivors = || replicas.iter().filter(survives);
        let (all, lost, left) = (replicas.len(), replicas.iter().filter(is_lost).count(), survivors().count());
        match (&tablet.leadership, multi.filter(|_| tablet.mode == Mode::Multi)) {
            (Some(state), _) => {
                let (followers, is_sequential) =
                    (tablet.sync_followers(), tablet.pool.failover == Failover::Sequential);
                let keeps_leader = tablet.places().filter(survives).any(|place| place.id() == state.leader);
                // The conditions of `cluster::failover::choose`.
                let has_successor = survivors().any(|place| state.in_sync.contains(&place.id()))
                    && (followers == 0 || is_sequential || all - left <= followers);
                let may_pass_over = is_sequential && followers + 1 < all;
                Verdict {
                    is_unavailable: left <= followers || !(keeps_leader || has_successor),
                    loses_writes: self.lost.contains(&state.leader.0) && (lost > followers || may_pass_over),
                }
            }
            (None, Some(options)) => {
                let (read, write) = (options.read_quorum.of(all), options.write_quorum.of(all));
                let answering = if options.sloppy { self.nodes_left.max(left) } else { left };
                // With too few replicas, substitutes acknowledge too, and they may all be in the zone.
                let fit = replicas.iter().filter(|place| (self.is_fit)(id, place)).count();
                let holders = if options.sloppy && fit < write { self.lost.len() } else { lost };
                Verdict { is_unavailable: left == 0 || answering < read.max(write), loses_writes: holders >= write }
            }
            (None, None) => Verdict { is_unavailable: left <= all / 2, loses_writes: lost > all / 2 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::modes::Quorum::{self, All, Majority, One},
        cluster::{Change, Member, Pool},
    };

    /// A node for each letter, which names its zone; `?` has none. Each node has a replica of every tablet.
    fn cluster(layout: &str) -> Topology {
        let member = |zone: char| Member {
            zone: Zone::parse(&zone.to_string()),
            ..Member::new("n", ([10, 0, 0, 1], 5000).into(), 1)
        };
        Topology::first(layout.chars().map(member).collect(), Catalog::tablets_of_cluster(1), layout.len())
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
        let catalog = Catalog::bootstrap_cluster(Catalog::tablets_of_cluster(1));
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
        let leader =
            |sync_followers, failover| Pool { mode: Mode::Leader, sync_followers, failover, ..Pool::default() };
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
}
