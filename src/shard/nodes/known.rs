//! What a core knows of the cluster: the newest topology it has heard of, and, where the system tablet is led, who lives.

use super::Nodes;
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, ShardId},
        sqlstate::SqlState,
    },
    cluster::{Member, Reads, Seat, Topology},
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    shard::Shard,
    transport::{Affiliation, LinkState, Peer, PeerAddress},
};
use serde::{Deserialize, Serialize};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// A node that was silent for so long gets no replicas.
const SILENT: Duration = Duration::from_secs(4);

/// Settings.
#[derive(Clone, Debug)]
pub struct Options {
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
}

/// What a node says once a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOfLife {
    pub node: NodeId,
    pub host: IpAddr,
    pub port: u16,
    /// Names its data folder.
    pub folder: u64,
    /// The versions of the catalog and of the topology that it knows.
    pub catalog: u64,
    pub topology: u64,
}

/// See the module.
pub(super) struct Known {
    options: Options,
    topology: RefCell<Arc<Topology>>,
    /// The row of the system tablet that was decoded last, and what it says: it is read far more often than changed.
    stored: RefCell<(Vec<u8>, Arc<Topology>)>,
    news: Signal,
    /// The topology is being written to disk.
    is_keeping: Cell<bool>,
    kept: Signal,
    /// When each node was last heard of (true), or first missed.
    heard: RefCell<HashMap<NodeId, (Duration, bool)>>,
}

impl Known {
    pub fn new(options: Options) -> Known {
        Known {
            options,
            topology: RefCell::default(),
            stored: RefCell::default(),
            news: Signal::new(),
            is_keeping: Cell::new(false),
            kept: Signal::new(),
            heard: RefCell::default(),
        }
    }
}

/// The right to write the topology to disk; given back when it is dropped.
pub(super) struct Turn(Nodes);

impl Drop for Turn {
    fn drop(&mut self) {
        let known = &self.0.0.known;
        known.is_keeping.set(false);
        known.kept.set();
    }
}

impl Nodes {
    /// This node.
    pub fn own(&self) -> NodeId {
        self.0.known.options.own
    }

    /// The newest topology this core has heard of.
    pub fn topology(&self) -> Arc<Topology> {
        self.0.known.topology.borrow().clone()
    }

    /// The topology that a row of the system tablet holds.
    pub(super) fn decode_stored(&self, row: Vec<u8>) -> Result<Arc<Topology>> {
        let mut stored = self.0.known.stored.borrow_mut();
        if stored.0 != row {
            let decoded = rmp_serde::from_slice(&row);
            let decoded =
                decoded.map_err(|cause| Error::corrupt(format!("the topology cannot be decoded: {cause}")))?;
            *stored = (row, Arc::new(decoded));
        }
        Ok(stored.1.clone())
    }

    /// Whether this node is no member any more.
    pub fn has_left(&self) -> bool {
        self.check_own().is_err()
    }

    /// Why this node is no member any more, if it is none.
    pub fn check_own(&self) -> Result<()> {
        let options = &self.0.known.options;
        self.0.known.topology.borrow().own(&options.name, options.identity).map(drop)
    }

    /// Whether this core has a connection to a node.
    pub fn reaches(&self, node: NodeId) -> bool {
        let links = self.0.transport.status(node);
        node == self.own() || links.iter().any(|link| link.state == LinkState::Connected)
    }

    /// Whether this core tries to reach a node and does not. Of one that it has nothing to tell it knows nothing.
    pub fn misses(&self, node: NodeId) -> bool {
        let links = self.0.transport.status(node);
        !self.reaches(node) && links.iter().any(|link| link.state != LinkState::Idle)
    }

    /// Resolves when a new topology was heard of.
    pub async fn news(&self) {
        self.0.known.news.wait().await;
    }

    /// Looks after replicas on this core and, on the first, after what is new and who waits for whom.
    pub fn begin(&self, shard: &Shard) {
        let settling = super::settle::run(shard.clone(), self.clone());
        shard.keep(TaskClass::Background, settling);
        if self.topology().settings.reads != Reads::Lease {
            shard.keep(TaskClass::Background, shard.clone().stay_informed());
        }
        if shard.id() == ShardId(0) {
            shard.keep(TaskClass::Background, super::topology::announce(shard.clone(), self.clone()));
            shard.keep(TaskClass::Background, super::deadlocks::run(shard.clone(), self.clone()));
            shard.keep(TaskClass::Replication, super::ping::run(shard.clone(), self.clone()));
        }
    }

