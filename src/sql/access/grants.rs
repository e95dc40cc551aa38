//! GRANT and REVOKE of privileges, and ALTER DEFAULT PRIVILEGES.

use super::{
    Edit, denied,
    statement::{PrivilegeChange, RoleName, Targets},
    too_many,
};
use crate::{
    base::{
        fiber,
        ids::{RoleId, SchemaId},
        limits::GRANTS_MAX,
        sqlstate::SqlState,
    },
    catalog::{Acl, DefaultPrivileges, Grant, Object, ObjectKind, Privileges, Relation},
    error::{Error, Result},
    sql::system,
};

pub(super) fn change(edit: &mut Edit<'_>, change: &PrivilegeChange, targets: &Targets) -> Result<()> {
    if let Some(grantor) = &change.granted_by
        && edit.scope.role(&edit.catalog, grantor)?.id != edit.scope.actor.role
    {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
    }
    let objects: Vec<Object> = match targets {
        Targets::Named(names) => {
            names.iter().map(|name| find_object(edit, change.kind, name)).collect::<Result<_>>()?
        }
        Targets::AllInSchemas(schemas) => all_in(edit, change.kind, schemas)?,
    };
    let (grantees, wanted) = (grantees(edit, change)?, wanted(change)?);
    for object in objects {
        let (owner, mut acl) = (edit.catalog.owner(object), edit.catalog.acl(object).into_owned());
        let (grantor, allowed) = choose_grantor(edit, object, &acl, wanted);
        if allowed != wanted {
            warn_of_missing_options(edit, change, object, allowed)?;
        }
        if allowed.is_empty() {
            continue;
        }
        for &grantee in &grantees {
            if change.is_grant && change.grant_option && grantor != owner {
                check_not_circular(&acl, owner, grantor, grantee, allowed)?;
            }
            edit_acl(&mut acl, change, grantor, grantee, allowed)?;
        }
        if acl.remove_abandoned(owner) && !change.cascade {
            let error = Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist");
            return Err(error.with_hint("Use CASCADE to revoke them too."));
        }
        edit.catalog.set_acl(object, acl);
    }
    Ok(())
}

fn edit_acl(
    acl: &mut Acl,
    change: &PrivilegeChange,
    grantor: RoleId,
    grantee: RoleId,
    privileges: Privileges,
) -> Result<()> {
    fiber::charge(1_000 + 10 * acl.grants().len());
    let grant = Grant { grantee, grantor, privileges, grantable: Privileges::NONE };
    match (change.is_grant, change.grant_option) {
        (true, false) => acl.grant(grant),
        (true, true) => acl.grant(Grant { grantable: privileges, ..grant }),
        (false, false) => acl.revoke(grant),
        (false, true) => acl.revoke(Grant { privileges: Privileges::NONE, grantable: privileges, ..grant }),
    }
    if acl.grants().len() > GRANTS_MAX { Err(too_many("grants on one object", GRANTS_MAX)) } else { Ok(()) }
}

/// In whose name the actor grants, and which of the wanted privileges that role may grant.
fn choose_grantor(edit: &Edit<'_>, object: Object, acl: &Acl, wanted: Privileges) -> (RoleId, Privileges) {
    let actor = edit.scope.actor.role;
    if edit.catalog.is_owned_by(object, actor) {
        return (edit.catalog.owner(object), wanted);
    }
    let offers = edit.catalog.roles().inherited(actor).into_iter().map(|role| (role, acl.grantable_by(role) & wanted));
    offers.max_by_key(|(role, offered)| (offered.each().count(), *role == actor)).unwrap_or((actor, Privileges::NONE))
}

/// As in PostgreSQL, it is an error only for an actor who has no privilege at all on the object.
fn warn_of_missing_options(
    edit: &mut Edit<'_>,
    change: &PrivilegeChange,
    object: Object,
    allowed: Privileges,
) -> Result<()> {
    let name = edit.catalog.name_of(object).unwrap_or_default();
    if edit.catalog.held(edit.scope.actor.role, object).privileges.is_empty() {
        let error = denied(format!("permission denied for {} {name}", object.kind().name()));
        return Err(error.with_hint("Only the owner, and roles with the grant option, can grant and revoke."));
    }
    if allowed.is_empty() || change.privileges.is_some() {
        let (state, verb) = match change.is_grant {
            true => (SqlState::PRIVILEGE_NOT_GRANTED, "were granted"),
            false => (SqlState::PRIVILEGE_NOT_REVOKED, "could be revoked"),
        };
        let some = if allowed.is_empty() { "no" } else { "not all" };
        edit.warnings.push(Error::new(state, format!("{some} privileges {verb} for \"{name}\"")));
    }
    Ok(())
}

/// Fails if the grantor has the grant options only through the grantee.
fn check_not_circular(acl: &Acl, owner: RoleId, grantor: RoleId, grantee: RoleId, options: Privileges) -> Result<()> {
    fiber::charge(100 * acl.grants().len());
    let mut without = acl.clone();
    without.remove_grantee(grantee);
    without.remove_abandoned(owner);
    match without.grantable_by(grantor).contains(options) {
        true => Ok(()),
        false => Err(invalid("grant options cannot be granted back to your own grantor")),
    }
}

