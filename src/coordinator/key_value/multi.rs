//! Records of multi-leader namespaces: how a request becomes a mutation, and a stored record an answer.

use super::{
    invalid,
    namespace::{Namespace, Record, RecordKey, VALUE},
};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        merge::{self, Cell, Change, Mutation, VersionVector},
        modes::{Conflict, CrdtKind},
        row::RowReader,
        session::SessionToken,
        sqlstate::SqlState,
        time::Timestamp,
        value::Value,
    },
    catalog::{RECORDS_COLUMNS, Table},
    error::{Error, Result},
    kv::{
        Kv,
        quorum::{Consistency, Quorums, Receipt},
    },
};
use std::cell::RefCell;

/// What a request asks of the replicas.
#[derive(Debug, Default)]
pub struct RecordOptions {
    /// Only a multi-leader namespace takes anything but the default.
    pub consistency: Consistency,
    /// A leader-follower namespace may be read on this node's followers.
    pub read_from_any: bool,
    /// Each call adds what it has read or written.
    pub session: RefCell<SessionToken>,
}

impl RecordOptions {
    pub(super) fn quorums<'a>(&'a self, kv: &'a Kv, table: &'a Table) -> Quorums<'a> {
        Quorums { kv, table, consistency: self.consistency, session: &self.session }
    }

    /// Fails with 22023 for quorums that a namespace does not take.
    #[inline]
    pub(super) fn check(&self, kv: &Kv, namespace: &Namespace) -> Result<()> {
        if self.consistency == Consistency::default() { Ok(()) } else { self.check_quorums(kv, namespace) }
    }

    fn check_quorums(&self, kv: &Kv, namespace: &Namespace) -> Result<()> {
        let (Consistency { write, read, .. }, replication) = (self.consistency, namespace.keyspace.replication);
        let mut quorums = [("w", write), ("r", read)].into_iter().filter_map(|(name, quorum)| Some((name, quorum?)));
        if !namespace.table.is_multi() {
            let (name, mode) = (quorums.next().map_or("sloppy", |(name, _)| name), replication.mode.name());
            let message =
                format!("parameter \"{name}\" does not apply to a {} with replication = '{mode}'", namespace.noun());
            return Err(invalid(message, "It belongs to replication = 'multi'. Leave it out."));
        }
        let factor = replication.factor.map_or_else(|| kv.router().topology().default_copies(), usize::from);
        match quorums.find(|(_, quorum)| !quorum.fits(factor)) {
            Some((name, quorum)) => Err(invalid(
                format!("{name} = {quorum} is too large for a replication factor of {factor}"),
                format!("Give one, quorum, all, or a number up to {factor}."),
            )),
            None => Ok(()),
        }
    }
}

/// A change of one record.
#[derive(Clone, Copy, Debug)]
pub enum RecordChange<'a> {
    /// Writes a value, or removes the record (`None`). In a vector namespace it replaces the siblings that the context has seen;
    /// without one, a value adds a sibling and a removal takes all that a read finds.
    Write { value: Option<&'a [u8]>, context: Option<&'a str> },
    /// Adds to a counter.
    Increment(i64),
    /// Adds an element to a set.
    Add(&'a [u8]),
    /// Removes an element from an `orset`.
    Remove(&'a [u8]),
}

impl RecordChange<'_> {
    /// Fails unless the namespace's type and conflict mode have this change.
    pub(super) fn check(self, namespace: &Namespace) -> Result<()> {
        let refuse = |what: &str, kind: CrdtKind, hint: &str| Err(invalid(format!("a {} {what}", kind.name()), hint));
        match (self, namespace.crdt()) {
            (RecordChange::Write { value: Some(_), .. }, Some(kind)) => Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("a {} cannot be assigned a value", kind.name()),
            )
            .with_hint("Change it with POST /data/crdt/{partition_key}.")),
            (RecordChange::Write { context: Some(_), .. }, _)
                if namespace.table.conflict() != Some(Conflict::Vector) =>
            {
                Err(invalid(
                    "parameter \"context\" does not apply to this namespace",
                    "It belongs to replication = 'multi' with conflict = 'vector'. Leave it out.",
                ))
            }
            (RecordChange::Write { .. }, _) => Ok(()),
            (_, None) => Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "the namespace holds no counters or sets")
                .with_hint("Create one with replication multi and the value_type gcounter, pncounter, gset or orset.")),
            (RecordChange::Increment(..0), Some(kind @ CrdtKind::GCounter)) => {
                refuse("cannot be lowered", kind, "Use a pncounter.")
            }
            (RecordChange::Remove(_), Some(kind @ CrdtKind::GSet)) => {
                refuse("cannot lose elements", kind, "Use an orset.")
            }
            (RecordChange::Increment(_), Some(kind)) if !kind.is_counter() => {
                refuse("cannot be incremented", kind, "Give the op add or remove.")
            }
            (RecordChange::Add(_) | RecordChange::Remove(_), Some(kind)) if kind.is_counter() => {
                refuse("has no elements", kind, "Give the op increment.")
            }
            (RecordChange::Increment(_) | RecordChange::Add(_) | RecordChange::Remove(_), Some(_)) => Ok(()),
        }
    }
}

