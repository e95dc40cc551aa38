//! What makes a node one of a cluster: who the others are, and the way to reach them.
//!
//! A node that was a member before finds the others in its data folder. At its first start it begins a cluster with others, or
//! joins one that runs (`entry.rs`).

pub mod baseline;
pub mod entry;
pub(super) mod founder;
pub mod names;

use super::{
    certificate_watch::{CertificateWatch, seconds},
    folder::{self, of_shard},
};
use crate::{
    base::{
        features::{Build, Features},
        ids::{NodeId, ShardId},
        sqlstate::SqlState,
    },
    catalog::Catalog,
    cluster::{Member, Reads, Seat, Topology},
    config::{NodeConfig, certificates},
    control::topology_file,
    env::{self, Env, TaskClass},
    error::{Error, Result},
    observe::metrics::Registry,
    replication::raft,
    rpc::NodeOptions,
    shard::{Server, Shard},
    storage::lsm,
    tablet::raft as replicas,
    transport::{self, Credentials, Transport},
};
use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// What the groups' clocks count.
const TICK: Duration = Duration::from_millis(50);
/// How often a node that draws timestamps hears of a new time.
const FOLLOW: Duration = Duration::from_millis(20);
/// After so much silence a node asks whether another still lives, and takes it for dead.
const KEEP_ALIVE: Duration = Duration::from_millis(400);
const IDLE_MAX: Duration = Duration::from_millis(1500);
/// Entries that a busy follower applies at once.
const COMMIT_STRIDE: u64 = 32;
/// About a hundred overlapping writes a second. With fewer, deferred appends would hardly be larger than others.
const BUSY_OVERLAPS: u32 = 6;
/// Bytes of entries that a group may keep in memory for replicas that lag, however little memory there is.
const ENTRY_BYTES_MIN: usize = 2 << 20;
/// Bytes of log that replicas keep before they let go of some.
const KEPT_LOG_BYTES_MAX: u64 = 256 << 20;

/// What a node shows to others, besides its settings.
#[derive(Clone)]
pub struct Identity {
    /// The name of the cluster, as certificates have it.
    pub cluster: String,
    /// Names the data folder.
    pub folder: u64,
    /// Only simulated ones do without.
    pub credentials: Option<Credentials>,
    /// That of this program, except in simulated upgrades.
    pub build: Build,
}

impl Identity {
    /// The last day of the node's certificate.
    pub fn certificate_until(&self, env: &Env, node: &str) -> Option<String> {
        certificates::last_day(self.credentials.as_ref()?, node, seconds(env)).ok()
    }

    /// The node as the member with this number.
    fn node_options(&self, config: &NodeConfig, own: NodeId) -> NodeOptions {
        NodeOptions {
            own,
            name: config.node_id.clone(),
            identity: self.folder,
            host: config.peer_address().ip(),
            hostname: config.advertise.clone().filter(|host| env::resolver::literal(host).is_none()),
            zone: config.parsed_zone(),
            seeds: names::seeds(config).map(|seed| (seed.host.clone(), seed.port)).collect(),
            port: config.port,
            folder: config.data_dir.clone(),
            replace_after: config.replace_after,
            build: self.build.clone(),
        }
    }

    /// Those of a core that listens at this port.
    fn transport_options(
        &self,
        config: &NodeConfig,
        Seat { node, core }: Seat,
        port: u16,
        registry: &Registry,
    ) -> transport::Options {
        let (own, address) = ((node, config.node_id.as_str()), SocketAddr::new(config.host, port));
        transport::Options {
            credentials: self.credentials.clone(),
            folder: self.folder,
            build: self.build.clone(),
            cores: config.cores as u16,
            // A dead node must not hold statements up for longer than its groups take to elect others.
            keep_alive: KEEP_ALIVE,
            idle_timeout: IDLE_MAX,
            connect_timeout: IDLE_MAX,
            ..transport::Options::new(own, core, &self.cluster, address, registry.shard(core.0))
        }
    }
}

