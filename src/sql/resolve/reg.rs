//! Reads the names that stand for objects in `regclass` and the other `reg*` types.

use super::{Names, objects::find_role, text_search, types::parse_type};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{Collation, TypeKind},
    },
    catalog::temporary_alias,
    error::{Error, Result},
    sql::{
        builtin::{
            functions,
            relations::{self, namespace_oid},
            type_names::MISSING_TYPES,
        },
        names,
    },
};

/// Splits a text at a character, except within double quotes or parentheses.
fn split(text: &str, separator: char) -> Vec<&str> {
    let (mut is_quoted, mut depth) = (false, 0);
    let is_separator = |character| {
        is_quoted ^= character == '"';
        depth += if is_quoted { 0 } else { i32::from(character == '(') - i32::from(character == ')') };
        character == separator && !is_quoted && depth == 0
    };
    text.split(is_separator).collect()
}

/// The schema, if there is one, and the name. A database may precede them if it is the session's.
fn qualified(scope: Names<'_>, written: &str) -> Result<(Option<String>, String)> {
    let mut parts: Vec<String> =
        split(written, '.').into_iter().map(|part| names::cut(names::unquoted(part))).collect();
    if parts.len() > 3 || parts.iter().any(String::is_empty) {
        return Err(
            Error::new(SqlState::INVALID_NAME, "invalid name syntax").with_hint("Write it as name or schema.name.")
        );
    }
    let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
    if parts.pop().is_some_and(|name| scope.catalog.database(&name).is_none_or(|it| it.id != scope.database)) {
        let message = format!("cross-database references are not implemented: \"{written}\"");
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok((schema, name))
}

pub fn find_relation(scope: Names<'_>, schema: Option<&str>, name: &str) -> Option<u32> {
    match scope.catalog.resolve_relation(scope.database, scope.search_path, schema, name) {
        Some(relation) => scope.catalog.relation_oid(relation),
        None => relations::relation(schema, name).map(|relation| relation.oid),
    }
}

/// The oid of a relation by its name as SQL writes it.
pub fn relation(scope: Names<'_>, written: &str) -> Result<u32> {
    let (schema, name) = qualified(scope, written)?;
    if let Some(oid) = find_relation(scope, schema.as_deref(), &name) {
        return scope.catalog.require_schema_of(scope.role, oid).map(|()| oid);
    }
    let shown = match schema {
        Some(schema) => namespace(scope, &schema).map(|_| format!("{schema}.{name}"))?,
        None => name,
    };
    Err(Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{shown}\" does not exist")))
}

fn namespace(scope: Names<'_>, name: &str) -> Result<u32> {
    let own = scope.catalog.resolve_schema(scope.database, temporary_alias(name, scope.search_path));
    own.map(|schema| schema.id.0)
        .or_else(|| namespace_oid(name))
        .ok_or_else(|| Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))
}

/// The functions or operators of a name with their argument types, in the order in which they are searched.
fn overloads(scope: Names<'_>, written: &str, is_operator: bool) -> Result<Vec<(u32, Vec<u32>)>> {
    let (schema, name) = qualified(scope, written)?;
    let is_searched = |name: &str| schema.as_deref().is_none_or(|schema| schema == name);
    let is_there = |found: &functions::BuiltIn| match found.definition.extension {
        None => is_searched("pg_catalog"),
        Some(extension) => scope.catalog.has_extension(scope.database, extension),
    };
    let built_in = functions::built_in().filter(|it| it.name() == name && it.is_operator() == is_operator);
    let mut found: Vec<_> = built_in.filter(is_there).map(|it| (it.oid, it.argument_oids())).collect();
    let uncallable = functions::UNCALLABLE.iter().filter(|it| it.name == name && is_searched("pg_catalog"));
    found.extend(uncallable.map(|it| (it.oid, it.arguments.clone())));
    let path = if schema.is_some() { schema.as_slice() } else { scope.search_path };
    for schema in path.iter().filter_map(|name| scope.catalog.resolve_schema(scope.database, name)) {
        found.extend(scope.catalog.routines_named(schema.id, &name).map(|routine| (routine.oid, routine.signature())));
    }
    Ok(found)
}

