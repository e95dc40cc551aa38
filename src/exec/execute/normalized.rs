//! Sorting by normalized keys: unsigned words that are ordered as the values are.
//!
//! Rows are sorted by the first word of their first key. Rows that tie are sorted by the next word, which is more of the same key or
//! the start of the next one. So only numbers are compared, and later keys are read only where they decide. Few rows, and keys
//! without such words, are compared value by value.

use super::keys::{Direction, SortColumns};
use crate::base::{
    batch::{Column, ColumnData, Digits},
    fiber,
    types::Order,
};
use std::ops::Range;

/// Memory that sorting takes for each row: its entry twice, and its place in the result.
pub(super) const SORTING_ROW_BYTES: usize = 2 * size_of::<Entry>() + size_of::<u32>();

/// Up to so many rows are compared value by value, and from so many on they are radix sorted.
const FEW_ROWS: usize = 8;
const RADIX_ROWS_MIN: usize = 2048;
/// Work of comparing two rows by value, and of one pass over an entry, in the units of [`fiber::charge`].
const COMPARISON_UNITS: usize = 10;
const ENTRY_UNITS: usize = 5;
/// Bytes of text in a word. Its last byte tells how many are left, up to one more than these.
const TEXT_BYTES: usize = 7;
const SIGN: u64 = 1 << 63;

/// A word of a row's key, and the row.
type Entry = (u64, u32);

/// Names a word of the keys. Word 0 of a key tells whether it is NULL.
#[derive(Clone, Copy)]
struct Level {
    key: usize,
    word: usize,
}

/// All rows in order; equal ones stay as they stand.
pub(super) fn sorted(keys: &SortColumns) -> Vec<u32> {
    let mut entries: Vec<Entry> = Vec::with_capacity(keys.rows());
    entries.extend((0..keys.rows() as u32).inspect(|_| fiber::charge(ENTRY_UNITS)).map(|row| (0, row)));
    let mut pending: Vec<(Range<usize>, Level)> = vec![(0..entries.len(), Level { key: 0, word: 0 })];
    while let Some((range, mut level)) = pending.pop() {
        let (mut start, part) = (range.start, &mut entries[range]);
        let Some((column, direction)) = keys.key(level.key) else { continue };
        level.word = level.word.max(usize::from(column.nulls.is_none()));
        if part.len() <= FEW_ROWS || !fill(part, column, direction, level.word) {
            sort_by_values(part, keys);
            continue;
        }
        sort_by_words(part);
        for ties in part.chunk_by_mut(|a, b| a.0 == b.0) {
            fiber::charge(ENTRY_UNITS);
            let range = start..start + ties.len();
            start = range.end;
            if ties.len() == 1 {
                continue;
            }
            let next = match has_more(column, ties[0].1 as usize, direction, level.word) {
                true => Level { word: level.word + 1, ..level },
                false => Level { key: level.key + 1, word: 0 },
            };
            match keys.key(next.key) {
                None => {}
                Some(_) if ties.len() <= FEW_ROWS => sort_by_values(ties, keys),
                Some(_) => pending.push((range, next)),
            }
        }
    }
    entries.iter().inspect(|_| fiber::charge(ENTRY_UNITS)).map(|entry| entry.1).collect()
}

fn sort_by_values(entries: &mut [Entry], keys: &SortColumns) {
    entries.sort_unstable_by(|a, b| {
        fiber::charge(COMPARISON_UNITS);
        keys.compare(a.1 as usize, b.1 as usize).then(a.1.cmp(&b.1))
    });
}

/// Gives the entries one word of a key; false if the column has no such words. Beyond word 0 none of the rows is NULL.
fn fill(entries: &mut [Entry], column: &Column, direction: Direction, word: usize) -> bool {
    if word == 0 {
        put(entries, false, |row| u64::from(column.is_null(row) != direction.nulls_first));
        return true;
    }
    let (descending, whole) = (direction.descending, |number: i64| number as u64 ^ SIGN);
    match &column.data {
        ColumnData::Bool(values) => put(entries, descending, |row| u64::from(values[row])),
        ColumnData::Int2(values) => put(entries, descending, |row| whole(i64::from(values[row]))),
        ColumnData::Int4(values) | ColumnData::Date(values) => {
            put(entries, descending, |row| whole(i64::from(values[row])));
        }
        ColumnData::Int8(values) | ColumnData::Timestamp(values) | ColumnData::Timestamptz(values) => {
            put(entries, descending, |row| whole(values[row]));
        }
        ColumnData::Float8(values) => put(entries, descending, |row| float_word(values[row])),
        ColumnData::Decimal(numbers) => match &numbers.digits {
            Digits::Narrow(digits) => put(entries, descending, |row| whole(digits[row])),
            Digits::Wide(digits) if word == 1 => put(entries, descending, |row| whole((digits[row] >> 64) as i64)),
            Digits::Wide(digits) => put(entries, descending, |row| digits[row] as u64),
        },
        ColumnData::Text(strings) if matches!(direction.order, Order::Natural | Order::Padded) => {
            put(entries, descending, |row| text_word(&direction.order.key(strings.get_bytes(row)), word));
        }
        ColumnData::Text(_) | ColumnData::Values(_) => return false,
    }
    true
}

#[inline]
fn put(entries: &mut [Entry], descending: bool, word_of: impl Fn(usize) -> u64) {
    let flip = if descending { u64::MAX } else { 0 };
    for chunk in entries.chunks_mut(RADIX_ROWS_MIN) {
        fiber::charge(2 * ENTRY_UNITS * chunk.len());
        chunk.iter_mut().for_each(|entry| entry.0 = word_of(entry.1 as usize) ^ flip);
    }
}

