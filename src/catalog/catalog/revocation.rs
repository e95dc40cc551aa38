//! Whether a change of the catalog takes access away. Comparing the catalogs covers every statement, cascade and savepoint.

use super::{Acl, Catalog, Object, Role, objects::Entry};
use std::collections::BTreeMap;

/// Whether `old` may allow a role something that `new` does not. The conditions of policies, views and routines cannot be
/// compared, so any change of those counts.
pub fn may_revoke(old: &Catalog, new: &Catalog) -> bool {
    let of_role = old.roles.stored.changes(&new.roles.stored).any(|(id, ..)| {
        old.roles.get(id).is_some_and(|before| new.roles.get(id).is_none_or(|after| restricts_role(before, after)))
    });
    let of_grant = old
        .security
        .changes(&new.security)
        .any(|(_, before, after)| before.or(after).is_some_and(|security| restricts_object(old, new, security.object)));
    let of_policy = old.tables.changes(&new.tables).any(|(_, before, after)| {
        before
            .zip(after)
            .is_some_and(|(before, after)| after.row_security.is_enabled && before.row_security != after.row_security)
    });
    let of_definition = old
        .objects
        .entries
        .changes(&new.objects.entries)
        .any(|(_, before, _)| matches!(before, Some(Entry::View(_) | Entry::Routine(_))));
    of_role || of_grant || of_policy || of_definition && old.uses_roles()
}

fn restricts_role(old: &Role, new: &Role) -> bool {
    let attributes = |it: &Role| {
        [
            it.is_superuser,
            it.inherits,
            it.can_create_roles,
            it.can_create_databases,
            it.can_log_in,
            it.bypasses_row_security,
            it.can_replicate,
        ]
    };
    attributes(old).into_iter().zip(attributes(new)).any(|(had, has)| had && !has)
        || old.name != new.name
        || old.verifier != new.verifier
        || new.connection_limit.unwrap_or(u32::MAX) < old.connection_limit.unwrap_or(u32::MAX)
        || new.valid_until.unwrap_or(i64::MAX) < old.valid_until.unwrap_or(i64::MAX)
        || old.member_of.iter().any(|membership| !new.member_of.contains(membership))
}

fn restricts_object(old: &Catalog, new: &Catalog, object: Object) -> bool {
    // A built-in function enters the catalog with the first change of its privileges.
    let is_built_in = matches!(object, Object::Routine(oid) if new.routine(oid).is_none());
    if old.name_of(object).is_none() && !is_built_in {
        return false;
    }
    old.owner(object) != new.owner(object)
        || !covers(&new.acl(object), &old.acl(object))
        || old
            .column_acls(object)
            .any(|(column, before)| new.column_acl(object, column).is_none_or(|after| !covers(after, before)))
}

/// Whether a list grants all that an older one did.
fn covers(new: &Acl, old: &Acl) -> bool {
    let grants = BTreeMap::from_iter(new.grants().iter().map(|it| ((it.grantee, it.grantor), it)));
    old.grants().iter().all(|before| {
        let after = grants.get(&(before.grantee, before.grantor));
        after.is_some_and(|it| it.privileges.contains(before.privileges) && it.grantable.contains(before.grantable))
    })
}
