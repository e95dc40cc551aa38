//! Which partitions are unavailable or short of replicas, and their tables. A node judges by the nodes that it reaches, so it
//! needs no quorum and sends no message.

use crate::{
    base::ids::{KeyspaceId, NodeId, RoleId, TableId, TabletId},
    catalog::{Catalog, Object, Privileges, Table},
    cluster::{Mode, Place, Topology},
    rpc::Status,
    shard::Shard,
    tablet::raft::Ailment,
};
use serde_json::{Value, json};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

/// The most tables that a list names.
const NAMES_MAX: usize = 20;

#[derive(Default)]
pub struct Availability {
    partitions: usize,
    /// The tablets that serve none of their tables.
    down: BTreeSet<TabletId>,
    /// Those, and the ones in which a multi-leader table lacks its quorum.
    pub unavailable: BTreeSet<TabletId>,
    without_quorum: BTreeSet<TableId>,
    /// Not down, but with a replica that is unreachable or unfit.
    impaired: BTreeSet<TabletId>,
    /// Those of them that are available.
    pub under_replicated: BTreeSet<TabletId>,
    /// With no more than a majority of their replicas.
    without_spare: BTreeSet<TabletId>,
    /// How many more nodes may fail, whichever they are, before a partition loses its majority. `None` if one has lost it.
    pub tolerated_failures: Option<usize>,
    is_catalog_down: bool,
    /// The replicas that are unreachable, paused, damaged or out of disk space.
    pub unfit_replicas: BTreeSet<(NodeId, TabletId)>,
}

impl Availability {
    /// `statuses` are those of this node's cores.
    pub fn of(shard: &Shard, statuses: &[Status]) -> Availability {
        Availability::with_pauses(shard, statuses, &[])
    }

    /// The same for a caller that has asked the nodes whether their replication is paused.
    pub fn with_pauses(shard: &Shard, statuses: &[Status], paused: &[NodeId]) -> Availability {
        let topology = shard.control().topology();
        let missed = BTreeSet::from_iter(topology.members.keys().copied().filter(|node| shard.control().misses(*node)));
        Availability::assess(&topology, &shard.catalog(), statuses, paused, |node| !missed.contains(&node))
    }

    pub fn assess(
        topology: &Topology,
        catalog: &Catalog,
        statuses: &[Status],
        paused: &[NodeId],
        is_up: impl Fn(NodeId) -> bool,
    ) -> Availability {
        let replicas_with = |ailments: &[Ailment]| -> BTreeSet<(NodeId, TabletId)> {
            let ailing = statuses.iter().flat_map(|status| &status.ailing);
            ailing.filter(|one| ailments.contains(&one.ailment)).map(|one| (one.node, one.tablet)).collect()
        };
        let out = replicas_with(&[Ailment::Damaged, Ailment::Stopped]);
        let unfit = replicas_with(&[Ailment::Repairing, Ailment::DiskFull]);
        let mut found = Availability { partitions: topology.tablets.len(), ..Availability::default() };
        let (mut spares, mut impaired) = (Vec::new(), BTreeMap::new());
        let in_use = LazyCell::new(|| tablets_with_tables(catalog));
        let unused = topology.unused_tablets(&catalog.tablets());
        for (&id, tablet) in topology.tablets.iter().filter(|(id, _)| !unused.contains(id)) {
            let works = |place: &Place| is_up(place.seat.node) && !out.contains(&(place.seat.node, id));
            let can_pause = matches!(tablet.mode, Mode::Leader | Mode::Multi);
            let replicates = |place: &Place| works(place) && !(can_pause && paused.contains(&place.seat.node));
            // A paused replica still takes the writes that need no other.
            let serves = |place: &Place| if tablet.sync_followers() > 0 { replicates(place) } else { works(place) };
            let is_fit = |place: &&Place| replicates(place) && !unfit.contains(&(place.seat.node, id));
            found.unfit_replicas.extend(tablet.places().filter(|it| !is_fit(it)).map(|it| (it.seat.node, id)));
            let spare_of = |places: &[Place]| places.iter().filter(is_fit).count().checked_sub(places.len() / 2 + 1);
            let established = tablet.established();
            // Until a move has ended, either set may be the voters.
            let spare = spare_of(&established).min(spare_of(&tablet.wanted));
            spares.push(spare);
            found.without_spare.extend((spare.unwrap_or(0) == 0).then_some(id));
            // A pool has tablets that hold no table, and no statement needs those.
            if !tablet.is_available(serves) && (id == topology.system_tablet() || in_use.contains(&id)) {
                found.down.insert(id);
            } else if established.iter().filter(is_fit).count() < established.len() {
                impaired.insert(id, (established.iter().filter(|place| replicates(place)).count(), established.len()));
            }
        }
        found.tolerated_failures = spares.into_iter().min().flatten();
        found.is_catalog_down = found.down.contains(&topology.system_tablet());
        found.unavailable = found.down.clone();
        if !impaired.is_empty() {
            let nodes_up = topology.members.keys().filter(|node| is_up(**node) && !paused.contains(node)).count();
            found.check_quorums(catalog, &impaired, nodes_up);
        }
        found.impaired = impaired.into_keys().collect();
        found.under_replicated = &found.impaired - &found.unavailable;
        found
    }

