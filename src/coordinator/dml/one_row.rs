//! Runs the program of a single-row INSERT. The coordinator encodes the row and its index entries, and if all belong to one tablet, one
//! call buffers or commits them.

use super::{
    insert::{count_row, row_id_nearby},
    journaling::record_if_published,
    parents::{insert_child, parents_of},
    run_change, with_schema,
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, Strings},
        boxed::boxed,
        convert::number,
        ids::TabletId,
        sqlstate::SqlState,
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Table, index_keyspace},
    coordinator::execution::{
        Execution, host,
        nested::{deeper, held_rows::before_effect},
        query::kept::Kept,
        write::{batch_for, deliver_writes, layout},
    },
    error::{Error, Result},
    kv::{DeferredRow, outcome_unknown},
    rpc::{
        calls::{BufferWrites, CommitOne, CommitResult, TryWrites},
        direct::DirectCall,
    },
    sql::{
        expr::{Context, Expr, constant, host::HostCall},
        plan::{Insert, Node, write::WritePlan},
        program::InsertProgram,
        statement::{Body, Statement},
    },
    txn::{Expected, TableUse, TableUses},
};
use std::sync::Arc;

/// Whether the statement is a whole transaction whose commit concerns nothing but its rows. It then need not open one.
pub fn commits_alone(execution: &Execution<'_>) -> bool {
    execution.is_autocommit() && execution.may_commit_in_call()
}

/// The result of a statement that has changed one row, from the values of RETURNING.
pub fn changed_one(statement: &Statement, returned: Vec<Value>) -> (u64, Kept) {
    if returned.is_empty() {
        return (1, Kept::default());
    }
    let columns = statement.fields.iter().zip(&returned).map(|(field, value)| match value {
        Value::Text(text) if field.data_type.kind.is_textual() && !field.data_type.array => {
            Column { data: ColumnData::Text(Strings::with_capacity(1, text.len())), nulls: None }
        }
        _ => Column::with_capacity(field.data_type, 1),
    });
    let mut batch = Batch { rows: 0, columns: columns.collect() };
    batch.push_row(returned);
    (1, Kept::of(batch))
}

/// Runs a statement's program.
pub async fn insert_row(
    execution: &mut Execution<'_>,
    (statement, program): (&Statement, &InsertProgram),
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    let table = &*program.table;
    let row = new_row(execution, program, context).await?;
    let parents = parents_of(execution, program, &row, &context.session.catalog);
    let (Some(returned), Some(parents)) = (program.results(&row, context), parents) else {
        return boxed(insert_by_plan(execution, (statement, table), row, context)).await;
    };
    let (tablet, writes) = counted_writes(execution, &context.session.catalog, table, &row)?;
    if !parents.is_empty() {
        boxed(insert_child(execution, (program, &row), (tablet, writes), parents)).await?;
        return Ok(changed_one(statement, returned));
    }
    let may_commit = execution.state.admission.ends_transaction();
    let unsent = match tablet {
        Some(tablet) if commits_alone(execution) => commit(execution, table, tablet, writes).await,
        Some(tablet) if !may_commit => {
            record_if_published(execution.connection, program, &writes).await?;
            buffer(execution, (&context.session.catalog, table), tablet, writes).await.map(|()| None)
        }
        _ => Ok(Some(writes)),
    };
    if let Some(writes) = unsent.map_err(|error| execution.connection.named(error))? {
        boxed(deliver(execution, program, writes)).await?;
    }
    Ok(changed_one(statement, returned))
}

async fn new_row(execution: &mut Execution<'_>, program: &InsertProgram, context: &Context) -> Result<Vec<Value>> {
    match program.plain_row(context) {
        Some(row) => Ok(row),
        None => boxed(row_with_effects(execution, program, context)).await,
    }
}

