//! Runs the program of an UPDATE or DELETE by the first columns of the primary key, in one call to the tablet of its rows
//! (`fragment/prefix_change.rs`).

use super::batch::undo;
use crate::{
    base::{batch::Batch, boxed::boxed, ids::TabletId},
    coordinator::{
        execution::{Execution, admission::clock::reads_latest, query::kept::Kept},
        state::connection::Connection,
    },
    error::Result,
    fragment::prefix_change::partition_of,
    kv::{followers::has_followers, vouched},
    rpc::{
        Reread,
        batch::{BatchAction, BatchPart, BatchResult, BatchStep, ChangedRows, PartOutcome},
        calls::ChangeBatch,
        row_change::{ChangeRef, RowStep, RowWriter, is_unknown_program},
    },
    sql::{
        expr::Context,
        plan::{Delete, Update},
        program::ChangeProgram,
        statement::{Body, Statement},
    },
};
use std::sync::Arc;

/// The tablet and the step of one run. After `None` the general plan must run.
pub(super) fn bind(connection: &Connection, program: &ChangeProgram, context: &Context) -> Option<(TabletId, RowStep)> {
    let (shard, table) = (&connection.core.shard, &*program.change.table);
    // Giving up would release the locks that earlier attempts have collected.
    connection.kv().is_none_or(|open| !open.has_unused_locks()).then_some(())?;
    // Tablets know only committed tables and keyspaces.
    connection.catalog_change().is_none().then_some(())?;
    let keyspace = context.session.catalog.keyspace(table.keyspace).filter(|it| !has_followers(shard.kv(), it))?;
    let (_, key, arguments) = program.bind(context, keyspace)?;
    let tablet = keyspace.partitions()[partition_of(keyspace, table, &key)?].tablet;
    Some((tablet, RowStep { change: ChangeRef::Shared(program.change.clone()), key, arguments }))
}

/// The number of changed rows, and what RETURNING asks for.
pub fn changed_rows(statement: &Statement, ChangedRows { count, returned }: ChangedRows) -> (u64, Kept) {
    if returned.is_empty() {
        return (count.into(), Kept::default());
    }
    let (mut batch, mut values) =
        (Batch::new(statement.fields.iter().map(|field| field.data_type)), returned.into_iter());
    for _ in 0..count {
        batch.push_row(values.by_ref().take(statement.fields.len()));
    }
    (count.into(), Kept::of(batch))
}

/// Runs a statement's program. After `None` it has had no effect, and the general plan must run.
pub(super) async fn run_by_prefix(
    execution: &mut Execution<'_>,
    (statement, program): (&Statement, &ChangeProgram),
    context: &Arc<Context>,
) -> Result<Option<(u64, Kept)>> {
    let (Body::Update(Update { input, .. }) | Body::Delete(Delete { input, .. })) = &statement.body else {
        return Ok(None);
    };
    let Some((tablet, step)) = bind(execution.connection, program, context) else { return Ok(None) };
    let read = || Reread::Scans { plan: input.input.clone(), context: context.clone() };
    let mut outcome = call(execution, program, (tablet, step.clone()), &read).await;
    if outcome.as_ref().is_err_and(is_unknown_program) {
        let step = RowStep { change: ChangeRef::Whole(program.change.clone()), ..step };
        outcome = call(execution, program, (tablet, step), &read).await;
    }
    let PartOutcome { mut results, is_settled } = outcome.map_err(|error| execution.connection.named(error))?;
    let open = execution.transaction();
    let Some(BatchResult::ChangedRows(changed)) = results.pop() else {
        if !is_settled {
            let number = open.statement();
            boxed(undo(execution, number, [tablet].into())).await?;
        }
        return Ok(None);
    };
    open.reads_mut().add(tablet, read());
    open.add_participants((changed.count > 0).then_some(tablet));
    Ok(Some(changed_rows(statement, changed)))
}

/// Numbers the statement, notes what must be known of it even if it fails, and sends it.
async fn call(
    execution: &mut Execution<'_>,
    program: &ChangeProgram,
    (tablet, step): (TabletId, RowStep),
    read: &dyn Fn() -> Reread,
) -> Result<PartOutcome> {
    let view = execution.read_view();
    let (lock_timeout, is_latest) = (execution.connection.lock_timeout(), reads_latest(execution));
    let follower = vouched::follower(execution.connection.core.shard.kv(), tablet);
    let open = execution.transaction();
    open.begin_statement();
    open.add_contacted([tablet]);
    open.note_undoable_read(tablet, read);
    let tables = open.reading_tables(open.table_use(&program.change.table).into_iter().collect());
    let steps = vec![BatchStep { statement: open.statement(), tables, action: BatchAction::ChangePrefix(step) }];
    let (transaction, tables) = (open.id(), Default::default());
    let writer = RowWriter { transaction, view, tables, lock_timeout, may_move: false, follower, is_latest };
    let (router, parts) = (execution.connection.core.shard.router(), vec![BatchPart { tablet, writer, steps }]);
    let mut outcomes =
        execution.connection.cancel.race(std::pin::pin!(router.call(tablet, ChangeBatch { parts }))).await?;
    Ok(outcomes.pop().unwrap_or_default())
}
