//! The operators and functions of `json` and `jsonb`.
//!
//! Both types hold text: `json` as it came in, `jsonb` normalised (`base/json.rs`). Any part of a normalised text is normalised
//! too, so [`raw`] reads both in place, and one kernel serves both types wherever it changes nothing.

pub(crate) mod access;
pub(crate) mod build;
mod contains;
pub(crate) mod edit;
mod member;
pub mod outline;
pub mod path;
mod raw;
pub(crate) mod record;
pub mod standard;

use super::{check_length, text};
use crate::{
    base::{
        json::{self, Json},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::resolve::Slot,
};

const JSON: Slot = Slot::Exact(DataType::of(TypeKind::Json));
const JSONB: Slot = Slot::Exact(DataType::of(TypeKind::Jsonb));

/// A `jsonb` argument as a tree.
fn parsed(arguments: &[Value], position: usize) -> Result<Json> {
    json::parse(text(arguments, position)?)
}

/// A tree as a `jsonb` value.
fn jsonb(tree: &Json) -> Result<Value> {
    let mut out = String::new();
    tree.write(&mut out);
    check_length(out.len())?;
    Ok(Value::text(out))
}

/// JSON text as a value of a result type, which is `json` or `jsonb`.
fn of_type(text: &str, result: DataType) -> Result<Value> {
    check_length(text.len())?;
    if result.kind == TypeKind::Jsonb { json::canonical(text).map(Value::text) } else { Ok(Value::text(text)) }
}

/// The elements of a one-dimensional `text[]` argument.
fn text_elements(arguments: &[Value], position: usize) -> Result<Vec<Option<&str>>> {
    match arguments.get(position) {
        Some(Value::Array(array)) if array.dimensions.len() <= 1 => {
            Ok(array.values.iter().map(Value::as_text).collect())
        }
        _ => Err(wrong_subscripts()),
    }
}

fn wrong_subscripts() -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts")
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// The position that an index names among `length` elements; a negative one counts from the end.
fn position_of(index: i64, length: usize) -> Option<usize> {
    let position = if index < 0 { index.saturating_add(length as i64) } else { index };
    usize::try_from(position).ok().filter(|position| *position < length)
}

/// A step of a path as an array index.
fn index_of(step: &str) -> Option<i64> {
    step.trim_start().parse::<i32>().ok().map(i64::from)
}
