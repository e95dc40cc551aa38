//! INSERT. Many rows go on as a bulk load (`kv/transaction/load.rs`) once a batch is full.

use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        key,
        position::Position,
        types::{DataType, TypeKind},
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Table},
    coordinator::execution::{
        Execution,
        query::{gather::Query, kept::Kept},
        write::{ROWS_BETWEEN_YIELDS, batch_for, deliver_writes, end_load, fail_load, hold_table, layout, send_packs},
    },
    error::Result,
    kv::{Loader, WriteBatch},
    sql::{
        self,
        expr::{Context, Expr, context::Draws},
        modify::Layout,
        plan::{Insert, Node},
    },
};
use std::{borrow::Cow, sync::Arc};

/// Statements of a transaction whose single rows without a primary key are put near its other rows.
const NEARBY_STATEMENTS_MAX: u32 = 16;
/// Row numbers that are tried for that.
const NEARBY_TRIES_MAX: usize = 16;

/// Counts the insertion of a row, whose own write is the first.
pub fn count_row(execution: &Execution<'_>, catalog: &Catalog, table: &Table, writes: &[Write]) {
    if let Some(row) = writes.first() {
        execution.count_op(catalog, table, &row.key);
    }
}

/// Runs an INSERT; gives the number of rows, and the rows for RETURNING.
pub async fn run_insert(execution: &mut Execution<'_>, insert: &Insert, context: &Arc<Context>) -> Result<(u64, Kept)> {
    // Before the statement is numbered: it does not read what it writes.
    let mut input = execution.connection.preemptible().run(|| insert_input(execution, &insert.input, context)).await?;
    execution.connection.begin_statement();
    let mut outlet = Outlet::Few(batch_for(execution.connection, &insert.table));
    let inserted = match insert_rows(execution, insert, &mut input, &mut outlet, context).await {
        Ok(inserted) if inserted.0 == 0 => boxed(hold_table(execution, &insert.table)).await.map(|()| inserted),
        Ok(inserted) => end_insert(execution, &mut outlet).await.map(|()| inserted),
        Err(error) => Err(error),
    };
    match (inserted, outlet) {
        (Err(error), Outlet::Many(loader)) => Err(fail_load(execution, &loader.flight(), error).await),
        (inserted, _) => inserted,
    }
}

async fn insert_rows(
    execution: &mut Execution<'_>,
    insert: &Insert,
    input: &mut InsertInput<'_>,
    outlet: &mut Outlet,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    let catalog = execution.connection.catalog();
    let table = &insert.table;
    let layout = layout(&catalog, table)?;
    let (mut rows, mut returned) = (0, Kept::for_change(execution.connection, insert.returning.is_some()));
    // RETURNING needs columns. With dropped columns, the rows are narrower than the table.
    let cell_width = insert.returning.is_none().then_some(table.columns.len());
    let mut writes = Vec::with_capacity(1 + table.indexes.len());
    while let Some(chunk) = Chunk::next(input, execution, cell_width).await? {
        for row in 0..chunk.rows() {
            let row_id = match chunk.rows() {
                1 => row_id_nearby(execution, table, &layout, &catalog)?,
                _ => execution.connection.core.row_id(table),
            };
            layout.insert_into(&chunk.stored_values(table, row), row_id, &mut writes)?;
            count_row(execution, &catalog, table, &writes);
            outlet.push_row(table, &mut writes)?;
            if let Outlet::Many(loader) = outlet
                && loader.is_full()
            {
                send_packs(execution, loader).await?;
            }
            if row % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                execution.connection.core.shard.env().yield_if_needed().await;
            }
        }
        rows += chunk.rows() as u64;
        if let (Some(project), Chunk::Columns(batch)) = (&insert.returning, &chunk) {
            returned.push_projected(execution, project, batch, context).await?;
        }
    }
    Ok((rows, returned))
}

