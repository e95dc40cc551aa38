//! The names of text search configurations and dictionaries. `kind` is `regconfig` or `regdictionary`.

use super::{Finder, Names};
use crate::{
    base::{
        search::configuration::{built_in_name, built_in_oid},
        sqlstate::SqlState,
        types::TypeKind,
    },
    catalog::{FIRST_USER_OID, text_search},
    error::{Error, Result},
    sql::syntax::name::QualifiedName,
};

fn kind_name(kind: TypeKind) -> &'static str {
    if kind == TypeKind::Regconfig { "text search configuration" } else { "text search dictionary" }
}

fn lookup(names: Names<'_>, kind: TypeKind, schema: Option<&str>, name: &str) -> Option<u32> {
    let own = |schema: &str| {
        let schema = names.catalog.resolve_schema(names.database, schema)?;
        text_search::named(names.catalog, schema.id, name, kind == TypeKind::Regconfig)
    };
    match schema {
        Some("pg_catalog") => built_in_oid(kind, name),
        Some(schema) => own(schema),
        None => built_in_oid(kind, name).or_else(|| names.search_path.iter().find_map(|schema| own(schema))),
    }
}

/// The oid that a name stands for.
pub fn find(names: Names<'_>, kind: TypeKind, schema: Option<&str>, name: &str) -> Result<u32> {
    let oid = lookup(names, kind, schema, name).ok_or_else(|| {
        let qualifier = schema.map(|schema| format!("{schema}.")).unwrap_or_default();
        let listing = if kind == TypeKind::Regconfig { "pg_ts_config" } else { "pg_ts_dict" };
        Error::new(SqlState::UNDEFINED_OBJECT, format!("{} \"{qualifier}{name}\" does not exist", kind_name(kind)))
            .with_hint(format!("{listing} lists those that do."))
    })?;
    names.catalog.require_schema_of(names.role, oid).map(|()| oid)
}

/// The same for a name in a statement.
pub fn find_named(finder: Finder<'_>, kind: TypeKind, name: &QualifiedName) -> Result<u32> {
    finder.check_database(name)?;
    find(Names::of(finder.catalog, finder.session), kind, name.schema.as_deref(), &name.name)
}

/// The same for an object that is to be changed or dropped.
pub fn find_changeable(finder: Finder<'_>, kind: TypeKind, name: &QualifiedName) -> Result<u32> {
    let oid = find_named(finder, kind, name)?;
    if finder.catalog.search_object(oid).is_some() {
        return Ok(oid);
    }
    Err(Error::unsupported(format_args!("a change of the built-in {} \"{name}\"", kind_name(kind)))
        .with_hint("Create one of your own, as with CREATE TEXT SEARCH CONFIGURATION … (COPY = …)."))
}

/// Whether its name alone finds an object; `None` if there is none with this oid.
pub fn is_visible(names: Names<'_>, kind: TypeKind, oid: u32) -> Option<bool> {
    if oid < FIRST_USER_OID {
        return built_in_name(kind, oid).map(|_| true);
    }
    let (schema, name) = names.catalog.schema_and_name(oid)?;
    let is_of_kind = text_search::named(names.catalog, schema, name, kind == TypeKind::Regconfig) == Some(oid);
    is_of_kind.then(|| lookup(names, kind, None, name) == Some(oid))
}

/// The name as SQL.
pub fn name(names: Names<'_>, kind: TypeKind, oid: u32) -> Option<String> {
    if oid < FIRST_USER_OID {
        return built_in_name(kind, oid);
    }
    let (schema, name) = names.catalog.schema_and_name(oid)?;
    Some(names.qualified(schema, name, is_visible(names, kind, oid)?))
}
