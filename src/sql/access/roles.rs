//! CREATE, ALTER and DROP ROLE, and membership.

use super::{Edit, denied, find_role, lost_role, name_of, owners, too_many};
use crate::{
    base::{
        fiber,
        ids::RoleId,
        limits::{MEMBERSHIPS_MAX, PASSWORD_BYTES_MAX, ROLES_MAX},
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{ADMINISTRATOR_NAME, Catalog, Membership, Role, Verifier},
    error::{Error, Result},
    sql::syntax::access::{MembershipChange, MembershipOptions, Password, RoleName, RoleOptions},
};

/// The work of changing one role, in the units of [`fiber::charge`].
const ROLE_UNITS: usize = 2_000;

pub(super) fn create(edit: &mut Edit<'_>, name: &str, options: &RoleOptions) -> Result<()> {
    if options.is_superuser == Some(true) {
        require_superuser(edit, "create")?;
    }
    require_createrole(&edit.catalog, edit.scope.actor.role, "create")?;
    check_new_name(edit, name)?;
    if edit.catalog.roles().iter().count() >= ROLES_MAX {
        return Err(too_many("roles", ROLES_MAX));
    }
    let mut role = Role::new(RoleId(edit.catalog.next_oid()), name);
    set_options(edit, &mut role, options)?;
    let (id, grantor) = (role.id, edit.scope.actor.role);
    edit.catalog.roles_mut().put(role);
    if !edit.catalog.roles().is_superuser(grantor) {
        edit.catalog.roles_mut().edit(grantor, |creator| creator.member_of.push(Membership::of_creator(id)));
    }
    for group in &options.in_roles {
        let group = edit.scope.role(&edit.catalog, group)?.id;
        require_admin(edit, group)?;
        add_member(edit, id, (group, grantor), MembershipOptions::default())?;
    }
    for (members, admin) in [(&options.members, None), (&options.admins, Some(true))] {
        for member in members {
            let member = edit.scope.role(&edit.catalog, member)?.id;
            add_member(edit, member, (id, grantor), MembershipOptions { admin, ..MembershipOptions::default() })?;
        }
    }
    Ok(())
}

pub(super) fn alter(edit: &mut Edit<'_>, name: &RoleName, options: &RoleOptions) -> Result<()> {
    let mut role = edit.scope.role(&edit.catalog, name)?.clone();
    check_not_predefined(&role)?;
    if role.is_superuser || options.is_superuser.is_some() {
        require_superuser(edit, "alter")?;
    }
    check_not_replicating(edit, role.id, "alter")?;
    let is_only_password = *options == RoleOptions { password: options.password.clone(), ..RoleOptions::default() };
    if role.id != edit.scope.actor.role || !is_only_password {
        require_manager(&edit.catalog, edit.scope.actor.role, role.id, "alter")?;
    }
    let had_password = role.verifier.is_some();
    set_options(edit, &mut role, options)?;
    if role.id == RoleId::ADMINISTRATOR {
        check_administrator(&role, had_password)?;
        if !had_password && role.verifier.is_some() {
            edit.notice(format!("from now on clients must log in; the administrator is \"{ADMINISTRATOR_NAME}\""));
        }
    }
    edit.catalog.roles_mut().put(role);
    Ok(())
}

/// A node that serves other machines must neither become open nor lose its last way in.
fn check_administrator(role: &Role, had_password: bool) -> Result<()> {
    let what = match role {
        Role { is_superuser: false, .. } => "stay a superuser",
        Role { can_log_in: false, .. } => "be able to log in",
        Role { verifier: None, .. } if had_password => "keep a password",
        Role { valid_until: Some(until), .. } if *until != i64::MAX => "have a password that does not expire",
        _ => return Ok(()),
    };
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("role \"{}\" must {what}", role.name))
        .with_hint("Give it a long password, and create other roles for daily work."))
}

