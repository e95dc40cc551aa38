//! CREATE INDEX CONCURRENTLY, REINDEX CONCURRENTLY, and the online change of an index's placement.
//!
//! The statement runs as several transactions, and locks the table only in the first and the last:
//!
//! 1. The index is added as [`IndexState::Building`]. The table's fence waits for the writers that do not know it, so every later
//!    write maintains it. No query reads it.
//! 2. The entries of the older rows are added in short transactions (`backfill.rs`).
//! 3. The index becomes valid. It gets a new `completed` oid, so transactions with an older snapshot do not read it.
//!
//! Both locks yield: while they wait for a long transaction, new writers go on. A change of placement and an automatic rebuild
//! on an `auto` table also wait for the READ COMMITTED sessions that use the table (`paused_lock.rs`).
//!
//! After a failure the index stays in the catalog as invalid, as in PostgreSQL.
//!
//! A GIN index that was recorded without entries takes the same steps in place, as [`IndexState::Filling`].

use super::{
    backfill::{backfill, is_transient},
    check_and_mark,
    edit::{
        change_parameters, change_table, current_table, free_name, has_other_writers, is_name_taken, next_oid,
        replace_table,
    },
    index::{declare_index, next_number, place_of, repoint_foreign_keys, stored_method},
    index_placement::{Alteration, KeyspaceChange},
    lock::{lock_in, lock_yielding},
    paused_lock::lock_paused,
};
use crate::{
    base::{ids::TableId, lock_mode::LockMode, sqlstate::SqlState},
    catalog::{Index, IndexMethod, IndexPlacement, IndexState, Table, TableKind},
    coordinator::{
        execution::Execution,
        jobs::{
            home,
            pause::{Pause, Purpose},
        },
    },
    error::{Error, Result},
    sql::bind::outdated_indexes::REBUILDER,
};
use std::time::Duration;

/// How often the last transaction is tried if it loses a leader or a deadlock, and the pause between two tries.
const COMMIT_TRIES_MAX: usize = 20;
const COMMIT_PAUSE: Duration = Duration::from_millis(200);
/// The SQLSTATE classes of failures that come from the cluster or the session, and not from the rows or the expressions of an index.
const OUTSIDE_CLASSES: [&str; 8] = ["08", "40", "53", "55", "57", "58", "72", "XX"];

/// Fails with 25001 for a statement that cannot be a part of a larger transaction.
pub fn check_alone(execution: &Execution<'_>, statement: &str) -> Result<()> {
    if execution.state.depth > 0 {
        let message = format!("{statement} cannot be executed from a function");
        return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
    }
    execution.connection.not_in_a_block(statement)
}

/// Whether earlier statements of the batch have changed anything.
pub fn has_changes(execution: &Execution<'_>) -> bool {
    let connection = &*execution.connection;
    connection.kv().is_some_and(|open| !open.participants().is_empty())
        || connection.transaction.as_ref().is_some_and(|open| open.pending.has_effects())
        || connection.temporary.is_changed()
        || connection.catalog_change().is_some_and(|change| *change.base != change.current.without_overlay())
}

/// If not, the index is built under the table's lock. Committing early must not commit earlier statements of the same batch.
pub fn is_possible(execution: &Execution<'_>, table: &Table, index: &Index) -> bool {
    let connection = &*execution.connection;
    !has_changes(execution)
        && stored_method(index.method).has_entries()
        && !index.deferral.is_deferrable()
        && table.kind != TableKind::Temporary
        && !has_other_writers(&connection.catalog(), table)
}

/// What a table is locked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Adds an index or changes its state.
    Declare,
    /// Replaces an index, whose entries foreign keys may have locked.
    Swap,
    /// Builds an index under the lock.
    Rebuild,
}

/// Locks a table and begins a change of the catalog, unless the transaction has done so.
pub async fn lock(execution: &mut Execution<'_>, id: TableId, step: Step) -> Result<()> {
    loop {
        let tablets = execution.connection.catalog().tablets();
        execution.connection.begin_statement();
        match step {
            Step::Declare | Step::Swap => lock_yielding(execution, id, step == Step::Declare).await?,
            Step::Rebuild => lock_in(execution, id, LockMode::Exclusive).await?,
        }
        execution.connection.begin_definition_of(id.is_temporary()).await?;
        if execution.connection.catalog().tablets() == tablets {
            return Ok(());
        }
        // Those that have come since have no fence yet.
        execution.connection.open_transaction().kv.invalidate_table_locks(&[id]);
    }
}

