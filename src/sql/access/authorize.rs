//! Whether a role may run a planned statement.
//!
//! The binder notes what a statement needs of each table that it names. What DDL and utility statements need beyond that is
//! decided here, in matches without a default arm, so a new kind of statement does not compile until it has a rule.

use super::{Need, Scope, apply, denied, lost_role, owners::check_transfer};
use crate::{
    base::{
        ids::{RoleId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, Object, Privileges},
    error::Result,
    sql::{
        define::{CreateTable, Define},
        statement::{Body, Statement},
        syntax::table_change::AlterTable,
        system::placement,
        utility::Utility,
    },
};

/// Fails with 42501 unless a role, and the owners of the views that it uses, have the privileges.
pub fn check_needs(needs: &[Need], catalog: &Catalog, role: RoleId) -> Result<()> {
    let is_superuser = !needs.is_empty() && catalog.roles().is_superuser(role);
    needs.iter().try_for_each(|need| match *need {
        Need::ThroughView(owner, object, privileges) => {
            catalog.require_on_relation(owner.unwrap_or(role), object, privileges)
        }
        Need::Column(owner, object, column, privilege) if is_needed(needs, object, privilege) => {
            catalog.require_on_column(owner.unwrap_or(role), object, column, privilege)
        }
        Need::Column(..) => Ok(()),
        Need::Superuser(owner, _) if catalog.roles().is_superuser(owner.unwrap_or(role)) => Ok(()),
        Need::Superuser(_, name) => Err(denied(format!("permission denied for table {name}"))),
        _ if is_superuser => Ok(()),
        Need::Table(table, privileges) => {
            catalog.require_schema_of(role, table.0)?;
            catalog.require_on_relation(role, Object::Table(table), privileges)
        }
        Need::Named(object, privileges) => catalog
            .require_schema_of(role, object.oid())
            .and_then(|()| catalog.require_on_relation(role, object, privileges)),
        Need::Routine { oid, .. } | Need::BuiltIn(oid) => {
            catalog.require(role, Object::Routine(oid), Privileges::EXECUTE)
        }
    })
}

/// Whether a statement needs a privilege on a relation. A write through a view binds columns that it may never read.
fn is_needed(needs: &[Need], relation: Object, privilege: Privileges) -> bool {
    needs.iter().any(|need| match *need {
        Need::Table(table, needed) => Object::Table(table) == relation && needed.contains(privilege),
        Need::Named(object, needed) | Need::ThroughView(_, object, needed) => {
            object == relation && needed.contains(privilege)
        }
        _ => false,
    })
}

/// Fails with 42501 unless the session's role may run the statement.
pub fn check(statement: &Statement, catalog: &Catalog, scope: Scope<'_>) -> Result<()> {
    let role = scope.actor.role;
    if catalog.roles().is_superuser(role) {
        return check_needs(&statement.needs, catalog, role);
    }
    let is_about_session = matches!(&statement.body, Body::Utility(utility) if is_about_session(utility));
    if catalog.roles().get(role).is_none() && !is_about_session {
        return Err(lost_role());
    }
    check_needs(&statement.needs, catalog, role)?;
    match &statement.body {
        Body::Define(define) => check_define(define, catalog, scope),
        Body::Utility(Utility::Show(Some(name))) if name == "jobs" => Err(denied("must be superuser to show jobs")),
        Body::Utility(_)
        | Body::Explain(_)
        | Body::Query(_)
        | Body::PointRead(_)
        | Body::Insert(_)
        | Body::Write(_)
        | Body::Update(_)
        | Body::Delete(_)
        | Body::ChangeFound(_) => Ok(()),
    }
}

/// Whether a session that has lost its role may still run it. The others have their needs, prepare a statement that is checked by
/// itself, or skip the tables of other owners.
fn is_about_session(utility: &Utility) -> bool {
    match utility {
        Utility::SetTransaction(_)
        | Utility::SetSnapshot(_)
        | Utility::SetSessionCharacteristics(_)
        | Utility::Set { .. }
        | Utility::Reset(_)
        | Utility::Show(_)
        | Utility::Close(_)
        | Utility::Deallocate(_)
        | Utility::Discard
        | Utility::DiscardSequences
        | Utility::Unlisten(_)
        | Utility::Accepted(_)
        | Utility::Empty => true,
        other => other.is_transaction_control(),
    }
}

fn check_define(define: &Define, catalog: &Catalog, scope: Scope<'_>) -> Result<()> {
    let role = scope.actor.role;
    let require_owner = |object: Option<Object>| object.map_or(Ok(()), |object| catalog.require_owner(role, object));
    match define {
        Define::CreateDatabase { owner, .. } => match catalog.roles().get(role) {
            Some(actor) if actor.can_create_databases => scope.require_member(catalog, *owner),
            _ => Err(denied("permission denied to create database")),
        },
        Define::DropDatabase { name, .. } => require_owner(catalog.database(name).map(|it| Object::Database(it.id))),
        Define::CreateSchema { name, owner, .. } => {
            catalog.require(role, Object::Database(scope.database), Privileges::CREATE)?;
            // Its owner would get the records of the key-value calls, or the rows that a failover has lost.
            let existing = catalog.resolve_schema(scope.database, name);
            if name == placement::SCHEMA || existing.is_some_and(|schema| catalog.is_built_in_schema(schema.id)) {
                return Err(denied(format!("must be superuser to create schema {name}")));
            }
            scope.require_member(catalog, *owner)
        }
        Define::CreateTable(create) => check_create_table(create, catalog, scope),
        Define::Reindex(reindex) => {
            reindex.tables.iter().try_for_each(|table| catalog.require_maintainer(role, *table))
        }
        Define::AlterIndex { table, .. } => require_owner(table.map(Object::Table)),
        Define::CreateIndex(create) => {
            catalog.require_owner(role, Object::Table(create.table))?;
            require_create_beside(catalog, role, create.table)
        }
        Define::AlterTable { table, actions } => {
            catalog.require_owner(role, Object::Table(*table))?;
            actions.iter().try_for_each(|action| match action {
                AlterTable::SetOwner(owner) => check_transfer(catalog, &scope, Object::Table(*table), *owner),
                action if action.creates_relation() => require_create_beside(catalog, role, *table),
                _ => Ok(()),
            })
        }
        // Tried out first, so that a statement that is not allowed takes no locks.
        Define::Access(statement) => match apply(statement, catalog, scope, None) {
            Err(error) if error.state() == SqlState::INSUFFICIENT_PRIVILEGE => Err(error),
            _ => Ok(()),
        },
        // It checks as it runs.
        Define::Edit(_) => Ok(()),
        Define::Truncate { tables, restart_identity: true, .. } => {
            let mut sequences = tables.iter().flat_map(|table| catalog.owned_sequences(*table));
            sequences.try_for_each(|oid| catalog.require_owner(role, Object::Sequence(oid)))
        }
        Define::Truncate { .. } | Define::AlterMissingTable { .. } => Ok(()),
    }
}

fn check_create_table(create: &CreateTable, catalog: &Catalog, scope: Scope<'_>) -> Result<()> {
    crate::sql::edit::require_create(catalog, scope, create.schema)?;
    let role = scope.actor.role;
    let columns = create.columns.iter().map(|column| column.name.as_str());
    match catalog.records_table().filter(|_| catalog.displaces_records(create.schema, &create.name, columns)) {
        Some(renamed) => catalog.require_owner(role, Object::Table(renamed.id)),
        None => Ok(()),
    }
}

/// For a statement that takes a new name in the schema of a table.
fn require_create_beside(catalog: &Catalog, role: RoleId, table: TableId) -> Result<()> {
    catalog.parent_of(Object::Table(table)).map_or(Ok(()), |schema| catalog.require(role, schema, Privileges::CREATE))
}
