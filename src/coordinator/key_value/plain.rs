//! The library's calls on `kv.records`, whose keys have no clustering part, for keys of any core or node.
//!
//! Gets, and writes to a table without indexes, triggers or further columns, go to [`records`] without planning. Other writes are SQL
//! statements, which maintain the indexes. So is the scan of a multi-leader table, or without the system tablet.

use crate::{
    base::{
        boxed::boxed, ids::SchemaId, limits::RECORD_KEY_BYTES_MAX, sqlstate::SqlState, value::Value,
        write::check_key_bytes,
    },
    catalog::Table,
    coordinator::{Coordinator, Fetch, Principal, Session, Started, Startup},
    error::{Error, Result},
    kv::{
        Kv,
        records::{self, Retry, Scope, found::Found},
    },
    sql::expr::functions::quote::identifier,
};
use std::{collections::BTreeMap, time::Duration};

/// How long a statement waits for a lock. It has no client that could cancel it.
const LOCK_TIMEOUT: &str = "30s";
/// After so long without an epoch a scan runs as a statement, which can do without the system tablet.
const EPOCH_WAIT_MAX: Duration = Duration::from_millis(250);

/// A key with its new value; `None` removes it.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

impl Coordinator {
    /// The latest value of a key.
    pub async fn read_key(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        records::count_op(self.shard().kv(), key);
        records::get(self.shard().kv(), key).await
    }

    /// Makes changes all or nothing, wherever the keys lie; of two changes of one key the last counts. Returns when they are
    /// durable.
    pub async fn write_keys(&self, changes: Vec<Change>) -> Result<()> {
        let (kv, mut retry) = (self.shard().kv(), Retry::default());
        let changes: Vec<_> = changes.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
        loop {
            let layout = records::current_layout(kv).await?;
            let written = match layout.is_plain() {
                true => records::try_write(kv, &layout, &changes, Scope::Anywhere).await,
                false => boxed(write_by_sql(self, layout.table(), &changes)).await,
            };
            match written {
                Ok(()) => {
                    // Statements have counted their own.
                    changes.iter().filter(|_| layout.is_plain()).for_each(|(key, _)| records::count_op(kv, key));
                    return Ok(());
                }
                Err(error) => boxed(retry.after(kv, error)).await?,
            }
        }
    }

    /// The first keys from `from` on, `limit` at most, with their values, all at one snapshot.
    pub async fn scan_keys(&self, from: Vec<u8>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.scan_packed(from, limit).await.map(Found::into_pairs)
    }

    /// The same in one piece of memory, for a caller on another thread.
    pub async fn scan_packed(&self, from: Vec<u8>, limit: usize) -> Result<Found> {
        let (kv, mut retry) = (self.shard().kv(), Retry::default());
        loop {
            if records::current_layout(kv).await?.is_multi() || !catch_up(kv).await {
                let (first, mut found) = (boxed(self.first_keys(from, limit)).await?, Found::new(limit));
                first.iter().for_each(|(key, value)| found.push(key, value));
                return Ok(found);
            }
            let layout = records::current_layout(kv).await?;
            if layout.is_multi() {
                continue;
            }
            match records::ordered::first(kv, &layout, &from, limit).await {
                Ok(first) => return Ok(first),
                Err(error) => boxed(retry.after(kv, error)).await?,
            }
        }
    }

    /// Replaces the empty built-in table by one that is partitioned by range, unless the table is so already.
    pub async fn order_keys(&self) -> Result<()> {
        let (kv, mut retry) = (self.shard().kv(), Retry::default());
        kv.control().try_refresh_catalog().await;
        loop {
            let layout = records::current_layout(kv).await?;
            if layout.keyspace().partitioner().is_ordered() {
                return Ok(());
            }
            let table = layout.table();
            let is_unchanged = layout.is_plain() && table.checks.is_empty();
            if !is_unchanged || !table.foreign_keys.is_empty() || !self.shard().catalog().is_built_in(table) {
                return Err(cannot_order("was changed or replaced"));
            }
            match in_transaction(self, table, replace_by_range_table).await {
                Ok(true) => return Ok(()),
                // Another caller may have replaced the table and written to it.
                Ok(false) if records::current_layout(kv).await?.keyspace().partitioner().is_ordered() => return Ok(()),
                Ok(false) => return Err(cannot_order("has rows")),
                Err(error) => retry.after(kv, error).await?,
            }
        }
    }

    /// [`Coordinator::scan_keys`] as a SQL statement.
    pub async fn first_keys(&self, from: Vec<u8>, limit: usize) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let (kv, mut retry) = (self.shard().kv(), Retry::default());
        let values = vec![Value::Bytea(from.into()), Value::Int8(i64::try_from(limit).unwrap_or(i64::MAX))];
        loop {
            let layout = records::current_layout(kv).await?;
            let scan = async |session: &mut Session, table: &str| {
                let filter = "partition_key >= $1 AND clustering_key = '' AND value IS NOT NULL";
                let text =
                    format!("SELECT partition_key, value FROM {table} WHERE {filter} ORDER BY partition_key LIMIT $2");
                session.prepare("", &text, &[]).await?;
                run(session, "", values.clone()).await
            };
            match in_transaction(self, layout.table(), scan).await {
                Ok(first) => return Ok(first),
                Err(error) => retry.after(kv, error).await?,
            }
        }
    }
}

