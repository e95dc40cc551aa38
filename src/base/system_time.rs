//! The wall-clock time of `AS OF SYSTEM TIME` and `distdb backup --as-of`, in microseconds since the Unix epoch.

use super::{
    datetime::{MICROS_PER_DAY, UNIX_EPOCH_MICROS, timestamp_is_infinite},
    sqlstate::SqlState,
    text::{self, Style},
    types::{DataType, TypeKind},
    value::Value,
};
use crate::error::{Error, Result};

const HINT: &str = "Give a date and a time, such as '2026-03-01 14:30:00+00'.";

/// Reads a time. Words such as `now` are refused, because a cached plan would keep their first meaning.
pub fn parse(written: &str, style: &Style) -> Result<i64> {
    let read = |now_micros| {
        text::parse_with(written, DataType::of(TypeKind::Timestamptz), &Style { now_micros, ..style.clone() })
            .map_err(|error| error.with_hint(HINT))
    };
    match (read(0)?, read(7 * MICROS_PER_DAY)?) {
        (Value::Timestamptz(micros), Value::Timestamptz(again))
            if micros == again && !timestamp_is_infinite(micros) =>
        {
            Ok(micros.saturating_add(UNIX_EPOCH_MICROS))
        }
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{written}\" is not a fixed point in time"))
            .with_hint(HINT)),
    }
}

/// A time in UTC, as [`parse`] reads it.
pub fn show(micros: i64) -> String {
    text::to_text(&Value::Timestamptz(micros.saturating_sub(UNIX_EPOCH_MICROS)), DataType::of(TypeKind::Timestamptz))
}
