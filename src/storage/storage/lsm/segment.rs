//! Segments: consecutive data blocks of one SSTable that a scan takes at once, and their decoded columns in the block cache.
//!
//! A reader may take a segment if each of its entries is the only version of a live key there, its view sees them all, and no other
//! source has a key among them (`run.rs`). Its rows are then just the values of its blocks. These never change, so neither do the
//! columns decoded from them, and nothing is ever invalidated: the entries of a removed SSTable age out like its blocks.
//!
//! Segments are found by the scans themselves. A new one ends before a block at which a known one begins, so scans that start at
//! different keys soon share the same segments. Once the cache is nearly full, a scan adds only the first block of each segment to
//! it, where its cursor stops: the other blocks would push out the columns, which are much smaller.

use super::{
    cache::{Content, Name},
    file::Table,
    table::{block::Block, format::Handle},
};
use crate::{
    base::{
        limits::{BATCH_BYTES, BATCH_ROWS, SHORT_BATCH_BYTES},
        row::PackedColumn,
        time::Timestamp,
    },
    error::Result,
};
use std::rc::Rc;

/// The count is part of a column's name in the cache, in 7 bits.
const BLOCKS_MAX: usize = 127;

/// Which blocks make up a segment. It does not depend on the reader.
#[derive(Default)]
pub struct Outline {
    pub(super) handles: Vec<Handle>,
    /// At or after its last key, and before the next key of the SSTable.
    pub(super) last_key: Vec<u8>,
    /// The oldest and the newest timestamp that its entries were written at.
    pub(super) times: (Timestamp, Timestamp),
    pub(super) rows: usize,
    block_bytes: usize,
}

impl Outline {
    /// The times that it would have with a further block; `None` if that block cannot be part of it.
    pub(super) fn times_with(&self, block: &Block) -> Option<(Timestamp, Timestamp)> {
        let fits = self.handles.len() < BLOCKS_MAX
            && (1..=BATCH_ROWS - self.rows).contains(&block.entries())
            && block.bytes() <= SHORT_BATCH_BYTES.min(BATCH_BYTES - self.block_bytes);
        let (oldest, newest) = block.plain_times().filter(|_| fits)?;
        Some(if self.rows == 0 { (oldest, newest) } else { (oldest.min(self.times.0), newest.max(self.times.1)) })
    }

    /// Adds a block with its index key, and the times that [`Outline::times_with`] gave.
    pub(super) fn push(&mut self, handle: Handle, block: &Block, key: &[u8], times: (Timestamp, Timestamp)) {
        self.handles.push(handle);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.times = times;
        self.rows += block.entries();
        self.block_bytes += block.bytes();
    }

    /// Memory held.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Outline>() + self.handles.capacity() * size_of::<Handle>() + self.last_key.capacity()
    }

    /// What the cache calls the outline that begins with a block.
    pub(super) fn name(table: &Table, first: Handle) -> Name {
        tagged(table.name(first), 1)
    }
}

/// A name that no block has: tree ids are small numbers, and the tag lies above them.
fn tagged((tree, table, offset): Name, tag: u32) -> Name {
    (tree | (u64::from(tag) << 32), table, offset)
}

/// The tree that a name belongs to, whatever its tag.
pub(super) fn tree_of(name: Name) -> u64 {
    name.0 & u64::from(u32::MAX)
}

/// A segment that a cursor has passed. Its blocks are read only if a column is not cached.
pub struct Segment {
    table: Rc<Table>,
    outline: Rc<Outline>,
    /// The first of its blocks, at least one.
    blocks: Vec<Rc<Block>>,
}

impl Segment {
    pub(super) fn new(table: Rc<Table>, outline: Rc<Outline>, blocks: Vec<Rc<Block>>) -> Segment {
        Segment { table, outline, blocks }
    }

    /// The number of its entries, at most [`BATCH_ROWS`].
    pub fn rows(&self) -> usize {
        self.outline.rows
    }

    /// Another segment may begin with the same block, and a rolled-back column leaves its position to one of another type.
    fn column_name(&self, position: usize, form: u8) -> Option<Name> {
        let (first, blocks) = (self.outline.handles.first()?, self.outline.handles.len() as u32);
        let position = u32::from(u16::try_from(position).ok()?);
        Some(tagged(self.table.name(*first), (position << 16) | (u32::from(form) << 8) | (blocks << 1)))
    }

    /// The values at a position of its rows, if they are cached in this form. The caller numbers the forms.
    pub fn column(&self, position: usize, form: u8) -> Option<Rc<PackedColumn>> {
        let memory = &self.table.store().memory;
        let Content::Column(column) = memory.cache.find(self.column_name(position, form)?)? else { return None };
        memory.reads().cached_columns.update(|count| count + 1);
        Some(column)
    }

    /// Offers a column to the cache. It must depend on nothing but the stored rows, the position and the form.
    pub fn cache_column(&self, position: usize, form: u8, column: Rc<PackedColumn>) {
        let memory = &self.table.store().memory;
        memory.reads().decoded_columns.update(|count| count + 1);
        if let Some(name) = self.column_name(position, form) {
            memory.cache.insert(name, Content::Column(column));
        }
    }

    /// Takes the blocks that are in memory; false if [`Segment::load`] has to read some.
    pub fn take_cached_blocks(&mut self) -> bool {
        let rest = &self.outline.handles[self.blocks.len()..];
        self.blocks.extend(rest.iter().map_while(|handle| self.table.cached_data(*handle)));
        self.blocks.len() == self.outline.handles.len()
    }

    /// Reads the blocks that it lacks. If all that is needed of them will be cached as columns, they displace nothing in the cache.
    pub async fn load(&mut self, is_for_columns: bool) -> Result<()> {
        let keep = !is_for_columns || !self.table.store().memory.cache.is_nearly_full();
        while !self.take_cached_blocks() {
            let loaded = self.table.load_data(&self.outline.handles[self.blocks.len()..], keep).await?;
            self.blocks.extend(loaded);
        }
        Ok(())
    }

    /// The values of its entries in key order, once it has all blocks.
    pub fn values(&self) -> Result<Vec<&[u8]>> {
        let mut values = Vec::with_capacity(self.rows());
        for (block, handle) in self.blocks.iter().zip(&self.outline.handles) {
            block.plain_values(&mut values).map_err(self.table.damage(handle.offset))?;
        }
        Ok(values)
    }
}
