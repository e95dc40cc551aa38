//! Creates a session's temporary schema, and empties it on DISCARD and at commits (see `state/temporary.rs`).

use super::catalog_edit::edit_catalog;
use crate::{
    base::{features::Feature, ids::SchemaId},
    catalog::{Node, Object, Relation, Schema},
    coordinator::execution::{Execution, nested},
    error::Result,
    sql::{
        define::{CreateTable, OnCommit},
        names::quote,
    },
};

/// Adds the session's temporary schema to the transaction's catalog.
pub(super) async fn create_schema(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    connection.core.shard.router().require_feature(Feature::ApplicationSql)?;
    connection.begin_definition().await?;
    let (catalog, database, env) = (connection.catalog(), connection.database, connection.core.shard.env().clone());
    let is_free = |name: &str| catalog.resolve_schema(database, name).is_none();
    let name = connection.temporary.choose_name(connection.process_id, || env.random_u64(), is_free).to_owned();
    let catalog = connection.catalog_mut()?;
    let id = SchemaId(catalog.next_oid());
    catalog.put_schema(Schema { id, database, name });
    catalog.mark_application_sql();
    Ok(())
}

/// Remembers the ON COMMIT clause of a table that was just created.
pub(super) fn note_created(execution: &mut Execution<'_>, create: &CreateTable, first_oid: u32) {
    let Some(Relation::Table(id)) = execution.connection.catalog().relation(create.schema, &create.name) else {
        return;
    };
    match create.on_commit {
        // IF NOT EXISTS has found an older one.
        _ if id.0 < first_oid => {}
        OnCommit::Drop => execution.connection.temporary.dropped_on_commit.push(id),
        OnCommit::DeleteRows => execution.connection.temporary.emptied_on_commit.push(id),
        OnCommit::PreserveRows => {}
    }
}

/// Carries out the ON COMMIT clauses, as the last work of a transaction.
pub async fn before_commit(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    let (catalog, committed) = (connection.catalog(), connection.core.shard.catalog());
    let dropped = std::mem::take(&mut connection.temporary.dropped_on_commit);
    let dropped: Vec<Node> =
        dropped.into_iter().filter(|id| catalog.table(*id).is_some()).map(|id| Node::Object(id.0)).collect();
    // One that this transaction has dropped comes back if the commit fails.
    connection.temporary.emptied_on_commit.retain(|id| catalog.table(*id).or(committed.table(*id)).is_some());
    let has_written = connection.kv().is_some_and(|kv| !kv.participants().is_empty());
    let emptied =
        connection.temporary.emptied_on_commit.iter().filter_map(|id| catalog.table(*id)).filter(|_| has_written);
    let emptied: Vec<_> = emptied.cloned().collect();
    if !dropped.is_empty() {
        drop_silently(execution, &dropped).await?;
    }
    for table in emptied {
        if !table.triggers.is_empty() || !table.referenced_by.is_empty() {
            // DELETE would fire triggers and check foreign keys.
            execution.connection.lock_table(table.id).await?;
            execution.connection.begin_definition().await?;
            let mut table = (*super::edit::current_table(execution, table.id)?).clone();
            table.storage = super::edit::new_storage(execution)?;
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
    let (connection, catalog) = (&*execution.connection, execution.connection.catalog());
    let members =
        connection.temporary.schema(&catalog, connection.database).map(|schema| catalog.members_of(schema.id));
    let members: Vec<Node> = members.into_iter().flatten().map(Node::Object).collect();
    if members.is_empty() { Ok(()) } else { drop_silently(execution, &members).await }
}

async fn drop_silently(execution: &mut Execution<'_>, targets: &[Node]) -> Result<()> {
    execution.connection.begin_statement();
    edit_catalog(execution, |edit| edit.drop_objects(targets, true).map(|()| edit.effects.notices.clear())).await
}
