//! Creates a session's temporary schema, and empties it on DISCARD and at commits (see `state/temporary.rs`).

use super::catalog_edit::edit_catalog;
use crate::{
    base::{features::Feature, ids::SchemaId, sqlstate::SqlState},
    catalog::{Node, Object, Relation, Schema},
    coordinator::{
        execution::{Execution, nested, plan::CachedPlan},
        state::{connection::Connection, temporary::CATALOG_WAIT, transaction::SessionTransaction},
    },
    error::{Effect, Error, Result},
    sql::{
        define::{CreateTable, OnCommit},
        edit::MISSING_TEMPORARY_SCHEMA,
        names::quote,
    },
};

/// Whether IF NOT EXISTS finds a temporary relation. No other session changes those, so that needs no lock.
pub(super) fn is_skipped(execution: &Execution<'_>, create: &CreateTable) -> bool {
    let catalog = execution.connection.catalog();
    create.if_not_exists
        && catalog.is_temporary(create.schema)
        && catalog.relation(create.schema, &create.name).is_some()
}

/// Whether a table is created in a transaction of its own, so that a longer one does not hold the lock of the catalog for it.
pub(super) fn is_created_apart(execution: &Execution<'_>, create: &CreateTable) -> bool {
    let connection = &*execution.connection;
    (create.schema == MISSING_TEMPORARY_SCHEMA || connection.catalog().is_temporary(create.schema))
        && connection.catalog_change().is_none()
        && create.steps.iter().all(|step| step.parent().is_none())
        && (execution.state.depth > 0 || !execution.state.last_in_batch || connection.not_in_a_block("").is_err())
}

/// Runs CREATE TABLE and commits it. The session drops the table again if its own transaction does not commit. `None` if another
/// transaction is changing the catalog.
pub(super) async fn create_table_apart(execution: &mut Execution<'_>, plan: &CachedPlan) -> Result<Option<String>> {
    execution.connection.check_writable("CREATE TABLE")?;
    let Some(outer) = begin_apart(execution.connection).await? else { return Ok(None) };
    let before = execution.connection.catalog();
    let created = super::run_in_transaction(execution, plan, &[]).await;
    let connection = &mut *execution.connection;
    let tables = connection.catalog().tables_changed_since(&before);
    let statement = outer.kv.statement();
    connection.temporary.unconfirmed.extend(tables.into_iter().map(|table| (statement, table)));
    end_apart(connection, outer, created).await.map(Some)
}

/// Suspends the session's transaction for one that has locked the catalog, and returns it. It does not wait long, since a deadlock between the
/// holder of the lock and the session's transaction would not be noticed.
async fn begin_apart(connection: &mut Connection) -> Result<Option<SessionTransaction>> {
    connection.begin_statement();
    let (mut own, cancel) = (SessionTransaction::begin(connection.core.shard.kv()), connection.cancel.clone());
    own.started_micros = connection.open_transaction().started_micros;
    match own.kv.lock_catalog(Some(CATALOG_WAIT), cancel.requested()).await {
        Ok(()) => Ok(connection.transaction.replace(own)),
        Err(error) if error.state() == SqlState::LOCK_NOT_AVAILABLE => Ok(None),
        Err(error) => Err(error),
    }
}

async fn end_apart<T>(connection: &mut Connection, mut outer: SessionTransaction, outcome: Result<T>) -> Result<T> {
    outer.audited.append(&mut connection.open_transaction().audited);
    let Some(own) = connection.transaction.replace(outer) else { return outcome };
    match outcome {
        // Whether it has committed or not, the session's transaction fails and takes the table with it.
        Ok(value) => own.kv.commit().await.map(|()| value).map_err(|error| error.with_effect(Effect::NotDone)),
        Err(error) => {
            own.kv.rollback().await;
            Err(error)
        }
    }
}

/// Before DDL: drops the tables of rolled-back transactions that are still there.
pub(super) async fn drop_abandoned(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    if connection.catalog_change().is_none() {
        connection.temporary.drop_abandoned(connection.core.shard.kv()).await;
    }
    let left = connection.temporary.abandoned_in(&connection.catalog());
    if left.is_empty() { Ok(()) } else { drop_silently(execution, &left).await }
}

/// Creates the session's temporary schema, if possible in a transaction of its own.
pub(super) async fn create_schema(execution: &mut Execution<'_>) -> Result<()> {
    let connection = &mut *execution.connection;
    connection.core.shard.router().require_feature(Feature::ApplicationSql)?;
    if connection.catalog_change().is_none()
        && let Some(outer) = begin_apart(connection).await?
    {
        let added = add_schema(connection);
        return end_apart(connection, outer, added).await;
    }
    connection.begin_definition().await?;
    add_schema(connection)
}

fn add_schema(connection: &mut Connection) -> Result<()> {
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
    let emptied_ids = &connection.temporary.emptied_on_commit;
    let mut children = emptied_ids.iter().filter_map(|id| catalog.table(*id)).flat_map(|table| &table.referenced_by);
    if connection.catalog_change().is_some() && children.any(|child| !emptied_ids.contains(child)) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported ON COMMIT and foreign key combination")
            .with_hint("A table that refers to one with ON COMMIT DELETE ROWS needs the same clause."));
    }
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
