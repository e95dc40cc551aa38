//! Lists what open trees hold, for operators.

use super::{
    Lsm,
    arena::Place,
    file::table_name,
    manifest::edit::TableMeta,
    memtable::{Entry, MemoryCursor, Memtable},
};
use crate::{base::time::Timestamp, env::Env};
use std::{collections::BTreeMap, rc::Rc};

/// Versions between two looks at the clock.
const VERSIONS_BETWEEN_YIELDS: u64 = 256;

/// The newest versions in the memtables of several trees, each of which has a label.
pub struct NewestVersions<L> {
    limit: usize,
    seen: u64,
    /// By timestamp and the order in which they were seen.
    versions: BTreeMap<(Timestamp, u64), (L, Rc<Memtable>, Place)>,
}

impl<L: Copy + Ord> NewestVersions<L> {
    /// Keeps `limit` versions.
    pub fn new(limit: usize) -> NewestVersions<L> {
        NewestVersions { limit, seen: 0, versions: BTreeMap::new() }
    }

    /// Walks all memtables of a tree.
    pub async fn add(&mut self, env: &Env, label: L, lsm: &Lsm) {
        let memtables: Vec<Rc<Memtable>> = lsm.engine().current().memtables().cloned().collect();
        for memtable in memtables {
            let mut cursor = MemoryCursor::new(memtable.clone());
            cursor.seek(&[], Timestamp::MAX);
            while let Some(place) = cursor.place() {
                let at = memtable.entry(place).timestamp;
                let is_too_old = self.versions.first_key_value().is_some_and(|((oldest, _), _)| at <= *oldest);
                if self.versions.len() < self.limit || !is_too_old {
                    self.versions.insert((at, self.seen), (label, memtable.clone(), place));
                }
                if self.versions.len() > self.limit {
                    self.versions.pop_first();
                }
                self.seen += 1;
                if self.seen.is_multiple_of(VERSIONS_BETWEEN_YIELDS) {
                    env.yield_if_needed().await;
                }
                cursor.advance();
            }
        }
    }

    /// Whether the memtables have more versions.
    pub fn is_truncated(&self) -> bool {
        self.seen > self.versions.len() as u64
    }

    /// The versions, newest first.
    pub fn iter(&self) -> impl Iterator<Item = (L, Entry<'_>)> {
        self.versions.values().rev().map(|(label, memtable, place)| (*label, memtable.entry(*place)))
    }
}

/// The SSTables of a tree by level: each with its level and the name of its file.
pub fn sstables_of(lsm: &Lsm) -> impl Iterator<Item = (usize, String, TableMeta)> + use<> {
    let version = lsm.engine().current().version.clone();
    let levels = version.levels.clone().into_iter().enumerate();
    levels.flat_map(|(level, tables)| {
        tables.into_iter().map(move |it| (level, table_name(it.meta.number), it.meta.clone()))
    })
}
