//! Host names at the start of a node: its own, and those of the nodes that it is to meet.
//!
//! A container's name may resolve only once that container runs, so a name without an address is waited for.

use crate::{
    base::{join::join_all, sqlstate::SqlState},
    config::{NodeAddress, NodeConfig},
    control::unless_shut_down,
    env::{self, Env, resolver::resolve},
    error::{Error, Result},
};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The pause before names are resolved again.
const PAUSE: Duration = Duration::from_secs(1);

/// [`with_advertised_ip`] for a thread that is no core.
pub fn resolve_own(config: NodeConfig) -> Result<NodeConfig> {
    if config.advertise.is_none() {
        return Ok(NodeConfig { advertised_ip: None, ..config });
    }
    env::glommio::block_on(move |env| async move { unless_shut_down(&env, with_advertised_ip(&env, config)).await })
}

/// Fills in [`NodeConfig::advertised_ip`].
pub async fn with_advertised_ip(env: &Env, config: NodeConfig) -> Result<NodeConfig> {
    let Some(name) = config.advertise.as_deref() else { return Ok(config) };
    let found = wait_for(env, &[name], 1).await.pop().flatten().unwrap_or(config.host);
    if found.is_ipv4() != config.host.is_ipv4() || config.host.is_loopback() && !found.is_loopback() {
        let message = format!("this node listens on {}, and cannot be reached at {name} ({found})", config.host);
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Give --host an address in the same network, or 0.0.0.0 for all IPv4 interfaces."));
    }
    Ok(NodeConfig { advertised_ip: Some(found), ..config })
}

/// Waits until at least `needed` of the hosts resolve, and returns the address of each that does.
pub(super) async fn wait_for(env: &Env, hosts: &[&str], needed: usize) -> Vec<Option<IpAddr>> {
    let mut logged = Vec::new();
    loop {
        let found = resolve_all(env, hosts).await;
        let unknown = hosts.iter().zip(&found).filter(|(_, address)| address.is_none());
        let unknown: Vec<&str> = unknown.map(|(host, _)| *host).collect();
        if hosts.len() - unknown.len() >= needed {
            return found;
        }
        if unknown != logged {
            tracing::warn!("waiting for host names: no address found for {}", unknown.join(", "));
            logged = unknown;
        }
        env.sleep(PAUSE).await;
    }
}

/// Resolves when one of the hosts has an address other than the one that was found for it.
pub(super) async fn until_moved(env: &Env, hosts: &[&str], found: &[Option<IpAddr>]) {
    loop {
        env.sleep(PAUSE).await;
        if resolve_all(env, hosts).await.iter().zip(found).any(|(now, before)| now.is_some() && now != before) {
            return;
        }
    }
}

async fn resolve_all(env: &Env, hosts: &[&str]) -> Vec<Option<IpAddr>> {
    join_all(hosts.iter().map(|host| Box::pin(resolve(env, host))).collect()).await
}

/// The nodes that `--join` or `--cluster-nodes` names.
pub(super) fn seeds(config: &NodeConfig) -> impl Iterator<Item = &NodeAddress> {
    config.join.iter().chain(config.cluster_nodes.iter().map(|node| &node.address))
}

/// The address of a node, if it and this one can reach each other at all.
pub(super) fn reachable(config: &NodeConfig, address: SocketAddr) -> Result<SocketAddr> {
    let own = config.peer_address();
    // Debian gives a machine's own name a loopback address.
    if address.ip().is_loopback() && !own.ip().is_loopback() && address.port() == own.port() {
        return Ok(own);
    }
    if own.ip().is_loopback() != address.ip().is_loopback() || own.is_ipv4() != address.is_ipv4() {
        let message = format!("this node listens on {}, where a node at {address} cannot reach it", own.ip());
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Give --host or --advertise the address of this machine in the network of the other nodes."));
    }
    Ok(address)
}
