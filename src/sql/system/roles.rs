//! Roles, memberships and grants as system relations.

use super::{
    Relation, View,
    words::{BOOL, CHAR, INT4, NAME, NULL, OID, TEXT, TEXT_ARRAY, TIMESTAMPTZ, text},
};
use crate::{
    base::{ids::RoleId, types::DataType, value::Value},
    catalog::{Acl, Grant, Object, ObjectKind, Privileges, Role},
};
use std::collections::BTreeSet;

type Columns = &'static [(&'static str, DataType)];

const fn relation(oid: u32, name: &'static str, columns: Columns, rows: fn(&View<'_>) -> Vec<Vec<Value>>) -> Relation {
    Relation {
        oid,
        schema: if oid < super::INFORMATION_SCHEMA_OID { "pg_catalog" } else { "information_schema" },
        name,
        columns,
        rows,
    }
}

const USER_COLUMNS: Columns = &[
    ("usename", NAME),
    ("usesysid", OID),
    ("usecreatedb", BOOL),
    ("usesuper", BOOL),
    ("userepl", BOOL),
    ("usebypassrls", BOOL),
    ("passwd", TEXT),
    ("valuntil", TIMESTAMPTZ),
    ("useconfig", TEXT_ARRAY),
];

const TABLE_GRANT_COLUMNS: Columns = &[
    ("grantor", NAME),
    ("grantee", NAME),
    ("table_catalog", NAME),
    ("table_schema", NAME),
    ("table_name", NAME),
    ("privilege_type", TEXT),
    ("is_grantable", TEXT),
    ("with_hierarchy", TEXT),
];

const MEMBERSHIP_COLUMNS: Columns = &[("grantee", NAME), ("role_name", NAME), ("is_grantable", TEXT)];

pub(super) const ALL: &[Relation] = &[
    relation(
        12_000,
        "pg_roles",
        &[
            ("rolname", NAME),
            ("rolsuper", BOOL),
            ("rolinherit", BOOL),
            ("rolcreaterole", BOOL),
            ("rolcreatedb", BOOL),
            ("rolcanlogin", BOOL),
            ("rolreplication", BOOL),
            ("rolconnlimit", INT4),
            ("rolpassword", TEXT),
            ("rolvaliduntil", TIMESTAMPTZ),
            ("rolbypassrls", BOOL),
            ("rolconfig", TEXT_ARRAY),
            ("oid", OID),
        ],
        roles,
    ),
    relation(
        1260,
        "pg_authid",
        &[
            ("oid", OID),
            ("rolname", NAME),
            ("rolsuper", BOOL),
            ("rolinherit", BOOL),
            ("rolcreaterole", BOOL),
            ("rolcreatedb", BOOL),
            ("rolcanlogin", BOOL),
            ("rolreplication", BOOL),
            ("rolbypassrls", BOOL),
            ("rolconnlimit", INT4),
            ("rolpassword", TEXT),
            ("rolvaliduntil", TIMESTAMPTZ),
        ],
        roles_with_verifiers,
    ),
    relation(12_001, "pg_user", USER_COLUMNS, |view| users(view, |_| text(HIDDEN))),
    relation(12_040, "pg_shadow", USER_COLUMNS, |view| users(view, verifier)),
    relation(12_041, "pg_group", &[("groname", NAME), ("grosysid", OID), ("grolist", super::words::OID_ARRAY)], groups),
    relation(
        1261,
        "pg_auth_members",
        &[("roleid", OID), ("member", OID), ("grantor", OID), ("admin_option", BOOL)],
        members,
    ),
    relation(
        826,
        "pg_default_acl",
        &[
            ("oid", OID),
            ("defaclrole", OID),
            ("defaclnamespace", OID),
            ("defaclobjtype", CHAR),
            ("defaclacl", TEXT_ARRAY),
        ],
        default_privileges,
    ),
    relation(13_040, "table_privileges", TABLE_GRANT_COLUMNS, |view| table_grants(view, true)),
    relation(13_041, "role_table_grants", TABLE_GRANT_COLUMNS, |view| table_grants(view, false)),
    relation(13_042, "enabled_roles", &[("role_name", NAME)], enabled_roles),
    relation(13_043, "applicable_roles", MEMBERSHIP_COLUMNS, |view| applicable_roles(view, false)),
    relation(13_044, "administrable_role_authorizations", MEMBERSHIP_COLUMNS, |view| applicable_roles(view, true)),
];

