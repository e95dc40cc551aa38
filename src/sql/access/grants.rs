//! GRANT and REVOKE of privileges, and ALTER DEFAULT PRIVILEGES.

use super::{Edit, built_in, columns, denied, too_many};
use crate::{
    base::{
        fiber,
        ids::{RoleId, SchemaId, TableId},
        limits::GRANTS_MAX,
        sqlstate::SqlState,
    },
    catalog::{Acl, DefaultPrivileges, Grant, Object, ObjectKind, Privileges, Relation},
    error::{Error, Result},
    sql::{
        resolve::Finder,
        syntax::{
            access::{PrivilegeChange, RoleName, Targets},
            target::{Kind, Target},
        },
        system,
    },
};

pub(super) fn change(edit: &mut Edit<'_>, change: &PrivilegeChange, targets: &Targets) -> Result<()> {
    if let Some(grantor) = &change.granted_by
        && edit.scope.role(&edit.catalog, grantor)?.id != edit.scope.actor.role
    {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
    }
    let objects: Vec<Object> = match targets {
        Targets::Named(names) => names.iter().map(|name| find_object(edit, name)).collect::<Result<_>>()?,
        Targets::AllInSchemas(kind, schemas) => all_in(edit, *kind, schemas)?,
    };
    let grantees = grantees(edit, change)?;
    for object in objects {
        let wanted = wanted_on(edit, change, object)?;
        // First, while a grantor still has the options that the statement may take from it.
        columns::change(edit, change, object, &grantees, wanted)?;
        let (owner, mut acl) = (edit.catalog.owner(object), edit.catalog.acl(object).into_owned());
        let (grantor, allowed) = choose_grantor(edit, object, &acl, wanted);
        if allowed != wanted {
            warn_of_missing_options(edit, change, object, allowed)?;
        }
        let mut has_dependents = false;
        if !allowed.is_empty() {
            for &grantee in &grantees {
                if change.is_grant && change.grant_option && grantor != owner {
                    check_not_circular(&acl, owner, grantor, grantee, allowed)?;
                }
                edit_acl(&mut acl, change, grantor, grantee, allowed)?;
            }
            has_dependents = acl.remove_abandoned(owner);
            edit.catalog.set_acl(object, acl);
        }
        has_dependents |= columns::remove_abandoned(&mut edit.catalog, object, &[]);
        if has_dependents && !change.cascade {
            let error = Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist");
            return Err(error.with_hint("Use CASCADE to revoke them too."));
        }
    }
    if change.kind == ObjectKind::Function {
        built_in::forget_unchanged(edit);
    }
    Ok(())
}

pub(super) fn edit_acl(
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
pub(super) fn choose_grantor(edit: &Edit<'_>, object: Object, acl: &Acl, wanted: Privileges) -> (RoleId, Privileges) {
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
        let error = denied(format!("permission denied for {} {name}", edit.catalog.kind_name(object)));
        return Err(error.with_hint("Only the owner, and roles with the grant option, can grant and revoke."));
    }
    if allowed.is_empty() || change.privileges.is_some() {
        edit.warnings.push(incomplete_change(change, allowed, &format!("\"{name}\"")));
    }
    Ok(())
}

/// The warning that only the `allowed` privileges were granted or revoked for `place`.
pub(super) fn incomplete_change(change: &PrivilegeChange, allowed: Privileges, place: &str) -> Error {
    let (state, verb) = match change.is_grant {
        true => (SqlState::PRIVILEGE_NOT_GRANTED, "were granted"),
        false => (SqlState::PRIVILEGE_NOT_REVOKED, "could be revoked"),
    };
    let some = if allowed.is_empty() { "no" } else { "not all" };
    Error::new(state, format!("{some} privileges {verb} for {place}"))
}

