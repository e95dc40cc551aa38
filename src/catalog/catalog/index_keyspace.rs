//! Indexes with their own keyspace.
//!
//! Such a keyspace has ranges of the index's keys, on the tablets of the table's pool. The entries stay in the table's storage, under
//! bucket 0, and commit with their rows. The keyspace belongs to one index, and to the copy that REINDEX CONCURRENTLY fills. The
//! entries under one storage and index number never change their keyspace.
//!
//! No position of an entry is a proper prefix of a bound unless it is the entry's whole key, so keys compare with bounds as their
//! positions do. To keep that true, an index that is built anew keeps its keyspace only if that still [`fits`].

use super::{Catalog, Index, Keyspace, Partitioner, ReplicationMode, Table, key_text::key_values};
use crate::base::{
    ids::{IndexId, KeyspaceId, TabletId},
    key,
};
use std::sync::Arc;

/// The name of the index option.
pub const PLACEMENT: &str = "placement";

/// A value of the index option `placement`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexPlacement {
    /// Each entry lies with its row.
    Local,
    /// The index has its own keyspace.
    Global,
}

impl IndexPlacement {
    /// From the value of the option, in any case.
    pub fn named(name: &str) -> Option<IndexPlacement> {
        let all = [("local", IndexPlacement::Local), ("global", IndexPlacement::Global)];
        all.into_iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, placement)| placement)
    }

    /// The one in a list of `name=value`.
    pub fn among(parameters: &[String]) -> Option<IndexPlacement> {
        parameters.iter().rev().find_map(|it| IndexPlacement::named(it.strip_prefix(PLACEMENT)?.strip_prefix('=')?))
    }
}

/// The kind of a table whose indexes cannot have keyspaces.
pub fn obstacle(catalog: &Catalog, table: &Table) -> Option<&'static str> {
    if table.id.is_temporary() {
        return Some("temporary");
    }
    let rows = catalog.keyspace(table.keyspace)?;
    // The key-value calls cannot write to an index with its own partitions.
    obstacle_in_options(rows.replication.mode, matches!(rows.partitioner(), Partitioner::Ring { .. }))
        .or_else(|| catalog.is_namespace(table).then_some("key-value"))
}

/// The same for any table with these options.
pub fn obstacle_in_options(mode: ReplicationMode, is_ring: bool) -> Option<&'static str> {
    match mode {
        ReplicationMode::Leader => Some("leader-follower"),
        ReplicationMode::Multi => Some("multi-leader"),
        // The tablets of a ring belong to their nodes, and take no ranges.
        ReplicationMode::Raft => is_ring.then_some("ring"),
    }
}

/// The index that a keyspace belongs to, with its table.
pub fn owner(catalog: &Catalog, keyspace: KeyspaceId) -> Option<(&Arc<Table>, &Index)> {
    let table = catalog.table(*catalog.index_keyspaces.get(&keyspace)?)?;
    Some((table, table.indexes.iter().find(|index| index.keyspace == Some(keyspace))?))
}

/// The tables that have rows or index entries in a keyspace. [`Table::indexes_in`] tells which.
pub fn tables_in(catalog: &Catalog, keyspace: KeyspaceId) -> impl Iterator<Item = &Arc<Table>> {
    catalog.tables().filter(move |table| table.keyspaces().any(|id| id == keyspace))
}

/// The index whose keys give the bounds of one of a table's keyspaces: [`IndexId::PRIMARY`] for that of the rows.
pub fn leading_index(table: &Table, keyspace: KeyspaceId) -> IndexId {
    table.indexes_in(keyspace).next().unwrap_or(IndexId::PRIMARY)
}

/// Whether any index has its own keyspace. Builds without the feature `index_keyspaces` refuse such a catalog.
#[inline]
pub fn is_marked(catalog: &Catalog) -> bool {
    catalog.index_keyspaces.iter().next().is_some()
}

/// Whether the bounds of a keyspace are leading columns of the positions of an index, as it is defined now.
pub fn fits(keyspace: &Keyspace, table: &Table, index: &Index) -> bool {
    let columns_max = if index.deferral.is_deferrable() { index.columns.len() } else { usize::MAX };
    let fits = |bound: &[u8]| key_values(table, index.id, bound).is_some_and(|values| values.len() <= columns_max);
    keyspace.partitions().iter().all(|partition| fits(&partition.start))
}

/// The tablets with rows or index entries of a table. One may come several times.
pub fn tablets_of(catalog: &Catalog, table: &Table) -> impl Iterator<Item = TabletId> {
    let keyspaces = table.keyspaces().filter_map(move |id| catalog.keyspace(id));
    keyspaces.flat_map(|keyspace| keyspace.tablets()).map(|(tablet, _)| tablet)
}

/// The tablet that has all rows and index entries of a table, if one does.
#[inline]
pub fn only_tablet(catalog: &Catalog, rows: &Keyspace, table: &Table) -> Option<TabletId> {
    let only = rows.only_tablet()?;
    let mut own = table.indexes.iter().filter_map(|index| index.keyspace);
    own.all(|id| catalog.keyspace(id).and_then(|keyspace| keyspace.only_tablet()) == Some(only)).then_some(only)
}

/// The tablet of a row or index entry of a table, for a caller that has the keyspace of the `rows` at hand.
#[inline]
pub fn tablet_of_key(catalog: &Catalog, rows: &Keyspace, table: &Table, user_key: &[u8]) -> Option<TabletId> {
    match table.own_keyspace_of(key::split(user_key)?.1) {
        None => rows.tablet_of_key(table, user_key),
        Some(own) => catalog.keyspace(own)?.tablet_of_key(table, user_key),
    }
}
