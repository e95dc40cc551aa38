//! `tid` and `pg_lsn`, which tools read from PostgreSQL's catalogs. A value holds its binary form.

use super::{Style, invalid};
use crate::{
    base::{binary::malformed, types::DataType, value::Value},
    error::Result,
};

/// The receive function of the types whose values are their binary form, of a fixed length.
pub(crate) fn receive_fixed(bytes: &[u8], data_type: DataType, _: &Style) -> Result<Value> {
    let fits = usize::try_from(data_type.length_bytes()) == Ok(bytes.len());
    if fits { Ok(Value::bytea(bytes)) } else { Err(malformed(data_type)) }
}

/// The bytes of a value as one big-endian number.
pub fn number_of(value: &Value) -> u64 {
    let Value::Bytea(bytes) = value else { return 0 };
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

pub fn parse_tid(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    let read = || {
        let (block, offset) = text.trim().strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
        let (block, offset): (u32, u16) = (block.trim().parse().ok()?, offset.trim().parse().ok()?);
        Some(Value::bytea([&block.to_be_bytes()[..], &offset.to_be_bytes()[..]].concat()))
    };
    read().ok_or_else(|| invalid(data_type.kind, text))
}

pub(crate) fn write_tid(value: &Value, _: DataType, _: &Style, out: &mut Vec<u8>) {
    let number = number_of(value);
    out.extend(format!("({},{})", number >> 16, number & 0xFFFF).bytes());
}

pub(crate) fn parse_lsn(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    let half = |digits: &str| u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
    let read = || {
        let (high, low) = text.split_once('/')?;
        Some(Value::bytea([half(high)?.to_be_bytes(), half(low)?.to_be_bytes()].concat()))
    };
    read().ok_or_else(|| invalid(data_type.kind, text))
}

pub(crate) fn write_lsn(value: &Value, _: DataType, _: &Style, out: &mut Vec<u8>) {
    let number = number_of(value);
    out.extend(format!("{:X}/{:X}", number >> 32, number & 0xFFFF_FFFF).bytes());
}
