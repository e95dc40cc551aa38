//! The sizes of the partitions of `auto` keyspaces.
//!
//! The tree's estimate includes old versions, by which a few hot rows would soon look like a large table. So a partition that may be
//! small is scanned, and again when that estimate has drifted.

use crate::{
    base::{position::Intervals, time::Timestamp},
    catalog::{Keyspace, Table, index_keyspace::leading_index},
    cluster::proto::WeightedPosition,
    env::Env,
    error::Result,
    txn::Transactions,
};
use std::{cell::RefCell, collections::BTreeMap, ops::Bound, time::Duration};

/// The estimate counts if a scan finds more live bytes than the first, or if it is above the second.
const LIVE_BYTES_MAX: u64 = 32 << 20;
const SCANNED_BYTES_MAX: u64 = 16 * LIVE_BYTES_MAX;
/// It also counts after so long a scan: a core with a slow disk must still answer in time.
const SCAN_MAX: Duration = Duration::from_secs(2);
const KEYS_BETWEEN_YIELDS: u64 = 64;
const SAMPLES_PER_PIECE: usize = 32;
/// Each may cost the read of a block.
const ESTIMATED_SAMPLES_MAX: usize = 4096;

/// A drift by the first fraction causes a scan at once. One by the second does when the writes pause, or after [`RESCAN`].
const LARGE_DRIFT_FRACTION: u64 = 2;
const SMALL_DRIFT_FRACTION: u64 = 32;
const RESCAN: Duration = Duration::from_secs(60);

/// The first stored key of a range, and the first behind it.
type Keys = (Vec<u8>, Vec<u8>);

/// The rows or the index entries of a partition that this core leads.
pub(super) struct PartitionRange<'a> {
    pub keyspace: &'a Keyspace,
    table: &'a Table,
    keys: Keys,
    env: Env,
    transactions: Transactions,
}

#[derive(Clone, Copy)]
pub(super) struct Size {
    pub bytes: u64,
    /// It may have several keys.
    pub is_divisible: bool,
    is_scanned: bool,
}

#[derive(Clone, Copy)]
struct Measurement {
    size: Size,
    /// When it was taken, and the tree's estimate then. `None` if a bulk load was open, whose rows a scan does not see.
    taken: Option<(Duration, u64)>,
    /// The estimate at the last look.
    stored: u64,
    /// The tree's newest commit and its bytes on disk, if no look is needed while these stay.
    valid_for: Option<(Timestamp, u64)>,
}

/// The last measurements of one core.
#[derive(Default)]
pub(super) struct Sizes(RefCell<BTreeMap<Keys, Measurement>>);

impl Sizes {
    pub fn keep_only<'a>(&self, ranges: impl Iterator<Item = &'a PartitionRange<'a>>) {
        let mut old = self.0.take();
        self.0.replace(ranges.filter_map(|range| old.remove_entry(&range.keys)).collect());
    }

    pub fn get(&self, range: &PartitionRange<'_>) -> Option<Size> {
        self.0.borrow().get(&range.keys).map(|last| last.size)
    }

    /// Notes that a partition of this size has no bound to cut it at, as when its rows share a partition key. Until the next
    /// measurement, no round then reads it again to find one.
    pub fn mark_indivisible(&self, range: &PartitionRange<'_>, size: Size) {
        if let Some(last) = self.0.borrow_mut().get_mut(&range.keys).filter(|last| last.size.bytes == size.bytes) {
            last.size.is_divisible = false;
        }
    }

    /// Measures a partition again if it may have changed enough.
    pub async fn refresh(&self, range: &PartitionRange<'_>) -> Result<()> {
        let (lsm, last) = (range.transactions.lsm(), self.0.borrow().get(&range.keys).copied());
        let state = Some((lsm.newest_commit(), lsm.statistics().levels.iter().map(|(_, bytes)| bytes).sum::<u64>()));
        if last.is_some_and(|last| last.valid_for == state) {
            return Ok(());
        }
        let (stored, now) = (range.stored_bytes().await?, range.env.now());
        let kept = last.and_then(|last| {
            let (at, then) = last.taken?;
            let has_drifted = |fraction: u64| stored.abs_diff(then) > then / fraction;
            let is_current = !has_drifted(SMALL_DRIFT_FRACTION);
            let may_wait = !has_drifted(LARGE_DRIFT_FRACTION) && stored != last.stored && now < at + RESCAN;
            (is_current || may_wait).then_some(Measurement { stored, valid_for: state.filter(|_| is_current), ..last })
        });
        let estimate = Size { bytes: stored, is_divisible: true, is_scanned: false };
        let new = match kept {
            Some(kept) => kept,
            None if range.is_loading() => Measurement { size: estimate, taken: None, stored, valid_for: None },
            None if range.transactions.are_provisional_versions_changing() => return Ok(()),
            None => {
                let live = if stored <= SCANNED_BYTES_MAX { range.scan(|_, _| {}).await? } else { None };
                let size = live.unwrap_or(estimate);
                Measurement { size, taken: Some((now, stored)), stored, valid_for: state }
            }
        };
        self.0.borrow_mut().insert(range.keys.clone(), new);
        Ok(())
    }
}