fn grantees(edit: &Edit<'_>, change: &PrivilegeChange) -> Result<Vec<RoleId>> {
    let grantee = |name: &RoleName| match name {
        RoleName::Public if change.is_grant && change.grant_option => {
            Err(invalid("grant options can only be granted to roles"))
        }
        RoleName::Public => Ok(RoleId::PUBLIC),
        name => edit.scope.holder(&edit.catalog, name),
    };
    change.grantees.iter().map(grantee).collect()
}

fn wanted(change: &PrivilegeChange) -> Result<Privileges> {
    let all = change.kind.all_privileges();
    let wanted = change.privileges.unwrap_or(all);
    match (wanted - all).each().next() {
        None => Ok(wanted),
        Some((_, name, _)) => Err(invalid(format!("invalid privilege type {name} for {}", change.kind.name()))
            .with_hint(format!("Its privileges are {}.", all.names()))),
    }
}

/// The object of a name, given by its parts.
pub(super) fn find_object(edit: &Edit<'_>, kind: ObjectKind, parts: &[String]) -> Result<Object> {
    let (catalog, scope) = (&edit.catalog, &edit.scope);
    let (schema, name) = match (kind, parts) {
        (ObjectKind::Schema, [name]) => return find_schema(edit, name).map(Object::Schema),
        (ObjectKind::Database, [name]) => {
            let missing = || Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
            return catalog.database(name).map(|database| Object::Database(database.id)).ok_or_else(missing);
        }
        (_, [name]) => (None, name),
        (_, [schema, name]) => (Some(schema.as_str()), name),
        (_, [database, schema, name]) if catalog.database(database).is_some_and(|it| it.id == scope.database) => {
            (Some(schema.as_str()), name)
        }
        _ => {
            let message = format!("cross-database references are not implemented: \"{}\"", parts.join("."));
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    };
    let wrong_kind = |what: &str| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is {what}")));
    match catalog.resolve_relation(scope.database, scope.search_path, schema, name) {
        Some(_) if kind == ObjectKind::Sequence => wrong_kind("not a sequence"),
        Some(Relation::Table(id)) => {
            catalog.require_on_table(scope.actor.role, id, Privileges::NONE).map(|()| Object::Table(id))
        }
        Some(_) => wrong_kind("an index"),
        None if system::relation(schema, name).is_some() => Err(of_the_system(name)),
        None => {
            schema.map(|schema| find_schema(edit, schema)).transpose()?;
            Err(Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", parts.join("."))))
        }
    }
}

fn find_schema(edit: &Edit<'_>, name: &str) -> Result<SchemaId> {
    match edit.catalog.resolve_schema(edit.scope.database, name) {
        Some(schema) => Ok(schema.id),
        None if system::namespace_oid(name).is_some() => Err(of_the_system(name)),
        None => Err(Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))),
    }
}

fn of_the_system(name: &str) -> Error {
    Error::unsupported(format_args!("changing the owner or privileges of \"{name}\"")).with_hint(
        "Every role may read the system catalogs, except for passwords and the statistics of others' tables.",
    )
}

fn all_in(edit: &Edit<'_>, kind: ObjectKind, schemas: &[String]) -> Result<Vec<Object>> {
    let (catalog, mut objects) = (&edit.catalog, Vec::new());
    for name in schemas {
        let schema = find_schema(edit, name)?;
        catalog.require(edit.scope.actor.role, Object::Schema(schema), Privileges::USAGE)?;
        if kind == ObjectKind::Table {
            let built_in = catalog.records_table().filter(|table| table.schema == schema && catalog.is_built_in(table));
            objects.extend(catalog.tables_of(schema).into_iter().chain(built_in.map(|it| it.id)).map(Object::Table));
        }
    }
    objects.sort_unstable_by_key(|object| object.oid());
    objects.dedup();
    Ok(objects)
}

pub(super) fn change_defaults(
    edit: &mut Edit<'_>,
    change: &PrivilegeChange,
    roles: &[RoleName],
    schemas: &[String],
) -> Result<()> {
    if change.kind == ObjectKind::Schema && !schemas.is_empty() {
        return Err(invalid("cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS"));
    }
    let (grantees, wanted) = (grantees(edit, change)?, wanted(change)?);
    let named: Vec<_> = schemas.iter().map(|name| find_schema(edit, name).map(Some)).collect::<Result<_>>()?;
    let places = if named.is_empty() { vec![None] } else { named };
    let (database, kind) = (edit.scope.database, change.kind);
    for name in roles.iter().chain(roles.is_empty().then_some(&RoleName::CurrentUser)) {
        let mut role = edit.scope.role(&edit.catalog, name)?.clone();
        edit.scope.require_member(&edit.catalog, role.id)?;
        if role.is_predefined() {
            return Err(Error::unsupported("ALTER DEFAULT PRIVILEGES for a predefined role"));
        }
        for &schema in &places {
            let initial = if schema.is_some() { Acl::default() } else { Acl::initial(kind, role.id, Privileges::NONE) };
            let stored = &mut role.default_privileges;
            let found = stored.iter().position(|it| (it.database, it.schema, it.kind) == (database, schema, kind));
            let mut acl = found.map_or_else(|| initial.clone(), |at| stored.remove(at).acl);
            for &grantee in &grantees {
                edit_acl(&mut acl, change, role.id, grantee, wanted)?;
            }
            stored.extend((acl != initial).then_some(DefaultPrivileges { database, schema, kind, acl }));
        }
        edit.catalog.roles_mut().put(role);
    }
    Ok(())
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_GRANT_OPERATION, message)
}
