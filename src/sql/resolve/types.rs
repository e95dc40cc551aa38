//! Names of types, user-defined ones included, and of collations.

use crate::{
    base::{
        fiber,
        ids::{DatabaseId, RoleId},
        sqlstate::SqlState,
        types::{Collation, DataType, DeclaredType, TypeKind, user_array_oid, user_element_oid},
    },
    catalog::{Catalog, Object, Privileges, temporary_alias},
    error::{Error, Result},
    sql::{builtin::type_names::data_type as ast_type, names, parse, syntax::name::QualifiedName},
};
use sqlparser::ast::{self, ArrayElemTypeDef};

/// Finds the oid of a user-defined type or row type by its schema, if one is written, and its name.
pub(crate) type Lookup<'a> = &'a dyn Fn(Option<&str>, &str) -> Option<u32>;

/// The oid of the user-defined type or row type that a name means.
pub fn find(
    catalog: &Catalog,
    database: DatabaseId,
    search_path: &[String],
    schema: Option<&str>,
    name: &str,
) -> Option<u32> {
    let in_schema = |schema: &str| catalog.type_oid_named(catalog.resolve_schema(database, schema)?.id, name);
    match schema {
        Some(schema) => in_schema(temporary_alias(schema, search_path)),
        None => search_path.iter().find_map(|schema| in_schema(schema)),
    }
}

/// The type that a type name in a statement means.
pub fn resolve(
    catalog: &Catalog,
    database: DatabaseId,
    search_path: &[String],
    tree: &ast::DataType,
) -> Result<DeclaredType> {
    let found = resolve_with(catalog, tree, &|schema, name| find(catalog, database, search_path, schema, name))?;
    Ok(DeclaredType { data_type: catalog.type_in(database, found.data_type), ..found })
}

/// The type that a text such as `public.mood[]` or `varchar(20)` names.
pub fn parse_type(catalog: &Catalog, database: DatabaseId, search_path: &[String], text: &str) -> Result<DeclaredType> {
    let invalid = || Error::new(SqlState::SYNTAX_ERROR, format!("invalid type name \"{text}\""));
    let parsed = parse::with_expression(&format!("NULL::{text}"), |tree, _| match tree {
        ast::Expr::Cast { expr, data_type, .. } if matches!(**expr, ast::Expr::Value(_)) => {
            Ok(resolve(catalog, database, search_path, data_type))
        }
        _ => Err(invalid()),
    });
    parsed.map_err(|_| invalid())?
}

pub(crate) fn resolve_with(catalog: &Catalog, tree: &ast::DataType, lookup: Lookup<'_>) -> Result<DeclaredType> {
    let (parts, has_modifiers) = match tree {
        ast::DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _)) => {
            return array_of(catalog, fiber::recurse(|| resolve_with(catalog, element, lookup))?);
        }
        ast::DataType::Custom(name, modifiers) => {
            (name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect(), !modifiers.is_empty())
        }
        // Names such as `tuple` and `nested` are keywords of other databases.
        other if ast_type(other).is_err() => (vec![other.to_string().to_lowercase()], false),
        other => return ast_type(other).map(DeclaredType::from),
    };
    let (schema, name) = match parts.as_slice() {
        [name] => (None, name),
        [schema, name] | [_, schema, name] => (Some(schema.as_str()), name),
        _ => return ast_type(tree).map(DeclaredType::from),
    };
    // Built-in types come first, as `pg_catalog` does in the search path. Their names are in lower case.
    let built_in = ast_type(tree).map(DeclaredType::from);
    if built_in.is_ok() && !name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return built_in;
    }
    let as_array = || lookup(schema, name.strip_prefix('_')?).map(user_array_oid);
    match lookup(schema, name).or_else(as_array).and_then(|oid| catalog.type_of_oid(oid)) {
        Some(_) if has_modifiers => {
            Err(Error::new(SqlState::SYNTAX_ERROR, format!("type modifier is not allowed for type \"{name}\"")))
        }
        Some(found) => Ok(found),
        None => built_in,
    }
}

fn array_of(catalog: &Catalog, element: DeclaredType) -> Result<DeclaredType> {
    if element.data_type.kind.array_oid() == 0 {
        let message = format!("could not find array type for data type {}", element.data_type);
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    }
    match element.domain {
        Some(domain) => catalog
            .type_of_oid(user_array_oid(domain))
            .ok_or_else(|| Error::unsupported("an array of a domain over an array")),
        None => Ok(DataType { array: true, ..element.data_type }.into()),
    }
}

