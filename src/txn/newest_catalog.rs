//! The newest catalog that any core of a node has installed, for threads that are not cores.

use crate::catalog::Catalog;
use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// A catalog whose version can be read without a lock.
#[derive(Debug, Default)]
pub struct NewestCatalog {
    version: AtomicU64,
    catalog: Mutex<Arc<Catalog>>,
}

impl NewestCatalog {
    /// The catalog's version; 0 before the first is installed.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The catalog, which may be newer than a version that was read before.
    pub fn get(&self) -> Arc<Catalog> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes a catalog if it is newer.
    pub(super) fn offer(&self, catalog: &Arc<Catalog>) {
        let mut current = self.catalog.lock().unwrap_or_else(PoisonError::into_inner);
        if catalog.version() > current.version() {
            *current = catalog.clone();
            self.version.store(catalog.version(), Ordering::Release);
        }
    }
}
