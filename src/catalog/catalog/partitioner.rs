//! Partitioners: the only code that maps keys and key ranges to positions. A new way of partitioning is a new variant here.

use super::Table;
use crate::base::{
    ids::{IndexId, PartitionId},
    key,
    position::{Intervals, Position, hash_from_number, hash_to_number},
};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// How a keyspace computes positions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Partitioner {
    /// By the hash of the partition key. Keys are stored under `hash % buckets`. Each bucket costs a seek in every scan, so only
    /// format-1 keyspaces and that of the key-value calls have more than one.
    Hash { buckets: u16 },
    /// By the same hash, with bounds at the tokens of a consistent-hash ring.
    Ring {
        tokens_per_node: u16,
        /// The nodes whose tokens have been cut into the ring.
        nodes: Vec<String>,
    },
    /// By the partition key itself.
    Range,
}

impl Partitioner {
    /// The value of the table option `partitioning`.
    pub fn name(&self) -> &'static str {
        match self {
            Partitioner::Hash { .. } => "hash",
            Partitioner::Ring { .. } => "ring",
            Partitioner::Range => "range",
        }
    }

    /// How many buckets keys are stored under.
    #[inline]
    pub fn buckets(&self) -> u16 {
        match self {
            Partitioner::Hash { buckets } => (*buckets).max(1),
            Partitioner::Ring { .. } | Partitioner::Range => 1,
        }
    }

    /// Whether positions have the order of the partition key.
    #[inline]
    pub fn is_ordered(&self) -> bool {
        matches!(self, Partitioner::Range)
    }

    /// Whether the keys of an index of this keyspace have the order of their positions, so that a partition is one range of keys.
    #[inline]
    pub fn orders_keys(&self, table: &Table, index: IndexId) -> bool {
        self.is_ordered() && (index == IndexId::PRIMARY || table.own_keyspace_of(index).is_some())
    }

    /// The position of an encoded partition key.
    #[inline]
    pub fn position<'k>(&self, partition_key: &'k [u8]) -> Position<'k> {
        if self.is_ordered() {
            return Position::Key(partition_key);
        }
        Position::of_hashed_key(partition_key, self.buckets())
    }

    /// The position of a stored row or index entry of a table; `None` if the descriptor lacks its index.
    #[inline]
    pub fn position_of_key<'k>(&self, table: &Table, user_key: &'k [u8]) -> Option<Position<'k>> {
        let (_, index, bucket, columns) = key::split(user_key)?;
        let partition_key = table.partition_key_of(index, columns)?;
        Some(match self.is_ordered() {
            true => Position::Key(partition_key),
            false => Position::hashed(bucket, xxh3_64(partition_key)),
        })
    }

    /// The least position.
    pub fn start(&self) -> Vec<u8> {
        if self.is_ordered() { Vec::new() } else { hash_from_number(0) }
    }

    /// The bound above all positions, if there is one.
    pub fn end(&self) -> Option<Vec<u8>> {
        (!self.is_ordered()).then(|| hash_from_number(u128::from(self.buckets()) << 64))
    }

    /// The starts of `count` hash intervals of equal size.
    pub fn equal_intervals(&self, count: usize) -> Vec<Vec<u8>> {
        let (whole, count) = (u128::from(self.buckets()) << 64, count.max(1) as u128);
        (0..count).map(|number| hash_from_number(whole * number / count)).collect()
    }

    /// The middle of a hash interval. `None` if it has one position only, and for ranges, whose middle depends on the rows.
    pub fn midpoint(&self, start: &[u8], end: Option<&[u8]>) -> Option<Vec<u8>> {
        let (start, end) = (hash_to_number(start), hash_to_number(end.filter(|_| !self.is_ordered())?));
        (end > start + 1).then(|| hash_from_number(start.midpoint(end)))
    }

    /// The ring positions of a node, ascending. They follow from its name, so every node computes the same.
    pub fn tokens(&self, node: &str) -> Vec<Vec<u8>> {
        let Partitioner::Ring { tokens_per_node, .. } = self else { return Vec::new() };
        let token = |number| hash_from_number(xxh3_64_with_seed(node.as_bytes(), number).into());
        let mut tokens: Vec<Vec<u8>> = (1..=u64::from(*tokens_per_node)).map(token).collect();
        tokens.sort_unstable();
        tokens.dedup();
        tokens
    }

    /// Ascending, disjoint ranges of user keys that contain all entries of an index at these positions.
    ///
    /// They contain no other entries if [`Partitioner::has_exact_ranges`] says so.
    pub fn key_ranges(&self, table: &Table, index: IndexId, positions: &Intervals) -> Vec<Range<Vec<u8>>> {
        let prefix = |bucket| key::prefix(table.storage, index, PartitionId(bucket));
        let end = |bucket| key::prefix_end(&prefix(bucket)).unwrap_or_else(|| vec![u8::MAX; key::PREFIX_BYTES + 1]);
        if self.orders_keys(table, index) {
            let at = |position: &[u8]| [&prefix(0), position].concat();
            return positions.iter().map(|(start, stop)| at(start)..stop.map_or_else(|| end(0), at)).collect();
        }
        self.buckets_of(positions).into_iter().map(|bucket| prefix(bucket).to_vec()..end(bucket)).collect()
    }

    /// Whether the key ranges of these positions are free of entries at other positions.
    pub fn has_exact_ranges(&self, index: IndexId, positions: &Intervals) -> bool {
        match self.is_ordered() {
            // Not in a global index of a range table: an entry's position can be a proper prefix of a bound that its key is beyond.
            true => index == IndexId::PRIMARY,
            false => positions.bounds().iter().all(|bound| hash_to_number(bound) as u64 == 0),
        }
    }

    /// The buckets that have any of these positions, ascending.
    pub(super) fn buckets_of(&self, positions: &Intervals) -> Vec<u16> {
        let last_bucket = self.buckets() - 1;
        if last_bucket == 0 {
            return if positions.is_empty() { Vec::new() } else { vec![0] };
        }
        let bucket = |number: u128| ((number >> 64) as u16).min(last_bucket);
        let last = |end: Option<&[u8]>| end.map_or(last_bucket, |end| bucket(hash_to_number(end).saturating_sub(1)));
        let spans = positions.iter().map(|(start, end)| bucket(hash_to_number(start))..=last(end));
        let mut buckets: Vec<u16> = spans.flatten().collect();
        buckets.dedup();
        buckets
    }
}
