//! The rows of any table, by primary key.

use super::AsyncKvClient;
use crate::{
    base::{
        locking::KeyLock,
        row_scan::{RowPage, RowScan, literal},
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::{FromValue, Value},
    },
    error::{Error, Result},
    transport::kv::{self, Call},
};
use futures_lite::future::block_on;
use serde_json::json;
use std::sync::Arc;

/// The rows of a table, with its constraints, defaults, indexes, triggers and privileges.
///
/// A key has a value for each column of the primary key. Text is read as a literal of its column's type, so it may stand for a date.
#[derive(Clone)]
pub struct AsyncTable {
    client: AsyncKvClient,
    name: String,
    database: String,
}

impl AsyncTable {
    pub(super) fn new(client: AsyncKvClient, name: &str) -> AsyncTable {
        AsyncTable { client, name: name.into(), database: String::new() }
    }

    /// The table of this name in another database than `distdb`.
    pub fn in_database(self, database: &str) -> AsyncTable {
        AsyncTable { database: database.into(), ..self }
    }

    /// The row with a key.
    pub async fn get(&self, key: &[Value]) -> Result<Option<TableRow>> {
        self.read(key, KeyLock::None).await
    }

    /// Locks a key until the handle's transaction ends, and returns its newest row. Fails with 22023 outside a transaction.
    pub async fn get_for_update(&self, key: &[Value]) -> Result<Option<TableRow>> {
        self.read(key, KeyLock::Exclusive).await
    }

    /// The same with a lock that other readers may hold too.
    pub async fn get_for_share(&self, key: &[Value]) -> Result<Option<TableRow>> {
        self.read(key, KeyLock::Shared).await
    }

    /// Updates these columns of a row, or inserts it with defaults for the others. With an empty key, the columns or their
    /// defaults give it. Returns the row as stored, or `None` if the write was skipped, as by a trigger.
    pub async fn put(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<Option<TableRow>> {
        // A map would hide a column that is given twice.
        let members = columns.iter().map(|(name, value)| format!("{}:{}", json!(name), json!(literal(value))));
        let columns = format!("{{{}}}", Vec::from_iter(members).join(","));
        let call = Call::PutRow(kv::PutRowRequest { key: Some(self.key(key.iter().map(literal))), columns });
        Ok(decode(self.client.call_rows(call).await?).pop())
    }

    /// Removes a row, and tells whether there was one.
    pub async fn delete(&self, key: &[Value]) -> Result<bool> {
        let call = Call::DeleteRow(self.key(key.iter().map(literal)));
        Ok(!self.client.call_rows(call).await?.rows.is_empty())
    }

    /// A page of rows. Outside a transaction, each page is read at another snapshot.
    pub async fn scan(&self, scan: &RowScan) -> Result<RowPage<TableRow>> {
        let call = Call::ListRows(kv::ListRowsRequest {
            prefix: Some(self.key(scan.prefix.iter().cloned())),
            bounds: json!(scan.bounds).to_string(),
            limit: u32::try_from(scan.limit).unwrap_or(u32::MAX),
            after: scan.after.clone().map(Into::into),
        });
        let page = self.client.call_rows(call).await?;
        let next = page.next.as_ref().map(|cursor| scan.continued(cursor.to_vec()));
        Ok(RowPage::new(decode(page), next))
    }

    async fn read(&self, key: &[Value], lock: KeyLock) -> Result<Option<TableRow>> {
        let key = Some(self.key(key.iter().map(literal)));
        let call =
            kv::GetRowRequest { key, for_update: lock == KeyLock::Exclusive, for_share: lock == KeyLock::Shared };
        Ok(decode(self.client.call_rows(Call::GetRow(call)).await?).pop())
    }

    fn key(&self, values: impl Iterator<Item = Option<String>>) -> kv::RowKey {
        let values = serde_json::Value::from_iter(values).to_string();
        kv::RowKey { table: self.name.clone(), database: self.database.clone(), values }
    }
}

/// An [`AsyncTable`] whose calls block.
#[derive(Clone)]
pub struct Table(pub(super) AsyncTable);

impl Table {
    /// See [`AsyncTable::in_database`].
    pub fn in_database(self, database: &str) -> Table {
        Table(self.0.in_database(database))
    }

    /// See [`AsyncTable::get`].
    pub fn get(&self, key: &[Value]) -> Result<Option<TableRow>> {
        block_on(self.0.get(key))
    }

    /// See [`AsyncTable::get_for_update`].
    pub fn get_for_update(&self, key: &[Value]) -> Result<Option<TableRow>> {
        block_on(self.0.get_for_update(key))
    }

    /// See [`AsyncTable::get_for_share`].
    pub fn get_for_share(&self, key: &[Value]) -> Result<Option<TableRow>> {
        block_on(self.0.get_for_share(key))
    }

    /// See [`AsyncTable::put`].
    pub fn put(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<Option<TableRow>> {
        block_on(self.0.put(key, columns))
    }

    /// See [`AsyncTable::delete`].
    pub fn delete(&self, key: &[Value]) -> Result<bool> {
        block_on(self.0.delete(key))
    }

    /// See [`AsyncTable::scan`].
    pub fn scan(&self, scan: &RowScan) -> Result<RowPage<TableRow>> {
        block_on(self.0.scan(scan))
    }
}

/// A row of a table. Values of user-defined types, addresses and bit strings are text.
#[derive(Clone, Debug)]
pub struct TableRow {
    columns: Arc<[(String, DataType)]>,
    values: Vec<Value>,
}

impl TableRow {
    /// The value of a column, as a type of Rust.
    pub fn get<T: FromValue>(&self, column: &str) -> Result<T> {
        let Some(((_, data_type), value)) = self.columns.iter().zip(&self.values).find(|((name, _), _)| name == column)
        else {
            let error = Error::new(SqlState::UNDEFINED_COLUMN, format!("the row has no column \"{column}\""));
            return Err(error.with_hint(format!("It has {}.", Vec::from_iter(self.names()).join(", "))));
        };
        T::from_value(value, *data_type)
            .map_err(|error| error.with_detail(format!("It is the value of column \"{column}\".")))
    }

    /// The names of its columns.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|(name, _)| name.as_str())
    }

    /// All values, in the order of the columns.
    pub fn values(&self) -> &[Value] {
        &self.values
    }
}

fn decode(found: kv::TableRows) -> Vec<TableRow> {
    let columns: Arc<[(String, DataType)]> =
        found.columns.into_iter().map(|column| (column.name, type_of(column.type_oid))).collect();
    // A write is done by now, so a text that only a newer build reads must not become an error.
    let value = |(cell, (_, data_type)): (kv::Cell, &(String, DataType))| match cell.text {
        Some(written) => text::parse(&written, *data_type).unwrap_or_else(|_| Value::text(&written)),
        None => Value::Null,
    };
    let row = |row: kv::Row| TableRow {
        columns: columns.clone(),
        values: row.cells.into_iter().zip(columns.iter()).map(value).collect(),
    };
    found.rows.into_iter().map(row).collect()
}

/// Text, unless [`Value`] has a variant that a program can read and write back.
fn type_of(oid: u32) -> DataType {
    let is_opaque = |it: &DataType| {
        it.kind.user_oid().is_some() || it.is_vector() || it.kind.is_bytes() && it.kind != TypeKind::Bytea
    };
    DataType::from_oid(oid).filter(|it| !is_opaque(it)).unwrap_or(DataType::of(TypeKind::Text))
}
