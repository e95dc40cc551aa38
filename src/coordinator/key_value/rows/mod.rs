//! Rows as records: gets, puts, deletes and lists by primary key on any table, for HTTP, the driver and the library.
//!
//! A call is checked against its table (`bound.rs`), and becomes statements with parameters (`statements.rs`) that a session of the
//! caller's role runs (`session.rs`). So it has SQL's constraints, triggers, plan cache and row programs. `transaction/rows.rs` makes it a
//! step of a key-value transaction.

pub(super) mod bound;
pub(super) mod session;
mod statements;

use self::session::RowSession;
use super::{RecordOptions, TransactionHandle, invalid, namespace::Namespace, transaction::RecordTransaction};
use crate::{
    base::{
        boxed::boxed,
        locking::{KeyLock, TransactionOptions},
        row_scan::RowScan,
        session::SessionToken,
        sqlstate::SqlState,
        text::{self, Style},
        types::DataType,
        value::Value,
    },
    coordinator::{Coordinator, Field, Principal, TableName, TlsInfo},
    error::{Error, Result},
    kv::records::Retry,
};
use std::{rc::Rc, sync::Arc};

/// The hidden columns that follow the others in a row of a table with siblings. A put may give the first.
pub const SIBLING_COLUMNS: [&str; 2] = ["_context", "_versions"];

/// The text of each column of a primary key.
pub type RowKey = Vec<Option<String>>;
/// Reads the text of a column's value.
pub type Parser = fn(&str, DataType, &Style) -> Result<Value>;

/// A call on the rows of a table.
pub struct RowCall {
    pub principal: Principal,
    /// The interface, for `pg_stat_activity`, and its encryption.
    pub origin: (&'static str, Option<TlsInfo>),
    pub table: TableName,
    pub operation: RowOperation,
    pub options: RecordOptions,
}

/// What a call does.
pub enum RowOperation {
    Get(RowKey, KeyLock),
    /// Updates these columns, or inserts the row. Without a key, the columns or their defaults give it.
    Put {
        key: RowKey,
        columns: Vec<(String, Option<String>)>,
        parser: Parser,
    },
    Delete(RowKey),
    List(RowScan),
}

impl RowOperation {
    pub(super) fn is_write(&self) -> bool {
        matches!(self, RowOperation::Put { .. } | RowOperation::Delete(_))
    }

    /// The lock that the caller has asked for.
    pub(super) fn lock(&self) -> KeyLock {
        if let RowOperation::Get(_, lock) = self { *lock } else { KeyLock::None }
    }
}

/// The rows that a call has read or stored, or the key of the row that it has deleted.
#[derive(Default)]
pub struct RowSet {
    pub fields: Arc<[Field]>,
    pub rows: Vec<Vec<Value>>,
    /// The positions of the primary key in `fields`.
    pub key: Vec<usize>,
    /// Whether `fields` ends with [`SIBLING_COLUMNS`].
    pub has_siblings: bool,
    /// The cursor of the next page.
    pub next: Option<Vec<u8>>,
    /// The memory of the rows.
    pub bytes: usize,
    pub style: Style,
    pub token: SessionToken,
}

impl RowSet {
    /// The text of a value, which reads back as the same value. It is empty for NULL.
    pub fn text(&self, value: &Value, data_type: DataType) -> String {
        let mut written = Vec::new();
        text::write_with(value, data_type, &self.style, &mut written);
        String::from_utf8(written).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
    }

    /// The text of each column of a row's primary key.
    pub fn key_of(&self, row: &[Value]) -> Vec<String> {
        self.key.iter().map(|&position| self.text(&row[position], self.fields[position].data_type)).collect()
    }
}

/// Runs a call as a step of a transaction, or as one of its own. The future of a write must be run to its end.
pub async fn run(coordinator: &Coordinator, transaction: Option<&TransactionHandle>, call: RowCall) -> Result<RowSet> {
    if let Some(transaction) = transaction {
        return transaction.call_rows(call).await;
    }
    if call.operation.lock() != KeyLock::None {
        return Err(invalid("a lock needs a transaction", "Begin one, and make the call a step of it."));
    }
    let table = resolve(coordinator, &call.table).await?;
    if matches!(call.operation, RowOperation::Put { .. }) && bound::needs_key_lock(&table.table) {
        let mut retry = Retry::default();
        loop {
            match boxed(RecordTransaction::call_rows_alone(coordinator, &call)).await {
                Err(error) if !crate::coordinator::routines::is_raised(&error) => {
                    retry.after(coordinator.shard().kv(), error).await?;
                }
                outcome => return outcome,
            }
        }
    }
    let mut session = RowSession::open(coordinator, &call, TransactionOptions::default())?;
    session.bind(&table, &call).await?.run(&mut session).await
}

/// How many columns a table's primary key has.
pub async fn key_columns(coordinator: &Coordinator, name: &TableName) -> Result<usize> {
    Ok(resolve(coordinator, name).await?.table.key_positions().count())
}

/// The [`Parser`] of PostgreSQL's text forms.
pub fn parse_text(written: &str, data_type: DataType, style: &Style) -> Result<Value> {
    if written.contains('\0') {
        return Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, "a value contains a NUL character")
            .with_hint("Text cannot hold it; use bytea."));
    }
    text::parse_with(written, data_type, style)
}

/// A table counts as missing only if the current catalog says so: another node may just have created it.
pub(super) async fn resolve(coordinator: &Coordinator, name: &TableName) -> Result<Rc<Namespace>> {
    let find = || {
        let catalog = coordinator.shard().catalog();
        Namespace::of_table(&catalog, &name.resolve(&catalog)?).map(Rc::new)
    };
    if let Ok(found) = find() {
        return Ok(found);
    }
    boxed(coordinator.access().refresh()).await;
    find()
}
