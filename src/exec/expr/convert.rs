//! Carrying out casts on single values.
//!
//! Which casts exist is [`super::cast`]'s to say; a pair that is not in its table gives 42846 here. Numbers and declared
//! lengths are `base::convert`'s work, text forms `base::text`'s.

use super::{Context, function::type_name};
use crate::{
    base::{
        batch::Column,
        convert::{apply_modifier, number, out_of_range},
        datetime::{
            MICROS_PER_DAY,
            range::{date_to_timestamp, timestamp_to_date, timestamp_to_timestamptz, timestamptz_to_timestamp},
            timestamp_is_infinite,
        },
        numeric::{self, Numeric},
        sqlstate::SqlState,
        text::{
            self,
            network::{Network, widened_mac},
        },
        types::{DataType, TypeKind},
        value::{Array, ArrayBuilder, Interval, Value},
    },
    error::{Error, Result},
};
use std::sync::Arc;

/// Converts a value from one type to another, with the length or scale of the target's modifier.
///
/// `explicit` is how the cast was written: an explicit one cuts strings that are too long.
pub fn convert(value: &Value, from: DataType, to: DataType, explicit: bool, context: &Context) -> Result<Value> {
    if value.is_null() {
        return Ok(Value::Null);
    }
    let converted = if from.kind == to.kind && from.array == to.array {
        value.clone()
    } else {
        change_type(value, from, to, explicit, context)?
    };
    apply_modifier(converted, to, explicit)
}

fn change_type(value: &Value, from: DataType, to: DataType, explicit: bool, context: &Context) -> Result<Value> {
    match value {
        Value::Array(array) if to.array => {
            let (from, to) = (from.element(), to.element());
            let values = array.values.iter().map(|value| convert(value, from, to, explicit, context));
            let values = ArrayBuilder::collect(values)?;
            return Ok(Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values })));
        }
        Value::Text(text)
            if from.kind == TypeKind::Jsonb && !to.array && (to.kind.is_number() || to.kind == TypeKind::Bool) =>
        {
            return from_jsonb(text, to);
        }
        Value::Int4(code) if to.kind == TypeKind::Char && !to.array => {
            let byte = i8::try_from(*code).map_err(|_| out_of_range(TypeKind::Char))?;
            return Ok(Value::text(text::char_text(byte as u8)));
        }
        Value::Record(fields) if to.kind.is_row() && !to.array => return to_row(fields, from, to, explicit, context),
        Value::Text(text) if from.kind.is_textual() => return from_text(text, from, to, context),
        _ => {}
    }
    if !to.array && to.kind.is_textual() {
        let written = written(value, from, to, context);
        return if to.kind == TypeKind::Name { text::parse(&written, to) } else { Ok(Value::text(written)) };
    }
    if from.array || to.array {
        return Err(no_cast(from, to));
    }
    match (value, to.kind) {
        (Value::Bool(truth), TypeKind::Int4) => Ok(Value::Int4(i32::from(*truth))),
        (Value::Int4(number), TypeKind::Bool) => Ok(Value::Bool(*number != 0)),
        (_, kind) if from.kind.is_number() && (kind.is_number() || kind.is_oid()) => number(value, kind),
        (Value::Oid(oid), kind) if kind.is_oid() => Ok(Value::Oid(*oid)),
        (Value::Oid(oid), TypeKind::Int8) => Ok(Value::Int8(i64::from(*oid))),
        (Value::Oid(oid), TypeKind::Int4) => Ok(Value::Int4(*oid as i32)),
        (Value::Int4(_) | Value::Int8(_), TypeKind::Bit) => Ok(to_bits(value.as_integer().unwrap_or_default(), to)),
        (Value::Bytea(bytes), _) => from_bytes(bytes, from, to),
        _ => datetime(value, from, to, context),
    }
}

fn to_row(values: &[Value], from: DataType, to: DataType, explicit: bool, context: &Context) -> Result<Value> {
    if to.kind == TypeKind::Record {
        return Ok(Value::Record(values.into()));
    }
    let types = &context.session.style.types;
    let mut fields = types.row(from, values).into_iter();
    let row = types.build_row(to, |wanted| {
        let (field, value) =
            fields.next().ok_or_else(|| no_cast(from, to).with_detail("Input has too few columns."))?;
        if !value.is_null() && super::cast::cast_context(field.data_type, wanted.data_type).is_none() {
            return Err(no_cast(field.data_type, wanted.data_type));
        }
        convert(&value, field.data_type, wanted.data_type, explicit, context)
    })?;
    if fields.next().is_some() { Err(no_cast(from, to).with_detail("Input has too many columns.")) } else { Ok(row) }
}

