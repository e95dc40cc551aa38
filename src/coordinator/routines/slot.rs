//! A variable of a PL/pgSQL call. It keeps additions beside its value until that is read, where each would copy the whole value.

use super::values::{Typed, is_shapeless};
use crate::base::{steps, types::DataType, value::Value};
use std::sync::Arc;

/// A variable while its function runs, but for its value.
pub struct Slot {
    pub data_type: DataType,
    pub domain: Option<u32>,
    /// It takes the type of each value, as a `record` does.
    pub is_open: bool,
    /// What has been appended to its text.
    pub tail: String,
    /// The elements that have been stored before those of its array, the nearest first.
    pub head: Vec<Value>,
    /// Its part of the call's memory.
    pub bytes: usize,
}

impl Slot {
    /// A variable with its first value.
    pub fn new(typed: Typed) -> (Slot, Value) {
        let (is_open, Typed { value, data_type }) = (is_shapeless(typed.data_type), typed.resolved());
        (Slot { data_type, is_open, domain: None, tail: String::new(), head: Vec::new(), bytes: 0 }, value)
    }

    #[inline]
    pub fn has_additions(&self) -> bool {
        !self.tail.is_empty() || !self.head.is_empty()
    }

    #[inline]
    pub fn drop_additions(&mut self) {
        if self.has_additions() {
            (self.tail, self.head) = (String::new(), Vec::new());
        }
    }

    /// How far a subscript lies before the first element, if its value is an array of one dimension.
    #[inline]
    pub fn places_before(&self, value: &Value, subscript: i64) -> Option<usize> {
        let Value::Array(array) = value else { return None };
        let [(_, low)] = array.dimensions[..] else { return None };
        usize::try_from(i64::from(low) - self.head.len() as i64 - subscript).ok().filter(|places| *places > 0)
    }

    /// Puts the additions into its value, or into a copy of that.
    pub fn complete(&self, value: &mut Value) {
        match value {
            Value::Text(start) if !self.tail.is_empty() => {
                steps::count(start.len() + self.tail.len());
                *start = [&**start, self.tail.as_str()].concat().into();
            }
            Value::Array(array) if !self.head.is_empty() => {
                steps::count(array.values.len() + self.head.len());
                let array = Arc::make_mut(array);
                array.values.splice(..0, self.head.iter().rev().cloned());
                if let [(length, low)] = &mut array.dimensions[..] {
                    *length += self.head.len() as u32;
                    *low -= self.head.len() as i32;
                }
            }
            _ => {}
        }
    }
}
