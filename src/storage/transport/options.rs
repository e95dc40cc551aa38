//! What a transport is told when it is opened.

use super::{Credentials, Reloadable};
use crate::{
    base::{
        features::Build,
        ids::{NodeId, ShardId},
    },
    observe::metrics::ShardRegistry,
};
use std::{net::SocketAddr, ops::RangeInclusive, time::Duration};

/// Versions of the protocol that this program speaks.
pub const VERSIONS: RangeInclusive<u32> = 1..=2;

/// From this version on the side that was connected to may ask as well.
pub(super) const BOTH_ASK: u32 = 2;

/// What a transport is for, which decides the certificate that it shows and the connections that it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A node of a cluster. It takes connections from nodes and clients.
    Member,
    /// A node outside any cluster. It takes connections from clients only.
    SingleNode,
    /// The same with a client's certificate.
    Router,
    /// It takes no connections. The numbers in its address book are its own, and the names are those that it expects in the
    /// certificates: a host, or [`node_name`](super::identity::node_name).
    Client,
}

/// One core's transport.
#[derive(Clone)]
pub struct Options {
    pub role: Role,
    /// This node.
    pub node: NodeId,
    /// Its name, as its certificate has it.
    pub name: String,
    /// Names the data folder, as long as the node has the same; 0: not known.
    pub folder: u64,
    /// How many cores it has; 0: not known.
    pub cores: u16,
    /// This core.
    pub core: ShardId,
    /// The cluster; nodes of another are refused.
    pub cluster: String,
    /// Where this core listens for peers.
    pub address: SocketAddr,
    /// Certificates. The simulator needs none.
    pub credentials: Option<Credentials>,
    /// If set, new connections use its current value instead of `credentials`. It must be of the same cluster.
    pub renewed: Option<Reloadable<Credentials>>,
    /// After so much silence a connection is tried, so that ways through firewalls stay open and its end is noticed.
    pub keep_alive: Duration,
    /// After so much silence a connection counts as lost.
    pub idle_timeout: Duration,
    /// How long connecting may take.
    pub connect_timeout: Duration,
    /// How long to wait after a first failure before connecting again; it doubles with each further one, with a random
    /// part, so that many do not come back at once.
    pub back_off: Duration,
    /// The longest such wait.
    pub back_off_max: Duration,
    /// How long [`super::Transport::close`] lets requests under way end.
    pub close_grace: Duration,
    /// The largest datagram that is tried; each connection finds out what its way carries (RFC 8899). 8952 fits jumbo frames.
    pub mtu_max: u16,
    /// Versions of the protocol to offer.
    pub versions: RangeInclusive<u32>,
    /// What this node announces about its program.
    pub build: Build,
    /// Where to count.
    pub metrics: ShardRegistry,
}

impl Options {
    /// What must be said; the rest as usual.
    pub fn new(
        (node, name): (NodeId, &str),
        core: ShardId,
        cluster: &str,
        address: SocketAddr,
        metrics: ShardRegistry,
    ) -> Options {
        Options {
            role: Role::Member,
            node,
            name: name.to_owned(),
            folder: 0,
            cores: 0,
            core,
            cluster: cluster.to_owned(),
            address,
            credentials: None,
            renewed: None,
            keep_alive: Duration::from_secs(2),
            idle_timeout: Duration::from_secs(8),
            connect_timeout: Duration::from_secs(3),
            back_off: Duration::from_millis(50),
            back_off_max: Duration::from_secs(5),
            close_grace: Duration::from_secs(5),
            mtu_max: 8952,
            versions: VERSIONS,
            build: Build::current(),
            metrics,
        }
    }
}
