//! Who a client is, and as which role its session acts.
//!
//! SET ROLE and SET SESSION AUTHORIZATION are settings, so they follow transactions. What they name is looked up and checked again
//! with every catalog: a session whose role was dropped, or whose membership was revoked, acts as [`RoleId::NOBODY`].
//!
//! Without passwords, a name that is no role is an alias of the administrator. It stops being one as soon as a role has that name,
//! also for open sessions: see [`Login::role`] and [`Login::give_up_alias`].

use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::{ADMINISTRATOR_NAME, Catalog, Role, Verifier},
    coordinator::state::settings::Settings,
    error::{Error, Result},
    sql::access::{Actor, find_role},
};
use std::{cell::Cell, sync::Arc};

/// Somebody who has logged in, or who need not.
#[derive(Clone, Debug)]
pub struct Principal(pub(in crate::coordinator) Option<Arc<User>>);

/// A client that has given a user name.
#[derive(Clone, Debug)]
pub(in crate::coordinator) struct User {
    pub role: RoleId,
    pub name: String,
    pub remote: String,
    /// That of the role, at the login.
    pub verifier: Option<Verifier>,
    /// Whether the client has shown the password. On a node without passwords its name is enough.
    pub is_proven: bool,
}

impl Principal {
    /// The administrator: the library, the node's own jobs, and a client that gives no name to a node without passwords.
    pub const fn trusted() -> Principal {
        Principal(None)
    }

    /// The name that it logged in with.
    pub fn name(&self) -> &str {
        self.0.as_ref().map_or(ADMINISTRATOR_NAME, |user| &user.name)
    }

    /// The same user at another address.
    pub fn at(&self, remote: &str) -> Principal {
        Principal(self.0.as_ref().map(|user| match user.remote == remote {
            true => user.clone(),
            false => Arc::new(User { remote: remote.into(), ..User::clone(user) }),
        }))
    }

    /// The role that it logged in as.
    #[inline]
    pub fn role(&self) -> RoleId {
        self.0.as_ref().map_or(RoleId::ADMINISTRATOR, |user| user.role)
    }

    /// Replaces what a listener has said of a new session. It may show the administrator under an alias.
    pub(in crate::coordinator) fn fill_in(&self, name: &mut String, remote: &mut String) {
        let Some(user) = &self.0 else { return };
        remote.clone_from(&user.remote);
        if user.role != RoleId::ADMINISTRATOR {
            name.clone_from(&user.name);
        }
    }

    pub(in crate::coordinator) fn remote(&self) -> &str {
        self.0.as_ref().map_or("", |user| &user.remote)
    }
}

/// Whose session it is.
pub struct Login {
    role: Cell<RoleId>,
    /// As the client gave it. It may be an alias of the administrator.
    pub name: String,
    pub remote: String,
}

impl Login {
    pub fn new(role: RoleId, name: String, remote: String) -> Login {
        Login { role: Cell::new(role), name, remote }
    }

    /// The role that the session belongs to. A session under an alias passes to a role of that name for good, because its client
    /// may have connected before the role was created, or before this node had heard of it.
    #[inline]
    pub fn role(&self, catalog: &Catalog) -> RoleId {
        if let Some(role) = self.owner_of_alias(catalog) {
            self.role.set(role.id);
        }
        self.role.get()
    }

    /// What [`Login::role`] has last given.
    pub fn last_role(&self) -> RoleId {
        self.role.get()
    }

    /// Follows the session's own change of roles, and says whether that has given its alias to a role. The session then goes on as
    /// the administrator, under that role's real name: a dump of all roles creates `postgres` first, and makes it a superuser next.
    pub fn give_up_alias(&mut self, settings: &mut Settings, changed: &Catalog) -> bool {
        let is_taken = self.owner_of_alias(changed).is_some();
        if is_taken {
            self.name = ADMINISTRATOR_NAME.into();
            settings.show_as("session_authorization", ADMINISTRATOR_NAME);
        }
        is_taken
    }

    #[inline]
    fn owner_of_alias<'c>(&self, catalog: &'c Catalog) -> Option<&'c Role> {
        let has_alias = self.role.get() == RoleId::ADMINISTRATOR && self.name != ADMINISTRATOR_NAME;
        if has_alias { catalog.roles().named(&self.name) } else { None }
    }

    /// The roles of the session with these settings.
    pub fn actor<'a>(&'a self, settings: &'a Settings, catalog: &'a Catalog) -> Actor<'a> {
        let (session_role, session_name) = match settings.session_authorization() {
            name if name != self.name => self.switched(catalog, name, self.session_user(catalog, name)),
            name => self.switched(catalog, name, catalog.roles().get(self.role(catalog)).ok_or(())),
        };
        let (role, name) = match settings.role() {
            Some(name) => self.switched(catalog, name, self.current_user(catalog, session_role, name)),
            None => (session_role, session_name),
        };
        Actor { role, name, session_role, session_name }
    }

    /// Whether it is the administrator, who cannot lose a privilege, and has taken no other role. An alias can be lost.
    pub fn is_administrator(&self, settings: &Settings) -> bool {
        self.name == ADMINISTRATOR_NAME && settings.role().is_none() && settings.session_authorization() == self.name
    }

    /// To a session under an alias, the administrator is shown under that name.
    pub fn shown_name<'a>(&'a self, catalog: &Catalog, role: &'a Role) -> &'a str {
        match self.role(catalog) {
            RoleId::ADMINISTRATOR => self.switched::<()>(catalog, &self.name, Ok(role)).1,
            _ => &role.name,
        }
    }

    /// The id and the shown name of the role that `name` has led to.
    fn switched<'a, E>(&self, catalog: &Catalog, name: &'a str, found: Result<&'a Role, E>) -> (RoleId, &'a str) {
        match found {
            Ok(role) if role.id == RoleId::ADMINISTRATOR && !catalog.roles().require_authentication() => {
                (role.id, name)
            }
            Ok(role) => (role.id, &role.name),
            Err(_) => (RoleId::NOBODY, name),
        }
    }

    /// Fails if the session may not give the setting `role` or `session_authorization` this value.
    pub fn check_setting(&self, settings: &Settings, catalog: &Catalog, name: &str, value: &str) -> Result<()> {
        if name.eq_ignore_ascii_case("role") && value != "none" {
            self.current_user(catalog, self.actor(settings, catalog).session_role, value)?;
        } else if name.eq_ignore_ascii_case("session_authorization") && value != self.name {
            self.session_user(catalog, value)?;
        }
        Ok(())
    }

    fn session_user<'c>(&self, catalog: &'c Catalog, name: &str) -> Result<&'c Role> {
        let (role, own) = (self.find(catalog, name)?, self.role(catalog));
        if role.id == own || catalog.roles().is_superuser(own) {
            return Ok(role);
        }
        let message = format!("permission denied to set session authorization \"{name}\"");
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Only a superuser may; use SET ROLE."))
    }

    fn current_user<'c>(&self, catalog: &'c Catalog, session_role: RoleId, name: &str) -> Result<&'c Role> {
        let role = self.find(catalog, name)?;
        if catalog.roles().is_member(session_role, role.id) {
            return Ok(role);
        }
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied to set role \"{name}\""))
            .with_hint("The session's user must be a member of it."))
    }

    fn find<'c>(&self, catalog: &'c Catalog, name: &str) -> Result<&'c Role> {
        find_role(catalog, name, &self.name).map_err(|error| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, error.message()).with_hint("pg_roles lists the roles.")
        })
    }
}
