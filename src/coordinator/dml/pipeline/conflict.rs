//! INSERT … ON CONFLICT: a row whose key exists is skipped, or updates the existing row.
//!
//! The keys are looked for at the statement's snapshot, and the result is written like any other change. If another
//! transaction was faster, with the same key or with the updated row, the statement runs again at a later snapshot, or fails
//! with 40001 (`session/retry.rs`). The snapshot does not show what the statement itself has done; [`Done`] remembers that.
//!
//! A row that is skipped leaves no write that could meet the other transaction. So DO NOTHING waits for those that have written the
//! existing rows, and DO UPDATE with a condition locks the rows first.

use super::{
    Pipeline,
    changed::{key_map, load_keys},
    lookup::values_of,
    outdated::correct_entries,
    output::Origin,
    program::{StatementScope, evaluate_in, input_of, is_true},
    row_locks::{self, is_row, may_come_from_old_values, row_key},
    rows::{Row, Stage, decode},
};
use crate::{
    base::{boxed::boxed, key, sqlstate::SqlState, value::Value},
    catalog::{IndexState, Table, trigger::TriggerEvent},
    coordinator::execution::{Execution, write::layout},
    error::{Error, Result},
    fragment::scratch::KeyMap,
    sql::{
        execute::memory::Held,
        modify::Layout,
        plan::write::{Conflict, ConflictPrograms, TableRules},
    },
    txn::ReadView,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Rows whose keys are looked for at the same time.
const ROWS_AT_ONCE: usize = 64;

type Values = BTreeMap<Vec<u8>, Vec<u8>>;

/// What the statement has done to a unique key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Done {
    /// A row that it has inserted or updated has the key.
    Written,
    /// The row that had the key was updated, and has another one.
    Freed,
}

/// What a proposed row meets.
enum Found<'v> {
    Nothing,
    /// A row that the statement has written.
    Own,
    /// An older row: the key of the arbiter, and its value.
    Entry(&'v [u8], &'v [u8]),
}

/// The state of one statement.
pub struct Upsert {
    conflict: Arc<Conflict>,
    update: Option<(Arc<ConflictPrograms>, Stage)>,
    /// The flag of a key is set for [`Done::Written`].
    done: KeyMap,
}

impl Upsert {
    pub fn new(execution: &Execution<'_>, pipeline: &Pipeline, conflict: &Arc<Conflict>, insert: &Stage) -> Upsert {
        let stage = |update: &ConflictPrograms| {
            Stage::new(execution, pipeline, &insert.rules, TriggerEvent::Update, &update.positions)
        };
        let update = conflict.update.as_ref().map(|update| (update.clone(), stage(update)));
        Upsert { conflict: conflict.clone(), update, done: key_map(execution) }
    }

    /// The stage of DO UPDATE.
    pub fn update_stage(&mut self) -> Option<&mut Stage> {
        self.update.as_mut().map(|(_, stage)| stage)
    }

