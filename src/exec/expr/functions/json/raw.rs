//! Reads JSON text in place. The text was validated on input, so the scanner only looks for the ends of values.

use crate::{
    base::{
        fiber,
        json::{self, Json},
        steps,
        value::Value,
    },
    error::Result,
};
use std::borrow::Cow;

/// The type of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// The text of one value, without space around it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Raw<'a>(pub &'a str);

impl<'a> Raw<'a> {
    pub fn new(text: &'a str) -> Raw<'a> {
        Raw(text.trim_ascii())
    }

    pub fn shape(self) -> Shape {
        match self.0.as_bytes().first() {
            Some(b'{') => Shape::Object,
            Some(b'[') => Shape::Array,
            Some(b'"') => Shape::String,
            Some(b't' | b'f') => Shape::Boolean,
            Some(b'n') | None => Shape::Null,
            Some(_) => Shape::Number,
        }
    }

    /// The elements of an array; none for any other value.
    pub fn elements(self) -> impl Iterator<Item = Raw<'a>> {
        self.parts(Shape::Array)
    }

    /// The names and values of an object, in the order of the text; none for any other value.
    pub fn members(self) -> impl Iterator<Item = (Raw<'a>, Raw<'a>)> {
        let mut parts = self.parts(Shape::Object);
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
    }

    /// Where this part of a value begins in the text of that.
    pub fn offset_in(self, whole: Raw<'_>) -> usize {
        self.0.as_ptr().addr() - whole.0.as_ptr().addr()
    }

    /// The elements, or the names and values in turn; none if it has another shape.
    pub fn parts(self, shape: Shape) -> impl Iterator<Item = Raw<'a>> {
        let mut rest = if self.shape() == shape { &self.0[1..] } else { "" };
        std::iter::from_fn(move || {
            rest = rest.trim_start_matches([' ', '\t', '\n', '\r', ',', ':']);
            let part = Raw(rest).part_at(0)?;
            rest = &rest[part.0.len()..];
            Some(part)
        })
    }

    /// The name or value that begins at an offset; `None` at a closing bracket.
    pub fn part_at(self, offset: usize) -> Option<Raw<'a>> {
        let rest = self.0.get(offset..)?;
        let part = rest.get(..value_length(rest.as_bytes()))?;
        fiber::charge(10 + part.len());
        steps::count(part.len());
        (!part.is_empty()).then_some(Raw(part))
    }

    /// The value of a member. Of equal names in a `json` value the last one counts.
    pub fn member(self, name: &str) -> Result<Option<Raw<'a>>> {
        let mut found = None;
        for (key, value) in self.members() {
            if key.unquoted()? == name {
                found = Some(value);
            }
        }
        Ok(found)
    }

    /// An element by its index, which counts from the end if it is negative.
    pub fn element(self, index: i64) -> Option<Raw<'a>> {
        let length = if index < 0 { self.elements().count() } else { usize::MAX >> 1 };
        self.elements().nth(super::position_of(index, length)?)
    }

    /// The contents of a string; the text of any other value.
    pub fn unquoted(self) -> Result<Cow<'a, str>> {
        let Some(inner) = self.0.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
            return Ok(Cow::Borrowed(self.0));
        };
        if !inner.contains('\\') {
            return Ok(Cow::Borrowed(inner));
        }
        Ok(match json::parse(self.0)? {
            Json::String(text) => Cow::Owned(text),
            _ => Cow::Borrowed(inner),
        })
    }

    /// As `->` gives it.
    pub fn as_json(self) -> Result<Value> {
        Ok(Value::text(self.0))
    }

    /// As `->>` gives it.
    pub fn as_text(self) -> Result<Value> {
        if self.shape() == Shape::Null { Ok(Value::Null) } else { self.unquoted().map(Value::text) }
    }
}

/// The length of the value at the start of the bytes; 0 at a closing bracket.
fn value_length(bytes: &[u8]) -> usize {
    let ends_scalar = |byte: &u8| matches!(byte, b']' | b'}' | b',' | b' ' | b'\t' | b'\n' | b'\r');
    match bytes.first() {
        Some(b'"') => bytes.len().min(string_end(bytes, 1) + 1),
        Some(b'[') => bracketed_length(bytes, b'[', b']'),
        Some(b'{') => bracketed_length(bytes, b'{', b'}'),
        _ => bytes.iter().position(ends_scalar).unwrap_or(bytes.len()),
    }
}

/// Jumps from bracket to bracket. The number of quotes on the way tells whether one is inside a string.
fn bracketed_length(bytes: &[u8], open: u8, close: u8) -> usize {
    let (mut depth, mut at) = (1_usize, 1);
    while let Some(offset) = bytes.get(at..).and_then(|rest| memchr::memchr3(open, close, b'\\', rest)) {
        let is_in_string = memchr::memchr_iter(b'"', &bytes[at..at + offset]).count() % 2 == 1;
        at += offset;
        if is_in_string {
            at = string_end(bytes, at);
        } else if bytes[at] == open {
            depth += 1;
        } else if depth == 1 {
            return at + 1;
        } else {
            depth -= 1;
        }
        at += 1;
    }
    bytes.len()
}

/// The position of the quote that closes a string whose contents start at `at`.
fn string_end(bytes: &[u8], mut at: usize) -> usize {
    while let Some(offset) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if bytes[at + offset] == b'"' {
            return at + offset;
        }
        at += offset + 2;
    }
    bytes.len()
}