const HIDDEN: &str = "********";
/// What the rows of `pg_default_acl` are numbered from. The numbers are not stored.
const DEFAULT_ACL_OID_BASE: u32 = 1 << 29;

/// The roles that listings show. A predefined one appears once it has a member.
fn listed<'a>(view: &View<'a>) -> impl Iterator<Item = &'a Role> + use<'a> {
    let roles = view.catalog.roles();
    let groups: BTreeSet<RoleId> = roles.iter().flat_map(|role| &role.member_of).map(|it| it.role).collect();
    roles.iter().chain(groups.into_iter().filter_map(|id| roles.get(id)).filter(|role| role.is_predefined()))
}

/// From `rolname` to `rolreplication`.
fn attributes(view: &View<'_>, role: &Role) -> Vec<Value> {
    let flags = [role.is_superuser, role.inherits, role.can_create_roles, role.can_create_databases, role.can_log_in];
    [text(view.role_name(role.id))].into_iter().chain(flags.map(Value::Bool)).chain([is_administrator(role)]).collect()
}

/// PostgreSQL's first superuser has REPLICATION and BYPASSRLS; no other role can get them here.
fn is_administrator(role: &Role) -> Value {
    Value::Bool(role.id == RoleId::ADMINISTRATOR)
}

fn connection_limit(role: &Role) -> Value {
    Value::Int4(role.connection_limit.map_or(-1, |limit| limit as i32))
}

fn valid_until(role: &Role) -> Value {
    role.valid_until.map_or(NULL, Value::Timestamptz)
}

fn verifier(role: &Role) -> Value {
    role.verifier.as_ref().map_or(NULL, |verifier| text(verifier.to_text()))
}

fn roles(view: &View<'_>) -> Vec<Vec<Value>> {
    let row = |role: &Role| {
        let rest = [connection_limit(role), text(HIDDEN), valid_until(role), is_administrator(role), NULL];
        attributes(view, role).into_iter().chain(rest).chain([Value::Oid(role.id.0)]).collect()
    };
    listed(view).map(row).collect()
}

fn roles_with_verifiers(view: &View<'_>) -> Vec<Vec<Value>> {
    let row = |role: &Role| {
        let rest = [is_administrator(role), connection_limit(role), verifier(role), valid_until(role)];
        [Value::Oid(role.id.0)].into_iter().chain(attributes(view, role)).chain(rest).collect()
    };
    listed(view).map(row).collect()
}

fn users(view: &View<'_>, password: fn(&Role) -> Value) -> Vec<Vec<Value>> {
    let row = |role: &Role| {
        vec![
            text(view.role_name(role.id)),
            Value::Oid(role.id.0),
            Value::Bool(role.can_create_databases),
            Value::Bool(role.is_superuser),
            is_administrator(role),
            is_administrator(role),
            password(role),
            valid_until(role),
            NULL,
        ]
    };
    listed(view).filter(|role| role.can_log_in).map(row).collect()
}

fn groups(view: &View<'_>) -> Vec<Vec<Value>> {
    let mut members = std::collections::BTreeMap::<RoleId, Vec<Value>>::new();
    for role in view.catalog.roles().iter() {
        role.member_of.iter().for_each(|it| members.entry(it.role).or_default().push(Value::Oid(role.id.0)));
    }
    let row = |group: &Role| {
        vec![text(&group.name), Value::Oid(group.id.0), Value::array(members.remove(&group.id).unwrap_or_default())]
    };
    listed(view).filter(|role| !role.can_log_in).map(row).collect()
}

fn members(view: &View<'_>) -> Vec<Vec<Value>> {
    let rows = view.catalog.roles().iter().flat_map(|role| {
        role.member_of.iter().map(|it| {
            vec![Value::Oid(it.role.0), Value::Oid(role.id.0), Value::Oid(it.grantor.0), Value::Bool(it.is_admin)]
        })
    });
    rows.collect()
}

