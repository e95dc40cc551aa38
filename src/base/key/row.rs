//! Keys of rows.
//!
//! Each field is a marker, the oid of the built-in type that represents it, and its bytes, so that a key can be read without the
//! catalog. NULLs at the end are left out, so that adding an attribute to a type changes no key.

use super::{
    decode::Reader,
    encode::{NULL_LAST, PRESENT, array_payload, payload},
};
use crate::base::{
    limits::VALUE_DEPTH_MAX,
    types::{DataType, TypeKind},
    value::{Value, without_trailing_nulls},
};

/// Stands for all the NULLs that follow, and so sorts after a NULL that has a value behind it.
const ROW_END: u8 = 0x03;
/// In place of an oid. The elements have their own.
const ARRAY_TAG: u16 = 0;

pub(super) fn encode(fields: &[Value], out: &mut Vec<u8>) {
    for field in without_trailing_nulls(fields) {
        if field.is_null() {
            out.push(NULL_LAST);
        } else {
            out.push(PRESENT);
            encode_tagged(field, out);
        }
    }
    out.push(ROW_END);
}

fn encode_tagged(value: &Value, out: &mut Vec<u8>) {
    if let Value::Array(array) = value {
        out.extend_from_slice(&ARRAY_TAG.to_be_bytes());
        return array_payload(array, out, encode_tagged);
    }
    let kind = value.natural_type().kind;
    out.extend_from_slice(&(kind.oid() as u16).to_be_bytes());
    payload(value, kind, out);
}

pub(super) fn decode(reader: &mut Reader<'_>, depth: usize) -> Option<Value> {
    let mut fields = Vec::new();
    loop {
        match reader.byte()? {
            ROW_END => return Some(Value::Record(fields.into())),
            NULL_LAST => fields.push(Value::Null),
            PRESENT => fields.push(decode_tagged(reader, depth + 1)?),
            _ => return None,
        }
    }
}

fn decode_tagged(reader: &mut Reader<'_>, depth: usize) -> Option<Value> {
    let tag = u16::from_be_bytes(reader.fixed().filter(|_| depth <= 2 * VALUE_DEPTH_MAX + 2)?);
    if tag == ARRAY_TAG {
        return reader.array(|reader| decode_tagged(reader, depth + 1));
    }
    match DataType::from_oid(u32::from(tag))? {
        data_type if data_type.kind == TypeKind::Record => decode(reader, depth),
        data_type => reader.value(data_type),
    }
}
