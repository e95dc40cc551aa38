//! Who a client is, and as which role its session acts.
//!
//! SET ROLE and SET SESSION AUTHORIZATION are settings, so they follow transactions. What they name is looked up and checked again
//! with every catalog: a session whose role was dropped, or whose membership was revoked, acts as [`RoleId::NOBODY`].

use crate::{
    base::{ids::RoleId, sqlstate::SqlState},
    catalog::{ADMINISTRATOR_NAME, Catalog, Role, Verifier},
    coordinator::state::settings::Settings,
    error::{Error, Result},
    sql::access::{Actor, find_role},
};
use std::sync::Arc;

/// Somebody who has logged in, or who need not.
#[derive(Clone, Debug)]
pub struct Principal(pub(in crate::coordinator) Option<Arc<User>>);

/// A role whose password was proven.
#[derive(Clone, Debug)]
pub(in crate::coordinator) struct User {
    pub role: RoleId,
    pub name: String,
    pub remote: String,
    /// The one that it was proven against.
    pub verifier: Verifier,
}

impl Principal {
    /// The library, the node's own jobs, and every client of a node without passwords. It acts as the administrator.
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

    pub(in crate::coordinator) fn remote(&self) -> &str {
        self.0.as_ref().map_or("", |user| &user.remote)
    }
}

/// Whose session it is.
pub struct Login {
    pub role: RoleId,
    /// As the client gave it. On a node without passwords it need not be that of a role.
    pub name: String,
    pub remote: String,
}

impl Login {
    /// The roles of the session with these settings.
    pub fn actor<'a>(&'a self, settings: &'a Settings, catalog: &'a Catalog) -> Actor<'a> {
        let (session_role, session_name) = match settings.session_authorization() {
            name if name != self.name => self.switched(catalog, name, self.session_user(catalog, name)),
            name => self.switched(catalog, name, catalog.roles().get(self.role).ok_or(())),
        };
        let (role, name) = match settings.role() {
            Some(name) => self.switched(catalog, name, self.current_user(catalog, session_role, name)),
            None => (session_role, session_name),
        };
        Actor { role, name, session_role, session_name }
    }

    /// Whether it is the administrator, who cannot lose a privilege, and has taken no other role.
    pub fn is_administrator(&self, settings: &Settings) -> bool {
        self.role == RoleId::ADMINISTRATOR && settings.role().is_none() && settings.session_authorization() == self.name
    }

    /// On a node without passwords, the administrator is shown under the name that the client gave.
    pub fn shown_name<'a>(&'a self, catalog: &Catalog, role: &'a Role) -> &'a str {
        self.switched::<()>(catalog, &self.name, Ok(role)).1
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
        let role = self.find(catalog, name)?;
        if role.id == self.role || catalog.roles().is_superuser(self.role) {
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
