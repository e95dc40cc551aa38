//! Filling new indexes and storages from the rows that exist.
//!
//! Reads every row that is committed now (writers are fenced) and those of the transaction itself, and writes under the
//! transaction, as a bulk load: each tablet sorts its part and ingests it as SSTables. It does not stop other readers.

use super::{
    edit::{bound, change_table, current_table, new_storage},
    keyspace,
    restricted::Restriction,
    sample,
};
pub use crate::coordinator::state::transaction::replica_constraints::contains_nulls;
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        ids::{IndexId, RoleId},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Object, Table, auto},
    coordinator::execution::{
        Execution,
        query::gather::{Place, Query},
        write::{end_load, fail_load, layout, send_packs},
    },
    error::{Error, Result},
    kv::Loader,
    sql::{
        bind::{draws::SequenceUses, new_values::index_values},
        copy::{BatchEncoder, Made},
        expr::{self, Context, Expr, context::Draws},
        modify::Layout,
        plan::{
            Gather, Node, Scan, SortKey, Targets,
            expressions::{RoutineCalls, column, is_volatile, needs_coordinator},
        },
    },
    storage::reserve::ReserveUse,
    txn::{ReadView, Snapshot},
};
use std::{rc::Rc, sync::Arc};

/// Rows whose expressions are evaluated together. Few, because each value may be long.
pub const ROWS_AT_ONCE: usize = 64;

/// Turns the rows that a scan gives into the rows that a [`Layout`] takes.
pub struct RowMaker {
    /// For each stored position, the place in the scan's output, or else the type of its NULLs.
    sources: Vec<std::result::Result<usize, DataType>>,
    /// New values by stored position, over the old row.
    assignments: Vec<(usize, Expr)>,
    /// A change of settings, or a value that is drawn, holds for the calls of its own row.
    takes_single_rows: bool,
    index_values: Vec<Expr>,
    context: Arc<Context>,
    /// The table's owner. It chose the index expressions, so they must not get the privileges of an administrator who rebuilds an index.
    owner: RoleId,
}

impl RowMaker {
    /// For a scan of the live columns of `from`. `into` has the same columns, and perhaps more.
    pub async fn new(
        execution: &mut Execution<'_>,
        from: &Table,
        into: &Table,
        assignments: Vec<(usize, Expr)>,
    ) -> Result<RowMaker> {
        let mut sources: Vec<_> = into.columns.iter().map(|column| Err(column.data_type)).collect();
        for (place, (position, _)) in from.live_columns().enumerate().filter(|(_, it)| !into.columns[it.0].dropped) {
            sources[position] = Ok(place);
        }
        let owner = execution.connection.catalog().owner(Object::Table(into.id));
        let restriction = Restriction::enter(execution.connection, owner);
        let index_values = bound(execution, |bind| index_values(into, bind)).await;
        restriction.leave(execution.connection);
        let index_values = index_values?;
        let (mut uses, values) = (SequenceUses::default(), || assignments.iter().map(|(_, value)| value));
        uses.add(values());
        let takes_single_rows = RoutineCalls::of(values()) == RoutineCalls::Volatile
            || bound(execution, |bind| Ok(uses.draws(bind))).await? == Draws::Singly;
        let context = execution.context(Vec::new());
        Ok(RowMaker { sources, assignments, takes_single_rows, index_values, context, owner })
    }

    /// Whether it evaluates any expression.
    fn computes(&self) -> bool {
        !self.assignments.is_empty() || !self.index_values.is_empty()
    }

    /// Whether making a row twice has no effect, and gives the same row.
    pub(super) fn is_repeatable(&self) -> bool {
        !self.assignments.iter().any(|(_, value)| is_volatile(value) || needs_coordinator(value))
    }

    /// For a scan of only these stored positions. The other columns are NULL.
    fn narrow(&mut self, into: &Table, positions: &[usize]) {
        for (position, source) in self.sources.iter_mut().enumerate() {
            *source = positions.iter().position(|it| *it == position).ok_or(into.columns[position].data_type);
        }
    }

    /// The new values.
    fn assigned(&self, old: &Batch) -> Result<Batch> {
        let expressions = || self.assignments.iter().map(|(_, value)| value);
        let evaluated = |old: &Batch| -> Result<Batch> {
            let columns =
                expressions().map(|value| expr::evaluate(value, old, &self.context)).collect::<Result<_>>()?;
            Ok(Batch { rows: old.rows, columns })
        };
        if old.rows <= 1 || !self.takes_single_rows {
            return evaluated(old);
        }
        let mut all = Batch::default();
        for row in 0..old.rows {
            all.append(&evaluated(&old.slice(row, 1))?);
        }
        Ok(all)
    }

