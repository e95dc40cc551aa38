//! Chooses the schema of a new object.

use crate::{
    base::{ids::SchemaId, sqlstate::SqlState},
    catalog::{Catalog, TEMPORARY_PREFIX, temporary_alias},
    error::{Error, Result},
    sql::{actor::Scope, builtin::relations},
};

/// Stands for the temporary schema of a session that has none yet. The coordinator creates it and runs the statement again.
pub const MISSING_TEMPORARY_SCHEMA: SchemaId = SchemaId(1);

/// The schema that a new object of this name goes to.
pub fn creation_schema(
    catalog: &Catalog,
    session: Scope<'_>,
    schema: Option<&str>,
    name: &str,
    is_temporary: bool,
) -> Result<SchemaId> {
    let find = |schema: &str| catalog.resolve_schema(session.database, schema).map(|schema| schema.id);
    let own = temporary_alias("pg_temp", session.search_path);
    let temporary = || find(own).unwrap_or(MISSING_TEMPORARY_SCHEMA);
    let invalid = |message| Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    match schema {
        Some(schema) if schema == "pg_temp" || schema == own => Ok(temporary()),
        None if is_temporary => Ok(temporary()),
        Some(schema) if find(schema).is_none() && relations::namespace_oid(schema).is_none() => Err(no_schema(schema)),
        Some(schema) if schema.starts_with(TEMPORARY_PREFIX) => {
            invalid("cannot create relations in temporary schemas of other sessions")
        }
        Some(_) if is_temporary => invalid("cannot create temporary relation in non-temporary schema"),
        Some(schema) => find(schema).ok_or_else(|| {
            Error::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied to create \"{schema}.{name}\""))
        }),
        None => {
            let mut path = session.search_path.iter().filter(|schema| !schema.starts_with(TEMPORARY_PREFIX));
            let found = path.find_map(|schema| if schema == "pg_temp" { Some(temporary()) } else { find(schema) });
            found.ok_or_else(|| Error::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in"))
        }
    }
}

pub(super) fn no_schema(name: &str) -> Error {
    Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}
