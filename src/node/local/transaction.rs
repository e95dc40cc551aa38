//! Transactions on one partition key.

use super::{
    LocalScan, LocalTable, refusal,
    session::{Outcome, PooledSession, to_completion},
    shape::Shape,
    statement::{Action, Request, Statement},
};
use crate::{
    base::{
        ids::{DatabaseId, KeyspaceId},
        sqlstate::SqlState,
        value::Value,
    },
    error::{Error, Result},
    node::Row,
};

/// A serializable transaction on the rows of one partition key, from [`LocalTable::begin`].
///
/// Each call names its table: the one that began the transaction, or another with the same placement options and the same types in its
/// partition key. A call that is refused for its arguments or with 55000 leaves the transaction open. After any other error, and after a
/// call whose future was dropped, the transaction is rolled back and further calls fail with 25P02. Run it again if
/// [`Error::is_retryable`] says so.
///
/// Dropping it rolls it back and releases its locks.
#[must_use = "a transaction that is dropped is rolled back"]
pub struct LocalTransaction<'t> {
    origin: &'t LocalTable,
    partition: Partition,
    /// Taken during a call, and for good if that fails.
    session: Option<PooledSession>,
}

/// Rows that no split separates.
#[derive(PartialEq)]
struct Partition {
    database: DatabaseId,
    keyspace: KeyspaceId,
    key: Vec<u8>,
}

impl Partition {
    fn of(shape: &Shape, prefix: &[Value]) -> Result<Partition> {
        let (values, mut key) = (shape.stored_prefix(prefix)?, Vec::new());
        let values = values.get(..shape.placing).ok_or_else(|| shape.bad_key())?;
        shape.key.iter().zip(values).for_each(|(position, value)| shape.push_key(*position, value, &mut key));
        Ok(Partition { database: shape.database, keyspace: shape.keyspace.id, key })
    }

    fn check_owned(&self, shape: &Shape) -> Result<()> {
        shape.check_leads(shape.keyspace.tablet_at(&shape.keyspace.partitioner().position(&self.key)))
    }
}

impl<'t> LocalTransaction<'t> {
    pub(super) async fn begin(origin: &'t LocalTable, partition_key: &[Value]) -> Result<LocalTransaction<'t>> {
        let shape = origin.shape()?;
        shape.check_ordered("a transaction")?;
        let partition = Partition::of(&shape, partition_key)?;
        partition.check_owned(&shape)?;
        let mut session = origin.sessions.take(&origin.core, &shape)?;
        session.run(&shape, Statement::plain("BEGIN ISOLATION LEVEL SERIALIZABLE")).await?;
        Ok(LocalTransaction { origin, partition, session: Some(session) })
    }

    /// Reads a row at the transaction's snapshot, with its own writes.
    pub async fn get(&mut self, table: &LocalTable, key: &[Value]) -> Result<Option<Row>> {
        Ok(self.run(table, Request::Row(key, Action::Get)).await?.rows.pop())
    }

    /// Locks a row and reads it, as `SELECT … FOR UPDATE` does.
    pub async fn get_for_update(&mut self, table: &LocalTable, key: &[Value]) -> Result<Option<Row>> {
        Ok(self.run(table, Request::Row(key, Action::Lock)).await?.rows.pop())
    }

    /// See [`LocalTable::scan`]. The prefix must include the partition key.
    pub async fn scan(&mut self, table: &LocalTable, scan: LocalScan<'_>) -> Result<Vec<Row>> {
        Ok(self.run(table, Request::Scan(scan)).await?.rows)
    }

    /// See [`LocalTable::put`].
    pub async fn put(&mut self, table: &LocalTable, key: &[Value], columns: &[(&str, Value)]) -> Result<()> {
        self.run(table, Request::Row(key, Action::Put(columns))).await.map(drop)
    }

    /// See [`LocalTable::insert`].
    pub async fn insert(&mut self, table: &LocalTable, key: &[Value], columns: &[(&str, Value)]) -> Result<()> {
        self.run(table, Request::Row(key, Action::Insert(columns))).await.map(drop)
    }

    /// See [`LocalTable::update`].
    pub async fn update(&mut self, table: &LocalTable, key: &[Value], columns: &[(&str, Value)]) -> Result<bool> {
        Ok(self.run(table, Request::Row(key, Action::Update { expected: &[], columns })).await?.has_changed)
    }

    /// See [`LocalTable::delete`].
    pub async fn delete(&mut self, table: &LocalTable, key: &[Value]) -> Result<()> {
        self.run(table, Request::Row(key, Action::Delete { expected: &[] })).await.map(drop)
    }

    /// Makes all writes durable, or none. It rolls back with 55000 if the key has moved to another core. After 40003 the outcome is unknown.
    pub async fn commit(self) -> Result<()> {
        self.partition.check_owned(&*self.origin.shape()?)?;
        self.end("COMMIT").await
    }

    /// Discards the writes. Unlike dropping the transaction, it waits until the locks are released.
    pub async fn rollback(self) {
        // After an error the session is dropped, which rolls back too.
        drop(self.end("ROLLBACK").await);
    }

    async fn end(self, command: &'static str) -> Result<()> {
        let (mut session, shape) = (self.session.ok_or_else(aborted)?, self.origin.shape()?);
        let ending = async move { (session.run(&shape, Statement::plain(command)).await, session) };
        let (outcome, session) = to_completion(self.origin.core.shard().env(), ending).await;
        self.origin.sessions.give_back(session);
        outcome.map(drop)
    }

    async fn run(&mut self, table: &LocalTable, request: Request<'_>) -> Result<Outcome> {
        let shape = table.shape()?;
        let (Request::Row(prefix, _) | Request::Scan(LocalScan { prefix, .. })) = request;
        if Partition::of(&shape, prefix)? != self.partition {
            return Err(refusal("the key is outside the partition of the transaction")
                .with_detail("A shard-local transaction covers one partition key, in tables that are placed alike."));
        }
        let statement = Statement::of(&shape, request)?;
        let mut session = self.session.take().ok_or_else(aborted)?;
        let outcome = session.run(&shape, statement).await?;
        self.session = Some(session);
        Ok(outcome)
    }
}

fn aborted() -> Error {
    Error::new(
        SqlState::IN_FAILED_SQL_TRANSACTION,
        "the transaction was rolled back after a call failed or was dropped",
    )
    .with_hint("Begin a new transaction.")
}