async fn end_insert(execution: &mut Execution<'_>, outlet: &mut Outlet) -> Result<()> {
    match outlet {
        Outlet::Few(pending) => deliver_writes(execution, pending).await,
        Outlet::Many(loader) => end_load(execution, loader).await,
    }
}

pub fn insert_input<'a>(
    execution: &mut Execution<'_>,
    input: &'a Node,
    context: &Arc<Context>,
) -> Result<InsertInput<'a>> {
    if let Node::Values { rows, types } = input {
        return Ok(InsertInput::Values { rows, types, context: context.clone() });
    }
    Ok(InsertInput::Query(Some(Box::new(execution.main_query(input, context)?))))
}

/// The hidden row id of one of a few rows: where the row lies follows from its number, so a short transaction takes one that
/// lies on a core it has written to already, and commits on fewer of them. It prefers its own core, which saves a hop too.
/// Long ones spread their rows.
pub fn row_id_nearby(execution: &Execution<'_>, table: &Table, layout: &Layout<'_>, catalog: &Catalog) -> Result<i64> {
    let core = &execution.connection.core;
    let mut row_id = core.row_id(table);
    let writers = execution.connection.kv().filter(|open| open.statement() <= NEARBY_STATEMENTS_MAX);
    let writers = writers.map(|open| open.participants()).filter(|writers| !writers.is_empty());
    if table.primary_key.is_none()
        && !table.id.is_temporary()
        && let Some(writers) = writers
        && let Some(keyspace) = catalog.keyspace(table.keyspace).filter(|it| !it.partitioner().is_ordered())
    {
        let is_here = |tablet| core.shard.tablets().peek(tablet).is_some();
        let (has_written_here, mut elsewhere) = (writers.iter().copied().any(is_here), None);
        // The tries grow with the cores, so each builds no whole key and reads no clock.
        let mut column = Vec::with_capacity(16);
        for _ in 0..NEARBY_TRIES_MAX {
            column.clear();
            key::encode_value(&Value::Int8(row_id), DataType::of(TypeKind::Int8), false, false, &mut column);
            let tablet = keyspace.tablet_at(&Position::of_hashed_key(&column, keyspace.partitioner().buckets()));
            debug_assert_eq!(Some(tablet), keyspace.tablet_of_key(table, &layout.row_key(&[], row_id)?));
            if writers.contains(&tablet) {
                if !has_written_here || is_here(tablet) {
                    return Ok(row_id);
                }
                elsewhere = Some(row_id);
            }
            row_id = core.shard.sequencer().shared().draw(0).0 as i64;
        }
        return Ok(elsewhere.unwrap_or(row_id));
    }
    Ok(row_id)
}

/// Where an INSERT's writes go: to their shards once all are there, or in bulk while more are made.
pub enum Outlet {
    Few(WriteBatch),
    Many(Loader),
}

impl Outlet {
    /// Goes on as a bulk load.
    pub fn begin_load(&mut self) -> Result<()> {
        if let Outlet::Few(pending) = self {
            *self = Outlet::Many(pending.take_loader()?);
        }
        Ok(())
    }

    /// Takes the writes of one row, whose own is the first. The entries of local indexes go to its tablet without being routed.
    fn push_row(&mut self, table: &Table, writes: &mut Vec<Write>) -> Result<()> {
        let Outlet::Few(pending) = self else { return writes.drain(..).try_for_each(|write| self.push(write, 0)) };
        let is_local = |write: &Write| {
            key::split(&write.key).and_then(|(_, index, ..)| table.index(index)).is_some_and(|it| !it.is_global())
        };
        let (mut of_row, mut is_full) = (None, false);
        for write in writes.drain(..) {
            let tablet = match of_row {
                Some(tablet) if is_local(&write) => tablet,
                _ => pending.tablet_of(&write)?,
            };
            debug_assert_eq!(pending.tablet_of(&write).ok(), Some(tablet));
            of_row.get_or_insert(tablet);
            is_full |= pending.push_to(tablet, write);
        }
        if is_full { self.begin_load() } else { Ok(()) }
    }

