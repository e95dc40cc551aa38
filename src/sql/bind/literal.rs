//! Literals, parameters and INTERVAL.

use super::{Binder, types};
use crate::{
    base::{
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
        let span = tree.span;
        let text = match &tree.value {
            V::Number(digits, _) => return self.number(digits, false, span),
            V::Boolean(value) => return Ok(Expr::Literal { value: Value::Bool(*value), data_type: BOOL }),
            V::Null => return Ok(Expr::Literal { value: Value::Null, data_type: UNKNOWN }),
            V::Placeholder(name) => return self.parameter(name, span),
            V::SingleQuotedString(text)
            | V::EscapedStringLiteral(text)
            | V::UnicodeStringLiteral(text)
            | V::NationalStringLiteral(text) => text,
            V::DollarQuotedString(quoted) => &quoted.value,
            other => return Err(self.unsupported(&format!("the literal {other}"), span)),
        };
        if text.contains('\0') {
            let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
            return Err(self.error(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message, span));
        }
        Ok(Expr::Literal { value: Value::Text(text.as_str().into()), data_type: UNKNOWN })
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
        let data_type = self.interval_type(interval, span)?;
        let ast::Expr::Value(ast::ValueWithSpan { value, span: value_span }) = &*interval.value else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "INTERVAL takes a string literal", span));
        };
        let (ast::Value::SingleQuotedString(written) | ast::Value::EscapedStringLiteral(written)) = value else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "INTERVAL takes a string literal", span));
        };
        let value = self.read_literal(written, data_type).map_err(|error| self.at(error, *value_span))?;
        Ok(Expr::Literal { value, data_type })
    }

    /// The type that the words behind the string mean. It decides how the string is read.
    fn interval_type(&self, interval: &ast::Interval, span: Span) -> Result<DataType> {
        let digits = (interval.leading_precision, interval.fractional_seconds_precision);
        let (fields, digits) = match (&interval.leading_field, &interval.last_field, digits) {
            (None, _, _) => (None, None),
            (Some(only), None, (digits, None)) => (Some(only.to_string()), digits),
            (Some(first), Some(last), (None, digits)) => (Some(format!("{first} TO {last}")), digits),
            _ => return Err(self.unsupported("a length of an interval's first field", span)),
        };
        types::interval(fields, digits).map_err(|error| self.at(error, span))
    }
}
