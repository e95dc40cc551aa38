//! The functions and operators of `pg_lsn`.

use super::{Call, slots::SlotCall};
use crate::{
    base::{
        numeric,
        sqlstate::SqlState,
        text::{positions::number_of, to_text},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        host::{self, HostCall},
        kinds::{LSN, NUMERIC},
        registry::{Entry, operator, scalar},
    },
};

/// A commit is answered when it is durable, so the three positions that PostgreSQL tells apart are one.
const fn current(name: &'static str) -> Entry {
    scalar(name, &[], LSN, |_, _| host::call(HostCall::Slot(Box::new(SlotCall::EndOfStream))))
        .volatile()
        .on_coordinator()
}

pub(crate) const ENTRIES: &[Entry] = &[
    operator("-", &[LSN, LSN], NUMERIC, distance),
    scalar("pg_wal_lsn_diff", &[LSN, LSN], NUMERIC, distance),
    operator("+", &[LSN, NUMERIC], LSN, |_, it| moved(&it[0], &it[1], 1.0)),
    operator("+", &[NUMERIC, LSN], LSN, |_, it| moved(&it[1], &it[0], 1.0)),
    operator("-", &[LSN, NUMERIC], LSN, |_, it| moved(&it[0], &it[1], -1.0)),
    current("pg_current_wal_lsn"),
    current("pg_current_wal_insert_lsn"),
    current("pg_current_wal_flush_lsn"),
];

fn distance(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let position = |at: usize| values.get(at).map_or(0, |value| i128::from(number_of(value)));
    Ok(Value::Numeric(numeric::parse(&(position(0) - position(1)).to_string())?))
}

/// The position so much further in one direction, rounded.
fn moved(position: &Value, bytes: &Value, direction: f64) -> Result<Value> {
    let written = to_text(bytes, DataType::of(TypeKind::Numeric));
    let (whole, fraction) = written.split_once('.').unwrap_or((&written, ""));
    let sign = if written.starts_with('-') { -direction } else { direction };
    let fraction = sign * format!("0.{fraction}0").parse::<f64>().unwrap_or(0.0);
    let step = whole.parse::<i128>().ok().and_then(|whole| whole.checked_mul(direction as i128));
    let sum =
        step.and_then(|step| step.checked_add(i128::from(number_of(position)) + (fraction + 0.5).floor() as i128));
    match sum.and_then(|sum| u64::try_from(sum).ok()) {
        Some(sum) => Ok(Value::bytea(sum.to_be_bytes())),
        None => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "pg_lsn out of range")
            .with_hint("A position lies between 0/0 and FFFFFFFF/FFFFFFFF.")),
    }
}
