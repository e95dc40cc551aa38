//! A list of rows that moves to a temporary file when it outgrows its share of memory, like PostgreSQL's tuplestore.
//!
//! Rows are numbered from 0 and grouped in blocks. The older blocks are in the file and the newer ones in memory, which is charged to
//! the core's budget. A store that stays small opens no file and encodes nothing.
//!
//! A write that fails or is cancelled leaves its rows in memory, so a store that outlives the statement loses none.

use super::{Scratch, ScratchFile, shared::SharedFile};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, value_bytes},
        boxed::boxed,
        limits::BATCH_ROWS,
        value::Value,
    },
    error::{Error, Result},
    sql::{
        execute::{memory::Held, spill::BlockId},
        expr::context::SpilledRows,
    },
};
use std::{collections::VecDeque, fmt};

/// A block takes further rows until it has this size.
const BLOCK_BYTES: usize = 64 << 10;
/// The part of a core's budget that one store may hold. A statement can have several, beside its operators.
const BUDGET_PART: usize = 8;

/// What a session's settings allow one store.
#[derive(Clone, Copy, Debug)]
pub struct SpillLimits {
    /// `work_mem`.
    pub memory_bytes: usize,
    /// `temp_file_limit`.
    pub file_bytes: u64,
}

impl SpillLimits {
    /// Whether a store that holds so much should spill: it is over its share, or the core is short of memory.
    pub(super) fn is_exceeded(self, bytes: usize, scratch: &Scratch) -> bool {
        let budget = scratch.budget();
        let share = self.memory_bytes.min(budget.limit() / BUDGET_PART);
        bytes >= BLOCK_BYTES && (bytes > share || budget.used() > budget.limit() / 2)
    }
}

struct Block {
    /// The number of the row that follows it.
    end: u64,
    rows: usize,
    /// `None` once it is in the file.
    batch: Option<Batch>,
    /// The memory of `batch`.
    bytes: usize,
}

impl Block {
    fn start(&self) -> u64 {
        self.end - self.rows as u64
    }

    fn has_room_for(&self, rows: usize) -> bool {
        self.batch.is_some() && self.bytes < BLOCK_BYTES && self.rows + rows <= BATCH_ROWS
    }
}

/// Rows of one shape, in the order in which they were added.
pub struct RowStore {
    scratch: Scratch,
    limits: SpillLimits,
    blocks: VecDeque<Block>,
    /// How many blocks before these were released.
    released: usize,
    len: u64,
    /// The memory of all batches in `blocks`.
    bytes: usize,
    file: Option<SharedFile>,
    /// The block of the file that is being read, with its memory.
    cached: Option<Box<(BlockId, Batch, Held)>>,
    held: Held,
}

impl RowStore {
    pub fn new(scratch: &Scratch, limits: SpillLimits) -> RowStore {
        let (scratch, held, blocks) = (scratch.clone(), scratch.budget().hold(0), VecDeque::new());
        RowStore { scratch, limits, blocks, released: 0, len: 0, bytes: 0, file: None, cached: None, held }
    }

    /// For a store that outlives a change of the settings.
    pub fn set_limits(&mut self, limits: SpillLimits) {
        self.limits = limits;
    }

    /// The number that the next row gets. Released rows count.
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether it has begun to use a file.
    pub fn has_spilled(&self) -> bool {
        self.file.is_some()
    }

    /// Adds rows. Fails with 53400 beyond `temp_file_limit`, and with 53100 on a full disk.
    pub async fn push(&mut self, batch: Batch) -> Result<()> {
        let (rows, bytes) = (batch.rows, batch.bytes());
        if rows == 0 {
            return Ok(());
        }
        match self.open_batch(rows).filter(|_| bytes < BLOCK_BYTES) {
            Some(last) => last.append(&batch),
            None => self.begin_block(batch),
        }
        self.count(rows, bytes);
        if self.is_full() { boxed(self.spill()).await } else { self.held.grow(0) }
    }

    /// Adds a row to a store whose only column has values of any type, such as records.
    pub async fn push_value(&mut self, value: Value) -> Result<()> {
        let bytes = value_bytes(&value);
        if self.open_batch(1).is_none() {
            self.begin_block(Batch::from_columns(vec![Column { data: ColumnData::Values(Vec::new()), nulls: None }]));
        }
        self.open_batch(1).ok_or_else(lost)?.push_row([value]);
        self.count(1, bytes);
        if self.is_full() { boxed(self.spill()).await } else { self.held.grow(0) }
    }

    /// Up to `rows_max` rows from number `position` on, and fewer where a block ends. `None` after the last row.
    pub async fn read(&mut self, position: u64, rows_max: usize) -> Result<Option<Batch>> {
        let place = self.blocks.partition_point(|block| block.end <= position);
        let Some(block) = self.blocks.get(place) else { return Ok(None) };
        let start = position.checked_sub(block.start()).ok_or_else(lost)? as usize;
        let (count, id) = (rows_max.min(block.rows - start), self.id_of(place));
        if let Some(batch) = &block.batch {
            return Ok(Some(batch.slice(start, count)));
        }
        let cached = match self.cached.take().filter(|cached| cached.0 == id) {
            Some(cached) => cached,
            None => {
                let batch = boxed(self.load(place)).await?;
                if count == batch.rows {
                    return Ok(Some(batch));
                }
                let held = self.scratch.budget().hold(batch.bytes());
                Box::new((id, batch, held))
            }
        };
        Ok(Some(self.cached.insert(cached).1.slice(start, count)))
    }

