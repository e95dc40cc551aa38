//! Filling new indexes and storages from the rows that exist.
//!
//! Reads every row that is committed now (writers are fenced) and those of the transaction itself, and writes under the
//! transaction. It does not stop other readers.

use crate::{
    base::{ids::IndexId, sqlstate::SqlState, value::Value, write::Write},
    catalog::Table,
    coordinator::execution::{
        Execution,
        gather::{Place, Query},
        write::{ROWS_BETWEEN_YIELDS, end_load, fail_load, layout, send_packs},
    },
    error::{Error, Result},
    kv::Loader,
    sql::{
        self,
        expr::Expr,
        modify::Layout,
        plan::{Gather, Node, Scan, Targets},
    },
    txn::ReadView,
};
use std::{rc::Rc, sync::Arc};

/// Fills the indexes `fresh` of a table (a description that already has them) from its rows.
pub async fn fill_indexes(execution: &mut Execution<'_>, table: &Arc<Table>, fresh: &[IndexId]) -> Result<()> {
    if table.is_multi() {
        // Each replica builds the index from its own rows.
        return Ok(());
    }
    let wanted = fresh.to_vec();
    let result = each_row(execution, table, table, |layout, key, values, _| {
        let indexes = table.indexes.iter().filter(|index| wanted.contains(&index.id));
        let entries = indexes.map(|index| {
            let (key, kind) = layout.index_entry(index, key, values)?;
            Ok(Write { key, kind })
        });
        entries.collect()
    })
    .await;
    let name = |id: &IndexId| table.index(*id).map_or(String::new(), |index| index.name.clone());
    result.map_err(|error| could_not_create(error, &fresh.first().map(name).unwrap_or_default()))
}

/// Writes every row of `old` into the storage and indexes of `new`, which has the same columns, and behind them the one
/// that is `added`, with a value computed for each row.
pub async fn rewrite(
    execution: &mut Execution<'_>,
    old: &Arc<Table>,
    new: &Arc<Table>,
    added: Option<&Expr>,
) -> Result<()> {
    if old.is_multi() {
        return Err(Error::unsupported("ALTER TABLE that rewrites the rows of a multi-leader table")
            .with_detail("The default is long, or differs from row to row.")
            .with_hint("Add the column without a default, then set the default and fill the column with UPDATE."));
    }
    let context = execution.context(Vec::new());
    let result = each_row(execution, old, new, |layout, _, values, row_id| {
        let Some(added) = added else { return layout.insert(values, row_id) };
        let mut values = values.to_vec();
        values.push(sql::expr::constant(added, &context)?);
        layout.insert(&values, row_id)
    })
    .await;
    let name = new.primary_key.as_ref().map_or("", |key| key.name.as_str());
    result.map_err(|error| could_not_create(error, name))
}

/// Whether a table has no rows.
pub async fn is_empty(execution: &mut Execution<'_>, table: &Arc<Table>) -> Result<bool> {
    let mut query = scan_table(execution, table)?;
    let cancel = execution.connection.cancel.clone();
    Ok(cancel.race(query.next(&execution.connection.core)).await?.is_none())
}

/// Calls `make` for every row of `from`, with its key and values by stored position, and loads what it makes.
async fn each_row(
    execution: &mut Execution<'_>,
    from: &Arc<Table>,
    into: &Arc<Table>,
    make: impl Fn(&Layout<'_>, &[u8], &[Value], i64) -> Result<Vec<Write>>,
) -> Result<()> {
    // The table is fenced: its version needs no check.
    let mut loader = Loader::new(execution.connection.catalog(), Vec::new());
    match load_each(execution, from, into, make, &mut loader).await {
        Ok(()) => Ok(()),
        Err(error) => Err(fail_load(execution, &loader.flight(), error).await),
    }
}

async fn load_each(
    execution: &mut Execution<'_>,
    from: &Arc<Table>,
    into: &Arc<Table>,
    make: impl Fn(&Layout<'_>, &[u8], &[Value], i64) -> Result<Vec<Write>>,
    loader: &mut Loader,
) -> Result<()> {
    let catalog = execution.connection.catalog();
    let layout = layout(&catalog, into)?;
    let mut query = scan_table(execution, from)?;
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&execution.connection.core)).await? {
        let Some((keys, columns)) = batch.columns.split_last() else { continue };
        for row in 0..batch.rows {
            let Value::Bytea(key) = keys.value(row) else { return Err(Error::internal("a row without a key")) };
            let mut live = columns.iter();
            let value = |column: &crate::catalog::Column| match column.dropped {
                true => Value::Null,
                false => live.next().map_or(Value::Null, |column| column.value(row)),
            };
            let values: Vec<Value> = from.columns.iter().map(value).collect();
            let row_id = execution.connection.core.row_id(into);
            // Only the default of an added column is an expression.
            let writes = match into.columns.len() > from.columns.len() {
                true => execution.connection.preemptible().run(|| make(&layout, &key, &values, row_id)).await?,
                false => make(&layout, &key, &values, row_id)?,
            };
            for write in writes {
                loader.push_write(&write, 0)?;
            }
            if loader.is_full() {
                send_packs(execution, loader).await?;
            }
            if row % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                execution.connection.core.shard.env().yield_if_needed().await;
            }
        }
    }
    end_load(execution, loader).await
}

/// All rows of a table with their keys, as of now.
pub fn scan_table(execution: &mut Execution<'_>, table: &Arc<Table>) -> Result<Query> {
    let columns: Vec<usize> = table.live_columns().map(|(position, _)| position).collect();
    let mut types: Vec<_> = table.live_columns().map(|(_, column)| column.data_type).collect();
    types.push(crate::base::types::DataType::of(crate::base::types::TypeKind::Bytea));
    let committed = execution.connection.core.shard.catalog();
    let gather = if table.is_multi() && committed.table_of_storage(table.storage).is_none() {
        // Replicas do not know the storage yet, and no transaction can write to it before they do.
        Node::Values { rows: Vec::new(), types }
    } else {
        let input = Arc::new(Node::Scan(Scan::whole(table.clone(), columns, true)));
        Node::Gather(Gather { input, targets: Targets::All, merge: None, types })
    };
    let snapshot = Rc::new(execution.connection.core.shard.begin_snapshot());
    let transaction = &execution.connection.open_transaction().kv;
    let own = (!transaction.participants().is_empty()).then_some(transaction.id());
    let view = ReadView { snapshot: snapshot.timestamp(), transaction: own, statement: u32::MAX, schema: None };
    let context = execution.context(Vec::new());
    let catalog = execution.connection.catalog();
    let place = Place {
        catalog: &catalog,
        database: execution.connection.database,
        scratch: execution.connection.core.shard.scratch(),
        access: execution.connection.replicas(),
    };
    let mut query = Query::new(&gather, context, view, Some(snapshot), place, None)?;
    query.deadline = execution.connection.cancel.deadline();
    Ok(query)
}

/// A duplicate found while filling is told as PostgreSQL tells it.
fn could_not_create(error: Error, name: &str) -> Error {
    match error.state() {
        SqlState::UNIQUE_VIOLATION => {
            let told = Error::new(SqlState::UNIQUE_VIOLATION, format!("could not create unique index \"{name}\""));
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
