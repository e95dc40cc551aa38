//! Where the keyspaces of `auto` tables and of indexes begin.
//!
//! A database's small tables share a *home tablet*, so that their transactions commit in one phase. It is not stored: it is the tablet
//! that has most of them, so it follows them when their tablet is merged away or they are restored elsewhere.

use super::{
    placement::pool_for,
    sizes::{AUTO_PIECE_SHARE, auto_split_bytes},
    spread,
};
use crate::{
    base::ids::{KeyspaceId, TabletId},
    catalog::{Catalog, Keyspace, Partition, Partitioner, Replication, Table, auto},
    cluster::Topology,
    error::Result,
};
use std::collections::BTreeMap;

/// The home tablet of a table's database, in the claimed pool of these options.
pub fn home_tablet(
    catalog: &Catalog,
    topology: &Topology,
    table: &Table,
    replication: &Replication,
) -> Result<TabletId> {
    let database = catalog.schema(table.schema).map(|schema| schema.database);
    let mut counts = BTreeMap::<TabletId, usize>::new();
    for tablet in database.into_iter().flat_map(|database| auto::unsplit_tablets(catalog, database)) {
        *counts.entry(tablet).or_default() += 1;
    }
    // Rendezvous hashing breaks ties, which gives databases different homes.
    let rank = |tablet: &TabletId| {
        let pair = [database.map_or(0, |database| database.0), tablet.0].map(u32::to_be_bytes);
        (counts.get(tablet).copied(), crate::base::merge::digest(pair.as_flattened()))
    };
    let open = topology.open_tablets(pool_for(topology, replication, false));
    open.into_iter().map(|(tablet, _)| tablet).max_by_key(rank).ok_or_else(spread::no_tablet)
}

/// Adds a keyspace for a table or one of its indexes: on the home tablet without bounds, and otherwise dealt over the cores.
pub fn add_keyspace(
    catalog: &mut Catalog,
    topology: &Topology,
    table: &Table,
    replication: Replication,
    bounds: Vec<Vec<u8>>,
) -> Result<KeyspaceId> {
    let whole = Partition::new(Vec::new(), home_tablet(catalog, topology, table, &replication)?);
    let id = KeyspaceId(catalog.next_oid());
    catalog.put_keyspace(Keyspace::new(id, Keyspace::AUTO.into(), replication, Partitioner::Range, vec![whole]));
    cut(catalog, topology, id, bounds).map(|()| id)
}

/// Gives ascending bounds to such a keyspace while it has one partition and nothing in it.
pub fn cut(catalog: &mut Catalog, topology: &Topology, id: KeyspaceId, bounds: Vec<Vec<u8>>) -> Result<()> {
    let Some(whole) = catalog.keyspace(id).filter(|it| it.is_unsplit_auto() && !bounds.is_empty()) else {
        return Ok(());
    };
    let upper =
        bounds.into_iter().map(|start| Partition { is_automatic: true, ..Partition::new(start, TabletId::default()) });
    let dealt = spread::placed(catalog, topology, &whole.edited(|partitions| partitions.extend(upper)))?;
    catalog.put_keyspace(dealt);
    Ok(())
}

/// The bounds that a range keyspace has once its merges are done.
pub fn bounds_of(keyspace: &Keyspace) -> Vec<Vec<u8>> {
    keyspace.partitions().iter().skip(1).filter(|it| !it.is_merging).map(|it| it.start.clone()).collect()
}

/// How many partitions so many bytes begin in.
pub fn partitions_for(topology: &Topology, bytes: u64) -> usize {
    let most = auto_split_bytes(topology, bytes).max(1);
    if bytes <= most { 1 } else { ((bytes as f64 / (AUTO_PIECE_SHARE * most as f64)).round() as usize).max(2) }
}
