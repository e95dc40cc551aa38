//! How a node comes into a cluster, at its first start.
//!
//! ```text
//! --join, no token   it begins one with the nodes at these addresses, once each has said who it is
//! --cluster-nodes    the same, with their names known from the start, and as many cores as this one
//! --join, --token    it asks these nodes to take it into theirs
//! ```
//!
//! The nodes of a new cluster are numbered in the order of their names. What comes of the first two is a plan: nothing is stored,
//! and the cluster begins only when all of its nodes have met and mean the same (`cluster/founding.rs`).

use super::Identity;
use crate::{
    base::{ids::ShardId, join::join_all, limits::SHARDS_MAX, sqlstate::SqlState},
    catalog::Catalog,
    cluster::{Member, Newcomer, Seat, Settings, Topology},
    config::{NodeAddress, NodeConfig},
    control::{
        join::{self, Contact, Nobody},
        topology_file,
    },
    env::{self, Env},
    error::{Error, Result},
    node::{door::Stage, ports, serve},
    observe::metrics::Registry,
    transport::{self, ANYBODY, Transport},
};
use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc, time::Duration};

/// How soon an address is tried again at the latest: the others may be started at any time, and nobody serves before.
const BACK_OFF_MAX: Duration = Duration::from_millis(200);

/// The cluster that a node's settings lead to. It may have to wait for others; meanwhile it says so over HTTP, and can be stopped.
pub(super) fn first_topology(config: &NodeConfig, identity: &Identity) -> Result<Topology> {
    let settings = settings(config);
    if config.join.is_empty() {
        return listed(config, identity.folder, settings);
    }
    let (config, identity) = (config.clone(), identity.clone());
    env::glommio::block_on(move |env| async move {
        let nodes: Vec<String> = config.join.iter().map(NodeAddress::to_string).collect();
        let stage = if config.token.is_empty() { Stage::Meeting } else { Stage::Joining };
        let stage = Rc::new(RefCell::new(stage(nodes.join(","))));
        let http = serve::open_http(&env, &config, Some(&identity), &Registry::new(), &stage).await?;
        let refusing = serve::refuse_clients(&env, &config, &stage).await?;
        let topology = crate::control::unless_shut_down(&env, by_addresses(&env, &config, &identity, settings)).await?;
        ports::until_released(&env, &config).await;
        serve::stop_refusing(refusing).await;
        if let Some(http) = http {
            http.stop().await;
        }
        Ok(topology)
    })
}

/// The settings of a cluster that this node begins.
pub fn settings(config: &NodeConfig) -> Settings {
    Settings { reads: config.reads, ..Settings::default() }
}

/// What a new cluster shall begin with by `cluster_nodes`, for a node that has this data folder.
pub fn listed(config: &NodeConfig, folder: u64, settings: Settings) -> Result<Topology> {
    if config.cluster_nodes.len() < 2 {
        let message = "this node has not finished joining a cluster";
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Start it with the same --join or --cluster-nodes again."));
    }
    let members = config.cluster_nodes.iter().map(|node| {
        let (name, address) = (node.node_id.clone(), look_up(config, &node.address)?);
        let folder = if name == config.node_id { folder } else { 0 };
        Ok(Member { name, host: address.ip(), port: address.port(), ..own(config, folder) })
    });
    plan(config, members.collect::<Result<_>>()?, settings)
}

