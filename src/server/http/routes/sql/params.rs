//! JSON values as the parameters of a statement.
//!
//! The statement decides a parameter's type, and the value is read as that type's text, so a number keeps all its digits. Only
//! where the statement leaves the type open, as in `SELECT $1`, does the JSON type decide.

use super::refuse_nul;
use crate::{
    base::{
        fiber,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::Session,
    error::{Error, Result},
    server::http::parameters::invalid,
};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// As in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;

/// Prepares `sql` as the session's unnamed statement, and gives the values to bind.
pub(super) async fn prepare(session: &mut Session, sql: &str, params: &[&RawValue]) -> Result<Vec<Value>> {
    let inferred = parameter_types(session, sql, &[]).await;
    let hints: Vec<u32> = match &inferred {
        // Text is also what inference falls back to.
        Ok(types) => {
            let hint = |(param, data_type): (&&RawValue, &DataType)| match *data_type == DataType::of(TypeKind::Text) {
                true => natural_oid(param),
                false => 0,
            };
            params.iter().zip(types).map(hint).collect()
        }
        Err(error) if is_binding_error(error) => params.iter().copied().map(natural_oid).collect(),
        Err(_) => Vec::new(),
    };
    let types = match hints.iter().any(|oid| *oid != 0) {
        false => inferred?,
        true => match parameter_types(session, sql, &hints).await {
            // It does want text, as in `WHERE name = $1`. The statement of the first attempt is still in place.
            Err(error) if is_binding_error(&error) => inferred?,
            hinted => hinted?,
        },
    };
    if types.len() != params.len() {
        let message = format!("the statement has {} parameters, and params has {} values", types.len(), params.len());
        return Err(invalid(message, "Give one value for each of $1, $2, …"));
    }
    let style = session.style();
    let convert = |(param, data_type): (&&RawValue, &DataType)| value(param, *data_type, &style);
    session.run_long(|| params.iter().zip(&types).map(convert).collect()).await
}

async fn parameter_types(session: &mut Session, sql: &str, oids: &[u32]) -> Result<Vec<DataType>> {
    session.prepare("", sql, oids).await?;
    Ok(session.statement("").await?.parameters().to_vec())
}

fn is_binding_error(error: &Error) -> bool {
    error.state().as_str().starts_with("42")
}

/// The type that a JSON value has by itself; 0 for strings and null, which have none.
fn natural_oid(param: &RawValue) -> u32 {
    let json = param.get();
    let kind = match json.as_bytes().first() {
        None | Some(b'"' | b'n') => return 0,
        Some(b't' | b'f') => TypeKind::Bool,
        Some(b'[' | b'{') => TypeKind::Json,
        _ if json.parse::<i32>().is_ok() => TypeKind::Int4,
        _ if json.parse::<i64>().is_ok() => TypeKind::Int8,
        // A float only if it gives the same digits back.
        _ if json.parse::<f64>().is_ok_and(|float| float.to_string() == json) && json.contains('.') => TypeKind::Float8,
        _ => TypeKind::Numeric,
    };
    kind.oid()
}

/// Reads a JSON value as a type.
pub fn value(param: &RawValue, data_type: DataType, style: &Style) -> Result<Value> {
    // A numeric of a few bytes may have a hundred thousand digits.
    fiber::charge(param.get().len() + if data_type.kind == TypeKind::Numeric { 10_000 } else { 100 });
    if data_type.array && param.get().starts_with('[') {
        let is_json = matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb);
        let mut literal = String::new();
        write_array(param, if is_json { 1 } else { DIMENSIONS_MAX }, &mut literal)?;
        return text::parse_with(&literal, data_type, &Style { array_nulls: true, ..style.clone() });
    }
    scalar_text(param)?.map_or(Ok(Value::Null), |text| text::parse_with(&text, data_type, style))
}

/// The content of a string, or the JSON text of another value. `None` for null.
pub fn scalar_text(param: &RawValue) -> Result<Option<Cow<'_, str>>> {
    match param.get() {
        "null" => Ok(None),
        json if json.starts_with('"') => {
            let text: String = serde_json::from_str(json).map_err(|cause| bad_param(&cause))?;
            refuse_nul("a parameter", &text).map(|()| Some(text.into()))
        }
        json => Ok(Some(json.into())),
    }
}

/// Writes a JSON array as an array literal. Arrays that are nested deeper than `dimensions` become elements.
fn write_array(array: &RawValue, dimensions: usize, out: &mut String) -> Result<()> {
    let elements: Vec<&RawValue> = serde_json::from_str(array.get()).map_err(|cause| bad_param(&cause))?;
    out.push('{');
    for (position, element) in elements.into_iter().enumerate() {
        fiber::charge(element.get().len() + 10);
        out.extend((position > 0).then_some(','));
        if dimensions > 1 && element.get().starts_with('[') {
            write_array(element, dimensions - 1, out)?;
        } else if let Some(text) = scalar_text(element)? {
            out.extend(["\"", &text.replace('\\', "\\\\").replace('"', "\\\""), "\""]);
        } else {
            out.push_str("NULL");
        }
    }
    out.push('}');
    Ok(())
}

pub fn bad_param(cause: &serde_json::Error) -> Error {
    invalid(format!("a JSON value is not valid: {cause}"), "Strings must be valid Unicode.")
}
