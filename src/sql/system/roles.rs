//! Roles, memberships, their settings and their default privileges.

use super::{
    Provider, Viewer, acl,
    row::{Row, non_empty, row},
};
use crate::{
    base::{ids::RoleId, value::Value},
    catalog::{
        Object, ObjectKind, Role,
        dump_tools::{membership_settings, shown_membership},
    },
};
use std::collections::BTreeMap;

pub(super) const ROWS: &[Provider] = &[
    ("pg_roles", |viewer| {
        Vec::from_iter(listed(viewer).map(|it| role(viewer, it).and(row! { rolconfig: settings(viewer, it) })))
    }),
    ("pg_authid", |viewer| {
        Vec::from_iter(listed(viewer).map(|it| role(viewer, it).and(row! { rolpassword: verifier(it) })))
    }),
    ("pg_user", |viewer| users(viewer, |_| Some(HIDDEN.into()))),
    ("pg_shadow", |viewer| users(viewer, verifier)),
    ("pg_group", groups),
    ("pg_auth_members", members),
    ("pg_db_role_setting", stored_settings),
    ("pg_default_acl", default_privileges),
];

const HIDDEN: &str = "********";
/// What the rows of `pg_default_acl` are numbered from. The numbers are not stored.
const DEFAULT_ACL_OID_BASE: u32 = 1 << 29;

/// All roles, with the predefined ones.
pub(super) fn listed<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = &'a Role> + use<'a> {
    let roles = viewer.catalog.roles();
    let predefined = RoleId::GRANTABLE.into_iter().chain([RoleId::DATABASE_OWNER]);
    roles.iter().chain(predefined.filter_map(|id| roles.get(id)))
}

fn verifier(role: &Role) -> Option<String> {
    role.verifier.as_ref().map(|verifier| verifier.to_text())
}

/// The settings of a role for all databases.
fn settings(viewer: &Viewer<'_>, role: &Role) -> Option<Vec<String>> {
    let own = viewer.catalog.roles().settings().filter(|it| it.role == Some(role.id) && it.database.is_none());
    non_empty(own.map(|it| format!("{}={}", it.name, it.value)))
}

fn role(viewer: &Viewer<'_>, role: &Role) -> Row {
    // PostgreSQL's first superuser has REPLICATION and BYPASSRLS.
    let is_administrator = role.id == RoleId::ADMINISTRATOR;
    row! {
        oid: role.id,
        rolname: viewer.role_name(role.id),
        rolsuper: role.is_superuser,
        rolinherit: role.inherits,
        rolcreaterole: role.can_create_roles,
        rolcreatedb: role.can_create_databases,
        rolcanlogin: role.can_log_in,
        rolreplication: is_administrator || role.can_replicate,
        rolbypassrls: is_administrator || role.bypasses_row_security,
        rolconnlimit: role.connection_limit.map_or(-1, |limit| limit as i32),
        rolpassword: HIDDEN,
        rolvaliduntil: role.valid_until.map(Value::Timestamptz),
    }
}

fn users(viewer: &Viewer<'_>, password: fn(&Role) -> Option<String>) -> Vec<Row> {
    let row = |role: &Role| {
        row! {
            usename: viewer.role_name(role.id),
            usesysid: role.id,
            usecreatedb: role.can_create_databases,
            usesuper: role.is_superuser,
            userepl: role.id == RoleId::ADMINISTRATOR || role.can_replicate,
            usebypassrls: role.id == RoleId::ADMINISTRATOR || role.bypasses_row_security,
            passwd: password(role),
            valuntil: role.valid_until.map(Value::Timestamptz),
            useconfig: settings(viewer, role),
        }
    };
    listed(viewer).filter(|role| role.can_log_in).map(row).collect()
}

fn groups(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut members = BTreeMap::<RoleId, Vec<RoleId>>::new();
    for role in listed(viewer) {
        role.member_of.iter().for_each(|it| members.entry(it.role).or_default().push(role.id));
    }
    let row = |group: &Role| {
        row! { groname: &group.name, grosysid: group.id, grolist: members.remove(&group.id).unwrap_or_default() }
    };
    listed(viewer).filter(|role| !role.can_log_in).map(row).collect()
}

fn members(viewer: &Viewer<'_>) -> Vec<Row> {
    let (tool, roles) = (viewer.dump_tool(), viewer.catalog.roles());
    let all = listed(viewer).flat_map(|role| role.member_of.iter().map(move |it| (role, it)));
    let shown = all.filter_map(|(member, it)| Some((member, shown_membership(tool, roles, member, it)?)));
    shown
        .map(|(member, it)| {
            row! { roleid: it.role, member: member.id, grantor: it.grantor, admin_option: it.is_admin }
                .and(row! { inherit_option: it.inherits.unwrap_or(member.inherits), set_option: !it.forbids_set })
        })
        .collect()
}

fn stored_settings(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut lists = BTreeMap::<(u32, u32), Vec<String>>::new();
    let exists = |id| viewer.catalog.name_of(Object::Database(id)).is_some();
    for it in viewer.catalog.roles().settings().filter(|it| it.database.map_or(it.role.is_some(), exists)) {
        let key = (it.database.map_or(0, |id| id.0), it.role.map_or(0, |id| id.0));
        lists.entry(key).or_default().push(format!("{}={}", it.name, it.value));
    }
    let (tool, roles) = (viewer.dump_tool(), viewer.catalog.roles());
    for member in roles.iter() {
        for setting in membership_settings(tool, roles, member) {
            lists.entry((0, member.id.0)).or_default().push(setting);
        }
    }
    lists.into_iter().map(|(key, list)| row! { setdatabase: key.0, setrole: key.1, setconfig: list }).collect()
}

fn default_privileges(viewer: &Viewer<'_>) -> Vec<Row> {
    let all = viewer.catalog.roles().iter().flat_map(|role| role.default_privileges.iter().map(|it| (role.id, it)));
    let rows =
        all.filter(|(_, it)| it.database == viewer.database).zip(DEFAULT_ACL_OID_BASE..).map(|((role, it), oid)| {
            let kind = match it.kind {
                ObjectKind::Sequence => 'S',
                ObjectKind::Schema => 'n',
                ObjectKind::Function => 'f',
                ObjectKind::Type => 'T',
                ObjectKind::Table
                | ObjectKind::Database
                | ObjectKind::Extension
                | ObjectKind::TextSearch
                | ObjectKind::Publication
                | ObjectKind::Collation => 'r',
            };
            let (schema, list) = (it.schema.map_or(0, |schema| schema.0), acl::items(viewer.context, &it.acl));
            row! { oid: oid, defaclrole: role, defaclnamespace: schema, defaclobjtype: kind, defaclacl: list }
        });
    rows.collect()
}
