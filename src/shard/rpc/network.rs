//! A core's connections to the other nodes of its cluster.

use super::{lock_wait::LockWaitBudget, route::LeaderCache, topology::TopologyCache};
use crate::{
    base::{
        features::{Build, Feature},
        ids::{NodeId, Seat, ShardId, TabletId},
    },
    cluster::{Member, Topology},
    env::Env,
    error::Result,
    replication::raft::ReplicaId,
    rpc::{Response, codec},
    tablet::raft::{Kind, Link},
    transport::{Affiliation, Class, ClientHandler, LinkState, LinkStatus, Peer, PeerAddress, Received, Transport},
};
use bytes::Bytes;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    ops::Deref,
    path::PathBuf,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How long a part of a tablet snapshot may take.
const PART_MAX: Duration = Duration::from_secs(60);
/// How long a call to one particular core may take.
const DIRECT_CALL_MAX: Duration = Duration::from_secs(2);
/// See [`Transport::close_unused`].
const UNUSED_PERIOD: Duration = Duration::from_secs(5);

/// This node as a member of its cluster.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// This node, its name, and what names its data folder.
    pub own: NodeId,
    pub name: String,
    pub identity: u64,
    /// Where it listens now; the topology may still say what was before.
    pub host: IpAddr,
    pub port: u16,
    /// Where it keeps the topology.
    pub folder: PathBuf,
    /// After so much silence the replicas of a node are made anew on others.
    pub replace_after: Duration,
    pub build: Build,
    /// The name that it advertises, if that is no address.
    pub hostname: Option<String>,
    pub zone: Option<crate::base::zone::Zone>,
    /// The hosts and ports of `--join`.
    pub seeds: Vec<(String, u16)>,
}

/// The transport, kept in step with the topology. Cheap to clone.
#[derive(Clone)]
pub struct Network(Rc<Connections>);

/// The state behind a [`Network`].
pub struct Connections {
    pub options: NodeOptions,
    pub(super) transport: Transport,
    pub(super) leaders: LeaderCache,
    pub(super) lock_waits: LockWaitBudget,
    /// The nodes that have just said that they stop.
    pub(super) stopping: RefCell<BTreeSet<NodeId>>,
    topology: Rc<TopologyCache>,
    /// The members that were found at another address than the topology has.
    redirects: RefCell<BTreeMap<NodeId, SocketAddr>>,
}

impl Deref for Network {
    type Target = Connections;

    fn deref(&self) -> &Connections {
        &self.0
    }
}

impl Network {
    pub(super) fn new(transport: Transport, topology: Rc<TopologyCache>, options: NodeOptions) -> Network {
        let (leaders, lock_waits, stopping, redirects) = Default::default();
        Network(Rc::new(Connections { options, transport, leaders, lock_waits, stopping, topology, redirects }))
    }

    /// The connections of a node whose shards are not open, which only greets the other members.
    pub fn without_router(transport: Transport, topology: Topology, options: NodeOptions) -> Network {
        let network = Network::new(transport, Rc::new(TopologyCache::new(Topology::default())), options);
        network.install(Arc::new(topology));
        network
    }

    /// Has the core's endpoint take connections from clients, too.
    pub fn serve_clients(&self, handler: Rc<dyn ClientHandler>) {
        self.transport.serve_clients(handler);
    }

    /// This node's number.
    pub fn own(&self) -> NodeId {
        self.options.own
    }

    /// The newest topology that this core has seen.
    pub fn topology(&self) -> Arc<Topology> {
        self.topology.get()
    }

    /// Makes a topology the current one, and updates the transport's peers.
    pub fn install(&self, topology: Arc<Topology>) {
        let before = self.topology.replace(topology.clone());
        let transport = &self.transport;
        let zone = self.options.zone;
        transport.set_affiliation(match topology.has_begun() {
            true => Affiliation { cluster: topology.id, terms: "".into(), features: topology.features, zone },
            false => {
                Affiliation { cluster: topology.id, terms: topology.terms().into(), zone, ..Affiliation::default() }
            }
        });
        for node in before.members.keys().filter(|node| !topology.members.contains_key(node)) {
            transport.remove_peer(*node);
        }
        // This node is a peer of itself: a replica that leads sends all it has to the core of the same node that takes its place.
        for (node, member) in &topology.members {
            let known = before.members.get(node);
            let has_moved = known.is_none_or(|known| known.address() != member.address());
            if has_moved {
                self.redirects.borrow_mut().remove(node);
            }
            if has_moved || known.is_some_and(|known| (&known.name, known.cores) != (&member.name, member.cores)) {
                self.update_peer(*node, member);
            }
        }
        self.redirects.borrow_mut().retain(|node, _| topology.members.contains_key(node));
    }

    fn update_peer(&self, node: NodeId, member: &Member) {
        if member.is_lost {
            return self.transport.retire_peer(node, &member.name);
        }
        let first = self.address_of(node, member);
        let cores = (0..member.cores).map(|core| SocketAddr::new(first.ip(), first.port().saturating_add(core)));
        self.transport.set_peer(node, PeerAddress { name: member.name.clone(), cores: cores.collect() });
    }

    /// Where this core looks for the first core of a member.
    pub fn address_of(&self, node: NodeId, member: &Member) -> SocketAddr {
        match node == self.own() {
            true => SocketAddr::new(self.options.host, self.options.port),
            false => self.redirects.borrow().get(&node).copied().unwrap_or(member.address()),
        }
    }

    /// Uses another address for a member, until the topology has a new one.
    pub fn redirect(&self, node: NodeId, address: SocketAddr) {
        if let Some(member) = self.topology().members.get(&node) {
            self.redirects.borrow_mut().insert(node, address);
            self.update_peer(node, member);
        }
    }

