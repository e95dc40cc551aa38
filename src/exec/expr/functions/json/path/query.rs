//! `JSON_EXISTS`, `JSON_VALUE` and `JSON_QUERY`.

use super::{evaluate::is_of_data, items};
use crate::{
    base::{
        json::Json,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        convert::convert,
        functions::{Call, json::jsonb, text},
        registry::{Entry, internal},
    },
};

/// Takes the document, the path, its variables, the letters of the options, and the results ON EMPTY and ON ERROR.
pub const QUERY: &str = "standard_json_query";
/// The same for a result type whose input depends on the session.
pub const STABLE_QUERY: &str = "stable_json_query";

/// The letters of the options. Without the first two it is `JSON_QUERY`.
pub const EXISTS: char = 'x';
pub const VALUE: char = 'v';
pub const WRAPS: char = 'w';
pub const WRAPS_SEVERAL: char = 'c';
pub const OMITS_QUOTES: char = 'q';
pub const FAILS_ON_EMPTY: char = 'e';
pub const FAILS_ON_ERROR: char = 'f';

pub(crate) const ENTRIES: &[Entry] =
    &[internal(QUERY, query).nullable(), internal(STABLE_QUERY, query).nullable().stable().reads_catalog()];

fn query(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (options, [document, path, _, _, on_empty, on_error]) = (text(arguments, 3)?, arguments) else {
        return Err(Error::internal("a JSON query lacks arguments"));
    };
    if document.is_null() || path.is_null() {
        return Ok(Value::Null);
    }
    match items(call, &arguments[..3], false, options.contains(EXISTS))
        .and_then(|(found, _)| result(call, found, options))
    {
        Ok(Some(value)) => Ok(value),
        Ok(None) if options.contains(FAILS_ON_EMPTY) => {
            Err(Error::new(SqlState::NO_SQL_JSON_ITEM, "no SQL/JSON item found for specified path"))
        }
        Ok(None) => Ok(on_empty.clone()),
        Err(error) if is_of_data(&error) && !options.contains(FAILS_ON_ERROR) => Ok(on_error.clone()),
        Err(error) => Err(error),
    }
}

/// `None` if the path has found nothing.
fn result(call: &Call<'_>, mut found: Vec<Json>, options: &str) -> Result<Option<Value>> {
    if options.contains(EXISTS) {
        return Ok(Some(Value::Bool(!found.is_empty())));
    }
    if options.contains(WRAPS) && !found.is_empty() || options.contains(WRAPS_SEVERAL) && found.len() > 1 {
        found = vec![Json::Array(found)];
    }
    let (is_value, is_json) = (options.contains(VALUE), matches!(call.result.kind, TypeKind::Json | TypeKind::Jsonb));
    let written = match found.as_slice() {
        [] => return Ok(None),
        [_, _, ..] => {
            let error =
                Error::new(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, "JSON path expression must return a single item");
            return Err(error.with_hint("JSON_QUERY with WITH WRAPPER puts several into an array."));
        }
        [Json::Array(_) | Json::Object(_)] if is_value => {
            let error = Error::new(
                SqlState::SQL_JSON_SCALAR_REQUIRED,
                "JSON path expression in JSON_VALUE must return a scalar",
            );
            return Err(error.with_hint("Use JSON_QUERY."));
        }
        [Json::Null] if is_value => return Ok(Some(Value::Null)),
        [Json::Bool(truth)] if is_value && !is_json => Value::text(if *truth { "t" } else { "f" }),
        [Json::String(string)] if is_value && !is_json || options.contains(OMITS_QUOTES) => Value::text(string),
        [item] => jsonb(item)?,
    };
    let value = convert(&written, DataType::of(TypeKind::Text), call.result.bare(), true, call.context)?;
    convert(&value, call.result.bare(), call.result, false, call.context).map(Some)
}
