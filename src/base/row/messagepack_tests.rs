//! Rows are written by hand, so `rmp-serde` confirms that they are MessagePack, with the contents that `mod.rs` describes.

use super::encode;
use crate::base::{
    generate::{Generator, column_types},
    numeric::Numeric,
    value::Value,
};
use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};
use std::{fmt, iter::once};

/// A MessagePack object. Floats have their bits, so that NaN equals itself and the two zeros differ.
#[derive(Debug, PartialEq)]
enum Object {
    Nil,
    Bool(bool),
    Integer(i128),
    Float32(u32),
    Float64(u64),
    String(String),
    Binary(Vec<u8>),
    Array(Vec<Object>),
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object, D::Error> {
        deserializer.deserialize_any(ObjectVisitor)
    }
}

struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Object;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object that is no map or extension")
    }

    fn visit_unit<E: Error>(self) -> Result<Object, E> {
        Ok(Object::Nil)
    }

    fn visit_bool<E: Error>(self, truth: bool) -> Result<Object, E> {
        Ok(Object::Bool(truth))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Object, E> {
        Ok(integer(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Object, E> {
        Ok(integer(number))
    }

    fn visit_f32<E: Error>(self, number: f32) -> Result<Object, E> {
        Ok(Object::Float32(number.to_bits()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Object, E> {
        Ok(Object::Float64(number.to_bits()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Object, E> {
        Ok(Object::String(text.into()))
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Object, E> {
        Ok(Object::Binary(bytes.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Object, A::Error> {
        std::iter::from_fn(|| elements.next_element().transpose()).collect::<Result<_, _>>().map(Object::Array)
    }
}

fn integer(number: impl Into<i128>) -> Object {
    Object::Integer(number.into())
}

/// What a value is stored as.
fn object_of(value: &Value) -> Object {
    match value {
        Value::Null => Object::Nil,
        Value::Bool(truth) => Object::Bool(*truth),
        Value::Int2(number) => integer(*number),
        Value::Int4(number) | Value::Date(number) => integer(*number),
        Value::Int8(number) | Value::Time(number) | Value::Timestamp(number) | Value::Timestamptz(number) => {
            integer(*number)
        }
        Value::Oid(number) => integer(*number),
        Value::Float4(number) => Object::Float32(number.to_bits()),
        Value::Float8(number) => Object::Float64(number.to_bits()),
        Value::Numeric(Numeric::Finite(number)) => {
            let (digits, scale) = number.as_bigint_and_scale();
            let [high, low] = u16::try_from(scale).unwrap().to_be_bytes();
            Object::Binary([vec![0, high, low], digits.to_signed_bytes_be()].concat())
        }
        Value::Numeric(Numeric::NaN) => Object::Binary(vec![1]),
        Value::Numeric(Numeric::Infinity) => Object::Binary(vec![2]),
        Value::Numeric(Numeric::NegativeInfinity) => Object::Binary(vec![3]),
        Value::Text(text) => Object::String(text.to_string()),
        Value::Bytea(bytes) => Object::Binary(bytes.to_vec()),
        Value::Uuid(bytes) => Object::Binary(bytes.to_vec()),
        Value::Timetz(micros, zone) => Object::Array(vec![integer(*micros), integer(*zone)]),
        Value::Interval(it) => Object::Array(vec![integer(it.months), integer(it.days), integer(it.micros)]),
        Value::Array(array) => {
            let bounds = array.dimensions.iter().flat_map(|(length, lower)| [integer(*length), integer(*lower)]);
            Object::Array(once(Object::Array(bounds.collect())).chain(array.values.iter().map(object_of)).collect())
        }
        Value::Record(fields) => {
            Object::Array(fields.iter().flat_map(|it| [integer(it.natural_type().oid()), object_of(it)]).collect())
        }
    }
}

/// Whether `rmp-serde` finds this row in the bytes, and nothing after it.
fn reads_as(mut bytes: &[u8], version: u32, values: &[Value]) -> bool {
    let expected = Object::Array(once(integer(version)).chain(values.iter().map(object_of)).collect());
    rmp_serde::from_read::<_, Object>(&mut bytes).is_ok_and(|found| found == expected) && bytes.is_empty()
}

#[test]
fn rmp_serde_reads_generated_rows() {
    let (mut random, types) = (Generator::new(11), column_types());
    for _ in 0..300 {
        let version = random.next() as u32 >> random.below(32);
        let mut values =
            Vec::from_iter(types.iter().map(|it| if random.below(6) == 0 { Value::Null } else { random.value(*it) }));
        let fields = values[random.below(values.len())..].into();
        values.push(Value::Record(fields));
        assert!(reads_as(&encode(version, &values, &types), version, &values), "{values:?}");
    }
}

#[test]
fn rmp_serde_reads_each_width_of_integers_and_lengths() {
    let powers = (0..63).map(|bits| 1_i64 << bits);
    let numbers = Vec::from_iter(powers.flat_map(|edge| [edge - 1, edge, -edge, -edge - 1]).map(Value::Int8));
    assert!(reads_as(&encode(1, &numbers, &[]), 1, &numbers));
    for length in [0, 14, 15, 31, 32, 255, 256, 65_534, 65_535, 65_536] {
        for values in
            [vec![Value::text("x".repeat(length)), Value::bytea(vec![0xff_u8; length])], vec![Value::Null; length]]
        {
            assert!(reads_as(&encode(1, &values, &[]), 1, &values), "{length}");
        }
    }
}

#[test]
fn a_wrong_marker_or_length_is_noticed() {
    let values = [Value::Int4(200), Value::text("a")];
    assert!(reads_as(&[0x93, 1, 0xcc, 200, 0xa1, b'a'], 1, &values));
    let wrong: [&[u8]; 4] = [
        // A signed integer.
        &[0x93, 1, 0xd0, 200, 0xa1, b'a'],
        // Binary data in place of a string.
        &[0x93, 1, 0xcc, 200, 0xc4, 1, b'a'],
        // An array that is longer than the row, and a row that is longer than the array.
        &[0x94, 1, 0xcc, 200, 0xa1, b'a'],
        &[0x93, 1, 0xcc, 200, 0xa1, b'a', 0xc0],
    ];
    for bytes in wrong {
        assert!(!reads_as(bytes, 1, &values), "{bytes:x?}");
    }
}