    /// Begins the replicas that shall be on this core.
    pub async fn place(&self, shard: &Shard) -> Result<()> {
        let Some(replicas) = shard.replicas() else { return Ok(()) };
        let (topology, seat) = (self.topology(), self.seat(shard));
        match super::settle::place(replicas, self, &topology, seat).await {
            // A full disk does not keep the others from serving; it is tried again.
            Err(error)
                if error.state() == SqlState::DISK_FULL
                    && !super::settle::lacks_founders(replicas, &topology, seat) =>
            {
                tracing::warn!(%error, "replicas of this core are not where they shall be");
                Ok(())
            }
            placed => placed,
        }
    }

    pub(super) fn seat(&self, shard: &Shard) -> Seat {
        Seat { node: self.own(), core: shard.id() }
    }

    /// What this node says of itself, to one that knows this catalog.
    pub(super) fn sign_of_life(&self, catalog: u64) -> SignOfLife {
        let Options { own, host, port, identity, .. } = self.0.known.options;
        SignOfLife { node: own, host, port, folder: identity, catalog, topology: self.topology().version }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.0.known.options.folder
    }

    pub(super) fn replace_after(&self) -> Duration {
        self.topology().settings.replace_after.map_or(self.0.known.options.replace_after, Duration::from_secs)
    }

    /// Whether a peer is the member that it says it is.
    pub(super) fn knows(&self, peer: &Peer) -> bool {
        let topology = self.0.known.topology.borrow();
        let is_it = |member: &Member| member.name == *peer.name && member.has(peer.folder);
        !peer.affiliation.cluster.differs(topology.id) && topology.members.get(&peer.node).is_some_and(is_it)
    }

    /// Makes a topology the current one on this core.
    pub(super) fn install(&self, topology: Arc<Topology>) {
        let before = self.0.known.topology.replace(topology.clone());
        let transport = &self.0.transport;
        let terms = if topology.has_begun() { String::new() } else { topology.terms() };
        transport.set_affiliation(Affiliation { cluster: topology.id, terms: terms.into() });
        for node in before.members.keys().filter(|node| !topology.members.contains_key(node)) {
            transport.remove_peer(*node);
        }
        let address = |member: &Member| PeerAddress { name: member.name.clone(), cores: member.addresses() };
        // This node is a peer of itself: a replica that leads sends all it has to the core of the same node that takes its place.
        for (node, member) in &topology.members {
            if before.members.get(node).map(address) != Some(address(member)) {
                transport.set_peer(*node, address(member));
            }
        }
        self.0.known.news.set();
    }

    /// Whether a topology is being written to disk.
    pub(super) fn is_keeping(&self) -> bool {
        self.0.known.is_keeping.get()
    }

    pub(super) async fn turn_to_keep(&self) -> Turn {
        while self.0.known.is_keeping.replace(true) {
            self.0.known.kept.wait().await;
        }
        Turn(self.clone())
    }

    pub(super) fn heard_of(&self, node: NodeId, now: Duration) {
        self.0.known.heard.borrow_mut().insert(node, (now, true));
    }

    /// How long a node has been silent. Who was not heard of since this core looks after the nodes gets as much time as if it had
    /// been.
    pub(super) fn silence_of(&self, node: NodeId, now: Duration) -> Duration {
        now.saturating_sub(self.0.known.heard.borrow_mut().entry(node).or_insert((now, false)).0)
    }

    /// The other nodes that are not known to answer. Who looked after the nodes before may have known that one is dead.
    pub(super) fn silent(&self, topology: &Topology, now: Duration) -> BTreeSet<NodeId> {
        let is_silent = |node: &NodeId| self.silence_of(*node, now) >= SILENT || !self.has_heard_of(*node);
        topology.members.keys().copied().filter(|node| *node != self.own() && is_silent(node)).collect()
    }

    /// Whether some of them are silent only because they have not had the time to say something.
    pub(super) fn expects_some(&self, topology: &Topology, now: Duration) -> bool {
        self.silent(topology, now).into_iter().any(|node| self.silence_of(node, now) < SILENT)
    }

    /// Whether a node was heard of at all since this core looks after the nodes.
    fn has_heard_of(&self, node: NodeId) -> bool {
        self.0.known.heard.borrow().get(&node).is_some_and(|(_, is_certain)| *is_certain)
    }

    pub(super) fn forget_who_lives(&self) {
        self.0.known.heard.borrow_mut().clear();
    }
}
