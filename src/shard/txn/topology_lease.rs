//! Whether a node's topology is new enough for its catalog.
//!
//! The two travel separately. After a network partition, a node may learn that rows have moved to a multi-leader tablet before it
//! learns that its replica of that tablet was replaced, and so never received them. A replica is replaced without its knowledge only
//! after a long silence, so a catalog that arrives soon after an answered heartbeat is trusted. That misses one case: a node that
//! reaches the system tablet but not the other replicas, if both the eviction and the move fall between two of its heartbeats.

use crate::catalog::Catalog;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Two times of the monotonic clock, in microseconds. All cores of a node share them.
#[derive(Debug, Default)]
pub struct TopologyLease {
    expires: AtomicU64,
    catalog_arrival: AtomicU64,
}

impl TopologyLease {
    /// Declares the installed topology fit for any catalog that arrives up to this time.
    pub fn extend(&self, until: Duration) {
        self.expires.fetch_max(until.as_micros() as u64, Ordering::AcqRel);
    }

    /// Records that a core installs a catalog in which rows may have moved.
    pub(super) fn note_catalog(&self, now: Duration) {
        self.catalog_arrival.fetch_max(now.as_micros() as u64, Ordering::AcqRel);
    }

    /// Whether the newest catalog arrived within the lease. It stays true on a node that is cut off.
    pub fn covers_catalog(&self) -> bool {
        self.catalog_arrival.load(Ordering::Acquire) <= self.expires.load(Ordering::Acquire)
    }
}

/// Whether a multi-leader table has another storage than before, as after a change of its replication.
pub(super) fn replaces_storage(before: &Catalog, now: &Catalog) -> bool {
    let mut changed = now.tables_changed_since(before).into_iter().filter_map(|id| before.table(id).zip(now.table(id)));
    changed.any(|(old, new)| new.is_multi() && old.storage != new.storage)
}
