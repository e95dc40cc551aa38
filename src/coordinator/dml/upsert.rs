//! INSERT … ON CONFLICT: rows that are there already are left alone, or updated.
//!
//! Rows that have one of the unique keys are looked for at the statement's snapshot; what becomes of them is written like any
//! other change, and checked where it lies. If somebody was faster, with the same key or with the row that is updated, the
//! statement runs again at a later snapshot, or fails with 40001 where the transaction has read what is not the same any more
//! (`session/retry.rs`). So no key is ever there twice, and no update lost.
//!
//! The snapshot does not show what the statement itself has done; that is remembered by unique key ([`Done`]).

use super::insert::{insert_input, stored_values};
use crate::{
    base::{
        batch::{Batch, Column},
        key, row,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::Table,
    coordinator::execution::{
        Execution,
        kept::Kept,
        write::{batch_for, deliver_writes, layout, route_writes},
    },
    error::{Error, Result},
    sql::{
        execute::memory::{Budget, Held},
        expr::{self, Context},
        modify::Layout,
        plan::{ConflictUpdate, Insert, OnConflict},
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc};

/// Rows whose keys are looked for at the same time.
const ROWS_AT_ONCE: usize = 64;
/// What it takes to remember a key, besides its bytes.
const REMEMBERED_BYTES: usize = 64;

/// What the statement has done to a unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    /// Nobody had it, and now a new row has.
    Inserted,
    /// The row that has it was updated.
    Updated,
    /// The row that had it was updated, and has another one.
    Freed,
}

/// What there is to a row that is to be inserted.
enum Found {
    Nothing,
    /// Its key is one that the statement has dealt with before.
    Own,
    /// A row with one of its keys: its own key, and what is stored.
    Row {
        key: Vec<u8>,
        stored: Vec<u8>,
    },
}

/// Keys that were looked for and are there, with their values.
#[derive(Default)]
struct There {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    _held: Option<Held>,
}

/// A row that is to be inserted.
struct Proposed {
    values: Vec<Value>,
    writes: Vec<Write>,
}

/// The state of one statement.
struct Upsert<'a> {
    table: &'a Table,
    layout: Layout<'a>,
    on_conflict: &'a OnConflict,
    context: &'a Arc<Context>,
    /// What is read: all that the transaction sees, without what this statement writes.
    view: ReadView,
    /// Positions of the columns that are not dropped, with their types and what older rows have in them.
    columns: (Vec<usize>, Vec<(DataType, Value)>),
    done: BTreeMap<Vec<u8>, Done>,
    held: Held,
}

/// Runs an INSERT with ON CONFLICT; gives the number of rows that were inserted or updated, and these for RETURNING.
pub async fn run_upsert(
    execution: &mut Execution<'_>,
    insert: &Insert,
    on_conflict: &OnConflict,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    // Before the statement is numbered: it does not read what it writes.
    let mut input = execution.connection.preemptible().run(|| insert_input(execution, &insert.input, context)).await?;
    let view = execution.read_view().of_table(&insert.table);
    execution.connection.begin_statement();
    let (catalog, budget) =
        (execution.connection.catalog(), execution.connection.core.shard.scratch().budget().clone());
    let layout = layout(&catalog, &insert.table)?;
    let mut upsert = Upsert::new(insert, layout, on_conflict, context, view, &budget)?;
    let (mut rows, mut returned) = (0, Kept::counted(&budget));
    let mut pending = batch_for(execution.connection, &insert.table);
    while let Some(batch) = input.next(execution).await? {
        for first in (0..batch.rows).step_by(ROWS_AT_ONCE) {
            let part = batch.slice(first, ROWS_AT_ONCE);
            let (writes, changed) = upsert_part(execution, &part, &mut upsert).await?;
            rows += changed.rows as u64;
            route_writes(execution, &mut pending, writes).await.map_err(too_late)?;
            if let Some(project) = &insert.returning {
                execution.connection.preemptible().run(|| returned.push_projected(project, &changed, context)).await?;
            }
            execution.connection.core.shard.env().yield_if_needed().await;
        }
    }
    deliver_writes(execution, &mut pending).await.map_err(too_late)?;
    Ok((rows, returned))
}