    /// Returns the rows that were inserted or updated. `origin` is that of the view at which the statement began.
    pub async fn apply(
        &mut self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (insert, scope): (&Stage, &StatementScope),
        rows: Vec<Row>,
        origin: Origin,
    ) -> Result<Vec<Row>> {
        let has_triggers = insert.takes_single_rows() || self.update.iter().any(|(_, it)| it.takes_single_rows());
        let (mut rows, mut changed) = (rows.into_iter().peekable(), Vec::new());
        pipeline.output.retries_duplicates = true;
        while rows.peek().is_some() {
            let part = rows.by_ref().take(if has_triggers { 1 } else { ROWS_AT_ONCE }).collect();
            let proposed = insert.prepare(execution, pipeline, part, None).await?;
            self.resolve(execution, pipeline, (insert, scope), (proposed, origin), &mut changed).await?;
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        Ok(changed)
    }

    async fn resolve(
        &mut self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (insert, scope): (&Stage, &StatementScope),
        (proposed, origin): (Vec<Row>, Origin),
        changed: &mut Vec<Row>,
    ) -> Result<()> {
        let (catalog, table) = (execution.connection.catalog(), &*insert.rules.table);
        let layout = layout(&catalog, table)?;
        let is_outdated = pipeline.output.may_be_outdated(execution, origin);
        let view = if is_outdated { pipeline.output.current_view(execution).await? } else { scope.view };
        let (view, origin) = (view.of_table(table), pipeline.output.origin(view));
        let keys = proposed.iter().map(|row| self.keys(table, &layout, &row.new)).collect::<Result<Vec<_>>>()?;
        load_keys(execution, &mut self.done, || Ok(keys.concat())).await?;
        let (mut entries, _entries_held) = values_of(execution, self.unknown(&keys, is_outdated), view).await?;
        if !insert.rules.outdated.is_empty() {
            boxed(correct_entries(execution, pipeline, (&*insert.rules, view), keys.concat(), &mut entries)).await?;
        }
        if is_outdated {
            self.correct(&keys, &mut entries);
        }
        let (stored, _stored_held) = self.rows_behind(execution, pipeline, (table, &layout), &entries, view).await?;
        let (mut written, mut skipped) = (BTreeSet::new(), Vec::new());
        if is_outdated && self.update.is_some() {
            let rows = entries.iter().filter(|(key, _)| is_row(key)).chain(&stored).collect();
            written =
                boxed(written_since(execution, rows, ReadView { statement: scope.view.statement, ..view })).await?;
        }
        self.settle(execution, pipeline, (&*insert.rules, &layout), (&keys[..], &entries)).await?;
        for (row, keys) in proposed.into_iter().zip(keys) {
            let (key, value) = match (self.found(&keys, &entries), &self.update) {
                (Found::Nothing, _) => {
                    insert.store(execution, pipeline, std::slice::from_ref(&row)).await?;
                    self.note(keys, Done::Written)?;
                    changed.push(row);
                    continue;
                }
                (Found::Own, None) => continue,
                (Found::Entry(key, value), None) => {
                    execution.count_op(&catalog, table, &row_key(table, &layout, key, value)?);
                    continue;
                }
                (Found::Own, Some(_)) => return Err(affected_twice()),
                (Found::Entry(key, value), Some(_)) => (key, value),
            };
            let (is_row, key) = (is_row(key), row_key(table, &layout, key, value)?);
            if written.contains(&key) || pipeline.changed.get(&key).is_some() {
                return Err(affected_twice());
            }
            // Entry and row are written by the same transaction, so one snapshot sees both or none.
            let value = if is_row { Some(value) } else { stored.get(&key).map(Vec::as_slice) };
            let value = value.ok_or_else(|| {
                Error::corrupt(format!("a unique index of table \"{}\" has an entry without a row", table.name))
            })?;
            execution.count_op(&catalog, table, &key);
            let existing = Row { key: key.clone(), old: decode(&insert.rules, value)?, ..row };
            let updated = self.update(execution, pipeline, (existing, origin), scope).await;
            if updated.as_ref().is_err_and(may_come_from_old_values) {
                boxed(self.lock(execution, pipeline, std::slice::from_ref(&key))).await?;
            }
            skipped.extend(updated.as_ref().is_ok_and(Vec::is_empty).then_some(key));
            for row in updated? {
                self.note(self.keys(table, &layout, &row.old)?, Done::Freed)?;
                self.note(self.keys(table, &layout, &row.new)?, Done::Written)?;
                changed.push(row);
            }
        }
        self.keep_skipped(execution, pipeline, skipped).await
    }

    /// The keys that must be looked up: all, if what the statement remembers may be outdated.
    fn unknown(&self, keys: &[Vec<Vec<u8>>], is_outdated: bool) -> Vec<Vec<u8>> {
        keys.iter().flatten().filter(|key| is_outdated || self.done.get(key).is_none()).cloned().collect()
    }

    /// For DO UPDATE, reads the rows that index entries point to, and loads what other parts have done to all existing rows.
    async fn rows_behind(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (table, layout): (&Table, &Layout<'_>),
        entries: &Values,
        view: ReadView,
    ) -> Result<(Values, Held)> {
        if table.indexes.iter().any(|index| index.state == IndexState::Stale) {
            boxed(check_stale_entries(execution, (table, layout), entries, view)).await?;
        }
        let existing = || entries.iter().filter(|_| self.update.is_some());
        let key_of = |(key, value): (&Vec<u8>, &Vec<u8>)| row_key(table, layout, key, value);
        load_keys(execution, &mut pipeline.changed, || existing().map(key_of).collect()).await?;
        let behind = existing().filter(|(key, _)| !is_row(key)).map(key_of).collect::<Result<_>>()?;
        values_of(execution, behind, view).await
    }

    /// Forgets what a trigger or another part of the statement has undone. `entries` has those of `keys` that exist now, and keeps
    /// those that this change has not written.
    fn correct(&mut self, keys: &[Vec<Vec<u8>>], entries: &mut Values) {
        for key in keys.iter().flatten() {
            if self.done_to(key) == Some(Done::Freed) || !entries.contains_key(key) {
                self.done.remove(key);
            }
        }
        entries.retain(|key, _| self.done.get(key).is_none());
    }

    /// Makes sure that no other transaction is changing the existing rows that are about to decide something. `keys` are those of
    /// the proposed rows, and `entries` has those that exist.
    async fn settle(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (rules, layout): (&TableRules, &Layout<'_>),
        (keys, entries): (&[Vec<Vec<u8>>], &Values),
    ) -> Result<()> {
        let table = &*rules.table;
        // Without a condition the writes lock the rows, or the BEFORE triggers do.
        if entries.is_empty() || self.update.as_ref().is_some_and(|(programs, _)| programs.condition.is_none()) {
            return Ok(());
        }
        let mut awaited = Vec::new();
        for key in keys.iter().flatten() {
            match entries.get(key) {
                Some(value) => awaited.push(row_key(table, layout, key, value)?),
                // A transaction that is inserting this key may go on to change the later rows, so those are not locked first.
                None if self.update.is_some() => awaited.push(key.clone()),
                None => {}
            }
        }
        if self.update.is_some() {
            return boxed(self.lock(execution, pipeline, &awaited)).await;
        }
        let is_stored = |entry: &[u8]| key::split(entry).is_none_or(|(_, id, ..)| !rules.outdated.contains_key(&id));
        awaited.extend(entries.keys().filter(|key| !is_row(key) && is_stored(key)).cloned());
        let remain = boxed(row_locks::outlast_writers(execution, pipeline, table, &awaited)).await?;
        if remain { Ok(()) } else { Err(crate::txn::stale_snapshot()) }
    }

    /// Locks existing rows for DO UPDATE.
    async fn lock(&self, execution: &mut Execution<'_>, pipeline: &mut Pipeline, keys: &[Vec<u8>]) -> Result<()> {
        let Some((programs, stage)) = &self.update else { return Ok(()) };
        let mode = row_locks::mode_of(&stage.rules.table, TriggerEvent::Update, &programs.positions);
        row_locks::lock(execution, pipeline, &stage.rules.table, keys, mode).await
    }

    /// Keeps the rows locked that DO UPDATE has left unchanged.
    async fn keep_skipped(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        keys: Vec<Vec<u8>>,
    ) -> Result<()> {
        let Some((programs, stage)) = self.update.as_ref().filter(|_| !keys.is_empty()) else { return Ok(()) };
        let mode = row_locks::mode_of(&stage.rules.table, TriggerEvent::Update, &programs.positions);
        boxed(row_locks::keep_skipped(execution, pipeline, &stage.rules.table, keys, mode)).await
    }

    /// Updates the existing row unless the condition or a trigger skips it. `row.new` is the proposed row.
    async fn update(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (mut row, origin): (Row, Origin),
        scope: &StatementScope,
    ) -> Result<Vec<Row>> {
        let Some((programs, stage)) = &self.update else { return Ok(Vec::new()) };
        let live = &stage.rules.live;
        let both = |row: &Row, place: usize| match live.get(place) {
            Some(position) => row.old[*position].clone(),
            None => row.new[live[place - live.len()]].clone(),
        };
        // Before the condition, which must not see a hidden row.
        if let Some(policies) = &stage.policies {
            boxed(policies.check_old(execution, stage.event, std::slice::from_ref(&row))).await?;
        }
        if let Some(condition) = &programs.condition {
            let input = input_of(condition, std::slice::from_ref(&row), both);
            if !is_true(&evaluate_in(execution, condition, input, scope).await?, 0, 0) {
                return Ok(Vec::new());
            }
        }
        let input = input_of(&programs.values, std::slice::from_ref(&row), both);
        let values = evaluate_in(execution, &programs.values, input, scope).await?;
        row.new.clone_from(&row.old);
        programs
            .positions
            .iter()
            .zip(&values.columns)
            .for_each(|(position, column)| row.new[*position] = column.value(0));
        stage.apply(execution, pipeline, vec![row], Some(origin)).await
    }

    /// The keys of a row in the arbiters. It has none where a NULL or a predicate exempts it.
    fn keys(&self, table: &Table, layout: &Layout<'_>, values: &[Value]) -> Result<Vec<Vec<u8>>> {
        let keys = self.conflict.clause.arbiters.iter().map(|id| match table.index(*id) {
            Some(index) => layout.unique_prefix(index, values),
            None => layout.row_key(values, 0).map(Some),
        });
        keys.filter_map(Result::transpose).collect()
    }

    fn found<'v>(&self, keys: &[Vec<u8>], entries: &'v Values) -> Found<'v> {
        for key in keys {
            match (self.done_to(key), entries.get_key_value(key)) {
                (Some(Done::Freed), _) | (None, None) => {}
                (Some(Done::Written), _) => return Found::Own,
                (None, Some((key, value))) => return Found::Entry(key, value),
            }
        }
        Found::Nothing
    }

    fn note(&mut self, keys: Vec<Vec<u8>>, done: Done) -> Result<()> {
        keys.into_iter().try_for_each(|key| self.done.insert(key, done == Done::Written))
    }

    fn done_to(&self, key: &[u8]) -> Option<Done> {
        self.done.get(key).map(|is_written| if is_written { Done::Written } else { Done::Freed })
    }
}

/// A delete leaves an entry behind in a stale index if the row's key now computes differently. That is neither corruption nor a
/// conflict that a retry could resolve.
async fn check_stale_entries(
    execution: &mut Execution<'_>,
    (table, layout): (&Table, &Layout<'_>),
    entries: &Values,
    view: ReadView,
) -> Result<()> {
    for index in table.indexes.iter().filter(|index| index.state == IndexState::Stale) {
        let own = entries.iter().filter(|(entry, _)| key::split(entry).is_some_and(|(_, id, ..)| id == index.id));
        let keys = own.map(|(entry, value)| row_key(table, layout, entry, value)).collect::<Result<Vec<_>>>()?;
        let (rows, _held) = values_of(execution, keys.clone(), view).await?;
        if keys.iter().any(|key| !rows.contains_key(key)) {
            let message = format!("stale index \"{}\" has an entry of a deleted row", index.name);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("A function that the index calls has changed. The owner of the table must run REINDEX."));
        }
    }
    Ok(())
}

/// Of some rows with their values, those that the transaction has written since a view that differs only in its statement number.
async fn written_since(
    execution: &mut Execution<'_>,
    rows: Vec<(&Vec<u8>, &Vec<u8>)>,
    view: ReadView,
) -> Result<BTreeSet<Vec<u8>>> {
    let keys = rows.iter().map(|(key, _)| key.to_vec()).collect();
    let (before, _held) = values_of(execution, keys, view).await?;
    Ok(rows.into_iter().filter(|(key, value)| before.get(*key) != Some(*value)).map(|(key, _)| key.clone()).collect())
}

fn affected_twice() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time")
        .with_hint(
            "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
        )
}
