//! Samples of a tablet's rows by position, from which jobs estimate the sizes of partitions and choose where to split them.

use super::{Demand, Transactions};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::StorageId,
        position::Intervals,
    },
    catalog::{Keyspace, Partition, Table, index_keyspace::leading_index},
    cluster::proto::WeightedPosition,
    error::Result,
};

/// Samples of each key range, however many ranges there are.
const SAMPLES_PER_RANGE_MIN: usize = 4;

/// A bound up to this length is always allowed. All bounds of a keyspace are stored in one row, so splits by size stop adding longer
/// ones when their bytes beyond that length reach the second limit.
pub const SHORT_BOUND_BYTES: usize = 256;
const EXCESS_BOUND_BYTES_MAX: usize = 1 << 20;

/// How much of the [`bound_room`] a bound takes.
pub fn bound_excess(bound: &[u8]) -> usize {
    bound.len().saturating_sub(SHORT_BOUND_BYTES)
}

/// The bytes that the partitions of a keyspace leave for further long bounds.
pub fn bound_room<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> usize {
    EXCESS_BOUND_BYTES_MAX.saturating_sub(partitions.into_iter().map(|it| bound_excess(&it.start)).sum())
}

/// A position, and the bytes of rows that it stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PositionSample {
    pub position: Vec<u8>,
    pub bytes: u64,
}

impl Transactions {
    /// The sampler of the core's operations.
    #[inline(always)]
    pub fn demand(&self) -> &Demand {
        &self.0.statistics.demand
    }

    /// Whether an open transaction has put versions of a storage into the tree.
    pub(crate) fn has_provisional_versions(&self, storage: StorageId) -> bool {
        self.0.state.borrow().open.values().any(|open| open.spilled_storages.contains(&storage))
    }

    /// Whether such versions of any storage are just being installed or committed.
    pub(crate) fn are_provisional_versions_changing(&self) -> bool {
        let state = self.0.state.borrow();
        state.open.values().any(|open| open.installing.is_some())
            || state.pending.any(|pending| pending.spilled).is_some()
    }

    /// About `count` samples of each table's rows at some positions of their keyspace, ascending. In the keyspace of an index they
    /// are of its entries.
    pub fn sample_positions<'a>(
        &'a self,
        keyspace: &'a Keyspace,
        tables: &'a [&'a Table],
        positions: &'a Intervals,
        count: usize,
    ) -> Boxed<'a, Result<Vec<PositionSample>>> {
        boxed(async move {
            let (partitioner, mut samples) = (keyspace.partitioner(), Vec::new());
            for table in tables {
                let ranges = partitioner.key_ranges(table, leading_index(table, keyspace.id), positions);
                for range in &ranges {
                    let count = (count / ranges.len()).max(SAMPLES_PER_RANGE_MIN);
                    for sample in self.0.lsm.sample_keys(&range.start, &range.end, count).await? {
                        let position =
                            partitioner.position_of_key(table, &sample.key).filter(|at| positions.contains(at));
                        samples
                            .extend(position.map(|at| PositionSample { position: at.to_vec(), bytes: sample.bytes }));
                    }
                    self.0.env.yield_if_needed().await;
                }
            }
            samples.sort_unstable();
            Ok(samples)
        })
    }
}

/// The position that divides ascending samples most evenly by bytes, with samples on both sides of it. `None` if all have the same
/// position: the rows of one partition key stay together.
pub fn median(samples: &[PositionSample]) -> Option<&[u8]> {
    let total: u64 = samples.iter().map(|sample| sample.bytes).sum();
    let mut below = 0;
    let bounds = samples.array_windows().filter_map(|[lower, upper]| {
        below += lower.bytes;
        (lower.position != upper.position).then_some(((2 * below).abs_diff(total), upper.position.as_slice()))
    });
    bounds.min().map(|(_, position)| position)
}

/// Joins ascending samples into at most `count` pieces of about equal weight, each with its first position. Equal positions stay
/// together.
pub fn even_pieces(samples: &[WeightedPosition], count: usize) -> Vec<WeightedPosition> {
    let weight_of = |samples: &[WeightedPosition]| samples.iter().map(|sample| sample.weight).sum::<u64>();
    let (total, mut pieces) = (u128::from(weight_of(samples)) + 1, Vec::<WeightedPosition>::new());
    let (mut below, mut last_number) = (0, 0);
    for equal in samples.chunk_by(|one, other| one.position == other.position) {
        let weight = weight_of(equal);
        let number = u128::from(below + weight.div_ceil(2)) * count as u128 / total;
        match pieces.last_mut().filter(|_| number == last_number) {
            Some(piece) => piece.weight += weight,
            None => pieces.push(WeightedPosition { position: equal[0].position.clone(), weight }),
        }
        (below, last_number) = (below + weight, number);
    }
    pieces
}

/// The same with bounds that take at most `room`. Long keys give fewer pieces.
pub fn even_pieces_within(mut samples: Vec<WeightedPosition>, mut count: usize, room: usize) -> Vec<WeightedPosition> {
    samples.dedup_by(|upper, lower| {
        let is_joined = bound_excess(&upper.position) > room;
        lower.weight += if is_joined { upper.weight } else { 0 };
        is_joined
    });
    loop {
        let pieces = even_pieces(&samples, count);
        if count <= 2 || excess_of_pieces(&pieces) <= room {
            return pieces;
        }
        count = count.div_ceil(2);
    }
}

/// How much of the [`bound_room`] a cut takes. The first piece keeps the bound of the whole.
pub fn excess_of_pieces(pieces: &[WeightedPosition]) -> usize {
    pieces.iter().skip(1).map(|piece| bound_excess(&piece.position)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn median_of(samples: &[(u8, u64)]) -> Option<u8> {
        let samples = samples.iter().map(|&(position, bytes)| PositionSample { position: vec![position], bytes });
        median(&samples.collect::<Vec<_>>()).map(|position| position[0])
    }

    #[test]
    fn the_median_weighs_bytes_and_keeps_a_partition_key_together() {
        assert_eq!(median_of(&[(1, 1), (2, 1), (3, 1), (4, 1)]), Some(3));
        assert_eq!(median_of(&[(1, 1), (2, 1), (3, 1), (4, 9)]), Some(4));
        assert_eq!(median_of(&[(1, 1), (1, 1), (1, 1), (2, 1)]), Some(2));
        assert_eq!(median_of(&[(1, 5), (1, 5)]), None);
        assert_eq!(median_of(&[]), None);
    }
}
