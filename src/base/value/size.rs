//! The memory that values take, and a builder that bounds it for arrays.

use super::Value;
use crate::{
    base::{
        fiber,
        limits::{NESTED_VALUE_BYTES_MAX, ROW_BYTES_MAX, VALUE_DEPTH_MAX},
        sqlstate::SqlState,
        steps,
    },
    error::{Error, Result},
};

impl Value {
    /// A row of values. Writing a value as text cannot fail, so one whose text would be too long is refused here.
    #[doc(hidden)]
    pub fn record(fields: &[Value]) -> Result<Value> {
        if fields.iter().any(|field| matches!(field, Value::Record(_) | Value::Array(_))) {
            add_quoting(fields, 1, &mut 0)?;
        }
        Ok(Value::Record(fields.into()))
    }

    /// The bytes that the value holds besides itself. Shared parts count each time, as they are stored and sent each time.
    #[doc(hidden)]
    pub fn heap_bytes(&self) -> usize {
        let of_all = |values: &[Value]| values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum();
        match self {
            Value::Text(text) => text.len(),
            Value::Bytea(bytes) => bytes.len(),
            Value::Numeric(number) => number.heap_bytes(),
            Value::Array(array) => {
                steps::count(array.values.len());
                of_all(&array.values)
            }
            Value::Record(values) => of_all(values),
            _ => 0,
        }
    }
}

/// Adds up the bytes that quoting adds to the text of `values`, which `depth` rows or arrays enclose. Each of those doubles the
/// quotes and backslashes within it.
fn add_quoting(values: &[Value], depth: usize, added_bytes: &mut usize) -> Result<()> {
    if depth > VALUE_DEPTH_MAX {
        let message = format!("rows and arrays are nested more than {VALUE_DEPTH_MAX} levels deep");
        return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message).with_hint("Put the fields into one flat row."));
    }
    for value in values {
        fiber::charge(30);
        let escaped = match value {
            Value::Null | Value::Bool(_) | Value::Int2(_) | Value::Int4(_) | Value::Int8(_) => continue,
            Value::Text(text) => text.bytes().filter(|byte| matches!(byte, b'"' | b'\\')).count(),
            Value::Bytea(_) => 1,
            Value::Record(fields) => add_quoting(fields, depth + 1, added_bytes).map(|()| 0)?,
            Value::Array(array) => add_quoting(&array.values, depth + 1, added_bytes).map(|()| 0)?,
            _ => 0,
        };
        // The quotes around the value itself count as one more.
        *added_bytes = added_bytes.saturating_add((escaped + 1).saturating_mul(1 << depth));
        if *added_bytes > ROW_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "nested row value is too large")
                .with_detail(format!("The quotes in its text form would take more than {ROW_BYTES_MAX} bytes."))
                .with_hint("Put the fields into one flat row."));
        }
    }
    Ok(())
}

/// Collects the elements of an array, and fails before they take too much memory.
#[derive(Default)]
pub struct ArrayBuilder {
    values: Vec<Value>,
    bytes: usize,
}

impl ArrayBuilder {
    /// All of these elements, or the first error.
    pub fn collect(values: impl Iterator<Item = Result<Value>>) -> Result<Vec<Value>> {
        let mut builder = ArrayBuilder::default();
        for value in values {
            builder.push(value?)?;
        }
        Ok(builder.finish())
    }

    /// Fails if an array of `count` copies of a value would be too large.
    pub fn check_copies(value: &Value, count: usize) -> Result<()> {
        check(element_bytes(value).saturating_mul(count))
    }

    pub fn push(&mut self, value: Value) -> Result<()> {
        let bytes = element_bytes(&value);
        fiber::charge(bytes);
        steps::count(1);
        self.bytes += bytes;
        check(self.bytes)?;
        self.values.push(value);
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn finish(self) -> Vec<Value> {
        self.values
    }
}

fn element_bytes(value: &Value) -> usize {
    // Each string is an allocation of its own, with two reference counts.
    let overhead = if matches!(value, Value::Text(_) | Value::Bytea(_)) { 24 } else { 0 };
    size_of::<Value>() + overhead + value.heap_bytes()
}

fn check(bytes: usize) -> Result<()> {
    if bytes <= NESTED_VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "array size exceeds the maximum allowed").with_hint(format!(
        "An array may take {NESTED_VALUE_BYTES_MAX} bytes of memory, at least {} for each element.",
        size_of::<Value>()
    )))
}
