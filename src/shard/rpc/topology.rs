//! A core's cache of the topology. An outdated one does no harm: a node that has no replica any more names the current ones.

use crate::{cluster::Topology, env::signal::Signal};
use std::{cell::RefCell, sync::Arc};

/// The newest topology that a core has seen.
pub(super) struct TopologyCache {
    current: RefCell<Arc<Topology>>,
    pub changed: Signal,
}

impl TopologyCache {
    pub fn new(topology: Topology) -> TopologyCache {
        TopologyCache { current: RefCell::new(Arc::new(topology)), changed: Signal::new() }
    }

    pub fn get(&self) -> Arc<Topology> {
        self.current.borrow().clone()
    }

    /// Reads it without touching the reference count, which all cores share.
    pub fn with<R>(&self, read: impl FnOnce(&Topology) -> R) -> R {
        read(&self.current.borrow())
    }

    /// Returns the previous one.
    pub fn replace(&self, topology: Arc<Topology>) -> Arc<Topology> {
        let before = self.current.replace(topology);
        self.changed.set();
        before
    }
}
