//! Row 11: the configuration of a node, from flags, environment, file and defaults.
//!
//! This is the only place that reads any of them. Each setting is text with an origin until [`load`] turns all of them
//! into a [`NodeConfig`], so that every value is checked once and every complaint says where the value came from and what
//! to write instead. Later wins: default, file, `DISTDB_*`, flag. Folders further down never see this type: `node` hands
//! each its own `Options`.
//!
//! Invariant: a [`NodeConfig`] made by [`load`] is valid, with one exception left to the node: whether the folders can be
//! used is known only when they are opened. One that a program puts together is held to the same rules when its node starts
//! ([`NodeConfig::check`]).
//!
//! Start at [`SETTINGS`], the list of all there is, then [`load`].

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads files, the environment and the machine"))]

pub mod access;
pub mod certificates;
mod check;
pub mod client_tls;
mod cpus;
mod driver;
mod machine;
mod memory;
mod parse;
mod settings;
mod sources;
#[cfg(test)]
mod tests;
pub(crate) mod time_zones;

use crate::{
    Error, Result,
    base::{sqlstate::SqlState, zone::Zone},
    cluster::Reads,
};
use std::{
    fs::File,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

pub use crate::base::password::Password;
pub use crate::catalog::Defaults;
pub use crate::env::IoBackend;
pub use cpus::Cpus;
pub use machine::{MEMORY_PER_CORE_BYTES_MIN, Machine};
#[doc(hidden)]
pub use parse::bytes as parse_bytes;
#[doc(hidden)]
pub use parse::decode as decode_text;
pub use settings::{SETTINGS, Setting};
pub use sources::{load, load_some};

/// The variable behind [`NodeConfig::encode_all`].
const ENCODE_ALL: &str = "DISTDB_ENCODE_ALL";

/// The variable behind [`NodeConfig::password`]. It is no setting, because others can read a command line.
const PASSWORD: &str = "DISTDB_PASSWORD";

/// Expands a leading `~` as a shell does: no shell sees a path in a file, a variable or `--flag=~/path`.
pub(crate) fn expand_home(path: PathBuf) -> Result<PathBuf> {
    // Release 0.1.0 took `~` literally. What it stored there must not seem lost.
    if path.exists() { Ok(path) } else { parse::expand_home(path, std::env::home_dir()) }
}

/// A file for what a node says that is started by another process; what is there stays.
pub fn open_log(path: &Path) -> Result<File> {
    let opened = crate::env::private::options().create(true).append(true).open(path);
    opened.map_err(|cause| Error::io(format!("cannot open {}", path.display()), cause))
}

/// Why a process ended that has written to such a file: its last line, but for advice.
pub fn last_words(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let is_advice = |line: &str| line.starts_with("hint: ") || line.starts_with("detail: ");
    text.lines().rev().find(|line| !is_advice(line)).unwrap_or("its log is empty").to_string()
}

/// Everything a node must be told. Built by [`load`], or by a program around the node: what it does not set is as by default.
///
/// ```
/// let config = distdb::Config { data_dir: "/var/lib/distdb".into(), cores: 2, ..distdb::Config::default() };
/// assert_eq!((config.port, config.wal_dir()), (5000, "/var/lib/distdb/wal".into()));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct NodeConfig {
    /// Name of this node: 1 to 63 letters, digits, `-`, `_` or `.`.
    pub node_id: String,
    /// Where other nodes reach it, and clients, too, if it is loopback; see [`NodeConfig::client_host`].
    pub host: IpAddr,
    /// The host name or address at which other nodes reach it, if that is not `host`.
    pub advertise: Option<String>,
    /// What `advertise` resolves to. The node fills it in when it starts.
    #[doc(hidden)]
    pub advertised_ip: Option<IpAddr>,
    /// Its availability zone or rack: 1 to 31 letters, digits, `-`, `_` or `.`.
    pub zone: Option<String>,
    /// First UDP port of peers and drivers; core n listens on `port + n`.
    pub port: u16,
    /// TCP port of the PostgreSQL protocol. In a program that embeds a node, 0 leaves this door shut.
    pub pg_port: u16,
    /// Where PostgreSQL clients of this machine find a Unix socket, named after `pg_port` as PostgreSQL names its own.
    pub socket_dir: Option<PathBuf>,
    /// TCP port of HTTP; 0 as above.
    pub http_port: u16,
    /// Where the PostgreSQL and HTTP ports listen, if not on loopback. It needs credentials.
    pub listen: Option<IpAddr>,
    /// Becomes the password of the administrator `distdb`, unless that has one.
    pub password: Option<Password>,
    /// The certificate chain of both ports, in place of a self-signed one.
    pub tls_cert: Option<PathBuf>,
    /// Its private key.
    pub tls_key: Option<PathBuf>,
    /// Further names and addresses for the self-signed certificate.
    pub tls_names: Vec<String>,
    /// Where everything is stored.
    pub data_dir: PathBuf,
    /// Where the logs lie, if not in the folder `wal` of `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// Number of shards, each pinned on its own core.
    pub cores: usize,
    /// `cores` was chosen, even if it equals the default. Only a chosen number changes the shards of an existing data folder.
    pub cores_are_explicit: bool,
    /// The CPUs that the shards are pinned to. A new node gets a shard for each CPU of a list, unless `cores` was chosen.
    pub cpus: Cpus,
    /// Budget of the whole node.
    pub memory_bytes: u64,
    /// The block cache of the whole node, a part of `memory_bytes`; 0 turns it off. `None`: a third to a half of the budget.
    pub cache_bytes: Option<u64>,
    /// How files and sockets are reached.
    pub io_backend: IoBackend,
    /// Those of the first databases, and of later ones that name none. A node does not start if others are in use already.
    /// With `None` an existing node keeps its own, and a new one in a program gets [`Defaults::Postgres`].
    pub defaults: Option<Defaults>,
    /// `--defaults scalable`: PostgreSQL's defaults, and `partitioning = 'auto'` for new tables.
    pub scalable: bool,
    /// Copies of each partition that are wanted; a node alone keeps one.
    pub replication_factor: u16,
    /// Of the cluster that this node begins; one that has begun keeps its own.
    pub reads: Reads,
    /// Bytes a second at which copies of partitions go to other nodes, all cores together.
    pub max_transfer_rate: u64,
    /// The nodes that a new cluster begins with, this one included; empty: this one alone. A node that was one of several
    /// before knows the others by itself.
    pub cluster_nodes: Vec<ClusterNode>,
    /// If it is no member of a cluster yet: nodes that it begins one with or, with a token, nodes of the one that it joins.
    pub join: Vec<NodeAddress>,
    /// Lets it join, once.
    pub token: String,
    /// After so much silence a node's copies are made anew on others.
    pub replace_after: Duration,
    /// Where this node's certificate is; needed as soon as there are other nodes.
    pub certs_dir: Option<PathBuf>,
    /// Filter for the log, as `tracing_subscriber::EnvFilter` reads it.
    pub log: String,
    /// The cores speak to each other as if they were other nodes. For tests: no setting, but the variable
    /// `DISTDB_ENCODE_ALL`, whatever it holds.
    #[doc(hidden)]
    pub encode_all: bool,
}

