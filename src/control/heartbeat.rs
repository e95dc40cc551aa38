//! Heartbeats to the system tablet. Its leader uses them to decide which nodes get replicas and which are replaced.

use super::topology::TopologyStore;
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::Topology,
    error::Result,
    rpc::{Heartbeat, Network, NodeOptions, Router, calls},
};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

/// How often a node sends a heartbeat.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// A node that has been silent for so long gets no replicas.
const SILENT: Duration = Duration::from_secs(4);

/// For each node, when its last heartbeat arrived (true) or when it was first missed (false).
#[derive(Default)]
pub(super) struct Heartbeats(RefCell<HashMap<NodeId, (Duration, bool)>>);

impl Heartbeats {
    pub fn record(&self, node: NodeId, now: Duration) {
        self.0.borrow_mut().insert(node, (now, true));
    }

    /// How long a node has been silent, counted from the start of this leadership at the earliest.
    pub fn silence_of(&self, node: NodeId, now: Duration) -> Duration {
        now.saturating_sub(self.0.borrow_mut().entry(node).or_insert((now, false)).0)
    }

    /// The other nodes that are not known to be alive. The previous leader may have known one to be dead.
    pub fn silent(&self, topology: &Topology, own: NodeId, now: Duration) -> BTreeSet<NodeId> {
        let has_reported = |node: &NodeId| self.0.borrow().get(node).is_some_and(|(_, arrived)| *arrived);
        let is_silent = |node: &NodeId| self.silence_of(*node, now) >= SILENT || !has_reported(node);
        topology.members.keys().copied().filter(|node| *node != own && is_silent(node)).collect()
    }

    /// Whether some silent nodes have merely not had time to report.
    pub fn expects_some(&self, topology: &Topology, own: NodeId, now: Duration) -> bool {
        self.silent(topology, own, now).into_iter().any(|node| self.silence_of(node, now) < SILENT)
    }

    pub fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

/// Sends heartbeats as long as this node is a member, and installs the topology of each reply.
pub(super) async fn run(store: Rc<TopologyStore>, network: Network) {
    let router = &store.router;
    while !network.has_left() {
        let NodeOptions { own, host, port, identity, .. } = network.options;
        let (catalog, topology) = (router.catalog().version(), router.topology().version);
        let heartbeat = Heartbeat { node: own, host, port, folder: identity, catalog, topology };
        if let Err(error) = async { store.install(send(router, heartbeat).await?).await }.await {
            tracing::debug!(%error, "the cluster does not say which nodes there are");
        }
        router.env().sleep(INTERVAL).await;
    }
}

async fn send(router: &Router, heartbeat: Heartbeat) -> Result<Arc<Topology>> {
    let announce = || calls::Announce { heartbeat: heartbeat.clone() };
    let mut reply = router.call(CLUSTER_SYSTEM_TABLET, announce()).await;
    // This node's idea of where the system tablet is may be long outdated, so any other node is asked.
    for node in router.topology().members.keys().copied().filter(|node| *node != router.node()) {
        if reply.is_ok() {
            break;
        }
        reply = router.call_at(Seat { node, core: ShardId(0) }, CLUSTER_SYSTEM_TABLET, announce()).await;
    }
    reply
}
