//! Roles belong to the cluster, so those that a restored database names are matched by name.
//!
//! A missing one is created without any attribute. Giving its objects to the administrator instead would let views and
//! `SECURITY DEFINER` functions run with more privileges than they had.

use super::members::Members;
use crate::{
    base::ids::{RoleId, SchemaId},
    catalog::{Acl, DefaultPrivileges, Grant, Object, Role, StoredSetting},
    coordinator::backup::table::{access, objects::Importer},
    sql::names::quote,
};
use std::collections::BTreeSet;

fn in_list(acl: &Acl) -> impl Iterator<Item = RoleId> {
    acl.grants().iter().flat_map(|grant| [grant.grantee, grant.grantor])
}

fn named_roles(members: &Members<'_>) -> BTreeSet<RoleId> {
    let (backup, database, mut named) = (members.backup, members.database.id, BTreeSet::new());
    for security in backup.secured_objects() {
        if backup.ancestry(security.object).any(|it| it == Object::Database(database)) {
            named.extend(security.lists().flat_map(in_list).chain([security.owner]));
        }
    }
    for policy in members.tables().flat_map(|table| &table.row_security.policies) {
        named.extend(policy.roles.iter().copied());
    }
    for role in backup.roles().iter() {
        for defaults in role.default_privileges.iter().filter(|it| it.database == database) {
            named.extend(in_list(&defaults.acl).chain([role.id]));
        }
        named.extend(role.settings.iter().filter(|it| it.database == Some(database)).filter_map(|it| it.role));
    }
    named
}

/// Finds or creates the roles, and gives them their settings and default privileges in the database.
pub(super) fn restore(import: &mut Importer<'_>, members: &Members<'_>) {
    let named = named_roles(members);
    for saved in members.backup.roles().iter() {
        if let Some(present) = access::role(import, saved.id) {
            import.oids.entry(saved.id.0).and_modify(|oid| *oid = present.0);
        } else if named.contains(&saved.id) {
            let id = RoleId(import.allocate(saved.id.0));
            import.target.roles_mut().put(Role { inherits: saved.inherits, ..Role::new(id, &saved.name) });
            import.notes.push(format!("created role {} without login, attributes or memberships", quote(&saved.name)));
        }
    }
    let (old, database) = (members.database.id, import.database);
    for saved in members.backup.roles().iter() {
        let Some(id) = access::role(import, saved.id) else { continue };
        let settings = saved.settings.iter().filter(|it| it.database == Some(old));
        let settings = Vec::from_iter(settings.map(|it| StoredSetting {
            role: it.role.and(Some(id)),
            database: Some(database),
            ..it.clone()
        }));
        let defaults = saved.default_privileges.iter().filter(|it| it.database == old);
        let defaults = Vec::from_iter(defaults.filter_map(|it| default_privileges(import, it)));
        if !settings.is_empty() || !defaults.is_empty() {
            import.target.roles_mut().edit(id, |role| {
                role.settings.extend(settings);
                role.default_privileges.extend(defaults);
            });
        }
    }
}

/// `None` if their schema is not restored.
fn default_privileges(import: &Importer<'_>, saved: &DefaultPrivileges) -> Option<DefaultPrivileges> {
    let schema = match saved.schema {
        Some(schema) => Some(SchemaId(*import.oids.get(&schema.0)?)),
        None => None,
    };
    let mut acl = Acl::default();
    for grant in saved.acl.grants() {
        let (grantee, grantor) = (access::role(import, grant.grantee)?, access::role(import, grant.grantor)?);
        acl.grant(Grant { grantee, grantor, ..*grant });
    }
    Some(DefaultPrivileges { database: import.database, schema, kind: saved.kind, acl })
}
