//! Rows straight into typed columns: the inner loop of scans.

use super::decode::{broken, head, value};
use super::marker::{BIN_8, Cursor, STR_8, length_of};
use crate::base::batch::{Column, ColumnData, Decimals, Digits, Strings};
use crate::base::numeric::Decimal;
use crate::base::types::DataType;
use crate::base::value::Value;
use crate::error::Result;

/// Rows that are decoded together: few enough to stay in the processor's cache from one column to the next.
const CHUNK_ROWS: usize = 128;

/// Appends a stored row to `columns`: of each of `positions` (column places of the table, best ascending) the value to
/// the column of the same index. `wanted` has its type and the value that rows older than the column have.
///
/// After an error the columns may be of unequal length: the caller drops them.
#[inline]
pub fn decode_columns(
    bytes: &[u8],
    positions: &[usize],
    wanted: &[(DataType, Value)],
    columns: &mut [Column],
) -> Result<()> {
    let (first, stored, _) = head(bytes).ok_or_else(broken)?;
    let mut cursor = first;
    let mut at = 0;
    for ((&position, (data_type, missing)), column) in positions.iter().zip(wanted).zip(columns) {
        if position >= stored {
            column.push(missing.clone());
            continue;
        }
        if position < at {
            (cursor, at) = (first, 0);
        }
        while at < position {
            cursor.skip().ok_or_else(broken)?;
            at += 1;
        }
        push(&mut cursor, *data_type, column).ok_or_else(broken)?;
        at += 1;
    }
    Ok(())
}

/// Appends many rows, as [`decode_columns`] does one.
pub fn decode_rows(
    rows: &[&[u8]],
    positions: &[usize],
    wanted: &[(DataType, Value)],
    columns: &mut [Column],
) -> Result<()> {
    let needed = positions.last().map_or(0, |last| last + 1);
    let is_ascending = positions.is_sorted_by(|one, next| one < next);
    let mut places = [0; CHUNK_ROWS];
    for rows in rows.chunks(CHUNK_ROWS) {
        let places = &mut places[..rows.len()];
        if !is_ascending || begin(rows, places, needed).is_none() {
            rows.iter().try_for_each(|row| decode_columns(row, positions, wanted, columns))?;
            continue;
        }
        // Column by column, so that each loop does one thing and rows do not wait for each other.
        let mut at = 0;
        for ((&position, (data_type, _)), column) in positions.iter().zip(wanted).zip(&mut *columns) {
            for _ in at..position {
                skip(rows, places).ok_or_else(broken)?;
            }
            push_all(rows, places, *data_type, column).ok_or_else(broken)?;
            at = position + 1;
        }
    }
    Ok(())
}

/// Finds column 0 of all rows; `None` unless each has `needed` columns.
fn begin(rows: &[&[u8]], places: &mut [usize], needed: usize) -> Option<()> {
    for (row, place) in rows.iter().zip(places) {
        let (cursor, ..) = head(row).filter(|(_, stored, _)| needed <= *stored)?;
        *place = cursor.at;
    }
    Some(())
}

/// Passes a column of all rows. A place beyond its row fails when it is read.
fn skip(rows: &[&[u8]], places: &mut [usize]) -> Option<()> {
    for (row, place) in rows.iter().zip(places) {
        let marker = *row.get(*place)?;
        match length_of(marker) {
            0 if matches!(marker, BIN_8 | STR_8) => *place += 2 + usize::from(*row.get(*place + 1)?),
            0 => {
                let mut cursor = Cursor { bytes: row, at: *place };
                cursor.skip()?;
                *place = cursor.at;
            }
            length => *place += usize::from(length),
        }
    }
    Some(())
}

/// Appends a column of all rows: runs of ordinary values in a loop for the type, and each other value by itself.
fn push_all(rows: &[&[u8]], places: &mut [usize], data_type: DataType, column: &mut Column) -> Option<()> {
    let mut done = 0;
    while done < rows.len() {
        let rest = Rest { rows: &rows[done..], places: &mut places[done..] };
        let quick = match &mut column.data {
            ColumnData::Int8(vector) | ColumnData::Timestamp(vector) | ColumnData::Timestamptz(vector) => {
                rest.extend(vector, |cursor| cursor.integer())
            }
            ColumnData::Int4(vector) | ColumnData::Date(vector) => {
                rest.extend(vector, |cursor| i32::try_from(cursor.integer()?).ok())
            }
            ColumnData::Int2(vector) => rest.extend(vector, |cursor| i16::try_from(cursor.integer()?).ok()),
            ColumnData::Float8(vector) => rest.extend(vector, |cursor| cursor.float_64()),
            ColumnData::Bool(vector) => rest.extend(vector, |cursor| cursor.boolean()),
            ColumnData::Decimal(Decimals { digits: Digits::Narrow(vector), scale, scales: None }) => {
                let scale = *scale;
                rest.extend(vector, |cursor| narrow_digits(cursor, scale))
            }
            ColumnData::Text(strings) => rest.extend_text(strings)?,
            ColumnData::Decimal(_) | ColumnData::Values(_) => 0,
        };
        if let Some(nulls) = column.nulls.as_mut().filter(|_| quick > 0) {
            nulls.resize(nulls.len() + quick, false);
        }
        done += quick;
        let (Some(row), Some(place)) = (rows.get(done), places.get_mut(done)) else { break };
        let mut cursor = Cursor { bytes: row, at: *place };
        push(&mut cursor, data_type, column)?;
        *place = cursor.at;
        done += 1;
    }
    Some(())
}

