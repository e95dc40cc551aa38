//! The input and output functions of `tsvector` and `tsquery`.

use super::Style;
use crate::{
    base::{
        search::{Query, Vector, formats, syntax},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
};

pub(crate) fn parse(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    Ok(Value::bytea(match data_type.kind {
        TypeKind::Tsvector => syntax::vector(text)?,
        _ => syntax::query(text, &mut |builder, term| builder.term(term))?.encode(),
    }))
}

pub(crate) fn write(value: &Value, data_type: DataType, _: &Style, out: &mut Vec<u8>) {
    let Value::Bytea(bytes) = value else { return };
    match data_type.kind {
        TypeKind::Tsvector => formats::write_vector(Vector::new(bytes), out),
        _ => formats::write_query(&Query::decode(bytes).unwrap_or_default(), out),
    }
}

pub(crate) fn receive(bytes: &[u8], data_type: DataType, _: &Style) -> Result<Value> {
    Ok(Value::bytea(match data_type.kind {
        TypeKind::Tsvector => formats::receive_vector(bytes)?,
        _ => formats::receive_query(bytes)?,
    }))
}

pub(crate) fn send(value: &Value, data_type: DataType, _: &Style, out: &mut Vec<u8>) {
    let Value::Bytea(bytes) = value else { return };
    match data_type.kind {
        TypeKind::Tsvector => formats::send_vector(Vector::new(bytes), out),
        _ => formats::send_query(&Query::decode(bytes).unwrap_or_default(), out),
    }
}
