//! Size estimates and key samples of a key range, for splitting partitions.
//!
//! Sizes are bytes of keys and values before compression, of all versions and tombstones that are still stored. An SSTable's share
//! of a range is taken from the file offsets of the range's ends, which costs at most two blocks; each sample costs one more.

use super::{
    Joiner, Latest, Lsm, View,
    file::Table,
    run::Reading,
    table::{block::BlockCursor, format::Handle},
};
use crate::{
    base::{row::long, time::Timestamp},
    error::Result,
};
use std::ops::Bound;

/// The most samples that one call returns.
const SAMPLES_MAX: usize = 1 << 16;
/// The fewest entries from which a memtable's sizes are estimated. Smaller ranges are measured exactly.
const MEMTABLE_SAMPLES_MIN: usize = 512;
/// The estimate of a smaller range is too short to yield after it.
const YIELD_BYTES_MIN: u64 = 1 << 20;

/// A stored user key, which may have been deleted since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySample {
    pub key: Vec<u8>,
    /// The bytes around the key that it stands for.
    pub bytes: u64,
}

impl Lsm {
    /// [`Lsm::latest`] that reads no blocks beyond an end, for exact sizes. It may still give keys beyond it.
    pub fn latest_in(&self, range: (Vec<u8>, Bound<Vec<u8>>), since: Timestamp) -> Latest {
        let engine = self.engine();
        let reading = Reading { read_ahead_bytes: engine.options.read_ahead_bytes, keep: false, eager: false };
        let joiner = Joiner::new(self, View::at(Timestamp::MAX));
        Latest::new(engine.current(), engine.options.retention.clone(), range, since, reading, joiner)
    }

    /// About how many bytes the keys in `start..end` take, rows with their long values.
    pub async fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> Result<u64> {
        let (snapshot, mut bytes) = (self.engine().current(), 0);
        for (start, end) in &self.long_columns().ranges_with(start, end) {
            let samples = snapshot.memtables().flat_map(|memtable| memtable.sample(start, end, MEMTABLE_SAMPLES_MIN));
            bytes += samples.map(|sample| sample.bytes()).sum::<u64>();
            for table in snapshot.version.tables() {
                bytes += Slice::of(table, start, end).await?.bytes;
            }
            if bytes >= YIELD_BYTES_MIN {
                self.engine().env.yield_if_needed().await;
            }
        }
        Ok(bytes)
    }

    /// About `count` distinct keys in `start..end`, ascending and evenly spread by bytes; fewer if there are fewer keys. Their bytes
    /// add up to about [`Lsm::approximate_bytes`].
    pub async fn sample_keys(&self, start: &[u8], end: &[u8], count: usize) -> Result<Vec<KeySample>> {
        let (snapshot, count) = (self.engine().current(), count.min(SAMPLES_MAX));
        let (mut samples, mut slices) = (Vec::new(), Vec::new());
        for (start, end) in &self.long_columns().ranges_with(start, end) {
            for memtable in snapshot.memtables() {
                let entries = memtable.sample(start, end, MEMTABLE_SAMPLES_MIN.max(4 * count));
                samples.extend(entries.iter().map(|one| KeySample { key: one.entry.key.to_vec(), bytes: one.bytes() }));
            }
            for table in snapshot.version.tables() {
                slices.push(Slice::of(table, start, end).await?);
            }
        }
        let sizes = samples.iter().map(|sample| sample.bytes).chain(slices.iter().map(|slice| slice.bytes));
        let Some(step) = sizes.sum::<u64>().checked_div(count as u64).map(|step| step.max(1)) else {
            return Ok(Vec::new());
        };
        for slice in slices {
            slice.sample(slice.bytes.div_ceil(step), &mut samples).await?;
        }
        for sample in samples.iter_mut().filter(|sample| long::column_of(&sample.key).is_some()) {
            sample.key = long::row_key(&sample.key);
        }
        // Rounding may pick the neighbour of a range's first or last entry.
        samples.retain(|sample| (start..end).contains(&sample.key.as_slice()));
        samples.sort_by(|left, right| left.key.cmp(&right.key));
        Ok(thin_out(samples, step))
    }
}

/// About how many bytes the versions of one key take in an SSTable.
pub(super) async fn bytes_of_key(table: &Table, key: &[u8]) -> Result<u64> {
    Ok(Slice::of(table, key, &[key, &[0]].concat()).await?.bytes)
}

