//! The descriptor of a sequence. Its current value is not in the catalog, since it does not follow transactions.

use super::{Address, Dependency};
use crate::base::{
    ids::{ColumnId, SchemaId, TableId},
    types::DataType,
};
use serde::{Deserialize, Serialize};

/// A sequence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sequence {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    pub options: SequenceOptions,
    /// Names the row that holds its value. RESTART takes a new one, so that a rollback returns to the old value.
    pub generation: u64,
    /// Its value as long as the generation has no row.
    pub initial: SequenceValue,
    /// The column that it is dropped with.
    pub owned_by: Option<OwnedBy>,
}

/// Which numbers a sequence gives.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SequenceOptions {
    /// `smallint`, `integer` or `bigint`.
    pub data_type: DataType,
    pub start: i64,
    /// Not zero.
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    /// The least number of values that a node reserves at once.
    pub cache: i64,
    pub cycle: bool,
    /// All nodes draw from the newest block, so that values follow each other across nodes.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_ordered: bool,
}

/// Where a sequence stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceValue {
    pub last_value: i64,
    /// Whether `last_value` was given out. If not, it is the next value.
    pub is_called: bool,
}

/// Values of a sequence that follow each other.
#[derive(Clone, Copy, Debug)]
pub struct SequenceRun {
    pub first: i64,
    /// At least 1.
    pub count: i64,
    pub increment: i64,
}

impl SequenceRun {
    /// A single value.
    pub fn of(value: i64) -> SequenceRun {
        SequenceRun { first: value, count: 1, increment: 0 }
    }

    /// Its last value.
    pub fn last(&self) -> i64 {
        (i128::from(self.first) + i128::from(self.count - 1) * i128::from(self.increment)) as i64
    }

    /// Up to `count` values from its start, and the rest.
    pub fn split(self, count: u32) -> (SequenceRun, Option<SequenceRun>) {
        let start = SequenceRun { count: self.count.min(count.into()), ..self };
        let rest = || SequenceRun { first: start.last() + self.increment, count: self.count - start.count, ..self };
        (start, (start.count < self.count).then(rest))
    }
}

/// The column that a sequence belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedBy {
    pub table: TableId,
    pub column: ColumnId,
    /// The sequence of an identity column cannot be dropped or given away by itself.
    pub is_identity: bool,
}

impl Sequence {
    /// What names the row with its value.
    pub fn counter(&self) -> (u32, u64) {
        (self.oid, self.generation)
    }

    /// Makes `value` the next one. `unique` is a number that no other transaction uses.
    pub fn restart(&mut self, value: i64, unique: u64) {
        self.generation = unique.max(self.generation + 1);
        self.initial = SequenceValue { last_value: value, is_called: false };
    }

    /// What it is dropped with.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let on_column = |owner: OwnedBy| {
            let column = Address::column(owner.table.0, owner.column);
            if owner.is_identity { Dependency::internal(column) } else { Dependency::auto(column) }
        };
        self.owned_by.map(on_column).into_iter().collect()
    }
}

impl SequenceOptions {
    /// The value that follows; `None` at the end of a sequence that does not cycle.
    pub fn after(&self, value: SequenceValue) -> Option<i64> {
        if !value.is_called {
            return Some(value.last_value);
        }
        let is_within = |next: &i64| if self.increment > 0 { *next <= self.max } else { *next >= self.min };
        let wrapped = self.cycle.then_some(if self.increment > 0 { self.min } else { self.max });
        value.last_value.checked_add(self.increment).filter(is_within).or(wrapped)
    }

    /// The position that a sequence reaches later, unless it cycles.
    pub fn further(&self, one: SequenceValue, other: SequenceValue) -> SequenceValue {
        std::cmp::max_by_key(one, other, |it| (super::sequence_reset::rank(self, it.last_value), it.is_called))
    }

    /// The last of at most `count` values that begin with `first`. They end before the sequence would cycle.
    pub fn last_of(&self, first: i64, count: i64) -> i64 {
        let (first, increment) = (i128::from(first), i128::from(self.increment));
        let limit = i128::from(if increment > 0 { self.max } else { self.min });
        let steps = ((limit - first) / increment).min(i128::from(count) - 1).max(0);
        (first + steps * increment) as i64
    }
}
