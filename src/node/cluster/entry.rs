//! How a node comes into a cluster, at its first start.
//!
//! ```text
//! --join, no token   it begins one with the nodes at these addresses, once each has said who it is
//! --cluster-nodes    the same, with their names known from the start, and as many cores as this one
//! --join, no token   or, if they run a cluster that waits for a replacement under its name, it joins that
//! --join, --token    it asks these nodes to take it into theirs
//! ```
//!
//! The nodes of a new cluster are numbered in the order of their names. What comes of the first two is a plan: nothing is stored,
//! and the cluster begins only when all of its nodes have met and mean the same (`cluster/founding.rs`).
//! `founder.rs` refuses the plans that a member would make again after losing its data directory.

use super::{Cluster, Identity, names};
use crate::{
    base::{ids::ShardId, join::join_all, limits::SHARDS_MAX, sqlstate::SqlState},
    catalog::Preset,
    cluster::{Member, Newcomer, Seat, Settings, Topology, tablet_count},
    config::{NodeAddress, NodeConfig},
    control::{
        join::{self, Contact, Discovery, Nobody},
        topology_file, unless_shut_down,
    },
    env::{self, Env},
    error::{Error, Result},
    node::{door::Stage, folder, ports, serve},
    observe::metrics::Registry,
    transport::{self, ANYBODY, Transport, identity::node_name},
};
use futures_lite::future;
use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc, time::Duration};

/// How soon an address is tried again at the latest: the others may be started at any time, and nobody serves before.
const BACK_OFF_MAX: Duration = Duration::from_millis(200);

/// The setting `hot-spot-interval` of a new server, or a new cluster of them.
const HOT_SPOT_INTERVAL_SECONDS: u64 = 10;

/// The program that a node runs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// `distdb start` or `distdb demo`.
    Server,
    /// Any other. It may send its calls to the cores that own the keys, so load must not move them unasked.
    Library,
}

impl Host {
    /// The setting `hot-spot-interval` that a new node or cluster begins with.
    pub fn hot_spot_interval(self) -> Option<u64> {
        (self == Host::Server).then_some(HOT_SPOT_INTERVAL_SECONDS)
    }

    /// The defaults that it begins with, unless others are chosen. Shard-local calls need hash tables, whose owners stay put.
    pub fn first_defaults(self) -> Preset {
        if self == Host::Server { Preset::OF_SERVERS } else { Preset::Postgres }
    }
}

/// The cluster that a node's settings lead to. It may have to wait for others; meanwhile it says so over HTTP, and can be stopped.
pub(super) fn first_topology(config: &NodeConfig, identity: &Identity, host: Host) -> Result<Topology> {
    let settings = Settings { hot_spot_interval: host.hot_spot_interval(), ..settings(config) };
    if config.join.is_empty() && names::seeds(config).all(|node| node.look_up().is_ok()) {
        return listed(config, identity.folder, settings);
    }
    let (config, identity) = (config.clone(), identity.clone());
    env::glommio::block_on(move |env| async move {
        let nodes: Vec<String> = names::seeds(&config).map(NodeAddress::to_string).collect();
        let stage = if config.token.is_empty() { Stage::Meeting } else { Stage::Joining };
        let stage = Rc::new(RefCell::new(stage(nodes.join(","))));
        let finding = async {
            if !config.join.is_empty() {
                return by_addresses(&env, &config, &identity, settings).await;
            }
            let hosts: Vec<&str> = names::seeds(&config).map(|node| node.host.as_str()).collect();
            names::wait_for(&env, &hosts, hosts.len()).await;
            listed(&config, identity.folder, settings)
        };
        answer_clients_during(&env, &config, &identity, &stage, finding).await
    })
}

/// Waits for other nodes before the cores run. Clients are told the stage meanwhile, and the ports are free again afterwards.
pub(super) async fn answer_clients_during<T>(
    env: &Env,
    config: &NodeConfig,
    identity: &Identity,
    stage: &Rc<RefCell<Stage>>,
    waiting: impl Future<Output = Result<T>>,
) -> Result<T> {
    let http = serve::open_http(env, config, Some(identity), &Registry::new(), stage).await?;
    let refusing = serve::refuse_clients(env, config, stage).await?;
    let outcome = unless_shut_down(env, waiting).await?;
    ports::until_released(env, config).await;
    serve::stop_refusing(refusing).await;
    if let Some(http) = http {
        http.stop().await;
    }
    Ok(outcome)
}

/// The settings of a cluster that this node begins.
pub fn settings(config: &NodeConfig) -> Settings {
    Settings { reads: config.reads, starts_compact: true, ..Settings::default() }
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
        let (folder, zone) = if name == config.node_id { (folder, config.parsed_zone()) } else { (0, None) };
        Ok(Member { name, host: address.ip(), port: address.port(), zone, ..own(config, folder) })
    });
    plan(config, members.collect::<Result<_>>()?, settings)
}

/// The cluster of the nodes that `join` names: with a token the one that has taken this node in, which is kept; else a new one.
pub async fn by_addresses(env: &Env, config: &NodeConfig, identity: &Identity, settings: Settings) -> Result<Topology> {
    // The other nodes of a new cluster ask who is here.
    let listener = if config.token.is_empty() { Some(open(env, config, identity, config.port).await?) } else { None };
    let topology = meet_by_names(env, config, identity, settings).await;
    if let Some(listener) = listener {
        listener.close().await;
    }
    topology
}

