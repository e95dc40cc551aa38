//! UPDATE and DELETE of rows that a whole query finds: with other tables, or with a subquery for each row.
//!
//! The query runs like any other, and this core writes what becomes of its rows; all others are changed where they lie
//! (`modify.rs`). Each write is checked there: if somebody has changed the row since the snapshot, the statement runs again at
//! a later one (`session/retry.rs`).

use super::insert::stored_values;
use crate::{
    base::{batch::Batch, value::Value, write::Write},
    coordinator::execution::{
        Execution,
        gather::next_of_query,
        kept::Kept,
        write::{ROWS_BETWEEN_YIELDS, batch_for, deliver_writes, layout, route_writes},
    },
    error::{Error, Result},
    sql::{
        execute::memory::{Budget, Held},
        expr::Context,
        modify::Layout,
        plan::ChangeFound,
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// What it takes to remember a row, besides its key.
const REMEMBERED_BYTES: usize = 64;

/// The rows that a statement has changed.
struct Changed<'c> {
    change: &'c ChangeFound,
    /// How many columns of the input are the table's own; the row's key comes behind them.
    own: usize,
    keys: BTreeSet<Arc<[u8]>>,
    held: Held,
}

/// Runs the change; gives the number of rows, and for RETURNING the new ones, or the old ones of a DELETE.
pub async fn change_found(
    execution: &mut Execution<'_>,
    change: &ChangeFound,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    // Before the statement is numbered: it does not read what it writes.
    let mut query = execution.connection.preemptible().run(|| execution.main_query(&change.input, context)).await?;
    execution.connection.begin_statement();
    let (catalog, budget) =
        (execution.connection.catalog(), execution.connection.core.shard.scratch().budget().clone());
    let layout = layout(&catalog, &change.table)?;
    let mut pending = batch_for(execution.connection, &change.table);
    let mut changed = Changed::new(change, &budget);
    let (mut rows, mut returned) = (0, Kept::counted(&budget));
    while let Some(batch) = next_of_query(execution.connection, &mut query).await? {
        let mut shown = changed.nothing_shown(&batch);
        for row in 0..batch.rows {
            let Some((writes, values)) = changed.change(&layout, &batch, row)? else { continue };
            route_writes(execution, &mut pending, writes).await?;
            shown.push_row(values);
            if row % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                execution.connection.core.shard.env().yield_if_needed().await;
            }
        }
        rows += shown.rows as u64;
        if let Some(project) = &change.returning {
            execution.connection.preemptible().run(|| returned.push_projected(project, &shown, context)).await?;
        }
    }
    execution.end_main_query(query);
    deliver_writes(execution, &mut pending).await?;
    Ok((rows, returned))
}

impl<'c> Changed<'c> {
    fn new(change: &'c ChangeFound, budget: &Budget) -> Changed<'c> {
        let own = change.table.live_columns().count();
        Changed { change, own, keys: BTreeSet::new(), held: budget.hold(0) }
    }

    /// How many columns come before the new values.
    fn read_columns(&self, batch: &Batch) -> usize {
        batch.columns.len() - self.change.updated.as_ref().map_or(0, Vec::len)
    }

    /// No rows yet of what RETURNING sees.
    fn nothing_shown(&self, batch: &Batch) -> Batch {
        Batch { rows: 0, columns: batch.slice(0, 0).columns.into_iter().take(self.read_columns(batch)).collect() }
    }

    /// The writes for a row of the input, and the row as RETURNING sees it; nothing if it came before.
    fn change(&mut self, layout: &Layout<'_>, batch: &Batch, row: usize) -> Result<Option<(Vec<Write>, Vec<Value>)>> {
        let Some(Value::Bytea(key)) = batch.columns.get(self.own).map(|keys| keys.value(row)) else {
            return Err(Error::internal("a row that is to be changed came without its key"));
        };
        if self.keys.contains(&key) {
            return Ok(None);
        }
        self.held.grow(key.len() + REMEMBERED_BYTES)?;
        let table = &self.change.table;
        let old = stored_values(table, batch, row);
        let read = self.read_columns(batch);
        let (writes, new) = match &self.change.updated {
            None => (layout.delete(&key, &old)?, old),
            Some(positions) => {
                let mut new = old.clone();
                for (position, values) in positions.iter().zip(&batch.columns[read..]) {
                    new[*position] = values.value(row);
                }
                (layout.update(&key, &old, &new)?, new)
            }
        };
        let own = table.live_columns().map(|(position, _)| new[position].clone());
        let others = batch.columns[self.own..read].iter().map(|values| values.value(row));
        let shown = own.chain(others).collect();
        self.keys.insert(key);
        Ok(Some((writes, shown)))
    }
}
