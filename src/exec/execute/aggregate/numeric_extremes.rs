//! min and max of numerics, on scaled integers.

use super::{
    accumulator::{Argument, argument, bad_state},
    extremes::Extremes,
};
use crate::{
    base::{
        batch::{Column, ColumnData},
        numeric::Decimal,
        types::DataType,
        value::Value,
    },
    error::Result,
};
use std::cmp::Ordering;

pub(super) struct NumericExtremes {
    /// How a better value compares to the best so far.
    better: Ordering,
    data_type: DataType,
    values: Vec<Option<Decimal>>,
    /// Of NaN, the infinities and numbers with too many digits; `None` until one comes.
    others: Option<Box<Extremes>>,
}

impl NumericExtremes {
    pub fn new(greatest: bool, data_type: DataType) -> NumericExtremes {
        let better = if greatest { Ordering::Greater } else { Ordering::Less };
        NumericExtremes { better, data_type, values: Vec::new(), others: None }
    }

    pub fn resize(&mut self, count: usize) {
        self.values.resize(count, None);
        self.others.iter_mut().for_each(|others| others.resize(count));
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let column = argument(arguments)?;
        for (row, &group) in groups.iter().enumerate().filter(|(row, _)| !column.is_null(*row)) {
            let number = match &column.data {
                ColumnData::Decimal(numbers) => Some(numbers.get(row)),
                ColumnData::Values(_) => column.decimal(row),
                _ => return Err(bad_state()),
            };
            let Some(number) = number else {
                let (greatest, data_type) = (self.better.is_gt(), self.data_type);
                let others = self.others.get_or_insert_with(|| Box::new(Extremes::new(greatest, data_type)));
                others.resize(self.values.len());
                others.update(&[group], &[Argument::Owned(column.slice(row, 1))])?;
                continue;
            };
            let best = &mut self.values[group as usize];
            if best.is_none_or(|best| number.compare(best) == self.better) {
                *best = Some(number);
            }
        }
        Ok(())
    }

    pub fn merge(&mut self, groups: &[u32], states: &Column) -> Result<()> {
        self.update(groups, &[Argument::Borrowed(states)])
    }

    pub fn states(&self, start: usize, end: usize) -> Result<Column> {
        let others = self.others.as_ref().map(|others| others.states(start, end)).transpose()?;
        let mut column = Column::with_capacity(self.data_type, end - start);
        for (row, &best) in self.values[start..end].iter().enumerate() {
            let other = others.as_ref().map_or(Value::Null, |others| others.value(row));
            match best {
                Some(best) if other.is_null() || other.compare(&Value::Numeric(best.to_numeric())) != self.better => {
                    column.push_decimal(best);
                }
                _ => column.push(other),
            }
        }
        Ok(column)
    }

    pub fn results(&self, start: usize, end: usize) -> Result<Column> {
        self.states(start, end)
    }

    pub fn bytes(&self) -> usize {
        self.values.capacity() * size_of::<Option<Decimal>>() + self.others.as_ref().map_or(0, |others| others.bytes())
    }
}
