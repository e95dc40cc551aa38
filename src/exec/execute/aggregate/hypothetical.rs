//! Counts the rows of each group around a hypothetical one, for `rank(…) WITHIN GROUP` and its kin. It is not split, so it has no
//! partial states.

use super::accumulator::{Argument, bad_state};
use crate::{
    base::{batch::Column, fiber, types::DataType, value::Value},
    error::Result,
    sql::expr::{Aggregate, Expr, functions::ordered_set::Position},
};

/// Work of comparing one key, in the units of [`fiber::charge`].
const KEY_UNITS: usize = 60;

pub(super) struct Positions {
    /// The arguments are so many keys, and then three direct arguments for each.
    keys: usize,
    direct_types: Vec<DataType>,
    result: DataType,
    groups: Vec<Position>,
    /// The memory of the values in all groups.
    held: usize,
}

impl Positions {
    pub fn new(aggregate: &Aggregate) -> Positions {
        let keys = aggregate.arguments.len() / 4;
        let direct_types = aggregate.arguments[keys..].iter().map(Expr::data_type).collect();
        Positions { keys, direct_types, result: aggregate.data_type, groups: Vec::new(), held: 0 }
    }

    pub fn resize(&mut self, count: usize) {
        self.groups.resize(count, Position::default());
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let mut values: Vec<Value> = Vec::with_capacity(arguments.len());
        for (row, &group) in groups.iter().enumerate() {
            fiber::charge(KEY_UNITS * self.keys);
            values.clear();
            values.extend(arguments.iter().map(|column| column.value(row)));
            let (keys, direct) = values.split_at_checked(self.keys).ok_or_else(bad_state)?;
            let position = &mut self.groups[group as usize];
            self.held -= position.heap_bytes();
            position.add(keys, direct, &self.direct_types);
            self.held += position.heap_bytes();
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
        self.groups[start..end].iter().for_each(|position| column.push(position.counts()));
        Ok(column)
    }

    pub fn release(&mut self, start: usize, end: usize) {
        for position in self.groups[start..end].iter_mut().map(std::mem::take) {
            self.held -= position.heap_bytes();
        }
    }

    pub fn bytes(&self) -> usize {
        self.groups.capacity() * size_of::<Position>() + self.held
    }
}
