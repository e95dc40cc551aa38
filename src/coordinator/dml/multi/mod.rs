//! INSERT, UPDATE, DELETE and COPY FROM on multi-leader tables.
//!
//! A statement reads at R, makes a mutation for each row (`sql/mutation.rs`) and writes at W. It takes no locks and has no
//! snapshot: it is atomic per row, and isolated from nothing.

mod insert;
mod writer;

pub use insert::Inserter;

use self::writer::Writer;
use super::{
    insert::{insert_input, stored_values},
    pipeline::policies::{check_replaceable, check_row},
};
use crate::{
    base::{batch::Batch, boxed::boxed, value::Value},
    catalog::{Catalog, Table},
    coordinator::execution::{
        Execution,
        multi::{each_scan, reads_one_key},
        query::kept::Kept,
        write::layout,
    },
    error::{Error, Result},
    sql::{
        execute::output_types,
        expr::{Context, Expr},
        mutation::Mutator,
        plan::{ChangeFound, Insert, Node, expressions::columns_of},
    },
    txn::stale_snapshot,
};
use std::{collections::BTreeSet, sync::Arc};

/// Runs an INSERT; gives the number of rows that were inserted or updated, and these for RETURNING.
pub async fn run_insert(execution: &mut Execution<'_>, insert: &Insert, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let mut input = execution.connection.preemptible().run(|| insert_input(execution, &insert.input, context)).await?;
    let may_stream = scans_of(&insert.table, &insert.input, context) == 0;
    let writer = Writer::new(execution, &insert.table, insert.returning.clone(), context, may_stream);
    let mut inserter = Inserter::with_writer(writer, insert.policies.clone());
    let inserting = async {
        while let Some(batch) = input.next(execution).await? {
            for row in 0..batch.rows {
                inserter.push(stored_values(&insert.table, &batch, row), None);
                if inserter.is_full() {
                    inserter.decide(execution, insert.on_conflict.as_ref()).await?;
                }
            }
        }
        inserter.decide(execution, insert.on_conflict.as_ref()).await
    };
    let inserted = inserting.await;
    inserter.into_writer().finish(execution, inserted).await
}

/// Runs an UPDATE or DELETE; gives the number of rows, and for RETURNING the new ones, or the old ones of a DELETE.
pub async fn run_modify(
    execution: &mut Execution<'_>,
    change: &ChangeFound,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    let may_stream = scans_of(&change.table, &change.input, context) == 1;
    let mut writer = Writer::new(execution, &change.table, change.returning.clone(), context, may_stream);
    // EXPLAIN ANALYZE scans a replica even for one key.
    writer.reads_by_key = reads_one_key(&change.input) && execution.state.watch.is_none();
    let changed = modify_rows(execution, change, context, &mut writer).await;
    writer.finish(execution, changed).await
}