    /// Finds the multi-leader tables that cannot reach their quorums. `impaired` has the working and all replicas of tablets.
    fn check_quorums(&mut self, catalog: &Catalog, impaired: &BTreeMap<TabletId, (usize, usize)>, nodes_up: usize) {
        for table in catalog.tables() {
            let Some((options, keyspace)) = table.multi.as_ref().zip(catalog.keyspace(table.keyspace)) else {
                continue;
            };
            for (id, _) in keyspace.tablets() {
                let Some(&(working, all)) = impaired.get(&id) else { continue };
                let answering = if options.sloppy { nodes_up } else { working };
                // An impaired tablet has a replica that works, even if that one is paused.
                if answering.max(1) < options.read_quorum.of(all).max(options.write_quorum.of(all)) {
                    self.unavailable.insert(id);
                    self.without_quorum.insert(table.id);
                }
            }
        }
    }

    fn unavailable_tables(&self, catalog: &Catalog) -> BTreeSet<TableId> {
        &tables_in(catalog, &self.down) | &self.without_quorum
    }

    /// A sentence about the outage, if there is one.
    pub fn outage(&self, catalog: &Catalog, role: Option<RoleId>) -> Option<String> {
        let count = match self.unavailable.len() {
            0 => return None,
            1 => format!("1 of {} tablets is unavailable", self.partitions),
            several => format!("{several} of {} tablets are unavailable", self.partitions),
        };
        let mut affected = Vec::from_iter(self.is_catalog_down.then(|| "the catalog".to_owned()));
        affected.extend(table_names(catalog, role, &self.unavailable_tables(catalog)));
        Some(if affected.is_empty() { count } else { format!("{count}, affecting {}", affected.join(", ")) })
    }

    /// The key `availability` of `/health`.
    pub fn to_json(&self, catalog: &Catalog, role: Option<RoleId>) -> Value {
        let unavailable = self.unavailable_tables(catalog);
        let under_replicated = &tables_in(catalog, &self.impaired) - &unavailable;
        json!({
            "partitions": self.partitions,
            "catalog_available": !self.is_catalog_down,
            "unavailable_partitions": self.unavailable.len(),
            "unavailable_tables": table_names(catalog, role, &unavailable),
            "under_replicated_partitions": self.under_replicated.len(),
            "under_replicated_tables": table_names(catalog, role, &under_replicated),
            "tables_without_spare": table_names(catalog, role, &tables_in(catalog, &self.without_spare)),
        })
    }
}

fn tablets_with_tables(catalog: &Catalog) -> BTreeSet<TabletId> {
    let keyspaces: BTreeSet<KeyspaceId> = catalog.tables().flat_map(|table| table.keyspaces()).collect();
    let keyspaces = keyspaces.into_iter().filter_map(|id| catalog.keyspace(id));
    keyspaces.flat_map(|keyspace| keyspace.tablets()).map(|(id, _)| id).collect()
}

pub(super) fn tables_in(catalog: &Catalog, tablets: &BTreeSet<TabletId>) -> BTreeSet<TableId> {
    if tablets.is_empty() {
        return BTreeSet::new();
    }
    let keyspaces = catalog.keyspaces().filter(|keyspace| keyspace.tablets().any(|(id, _)| tablets.contains(&id)));
    let keyspaces: BTreeSet<KeyspaceId> = keyspaces.map(|keyspace| keyspace.id).collect();
    catalog.tables().filter(|table| table.keyspaces().any(|id| keyspaces.contains(&id))).map(|table| table.id).collect()
}

/// The names of the tables that the role may read.
pub(super) fn table_names(catalog: &Catalog, role: Option<RoleId>, tables: &BTreeSet<TableId>) -> Vec<String> {
    let Some(role) = role else { return Vec::new() };
    let mut tables = tables.iter().filter_map(|id| catalog.table(*id)).filter(|table| {
        !table.is_companion()
            && !catalog.is_divergent_ops(table)
            && catalog.allows(role, Object::Table(table.id), Privileges::SELECT)
    });
    let mut names = Vec::from_iter(tables.by_ref().filter_map(|table| table_name(catalog, table)).take(NAMES_MAX));
    names.sort();
    let rest = tables.count();
    names.extend((rest > 0).then(|| format!("and {rest} more")));
    names
}

/// Leaves out the default database and its schema `public`.
fn table_name(catalog: &Catalog, table: &Table) -> Option<String> {
    let schema = catalog.schema(table.schema)?;
    let database = catalog.databases().find(|database| database.id == schema.database)?;
    Some(match (database.name.as_str(), schema.name.as_str()) {
        ("distdb", "public") => table.name.clone(),
        ("distdb", schema) => format!("{schema}.{}", table.name),
        (database, schema) => format!("{database}.{schema}.{}", table.name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Member;

    #[test]
    fn an_outage_names_only_tables_that_the_role_may_read() {
        let members = ["a", "b", "c"].map(|name| Member::new(name, ([10, 0, 0, 1], 5000).into(), 1));
        let topology = Topology::first(members.into(), TabletId::of_new_cluster(2), 3);
        let catalog = Catalog::bootstrap_cluster(TabletId::of_new_cluster(2));
        let with_nodes = |count: u32| Availability::assess(&topology, &catalog, &[], &[], |node| node.0 <= count);
        let counts = [3, 2, 1].map(with_nodes).map(|found| (found.unavailable.len(), found.under_replicated.len()));
        assert_eq!(counts, [(0, 0), (0, topology.tablets.len()), (topology.tablets.len(), 0)]);
        let without_tables = Availability::assess(&topology, &Catalog::default(), &[], &[], |node| node.0 == 1);
        assert_eq!(without_tables.unavailable, BTreeSet::from([topology.system_tablet()]));
        let names_table = |role| {
            let found = with_nodes(1);
            format!("{:?} {}", found.outage(&catalog, role), found.to_json(&catalog, role)).contains("kv.records")
        };
        assert_eq!([Some(RoleId::ADMINISTRATOR), Some(RoleId::NOBODY), None].map(names_table), [true, false, false]);
    }
}
