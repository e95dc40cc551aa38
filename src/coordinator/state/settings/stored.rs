//! The settings that a session gets from the catalog.

use crate::{
    base::ids::RoleId,
    catalog::{Catalog, Database},
};

/// The parameters that a session begins with, of which later ones win: the defaults of its database, the stored settings, and its
/// own. Internal sessions, which have no address, get only their own.
pub fn with_stored_settings(
    (remote, own): (&str, &[(String, String)]),
    catalog: &Catalog,
    role: RoleId,
    database: &Database,
) -> Vec<(String, String)> {
    if remote.is_empty() {
        return own.to_vec();
    }
    let roles = catalog.roles();
    // A role that was dropped or revoked must not lock its former members out.
    let is_allowed = |name: &str| roles.named(name).is_some_and(|target| roles.is_member(role, target.id));
    let stored = roles.settings_of(role, database.id).into_iter();
    let stored = stored.filter(|setting| setting.name != "role" || is_allowed(&setting.value));
    let stored = stored.map(|setting| (setting.name.clone(), setting.value.clone()));
    database.settings().into_iter().chain(stored).chain(own.iter().cloned()).collect()
}