fn set_options(edit: &mut Edit<'_>, role: &mut Role, options: &RoleOptions) -> Result<()> {
    role.is_superuser = options.is_superuser.unwrap_or(role.is_superuser);
    role.inherits = options.inherits.unwrap_or(role.inherits);
    role.can_create_roles = options.can_create_roles.unwrap_or(role.can_create_roles);
    if let Some(creates) = options.can_create_databases.filter(|it| *it != role.can_create_databases) {
        if !edit.catalog.roles().get(edit.scope.actor.role).is_some_and(|it| it.is_superuser || it.can_create_databases)
        {
            return Err(denied("must have createdb attribute to change it"));
        }
        role.can_create_databases = creates;
    }
    role.can_log_in = options.can_log_in.unwrap_or(role.can_log_in);
    if let Some(bypasses) = options.bypasses_row_security.filter(|it| *it != role.bypasses_row_security) {
        if !edit.catalog.roles().is_superuser(edit.scope.actor.role) {
            return Err(denied("must be superuser to change bypassrls attribute"));
        }
        // It bypasses as a superuser, and dumps of other servers set the attribute.
        role.bypasses_row_security = bypasses && role.id != RoleId::ADMINISTRATOR;
    }
    if let Some(replicates) = options.can_replicate.filter(|it| *it != role.can_replicate) {
        if !edit.catalog.roles().is_superuser(edit.scope.actor.role) {
            return Err(denied("must be superuser to change replication attribute"));
        }
        role.can_replicate = replicates && role.id != RoleId::ADMINISTRATOR;
    }
    match options.connection_limit {
        Some(limit @ ..-1) => {
            let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid connection limit: {limit}"));
            return Err(error.with_hint("Give a number of sessions, or -1 for no limit."));
        }
        Some(limit) => role.connection_limit = u32::try_from(limit).ok(),
        None => {}
    }
    if let Some(written) = &options.valid_until
        && let Value::Timestamptz(at) =
            text::parse_with(written, DataType::of(TypeKind::Timestamptz), edit.scope.style)?
    {
        role.valid_until = Some(at);
    }
    match (&options.password, edit.salt) {
        (Some(None), _) => role.verifier = None,
        (Some(Some(Password(text))), Some(salt)) => {
            role.verifier = password_verifier(text, &salt)?;
            if role.verifier.is_none() {
                edit.notice("empty string is not a valid password, clearing password".into());
            }
        }
        (None, _) | (_, None) => {}
    }
    Ok(())
}

/// What is stored for the text of PASSWORD: a verifier as it is, a password as its verifier, and nothing for an empty one.
pub fn password_verifier(text: &str, salt: &[u8]) -> Result<Option<Verifier>> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if text.len() > PASSWORD_BYTES_MAX {
        return Err(invalid(format!("a password may have at most {PASSWORD_BYTES_MAX} bytes")));
    }
    if text.strip_prefix("md5").is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|it| it.is_ascii_hexdigit())) {
        return Err(Error::unsupported("an MD5 password hash").with_hint("Give the password, or a SCRAM verifier."));
    }
    let Some(verifier) = Verifier::parse(text) else {
        return Ok((!text.is_empty()).then(|| Verifier::derive(text, salt, Verifier::ITERATIONS)));
    };
    if !(1..=Verifier::ITERATIONS_MAX).contains(&verifier.iterations) || verifier.salt.is_empty() {
        let message = format!("a SCRAM verifier needs a salt and 1 to {} iterations", Verifier::ITERATIONS_MAX);
        return Err(invalid(message).with_hint("The usual number is 4096."));
    }
    Ok(Some(verifier).filter(|verifier| !verifier.matches("")))
}

pub(super) fn rename(edit: &mut Edit<'_>, name: &str, new_name: &str) -> Result<()> {
    let actor = edit.scope.actor;
    let role = find_role(&edit.catalog, name, actor.session_name)?;
    check_not_predefined(role)?;
    let fixed = [(actor.session_role, "session user"), (actor.role, "current user"), (RoleId::ADMINISTRATOR, name)];
    if let Some((_, who)) = fixed.iter().find(|(id, _)| *id == role.id) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{who} cannot be renamed")));
    }
    check_new_name(edit, new_name)?;
    if role.is_superuser {
        require_superuser(edit, "rename")?;
    }
    check_not_replicating(edit, role.id, "rename")?;
    require_manager(&edit.catalog, actor.role, role.id, "rename")?;
    let id = role.id;
    edit.catalog.roles_mut().edit(id, |role| role.name = new_name.into());
    Ok(())
}