/// The writes for some rows, and those of them that were inserted or updated, as they are now.
async fn upsert_part(
    execution: &mut Execution<'_>,
    part: &Batch,
    upsert: &mut Upsert<'_>,
) -> Result<(Vec<Write>, Batch)> {
    let mut proposed = Vec::with_capacity(part.rows);
    for row in 0..part.rows {
        let values = stored_values(upsert.table, part, row);
        let writes = upsert.layout.insert(&values, execution.connection.core.row_id(upsert.table))?;
        super::insert::count_row(execution, &execution.connection.catalog(), upsert.table, &writes);
        proposed.push(Proposed { values, writes });
    }
    let keys = proposed.iter().flat_map(|proposed| upsert.unique_keys(&proposed.writes));
    let keys = keys.filter(|key| !upsert.done.contains_key(*key)).map(<[u8]>::to_vec).collect();
    let there = look_for(execution, keys, upsert.view).await?;
    let rows = match upsert.on_conflict.update {
        None => There::default(),
        Some(_) => look_for(execution, upsert.rows_behind(&there.values)?, upsert.view).await?,
    };
    let mut writes = Vec::new();
    let mut changed = Batch::new(upsert.columns.1.iter().map(|(data_type, _)| *data_type));
    for (number, proposed) in proposed.into_iter().enumerate() {
        let found = upsert.found(&proposed, &there.values, &rows.values)?;
        let decided =
            execution.connection.preemptible().run(|| upsert.decide(proposed, found, part.slice(number, 1))).await?;
        let Some((more, values)) = decided else { continue };
        writes.extend(more);
        changed.push_row(upsert.columns.0.iter().map(|&position| values[position].clone()));
    }
    Ok((writes, changed))
}

/// The values of those of some keys that are there.
async fn look_for(execution: &mut Execution<'_>, keys: Vec<Vec<u8>>, view: ReadView) -> Result<There> {
    let cancel = execution.connection.cancel.clone();
    let mut held = execution.connection.core.shard.scratch().budget().hold(0);
    let reading = execution.transaction().get_many(view, keys, |bytes| held.grow(bytes));
    let values = cancel.race(reading).await?.into_iter().collect();
    Ok(There { values, _held: Some(held) })
}