/// See the module.
pub struct Cluster {
    pub identity: Identity,
    own: NodeId,
    /// As it was when the node started.
    topology: Arc<Topology>,
    /// As it began, if that was after the node started.
    begun: OnceLock<Arc<Topology>>,
}

impl Cluster {
    /// The cluster that a node is a member of, if it is; joins or begins it if need be.
    pub fn of(config: &NodeConfig, folder: &folder::Identity, host: entry::Host) -> Result<Option<Cluster>> {
        if !folder.is_member {
            return Ok(None);
        }
        let identity = Cluster::identity(config, folder.folder)?;
        let topology = match known(config)? {
            Some(topology) => {
                warn_of_other_nodes(config, &topology);
                topology
            }
            None => entry::first_topology(config, &identity, host)?,
        };
        founder::check_plan(config, &topology)?;
        founder::mark_member(config)?;
        Cluster::new(config, identity, topology).map(Some)
    }

    /// Loads the node's certificates. `folder` names its data folder.
    pub fn identity(config: &NodeConfig, folder: u64) -> Result<Identity> {
        let missing = || {
            Error::new(
                SqlState::CONFIG_FILE_ERROR,
                "a node of a cluster needs its certificates, and there is no --certs-dir",
            )
            .with_hint("Start it with the same --certs-dir as before.")
        };
        let certs_dir = config.certs_dir.as_ref().ok_or_else(missing)?;
        let (credentials, cluster) = certificates::load(certs_dir, &config.node_id)?;
        Ok(Identity { cluster, folder, credentials: Some(credentials), build: Build::current() })
    }

    /// The port by which the others know a node, if its cluster has begun. For commands, which run on no core.
    pub fn known_port(config: &NodeConfig) -> Result<Option<u16>> {
        Ok(known(config)?.and_then(|topology| Some(topology.member(&config.node_id)?.1.port)))
    }

    /// A cluster, as a member of it. One of an older release must have adopted the [`baseline`].
    pub fn new(config: &NodeConfig, identity: Identity, mut topology: Topology) -> Result<Cluster> {
        let own = topology.own(&config.node_id, identity.folder)?;
        if topology.has_begun() {
            topology = topology.with_baseline();
            topology.check_build(&config.node_id, &identity.build)?;
        } else {
            // The features of a new cluster follow from the builds of all its nodes.
            topology.members.entry(own).and_modify(|member| member.build = identity.build.clone());
            topology.features = Features::default();
        }
        if config.reads == Reads::Lease && topology.settings.reads != Reads::Lease {
            tracing::warn!("--reads has no effect: the cluster was bootstrapped without leases");
        }
        Ok(Cluster { identity, own, topology: Arc::new(topology), begun: OnceLock::new() })
    }

    /// This node's number.
    pub fn own(&self) -> NodeId {
        self.own
    }

    /// The cores of all nodes on this machine, as far as their addresses tell.
    pub fn cores_of_machine(&self, host: IpAddr) -> usize {
        let is_here = |member: &&Member| member.host == host || member.host.is_loopback();
        self.topology.members.values().filter(is_here).map(|member| usize::from(member.cores)).sum()
    }

    /// All nodes, as far as this one knew when it started.
    pub fn nodes(&self) -> String {
        self.topology.list()
    }

    /// The catalog that a new cluster begins with.
    pub fn first_catalog(&self) -> Catalog {
        Catalog::bootstrap_cluster(self.topology.founders())
    }