/// The cluster of the nodes that `join` names: with a token the one that has taken this node in, which is kept; else a new one.
pub async fn by_addresses(env: &Env, config: &NodeConfig, identity: &Identity, settings: Settings) -> Result<Topology> {
    let (member, is_founder) = (own(config, identity.folder), config.token.is_empty());
    let hosts = config.join.iter().map(|node| Ok((look_up(config, node)?, node.host.as_str())));
    let mut hosts: BTreeMap<SocketAddr, &str> = hosts.collect::<Result<_>>()?;
    hosts.remove(&member.address());
    let (mut transports, mut contacts) = (Vec::new(), Vec::new());
    for (address, host) in hosts {
        let transport = open(env, config, identity, 0).await?;
        contacts.push(Contact::new(transport.clone(), host, address));
        transports.push(transport);
    }
    let topology = if is_founder {
        // The others ask who is here.
        transports.push(open(env, config, identity, config.port).await?);
        let others = join::discover(env, &contacts, &member).await;
        others.and_then(|others| plan(config, [others, vec![member]].concat(), settings))
    } else {
        join(env, config, &contacts, member).await
    };
    join_all(transports.iter().map(|transport| Box::pin(transport.close())).collect()).await;
    topology
}

async fn join(env: &Env, config: &NodeConfig, contacts: &[Contact], member: Member) -> Result<Topology> {
    if contacts.is_empty() {
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, "--join names no node but this one").with_hint(
            "A token is for joining a running cluster: name one of its nodes. Bootstrap a new cluster without --token.",
        ));
    }
    tracing::info!("asking to join the cluster");
    let joined = join::join(env, contacts, &Newcomer { token: config.token.clone(), member }).await?;
    topology_file::write(env, &config.data_dir, &joined).await?;
    Ok(joined)
}

/// A transport of a node that has no number yet; at any port, if that is 0.
async fn open(env: &Env, config: &NodeConfig, identity: &Identity, port: u16) -> Result<Transport> {
    let options = identity.transport_options(config, Seat { node: ANYBODY, core: ShardId(0) }, port, &Registry::new());
    Transport::open(env.clone(), transport::Options { back_off_max: BACK_OFF_MAX, ..options }, Rc::new(Nobody)).await
}

/// This node as a member.
pub fn own(config: &NodeConfig, folder: u64) -> Member {
    Member { folder, ..Member::new(&config.node_id, SocketAddr::new(config.host, config.port), config.cores as u16) }
}

/// The address of a node, if it and this one can reach each other at all.
pub fn look_up(config: &NodeConfig, node: &NodeAddress) -> Result<SocketAddr> {
    let address = node.look_up()?;
    // Debian gives a machine's own name a loopback address.
    if address.ip().is_loopback() && !config.host.is_loopback() && address.port() == config.port {
        return Ok(SocketAddr::new(config.host, config.port));
    }
    if config.host.is_loopback() != address.ip().is_loopback() || config.host.is_ipv4() != address.is_ipv4() {
        let message = format!("this node listens on {}, where a node at {address} cannot reach it", config.host);
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Give --host the address of this machine in the network of the other nodes."));
    }
    Ok(address)
}

fn plan(config: &NodeConfig, mut members: Vec<Member>, settings: Settings) -> Result<Topology> {
    members.sort_by(|one, other| one.name.cmp(&other.name));
    if let Some([one, other]) = members.array_windows().find(|[one, other]| one.name == other.name) {
        let message =
            format!("the nodes at {} and {} are both called \"{}\"", one.address(), other.address(), one.name);
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Give each a --node-id and a certificate of its own, and an empty --data-dir."));
    }
    let has_ports = |member: &&Member| {
        (1..=SHARDS_MAX).contains(&member.cores.into()) && member.port.checked_add(member.cores - 1).is_some()
    };
    if let Some(Member { name, cores, .. }) = members.iter().find(|member| !has_ports(member)) {
        return Err(Error::new(
            SqlState::PROTOCOL_VIOLATION,
            format!("node \"{name}\" says that it has {cores} cores"),
        )
        .with_hint("Bootstrap a cluster with the same version of distdb on all of its nodes."));
    }
    let cores: usize = members.iter().map(|member| usize::from(member.cores)).sum();
    let tablets = Catalog::tablets_of_cluster((settings.tablets_per_core * cores) as u32);
    let mut topology = Topology::first(members, tablets, usize::from(config.replication_factor));
    topology.settings = settings;
    Ok(topology)
}