/// Rows, each with the place of its next value.
struct Rest<'a> {
    rows: &'a [&'a [u8]],
    places: &'a mut [usize],
}

impl Rest<'_> {
    /// Appends values up to the first that `read` refuses, and returns their number.
    #[inline]
    fn extend<T>(self, vector: &mut Vec<T>, mut read: impl FnMut(&mut Cursor<'_>) -> Option<T>) -> usize {
        vector.reserve(self.rows.len());
        for (done, (row, place)) in self.rows.iter().zip(self.places).enumerate() {
            let mut cursor = Cursor { bytes: row, at: *place };
            let Some(value) = read(&mut cursor) else { return done };
            vector.push(value);
            *place = cursor.at;
        }
        self.rows.len()
    }

    /// The same for strings; `None` if one is not UTF-8.
    fn extend_text(self, strings: &mut Strings) -> Option<usize> {
        let (first, start, bytes) = (strings.len(), strings.bytes.len(), &mut strings.bytes);
        let count = self.extend(&mut strings.ends, |cursor| {
            let text = cursor.string_bytes()?;
            let end = u32::try_from(bytes.len() + text.len()).ok()?;
            bytes.extend_from_slice(text);
            Some(end)
        });
        let is_valid = |row| std::str::from_utf8(strings.get_bytes(row)).is_ok();
        (strings.bytes[start..].is_ascii() || (first..first + count).all(is_valid)).then_some(count)
    }
}

/// The digits of a finite number that has this scale and fits 64 bits.
#[inline]
fn narrow_digits(cursor: &mut Cursor<'_>, scale: u8) -> Option<i64> {
    let (&[BIN_8, length @ 4..=11, 0, 0, stored], rest) = cursor.bytes.get(cursor.at..)?.split_first_chunk::<5>()?
    else {
        return None;
    };
    let length = usize::from(length) - 3;
    cursor.at += 5 + length;
    match rest.first_chunk() {
        _ if stored != scale => None,
        // Without a branch on the length, which changes from row to row.
        Some(eight) => Some(i64::from_be_bytes(*eight) >> (64 - 8 * length)),
        None => i64::try_from(signed(rest.get(..length)?)?).ok(),
    }
}

/// A finite number of up to 128 bits.
fn decimal(cursor: &mut Cursor<'_>) -> Option<Decimal> {
    let [0, 0, scale @ 0..=Decimal::SCALE_MAX, digits @ ..] = cursor.binary()? else { return None };
    Some(Decimal { digits: signed(digits)?, scale: *scale })
}

/// A big-endian two's complement number of 1 to 16 bytes.
fn signed(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= size_of::<i128>())?;
    Some(rest.iter().fold(i128::from(*first as i8), |number, byte| (number << 8) | i128::from(*byte)))
}

#[inline]
fn push(cursor: &mut Cursor<'_>, data_type: DataType, column: &mut Column) -> Option<()> {
    if cursor.nil() {
        column.push_null();
        return Some(());
    }
    match &mut column.data {
        ColumnData::Int8(vector) => vector.push(cursor.integer()?),
        ColumnData::Int4(vector) | ColumnData::Date(vector) => vector.push(i32::try_from(cursor.integer()?).ok()?),
        ColumnData::Timestamp(vector) | ColumnData::Timestamptz(vector) => vector.push(cursor.integer()?),
        ColumnData::Float8(vector) => vector.push(cursor.float_64()?),
        ColumnData::Int2(vector) => vector.push(i16::try_from(cursor.integer()?).ok()?),
        ColumnData::Bool(vector) => vector.push(cursor.boolean()?),
        ColumnData::Text(_) => {
            column.push_text(cursor.string()?);
            return Some(());
        }
        ColumnData::Decimal(_) => {
            let start = *cursor;
            match decimal(cursor) {
                Some(number) => column.push_decimal(number),
                None => {
                    *cursor = start;
                    column.push(value(cursor, data_type)?);
                }
            }
            return Some(());
        }
        ColumnData::Values(values) => values.push(value(cursor, data_type)?),
    }
    column.mark_valid();
    Some(())
}
