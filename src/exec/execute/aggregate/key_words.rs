//! Key columns as 64-bit words that are equal exactly if the values are, whatever vector holds them.
//!
//! Integers, floats, numerics of up to 16 digits and strings of up to 7 bytes fit in their word. Words with the top byte 0x80 are
//! escapes: NULL, or a number that the caller gives to the bytes of a value that does not fit.
//!
//! Exchanges route rows by a hash of these words, so all nodes of a cluster must make the same ones.

use crate::base::{
    batch::{Column, ColumnData},
    fiber,
    key::encode_value,
    numeric::Decimal,
    types::{DataType, Order, TypeKind, comparison_key},
    value::Value,
};

const ESCAPE: u64 = 0x80 << 56;
const PAYLOAD: u64 = (1 << 56) - 1;
pub(super) const NULL_WORD: u64 = ESCAPE;

#[inline]
pub(super) fn is_escape(word: u64) -> bool {
    word & !PAYLOAD == ESCAPE
}

/// Spreads a word over 64 bits.
#[inline]
pub(super) fn mix(word: u64) -> u64 {
    let product = u128::from(word ^ 0x9E37_79B9_7F4A_7C15) * 0xD6E8_FEB8_6659_FD93;
    (product as u64) ^ ((product >> 64) as u64)
}

/// Makes words. `number_of` numbers the bytes of long values; the low 56 bits count, and 0 is taken by NULL.
pub(super) struct Packer<F> {
    number_of: F,
    scratch: Vec<u8>,
}

impl<F: FnMut(&[u8]) -> u64> Packer<F> {
    pub fn new(number_of: F) -> Packer<F> {
        Packer { number_of, scratch: Vec::new() }
    }

    /// Adds the word of each row.
    pub fn pack(&mut self, column: &Column, data_type: DataType, words: &mut Vec<u64>) {
        let first = words.len();
        match &column.data {
            ColumnData::Bool(values) => words.extend(values.iter().map(|&value| u64::from(value))),
            ColumnData::Int2(values) => words.extend(values.iter().map(|&value| i64::from(value) as u64)),
            ColumnData::Int4(values) | ColumnData::Date(values) => {
                words.extend(values.iter().map(|&value| i64::from(value) as u64));
            }
            ColumnData::Int8(values) | ColumnData::Timestamp(values) | ColumnData::Timestamptz(values) => {
                words.extend(values.iter().map(|&value| self.bits(value as u64)));
            }
            ColumnData::Float8(values) => words.extend(values.iter().map(|&value| self.float(value))),
            ColumnData::Text(strings) => {
                let order = Order::uncollated(data_type);
                words.extend((0..strings.len()).map(|row| self.text(&order.key(strings.get_bytes(row)))));
            }
            ColumnData::Decimal(numbers) => {
                words.extend((0..numbers.len()).map(|row| self.decimal(numbers.get(row).normalized())));
            }
            ColumnData::Values(values) if data_type.kind == TypeKind::Record => {
                let order = Order::uncollated(data_type);
                words.extend(values.iter().map(|value| self.value(&comparison_key(value.clone(), order), data_type)));
            }
            ColumnData::Values(values) => words.extend(values.iter().map(|value| self.value(value, data_type))),
        }
        if let Some(nulls) = &column.nulls {
            nulls.ones().for_each(|row| words[first + row] = NULL_WORD);
        }
        fiber::charge(4 * (words.len() - first));
    }

    fn long(&mut self, bytes: &[u8]) -> u64 {
        fiber::charge(20 + bytes.len() / 4);
        ESCAPE | ((self.number_of)(bytes) & PAYLOAD)
    }

    #[inline]
    fn bits(&mut self, bits: u64) -> u64 {
        if is_escape(bits) { self.long(&bits.to_le_bytes()) } else { bits }
    }

    #[inline]
    fn float(&mut self, number: f64) -> u64 {
        // Adding zero makes one of the two zeros.
        self.bits(if number.is_nan() { f64::NAN } else { number + 0.0 }.to_bits())
    }

    #[inline]
    fn text(&mut self, bytes: &[u8]) -> u64 {
        if bytes.len() > 7 {
            return self.long(bytes);
        }
        bytes.iter().fold(0, |word, &byte| (word << 8) | u64::from(byte)) | ((bytes.len() as u64) << 56)
    }

    /// Of a normalized number.
    #[inline]
    fn decimal(&mut self, Decimal { digits, scale }: Decimal) -> u64 {
        if (-(1 << 55)..(1 << 55)).contains(&digits) {
            return (u64::from(scale) << 56) | (digits as u64 & PAYLOAD);
        }
        let mut bytes = [scale; 17];
        bytes[1..].copy_from_slice(&digits.to_le_bytes());
        self.long(&bytes)
    }

    fn value(&mut self, value: &Value, data_type: DataType) -> u64 {
        match value {
            Value::Null => NULL_WORD,
            Value::Bool(truth) => u64::from(*truth),
            Value::Int2(number) => i64::from(*number) as u64,
            Value::Int4(number) | Value::Date(number) => i64::from(*number) as u64,
            Value::Int8(number) | Value::Timestamp(number) | Value::Timestamptz(number) => self.bits(*number as u64),
            Value::Float8(number) => self.float(*number),
            Value::Text(text) if data_type.kind.is_textual() => {
                self.text(&Order::uncollated(data_type).key(text.as_bytes()))
            }
            Value::Numeric(number) => match Decimal::normalized_from(number) {
                Some(number) => self.decimal(number),
                None => self.encoded(value, data_type),
            },
            _ => self.encoded(value, data_type),
        }
    }

    fn encoded(&mut self, value: &Value, data_type: DataType) -> u64 {
        let mut bytes = std::mem::take(&mut self.scratch);
        bytes.clear();
        // No decimal has this scale, so the bytes differ from those of any decimal.
        bytes.push(u8::MAX);
        encode_value(value, data_type.with_value_keys(), false, false, &mut bytes);
        let word = self.long(&bytes);
        self.scratch = bytes;
        word
    }
}
