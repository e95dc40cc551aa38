//! The nodes of a cluster in one process, and how they start together.

use crate::{
    base::sqlstate::SqlState,
    client::KvClient,
    config::NodeConfig,
    env::{queue::Sender, threads},
    error::{Error, Result},
    node::{Node, call::Command},
};
use std::{
    net::SocketAddr,
    sync::{Mutex, PoisonError},
};

/// One node of a [`NodeCluster`](super::NodeCluster).
pub struct ClusterMember {
    pub(super) config: NodeConfig,
    /// `None` while it is stopped.
    pub(super) node: Option<Node>,
    pub(super) client: KvClient,
}

impl ClusterMember {
    /// `node_0`, `node_1`, and so on.
    pub fn node_id(&self) -> &str {
        &self.config.node_id
    }

    /// Its settings, with its ports and its data directory.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// A client that sends all calls to this node. Its user has the node's name.
    pub fn client(&self) -> &KvClient {
        &self.client
    }

    /// The node, for SQL and the shard-local calls. Fails with 57P01 while it is stopped.
    pub fn node(&self) -> Result<&Node> {
        self.node.as_ref().ok_or_else(|| {
            Error::new(SqlState::ADMIN_SHUTDOWN, format!("node \"{}\" is stopped", self.node_id()))
                .with_hint("NodeCluster::start_node starts it again.")
        })
    }

    /// Where drivers reach it.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.config.host, self.config.port)
    }

    /// The URL of its console, if it serves HTTP.
    pub fn console_url(&self) -> Option<String> {
        let address = SocketAddr::new(self.config.client_host(), self.config.http_port);
        (address.port() != 0).then(|| format!("http://{address}/"))
    }
}

/// The queues of the cores that are starting, and the first failure.
#[derive(Default)]
struct Launches {
    cores: Vec<Sender<Command>>,
    failure: Option<Error>,
}

/// Starts nodes at once, since each waits for the others. If one fails, the others are told to stop waiting.
pub(super) fn start_together(configs: Vec<NodeConfig>) -> Result<Vec<Node>> {
    let launches = Mutex::new(Launches::default());
    let update = |cores: &[Sender<Command>], failure: Option<Error>| {
        let mut launches = launches.lock().unwrap_or_else(PoisonError::into_inner);
        launches.cores.extend_from_slice(cores);
        launches.failure = launches.failure.take().or(failure);
        if launches.failure.is_some() {
            // A core that is gone needs no telling.
            launches.cores.drain(..).for_each(|core| drop(core.try_send(Command::Stop)));
        }
    };
    let start = |config| {
        Node::start_observed(config, crate::node::Host::Library, &|cores| update(cores, None))
            .map_err(|error| update(&[], Some(error)))
    };
    let nodes = threads::in_parallel(configs, start).into_iter().flatten().collect();
    launches.into_inner().unwrap_or_else(PoisonError::into_inner).failure.map_or(Ok(nodes), Err)
}

/// Stops nodes at once, and gives the first failure.
pub(super) fn stop_together(nodes: Vec<Node>) -> Result<()> {
    nodes.iter().for_each(Node::tell_all_to_stop);
    let outcomes: Vec<Result<()>> = nodes.into_iter().map(Node::stop).collect();
    outcomes.into_iter().collect()
}
