//! Keys of `jsonb` that are equal and ordered as its values are: null, strings, numbers, booleans, arrays, objects. Containers are
//! ordered by their size first. As in PostgreSQL, an empty array that is the whole value sorts before everything.

use super::{
    decode::Reader,
    encode::{array_payload, escaped, numeric},
};
use crate::base::{
    fiber,
    json::{self, Json},
    limits::JSON_DEPTH_MAX,
    types::{DataType, TypeKind},
    value::Value,
};

const EMPTY_TOP_ARRAY: u8 = 1;
const NULL: u8 = 2;
const STRING: u8 = 3;
const NUMBER: u8 = 4;
const FALSE: u8 = 5;
const TRUE: u8 = 6;
const ARRAY: u8 = 7;
const OBJECT: u8 = 8;
/// Starts a text that is too large or too deep to parse, which then equals only itself.
const UNPARSED: u8 = 9;

/// The bytes by which the text of a `jsonb` value is compared.
pub(crate) fn sort_key(text: &[u8]) -> Vec<u8> {
    match std::str::from_utf8(text).ok().and_then(|text| json::parse(text).ok()) {
        Some(Json::Array(values)) if values.is_empty() => vec![EMPTY_TOP_ARRAY],
        Some(value) => {
            let mut key = Vec::with_capacity(text.len());
            write(&value, &mut key);
            key
        }
        None => [&[UNPARSED], text].concat(),
    }
}

/// Adds a value, or an array of values, to a key. Escaping lets it be skipped as any string is.
pub(super) fn encode(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Array(array) => array_payload(array, out, encode),
        value => escaped(&sort_key(value.as_text().unwrap_or_default().as_bytes()), out),
    }
}

fn write(value: &Json, out: &mut Vec<u8>) {
    match value {
        Json::Null => out.push(NULL),
        Json::Bool(truth) => out.push(if *truth { TRUE } else { FALSE }),
        Json::String(text) => {
            out.push(STRING);
            escaped(text.as_bytes(), out);
        }
        Json::Number(number) => {
            out.push(NUMBER);
            numeric(number, out);
        }
        Json::Array(values) => {
            out.push(ARRAY);
            write_count(values.len(), out);
            values.iter().for_each(|value| fiber::recurse(|| write(value, out)));
        }
        Json::Object(members) => {
            out.push(OBJECT);
            write_count(members.len(), out);
            for (name, value) in members {
                escaped(name.as_bytes(), out);
                fiber::recurse(|| write(value, out));
            }
        }
    }
}

fn write_count(count: usize, out: &mut Vec<u8>) {
    match u8::try_from(count) {
        Ok(short) if short < u8::MAX => out.push(short),
        _ => {
            out.push(u8::MAX);
            out.extend_from_slice(&(count as u32).to_be_bytes());
        }
    }
}

/// A value that equals the one with this sort key. Its numbers have no zeros at the end of their fractions.
pub(super) fn decode(key: &[u8]) -> Option<Value> {
    match key {
        [EMPTY_TOP_ARRAY] => Some(Value::text("[]")),
        [UNPARSED, text @ ..] => std::str::from_utf8(text).ok().map(Value::text),
        _ => {
            let mut text = String::new();
            read(&mut Reader { bytes: key, mask: 0 }, 0)?.write(&mut text);
            Some(Value::text(text))
        }
    }
}

fn read(reader: &mut Reader<'_>, depth: usize) -> Option<Json> {
    let string = |reader: &mut Reader<'_>| String::from_utf8(reader.escaped()?).ok();
    let inner = |reader: &mut Reader<'_>| fiber::recurse(|| read(reader, depth + 1));
    Some(match reader.byte().filter(|_| depth <= JSON_DEPTH_MAX)? {
        NULL => Json::Null,
        FALSE => Json::Bool(false),
        TRUE => Json::Bool(true),
        STRING => Json::String(string(reader)?),
        NUMBER => Json::Number(reader.numeric(DataType::of(TypeKind::Numeric))?),
        ARRAY => Json::Array((0..read_count(reader)?).map(|_| inner(reader)).collect::<Option<_>>()?),
        OBJECT => {
            let members = (0..read_count(reader)?).map(|_| Some((string(reader)?, inner(reader)?)));
            Json::Object(members.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn read_count(reader: &mut Reader<'_>) -> Option<u32> {
    match reader.byte()? {
        u8::MAX => reader.fixed().map(u32::from_be_bytes),
        short => Some(u32::from(short)),
    }
}
