//! Memcomparable bytes back to values. Any bytes may come in: they give a value or an error.

use super::encode::{
    ESCAPED_ZERO, NULL_FIRST, NULL_LAST, NUMERIC_INFINITY, NUMERIC_NAN, NUMERIC_NEGATIVE, NUMERIC_NEGATIVE_INFINITY,
    NUMERIC_POSITIVE, NUMERIC_ZERO, PRESENT, SEQUENCE_END, TERMINATOR, has_jsonb_keys,
};
use crate::base::batch::{Column, ColumnData};
use crate::base::numeric::Numeric;
use crate::base::types::{DataType, TypeKind};
use crate::base::value::{Array, Interval, Value};
use crate::error::{Error, Result};
use bigdecimal::BigDecimal;
use num_bigint::{BigInt, BigUint, Sign};
use std::sync::Arc;

/// Most dimensions of an array.
const DIMENSIONS_MAX: u8 = 6;
/// Exponents beyond this are no numeric of PostgreSQL's range.
const EXPONENT_MAX: i32 = 1 << 20;

/// Takes one key column off the front of `input`.
///
/// The value equals the one that was encoded. A numeric without a declared scale, an interval and a `bpchar` without a
/// declared length may come back in another form of the same worth (1 for 1.00, 30 days for 1 month, no blanks at the end).
pub fn decode_value(input: &mut &[u8], data_type: DataType, descending: bool) -> Result<Value> {
    let (marker, rest) = input.split_first().ok_or_else(|| broken(data_type))?;
    match *marker {
        NULL_FIRST | NULL_LAST => {
            *input = rest;
            return Ok(Value::Null);
        }
        PRESENT => {}
        _ => return Err(broken(data_type)),
    }
    let mut reader = Reader { bytes: rest, mask: if descending { 0xFF } else { 0x00 } };
    let value = if data_type.array { reader.array(|reader| reader.value(data_type)) } else { reader.value(data_type) };
    let value = value.ok_or_else(|| broken(data_type))?;
    *input = reader.bytes;
    Ok(value)
}

/// Like [`decode_value`], but adds the value to a column. Common types go there without becoming a [`Value`].
#[inline]
pub fn decode_into(input: &mut &[u8], data_type: DataType, descending: bool, column: &mut Column) -> Result<()> {
    if let Some((&PRESENT, bytes)) = input.split_first().filter(|_| !data_type.array) {
        let mut reader = Reader { bytes, mask: if descending { 0xFF } else { 0x00 } };
        if reader.push_common(data_type, column).is_some() {
            *input = reader.bytes;
            return Ok(());
        }
    }
    decode_value(input, data_type, descending).map(|value| column.push(value))
}

/// The bytes after the first key column of `input`; `None` if that is not a valid one. Common types are not decoded.
#[inline]
pub fn skip_value(mut input: &[u8], data_type: DataType, descending: bool) -> Option<&[u8]> {
    if let Some((&PRESENT, mut rest)) = input.split_first().filter(|_| !data_type.array) {
        match data_type.kind {
            TypeKind::Int2 => return rest.get(2..),
            TypeKind::Int4 | TypeKind::Date => return rest.get(4..),
            TypeKind::Int8 | TypeKind::Timestamp | TypeKind::Timestamptz => return rest.get(8..),
            kind if kind.is_textual() || kind.is_bytes() => loop {
                let mask = if descending { 0xFF } else { 0x00 };
                let zero = memchr::memchr(mask, rest)?;
                let is_end = rest.get(zero + 1)? ^ mask != ESCAPED_ZERO;
                rest = &rest[zero + 2..];
                if is_end {
                    return Some(rest);
                }
            },
            _ => {}
        }
    }
    decode_value(&mut input, data_type, descending).ok().map(|_| input)
}

fn broken(data_type: DataType) -> Error {
    Error::corrupt(format!("key column of type {data_type} cannot be decoded"))
}

pub(super) struct Reader<'a> {
    pub bytes: &'a [u8],
    /// 0xFF when bytes are stored inverted.
    pub mask: u8,
}

