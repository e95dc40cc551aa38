//! Batches as bytes, for files that nobody reads but who wrote them.
//!
//! ```text
//! batch   rows u32 | columns u32 | column*
//! column  kind u8 | has NULLs u8 | a bit for each row, if it has | data
//! data    numbers: each row's, of fixed width
//!         text:    end of each string u32 | the strings
//!         decimal: scale u8 | is wide u8 | digits of each row | has display scales u8 | u8 for each row, if it has
//!         values:  value*
//! value   kind u8 | content
//! ```
//!
//! Numbers are little-endian. There is no version and no checksum: the bytes never outlive the process, and whoever keeps
//! them checks them. Bytes that are cut or broken all the same are an error, never a panic. A batch comes back exactly as
//! it was, also one whose column has become a column of values.

use super::{Batch, Bitmap, Column, ColumnData, Decimals, Digits, Strings};
use crate::{
    base::{
        limits::STATEMENT_DEPTH_MAX,
        numeric::{Decimal, Numeric},
        value::{Array, Interval, Value},
    },
    error::{Error, Result},
};
use num_bigint::BigInt;
use std::sync::Arc;

/// Arrays and records within each other: more than expressions can nest.
const DEPTH_MAX: usize = 2 * STATEMENT_DEPTH_MAX;

/// Kinds of columns.
mod kind {
    pub const BOOL: u8 = 0;
    pub const INT2: u8 = 1;
    pub const INT4: u8 = 2;
    pub const INT8: u8 = 3;
    pub const FLOAT8: u8 = 4;
    pub const TEXT: u8 = 5;
    pub const DATE: u8 = 6;
    pub const TIMESTAMP: u8 = 7;
    pub const TIMESTAMPTZ: u8 = 8;
    pub const VALUES: u8 = 9;
    pub const DECIMAL: u8 = 10;
}

/// Kinds of values.
mod tag {
    pub const NULL: u8 = 0;
    pub const BOOL: u8 = 1;
    pub const INT2: u8 = 2;
    pub const INT4: u8 = 3;
    pub const INT8: u8 = 4;
    pub const FLOAT4: u8 = 5;
    pub const FLOAT8: u8 = 6;
    pub const FINITE: u8 = 7;
    pub const NEGATIVE_INFINITY: u8 = 8;
    pub const INFINITY: u8 = 9;
    pub const NAN: u8 = 10;
    pub const TEXT: u8 = 11;
    pub const BYTEA: u8 = 12;
    pub const DATE: u8 = 13;
    pub const TIME: u8 = 14;
    pub const TIMETZ: u8 = 15;
    pub const TIMESTAMP: u8 = 16;
    pub const TIMESTAMPTZ: u8 = 17;
    pub const INTERVAL: u8 = 18;
    pub const UUID: u8 = 19;
    pub const OID: u8 = 20;
    pub const ARRAY: u8 = 21;
    pub const RECORD: u8 = 22;
}

/// A number of fixed width.
trait Fixed: Copy {
    const WIDTH: usize;
    fn put(self, out: &mut Vec<u8>);
    /// From exactly as many bytes as it has.
    fn get(bytes: &[u8]) -> Option<Self>;
}

macro_rules! fixed {
    ($($number:ty),*) => {$(
        impl Fixed for $number {
            const WIDTH: usize = size_of::<$number>();
            #[inline]
            fn put(self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }
            #[inline]
            fn get(bytes: &[u8]) -> Option<$number> {
                bytes.try_into().ok().map(<$number>::from_le_bytes)
            }
        }
    )*};
}

fixed!(u8, i16, i32, i64, i128, u32, f32, f64);

impl Fixed for bool {
    const WIDTH: usize = 1;

    fn put(self, out: &mut Vec<u8>) {
        out.push(u8::from(self));
    }

    fn get(bytes: &[u8]) -> Option<bool> {
        match bytes {
            [0] => Some(false),
            [1] => Some(true),
            _ => None,
        }
    }
}

impl Batch {
    /// Adds the bytes of the batch.
    pub fn encode(&self, out: &mut Vec<u8>) {
        (self.rows as u32).put(out);
        (self.columns.len() as u32).put(out);
        self.columns.iter().for_each(|column| encode_column(column, out));
    }

    /// The batch of these bytes.
    pub fn decode(bytes: &[u8]) -> Result<Batch> {
        let mut reader = Reader { bytes };
        match reader.batch() {
            Some(batch) if reader.bytes.is_empty() => Ok(batch),
            _ => Err(Error::corrupt("rows that were put aside cannot be read")),
        }
    }
}