/// Merges sorted samples into one for each `step` bytes, named by the key in its middle.
fn thin_out(mut samples: Vec<KeySample>, step: u64) -> Vec<KeySample> {
    samples.dedup_by(|next, kept| {
        let is_same = next.key == kept.key;
        kept.bytes += if is_same { next.bytes } else { 0 };
        is_same
    });
    let mut passed = 0;
    let numbered = samples.into_iter().map(|sample| {
        passed += sample.bytes;
        ((passed - sample.bytes.div_ceil(2)) / step, sample)
    });
    let numbered: Vec<(u64, KeySample)> = numbered.collect();
    let merge = |group: &[(u64, KeySample)]| KeySample {
        key: group[group.len() / 2].1.key.clone(),
        bytes: group.iter().map(|(_, sample)| sample.bytes).sum(),
    };
    numbered.chunk_by(|left, right| left.0 == right.0).map(merge).collect()
}

/// The part of an SSTable that lies in a key range, as file offsets. Offsets within a block are interpolated.
struct Slice<'a> {
    table: &'a Table,
    from: f64,
    to: f64,
    bytes: u64,
}

impl<'a> Slice<'a> {
    async fn of(table: &'a Table, start: &[u8], end: &[u8]) -> Result<Slice<'a>> {
        let (from, to) = (offset_of(table, start).await?, offset_of(table, end).await?);
        let share = (to - from).max(0.0) / data_end(table).max(1.0);
        let properties = &table.meta.properties;
        let bytes = properties.raw_bytes.saturating_sub(properties.entries * size_of::<Timestamp>() as u64);
        Ok(Slice { table, from, to, bytes: (bytes as f64 * share).round() as u64 })
    }

    /// Appends the keys at `count` evenly spaced offsets.
    async fn sample(&self, count: u64, samples: &mut Vec<KeySample>) -> Result<()> {
        let (table, parts) = (self.table, &self.table.metadata.parts);
        let (mut listed, mut handles) = (None, Vec::new());
        let (mut read, mut entries) = (None, Vec::new());
        for number in 0..count {
            let offset = self.from + (self.to - self.from) * (number as f64 + 0.5) / count as f64;
            let part = parts.partition_point(|part| part.index.end() as f64 <= offset).min(parts.len() - 1);
            if listed.replace(part) != Some(part) {
                handles = table.block_handles(part, &table.part(part).await?.1)?;
            }
            let block = handles.partition_point(|(_, handle)| handle.end() as f64 <= offset);
            let Some(&(_, handle)) = handles.get(block).or(handles.last()) else { continue };
            if read.replace(handle.offset) != Some(handle.offset) {
                entries = entry_offsets(table, handle).await?;
                table.store().env.yield_if_needed().await;
            }
            let entry = entries.partition_point(|(_, at)| *at <= offset).saturating_sub(1);
            let bytes = self.bytes * (number + 1) / count - self.bytes * number / count;
            samples.extend(entries.get(entry).map(|(key, _)| KeySample { key: key.clone(), bytes }));
        }
        Ok(())
    }
}

/// Where the last data block ends.
fn data_end(table: &Table) -> f64 {
    table.metadata.parts.last().map_or(0, |part| part.filter.offset.min(part.index.offset)) as f64
}

/// The offset of the first entry at or after a key.
async fn offset_of(table: &Table, key: &[u8]) -> Result<f64> {
    if key <= table.meta.smallest() {
        return Ok(0.0);
    }
    let part = table.metadata.part_for(key, Timestamp::MAX);
    if key > table.meta.largest() || part >= table.metadata.parts.len() {
        return Ok(data_end(table));
    }
    let handles = table.block_handles(part, &table.part(part).await?.1)?;
    let block = handles.partition_point(|(last, _)| last.as_slice() < key);
    let Some(&(_, handle)) = handles.get(block).or(handles.last()) else { return Ok(0.0) };
    let entries = entry_offsets(table, handle).await?;
    Ok(entries.iter().find(|(other, _)| other.as_slice() >= key).map_or(handle.end() as f64, |(_, at)| *at))
}

/// The keys of a block, each with the offset that it would have if all entries compressed equally well.
async fn entry_offsets(table: &Table, handle: Handle) -> Result<Vec<(Vec<u8>, f64)>> {
    let block = match table.cached_data(handle) {
        Some(block) => Some(block),
        None => table.load_data(&[handle], false).await?.pop(),
    };
    let mut cursor = BlockCursor::default();
    block.into_iter().for_each(|block| cursor.enter(block));
    let (mut entries, mut bytes) = (Vec::new(), 0.0);
    while cursor.advance().map_err(table.damage(handle.offset))? {
        entries.push((cursor.key().to_vec(), bytes));
        bytes += (cursor.key().len() + cursor.value().map_or(0, <[u8]>::len)) as f64;
    }
    let scale = f64::from(handle.len) / f64::max(bytes, 1.0);
    Ok(entries.into_iter().map(|(key, before)| (key, handle.offset as f64 + before * scale)).collect())
}
