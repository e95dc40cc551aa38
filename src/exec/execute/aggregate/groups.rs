//! Numbers for keys: rows of equal key columns get the same number, counted from 0 in order of first appearance.
//!
//! GROUP BY, DISTINCT and hash joins share it. A batch is handled a column at a time: each key column becomes one word per row
//! ([`key_words`](super::key_words)), the words are hashed, and then the table is probed for all rows. Equal values have equal words
//! (1.0 and 1.00, `char(n)` with and without trailing blanks). NULL is a key like any other.
//!
//! Hash seeds are fixed, so that a run repeats; numbers depend on the order of rows only.

pub(crate) use super::slots::MISSING;
use super::{
    key_words::{NULL_WORD, Packer, is_escape, mix},
    slots::Slots,
};
use crate::base::{batch::Column, fiber, hash, limits::BATCH_ROWS, types::DataType};
use std::borrow::{Borrow, Cow};

/// A table of more bytes than this is expected to miss the processor's caches.
const CACHED_BYTES: usize = 256 << 10;
/// Work of probing for one row, in the units of [`fiber::charge`].
const PROBE_UNITS: usize = 15;
/// A direct index may take so many bytes for each key, and some more for a small table.
const DIRECT_KEY_BYTES: u64 = 32;
const DIRECT_EXTRA_BYTES: u64 = 4 << 10;

/// Keys with their numbers.
pub(crate) struct Groups {
    types: Vec<DataType>,
    slots: Slots,
    /// The words of each group's key, group after group.
    words: Vec<u64>,
    long_values: Dictionary,
    direct: Option<Direct>,
    /// The first row of each group: its key columns. Empty for a [set](Groups::set).
    keys: Vec<Column>,
    count: u32,
    /// What single values of `keys` hold elsewhere.
    outside_bytes: usize,
    /// Rows of the batch at hand that opened a group.
    fresh: Vec<u32>,
}

/// An index by the distance from the least word, for keys of one column in a narrow range.
enum Direct {
    Numbers {
        least: u64,
        numbers: Vec<u32>,
        of_null: u32,
    },
    /// A bit for each word: only keys that are present are looked up by hash.
    Presence {
        least: u64,
        bits: Vec<u64>,
    },
}

/// Numbers for the values that do not fit in a word.
#[derive(Default)]
struct Dictionary {
    slots: Slots,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Dictionary {
    fn get<'a>(bytes: &'a [u8], ends: &[usize], number: u32) -> &'a [u8] {
        let number = number as usize;
        &bytes[number.checked_sub(1).map_or(0, |before| ends[before])..ends[number]]
    }

    /// From 1 on. An unknown value gets a number that no value has.
    fn find(&self, value: &[u8]) -> u64 {
        let is_key = |number| Dictionary::get(&self.bytes, &self.ends, number) == value;
        u64::from(self.slots.find(hash::bytes(value), is_key)) + 1
    }

    fn find_or_add(&mut self, value: &[u8]) -> u64 {
        let next = self.ends.len() as u32;
        self.slots.reserve(self.ends.len() + 1);
        let is_key = |number| Dictionary::get(&self.bytes, &self.ends, number) == value;
        let number = self.slots.find_or_add(hash::bytes(value), next, is_key);
        if number == next {
            self.bytes.extend_from_slice(value);
            self.ends.push(self.bytes.len());
        }
        u64::from(number) + 1
    }
}

/// The words of some rows, column after column.
fn words_of(columns: &[impl Borrow<Column>], types: &[DataType], number_of: impl FnMut(&[u8]) -> u64) -> Vec<u64> {
    let rows = columns.first().map_or(0, |column| column.borrow().len());
    let (mut words, mut packer) = (Vec::with_capacity(rows * types.len()), Packer::new(number_of));
    columns.iter().zip(types).for_each(|(column, &data_type)| packer.pack(column.borrow(), data_type, &mut words));
    words
}

fn hashes_of(words: &[u64], rows: usize, seed: u64) -> Vec<u64> {
    let mut hashes = vec![seed; rows];
    for column in words.chunks(rows.max(1)) {
        hashes.iter_mut().zip(column).for_each(|(hash, word)| *hash = mix(*hash ^ word));
    }
    hashes
}

/// Whether a group has the key of a row. `stored` is by group, and `words` by column for so many `rows`.
#[inline(always)]
fn has_key((stored, width): (&[u64], usize), number: u32, (words, rows): (&[u64], usize), row: usize) -> bool {
    let number = number as usize;
    match width {
        1 => stored[number] == words[row],
        2 => stored[2 * number] == words[row] && stored[2 * number + 1] == words[rows + row],
        _ => (0..width).all(|column| stored[width * number + column] == words[column * rows + row]),
    }
}

