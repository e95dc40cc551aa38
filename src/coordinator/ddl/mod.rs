//! Changes of the catalog.
//!
//! A statement changes a copy of the catalog that belongs to its transaction; the commit makes it everybody's (see
//! `kv/transaction/catalog_change.rs`). Each existing table that is changed is fenced on every core: writers that have begun finish first, others wait
//! and are planned anew. All other objects are locked once the statement has run (`conflicts.rs`). New storages
//! are filled under the same transaction: a crash or a rollback leaves nothing behind. A statement on temporary objects alone
//! takes no lock, and changes only its session's catalog (`temporary.rs`).

mod access;
mod alter;
pub(crate) mod backfill;
pub(crate) mod catalog_edit;
pub(crate) mod column;
pub(crate) mod concurrent;
mod conflicts;
pub(crate) mod constraint;
pub(crate) mod duplicates;
mod early_sample;
mod edit;
pub(crate) mod erase;
pub(crate) mod expiry;
pub(crate) mod fill;
pub(crate) mod from_query;
mod index;
pub(crate) mod index_placement;
mod keyspace;
mod leader_zone;
pub(crate) mod like;
mod lock;
mod not_null;
mod older_definitions;
mod paused_lock;
mod publishing;
mod quorums;
mod replication;
mod restricted;
pub(crate) mod retype;
mod sample;
mod schema;
pub(crate) mod sequence;
mod table;
pub(crate) mod temporary;

use crate::{
    base::{boxed::boxed, sqlstate::SqlState, value::Value},
    catalog::{Catalog, ObjectKind, defaults},
    coordinator::execution::{Execution, nested::tables_in_use, plan::CachedPlan},
    error::{Error, Result},
    kv::CatalogAccess,
    sql::{
        define::Define,
        edit::MISSING_TEMPORARY_SCHEMA,
        statement::{Body, Statement},
        syntax::{access::AccessStatement, table_change::AlterTable},
    },
};
use alter::alter_table;
use conflicts::Nesting;
pub use conflicts::run_define_with;
use edit::skipping;
use index::create_index;
use lock::tables_changed;
use schema::{create_database, create_schema, drop_database};
use std::sync::Arc;
use table::{create_table, truncate};

/// Runs a DDL statement once; gives the command tag.
async fn attempt(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    values: &[Value],
    nesting: Nesting,
) -> Result<String> {
    let (statement, sampled) = boxed(sample_and_lock(execution, plan, nesting)).await?;
    let define = as_define(&statement)?;
    let (mut before, mut tag) = (execution.connection.catalog(), tag_of(define).to_owned());
    check_not_built_in(define, &execution.connection.catalog())?;
    schema::require_own_database(execution)?;
    match define {
        Define::Edit(statement) => {
            tag = catalog_edit::run_edit(execution, &**statement, (plan.parameters(), values), nesting).await?;
            // What other transactions have committed during its waits is no work of this statement.
            if let Some(change) =
                execution.connection.catalog_change().filter(|it| it.base.version() != before.version())
            {
                before = change.pinned().unwrap_or(&change.current).clone();
            }
        }
        Define::Access(statement) => access::change_access(execution, statement).await?,
        Define::CreateDatabase { name, owner, defaults, locale } => {
            create_database(execution, name, *owner, (*defaults, locale))?
        }
        Define::DropDatabase { name, if_exists } => drop_database(execution, name, *if_exists).await?,
        Define::CreateSchema { name, if_not_exists, owner } => create_schema(execution, name, *if_not_exists, *owner)?,
        Define::CreateTable(create) => {
            create_table(execution, create).await?;
            temporary::note_created(execution, create, &before);
        }
        Define::Truncate { tables, cascaded, cascade, restart_identity } => {
            truncate(execution, (tables, *cascaded), *cascade, *restart_identity).await?
        }
        Define::Reindex(reindex) => index::reindex(execution, reindex).await?,
        Define::AlterIndex { table, name, set, reset } => {
            boxed(index_placement::alter_index(execution, *table, name, (set, reset))).await?
        }
        Define::CreateIndex(create) => create_index(execution, create, sampled).await?,
        Define::AlterTable { table, actions } => alter_table(execution, *table, actions).await?,
        Define::AlterMissingTable { name } => {
            let message = format!("relation \"{name}\" does not exist, skipping");
            skipping(execution, SqlState::SUCCESSFUL_COMPLETION, message);
        }
    }
    if !matches!(define, Define::Edit(_)) {
        access::check_type_usage(execution, &before)?;
        temporary::follow_others(execution, &before)?;
    }
    if matches!(tag_of(define), "ALTER SEQUENCE" | "ALTER TABLE" | "TRUNCATE TABLE") {
        boxed(super::execution::sequences::sequence_changes::lock_altered(execution.connection, &before)).await?;
    }
    boxed(older_definitions::keep_meanings(execution, &before)).await?;
    tables_in_use::check_unchanged(execution, &before, &tag)?;
    temporary::check_no_permanent_users(execution)?;
    check_and_mark(execution, &before)?;
    publishing::review(execution, &before, nesting == Nesting::Outermost)?;
    access::audit(execution, define, plan.parsed());
    if let Define::AlterTable { table, actions } = define
        && matches!(actions[..], [AlterTable::SetReplication { .. }])
    {
        boxed(replication::finish(execution, *table)).await?;
    }
    Ok(tag)
}

