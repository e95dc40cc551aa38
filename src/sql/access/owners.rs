//! OWNER TO, REASSIGN OWNED and DROP OWNED, and what keeps a role from being dropped.

use super::{Edit, Scope, columns, denied, grants::find_object};
use crate::{
    base::{fiber, ids::RoleId, sqlstate::SqlState},
    catalog::{Acl, Catalog, Node, Object, ObjectKind, Privileges, Role, Security},
    error::{Error, Result},
    sql::{
        edit::drop_nodes,
        syntax::{
            access::RoleName,
            name::QualifiedName,
            target::{Kind, Target},
        },
    },
};

/// Objects that a message names.
const LISTED_MAX: usize = 100;

pub(super) fn set(edit: &mut Edit<'_>, kind: ObjectKind, name: &str, owner: &RoleName) -> Result<()> {
    let target = Target::named(
        if kind == ObjectKind::Schema { Kind::Schema } else { Kind::Database },
        QualifiedName::plain(name),
    );
    let (object, owner) = (find_object(edit, &target)?, edit.scope.holder(&edit.catalog, owner)?);
    check_transfer(&edit.catalog, &edit.scope, object, owner)?;
    // In PostgreSQL the schema `public` belongs to whoever owns the database.
    if let Object::Database(database) = object
        && let Some(public) = edit.catalog.resolve_schema(database, "public").map(|schema| Object::Schema(schema.id))
        && edit.catalog.owner(public) == edit.catalog.owner(object)
    {
        edit.catalog.set_owner(public, owner);
    }
    edit.catalog.set_owner(object, owner);
    Ok(())
}

/// Fails unless the actor may give an object to `owner`.
pub(in crate::sql) fn check_transfer(
    catalog: &Catalog,
    scope: &Scope<'_>,
    object: Object,
    owner: RoleId,
) -> Result<()> {
    let actor = scope.actor.role;
    catalog.require_owner(actor, object)?;
    if catalog.roles().is_superuser(actor) || catalog.owner(object) == owner {
        return Ok(());
    }
    scope.require_member(catalog, owner)?;
    if let Some(found) = crate::catalog::publication::by_oid(catalog, object.oid()) {
        return crate::sql::edit::publication::check_new_owner(catalog, found, owner);
    }
    match catalog.parent_of(object) {
        Some(schema @ Object::Schema(_)) => catalog.require(owner, schema, Privileges::CREATE),
        Some(database) => catalog.require(actor, database, Privileges::CREATE),
        None if catalog.roles().get(actor).is_some_and(|role| role.can_create_databases) => Ok(()),
        None => Err(denied("permission denied to change owner of database")),
    }
}

pub(super) fn reassign(edit: &mut Edit<'_>, roles: &[RoleName], owner: &RoleName) -> Result<()> {
    let (roles, owner) = (former_owners(edit, roles, "reassign")?, edit.scope.holder(&edit.catalog, owner)?);
    if !edit.catalog.roles().has_privileges_of(edit.scope.actor.role, owner) {
        return Err(denied("permission denied to reassign objects"));
    }
    // A schema is older than its tables, so it has its new owner when theirs is checked.
    for object in in_reach(edit, |security| roles.contains(&security.owner)) {
        fiber::charge(1_000);
        check_transfer(&edit.catalog, &edit.scope, object, owner)?;
        edit.catalog.set_owner(object, owner);
    }
    Ok(())
}

pub(super) fn drop_owned(edit: &mut Edit<'_>, roles: &[RoleName], cascade: bool) -> Result<()> {
    let roles = former_owners(edit, roles, "drop")?;
    let mut targets = Vec::new();
    for object in in_reach(edit, |security| roles.contains(&security.owner)) {
        let catalog = &mut edit.catalog;
        match object {
            Object::Database(_) => {}
            Object::Table(id)
                if catalog.table(id).is_some_and(|it| catalog.is_built_in(it) || catalog.is_divergent_ops(it)) =>
            {
                catalog.set_owner(object, RoleId::ADMINISTRATOR);
            }
            _ => targets.push(Node::Object(object.oid())),
        }
    }
    edit.notices.extend(drop_nodes(&mut edit.catalog, edit.scope, &targets, cascade)?);
    let is_mentioned = |acl: &Acl| roles.iter().any(|role| acl.mentions(*role));
    for object in in_reach(edit, |security| security.acl.as_ref().is_some_and(is_mentioned)) {
        let (owner, mut acl) = (edit.catalog.owner(object), edit.catalog.acl(object).into_owned());
        fiber::charge(100 * acl.grants().len());
        roles.iter().filter(|role| **role != owner).for_each(|role| acl.remove_grantee(*role));
        acl.remove_abandoned(owner);
        edit.catalog.set_acl(object, acl);
    }
    for object in in_reach(edit, |security| !security.columns.is_empty()) {
        columns::remove_abandoned(&mut edit.catalog, object, &roles);
    }
    leave_policies(edit, &roles);
    let database = edit.scope.database;
    let holders = edit.catalog.roles().iter().filter(|role| !role.default_privileges.is_empty());
    for holder in holders.map(|role| role.id).collect::<Vec<_>>() {
        edit.catalog.roles_mut().edit(holder, |holder| {
            let id = holder.id;
            holder.default_privileges.retain_mut(|defaults| {
                if defaults.database != database {
                    return true;
                }
                roles.iter().for_each(|role| defaults.acl.remove_grantee(*role));
                !roles.contains(&id) && (defaults.schema.is_none() || !defaults.acl.grants().is_empty())
            });
        });
    }
    Ok(())
}

