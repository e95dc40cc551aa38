//! Tells any thread which core of the node serves a key, without asking a core.

use crate::{
    base::ids::{ShardId, TabletId},
    cluster::Topology,
    kv::records::RecordLayout,
    rpc::Router,
    txn::Sequencer,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

/// The node's view of `kv.records` and of its own replicas.
pub(super) struct Routes {
    /// It has the newest catalog of any core.
    sequencer: Arc<Sequencer>,
    /// With the version of its catalog; `None` if the table is unusable.
    layout: RwLock<(u64, Option<RecordLayout>)>,
    /// The core that has this node's replica of each tablet. Only that one can lead the tablet here.
    cores: RwLock<BTreeMap<TabletId, ShardId>>,
}

impl Routes {
    pub fn new(sequencer: Arc<Sequencer>) -> Routes {
        Routes { sequencer, layout: RwLock::default(), cores: RwLock::default() }
    }

    /// `None` if the node has no replica of the key's tablet, or the key cannot be stored.
    pub fn core_of(&self, key: &[u8]) -> Option<ShardId> {
        self.core_of_tablet(self.tablet_of(key)?)
    }

    /// The core that has this node's replica of a tablet.
    #[inline]
    pub fn core_of_tablet(&self, tablet: TabletId) -> Option<ShardId> {
        self.cores.read().unwrap_or_else(PoisonError::into_inner).get(&tablet).copied()
    }

    fn tablet_of(&self, key: &[u8]) -> Option<TabletId> {
        let newest = self.sequencer.newest_catalog();
        let cached = self.layout.read().unwrap_or_else(PoisonError::into_inner);
        if cached.0 == newest.version() {
            return cached.1.as_ref()?.tablet_of(key).ok();
        }
        drop(cached);
        let catalog = newest.get();
        let mut cached = self.layout.write().unwrap_or_else(PoisonError::into_inner);
        *cached = (catalog.version(), RecordLayout::resolve(&catalog).ok());
        cached.1.as_ref()?.tablet_of(key).ok()
    }

    /// Takes the router's topology now, and returns a task that takes each later one.
    pub fn follow(self: Arc<Self>, router: Router) -> impl Future<Output = ()> {
        self.take(&router, &router.topology());
        async move {
            loop {
                self.take(&router, &router.topology());
                router.topology_changed().await;
            }
        }
    }

    fn take(&self, router: &Router, topology: &Topology) {
        let own_core = |tablet: &TabletId| {
            let replica = topology.places(*tablet).find(|place| place.seat.node == router.node());
            Some((*tablet, router.local_core(*tablet).or(replica.map(|place| place.seat.core))?))
        };
        *self.cores.write().unwrap_or_else(PoisonError::into_inner) =
            topology.tablets.keys().filter_map(own_core).collect();
    }
}