    /// Adds a write of a line of COPY, or of line 0.
    pub fn push(&mut self, write: Write, line: u64) -> Result<()> {
        match self {
            Outlet::Many(loader) => loader.push_write(&write, line),
            Outlet::Few(pending) => pending.push(write)?.map_or(Ok(()), |_| self.begin_load()),
        }
    }
}

/// Where an INSERT's rows come from.
pub enum InsertInput<'a> {
    /// Rows that are still to be computed.
    Values { rows: &'a [Vec<Expr>], types: &'a [DataType], context: Arc<Context> },
    /// `None` after its last rows.
    Query(Option<Box<Query>>),
}

impl InsertInput<'_> {
    /// Whether it is known to have no more rows.
    pub fn has_ended(&self) -> bool {
        matches!(self, InsertInput::Values { rows: [], .. } | InsertInput::Query(None))
    }

    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Batch>> {
        self.next_rows(execution, false).await
    }

    /// With `singly`, it computes one row of VALUES at a time. A query does so by itself where it calls a volatile routine.
    pub async fn next_rows(&mut self, execution: &mut Execution<'_>, singly: bool) -> Result<Option<Batch>> {
        match self {
            InsertInput::Values { rows: [], .. } => Ok(None),
            InsertInput::Values { rows, types, context } => {
                let part = if singly || context.draws == Draws::Singly { &rows[..1] } else { &rows[..] };
                let batch = execution.evaluate(|| sql::execute::values(part, types, context)).await?;
                let all = *rows;
                *rows = &all[batch.rows..];
                Ok(Some(batch))
            }
            InsertInput::Query(running) => {
                let Some(query) = running else { return Ok(None) };
                let batch = execution.next_batch(query).await?;
                if let Some(query) = running.take_if(|_| batch.is_none()) {
                    execution.end_main_query(*query);
                }
                Ok(batch)
            }
        }
    }
}

/// Some rows of an [`InsertInput`].
enum Chunk {
    Columns(Batch),
    /// So many rows of VALUES, one after the other. They are encoded without a copy into columns and back.
    Cells(usize, Vec<Value>),
}

impl Chunk {
    /// Gives cells if the rows of VALUES have `cell_width` values.
    async fn next(
        input: &mut InsertInput<'_>,
        execution: &mut Execution<'_>,
        cell_width: Option<usize>,
    ) -> Result<Option<Chunk>> {
        match input {
            InsertInput::Values { rows, context, .. }
                if rows.first().is_some_and(|row| Some(row.len()) == cell_width) =>
            {
                let all = *rows;
                let (count, values) = execution.evaluate(|| sql::execute::value_rows(all, context)).await?;
                *rows = &all[count..];
                Ok(Some(Chunk::Cells(count, values)))
            }
            _ => Ok(input.next(execution).await?.map(Chunk::Columns)),
        }
    }

    fn rows(&self) -> usize {
        match self {
            Chunk::Columns(batch) => batch.rows,
            Chunk::Cells(rows, _) => *rows,
        }
    }

    fn stored_values(&self, table: &Table, row: usize) -> Cow<'_, [Value]> {
        match self {
            Chunk::Columns(batch) => Cow::Owned(stored_values(table, batch, row)),
            Chunk::Cells(_, values) => Cow::Borrowed(&values[row * table.columns.len()..][..table.columns.len()]),
        }
    }
}

/// A row of live columns as a row of stored positions.
pub fn stored_values(table: &Table, batch: &Batch, row: usize) -> Vec<Value> {
    let mut live = batch.columns.iter();
    let value = |column: &crate::catalog::Column| match column.dropped {
        true => Value::Null,
        false => live.next().map_or(Value::Null, |values| values.value(row)),
    };
    table.columns.iter().map(value).collect()
}
