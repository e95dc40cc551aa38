//! Roles and their memberships.
//!
//! The administrator and the predefined roles exist without being stored, so a catalog that nobody has given a role, a password
//! or a grant has no rows about them.

use super::{Acl, ObjectKind, Verifier, map::Map};
use crate::base::ids::{DatabaseId, RoleId, SchemaId};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

/// The name of the role that every catalog has.
pub const ADMINISTRATOR_NAME: &str = "distdb";

/// PostgreSQL's predefined roles. Clients ask whether the user is a member of one.
const PREDEFINED: [(RoleId, &str); 13] = [
    (RoleId::READ_ALL_DATA, "pg_read_all_data"),
    (RoleId::WRITE_ALL_DATA, "pg_write_all_data"),
    (RoleId::SIGNAL_BACKEND, "pg_signal_backend"),
    (RoleId::DATABASE_OWNER, "pg_database_owner"),
    (RoleId::MONITOR, "pg_monitor"),
    (RoleId::READ_ALL_SETTINGS, "pg_read_all_settings"),
    (RoleId::READ_ALL_STATS, "pg_read_all_stats"),
    (RoleId::STAT_SCAN_TABLES, "pg_stat_scan_tables"),
    (RoleId::MAINTAIN, "pg_maintain"),
    (RoleId(4544), "pg_checkpoint"),
    (RoleId(4569), "pg_read_server_files"),
    (RoleId(4570), "pg_write_server_files"),
    (RoleId(4571), "pg_execute_server_program"),
];

/// The administrator, and then the predefined roles.
static BUILT_IN: LazyLock<Vec<Role>> = LazyLock::new(|| {
    let administrator = Role {
        is_superuser: true,
        can_create_roles: true,
        can_create_databases: true,
        can_log_in: true,
        ..Role::new(RoleId::ADMINISTRATOR, ADMINISTRATOR_NAME)
    };
    let of_monitor = [RoleId::READ_ALL_SETTINGS, RoleId::READ_ALL_STATS, RoleId::STAT_SCAN_TABLES]
        .map(|role| Membership::new(role, RoleId::ADMINISTRATOR, false));
    let predefined = PREDEFINED.map(|(id, name)| Role {
        member_of: if id == RoleId::MONITOR { of_monitor.to_vec() } else { Vec::new() },
        ..Role::new(id, name)
    });
    std::iter::once(administrator).chain(predefined).collect()
});

/// A user, or a group of users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub id: RoleId,
    pub name: String,
    pub is_superuser: bool,
    /// Whether it has the privileges of the roles that it is a member of without SET ROLE.
    pub inherits: bool,
    pub can_create_roles: bool,
    pub can_create_databases: bool,
    pub can_log_in: bool,
    /// BYPASSRLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bypasses_row_security: bool,
    /// REPLICATION.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_replicate: bool,
    /// Sessions on one node.
    pub connection_limit: Option<u32>,
    /// When its password expires, as a `timestamptz`.
    pub valid_until: Option<i64>,
    pub verifier: Option<Verifier>,
    pub member_of: Vec<Membership>,
    pub default_privileges: Vec<DefaultPrivileges>,
    /// Those of its sessions. The administrator also has those that apply to every role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<StoredSetting>,
    /// Its tokens that were logged out, in order. Needs the feature `corrected_results`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logged_out: Vec<TokenId>,
}

/// Names a bearer token: its expiry in seconds since the Unix epoch, and its nonce.
pub type TokenId = (u64, [u8; 12]);
/// A role with so many logouts refuses all tokens that are older than these too, so that it can forget them.
const LOGGED_OUT_MAX: usize = 1000;

/// The initial value of a setting in new sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSetting {
    /// `None` is every role.
    pub role: Option<RoleId>,
    /// `None` is every database. It may have been dropped.
    pub database: Option<DatabaseId>,
    pub name: String,
    pub value: String,
}

/// A role that another one is a direct member of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub role: RoleId,
    pub grantor: RoleId,
    /// WITH ADMIN OPTION: the member may add and remove others.
    pub is_admin: bool,
    /// WITH INHERIT, which overrides the member's attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits: Option<bool>,
    /// WITH SET FALSE.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbids_set: bool,
}

impl Membership {
    /// One without the options INHERIT and SET.
    pub fn new(role: RoleId, grantor: RoleId, is_admin: bool) -> Membership {
        Membership { role, grantor, is_admin, inherits: None, forbids_set: false }
    }

    /// What a role with CREATEROLE gets of a role that it creates: the right to manage it, but none of its privileges.
    pub fn of_creator(role: RoleId) -> Membership {
        Membership { inherits: Some(false), forbids_set: true, ..Membership::new(role, RoleId::ADMINISTRATOR, true) }
    }

    /// Only a superuser changes such a membership, so its member may have a second one in the same role.
    pub fn is_of_creator(&self) -> bool {
        *self == Membership::of_creator(self.role)
    }
}

