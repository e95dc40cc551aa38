//! Roles and privileges in SQL, by the rules of PostgreSQL 15, but with the CREATEROLE of later versions.
//!
//! [`check`] decides whether a role may run a planned statement. [`apply`] carries out the statements that manage roles, owners
//! and grants on a copy of the catalog, and makes their checks as it goes.

mod authorize;
mod built_in;
mod columns;
mod grants;
mod owners;
mod roles;

use crate::{
    base::{
        ids::{RoleId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, Object, Role, Verifier},
    error::{Error, Result},
    sql::{
        edit::dependent_indexes::of_dropped_configurations,
        syntax::access::{AccessStatement, RoleName},
    },
};

pub use super::actor::{Actor, Need, Scope};
pub use super::resolve::objects::find_role;
pub use authorize::{check, check_needs};
pub(super) use owners::check_transfer;
pub use roles::password_verifier;
pub(super) use roles::require_manager;

impl Scope<'_> {
    /// The role that a name or keyword means.
    pub(in crate::sql) fn role<'c>(&self, catalog: &'c Catalog, name: &RoleName) -> Result<&'c Role> {
        let id = match name {
            RoleName::Named(name) => return find_role(catalog, name, self.actor.session_name),
            RoleName::Public => return find_role(catalog, "public", ""),
            RoleName::CurrentUser => self.actor.role,
            RoleName::SessionUser => self.actor.session_role,
        };
        catalog.roles().get(id).ok_or_else(lost_role)
    }

    /// The same for an owner or grantee. `pg_database_owner` stands for the present owner of the session's database.
    pub(in crate::sql) fn holder(&self, catalog: &Catalog, name: &RoleName) -> Result<RoleId> {
        Ok(match self.role(catalog, name)?.id {
            RoleId::DATABASE_OWNER => catalog.owner(Object::Database(self.database)),
            id => id,
        })
    }

    /// Fails unless the actor may SET ROLE to this role.
    fn require_member(&self, catalog: &Catalog, role: RoleId) -> Result<()> {
        match catalog.roles().is_member(self.actor.role, role) {
            true => Ok(()),
            false => Err(denied(format!("must be member of role \"{}\"", name_of(catalog, role)))),
        }
    }
}

/// A statement that is being carried out.
struct Edit<'a> {
    catalog: Catalog,
    scope: Scope<'a>,
    /// For a new password; `None` if the statement is only tried out.
    salt: Option<[u8; Verifier::SALT_BYTES]>,
    notices: Vec<Error>,
    warnings: Vec<Error>,
}

impl Edit<'_> {
    fn notice(&mut self, message: String) {
        self.notices.push(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
    }
}

/// What a statement has made of the catalog, and what there is to tell about it.
pub struct Applied {
    pub catalog: Catalog,
    pub notices: Vec<Error>,
    pub warnings: Vec<Error>,
}

/// Carries out a statement. Without a `salt` it sets no password, which is enough to find out whether it is allowed.
pub fn apply(
    statement: &AccessStatement,
    catalog: &Catalog,
    scope: Scope<'_>,
    salt: Option<[u8; Verifier::SALT_BYTES]>,
) -> Result<Applied> {
    let mut edit = Edit { catalog: catalog.clone(), scope, salt, notices: Vec::new(), warnings: Vec::new() };
    match statement {
        AccessStatement::CreateRole { name, options } => roles::create(&mut edit, name, options),
        AccessStatement::AlterRole { role, options } => roles::alter(&mut edit, role, options),
        AccessStatement::RenameRole { name, new_name } => roles::rename(&mut edit, name, new_name),
        AccessStatement::DropRoles { names, if_exists } => roles::remove(&mut edit, names, *if_exists),
        AccessStatement::Membership(change) => roles::change_membership(&mut edit, change),
        AccessStatement::Privileges { change, targets } => grants::change(&mut edit, change, targets),
        AccessStatement::DefaultPrivileges { change, roles, schemas } => {
            grants::change_defaults(&mut edit, change, roles, schemas)
        }
        AccessStatement::SetOwner { kind, name, owner } => owners::set(&mut edit, *kind, name, owner),
        AccessStatement::ReassignOwned { roles, owner } => owners::reassign(&mut edit, roles, owner),
        AccessStatement::DropOwned { roles, cascade } => owners::drop_owned(&mut edit, roles, *cascade),
    }?;
    Ok(Applied { catalog: edit.catalog, notices: edit.notices, warnings: edit.warnings })
}

/// The tables that a statement would drop or change, which must be locked first.
pub fn dropped_tables(statement: &AccessStatement, catalog: &Catalog, scope: Scope<'_>) -> Vec<TableId> {
    if !matches!(statement, AccessStatement::DropOwned { .. }) {
        return Vec::new();
    }
    let Ok(after) = apply(statement, catalog, scope, None) else { return Vec::new() };
    let mut changed = after.catalog.tables_changed_since(catalog);
    changed.extend(of_dropped_configurations(catalog, &after.catalog).into_iter().map(|(table, _)| table));
    changed.into_iter().filter(|id| catalog.table(*id).is_some_and(|table| !table.is_companion())).collect()
}

fn name_of(catalog: &Catalog, role: RoleId) -> &str {
    catalog.roles().get(role).map_or("", |role| role.name.as_str())
}

fn denied(message: impl Into<String>) -> Error {
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Ask an administrator.")
}

fn lost_role() -> Error {
    denied("permission denied: the role of this session was dropped, renamed or revoked")
        .with_hint("Use RESET ROLE, or connect again.")
}

fn too_many(what: &str, max: usize) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("there can be at most {max} {what}"))
        .with_hint("Grant privileges to a few group roles, and drop the roles that are not used.")
}