/// The statement holds the locks. The bounds are for an index with its own keyspace.
pub async fn create(execution: &mut Execution<'_>, id: TableId, index: Index, bounds: Vec<Vec<u8>>) -> Result<()> {
    build(execution, id, index, bounds, None).await
}

/// Whether the cluster itself runs the statement (`index_rebuilds`).
pub fn is_automatic(execution: &Execution<'_>) -> bool {
    execution.connection.settings.get("application_name").is_some_and(|name| name == REBUILDER)
}

/// The index that gets the entries of a copy.
#[derive(Clone, Copy)]
struct Original<'a> {
    oid: u32,
    /// What it declared when the copy was made.
    placement: Option<IndexPlacement>,
    alteration: Alteration<'a>,
}

/// Locks the table, within a pause if the rebuild needs one.
async fn lock_for(
    execution: &mut Execution<'_>,
    id: TableId,
    step: Step,
    alteration: Alteration<'_>,
) -> Result<Option<Pause>> {
    let purpose = match alteration.keyspace {
        KeyspaceChange::Keep => Purpose::Rebuild { is_automatic: is_automatic(execution) },
        KeyspaceChange::Remove | KeyspaceChange::Create(_) => Purpose::Placement,
    };
    match Pause::is_needed(&execution.connection.core, id, purpose) {
        true => lock_paused(execution, id, step).await.map(Some),
        false => lock(execution, id, step).await.map(|()| None),
    }
}

/// Builds a copy of an index, which then takes the place of the original.
pub async fn rebuild(execution: &mut Execution<'_>, id: TableId, oid: u32, alteration: Alteration<'_>) -> Result<()> {
    let pause = lock_for(execution, id, Step::Declare, alteration).await?;
    let table = current_table(execution, id)?;
    let old = &table.indexes[place_of(&table, oid)?];
    let is_automatic = is_automatic(execution);
    if is_automatic && alteration.keyspace != KeyspaceChange::Keep && old.declared_placement().is_some() {
        // The user has chosen while the table was not locked.
        return Ok(());
    }
    let name = free_name(&old.name, "", if is_automatic { REBUILDER } else { "ccnew" }, |name| {
        is_name_taken(execution, &table, name)
    });
    let copy = Index {
        name,
        constraint: false,
        copy_of: is_automatic.then_some(oid),
        ..alteration.applied(execution, &table, old)?
    };
    let original = Original { oid, placement: old.declared_placement(), alteration };
    build(execution, id, copy, Vec::new(), Some((original, pause))).await
}

