//! The SQL/JSON path language: `jsonb_path_query` and its relatives, `@?` and `@@`.
//!
//! A `jsonpath` value is the text that came in. [`parse`] reads it, and [`evaluate`] runs it over a parsed document.

mod evaluate;
mod parse;
mod projection;
pub mod query;
pub(crate) mod search;

use super::{JSONB, invalid, jsonb, parsed};
use crate::{
    base::{
        json::Json,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{ArrayBuilder, Value},
    },
    error::{Error, Result},
    sql::expr::{
        functions::{Call, rows_of, text},
        kinds::BOOL,
        registry::{Entry, Rows, operator, scalar, set_of},
        resolve::Slot,
    },
};

const PATH: Slot = Slot::Exact(DataType::of(TypeKind::Jsonpath));
/// The document, the path, its variables, and whether errors of the data are suppressed.
const ARGUMENTS: &[Slot] = &[JSONB, PATH, JSONB, BOOL];

pub(crate) const ENTRIES: &[Entry] = &[
    operator("@?", &[JSONB, PATH], BOOL, |call, arguments| exists(call, arguments, true)),
    operator("@@", &[JSONB, PATH], BOOL, |call, arguments| matches(call, arguments, true)),
    scalar("jsonb_path_exists", ARGUMENTS, BOOL, |call, it| exists(call, it, is_silent(it))).optional(2),
    scalar("jsonb_path_match", ARGUMENTS, BOOL, |call, it| matches(call, it, is_silent(it))).optional(2),
    scalar("jsonb_path_query_array", ARGUMENTS, JSONB, query_array).optional(2),
    scalar("jsonb_path_query_first", ARGUMENTS, JSONB, query_first).optional(2),
    set_of("jsonb_path_query", ARGUMENTS, JSONB, query).optional(2),
];

fn is_silent(arguments: &[Value]) -> bool {
    matches!(arguments.get(3), Some(Value::Bool(true)))
}

/// The items that the path selects, and whether a suppressed error has ended them. `is_test` asks only whether there is one.
fn items(call: &Call<'_>, arguments: &[Value], is_silent: bool, is_test: bool) -> Result<(Vec<Json>, bool)> {
    let path = parse::parse(text(arguments, 1)?)?;
    let document = projection::parse_for(&path, text(arguments, 0)?)?;
    let variables = if arguments.len() > 2 { parsed(arguments, 2)? } else { Json::Object(Vec::new()) };
    if !matches!(variables, Json::Object(_)) {
        return Err(invalid("\"vars\" argument is not an object"));
    }
    let mut found = Vec::new();
    match evaluate::run(&path, (&document, &variables), call, is_test, &mut found) {
        Err(error) if !is_silent || !evaluate::is_of_data(&error) => Err(error),
        outcome => Ok((found, outcome.is_err())),
    }
}

fn exists(call: &Call<'_>, arguments: &[Value], is_silent: bool) -> Result<Value> {
    let (found, has_failed) = items(call, arguments, is_silent, true)?;
    Ok(if has_failed { Value::Null } else { Value::Bool(!found.is_empty()) })
}

fn matches(call: &Call<'_>, arguments: &[Value], is_silent: bool) -> Result<Value> {
    match items(call, arguments, is_silent, false)?.0.as_slice() {
        [Json::Bool(truth)] => Ok(Value::Bool(*truth)),
        [Json::Null] => Ok(Value::Null),
        _ if is_silent => Ok(Value::Null),
        _ => Err(Error::new(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected")),
    }
}

fn found(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Json>> {
    Ok(items(call, arguments, is_silent(arguments), false)?.0)
}

fn query_array(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    jsonb(&Json::Array(found(call, arguments)?))
}

fn query_first(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    found(call, arguments)?.first().map_or(Ok(Value::Null), jsonb)
}

fn query(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    ArrayBuilder::collect(found(call, arguments)?.iter().map(jsonb)).map(rows_of)
}
