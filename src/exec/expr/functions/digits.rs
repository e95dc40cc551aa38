//! Integers in other bases, checksums of bytes, and bytes in reverse.

use super::{Call, bytea, charged, integer};
use crate::{
    base::value::Value,
    error::Result,
    sql::expr::{
        kinds::{BYTEA, INT4, INT8, TEXT},
        registry::{Entry, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("to_bin", &[INT4], TEXT, |_, it| Ok(Value::text(format!("{:b}", integer(it, 0)? as u32)))).overridable(),
    scalar("to_bin", &[INT8], TEXT, |_, it| Ok(Value::text(format!("{:b}", integer(it, 0)?)))).overridable(),
    scalar("to_oct", &[INT4], TEXT, |_, it| Ok(Value::text(format!("{:o}", integer(it, 0)? as u32)))).overridable(),
    scalar("to_oct", &[INT8], TEXT, |_, it| Ok(Value::text(format!("{:o}", integer(it, 0)?)))).overridable(),
    scalar("crc32", &[BYTEA], INT8, |_, it| checksum(it, 0xEDB8_8320)).overridable(),
    scalar("crc32c", &[BYTEA], INT8, |_, it| checksum(it, 0x82F6_3B78)).overridable(),
    scalar("reverse", &[BYTEA], BYTEA, reverse).overridable(),
];

/// A CRC with a reflected polynomial.
fn checksum(arguments: &[Value], polynomial: u32) -> Result<Value> {
    let shifted = |sum: u32, _| (sum >> 1) ^ (polynomial * (sum & 1));
    let sum = charged(bytea(arguments, 0)?.iter(), 8)
        .fold(u32::MAX, |sum, byte| (0..8).fold(sum ^ u32::from(*byte), shifted));
    Ok(Value::Int8((!sum).into()))
}

fn reverse(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::bytea(Vec::from_iter(bytea(arguments, 0)?.iter().rev().copied())))
}
