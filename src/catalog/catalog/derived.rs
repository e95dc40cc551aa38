//! Upkeep of the maps that a catalog derives from its rows: reference counts, and names within a parent.

use super::{Keyspace, Relation, Table, map::Map};
use crate::base::ids::TabletId;
use std::{collections::BTreeSet, sync::Arc};

pub(super) fn tablets_of(keyspace: &Keyspace) -> BTreeSet<TabletId> {
    keyspace.partitions().iter().flat_map(|partition| [partition.tablet, partition.destination()]).collect()
}

/// The names a table takes in its schema.
pub(super) fn relations_of(table: &Table) -> impl Iterator<Item = (&str, Relation)> {
    let primary = table.primary_key.iter().map(|key| (key.name.as_str(), Relation::Index(table.id, None)));
    let indexes = table.indexes.iter().map(|index| (index.name.as_str(), Relation::Index(table.id, Some(index.id))));
    std::iter::once((table.name.as_str(), Relation::Table(table.id))).chain(primary).chain(indexes)
}

pub(super) fn count_up<K: Ord + Copy>(counts: &mut Map<K, usize>, key: K) {
    counts.insert(key, counts.get(&key).map_or(1, |count| count + 1));
}

pub(super) fn count_down<K: Ord + Copy>(counts: &mut Map<K, usize>, key: K) {
    if let Some(count @ 2..) = counts.remove(&key) {
        counts.insert(key, count - 1);
    }
}

pub(super) fn add_name<Parent: Ord + Copy, T: Clone>(
    all: &mut Map<Parent, Map<Arc<str>, T>>,
    parent: Parent,
    name: &str,
    it: T,
) {
    let mut names = all.remove(&parent).unwrap_or_default();
    names.insert(name.into(), it);
    all.insert(parent, names);
}

/// A parent without names has no entry, so that equal catalogs are equal whatever their history.
pub(super) fn remove_name<Parent: Ord + Copy, T: Clone>(
    all: &mut Map<Parent, Map<Arc<str>, T>>,
    parent: Parent,
    name: &str,
) {
    let Some(mut names) = all.remove(&parent) else { return };
    names.remove(name);
    if names.iter().next().is_some() {
        all.insert(parent, names);
    }
}
