//! Copies the owner, the grants and the comments of a restored object. Roles are matched by name.

use super::{names::in_sql, objects::Importer};
use crate::{
    base::ids::RoleId,
    catalog::{Acl, Address, Grant, Object, key_constraint_oid},
};

/// The target's role with the name of one of the backup.
pub fn role(import: &Importer<'_>, id: RoleId) -> Option<RoleId> {
    if [RoleId::PUBLIC, RoleId::ADMINISTRATOR].contains(&id) {
        return Some(id);
    }
    import.target.roles().named(&import.backup.roles().get(id)?.name).map(|role| role.id)
}

/// Does so for an object that the restore has created.
pub fn copy(import: &mut Importer<'_>, old: u32, new: u32) {
    let backup = import.backup;
    let Some((from, to)) = backup.object(old).zip(import.target.object(new)) else { return };
    copy_grants(import, from, to);
    let parts = backup.parts_of(old).into_iter().filter_map(|part| Some((part.oid, *import.oids.get(&part.oid)?)));
    let parts = parts.flat_map(|(old, new)| [(old, new), (key_constraint_oid(old), key_constraint_oid(new))]);
    for (old, oid) in parts.chain([(old, new)]) {
        for on in backup.commented(old) {
            import.target.set_comment(Address { oid, ..on }, backup.comment(on).map(str::to_owned));
        }
    }
}

/// Copies only the owner and the grants.
pub fn copy_grants(import: &mut Importer<'_>, from: Object, to: Object) {
    let (backup, new) = (import.backup, to.oid());
    let name_of = |id: RoleId| backup.roles().get(id).map_or("PUBLIC", |role| role.name.as_str());
    let (object, old_owner) = (in_sql(import.target, new), backup.owner(from));
    let owner = role(import, old_owner).unwrap_or_else(|| {
        import.notes.push(format!("the administrator owns {object}: role \"{}\" does not exist", name_of(old_owner)));
        RoleId::ADMINISTRATOR
    });
    import.target.set_owner(to, owner);
    // The list of the object comes first, since its grant options count for those of the columns.
    let of_columns = backup.column_acls(from).map(|(column, saved)| (Some(column), saved));
    for (column, saved) in backup.changed_acl(from).map(|saved| (None, saved)).into_iter().chain(of_columns) {
        let mut acl = Acl::default();
        for grant in saved.grants() {
            match [grant.grantee, grant.grantor].map(|id| if id == old_owner { Some(owner) } else { role(import, id) })
            {
                [Some(grantee), Some(grantor)] => acl.grant(Grant { grantee, grantor, ..*grant }),
                [grantee, _] => {
                    let missing = name_of(if grantee.is_none() { grant.grantee } else { grant.grantor });
                    let grant = format!("the grant on {object} to \"{}\"", name_of(grant.grantee));
                    import.notes.push(format!("left out {grant}: role \"{missing}\" does not exist"));
                }
            }
        }
        let whole = column.map(|_| import.target.acl(to).into_owned()).unwrap_or_default();
        if acl.remove_abandoned_within(owner, &whole) {
            import.notes.push(format!("left out the grants on {object} that depended on those"));
        }
        match column {
            Some(column) => import.target.set_column_acls(to, [(column, acl)]),
            None => import.target.set_acl(to, acl),
        }
    }
}