pub(super) fn remove(edit: &mut Edit<'_>, names: &[String], if_exists: bool) -> Result<()> {
    require_createrole(&edit.catalog, edit.scope.actor.role, "drop")?;
    let actor = edit.scope.actor;
    for name in names {
        fiber::charge(ROLE_UNITS);
        let role = match find_role(&edit.catalog, name, actor.session_name) {
            Ok(role) => role.clone(),
            Err(error) if if_exists => {
                edit.notice(format!("{}, skipping", error.message()));
                continue;
            }
            Err(error) => return Err(error),
        };
        let in_use = [(actor.role, "current user"), (actor.session_role, "session user")];
        if let Some((_, who)) = in_use.iter().find(|(id, _)| *id == role.id) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, format!("{who} cannot be dropped")));
        }
        if role.is_superuser {
            require_superuser(edit, "drop")?;
        }
        if role.id == RoleId::ADMINISTRATOR || role.is_predefined() {
            let message = format!("cannot drop role {name} because it is required by the database system");
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        check_not_replicating(edit, role.id, "drop")?;
        require_admin_option(&edit.catalog, actor.role, role.id)?;
        owners::check_unused(&edit.catalog, &role)?;
        edit.catalog.roles_mut().remove(role.id);
        edit.catalog.set_comment(crate::catalog::Address::of(role.id.0), None);
    }
    Ok(())
}

pub(super) fn change_membership(edit: &mut Edit<'_>, change: &MembershipChange) -> Result<()> {
    let actor = edit.scope.actor.role;
    let grantor =
        change.granted_by.as_ref().map_or(Ok(actor), |by| edit.scope.role(&edit.catalog, by).map(|it| it.id))?;
    if grantor != actor && !edit.catalog.roles().is_superuser(actor) {
        return Err(denied("must be superuser to set grantor"));
    }
    for role in &change.roles {
        let role = edit.scope.role(&edit.catalog, role)?.id;
        require_admin(edit, role)?;
        for member in &change.members {
            let member = edit.scope.role(&edit.catalog, member)?;
            check_not_predefined(member)?;
            let id = member.id;
            match change.is_grant {
                true => add_member(edit, id, (role, grantor), change.options)?,
                false => remove_member(edit, id, (role, grantor), change.options),
            }
        }
    }
    Ok(())
}

/// Tells the memberships in `group` that a GRANT or REVOKE of `grantor` concerns.
fn concerned(edit: &Edit<'_>, (group, grantor): (RoleId, RoleId)) -> impl Fn(&Membership) -> bool + use<> {
    let is_superuser = edit.catalog.roles().is_superuser(grantor);
    move |it| it.role == group && (is_superuser || !it.is_of_creator())
}

fn with_options(old: Membership, MembershipOptions { admin, inherit, set }: MembershipOptions) -> Membership {
    let forbids_set = set.map_or(old.forbids_set, |set| !set);
    Membership { is_admin: admin.unwrap_or(old.is_admin), inherits: inherit.or(old.inherits), forbids_set, ..old }
}

/// `grant` has the group and the grantor.
fn add_member(edit: &mut Edit<'_>, member: RoleId, grant: (RoleId, RoleId), options: MembershipOptions) -> Result<()> {
    fiber::charge(ROLE_UNITS);
    let roles = edit.catalog.roles();
    let (group, joining) = roles.get(grant.0).zip(roles.get(member)).ok_or_else(lost_role)?;
    check_not_predefined(joining)?;
    if group.is_predefined() && !RoleId::GRANTABLE.contains(&group.id) {
        let names = RoleId::GRANTABLE.map(|id| name_of(&edit.catalog, id)).join(", ");
        let hint = format!("These predefined roles take members: {names}.");
        return Err(Error::unsupported(format_args!("membership in {}", group.name)).with_hint(hint));
    }
    if roles.memberships(group.id).contains(&member) {
        let message = format!("role \"{}\" is a member of role \"{}\"", group.name, joining.name);
        return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message));
    }
    let (is_concerned, mut all) = (concerned(edit, grant), joining.member_of.clone());
    if !all.iter().any(&is_concerned) {
        // A creator's are as many as the roles at most.
        if all.iter().filter(|it| !it.is_of_creator()).count() >= MEMBERSHIPS_MAX {
            return Err(too_many("direct memberships of one role", MEMBERSHIPS_MAX));
        }
        all.push(Membership::new(grant.0, grant.1, false));
    }
    all.iter_mut().filter(|it| is_concerned(it)).for_each(|it| *it = with_options(*it, options));
    if all == joining.member_of {
        let message = format!("role \"{}\" is already a member of role \"{}\"", joining.name, group.name);
        edit.notice(message);
        return Ok(());
    }
    edit.catalog.roles_mut().edit(member, |role| role.member_of = all);
    Ok(())
}