/// Makes new snapshots see all that was acknowledged; false if the system tablet does not answer.
async fn catch_up(kv: &Kv) -> bool {
    let overdue = async {
        kv.control().without_epoch_for(EPOCH_WAIT_MAX).await;
        false
    };
    !kv.control().clock_may_lag()
        || boxed(futures_lite::future::or(async { kv.catch_up().await.is_ok() }, overdue)).await
}

/// False if the table has rows, and stays.
async fn replace_by_range_table(session: &mut Session, table: &str) -> Result<bool> {
    execute(session, "BEGIN ISOLATION LEVEL READ COMMITTED").await?;
    execute(session, &format!("LOCK TABLE {table}")).await?;
    let is_empty =
        execute(session, &format!("SELECT partition_key, clustering_key FROM {table} LIMIT 1")).await?.is_empty();
    if is_empty {
        let columns =
            "partition_key bytea, clustering_key bytea, value bytea, PRIMARY KEY (partition_key, clustering_key)";
        execute(session, &format!("DROP TABLE {table}")).await?;
        execute(session, &format!("CREATE TABLE {table} ({columns}) PARTITION BY RANGE (partition_key)")).await?;
    }
    execute(session, "COMMIT").await.map(|_| is_empty)
}

async fn execute(session: &mut Session, statement: &str) -> Result<Records> {
    session.prepare("", statement, &[]).await?;
    run(session, "", Vec::new()).await
}

fn cannot_order(why: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the table of the key-value calls {why}")).with_hint(
        "Copy its rows to a table with the same columns and PARTITION BY RANGE (partition_key), and give that one its name.",
    )
}

async fn write_by_sql(coordinator: &Coordinator, table: &Table, changes: &[records::Change<'_>]) -> Result<()> {
    // In the order of the keys, so that two batches do not deadlock.
    let mut newest = BTreeMap::new();
    for &(key, value) in changes {
        check_key_bytes(key.len(), RECORD_KEY_BYTES_MAX)?;
        records::check_value(coordinator.shard().kv(), value)?;
        newest.insert(key, value);
    }
    let write = async |session: &mut Session, table: &str| {
        let put = format!(
            "INSERT INTO {table} (partition_key, clustering_key, value) VALUES ($1, '', $2) \
             ON CONFLICT (partition_key, clustering_key) DO UPDATE SET value = excluded.value"
        );
        session.prepare("put", &put, &[]).await?;
        let delete = format!("DELETE FROM {table} WHERE partition_key = $1 AND clustering_key = ''");
        session.prepare("delete", &delete, &[]).await?;
        for (key, value) in newest {
            let values = std::iter::once(key).chain(value).map(|bytes| Value::Bytea(bytes.into()));
            run(session, if value.is_some() { "put" } else { "delete" }, values.collect()).await?;
        }
        Ok(())
    };
    in_transaction(coordinator, table, write).await
}

/// Runs statements as one transaction of a new session in the table's database. `work` gets the table's qualified name.
async fn in_transaction<T>(
    coordinator: &Coordinator,
    table: &Table,
    work: impl AsyncFnOnce(&mut Session, &str) -> Result<T>,
) -> Result<T> {
    in_schema(coordinator, &Principal::trusted(), table.schema, &table.name, work).await
}

/// The same for a table that need not exist.
pub(super) async fn in_schema<T>(
    coordinator: &Coordinator,
    principal: &Principal,
    schema: SchemaId,
    table: &str,
    work: impl AsyncFnOnce(&mut Session, &str) -> Result<T>,
) -> Result<T> {
    let catalog = coordinator.shard().catalog();
    let schema = catalog.schema(schema);
    let database = schema.and_then(|schema| catalog.databases().find(|database| database.id == schema.database));
    let (schema, database) = schema.zip(database).ok_or_else(|| Error::internal("a table is in no database"))?;
    let mut session = coordinator.open_session_as(
        principal,
        Startup {
            user: "distdb".into(),
            database: database.name.clone(),
            parameters: vec![("lock_timeout".into(), LOCK_TIMEOUT.into())],
            ..Startup::default()
        },
    )?;
    session.connection().is_one_call = true;
    let name = format!("{}.{}", identifier(&schema.name), identifier(table));
    let outcome = match work(&mut session, &name).await {
        Ok(outcome) => session.end_batch().await.map(|()| outcome),
        Err(error) => Err(error),
    };
    if let Err(error) = &outcome {
        session.fail(error).await;
    }
    outcome
}

/// Runs a prepared statement, whose rows are keys and values if it has any.
pub(super) async fn run(session: &mut Session, statement: &str, values: Vec<Value>) -> Result<Records> {
    let mut found = Records::new();
    session.bind("", statement, values).await?;
    if let Started::Rows(_) = session.start_portal("").await? {
        while let Fetch::Batch(batch) = session.fetch(0).await? {
            for row in 0..batch.rows {
                let [Value::Bytea(key), Value::Bytea(value)] = &batch.row(row)[..] else {
                    return Err(Error::internal("the table of the key-value calls has other columns than expected"));
                };
                found.insert(key.to_vec(), value.to_vec());
            }
        }
    }
    Ok(found)
}
