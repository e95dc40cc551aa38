//! The rows of any table by primary key, from any thread.

use super::{
    Row,
    call::{self, Command},
    client::for_program,
};
use crate::{
    base::{
        locking::KeyLock,
        row_scan::{RowPage, RowScan, literal},
        value::Value,
    },
    coordinator::{
        Field, Principal, RecordOptions, TableName, TransactionHandle,
        rows::{self, RowCall, RowOperation, RowSet},
    },
    env::queue::Sender,
    error::Result,
};
use futures_lite::future::block_on;
use std::sync::Arc;

/// The rows of a table on any nodes, with its constraints, defaults, indexes and triggers.
///
/// A key has a value for each column of the primary key. Text is read as a literal of its column's type, so it may stand for a date.
/// The calls wait for their results, so they are not for a core's own thread.
///
/// ```no_run
/// # let node = distdb::Node::start(distdb::Config::embedded("data"))?;
/// let users = node.table("users");
/// users.put(&[1.into()], &[("name", "Ann".into())])?;
/// if let Some(row) = users.get(&[1.into()])? {
///     println!("{}", row.get::<String>("name")?);
/// }
/// # Ok::<(), distdb::Error>(())
/// ```
#[derive(Clone)]
pub struct Table {
    runner: Runner,
    name: String,
    database: Option<String>,
}

#[derive(Clone)]
enum Runner {
    AnyCore(Arc<[Sender<Command>]>),
    Transaction(TransactionHandle),
}

impl Table {
    pub(super) fn on_cores(cores: Arc<[Sender<Command>]>, name: &str) -> Table {
        Table { runner: Runner::AnyCore(cores), name: name.into(), database: None }
    }

    pub(super) fn in_transaction(transaction: TransactionHandle, name: &str) -> Table {
        Table { runner: Runner::Transaction(transaction), name: name.into(), database: None }
    }

    /// The table of this name in another database than `distdb`.
    pub fn in_database(self, database: &str) -> Table {
        Table { database: Some(database.into()), ..self }
    }

    /// The row with a key.
    pub fn get(&self, key: &[Value]) -> Result<Option<Row>> {
        self.read(key, KeyLock::None)
    }

    /// Locks a key until the handle's transaction ends, and returns its newest row. Fails with 22023 outside a transaction.
    pub fn get_for_update(&self, key: &[Value]) -> Result<Option<Row>> {
        self.read(key, KeyLock::Exclusive)
    }

    /// The same with a lock that other readers may hold too.
    pub fn get_for_share(&self, key: &[Value]) -> Result<Option<Row>> {
        self.read(key, KeyLock::Shared)
    }

    /// Updates these columns of a row, or inserts it with defaults for the others. With an empty key, the columns or their
    /// defaults give it. Returns the row as stored, or `None` if the write was skipped, as by a trigger.
    pub fn put(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<Option<Row>> {
        let key = key.iter().map(literal).collect();
        let columns = columns.iter().map(|(name, value)| ((*name).to_owned(), literal(value))).collect();
        Ok(rows_of(self.run(RowOperation::Put { key, columns, parser: rows::parse_text })?).pop())
    }

    /// Removes a row, and tells whether there was one.
    pub fn delete(&self, key: &[Value]) -> Result<bool> {
        Ok(!self.run(RowOperation::Delete(key.iter().map(literal).collect()))?.rows.is_empty())
    }

    /// A page of rows. Outside a transaction, each page is read at another snapshot.
    pub fn scan(&self, scan: &RowScan) -> Result<RowPage<Row>> {
        let mut page = self.run(RowOperation::List(scan.clone()))?;
        let next = page.next.take().map(|cursor| scan.continued(cursor));
        Ok(RowPage::new(rows_of(page), next))
    }

    fn read(&self, key: &[Value], lock: KeyLock) -> Result<Option<Row>> {
        Ok(rows_of(self.run(RowOperation::Get(key.iter().map(literal).collect(), lock))?).pop())
    }

    fn run(&self, operation: RowOperation) -> Result<RowSet> {
        let request = RowCall {
            principal: Principal::trusted(),
            origin: ("embedded", None),
            table: TableName::Table { database: self.database.clone(), name: self.name.clone() },
            operation,
            options: RecordOptions::default(),
        };
        match &self.runner {
            Runner::Transaction(transaction) => block_on(transaction.call_rows(request)),
            Runner::AnyCore(cores) => {
                call::run_blocking(&cores[call::next_core(cores.len())], move |coordinator| async move {
                    coordinator.count_kv_request(Box::pin(rows::run(&coordinator, None, request))).await
                })?
            }
        }
    }
}

fn rows_of(RowSet { fields, rows, style, .. }: RowSet) -> Vec<Row> {
    let shown = |(value, field): (Value, &Field)| for_program(value, field.data_type, &style);
    let row = |values: Vec<Value>| Row {
        columns: fields.clone(),
        values: values.into_iter().zip(fields.iter()).map(shown).collect(),
    };
    rows.into_iter().map(row).collect()
}