/// What is granted on the objects that a role creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPrivileges {
    pub database: DatabaseId,
    /// The list of a schema is added to that of the database, which replaces the initial one.
    pub schema: Option<SchemaId>,
    pub kind: ObjectKind,
    pub acl: Acl,
}

impl Role {
    /// A role with the defaults of CREATE ROLE.
    pub fn new(id: RoleId, name: &str) -> Role {
        Role {
            id,
            name: name.into(),
            is_superuser: false,
            inherits: true,
            can_create_roles: false,
            can_create_databases: false,
            can_log_in: false,
            bypasses_row_security: false,
            can_replicate: false,
            connection_limit: None,
            valid_until: None,
            verifier: None,
            member_of: Vec::new(),
            default_privileges: Vec::new(),
            settings: Vec::new(),
            logged_out: Vec::new(),
        }
    }

    /// Whether a token of this role must be refused.
    pub fn has_logged_out(&self, token: TokenId) -> bool {
        self.logged_out
            .binary_search(&token)
            .map_or_else(|at| at == 0 && self.logged_out.len() >= LOGGED_OUT_MAX, |_| true)
    }

    /// Ends a token, and forgets those that have expired before a time.
    pub fn log_out(&mut self, token: TokenId, expired_before: u64) {
        if let Err(at) = self.logged_out.binary_search(&token) {
            self.logged_out.insert(at, token);
        }
        let expired = self.logged_out.partition_point(|(expiry, _)| *expiry < expired_before);
        self.logged_out.drain(..expired.max(self.logged_out.len().saturating_sub(LOGGED_OUT_MAX)));
    }

    /// Whether it is one of PostgreSQL's `pg_*` roles.
    pub fn is_predefined(&self) -> bool {
        PREDEFINED.iter().any(|(id, _)| *id == self.id)
    }
}

/// The roles of a catalog. All databases share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Roles {
    pub(super) stored: Map<RoleId, Arc<Role>>,
    /// Derived.
    names: Map<Arc<str>, RoleId>,
    /// Derived: those with REPLICATION.
    pub(super) replicating: Map<RoleId, ()>,
}

impl Roles {
    /// A role by id.
    pub fn get(&self, id: RoleId) -> Option<&Role> {
        self.stored.get(&id).map(Arc::as_ref).or_else(|| BUILT_IN.iter().find(|role| role.id == id))
    }

    /// A role by name.
    pub fn named(&self, name: &str) -> Option<&Role> {
        match self.names.get(name) {
            Some(id) => self.get(*id),
            None => BUILT_IN.iter().find(|role| role.name == name),
        }
    }

