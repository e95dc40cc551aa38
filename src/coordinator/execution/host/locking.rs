//! Serves the host calls for row locks, advisory locks and notifications.

use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        ids::TableId,
        limits::IDENTIFIER_BYTES_MAX,
        lock_mode::{LockMode, LockWait, RowLockMode},
        row,
        sqlstate::SqlState,
        value::Value,
    },
    catalog::Table,
    coordinator::{
        execution::{Execution, admission::clock::before_nested_reads, nested::may_write, query::kept::spill_limits},
        state::{
            connection::Connection,
            locks::statement_locks::LockId,
            transaction::{
                cursor_rows::{CursorRow, Meanwhile, locked_tables},
                notifications::Action,
            },
        },
    },
    error::{Error, Result},
    kv::{AdvisoryKey, KeyState, Level},
    rpc::calls::Notification,
    sql::{
        expr::{
            Expr,
            function::{Volatility, volatility},
            functions::{
                locks::{Advisory, TransactionCall, locked_table, skips_locked},
                subquery::needed_by,
            },
        },
        modify::unique_positions,
        plan::{
            Field, Node,
            coordinated::Operation,
            expressions::{any, walk},
        },
        statement::{Body, Statement},
    },
    txn::ReadView,
};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

/// As in PostgreSQL, a payload is shorter than this.
const PAYLOAD_BYTES: usize = 8000;
pub(super) const ROWS_COMPARED_AT_ONCE: usize = 256;

/// Answers one call.
pub async fn serve(execution: &mut Execution<'_>, call: TransactionCall) -> Result<Value> {
    let database = execution.connection.database.0;
    let named = |Advisory { key: [class, object], is_pair, mode }: Advisory| -> (AdvisoryKey, LockMode) {
        (AdvisoryKey { database, class, object, sub: 1 + u16::from(is_pair) }, mode)
    };
    Ok(match call {
        TransactionCall::LockRow { table, key, mode, wait } => {
            Value::Bool(lock_row(execution, table, key, (mode, wait)).await?)
        }
        TransactionCall::LockRows(batch, verdicts) => {
            verdicts.replace(boxed(super::lock_batch::lock(execution, &batch)).await?);
            Value::Null
        }
        TransactionCall::ReturnRow(keys) => Value::Bool(return_row(execution, keys).await?),
        TransactionCall::Lock { lock, is_for_session, waits } => {
            let is_granted = execution.connection.lock_advisory(named(lock), is_for_session, waits).await?;
            if is_granted && execution.state.depth > 0 {
                boxed(execution.connection.renew_unused_snapshot()).await?;
            }
            Value::Bool(is_granted)
        }
        TransactionCall::Unlock(lock) => {
            let was_held = execution.connection.advisory.unlock(named(lock)).await;
            if !was_held {
                let message = format!("you don't own a lock of type {}", lock.mode.name());
                execution.connection.warning(Error::new(SqlState::WARNING, message));
            }
            Value::Bool(was_held)
        }
        TransactionCall::UnlockAll => {
            execution.connection.advisory.unlock_all().await;
            Value::Null
        }
        TransactionCall::Notify { channel, payload } => {
            notify(execution.connection, channel, payload).await.map(|()| Value::Null)?
        }
        TransactionCall::Channels => {
            Value::Record(execution.connection.listening.channels().map(Value::text).collect())
        }
    })
}

/// Records the keys of a row that a batch has locked. False if a loop has changed the row since: it must not count toward a limit.
async fn return_row(execution: &mut Execution<'_>, keys: Vec<(TableId, Vec<u8>)>) -> Result<bool> {
    if execution.connection.cursor_rows.is_looping(execution.state.depth)
        && let Some(meanwhile) = skips_changes_of(execution)
    {
        let compared = Vec::from_iter(keys.iter().map(|(_, key)| key.clone()));
        if boxed(are_unchanged(execution, &compared, meanwhile)).await?.contains(&false) {
            return Ok(false);
        }
    }
    for (table, key) in keys {
        execution.connection.cursor_rows.note_lock(execution.state.depth, table, &key);
    }
    Ok(true)
}

