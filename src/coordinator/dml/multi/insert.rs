//! Decides what becomes of the rows that INSERT and COPY propose, by reading their keys at R.

use super::{check_replaceable, check_row, mutator_of, positions_read, read_values, writer::Writer};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        boxed::boxed,
        merge::Mutation,
        modes::Conflict,
        sqlstate::SqlState,
        value::Value,
    },
    catalog::{Column, Table},
    coordinator::{
        execution::{
            Execution,
            multi::{own_row, row_of_record},
        },
        state::replicas::for_client,
    },
    error::{Error, Result},
    shard::Shard,
    sql::{
        expr::{self, Context, Expr},
        mutation::Mutator,
        plan::{ConflictUpdate, OnConflict, write::PolicyChecks},
    },
};
use std::{iter, sync::Arc};

/// Rows and bytes whose keys are read at the same time.
const ROWS_AT_ONCE: usize = 1024;
const BYTES_AT_ONCE: usize = 1 << 20;

/// The rows that a statement is about to insert.
pub struct Inserter {
    writer: Writer,
    /// Values by stored position, and the line of COPY.
    proposed: Vec<(Vec<Value>, Option<u64>)>,
    bytes: usize,
    policies: Option<Arc<PolicyChecks>>,
}

impl Inserter {
    /// For COPY.
    pub fn new(execution: &Execution<'_>, table: &Arc<Table>, context: &Arc<Context>) -> Inserter {
        Inserter::with_writer(Writer::new(execution, table, None, context, true), None)
    }

    pub(super) fn with_writer(writer: Writer, policies: Option<Arc<PolicyChecks>>) -> Inserter {
        Inserter { writer, proposed: Vec::new(), bytes: 0, policies }
    }

    pub(super) fn into_writer(self) -> Writer {
        self.writer
    }

    /// Proposes a row; errors about it name the line.
    pub fn push(&mut self, values: Vec<Value>, line: Option<u64>) {
        self.bytes += values.iter().map(value_bytes).sum::<usize>();
        self.proposed.push((values, line));
    }

    /// Whether it is time for [`Inserter::decide`].
    pub fn is_full(&self) -> bool {
        self.proposed.len() >= ROWS_AT_ONCE || self.bytes >= BYTES_AT_ONCE
    }

    /// Writes the rest of a COPY.
    pub async fn finish(mut self, execution: &mut Execution<'_>) -> Result<()> {
        let decided = self.decide(execution, None).await;
        self.writer.finish(execution, decided).await.map(drop)
    }

    /// See [`Writer::after_failure`].
    pub fn after_failure(&self, error: Error) -> Error {
        self.writer.after_failure(error)
    }

    /// Turns the proposed rows into mutations.
    pub async fn decide(&mut self, execution: &mut Execution<'_>, on_conflict: Option<&OnConflict>) -> Result<()> {
        let (mut proposed, _) = (std::mem::take(&mut self.proposed), std::mem::take(&mut self.bytes));
        let (core, catalog) = (execution.connection.core.clone(), execution.connection.catalog());
        let table = self.writer.table.clone();
        let mutator = mutator_of(execution, &catalog, &table)?;
        let located = |error: Error, line: Option<u64>| line.into_iter().fold(error, Error::with_row);
        let insert =
            |(values, line): &mut (Vec<Value>, _)| mutator.insert(values).map_err(|error| located(error, *line));
        let inserts: Vec<Mutation> =
            execution.connection.preemptible().run(|| proposed.iter_mut().map(insert).collect()).await?;
        let (policies, context) = (self.policies.clone(), self.writer.context.clone());
        if let Some(program) = policies.as_ref().and_then(|checks| checks.inserted.as_ref()) {
            for (values, _) in &proposed {
                boxed(check_row(execution, program, values, &context)).await?;
            }
        }
        if let Some(program) = policies.as_ref().and_then(|checks| checks.replaced.as_ref()) {
            for (values, _) in &proposed {
                boxed(check_replaceable(execution, program, values, &context)).await?;
            }
        }
        inserts.iter().for_each(|insert| execution.count_op(&catalog, &table, &insert.key));
        let update = on_conflict.and_then(|on_conflict| on_conflict.update.as_ref());
        self.writer.reads_by_key = policies.is_some() || !update.is_some_and(|update| overwrites(&table, update));
        let records = if inserts.is_empty() || !self.writer.reads_by_key {
            vec![None; inserts.len()]
        } else {
            let keys: Vec<Vec<u8>> = inserts.iter().map(|insert| insert.key.clone()).collect();
            let reading = self.writer.access.quorums(core.shard.kv(), &table).read(&keys);
            execution.connection.cancel.race(reading).await.map_err(for_client)?
        };
        self.writer.load_keys(execution, || Ok(inserts.iter().map(|insert| insert.key.clone()).collect())).await?;
        for (((values, line), insert), record) in proposed.into_iter().zip(inserts).zip(records) {
            let existing = match self.writer.reads_by_key {
                true => self.existing_row(&core.shard, &insert.key, record, update)?,
                false => None,
            };
            self.writer.inserted += u64::from(self.writer.reads_by_key && existing.is_none());
            let decided = match (self.writer.has_key(&insert.key), existing, update) {
                (false, None, _) => Some((insert, values)),
                _ if on_conflict.is_none() => {
                    return Err(located(execution.connection.duplicate_key(&insert.key), line));
                }
                (_, _, None) => None,
                (true, _, Some(_)) => return Err(affected_twice()),
                (false, Some(old), Some(update)) => {
                    if let Some(program) = policies.as_ref().and_then(|checks| checks.before_update.as_ref()) {
                        boxed(check_row(execution, program, &read_values(&table, &old, 0), &context)).await?;
                    }
                    let updated =
                        execution.evaluate(|| updated(&mutator, (&table, update), old, &values, &context)).await?;
                    if let Some((program, (_, new))) =
                        policies.as_ref().and_then(|checks| checks.updated.as_ref()).zip(updated.as_ref())
                    {
                        boxed(check_row(execution, program, new, &context)).await?;
                    }
                    updated
                }
            };
            let Some((mutation, shown)) = decided else { continue };
            self.writer.note_key(&mutation.key)?;
            self.writer.push(&mutator, mutation, &shown, iter::empty())?;
        }
        self.writer.send_if_full(execution).await?;
        if update.is_none() {
            self.writer.forget_sent_keys(execution);
        }
        core.shard.env().yield_if_needed().await;
        Ok(())
    }

