//! Constants, and the type of an INTERVAL literal.

use super::refusal::other_dialect;
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{builtin::type_names, expr::Expr, parse::SourceText, plan::expressions::BOOL},
};
use sqlparser::{ast, tokenizer::Span};

pub(super) const UNKNOWN: DataType = DataType::of(TypeKind::Unknown);

pub(super) fn constant(source: &SourceText, tree: &ast::ValueWithSpan) -> Result<Expr> {
    use ast::Value as V;
    let ast::ValueWithSpan { ref value, span } = *tree;
    let text = match value {
        V::Number(_, true) => return Err(other_dialect(source, "a number with a suffix", span)),
        V::Number(digits, false) => return number(source, digits, false, span),
        V::Boolean(value) => return Ok(Expr::Literal { value: Value::Bool(*value), data_type: BOOL }),
        V::Null => return Ok(Expr::Literal { value: Value::Null, data_type: UNKNOWN }),
        V::SingleQuotedString(text)
        | V::EscapedStringLiteral(text)
        | V::UnicodeStringLiteral(text)
        | V::NationalStringLiteral(text) => text,
        V::DollarQuotedString(ast::DollarQuotedString { value, tag: _ }) => value,
        V::HexStringLiteral(digits) => return bits(source, &format!("x{digits}"), span),
        V::SingleQuotedByteStringLiteral(digits) => return bits(source, &format!("b{digits}"), span),
        _ => return Err(other_dialect(source, "this kind of literal", span)),
    };
    if text.contains('\0') {
        let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
        return Err(source.error(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message, span));
    }
    fiber::charge(text.len());
    let data_type = if matches!(value, V::NationalStringLiteral(_)) { DataType::of(TypeKind::Bpchar) } else { UNKNOWN };
    Ok(Expr::Literal { value: Value::Text(text.as_str().into()), data_type })
}

fn bits(source: &SourceText, written: &str, span: Span) -> Result<Expr> {
    let data_type = DataType::of(TypeKind::Bit);
    Ok(Expr::Literal { value: text::parse(written, data_type).map_err(|error| source.at(error, span))?, data_type })
}

/// An integer if it fits, else numeric. The sign belongs to the literal, so that -2147483648 is an integer.
pub(super) fn number(source: &SourceText, digits: &str, negative: bool, span: Span) -> Result<Expr> {
    let written = if negative { format!("-{digits}") } else { digits.to_owned() };
    let (value, kind) = number_value(&written).map_err(|error| source.at(error, span))?;
    Ok(Expr::Literal { value, data_type: DataType::of(kind) })
}

/// The value and the type of a number with its sign.
pub(super) fn number_value(written: &str) -> Result<(Value, TypeKind)> {
    if let Ok(value) = written.parse::<i32>() {
        return Ok((Value::Int4(value), TypeKind::Int4));
    }
    if let Ok(value) = written.parse::<i64>() {
        return Ok((Value::Int8(value), TypeKind::Int8));
    }
    Ok((text::parse(written, DataType::of(TypeKind::Numeric))?, TypeKind::Numeric))
}

/// INTERVAL '1 day', INTERVAL '1' DAY, INTERVAL '1:30' MINUTE TO SECOND.
pub(super) fn interval_type(source: &SourceText, interval: &ast::Interval, span: Span) -> Result<DataType> {
    let ast::Interval { value: _, leading_field, leading_precision, last_field, fractional_seconds_precision } =
        interval;
    // The words behind the string decide how it is read.
    let (fields, digits) = match (leading_field, last_field, *leading_precision, *fractional_seconds_precision) {
        (None, None, digits, None) => (None, digits),
        (Some(only), None, digits, None) => (Some(only.to_string()), digits),
        (Some(first), Some(last), None, digits) => (Some(format!("{first} TO {last}")), digits),
        _ => return Err(other_dialect(source, "a length of an interval's first field", span)),
    };
    type_names::interval(fields, digits).map_err(|error| source.at(error, span))
}
