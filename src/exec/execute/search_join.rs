//! Join by a list or a range of values for each left row, and perhaps equalities: a binary search in the sorted right rows.

use super::{
    join::{Candidates, Join, Side},
    joined::{Joiner, NONE, Stretch, Successors},
    operator::Operator,
};
use crate::{
    base::{
        batch::{Batch, Column, value_bytes},
        fiber,
        types::{DataType, Order},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, evaluate},
        plan::{Bound, JoinKind, coordinated::Search},
    },
};
use std::{cmp::Ordering, ops::Range, rc::Rc};

/// Work of comparing two keys, in the units of [`fiber::charge`].
const COMPARISON_UNITS: usize = 20;

pub(crate) type SearchJoin = Join<SortedKeys>;

/// What is compared: the keys of the equalities, then the operand of the search.
struct Definition {
    left_keys: Vec<Expr>,
    among: Bound,
    right_keys: Vec<Expr>,
    orders: Vec<Order>,
}

/// The right rows in the order of their keys.
pub(crate) struct SortedKeys {
    definition: Rc<Definition>,
    /// The keys and the number of each right row that has no NULL in them.
    entries: Vec<(Vec<Value>, u32)>,
    bytes: usize,
    stretches: Vec<Stretch>,
}

impl SearchJoin {
    pub fn new(
        left: (Box<Operator>, Vec<DataType>),
        right: (Box<Operator>, Vec<DataType>),
        kind: JoinKind,
        (keys, search): (&[(Expr, Expr)], &Search),
        residual: Option<Expr>,
    ) -> SearchJoin {
        let (left_keys, mut right_keys): (Vec<Expr>, Vec<Expr>) = keys.iter().cloned().unzip();
        right_keys.push(search.operand.clone());
        let orders = right_keys.iter().map(|key| Order::uncollated(key.data_type())).collect();
        let definition = Definition { left_keys, among: search.among.clone(), right_keys, orders };
        Join::of(left, right, kind, residual, SortedKeys::new(Rc::new(definition)))
    }
}

impl Definition {
    /// Compares as many values as both have.
    fn compare(&self, one: &[Value], other: &[Value]) -> Ordering {
        fiber::charge(COMPARISON_UNITS);
        if let ([order], [a], [b]) = (&self.orders[..], one, other) {
            return order.compare_values(a, b);
        }
        let mut each = self.orders.iter().zip(one.iter().zip(other)).map(|(order, (a, b))| order.compare_values(a, b));
        each.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl SortedKeys {
    fn new(definition: Rc<Definition>) -> SortedKeys {
        SortedKeys { definition, entries: Vec::new(), bytes: 0, stretches: Vec::new() }
    }

    /// The place of the first entry that begins with `key`, or with `is_behind` of the first after those.
    fn place(&self, key: &[Value], is_behind: bool) -> u32 {
        let is_before = |ordering: Ordering| ordering.is_lt() || (is_behind && ordering.is_eq());
        self.entries.partition_point(|(own, _)| is_before(self.definition.compare(own, key))) as u32
    }

    /// The entries for a left row with these keys and these values of the search, each once.
    fn find(&self, keys: &[Value], values: Vec<Value>) -> Vec<Range<u32>> {
        let place = |value: &Value, is_behind: bool| match keys {
            [] => self.place(std::slice::from_ref(value), is_behind),
            _ => self.place(&[keys, std::slice::from_ref(value)].concat(), is_behind),
        };
        let Bound::Range { low, high } = &self.definition.among else {
            let elements = values.iter().flat_map(|value| match value {
                Value::Array(array) => &array.values[..],
                single => std::slice::from_ref(single),
            });
            let wanted = elements.filter(|element| !element.is_null());
            let mut found: Vec<_> = wanted.map(|value| place(value, false)..place(value, true)).collect();
            found.sort_unstable_by_key(|places| (places.start, places.end));
            found.dedup();
            return found;
        };
        if values.iter().any(Value::is_null) {
            return Vec::new();
        }
        let start = match low.as_ref().zip(values.first()) {
            Some(((_, is_included), value)) => place(value, !is_included),
            None => self.place(keys, false),
        };
        let end = match high.as_ref().zip(values.last()) {
            Some(((_, is_included), value)) => place(value, *is_included),
            None => self.place(keys, true),
        };
        Vec::from_iter(std::iter::once(start..end))
    }
}

impl Candidates for SortedKeys {
    fn add(&mut self, joiner: &mut Joiner, batch: &Batch, context: &Context) -> Result<()> {
        let keys = evaluated(&self.definition.right_keys, batch, context)?;
        for row in 0..batch.rows {
            let key = row_of(&keys, row);
            if !key.iter().any(Value::is_null) {
                self.bytes += size_of::<(Vec<Value>, u32)>() + key.iter().map(value_bytes).sum::<usize>();
                self.entries.push((key, (joiner.right.rows + row) as u32));
            }
        }
        joiner.add_right(batch);
        Ok(())
    }

    fn finish(&mut self, joiner: &mut Joiner) {
        let definition = &self.definition;
        self.entries.sort_by(|one, other| definition.compare(&one.0, &other.0));
        joiner.successors = Successors::Sorted(self.entries.iter().map(|(_, row)| *row).collect());
    }

    fn starts(&mut self, _joiner: &Joiner, batch: &Batch, context: &Context) -> Result<Vec<u32>> {
        let keys = evaluated(&self.definition.left_keys, batch, context)?;
        let values = evaluated(self.definition.among.values(), batch, context)?;
        let mut starts = vec![NONE; batch.rows];
        for (row, start) in starts.iter_mut().enumerate() {
            for places in self.find(&row_of(&keys, row), row_of(&values, row)) {
                if !places.is_empty() {
                    *start = self.entries[places.start as usize].1;
                    self.stretches.push((row as u32, places));
                }
            }
        }
        Ok(starts)
    }

    fn take_stretches(&mut self) -> Vec<Stretch> {
        std::mem::take(&mut self.stretches)
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn renewed(&self) -> SortedKeys {
        SortedKeys::new(self.definition.clone())
    }

    fn keys(&self, _side: Side) -> Option<(&[Expr], &[DataType])> {
        None
    }
}

fn evaluated<'e>(
    expressions: impl IntoIterator<Item = &'e Expr>,
    batch: &Batch,
    context: &Context,
) -> Result<Vec<Column>> {
    expressions.into_iter().map(|expression| evaluate(expression, batch, context)).collect()
}

fn row_of(columns: &[Column], row: usize) -> Vec<Value> {
    fiber::charge(COMPARISON_UNITS * columns.len());
    columns.iter().map(|column| column.value(row)).collect()
}