/// Whether the key of a row goes on after a word.
fn has_more(column: &Column, row: usize, direction: Direction, word: usize) -> bool {
    match &column.data {
        _ if word == 0 => !column.is_null(row),
        ColumnData::Decimal(numbers) => word == 1 && matches!(numbers.digits, Digits::Wide(_)),
        ColumnData::Text(strings) => direction.order.key(strings.get_bytes(row)).len() > word * TEXT_BYTES,
        _ => false,
    }
}

fn float_word(number: f64) -> u64 {
    if number.is_nan() {
        return u64::MAX;
    }
    // Adding zero makes one of the two zeros.
    let bits = (number + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

#[inline]
fn text_word(text: &[u8], word: usize) -> u64 {
    let rest = text.get((word - 1) * TEXT_BYTES..).unwrap_or_default();
    if let Some(first) = rest.first_chunk::<8>() {
        return (u64::from_be_bytes(*first) & !0xFF) | 8;
    }
    let mut bytes = [0, 0, 0, 0, 0, 0, 0, rest.len() as u8];
    bytes[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(bytes)
}

/// Stable, for entries whose rows ascend. Many are radix sorted, with one pass for each byte of their distance from the least word.
fn sort_by_words(entries: &mut [Entry]) {
    if entries.len() < RADIX_ROWS_MIN {
        fiber::charge(6 * ENTRY_UNITS * entries.len());
        return entries.sort_unstable();
    }
    let (mut least, mut is_sorted, mut previous) = (u64::MAX, true, 0);
    each(entries, |(word, _)| (least, is_sorted, previous) = (least.min(word), is_sorted & (previous <= word), word));
    if is_sorted {
        return;
    }
    let mut varying = 0;
    each(entries, |(word, _)| varying |= word - least);
    let mut spare: Vec<Entry> = Vec::with_capacity(entries.len());
    each(entries, |entry| spare.push(entry));
    let (mut from, mut to, mut is_in_spare) = (&mut *entries, &mut spare[..], false);
    for shift in (0..64).step_by(8).filter(|shift| (varying >> shift) & 0xFF != 0) {
        let digit = |word: u64| usize::from(((word - least) >> shift) as u8);
        let (mut places, mut before) = ([0_usize; 256], 0);
        each(from, |(word, _)| places[digit(word)] += 1);
        for place in &mut places {
            before += std::mem::replace(place, before);
        }
        each(from, |entry| {
            let place = &mut places[digit(entry.0)];
            to[*place] = entry;
            *place += 1;
        });
        std::mem::swap(&mut from, &mut to);
        is_in_spare = !is_in_spare;
    }
    if is_in_spare {
        for (to, from) in to.chunks_mut(RADIX_ROWS_MIN).zip(from.chunks(RADIX_ROWS_MIN)) {
            fiber::charge(ENTRY_UNITS * to.len());
            to.copy_from_slice(from);
        }
    }
}

/// A pass over entries that can be preempted.
#[inline]
fn each(entries: &[Entry], mut visit: impl FnMut(Entry)) {
    for chunk in entries.chunks(RADIX_ROWS_MIN) {
        fiber::charge(ENTRY_UNITS * chunk.len());
        chunk.iter().for_each(|&entry| visit(entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::{
            generate::Generator,
            numeric::Numeric,
            types::{DataType, TypeKind},
            value::Value,
        },
        sql::execute::testing::{key, small_value},
    };

    /// Values near the ends of their types, and texts that differ only around the ends of words.
    fn value(random: &mut Generator, kind: TypeKind) -> Value {
        let number = random.below(600) as i64 - 300;
        match (random.below(3), kind) {
            (0, _) => small_value(random, kind),
            (_, TypeKind::Int8) => Value::Int8([i64::MIN, i64::MAX, number, number << 50][random.below(4)]),
            (_, TypeKind::Float8) => Value::Float8([f64::NAN, f64::NEG_INFINITY, number as f64 / 7.0][random.below(3)]),
            (_, TypeKind::Numeric) => {
                Value::Numeric(Numeric::new((i128::from(number) << (62 * random.below(2))).into(), 2))
            }
            (_, TypeKind::Text | TypeKind::Bpchar) => {
                Value::text("a".repeat(random.below(17)) + ["", "\0", " ", "b", "é"][random.below(5)])
            }
            _ => small_value(random, kind),
        }
    }

    #[test]
    fn words_give_the_order_that_comparing_values_gives() {
        use TypeKind::{Bool, Bpchar, Float8, Int4, Int8, Numeric, Text, Uuid};
        let mut random = Generator::new(5);
        let kinds = [Bool, Int4, Int8, Float8, Numeric, Text, Bpchar, Uuid];
        for round in 0..48 {
            let rows = [5, 300, 3 * RADIX_ROWS_MIN][round % 3];
            let (mut columns, mut keys) = (Vec::new(), Vec::new());
            for position in 0..1 + random.below(3) {
                let kind = kinds[if position == 0 { round % kinds.len() } else { random.below(kinds.len()) }];
                let mut column = Column::new(DataType::of(kind));
                (0..rows).for_each(|_| column.push(value(&mut random, kind)));
                columns.push(column);
                keys.push(key(position, DataType::of(kind), random.below(2) == 0, random.below(2) == 0));
            }
            let columns = SortColumns::new(columns, &keys.iter().collect::<Vec<_>>());
            let mut expected: Vec<u32> = (0..rows as u32).collect();
            expected.sort_by(|&a, &b| columns.compare(a as usize, b as usize));
            assert!(sorted(&columns) == expected, "{keys:?}");
        }
    }
}
