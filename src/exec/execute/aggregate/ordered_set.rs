//! The rows that `percentile_cont`, `percentile_disc` and `mode` need of a group, picked as its sorted keys stream by.
//!
//! Each gives an array of records, of which the scalar function of the same name computes the result. NULL keys do not count. These
//! aggregates are not split, so they have no partial states.

use super::accumulator::{Argument, argument, bad_state};
use crate::{
    base::{batch::Column, fiber, types::DataType, value::Value},
    error::Result,
};

/// Work of taking one key, in the units of [`fiber::charge`].
const KEY_UNITS: usize = 30;

pub(super) struct OrderedSets {
    /// For `mode`: the type of the keys.
    mode_of: Option<DataType>,
    result: DataType,
    groups: Vec<Group>,
    /// The memory of the values in all groups.
    held: usize,
}

#[derive(Clone, Default)]
struct Group {
    /// For percentiles, how many keys it has in all. For `mode`, the length of the longest run of equal keys.
    count: usize,
    /// For percentiles, the keys so far. For `mode`, those of the latest run.
    seen: usize,
    /// The ranks that are still wanted, from 0, the next one last.
    ranks: Vec<usize>,
    /// Records of a key, its rank, the number of keys, and in the first one the fractions. For `mode`, the first keys of the longest
    /// run and of the latest one.
    picked: Vec<Value>,
}

impl OrderedSets {
    /// Its arguments are the key, and a fraction or an array of them that is the same for all rows of a group.
    pub fn percentiles(result: DataType) -> OrderedSets {
        OrderedSets { mode_of: None, result, groups: Vec::new(), held: 0 }
    }

    pub fn mode(key: DataType, result: DataType) -> OrderedSets {
        OrderedSets { mode_of: Some(key), ..OrderedSets::percentiles(result) }
    }

    pub fn resize(&mut self, count: usize) {
        self.groups.resize(count, Group::default());
    }

    /// Counts keys that will come. All of a group must be counted before its first is taken.
    pub fn announce(&mut self, groups: &[u32], keys: &Column) {
        if self.mode_of.is_none() {
            for (row, &group) in groups.iter().enumerate() {
                self.groups[group as usize].count += usize::from(!keys.is_null(row));
            }
        }
    }

    pub fn update(&mut self, groups: &[u32], arguments: &[Argument<'_>]) -> Result<()> {
        let keys = argument(arguments)?;
        fiber::charge(KEY_UNITS * groups.len());
        for (row, &group) in groups.iter().enumerate().filter(|(row, _)| !keys.is_null(*row)) {
            let group = &mut self.groups[group as usize];
            if let Some(data_type) = self.mode_of {
                self.held -= bytes_of(&group.picked);
                group.take_for_mode(keys.value(row), data_type);
                self.held += bytes_of(&group.picked);
                continue;
            }
            let mut fractions = Value::Null;
            if group.seen == 0 {
                fractions = arguments.get(1).ok_or_else(bad_state)?.value(row);
                group.ranks = ranks_of(&fractions, group.count);
            }
            if group.ranks.pop_if(|rank| *rank == group.seen).is_some() {
                let fields =
                    [keys.value(row), Value::Int8(group.seen as i64), Value::Int8(group.count as i64), fractions];
                let record = Value::Record(fields.into());
                self.held += bytes_of(std::slice::from_ref(&record));
                group.picked.push(record);
            }
            group.seen += 1;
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
        for group in &self.groups[start..end] {
            column.push(match group.picked.first() {
                None => Value::Null,
                Some(best) if self.mode_of.is_some() => Value::array(vec![Value::Record([best.clone()].into())]),
                Some(_) => Value::array(group.picked.clone()),
            });
        }
        Ok(column)
    }

    pub fn release(&mut self, start: usize, end: usize) {
        for group in self.groups[start..end].iter_mut().map(std::mem::take) {
            self.held -= bytes_of(&group.picked);
        }
    }

    pub fn bytes(&self) -> usize {
        self.groups.capacity() * size_of::<Group>() + self.held
    }
}

impl Group {
    /// Of equally frequent keys the first one wins.
    fn take_for_mode(&mut self, key: Value, data_type: DataType) {
        match &mut self.picked[..] {
            [_, latest] if latest.compare_as(&key, data_type).is_eq() => self.seen += 1,
            [_, latest] => (*latest, self.seen) = (key, 1),
            _ => (self.picked, self.seen) = (vec![Value::Null, key], 1),
        }
        if self.seen > self.count {
            (self.picked[0], self.count) = (self.picked[1].clone(), self.seen);
        }
    }
}

fn bytes_of(values: &[Value]) -> usize {
    values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum()
}

/// The ranks among `count` keys that either kind of percentile reads, descending. The first key is always there, to carry the count.
fn ranks_of(fractions: &Value, count: usize) -> Vec<usize> {
    let fractions =
        if let Value::Array(array) = fractions { &array.values[..] } else { std::slice::from_ref(fractions) };
    let (mut ranks, last) = (vec![0], count.saturating_sub(1));
    for fraction in fractions {
        if let Value::Float8(fraction) = fraction {
            let (exact, discrete) = (fraction * last as f64, (fraction * count as f64).ceil() - 1.0);
            ranks.extend([exact.floor(), exact.ceil(), discrete].map(|rank| (rank as usize).min(last)));
        }
    }
    fiber::charge(KEY_UNITS * ranks.len());
    ranks.sort_unstable_by(|a, b| b.cmp(a));
    ranks.dedup();
    ranks
}
