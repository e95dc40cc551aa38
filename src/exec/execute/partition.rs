//! Splits the batches of an exchange's producer among its consumers, and builds or applies the Bloom filter of a join.
//!
//! All producers of an exchange must compute the same hash for equal keys, also on nodes that run different releases. A test pins it.

use super::aggregate::groups::key_hashes;
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        limits::{BATCH_BYTES, BATCH_ROWS},
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::{Context, Expr, evaluate_borrowed},
        plan::exchange::Distribution,
    },
};

/// Rows for one consumer are collected up to either size, so that a message carries many.
const COLLECTED_ROWS: usize = 4 * BATCH_ROWS;
const COLLECTED_BYTES: usize = BATCH_BYTES / 2;

/// Who gets a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Consumer(usize),
    All,
}

/// The state of one producer.
pub struct Partitioner {
    distribution: Distribution,
    key_types: Vec<DataType>,
    built: Vec<u64>,
    /// By consumer, or a single one for a broadcast: the rows that are not sent yet, and their bytes.
    collected: Vec<(Batch, usize)>,
    /// By consumer: its rows of the current batch.
    selections: Vec<Vec<u32>>,
}

impl Partitioner {
    pub fn new(distribution: Distribution) -> Partitioner {
        let count = if distribution.keys.is_empty() { 1 } else { distribution.consumers.max(1) };
        Partitioner {
            key_types: distribution.keys.iter().map(routed_type).collect(),
            built: vec![0; distribution.built_words],
            collected: vec![(Batch::default(), 0); count],
            selections: vec![Vec::new(); count],
            distribution,
        }
    }

    /// Takes rows, and returns the batches that are now large enough to be sent.
    pub fn push(&mut self, batch: Batch, context: &Context) -> Result<Vec<(Destination, Batch)>> {
        if self.distribution.keys.is_empty() {
            self.collect(0, batch);
        } else {
            self.select(&batch, context)?;
            for consumer in 0..self.selections.len() {
                if !self.selections[consumer].is_empty() {
                    let rows = batch.take(&self.selections[consumer]);
                    self.collect(consumer, rows);
                }
            }
        }
        Ok(self.take_where(|rows, bytes| rows >= COLLECTED_ROWS || bytes >= COLLECTED_BYTES))
    }

    /// The remaining rows.
    pub fn finish(&mut self) -> Vec<(Destination, Batch)> {
        self.take_where(|rows, _| rows > 0)
    }

    /// The Bloom filter of all keys so far.
    pub fn take_filter(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.built)
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        let filters = (self.built.len() + self.distribution.applied.len()) * size_of::<u64>();
        filters + self.collected.iter().map(|(_, bytes)| bytes).sum::<usize>()
    }

    fn select(&mut self, batch: &Batch, context: &Context) -> Result<()> {
        let keys = self.distribution.keys.iter().map(|key| evaluate_borrowed(key, batch, context));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let keys: Vec<&Column> = keys.iter().map(AsRef::as_ref).collect();
        let hashes = hashes(&keys, &self.key_types, batch.rows);
        fiber::charge(batch.rows * (4 + 2 * batch.columns.len()));
        if !self.built.is_empty() {
            for &hash in &hashes {
                let (word, bits) = filter_bits(hash, self.built.len());
                self.built[word] |= bits;
            }
        }
        self.selections.iter_mut().for_each(Vec::clear);
        let (applied, consumers) = (&self.distribution.applied, self.selections.len());
        for (row, &hash) in hashes.iter().enumerate() {
            if applied.is_empty() || may_contain(applied, hash) {
                self.selections[consumer_of(hash, consumers)].push(row as u32);
            }
        }
        Ok(())
    }

    fn collect(&mut self, consumer: usize, rows: Batch) {
        let (collected, bytes) = &mut self.collected[consumer];
        *bytes += rows.bytes();
        if collected.rows == 0 {
            *collected = rows;
        } else {
            collected.append(&rows);
        }
    }

    fn take_where(&mut self, is_due: impl Fn(usize, usize) -> bool) -> Vec<(Destination, Batch)> {
        let is_broadcast = self.distribution.keys.is_empty();
        let due = self.collected.iter_mut().enumerate().filter(|(_, entry)| is_due(entry.0.rows, entry.1));
        let taken = due.map(|(consumer, entry)| {
            (if is_broadcast { Destination::All } else { Destination::Consumer(consumer) }, std::mem::take(entry).0)
        });
        taken.collect()
    }
}

/// Every release routes an anonymous row by the bytes of its fields, as it does a row of a named type. The planner does not route by
/// rows whose fields compare otherwise.
fn routed_type(key: &Expr) -> DataType {
    let data_type = key.data_type();
    if data_type.kind == TypeKind::Record { DataType { kind: TypeKind::Composite(0), ..data_type } } else { data_type }
}

/// The hashes of keys, mixed once more: a consumer's rows must still spread over all buckets of its own hash tables.
fn hashes(keys: &[&Column], types: &[DataType], rows: usize) -> Vec<u64> {
    let mut hashes = key_hashes(keys, types, rows, 0);
    for hash in &mut hashes {
        let product = u128::from(*hash) * 0xBF58_476D_1CE4_E5B9;
        *hash = (product as u64) ^ ((product >> 64) as u64);
    }
    hashes
}