/// Fails if the grantor has the grant options only through the grantee.
pub(super) fn check_not_circular(
    acl: &Acl,
    owner: RoleId,
    grantor: RoleId,
    grantee: RoleId,
    options: Privileges,
) -> Result<()> {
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
    let all = change.kind.known_privileges();
    let wanted = change.privileges.unwrap_or(if change.is_grant { change.kind.all_privileges() } else { all });
    match (wanted - all).each().next() {
        None => Ok(wanted),
        Some((_, name, _)) => Err(invalid(format!("invalid privilege type {name} for {}", change.kind.name()))
            .with_hint(format!("Its privileges are {}.", all.names()))),
    }
}

/// ON TABLE also takes a sequence, to which only some privileges of tables apply.
fn wanted_on(edit: &mut Edit<'_>, change: &PrivilegeChange, object: Object) -> Result<Privileges> {
    if object.kind() == change.kind {
        return wanted(change);
    }
    let all = object.kind().all_privileges();
    let listed = change.privileges.unwrap_or(all);
    if !all.contains(listed) {
        let name = edit.catalog.name_of(object).unwrap_or_default();
        edit.warnings.push(invalid(format!("sequence \"{name}\" only supports USAGE, SELECT, and UPDATE privileges")));
    }
    Ok(listed & all)
}

/// The object of a name.
pub(super) fn find_object(edit: &mut Edit<'_>, target: &Target) -> Result<Object> {
    let (catalog, name) = (&edit.catalog, &target.name);
    let finder = Finder { catalog, session: edit.scope };
    let oid = match target.kind {
        Kind::Schema => find_schema(edit, &name.name)?.0,
        Kind::Table => match finder.relation(name)? {
            None if system::relation(name.schema.as_deref(), &name.name).is_some() => {
                return Err(of_the_system(&name.name));
            }
            _ => match finder.existing_relation(name)? {
                Relation::Table(TableId(oid)) | Relation::View(oid) | Relation::Sequence(oid) => oid,
                other => {
                    let what = if matches!(other, Relation::Index(..)) { "an index" } else { "a composite type" };
                    return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is {what}", name.name)));
                }
            },
        },
        Kind::Function | Kind::Routine => match finder.find(target) {
            Err(error) if error.state() == SqlState::UNDEFINED_FUNCTION => {
                return built_in::secure(edit, target, error);
            }
            found => found?.oid,
        },
        _ => finder.find(target)?.oid,
    };
    catalog.object(oid).ok_or_else(|| Error::internal("an object has no descriptor"))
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

fn all_in(edit: &mut Edit<'_>, kind: Kind, schemas: &[String]) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for name in schemas {
        let schema = find_schema(edit, name)?;
        if matches!(kind, Kind::Function | Kind::Routine) {
            objects.extend(built_in::secure_all_in(edit, schema)?);
        }
        let catalog = &edit.catalog;
        catalog.require(edit.scope.actor.role, Object::Schema(schema), Privileges::USAGE)?;
        let built_in = catalog.records_table().filter(|table| table.schema == schema && catalog.is_built_in(table));
        let members = catalog.members_of(schema).into_iter().chain(built_in.map(|table| table.id.0));
        objects.extend(members.filter_map(|oid| catalog.object(oid)).filter(|object| match *object {
            Object::Table(_) | Object::View(_) => kind == Kind::Table,
            Object::Sequence(_) => kind == Kind::Sequence,
            Object::Routine(oid) if catalog.routine(oid).is_some_and(|routine| routine.is_procedure) => {
                matches!(kind, Kind::Procedure | Kind::Routine)
            }
            Object::Routine(_) => matches!(kind, Kind::Function | Kind::Routine),
            _ => false,
        }));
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
        if !edit.catalog.roles().has_privileges_of(edit.scope.actor.role, role.id) {
            edit.scope.require_member(&edit.catalog, role.id)?;
        }
        if role.is_predefined() {
            return Err(Error::unsupported("ALTER DEFAULT PRIVILEGES for a predefined role"));
        }
        for &schema in &places {
            let initial =
                if schema.is_some() { Acl::default() } else { Acl::initial(kind, role.id, kind.public_privileges()) };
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

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_GRANT_OPERATION, message)
}
