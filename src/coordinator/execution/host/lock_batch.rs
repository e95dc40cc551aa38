//! Locks many rows of a locking clause with one call of each tablet.
//!
//! No tablet waits for a row. If a clause cannot skip a row that is held or has changed, the batch gives back what it has newly locked
//! from that row on, and the row is locked by itself. So a statement that waits holds only earlier rows, as if it had locked them
//! one by one, and statements that lock in the same order cannot deadlock.
//!
//! SKIP LOCKED tries no more rows than are wanted: other workers would skip the surplus. To pass many held rows, it first asks the
//! tablets which those are.

use super::locking::{
    ROWS_COMPARED_AT_ONCE, are_unchanged, check_unique_keys, note_lock_statements, skips_changes_of, table_to_lock,
};
use crate::{
    base::{
        boxed::boxed,
        hash::{HashMap, HashSet},
        lock_mode::{LockWait, RowLockMode},
        sqlstate::SqlState,
    },
    catalog::Table,
    coordinator::{execution::Execution, state::locks::statement_locks::LockId},
    error::Result,
    kv::KeyState,
    sql::{
        expr::functions::lock_batch::{Clause, ClauseKeys, LockBatch, Verdicts},
        modify::unique_positions,
    },
};
use std::sync::Arc;

/// The different keys of one clause among some rows.
#[derive(Default)]
struct Keys {
    keys: Vec<Vec<u8>>,
    /// For each key, the first row that has it. They ascend.
    first_rows: Vec<usize>,
    /// Each row with the place of its key.
    rows: Vec<(usize, usize)>,
}

impl Keys {
    fn of(by_row: &[Option<Vec<u8>>], is_candidate: &[bool]) -> Keys {
        let (mut found, mut places) = (Keys::default(), HashMap::<&[u8], usize>::default());
        for (row, (key, is_candidate)) in by_row.iter().zip(is_candidate).enumerate() {
            let (Some(key), true) = (key, *is_candidate) else { continue };
            let place = *places.entry(key.as_slice()).or_insert(found.keys.len());
            if place == found.keys.len() {
                found.keys.push(key.clone());
                found.first_rows.push(row);
            }
            found.rows.push((row, place));
        }
        found
    }

    /// Rules out the rows whose keys are at certain places.
    fn skip(&self, is_candidate: &mut [bool], is_skipped: impl Fn(usize) -> bool) {
        self.rows.iter().filter(|(_, place)| is_skipped(*place)).for_each(|(row, _)| is_candidate[*row] = false);
    }
}

/// What the tablets were asked to lock for one clause.
struct Attempt {
    clause: Clause,
    table: Arc<Table>,
    statement: u32,
    keys: Keys,
    states: Vec<KeyState>,
}

impl Attempt {
    /// The keys that were not skipped, of the rows before `end`.
    fn granted(&self, end: usize) -> impl Iterator<Item = (&Vec<u8>, KeyState)> {
        let count = self.keys.first_rows.partition_point(|row| *row < end);
        let all = self.keys.keys.iter().zip(self.states.iter().copied());
        all.take(count).filter(|(_, state)| *state != KeyState::Skipped)
    }
}

