//! Finds members that listen at another address than the topology says, without the system tablet.
//!
//! While the first core cannot connect to a member, it tries the address that the member last connected from, the one that its
//! advertised name resolves to now, and those of `--join`. The member must prove who it is there as on any connection. All cores
//! of the node then use that address, until the member's heartbeat has put it into the topology.

use crate::{
    base::{ids::NodeId, join::join_all},
    cluster::Member,
    env::{Env, resolver::resolve},
    error::Result,
    rpc::{
        Network, Router,
        calls::{self, NodeLocal},
    },
};
use std::{net::SocketAddr, time::Duration};

/// The pause between two searches. It grows by a tenth with each that fails: a node may be down for good.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Runs on the first core as long as this node is a member. `router` leads to the other cores, if those run.
pub(super) async fn run(env: Env, network: Network, router: Option<Router>) {
    let mut pause = PAUSE_MIN;
    while !network.has_left() {
        env.sleep(pause).await;
        let topology = network.topology();
        let others = topology.live_members().filter(|(node, _)| *node != network.own());
        let missing: Vec<_> = others.filter(|(node, _)| network.has_lost(*node)).collect();
        if missing.is_empty() {
            pause = PAUSE_MIN;
            continue;
        }
        pause = (pause + pause / 10).min(PAUSE_MAX);
        let seeds = unused_seeds(&env, &network).await;
        let searches = missing
            .into_iter()
            .map(|(node, member)| Box::pin(search(&env, &network, router.as_ref(), node, member, &seeds)));
        join_all(searches.collect()).await;
    }
}

/// The addresses of `--join` at which no member is known to answer.
async fn unused_seeds(env: &Env, network: &Network) -> Vec<SocketAddr> {
    let lookups = network
        .options
        .seeds
        .iter()
        .map(|(host, port)| Box::pin(async move { Some(SocketAddr::new(resolve(env, host).await?, *port)) }));
    let seeds = join_all(lookups.collect()).await;
    let topology = network.topology();
    let reached = topology.members.iter().filter(|(node, _)| network.reaches(**node));
    let used: Vec<SocketAddr> = reached.map(|(node, member)| network.address_of(*node, member)).collect();
    seeds.into_iter().flatten().filter(|seed| !used.contains(seed)).collect()
}

async fn search(
    env: &Env,
    network: &Network,
    router: Option<&Router>,
    node: NodeId,
    member: &Member,
    seeds: &[SocketAddr],
) {
    let named = match &member.hostname {
        Some(hostname) => resolve(env, hostname).await.map(|host| SocketAddr::new(host, member.port)),
        None => None,
    };
    let candidates = [network.source_of(node), named, Some(member.address())].into_iter().flatten();
    let mut tried = vec![network.address_of(node, member)];
    for address in candidates.chain(seeds.iter().copied()) {
        if tried.contains(&address) || !network.has_lost(node) {
            continue;
        }
        tried.push(address);
        if network.is_at(node, address).await {
            match redirect(router, network, node, address).await {
                Ok(()) => tracing::info!(node = member.name, %address, "the node has another address now"),
                Err(error) => tracing::debug!(%error, "a core did not take the new address of a node"),
            }
            return;
        }
    }
}

/// The first core comes last, so that it searches again if another one is not ready.
async fn redirect(router: Option<&Router>, network: &Network, node: NodeId, address: SocketAddr) -> Result<()> {
    if let Some(router) = router {
        for core in router.cores().skip(1) {
            router.call_core(core, calls::RedirectPeer { peer: NodeLocal((node, address)) }).await?;
        }
    }
    network.redirect(node, address);
    Ok(())
}
