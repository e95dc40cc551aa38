//! Comparing rows by sort keys.

use super::normalized;
use crate::{
    base::{
        batch::{Column, ColumnData, Digits},
        types::Order,
        value::compare_floats,
    },
    sql::plan::SortKey,
};
use std::cmp::Ordering;

/// How one key column is ordered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Direction {
    pub descending: bool,
    pub nulls_first: bool,
    pub order: Order,
}

impl Direction {
    fn of(key: &SortKey) -> Direction {
        Direction {
            descending: key.descending,
            nulls_first: key.nulls_first,
            order: Order::uncollated(key.expression.data_type()),
        }
    }

    #[inline]
    fn apply(self, a_null: bool, b_null: bool, order: impl FnOnce() -> Ordering) -> Ordering {
        match (a_null, b_null) {
            (true, true) => Ordering::Equal,
            (true, false) if self.nulls_first => Ordering::Less,
            (true, false) => Ordering::Greater,
            (false, true) if self.nulls_first => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) if self.descending => order().reverse(),
            (false, false) => order(),
        }
    }
}

/// The order of two rows by one key, whose values stand in the columns.
pub fn compare_keys(a: &Column, a_row: usize, b: &Column, b_row: usize, key: &SortKey) -> Ordering {
    compare_cells(a, a_row, b, b_row, Direction::of(key))
}

#[inline]
fn compare_cells(a: &Column, a_row: usize, b: &Column, b_row: usize, direction: Direction) -> Ordering {
    direction.apply(a.is_null(a_row), b.is_null(b_row), || match (&a.data, &b.data) {
        (ColumnData::Int4(a), ColumnData::Int4(b)) | (ColumnData::Date(a), ColumnData::Date(b)) => {
            a[a_row].cmp(&b[b_row])
        }
        (ColumnData::Int8(a), ColumnData::Int8(b))
        | (ColumnData::Timestamp(a), ColumnData::Timestamp(b))
        | (ColumnData::Timestamptz(a), ColumnData::Timestamptz(b)) => a[a_row].cmp(&b[b_row]),
        (ColumnData::Int2(a), ColumnData::Int2(b)) => a[a_row].cmp(&b[b_row]),
        (ColumnData::Bool(a), ColumnData::Bool(b)) => a[a_row].cmp(&b[b_row]),
        (ColumnData::Float8(a), ColumnData::Float8(b)) => compare_floats(a[a_row], b[b_row]),
        (ColumnData::Decimal(a), ColumnData::Decimal(b)) if a.scale == b.scale => {
            a.digits_at(a_row).cmp(&b.digits_at(b_row))
        }
        (ColumnData::Decimal(a), ColumnData::Decimal(b)) => a.get(a_row).compare(b.get(b_row)),
        (ColumnData::Text(a), ColumnData::Text(b)) => {
            let (a, b) = (a.get_bytes(a_row), b.get_bytes(b_row));
            direction.order.compare(a, b)
        }
        (ColumnData::Values(a), ColumnData::Values(b)) => direction.order.compare_values(&a[a_row], &b[b_row]),
        _ => direction.order.compare_values(&a.value(a_row), &b.value(b_row)),
    })
}

/// Key columns of rows that are to be sorted.
pub(super) struct SortColumns {
    columns: Vec<Column>,
    directions: Vec<Direction>,
}

impl SortColumns {
    pub fn new(columns: Vec<Column>, keys: &[&SortKey]) -> SortColumns {
        SortColumns { columns, directions: keys.iter().map(|key| Direction::of(key)).collect() }
    }

    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    pub fn into_columns(self) -> Vec<Column> {
        self.columns
    }

    pub fn rows(&self) -> usize {
        self.columns.first().map_or(0, Column::len)
    }

    pub fn append(&mut self, columns: &[Column]) {
        for (to, from) in self.columns.iter_mut().zip(columns) {
            to.append(from);
        }
    }

    pub fn take(&mut self, rows: &[u32]) {
        self.columns = self.columns.iter().map(|column| column.take(rows)).collect();
    }

    /// The keys of the last row.
    pub fn last_row(&self) -> Vec<Column> {
        let last = self.rows().saturating_sub(1);
        self.columns.iter().map(|column| column.slice(last, 1)).collect()
    }

    /// The memory of the columns; see [`Column::held_bytes`].
    pub fn held_bytes(&self) -> usize {
        self.columns.iter().map(Column::held_bytes).sum()
    }

    /// What single values hold outside of the columns' vectors.
    pub fn outside_bytes(&self) -> usize {
        self.columns.iter().map(Column::outside_bytes).sum()
    }

    /// The order of two rows.
    #[inline]
    pub fn compare(&self, a: usize, b: usize) -> Ordering {
        self.compare_with(a, &self.columns, b)
    }

    /// The order of one of these rows and one of another set with the same keys.
    pub fn compare_with(&self, row: usize, others: &[Column], other: usize) -> Ordering {
        for ((a, b), &direction) in self.columns.iter().zip(others).zip(&self.directions) {
            let order = compare_cells(a, row, b, other, direction);
            if order.is_ne() {
                return order;
            }
        }
        Ordering::Equal
    }

    /// A key column with its order.
    pub fn key(&self, number: usize) -> Option<(&Column, Direction)> {
        self.columns.get(number).zip(self.directions.get(number).copied())
    }

    /// All rows in order; rows that are equal stay as they stand.
    pub fn sorted(&self) -> Vec<u32> {
        normalized::sorted(self)
    }

    /// The rows that come before a boundary, which has the same keys as columns of one row.
    pub fn before(&self, boundary: &[Column]) -> Vec<u32> {
        let first = self.key(0).zip(boundary.first());
        let contenders = first.and_then(|((column, direction), limit)| not_after(column, limit, direction.descending));
        let mut rows = contenders.unwrap_or_else(|| (0..self.rows() as u32).collect());
        rows.retain(|&row| self.compare_with(row as usize, boundary, 0).is_lt());
        rows
    }
}

/// The rows of a column that do not come after the only one of `limit`, if a loop over numbers can tell.
fn not_after(column: &Column, limit: &Column, descending: bool) -> Option<Vec<u32>> {
    fn of<T: PartialOrd>(values: &[T], limit: &T, descending: bool) -> Vec<u32> {
        // NaN compares to nothing, so it stays.
        let after = Some(if descending { Ordering::Less } else { Ordering::Greater });
        (0..).zip(values).filter(|(_, value)| T::partial_cmp(value, limit) != after).map(|(row, _)| row).collect()
    }
    if column.has_nulls() || limit.has_nulls() {
        return None;
    }
    Some(match (&column.data, &limit.data) {
        (ColumnData::Int4(values), ColumnData::Int4(limit)) | (ColumnData::Date(values), ColumnData::Date(limit)) => {
            of(values, limit.first()?, descending)
        }
        (ColumnData::Int8(values), ColumnData::Int8(limit))
        | (ColumnData::Timestamp(values), ColumnData::Timestamp(limit))
        | (ColumnData::Timestamptz(values), ColumnData::Timestamptz(limit)) => of(values, limit.first()?, descending),
        (ColumnData::Float8(values), ColumnData::Float8(limit)) => of(values, limit.first()?, descending),
        (ColumnData::Decimal(numbers), ColumnData::Decimal(limit)) if !limit.is_empty() => {
            let limit = limit.get(0).digits_at(numbers.scale)?;
            match &numbers.digits {
                Digits::Narrow(digits) => of(digits, &i64::try_from(limit).ok()?, descending),
                Digits::Wide(digits) => of(digits, &limit, descending),
            }
        }
        _ => return None,
    })
}
