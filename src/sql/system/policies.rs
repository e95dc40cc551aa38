//! `pg_policy` and `pg_policies`.

use super::{
    Provider, Viewer,
    definitions::StoredAt,
    row::{Row, row},
};
use crate::{
    base::ids::{RoleId, TableId},
    catalog::{Policy, PolicyCommand, StoredSql, Table},
    error::Result,
    sql::deparse,
};

pub(super) const ROWS: &[Provider] = &[
    ("pg_policy", |viewer| all(viewer).map(|(table, policy)| policy_row(table, policy)).collect()),
    ("pg_policies", |viewer| all(viewer).map(|(table, policy)| listing(viewer, table, policy)).collect()),
];

/// The policies of the session's database.
pub(super) fn all<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = (&'a Table, &'a Policy)> {
    let all = viewer.only.is_none().then(|| viewer.catalog.policies()).into_iter().flatten();
    let tables = viewer.only.into_iter().flatten().filter_map(|oid| viewer.catalog.table(TableId(*oid)));
    let chosen = tables.flat_map(|table| table.row_security.policies.iter().map(move |policy| (&**table, policy)));
    all.chain(chosen).filter(|(table, _)| viewer.has_schema(table.schema))
}

/// One of them by its OID.
pub(super) fn find<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<(&'a Table, &'a Policy)> {
    let table = viewer.catalog.table_of_part(oid).filter(|table| viewer.has_schema(table.schema))?;
    Some((&**table, table.row_security.policies.iter().find(|policy| policy.oid == oid)?))
}

/// The text of USING or WITH CHECK.
pub(super) fn condition(viewer: &Viewer<'_>, table: &Table, stored: &StoredSql, pretty: bool) -> Result<String> {
    deparse::policy(stored, table.id, viewer.names(), pretty)
}

fn policy_row(table: &Table, policy: &Policy) -> Row {
    let command = match policy.command {
        PolicyCommand::All => '*',
        PolicyCommand::Select => 'r',
        PolicyCommand::Insert => 'a',
        PolicyCommand::Update => 'w',
        PolicyCommand::Delete => 'd',
    };
    row! {
        oid: policy.oid,
        polname: &policy.name,
        polrelid: table.id,
        polcmd: command,
        polpermissive: policy.is_permissive,
        polroles: policy.roles.clone(),
        polqual: policy.using.as_ref().map(|_| StoredAt::PolicyUsing(policy.oid).to_string()),
        polwithcheck: policy.check.as_ref().map(|_| StoredAt::PolicyCheck(policy.oid).to_string()),
    }
}

fn listing(viewer: &Viewer<'_>, table: &Table, policy: &Policy) -> Row {
    let name = |role: &RoleId| if *role == RoleId::PUBLIC { "public".to_owned() } else { viewer.role_name(*role) };
    let mut roles = Vec::from_iter(policy.roles.iter().map(name));
    roles.sort_unstable();
    let text = |stored: &StoredSql| condition(viewer, table, stored, false).ok();
    row! {
        schemaname: viewer.schema_name(table.schema),
        tablename: &table.name,
        policyname: &policy.name,
        permissive: if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" },
        roles: roles,
        cmd: policy.command.name(),
        qual: policy.using.as_ref().and_then(text),
        with_check: policy.check.as_ref().and_then(text),
    }
}
