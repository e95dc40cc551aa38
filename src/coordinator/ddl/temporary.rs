//! What DDL does differently for temporary objects, and how DISCARD and commits drop or empty them (see `state/temporary.rs`).

use super::catalog_edit::edit_catalog;
use crate::{
    base::{
        ids::{KeyspaceId, StorageId},
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{
        Catalog, Engine, Node, Object, Placement, Relation, TEMPORARY_KEYSPACE, TEMPORARY_SCHEMA,
        temporary_rows::StorageBlock,
    },
    coordinator::{
        execution::{Execution, nested, sequences::before_retry},
        state::{cancel::Cancel, connection::Connection, shared::Core},
    },
    error::{Effect, Error, Result},
    kv::{Transaction, WriteBatch},
    sql::{define::CreateTable, names::quote, syntax::table_change::OnCommit},
};
use std::time::Duration;

/// How long a reservation of storages waits for that of another core.
const RESERVATION_WAIT: Duration = Duration::from_secs(5);

/// Creates the session's temporary schema.
pub(super) async fn create_schema(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    connection.begin_definition_of(true).await?;
    let (database, process_id) = (connection.database, connection.process_id);
    let counters = connection.temporary.counters.clone();
    connection.catalog_mut()?.add_temporary_schema(database, process_id, counters);
    Ok(())
}

/// The keyspace of a new temporary table. Fails for options that only the shared catalog can tell tablets of.
pub(super) fn keyspace_for(create: &CreateTable) -> Result<KeyspaceId> {
    if create.placement == Placement::default() && create.engine == Engine::default() {
        return Ok(TEMPORARY_KEYSPACE);
    }
    Err(Error::unsupported("a temporary table with options of partitioning, replication or engine")
        .with_hint("Leave the options out, or make the table permanent."))
}

/// A storage for a temporary table.
pub(super) async fn new_storage(connection: &mut Connection) -> Result<StorageId> {
    let (core, cancel) = (connection.core.clone(), connection.cancel.clone());
    let began = core.shard.env().now();
    loop {
        if let Some(storage) = connection.temporary.take_storage(core.shard.temporary_storages()) {
            return Ok(storage);
        }
        if let Err(error) = reserve_storages(&core, &cancel).await {
            // A reservation that has committed unnoticed only leaves a gap.
            before_retry(&core, &cancel, began, error).await.map_err(|error| error.with_effect(Effect::NotDone))?;
        }
    }
}

/// Reserves the next block of storages for this node, in a transaction of its own.
async fn reserve_storages(core: &Core, cancel: &Cancel) -> Result<()> {
    let mut transaction = cancel.race(Transaction::begin_current(core.shard.kv())).await?;
    let count = cancel.race(transaction.get(StorageBlock::count_key())).await?.map_or(Ok([0; 4]), <[u8; 4]>::try_from);
    let block = StorageBlock(u32::from_be_bytes(count.map_err(|_| Error::corrupt("a count of storages is broken"))?));
    let storages = block.storages().ok_or_else(|| {
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the cluster has had too many temporary tables")
            .with_hint("Restore a logical backup into a new cluster.")
    })?;
    let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
    for (key, number) in [(StorageBlock::count_key(), block.0 + 1), (block.owner_key(), core.shard.router().node().0)] {
        batch.push(Write { key, kind: WriteKind::Put(number.to_be_bytes().to_vec()) })?;
    }
    transaction.commit_with(batch, Some(RESERVATION_WAIT)).await?;
    core.shard.temporary_storages().add(storages);
    Ok(())
}

/// After a statement that has held no lock: others may have dropped what it has used since it was bound against `before`.
pub(super) fn follow_others(execution: &mut Execution<'_>, before: &Catalog) -> Result<()> {
    let connection = &mut *execution.connection;
    if connection.temporary.is_changed() && connection.catalog().version() != before.version() {
        connection.catalog_mut()?.mark_broken_since(before);
    }
    Ok(())
}

/// Fails if the transaction has made a permanent object depend on a temporary one.
pub(super) fn check_no_permanent_users(execution: &Execution<'_>) -> Result<()> {
    execution.connection.catalog_change().map_or(Ok(()), |change| change.current.check_no_permanent_users())
}

/// Remembers the ON COMMIT clause of a table that was just created.
pub(super) fn note_created(execution: &mut Execution<'_>, create: &CreateTable, before: &Catalog) {
    let Some(Relation::Table(id)) = execution.connection.catalog().relation(create.schema, &create.name) else {
        return;
    };
    match create.on_commit {
        // IF NOT EXISTS has found an older one.
        _ if before.table(id).is_some() => {}
        OnCommit::Drop => execution.connection.temporary.dropped_on_commit.push(id),
        OnCommit::DeleteRows => execution.connection.temporary.emptied_on_commit.push(id),
        OnCommit::PreserveRows => {}
    }
}

/// Carries out the ON COMMIT clauses, as the last work of a transaction.
pub async fn before_commit(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    let catalog = connection.catalog();
    let dropped = std::mem::take(&mut connection.temporary.dropped_on_commit);
    let dropped: Vec<Node> =
        dropped.into_iter().filter(|id| catalog.table(*id).is_some()).map(|id| Node::Object(id.0)).collect();
    let has_written = connection.kv().is_some_and(|kv| !kv.participants().is_empty());
    let emptied =
        connection.temporary.emptied_on_commit.iter().filter_map(|id| catalog.table(*id)).filter(|_| has_written);
    let emptied: Vec<_> = emptied.filter(|table| catalog.check_usable(table.id.0).is_ok()).cloned().collect();
    let emptied_ids = &connection.temporary.emptied_on_commit;
    let mut children = emptied_ids.iter().filter_map(|id| catalog.table(*id)).flat_map(|table| &table.referenced_by);
    let has_defined = connection.catalog_change().is_some() || connection.temporary.is_changed();
    if has_defined && children.any(|child| !emptied_ids.contains(child)) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported ON COMMIT and foreign key combination")
            .with_hint("A table that refers to one with ON COMMIT DELETE ROWS needs the same clause."));
    }
    if !dropped.is_empty() {
        drop_silently(execution, &dropped).await?;
    }
    for table in emptied {
        if !table.triggers.is_empty() || !table.referenced_by.is_empty() {
            // DELETE would fire triggers and check foreign keys.
            execution.connection.begin_definition_of(true).await?;
            let mut table = (*super::edit::current_table(execution, table.id)?).clone();
            table.storage = new_storage(execution.connection).await?;
            super::edit::replace_table(execution, table)?;
            continue;
        }
        let definer = execution.connection.set_definer(Some(catalog.owner(Object::Table(table.id))));
        let deleted =
            nested::run_sql(execution, &format!("DELETE FROM pg_temp.{}", quote(&table.name)), &[], Vec::new()).await;
        execution.connection.set_definer(definer);
        deleted?;
    }
    Ok(())
}

/// DISCARD TEMP.
pub async fn discard(execution: &mut Execution<'_>) -> Result<()> {
    let members = execution.connection.catalog().members_of(TEMPORARY_SCHEMA);
    let members: Vec<Node> = members.into_iter().map(Node::Object).collect();
    if members.is_empty() { Ok(()) } else { drop_silently(execution, &members).await }
}

async fn drop_silently(execution: &mut Execution<'_>, targets: &[Node]) -> Result<()> {
    execution.connection.begin_statement();
    edit_catalog(execution, |edit| edit.drop_objects(targets, true).map(|()| edit.effects.notices.clear())).await
}
