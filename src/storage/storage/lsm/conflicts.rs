//! Rules out write conflicts of a large transaction without reading data blocks.
//!
//! A write that is no insert conflicts only with a version that its transaction does not see. Most SSTables have none: they hold
//! older commits and the transaction's own spills. Searching them would cost a block read for each key once they outgrow the cache.
//!
//! Invariant: only "no conflict" is decided here. In every other case the caller looks the key up.

use super::{
    file::Table,
    head::storage_of,
    retention::{Provisional, Resolution, View},
    table::filter,
    version::{Snapshot, Version},
};
use crate::base::{ids::StorageId, time::Timestamp};
use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
};

/// For each storage, the newest version that is not provisional.
type NewestCommits = BTreeMap<StorageId, Timestamp>;

/// Upper bounds of the commit times in one SSTable. They are kept in memory only.
#[derive(Default)]
pub(super) struct CommitBounds {
    /// Known if this process has written the SSTable. Its properties do not tell commits from provisional versions.
    ordinary: OnceCell<NewestCommits>,
    /// The first version of the transaction that asked last, and the bound for the provisional versions of all others.
    provisional: Cell<Option<(Timestamp, Timestamp)>>,
}

/// Collects the bounds of SSTables, by their numbers, while they are written.
#[derive(Default)]
pub(super) struct WrittenCommits(Vec<(u64, StorageId, Timestamp)>);

impl WrittenCommits {
    /// Must be called for all versions of an SSTable, or for none. The newest of several in one storage may stand for the others.
    #[inline]
    pub fn note(&mut self, table: u64, key: &[u8], at: Timestamp, is_provisional: bool) {
        let (storage, at) = (storage_of(key), if is_provisional { Timestamp::MIN } else { at });
        match self.0.last_mut() {
            Some(last) if (last.0, last.1) == (table, storage) => last.2 = at.max(last.2),
            _ => self.0.push((table, storage, at)),
        }
    }

    /// Hands the bounds to the SSTables, once these are in the tree.
    pub fn attach(self, version: &Version) {
        let mut by_table = BTreeMap::<u64, NewestCommits>::new();
        for (table, storage, at) in self.0 {
            let newest = by_table.entry(table).or_default().entry(storage).or_insert(at);
            *newest = at.max(*newest);
        }
        for table in version.tables() {
            if let Some(commits) = by_table.remove(&table.meta.number) {
                table.commit_bounds.ordinary.get_or_init(|| commits);
            }
        }
    }
}

/// Whether an open transaction surely sees all versions that an SSTable has in the storage of `key`, other than aborted ones.
pub(super) fn sees_table(table: &Table, key: &[u8], writer: &View, provisional: &Provisional) -> bool {
    let ordinary = match (table.meta.stamp, table.commit_bounds.ordinary.get()) {
        (Some(stamp), _) => stamp,
        (None, Some(commits)) => commits.get(&storage_of(key)).copied().unwrap_or(Timestamp::MIN),
        (None, None) if table.meta.single_provisional().is_some() => Timestamp::MIN,
        (None, None) => table.meta.properties.newest,
    };
    let others = newest_of_others(table, writer, provisional);
    others != Timestamp::MAX && ordinary.max(others) <= writer.snapshot
}

/// The latest commit among the provisional versions of other transactions; `MAX` if one is open. A decision can only lower it, so a
/// remembered result stays a bound.
fn newest_of_others(table: &Table, writer: &View, provisional: &Provisional) -> Timestamp {
    let (remembered, asker) = (&table.commit_bounds.provisional, writer.own.first().copied());
    if let Some((_, newest)) = remembered.get().filter(|(last, _)| Some(*last) == asker) {
        return newest;
    }
    let commit_time = |version: &Timestamp| match provisional.get(*version) {
        None => *version,
        Some(Resolution::Committed(at)) => at,
        Some(Resolution::Open) if writer.own.binary_search(version).is_err() => Timestamp::MAX,
        Some(Resolution::Open | Resolution::Aborted) => Timestamp::MIN,
    };
    let newest = table.meta.provisionals().iter().map(commit_time).max().unwrap_or(Timestamp::MIN);
    remembered.set(asker.map(|asker| (asker, newest)));
    newest
}

/// Whether an open transaction surely sees all changes of a key.
pub(super) fn sees_key(snapshot: &Snapshot, key: &[u8], writer: &View, provisional: &Provisional) -> bool {
    let hash = filter::hash(key);
    !snapshot.deleted.hides(key, writer.snapshot)
        && !snapshot.memtables().any(|memtable| memtable.may_contain(hash) && memtable.touches(key, key))
        && snapshot
            .version
            .tables_for(key)
            .all(|table| sees_table(table, key, writer, provisional) || !table.may_contain(key, hash))
}
