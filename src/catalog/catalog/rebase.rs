//! Moves a transaction's change of the catalog onto a version that other transactions have committed since.

use super::{
    Catalog, FIRST_USER_OID, Role, apply, differences,
    footprint::{PerDatabase, attributes, changed_databases},
};
use crate::{base::ids::KeyspaceId, error::Result};

/// `newer` with the change from `base` to `own`. The caller has checked that their footprints do not conflict.
pub fn rebase(base: &Catalog, own: &Catalog, newer: &Catalog) -> Result<Catalog> {
    let mut merged = Catalog { overlay: own.overlay.clone(), ..newer.clone() };
    let mut own_rows = own.clone();
    for (id, ..) in base.roles.stored.changes(&own.roles.stored) {
        if let [Some(base), Some(own), Some(newer)] = [base, own, newer].map(|catalog| catalog.roles.get(id)) {
            // Only the row is read, so the index of names does not matter.
            own_rows.roles.stored.insert(id, merged_role(base, own, newer).into());
        }
    }
    apply(&mut merged, differences(Some(base), &own_rows)?)?;
    merged.header.clone_from(&newer.header);
    merged.header.include(&own.header);
    // One side may have analyzed a table that the other has dropped or emptied.
    let analyzed = [own, newer].into_iter().flat_map(|side| base.statistics.changes(&side.statistics));
    for (id, ..) in analyzed {
        match merged.table(id).cloned() {
            None => _ = merged.statistics.remove(&id),
            Some(table) if merged.statistics(&table).is_none() => {
                newer.statistics(&table).into_iter().for_each(|found| merged.statistics.insert(id, found.clone()));
            }
            Some(_) => {}
        }
    }
    merged.mark_broken_since(own);
    Ok(merged)
}

fn merged_role(base: &Role, own: &Role, newer: &Role) -> Role {
    let side = |has_own_change: bool| if has_own_change { own } else { newer };
    Role {
        verifier: side(base.verifier != own.verifier).verifier.clone(),
        logged_out: side(base.logged_out != own.logged_out).logged_out.clone(),
        member_of: side(base.member_of != own.member_of).member_of.clone(),
        default_privileges: merged_entries([base, own, newer].map(|role| &role.default_privileges[..])),
        settings: merged_entries([base, own, newer].map(|role| &role.settings[..])),
        ..attributes(side(attributes(base) != attributes(own)))
    }
}

fn merged_entries<T: PerDatabase>([base, own, newer]: [&[T]; 3]) -> Vec<T> {
    let changed = changed_databases(base, own);
    let is_own = |entry: &&T| changed.contains(&entry.database());
    newer.iter().filter(|entry| !is_own(entry)).chain(own.iter().filter(is_own)).cloned().collect()
}

/// Before a commit: removes the keyspaces that have lost their last table since `base`. When two transactions drop the last two,
/// neither statement sees that. The keyspace of an index that was dropped or placed anew goes here too.
pub fn remove_unused_keyspaces(base: &Catalog, catalog: &mut Catalog) {
    let dropped = base.tables.changes(&catalog.tables).filter_map(|(_, old, new)| old.filter(|_| new.is_none()));
    let mut candidates = Vec::from_iter(dropped.map(|table| table.keyspace));
    let changed = base.tables.changes(&catalog.tables).filter_map(|(_, old, _)| old);
    candidates.extend(changed.flat_map(|table| table.keyspaces().skip(1)));
    candidates.extend(catalog.keyspaces_since(base).iter().filter(|new| new.is_auto()).map(|new| new.id));
    remove_if_unused(catalog, candidates);
}

pub(super) fn remove_if_unused(catalog: &mut Catalog, keyspaces: Vec<KeyspaceId>) {
    for keyspace in keyspaces {
        if keyspace.0 >= FIRST_USER_OID && catalog.keyspace_tables.get(&keyspace).is_none() {
            catalog.remove_keyspace(keyspace);
        }
    }
}