fn function(scope: Names<'_>, kind: TypeKind, written: &str) -> Result<u32> {
    let is_operator = matches!(kind, TypeKind::Regoper | TypeKind::Regoperator);
    let what = if is_operator { "operator" } else { "function" };
    let missing = || Error::new(SqlState::UNDEFINED_FUNCTION, format!("{what} \"{written}\" does not exist"));
    if matches!(kind, TypeKind::Regproc | TypeKind::Regoper) {
        let found = overloads(scope, written, is_operator)?;
        return match found.first() {
            None => Err(missing()),
            Some((oid, first)) if found.iter().all(|(_, types)| types == first) => Ok(*oid),
            Some(_) => {
                Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("more than one {what} named \"{written}\""))
                    .with_hint("Give its argument types, and cast to regprocedure or regoperator."))
            }
        };
    }
    let Some((name, list)) = written.strip_suffix(')').and_then(|text| text.split_once('(')) else {
        let error = Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "expected a left parenthesis");
        return Err(error.with_hint("Write the name with the argument types in parentheses."));
    };
    let written_types =
        split(list, ',').into_iter().map(str::trim).filter(|it| !it.is_empty() && !it.eq_ignore_ascii_case("none"));
    let types = written_types.map(|name| reg_oid(scope, "", TypeKind::Regtype, name)).collect::<Result<Vec<u32>>>()?;
    overloads(scope, name, is_operator)?
        .into_iter()
        .find(|found| found.1 == types)
        .map(|found| found.0)
        .ok_or_else(missing)
}

/// The value of a `reg*` type that a text stands for. `login` is the user name that the client came with.
pub fn reg_oid(scope: Names<'_>, login: &str, kind: TypeKind, written: &str) -> Result<u32> {
    let written = written.trim();
    if let Ok(oid) = written.parse::<u32>() {
        return Ok(oid);
    }
    let missing = |what| Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} \"{written}\" does not exist"));
    match kind {
        _ if written == "-" && kind != TypeKind::Regoper => Ok(0),
        TypeKind::Regclass => relation(scope, written),
        TypeKind::Regnamespace => namespace(scope, &names::unquoted(written)),
        TypeKind::Regtype => {
            let found = match parse_type(scope.catalog, scope.database, scope.search_path, written) {
                Ok(found) => found,
                // The row type of a system relation has the relation's oid.
                Err(error) => {
                    let Ok((schema, name)) = qualified(scope, written) else { return Err(error) };
                    let relation = relations::relation(schema.as_deref(), &name).map(|relation| relation.oid);
                    let is_built_in = matches!(schema.as_deref(), None | Some("pg_catalog"));
                    let lacking = MISSING_TYPES.iter().find(|(known, _)| is_built_in && *known == name);
                    return relation.or(lacking.map(|(_, oid)| *oid)).ok_or(error);
                }
            };
            Ok(scope.catalog.nameable_type(scope.role, found)?.oid())
        }
        TypeKind::Regrole => Ok(find_role(scope.catalog, &names::unquoted(written), login)?.id.0),
        TypeKind::Regcollation => {
            let (schema, name) = qualified(scope, written)?;
            let built_in = Collation::named(&name).filter(|_| matches!(schema.as_deref(), None | Some("pg_catalog")));
            let found = built_in.map(Collation::oid).or_else(|| scope.find_collation(schema.as_deref(), &name));
            found.ok_or_else(|| missing("collation"))
        }
        TypeKind::Regconfig | TypeKind::Regdictionary => {
            let (schema, name) = qualified(scope, written)?;
            text_search::find(scope, kind, schema.as_deref(), &name)
        }
        _ => {
            let oid = function(scope, kind, written)?;
            scope.catalog.require_schema_of(scope.role, oid).map(|()| oid)
        }
    }
}
