//! The keys, records and results of the driver's calls.

use crate::transport::kv::{self, MergeKind};
use std::{collections::BTreeMap, fmt};

/// Names a record. Calls take a string or bytes for a partition key alone, and a pair for both keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Decides the record's partition.
    pub partition_key: Vec<u8>,
    /// Orders the records of one partition key. Empty if there is none.
    pub clustering_key: Vec<u8>,
}

impl<P: AsRef<[u8]> + ?Sized> From<&P> for Key {
    fn from(partition_key: &P) -> Key {
        (partition_key, "").into()
    }
}

impl From<String> for Key {
    fn from(partition_key: String) -> Key {
        partition_key.into_bytes().into()
    }
}

impl From<Vec<u8>> for Key {
    fn from(partition_key: Vec<u8>) -> Key {
        Key { partition_key, clustering_key: Vec::new() }
    }
}

impl<P: AsRef<[u8]>, C: AsRef<[u8]>> From<(P, C)> for Key {
    fn from((partition_key, clustering_key): (P, C)) -> Key {
        Key { partition_key: partition_key.as_ref().to_vec(), clustering_key: clustering_key.as_ref().to_vec() }
    }
}

impl Key {
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        [&self.partition_key, &self.clustering_key]
    }

    pub(super) fn encode(self) -> kv::Key {
        kv::Key { partition_key: self.partition_key.into(), clustering_key: self.clustering_key.into() }
    }

    pub(super) fn decode(key: kv::Key) -> Key {
        (key.partition_key, key.clustering_key).into()
    }
}

/// `partition|clustering`, as the HTTP API lists keys: a bar or backslash within either is escaped by a backslash.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |bytes| String::from_utf8_lossy(bytes).replace('\\', "\\\\").replace('|', "\\|");
        f.write_str(&escaped(&self.partition_key))?;
        if self.clustering_key.is_empty() { Ok(()) } else { write!(f, "|{}", escaped(&self.clustering_key)) }
    }
}

/// The key with both parts. An empty clustering key is the same as none.
pub fn compose_key(partition_key: impl AsRef<[u8]>, clustering_key: impl AsRef<[u8]>) -> Key {
    (partition_key, clustering_key).into()
}

/// A record as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    pub key: Key,
    /// Of several siblings the newest; a counter in decimal; a set as a JSON array.
    pub value: Vec<u8>,
    /// Orders the writes of one key.
    pub timestamp: u64,
    /// In a vector namespace: all concurrent values, newest first. Otherwise empty.
    pub versions: Vec<Version>,
    /// In a vector namespace: what a write must carry to replace these versions.
    pub context: Option<String>,
    /// In a namespace of counters or sets: the value.
    pub crdt: Option<CrdtValue>,
}

/// One of the concurrent values of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub value: Vec<u8>,
    pub timestamp: u64,
    /// By node name, the latest write that it has seen.
    pub vector: BTreeMap<String, u64>,
}

/// The value of a counter or set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrdtValue {
    Counter(i64),
    /// Ascending.
    Set(Vec<String>),
}

impl CrdtValue {
    fn decode(state: MergeKind) -> Option<CrdtValue> {
        match state {
            MergeKind::Counter(count) => Some(CrdtValue::Counter(count)),
            MergeKind::Elements(set) => Some(CrdtValue::Set(set.elements)),
            MergeKind::Siblings(_) => None,
        }
    }
}

/// A change of a counter or set. A number converts to an increment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrdtOp {
    /// Only a `pncounter` takes a negative amount.
    Increment(i64),
    Add(String),
    /// Only an `orset` takes it.
    Remove(String),
}

impl From<i64> for CrdtOp {
    fn from(amount: i64) -> CrdtOp {
        CrdtOp::Increment(amount)
    }
}

impl CrdtOp {
    pub(super) fn encode(self) -> kv::CrdtOp {
        match self {
            CrdtOp::Increment(amount) => kv::CrdtOp::Increment(amount),
            CrdtOp::Add(element) => kv::CrdtOp::Add(element),
            CrdtOp::Remove(element) => kv::CrdtOp::Remove(element),
        }
    }
}

impl Record {
    pub(super) fn decode(record: kv::Record) -> Record {
        let (key, timestamp) = (Key::decode(record.key.unwrap_or_default()), record.timestamp);
        let plain =
            Record { key, value: record.value.to_vec(), timestamp, versions: Vec::new(), context: None, crdt: None };
        let version = |kv::Version { value, timestamp, vector }| Version {
            value: value.to_vec(),
            timestamp,
            vector: vector.into_iter().map(|stamp| (stamp.node, stamp.timestamp)).collect(),
        };
        match record.state.and_then(|state| state.kind) {
            None => plain,
            Some(MergeKind::Siblings(kv::Siblings { context, versions })) => {
                Record { versions: versions.into_iter().map(version).collect(), context: Some(context), ..plain }
            }
            Some(MergeKind::Counter(count)) => {
                Record { value: count.to_string().into(), crdt: Some(CrdtValue::Counter(count)), ..plain }
            }
            Some(MergeKind::Elements(kv::Elements { elements })) => {
                let value = serde_json::json!(elements).to_string().into();
                Record { value, crdt: Some(CrdtValue::Set(elements)), ..plain }
            }
        }
    }
}

/// The answer to a write. Within a transaction it is empty, since nothing is written before the commit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    pub timestamp: u64,
    /// In a multi-leader namespace: `node:sequence`, unless no replica was reached.
    pub op_id: Option<String>,
    /// In a multi-leader namespace: the nodes that have synced the write.
    pub acks: u32,
    /// How many of them are substitutes for replicas.
    pub hinted: u32,
    /// The counter or set as the replica that took the write has it now.
    pub crdt: Option<CrdtValue>,
}

impl Receipt {
    pub(super) fn decode(kv::Receipt { timestamp, op_id, acks, hinted, state }: kv::Receipt) -> Receipt {
        let crdt = state.and_then(|state| CrdtValue::decode(state.kind?));
        Receipt { timestamp, op_id: Some(op_id).filter(|id| !id.is_empty()), acks, hinted, crdt }
    }
}

/// The result of a SQL statement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rows {
    pub columns: Vec<String>,
    /// Values in PostgreSQL's text form; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// Such as `INSERT 0 2`.
    pub tag: String,
}

impl Rows {
    pub(super) fn decode(kv::Rows { columns, rows, tag }: kv::Rows) -> Rows {
        let rows = rows.into_iter().map(|row| row.cells.into_iter().map(|cell| cell.text).collect());
        Rows { columns, rows: rows.collect(), tag }
    }
}
