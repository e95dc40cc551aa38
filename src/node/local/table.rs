//! The handle of a table.

use super::{
    LocalRow, LocalScan, LocalTransaction, direct,
    session::{Outcome, Pool, to_completion},
    shape::Shape,
    statement::{Action, Request, Statement},
};
use crate::{
    base::{ids::TabletId, value::Value},
    coordinator::{Coordinator, TableName},
    error::Result,
    kv::records::Retry,
    node::Row,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The rows of a table or namespace that one core owns. See the [module](super) for an example.
///
/// A key has a value for each column of the primary key, in its order. Text is read like a quoted literal, so it can stand for a date.
/// Each write is atomic, and durable when it returns. A write whose future is dropped may still take effect.
///
/// The handle holds no lock, and means whichever table has its name at the time of a call. It cannot leave its core, where any number of
/// calls may use it at once. Open it once for many calls.
pub struct LocalTable {
    pub(super) core: Coordinator,
    pub(super) sessions: Pool,
    name: TableName,
    shape: RefCell<Rc<Shape>>,
    /// Room for the stored key of a get.
    buffer: Cell<Vec<u8>>,
}

impl LocalTable {
    /// Opens `table` or `schema.table` of the database `distdb`, spelled as in the catalog. `core` is the argument of the closure
    /// of [`Node::run_on`](crate::Node::run_on).
    ///
    /// Fails with 42P01 if there is no such table, and with 0A000 if it has no primary key.
    pub async fn open(core: &Coordinator, table: &str) -> Result<LocalTable> {
        LocalTable::named(core, TableName::table(table)).await
    }

    /// Opens a table of another database.
    pub async fn open_in(core: &Coordinator, database: &str, table: &str) -> Result<LocalTable> {
        LocalTable::named(core, TableName::Table { database: Some(database.into()), name: table.into() }).await
    }

    /// Opens a key-value namespace. A key is a partition key and a clustering key, and the column is `value`. Text stands for its bytes.
    pub async fn open_namespace(core: &Coordinator, namespace: &str) -> Result<LocalTable> {
        LocalTable::named(core, TableName::Namespace(namespace.into())).await
    }

    async fn named(core: &Coordinator, name: TableName) -> Result<LocalTable> {
        if name.resolve(&core.shard().catalog()).is_err() {
            // Another node may just have created it.
            Box::pin(core.shard().control().try_refresh_catalog()).await;
        }
        let shape = RefCell::new(Rc::new(Shape::resolve(core.shard(), &name)?));
        Ok(LocalTable { core: core.clone(), sessions: Pool::default(), name, shape, buffer: Cell::default() })
    }

    /// Whether this core owns a primary key or a partition key now.
    pub fn owns(&self, key: &[Value]) -> Result<bool> {
        Ok(self.shape()?.leads(self.tablet_of(key)?))
    }

    pub(in crate::node) fn tablet_of(&self, key: &[Value]) -> Result<TabletId> {
        self.shape()?.tablet_of(key)
    }

    /// A copy of the latest committed version of a row.
    pub async fn get(&self, key: &[Value]) -> Result<Option<Row>> {
        self.get_with(key, |row| row.to_row()).await
    }

    /// Lends that version to `read`. On a single node this allocates nothing, if the row is in memory and the key needs no conversion.
    pub async fn get_with<R>(&self, key: &[Value], read: impl FnOnce(LocalRow<'_>) -> Result<R>) -> Result<Option<R>> {
        let mut read = Some(read);
        let mut read = |row: LocalRow<'_>| read.take().map(|read| read(row)).transpose();
        let (shape, mut buffer) = (self.shape()?, self.buffer.take());
        let found = direct::try_get(&shape, key, &mut buffer, |row| read(LocalRow::stored(&shape, row)?))?;
        self.buffer.set(buffer);
        match found {
            Some(found) => found.unwrap_or(Ok(None)),
            // Boxed, so that the future of the common case stays small.
            None => Box::pin(self.get_waiting(key, read)).await,
        }
    }

    async fn get_waiting<R>(
        &self,
        key: &[Value],
        read: impl FnOnce(LocalRow<'_>) -> Result<Option<R>>,
    ) -> Result<Option<R>> {
        let mut retry = Retry::default();
        loop {
            let shape = self.shape()?;
            if shape.table.is_multi() {
                let row = self.on_row(key, Action::Get).await?.rows.pop();
                return row.map_or(Ok(None), |row| read(LocalRow::decoded(&shape, &row)));
            }
            match direct::get(&shape, key).await {
                Ok(row) => return row.map_or(Ok(None), |row| read(LocalRow::stored(&shape, &row)?)),
                Err(error) => Box::pin(retry.after(shape.shard.kv(), error)).await?,
            }
        }
    }

    /// Inserts a row or updates it, as `INSERT … ON CONFLICT DO UPDATE` does. Omitted columns get their defaults in a new row, and
    /// keep their values in an existing one.
    pub async fn put(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<()> {
        if !direct::try_write(&*self.shape()?, key, Some(columns)).await? {
            self.on_row(key, Action::Put(columns)).await?;
        }
        Ok(())
    }

    /// Inserts a row. Fails with 23505 if the key has one.
    pub async fn insert(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<()> {
        self.on_row(key, Action::Insert(columns)).await.map(drop)
    }

    /// Sets columns of a row. Returns false if there is none.
    pub async fn update(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<bool> {
        Ok(self.on_row(key, Action::Update { expected: &[], columns }).await?.has_changed)
    }

    /// Deletes a row, if there is one.
    pub async fn delete(&self, key: &[Value]) -> Result<()> {
        if !direct::try_write(&*self.shape()?, key, None).await? {
            self.on_row(key, Action::Delete { expected: &[] }).await?;
        }
        Ok(())
    }

    /// Inserts a row unless the key has one. Returns whether it did.
    pub async fn insert_if_absent(&self, key: &[Value], columns: &[(&str, Value)]) -> Result<bool> {
        self.compare(key, Action::InsertIfAbsent(columns)).await
    }

    /// Sets columns of a row if it exists and has all `expected` values, where NULL matches NULL. Returns whether it did.
    pub async fn compare_and_set(
        &self,
        key: &[Value],
        expected: &[(&str, Value)],
        columns: &[(&str, Value)],
    ) -> Result<bool> {
        self.compare(key, Action::Update { expected, columns }).await
    }

    /// Deletes a row under the same condition. Returns whether it did.
    pub async fn compare_and_delete(&self, key: &[Value], expected: &[(&str, Value)]) -> Result<bool> {
        self.compare(key, Action::Delete { expected }).await
    }

    /// Reads rows in the order of the primary key, at one snapshot. This core must own all keys that the scan covers.
    pub async fn scan(&self, scan: LocalScan<'_>) -> Result<Vec<Row>> {
        Ok(Box::pin(self.run(Request::Scan(scan))).await?.rows)
    }

    /// Lends each row that this core owns to `visit`, at one snapshot and in no particular order, until it returns false.
    ///
    /// It can fail with 40001 after some rows, if a partition moves or the table is altered.
    pub async fn for_each(&self, mut visit: impl FnMut(LocalRow<'_>) -> Result<bool>) -> Result<()> {
        let (kv, mut retry, mut has_visited) = (self.core.shard().kv(), Retry::default(), false);
        loop {
            Box::pin(kv.catch_up()).await?;
            let shape = self.shape()?;
            shape.check_ordered("reading at a snapshot")?;
            let visit = |row: LocalRow<'_>| {
                has_visited = true;
                visit(row)
            };
            match Box::pin(direct::for_each(&shape, visit)).await {
                Err(error) if !has_visited => Box::pin(retry.after(kv, error)).await?,
                outcome => return outcome,
            }
        }
    }

    /// Begins a serializable transaction on the rows that have this partition key.
    pub async fn begin(&self, partition_key: &[Value]) -> Result<LocalTransaction<'_>> {
        Box::pin(LocalTransaction::begin(self, partition_key)).await
    }

    /// The table as this core's catalog has it now.
    #[inline]
    pub(super) fn shape(&self) -> Result<Rc<Shape>> {
        let shape = self.shape.borrow().clone();
        if shape.is_current() { Ok(shape) } else { self.resolve() }
    }

    #[cold]
    fn resolve(&self) -> Result<Rc<Shape>> {
        let shape = Rc::new(Shape::resolve(self.core.shard(), &self.name)?);
        self.shape.replace(shape.clone());
        Ok(shape)
    }

    async fn compare(&self, key: &[Value], action: Action<'_>) -> Result<bool> {
        self.shape()?.check_ordered("a conditional write")?;
        Ok(self.on_row(key, action).await?.has_changed)
    }

    async fn on_row(&self, key: &[Value], action: Action<'_>) -> Result<Outcome> {
        Box::pin(self.run(Request::Row(key, action))).await
    }

    /// Runs a call as a transaction of its own. The session repeats it after conflicts, and this loop after schema changes.
    async fn run(&self, request: Request<'_>) -> Result<Outcome> {
        let (shard, mut retry) = (self.core.shard(), Retry::default());
        loop {
            let shape = self.shape()?;
            let (statement, used) = (Statement::of(&shape, request)?, shape.clone());
            let mut session = self.sessions.take(&self.core, &shape)?;
            let running = async move { (session.run(&used, statement).await, session) };
            let (outcome, session) = to_completion(shard.env(), running).await;
            self.sessions.give_back(session);
            match outcome {
                Err(error) if !shape.is_current() => Box::pin(retry.after(shard.kv(), error)).await?,
                outcome => return outcome,
            }
        }
    }
}