impl<'a> PartitionRange<'a> {
    pub fn new(
        env: Env,
        transactions: Transactions,
        table: &'a Table,
        keyspace: &'a Keyspace,
        pid: usize,
    ) -> Option<PartitionRange<'a>> {
        let positions = Intervals::between(&keyspace.partitions()[pid].start, keyspace.end_of(pid));
        let keys = keyspace.partitioner().key_ranges(table, leading_index(table, keyspace.id), &positions).pop()?;
        Some(PartitionRange { keyspace, table, keys: (keys.start, keys.end), env, transactions })
    }

    /// Enough ascending positions to cut it into so many pieces, each with the bytes that it stands for.
    pub async fn sample(&self, size: Size, pieces: usize) -> Result<Vec<WeightedPosition>> {
        let (count, mut samples) = (pieces * SAMPLES_PER_PIECE, Vec::<WeightedPosition>::new());
        let weighted = |key: &[u8], weight: u64| {
            let position = self.keyspace.partitioner().position_of_key(self.table, key)?;
            Some(WeightedPosition { position: position.to_vec().into(), weight })
        };
        let step = size.bytes.div_ceil(count as u64);
        let add = |key: &[u8], bytes: u64| {
            let is_full = samples.len() > 2 * count;
            match samples.last_mut().filter(|last| last.weight + bytes / 2 < step || is_full) {
                Some(last) => last.weight += bytes,
                None => samples.extend(weighted(key, bytes)),
            }
        };
        if size.is_scanned && self.scan(add).await?.is_some() {
            return Ok(samples);
        }
        let count = count.min(ESTIMATED_SAMPLES_MAX);
        let keys = self.transactions.lsm().sample_keys(&self.keys.0, &self.keys.1, count).await?;
        Ok(keys.iter().filter_map(|sample| weighted(&sample.key, sample.bytes)).collect())
    }

    fn is_loading(&self) -> bool {
        self.transactions.has_provisional_versions(self.table.storage)
    }

    async fn stored_bytes(&self) -> Result<u64> {
        self.transactions.lsm().approximate_bytes(&self.keys.0, &self.keys.1).await
    }

    /// Visits the live keys with their sizes. `None` if it has given up.
    async fn scan(&self, mut visit: impl FnMut(&[u8], u64)) -> Result<Option<Size>> {
        let range = (self.keys.0.clone(), Bound::Excluded(self.keys.1.clone()));
        let mut latest = self.transactions.lsm().latest_in(range, Timestamp::MIN);
        let (until, mut total, mut keys) = (self.env.now() + SCAN_MAX, 0, 0_u64);
        for seen in 1_u64.. {
            if !latest.next().await? || latest.key() >= self.keys.1.as_slice() {
                break;
            }
            if let Some(value) = latest.value() {
                let bytes = (latest.key().len() + value.len()) as u64;
                visit(latest.key(), bytes);
                (total, keys) = (total + bytes, keys + 1);
            }
            let is_pause = seen.is_multiple_of(KEYS_BETWEEN_YIELDS);
            if total > LIVE_BYTES_MAX || is_pause && self.env.now() > until {
                return Ok(None);
            } else if is_pause {
                self.env.yield_if_needed().await;
            }
        }
        Ok(Some(Size { bytes: total, is_divisible: keys > 1, is_scanned: true }))
    }
}