    /// The readable columns of the row that a key has for the transaction, given the record that the replicas have.
    fn existing_row(
        &self,
        shard: &Shard,
        key: &[u8],
        record: Option<Vec<u8>>,
        update: Option<&ConflictUpdate>,
    ) -> Result<Option<Batch>> {
        let Writer { table, access, .. } = &self.writer;
        if record.is_none() && access.own.is_empty() {
            return Ok(None);
        }
        let positions = Vec::from_iter(table.readable_columns().map(|(position, _)| position));
        let values = update.iter().flat_map(|it| it.assignments.iter().map(|(_, value)| value).chain(&it.condition));
        let used = (table.has_computed_columns() && self.policies.is_none()).then(|| positions_read(table, values));
        own_row(access, (table, key), &positions)
            .unwrap_or_else(|| row_of_record(shard, (table, key), (&positions, used), record))
    }
}

/// Whether DO UPDATE leaves the proposed row whatever there is, so that nothing need be read.
fn overwrites(table: &Table, update: &ConflictUpdate) -> bool {
    let width = table.readable_columns().count();
    let mut columns = table.readable_columns().enumerate();
    let is_overwritten = |(place, (position, column)): (usize, (usize, &Column))| {
        let from_excluded = |value: &Expr| matches!(value, Expr::Column { position, .. } if *position == width + place);
        column.dropped
            || column.generated.is_some()
            || table.key_positions().any(|key| key == position)
            || update.assignments.iter().any(|(target, value)| *target == position && from_excluded(value))
    };
    table.conflict() == Some(Conflict::Lww) && update.condition.is_none() && columns.all(is_overwritten)
}

/// The mutation and the new values of a row that is there; nothing if the condition of DO UPDATE does not hold.
fn updated(
    mutator: &Mutator<'_>,
    (table, update): (&Table, &ConflictUpdate),
    mut both: Batch,
    proposed: &[Value],
    context: &Context,
) -> Result<Option<(Mutation, Vec<Value>)>> {
    let old = read_values(table, &both, 0);
    let mut excluded = Batch::new(table.readable_columns().map(|(_, column)| column.data_type));
    excluded.push_row(table.readable_columns().map(|(position, _)| proposed[position].clone()));
    both.columns.extend(excluded.columns);
    if let Some(condition) = &update.condition
        && expr::predicate(condition, &both, context)? != [true]
    {
        return Ok(None);
    }
    let value = |(position, value): &(usize, Expr)| Ok((*position, expr::evaluate(value, &both, context)?.value(0)));
    let assigned = update.assignments.iter().map(value).collect::<Result<Vec<_>>>()?;
    mutator.update(&old, &assigned).map(Some)
}

fn affected_twice() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time")
        .with_hint("Ensure that no rows proposed for insertion within the same command have the same key.")
}