/// A node of the cluster as `DISTDB_CLUSTER_NODES` names it: `node_id@host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// Its name.
    pub node_id: String,
    pub address: NodeAddress,
}

/// Where another node is: `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its host, a name or an address.
    pub host: String,
    /// Its first UDP port.
    pub port: u16,
}

impl NodeAddress {
    /// Asks the machine's resolver, and waits for it.
    pub fn look_up(&self) -> Result<SocketAddr> {
        let host = crate::env::resolver::look_up(&self.host).ok_or_else(|| {
            invalid(format!("no address found for \"{}\"", self.host))
                .with_hint("Name other nodes by a host that this machine can look up, or by their IP addresses.")
        })?;
        Ok(SocketAddr::new(host, self.port))
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> NodeAddress {
        NodeAddress { host: address.ip().to_string(), port: address.port() }
    }
}

impl std::fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Where a value was found, as an error names it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Flag,
    Variable,
    File(String),
}

/// A setting as text.
#[derive(Clone, Debug)]
struct Value {
    key: &'static str,
    text: String,
    origin: Origin,
}

impl Value {
    /// How the user wrote it: `--pg-port`, `DISTDB_PG_PORT` or ``pg_port in distdb.toml``.
    fn written(&self) -> String {
        match &self.origin {
            Origin::Flag => format!("--{}", self.key.replace('_', "-")),
            Origin::Variable => variable(self.key),
            Origin::File(file) => format!("{} in {file}", self.key),
        }
    }

    fn refuse(&self, why: impl std::fmt::Display, hint: impl Into<String>) -> Error {
        invalid(format!("{}: {why}", self.written())).with_hint(hint)
    }
}

impl NodeConfig {
    /// The value of `--defaults`.
    pub(crate) fn preset(&self) -> Option<crate::catalog::Preset> {
        let defaults = self.defaults.or(self.scalable.then_some(Defaults::Postgres))?;
        Some(crate::catalog::Preset::of(defaults, self.scalable))
    }

    /// A node inside another program: everything in one folder, no ports, the rest as by default.
    pub fn embedded(folder: impl Into<PathBuf>) -> NodeConfig {
        NodeConfig { data_dir: folder.into(), pg_port: 0, http_port: 0, ..NodeConfig::default() }
    }