    /// The address from which a member's first core last connected to this one.
    pub fn source_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.transport.source_of(node)
    }

    /// Whether a member's first core answers at an address.
    pub async fn is_at(&self, node: NodeId, address: SocketAddr) -> bool {
        self.transport.probe(node, address).await.is_some_and(|peer| self.is_member(&peer))
    }

    /// Fails with the reason if this node is no member any more.
    pub fn check_membership(&self) -> Result<()> {
        self.topology.with(|topology| topology.own(&self.options.name, self.options.identity).map(drop))
    }

    pub(super) fn is_multi(&self, tablet: TabletId) -> bool {
        self.topology.with(|topology| topology.is_multi(tablet))
    }

    /// Whether this node is no member any more.
    pub fn has_left(&self) -> bool {
        self.check_membership().is_err()
    }

    /// Whether a peer is the member that it claims to be.
    pub fn is_member(&self, peer: &Peer) -> bool {
        let matches = |member: &Member| member.name == *peer.name && member.has(peer.folder);
        self.topology.with(|topology| {
            !peer.affiliation.cluster.differs(topology.id)
                && topology.members.get(&peer.node).is_some_and(matches)
                // Its connection may be older than the features.
                && topology.features.without(peer.build.features).is_empty()
        })
    }

    /// The program that a member runs. What it said when this core last connected is fresher than the topology.
    pub fn build_of(&self, node: NodeId, member: &Member) -> Build {
        if node == self.own() {
            return self.options.build.clone();
        }
        let mut connected = self.links(node).into_iter().filter(|link| link.state == LinkState::Connected);
        let peer = connected.find_map(|link| link.peer);
        peer.map_or_else(|| member.build.clone(), |peer| Build::clone(&peer.build))
    }

    /// The state of this core's connections to a node.
    pub fn links(&self, node: NodeId) -> Vec<LinkStatus> {
        self.transport.status(node)
    }

    /// What this core has received from other nodes in one class of traffic.
    pub fn received(&self, class: Class) -> Received {
        self.transport.received(class)
    }

    /// The bytes that this core has received from all members.
    pub fn received_bytes(&self) -> u64 {
        self.topology().members.values().map(|member| self.transport.received_bytes(&member.name)).sum()
    }

    /// Whether this core is connected to a node. A large cluster keeps no unused connections, so there a node counts as reached
    /// until connecting to it fails.
    pub fn reaches(&self, node: NodeId) -> bool {
        if node == self.own() {
            return true;
        }
        let links = self.links(node);
        let has_failed = || self.has_lost(node) || links.iter().any(|link| link.state == LinkState::BackingOff);
        links.iter().any(|link| link.state == LinkState::Connected)
            || (self.topology.with(Topology::is_sparse) && !has_failed())
    }

    /// Whether this core tries to reach a node and fails. False for a node that it has nothing to send to.
    pub fn misses(&self, node: NodeId) -> bool {
        let is_lost = self.topology.with(|topology| topology.members.get(&node).is_some_and(|member| member.is_lost));
        is_lost || (!self.reaches(node) && self.links(node).iter().any(|link| link.state != LinkState::Idle))
    }

    /// Closes this core's unused connections while the cluster is large, until it is cancelled.
    pub async fn close_unused(self, env: Env) {
        loop {
            env.sleep(UNUSED_PERIOD).await;
            if self.topology.with(Topology::is_sparse) {
                self.transport.close_unused();
            }
        }
    }

    /// Whether the connection to a node's first core is known to be broken.
    pub fn has_lost(&self, node: NodeId) -> bool {
        self.transport.has_lost(node, ShardId(0))
    }

    /// Connects to a core, unless there is a connection or the back-off has not passed.
    pub fn dial(&self, seat: Seat) {
        self.transport.send(seat.node, seat.core, Class::Operations, Bytes::new());
    }

    /// Sends an encoded call to one core of another node. The outer result tells whether it has replied.
    pub(super) async fn call(&self, seat: Seat, class: Class, body: Bytes) -> Result<Result<Response>> {
        let answer = self.transport.call(seat.node, seat.core, class, body, DIRECT_CALL_MAX).await?;
        Ok(codec::decode::<Result<Response>>(&answer, None).and_then(|reply| reply))
    }
}

impl Link for Network {
    fn is_enabled(&self, feature: Feature) -> bool {
        self.topology.with(|topology| topology.is_enabled(feature))
    }

    fn name_of(&self, node: NodeId) -> String {
        self.topology().name_of(node)
    }

    fn transfer_bytes_per_second_max(&self) -> Option<u64> {
        let topology = self.topology();
        topology.settings.max_transfer_rate?.checked_div(topology.members.get(&self.own())?.cores.into())
    }

    fn seats(&self, tablet: TabletId) -> Vec<Seat> {
        self.topology().places(tablet).map(|place| place.seat).collect()
    }

    fn core_of(&self, replica: ReplicaId, tablet: TabletId) -> Option<ShardId> {
        let topology = self.topology();
        let id = (replica.node, replica.incarnation);
        topology.places(tablet).find(|place| place.id() == id).map(|place| place.seat.core)
    }

    fn send(&self, node: NodeId, core: ShardId, kind: Kind, message: Bytes) {
        let class = match kind {
            Kind::Signal => Class::Control,
            Kind::Entries => Class::Entries,
        };
        self.transport.send(node, core, class, message);
    }

    fn ask(&self, node: NodeId, core: ShardId, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes>>>> {
        let transport = self.transport.clone();
        Box::pin(async move { transport.call(node, core, Class::Bulk, request, PART_MAX).await })
    }
}
