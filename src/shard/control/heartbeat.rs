//! Heartbeats to the system tablet. Its leader uses them to decide which nodes get replicas and which are replaced.

use super::topology::TopologyStore;
use crate::{
    base::{
        datetime::tzdb,
        features::Features,
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::{Change, Topology, zones},
    error::Result,
    rpc::{Heartbeat, Network, NodeOptions, Router, calls},
    tablet::Tablet,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How often a node sends a heartbeat.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// A node that has been silent for so long gets no replicas.
pub(super) const SILENT: Duration = Duration::from_secs(4);
/// In a large cluster, one confirmation of the leadership serves the heartbeats of this long. A deposed leader may take as many
/// from its successor, which is far from making a node [`SILENT`].
const CONFIRMED_FOR: Duration = Duration::from_millis(250);

/// What the system tablet's leader has heard of each node.
#[derive(Default)]
pub(super) struct Heartbeats {
    last: RefCell<HashMap<NodeId, LastHeartbeat>>,
    /// The term in which the leadership was last confirmed for a heartbeat, and when that began.
    confirmed: Cell<Option<(u64, Duration)>>,
}

#[derive(Clone, Copy)]
struct LastHeartbeat {
    /// When it arrived, or when the node was first missed.
    at: Duration,
    /// Those that the node supports; `None` if no heartbeat has arrived.
    features: Option<Features>,
    /// An operator has removed the node while it was silent.
    is_given_up: bool,
}

impl Heartbeats {
    /// Fails if another replica leads the system tablet, so that the sender of a heartbeat turns to that one.
    pub async fn confirm_leadership(&self, router: &Router, system: &Tablet) -> Result<()> {
        let (term, now) = (system.term(), router.env().now());
        let is_fresh = self.confirmed.get().is_some_and(|(known, at)| known == term && now < at + CONFIRMED_FOR);
        if !is_fresh || !router.topology().is_sparse() {
            system.read_barrier().await?;
            self.confirmed.set(Some((term, now)));
        }
        Ok(())
    }

    pub fn record(&self, node: NodeId, now: Duration, features: Features) {
        self.last.borrow_mut().insert(node, LastHeartbeat { at: now, features: Some(features), is_given_up: false });
    }

    /// Records another sign of life, which says nothing of the node's features.
    pub fn record_answer(&self, node: NodeId, now: Duration) {
        self.record(node, now, self.features_of(node, now).unwrap_or_default());
    }

    /// How long a node has been silent, counted from the start of this leadership at the earliest.
    pub fn silence_of(&self, node: NodeId, now: Duration) -> Duration {
        let missed = LastHeartbeat { at: now, features: None, is_given_up: false };
        now.saturating_sub(self.last.borrow_mut().entry(node).or_insert(missed).at)
    }

    /// Notes an operator's removal of a node. If the node is silent, it counts as dead until its next heartbeat.
    pub fn note_removal(&self, node: NodeId, now: Duration) {
        let is_silent = self.silence_of(node, now) >= SILENT;
        self.last.borrow_mut().entry(node).and_modify(|last| last.is_given_up = is_silent);
    }

    /// Whether a node was removed while it was silent, or has been silent for `replace_after`.
    pub fn is_dead(&self, node: NodeId, now: Duration, replace_after: Duration) -> bool {
        self.silence_of(node, now) >= replace_after || self.last.borrow().get(&node).is_some_and(|it| it.is_given_up)
    }

    /// The features of a node that is known to be alive.
    fn features_of(&self, node: NodeId, now: Duration) -> Option<Features> {
        let is_recent = self.silence_of(node, now) < SILENT;
        self.last.borrow().get(&node)?.features.filter(|_| is_recent)
    }

    /// The other nodes that are not known to be alive. The previous leader may have known one to be dead.
    pub fn silent(&self, topology: &Topology, own: NodeId, now: Duration) -> BTreeSet<NodeId> {
        topology.members.keys().copied().filter(|node| *node != own && self.features_of(*node, now).is_none()).collect()
    }

    /// The features that every member runs with right now. A node that is down may come back with an older program.
    pub fn common_features(&self, topology: &Topology, now: Duration) -> Features {
        let each = topology.live_members().map(|(node, _)| self.features_of(node, now).unwrap_or_default());
        each.fold(topology.common_features(), Features::intersection)
    }

    /// Whether some silent nodes have merely not had time to report.
    pub fn expects_some(&self, topology: &Topology, own: NodeId, now: Duration) -> bool {
        self.silent(topology, own, now).into_iter().any(|node| self.silence_of(node, now) < SILENT)
    }

    pub fn clear(&self) {
        self.last.borrow_mut().clear();
    }
}

/// False from the arrival of a catalog at a node that was cut off until its next heartbeat is answered.
pub(crate) fn topology_fits_catalog(router: &Router) -> bool {
    router.tablets().clock().shared().newest_catalog().topology_lease.covers_catalog() || !router.has_other_nodes()
}

/// Sends heartbeats as long as this node is a member, and installs the topology of each reply.
pub(super) async fn run(store: Rc<TopologyStore>, network: Network) {
    let router = &store.router;
    while !network.has_left() {
        let NodeOptions { own, host, port, identity, .. } = network.options;
        let (catalog, topology) = (router.catalog().version(), router.topology().version);
        let (mut build, hostname) = (Box::new(network.options.build.clone()), network.options.hostname.clone());
        if tzdb::version() != tzdb::UNRECORDED_VERSION {
            build.time_zones = Some(tzdb::version().into());
        }
        let heartbeat = Heartbeat { node: own, host, port, folder: identity, catalog, topology, build, hostname };
        let sent_at = router.env().now();
        match async { store.install(send(router, heartbeat).await?).await }.await {
            Ok(()) => router.tablets().clock().shared().newest_catalog().topology_lease.extend(sent_at + SILENT),
            Err(error) => tracing::debug!(%error, "the cluster does not say which nodes there are"),
        }
        let zone = network.options.zone;
        if zones::zone_of(&router.topology(), own) != zone {
            // The next round repeats a request that has failed.
            let _ = router.env().timeout(INTERVAL, Box::pin(store.request(Change::SetZone { node: own, zone }))).await;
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