/// Serves the host call.
pub(super) async fn lock(execution: &mut Execution<'_>, batch: &LockBatch) -> Result<Verdicts> {
    let mut tables = Vec::with_capacity(batch.keys.len());
    for (clause, _) in &batch.keys {
        tables.push(table_to_lock(execution, clause.table, clause.mode).await?);
    }
    let mut is_granted = candidates(execution, batch).await?;
    let (rows, mut attempts, mut outcome) = (is_granted.len(), Vec::new(), Ok(()));
    for (keys, table) in batch.keys.iter().zip(tables) {
        if outcome.is_ok() {
            outcome = attempt(execution, (keys, table), &mut is_granted, &mut attempts).await;
        }
    }
    let is_next_alone = is_granted.len() < rows;
    // After an error too: the statement may run again with the locks that it has, and then wait for an earlier row.
    let given_back = if is_next_alone { give_back(execution, &attempts, is_granted.len()).await } else { Ok(()) };
    if let Err(error) = outcome {
        // Too many row locks escalate to a lock of the table, if the clause may wait.
        let is_too_many = error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED;
        let failed = attempts.last().filter(|it| is_too_many && it.clause.wait == LockWait::Wait).ok_or(error)?;
        let (cancel, timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
        boxed(execution.transaction().lock_table(failed.clause.table, timeout, cancel.requested())).await?;
    }
    given_back?;
    for attempt in &attempts {
        confirm(execution, attempt, is_granted.len()).await?;
    }
    let is_for_cursor = execution.connection.cursor_rows.is_recording(execution.state.depth);
    Ok(Verdicts { is_granted: is_granted.into(), is_next_alone, is_for_cursor })
}

/// For each of the first rows, whether to try it or to skip it. No more than the wanted number are to be tried.
async fn candidates(execution: &mut Execution<'_>, batch: &LockBatch) -> Result<Vec<bool>> {
    let (mut is_candidate, cancel) = (vec![true; batch.rows], execution.connection.cancel.clone());
    let skipping = || batch.keys.iter().filter(|(clause, _)| clause.wait == LockWait::SkipLocked);
    // In a join, the first free keys of one table may all belong to rows that another rules out.
    let free_max = if skipping().count() == 1 { batch.wanted } else { batch.rows } as u32;
    for (clause, keys) in skipping().filter(|_| batch.rows > batch.wanted) {
        let (keys, request) =
            (Keys::of(keys, &is_candidate), execution.connection.lock_request(clause.mode, clause.wait));
        let is_skipped = cancel.race(execution.transaction().find_skipped_rows(&keys.keys, request, free_max)).await?;
        keys.skip(&mut is_candidate, |place| is_skipped[place]);
    }
    let last = (0..batch.rows).filter(|row| is_candidate[*row]).nth(batch.wanted - 1);
    is_candidate.truncate(last.map_or(batch.rows, |last| last + 1));
    Ok(is_candidate)
}

/// Tries to lock the candidates for one clause. Cuts them off at the first that must be locked alone, and wholly after an error.
async fn attempt(
    execution: &mut Execution<'_>,
    ((clause, by_row), table): (&ClauseKeys, Arc<Table>),
    is_candidate: &mut Vec<bool>,
    attempts: &mut Vec<Attempt>,
) -> Result<()> {
    let mut rows = std::mem::take(is_candidate);
    if let Some(meanwhile) = skips_changes_of(execution) {
        let (keys, mut is_unchanged) = (Keys::of(by_row, &rows), Vec::new());
        for some in keys.keys.chunks(ROWS_COMPARED_AT_ONCE) {
            is_unchanged.extend(are_unchanged(execution, some, meanwhile).await?);
        }
        keys.skip(&mut rows, |place| !is_unchanged[place]);
    }
    let (keys, skips) = (Keys::of(by_row, &rows), clause.wait == LockWait::SkipLocked);
    let mut request = execution.connection.lock_request(clause.mode, clause.wait);
    (request.waits, request.skips_changed) = (false, request.skips_changed || !skips);
    let before = execution.transaction().statement();
    let (states, outcome) = match execution.connection.request_row_locks(&table, &keys.keys, request).await {
        Ok(states) => (states, Ok(())),
        Err(error) => (vec![KeyState::Locked; keys.keys.len()], Err(error)),
    };
    note_lock_statements(execution, before);
    if skips {
        keys.skip(&mut rows, |place| states[place] == KeyState::Skipped);
    } else if let Some(place) = states.iter().position(|state| *state == KeyState::Skipped) {
        rows.truncate(keys.first_rows[place]);
    }
    attempts.push(Attempt { clause: *clause, table, statement: before + 1, keys, states });
    outcome.map(|()| *is_candidate = rows)
}

/// Releases the new locks that no row before `end` needs.
async fn give_back(execution: &mut Execution<'_>, attempts: &[Attempt], end: usize) -> Result<()> {
    let cancel = execution.connection.cancel.clone();
    for attempt in attempts.iter().rev() {
        // In a self-join, one clause may rely on the lock that another has taken for a later row.
        let alike = attempts.iter().filter(|other| other.clause.mode == attempt.clause.mode);
        let needed: HashSet<&Vec<u8>> = alike.flat_map(|other| other.granted(end)).map(|(key, _)| key).collect();
        let surplus = attempt.granted(usize::MAX).filter(|(key, _)| !needed.contains(key));
        let surplus = Vec::from_iter(surplus.map(|(key, _)| key.clone()));
        cancel.race(execution.transaction().unlock_rows(attempt.statement, &surplus)).await?;
    }
    Ok(())
}

/// Checks and records the locks of the rows before `end`.
async fn confirm(execution: &mut Execution<'_>, attempt: &Attempt, end: usize) -> Result<()> {
    let (Clause { mode, wait, .. }, cancel) = (attempt.clause, execution.connection.cancel.clone());
    if mode == RowLockMode::KeyShare && unique_positions(&attempt.table).next().is_some() {
        let locked = attempt.granted(end).filter(|(_, state)| *state == KeyState::Locked);
        let locked = Vec::from_iter(locked.map(|(key, _)| key.clone()));
        let is_changed = cancel.race(execution.transaction().find_changed_rows(&locked)).await?;
        let changed = Vec::from_iter(locked.into_iter().zip(is_changed).filter_map(|(key, is)| is.then_some(key)));
        for keys in changed.chunks(ROWS_COMPARED_AT_ONCE) {
            check_unique_keys(execution, &attempt.table, keys).await?;
        }
    }
    for (key, _) in attempt.granted(end) {
        execution.connection.note_lock(Some(LockId::of_row(key, mode)), wait == LockWait::SkipLocked);
    }
    Ok(())
}