impl Reader<'_> {
    pub fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.bytes.split_first()?;
        self.bytes = rest;
        Some(first ^ self.mask)
    }

    pub fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.bytes.split_first_chunk::<N>()?;
        self.bytes = rest;
        Some(first.map(|byte| byte ^ self.mask))
    }

    fn signed_32(&mut self) -> Option<i32> {
        self.fixed().map(|bytes| (u32::from_be_bytes(bytes) ^ (1 << 31)) as i32)
    }

    fn signed_64(&mut self) -> Option<i64> {
        self.fixed().map(|bytes| (u64::from_be_bytes(bytes) ^ (1 << 63)) as i64)
    }

    /// `None` leaves the column as it was, and the value to [`Reader::value`].
    #[inline]
    fn push_common(&mut self, data_type: DataType, column: &mut Column) -> Option<()> {
        match (data_type.kind, &mut column.data) {
            (TypeKind::Int4, ColumnData::Int4(numbers)) | (TypeKind::Date, ColumnData::Date(numbers)) => {
                numbers.push(self.signed_32()?)
            }
            (TypeKind::Int8, ColumnData::Int8(numbers))
            | (TypeKind::Timestamp, ColumnData::Timestamp(numbers))
            | (TypeKind::Timestamptz, ColumnData::Timestamptz(numbers)) => numbers.push(self.signed_64()?),
            (TypeKind::Text | TypeKind::Varchar, ColumnData::Text(_))
                if self.mask == 0 && data_type.rules().is_none() =>
            {
                let (text, rest) = self.bytes.split_at(memchr::memchr(0, self.bytes)?);
                self.bytes = rest.strip_prefix(&TERMINATOR[..])?;
                column.push_text(std::str::from_utf8(text).ok()?);
                return Some(());
            }
            _ => return None,
        }
        column.mark_valid();
        Some(())
    }

    pub fn value(&mut self, data_type: DataType) -> Option<Value> {
        Some(match data_type.kind {
            TypeKind::Bool => match self.byte()? {
                0 => Value::Bool(false),
                1 => Value::Bool(true),
                _ => return None,
            },
            TypeKind::Int2 => Value::Int2((u16::from_be_bytes(self.fixed()?) ^ 0x8000) as i16),
            TypeKind::Int4 => Value::Int4(self.signed_32()?),
            TypeKind::Int8 => Value::Int8(self.signed_64()?),
            TypeKind::Float4 => Value::Float4(self.float_32()?),
            TypeKind::Float8 => Value::Float8(self.float_64()?),
            TypeKind::Numeric => Value::Numeric(self.numeric(data_type)?),
            TypeKind::Jsonb if has_jsonb_keys(data_type) => super::jsonb::decode(&self.escaped()?)?,
            kind if kind.is_textual() => {
                let mut bytes = self.escaped()?;
                if !data_type.array && data_type.rules().is_some_and(|rules| rules.order().is_some()) {
                    bytes.drain(..=memchr::memchr(0, &bytes)?);
                }
                let mut text = String::from_utf8(bytes).ok()?;
                if kind == TypeKind::Bpchar {
                    // The blanks that the encoding left out.
                    let missing = data_type.length().unwrap_or(0).saturating_sub(text.chars().count());
                    text.extend(std::iter::repeat_n(' ', missing));
                }
                Value::Text(text.into())
            }
            kind if kind.is_bytes() => Value::Bytea(Arc::from(self.escaped()?)),
            TypeKind::Date => Value::Date(self.signed_32()?),
            TypeKind::Time => Value::Time(self.signed_64()?),
            TypeKind::Timetz => {
                let (instant, zone) = (self.signed_64()?, self.signed_32()?);
                Value::Timetz(instant.checked_sub(i64::from(zone) * 1_000_000)?, zone)
            }
            TypeKind::Timestamp => Value::Timestamp(self.signed_64()?),
            TypeKind::Timestamptz => Value::Timestamptz(self.signed_64()?),
            TypeKind::Interval => Value::Interval(self.interval()?),
            TypeKind::Uuid => Value::Uuid(self.fixed()?),
            kind if kind.is_oid() => Value::Oid(u32::from_be_bytes(self.fixed()?)),
            kind if kind.is_row() => super::row::decode(self, 0)?,
            _ => return None,
        })
    }

    fn float_64(&mut self) -> Option<f64> {
        let bits = u64::from_be_bytes(self.fixed()?);
        Some(f64::from_bits(if bits >> 63 == 1 { bits & !(1 << 63) } else { !bits }))
    }

    fn float_32(&mut self) -> Option<f32> {
        let bits = u32::from_be_bytes(self.fixed()?);
        Some(f32::from_bits(if bits >> 31 == 1 { bits & !(1 << 31) } else { !bits }))
    }

    pub fn escaped(&mut self) -> Option<Vec<u8>> {
        let mut found = Vec::new();
        loop {
            let zero = memchr::memchr(self.mask, self.bytes)?;
            let after = self.bytes.get(zero + 1)? ^ self.mask;
            found.extend_from_slice(&self.bytes[..zero]);
            self.bytes = &self.bytes[zero + 2..];
            match after {
                ESCAPED_ZERO => found.push(self.mask),
                byte if byte == TERMINATOR[1] => break,
                _ => return None,
            }
        }
        if self.mask != 0 {
            found.iter_mut().for_each(|byte| *byte = !*byte);
        }
        Some(found)
    }

    fn interval(&mut self) -> Option<Interval> {
        let mut wide = [0; 16];
        wide[6..].copy_from_slice(&self.fixed::<10>()?);
        let span = u128::from_be_bytes(wide) as i128 - (1 << 79);
        Interval::from_span_micros(span)
    }

    pub fn array(&mut self, element: impl Fn(&mut Self) -> Option<Value>) -> Option<Value> {
        let mut values = Vec::new();
        loop {
            match self.byte()? {
                SEQUENCE_END => break,
                PRESENT => values.push(element(self)?),
                NULL_LAST => values.push(Value::Null),
                _ => return None,
            }
        }
        let count = self.byte()?;
        if count > DIMENSIONS_MAX {
            return None;
        }
        let lengths = (0..count).map(|_| self.fixed().map(u32::from_be_bytes)).collect::<Option<Vec<_>>>()?;
        let dimensions = lengths.into_iter().map(|length| Some((length, self.signed_32()?))).collect::<Option<_>>()?;
        let array = Array { dimensions, values };
        array.is_consistent().then(|| Value::Array(Arc::new(array)))
    }

    pub fn numeric(&mut self, data_type: DataType) -> Option<Numeric> {
        let number = match self.byte()? {
            NUMERIC_NEGATIVE_INFINITY => return Some(Numeric::NegativeInfinity),
            NUMERIC_INFINITY => return Some(Numeric::Infinity),
            NUMERIC_NAN => return Some(Numeric::NaN),
            NUMERIC_ZERO => BigDecimal::from_bigint(BigInt::from(0), 0),
            NUMERIC_POSITIVE => self.finite(Sign::Plus)?,
            NUMERIC_NEGATIVE => {
                self.mask = !self.mask;
                let number = self.finite(Sign::Minus)?;
                self.mask = !self.mask;
                number
            }
            _ => return None,
        };
        let scale = number.as_bigint_and_scale().1;
        let declared = data_type.precision_and_scale().map_or(0, |(_, scale)| i64::from(scale.max(0)));
        // A scale below the declared one came from zeros that the encoding left out.
        Some(Numeric::Finite(if scale < declared { number.with_scale(declared) } else { number }))
    }

    fn finite(&mut self, sign: Sign) -> Option<BigDecimal> {
        let exponent = match self.byte()? {
            0x00 | 0xFF => self.signed_32()?,
            short => i32::from(short) - 0x80,
        };
        if !(-EXPONENT_MAX..=EXPONENT_MAX).contains(&exponent) {
            return None;
        }
        let mut digits = Vec::new();
        loop {
            match self.byte()? {
                0 => break,
                pair @ 1..=100 => digits.extend([(pair - 1) / 10, (pair - 1) % 10]),
                _ => return None,
            }
        }
        if digits.last() == Some(&0) {
            digits.pop();
        }
        let scale = digits.len() as i64 - i64::from(exponent);
        let magnitude = BigUint::from_radix_be(&digits, 10)?;
        let number = BigDecimal::from_bigint(BigInt::from_biguint(sign, magnitude), scale);
        Some(if scale < 0 { number.with_scale(0) } else { number })
    }
}
