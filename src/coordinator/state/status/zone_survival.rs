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
pub struct Outage<'a> {
    pub topology: &'a Topology,
    pub lost: BTreeSet<NodeId>,
    pub nodes_left: usize,
    pub is_fit: &'a dyn Fn(TabletId, &Place) -> bool,
}

#[derive(Clone, Copy, Default)]
pub struct Verdict {
    pub is_unavailable: bool,
    pub loses_writes: bool,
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

    pub fn of_tablet(&self, id: TabletId, multi: Option<&MultiOptions>) -> Verdict {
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
