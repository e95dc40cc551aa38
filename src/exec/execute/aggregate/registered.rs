//! Aggregates of the function registry, which bring their own step and final functions.

use super::accumulator::{Argument, bad_state};
use crate::{
    base::{batch::Column, fiber, types::DataType, value::Value},
    error::Result,
    sql::expr::registry::AggregateKernel,
};

/// The state of each group is a list of values. Such aggregates are not split, so they have no partial states.
pub(super) struct RegisteredStates {
    kernel: AggregateKernel,
    result: DataType,
    states: Vec<Vec<Value>>,
    /// The memory of the values in all states.
    held: usize,
}

impl RegisteredStates {
    pub fn new(kernel: AggregateKernel, result: DataType) -> RegisteredStates {
        RegisteredStates { kernel, result, states: Vec::new(), held: 0 }
    }

    pub fn resize(&mut self, count: usize) {
        self.states.resize(count, Vec::new());
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let mut values = Vec::with_capacity(arguments.len());
        for (row, &group) in groups.iter().enumerate() {
            values.clear();
            values.extend(arguments.iter().map(|column| column.value(row)));
            let state = &mut self.states[group as usize];
            let length = state.len();
            (self.kernel.step)(state, &values)?;
            let added: usize = state.iter().skip(length).map(|value| size_of::<Value>() + value.heap_bytes()).sum();
            fiber::charge(50 + added);
            self.held += added;
        }
        Ok(())
    }

    pub fn merge(&mut self, _: &[u32], _: &Column) -> Result<()> {
        Err(bad_state())
    }

    pub fn states(&self, _: usize, _: usize) -> Result<Column> {
        Err(bad_state())
    }

    pub fn results(&self, start: usize, end: usize) -> Result<Column> {
        let mut column = Column::new(self.result);
        for state in &self.states[start..end] {
            column.push((self.kernel.finish)(state, self.result)?);
        }
        Ok(column)
    }

    pub fn release(&mut self, start: usize, end: usize) {
        for state in self.states[start..end].iter_mut().map(std::mem::take) {
            fiber::charge(10 * state.len());
            let bytes: usize = state.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum();
            self.held = self.held.saturating_sub(bytes);
        }
    }

    pub fn bytes(&self) -> usize {
        self.states.capacity() * size_of::<Vec<Value>>() + self.held
    }
}
