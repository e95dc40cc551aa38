//! ALTER SYSTEM, ALTER DATABASE and ALTER ROLE with SET or RESET: the settings that new sessions begin with.

use super::{CatalogEdit, Editor};
use crate::{
    base::{
        ids::{DatabaseId, RoleId},
        sqlstate::SqlState,
    },
    catalog::Object,
    error::{Error, Result},
    sql::{
        settings::{canonical, check_changeable, check_permitted, checked, unknown},
        syntax::settings::{AlterSettings, Change},
    },
};

/// The most settings that are stored with one role.
const SETTINGS_MAX: usize = 1000;

impl CatalogEdit for AlterSettings {
    fn tag(&self) -> &'static str {
        self.tag
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let (role, database) = self.target(edit)?;
        let is_superuser = edit.catalog.roles().is_superuser(edit.role());
        let current = |name: &str| edit.context.session.settings.get(&name.to_lowercase()).cloned();
        let (name, value) = match &self.change {
            Change::Set { name, value } => (Some(storable(name)?), Some(value.clone())),
            Change::Copy(name) => (Some(storable(name)?), Some(current(name).ok_or_else(|| unknown(name))?)),
            Change::Reset(name) => (name.as_deref().map(check_changeable).transpose()?, None),
        };
        name.iter().try_for_each(|name| check_permitted(name, is_superuser))?;
        let added = name.clone().zip(value).map(|(name, value)| {
            checked(&name, &value, &current).map(|value| crate::catalog::StoredSetting { role, database, name, value })
        });
        let added = added.transpose()?;
        let holder = role.unwrap_or(RoleId::ADMINISTRATOR);
        let mut settings = edit.catalog.roles().get(holder).map(|role| role.settings.clone()).unwrap_or_default();
        settings.retain(|old| {
            let is_named = name.as_ref().is_none_or(|name| canonical(name) == old.name);
            let is_replaced = (old.role, old.database) == (role, database) && is_named;
            let has_database = old.database.is_none_or(|id| edit.catalog.databases().any(|it| it.id == id));
            has_database && !(is_replaced && check_permitted(&old.name, is_superuser).is_ok())
        });
        settings.extend(added);
        if settings.len() > SETTINGS_MAX {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many stored configuration parameters");
            return Err(error.with_hint("RESET those that are not needed."));
        }
        edit.catalog.roles_mut().edit(holder, |role| role.settings = settings);
        Ok(())
    }
}

impl AlterSettings {
    /// Resolves the names, and checks that the session may change what they stand for.
    fn target(&self, edit: &Editor<'_>) -> Result<(Option<RoleId>, Option<DatabaseId>)> {
        let (catalog, own) = (&edit.catalog, edit.role());
        let denied = |message: &str| Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        let database = self.database.as_deref().map(|name| {
            let missing = || Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
            catalog.database(name).map(|database| database.id).ok_or_else(missing)
        });
        let database = database.transpose()?;
        let is_superuser = catalog.roles().is_superuser(own);
        let Some(name) = &self.role else {
            return match database {
                Some(id) => edit.require_owner(Object::Database(id)).map(|()| (None, database)),
                None if is_superuser => Ok((None, None)),
                None => denied("must be superuser to alter settings globally"),
            };
        };
        let role = edit.session().scope().role(catalog, name)?;
        match role {
            _ if role.is_predefined() => {
                Err(Error::new(SqlState::RESERVED_NAME, format!("role name \"{}\" is reserved", role.name)))
            }
            _ if role.is_superuser && !is_superuser => denied("must be superuser to alter superusers"),
            _ if role.can_replicate && !is_superuser => denied("must be superuser to alter replication roles"),
            _ if role.id == own => Ok((Some(own), database)),
            _ => {
                crate::sql::access::require_manager(catalog, own, role.id, "alter").map(|()| (Some(role.id), database))
            }
        }
    }
}

/// The name of a setting that a new session can begin with.
fn storable(name: &str) -> Result<String> {
    let name = check_changeable(name)?;
    let is_mode = name.starts_with("transaction_") && name != "transaction_timeout";
    if is_mode || matches!(name.as_str(), "session_authorization" | "distdb.session") {
        let error = Error::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be stored"));
        return Err(error.with_hint("For the modes of transactions, use the parameters default_transaction_*."));
    }
    Ok(name)
}
