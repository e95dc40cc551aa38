//! INSERT, and the router that takes any statement's writes to the shards that own the keys.
//!
//! A statement that is a transaction of its own and writes on one core takes one hop: the whole transaction goes to that
//! core, which answers when it is durable. Otherwise writes are sent in batches of bounded size, and lie on their shards
//! until the transaction ends. An INSERT of many rows goes on as a bulk load (`load.rs`) once a batch is full.

use super::{
    commit::{dismiss_bystanders, end_unknown},
    gather::Query,
    kept::Kept,
    load::Loader,
    session::Session,
    transaction::Transaction,
};
use crate::{
    base::{
        batch::Batch,
        ids::{TableId, TabletId},
        sqlstate::SqlState,
        types::DataType,
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Table},
    error::{Error, Result},
    shard::{Request, Response, TableUse, fragment::join_all},
    sql::{
        self,
        expr::{Context, Expr},
        modify::Layout,
        plan::{Insert, Node},
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// Bytes of writes that are collected for one shard before they are sent.
const ROUTE_BYTES: usize = 256 << 10;

/// Rows made between two chances for others.
pub(super) const ROWS_BETWEEN_YIELDS: usize = 16;
/// Statements of a transaction whose single rows without a primary key are put near its other rows.
const NEARBY_STATEMENTS_MAX: u32 = 16;
/// Row numbers that are tried for that.
const NEARBY_TRIES_MAX: usize = 8;

/// Writes on their way to their shards.
pub(super) struct Router {
    catalog: Arc<Catalog>,
    tables: Vec<TableUse>,
    pending: BTreeMap<TabletId, Pending>,
    /// Whether any was sent already.
    sent: bool,
}

#[derive(Default)]
struct Pending {
    writes: Vec<Write>,
    bytes: usize,
}

impl Router {
    /// A router for writes to one table; `fenced` tables need no version check.
    pub(super) fn new(catalog: Arc<Catalog>, table: &Table, fenced: bool) -> Router {
        let used = TableUse::of(table);
        Router { catalog, tables: if fenced { Vec::new() } else { vec![used] }, pending: BTreeMap::new(), sent: false }
    }

    /// Takes a write; gives the shard whose batch is full now.
    pub(super) fn push(&mut self, write: Write) -> Result<Option<TabletId>> {
        let shard = self.catalog.tablet_of_key(&write.key);
        let shard = shard.ok_or_else(|| Error::internal("a write without a shard"))?;
        let pending = self.pending.entry(shard).or_default();
        pending.bytes += write.key.len() + write.value().map_or(0, <[u8]>::len);
        pending.writes.push(write);
        Ok((pending.bytes >= ROUTE_BYTES).then_some(shard))
    }

    /// A bulk load that begins with all that is here.
    fn take_loader(&mut self) -> Result<Loader> {
        let mut loader = Loader::new(self.catalog.clone(), self.tables.clone());
        for pending in std::mem::take(&mut self.pending).into_values() {
            pending.writes.iter().try_for_each(|write| loader.push_write(write, 0))?;
        }
        Ok(loader)
    }

    /// The only shard, if everything is still here and lies on one.
    fn only_tablet(&self) -> Option<TabletId> {
        match (self.sent, self.pending.len()) {
            (false, 1) => self.pending.keys().next().copied(),
            _ => None,
        }
    }
}

impl Session {
    /// Runs an INSERT; gives the number of rows, and the rows for RETURNING.
    pub(super) async fn insert(&mut self, insert: &Insert, context: &Arc<Context>) -> Result<(u64, Kept)> {
        if let Some(on_conflict) = &insert.on_conflict {
            // Boxed: it is much larger than the rest, and rarer.
            return Box::pin(self.upsert(insert, on_conflict, context)).await;
        }
        if let (Node::Values { rows, .. }, None) = (&insert.input, &insert.returning)
            && let [row] = &rows[..]
        {
            let mut router = self.evaluate_only(row, |session| session.route_row(&insert.table, row, context)).await?;
            return self.deliver(&mut router).await.map(|()| (1, Kept::default()));
        }
        // Boxed: a single row needs none of it.
        Box::pin(self.insert_many(insert, context)).await
    }

    /// The short path: the writes of one row of constant expressions.
    fn route_row(&mut self, table: &Table, row: &[Expr], context: &Context) -> Result<Router> {
        self.begin_statement();
        let (mut live, mut values) = (row.iter(), Vec::with_capacity(table.columns.len()));
        for column in &table.columns {
            let expression = if column.dropped { None } else { live.next() };
            values.push(expression.map_or(Ok(Value::Null), |expression| sql::expr::constant(expression, context))?);
        }
        let mut router = self.router(table);
        let layout = layout(&router.catalog, table)?;
        for write in layout.insert(&values, self.row_id_nearby(table, &layout, &router.catalog)?)? {
            router.push(write)?;
        }
        Ok(router)
    }

    async fn insert_many(&mut self, insert: &Insert, context: &Arc<Context>) -> Result<(u64, Kept)> {
        // Before the statement is numbered: it does not read what it writes.
        let mut input = self.evaluate(|session| session.insert_input(&insert.input, context)).await?;
        self.begin_statement();
        let mut outlet = Outlet::Few(self.router(&insert.table));
        let inserted = match self.insert_rows(insert, &mut input, &mut outlet, context).await {
            Ok(inserted) => self.end_insert(&mut outlet).await.map(|()| inserted),
            Err(error) => Err(error),
        };
        match (inserted, outlet) {
            (Err(error), Outlet::Many(loader)) => Err(self.fail_load(&loader.flight(), error).await),
            (inserted, _) => inserted,
        }
    }

    async fn insert_rows(
        &mut self,
        insert: &Insert,
        input: &mut InsertInput<'_>,
        outlet: &mut Outlet,
        context: &Arc<Context>,
    ) -> Result<(u64, Kept)> {
        let catalog = self.catalog();
        let table = &insert.table;
        let layout = layout(&catalog, table)?;
        let (mut rows, mut returned) = (0, Kept::counted(self.core.shard.scratch().budget()));
        while let Some(batch) = input.next(self).await? {
            for row in 0..batch.rows {
                let values = stored_values(table, &batch, row);
                let row_id = match batch.rows {
                    1 => self.row_id_nearby(table, &layout, &catalog)?,
                    _ => self.core.row_id(table),
                };
                for write in layout.insert(&values, row_id)? {
                    outlet.push(write)?;
                }
                if let Outlet::Many(loader) = outlet
                    && loader.is_full()
                {
                    self.send_packs(loader).await?;
                }
                if row % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                    self.core.shard.env().yield_if_needed().await;
                }
            }
            rows += batch.rows as u64;
            if let Some(project) = &insert.returning {
                self.evaluate(|_| returned.push_projected(project, &batch, context)).await?;
            }
        }
        Ok((rows, returned))
    }

    async fn end_insert(&mut self, outlet: &mut Outlet) -> Result<()> {
        match outlet {
            Outlet::Few(router) => self.deliver(router).await,
            Outlet::Many(loader) => self.end_load(loader).await,
        }
    }

    pub(super) fn insert_input<'a>(&mut self, input: &'a Node, context: &Arc<Context>) -> Result<InsertInput<'a>> {
        if let Node::Values { rows, types } = input {
            return Ok(InsertInput::Values { rows, types, context: context.clone() });
        }
        Ok(InsertInput::Query(Some(Box::new(self.main_query(input, context)?))))
    }

    /// The same for one of a few rows: where the row lies follows from its number, so a short transaction takes one that
    /// lies on a core it has written to already, and commits on fewer of them. Long ones spread their rows.
    fn row_id_nearby(&self, table: &Table, layout: &Layout<'_>, catalog: &Catalog) -> Result<i64> {
        let writers = self.transaction.as_ref().filter(|open| open.statement <= NEARBY_STATEMENTS_MAX);
        let writers = writers.map(|open| &open.writers).filter(|writers| !writers.is_empty());
        if table.primary_key.is_none()
            && let Some(writers) = writers
        {
            for _ in 0..NEARBY_TRIES_MAX {
                let row_id = self.core.row_id(table);
                let key = layout.row_key(&[], row_id)?;
                if catalog.tablet_of_key(&key).is_some_and(|shard| writers.contains(&shard)) {
                    return Ok(row_id);
                }
            }
        }
        Ok(self.core.row_id(table))
    }

    /// A router for writes of this session to a table.
    pub(super) fn router(&self, table: &Table) -> Router {
        Router::new(self.catalog(), table, self.is_fenced(table.id))
    }

    pub(super) fn is_fenced(&self, table: TableId) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_fenced(table))
    }

    /// Sends what a statement has left. If that is all of an implicit transaction and lies on one shard, it commits there
    /// in the same hop.
    pub(super) async fn deliver(&mut self, router: &mut Router) -> Result<()> {
        let is_free = |open: &Transaction| {
            !open.explicit && open.writers.is_empty() && open.definition.is_none() && open.earlier_runs.is_none()
        };
        let whole = self.last_in_batch && self.transaction.as_ref().is_none_or(is_free);
        if whole && let Some(shard) = router.only_tablet() {
            let snapshot = self.read_view().snapshot;
            let writes = router.pending.remove(&shard).unwrap_or_default().writes;
            let request = Request::CommitOne { snapshot, writes, tables: router.tables.clone() };
            // Not raced against a cancel: once it is sent its outcome must be known.
            match self.core.shard.call(shard, request).await.map_err(end_unknown)? {
                // Somebody has to be waited for, and that can be cancelled.
                Response::Locked(writes) => router.pending.entry(shard).or_default().writes = writes,
                _ => {
                    // Statements before this one may have locked rows that they then did not change.
                    if let Some(open) = self.transaction.take() {
                        dismiss_bystanders(&self.core, &open);
                    }
                    self.settings.end_transaction(true);
                    return Ok(());
                }
            }
        }
        self.send(router, None).await
    }

    /// Sends one shard's writes, or everyone's.
    pub(super) async fn send(&mut self, router: &mut Router, only: Option<TabletId>) -> Result<()> {
        let view = self.read_view();
        let shards: Vec<TabletId> = match only {
            Some(shard) => vec![shard],
            None => router.pending.keys().copied().collect(),
        };
        let core = self.core.clone();
        let mut calls = Vec::with_capacity(shards.len());
        for shard in shards {
            let Some(pending) = router.pending.remove(&shard) else { continue };
            let patience = self.patience();
            let transaction = self.open_transaction();
            transaction.writers.insert(shard);
            let request = Request::Write {
                transaction: transaction.id,
                snapshot: view.snapshot,
                statement: transaction.statement,
                writes: pending.writes,
                tables: router.tables.clone(),
                patience,
            };
            calls.push(core.shard.call(shard, request));
        }
        router.sent = true;
        let cancel = self.cancel.clone();
        cancel.race(all(calls)).await.map_err(|error| self.named(error))?;
        Ok(())
    }

    /// A duplicate key by its constraint as this transaction knows it; the shards' catalogs do not know one that it has made.
    pub(super) fn named(&self, error: Error) -> Error {
        match error.key().filter(|_| error.state() == SqlState::UNIQUE_VIOLATION) {
            Some(key) => {
                let named = sql::modify::duplicate_key(&self.catalog(), key);
                let named = if error.is_stale_snapshot() { named.with_stale_snapshot() } else { named };
                match error.row() {
                    Some(row) => named.with_row(row),
                    None => named,
                }
            }
            None => error,
        }
    }
}

