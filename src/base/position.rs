//! Positions in a keyspace, and sets of them.
//!
//! Every row and index entry has a position, which is computed from its key and never stored. Positions compare as bytes, and a
//! partition is an interval of them. With hash partitioning a position is the bucket followed by the 64-bit hash; with range
//! partitioning it is the encoded partition key.

use super::ids::PartitionId;
use serde::{Deserialize, Serialize};
use std::{ops::Deref, sync::Arc};

/// Bytes of a hash position: the bucket and the hash, both big-endian.
pub const HASH_POSITION_BYTES: usize = 10;

/// The position of one key.
#[derive(Clone, Copy, Debug)]
pub enum Position<'a> {
    Hash([u8; HASH_POSITION_BYTES]),
    Key(&'a [u8]),
}

impl Position<'_> {
    /// The position of a hash within a bucket.
    #[inline]
    pub fn hashed(bucket: PartitionId, hash: u64) -> Position<'static> {
        let mut bytes = [0; HASH_POSITION_BYTES];
        bytes[..2].copy_from_slice(&bucket.0.to_be_bytes());
        bytes[2..].copy_from_slice(&hash.to_be_bytes());
        Position::Hash(bytes)
    }

    /// The position of an encoded partition key in a hash keyspace with so many buckets.
    #[inline]
    pub fn of_hashed_key(partition_key: &[u8], buckets: u16) -> Position<'static> {
        let hash = xxhash_rust::xxh3::xxh3_64(partition_key);
        let bucket = if buckets <= 1 { 0 } else { (hash % u64::from(buckets)) as u16 };
        Position::hashed(PartitionId(bucket), hash)
    }

    /// The bucket that keys at this position are stored under.
    #[inline]
    pub fn bucket(&self) -> PartitionId {
        match self {
            Position::Hash([high, low, ..]) => PartitionId(u16::from_be_bytes([*high, *low])),
            Position::Key(_) => PartitionId(0),
        }
    }
}

impl Deref for Position<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Position::Hash(bytes) => bytes,
            Position::Key(bytes) => bytes,
        }
    }
}

/// A hash position as a number, for arithmetic on bounds. Missing bytes count as zero.
pub fn hash_to_number(position: &[u8]) -> u128 {
    (0..HASH_POSITION_BYTES).fold(0, |number, at| number << 8 | u128::from(position.get(at).copied().unwrap_or(0)))
}

/// The inverse of [`hash_to_number`].
pub fn hash_from_number(number: u128) -> Vec<u8> {
    number.to_be_bytes()[16 - HASH_POSITION_BYTES..].to_vec()
}

/// A set of positions, as disjoint half-open intervals. Equal sets have equal representations. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Vec<u8>>")]
pub struct Intervals(
    /// Strictly ascending: a start, its end, the next start, and so on. The last interval may have no end.
    Arc<[Vec<u8>]>,
);

impl Intervals {
    /// The positions from `start` up to `end`, which is excluded. `None` is no upper bound.
    pub fn between(start: &[u8], end: Option<&[u8]>) -> Intervals {
        Intervals::from_sorted([(start, end)])
    }

    /// The positions of one bucket of a hash keyspace.
    pub fn bucket(bucket: PartitionId) -> Intervals {
        let start = u128::from(bucket.0) << 64;
        Intervals::between(&hash_from_number(start), Some(&hash_from_number(start + (1 << 64))))
    }