fn encode_column(column: &Column, out: &mut Vec<u8>) {
    let kind = match &column.data {
        ColumnData::Bool(_) => kind::BOOL,
        ColumnData::Int2(_) => kind::INT2,
        ColumnData::Int4(_) => kind::INT4,
        ColumnData::Int8(_) => kind::INT8,
        ColumnData::Float8(_) => kind::FLOAT8,
        ColumnData::Text(_) => kind::TEXT,
        ColumnData::Date(_) => kind::DATE,
        ColumnData::Timestamp(_) => kind::TIMESTAMP,
        ColumnData::Timestamptz(_) => kind::TIMESTAMPTZ,
        ColumnData::Decimal(_) => kind::DECIMAL,
        ColumnData::Values(_) => kind::VALUES,
    };
    out.push(kind);
    column.nulls.is_some().put(out);
    if let Some(nulls) = &column.nulls {
        out.extend(nulls.bytes());
    }
    match &column.data {
        ColumnData::Bool(values) => put_all(values, out),
        ColumnData::Int2(values) => put_all(values, out),
        ColumnData::Int4(values) | ColumnData::Date(values) => put_all(values, out),
        ColumnData::Int8(values) | ColumnData::Timestamp(values) | ColumnData::Timestamptz(values) => {
            put_all(values, out);
        }
        ColumnData::Float8(values) => put_all(values, out),
        ColumnData::Text(strings) => {
            put_all(&strings.ends, out);
            out.extend_from_slice(&strings.bytes);
        }
        ColumnData::Decimal(decimals) => encode_decimals(decimals, out),
        ColumnData::Values(values) => values.iter().for_each(|value| encode_value(value, out)),
    }
}

fn encode_decimals(decimals: &Decimals, out: &mut Vec<u8>) {
    out.push(decimals.scale);
    matches!(decimals.digits, Digits::Wide(_)).put(out);
    match &decimals.digits {
        Digits::Narrow(digits) => put_all(digits, out),
        Digits::Wide(digits) => put_all(digits, out),
    }
    decimals.scales.is_some().put(out);
    out.extend_from_slice(decimals.scales.as_deref().unwrap_or_default());
}

fn put_all<T: Fixed>(values: &[T], out: &mut Vec<u8>) {
    out.reserve(values.len() * T::WIDTH);
    values.iter().for_each(|value| value.put(out));
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u32).put(out);
    out.extend_from_slice(bytes);
}

fn put<T: Fixed>(tag: u8, content: T, out: &mut Vec<u8>) {
    out.push(tag);
    content.put(out);
}

fn encode_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(tag::NULL),
        Value::Bool(truth) => put(tag::BOOL, *truth, out),
        Value::Int2(number) => put(tag::INT2, *number, out),
        Value::Int4(number) => put(tag::INT4, *number, out),
        Value::Int8(number) => put(tag::INT8, *number, out),
        Value::Float4(number) => put(tag::FLOAT4, *number, out),
        Value::Float8(number) => put(tag::FLOAT8, *number, out),
        Value::Numeric(number) => encode_numeric(number, out),
        Value::Text(text) => {
            out.push(tag::TEXT);
            put_bytes(text.as_bytes(), out);
        }
        Value::Bytea(bytes) => {
            out.push(tag::BYTEA);
            put_bytes(bytes, out);
        }
        Value::Date(days) => put(tag::DATE, *days, out),
        Value::Time(micros) => put(tag::TIME, *micros, out),
        Value::Timetz(micros, offset) => {
            put(tag::TIMETZ, *micros, out);
            offset.put(out);
        }
        Value::Timestamp(micros) => put(tag::TIMESTAMP, *micros, out),
        Value::Timestamptz(micros) => put(tag::TIMESTAMPTZ, *micros, out),
        Value::Interval(interval) => {
            put(tag::INTERVAL, interval.months, out);
            interval.days.put(out);
            interval.micros.put(out);
        }
        Value::Uuid(bytes) => {
            out.push(tag::UUID);
            out.extend_from_slice(bytes);
        }
        Value::Oid(number) => put(tag::OID, *number, out),
        Value::Array(array) => {
            put(tag::ARRAY, array.dimensions.len() as u32, out);
            for (length, lower) in &array.dimensions {
                length.put(out);
                lower.put(out);
            }
            encode_values(&array.values, out);
        }
        Value::Record(values) => {
            out.push(tag::RECORD);
            encode_values(values, out);
        }
    }
}

fn encode_values(values: &[Value], out: &mut Vec<u8>) {
    (values.len() as u32).put(out);
    values.iter().for_each(|value| encode_value(value, out));
}

fn encode_numeric(number: &Numeric, out: &mut Vec<u8>) {
    match number {
        Numeric::NegativeInfinity => out.push(tag::NEGATIVE_INFINITY),
        Numeric::Infinity => out.push(tag::INFINITY),
        Numeric::NaN => out.push(tag::NAN),
        Numeric::Finite(_) => {
            let (digits, scale) = number.parts().unwrap_or_default();
            put(tag::FINITE, scale, out);
            put_bytes(&digits.to_signed_bytes_le(), out);
        }
    }
}

