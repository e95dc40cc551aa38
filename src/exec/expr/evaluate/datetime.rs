//! Dates and timestamps over typed vectors: sums and differences, `extract` and `date_trunc`.

use super::{
    kernel::{Rows, Vectors},
    operand::{DateKind, Int4Kind, Operand, TimestampKind, TimestamptzKind},
};
use crate::{
    base::{
        batch::ColumnData,
        datetime::{
            MICROS_PER_DAY,
            arithmetic::{date_add_days, date_difference, date_subtract_days, timestamp_add, timestamptz_add},
            extract::Extraction,
            range::{DATE_MIN, TIMESTAMP_END, date_to_timestamp},
            truncate::Truncation,
        },
        types::TypeKind,
        value::{Interval, Value},
    },
    sql::expr::function::Function,
};

/// A sum or difference with a date or a timestamp.
pub(super) fn operate(call: &Vectors<'_>) -> Option<ColumnData> {
    match (call.function, call.operands) {
        (Function::Add, [moments, Operand::Constant(Value::Interval(interval))])
        | (Function::Add, [Operand::Constant(Value::Interval(interval)), moments]) => moved(call, moments, interval),
        (Function::Subtract, [moments, Operand::Constant(Value::Interval(interval))]) => {
            moved(call, moments, &interval.checked_negate().ok()?)
        }
        (Function::Add, [days, dates]) if call.types[0].kind == TypeKind::Int4 => with_days(call, dates, days),
        (Function::Subtract, [left, right]) if call.result.kind == TypeKind::Int4 => {
            let (left, right) = (left.side::<DateKind>()?, right.side::<DateKind>()?);
            call.rows.each(|row| date_difference(left.at(row), right.at(row)).ok()).map(ColumnData::Int4)
        }
        (Function::Add | Function::Subtract, [dates, days]) => with_days(call, dates, days),
        _ => None,
    }
}

pub(crate) fn date_trunc(call: &Vectors<'_>) -> Option<ColumnData> {
    let [Operand::Constant(Value::Text(unit)), moments] = call.operands else { return None };
    let unit = Truncation::named(unit)?;
    if let Some(local) = moments.side::<TimestampKind>() {
        return call.rows.map(local, |micros| unit.timestamp(micros).ok()).map(ColumnData::Timestamp);
    }
    let instants = moments.side::<TimestamptzKind>()?;
    call.rows.map(instants, |micros| unit.timestamptz(micros, call.zone).ok()).map(ColumnData::Timestamptz)
}

fn with_days(call: &Vectors<'_>, dates: &Operand<'_>, days: &Operand<'_>) -> Option<ColumnData> {
    let (dates, days) = (dates.side::<DateKind>()?, days.side::<Int4Kind>()?);
    let compute = if call.function == Function::Add { date_add_days } else { date_subtract_days };
    call.rows.each(|row| compute(dates.at(row), days.at(row)).ok()).map(ColumnData::Date)
}

fn moved(call: &Vectors<'_>, moments: &Operand<'_>, interval: &Interval) -> Option<ColumnData> {
    let add = |micros: i64| timestamp_add(micros, interval).ok();
    if let Some(dates) = moments.side::<DateKind>() {
        return call.rows.map(dates, |days| add(date_to_timestamp(days).ok()?)).map(ColumnData::Timestamp);
    }
    if let Some(local) = moments.side::<TimestampKind>() {
        return call.rows.map(local, add).map(ColumnData::Timestamp);
    }
    let instants = moments.side::<TimestamptzKind>()?;
    call.rows.map(instants, |micros| timestamptz_add(micros, interval, call.zone).ok()).map(ColumnData::Timestamptz)
}

/// `extract`, or `date_part` if the result is `double precision`.
pub(crate) fn extract(call: &Vectors<'_>) -> Option<ColumnData> {
    let [Operand::Constant(Value::Text(field)), Operand::Column(column)] = call.operands else { return None };
    let (field, is_float) = (Extraction::named(field)?, call.result.kind == TypeKind::Float8);
    let of_row = |row: usize| match &column.data {
        // Unlike `extract`, `date_part` takes a date for its midnight.
        ColumnData::Date(days) if is_float => field.of_timestamp(date_to_timestamp(days[row]).ok()?),
        ColumnData::Date(days) => field.of_date(days[row]),
        ColumnData::Timestamp(micros) => field.of_timestamp(micros[row]),
        ColumnData::Timestamptz(micros) => field.of_timestamptz(micros[row], call.zone),
        _ => None,
    };
    if is_float {
        return call.rows.each(|row| Some(of_row(row)?.to_f64())).map(ColumnData::Float8);
    }
    call.rows.decimals(&of_row)
}

/// The timestamps at which some days begin.
pub(super) fn midnights(dates: &[i32], rows: Rows<'_>) -> Option<Vec<i64>> {
    const DAYS_END: i32 = (TIMESTAMP_END / MICROS_PER_DAY) as i32;
    // A count vectorises, which a search for the first does not.
    if dates.iter().filter(|days| !(DATE_MIN..DAYS_END).contains(*days)).count() == 0 {
        return Some(dates.iter().map(|days| i64::from(*days) * MICROS_PER_DAY).collect());
    }
    rows.each(|row| date_to_timestamp(dates[row]).ok())
}