/// Starts over whenever a name gets another address.
async fn meet_by_names(env: &Env, config: &NodeConfig, identity: &Identity, settings: Settings) -> Result<Topology> {
    let hosts: Vec<&str> = config.join.iter().map(|node| node.host.as_str()).collect();
    loop {
        let found = names::wait_for(env, &hosts, if config.token.is_empty() { hosts.len() } else { 1 }).await;
        let resolved = config.join.iter().zip(&found).filter_map(|(node, host)| Some((node, (*host)?)));
        let addresses = resolved
            .map(|(node, host)| Ok((names::reachable(config, SocketAddr::new(host, node.port))?, node.host.clone())));
        let mut others: BTreeMap<SocketAddr, String> = addresses.collect::<Result<_>>()?;
        others.remove(&config.peer_address());
        let contacts = open_contacts(env, config, identity, &others).await?;
        let meeting = async {
            if contacts.is_empty() && found.contains(&None) {
                // Only its own name is known so far.
                return future::pending().await;
            }
            Some(meet(env, config, identity, settings, &contacts).await)
        };
        let moved = async {
            names::until_moved(env, &hosts, &found).await;
            None
        };
        let outcome = future::or(meeting, moved).await;
        close(&contacts).await;
        if let Some(topology) = outcome {
            return topology;
        }
    }
}

async fn meet(
    env: &Env,
    config: &NodeConfig,
    identity: &Identity,
    settings: Settings,
    contacts: &[Contact],
) -> Result<Topology> {
    let member = Member { build: identity.build.clone(), ..own(config, identity.folder) };
    if !config.token.is_empty() {
        return join(env, config, contacts, member).await;
    }
    match join::discover(env, contacts, &member).await? {
        Discovery::Founders(others) => plan(config, [others, vec![member]].concat(), settings),
        Discovery::Joined(topology) => store_joined(env, config, *topology).await,
    }
}

/// For a node with `--cluster-nodes` whose bootstrap was refused because the cluster runs already: asks to be taken in as a
/// replacement. If it is, the node is to start again.
pub fn join_as_replacement(config: &NodeConfig, folder: u64, refusal: &Error) -> bool {
    if config.cluster_nodes.len() < 2 || refusal.state() != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE {
        return false;
    }
    let config = config.clone();
    let joined: Result<bool> = env::glommio::block_on(move |env| async move {
        if topology_file::read(&env, &config.data_dir).await?.is_some() {
            return Ok(false);
        }
        let identity = Cluster::identity(&config, folder)?;
        let others = config.cluster_nodes.iter().filter(|node| node.node_id != config.node_id);
        let others =
            others.map(|node| Ok((look_up(&config, &node.address)?, node_name(&node.node_id, &identity.cluster)?)));
        let contacts = open_contacts(&env, &config, &identity, &others.collect::<Result<_>>()?).await?;
        let joined = unless_shut_down(&env, join(&env, &config, &contacts, own(&config, folder))).await;
        close(&contacts).await;
        joined.map(|_| true)
    });
    joined.unwrap_or(false)
}

/// `others` has the name that the certificate at each address must be for.
async fn open_contacts(
    env: &Env,
    config: &NodeConfig,
    identity: &Identity,
    others: &BTreeMap<SocketAddr, String>,
) -> Result<Vec<Contact>> {
    let mut contacts = Vec::new();
    for (address, name) in others {
        contacts.push(Contact::new(open(env, config, identity, 0).await?, name, *address));
    }
    Ok(contacts)
}

async fn close(contacts: &[Contact]) {
    join_all(contacts.iter().map(|contact| Box::pin(contact.close())).collect()).await;
}

async fn join(env: &Env, config: &NodeConfig, contacts: &[Contact], member: Member) -> Result<Topology> {
    if contacts.is_empty() {
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, "--join names no node but this one").with_hint(
            "A token is for joining a running cluster: name one of its nodes. Bootstrap a new cluster without --token.",
        ));
    }
    tracing::info!("asking to join the cluster");
    let joined = join::join(env, contacts, &Newcomer { token: config.token.clone(), member }).await?;
    store_joined(env, config, joined).await
}

/// A running cluster keeps its defaults, whatever a new one would get.
async fn store_joined(env: &Env, config: &NodeConfig, joined: Topology) -> Result<Topology> {
    folder::end_founding(env, &config.data_dir).await?;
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
    Member {
        folder,
        zone: config.parsed_zone(),
        ..Member::new(&config.node_id, config.peer_address(), config.cores as u16)
    }
}

/// The address of a node, if it and this one can reach each other at all.
pub fn look_up(config: &NodeConfig, node: &NodeAddress) -> Result<SocketAddr> {
    names::reachable(config, node.look_up()?)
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
    check_port_ranges(&members)?;
    Ok(tablet_count::first_topology(members, usize::from(config.replication_factor), settings))
}

/// Refuses nodes on one host that share a port: each would take a core of its own for the other.
fn check_port_ranges(members: &[Member]) -> Result<()> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| (member.host, member.port));
    let overlap = members.array_windows().find(|[low, high]| low.host == high.host && high.port - low.port < low.cores);
    let Some([low, high]) = overlap else { return Ok(()) };
    let range = |member: &Member| format!("{} ({}-{})", member.name, member.port, member.port + (member.cores - 1));
    let message = format!("the port ranges of {} and {} overlap on {}", range(low), range(high), low.host);
    let hint =
        format!("Core n listens on port + n. Give nodes on one host ports that are at least {} apart.", low.cores);
    Err(Error::new(SqlState::CONFIG_FILE_ERROR, message).with_hint(hint))
}
