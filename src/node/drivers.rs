//! Where one core takes drivers and routers: at its UDP port, which in a cluster it shares with the other nodes.

use super::certificate_watch::CertificateWatch;
use crate::{
    config::NodeConfig,
    coordinator::Coordinator,
    error::Result,
    observe::metrics::Registry,
    server::{Security, kv},
    transport::{self, Role, Transport},
};
use std::{net::SocketAddr, path::Path, rc::Rc, time::Duration};

/// How long requests may take to end after their statements were cancelled.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// One core's server of the key-value protocol.
pub(super) struct DriverListener {
    server: Rc<kv::Server>,
    /// Only a single node has an endpoint for clients alone.
    own_endpoint: Option<Transport>,
}

impl DriverListener {
    /// Begins to serve. A single node does so only with a certificate, on its first `cores` cores, and runs on if it cannot.
    pub async fn open(
        coordinator: &Coordinator,
        config: &NodeConfig,
        cores: u16,
        registry: &Registry,
        watch: &CertificateWatch,
        security: Security,
    ) -> DriverListener {
        let (shard, network) = (coordinator.shard(), coordinator.shard().router().network());
        let options = kv::Options {
            request_bytes_max: config.memory_bytes as usize / config.cores / 8,
            single_node: network.is_none().then_some((config.peer_address(), cores)),
            security,
        };
        let mut listener = DriverListener { server: kv::Server::new(coordinator.clone(), options), own_endpoint: None };
        if let Some(network) = network {
            network.serve_clients(listener.server.clone());
        } else if let Some(certs_dir) = config.certs_dir.as_ref().filter(|_| shard.id().0 < cores) {
            match Box::pin(open_endpoint(coordinator, config, certs_dir, registry, watch)).await {
                Ok(endpoint) => listener.own_endpoint.insert(endpoint).serve_clients(listener.server.clone()),
                Err(error) => tracing::warn!(core = %shard.id(), "drivers are not served: {error}"),
            }
        }
        listener
    }

    /// Takes no more requests, and waits for those in flight, for `grace` at most.
    pub async fn drain(&self, grace: Duration) {
        self.server.drain(grace).await;
    }

    /// Waits briefly for the last requests. Call it once the coordinator has shut down, while the other cores still answer.
    pub async fn finish(self) {
        self.server.drain(FINISH_MAX).await;
        if let Some(endpoint) = self.own_endpoint {
            endpoint.close().await;
        }
    }
}

async fn open_endpoint(
    coordinator: &Coordinator,
    config: &NodeConfig,
    certs_dir: &Path,
    registry: &Registry,
    watch: &CertificateWatch,
) -> Result<Transport> {
    let (shard, (credentials, cluster)) = (coordinator.shard(), watch.node_credentials(certs_dir, &config.node_id)?);
    let (own, core) = ((transport::ANYBODY, config.node_id.as_str()), shard.id());
    let address = SocketAddr::new(config.host, config.port + core.0);
    let options = transport::Options {
        role: Role::SingleNode,
        credentials: Some(transport::Credentials::clone(&credentials.current())),
        renewed: Some(credentials),
        ..transport::Options::new(own, core, &cluster, address, registry.shard(core.0))
    };
    Transport::open_without_peers(shard.env().clone(), options).await
}
