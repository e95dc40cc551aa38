//! Literals, parameters and INTERVAL.

use super::{Binder, types};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{expr::Expr, plan::expressions::BOOL},
};
use sqlparser::{ast, tokenizer::Span};

const UNKNOWN: DataType = DataType::of(TypeKind::Unknown);

impl Binder<'_> {
    pub(super) fn literal(&mut self, tree: &ast::ValueWithSpan) -> Result<Expr> {
        use ast::Value as V;
        let ast::ValueWithSpan { ref value, span } = *tree;
        let text = match value {
            V::Number(_, true) => return Err(self.other_dialect("a number with a suffix", span)),
            V::Number(digits, false) => return self.number(digits, false, span),
            V::Boolean(value) => return Ok(Expr::Literal { value: Value::Bool(*value), data_type: BOOL }),
            V::Null => return Ok(Expr::Literal { value: Value::Null, data_type: UNKNOWN }),
            V::Placeholder(name) => return self.parameter(name, span),
            V::SingleQuotedString(text)
            | V::EscapedStringLiteral(text)
            | V::UnicodeStringLiteral(text)
            | V::NationalStringLiteral(text) => text,
            V::DollarQuotedString(ast::DollarQuotedString { value, tag: _ }) => value,
            V::HexStringLiteral(digits) => return self.bits(&format!("x{digits}"), span),
            V::SingleQuotedByteStringLiteral(digits) => return self.bits(&format!("b{digits}"), span),
            _ => return Err(self.other_dialect("this kind of literal", span)),
        };
        if text.contains('\0') {
            let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
            return Err(self.error(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message, span));
        }
        fiber::charge(text.len());
        let data_type =
            if matches!(value, V::NationalStringLiteral(_)) { DataType::of(TypeKind::Bpchar) } else { UNKNOWN };
        Ok(Expr::Literal { value: Value::Text(text.as_str().into()), data_type })
    }

    fn bits(&self, written: &str, span: Span) -> Result<Expr> {
        let data_type = DataType::of(TypeKind::Bit);
        Ok(Expr::Literal { value: text::parse(written, data_type).map_err(|error| self.at(error, span))?, data_type })
    }

    /// An integer if it fits, else numeric. The sign belongs to the literal, so that -2147483648 is an integer.
    pub(super) fn number(&mut self, digits: &str, negative: bool, span: Span) -> Result<Expr> {
        let written = if negative { format!("-{digits}") } else { digits.to_owned() };
        if let Ok(value) = written.parse::<i32>() {
            return Ok(Expr::Literal { value: Value::Int4(value), data_type: DataType::of(TypeKind::Int4) });
        }
        if let Ok(value) = written.parse::<i64>() {
            return Ok(Expr::Literal { value: Value::Int8(value), data_type: DataType::of(TypeKind::Int8) });
        }
        let data_type = DataType::of(TypeKind::Numeric);
        let value = text::parse(&written, data_type).map_err(|error| self.at(error, span))?;
        Ok(Expr::Literal { value, data_type })
    }

    /// INTERVAL '1 day', INTERVAL '1' DAY, INTERVAL '1:30' MINUTE TO SECOND.
    pub(super) fn interval(&mut self, interval: &ast::Interval, span: Span) -> Result<Expr> {
        let ast::Interval { value, leading_field, leading_precision, last_field, fractional_seconds_precision } =
            interval;
        // The words behind the string decide how it is read.
        let (fields, digits) = match (leading_field, last_field, *leading_precision, *fractional_seconds_precision) {
            (None, None, digits, None) => (None, digits),
            (Some(only), None, digits, None) => (Some(only.to_string()), digits),
            (Some(first), Some(last), None, digits) => (Some(format!("{first} TO {last}")), digits),
            _ => return Err(self.other_dialect("a length of an interval's first field", span)),
        };
        let data_type = types::interval(fields, digits).map_err(|error| self.at(error, span))?;
        let literal = if let ast::Expr::Value(value) = &**value { Some(self.literal(value)?) } else { None };
        match literal {
            Some(literal @ Expr::Literal { value: Value::Text(_), data_type: UNKNOWN }) => {
                self.explicit(literal, data_type, span)
            }
            _ => Err(self.error(SqlState::SYNTAX_ERROR, "INTERVAL takes a string literal", span)),
        }
    }
}