async fn row_with_effects(
    execution: &mut Execution<'_>,
    program: &InsertProgram,
    context: &Context,
) -> Result<Vec<Value>> {
    let Some(mut row) = program.row_before_draws(context) else {
        return execution.evaluate(|| program.values.iter().map(|it| constant(it, context)).collect()).await;
    };
    execution.connection.cancel.check()?;
    let runtime = host::runtime(execution)?;
    for &(position, call) in &program.draws {
        let drawn = runtime.serve(execution, HostCall::Sequence(call)).await?;
        row[position] = number(&drawn, program.values[position].data_type().kind)?;
    }
    execution.connection.core.shard.env().yield_if_needed().await;
    Ok(row)
}

/// [`writes_of`] a row that is going to be inserted.
#[inline]
fn counted_writes(
    execution: &Execution<'_>,
    catalog: &Catalog,
    table: &Table,
    row: &[Value],
) -> Result<(Option<TabletId>, Vec<Write>)> {
    let (tablet, writes) =
        writes_of(execution, catalog, table, row).map_err(|error| with_schema(execution, table, error))?;
    count_row(execution, catalog, table, &writes);
    Ok((tablet, writes))
}

/// Runs a program of a routine up to its writes, which the caller holds. `None` if the general plan has inserted the row instead.
pub async fn writes_to_hold(
    execution: &mut Execution<'_>,
    (statement, program): (&Statement, &InsertProgram),
    context: &Arc<Context>,
) -> Result<Option<Vec<Write>>> {
    let table = &*program.table;
    let row = new_row(execution, program, context).await?;
    if program.results(&row, context).is_none() {
        before_effect(execution).await?;
        let mut state = Box::new(deeper(execution)?);
        state.admission.renew(execution.connection);
        let mut inner = Execution { connection: execution.connection, state: &mut state };
        return boxed(insert_by_plan(&mut inner, (statement, table), row, context)).await.map(|_| None);
    }
    let (_, writes) = counted_writes(execution, &context.session.catalog, table, &row)?;
    record_if_published(execution.connection, program, &writes).await?;
    Ok(Some(writes))
}

/// The writes of a row, and their tablet if all have the same. Those of a temporary table get none.
pub fn writes_of(
    execution: &Execution<'_>,
    catalog: &Catalog,
    table: &Table,
    row: &[Value],
) -> Result<(Option<TabletId>, Vec<Write>)> {
    let layout = layout(catalog, table)?;
    let keyspace = catalog.keyspace(table.keyspace).filter(|_| !table.id.is_temporary());
    let only = keyspace.and_then(|keyspace| index_keyspace::only_tablet(catalog, keyspace, table));
    let row_id = match only {
        Some(_) => execution.connection.core.row_id(table),
        None => row_id_nearby(execution, table, &layout, catalog)?,
    };
    let writes = layout.insert(row, row_id)?;
    let mut tablets = writes.iter().map(|write| index_keyspace::tablet_of_key(catalog, keyspace?, table, &write.key));
    let tablet = only.or_else(|| tablets.next()?.filter(|first| tablets.all(|other| other == Some(*first))));
    Ok((tablet, writes))
}

/// Commits writes without a transaction. Gives them back if they must wait for one.
async fn commit(
    execution: &Execution<'_>,
    table: &Table,
    tablet: TabletId,
    writes: Vec<Write>,
) -> Result<Option<Vec<Write>>> {
    let router = execution.connection.core.shard.router();
    let snapshot = router.tablets().own().begin_snapshot();
    let tables = TableUses::planned(vec![TableUse::of(table)], execution.state.checked_catalog);
    let call = CommitOne { snapshot: snapshot.timestamp(), writes, tables };
    let cancel = &execution.connection.cancel;
    let check = || cancel.check();
    let reply = cancel.race_commit(router, router.call_until(tablet, call, Some(&check))).await;
    Ok(match reply.map_err(outcome_unknown)? {
        CommitResult::Committed(at) => {
            router.note_commit(at);
            None
        }
        CommitResult::Locked(writes) => Some(writes),
    })
}