    /// The union of intervals that are ascending and do not overlap.
    pub fn from_sorted<'a>(intervals: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Intervals {
        let mut bounds: Vec<Vec<u8>> = Vec::new();
        for (start, end) in intervals.into_iter().filter(|(start, end)| end.is_none_or(|end| *start < end)) {
            if bounds.pop_if(|last_end| last_end == start).is_none() {
                bounds.push(start.to_vec());
            }
            bounds.extend(end.map(<[u8]>::to_vec));
        }
        Intervals(bounds.into())
    }

    /// Starts and ends in turn.
    pub fn bounds(&self) -> &[Vec<u8>] {
        &self.0
    }

    /// Each interval's start and end, ascending.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], Option<&[u8]>)> {
        self.0.chunks(2).map(|pair| (pair[0].as_slice(), pair.get(1).map(Vec::as_slice)))
    }

    /// Whether the set has no position.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has a position.
    #[inline]
    pub fn contains(&self, position: &[u8]) -> bool {
        self.0.partition_point(|bound| bound.as_slice() <= position) % 2 == 1
    }

    /// Whether every position of `other` is in this set.
    pub fn covers(&self, other: &Intervals) -> bool {
        other.iter().all(|(start, end)| {
            let after = self.0.partition_point(|bound| bound.as_slice() <= start);
            after % 2 == 1 && self.0.get(after).is_none_or(|own| end.is_some_and(|end| end <= own.as_slice()))
        })
    }

    /// Whether the two sets have a position in common.
    pub fn overlaps(&self, other: &Intervals) -> bool {
        !self.intersection(other).is_empty()
    }

    /// The positions in either set.
    pub fn union(&self, other: &Intervals) -> Intervals {
        self.combine(other, |left, right| left || right)
    }

    /// The positions in both sets.
    pub fn intersection(&self, other: &Intervals) -> Intervals {
        self.combine(other, |left, right| left && right)
    }

    /// The positions of this set that are not in `other`.
    pub fn without(&self, other: &Intervals) -> Intervals {
        self.combine(other, |left, right| left && !right)
    }

    fn combine(&self, other: &Intervals, keeps: fn(bool, bool) -> bool) -> Intervals {
        let (mut left, mut right, mut bounds) = (0, 0, Vec::new());
        while let Some(next) = self.0.get(left).into_iter().chain(other.0.get(right)).min() {
            left += usize::from(self.0.get(left) == Some(next));
            right += usize::from(other.0.get(right) == Some(next));
            if keeps(left % 2 == 1, right % 2 == 1) != (bounds.len() % 2 == 1) {
                bounds.push(next.clone());
            }
        }
        Intervals(bounds.into())
    }
}

impl TryFrom<Vec<Vec<u8>>> for Intervals {
    type Error = &'static str;

    fn try_from(bounds: Vec<Vec<u8>>) -> Result<Intervals, &'static str> {
        match bounds.is_sorted_by(|left, right| left < right) {
            true => Ok(Intervals(bounds.into())),
            false => Err("the bounds of a set of positions are not ascending"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The set of the one-byte positions whose bit is set; bit 5 stands for all positions from 5 on.
    fn of_mask(mask: u8) -> Intervals {
        let bounds: Vec<[u8; 1]> = (0..6).map(|position| [position]).collect();
        let set = (0..6).filter(|bit| mask >> bit & 1 == 1);
        Intervals::from_sorted(set.map(|bit| (&bounds[bit][..], bounds.get(bit + 1).map(|end| &end[..]))))
    }

    #[test]
    fn set_operations_agree_with_bit_masks() {
        for left in 0..64 {
            let set = of_mask(left);
            for position in 0..8u8 {
                assert_eq!(set.contains(&[position, 7]), left >> position.min(5) & 1 == 1);
            }
            for right in 0..64 {
                let other = of_mask(right);
                assert_eq!(set.union(&other), of_mask(left | right));
                assert_eq!(set.intersection(&other), of_mask(left & right));
                assert_eq!(set.without(&other), of_mask(left & !right));
                assert_eq!(set.covers(&other), right & !left == 0);
            }
        }
    }

    #[test]
    fn a_bucket_has_all_its_hashes_and_no_others() {
        let bucket = Intervals::bucket(PartitionId(3));
        assert!(bucket.contains(&Position::hashed(PartitionId(3), 0)));
        assert!(bucket.contains(&Position::hashed(PartitionId(3), u64::MAX)));
        assert!(!bucket.contains(&Position::hashed(PartitionId(2), u64::MAX)));
        assert!(!bucket.contains(&Position::hashed(PartitionId(4), 0)));
    }

    #[test]
    fn unordered_bounds_are_refused() {
        let encoded = rmp_serde::to_vec(&of_mask(0b10_0101)).unwrap();
        assert_eq!(rmp_serde::from_slice::<Intervals>(&encoded).unwrap(), of_mask(0b10_0101));
        assert!(Intervals::try_from(vec![vec![2], vec![1]]).is_err());
    }
}
