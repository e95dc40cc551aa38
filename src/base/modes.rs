//! The values of the table options of multi-leader and leader-follower replication. Their variant names are on disk.

use super::types::{DataType, TypeKind};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
use xxhash_rust::xxh3::xxh3_64;

/// The greatest replication factor of a table.
pub const REPLICATION_FACTOR_MAX: u8 = 9;

/// How concurrent writes to a row of a multi-leader table are merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Conflict {
    /// The whole row with the greater timestamp wins.
    #[default]
    Lww,
    /// All of them are kept as siblings.
    Vector,
    /// Column by column: counters and sets merge, and other columns keep their last write.
    Crdt,
}

impl Conflict {
    /// All values.
    pub const ALL: [Conflict; 3] = [Conflict::Lww, Conflict::Vector, Conflict::Crdt];

    /// The value of the option `conflict`.
    pub fn name(self) -> &'static str {
        match self {
            Conflict::Lww => "lww",
            Conflict::Vector => "vector",
            Conflict::Crdt => "crdt",
        }
    }
}

/// The type of a column whose concurrent updates merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CrdtKind {
    /// A counter that only grows.
    GCounter,
    PnCounter,
    /// A set that only grows.
    GSet,
    /// An observed-remove set: an addition wins over a concurrent removal.
    OrSet,
}

impl CrdtKind {
    /// All values.
    pub const ALL: [CrdtKind; 4] = [CrdtKind::GCounter, CrdtKind::PnCounter, CrdtKind::GSet, CrdtKind::OrSet];

    /// The name of the type in SQL.
    pub fn name(self) -> &'static str {
        match self {
            CrdtKind::GCounter => "gcounter",
            CrdtKind::PnCounter => "pncounter",
            CrdtKind::GSet => "gset",
            CrdtKind::OrSet => "orset",
        }
    }

    /// The type of this name.
    pub fn parse(name: &str) -> Option<CrdtKind> {
        CrdtKind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether it is a counter and not a set.
    pub fn is_counter(self) -> bool {
        matches!(self, CrdtKind::GCounter | CrdtKind::PnCounter)
    }

    /// The type that it reads as: `bigint` or `text[]`.
    pub fn data_type(self) -> DataType {
        match self.is_counter() {
            true => DataType::of(TypeKind::Int8),
            false => DataType { array: true, ..DataType::of(TypeKind::Text) },
        }
    }
}

/// How many replicas a read or write waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quorum {
    #[default]
    Majority,
    One,
    All,
    /// From 1 to [`REPLICATION_FACTOR_MAX`].
    Count(u8),
}

impl Quorum {
    /// Reads `quorum`, `one`, `all` or a number, in any case.
    pub fn parse(text: &str) -> Option<Quorum> {
        match text.trim().to_ascii_lowercase().as_str() {
            "quorum" => Some(Quorum::Majority),
            "one" => Some(Quorum::One),
            "all" => Some(Quorum::All),
            count => count.parse().ok().filter(|count| (1..=REPLICATION_FACTOR_MAX).contains(count)).map(Quorum::Count),
        }
    }

    /// The number among so many replicas. A count is capped, since a small cluster has fewer replicas than a table asks for.
    pub fn of(self, replicas: usize) -> usize {
        match self {
            Quorum::Majority => replicas / 2 + 1,
            Quorum::One => 1,
            Quorum::All => replicas.max(1),
            Quorum::Count(count) => usize::from(count).min(replicas).max(1),
        }
    }

    /// Whether a table with this replication factor can meet it.
    pub fn fits(self, factor: usize) -> bool {
        !matches!(self, Quorum::Count(count) if usize::from(count) > factor)
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Majority => out.write_str("quorum"),
            Quorum::One => out.write_str("one"),
            Quorum::All => out.write_str("all"),
            Quorum::Count(count) => write!(out, "{count}"),
        }
    }
}

/// Which replicas of a multi-leader tablet push operations to which: the option `topology`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Links {
    #[default]
    Mesh,
    Ring,
    Star,
    /// The [`Graph::fingerprint`] of a graph that the table's descriptor holds.
    Graph(u64),
}

/// A directed graph over node names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Graph(pub BTreeMap<String, BTreeSet<String>>);

impl Graph {
    /// Its canonical text.
    pub fn to_json(&self) -> String {
        serde_json::to_string(&self.0).unwrap_or_default()
    }

    /// Identifies it among the graphs of a cluster.
    pub fn fingerprint(&self) -> u64 {
        xxh3_64(self.to_json().as_bytes())
    }

    /// Every node that it names.
    pub fn nodes(&self) -> BTreeSet<&str> {
        self.0.iter().flat_map(|(source, targets)| targets.iter().chain([source])).map(String::as_str).collect()
    }

    /// Two nodes without a path from the first to the second; `None` if it is strongly connected.
    pub fn missing_path(&self) -> Option<(&str, &str)> {
        let nodes = self.nodes();
        nodes.iter().find_map(|&source| {
            let (mut reached, mut pending) = (BTreeSet::from([source]), vec![source]);
            while let Some(node) = pending.pop() {
                let targets = self.0.get(node).into_iter().flatten().map(String::as_str);
                pending.extend(targets.filter(|target| reached.insert(*target)));
            }
            nodes.difference(&reached).next().map(|&target| (source, target))
        })
    }
}

/// Which follower succeeds a failed leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Failover {
    /// The one with the longest log.
    #[default]
    Freshest,
    /// The next one that is in sync, in replica order.
    Sequential,
}

impl Failover {
    /// The value of the option `failover`.
    pub fn name(self) -> &'static str {
        match self {
            Failover::Freshest => "freshest",
            Failover::Sequential => "sequential",
        }
    }
}

/// For `skip_serializing_if`: descriptors that use no new option are stored as before.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
