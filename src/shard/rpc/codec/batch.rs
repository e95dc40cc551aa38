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
//!
//! A vector of decimals travels as a column of values, which every release reads. Neither end builds a [`Value`] for it.

use super::{
    form::Form,
    reader::{Reader, broken, unknown_tag},
    writer::Writer,
};
use crate::{
    base::{
        batch::{Batch, Bitmap, Column, ColumnData, Decimals, Strings},
        limits,
        numeric::Decimal,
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

/// How the form of a [`Value`] begins for NULL, and for a finite number.
const NULL_VALUE: u8 = 0;
const FINITE_NUMBER: [u8; 2] = [7, 0];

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
        ColumnData::Decimal(_) | ColumnData::Values(_) => VALUES,
    });
    to.byte(u8::from(column.nulls.is_some()));
    if let Some(nulls) = &column.nulls {
        to.extend(nulls.bytes());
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
        ColumnData::Decimal(decimals) => (0..decimals.len()).for_each(|row| write_decimal(column.decimal(row), to)),
        ColumnData::Values(values) => values.iter().for_each(|value| value.write(to)),
    }
}

/// The form of the equal [`Value`]: its scale, and its digits in the fewest bytes of two's complement.
fn write_decimal(number: Option<Decimal>, to: &mut Writer<'_>) {
    let Some(Decimal { digits, scale }) = number else { return to.byte(NULL_VALUE) };
    to.raw(&FINITE_NUMBER);
    i64::from(scale).write(to);
    let bits = i128::BITS - (digits ^ (digits >> 127)).leading_zeros() + 1;
    to.bytes(&digits.to_le_bytes()[..bits.div_ceil(8) as usize]);
}

/// The number that some bytes begin with, and how many they are, if it is one that [`write_decimal`] can write.
fn peek_decimal(bytes: &[u8]) -> Option<(Decimal, usize)> {
    // Both the scale, which is doubled as a signed number, and the length take one byte.
    let [zigzag, length, rest @ ..] = bytes.strip_prefix(&FINITE_NUMBER)? else { return None };
    let digits = rest.get(..usize::from(*length)).filter(|digits| digits.len() <= size_of::<i128>())?;
    let sign = i128::from(*digits.last()? as i8) >> 8;
    let number = Decimal {
        digits: digits.iter().rev().fold(sign, |high, byte| high << 8 | i128::from(*byte)),
        scale: zigzag / 2,
    };
    (zigzag & 1 == 0 && number.scale <= Decimal::SCALE_MAX).then_some((number, FINITE_NUMBER.len() + 2 + digits.len()))
}

fn read_column(from: &mut Reader<'_>, rows: usize) -> Result<Column> {
    let kind = from.byte()?;
    let nulls = if bool::read(from)? { Some(Bitmap::from_bytes(from.raw(rows.div_ceil(8))?, rows)) } else { None };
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
        VALUES => match peek_decimals(from.rest(), rows, nulls.as_ref()) {
            Some((data, length)) => from.raw(length).map(|_| data)?,
            None => ColumnData::Values(read_values(from, rows)?),
        },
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

/// The column of numbers that some bytes begin with, and how many they are; `None` for values of any other kind.
fn peek_decimals(bytes: &[u8], rows: usize, nulls: Option<&Bitmap>) -> Option<(ColumnData, usize)> {
    // Each NULL before the first value is one byte.
    let first = nulls.map_or(Some(0), |nulls| nulls.iter().position(|null| !null)).filter(|first| *first < rows)?;
    let (number, _) = peek_decimal(bytes.get(first..)?)?;
    let data = ColumnData::Decimal(Decimals::narrow(Vec::with_capacity(rows.min(bytes.len())), number.scale));
    let (mut column, mut at) = (Column { data, nulls: None }, 0);
    for row in 0..rows {
        if nulls.is_some_and(|nulls| nulls.get(row)) {
            bytes.get(at).filter(|tag| **tag == NULL_VALUE)?;
            column.push_null();
            at += 1;
        } else {
            let (number, length) = peek_decimal(bytes.get(at..)?)?;
            column.push_decimal(number);
            at += length;
        }
    }
    Some((column.data, at))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        generate::Generator,
        generate::any_decimal,
        types::{DataType, TypeKind},
    };

    fn bytes_of(column: &Column) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_column(column, &mut Writer::new(&mut bytes, None));
        bytes
    }

    #[test]
    fn decimals_have_the_bytes_of_a_column_of_values() {
        let mut random = Generator::new(7);
        for rows in (1..6).cycle().take(2_000) {
            let mut column = Column::new(DataType::of(TypeKind::Numeric));
            column.push_decimal(any_decimal(&mut random));
            for _ in 1..rows {
                if random.below(3) == 0 { column.push_null() } else { column.push_decimal(any_decimal(&mut random)) }
            }
            let values = Column { data: ColumnData::Values(column.values().collect()), nulls: column.nulls.clone() };
            let bytes = bytes_of(&column);
            assert_eq!(bytes, bytes_of(&values));
            let mut reader = Reader::new(&bytes, None);
            assert_eq!(format!("{:?}", read_column(&mut reader, rows).unwrap()), format!("{column:?}"));
            assert!(reader.rest().is_empty());
        }
    }
}
