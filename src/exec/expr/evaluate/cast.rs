//! Casts of whole columns: nothing to do where bytes are the same, loops between typed vectors, values for the rest.

use super::{
    Evaluator, KERNEL_UNITS,
    arithmetic::narrowed,
    datetime::midnights,
    kernel::Rows,
    meter::{outside_bytes, reading_units},
    operand::{Operand, widened},
    text::parts,
};
use crate::{
    base::{
        batch::{Column, ColumnData, Decimals, Strings},
        convert::float_to_integer,
        datetime::{
            Zone,
            range::{timestamp_to_date, timestamp_to_timestamptz, timestamptz_to_timestamp},
        },
        fiber,
        numeric::{Decimal, decimal::power},
        text::write_column_value,
        types::{DataType, TypeKind},
        value::{Value, trim_blanks},
    },
    error::Result,
    sql::expr::{Context, Expr, cast::is_relabel, convert::convert, functions::arithmetic::float},
};
use std::borrow::Cow;

impl<'a> Evaluator<'a, '_> {
    pub(super) fn cast(&self, operand: &Expr, to: DataType, explicit: bool) -> Result<Operand<'a>> {
        let from = operand.data_type();
        let operand = self.operand(operand)?;
        if is_relabel(from, to) {
            return Ok(operand);
        }
        let changed = self.context.with_changed_session();
        let context = changed.as_deref().unwrap_or(self.context);
        match operand {
            Operand::Constant(value) => Ok(Operand::Constant(convert(&value, from, to, explicit, context)?)),
            Operand::Column(column) => match typed(&column, from, to, context) {
                Some(data) => Ok(Operand::owned(data, column.nulls.clone())),
                None => {
                    let mut converted = Column::with_capacity(to, column.len());
                    let mut bytes = 0;
                    for row in 0..column.len() {
                        match column.value(row) {
                            Value::Null => converted.push_null(),
                            value => {
                                fiber::charge(reading_units(&value));
                                let value = convert(&value, from, to, explicit, context)?;
                                bytes += outside_bytes(&value);
                                self.meter.check(bytes)?;
                                converted.push(value);
                            }
                        }
                    }
                    Ok(Operand::Column(Cow::Owned(converted)))
                }
            },
        }
    }
}

/// The data of a converted column. Like a [`kernel`](super::kernel), it gives up where a row would fail.
pub(super) fn typed(column: &Column, from: DataType, to: DataType, context: &Context) -> Option<ColumnData> {
    let rows = Rows::of(column);
    fiber::charge(KERNEL_UNITS * rows.count);
    match (&column.data, to.kind) {
        _ if to.array => None,
        (ColumnData::Values(values), TypeKind::Float8) if from.kind == TypeKind::Float4 => {
            rows.each(|row| float(&values[row])).map(ColumnData::Float8)
        }
        (ColumnData::Values(_) | ColumnData::Bool(_), _) => None,
        (ColumnData::Text(strings), _) => between_strings(strings, from, to),
        (data, TypeKind::Numeric) => to_decimals(data, to, rows),
        _ if to.shown_modifier() >= 0 => None,
        (_, TypeKind::Text | TypeKind::Varchar) => {
            let mut strings = Strings::with_capacity(rows.count, 0);
            for row in 0..rows.count {
                fiber::charge(super::VALUE_UNITS);
                write_column_value(column, row, from, &context.session.style, &mut strings.bytes);
                strings.ends.push(u32::try_from(strings.bytes.len()).ok()?);
            }
            Some(ColumnData::Text(strings))
        }
        (data, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8) => narrowed(to_integers(data, rows)?, to.kind, rows),
        (ColumnData::Decimal(decimals), TypeKind::Float8) => {
            rows.each(|row| Some(decimals.get(row).to_f64())).map(ColumnData::Float8)
        }
        (data, TypeKind::Float8) => {
            Some(ColumnData::Float8(widened(data)?.iter().map(|&number| number as f64).collect()))
        }
        (data, kind) => between_moments(data, kind, rows, context.zone()),
    }
}

fn between_strings(strings: &Strings, from: DataType, to: DataType) -> Option<ColumnData> {
    fiber::charge(strings.bytes.len() / 8);
    // A string has no more characters than bytes.
    let fits = || to.length().is_none_or(|length| strings.iter_bytes().all(|text| text.len() <= length));
    match (from.kind, to.kind) {
        (TypeKind::Bpchar, TypeKind::Text | TypeKind::Varchar) if fits() => Some(parts(strings, trim_blanks)),
        (TypeKind::Text | TypeKind::Varchar, TypeKind::Varchar) if fits() => Some(ColumnData::Text(strings.clone())),
        _ => None,
    }
}

fn to_integers(data: &ColumnData, rows: Rows<'_>) -> Option<Vec<i64>> {
    match data {
        ColumnData::Float8(values) => rows.each(|row| float_to_integer(values[row], TypeKind::Int8).ok()),
        ColumnData::Decimal(decimals) => rows.each(|row| i64::try_from(decimals.get(row).round(0)?.digits).ok()),
        _ => widened(data).map(Cow::into_owned),
    }
}

fn to_decimals(data: &ColumnData, to: DataType, rows: Rows<'_>) -> Option<ColumnData> {
    let whole = || Some(Decimals::narrow(widened(data)?.into_owned(), 0));
    let Some((precision, scale)) = to.precision_and_scale() else { return whole().map(ColumnData::Decimal) };
    let decimals = match data {
        ColumnData::Decimal(decimals) => Cow::Borrowed(decimals),
        _ => Cow::Owned(whole()?),
    };
    let scale = u8::try_from(scale).ok()?;
    let end = power(precision.min(i32::from(Decimal::SCALE_MAX)) as u8);
    rows.decimals(&|row| decimals.get(row).round(scale).filter(|number| -end < number.digits && number.digits < end))
}

fn between_moments(data: &ColumnData, to: TypeKind, rows: Rows<'_>, zone: &Zone) -> Option<ColumnData> {
    let local = match data {
        ColumnData::Date(days) => midnights(days, rows)?,
        ColumnData::Timestamp(micros) if to != TypeKind::Timestamp => micros.clone(),
        ColumnData::Timestamptz(micros) if to != TypeKind::Timestamptz => {
            rows.each(|row| timestamptz_to_timestamp(micros[row], zone).ok())?
        }
        _ => return None,
    };
    match to {
        TypeKind::Date => Some(ColumnData::Date(local.into_iter().map(timestamp_to_date).collect())),
        TypeKind::Timestamp => Some(ColumnData::Timestamp(local)),
        TypeKind::Timestamptz => {
            rows.each(|row| timestamp_to_timestamptz(local[row], zone).ok()).map(ColumnData::Timestamptz)
        }
        _ => None,
    }
}