/// Locks one row, and tells whether it is to be returned.
async fn lock_row(
    execution: &mut Execution<'_>,
    table: TableId,
    key: Vec<u8>,
    (mode, wait): (RowLockMode, LockWait),
) -> Result<bool> {
    let (table, keys) = (table_to_lock(execution, table, mode).await?, std::slice::from_ref(&key));
    if let Some(meanwhile) = skips_changes_of(execution)
        && boxed(are_unchanged(execution, keys, meanwhile)).await? == [false]
    {
        return Ok(false);
    }
    execution.connection.cursor_rows.note_lock(execution.state.depth, table.id, &key);
    let before = execution.transaction().statement();
    let states = execution.connection.lock_rows(&table, keys.to_vec(), mode, wait).await?;
    note_lock_statements(execution, before);
    if mode == RowLockMode::KeyShare && states == [KeyState::Locked] {
        check_unique_keys(execution, &table, keys).await?;
    }
    let is_granted = states != [KeyState::Skipped];
    if is_granted {
        execution.connection.note_lock(Some(LockId::of_row(&key, mode)), wait == LockWait::SkipLocked);
    }
    Ok(is_granted)
}

/// Checks that the statement may lock rows, and gives it the snapshot that their locks need.
pub(super) async fn table_to_lock(
    execution: &mut Execution<'_>,
    table: TableId,
    mode: RowLockMode,
) -> Result<Arc<Table>> {
    if execution.connection.settings.is_read_only()
        && !execution.connection.cursor_rows.was_opened_writable(execution.state.depth)
    {
        execution.connection.check_writable(&format!("SELECT {}", mode.clause()))?;
    }
    before_nested_reads(execution).await?;
    execution.transaction();
    let table = execution.connection.catalog().table(table).cloned();
    table.ok_or_else(|| crate::txn::stale_snapshot().with_stale_catalog())
}

/// For a query that must not lock the rows which its transaction has changed since it began: the statements that may have done that.
pub(super) fn skips_changes_of(execution: &Execution<'_>) -> Option<Meanwhile> {
    let state = &*execution.state;
    if !execution.connection.cursor_rows.is_fetching(state.depth) {
        let after = state.only_locks_until?.max(state.visibility.command()?.saturating_sub(1));
        let until = execution.connection.kv()?.statement();
        return (after < until).then_some(Meanwhile { after, until });
    }
    let cursor = execution.connection.cursor_rows.skipping_at_lock(execution.state.depth)?;
    let (open, usage) = (execution.connection.transaction.as_ref()?, cursor.usage.get()?);
    cursor.meanwhile(open.kv.statement()).filter(|_| open.pending.cursors.contains(usage))
}

/// Tells the running query that the statement numbers after `before` have changed no row.
pub(super) fn note_lock_statements(execution: &mut Execution<'_>, before: u32) {
    let last = execution.transaction().statement();
    let seen = execution.state.visibility.command().map_or(0, |command| command.saturating_sub(1));
    if let Some(until) = execution.state.only_locks_until.as_mut().filter(|until| (**until).max(seen) == before) {
        *until = last;
    }
    execution.connection.cursor_rows.note_lock_statements(execution.state.depth, before, last);
}

/// The tables whose rows a query locks, each with whether it has SKIP LOCKED.
pub fn locks_of(plan: &Node) -> Vec<(TableId, bool)> {
    let (mut locks, mut pending) = (Vec::new(), vec![plan]);
    while let Some(node) = pending.pop() {
        if let Node::Filter { predicate, .. } = node {
            walk(predicate, &mut |part| locks.extend(locked_table(part).map(|table| (table, skips_locked(part)))));
        }
        pending.extend(node.inputs());
    }
    locks
}

/// When a cursor, a portal or a loop locks the rows of its query. It skips those that its transaction has changed before their fetch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CursorLocks {
    /// It reads and locks all rows at once, while it can still be retried, and keeps their keys.
    AtOpen,
    /// The same, but with a limit or with inner locks the rows of that run do not tell what is left after a change. So it runs
    /// again as it is fetched, and skips a changed row where it would lock it.
    Twice,
    /// It has only that second run, because a volatile function would not give the same rows again.
    OnFetch,
    /// It leaves the later rows to other workers, and never has to run again: under READ COMMITTED, SKIP LOCKED also skips the rows
    /// that others have changed.
    SkippingOnFetch,
}

