//! Bit strings. A value holds one ASCII digit for each bit, which sorts as PostgreSQL sorts bit strings.

use super::Style;
use crate::{
    base::{
        binary::malformed,
        fiber,
        sqlstate::SqlState,
        types::{DataType, TEXT_LENGTH_MAX, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};
use std::sync::Arc;

/// Fails for more bits than a value may have.
pub fn check_length(bits: usize) -> Result<()> {
    fiber::charge(bits);
    if bits <= TEXT_LENGTH_MAX as usize {
        return Ok(());
    }
    let message = format!("bit string length exceeds the maximum allowed ({TEXT_LENGTH_MAX})");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// Reads binary digits, or hexadecimal ones after an `x`.
pub(crate) fn parse(text: &str, data_type: DataType, _: &Style) -> Result<Value> {
    let (digits, width, base) = match text.strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 4, "hexadecimal"),
        None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
    };
    check_length(width * digits.len())?;
    let mut bits = Vec::with_capacity(width * digits.len());
    for digit in digits.chars() {
        let number = digit.to_digit(1 << width).ok_or_else(|| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("\"{digit}\" is not a valid {base} digit"))
        })?;
        bits.extend((0..width).rev().map(|bit| b'0' + (number >> bit & 1) as u8));
    }
    fit(bits.into(), data_type, false)
}

/// Applies the length of `bit(n)` and `bit varying(n)`. An explicit cast cuts or pads.
pub(crate) fn fit(bits: Arc<[u8]>, data_type: DataType, explicit: bool) -> Result<Value> {
    let (length, declared) = (bits.len(), usize::try_from(data_type.modifier).unwrap_or(bits.len()));
    match data_type.kind {
        TypeKind::Bit if length != declared && !explicit => {
            let message = format!("bit string length {length} does not match type bit({declared})");
            Err(Error::new(SqlState::STRING_DATA_LENGTH_MISMATCH, message))
        }
        TypeKind::Varbit if length > declared && !explicit => {
            let message = format!("bit string too long for type bit varying({declared})");
            Err(Error::new(SqlState::STRING_DATA_RIGHT_TRUNCATION, message))
        }
        TypeKind::Bit if length < declared => {
            Ok(Value::Bytea(bits.iter().copied().chain(std::iter::repeat_n(b'0', declared - length)).collect()))
        }
        TypeKind::Bit | TypeKind::Varbit if length > declared => Ok(Value::bytea(&bits[..declared])),
        _ => Ok(Value::Bytea(bits)),
    }
}

pub(crate) fn write(value: &Value, _: DataType, _: &Style, out: &mut Vec<u8>) {
    if let Value::Bytea(bits) = value {
        out.extend_from_slice(bits);
    }
}

pub(crate) fn receive(bytes: &[u8], data_type: DataType, _: &Style) -> Result<Value> {
    let (length, packed) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed(data_type))?;
    let length = u32::from_be_bytes(*length) as usize;
    if packed.len() != length.div_ceil(8) {
        return Err(malformed(data_type));
    }
    check_length(length)?;
    fit((0..length).map(|bit| b'0' + (packed[bit / 8] >> (7 - bit % 8) & 1)).collect(), data_type, false)
}

pub(crate) fn send(value: &Value, _: DataType, _: &Style, out: &mut Vec<u8>) {
    let Value::Bytea(bits) = value else { return };
    out.extend_from_slice(&(bits.len() as u32).to_be_bytes());
    let pack = |eight: &[u8]| eight.iter().enumerate().fold(0_u8, |byte, (at, bit)| byte | (bit & 1) << (7 - at));
    out.extend(bits.chunks(8).map(pack));
}