    /// The values by stored position, and behind them those that the indexes need.
    pub async fn rows(&self, execution: &mut Execution<'_>, scanned: &Batch) -> Result<Batch> {
        let column = |source: &std::result::Result<usize, DataType>| match *source {
            Ok(place) => scanned.columns[place].clone(),
            Err(data_type) => Column::constant(data_type, &Value::Null, scanned.rows),
        };
        let mut batch = Batch { rows: scanned.rows, columns: self.sources.iter().map(column).collect() };
        if !self.computes() {
            return Ok(batch);
        }
        let values = |value: &Expr, batch: &Batch| expr::evaluate(value, batch, &self.context);
        if !self.assignments.is_empty() {
            // The statement itself has asked for these, so they run as its role.
            // They share their settings with the session through the context that the statement has.
            execution.state.context = Some(self.context.clone());
            let assigned = execution.evaluate(|| self.assigned(&batch)).await?.columns;
            self.assignments.iter().zip(assigned).for_each(|((position, _), column)| batch.columns[*position] = column);
        }
        let restriction = Restriction::enter(execution.connection, self.owner);
        let compute = || self.index_values.iter().map(|value| values(value, &batch)).collect::<Result<Vec<_>>>();
        let computed = execution.evaluate(compute).await;
        restriction.leave(execution.connection);
        batch.columns.extend(computed?);
        Ok(batch)
    }
}

/// A description with only one of its indexes, for making that one's entries.
pub fn with_only_index(table: &Table, id: IndexId) -> Table {
    Table { indexes: table.index(id).into_iter().cloned().collect(), ..table.clone() }
}

/// Fills indexes of a table (a description that already has them) from its rows.
pub async fn fill_indexes(execution: &mut Execution<'_>, table: &Arc<Table>, fresh: &[IndexId]) -> Result<()> {
    // Each replica of a multi-leader table builds the index from its own rows, and cannot refuse that any more.
    if table.is_multi() && !fresh.is_empty() {
        let refusal = execution.connection.core.shard.tablets().reserve().own_refusal(ReserveUse::Reached);
        refusal.map_or(Ok(()), Err)?;
    }
    let fresh =
        fresh.iter().filter_map(|id| table.index(*id)).filter(|index| index.is_maintained() && !table.is_multi());
    for index in fresh {
        if let Err(error) = each_row(execution, (table, &with_only_index(table, index.id)), Vec::new()).await {
            return Err(super::duplicates::explain(execution, table, index.id, error).await);
        }
    }
    Ok(())
}

/// Gives a table a new storage, and writes every row of `old`, its former description, into that and its indexes. The
/// assignments are by stored position, over the old row.
pub async fn rewrite(execution: &mut Execution<'_>, old: &Arc<Table>, assignments: Vec<(usize, Expr)>) -> Result<()> {
    if old.is_multi() {
        return Err(Error::unsupported("ALTER TABLE that rewrites the rows of a multi-leader table")
            .with_detail("It changes a key or a type, or adds a default that is long or differs from row to row.")
            .with_hint("Add a column without a default, then set the default and fill the column with UPDATE."));
    }
    let keyspace = keyspace::for_rewrite(execution, old, &assignments).await?;
    let storage = new_storage(execution, old.id).await?;
    let new = change_table(execution, old.id, |table| (table.storage, table.keyspace) = (storage, keyspace))?;
    each_row(execution, (old, &new), assignments).await.map_err(|error| match error.column() {
        Some(column) if error.state() == SqlState::NOT_NULL_VIOLATION => contains_nulls(&new, column),
        _ => could_not_create(error),
    })?;
    if keyspace != old.keyspace {
        auto::release(execution.connection.catalog_mut()?, old.keyspace);
    }
    Ok(())
}

/// Evaluates a new generated column for the rows of a multi-leader table, only to raise the errors that a rewrite would.
pub async fn check_computable(
    execution: &mut Execution<'_>,
    (old, new): (&Arc<Table>, &Arc<Table>),
    assignment: (usize, Expr),
) -> Result<()> {
    let maker = RowMaker::new(execution, old, new, vec![assignment]).await?;
    let (mut query, core) = (scan_table(execution, old)?, execution.connection.core.clone());
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&core)).await? {
        for start in (0..batch.rows).step_by(ROWS_AT_ONCE) {
            maker.rows(execution, &batch.slice(start, ROWS_AT_ONCE.min(batch.rows - start))).await?;
        }
    }
    Ok(())
}

