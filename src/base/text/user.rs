//! Text form of enums and rows.

use super::{Style, array, parse_with, shorten, write_with};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, write_placeholder},
        value::Value,
    },
    error::{Error, Result},
};

pub(crate) fn parse_label(text: &str, data_type: DataType, style: &Style) -> Result<Value> {
    let labels = style.types.labels(data_type)?;
    fiber::charge(labels.len());
    let found = labels.iter().find(|label| label.label == text);
    found.map(|label| Value::bytea(&label.key)).ok_or_else(|| {
        let message = format!("invalid input value for enum {}: \"{}\"", style.types.name(data_type), shorten(text));
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    })
}

pub(crate) fn write_label(value: &Value, data_type: DataType, style: &Style, out: &mut Vec<u8>) {
    if let Value::Bytea(key) = value {
        style.types.write_label(data_type, key, out);
    }
}

pub(crate) fn write_row(value: &Value, data_type: DataType, style: &Style, out: &mut Vec<u8>) {
    let Value::Record(values) = value else { return };
    if data_type.kind.user_oid().is_some() && style.types.is_empty() {
        return write_placeholder(value, data_type, out);
    }
    let fields = style.types.row(data_type, values).into_iter().map(|(field, value)| {
        let mut text = Vec::new();
        write_with(&value, field.data_type, style, &mut text);
        (!value.is_null()).then_some(text)
    });
    array::write_record(fields, out);
}

pub(crate) fn anonymous_input() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "input of anonymous composite types is not implemented")
}

/// Reads `(1,"a b",)`.
pub(crate) fn parse_row(text: &str, data_type: DataType, style: &Style) -> Result<Value> {
    if data_type.kind.user_oid().is_none() {
        return Err(anonymous_input());
    }
    let malformed = |detail: &str| {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed record literal: \"{}\"", shorten(text)))
            .with_detail(detail)
    };
    let mut rest = text.trim_ascii_start().strip_prefix('(').ok_or_else(|| malformed("Missing left parenthesis."))?;
    let mut is_first = true;
    let row = style.types.build_row(data_type, |field| {
        if !std::mem::take(&mut is_first) {
            rest = rest.strip_prefix(',').ok_or_else(|| malformed("Too few columns."))?;
        }
        if rest.starts_with([',', ')']) {
            return Ok(Value::Null);
        }
        let written = take_field(&mut rest).ok_or_else(|| malformed("Unexpected end of input."))?;
        parse_with(&written, field.data_type, style)
    })?;
    let after = rest.strip_prefix(')').ok_or_else(|| malformed("Too many columns."))?;
    if after.trim_ascii().is_empty() { Ok(row) } else { Err(malformed("Junk after right parenthesis.")) }
}

/// Takes the text up to a comma or parenthesis outside quotes. `None` if there is none.
fn take_field(rest: &mut &str) -> Option<String> {
    let (mut field, mut is_quoted) = (String::new(), false);
    let mut characters = rest.chars();
    while is_quoted || !characters.as_str().starts_with([',', ')']) {
        fiber::charge(5);
        match characters.next()? {
            '\\' => field.push(characters.next()?),
            '"' if is_quoted && characters.as_str().starts_with('"') => field.push(characters.next()?),
            '"' => is_quoted = !is_quoted,
            other => field.push(other),
        }
    }
    *rest = characters.as_str();
    Some(field)
}