    /// Removes the first block and gives its rows, for a reader that needs each row once. The other rows keep their numbers.
    pub async fn pop(&mut self) -> Result<Option<Batch>> {
        let Some(block) = self.blocks.front_mut() else { return Ok(None) };
        let batch = match block.batch.take() {
            Some(batch) => batch,
            None => boxed(self.load(0)).await?,
        };
        self.free(0);
        self.blocks.pop_front();
        self.released += 1;
        self.charge();
        Ok(Some(batch))
    }

    /// Drops the rows from number `len` on.
    pub fn truncate(&mut self, len: u64) {
        while self.blocks.back().is_some_and(|block| block.start() >= len) {
            self.free(self.blocks.len() - 1);
            self.blocks.pop_back();
        }
        if let Some(block) = self.blocks.back_mut().filter(|block| block.end > len) {
            (block.rows, block.end) = ((len - block.start()) as usize, len);
            if let Some(batch) = &mut block.batch {
                *batch = batch.slice(0, block.rows);
                self.bytes -= block.bytes;
                block.bytes = batch.bytes();
                self.bytes += block.bytes;
            }
        }
        self.len = self.len.min(len);
        self.charge();
    }

    /// Moves all rows to the file.
    pub async fn spill(&mut self) -> Result<()> {
        self.cached = None;
        for place in self.blocks.partition_point(|block| block.batch.is_none())..self.blocks.len() {
            let (id, mut bytes) = (self.id_of(place), Vec::with_capacity(self.blocks[place].bytes));
            self.blocks[place].batch.as_ref().ok_or_else(lost)?.encode(&mut bytes);
            self.file_mut()?.write(id, &bytes).await?;
            self.blocks[place].batch = None;
            self.bytes -= std::mem::take(&mut self.blocks[place].bytes);
            self.charge();
        }
        Ok(())
    }

    /// Lets the executors of this core read all rows, until the store is changed or dropped. Gives the number of the file and how many
    /// blocks it has. No row may have been removed.
    pub async fn share(&mut self) -> Result<(u64, u32)> {
        self.spill().await?;
        Ok((self.file.as_mut().map_or(0, SharedFile::publish), self.blocks.len() as u32))
    }

    /// The same for as long as a copy of the result lives. `None` if it has no rows.
    pub async fn into_shared(mut self) -> Result<Option<SpilledRows>> {
        self.spill().await?;
        let blocks = self.blocks.len() as u32;
        Ok(self.file.map(|file| file.lease(blocks)))
    }

    /// The values of a store with one column, unless it has spilled.
    pub fn values_in_memory(&self) -> Option<Vec<Value>> {
        let columns = self.blocks.iter().filter_map(|block| block.batch.as_ref()?.columns.first());
        (!self.has_spilled()).then(|| columns.flat_map(|column| column.values()).collect())
    }

    /// The last batch, if so many more rows can join it.
    fn open_batch(&mut self, rows: usize) -> Option<&mut Batch> {
        self.blocks.back_mut().filter(|block| block.has_room_for(rows))?.batch.as_mut()
    }

    fn begin_block(&mut self, batch: Batch) {
        self.blocks.push_back(Block { end: self.len, rows: 0, batch: Some(batch), bytes: 0 });
    }

    /// Counts rows that were added to the last block.
    fn count(&mut self, rows: usize, bytes: usize) {
        self.len += rows as u64;
        self.bytes += bytes;
        if let Some(block) = self.blocks.back_mut() {
            (block.end, block.rows, block.bytes) = (self.len, block.rows + rows, block.bytes + bytes);
        }
        self.charge();
    }

    fn charge(&mut self) {
        self.held.change(self.bytes + self.blocks.len() * size_of::<Block>());
    }

    fn is_full(&self) -> bool {
        if self.has_spilled() { self.bytes >= BLOCK_BYTES } else { self.limits.is_exceeded(self.bytes, &self.scratch) }
    }

    fn id_of(&self, place: usize) -> BlockId {
        BlockId { run: 0, index: (self.released + place) as u32 }
    }

    fn file_mut(&mut self) -> Result<&mut ScratchFile> {
        let new = || SharedFile::new(self.scratch.file(self.limits.file_bytes));
        let file = self.file.get_or_insert_with(new).withdraw()?;
        file.bytes_max = self.limits.file_bytes;
        Ok(file)
    }

    async fn load(&self, place: usize) -> Result<Batch> {
        let batch = Batch::decode(&self.file.as_ref().ok_or_else(lost)?.read(self.id_of(place)).await?)?;
        // A truncation leaves the block in the file as it was.
        let rows = self.blocks[place].rows;
        Ok(if batch.rows > rows { batch.slice(0, rows) } else { batch })
    }

    /// Gives back the memory and the file space of a block that is about to be removed.
    fn free(&mut self, place: usize) {
        let id = self.id_of(place);
        self.bytes -= self.blocks[place].bytes;
        self.cached = None;
        if let Some(Ok(file)) = self.file.as_mut().map(SharedFile::withdraw) {
            file.discard(id);
        }
    }
}

impl fmt::Debug for RowStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RowStore").field("len", &self.len).finish_non_exhaustive()
    }
}

fn lost() -> Error {
    Error::internal("a row store was asked for rows that it does not have")
}