/// By the top 24 bits, which the filter does not use.
#[inline]
fn consumer_of(hash: u64, consumers: usize) -> usize {
    (((hash >> 40) * consumers as u64) >> 24) as usize
}

/// The word of a hash in a filter, and three bits in it. One word per key costs one cache miss.
#[inline]
fn filter_bits(hash: u64, words: usize) -> (usize, u64) {
    let bit = |shift: u32| 1_u64 << ((hash >> shift) & 63);
    ((hash >> 18) as usize & (words - 1), bit(0) | bit(6) | bit(12))
}

#[inline]
fn may_contain(filter: &[u64], hash: u64) -> bool {
    let (word, bits) = filter_bits(hash, filter.len());
    filter[word] & bits == bits
}

/// The union of the producers' filters. Empty if it has so many bits set that it would drop few rows.
pub fn union_of_filters(filters: impl IntoIterator<Item = Vec<u64>>, words: usize) -> Vec<u64> {
    let mut union = vec![0_u64; words];
    for filter in filters {
        union.iter_mut().zip(filter).for_each(|(word, bits)| *word |= bits);
    }
    let set: usize = union.iter().map(|word| word.count_ones() as usize).sum();
    if set > words * 52 { Vec::new() } else { union }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::{types::TypeKind, value::Value},
        sql::plan::expressions::column,
    };

    fn batch(kind: TypeKind, values: impl IntoIterator<Item = Value>) -> Batch {
        let mut batch = Batch::new([DataType::of(kind)]);
        values.into_iter().for_each(|value| batch.push_row([value]));
        batch
    }

    fn by_key(kind: TypeKind) -> Distribution {
        Distribution { keys: vec![column(0, DataType::of(kind))], consumers: 3, ..Distribution::default() }
    }

    /// The values that each consumer gets.
    fn split(partitioner: &mut Partitioner, batch: Batch) -> [Vec<Value>; 3] {
        let mut sent = partitioner.push(batch, &Context::default()).unwrap();
        sent.extend(partitioner.finish());
        let mut values = [Vec::new(), Vec::new(), Vec::new()];
        for (destination, batch) in sent {
            let Destination::Consumer(consumer) = destination else { panic!("a broadcast") };
            values[consumer].extend(batch.columns[0].values());
        }
        values
    }

    #[test]
    fn integers_of_different_widths_meet_and_spread_evenly() {
        let narrow = batch(TypeKind::Int4, (-3000..3000).map(|number| Value::Int4(number * 32)));
        let wide = batch(TypeKind::Int8, (-3000..3000).map(|number| Value::Int8(number * 32)));
        let narrow = split(&mut Partitioner::new(by_key(TypeKind::Int4)), narrow);
        let wide = split(&mut Partitioner::new(by_key(TypeKind::Int8)), wide);
        for (narrow, wide) in narrow.iter().zip(&wide) {
            assert!((1800..2200).contains(&narrow.len()), "{}", narrow.len());
            assert_eq!(narrow.len(), wide.len());
            let is_same = |pair| matches!(pair, (&Value::Int4(a), &Value::Int8(b)) if i64::from(a) == b);
            assert!(narrow.iter().zip(wide).all(is_same));
        }
    }

    /// Nodes of different releases take part in one exchange. Another hash needs a new feature.
    #[test]
    fn the_hash_never_changes() {
        let hash = |kind, value| {
            let keys = batch(kind, [value]);
            hashes(&[&keys.columns[0], &keys.columns[0]], &[DataType::of(kind); 2], 1)[0]
        };
        let found = [
            hash(TypeKind::Int4, Value::Int4(-7)),
            hash(TypeKind::Int4, Value::Null),
            hash(TypeKind::Float8, Value::Float8(1.5)),
            hash(TypeKind::Text, Value::text("short")),
            hash(TypeKind::Text, Value::text("longer than a word")),
        ];
        assert_eq!(
            found,
            [
                0x8032_9606_DBC4_8FE9,
                0x9E62_5E27_2297_D55B,
                0x7476_B256_56D4_87D1,
                0x6DF8_6A3C_938F_7647,
                0x8B44_7F29_8A0F_151A
            ]
        );
    }

    #[test]
    fn a_filter_keeps_every_key_of_its_builders_and_few_others() {
        let numbers = |range: std::ops::Range<i32>| batch(TypeKind::Int4, range.map(Value::Int4));
        let build = |range, words| {
            let mut builder = Partitioner::new(Distribution { built_words: words, ..by_key(TypeKind::Int4) });
            split(&mut builder, numbers(range));
            builder.take_filter()
        };
        let applied = union_of_filters([build(0..500, 256), build(500..1000, 256)], 256);
        let mut probe = Partitioner::new(Distribution { applied, ..by_key(TypeKind::Int4) });
        assert_eq!(split(&mut probe, numbers(0..1000)).concat().len(), 1000);
        assert!(split(&mut probe, numbers(1000..11_000)).concat().len() < 200);
        assert!(union_of_filters([build(0..1000, 4)], 4).is_empty(), "a full filter is not applied");
    }
}
