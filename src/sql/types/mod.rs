//! The statements that create and alter types.

pub(super) mod collations;
mod composites;
pub(super) mod domains;
pub(super) mod enums;

use super::{
    edit::Editor,
    resolve::types::{collated, require_collatable, require_usage},
    syntax::{name::QualifiedName, types::WrittenType},
};
use crate::{
    base::{
        ids::{SchemaId, TableId},
        sqlstate::SqlState,
        types::{DataType, DeclaredType},
    },
    catalog::{Catalog, Column, Object, Table, TypeDefinition, UserType},
    error::{Error, Result},
};
use std::sync::Arc;

impl WrittenType {
    fn resolve(&self, edit: &Editor<'_>) -> Result<DeclaredType> {
        let mut declared = edit.declared_type(&self.data_type)?;
        require_usage(&edit.catalog, edit.role(), declared)?;
        if let Some(name) = &self.collation {
            require_collatable(declared.data_type)?;
            declared.data_type = collated(declared.data_type, collations::find(edit, name)?)?;
        }
        Ok(declared)
    }
}

fn create(
    edit: &mut Editor<'_>,
    name: &QualifiedName,
    define: impl FnOnce(&mut Editor<'_>, SchemaId) -> Result<TypeDefinition>,
) -> Result<()> {
    let schema = edit.creation_schema(name, false)?;
    edit.require_free_type(schema, &name.name)?;
    let oid = edit.catalog.next_oid_in(schema);
    let definition = define(edit, schema)?;
    edit.catalog.put_type(UserType { oid, schema, name: name.name.clone(), definition });
    edit.adopt(Object::Type(oid));
    check_nesting(&edit.catalog, oid)
}

/// Values are read, written and checked recursively.
fn check_nesting(catalog: &Catalog, oid: u32) -> Result<()> {
    let is_too_deep = |oid: u32| catalog.type_of_oid(oid).is_some_and(|declared| catalog.is_too_deep(declared));
    if catalog.containers(oid).into_iter().any(is_too_deep) {
        return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "types are nested too deeply")
            .with_hint("Put the attributes into fewer composite types."));
    }
    Ok(())
}

/// The type of a name, if the role may alter it.
fn owned_type(edit: &Editor<'_>, name: &QualifiedName, kind: &str) -> Result<UserType> {
    let mut schemas = edit.schemas_for(name)?.into_iter();
    let oid = schemas.find_map(|schema| edit.catalog.type_oid_named(schema, &name.name));
    let Some(found) = oid.and_then(|oid| edit.catalog.user_type(oid)) else {
        return Err(match oid.is_some() || DataType::from_name(&name.name).is_some() {
            true => wrong_kind(name, kind),
            false => Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist")),
        });
    };
    edit.require_owner(Object::Type(found.oid)).map(|()| UserType::clone(found))
}

fn wrong_kind(name: &QualifiedName, kind: &str) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not {kind}"))
}

/// The columns of tables whose values are of a type, or contain values of it.
fn stored_columns(catalog: &Catalog, oid: u32) -> Vec<(Arc<Table>, Column)> {
    let mut found = Vec::new();
    for table in catalog.containers(oid).into_iter().filter_map(|it| catalog.table(TableId(it))) {
        for (_, column) in table.live_columns() {
            if catalog.types_within(DeclaredType { data_type: column.data_type, domain: column.domain }).contains(&oid)
            {
                found.push((table.clone(), column.clone()));
            }
        }
    }
    found
}

fn used_by(found: &UserType, table: &Table, column: &Column) -> Error {
    let message =
        format!("cannot alter type \"{}\" because column \"{}.{}\" uses it", found.name, table.name, column.name);
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
