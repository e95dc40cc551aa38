//! Garbage collection of dropped tables, truncated tables and dropped indexes; and of old versions on request.
//!
//! Each LSM tree is compared with the catalog, whether its tablet is led here or elsewhere. So a schema change need not notify
//! the trees, and neither a crash nor a lagging replica keeps rows for ever. The catalog has no temporary tables: those that are
//! gone are found by asking their nodes (`coordinator/jobs/temporary.rs`).
//!
//! Invariant: nothing is removed while an open snapshot may read it. A reader of a table that is dropped meanwhile reads to the end.

use super::{TabletSet, leader::Appointee, raft::Replica};
use crate::{
    base::{
        ids::{IndexId, StorageId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
    storage::lsm::{Gone, Lsm},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// How often the trees are compared with the catalog.
const INTERVAL: Duration = Duration::from_secs(5);

/// How long a requested compaction waits for followers to apply the entries that they have, and how often it looks.
const APPLY_WAIT: Duration = Duration::from_secs(2);
const APPLY_POLL: Duration = Duration::from_millis(10);

/// How long an erasure waits for the snapshots that may read a dropped index, and how often it looks.
const READERS_WAIT: Duration = Duration::from_secs(10);
const READERS_POLL: Duration = Duration::from_millis(200);

/// A storage, or one of its indexes.
type Part = (StorageId, Option<IndexId>);

/// Dropped data, with the time at which it was first noticed.
pub(super) type Dropped = BTreeMap<Part, Timestamp>;

impl TabletSet {
    /// Collects dropped data until it is cancelled.
    pub async fn collect_dropped_data(self) {
        loop {
            self.env().sleep(INTERVAL).await;
            self.mark_dropped(&mut self.dropped().borrow_mut());
        }
    }

    /// Waits until every tree leaves out the indexes that these storages have lost by a version of the catalog. Fails with 55006 if
    /// the horizon does not pass their drop in time.
    pub(crate) async fn release_indexes(&self, storages: &[StorageId], catalog_version: u64) -> Result<()> {
        let until = self.env().now() + READERS_WAIT;
        while self.env().now() < until {
            let kept = self.mark_dropped(&mut self.dropped().borrow_mut());
            if self.catalog().version() >= catalog_version && !storages.iter().any(|storage| kept.contains(storage)) {
                return Ok(());
            }
            self.env().sleep(READERS_POLL).await;
        }
        Err(Error::new(SqlState::OBJECT_IN_USE, "a snapshot may still read a dropped index").with_hint(
            "Run VACUUM FULL again when all nodes are up, and neither a transaction nor history reaches back before the drop.",
        ))
    }

    /// Removes from every tree the versions of these storages, or of all, that the horizon has passed.
    pub async fn vacuum(&self, storages: Option<&[StorageId]>) -> Result<()> {
        let (env, replicas) = (self.env(), self.raft().map(|replicas| replicas.all()).unwrap_or_default());
        // A follower hears late that the last entries are committed.
        let ends: Vec<u64> = replicas.iter().map(|replica| replica.group.borrow().status().last.index.0).collect();
        let until = env.now() + APPLY_WAIT;
        while env.now() < until && replicas.iter().zip(&ends).any(|(replica, end)| replica.applied() < *end) {
            env.sleep(APPLY_POLL).await;
        }
        // These pass the node's horizon on to the trees.
        replicas.iter().for_each(|replica| replica.tend(env.now()));
        self.led().iter().for_each(|tablet| tablet.transactions.tick());
        for tree in self.trees() {
            match tree.vacuum(storages).await {
                // Its replica has moved away, or was replaced by a tablet snapshot.
                Err(_) if tree.is_closed() => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// The storages of temporary tables that SSTables of this core have rows of.
    pub fn temporary_storages(&self) -> BTreeSet<StorageId> {
        self.trees().iter().flat_map(Lsm::storages).filter(|storage| storage.is_temporary()).collect()
    }

    /// Tells every tree what no snapshot can read any more, and records what is to follow. Returns the storages of the latter.
    fn mark_dropped(&self, found: &mut Dropped) -> BTreeSet<StorageId> {
        let sequencer = self.clock().shared();
        let (least, horizons) = (sequencer.horizon(), sequencer.horizons());
        let horizon_of =
            |storage| sequencer.newest_catalog().database_of(storage).map_or(least, |it| horizons.of(it).max(least));
        let trees = self.trees();
        let parts = self.without_owner(&trees);
        found.retain(|part, _| parts.contains(part));
        let (mut gone, mut kept) = (Gone::default(), BTreeSet::new());
        for part in parts {
            // Later than any snapshot by now, also of statements that know the catalog of before.
            let since = *found.entry(part).or_insert_with(|| self.clock().next());
            match part {
                (storage, _) if since > least && since > horizon_of(storage) => drop(kept.insert(storage)),
                (storage, None) => drop(gone.storages.insert(storage)),
                (storage, Some(index)) => drop(gone.indexes.insert((storage, index))),
            }
        }
        let gone = Rc::new(gone);
        self.own().lsm().leave_out(gone.clone());
        for replica in self.raft().map(|replicas| replicas.all()).unwrap_or_default() {
            let is_saved = |storage: &StorageId| self.has_saved_late_writes(&replica, *storage);
            let own = match gone.storages.iter().all(is_saved) {
                true => gone.clone(),
                false => {
                    let storages = gone.storages.iter().copied().filter(is_saved).collect();
                    Rc::new(Gone { storages, indexes: gone.indexes.clone() })
                }
            };
            replica.lsm().into_iter().for_each(|tree| tree.leave_out(own.clone()));
        }
        kept
    }

    /// False while a replica may have writes to a dropped storage that are yet to be listed in `system.divergent_ops`.
    fn has_saved_late_writes(&self, replica: &Replica, storage: StorageId) -> bool {
        match self.raft().and_then(|replicas| Appointee::of(replicas, replica.tablet)) {
            Some(appointee) => !appointee.may_have_lost_rows(),
            None => !replica.is_private() || self.multi().salvage().is_searched(replica.tablet, storage),
        }
    }

    /// What the catalog does not have any more: storages that trees have data of, and all indexes there ever were.
    fn without_owner(&self, trees: &[Lsm]) -> BTreeSet<Part> {
        let catalog = self.catalog();
        let is_gone = |storage: &StorageId| catalog.is_gone(*storage) || self.is_unused(*storage);
        let storages = trees.iter().flat_map(Lsm::storages).filter(is_gone);
        let indexes =
            catalog.tables().flat_map(|table| table.dropped_indexes().map(|index| (table.storage, Some(index))));
        storages.map(|storage| (storage, None)).chain(indexes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::TabletId,
        catalog::Catalog,
        rpc::calls,
        shard::tests::{alone, commit_one, count_rows, now, put},
    };
    use std::sync::Arc;

    #[test]
    fn rows_of_a_dropped_table_go_when_nobody_reads_them_any_more() {
        let dir = tempfile::tempdir().unwrap();
        alone(dir.path().into(), |shard| async move {
            let (home, tree) = (TabletId(0), shard.transactions().lsm().clone());
            commit_one(&shard, 0, vec![put("one", "1"), put("two", "2")]).await.unwrap();
            shard.router().call(home, calls::Flush).await.unwrap();
            shard.transactions().tick();
            let mut found = Dropped::new();
            shard.tablets().mark_dropped(&mut found);
            assert!(found.is_empty(), "the storage is newer than the catalog: {found:?}");
            let reader = shard.begin_snapshot();
            let mut catalog = Catalog::clone(&shard.catalog());
            let storage = catalog.next_storage();
            catalog.advance();
            shard.router().call_core(shard.id(), calls::InstallCatalog { catalog: Arc::new(catalog) }).await.unwrap();
            for _ in 0..2 {
                shard.tablets().mark_dropped(&mut found);
                assert!(found.contains_key(&(storage, None)));
                tree.settle().await.unwrap();
                assert_eq!(count_rows(&shard, now(&shard)).await, 2);
            }
            drop(reader);
            shard.tablets().mark_dropped(&mut found);
            tree.settle().await.unwrap();
            assert_eq!(count_rows(&shard, now(&shard)).await, 0);
            assert_eq!(tree.statistics().entries, 0);
            shard.tablets().mark_dropped(&mut found);
            assert!(found.is_empty());
        });
    }
}
