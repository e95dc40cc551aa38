//! The form of column batches: the vectors as they lie in memory.
//!
//! ```text
//! rows · columns · column*
//!
//! column     kind u8 · nulls u8 (0: there are none) · [nulls, a bit for each row] · data
//! data       fixed width: rows * width bytes, little-endian; Bool: a bit for each row
//!            Text: rows * 4 bytes, the end of each string · length · bytes
//!            Values: each by itself
//! ```

use super::{
    form::Form,
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, Strings},
        limits,
        value::Value,
    },
    error::{Error, Result},
};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// Vectors travel as they lie in memory.
const _: () = assert!(cfg!(target_endian = "little"));

const BOOL: u8 = 1;
const INT2: u8 = 2;
const INT4: u8 = 3;
const INT8: u8 = 4;
const FLOAT8: u8 = 5;
const TEXT: u8 = 6;
const DATE: u8 = 7;
const TIMESTAMP: u8 = 8;
const TIMESTAMPTZ: u8 = 9;
const VALUES: u8 = 10;

impl Form for Batch {
    const BYTES_MIN: usize = 2;

    fn write(&self, to: &mut Writer<'_>) {
        let fits = |column: &Column| {
            column.len() == self.rows && column.nulls.as_ref().is_none_or(|nulls| nulls.len() == self.rows)
        };
        if self.rows > limits::WIRE_BATCH_ROWS_MAX || !self.columns.iter().all(fits) {
            return to.refuse(Error::internal(format!("a batch of {} rows cannot be sent", self.rows)));
        }
        self.rows.write(to);
        to.number(self.columns.len() as u64);
        self.columns.iter().for_each(|column| write_column(column, to));
    }

    fn read(from: &mut Reader<'_>) -> Result<Batch> {
        let rows = usize::read(from)?;
        if rows > limits::WIRE_BATCH_ROWS_MAX {
            return Err(broken("a batch has too many rows"));
        }
        let count = from.count(2)?;
        let mut columns = Vec::with_capacity(count);
        for _ in 0..count {
            columns.push(read_column(from, rows)?);
        }
        Ok(Batch { rows, columns })
    }
}

fn write_column(column: &Column, to: &mut Writer<'_>) {
    to.byte(match &column.data {
        ColumnData::Bool(_) => BOOL,
        ColumnData::Int2(_) => INT2,
        ColumnData::Int4(_) => INT4,
        ColumnData::Int8(_) => INT8,
        ColumnData::Float8(_) => FLOAT8,
        ColumnData::Text(_) => TEXT,
        ColumnData::Date(_) => DATE,
        ColumnData::Timestamp(_) => TIMESTAMP,
        ColumnData::Timestamptz(_) => TIMESTAMPTZ,
        ColumnData::Values(_) => VALUES,
    });
    to.byte(u8::from(column.nulls.is_some()));
    if let Some(nulls) = &column.nulls {
        write_bits(nulls, to);
    }
    match &column.data {
        ColumnData::Bool(vector) => write_bits(vector, to),
        ColumnData::Int2(vector) => to.raw(vector.as_bytes()),
        ColumnData::Int4(vector) | ColumnData::Date(vector) => to.raw(vector.as_bytes()),
        ColumnData::Int8(vector) | ColumnData::Timestamp(vector) | ColumnData::Timestamptz(vector) => {
            to.raw(vector.as_bytes());
        }
        ColumnData::Float8(vector) => to.raw(vector.as_bytes()),
        ColumnData::Text(strings) => {
            let end = strings.ends.last().map_or(0, |end| *end as usize);
            to.raw(strings.ends.as_bytes());
            to.bytes(strings.bytes.get(..end).unwrap_or_default());
        }
        ColumnData::Values(values) => values.iter().for_each(|value| value.write(to)),
    }
}

fn read_column(from: &mut Reader<'_>, rows: usize) -> Result<Column> {
    let kind = from.byte()?;
    let nulls = if bool::read(from)? { Some(read_bits(from, rows)?) } else { None };
    let data = match kind {
        BOOL => ColumnData::Bool(read_bits(from, rows)?),
        INT2 => ColumnData::Int2(read_fixed(from, rows)?),
        INT4 => ColumnData::Int4(read_fixed(from, rows)?),
        INT8 => ColumnData::Int8(read_fixed(from, rows)?),
        FLOAT8 => ColumnData::Float8(read_fixed(from, rows)?),
        TEXT => ColumnData::Text(read_strings(from, rows)?),
        DATE => ColumnData::Date(read_fixed(from, rows)?),
        TIMESTAMP => ColumnData::Timestamp(read_fixed(from, rows)?),
        TIMESTAMPTZ => ColumnData::Timestamptz(read_fixed(from, rows)?),
        VALUES => ColumnData::Values(read_values(from, rows)?),
        tag => return Err(unknown_tag("column", tag)),
    };
    Ok(Column { data, nulls })
}

fn read_fixed<T: FromBytes + IntoBytes + Immutable + Clone>(from: &mut Reader<'_>, rows: usize) -> Result<Vec<T>> {
    let bytes = from.raw(rows * size_of::<T>())?;
    let mut vector = vec![T::new_zeroed(); rows];
    vector.as_mut_bytes().copy_from_slice(bytes);
    Ok(vector)
}

fn read_strings(from: &mut Reader<'_>, rows: usize) -> Result<Strings> {
    let ends: Vec<u32> = read_fixed(from, rows)?;
    let text = from.text()?;
    let mut start = 0;
    for &end in &ends {
        if end < start || !text.is_char_boundary(end as usize) {
            return Err(broken("a string ends in the wrong place"));
        }
        start = end;
    }
    if start as usize == text.len() {
        Ok(Strings { ends, bytes: text.as_bytes().to_vec() })
    } else {
        Err(broken("strings have bytes that belong to none"))
    }
}

fn read_values(from: &mut Reader<'_>, rows: usize) -> Result<Vec<Value>> {
    let mut values = Vec::with_capacity(from.at_most(rows));
    for _ in 0..rows {
        values.push(Value::read(from)?);
    }
    Ok(values)
}

/// The first row is the lowest bit of the first byte.
fn write_bits(bits: &[bool], to: &mut Writer<'_>) {
    let byte = |eight: &[bool]| eight.iter().rev().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
    let (whole, rest) = bits.as_chunks::<8>();
    to.extend(whole.iter().map(|eight| byte(eight)));
    if !rest.is_empty() {
        to.byte(byte(rest));
    }
}

fn read_bits(from: &mut Reader<'_>, rows: usize) -> Result<Vec<bool>> {
    let bytes = from.raw(rows.div_ceil(8))?;
    let mut bits = Vec::with_capacity(bytes.len() * 8);
    for byte in bytes {
        bits.extend::<[bool; 8]>(std::array::from_fn(|bit| byte >> bit & 1 == 1));
    }
    bits.truncate(rows);
    Ok(bits)
}