fn default_privileges(view: &View<'_>) -> Vec<Vec<Value>> {
    let all = view.catalog.roles().iter().flat_map(|role| role.default_privileges.iter().map(|it| (role.id, it)));
    let rows =
        all.filter(|(_, it)| it.database == view.database).zip(DEFAULT_ACL_OID_BASE..).map(|((role, it), oid)| {
            let kind = match it.kind {
                ObjectKind::Sequence => "S",
                ObjectKind::Schema => "n",
                ObjectKind::Table | ObjectKind::Database => "r",
            };
            let schema = it.schema.map_or(0, |schema| schema.0);
            vec![Value::Oid(oid), Value::Oid(role.0), Value::Oid(schema), text(kind), acl_items(view, &it.acl)]
        });
    rows.collect()
}

/// A list as PostgreSQL's `aclitem[]`: `grantee=letters/grantor`, with a star after what may be passed on.
pub(super) fn acl_items(view: &View<'_>, acl: &Acl) -> Value {
    let name = |role: RoleId| match view.role_name(role) {
        _ if role == RoleId::PUBLIC => String::new(),
        name if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') => name,
        name => format!("\"{}\"", name.replace('"', "\"\"")),
    };
    let item = |grant: &Grant| {
        let letters = grant.privileges.each().flat_map(|(privilege, _, letter)| {
            std::iter::once(letter).chain(grant.grantable.contains(privilege).then_some('*'))
        });
        text(format!("{}={}/{}", name(grant.grantee), letters.collect::<String>(), name(grant.grantor)))
    };
    Value::array(acl.grants().iter().map(item).collect())
}

/// The roles whose privileges the session has.
fn enabled(view: &View<'_>) -> BTreeSet<RoleId> {
    match view.catalog.roles().is_superuser(view.role()) {
        true => listed(view).map(|role| role.id).collect(),
        false => view.catalog.roles().inherited(view.role()),
    }
}

fn yes_or_no(yes: bool) -> Value {
    text(if yes { "YES" } else { "NO" })
}

fn table_grants(view: &View<'_>, with_public: bool) -> Vec<Vec<Value>> {
    let (enabled, database, mut rows) = (enabled(view), text(view.database_name()), Vec::new());
    let is_shown = |grant: &&Grant| {
        enabled.contains(&grant.grantor)
            || enabled.contains(&grant.grantee)
            || with_public && grant.grantee == RoleId::PUBLIC
    };
    for (schema, table) in view.tables() {
        let object = Object::Table(table.id);
        for grant in view.catalog.acl(object).grants().iter().filter(is_shown) {
            let is_public = grant.grantee == RoleId::PUBLIC;
            let grantee = if is_public { "PUBLIC".into() } else { view.role_name(grant.grantee) };
            let is_owner = view.catalog.is_owned_by(object, grant.grantee);
            rows.extend(grant.privileges.each().map(|(privilege, name, _)| {
                vec![
                    text(view.role_name(grant.grantor)),
                    text(&grantee),
                    database.clone(),
                    text(&schema.name),
                    text(&table.name),
                    text(name),
                    yes_or_no(is_owner || grant.grantable.contains(privilege)),
                    yes_or_no(privilege == Privileges::SELECT),
                ]
            }));
        }
    }
    rows
}

fn enabled_roles(view: &View<'_>) -> Vec<Vec<Value>> {
    enabled(view).into_iter().map(|role| vec![text(view.role_name(role))]).collect()
}

fn applicable_roles(view: &View<'_>, only_administrable: bool) -> Vec<Vec<Value>> {
    let mut rows = Vec::new();
    for member in enabled(view).into_iter().filter_map(|id| view.catalog.roles().get(id)) {
        for it in member.member_of.iter().filter(|it| it.is_admin || !only_administrable) {
            rows.push(vec![text(view.role_name(member.id)), text(view.role_name(it.role)), yes_or_no(it.is_admin)]);
        }
    }
    rows
}