/// Stores the rows by a hidden row id if the table has lost its primary key since `old`, and that was not done yet.
pub async fn follow_lost_key(execution: &mut Execution<'_>, old: &Arc<Table>) -> Result<()> {
    let Ok(new) = current_table(execution, old.id) else { return Ok(()) };
    if old.primary_key.is_none() || new.primary_key.is_some() || new.storage != old.storage {
        return Ok(());
    }
    if has_declared_partition_key(&execution.connection.catalog(), old) {
        return Err(partitioned_by(old, "drop the primary key"));
    }
    rewrite(execution, old, Vec::new()).await
}

/// Whether PARTITION BY or range partitioning names columns of the primary key.
pub fn has_declared_partition_key(catalog: &Catalog, table: &Table) -> bool {
    table.partition_columns.is_some()
        || !table.is_auto
            && catalog.keyspace(table.keyspace).is_some_and(|keyspace| keyspace.partitioner().is_ordered())
}

/// 42P16 for a change of what the rows are placed by.
pub fn partitioned_by(table: &Table, change: &str) -> Error {
    let message = format!("cannot {change} of table \"{}\" because the table is partitioned by it", table.name);
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
        .with_hint("Create a table with another key, and fill it with INSERT … SELECT.")
}

/// Whether a table has no rows.
pub async fn is_empty(execution: &mut Execution<'_>, table: &Arc<Table>) -> Result<bool> {
    let mut query = scan_table(execution, table)?;
    let cancel = execution.connection.cancel.clone();
    Ok(cancel.race(query.next(&execution.connection.core)).await?.is_none())
}

/// Loads every row of the first table into the second: with its index entries if that has another storage, or else only those.
async fn each_row(
    execution: &mut Execution<'_>,
    (from, into): (&Arc<Table>, &Table),
    assignments: Vec<(usize, Expr)>,
) -> Result<()> {
    let mut maker = RowMaker::new(execution, from, into, assignments).await?;
    let mut scan = all_rows(from);
    if from.storage != into.storage {
        // New row ids, and the values of a new serial column, follow the order of the old keys.
        scan.ordered = into.primary_key.is_none() || maker.assignments.iter().any(|it| is_volatile(&it.1));
        scan.with_key = scan.ordered;
    } else if !maker.computes() {
        let stored = into
            .indexes
            .iter()
            .flat_map(|index| index.columns.iter().map(|part| part.column).chain(index.include.iter().copied()));
        let stored: Vec<usize> = stored.map(|column| usize::from(column.0)).collect();
        scan.columns.retain(|position| stored.contains(position));
        maker.narrow(into, &scan.columns);
    }
    boxed(sample::cut(execution, (&scan, into), &maker)).await?;
    // The table is fenced: its version needs no check.
    let mut loader = Loader::new(execution.connection.catalog(), Vec::new());
    let expressions = maker.assignments.iter().map(|(_, value)| value).chain(&maker.index_values);
    loader.is_interleaved = RoutineCalls::of(expressions) != RoutineCalls::None;
    match load_each(execution, (scan, into), &maker, &mut loader).await {
        Ok(()) => Ok(()),
        Err(error) => Err(fail_load(execution, &loader.flight(), error).await),
    }
}

async fn load_each(
    execution: &mut Execution<'_>,
    (scan, into): (Scan, &Table),
    maker: &RowMaker,
    loader: &mut Loader,
) -> Result<()> {
    let (catalog, core) = (execution.connection.catalog(), execution.connection.core.clone());
    let (layout, is_rewrite) = (layout(&catalog, into)?, scan.table.storage != into.storage);
    let encoder = catalog.keyspace(into.keyspace).and_then(|keyspace| BatchEncoder::new(into, keyspace));
    let mut encoder = encoder.and_then(|encoder| encoder.with_index_keyspaces(&catalog));
    let mut query = scan_at(execution, scan, Rc::new(core.shard.begin_snapshot()))?;
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&core)).await? {
        for start in (0..batch.rows).step_by(ROWS_AT_ONCE) {
            let scanned = batch.slice(start, ROWS_AT_ONCE.min(batch.rows - start));
            let rows = maker.rows(execution, &scanned).await?;
            let keys = if is_rewrite { Vec::new() } else { keys_of(&scanned)? };
            for row in 0..rows.rows {
                let (key, row_id) = (keys.get(row), if is_rewrite { core.row_id(into) } else { 0 });
                let writes = || writes_of(&layout, key.map(Vec::as_slice), &rows.row(row), row_id);
                let encoded = encoder.as_mut().and_then(|encoder| match key {
                    None => encoder.insert(&rows, row, row_id),
                    Some(key) => encoder.index(&rows, row, key),
                });
                if let Some(encoder) = encoded.and(encoder.as_ref()) {
                    debug_assert!(row > 0 || writes().is_ok_and(|writes| encoder.writes().map(to_write).eq(writes)));
                    for made in encoder.writes() {
                        loader.push(made.tablet, |pack| pack.push(made.key, Some(made.value), made.insert, 0));
                    }
                } else {
                    writes()?.iter().try_for_each(|write| loader.push_write(write, 0))?;
                }
                if loader.is_full() {
                    send_packs(execution, loader).await?;
                }
            }
            core.shard.env().yield_if_needed().await;
        }
    }
    end_load(execution, loader).await
}

