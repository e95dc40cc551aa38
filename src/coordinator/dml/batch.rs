//! Runs consecutive write programs of a transaction with one call per tablet.
//!
//! A batch keeps the longest prefix of statements that have each changed a row, and undoes the others by their numbers. Those run
//! singly later, so only they wait for locks, report errors, or tell that a row is missing.
//!
//! Why the prefix is what the statements would have done in turn:
//! - Each reads only the row that it locks and writes, and all its keys are on one tablet, which runs its statements in order.
//! - The locks last until the transaction ends, so the order in which different tablets took them cannot be seen afterwards.
//! - No statement waits for a lock while a later one holds any, so a batch adds no deadlock.

use super::one_row::writes_of;
use crate::{
    base::{features::Feature, ids::TabletId, join::join_all, value::Value},
    catalog::Table,
    coordinator::{
        execution::{Execution, catch_up::reads_latest, read::reads_raft_only},
        state::connection::Connection,
    },
    error::Result,
    kv::{Level, vouched},
    rpc::{
        Reread,
        calls::{ChangeBatch, Rollback},
        row_change::{BatchStep, ChangeRef, RowStep, RowWriter},
    },
    sql::{
        expr::Context,
        plan::Statement,
        program::{
            Program,
            change::{Applied, is_short},
        },
    },
    txn::Broken,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A statement of a batch.
struct Member<'a> {
    table: &'a Table,
    tablet: TabletId,
    key: Vec<u8>,
    /// The values of RETURNING. The coordinator computes those of an INSERT.
    returned: Vec<Value>,
    reads_row: bool,
    is_done: bool,
}

/// Whether a statement is of a kind that can be part of a batch.
pub fn is_batchable(statement: &Statement) -> bool {
    match &statement.program {
        Some(Program::Insert(insert)) => insert.is_plain && !insert.table.id.is_temporary(),
        Some(Program::Change(program)) => !program.change.may_spread && !program.change.table.id.is_temporary(),
        _ => false,
    }
}

/// Whether the session has a transaction that can take a batch.
pub fn takes_batches(connection: &Connection) -> bool {
    connection.transaction.as_ref().is_some_and(|open| !open.failed)
        && connection.catalog_change().is_none()
        && connection.core.shard.router().is_enabled(Feature::RowPrograms)
}

/// Runs the session's running statement together with those that follow it, all with current plans. Gives the values of RETURNING of
/// those that are done, which may be none.
pub async fn run_batch(
    execution: &mut Execution<'_>,
    statements: Vec<(&Statement, Vec<Value>)>,
    context: &Context,
) -> Result<Vec<Vec<Value>>> {
    let (view, version) = (execution.read_view(), execution.connection.committed_catalog_version());
    // Otherwise each statement has to check that the snapshot shows its table and its row.
    if execution.connection.lags || !execution.connection.open_transaction().made.is_of(version) {
        return Ok(Vec::new());
    }
    let (mut context, mut members) = (context.clone(), Vec::with_capacity(statements.len()));
    let mut steps: BTreeMap<TabletId, Vec<BatchStep>> = BTreeMap::new();
    for (statement, values) in statements {
        context.parameters = values;
        let Some((member, step)) = add(execution, statement, &context) else { break };
        steps.entry(member.tablet).or_default().push(step);
        members.push(member);
    }
    let (core, is_latest) = (execution.connection.core.clone(), reads_latest(execution));
    let open = execution.transaction();
    // A snapshot that later statements share cannot follow several tablets.
    let (transaction, may_move) = (open.id(), open.level() == Level::ReadCommitted);
    let tablets = Vec::from_iter(steps.keys().copied());
    let calls = steps.into_iter().map(|(tablet, steps)| {
        let (follower, lock_timeout) = (vouched::follower(core.shard.kv(), tablet), Some(Duration::ZERO));
        let is_latest = is_latest && steps.iter().any(|step| step.change.is_some());
        let writer =
            RowWriter { transaction, view, tables: Default::default(), lock_timeout, may_move, follower, is_latest };
        Box::pin(core.shard.router().call(tablet, ChangeBatch { steps, writer: Box::new(writer) }))
    });
    let calling = join_all(calls.collect());
    let replies = execution.connection.cancel.race(async { Ok(calling.await) }).await?;
    for (tablet, reply) in tablets.into_iter().zip(replies) {
        let own = members.iter_mut().filter(|member| member.tablet == tablet);
        for (member, outcome) in own.zip(reply.unwrap_or_default()) {
            if let Applied::Changed(returned) = outcome.applied {
                member.returned.extend(returned);
                member.is_done = true;
            }
        }
    }
    let done = members.iter().take_while(|member| member.is_done).count();
    if done < members.len() && !core.shard.transactions().is_broken(Broken::KeepsBatchAfterConflict) {
        undo(execution, view.statement + done as u32, &members[done..]).await?;
    }
    let keep = |member: Member<'_>| {
        execution.count_op(&context.session.catalog, member.table, &member.key);
        let open = execution.transaction();
        open.add_participants([member.tablet]);
        if member.reads_row {
            open.note_undoable_read(member.tablet, || Reread::Key(member.key));
        }
        member.returned
    };
    Ok(members.into_iter().take(done).map(keep).collect())
}

/// Makes the step of a statement and numbers it. `None` if it has to run by itself.
fn add<'a>(
    execution: &mut Execution<'_>,
    statement: &'a Statement,
    context: &Context,
) -> Option<(Member<'a>, BatchStep)> {
    if !is_batchable(statement) || !reads_raft_only(execution.connection, statement) {
        return None;
    }
    let catalog = &*context.session.catalog;
    let (table, tablet, change, writes, returned) = match statement.program.as_ref()? {
        Program::Insert(program) => {
            let row = program.plain_row(context).filter(|row| is_short(row))?;
            let (tablet, writes) = writes_of(execution, catalog, &program.table, &row).ok()?;
            (&*program.table, tablet?, None, writes, program.results(&row, context)?)
        }
        Program::Change(program) => {
            let table = &*program.change.table;
            let (tablet, key, arguments) = program.bind(context, catalog.keyspace(table.keyspace)?)?;
            let step = RowStep { change: ChangeRef::Shared(program.change.clone()), key, arguments };
            (table, tablet, Some(step), Vec::new(), Vec::new())
        }
        Program::Read(_) => return None,
    };
    let key = change.as_ref().map(|step| &step.key).or(writes.first().map(|write| &write.key))?.clone();
    let open = execution.transaction();
    open.begin_statement();
    open.add_contacted([tablet]);
    let tables = open.reading_tables(open.table_use(table).into_iter().collect());
    let member = Member { table, tablet, key, returned, reads_row: change.is_some(), is_done: false };
    Some((member, BatchStep { statement: open.statement(), tables, change, writes }))
}

/// Discards the writes and locks of the last members, also of a call that is still on its way.
async fn undo(execution: &mut Execution<'_>, first: u32, members: &[Member<'_>]) -> Result<()> {
    let open = execution.transaction();
    let (transaction, last) = (open.id(), open.statement());
    let (tablets, connection) =
        (BTreeSet::from_iter(members.iter().map(|member| member.tablet)), &*execution.connection);
    let call = || Rollback { transaction, statements: first..=last, keep_locks: false };
    let calls = tablets.into_iter().map(|tablet| Box::pin(connection.core.shard.router().call(tablet, call())));
    let calling = join_all(calls.collect());
    connection.cancel.race(async { calling.await.into_iter().collect::<Result<()>>() }).await
}
