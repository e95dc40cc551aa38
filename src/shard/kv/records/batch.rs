//! Independent reads and writes of keys that this core leads, run together. Each has a tag, by which its caller gets its result.
//!
//! Invariant: a batch waits for the disk and for replicas, but never for a lock or another transaction. It leaves out an operation
//! that would have to, or that fails without effect. The caller runs that one by itself.

use crate::{
    base::{ids::TabletId, join::join_all, time::Timestamp, write::Write},
    error::{Effect, Result},
    kv::{Kv, reads, transaction::outcome_unknown},
    tablet::reads::{BatchView, TabletKeys},
    txn::TableUse,
};
use std::collections::BTreeMap;

/// Operations with their tags, by tablet.
pub struct Batch<O, T>(BTreeMap<TabletId, (Vec<O>, Vec<T>)>);

impl<O, T> Default for Batch<O, T> {
    fn default() -> Self {
        Batch(BTreeMap::new())
    }
}

impl<O, T> Batch<O, T> {
    /// Adds a stored key to read, or a write.
    pub fn push(&mut self, tablet: TabletId, operation: O, tag: T) {
        let (operations, tags) = self.0.entry(tablet).or_default();
        operations.push(operation);
        tags.push(tag);
    }

    /// Whether it has no operations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Reads the latest rows of stored keys that were made with this version of the catalog. Each tablet takes one read barrier, which
/// begins now, and reads its missing blocks together. `answer` gets each tag with its key, and `None` if that was left out.
pub async fn read<T>(
    kv: &Kv,
    catalog: u64,
    batch: Batch<Vec<u8>, T>,
    mut answer: impl FnMut(T, &[u8], Option<Option<Vec<u8>>>),
) {
    let (tablets, mut asked, mut tags) = (kv.router().tablets(), Vec::new(), Vec::new());
    for (tablet, (keys, of_tablet)) in batch.0 {
        asked.push(TabletKeys { tablet, follower: None, keys });
        tags.push(of_tablet);
    }
    let snapshot = tablets.own().begin_snapshot();
    let view = BatchView { snapshot: snapshot.timestamp(), is_latest: true, catalog };
    let is_possible = reads::is_available(kv) && kv.router().catalog_version() == catalog;
    let replies = if is_possible { tablets.read_keys(view, &asked).await } else { Vec::new() };
    let mut replies = replies.into_iter();
    for (asked, tags) in asked.iter().zip(tags) {
        let mut versions = replies.next().flatten().map(|reply| reply.values).unwrap_or_default().into_iter();
        for (key, tag) in asked.keys.iter().zip(tags) {
            answer(tag, key, versions.next().flatten().map(|version| version.value));
        }
    }
}

/// Commits blind writes to one version of a table. `answer` gets each tag as soon as its tablet is done: with the commit timestamp,
/// with an error whose effect is unknown, or with `None` if the write was left out. The future must be run to its end.
pub async fn write<T>(kv: &Kv, table: TableUse, batch: Batch<Write, T>, answer: impl Fn(T, Option<Result<Timestamp>>)) {
    let (answer, tables) = (&answer, &[table]);
    let commits = batch.0.into_iter().map(|(tablet, (writes, tags))| {
        Box::pin(async move {
            let mut outcomes = commit(kv, tablet, writes, tables).await.into_iter();
            tags.into_iter().for_each(|tag| answer(tag, outcomes.next().flatten()));
        })
    });
    join_all(commits.collect()).await;
}

async fn commit(kv: &Kv, tablet: TabletId, writes: Vec<Write>, tables: &[TableUse]) -> Vec<Option<Result<Timestamp>>> {
    let Some(tablet) = kv.router().tablets().get(tablet) else { return Vec::new() };
    let mut outcomes = Vec::with_capacity(writes.len());
    for (count, committed) in tablet.transactions.commit_each(writes, tables).await {
        let outcome = match committed.map_err(|failure| tablet.error(failure)) {
            Err(error) if error.effect() == Effect::NotDone => None,
            other => other.map_err(outcome_unknown).transpose(),
        };
        outcomes.resize(outcomes.len() + count, outcome);
    }
    outcomes
}
