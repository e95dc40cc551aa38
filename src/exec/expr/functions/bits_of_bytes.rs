//! Single bits of `bytea` values, and the binary forms of other types as `bytea`.

use super::{Call, bytea, integer};
use crate::{
    base::{binary, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::{BYTEA, FLOAT4, FLOAT8, INT2, INT4, INT8, TEXT, UUID},
        registry::{Entry, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("get_bit", &[BYTEA, INT8], INT4, get_bit),
    scalar("set_bit", &[BYTEA, INT8, INT4], BYTEA, set_bit),
    scalar("bit_count", &[BYTEA], INT8, bit_count),
    scalar("int2send", &[INT2], BYTEA, send),
    scalar("int4send", &[INT4], BYTEA, send),
    scalar("int8send", &[INT8], BYTEA, send),
    scalar("float4send", &[FLOAT4], BYTEA, send),
    scalar("float8send", &[FLOAT8], BYTEA, send),
    scalar("textsend", &[TEXT], BYTEA, send),
    scalar("uuid_send", &[UUID], BYTEA, send),
];

/// The byte and the mask of the bit that the second argument names. Bits count from the right within each byte.
fn locate(arguments: &[Value]) -> Result<(usize, u8)> {
    let (bits, index) = (8 * bytea(arguments, 0)?.len() as i64, integer(arguments, 1)?);
    if !(0..bits).contains(&index) {
        let message = format!("index {index} out of valid range, 0..{}", bits - 1);
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    Ok((index as usize / 8, 1 << (index % 8)))
}

fn get_bit(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (byte, mask) = locate(arguments)?;
    Ok(Value::Int4(i32::from(bytea(arguments, 0)?[byte] & mask != 0)))
}

fn set_bit(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ((byte, mask), mut bytes) = (locate(arguments)?, bytea(arguments, 0)?.to_vec());
    match integer(arguments, 2)? {
        0 => bytes[byte] &= !mask,
        1 => bytes[byte] |= mask,
        _ => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "new bit must be 0 or 1")),
    }
    Ok(Value::bytea(bytes))
}

fn bit_count(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int8(bytea(arguments, 0)?.iter().map(|byte| i64::from(byte.count_ones())).sum()))
}

fn send(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut bytes = Vec::new();
    arguments.iter().zip(call.types).for_each(|(value, data_type)| binary::encode(value, *data_type, &mut bytes));
    Ok(Value::bytea(bytes))
}
