//! CREATE EXTENSION and ALTER EXTENSION … UPDATE. The functions of the known extensions are built in; the row in the catalog makes them callable.

use super::{CatalogEdit, Editor};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Address, Extension, Object, Privileges},
    error::{Error, Result},
    sql::syntax::objects::{CreateExtension, UpdateExtension},
};

/// The extensions that exist: name, version and comment. `plpgsql` is always installed, and has no row.
pub const EXTENSIONS: [(&str, &str, &str); 9] = [
    ("btree_gin", "1.3", "plain data types in GIN indexes"),
    ("btree_gist", "1.7", "plain data types in GiST indexes"),
    ("citext", "1.6", "data type for case-insensitive character strings"),
    ("pg_stat_statements", "1.10", "track planning and execution statistics of all SQL statements executed"),
    ("pg_trgm", "1.6", "similarity of texts by their trigrams"),
    ("pgcrypto", "1.3", "cryptographic functions"),
    ("plpgsql", "1.0", "PL/pgSQL procedural language"),
    ("unaccent", "1.1", "removal of accents"),
    ("uuid-ossp", "1.1", "generate universally unique identifiers (UUIDs)"),
];

impl CatalogEdit for CreateExtension {
    fn tag(&self) -> &'static str {
        "CREATE EXTENSION"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let (name, database) = (&self.name, edit.session.database);
        let Some((_, version, comment)) = EXTENSIONS.into_iter().find(|(known, ..)| known == name) else {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("extension \"{name}\" is not available"))
                .with_hint(format!("The extensions are {}.", EXTENSIONS.map(|(known, ..)| known).join(", "))));
        };
        if name == "plpgsql" || edit.catalog.has_extension(database, name) {
            let error = Error::new(SqlState::DUPLICATE_OBJECT, format!("extension \"{name}\" already exists"));
            return edit.skip_if(self.if_not_exists, error);
        }
        check_version(name, version, self.version.as_deref())?;
        edit.catalog.require(edit.role(), Object::Database(database), Privileges::CREATE)?;
        let schema =
            super::creation_schema(&edit.catalog, edit.session().scope(), self.schema.as_deref(), name, false)?;
        if schema == super::MISSING_TEMPORARY_SCHEMA || edit.catalog.is_temporary(schema) {
            return Err(Error::unsupported("an extension in a temporary schema").with_hint("Name another with SCHEMA."));
        }
        let oid = edit.catalog.next_oid();
        edit.catalog.put_extension(Extension { oid, schema, name: name.clone(), version: version.into() });
        edit.adopt(Object::Extension(oid));
        edit.catalog.set_comment(Address::of(oid), Some(comment.into()));
        Ok(())
    }
}

/// Each extension has one version, so there is never anything to update.
impl CatalogEdit for UpdateExtension {
    fn tag(&self) -> &'static str {
        "ALTER EXTENSION"
    }

    fn apply(&self, edit: &mut Editor<'_>) -> Result<()> {
        let name = &self.name;
        let installed = edit.catalog.extension_named(edit.session.database, name).map(|it| it.oid);
        let known = EXTENSIONS.into_iter().find(|(known, ..)| known == name);
        let Some((_, version, _)) = known.filter(|_| installed.is_some() || name == "plpgsql") else {
            let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
            return Err(error.with_hint("Install it with CREATE EXTENSION."));
        };
        installed.map_or(Ok(()), |oid| edit.catalog.require_owner(edit.role(), Object::Extension(oid)))?;
        check_version(name, version, self.version.as_deref())?;
        let message = format!("extension \"{name}\" already has the version {version}");
        edit.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
        Ok(())
    }
}

fn check_version(name: &str, version: &str, wanted: Option<&str>) -> Result<()> {
    let Some(wanted) = wanted.filter(|wanted| *wanted != version) else { return Ok(()) };
    let message = format!("extension \"{name}\" has no version \"{wanted}\"");
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(format!("Its version is {version}.")))
}