/// A hash of each row's key, another one for each seed; equal for keys that are equal as values of these types. It is independent
/// of the hashes in tables, so the rows of one partition spread over a whole table. Exchanges route rows by it, so it must stay the
/// same from one release to the next.
pub(crate) fn key_hashes(columns: &[&Column], types: &[DataType], rows: usize, seed: u32) -> Vec<u64> {
    let mut hashes = hashes_of(&words_of(columns, types, hash::bytes), rows, mix(u64::from(seed)));
    hashes.iter_mut().for_each(|hash| *hash = mix(*hash));
    hashes
}

impl Groups {
    pub fn new(types: Vec<DataType>) -> Groups {
        Groups { keys: types.iter().map(|&data_type| Column::new(data_type)).collect(), ..Groups::set(types) }
    }

    /// Only numbers keys, and cannot give them back.
    pub fn set(types: Vec<DataType>) -> Groups {
        Groups {
            count: u32::from(types.is_empty()),
            types,
            slots: Slots::default(),
            words: Vec::new(),
            long_values: Dictionary::default(),
            direct: None,
            keys: Vec::new(),
            outside_bytes: 0,
            fresh: Vec::new(),
        }
    }

    /// How many groups there are.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Numbers the rows of some key columns, opening groups as needed. `numbers` is replaced.
    pub fn assign(&mut self, columns: &[impl Borrow<Column>], rows: usize, numbers: &mut Vec<u32>) {
        numbers.clear();
        numbers.resize(rows, 0);
        self.fresh.clear();
        let width = self.types.len();
        if width == 0 || rows == 0 {
            return;
        }
        let words = words_of(columns, &self.types, |value| self.long_values.find_or_add(value));
        let hashes = hashes_of(&words, rows, 0);
        self.direct = None;
        self.slots.reserve(self.count as usize + rows);
        self.prefetch(&hashes);
        for (row, (&hash, number)) in hashes.iter().zip(numbers.iter_mut()).enumerate() {
            let is_key = |number| has_key((&self.words, width), number, (&words, rows), row);
            *number = self.slots.find_or_add(hash, self.count, is_key);
            if *number == self.count {
                self.count += 1;
                self.words.extend((0..width).map(|column| words[column * rows + row]));
                self.fresh.push(row as u32);
            }
        }
        self.keep_fresh(columns, rows);
    }

    /// Loads the slots and keys that probes will read into the cache, many at once.
    fn prefetch(&self, hashes: &[u64]) {
        fiber::charge(PROBE_UNITS * hashes.len());
        if self.slots.bytes() > CACHED_BYTES {
            let width = self.types.len();
            let first_word = |&hash: &u64| self.words.get(self.slots.guess(hash) as usize * width).copied();
            std::hint::black_box(hashes.iter().filter_map(first_word).fold(0, |all, word| all ^ word));
        }
    }

    /// Copies the keys of the rows that opened groups.
    fn keep_fresh(&mut self, columns: &[impl Borrow<Column>], rows: usize) {
        if self.fresh.is_empty() {
            return;
        }
        for (keys, column) in self.keys.iter_mut().zip(columns) {
            let column: &Column = column.borrow();
            let fresh = match self.fresh.len() == rows {
                true => Cow::Borrowed(column),
                false => Cow::Owned(column.take(&self.fresh)),
            };
            self.outside_bytes += fresh.outside_bytes();
            keys.append(&fresh);
        }
    }

    /// Rows of the last [`assign`](Self::assign) that opened a group.
    pub fn fresh(&self) -> &[u32] {
        &self.fresh
    }

    /// No more groups will be opened: speeds up [`find`](Self::find) if the keys lie close together.
    pub fn seal(&mut self) {
        if self.types.len() != 1 || self.words.len() < 2 {
            return;
        }
        let each = || {
            let chunks = self.words.chunks(BATCH_ROWS).inspect(|chunk| fiber::charge(4 * chunk.len()));
            chunks.flatten().copied().zip(0_u32..).filter(|&(word, _)| word != NULL_WORD)
        };
        let widen =
            |(least, greatest): (i64, i64), (word, _): (u64, u32)| (least.min(word as i64), greatest.max(word as i64));
        let (least, greatest) = each().fold((i64::MAX, i64::MIN), widen);
        let (span, least) = (greatest.abs_diff(least), least as u64);
        let allowed_bytes = DIRECT_KEY_BYTES * u64::from(self.count) + DIRECT_EXTRA_BYTES;
        // Escapes are the least words of all.
        if is_escape(least) || span / 8 > allowed_bytes {
            return;
        }
        let distances = each().map(|(word, number)| (word.wrapping_sub(least) as usize, number));
        let direct = if 4 * span <= allowed_bytes {
            let mut numbers = vec![MISSING; span as usize + 1];
            distances.for_each(|(distance, number)| numbers[distance] = number);
            let of_null = self.slots.find(mix(NULL_WORD), |number| self.words[number as usize] == NULL_WORD);
            Direct::Numbers { least, numbers, of_null }
        } else {
            let mut bits = vec![0_u64; span as usize / 64 + 1];
            distances.for_each(|(distance, _)| bits[distance / 64] |= 1 << (distance % 64));
            Direct::Presence { least, bits }
        };
        self.direct = Some(direct);
    }

