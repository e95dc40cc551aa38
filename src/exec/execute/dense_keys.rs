//! The right side of a hash join on one integer key needs no hash table if its keys lie close together.
//!
//! That is known only after the last row, so the keys are [`Collected`] first. They then become a [`DenseIndex`], or are hashed after all.

use super::joined::{NONE, Successors};
use crate::base::{
    batch::{Column, ColumnData},
    fiber,
    types::{DataType, TypeKind},
    value::Value,
};
use std::borrow::Cow;

/// An index may take so many bytes for each row, about what a hash table does, and some more for a few rows.
const ROW_BYTES: u64 = 32;
const EXTRA_BYTES: u64 = 4 << 10;
/// The keys that one entry of [`DenseIndex::ranks`] stands for.
const RANKED_KEYS: usize = 32;
/// Work of one pass over a key, in the units of [`fiber::charge`].
const KEY_UNITS: usize = 4;

pub(super) fn is_integer(data_type: DataType) -> bool {
    !data_type.array && matches!(data_type.kind, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 | TypeKind::Date)
}

/// The keys of a column as 64 bits. Those of NULL rows mean nothing.
fn integers(column: &Column) -> Cow<'_, [i64]> {
    fiber::charge(KEY_UNITS * column.len());
    let of_value = |value: Value| match value {
        Value::Date(days) => i64::from(days),
        value => value.as_integer().unwrap_or(0),
    };
    match &column.data {
        ColumnData::Int2(keys) => keys.iter().map(|&key| i64::from(key)).collect(),
        ColumnData::Int4(keys) | ColumnData::Date(keys) => keys.iter().map(|&key| i64::from(key)).collect(),
        ColumnData::Int8(keys) => Cow::Borrowed(keys.as_slice()),
        _ => column.values().map(of_value).collect(),
    }
}

/// Visits the keys that are not NULL with their rows, the last one first.
#[inline]
fn each_key(column: &Column, mut visit: impl FnMut(usize, i64)) {
    for (row, &key) in integers(column).iter().enumerate().rev() {
        if !column.is_null(row) {
            visit(row, key);
        }
    }
}

/// The keys of the right rows so far.
#[derive(Default)]
pub(super) struct Collected {
    /// One for each batch.
    pub columns: Vec<Column>,
    rows: usize,
    columns_bytes: usize,
    /// The least and the greatest key.
    range: Option<(i64, i64)>,
}

impl Collected {
    pub fn add(&mut self, column: Column) {
        let (mut least, mut greatest) = self.range.unwrap_or((i64::MAX, i64::MIN));
        each_key(&column, |_, key| (least, greatest) = (least.min(key), greatest.max(key)));
        self.range = (least <= greatest).then_some((least, greatest));
        self.rows += column.len();
        self.columns_bytes += size_of::<Column>() + column.held_bytes();
        self.columns.push(column);
    }

    /// The distance from the least key to the greatest.
    fn span(&self) -> u64 {
        self.range.map_or(0, |(least, greatest)| greatest.abs_diff(least))
    }

    fn allowed_bytes(&self) -> u64 {
        ROW_BYTES * self.rows as u64 + EXTRA_BYTES
    }

    /// Whether there is room for a row number for each key of the range.
    fn is_direct(&self) -> bool {
        self.span() <= self.allowed_bytes() / 4
    }

    /// The size of the index, if the keys are dense enough for one.
    fn index_bytes(&self) -> Option<u64> {
        let bytes = if self.is_direct() { 4 * self.span() } else { self.span() / 4 + 4 * self.rows as u64 };
        (bytes <= self.allowed_bytes()).then_some(bytes)
    }

    pub fn is_dense(&self) -> bool {
        self.index_bytes().is_some()
    }

    /// With the index or the hash table that is yet to be built, and the chains.
    pub fn bytes(&self) -> usize {
        self.columns_bytes + self.index_bytes().unwrap_or(self.allowed_bytes()) as usize + self.rows * size_of::<u32>()
    }

    /// The first row of each key, and the next one of each row. The keys must be dense.
    pub fn index(&self) -> (DenseIndex, Successors) {
        let (least, span) = (self.range.map_or(0, |(least, _)| least), self.span() as usize);
        let (ranks, places) = if self.is_direct() { (Vec::new(), span + 1) } else { self.ranks(least) };
        let mut index = DenseIndex { least, ranks, firsts: vec![NONE; places] };
        let (mut successors, mut start, mut has_chains) = (vec![NONE; self.rows], self.rows, false);
        for column in self.columns.iter().rev() {
            start -= column.len();
            each_key(column, |row, key| {
                let place = index.place(key);
                let next = std::mem::replace(&mut index.firsts[place], (start + row) as u32);
                successors[start + row] = next;
                has_chains |= next != NONE;
            });
        }
        (index, if has_chains { Successors::Chains(successors) } else { Successors::Single })
    }

    /// See [`DenseIndex::ranks`]. Also gives the number of places.
    fn ranks(&self, least: i64) -> (Vec<(u32, u32)>, usize) {
        let mut ranks = vec![(0_u32, 0_u32); self.span() as usize / RANKED_KEYS + 1];
        for column in &self.columns {
            each_key(column, |_, key| {
                let distance = key.abs_diff(least) as usize;
                ranks[distance / RANKED_KEYS].0 |= 1 << (distance % RANKED_KEYS);
            });
        }
        let mut places = 1;
        for (present, first) in &mut ranks {
            fiber::charge(KEY_UNITS);
            *first = places;
            places += present.count_ones();
        }
        (ranks, places as usize)
    }
}

/// Finds the first right row of a key by its distance from the least one.
pub(super) struct DenseIndex {
    least: i64,
    /// Empty if the distance itself is the place in `firsts`. Otherwise, for each run of keys: a bit for each that is present, and the
    /// place of the first of these. Absent keys have place 0.
    ranks: Vec<(u32, u32)>,
    firsts: Vec<u32>,
}

impl DenseIndex {
    /// It does not branch on whether the key is present, which cannot be predicted.
    #[inline]
    fn place(&self, key: i64) -> usize {
        let distance = key.wrapping_sub(self.least) as usize;
        if self.ranks.is_empty() {
            return distance;
        }
        let (present, first) = self.ranks.get(distance / RANKED_KEYS).copied().unwrap_or_default();
        let bit = 1_u32 << (distance % RANKED_KEYS);
        ((first + (present & (bit - 1)).count_ones()) * u32::from(present & bit != 0)) as usize
    }

    /// The first right row of each key; any row for a NULL.
    pub fn starts(&self, keys: &Column) -> Vec<u32> {
        integers(keys).iter().map(|&key| self.firsts.get(self.place(key)).copied().unwrap_or(NONE)).collect()
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&self.ranks[..]) + size_of_val(&self.firsts[..])
    }
}
