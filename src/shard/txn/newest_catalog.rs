//! The newest catalog that any core of a node has, and the latest changes that led to it.
//!
//! Deltas are applied here, once for the node, so that the catalogs of all cores share their descriptors.

use super::topology_lease::TopologyLease;
use crate::{
    base::{
        ids::{DatabaseId, StorageId, TabletId},
        time::Timestamp,
    },
    catalog::{Catalog, Delta, DeltaLog, replacement},
    error::Result,
};
use std::collections::BTreeMap;
use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// The most dropped storages whose databases are remembered. Others wait for the readers of all databases.
const DROPPED_MAX: usize = 4096;
/// The most tablets whose last loss of partitions is remembered. The oldest tablets are forgotten first.
const RELEASED_MAX: usize = 16_384;

/// A catalog whose version can be read without a lock.
#[derive(Debug, Default)]
pub struct NewestCatalog {
    version: AtomicU64,
    /// See [`NewestCatalog::floor`]; 0 if there is none.
    floor: AtomicU64,
    /// See [`NewestCatalog::note_missed`].
    missed: AtomicU64,
    state: Mutex<State>,
    pub(crate) topology_lease: TopologyLease,
}

#[derive(Debug, Default)]
struct State {
    catalog: Arc<Catalog>,
    /// Empty, or ends with the version of `catalog`.
    log: DeltaLog,
    dropped: BTreeMap<StorageId, DatabaseId>,
    /// See [`NewestCatalog::last_release`].
    released: BTreeMap<TabletId, u64>,
}

impl NewestCatalog {
    /// The catalog's version; 0 before the first is installed.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The oldest checkpoint of a change of replication, which holds the horizon back; [`Timestamp::MAX`] if there is none.
    pub(super) fn floor(&self) -> Timestamp {
        match self.floor.load(Ordering::SeqCst) {
            0 => Timestamp::MAX,
            floor => Timestamp(floor),
        }
    }

    /// Records that the change to this version is acknowledged although some node lacks it.
    pub(crate) fn note_missed(&self, version: u64) {
        self.missed.fetch_max(version, Ordering::SeqCst);
    }

    /// The greatest version that was given to [`NewestCatalog::note_missed`].
    pub(super) fn missed(&self) -> u64 {
        self.missed.load(Ordering::SeqCst)
    }

    /// Keeps all versions until the first catalog is installed: a starting node does not know its checkpoints yet.
    pub fn hold(&self) {
        let state = self.lock();
        if state.catalog.version() == 0 {
            self.floor.store(1, Ordering::SeqCst);
        }
    }

    /// The catalog, which may be newer than a version that was read before.
    pub fn get(&self) -> Arc<Catalog> {
        self.lock().catalog.clone()
    }

    /// Takes a catalog if it is newer.
    pub(super) fn offer(&self, catalog: &Arc<Catalog>) {
        let mut state = self.lock();
        if catalog.version() > state.catalog.version() {
            state.log = DeltaLog::default();
            self.replace(&mut state, catalog.clone());
        }
    }

    /// Takes a committed catalog if it is newer, and keeps the delta for other nodes.
    pub fn record(&self, catalog: &Arc<Catalog>) -> Result<()> {
        let mut state = self.lock();
        if catalog.version() > state.catalog.version() {
            let delta = Delta::between(&state.catalog, catalog)?;
            state.log.push(delta);
            self.replace(&mut state, catalog.clone());
        }
        Ok(())
    }

    /// Applies a delta if it leads from this catalog to a newer one. Returns the newest catalog in any case.
    pub fn apply(&self, delta: Delta) -> Result<Arc<Catalog>> {
        let mut state = self.lock();
        if delta.version > state.catalog.version()
            && let Some(catalog) = delta.applied_to(&state.catalog)?
        {
            state.log.push(delta);
            self.replace(&mut state, Arc::new(catalog));
        }
        Ok(state.catalog.clone())
    }

    /// The delta from an older version to this catalog, if the log reaches back so far.
    pub fn since(&self, base: u64) -> Option<Delta> {
        self.lock().log.since(base)
    }

    /// The database of a storage, also of one that was dropped lately.
    pub fn database_of(&self, storage: StorageId) -> Option<DatabaseId> {
        let state = self.lock();
        database_in(&state.catalog, storage).or_else(|| state.dropped.get(&storage).copied())
    }

    /// The last version that may have taken partitions from a tablet.
    pub(crate) fn last_release(&self, tablet: TabletId) -> Option<u64> {
        self.lock().released.get(&tablet).copied()
    }

    fn replace(&self, state: &mut State, catalog: Arc<Catalog>) {
        let changed = catalog.tables_changed_since(&state.catalog);
        let keyspaces = changed.iter().filter_map(|id| state.catalog.table(*id)).flat_map(|table| table.keyspaces());
        let removed =
            keyspaces.filter(|id| catalog.keyspace(*id).is_none()).filter_map(|id| state.catalog.keyspace(id));
        for keyspace in removed.cloned().chain(catalog.keyspaces_before_moves(&state.catalog)) {
            state.released.extend(keyspace.tablets().map(|(tablet, _)| (tablet, catalog.version())));
        }
        while state.released.len() > RELEASED_MAX {
            state.released.pop_first();
        }
        let storages = changed.into_iter().filter_map(|id| Some(state.catalog.table(id)?.storage));
        for storage in storages.filter(|storage| catalog.is_gone(*storage)) {
            if state.dropped.len() >= DROPPED_MAX {
                state.dropped.pop_first();
            }
            state.dropped.extend(database_in(&state.catalog, storage).map(|database| (storage, database)));
        }
        self.floor.store(replacement::oldest_checkpoint(&catalog).map_or(0, |oldest| oldest.0), Ordering::SeqCst);
        self.version.store(catalog.version(), Ordering::Release);
        state.catalog = catalog;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The database of a storage. System tables and temporary tables have none.
pub(super) fn database_in(catalog: &Catalog, storage: StorageId) -> Option<DatabaseId> {
    Some(catalog.schema(catalog.table_of_storage(storage)?.schema)?.database)
}