    /// Numbers of the rows' keys without opening groups: [`MISSING`] where there is none.
    pub fn find(&self, columns: &[impl Borrow<Column>], rows: usize, numbers: &mut Vec<u32>) {
        numbers.clear();
        if self.types.is_empty() || rows == 0 {
            return numbers.resize(rows, 0);
        }
        let words = words_of(columns, &self.types, |value| self.long_values.find(value));
        match &self.direct {
            None => self.probe(&words, rows, numbers),
            Some(Direct::Numbers { least, numbers: by_distance, of_null }) => {
                numbers.extend(words.iter().map(|&word| match by_distance.get(word.wrapping_sub(*least) as usize) {
                    Some(&number) => number,
                    None if word == NULL_WORD => *of_null,
                    None => MISSING,
                }));
            }
            Some(Direct::Presence { least, bits }) => {
                let (mut present, mut count) = (vec![0; rows], 0);
                for (row, &word) in words.iter().enumerate() {
                    let distance = word.wrapping_sub(*least) as usize;
                    let bit = bits.get(distance / 64).map_or(0, |bits| (bits >> (distance % 64)) & 1);
                    present[count] = row;
                    count += bit as usize | usize::from(word == NULL_WORD);
                }
                let (words, mut found) = (Vec::from_iter(present[..count].iter().map(|&row| words[row])), Vec::new());
                self.probe(&words, count, &mut found);
                numbers.resize(rows, MISSING);
                present.into_iter().zip(found).for_each(|(row, number)| numbers[row] = number);
            }
        }
    }

    fn probe(&self, words: &[u64], rows: usize, numbers: &mut Vec<u32>) {
        let (hashes, stored) = (hashes_of(words, rows, 0), (&self.words[..], self.types.len()));
        self.prefetch(&hashes);
        let find =
            |(row, &hash): (usize, &u64)| self.slots.find(hash, |number| has_key(stored, number, (words, rows), row));
        numbers.extend(hashes.iter().enumerate().map(find));
    }

    /// The key columns of groups `start..start + count`.
    pub fn keys(&self, start: usize, count: usize) -> Vec<Column> {
        self.keys.iter().map(|column| column.slice(start, count)).collect()
    }

    /// The key columns of all groups.
    pub fn all_keys(&self) -> &[Column] {
        &self.keys
    }