/// The lowest bits of a number, in two's complement.
fn to_bits(number: i64, to: DataType) -> Value {
    Value::Bytea((0..to.modifier.max(1)).rev().map(|bit| b'0' + (number >> bit.min(63) & 1) as u8).collect())
}

/// Between the types that are held as bytes, and from bits to integers.
fn from_bytes(bytes: &[u8], from: DataType, to: DataType) -> Result<Value> {
    let number = || bytes.iter().fold(0_u64, |number, bit| number << 1 | u64::from(bit & 1));
    Ok(match (from.kind, to.kind, bytes) {
        (TypeKind::Bit | TypeKind::Varbit, TypeKind::Bit | TypeKind::Varbit, _)
        | (TypeKind::Cidr, TypeKind::Inet, _) => Value::bytea(bytes),
        (TypeKind::Bit, TypeKind::Int4, _) if bytes.len() <= 32 => Value::Int4(number() as i32),
        (TypeKind::Bit, TypeKind::Int8, _) if bytes.len() <= 64 => Value::Int8(number() as i64),
        (TypeKind::Bit, TypeKind::Int4 | TypeKind::Int8, _) => return Err(out_of_range(to.kind)),
        (TypeKind::Inet, TypeKind::Cidr, _) => {
            Network::of(&Value::bytea(bytes)).ok_or_else(|| no_cast(from, to))?.network().value()
        }
        (TypeKind::Macaddr, TypeKind::Macaddr8, _) => Value::bytea(widened_mac(bytes)),
        (TypeKind::Macaddr8, TypeKind::Macaddr, &[a, b, c, 0xFF, 0xFE, d, e, f]) => Value::bytea([a, b, c, d, e, f]),
        (TypeKind::Macaddr8, TypeKind::Macaddr, _) => {
            let message = "macaddr8 data out of range to convert to macaddr";
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        _ => return Err(no_cast(from, to)),
    })
}

fn no_cast(from: DataType, to: DataType) -> Error {
    let message = format!("cannot cast type {} to {}", type_name(from), type_name(to));
    Error::new(SqlState::CANNOT_COERCE, message)
}

/// A jsonb scalar as a number or a bool. Its text is canonical, so the first byte tells its kind.
fn from_jsonb(text: &str, to: DataType) -> Result<Value> {
    let kind = match (text.as_bytes().first(), to.kind == TypeKind::Bool) {
        (Some(b't' | b'f'), true) => return Ok(Value::Bool(text == "true")),
        (Some(b't' | b'f'), false) => "boolean",
        (Some(b'n'), _) => "null",
        (Some(b'"'), _) => "string",
        (Some(b'['), _) => "array",
        (Some(b'{'), _) => "object",
        (_, true) => "numeric",
        (_, false) => {
            let whole = text.parse().ok().filter(|_| to.kind.is_integer()).map(Value::Int8);
            return number(&whole.map_or_else(|| numeric::parse(text).map(Value::Numeric), Ok)?, to.kind);
        }
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot cast jsonb {kind} to type {}", type_name(to))))
}

/// From a string: relabelled among strings, else read by the type's input syntax.
fn from_text(text: &str, from: DataType, to: DataType, context: &Context) -> Result<Value> {
    let bare = to.with_modifier(-1);
    if to.array && to.kind.is_object_name() {
        let texts = DataType::array_of(TypeKind::Text);
        return convert(&text::parse_with(text, texts, &context.style())?, texts, bare, true, context);
    }
    if to.array {
        return text::parse_with(text, bare, &context.style());
    }
    match to.kind {
        TypeKind::Text | TypeKind::Varchar | TypeKind::Citext | TypeKind::UnicodeCitext | TypeKind::Unknown => {
            // The blanks that pad char(n) are not part of the value elsewhere.
            Ok(Value::text(if from.kind == TypeKind::Bpchar { text.trim_end_matches(' ') } else { text }))
        }
        TypeKind::Name if from.kind == TypeKind::Bpchar => {
            text::parse_with(text.trim_end_matches(' '), bare, &context.style())
        }
        TypeKind::Bpchar => Ok(Value::text(text)),
        kind if kind.is_object_name() => context.object_oid(text, kind).map(Value::Oid),
        TypeKind::Int4 if from.kind == TypeKind::Char => Ok(Value::Int4(i32::from(text::char_byte(text) as i8))),
        _ => text::parse_with(text, bare, &context.style()),
    }
}

/// The text that a cast to a string type gives: that of clients, except that bool is spelled out and inet always has its mask.
fn written(value: &Value, from: DataType, to: DataType, context: &Context) -> String {
    match value {
        Value::Bool(truth) if !matches!(to.kind, TypeKind::Unknown | TypeKind::Name) => truth.to_string(),
        Value::Bytea(_) if from.kind == TypeKind::Inet => to_text(value, DataType::of(TypeKind::Cidr), context),
        _ => to_text(value, from, context),
    }
}

/// The text of a value as clients of the session see it; empty for NULL.
pub fn to_text(value: &Value, data_type: DataType, context: &Context) -> String {
    match value {
        Value::Oid(oid) if data_type.kind.is_object_name() => {
            if let Some(name) = context.object_name(*oid, data_type.kind) {
                return name;
            }
        }
        Value::Array(array) if data_type.kind.is_object_name() => {
            let name = |value: &Value| match value {
                Value::Null => Value::Null,
                value => Value::text(to_text(value, data_type.element(), context)),
            };
            let names = Array { dimensions: array.dimensions.clone(), values: array.values.iter().map(name).collect() };
            return text::to_text(&Value::Array(Arc::new(names)), DataType::array_of(TypeKind::Text));
        }
        _ => {}
    }
    let mut out = Vec::new();
    text::write_with(value, data_type, &context.session.style, &mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// The same for a column, whose NULLs stay.
pub fn to_texts(column: &Column, data_type: DataType, context: &Context) -> Column {
    let mut texts = Column::with_capacity(DataType::of(TypeKind::Text), column.len());
    for row in 0..column.len() {
        texts.push(match column.value(row) {
            Value::Null => Value::Null,
            value => Value::text(to_text(&value, data_type, context)),
        });
    }
    texts
}

/// Any number as a numeric.
pub(crate) fn to_numeric(value: &Value) -> Result<Numeric> {
    crate::base::convert::to_numeric(value)
}

fn datetime(value: &Value, from: DataType, to: DataType, context: &Context) -> Result<Value> {
    let zone = context.zone();
    let converted = match (value, to.kind) {
        (Value::Date(days), TypeKind::Timestamp) => Value::Timestamp(date_to_timestamp(*days)?),
        (Value::Date(days), TypeKind::Timestamptz) => {
            Value::Timestamptz(timestamp_to_timestamptz(date_to_timestamp(*days)?, zone)?)
        }
        (Value::Timestamp(micros), TypeKind::Date) => Value::Date(timestamp_to_date(*micros)),
        (Value::Timestamp(micros), TypeKind::Timestamptz) => {
            Value::Timestamptz(timestamp_to_timestamptz(*micros, zone)?)
        }
        (Value::Timestamp(micros), TypeKind::Time) => time_of(*micros),
        (Value::Timestamptz(micros), TypeKind::Timestamp) => Value::Timestamp(timestamptz_to_timestamp(*micros, zone)?),
        (Value::Timestamptz(micros), TypeKind::Date) => {
            Value::Date(timestamp_to_date(timestamptz_to_timestamp(*micros, zone)?))
        }
        (Value::Timestamptz(micros), TypeKind::Time) => time_of(timestamptz_to_timestamp(*micros, zone)?),
        (Value::Timestamptz(micros), TypeKind::Timetz) => match time_of(timestamptz_to_timestamp(*micros, zone)?) {
            Value::Time(time) => Value::Timetz(time, -zone.offset_at(*micros)),
            other => other,
        },
        (Value::Time(micros), TypeKind::Interval) => Value::Interval(Interval { months: 0, days: 0, micros: *micros }),
        (Value::Time(micros), TypeKind::Timetz) => {
            let now = context.transaction_timestamp();
            Value::Timetz(*micros, -zone.offset_at(now))
        }
        (Value::Timetz(micros, _), TypeKind::Time) => Value::Time(*micros),
        (Value::Interval(interval), TypeKind::Time) => Value::Time(interval.micros.rem_euclid(MICROS_PER_DAY)),
        _ => return Err(no_cast(from, to)),
    };
    Ok(converted)
}

/// The time of day of a timestamp; NULL for the infinities.
fn time_of(micros: i64) -> Value {
    if timestamp_is_infinite(micros) { Value::Null } else { Value::Time(micros.rem_euclid(MICROS_PER_DAY)) }
}
