//! Errors for a value of the wrong type.

use crate::{
    base::{sqlstate::SqlState, types::DataType},
    error::Error,
    sql::{
        expr::{cast::category, function::type_name},
        parse::SourceText,
    },
};
use sqlparser::tokenizer::Span;

/// A place where only one type will do.
pub(super) fn wrong_type(source: &SourceText, place: &str, wanted: &str, found: DataType, span: Span) -> Error {
    let message = format!("argument of {place} must be type {wanted}, not type {}", type_name(found));
    source.error(SqlState::DATATYPE_MISMATCH, message, span)
}

/// No cast between two types.
pub(super) fn no_cast(source: &SourceText, from: DataType, to: DataType, span: Span) -> Error {
    let message = format!("cannot cast type {} to {}", type_name(from), type_name(to));
    source.error(SqlState::CANNOT_COERCE, message, span)
}

/// Types that have no common one, as in CASE or UNION.
pub(super) fn no_common_type(source: &SourceText, place: &str, first: DataType, second: DataType, span: Span) -> Error {
    if category(first) == category(second) {
        let message = format!("{place} could not convert type {} to {}", type_name(second), type_name(first));
        return source.error(SqlState::CANNOT_COERCE, message, span);
    }
    let message = format!("{place} types {} and {} cannot be matched", type_name(first), type_name(second));
    source.error(SqlState::DATATYPE_MISMATCH, message, span)
}
