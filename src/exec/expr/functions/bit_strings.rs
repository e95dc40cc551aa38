//! Operators and functions of bit strings, whose values hold one ASCII digit for each bit.

use super::{Call, bytea, integer};
use crate::{
    base::{sqlstate::SqlState, text::bits::check_length, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::{BIT, INT4, INT8, VARBIT},
        registry::{AggregateKernel, Entry, aggregate, operator, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    operator("&", &[BIT, BIT], BIT, |_, arguments| combine(arguments, "AND", |a, b| a & b)),
    operator("|", &[BIT, BIT], BIT, |_, arguments| combine(arguments, "OR", |a, b| a | b)),
    operator("#", &[BIT, BIT], BIT, |_, arguments| combine(arguments, "XOR", |a, b| a ^ b)),
    operator("~", &[BIT], BIT, |_, arguments| {
        Ok(Value::Bytea(bytea(arguments, 0)?.iter().map(|bit| bit ^ 1).collect()))
    }),
    operator("<<", &[BIT, INT4], BIT, |_, arguments| Ok(shifted(bytea(arguments, 0)?, integer(arguments, 1)?))),
    operator(">>", &[BIT, INT4], BIT, |_, arguments| Ok(shifted(bytea(arguments, 0)?, -integer(arguments, 1)?))),
    operator("||", &[VARBIT, VARBIT], VARBIT, |_, arguments| joined(&[bytea(arguments, 0)?, bytea(arguments, 1)?])),
    aggregate("bit_and", &[BIT], BIT, folded(|state, row| fold(state, row, "AND", |a, b| a & b))),
    aggregate("bit_or", &[BIT], BIT, folded(|state, row| fold(state, row, "OR", |a, b| a | b))),
    aggregate("bit_xor", &[BIT], BIT, folded(|state, row| fold(state, row, "XOR", |a, b| a ^ b))),
    scalar("length", &[BIT], INT4, length),
    scalar("bit_length", &[BIT], INT4, length),
    scalar("octet_length", &[BIT], INT4, |_, arguments| Ok(Value::Int4(bytea(arguments, 0)?.len().div_ceil(8) as i32))),
    scalar("bit_count", &[BIT], INT8, |_, arguments| {
        Ok(Value::Int8(bytea(arguments, 0)?.iter().map(|bit| i64::from(bit & 1)).sum()))
    }),
    scalar("substring", &[BIT, INT4, INT4], BIT, substring).optional(1),
    scalar("overlay", &[BIT, BIT, INT4, INT4], BIT, overlay).optional(1),
    scalar("position", &[BIT, BIT], INT4, position),
    scalar("get_bit", &[BIT, INT4], INT4, |_, arguments| {
        Ok(Value::Int4(i32::from(bytea(arguments, 0)?[index(arguments)?] & 1)))
    }),
    scalar("set_bit", &[BIT, INT4, INT4], BIT, set_bit),
];

fn combine(arguments: &[Value], name: &str, apply: fn(u8, u8) -> u8) -> Result<Value> {
    let (left, right) = (bytea(arguments, 0)?, bytea(arguments, 1)?);
    if left.len() != right.len() {
        let message = format!("cannot {name} bit strings of different sizes");
        return Err(Error::new(SqlState::STRING_DATA_LENGTH_MISMATCH, message));
    }
    Ok(Value::Bytea(left.iter().zip(right).map(|(a, b)| b'0' | apply(*a, *b)).collect()))
}

/// An aggregate whose state is its result so far.
const fn folded(step: fn(&mut Vec<Value>, &[Value]) -> Result<()>) -> AggregateKernel {
    AggregateKernel { step, finish: |state, _| Ok(state.first().cloned().unwrap_or(Value::Null)) }
}

fn fold(state: &mut Vec<Value>, row: &[Value], name: &str, apply: fn(u8, u8) -> u8) -> Result<()> {
    state.extend(row.iter().filter(|value| !value.is_null()).cloned());
    if state.len() == 2 {
        *state = vec![combine(state, name, apply)?];
    }
    Ok(())
}

fn shifted(bits: &[u8], left: i64) -> Value {
    let bit = |at: i64| usize::try_from(at + left).ok().and_then(|from| bits.get(from)).copied().unwrap_or(b'0');
    Value::Bytea((0..bits.len() as i64).map(bit).collect())
}

fn joined(parts: &[&[u8]]) -> Result<Value> {
    check_length(parts.iter().map(|part| part.len()).sum())?;
    Ok(Value::bytea(parts.concat()))
}

fn length(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int4(bytea(arguments, 0)?.len() as i32))
}

/// The bits from position `start` up to position `end`, counted from 1, as far as there are any.
fn between(bits: &[u8], start: i64, end: i64) -> &[u8] {
    let offset = |position: i64| (position.max(1) - 1).min(bits.len() as i64) as usize;
    bits.get(offset(start)..offset(end)).unwrap_or_default()
}

fn negative_length() -> Error {
    Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed")
}

fn substring(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let start = integer(arguments, 1)?;
    let end = match arguments.get(2).and_then(Value::as_integer) {
        Some(..0) => return Err(negative_length()),
        Some(count) => start + count,
        None => i64::MAX,
    };
    Ok(Value::bytea(between(bytea(arguments, 0)?, start, end)))
}

fn overlay(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (bits, placed, start) = (bytea(arguments, 0)?, bytea(arguments, 1)?, integer(arguments, 2)?);
    if start <= 0 {
        return Err(negative_length());
    }
    let count = arguments.get(3).and_then(Value::as_integer).unwrap_or(placed.len() as i64);
    joined(&[between(bits, 1, start), placed, between(bits, start + count, i64::MAX)])
}

fn position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (bits, wanted) = (bytea(arguments, 0)?, bytea(arguments, 1)?);
    let found = memchr::memmem::find(bits, wanted).filter(|_| !bits.is_empty());
    Ok(Value::Int4(found.map_or(0, |offset| offset as i32 + 1)))
}

/// The second argument as an index into the first.
fn index(arguments: &[Value]) -> Result<usize> {
    let (length, index) = (bytea(arguments, 0)?.len(), integer(arguments, 1)?);
    usize::try_from(index).ok().filter(|index| *index < length).ok_or_else(|| {
        let message = format!("bit index {index} out of valid range (0..{})", length as i64 - 1);
        Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

fn set_bit(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (mut bits, index) = (bytea(arguments, 0)?.to_vec(), index(arguments)?);
    bits[index] = match integer(arguments, 2)? {
        0 => b'0',
        1 => b'1',
        _ => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "new bit must be 0 or 1")),
    };
    Ok(Value::bytea(bits))
}