    /// The administrator and the roles that were created, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Role> {
        let created = self.stored.values().map(Arc::as_ref).filter(|role| role.id != RoleId::ADMINISTRATOR);
        self.get(RoleId::ADMINISTRATOR).into_iter().chain(created)
    }

    /// The verifier of the administrator's password.
    pub fn administrator_verifier(&self) -> Option<&Verifier> {
        self.stored.get(&RoleId::ADMINISTRATOR)?.verifier.as_ref()
    }

    /// The stored settings of all roles and databases.
    pub fn settings(&self) -> impl Iterator<Item = &StoredSetting> {
        self.stored.values().flat_map(|role| &role.settings)
    }

    /// The settings that a session begins with. Of two with one name the later one is more specific.
    pub fn settings_of(&self, role: RoleId, database: DatabaseId) -> Vec<&StoredSetting> {
        let of = |holder: RoleId| self.stored.get(&holder).into_iter().flat_map(|holder| &holder.settings);
        let general = of(RoleId::ADMINISTRATOR).filter(|setting| setting.role.is_none());
        let all = general.chain(of(role).filter(|setting| setting.role.is_some()));
        let mut settings: Vec<_> = all.filter(|setting| setting.database.is_none_or(|it| it == database)).collect();
        settings.sort_by_key(|setting| (setting.role.is_some(), setting.database.is_some()));
        settings
    }

    /// Whether [`Roles::settings_of`] may have this setting for any database. It allocates nothing.
    pub fn may_have_setting(&self, role: RoleId, name: &str) -> bool {
        let mut holders = [RoleId::ADMINISTRATOR, role].into_iter().filter_map(|id| self.stored.get(&id));
        holders.any(|holder| holder.settings.iter().any(|setting| setting.name == name))
    }

    /// A role by name. While clients need not log in, the administrator also answers to the name that the session came with, and to
    /// `postgres`, which dumps name as the owner.
    pub fn resolve(&self, name: &str, session_name: &str) -> Option<&Role> {
        let is_alias = !self.require_authentication() && [session_name, "postgres"].contains(&name);
        self.named(name).or_else(|| self.get(RoleId::ADMINISTRATOR).filter(|_| is_alias))
    }

    /// Whether clients must log in. They must from the moment that the administrator has a password.
    pub fn require_authentication(&self) -> bool {
        self.administrator_verifier().is_some()
    }

    /// Whether a role passes every check.
    #[inline]
    pub fn is_superuser(&self, id: RoleId) -> bool {
        id == RoleId::ADMINISTRATOR || self.get(id).is_some_and(|role| role.is_superuser)
    }

    /// Whether a role may use replication slots. Members do not inherit that.
    pub fn may_replicate(&self, id: RoleId) -> bool {
        self.get(id).is_some_and(|role| role.is_superuser || role.can_replicate)
    }

    /// A role and all that it is a member of, directly or not. Empty if it does not exist.
    pub fn memberships(&self, id: RoleId) -> BTreeSet<RoleId> {
        self.reachable(id, |_, _| true)
    }

    /// A role and all whose privileges it inherits. Empty if it does not exist.
    pub fn inherited(&self, id: RoleId) -> BTreeSet<RoleId> {
        self.reachable(id, |role, membership| membership.inherits.unwrap_or(role.inherits))
    }

    /// Whether `member` may SET ROLE to `role`.
    pub fn is_member(&self, member: RoleId, role: RoleId) -> bool {
        self.is_superuser(member) || self.reachable(member, |_, membership| !membership.forbids_set).contains(&role)
    }

    /// Whether `member` has the privileges of `role` without SET ROLE.
    pub fn has_privileges_of(&self, member: RoleId, role: RoleId) -> bool {
        self.is_superuser(member) || self.inherited(member).contains(&role)
    }

    /// Whether `member` has the ADMIN OPTION on `role`.
    pub fn is_admin_of(&self, member: RoleId, role: RoleId) -> bool {
        let mut held = self.memberships(member).into_iter().filter_map(|id| self.get(id)).flat_map(|it| &it.member_of);
        self.is_superuser(member) || held.any(|membership| membership.role == role && membership.is_admin)
    }

    fn reachable(&self, start: RoleId, follows: impl Fn(&Role, &Membership) -> bool) -> BTreeSet<RoleId> {
        let (mut found, mut pending) = (BTreeSet::new(), Vec::new());
        let mut next = Some(start);
        while let Some(id) = next {
            if let Some(role) = self.get(id)
                && found.insert(id)
            {
                pending.extend(role.member_of.iter().filter(|it| follows(role, it)).map(|membership| membership.role));
            }
            next = pending.pop();
        }
        found
    }

    /// Adds a role, or replaces the one with its id. The caller has seen to it that the name is free.
    pub fn put(&mut self, role: Role) {
        self.forget(role.id);
        if role.can_replicate {
            self.replicating.insert(role.id, ());
        }
        if !BUILT_IN.contains(&role) {
            self.names.insert(role.name.as_str().into(), role.id);
            self.stored.insert(role.id, Arc::new(role));
        }
    }

    /// Changes a role, if it exists.
    pub fn edit(&mut self, id: RoleId, edit: impl FnOnce(&mut Role)) {
        if let Some(mut role) = self.get(id).cloned() {
            edit(&mut role);
            self.put(role);
        }
    }

    /// Removes a role, and ends the memberships in it.
    pub fn remove(&mut self, id: RoleId) {
        self.forget(id);
        let members = self.iter().filter(|role| role.member_of.iter().any(|membership| membership.role == id));
        for member in members.map(|role| role.id).collect::<Vec<_>>() {
            self.edit(member, |role| role.member_of.retain(|membership| membership.role != id));
        }
    }

    /// Removes the default privileges of a database or schema that is dropped.
    pub(super) fn remove_defaults(&mut self, is_gone: impl Fn(&DefaultPrivileges) -> bool) {
        let holders = self.iter().filter(|role| role.default_privileges.iter().any(&is_gone));
        for id in holders.map(|role| role.id).collect::<Vec<_>>() {
            self.edit(id, |role| role.default_privileges.retain(|defaults| !is_gone(defaults)));
        }
    }

    pub(super) fn forget(&mut self, id: RoleId) {
        if let Some(old) = self.stored.remove(&id) {
            self.names.remove(old.name.as_str());
            self.replicating.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_logout_holds_until_its_token_has_expired() {
        let (mut role, token) = (Role::new(RoleId(20_000), "ann"), |expiry: u64| (expiry, [0; 12]));
        role.log_out(token(10), 0);
        assert_eq!([9, 10, 11].map(|it| role.has_logged_out(token(it))), [false, true, false]);
        (0..LOGGED_OUT_MAX as u64).for_each(|number| role.log_out(token(100 + 2 * number), 0));
        assert_eq!(role.logged_out.len(), LOGGED_OUT_MAX);
        assert_eq!([10, 100, 101].map(|it| role.has_logged_out(token(it))), [true, true, false]);
        role.log_out(token(9000), 5000);
        assert_eq!(role.logged_out, [token(9000)]);
    }
}