impl CursorLocks {
    pub fn of(statement: &Statement, cursor: &CursorRow, connection: &Connection) -> CursorLocks {
        let locks = plans_of(statement).first().map(|plan| locks_of(plan)).unwrap_or_default();
        let only_skips = !locks.is_empty() && locks.iter().all(|(_, skips)| *skips) && statement.subplans.is_empty();
        let is_volatile = || plans_of(statement).into_iter().flat_map(Node::operators).any(is_volatile_operator);
        if only_skips && connection.settings.level() == Level::ReadCommitted {
            CursorLocks::SkippingOnFetch
        } else if !cursor.has_limit && !cursor.has_inner_locks {
            CursorLocks::AtOpen
        } else if may_write(statement) || is_volatile() {
            CursorLocks::OnFetch
        } else {
            CursorLocks::Twice
        }
    }
}

/// The current row of a cursor that is about to begin.
pub fn cursor_row(statement: &Statement, fields: Rc<[Field]>, connection: &Connection) -> Rc<CursorRow> {
    let spill = (connection.core.shard.scratch().clone(), spill_limits(connection));
    CursorRow::new(fields, &statement.body, has_inner_locks(statement), spill)
}

/// A locking clause holds its tables in ROW SHARE mode, even if it finds no row. A row lock does that too, so this is for the
/// tables in which the statement may lock none. The statement is stale if it has missed what the holder of one has committed.
pub async fn hold_locked_tables(execution: &mut Execution<'_>, tables: &[TableId]) -> Result<()> {
    let (catalog, cancel) = (execution.connection.catalog(), execution.connection.cancel.clone());
    for table in tables.iter().filter_map(|table| catalog.table(*table)) {
        before_nested_reads(execution).await?;
        let (timeout, before) = (execution.connection.lock_timeout(), execution.transaction().statement());
        if !cancel.race(execution.transaction().use_table(table, LockMode::RowShare, timeout)).await? {
            return Err(crate::txn::stale_snapshot());
        }
        note_lock_statements(execution, before);
    }
    Ok(())
}

/// The plan of a query and those of its subqueries.
fn plans_of(statement: &Statement) -> Vec<&Node> {
    let mut plans: Vec<&Node> = Vec::new();
    if let Body::Query(plan) = &statement.body {
        plans.push(plan);
        statement.subplans.iter().for_each(|subplan| plans.push(&subplan.plan));
    }
    plans
}

/// See [`CursorRow::has_inner_locks`].
pub fn has_inner_locks(statement: &Statement) -> bool {
    let plans = plans_of(statement);
    let at_top = plans.first().map_or(0, |plan| locked_tables(plan).0.len());
    plans.iter().map(|plan| locks_of(plan).len()).sum::<usize>() > at_top
}

/// Whether an operator may give other rows in a second run, or has effects besides its row locks. The clock hardly chooses rows.
fn is_volatile_operator(node: &Node) -> bool {
    // The caller looks at the plans of subqueries itself.
    let is_volatile_call = |part: &Expr| {
        matches!(part, Expr::Call { function, .. } if volatility(*function) == Volatility::Volatile && !function.reads_clock())
            && locked_table(part).is_none()
            && needed_by(part).is_none()
    };
    let is_random =
        |operation: &Operation| matches!(operation, Operation::TableSample(sample) if sample.seed.is_none());
    matches!(node, Node::Sequential { operation, .. } if is_random(operation))
        || node.expressions().into_iter().any(|expr| any(expr, &is_volatile_call))
}

/// Leaves out those of a cursor's next rows that it has locked, and that its transaction has changed or deleted since DECLARE.
pub async fn without_changed_rows(execution: &mut Execution<'_>, cursor: &CursorRow, rows: Batch) -> Result<Batch> {
    cursor.load(rows.rows).await?;
    let last = execution.connection.kv().map(|open| open.statement());
    let Some(meanwhile) = last.and_then(|last| cursor.meanwhile(last)) else { return Ok(rows) };
    let (locked, mut is_kept) = (cursor.next_keys(rows.rows), vec![true; rows.rows]);
    for chunk in locked.chunks(ROWS_COMPARED_AT_ONCE) {
        let keys = Vec::from_iter(chunk.iter().map(|(_, key)| key.clone()));
        for ((row, _), is_unchanged) in chunk.iter().zip(are_unchanged(execution, &keys, meanwhile).await?) {
            is_kept[*row] &= is_unchanged;
        }
    }
    if !is_kept.contains(&false) {
        return Ok(rows);
    }
    if cursor.has_limit {
        // Only one that had to read its rows ahead gets here.
        return Err(Error::unsupported("changing a row that this cursor has counted toward its LIMIT")
            .with_hint("Fetch the rows before you change them."));
    }
    cursor.skip(&is_kept);
    Ok(rows.filter(&is_kept))
}

