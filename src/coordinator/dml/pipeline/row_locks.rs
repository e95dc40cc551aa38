//! The row locks that the pipeline takes before it decides something about a row, so that the decision is about its last version.

use super::{Pipeline, rows::Stage, run::Run};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::IndexId,
        key,
        limits::{LOCKS_BEFORE_CHANGE_MAX, ORDERED_LOCKS_MAX},
        lock_mode::{LockWait, RowLockMode},
        sqlstate::SqlState,
        value::Value,
    },
    catalog::{Table, trigger::TriggerEvent},
    coordinator::{
        dml::insert::InsertInput,
        execution::{Execution, host::locking::unrecorded_values, write::layout},
    },
    error::{Error, Result},
    kv::{KeyState, ReadSet, is_conflict},
    sql::{
        modify::{Layout, unique_positions},
        plan::{expressions::RoutineCalls, write::Change},
    },
    txn::ReadView,
};
use std::collections::{BTreeSet, VecDeque};

/// Memory of the rows that are read ahead in order to lock them.
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// A change with BEFORE triggers or routines locks its rows piece by piece, in whatever order the tablets send them, so two equal
/// statements could deadlock. For such a change this reads the first rows of the input, locks them by primary key, and adds them to `ahead`.
///
/// A volatile routine in the input must see the earlier rows written, so its rows are not read ahead. The binder sorts them instead.
pub async fn lock_first_rows(
    execution: &mut Execution<'_>,
    run: &Run,
    (change, stages): (&Change, &[Stage]),
    input: &mut InsertInput<'_>,
    mut ahead: VecDeque<Batch>,
) -> Result<VecDeque<Batch>> {
    let calls_routines = change.input_calls != RoutineCalls::None || change.row_calls != RoutineCalls::None;
    let mode = stages.iter().filter_map(|stage| stage.triggers.lock_ahead(calls_routines)).min();
    let Some(mode) = mode.filter(|_| change.input_calls != RoutineCalls::Volatile) else { return Ok(ahead) };
    let (mut keys, mut bytes) = (Vec::from_iter(ahead.iter().flat_map(|batch| old_keys(change, batch))), 0);
    while keys.len() < ORDERED_LOCKS_MAX
        && bytes < AHEAD_BYTES_MAX
        && let Some(batch) = input.next_rows(execution, false).await?
    {
        keys.extend(old_keys(change, &batch));
        bytes += batch.bytes();
        ahead.push_back(batch);
    }
    keys.sort_by(|left, right| left.get(key::PREFIX_BYTES..).cmp(&right.get(key::PREFIX_BYTES..)));
    keys.dedup();
    keys.truncate(ORDERED_LOCKS_MAX);
    if keys.len() > 1 {
        let mut pipeline = run.pipeline()?;
        boxed(lock(execution, &mut pipeline, &change.rules.table, &keys, mode)).await?;
    }
    Ok(ahead)
}

/// The keys of the old rows in the input of an UPDATE, DELETE or MERGE. The rows that MERGE inserts have none.
pub fn old_keys(change: &Change, input: &Batch) -> Vec<Vec<u8>> {
    let keys = input.columns.get(change.rules.live.len()).into_iter().flat_map(|column| column.values());
    keys.filter_map(|key| if let Value::Bytea(key) = key { Some(key.to_vec()) } else { None }).collect()
}

/// Whether a statement might not have failed with the values that another transaction is giving its rows. Routines may raise any
/// state, so this excludes the classes that describe the server, the transaction or the statement's text.
pub fn may_come_from_old_values(error: &Error) -> bool {
    const OTHER_CLASSES: [&str; 12] = ["08", "0A", "25", "27", "40", "42", "53", "54", "55", "57", "58", "XX"];
    let state = error.state();
    let is_other = OTHER_CLASSES.iter().any(|class| state.as_str().starts_with(*class));
    !is_other && !state.is_duplicate_key() && state != SqlState::SNAPSHOT_TOO_OLD
}

/// The mode in which a change locks a row whose new values are not known yet. `assigned` are the stored positions that it sets.
pub fn mode_of(table: &Table, event: TriggerEvent, assigned: &[usize]) -> RowLockMode {
    let mut keys = table.key_positions().chain(unique_positions(table));
    let keeps_keys = event == TriggerEvent::Update && !keys.any(|position| assigned.contains(&position));
    if keeps_keys { RowLockMode::NoKeyUpdate } else { RowLockMode::Update }
}

/// Locks rows in the order given, after those that were changed so far. One that has changed since the snapshot makes the
/// statement stale.
pub async fn lock(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    table: &Table,
    keys: &[Vec<u8>],
    mode: RowLockMode,
) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    pipeline.output.flush(execution).await?;
    execution.transaction();
    execution.connection.lock_before_change(table, keys, mode).await?;
    pipeline.output.renumber(execution);
    Ok(())
}

/// Keeps rows locked that the statement has passed to [`lock`] and then left unchanged. Past its bound that function holds no row,
/// so they are locked as by a locking clause. A transaction that ends with its statement has no use for them.
pub async fn keep_skipped(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    table: &Table,
    keys: Vec<Vec<u8>>,
    mode: RowLockMode,
) -> Result<()> {
    if keys.is_empty() || execution.state.admission.ends_transaction() {
        return Ok(());
    }
    let open = execution.connection.open_transaction();
    if open.locks_before_change < LOCKS_BEFORE_CHANGE_MAX || open.kv.has_locked_table(table.id) {
        return Ok(());
    }
    pipeline.output.flush(execution).await?;
    boxed(execution.connection.lock_rows(table, keys, mode, LockWait::Wait)).await?;
    pipeline.output.renumber(execution);
    Ok(())
}

