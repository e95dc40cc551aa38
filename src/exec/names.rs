//! Identifiers as PostgreSQL reads them: the ASCII letters of unquoted ones are lower-cased, long ones cut.

use super::keywords::{self, Category};
use crate::{
    base::limits::IDENTIFIER_BYTES_MAX,
    catalog::{Index, Table},
};
use sqlparser::ast::Ident;

/// The name that an identifier means.
pub fn fold(identifier: &Ident) -> String {
    let name = match identifier.quote_style {
        Some(_) => identifier.value.clone(),
        None => identifier.value.to_ascii_lowercase(),
    };
    cut(name)
}

/// Cuts a name to the length that identifiers may have.
pub fn cut(mut name: String) -> String {
    if name.len() > IDENTIFIER_BYTES_MAX {
        let mut end = IDENTIFIER_BYTES_MAX;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

/// The identifier as it must be written in SQL: quoted only where needed.
pub fn quote(name: &str) -> String {
    let mut characters = name.chars();
    let plain_start = characters.next().is_some_and(|c| c.is_ascii_lowercase() || c == '_');
    let plain = plain_start && characters.all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '$');
    if plain && keywords::category(name) == Category::Unreserved {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// A string as SQL text.
pub fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    match text.contains('\\') {
        true => format!("E'{}'", quoted.replace('\\', "\\\\")),
        false => format!("'{quoted}'"),
    }
}

/// The expression of an index as SQL; `None` for an index on columns.
pub fn index_expression(table: &Table, index: &Index) -> Option<String> {
    let (column, field) = index.field()?;
    Some(format!("distdb_field({}, {})", quote(&table.columns.get(usize::from(column.0))?.name), literal(field)))
}

/// An identifier inside a string: lower-cased unless quoted.
pub fn unquoted(part: &str) -> String {
    let part = part.trim();
    match part.strip_prefix('"').and_then(|part| part.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => part.to_ascii_lowercase(),
    }
}