/// Where an INSERT's writes go: to their shards once all are there, or in bulk while more are made.
enum Outlet {
    Few(Router),
    Many(Loader),
}

impl Outlet {
    fn push(&mut self, write: Write) -> Result<()> {
        match self {
            Outlet::Many(loader) => loader.push_write(&write, 0),
            Outlet::Few(router) => {
                if router.push(write)?.is_some() {
                    *self = Outlet::Many(router.take_loader()?);
                }
                Ok(())
            }
        }
    }
}

/// Where an INSERT's rows come from.
pub(super) enum InsertInput<'a> {
    /// Rows that are still to be computed.
    Values { rows: &'a [Vec<Expr>], types: &'a [DataType], context: Arc<Context> },
    /// `None` after its last rows.
    Query(Option<Box<Query>>),
}

impl InsertInput<'_> {
    pub(super) async fn next(&mut self, session: &mut Session) -> Result<Option<Batch>> {
        match self {
            InsertInput::Values { rows: [], .. } => Ok(None),
            InsertInput::Values { rows, types, context } => {
                let batch = session.evaluate(|_| sql::execute::values(rows, types, context)).await?;
                let all = *rows;
                *rows = &all[batch.rows..];
                Ok(Some(batch))
            }
            InsertInput::Query(running) => {
                let Some(query) = running else { return Ok(None) };
                let batch = session.next_of_query(query).await?;
                if let Some(query) = running.take_if(|_| batch.is_none()) {
                    session.end_main_query(*query);
                }
                Ok(batch)
            }
        }
    }
}

/// The layout of a table as a catalog has it.
pub(super) fn layout<'a>(catalog: &Catalog, table: &'a Table) -> Result<Layout<'a>> {
    let keyspace = catalog.keyspace(table.keyspace);
    Ok(Layout::new(table, keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?))
}

/// A row of live columns as a row of stored positions.
pub(super) fn stored_values(table: &Table, batch: &Batch, row: usize) -> Vec<Value> {
    let mut live = batch.columns.iter();
    let value = |column: &crate::catalog::Column| match column.dropped {
        true => Value::Null,
        false => live.next().map_or(Value::Null, |values| values.value(row)),
    };
    table.columns.iter().map(value).collect()
}

/// Awaits all calls at the same time; the first error, after all have answered.
pub(super) async fn all<F: Future<Output = Result<Response>>>(calls: Vec<F>) -> Result<Vec<Response>> {
    all_answers(calls).await.into_iter().collect()
}

/// Awaits all calls at the same time; gives what each came to.
pub(super) async fn all_answers<F: Future<Output = Result<Response>>>(calls: Vec<F>) -> Vec<Result<Response>> {
    join_all(calls.into_iter().map(Box::pin).collect()).await
}