/// Waits for the transactions that have written these rows or index entries, and tells whether all of them remain.
pub async fn outlast_writers(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    table: &Table,
    keys: &[Vec<u8>],
) -> Result<bool> {
    if keys.is_empty() {
        return Ok(true);
    }
    pipeline.output.claim(execution);
    execution.transaction();
    let remain = execution.connection.outlast_writers(table, keys).await?;
    pipeline.output.renumber(execution);
    Ok(remain)
}

/// Takes KEY SHARE locks on the keys that a foreign key refers to, which are those of rows or of one unique index's entries.
pub async fn lock_referenced(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    table: &Table,
    keys: &[Vec<u8>],
) -> Result<Vec<KeyState>> {
    // Each conflict is one of the keys being deleted. COPY cannot run again, so it looks at a later snapshot here.
    for _ in keys.iter().filter(|_| pipeline.output.ignores_snapshot) {
        match lock_rows_and_entries(execution, table, keys).await {
            Err(error) if is_conflict(&error) => {}
            states => return states,
        }
        let (_, latest) = execution.connection.latest_view().await?;
        execution.transaction().replace_snapshot((Some(latest), ReadSet::default()));
    }
    lock_rows_and_entries(execution, table, keys).await
}

/// The lock of an entry is what keeps the reference valid. The row behind it is locked too, since locking clauses lock only rows.
/// The row comes first, because the holder of its lock may go on to delete the entry.
async fn lock_rows_and_entries(
    execution: &mut Execution<'_>,
    table: &Table,
    keys: &[Vec<u8>],
) -> Result<Vec<KeyState>> {
    let view = execution.transaction().view();
    let entries = keys.iter().filter(|key| !is_row(key)).cloned().collect();
    let unseen = lock_rows_of_entries(execution, table, entries, view).await?;
    let states = share_keys(execution, table, keys).await?;
    let newer = keys.iter().zip(&states).filter(|(key, state)| **state == KeyState::Locked && unseen.contains(*key));
    let newer: Vec<Vec<u8>> = newer.map(|(key, _)| key.clone()).collect();
    if !newer.is_empty() {
        let (view, _snapshot) = execution.connection.latest_view().await?;
        lock_rows_of_entries(execution, table, newer, view).await?;
    }
    Ok(states)
}

/// Returns the entries that the view does not show.
async fn lock_rows_of_entries(
    execution: &mut Execution<'_>,
    table: &Table,
    entries: Vec<Vec<u8>>,
    view: ReadView,
) -> Result<BTreeSet<Vec<u8>>> {
    let (catalog, mut rows, mut unseen) = (execution.connection.catalog(), Vec::new(), BTreeSet::new());
    let (layout, values) = (layout(&catalog, table)?, unrecorded_values(execution, &entries, view).await?);
    for (entry, value) in entries.into_iter().zip(values) {
        match value {
            Some(value) => rows.push(row_key(table, &layout, &entry, &value)?),
            None => drop(unseen.insert(entry)),
        }
    }
    if !rows.is_empty() {
        share_keys(execution, table, &rows).await?;
    }
    Ok(unseen)
}

/// Takes KEY SHARE locks. If one is not free, it releases the others and waits for the keys in their order.
async fn share_keys(execution: &mut Execution<'_>, table: &Table, keys: &[Vec<u8>]) -> Result<Vec<KeyState>> {
    let (connection, mode) = (&mut *execution.connection, RowLockMode::KeyShare);
    if keys.len() > 1 {
        match connection.lock_rows(table, keys.to_vec(), mode, LockWait::SkipLocked).await {
            Ok(states) if states.contains(&KeyState::Skipped) => {}
            // Only a request that may wait can lock the table instead.
            Err(error) if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => {
                return connection.lock_rows(table, keys.to_vec(), mode, LockWait::Wait).await;
            }
            states => return states,
        }
        let cancel = connection.cancel.clone();
        let transaction = &connection.open_transaction().kv;
        cancel.race(transaction.release_statement(transaction.statement())).await?;
    }
    let mut states = Vec::with_capacity(keys.len());
    for key in keys {
        states.extend(connection.lock_rows(table, vec![key.clone()], mode, LockWait::Wait).await?);
    }
    Ok(states)
}

/// Whether a key is that of a row, and not of an index entry.
pub fn is_row(user_key: &[u8]) -> bool {
    key::split(user_key).is_some_and(|(_, index, _, _)| index == IndexId::PRIMARY)
}

/// The key of the row that has a primary or unique key, given the value that is stored there.
pub fn row_key(table: &Table, layout: &Layout<'_>, user_key: &[u8], value: &[u8]) -> Result<Vec<u8>> {
    match key::split(user_key).and_then(|(_, index, _, _)| table.index(index)) {
        Some(index) => layout.primary_key_from(table.entry_row_key(index, value)),
        None => Ok(user_key.to_vec()),
    }
}
