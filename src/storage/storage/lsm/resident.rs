//! Resident storages: their blocks are pinned in memory, so that reads of them never wait for the disk.
//!
//! They are logged, flushed and compacted like all others. A new SSTable's blocks are pinned before the table becomes visible.
//!
//! A scan stops at the first entry beyond its range, and a Bloom filter lets some lookups through in vain. So every SSTable whose
//! key range touches a resident storage pins the blocks that could hold its keys, plus one block on either side.

use super::{
    engine::Engine,
    file::Table,
    head::storage_of,
    memory::SharedMemory,
    memtable::Memtable,
    table::{block::Block, filter::Filter, format::Handle},
};
use crate::{
    base::{boxed::boxed, ids::StorageId, time::Timestamp},
    error::Result,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// About what an entry takes in a pinned block beside its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 8;
/// Blocks fetched by one read.
const READ_BLOCKS: usize = 32;
/// Entries from which the size of a storage in a memtable is estimated.
const MEMTABLE_SAMPLES: usize = 64;

/// The pinned blocks of one SSTable.
#[derive(Default)]
pub struct PinnedBlocks {
    /// The resident storages that they were loaded for.
    storages: Vec<StorageId>,
    parts: BTreeMap<usize, (Rc<Filter>, Rc<Block>)>,
    /// Ascending by offset.
    blocks: Vec<(u64, Rc<Block>)>,
    bytes: usize,
    /// About what the blocks would take that found no room.
    missing_bytes: usize,
    memory: Option<Rc<SharedMemory>>,
}

impl PinnedBlocks {
    /// The filter and index block of a part.
    #[inline]
    pub fn part(&self, part: usize) -> Option<&(Rc<Filter>, Rc<Block>)> {
        self.parts.get(&part)
    }

    /// The data block at an offset.
    #[inline]
    pub fn block(&self, offset: u64) -> Option<Rc<Block>> {
        let at = self.blocks.binary_search_by_key(&offset, |(offset, _)| *offset).ok()?;
        Some(self.blocks[at].1.clone())
    }

    /// The table's resident data, pinned or not.
    pub fn bytes(&self) -> usize {
        self.bytes + self.missing_bytes
    }

    /// Whether some blocks found no room.
    pub fn is_partial(&self) -> bool {
        self.missing_bytes > 0
    }

    fn charge(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.memory.iter().for_each(|memory| memory.update_pinned(|pinned| pinned + bytes));
    }
}

impl Drop for PinnedBlocks {
    fn drop(&mut self) {
        self.memory.iter().for_each(|memory| memory.update_pinned(|pinned| pinned - self.bytes));
    }
}

/// The keys of a storage: the first, and one after the last.
pub fn storage_range(storage: StorageId) -> (Vec<u8>, Vec<u8>) {
    // Index numbers never reach the last two values, so no key of the last storage starts with this.
    let end = storage.0.checked_add(1).map_or(vec![0xFF; 6], |next| next.to_be_bytes().to_vec());
    (storage.0.to_be_bytes().to_vec(), end)
}

/// What an entry adds to the resident data; 0 if its storage is not resident.
#[inline]
pub fn entry_bytes(resident: &BTreeSet<StorageId>, key: &[u8], value: Option<&[u8]>) -> usize {
    match resident.contains(&storage_of(key)) {
        true => key.len() + value.map_or(0, <[u8]>::len) + ENTRY_OVERHEAD_BYTES,
        false => 0,
    }
}

/// The resident storages within a table's key range.
fn storages_within(table: &Table) -> Vec<StorageId> {
    let range = storage_of(table.meta.smallest())..=storage_of(table.meta.largest());
    table.store().memory.resident().range(range).copied().collect()
}

fn is_pinned(table: &Table) -> bool {
    let pinned = table.resident.borrow();
    pinned.storages == storages_within(table) && !(pinned.is_partial() && table.store().memory.may_pin_again())
}

/// Pins the blocks that the resident storages need of a table, and unpins all others. A table that cannot be read is left
/// unpinned: it is noted as damaged, and its readers get the error.
pub async fn pin(table: &Table) {
    if is_pinned(table) {
        return;
    }
    let mut pinned = PinnedBlocks::default();
    (pinned.storages, pinned.memory) = (storages_within(table), Some(table.store().memory.clone()));
    if let Err(error) = boxed(load(table, &mut pinned)).await {
        tracing::error!(%error, "blocks of a memory table could not be loaded");
    }
    table.resident.replace(pinned);
}

async fn load(table: &Table, pinned: &mut PinnedBlocks) -> Result<()> {
    let ranges: Vec<_> = pinned.storages.iter().copied().map(storage_range).collect();
    let mut parts = BTreeMap::new();
    let mut blocks: Vec<(usize, Vec<u8>, Handle)> = Vec::new();
    let part_for = |key: &[u8]| table.metadata.part_for(key, Timestamp::MAX);
    for part in with_neighbours(&ranges, table.metadata.parts.len(), part_for) {
        let (filter, index) = table.part(part).await?;
        blocks.extend(table.block_handles(part, &index)?.into_iter().map(|(key, handle)| (part, key, handle)));
        parts.insert(part, (filter, index));
    }
    let block_for = |key: &[u8]| blocks.partition_point(|(_, last, _)| last.as_slice() < key);
    let mut missing = Vec::new();
    for number in with_neighbours(&ranges, blocks.len(), block_for) {
        let (part, _, handle) = blocks[number];
        if let Some((filter, index)) = parts.remove(&part) {
            pinned.charge(filter.bytes() + index.bytes());
            pinned.parts.insert(part, (filter, index));
        }
        missing.push(handle);
    }
    let mut rest = &missing[..];
    while let Some(first) = rest.first() {
        if !table.store().memory.may_pin() {
            let stored: u64 = rest.iter().map(|handle| u64::from(handle.len)).sum();
            let expansion = (table.meta.properties.raw_bytes as f64 / table.meta.file_bytes as f64).max(1.0);
            pinned.missing_bytes = (stored as f64 * expansion) as usize;
            break;
        }
        let known = table.resident.borrow().block(first.offset);
        let adjacent = rest.windows(2).take(READ_BLOCKS - 1).take_while(|pair| pair[0].end() == pair[1].offset).count();
        let loaded = match known {
            Some(block) => vec![block],
            None => table.load_data(&rest[..=adjacent], false).await?,
        };
        pinned.charge(loaded.iter().map(|block| block.bytes()).sum());
        let count = loaded.len();
        pinned.blocks.extend(rest.iter().map(|handle| handle.offset).zip(loaded));
        rest = &rest[count..];
    }
    Ok(())
}

/// Of `count` consecutive pieces of a table, those that touch one of the ranges, and their neighbours. `piece_for` gives the first
/// piece that ends at or after a key.
fn with_neighbours(ranges: &[(Vec<u8>, Vec<u8>)], count: usize, piece_for: impl Fn(&[u8]) -> usize) -> BTreeSet<usize> {
    let pieces = |(start, end): &(Vec<u8>, Vec<u8>)| piece_for(start).saturating_sub(1)..count.min(piece_for(end) + 2);
    ranges.iter().flat_map(pieces).collect()
}

/// Brings the pinned blocks of all current tables in line with the resident storages.
pub(super) async fn load_resident(engine: &Engine) {
    // Tables may come meanwhile that were pinned for an earlier set of storages.
    let mut visited = BTreeSet::new();
    loop {
        let is_stale = |table: &&Rc<Table>| !is_pinned(table) && !visited.contains(&table.meta.number);
        let stale = engine.current().version.tables().find(is_stale).cloned();
        let Some(table) = stale.filter(|_| !engine.closing.get()) else { return };
        pin(&table).await;
        if table.resident.borrow().is_partial() {
            visited.insert(table.meta.number);
        }
        engine.update_usage();
    }
}

/// Estimates the resident data of a memtable whose entries were not counted as they came.
pub(super) fn count_resident(engine: &Engine, memtable: &Memtable) {
    let bytes_of = |storage: &StorageId| {
        let (start, end) = storage_range(*storage);
        memtable.sample(&start, &end, MEMTABLE_SAMPLES).iter().map(|sample| sample.bytes() as usize).sum::<usize>()
    };
    memtable.resident_bytes.set(engine.store.memory.resident().iter().map(bytes_of).sum());
}