/// The name of a type with its modifier, qualified if the search path does not lead to it.
pub fn format_type(catalog: &Catalog, database: DatabaseId, search_path: &[String], declared: DeclaredType) -> String {
    let Some(oid) = declared.dependency() else {
        // Without quotes it would mean `bit(1)`.
        if declared.data_type.kind == TypeKind::Bit && declared.data_type.modifier < 0 {
            return declared.data_type.to_string().replace("bit", "\"bit\"");
        }
        let extension = Some(declared.data_type.kind).filter(|kind| kind.is_citext()).and_then(|kind| {
            let is_visible = find(catalog, database, search_path, None, kind.name()) == Some(kind.oid());
            catalog.schema(catalog.extension_named(database, kind.name()).filter(|_| !is_visible)?.schema)
        });
        return extension.map(|schema| names::quote(&schema.name) + ".").unwrap_or_default()
            + &declared.data_type.to_string();
    };
    let Some((schema, name)) = catalog.type_identity(oid) else { return "???".to_owned() };
    let is_hidden =
        DataType::from_name(name).is_some_and(|found| found.kind != TypeKind::Unknown && found.catalog_name() == name);
    let is_visible = !is_hidden && find(catalog, database, search_path, None, name) == Some(oid);
    let schema = catalog.schema(schema).filter(|_| !is_visible).map(|schema| names::quote(&schema.name) + ".");
    let brackets = if user_element_oid(declared.oid()) == declared.oid() { "" } else { "[]" };
    format!("{}{}{brackets}", schema.unwrap_or_default(), names::quote(name))
}

/// Fails with 42804 unless a value of a type can have a collation.
pub fn require_collatable(data_type: DataType) -> Result<()> {
    if data_type.kind.is_collatable() || data_type.kind == TypeKind::Unknown {
        return Ok(());
    }
    let message = format!("collations are not supported by type {}", data_type.bare());
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
}

/// The collation of a name. The built-in ones come first; `lookup` gives the oid of a user's.
pub(crate) fn collation(catalog: &Catalog, schema: Option<&str>, name: &str, lookup: Lookup<'_>) -> Result<Collation> {
    let built_in = Collation::named(name).filter(|_| matches!(schema, None | Some("pg_catalog")));
    built_in.or_else(|| Some(catalog.collation(lookup(schema, name)?)?.number)).ok_or_else(|| {
        let schema = schema.map(|schema| format!("{schema}.")).unwrap_or_default();
        let message = format!("collation \"{schema}{name}\" for encoding \"UTF8\" does not exist");
        Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("pg_collation lists the collations.")
    })
}

/// The collation that a name means to a role, outside a statement.
pub fn find_collation(
    catalog: &Catalog,
    database: DatabaseId,
    search_path: &[String],
    role: RoleId,
    name: &QualifiedName,
) -> Result<Collation> {
    let in_schema = |schema: &str, name: &str| {
        crate::catalog::collation::named(catalog, catalog.resolve_schema(database, schema)?.id, name).map(|it| it.oid)
    };
    let found = collation(catalog, name.schema.as_deref(), &name.name, &|schema, name| match schema {
        Some(schema) => in_schema(schema, name),
        None => search_path.iter().find_map(|schema| in_schema(schema, name)),
    })?;
    let of_user = crate::catalog::collation::numbered(catalog, found);
    of_user.map_or(Ok(()), |it| catalog.require_schema_of(role, it.oid)).map(|()| found)
}

/// The type of a column, attribute or domain that is declared with a collation.
pub fn collated(data_type: DataType, collation: Collation) -> Result<DataType> {
    match data_type.with_collation(collation).filter(|_| collation != Collation::DEFAULT) {
        Some(collated) => Ok(collated),
        None if collation.locale().is_none() && collation.is_released() => Ok(data_type.without_collation()),
        None => Err(Error::unsupported("a collation for strings with a length above 1048571")),
    }
}

/// Fails with 42501 unless the role may declare something with a type.
pub(crate) fn require_usage(catalog: &Catalog, role: RoleId, declared: DeclaredType) -> Result<()> {
    let used = declared.dependency().filter(|oid| catalog.user_type(*oid).is_some());
    used.map_or(Ok(()), |oid| catalog.require(role, Object::Type(oid), Privileges::USAGE))
}
