//! The library's calls on `kv.records`, whose keys have no clustering part, for keys of any core or node.
//!
//! Gets, and writes to a table without indexes or further columns, go to [`records`] without planning. Other writes are SQL
//! statements, which maintain the indexes. So is the scan, which merges all buckets within the memory budget of a statement.

use crate::{
    base::{ids::SchemaId, limits::RECORD_KEY_BYTES_MAX, value::Value, write::check_key_bytes},
    catalog::Table,
    coordinator::{Coordinator, Fetch, Principal, Session, Started, Startup},
    error::{Error, Result},
    kv::records::{self, Retry, Scope},
    sql::expr::functions::quote::identifier,
};
use std::collections::BTreeMap;

/// How long a statement waits for a lock. It has no client that could cancel it.
const LOCK_TIMEOUT: &str = "30s";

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
                false => Box::pin(write_by_sql(self, layout.table(), &changes)).await,
            };
            match written {
                Ok(()) => {
                    // Statements have counted their own.
                    changes.iter().filter(|_| layout.is_plain()).for_each(|(key, _)| records::count_op(kv, key));
                    return Ok(());
                }
                Err(error) => Box::pin(retry.after(kv, error)).await?,
            }
        }
    }

    /// The first keys from `from` on, `limit` at most, with their values, all at one snapshot.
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
