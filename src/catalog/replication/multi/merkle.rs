//! A Merkle tree over key ranges, computed on demand.
//!
//! The hash of a range is the sum of the hashes of its records, so it does not depend on how the range is cut. One replica cuts a
//! range into segments of so many records, the other hashes the same key ranges, and only those that differ are cut further.

use super::proto::Segment;
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Records in a segment of the top level.
pub const TOP_SPAN: u32 = 4096;
/// Segments that one is cut into.
pub const FANOUT: u32 = 64;

/// The hash of some records, and their number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeHash {
    pub sum: u128,
    pub count: u32,
}

impl RangeHash {
    /// Adds a record.
    pub fn add(&mut self, key: &[u8], record: &[u8]) {
        self.sum = self.sum.wrapping_add(xxh3_128_with_seed(record, xxh3_64(key)));
        self.count = self.count.saturating_add(1);
    }

    /// The segment of these records, which ends with this key.
    pub fn segment(self, last: &[u8]) -> Segment {
        Segment {
            last: Bytes::copy_from_slice(last),
            high: (self.sum >> 64) as u64,
            low: self.sum as u64,
            count: self.count,
        }
    }
}

impl Segment {
    /// The hash of its records.
    pub fn range_hash(&self) -> RangeHash {
        RangeHash { sum: u128::from(self.high) << 64 | u128::from(self.low), count: self.count }
    }
}

/// The span at which to look at a segment next, given the own hash of its range. `None` if they are equal, and 0 if so much is
/// missing that fetching all records is cheaper than comparing them.
pub fn next_span(span: u32, theirs: RangeHash, own: RangeHash) -> Option<u32> {
    (theirs != own).then_some(if own.count < theirs.count / 2 { 0 } else { span / FANOUT })
}