/// Runs [`lock_for`], and once more after a concurrent build has sampled its bounds.
async fn sample_and_lock(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    nesting: Nesting,
) -> Result<(Arc<Statement>, Option<early_sample::Sampled>)> {
    let admitted = Arc::clone(&plan.last_shared());
    if let Body::Define(Define::DropDatabase { name, .. }) = &admitted.body {
        boxed(schema::require_unused(execution, name)).await?;
    }
    let statement = lock_for(execution, plan, nesting, true).await?;
    if let Body::Define(Define::CreateIndex(create)) = &statement.body
        && create.concurrently
        && !execution.connection.open_transaction().kv.has_locked_table(create.table)
    {
        let sampled = boxed(early_sample::take(execution, create)).await?;
        return Ok((lock_for(execution, plan, nesting, false).await?, sampled));
    }
    Ok((statement, None))
}

/// Waits until no other transaction writes to the tables that a statement changes, and pins the catalog; gives the statement
/// as bound to that version.
async fn lock_for(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    nesting: Nesting,
    may_sample: bool,
) -> Result<Arc<Statement>> {
    let mut locked = None;
    loop {
        let catalog = execution.connection.catalog();
        let statement = plan.statement(execution.connection).await?;
        let define = as_define(&statement)?;
        execution.connection.check_writable(tag_of(define))?;
        let tables = execution.connection.with_scope(&catalog, |scope| tables_changed(define, &catalog, scope));
        // Fences carry the number of their statement, by which a savepoint tells those that came after it.
        execution.connection.begin_statement();
        if matches!(define, Define::Edit(_)) {
            // It finds and locks its tables itself.
            return Ok(statement);
        }
        if let Define::CreateTable(create) = define
            && (create.schema == MISSING_TEMPORARY_SCHEMA || catalog.is_temporary(create.schema))
        {
            execution.connection.check_unrestricted("create temporary table")?;
        }
        if matches!(define, Define::CreateTable(create) if create.schema == MISSING_TEMPORARY_SCHEMA) {
            temporary::create_schema(execution).await?;
            continue;
        }
        if locked.as_ref() == Some(&tables) && execution.connection.catalog().version() == catalog.version() {
            return Ok(statement);
        }
        nesting.set_pinned(execution.connection, false);
        for &table in &tables {
            lock::lock_for_statement(execution, define, table, may_sample).await?;
        }
        let only_temporary = match define {
            Define::CreateTable(create) => catalog.is_temporary(create.schema),
            Define::Access(_) | Define::DropDatabase { .. } => false,
            _ => !tables.is_empty() && tables.iter().all(|table| table.is_temporary()),
        };
        match define {
            Define::Access(it) if tables.is_empty() && !draws_ids(it) => {
                execution.connection.begin_definition(CatalogAccess::Metadata).await?
            }
            _ => execution.connection.begin_definition_of(only_temporary).await?,
        }
        nesting.set_pinned(execution.connection, true);
        let current = execution.connection.catalog();
        if current.version() == catalog.version() {
            return Ok(statement);
        }
        if current.tablets() != catalog.tablets() {
            // Those that have come since have no fence yet.
            execution.connection.open_transaction().kv.invalidate_table_locks(&tables);
        }
        locked = (!only_temporary && current.tablets() == catalog.tablets()).then_some(tables);
    }
}

fn draws_ids(statement: &AccessStatement) -> bool {
    match statement {
        // A built-in function gets an oid with its first grant.
        AccessStatement::Privileges { change, .. } => change.kind == ObjectKind::Function,
        _ => matches!(statement, AccessStatement::CreateRole { .. }),
    }
}

/// Fails with 42501 for a statement that would drop or alter `system.divergent_ops`, whose rows only DELETE and TRUNCATE remove.
fn check_not_built_in(define: &Define, catalog: &Catalog) -> Result<()> {
    let tables = match define {
        Define::AlterTable { table, .. } => std::slice::from_ref(table),
        _ => &[],
    };
    if !tables.iter().filter_map(|id| catalog.table(*id)).any(|table| catalog.is_divergent_ops(table)) {
        return Ok(());
    }
    let error = Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "system.divergent_ops cannot be dropped or altered");
    Err(error.with_hint("Remove its rows with DELETE."))
}

/// Fails if the statement has added a unique key that no node can enforce. If it has added something that an old build could
/// misread, the catalog gets a marker row that they refuse.
fn check_and_mark(execution: &mut Execution<'_>, before: &Catalog) -> Result<()> {
    let catalog = execution.connection.catalog();
    crate::sql::bind::row_comparison::check_unique_keys(&catalog, before)?;
    let is_shared = execution.connection.catalog_change().is_some();
    if is_shared && !catalog.has_application_sql() && catalog.needs_application_sql(before) {
        execution.connection.catalog_mut()?.mark_application_sql();
    }
    if is_shared && !defaults::is_marked(&catalog) && defaults::needs_mark(&catalog, before) {
        defaults::mark(execution.connection.catalog_mut()?);
    }
    Ok(())
}

fn as_define(statement: &Statement) -> Result<&Define> {
    match &statement.body {
        Body::Define(define) => Ok(define),
        _ => Err(Error::internal("not a change of the catalog")),
    }
}

fn tag_of(define: &Define) -> &'static str {
    match define {
        Define::Access(statement) => statement.tag(),
        Define::Edit(statement) => statement.tag(),
        Define::CreateDatabase { .. } => "CREATE DATABASE",
        Define::DropDatabase { .. } => "DROP DATABASE",
        Define::CreateSchema { .. } => "CREATE SCHEMA",
        Define::CreateTable(_) => "CREATE TABLE",
        Define::Truncate { .. } => "TRUNCATE TABLE",
        Define::CreateIndex(_) => "CREATE INDEX",
        Define::Reindex(_) => "REINDEX",
        Define::AlterIndex { .. } => "ALTER INDEX",
        Define::AlterTable { .. } | Define::AlterMissingTable { .. } => "ALTER TABLE",
    }
}