/// The index entries of the row that is stored at `key`, or all writes of a new row.
pub(super) fn writes_of(layout: &Layout<'_>, key: Option<&[u8]>, values: &[Value], row_id: i64) -> Result<Vec<Write>> {
    let Some(key) = key else { return layout.insert(values, row_id) };
    let mut writes = Vec::new();
    layout.index_entries(key, values, |key, kind| writes.push(Write { key, kind })).map(|()| writes)
}

fn to_write(made: Made<'_>) -> Write {
    let kind = if made.insert { WriteKind::Insert } else { WriteKind::Put };
    Write { key: made.key.to_vec(), kind: kind(made.value.to_vec()) }
}

/// The user keys in the last column of a scan's output.
pub fn keys_of(scanned: &Batch) -> Result<Vec<Vec<u8>>> {
    let key = |key| match key {
        Value::Bytea(key) => Ok(key.to_vec()),
        _ => Err(Error::internal("a row without a key")),
    };
    scanned.columns.last().into_iter().flat_map(Column::values).map(key).collect()
}

/// All rows of a table with their keys, as of now.
pub fn scan_table(execution: &mut Execution<'_>, table: &Arc<Table>) -> Result<Query> {
    let snapshot = Rc::new(execution.connection.core.shard.begin_snapshot());
    scan_at(execution, all_rows(table), snapshot)
}

pub(super) fn all_rows(table: &Arc<Table>) -> Scan {
    Scan::whole(table.clone(), table.live_columns().map(|(position, _)| position).collect(), true)
}

/// Runs a scan on all tablets of its table. It sees the snapshot and the transaction's own writes. An ordered scan must put
/// out its keys.
pub fn scan_at(execution: &mut Execution<'_>, scan: Scan, snapshot: Rc<Snapshot>) -> Result<Query> {
    let table = scan.table.clone();
    let mut types: Vec<DataType> = scan.columns.iter().map(|&position| table.columns[position].data_type).collect();
    types.extend(scan.with_key.then_some(DataType::of(TypeKind::Bytea)));
    let committed = execution.connection.core.shard.catalog();
    let gather = if table.is_multi() && committed.table_of_storage(table.storage).is_none() {
        // Replicas do not know the storage yet, and no transaction can write to it before they do.
        Node::Values { rows: Vec::new(), types }
    } else {
        let key = column(scan.columns.len(), DataType::of(TypeKind::Bytea));
        let merge = scan.ordered.then(|| vec![SortKey { expression: key, descending: false, nulls_first: false }]);
        Node::Gather(Gather { merge, ..Gather::new(Arc::new(Node::Scan(scan)), Targets::All, types) })
    };
    let transaction = &execution.connection.open_transaction().kv;
    let own = (!transaction.participants().is_empty()).then_some(transaction.id());
    let view = ReadView { transaction: own, statement: u32::MAX, ..ReadView::at(snapshot.timestamp()) };
    let mut context = execution.context(Vec::new());
    if !context.new_keyspaces.is_empty() {
        // They travel with each fragment, and the transaction may have created thousands of `auto` tables.
        Arc::make_mut(&mut context).new_keyspaces.retain(|new| table.keyspaces().any(|own| own == new.id));
    }
    let catalog = execution.connection.catalog();
    let place = Place::of(execution.connection, &catalog);
    let mut query = Query::new(&gather, context, view, Some(snapshot), place, None)?;
    query.deadline = execution.connection.cancel.deadline();
    Ok(query)
}

/// A duplicate found while filling is told as PostgreSQL tells it.
pub fn could_not_create(error: Error) -> Error {
    match error.state() {
        state if state.is_duplicate_key() => {
            let name = error.constraint().unwrap_or_default();
            let kind = if state == SqlState::UNIQUE_VIOLATION { "unique index" } else { "exclusion constraint" };
            let told = Error::new(state, format!("could not create {kind} \"{name}\""));
            let told = told.with_constraint(name);
            let told = match (error.schema(), error.table()) {
                (Some(schema), Some(table)) => told.with_table(schema, table),
                _ => told,
            };
            match error.detail() {
                Some(detail) => told.with_detail(detail.replace("already exists", "is duplicated")),
                None => told.with_hint("Find the duplicates with GROUP BY over the columns and HAVING count(*) > 1."),
            }
        }
        _ => error,
    }
}
