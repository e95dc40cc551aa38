//! Upkeep of the maps that a catalog derives from its rows: reference counts, and names within a parent.

use super::map::Map;
use std::sync::Arc;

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