/// Takes roles out of the policies of the session's database. A policy that is left without roles is dropped.
fn leave_policies(edit: &mut Edit<'_>, roles: &[RoleId]) {
    let (catalog, here) = (&edit.catalog, Object::Database(edit.scope.database));
    let naming = catalog.policies().filter(|(_, policy)| policy.roles.iter().any(|role| roles.contains(role)));
    let mut tables = Vec::from_iter(naming.map(|(table, _)| table));
    tables.dedup_by_key(|table| table.id);
    tables.retain(|table| catalog.ancestry(Object::Table(table.id)).any(|above| above == here));
    for mut table in Vec::from_iter(tables.into_iter().cloned()) {
        table.row_security.policies.retain_mut(|policy| {
            policy.roles.retain(|role| !roles.contains(role));
            !policy.roles.is_empty()
        });
        edit.catalog.put_table(table);
    }
}

/// The roles of REASSIGN OWNED or DROP OWNED, if the actor may act for them.
fn former_owners(edit: &Edit<'_>, names: &[RoleName], verb: &str) -> Result<Vec<RoleId>> {
    let checked = |name: &RoleName| {
        let role = edit.scope.role(&edit.catalog, name)?;
        if !edit.catalog.roles().has_privileges_of(edit.scope.actor.role, role.id) {
            return Err(denied(format!("permission denied to {verb} objects")));
        }
        if role.id == RoleId::ADMINISTRATOR {
            let message = format!(
                "cannot {verb} objects owned by role {} because they are required by the database system",
                role.name
            );
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("Name each object."));
        }
        Ok(role.id)
    };
    let mut roles: Vec<RoleId> = names.iter().map(checked).collect::<Result<_>>()?;
    roles.sort_unstable();
    roles.dedup();
    Ok(roles)
}

/// The chosen ones of all databases and of what lies in the session's, oldest first.
fn in_reach(edit: &Edit<'_>, is_chosen: impl Fn(&Security) -> bool) -> Vec<Object> {
    let (catalog, here) = (&edit.catalog, Object::Database(edit.scope.database));
    let chosen = catalog.secured_objects().filter(|security| is_chosen(security)).map(|security| security.object);
    chosen.filter(|it| it.kind() == ObjectKind::Database || catalog.ancestry(*it).any(|above| above == here)).collect()
}

/// Fails with 2BP01 if a role owns something or has privileges, in any database.
pub(super) fn check_unused(catalog: &Catalog, role: &Role) -> Result<()> {
    let objects = catalog.secured_objects().filter_map(|security| {
        let Security { object, owner, .. } = security;
        let is_mentioned = security.lists().any(|acl| acl.mentions(role.id));
        let how = if *owner == role.id { "owner of" } else { is_mentioned.then_some("privileges for")? };
        let database = catalog.ancestry(*object).last().filter(|top| top != object).and_then(|it| catalog.name_of(it));
        let place = database.map(|name| format!(" in database {name}")).unwrap_or_default();
        Some(format!("{how} {} {}{place}", catalog.kind_name(*object), catalog.name_of(*object)?))
    });
    let defaults = catalog.roles().iter().flat_map(|holder| {
        let own = holder.default_privileges.iter().filter(move |it| holder.id == role.id || it.acl.mentions(role.id));
        own.map(move |it| format!("default privileges on new {}s belonging to role {}", it.kind.name(), holder.name))
    });
    let policies = catalog.policies().filter(|(_, policy)| policy.roles.contains(&role.id));
    let policies = policies.map(|(table, policy)| format!("target of policy {} on table {}", policy.name, table.name));
    let lines: Vec<String> = objects.chain(policies).chain(defaults).take(LISTED_MAX).collect();
    if lines.is_empty() {
        return Ok(());
    }
    let message = format!("role \"{}\" cannot be dropped because some objects depend on it", role.name);
    Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_detail(lines.join("\n"))
        .with_hint("Use REASSIGN OWNED and DROP OWNED in each database first."))
}