/// What a record of a vector or CRDT namespace has beyond a plain value.
#[derive(Clone, Debug)]
pub enum MergeState {
    Counter(i64),
    /// Ascending.
    Set(Vec<String>),
    /// The concurrent values, newest first, and the context that has seen them all.
    Siblings {
        context: String,
        versions: Vec<Sibling>,
    },
}

impl MergeState {
    /// About the memory that it takes.
    pub fn bytes(&self) -> usize {
        let of_sibling =
            |it: &Sibling| it.value.as_ref().map_or(0, Vec::len) + (1 + it.vector.len()) * size_of::<Sibling>();
        match self {
            MergeState::Counter(_) => 0,
            MergeState::Set(elements) => elements.iter().map(|element| element.len() + size_of::<String>()).sum(),
            MergeState::Siblings { context, versions } => {
                context.len() + versions.iter().map(of_sibling).sum::<usize>()
            }
        }
    }
}

/// One of the concurrent values of a record.
#[derive(Clone, Debug)]
pub struct Sibling {
    /// `None` if SQL has written NULL.
    pub value: Option<Vec<u8>>,
    pub timestamp: Timestamp,
    /// By node name, the latest write that it has seen.
    pub vector: Vec<(String, Timestamp)>,
}

/// The answer to a write.
#[derive(Clone, Debug)]
pub struct WriteReceipt {
    pub timestamp: Timestamp,
    pub multi: Option<Box<MultiReceipt>>,
}

/// Where a write to a multi-leader namespace is.
#[derive(Clone, Debug)]
pub struct MultiReceipt {
    /// The origin's name and sequence number. `None` if no replica was reached.
    pub op_id: Option<String>,
    pub tablet: TabletId,
    /// The nodes that have synced it, and how many of them are substitutes.
    pub acks: usize,
    pub hinted: usize,
    /// The record as the origin has it now.
    pub state: Option<MergeState>,
}

/// One request's access to a multi-leader namespace.
#[derive(Clone, Copy)]
pub(super) struct MultiRecords<'a> {
    pub kv: &'a Kv,
    pub namespace: &'a Namespace,
    pub options: &'a RecordOptions,
}