/// Gives a GIN index that was recorded without entries its entries, or carries on with that. If it is interrupted, the index stays
/// as it is. If its expressions fail for a row, it becomes invalid, so that the row can still be changed.
pub async fn fill_in_place(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<()> {
    lock(execution, id, Step::Declare).await?;
    let mut table = Table::clone(&*current_table(execution, id)?);
    let place = place_of(&table, oid)?;
    if table.indexes[place].method == IndexMethod::Gin {
        let number = next_number(&mut table)?;
        let index = &mut table.indexes[place];
        (index.id, index.method, index.state) = (number, IndexMethod::Inverted, IndexState::Filling);
        replace_table(execution, table)?;
    }
    execution.connection.commit().await?;
    let filled = backfill(execution, id, oid).await;
    let is_outside = |error: &Error| OUTSIDE_CLASSES.iter().any(|class| error.state().as_str().starts_with(class));
    let state = match &filled {
        Ok(()) => IndexState::Valid,
        Err(error) if is_transient(error) || is_outside(error) => return filled,
        Err(_) => IndexState::Invalid,
    };
    conclude(execution, id, oid, Outcome::Filled(state)).await.and(filled)
}

async fn build(
    execution: &mut Execution<'_>,
    id: TableId,
    index: Index,
    bounds: Vec<Vec<u8>>,
    rebuilt: Option<(Original<'_>, Option<Pause>)>,
) -> Result<()> {
    let (before, name) = (execution.connection.catalog(), index.name.clone());
    let oid = declare_index(execution, id, Index { state: IndexState::Building, ..index })?;
    check_and_mark(execution, &before)?;
    super::temporary::check_no_permanent_users(execution)?;
    let table = current_table(execution, id)?;
    if let Some(keyspace) = table.indexes[place_of(&table, oid)?].keyspace {
        let topology = execution.connection.core.shard.control().topology();
        home::cut(execution.connection.catalog_mut()?, &topology, keyspace, bounds)?;
    }
    execution.connection.commit().await?;
    // This ends the pause.
    let replaces = rebuilt.map(|(original, _)| original);
    let error = match backfill(execution, id, oid).await {
        Ok(()) => match conclude(execution, id, oid, Outcome::Valid { replaces }).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        },
        Err(error) => error,
    };
    let invalid = Outcome::Invalid(replaces.map(|original| original.alteration).unwrap_or_default());
    // If this fails too, as after a cancel request, writes go on maintaining an index that no query reads.
    if execution.connection.cancel.check().is_ok() && conclude(execution, id, oid, invalid).await.is_err() {
        execution.connection.roll_back().await;
    }
    // The session must not run the statement again: its index exists now.
    Err(match is_transient(&error) {
        true => {
            let message = format!("could not build index \"{name}\": {}", error.message());
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("Use REINDEX, or drop the index.")
        }
        false => error,
    })
}

#[derive(Clone, Copy)]
enum Outcome<'a> {
    /// With the index whose entries it has rebuilt.
    Valid { replaces: Option<Original<'a>> },
    /// With what the build was to change.
    Invalid(Alteration<'a>),
    /// The state after [`IndexState::Filling`].
    Filled(IndexState),
}

/// The last transaction.
async fn conclude(execution: &mut Execution<'_>, id: TableId, oid: u32, outcome: Outcome<'_>) -> Result<()> {
    let mut tries = 1;
    loop {
        // It has only read.
        execution.connection.roll_back().await;
        match try_to_conclude(execution, id, oid, outcome).await {
            Err(error) if is_transient(&error) && tries < COMMIT_TRIES_MAX => tries += 1,
            concluded => return concluded,
        }
        execution.connection.roll_back().await;
        execution.connection.core.shard.env().sleep(COMMIT_PAUSE).await;
    }
}

async fn try_to_conclude(execution: &mut Execution<'_>, id: TableId, oid: u32, outcome: Outcome<'_>) -> Result<()> {
    let (step, alteration) = match outcome {
        Outcome::Valid { replaces: Some(original) } => (Step::Swap, original.alteration),
        Outcome::Invalid(alteration) => (Step::Declare, alteration),
        _ => (Step::Declare, Alteration::default()),
    };
    let _pause = lock_for(execution, id, step, alteration).await?;
    let table = current_table(execution, id)?;
    let (place, completed) = (place_of(&table, oid)?, Some(next_oid(execution, &table)?));
    match outcome {
        // REINDEX has completed it meanwhile.
        Outcome::Invalid(_) if table.indexes[place].state.is_built() => {}
        Outcome::Invalid(_) => {
            drop(change_table(execution, id, |table| table.indexes[place].state = IndexState::Invalid)?)
        }
        Outcome::Filled(_) if table.indexes[place].state != IndexState::Filling => {}
        Outcome::Filled(state) => {
            change_table(execution, id, |table| {
                (table.indexes[place].state, table.indexes[place].completed) = (state, completed);
            })?;
        }
        Outcome::Valid { replaces } => {
            let (kept, number) = (place_of(&table, replaces.map_or(oid, |it| it.oid))?, table.indexes[place].id);
            let (original, keyspace) = (&table.indexes[kept], table.indexes[place].keyspace);
            if replaces.is_some_and(|it| it.placement != original.declared_placement())
                || original.deferral != table.indexes[place].deferral
            {
                let message = format!("index \"{}\" was altered while its copy was being built", original.name);
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint(format!("Drop the index \"{}\".", table.indexes[place].name)));
            }
            let Alteration { set, reset, .. } = alteration;
            change_table(execution, id, |table| {
                let index = &mut table.indexes[kept];
                (index.id, index.state, index.completed) = (number, IndexState::Valid, completed);
                index.keyspace = keyspace;
                change_parameters(&mut index.parameters, set, reset);
                table.indexes.retain(|index| replaces.is_none() || index.oid != oid);
            })?;
            repoint_foreign_keys(execution, id, table.indexes[kept].id, number).await?;
        }
    }
    execution.connection.commit().await
}