    /// Refuses what a node cannot run with, by the rules that flags are held to.
    pub fn check(&self) -> Result<()> {
        check::check(self, &Machine::read(), &str::to_string)
    }

    /// Whether `cores` was chosen, and not merely taken from the machine.
    pub(crate) fn has_chosen_cores(&self) -> bool {
        let machine = Machine::read();
        self.cores_are_explicit || ![machine.default_cores(), self.cpus.default_cores(&machine)].contains(&self.cores)
    }

    /// These settings for an existing data folder that has so many cores. A default memory budget follows them.
    pub(crate) fn with_stored_cores(self, cores: usize) -> NodeConfig {
        let machine = Machine::read();
        let has_default_memory = self.memory_bytes == machine.memory_for(self.cores);
        let memory_bytes = if has_default_memory { machine.memory_for(cores) } else { self.memory_bytes };
        NodeConfig { cores, memory_bytes, ..self }
    }

    /// Makes `io_backend` that of the runtimes that this thread starts, until the result is dropped.
    pub(crate) fn select_io_backend(&self) -> Result<crate::env::backend::Selection> {
        crate::env::backend::select(self.io_backend).map_err(|problem| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "this machine cannot run the io_uring back end")
                .with_detail(problem.to_string())
                .with_hint(
                    "Leave --io-backend (DISTDB_IO_BACKEND) out: distdb then falls back to its portable back end.",
                )
        })
    }

    /// Whether a node with these settings is to be a member of a cluster.
    #[doc(hidden)]
    pub fn names_a_cluster(&self) -> bool {
        self.cluster_nodes.len() > 1 || !self.join.is_empty()
    }

    /// Where the PostgreSQL and HTTP ports listen.
    pub fn listen_host(&self) -> IpAddr {
        self.listen.unwrap_or(if self.host.is_loopback() { self.host } else { Ipv4Addr::LOCALHOST.into() })
    }

    /// Where a client on this machine reaches these ports.
    pub fn client_host(&self) -> IpAddr {
        match self.listen_host() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            host => host,
        }
    }

    /// Where other nodes reach the first core of a node that has started.
    pub(crate) fn peer_address(&self) -> SocketAddr {
        SocketAddr::new(self.advertised_ip.unwrap_or(self.host), self.port)
    }

    /// The zone of a configuration that has been checked.
    pub(crate) fn parsed_zone(&self) -> Option<Zone> {
        self.zone.as_deref().and_then(Zone::parse)
    }

    /// The folder of the logs.
    pub fn wal_dir(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.data_dir.join("wal"))
    }

    /// The file of the Unix socket, if there is one.
    pub fn socket(&self) -> Option<PathBuf> {
        let folder = self.socket_dir.as_ref().filter(|_| self.pg_port != 0)?;
        Some(folder.join(format!(".s.PGSQL.{}", self.pg_port)))
    }

    /// Memory of one core's LSM trees, for memtables and cache: 55 % of the core's part.
    pub fn tree_bytes(&self) -> usize {
        self.memory_bytes as usize / self.cores / 20 * 11
    }
}

/// The node inside another program whose folder this is; see [`NodeConfig::embedded`].
impl<P: AsRef<Path>> From<P> for NodeConfig {
    fn from(folder: P) -> NodeConfig {
        NodeConfig::embedded(folder.as_ref())
    }
}

impl Default for NodeConfig {
    /// What a node is when nobody says anything, on a machine of this size.
    fn default() -> NodeConfig {
        let machine = Machine::read();
        NodeConfig {
            node_id: "node1".into(),
            host: IpAddr::from([127, 0, 0, 1]),
            advertise: None,
            advertised_ip: None,
            zone: None,
            port: 5000,
            pg_port: 5433,
            socket_dir: None,
            http_port: 8000,
            listen: None,
            password: None,
            tls_cert: None,
            tls_key: None,
            tls_names: Vec::new(),
            data_dir: "./data".into(),
            wal_dir: None,
            cores: machine.default_cores(),
            cores_are_explicit: false,
            cpus: Cpus::Auto,
            memory_bytes: machine.memory_for(machine.default_cores()),
            cache_bytes: None,
            io_backend: IoBackend::Auto,
            defaults: None,
            scalable: false,
            replication_factor: 3,
            reads: Reads::default(),
            max_transfer_rate: 64 << 20,
            cluster_nodes: Vec::new(),
            join: Vec::new(),
            token: String::new(),
            replace_after: Duration::from_secs(300),
            certs_dir: None,
            log: "info".into(),
            encode_all: false,
        }
    }
}

fn variable(key: &str) -> String {
    format!("DISTDB_{}", key.to_uppercase())
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::CONFIG_FILE_ERROR, message)
}
