//! string_agg and array_agg: they keep all their input, in the order it comes.

use super::accumulator::{Argument, argument, bad_state};
use crate::{
    base::{
        batch::{Column, value_bytes},
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    error::{Error, Result},
    sql::expr::functions::RESULT_BYTES_MAX,
};
use std::sync::Arc;

/// string_agg of text and bytea.
pub(super) struct StringAgg {
    result: DataType,
    values: Vec<Option<Vec<u8>>>,
    /// What the values hold.
    held: usize,
}

impl StringAgg {
    pub fn new(result: DataType) -> StringAgg {
        StringAgg { result, values: Vec::new(), held: 0 }
    }

    pub fn resize(&mut self, count: usize) {
        self.values.resize(count, None);
    }

    fn add(&mut self, group: u32, value: &Value, delimiter: &Value) -> Result<()> {
        let bytes = |value: &Value| match value {
            Value::Text(text) => text.as_bytes().to_vec(),
            Value::Bytea(bytes) => bytes.to_vec(),
            _ => Vec::new(),
        };
        let value = bytes(value);
        fiber::charge(50 + value.len());
        match &mut self.values[group as usize] {
            Some(all) => {
                let before = all.capacity();
                all.extend(bytes(delimiter));
                all.extend(value);
                self.held += all.capacity() - before;
                if all.len() > RESULT_BYTES_MAX {
                    return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "result of string_agg is too long")
                        .with_hint(format!("A value may have at most {RESULT_BYTES_MAX} bytes.")));
                }
            }
            none => {
                self.held += value.capacity();
                *none = Some(value);
            }
        }
        Ok(())
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let [values, delimiters] = arguments else { return Err(bad_state()) };
        for (row, &group) in groups.iter().enumerate() {
            let value = values.value(row);
            if !value.is_null() {
                self.add(group, &value, &delimiters.value(row))?;
            }
        }
        Ok(())
    }

    /// Parts of one group are put end to end; a plan splits this aggregate only if that is what it wants.
    pub fn merge(&mut self, groups: &[u32], states: &Column) -> Result<()> {
        for (row, &group) in groups.iter().enumerate() {
            let value = states.value(row);
            if !value.is_null() {
                self.add(group, &value, &Value::Null)?;
            }
        }
        Ok(())
    }

    pub fn states(&self, start: usize, end: usize) -> Result<Column> {
        let mut column = Column::new(self.result);
        for value in &self.values[start..end] {
            column.push(match value {
                None => Value::Null,
                Some(bytes) if self.result.kind == TypeKind::Bytea => Value::bytea(bytes),
                Some(bytes) => Value::text(String::from_utf8_lossy(bytes)),
            });
        }
        Ok(column)
    }

    pub fn results(&self, start: usize, end: usize) -> Result<Column> {
        self.states(start, end)
    }

    pub fn release(&mut self, start: usize, end: usize) {
        self.held -=
            self.values[start..end].iter_mut().filter_map(Option::take).map(|all| all.capacity()).sum::<usize>();
    }

    pub fn bytes(&self) -> usize {
        self.values.capacity() * size_of::<Option<Vec<u8>>>() + self.held
    }
}

/// array_agg. NULLs are members like any other, unless the members are arrays.
pub(super) struct ArrayAgg {
    of_arrays: bool,
    values: Vec<Vec<Value>>,
    /// What the members hold.
    held: usize,
}

impl ArrayAgg {
    pub fn new(of_arrays: bool) -> ArrayAgg {
        ArrayAgg { of_arrays, values: Vec::new(), held: 0 }
    }

    pub fn resize(&mut self, count: usize) {
        self.values.resize(count, Vec::new());
    }

    fn add(&mut self, group: u32, value: Value) {
        let values = &mut self.values[group as usize];
        let (before, outside) = (values.capacity(), outside_bytes(&value));
        values.push(value);
        self.held += (values.capacity() - before) * size_of::<Value>() + outside;
        fiber::charge(30 + outside);
    }

    pub fn release(&mut self, start: usize, end: usize) {
        for values in self.values[start..end].iter_mut().map(std::mem::take) {
            fiber::charge(10 * values.len());
            self.held -= values.capacity() * size_of::<Value>() + values.iter().map(outside_bytes).sum::<usize>();
        }
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let column = argument(arguments)?;
        for (row, &group) in groups.iter().enumerate() {
            if self.of_arrays && column.is_null(row) {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays"));
            }
            self.add(group, column.value(row));
        }
        Ok(())
    }

    pub fn merge(&mut self, groups: &[u32], states: &Column) -> Result<()> {
        for (row, &group) in groups.iter().enumerate() {
            match states.value(row) {
                Value::Null => {}
                Value::Array(array) => array.values.iter().for_each(|value| self.add(group, value.clone())),
                _ => return Err(bad_state()),
            }
        }
        Ok(())
    }

    pub fn states(&self, start: usize, end: usize) -> Result<Column> {
        let mut column = Column::new(DataType::array_of(TypeKind::Text));
        for values in &self.values[start..end] {
            fiber::charge(20 * values.len());
            column.push(array(values)?);
        }
        Ok(column)
    }

    pub fn results(&self, start: usize, end: usize) -> Result<Column> {
        self.states(start, end)
    }

    pub fn bytes(&self) -> usize {
        self.values.capacity() * size_of::<Vec<Value>>() + self.held
    }
}

fn outside_bytes(value: &Value) -> usize {
    value_bytes(value) - size_of::<Value>()
}

/// An array of plain values, or one with a dimension more of arrays of equal shape; NULL of no values.
fn array(values: &[Value]) -> Result<Value> {
    let Some(first) = values.first() else { return Ok(Value::Null) };
    let Value::Array(shape) = first else { return Ok(Value::array(values.to_vec())) };
    let mut members = Vec::new();
    for value in values {
        match value {
            Value::Array(inner) if inner.dimensions == shape.dimensions && !inner.values.is_empty() => {
                members.extend_from_slice(&inner.values);
            }
            _ => {
                let message = "cannot accumulate arrays of different dimensionality";
                return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
            }
        }
    }
    let mut dimensions = vec![(values.len() as u32, 1)];
    dimensions.extend_from_slice(&shape.dimensions);
    let array = Array { dimensions, values: members };
    array.check_bounds()?;
    Ok(Value::Array(Arc::new(array)))
}