async fn modify_rows(
    execution: &mut Execution<'_>,
    change: &ChangeFound,
    context: &Arc<Context>,
    writer: &mut Writer,
) -> Result<()> {
    let mut query = execution.connection.preemptible().run(|| execution.main_query(&change.input, context)).await?;
    let (catalog, table) = (execution.connection.catalog(), &change.table);
    let mutator = mutator_of(execution, &catalog, table)?;
    let (own, updated) = (table.readable_columns().count(), change.updated.as_deref());
    let types = output_types(&change.input);
    let read_columns = types.len() - updated.map_or(0, <[usize]>::len);
    writer.return_also(&types[own..read_columns]);
    let may_repeat = has_join(&change.input);
    while let Some(batch) = execution.next_batch(&mut query).await? {
        let (read, assigned) = batch.columns.split_at(read_columns);
        let key_of = |row: usize| match read.get(own).map(|keys| keys.value(row)) {
            Some(Value::Bytea(key)) => Ok(key),
            _ => Err(Error::internal("a row that is to be changed came without its key")),
        };
        writer
            .load_keys(execution, || (0..batch.rows).map(|row| key_of(row).map(|key| key.to_vec())).collect())
            .await?;
        for row in 0..batch.rows {
            let key = key_of(row)?;
            if may_repeat && !writer.note_key(&key)? {
                continue;
            }
            let old = read_values(table, &batch, row);
            let (mutation, shown) = match updated {
                None => (mutator.delete(&key, &old)?, old),
                Some(positions) => {
                    let values = positions.iter().copied().zip(assigned.iter().map(|values| values.value(row)));
                    let update = || mutator.update(&old, &values.collect::<Vec<_>>());
                    if table.has_row_rules() {
                        execution.connection.preemptible().run(update).await?
                    } else {
                        update()?
                    }
                }
            };
            if let Some(program) = change.policies.as_ref().and_then(|checks| checks.updated.as_ref()) {
                boxed(check_row(execution, program, &shown, context)).await?;
            }
            writer.push(&mutator, mutation, &shown, read[own..].iter().map(|column| column.value(row)))?;
            writer.send_if_full(execution).await?;
        }
    }
    execution.end_main_query(query);
    Ok(())
}

fn mutator_of<'a>(execution: &Execution<'_>, catalog: &'a Catalog, table: &'a Table) -> Result<Mutator<'a>> {
    // The statement holds no lock, so the table may have been rewritten or dropped since it began.
    let layout = layout(catalog, table).map_err(|_| stale_snapshot().with_stale_catalog())?;
    let (mutator, shard) = (Mutator::new(table, layout), &execution.connection.core.shard);
    let rules = if table.has_row_rules() { shard.tablets().multi().rules(&shard.catalog(), table)? } else { None };
    Ok(match rules {
        Some(rules) => mutator.with_rules(rules, execution.connection.may_show_values(table.id)),
        None => mutator,
    })
}

/// A row whose first columns are the readable ones of a table, as one value per stored position.
fn read_values(table: &Table, batch: &Batch, row: usize) -> Vec<Value> {
    let mut values = vec![Value::Null; table.columns.len()];
    for ((position, _), column) in table.readable_columns().zip(&batch.columns) {
        values[position] = column.value(row);
    }
    values
}

/// The stored positions that expressions read, if their input begins with the readable columns of a table.
fn positions_read<'e>(table: &Table, expressions: impl Iterator<Item = &'e Expr>) -> Vec<usize> {
    let read: BTreeSet<usize> = expressions.flat_map(columns_of).collect();
    let columns = table.readable_columns().enumerate().filter(|(place, _)| read.contains(place));
    columns.map(|(_, (position, _))| position).collect()
}

/// Whether a plan can put out a row of its table twice.
fn has_join(node: &Node) -> bool {
    has_node(node, |node| {
        matches!(
            node,
            Node::HashJoin { .. }
                | Node::MergeJoin { .. }
                | Node::LoopJoin { .. }
                | Node::Nested { .. }
                | Node::Sequential { .. }
        )
    })
}

fn has_node(node: &Node, test: impl Fn(&Node) -> bool) -> bool {
    let mut pending = vec![node];
    while let Some(node) = pending.pop() {
        if test(node) {
            return true;
        }
        pending.extend(node.inputs());
    }
    false
}

/// How often a statement scans a table while it runs. A scan that starts after a write would see it.
fn scans_of(table: &Table, input: &Node, context: &Context) -> usize {
    let (subplans, mut count) = (context.correlated.iter().flat_map(|subplans| subplans.iter()), 0);
    for plan in subplans.map(|subplan| &subplan.plan).chain([input]) {
        // The inner side of a nested plan runs again and again.
        let weight = if has_node(plan, |node| matches!(node, Node::Nested { .. })) { 2 } else { 1 };
        each_scan(plan, &mut |scan| count += weight * usize::from(scan.table.id == table.id));
    }
    count
}