/// With `options`, only those are revoked.
fn remove_member(edit: &mut Edit<'_>, member: RoleId, grant: (RoleId, RoleId), options: MembershipOptions) {
    fiber::charge(ROLE_UNITS);
    let is_concerned = concerned(edit, grant);
    if !edit.catalog.roles().get(member).is_some_and(|role| role.member_of.iter().any(&is_concerned)) {
        let [member, group] = [member, grant.0].map(|id| name_of(&edit.catalog, id));
        let message = format!("role \"{member}\" is not a member of role \"{group}\"");
        return edit.warnings.push(Error::new(SqlState::WARNING, message));
    }
    edit.catalog.roles_mut().edit(member, |role| {
        role.member_of.retain(|it| !is_concerned(it) || options != MembershipOptions::default());
        role.member_of.iter_mut().filter(|it| is_concerned(it)).for_each(|it| *it = with_options(*it, options));
    });
}

/// Fails unless the actor may change who is a member of a role.
fn require_admin(edit: &Edit<'_>, group: RoleId) -> Result<()> {
    let (roles, actor) = (edit.catalog.roles(), edit.scope.actor.role);
    if roles.is_superuser(group) {
        return require_superuser(edit, "alter");
    }
    // A member could SET ROLE to any of them.
    roles.memberships(group).into_iter().try_for_each(|role| check_not_replicating(edit, role, "change members of"))?;
    require_admin_option(&edit.catalog, actor, group)
}

/// Only a superuser has the option for a superuser.
fn require_admin_option(catalog: &Catalog, actor: RoleId, role: RoleId) -> Result<()> {
    let roles = catalog.roles();
    if roles.is_superuser(actor) || !roles.is_superuser(role) && roles.is_admin_of(actor, role) {
        return Ok(());
    }
    Err(denied(format!("must have admin option on role \"{}\"", name_of(catalog, role)))
        .with_hint("Ask an administrator to grant the role WITH ADMIN OPTION."))
}

/// Fails unless the actor may change a role. CREATEROLE alone would let it take over every role, and so read all data.
pub(in crate::sql) fn require_manager(catalog: &Catalog, actor: RoleId, role: RoleId, verb: &str) -> Result<()> {
    require_createrole(catalog, actor, verb)?;
    require_admin_option(catalog, actor, role)
}

fn require_superuser(edit: &Edit<'_>, verb: &str) -> Result<()> {
    match edit.catalog.roles().is_superuser(edit.scope.actor.role) {
        true => Ok(()),
        false => Err(denied(format!("must be superuser to {verb} superusers"))),
    }
}

/// A role with REPLICATION reads past all grants and policies, so only a superuser may control it.
fn check_not_replicating(edit: &Edit<'_>, role: RoleId, verb: &str) -> Result<()> {
    let roles = edit.catalog.roles();
    match roles.get(role).is_some_and(|role| role.can_replicate) && !roles.is_superuser(edit.scope.actor.role) {
        true => Err(denied(format!("must be superuser to {verb} replication roles"))),
        false => Ok(()),
    }
}

fn require_createrole(catalog: &Catalog, actor: RoleId, verb: &str) -> Result<()> {
    match catalog.roles().get(actor) {
        Some(actor) if actor.is_superuser || actor.can_create_roles => Ok(()),
        _ => Err(denied(format!("permission denied to {verb} role"))
            .with_hint("Ask an administrator, or a role with CREATEROLE.")),
    }
}

fn check_new_name(edit: &Edit<'_>, name: &str) -> Result<()> {
    if name.starts_with("pg_") {
        return Err(reserved(name));
    }
    match edit.catalog.roles().named(name) {
        Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("role \"{name}\" already exists"))),
        None => Ok(()),
    }
}

fn check_not_predefined(role: &Role) -> Result<()> {
    if role.is_predefined() { Err(reserved(&role.name)) } else { Ok(()) }
}

fn reserved(name: &str) -> Error {
    Error::new(SqlState::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
        .with_detail("Role names starting with \"pg_\" are reserved.")
}