    /// How a core keeps replicas; their trees share the memory of `lsm`, which is `memory_bytes`.
    pub fn replication(
        &self,
        config: &NodeConfig,
        shard: ShardId,
        lsm: &lsm::Options,
        memory_bytes: usize,
    ) -> replicas::Options {
        let here = self.topology.places_at(Seat { node: self.own, core: shard }).count();
        // Others may come: as many as each core has when all have equally many.
        let all: usize = self.topology.tablets.values().map(|tablet| tablet.wanted.len()).sum();
        let cores: usize = self.topology.members.values().map(|member| usize::from(member.cores)).sum();
        // A cluster that grows has more tablets by and by.
        let usual = self.topology.settings.tablets_per_core * usize::from(config.replication_factor);
        let trees = here.max(all.div_ceil(cores.max(1))).max(usual);
        let tree_bytes = memory_bytes / trees.max(1);
        let dir = config.data_dir.join(of_shard(shard)).join(replicas::adopt::REPLICAS_DIR);
        replicas::Options {
            node: self.own,
            raft: Arc::new(raft::Options {
                lease_reads: self.topology.settings.reads == Reads::Lease,
                narrow_rounds: true,
                busy_overlaps: Some(BUSY_OVERLAPS),
                // Nobody reads from followers: they may hear later what is committed, and of more at once.
                announce_commits: false,
                commit_stride: COMMIT_STRIDE,
                log_bytes_max: (tree_bytes / 8).clamp(ENTRY_BYTES_MIN, raft::Options::default().log_bytes_max),
                ..raft::Options::default()
            }),
            tick: TICK,
            lsm: lsm::Options { dir: dir.clone(), ..lsm.clone() },
            dir,
            keep_every: Duration::from_secs(5),
            kept_bytes_max: KEPT_LOG_BYTES_MAX,
            transfer_bytes_per_second_max: Some(config.max_transfer_rate / config.cores.max(1) as u64),
        }
    }

    /// Opens a core's way to the others and begins to keep its replicas.
    pub async fn connect(
        &self,
        env: &Env,
        shard: &Shard,
        config: &NodeConfig,
        registry: &Registry,
        watch: &CertificateWatch,
    ) -> Result<()> {
        let seat = Seat { node: self.own, core: shard.id() };
        let mut options = self.identity.transport_options(config, seat, config.port + shard.id().0, registry);
        if let Some(certs_dir) = config.certs_dir.as_ref().filter(|_| options.credentials.is_some()) {
            options.renewed = Some(watch.node_credentials(certs_dir, &config.node_id)?.0);
        }
        let transport = Transport::open(env.clone(), options, Rc::new(Server(shard.clone()))).await?;
        let options = self.identity.node_options(config, self.own);
        shard.join(transport, self.topology.clone(), options, &self.begun).await?;
        // The clock is the node's: what one core hears of, all know.
        if shard.id() == ShardId(0) {
            let follower = shard.clone();
            env.spawn(TaskClass::Background, async move { follow(follower).await }).detach();
        }
        Ok(())
    }
}

/// Nodes that are listed when a cluster has begun do nothing: a correction must not seem to work.
fn warn_of_other_nodes(config: &NodeConfig, topology: &Topology) {
    let nodes = topology.list();
    if let Ok(listed) = entry::listed(config, 0, topology.settings).map(|plan| plan.list())
        && listed != nodes
    {
        tracing::warn!(
            "--cluster-nodes has no effect: it says {listed}, but the cluster already exists, with the nodes {nodes}"
        );
    }
}

/// The cluster as the node's data folder has it, if it was a member before.
fn known(config: &NodeConfig) -> Result<Option<Topology>> {
    let dir = config.data_dir.clone();
    env::glommio::block_on(move |env| async move { topology_file::read(&env, &dir).await })
}

/// Keeps the node's clock near the cluster's while it draws timestamps.
async fn follow(shard: Shard) {
    let mut last = shard.sequencer().now();
    loop {
        shard.env().sleep(FOLLOW).await;
        let now = shard.sequencer().now();
        // An answer that another node got from the oracle, and has told of, is no reason to ask for one.
        if now != last
            && u64::from(now.counter()) >= crate::base::time::Timestamp::STEP
            && let Err(error) = shard.control().catch_up().await
        {
            tracing::debug!(%error, "the system tablet does not say what time it is");
        }
        last = shard.sequencer().now();
    }
}