impl<'a> Upsert<'a> {
    fn new(
        insert: &'a Insert,
        layout: Layout<'a>,
        on_conflict: &'a OnConflict,
        context: &'a Arc<Context>,
        view: ReadView,
        budget: &Budget,
    ) -> Result<Upsert<'a>> {
        let table = &insert.table;
        let mut columns = (Vec::new(), Vec::new());
        for (position, column) in table.live_columns() {
            columns.0.push(position);
            columns.1.push((column.data_type, column.missing_value()?));
        }
        let (done, held) = (BTreeMap::new(), budget.hold(0));
        Ok(Upsert { table, layout, on_conflict, context, view, columns, done, held })
    }

    /// The keys among those of a row that decide whether it is there already. One with a NULL in it never is.
    fn unique_keys<'w>(&self, writes: &'w [Write]) -> impl Iterator<Item = &'w [u8]> + use<'a, 'w> {
        let arbiters = &self.on_conflict.arbiters;
        let inserts = writes.iter().filter(|write| matches!(write.kind, WriteKind::Insert(_)));
        inserts.map(|write| write.key.as_slice()).filter(|key| is_of(key, arbiters))
    }

    /// The keys of the rows that entries of unique indexes point to.
    fn rows_behind(&self, there: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<Vec<Vec<u8>>> {
        let entries = there.iter().filter(|(key, _)| !is_row(key));
        entries.map(|(_, primary_key)| self.layout.primary_key_from(primary_key)).collect()
    }

    fn found(
        &self,
        proposed: &Proposed,
        there: &BTreeMap<Vec<u8>, Vec<u8>>,
        rows: &BTreeMap<Vec<u8>, Vec<u8>>,
    ) -> Result<Found> {
        for key in self.unique_keys(&proposed.writes) {
            match (self.done.get(key), there.get(key)) {
                (Some(Done::Freed), _) | (None, None) => {}
                (Some(Done::Inserted | Done::Updated), _) => return Ok(Found::Own),
                (None, Some(stored)) if is_row(key) || self.on_conflict.update.is_none() => {
                    return Ok(Found::Row { key: key.to_vec(), stored: stored.clone() });
                }
                (None, Some(primary_key)) => {
                    let key = self.layout.primary_key_from(primary_key)?;
                    // Entry and row are written by the same transaction, so one snapshot sees both or none.
                    let stored = rows.get(&key).cloned().ok_or_else(|| {
                        let table = &self.table.name;
                        Error::corrupt(format!("a unique index of table \"{table}\" has an entry without a row"))
                    })?;
                    return Ok(Found::Row { key, stored });
                }
            }
        }
        Ok(Found::Nothing)
    }

    /// What is written for a row, and what is there then; nothing if it is passed over.
    fn decide(
        &mut self,
        proposed: Proposed,
        found: Found,
        excluded: Batch,
    ) -> Result<Option<(Vec<Write>, Vec<Value>)>> {
        let Proposed { values, writes } = proposed;
        let keys: Vec<Vec<u8>> = self.unique_keys(&writes).map(<[u8]>::to_vec).collect();
        match (found, &self.on_conflict.update) {
            (Found::Nothing, _) => {
                keys.into_iter().try_for_each(|key| self.note(key, Done::Inserted))?;
                Ok(Some((writes, values)))
            }
            (_, None) => Ok(None),
            (Found::Own, Some(_)) => {
                let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
                let hint = "Ensure that no rows proposed for insertion within the same command have duplicate \
                            constrained values.";
                Err(Error::new(SqlState::CARDINALITY_VIOLATION, message).with_hint(hint))
            }
            (Found::Row { key, stored }, Some(update)) => {
                let Some((old, new)) = self.updated(update, &stored, excluded)? else { return Ok(None) };
                let writes = self.layout.update(&key, &old, &new)?;
                keys.into_iter().try_for_each(|key| self.note(key, Done::Updated))?;
                for write in writes.iter().filter(|write| is_of(&write.key, &self.on_conflict.arbiters)) {
                    let done = if write.kind == WriteKind::Delete { Done::Freed } else { Done::Updated };
                    self.note(write.key.clone(), done)?;
                }
                Ok(Some((writes, new)))
            }
        }
    }

    /// The old and the new values of a row that is there; nothing if it is not to be updated.
    fn updated(
        &self,
        update: &ConflictUpdate,
        stored: &[u8],
        excluded: Batch,
    ) -> Result<Option<(Vec<Value>, Vec<Value>)>> {
        let (positions, wanted) = &self.columns;
        let columns = wanted.iter().map(|(data_type, _)| Column::new(*data_type)).collect();
        let mut both = Batch { rows: 1, columns };
        row::decode_columns(stored, positions, wanted, &mut both.columns)?;
        let old = stored_values(self.table, &both, 0);
        both.columns.extend(excluded.columns);
        if let Some(condition) = &update.condition
            && expr::predicate(condition, &both, self.context)? != [true]
        {
            return Ok(None);
        }
        let mut new = old.clone();
        for (position, value) in &update.assignments {
            new[*position] = expr::evaluate(value, &both, self.context)?.value(0);
        }
        Ok(Some((old, new)))
    }

    fn note(&mut self, key: Vec<u8>, done: Done) -> Result<()> {
        self.held.grow(key.len() + REMEMBERED_BYTES)?;
        self.done.insert(key, done);
        Ok(())
    }
}

/// A key that somebody has got since the snapshot says no more than that the snapshot is too old.
fn too_late(error: Error) -> Error {
    if error.state() != SqlState::UNIQUE_VIOLATION || !error.is_stale_snapshot() {
        return error;
    }
    crate::txn::stale_snapshot()
}

/// Whether a key is one of these indexes.
fn is_of(user_key: &[u8], indexes: &[crate::base::ids::IndexId]) -> bool {
    key::split(user_key).is_some_and(|(_, index, _, _)| indexes.contains(&index))
}

/// Whether a key is that of a row, and not of an index entry.
fn is_row(user_key: &[u8]) -> bool {
    is_of(user_key, &[crate::base::ids::IndexId::PRIMARY])
}