    /// About how many bytes it holds, the room for more included.
    pub fn bytes(&self) -> usize {
        let Dictionary { slots, bytes, ends } = &self.long_values;
        let long_values = slots.bytes() + bytes.capacity() + ends.capacity() * size_of::<usize>();
        let direct = match &self.direct {
            None => 0,
            Some(Direct::Numbers { numbers, .. }) => size_of_val(&numbers[..]),
            Some(Direct::Presence { bits, .. }) => size_of_val(&bits[..]),
        };
        let keys = self.keys.iter().map(Column::held_bytes).sum::<usize>() + self.outside_bytes;
        self.slots.bytes() + self.words.capacity() * size_of::<u64>() + long_values + direct + keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{generate::Generator, types::TypeKind, value::Value};
    use std::collections::BTreeMap;

    /// Numbers agree with a naive map, for every kind of table.
    #[test]
    fn equal_keys_get_equal_numbers() {
        let shapes: &[&[TypeKind]] = &[
            &[TypeKind::Int4],
            &[TypeKind::Int8],
            &[TypeKind::Text],
            &[TypeKind::Int4, TypeKind::Date],
            &[TypeKind::Int4, TypeKind::Text],
            &[TypeKind::Numeric, TypeKind::Bool],
            &[],
        ];
        let mut random = Generator::new(7);
        for shape in shapes {
            let types: Vec<DataType> = shape.iter().map(|&kind| DataType::of(kind)).collect();
            let mut groups = Groups::new(types.clone());
            let mut model: BTreeMap<Vec<Value>, u32> = BTreeMap::new();
            for _ in 0..5 {
                let rows: Vec<Vec<Value>> = (0..200).map(|_| key(&mut random, shape)).collect();
                let mut columns: Vec<Column> = types.iter().map(|&data_type| Column::new(data_type)).collect();
                for row in &rows {
                    for (column, value) in columns.iter_mut().zip(row) {
                        column.push(value.clone());
                    }
                }
                let mut numbers = Vec::new();
                groups.assign(&columns, rows.len(), &mut numbers);
                for (row, number) in rows.iter().zip(&numbers) {
                    let next = model.len() as u32;
                    assert_eq!(*model.entry(row.clone()).or_insert(next), *number);
                }
                let mut found = Vec::new();
                groups.find(&columns, rows.len(), &mut found);
                assert_eq!(found, numbers);
            }
            assert_eq!(groups.len(), model.len());
            let keys = groups.keys(0, groups.len());
            for (row, number) in &model {
                let stored: Vec<Value> = keys.iter().map(|column| column.value(*number as usize)).collect();
                assert_eq!(&stored, row);
            }
        }
    }

    fn column_of(data_type: DataType, values: &[Value]) -> Column {
        let mut column = Column::new(data_type);
        values.iter().for_each(|value| column.push(value.clone()));
        column
    }

    /// A column can be a vector of values in any batch, and words near the escapes must not be taken for them.
    #[test]
    fn the_vector_of_a_key_does_not_matter() {
        let number = |digits: i128, scale| Value::Numeric(crate::base::numeric::Numeric::new(digits.into(), scale));
        let cases = [
            (TypeKind::Int8, [i64::MIN, i64::MIN + 1, i64::MIN + 2, -1, 0, i64::MAX].map(Value::Int8)),
            (TypeKind::Float8, [f64::NAN, -f64::MIN_POSITIVE, -5e-324, 0.0, 1.0, f64::INFINITY].map(Value::Float8)),
            (TypeKind::Text, ["", "\0", "1234567", "12345678", "12345679", "123456789"].map(Value::text)),
            (
                TypeKind::Numeric,
                [(1, 0), (1, 1), (-1, 0), (1 << 55, 0), (-(1 << 55), 0), (1 << 90, 3)].map(|(a, b)| number(a, b)),
            ),
        ];
        for (kind, values) in cases {
            let (types, values) = (vec![DataType::of(kind)], [&values[..], &[Value::Null]].concat());
            let typed = column_of(types[0], &values);
            let general = column_of(DataType::of(TypeKind::Record), &values);
            let (mut groups, mut numbers) = (Groups::set(types.clone()), Vec::new());
            groups.assign(&[&typed], values.len(), &mut numbers);
            assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6], "{kind:?}");
            groups.seal();
            groups.find(&[&general], values.len(), &mut numbers);
            assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6], "{kind:?}");
            assert_eq!(key_hashes(&[&typed], &types, 7, 3), key_hashes(&[&general], &types, 7, 3));
            assert_ne!(key_hashes(&[&typed], &types, 7, 3), key_hashes(&[&typed], &types, 7, 4));
        }
    }

    #[test]
    fn a_direct_index_finds_what_the_hash_table_finds() {
        let int8 = DataType::of(TypeKind::Int8);
        for (step, has_numbers, has_bits) in [(2, true, false), (100, false, true), (100_000, false, false)] {
            let keys = |range: std::ops::Range<i64>, step: i64| {
                column_of(int8, &range.map(|key| Value::Int8(key * step)).chain([Value::Null]).collect::<Vec<_>>())
            };
            let (stored, probed) = (keys(-20_000..20_000, step), keys(-41_000..41_000, step / 2));
            let (mut groups, mut expected, mut found) = (Groups::set(vec![int8]), Vec::new(), Vec::new());
            groups.assign(&[&stored], stored.len(), &mut found);
            groups.find(&[&probed], probed.len(), &mut expected);
            assert_eq!(expected.iter().filter(|&&number| number != MISSING).count(), stored.len());
            groups.seal();
            assert_eq!(matches!(groups.direct, Some(Direct::Numbers { .. })), has_numbers);
            assert_eq!(matches!(groups.direct, Some(Direct::Presence { .. })), has_bits);
            groups.find(&[&probed], probed.len(), &mut found);
            assert!(found == expected);
        }
    }

    fn key(random: &mut Generator, shape: &[TypeKind]) -> Vec<Value> {
        let pick = |random: &mut Generator, kind: &TypeKind| match (random.below(8), kind) {
            (0, _) => Value::Null,
            (_, TypeKind::Int4) => Value::Int4(random.below(20) as i32 - 10),
            (_, TypeKind::Int8) => Value::Int8(random.below(20) as i64 * 101 - 10),
            (_, TypeKind::Date) => Value::Date(random.below(3) as i32 - 1),
            (_, TypeKind::Bool) => Value::Bool(random.below(2) == 0),
            (_, TypeKind::Numeric) => {
                let scale = random.below(3) as i64;
                let digits = 10_i64.pow(scale as u32) * (random.below(4) as i64);
                Value::Numeric(crate::base::numeric::Numeric::new(digits.into(), scale))
            }
            _ => Value::text(["", "a", "b", "ab"][random.below(4)]),
        };
        shape.iter().map(|kind| pick(random, kind)).collect()
    }
}