/// A loop fetches its next `rows` rows now, so later changes do not skip them.
pub async fn fetch_for_loop(execution: &mut Execution<'_>, cursor: &CursorRow, rows: usize) -> Result<()> {
    let last = execution.transaction().statement();
    cursor.fetched_at.set(Some(last));
    if rows > 1
        && let Some(meanwhile) = cursor.meanwhile(last)
    {
        cursor.load(rows).await?;
        // Few bodies change later rows, and one comparison then spares that of each row.
        let keys = Vec::from_iter(cursor.next_keys(rows).into_iter().map(|(_, key)| key));
        if !keys.is_empty() && !are_unchanged(execution, &keys, meanwhile).await?.contains(&false) {
            cursor.fetched_at.set(Some(meanwhile.after));
        }
    }
    Ok(())
}

/// For each key, whether these statements have left its row as it was.
pub(super) async fn are_unchanged(
    execution: &mut Execution<'_>,
    keys: &[Vec<u8>],
    meanwhile: Meanwhile,
) -> Result<Vec<bool>> {
    let now = execution.transaction().view();
    let before = unrecorded_values(execution, keys, ReadView { statement: meanwhile.after + 1, ..now }).await?;
    let after = unrecorded_values(execution, keys, ReadView { statement: meanwhile.until + 1, ..now }).await?;
    Ok(before.into_iter().zip(after).map(|(before, after)| before == after).collect())
}

/// Makes the statement stale if a unique key of a row has changed since the snapshot. The tablet knows no columns, so it grants
/// KEY SHARE after any update.
pub(super) async fn check_unique_keys(execution: &mut Execution<'_>, table: &Table, keys: &[Vec<u8>]) -> Result<()> {
    let positions = Vec::from_iter(BTreeSet::from_iter(unique_positions(table)));
    if positions.is_empty() {
        return Ok(());
    }
    let columns = positions.iter().map(|position| &table.columns[*position]);
    let wanted = columns.map(|column| Ok((column.data_type, column.missing_value()?))).collect::<Result<Vec<_>>>()?;
    let (read, (latest, _snapshot)) = (execution.transaction().view(), execution.connection.latest_view().await?);
    let mut encoded = [Vec::new(), Vec::new()];
    for (view, encoded) in [read, latest].into_iter().zip(&mut encoded) {
        for stored in unrecorded_values(execution, keys, view).await?.into_iter().flatten() {
            let mut columns: Vec<Column> = wanted.iter().map(|(data_type, _)| Column::new(*data_type)).collect();
            row::decode_columns(&stored, &positions, &wanted, &mut columns)?;
            row::encode_batch_row(0, &columns, 0, encoded);
        }
    }
    if encoded[0] == encoded[1] { Ok(()) } else { Err(crate::txn::stale_snapshot()) }
}

/// The values of user keys, for deciding about locks. They do not count as reads of the transaction.
pub async fn unrecorded_values(
    execution: &mut Execution<'_>,
    keys: &[Vec<u8>],
    view: ReadView,
) -> Result<Vec<Option<Vec<u8>>>> {
    let (catalog, shard) = (execution.connection.catalog(), &execution.connection.core.shard);
    let routed = keys.iter().map(|key| Some((catalog.tablet_of_key(key)?, key.clone()))).collect::<Option<Vec<_>>>();
    let routed = routed.ok_or_else(|| crate::txn::stale_snapshot().with_stale_catalog())?;
    let mut held = shard.scratch().budget().hold(0);
    execution.connection.cancel.race(shard.kv().get_many(view, &routed, |bytes| held.grow(bytes))).await
}

/// Sends a notification when the transaction commits.
pub(crate) async fn notify(connection: &mut Connection, channel: String, payload: String) -> Result<()> {
    let refusal = match (channel.len(), payload.len()) {
        (0, _) => "channel name cannot be empty",
        (bytes, _) if bytes > IDENTIFIER_BYTES_MAX => "channel name too long",
        (_, PAYLOAD_BYTES..) => "payload string too long",
        _ => {
            let (database, sender) = (connection.database, connection.process_id);
            return connection.on_commit(Action::Notify(Notification { database, channel, payload, sender })).await;
        }
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, refusal))
}