impl MultiRecords<'_> {
    pub async fn get(self, stored: &[u8]) -> Result<Option<Record>> {
        self.read(stored).await?.map_or(Ok(None), |record| self.decode(stored, &record))
    }

    pub async fn write(self, key: RecordKey<'_>, stored: &[u8], change: RecordChange<'_>) -> Result<WriteReceipt> {
        let mutation = self.mutation(key, stored, change).await?;
        let wants_record = self.namespace.crdt().is_some() || self.namespace.table.conflict() == Some(Conflict::Vector);
        let mut receipts =
            self.options.quorums(self.kv, &self.namespace.table).write(vec![mutation], wants_record).await?;
        let receipt = receipts.pop().ok_or_else(|| Error::internal("a write has no receipt"))?;
        let multi = MultiReceipt {
            op_id: self.op_id(&receipt),
            tablet: receipt.tablet,
            acks: receipt.acks,
            hinted: receipt.hinted,
            state: receipt.record.map_or(Ok(None), |record| self.state(stored, &record))?,
        };
        Ok(WriteReceipt { timestamp: receipt.stamp, multi: Some(Box::new(multi)) })
    }

    /// See [`MultiReceipt::op_id`].
    pub fn op_id(self, receipt: &Receipt) -> Option<String> {
        let (origin, sequence) = receipt.operation?;
        Some(format!("{}:{sequence}", self.kv.router().topology().name_of(origin)))
    }

    /// The mutation that makes a checked change. A removal of siblings, elements or CRDT state reads first.
    pub async fn mutation(self, key: RecordKey<'_>, stored: &[u8], change: RecordChange<'_>) -> Result<Mutation> {
        let (namespace, conflict) = (self.namespace, self.namespace.table.conflict().unwrap_or_default());
        let element = |bytes: &[u8]| {
            namespace.check_value(self.kv, Some(bytes))?;
            super::namespace::as_text(bytes).map(|element| vec![element.to_owned()])
        };
        let change = match change {
            RecordChange::Write { value, context } => {
                namespace.check_value(self.kv, value)?;
                let context = context.map(|context| VersionVector::from_context(context, stored)).transpose()?;
                match (conflict, value, context) {
                    (Conflict::Lww, Some(value), _) => Change::Put(self.row(key, value)?),
                    (Conflict::Lww, None, _) => Change::Delete,
                    (Conflict::Vector, Some(value), context) => {
                        Change::PutVersion { row: self.row(key, value)?, context: context.unwrap_or_default() }
                    }
                    (Conflict::Vector, None, Some(context)) => Change::DeleteVersions(context),
                    (Conflict::Vector, None, None) => {
                        let seen = self.read(stored).await?.map(|record| merge::context(&record)).transpose()?;
                        Change::DeleteVersions(seen.unwrap_or_default())
                    }
                    (Conflict::Crdt, Some(value), _) => self.update(key, Cell::set(&namespace.to_value(value)?))?,
                    // The read leaves what it has found on the nearest replica, which will be the origin.
                    (Conflict::Crdt, None, _) => self.read(stored).await.map(|_| Change::Clear)?,
                }
            }
            RecordChange::Increment(amount) => self.update(key, Cell::Count(amount))?,
            RecordChange::Add(add) => self.update(key, Cell::Elements { remove: Vec::new(), add: element(add)? })?,
            RecordChange::Remove(remove) => {
                let change = self.update(key, Cell::Elements { remove: element(remove)?, add: Vec::new() })?;
                // Without a read quorum it still removes the additions that the origin has seen.
                match self.read(stored).await {
                    Err(error) if !error.has_lost_leader() => return Err(error),
                    Ok(_) | Err(_) => change,
                }
            }
        };
        Ok(Mutation { key: stored.to_vec(), change })
    }

    /// The record that a stored one shows, unless it is a tombstone.
    pub fn decode(self, stored: &[u8], record: &[u8]) -> Result<Option<Record>> {
        let header = merge::header(record)?;
        let Some(row) = header.row else { return Ok(None) };
        let Some(mut found) = self.namespace.decode(row.to_vec(), header.stamp)? else { return Ok(None) };
        found.state = self.state(stored, record)?.map(Box::new);
        Ok(Some(found))
    }

    async fn read(self, stored: &[u8]) -> Result<Option<Vec<u8>>> {
        self.options.quorums(self.kv, &self.namespace.table).read_one(stored).await
    }

    fn state(self, stored: &[u8], record: &[u8]) -> Result<Option<MergeState>> {
        let header = merge::header(record)?;
        if header.conflict == Conflict::Vector {
            let topology = self.kv.router().topology();
            let named = |stamp: &Timestamp| (topology.name_of(NodeId(stamp.node())), *stamp);
            let mut versions = Vec::new();
            for version in merge::versions(record)? {
                let value = self.namespace.decode(version.row.to_vec(), version.stamp)?.map(|it| it.value().to_vec());
                let vector = version.vector.stamps().iter().map(named).collect();
                versions.push(Sibling { value, timestamp: version.stamp, vector });
            }
            return Ok(Some(MergeState::Siblings { context: merge::context(record)?.to_context(stored), versions }));
        }
        let Some((kind, row)) = self.namespace.crdt().zip(header.row) else { return Ok(None) };
        match RowReader::new(row)?.get(VALUE, kind.data_type())? {
            Some(Value::Int8(count)) => Ok(Some(MergeState::Counter(count))),
            Some(Value::Array(set)) => {
                Ok(Some(MergeState::Set(set.values.iter().filter_map(Value::as_text).map(String::from).collect())))
            }
            _ => Err(Error::corrupt("a row has no value in its counter or set")),
        }
    }

    fn row(self, key: RecordKey<'_>, value: &[u8]) -> Result<Vec<u8>> {
        self.check_columns()?;
        self.namespace.encode_row(key, value)
    }

    fn update(self, key: RecordKey<'_>, value: Cell) -> Result<Change> {
        self.check_columns()?;
        let cell = |bytes| self.namespace.to_value(bytes).map(|value| Cell::keep(&value));
        let cells = vec![cell(key.partition)?, cell(key.clustering)?, value];
        Ok(Change::Update { version: self.namespace.table.version, cells })
    }

    /// A write does not read the old row, so it could not keep the values of further columns.
    fn check_columns(self) -> Result<()> {
        let Some((_, column)) = self.namespace.table.live_columns().nth(RECORDS_COLUMNS.len()) else { return Ok(()) };
        let message =
            format!("records cannot be written to a multi-leader namespace with a column \"{}\"", column.name);
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Write the row with SQL, or drop the column."))
    }
}