/// What was not read yet.
struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(count)?;
        self.bytes = rest;
        Some(taken)
    }

    fn get<T: Fixed>(&mut self) -> Option<T> {
        T::get(self.take(T::WIDTH)?)
    }

    fn get_all<T: Fixed>(&mut self, count: usize) -> Option<Vec<T>> {
        let bytes = self.take(count.checked_mul(T::WIDTH)?)?;
        let mut values = Vec::with_capacity(count);
        for one in bytes.chunks_exact(T::WIDTH) {
            values.push(T::get(one)?);
        }
        Some(values)
    }

    /// A count of things that take at least a byte each.
    fn count(&mut self) -> Option<usize> {
        let count = self.get::<u32>()? as usize;
        (count <= self.bytes.len()).then_some(count)
    }

    fn batch(&mut self) -> Option<Batch> {
        let rows = self.get::<u32>()? as usize;
        let count = self.count()?;
        let mut columns = Vec::with_capacity(count);
        for _ in 0..count {
            columns.push(self.column(rows)?);
        }
        Some(Batch { rows, columns })
    }

    fn column(&mut self, rows: usize) -> Option<Column> {
        let kind = self.get::<u8>()?;
        let nulls =
            if self.get::<bool>()? { Some(Bitmap::from_bytes(self.take(rows.div_ceil(8))?, rows)) } else { None };
        let data = match kind {
            kind::BOOL => ColumnData::Bool(self.get_all(rows)?),
            kind::INT2 => ColumnData::Int2(self.get_all(rows)?),
            kind::INT4 => ColumnData::Int4(self.get_all(rows)?),
            kind::INT8 => ColumnData::Int8(self.get_all(rows)?),
            kind::FLOAT8 => ColumnData::Float8(self.get_all(rows)?),
            kind::TEXT => ColumnData::Text(self.strings(rows)?),
            kind::DATE => ColumnData::Date(self.get_all(rows)?),
            kind::TIMESTAMP => ColumnData::Timestamp(self.get_all(rows)?),
            kind::TIMESTAMPTZ => ColumnData::Timestamptz(self.get_all(rows)?),
            kind::DECIMAL => ColumnData::Decimal(self.decimals(rows)?),
            kind::VALUES => {
                let mut values = Vec::with_capacity(rows.min(self.bytes.len()));
                for _ in 0..rows {
                    values.push(self.value(0)?);
                }
                ColumnData::Values(values)
            }
            _ => return None,
        };
        Some(Column { data, nulls })
    }

    fn decimals(&mut self, rows: usize) -> Option<Decimals> {
        let scale = self.get::<u8>().filter(|scale| *scale <= Decimal::SCALE_MAX)?;
        let digits =
            if self.get::<bool>()? { Digits::Wide(self.get_all(rows)?) } else { Digits::Narrow(self.get_all(rows)?) };
        let scales = if self.get::<bool>()? { Some(self.take(rows)?.to_vec()) } else { None };
        let is_valid = scales.iter().flatten().all(|shown| *shown <= scale);
        is_valid.then_some(Decimals { digits, scale, scales })
    }

    fn strings(&mut self, rows: usize) -> Option<Strings> {
        let ends: Vec<u32> = self.get_all(rows)?;
        let bytes = self.take(ends.last().map_or(0, |end| *end as usize))?;
        ends.is_sorted().then(|| Strings { ends, bytes: bytes.to_vec() })
    }

    fn byte_string(&mut self) -> Option<&'a [u8]> {
        let count = self.count()?;
        self.take(count)
    }

    fn value(&mut self, depth: usize) -> Option<Value> {
        Some(match self.get::<u8>()? {
            tag::NULL => Value::Null,
            tag::BOOL => Value::Bool(self.get()?),
            tag::INT2 => Value::Int2(self.get()?),
            tag::INT4 => Value::Int4(self.get()?),
            tag::INT8 => Value::Int8(self.get()?),
            tag::FLOAT4 => Value::Float4(self.get()?),
            tag::FLOAT8 => Value::Float8(self.get()?),
            tag::FINITE => {
                let scale = self.get()?;
                Value::Numeric(Numeric::new(BigInt::from_signed_bytes_le(self.byte_string()?), scale))
            }
            tag::NEGATIVE_INFINITY => Value::Numeric(Numeric::NegativeInfinity),
            tag::INFINITY => Value::Numeric(Numeric::Infinity),
            tag::NAN => Value::Numeric(Numeric::NaN),
            tag::TEXT => Value::text(std::str::from_utf8(self.byte_string()?).ok()?),
            tag::BYTEA => Value::bytea(self.byte_string()?),
            tag::DATE => Value::Date(self.get()?),
            tag::TIME => Value::Time(self.get()?),
            tag::TIMETZ => Value::Timetz(self.get()?, self.get()?),
            tag::TIMESTAMP => Value::Timestamp(self.get()?),
            tag::TIMESTAMPTZ => Value::Timestamptz(self.get()?),
            tag::INTERVAL => Value::Interval(Interval { months: self.get()?, days: self.get()?, micros: self.get()? }),
            tag::UUID => Value::Uuid(self.take(16)?.try_into().ok()?),
            tag::OID => Value::Oid(self.get()?),
            tag::ARRAY => {
                let mut dimensions = Vec::new();
                for _ in 0..self.count()? {
                    dimensions.push((self.get()?, self.get()?));
                }
                Value::Array(Arc::new(Array { dimensions, values: self.values(depth)? }))
            }
            tag::RECORD => Value::Record(Arc::from(self.values(depth)?)),
            _ => return None,
        })
    }

    fn values(&mut self, depth: usize) -> Option<Vec<Value>> {
        if depth >= DEPTH_MAX {
            return None;
        }
        let count = self.count()?;
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            values.push(self.value(depth + 1)?);
        }
        Some(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::{DataType, TypeKind};

    fn number(digits: i64, scale: i64) -> Value {
        Value::Numeric(Numeric::new(digits.into(), scale))
    }

    /// A column of each kind of vector, with and without NULLs, and every kind of value.
    fn everything() -> Batch {
        use TypeKind::{Bool, Date, Float8, Int2, Int4, Int8, Text, Timestamp, Timestamptz};
        let typed = |number: i64| {
            [
                Value::Bool(number > 0),
                Value::Int2(number as i16),
                Value::Int4(number as i32),
                Value::Int8(number << 40),
                Value::Float8(number as f64 / 3.0),
                Value::text("é".repeat(number.unsigned_abs() as usize % 7)),
                Value::Date(number as i32),
                Value::Timestamp(number),
                Value::Timestamptz(number),
            ]
        };
        let nested = Value::array(vec![Value::Null, Value::text("in"), Value::Int8(1)]);
        let values = [
            Value::Null,
            number(-12_345_678_901_234, 30),
            Value::Numeric(Numeric::NegativeInfinity),
            Value::Numeric(Numeric::Infinity),
            Value::Numeric(Numeric::NaN),
            Value::Float4(1.5),
            Value::bytea([0, 1, 255]),
            Value::Time(77),
            Value::Timetz(-1, -3600),
            Value::Interval(Interval { months: -1, days: 2, micros: -3 }),
            Value::Uuid([9; 16]),
            Value::Oid(u32::MAX),
            Value::Record(Arc::from([Value::Bool(true), Value::Int2(-2), Value::Int4(5), nested.clone()])),
            Value::Record(Arc::from([Value::Date(4), Value::Timestamp(5), Value::Timestamptz(6)])),
            Value::Array(Arc::new(Array { dimensions: vec![(1, 3), (2, -1)], values: vec![number(0, 2), nested] })),
            Value::Float8(f64::NEG_INFINITY),
        ];
        let kinds = [Bool, Int2, Int4, Int8, Float8, Text, Date, Timestamp, Timestamptz].map(DataType::of);
        let any = DataType::of(TypeKind::Record);
        let mut batch = Batch::new(kinds.into_iter().chain(kinds).chain([any]));
        for (row, value) in values.into_iter().enumerate() {
            let plain = typed(row as i64 * 5 - 20);
            let nullable = typed(row as i64).map(|value| if row % 3 == 1 { Value::Null } else { value });
            batch.push_row(plain.into_iter().chain(nullable).chain([value]));
        }
        batch
    }

    #[test]
    fn a_batch_comes_back_as_it_was() {
        for batch in [everything(), Batch::default(), Batch { rows: 7, columns: Vec::new() }] {
            let mut bytes = Vec::new();
            batch.encode(&mut bytes);
            let again = Batch::decode(&bytes).unwrap();
            assert_eq!(again.rows, batch.rows);
            assert_eq!(format!("{again:?}"), format!("{batch:?}"));
        }
    }

    #[test]
    fn broken_bytes_are_an_error() {
        let mut bytes = Vec::new();
        everything().encode(&mut bytes);
        for cut in 0..bytes.len() {
            assert_eq!(Batch::decode(&bytes[..cut]).unwrap_err().state().as_str(), "XX001");
        }
        for at in 0..bytes.len() {
            let mut broken = bytes.clone();
            broken[at] ^= 0xa5;
            // What can still be read differs or not; it must not panic.
            let _ = Batch::decode(&broken);
        }
        assert!(Batch::decode(&[bytes, vec![0]].concat()).is_err());
    }
}
