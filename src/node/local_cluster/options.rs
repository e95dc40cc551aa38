//! The options of a cluster in one process, and the namespaces that they stand for.

use crate::{
    base::{
        modes::{Conflict, CrdtKind},
        sqlstate::SqlState,
    },
    catalog::ReplicationMode,
    coordinator::{DEFAULT_NAMESPACE, NamespaceOptions},
    error::{Error, Result},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

pub(super) const NODES_MAX: usize = 64;

/// How the keys of a [`NodeCluster`](super::NodeCluster) are spread over partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionStrategy {
    /// By the hash of the partition key; with `partitions_per_node`, on a ring.
    Hash,
    /// By the partition key itself.
    Range,
}

/// The settings of a [`NodeCluster`](super::NodeCluster). Those from `replication` to `global_index_fields` define its namespace
/// `records`, and are checked as the options of CREATE TABLE are.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterOptions {
    /// 1 to 64; 3 by default.
    pub num_nodes: usize,
    /// By default multi-leader. One node without options of that mode has Raft, and so transactions.
    pub replication: Option<ReplicationMode>,
    /// N: by default 3 or `num_nodes`, whichever is less.
    pub replication_factor: Option<u8>,
    /// W: more than half of N by default.
    pub write_quorum: Option<u8>,
    /// R: likewise.
    pub read_quorum: Option<u8>,
    /// What becomes of concurrent writes: the last one wins by default.
    pub consistency_mode: Option<Conflict>,
    /// Keys that are counters or sets. Each type gets a multi-leader namespace of its name.
    pub crdt_config: BTreeMap<String, CrdtKind>,
    /// By node index, the nodes that it pushes writes to. Empty: all to all.
    pub topology: BTreeMap<usize, Vec<usize>>,
    /// By default ranges if there are `key_ranges`, and else hashes.
    pub partition_strategy: Option<PartitionStrategy>,
    /// Adjacent ranges, each from its start up to its end. The first and the last also take all keys beyond them.
    pub key_ranges: Vec<(String, Option<String>)>,
    /// Hash partitions: 128 by default.
    pub num_partitions: Option<u16>,
    /// Tokens of each node on a consistent-hash ring.
    pub partitions_per_node: Option<u16>,
    /// Fields of JSON values with a local index.
    pub index_fields: Vec<String>,
    /// Fields with a global index.
    pub global_index_fields: Vec<String>,
    /// The default of the cluster's driver, its router and its own reads.
    pub load_balance_reads: bool,
    /// On by default. If it is off, a node's [client](super::ClusterMember::client) gets 55000 for keys of other nodes.
    pub enable_forwarding: bool,
    /// Runs a router at `router_port`.
    pub start_router: bool,
    /// A UDP port: 7000 by default.
    pub router_port: u16,
    /// Bytes per second at which a node sends replicas to others.
    pub max_transfer_rate: Option<u64>,
    /// Bytes of each node's block cache; 0 turns it off.
    pub cache_size: Option<u64>,
    /// 127.0.0.1 by default.
    pub host: IpAddr,
    /// New nodes take the next free UDP ports from this one on: 15000 by default.
    pub port: u16,
    /// Node n serves HTTP and the console at this port + n. With 0, the default, none does.
    pub http_port: u16,
    /// The same for PostgreSQL clients.
    pub pg_port: u16,
    /// Of each node: 1 by default.
    pub cores: usize,
    /// Of each node: 256 MiB by default.
    pub memory_bytes: u64,
}

impl Default for ClusterOptions {
    fn default() -> ClusterOptions {
        ClusterOptions {
            num_nodes: 3,
            replication: None,
            replication_factor: None,
            write_quorum: None,
            read_quorum: None,
            consistency_mode: None,
            crdt_config: BTreeMap::new(),
            topology: BTreeMap::new(),
            partition_strategy: None,
            key_ranges: Vec::new(),
            num_partitions: None,
            partitions_per_node: None,
            index_fields: Vec::new(),
            global_index_fields: Vec::new(),
            load_balance_reads: false,
            enable_forwarding: true,
            start_router: false,
            router_port: 7000,
            max_transfer_rate: None,
            cache_size: None,
            host: Ipv4Addr::LOCALHOST.into(),
            port: 15_000,
            http_port: 0,
            pg_port: 0,
            cores: 1,
            memory_bytes: 256 << 20,
        }
    }
}

