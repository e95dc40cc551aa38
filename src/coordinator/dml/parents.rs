//! Writes the row of an INSERT program that has foreign keys, with the locks of the write pipeline and in its order: first the row,
//! and then KEY SHARE on each parent. In autocommit, one call does it all if the row and its parents are on one tablet.

use super::{Reference, journaling::record_if_published, one_row::commits_alone, pipeline::is_replica};
use crate::{
    base::{
        boxed::boxed,
        ids::TabletId,
        lock_mode::{LockWait, RowLockMode},
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Table},
    coordinator::execution::{
        Execution,
        write::{batch_for, send_in_row_order},
    },
    error::{Effect, Error, Result},
    kv::{KeyState, outcome_unknown},
    rpc::calls::{CommitChild, CommitResult},
    sql::program::{InsertProgram, Parent},
    txn::{TableUse, TableUses},
};

/// The row that a foreign key refers to.
pub struct ParentRow<'a> {
    parent: &'a Parent,
    tablet: TabletId,
    key: Vec<u8>,
}

/// The parents that a new row must have. After `None` the general plan must insert it.
#[inline]
pub fn parents_of<'a>(
    execution: &Execution<'_>,
    program: &'a InsertProgram,
    row: &[Value],
    catalog: &Catalog,
) -> Option<Vec<ParentRow<'a>>> {
    let mut rows = Vec::new();
    if program.parents.is_empty() || program.table.foreign_keys_disabled || is_replica(execution) {
        return Some(rows);
    }
    for parent in program.parents.iter().filter(|parent| !parent.exempts(row)) {
        let (tablet, key) = parent.locate(row, catalog)?;
        rows.push(ParentRow { parent, tablet, key });
    }
    Some(rows)
}

/// Makes the writes of a row, and fails unless its parents exist. `tablet` is that of all writes, if they have one.
pub async fn insert_child(
    execution: &mut Execution<'_>,
    (program, row): (&InsertProgram, &[Value]),
    (tablet, mut writes): (Option<TabletId>, Vec<Write>),
    parents: Vec<ParentRow<'_>>,
) -> Result<()> {
    let (table, router) = (&*program.table, execution.connection.core.shard.router());
    let may_commit = commits_alone(execution);
    if let Some(tablet) = tablet.filter(|tablet| may_commit && parents.iter().all(|it| it.tablet == *tablet)) {
        let snapshot = router.tablets().own().begin_snapshot();
        let tables = Vec::from_iter(parents.iter().map(|it| &*it.parent.table).chain([table]).map(TableUse::of));
        let keys = parents.iter().map(|it| it.key.clone()).collect();
        let copy = router.leaders_can_change().then(|| writes.clone());
        let tables = TableUses::planned(tables, execution.state.checked_catalog);
        let call = CommitChild { snapshot: snapshot.timestamp(), writes, tables, parents: keys };
        match (execution.connection.cancel.race_commit(router, router.call(tablet, call)).await, copy) {
            (Ok(CommitResult::Committed(at)), _) => {
                router.note_commit(at);
                return Ok(());
            }
            (Ok(CommitResult::Locked(unsent)), _) => writes = unsent,
            // A transaction waits for the election, and can be cancelled meanwhile.
            (Err(error), Some(copy)) if error.has_lost_leader() && error.effect() == Effect::NotDone => writes = copy,
            (Err(error), _) => return Err(outcome_unknown(error)),
        }
    }
    boxed(write_and_lock(execution, (program, row), writes, parents)).await
}

async fn write_and_lock(
    execution: &mut Execution<'_>,
    (program, row): (&InsertProgram, &[Value]),
    writes: Vec<Write>,
    parents: Vec<ParentRow<'_>>,
) -> Result<()> {
    let table = &*program.table;
    execution.transaction().begin_statement();
    record_if_published(execution.connection, program, &writes).await?;
    let mut pending = batch_for(execution.connection, table);
    pending.push_all(writes)?;
    send_in_row_order(execution, &mut pending).await?;
    for ParentRow { parent, key, .. } in parents {
        let states =
            execution.connection.lock_rows(&parent.table, vec![key], RowLockMode::KeyShare, LockWait::Wait).await?;
        if states != [KeyState::Locked] {
            return Err(violation(execution, (table, row), parent));
        }
    }
    Ok(())
}

fn violation(execution: &Execution<'_>, (table, row): (&Table, &[Value]), parent: &Parent) -> Error {
    let Some(reference) = Reference::find(execution.connection.catalog(), table.id, parent.oid) else {
        return crate::txn::stale_snapshot().with_stale_catalog();
    };
    let values = Vec::from_iter(reference.child_positions.iter().filter_map(|position| row.get(*position).cloned()));
    reference.not_present(execution, &values)
}