/// Adds writes to the session's transaction.
async fn buffer(
    execution: &mut Execution<'_>,
    (catalog, table): (&Catalog, &Table),
    tablet: TabletId,
    mut writes: Vec<Write>,
) -> Result<()> {
    let lock_timeout = execution.connection.lock_timeout();
    // Only between the client's statements does the session send a deferred row, and no timeout of this one would apply then.
    let may_defer = table.primary_key.is_none()
        && execution.state.depth == 0
        && lock_timeout.is_none()
        && execution.connection.has_only_rows_pending();
    let open = execution.transaction();
    open.begin_statement();
    open.add_contacted([tablet]);
    let uses = Vec::from_iter(open.table_use(table));
    let tables =
        if open.has_read_nothing() { TableUses::planned(uses, open.planned_with) } else { open.reading_tables(uses) };
    let (transaction, snapshot, statement) = (open.id(), open.view().snapshot, open.statement());
    if may_defer && !tables.follows_locks && DeferredRow::keep(open, (catalog, table), tablet, &mut writes) {
        return Ok(());
    }
    let expected = Expected::Nothing;
    if open.has_savepoint() {
        let call = TryWrites { transaction, snapshot, statement, writes, tables, lock_timeout, expected };
        return boxed(try_writes(execution, tablet, call)).await;
    }
    let call = BufferWrites { transaction, snapshot, statement, writes, tables, lock_timeout, expected };
    let (router, cancel) = (execution.connection.core.shard.router(), &execution.connection.cancel);
    let buffered = match DirectCall::to(router, tablet) {
        Some(direct) => cancel.race(direct.buffer_writes(call)).await,
        None => cancel.race(std::pin::pin!(router.call(tablet, call))).await,
    };
    buffered.inspect_err(|_| execution.transaction().note_only_call_failed(Some(tablet)))?;
    execution.transaction().add_participants([tablet]);
    Ok(())
}

/// The end of [`buffer`] under a savepoint, where a duplicate key may be expected. The tablet then undoes the statement at once.
async fn try_writes(execution: &mut Execution<'_>, tablet: TabletId, call: TryWrites) -> Result<()> {
    let tried = {
        let trying = std::pin::pin!(execution.connection.core.shard.router().call(tablet, call));
        execution.connection.cancel.race(trying).await
    };
    tried.inspect_err(|error| {
        let is_undone = error.state() == SqlState::UNIQUE_VIOLATION && !error.is_stale_snapshot();
        execution.transaction().note_only_call_failed((!is_undone).then_some(tablet));
    })?;
    execution.transaction().add_participants([tablet]);
    Ok(())
}

async fn deliver(execution: &mut Execution<'_>, program: &InsertProgram, writes: Vec<Write>) -> Result<()> {
    execution.connection.begin_statement();
    record_if_published(execution.connection, program, &writes).await?;
    let mut pending = batch_for(execution.connection, &program.table);
    pending.push_all(writes)?;
    deliver_writes(execution, &mut pending).await
}

/// Runs the general plan with a row that is computed already, so that no sequence advances twice.
async fn insert_by_plan(
    execution: &mut Execution<'_>,
    (statement, table): (&Statement, &Table),
    row: Vec<Value>,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    let live = row.into_iter().zip(&table.columns).filter(|(_, column)| !column.dropped);
    let row = Vec::from_iter(live.map(|(value, column)| Expr::Literal { value, data_type: column.data_type }));
    let input = Node::Values { types: row.iter().map(Expr::data_type).collect(), rows: vec![row] };
    let with_input = || match &statement.body {
        Body::Insert(plan) => Ok(Body::Insert(Insert { input, ..plan.clone() })),
        Body::Write(plan) => Ok(Body::Write(Box::new(WritePlan { input, ..(**plan).clone() }))),
        _ => Err(Error::internal("the program of an INSERT belongs to another statement")),
    };
    let body = execution.connection.preemptible().run(with_input).await?;
    run_change(execution, &body, context).await
}