impl ClusterOptions {
    /// The namespaces to create, `records` first. `more` are further table options of that one.
    pub(super) fn namespaces(&self, more: &[(&str, &str)]) -> Result<Vec<(&'static str, NamespaceOptions)>> {
        if !(1..=NODES_MAX).contains(&self.num_nodes) {
            return Err(invalid(format!("num_nodes cannot be {}", self.num_nodes), format!("Give 1 to {NODES_MAX}.")));
        }
        let mut shared = self.partitioning()?;
        let (factor, multi) = (number("replication_factor", self.replication_factor), self.multi_options()?);
        shared.table_options.extend(factor);
        let wants_multi = self.num_nodes > 1 || !multi.is_empty() || self.consistency_mode.is_some();
        let mode = self.replication.unwrap_or(if wants_multi { ReplicationMode::Multi } else { ReplicationMode::Raft });
        shared.table_options.extend(multi);
        let namespace = |value_type: &str, own: &[(&str, &str)]| {
            let mut options = NamespaceOptions { value_type: Some(value_type.into()), ..shared.clone() };
            options.table_options.extend(own.iter().map(|(name, value)| (name.to_string(), value.to_string())));
            options
        };
        let conflict = self.consistency_mode.map(|conflict| ("conflict", conflict.name()));
        let mut records = namespace("bytea", &[&[("replication", mode.name())], conflict.as_slice(), more].concat());
        records.index_fields = Some(self.index_fields.clone());
        records.global_index_fields = Some(self.global_index_fields.clone());
        let kinds = BTreeSet::from_iter(self.crdt_config.values().map(|kind| kind.name()));
        let crdts = kinds.into_iter().map(|kind| (kind, namespace(kind, &[("replication", "multi")])));
        Ok(std::iter::once((DEFAULT_NAMESPACE, records)).chain(crdts).collect())
    }

    fn partitioning(&self) -> Result<NamespaceOptions> {
        let is_range = self.partition_strategy.map_or(!self.key_ranges.is_empty(), |it| it == PartitionStrategy::Range);
        if let Some([_, (start, _)]) =
            self.key_ranges.array_windows().find(|[(_, end), (start, _)]| end.as_ref() != Some(start))
        {
            let message = format!("the key range from \"{start}\" does not begin where the one before it ends");
            return Err(invalid(message, "Give ascending, adjacent ranges, such as (a, m) and (m, None)."));
        }
        if !is_range && !self.key_ranges.is_empty() {
            return Err(invalid("key_ranges do not apply to hash partitioning", "Use PartitionStrategy::Range."));
        }
        let strategy = if is_range {
            "range"
        } else if self.partitions_per_node.is_some() {
            "ring"
        } else {
            "hash"
        };
        let table_options = [
            Some(("partitioning".into(), strategy.into())),
            number("partitions", self.num_partitions),
            number("partitions_per_node", self.partitions_per_node),
        ];
        Ok(NamespaceOptions {
            table_options: table_options.into_iter().flatten().collect(),
            bounds: is_range.then(|| self.key_ranges.iter().skip(1).map(|(start, _)| start.clone()).collect()),
            ..NamespaceOptions::default()
        })
    }

    fn multi_options(&self) -> Result<Vec<(String, String)>> {
        let mut indexes = self.topology.iter().flat_map(|(source, targets)| targets.iter().chain([source]));
        if let Some(index) = indexes.find(|index| **index >= self.num_nodes) {
            let hint = format!("The nodes are 0 to {}.", self.num_nodes - 1);
            return Err(invalid(format!("the topology names node {index}, which does not exist"), hint));
        }
        let names = |(source, targets): (&usize, &Vec<usize>)| {
            (node_name(*source), Vec::from_iter(targets.iter().copied().map(node_name)))
        };
        let graph = BTreeMap::from_iter(self.topology.iter().map(names));
        let topology = (!graph.is_empty()).then(|| ("topology".into(), serde_json::json!(graph).to_string()));
        let quorums = [number("write_quorum", self.write_quorum), number("read_quorum", self.read_quorum)];
        Ok(quorums.into_iter().flatten().chain(topology).collect())
    }
}

/// The name of a node and of its directory.
pub(super) fn node_name(index: usize) -> String {
    format!("node_{index}")
}

pub(super) fn node_index(name: &str) -> Option<usize> {
    name.strip_prefix("node_")?.parse().ok().filter(|index| node_name(*index) == name)
}

fn number(name: &str, value: Option<impl ToString>) -> Option<(String, String)> {
    value.map(|value| (name.into(), value.to_string()))
}

pub(super) fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}
