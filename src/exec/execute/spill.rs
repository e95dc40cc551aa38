//! Rows outside of memory, as operators see them: runs of batches that are written, and read again.
//!
//! An operator does no I/O. It leaves what is to be done in [`Spill`] and answers [`Step::Spill`]; the
//! executor's driver carries it out in order, hands back what was read, and asks again. A block's place is free once it was
//! read. What happens to runs that nobody read to their end is the driver's business: it drops all of them together.

use super::{Step, memory::Memory};
use crate::{
    base::{
        batch::{Batch, rows_within},
        fiber,
        limits::{SPILL_BLOCK_BYTES_MAX, SPILL_BLOCK_BYTES_MIN, SPILL_BLOCK_ROWS_MAX},
    },
    error::Result,
};

/// Names a block of an executor: the run it is in, and which of its blocks it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockId {
    pub run: u32,
    pub index: u32,
}

/// What a driver is to do.
#[derive(Debug)]
pub enum Work {
    /// Keep these bytes.
    Write(BlockId, Vec<u8>),
    /// Give back the bytes that were kept under this name; they are not asked for again.
    Read(BlockId),
    /// The same, but they stay.
    Peek(BlockId),
    /// They are not needed any more.
    Discard(BlockId),
    /// Give the block of this index from the file of a materialized WITH query or of a work table, which has this number.
    ReadShared(BlockId, u64),
    /// Add a block to the work table that the next run of this source reads.
    WriteWorkTable(usize, Vec<u8>),
}

/// What operators want to have done, and what was done.
#[derive(Debug, Default)]
pub struct Spill {
    runs: u32,
    work: Vec<Work>,
    /// Bytes of `work`, and of what the driver is writing.
    leaving_bytes: usize,
    found: Vec<(BlockId, Vec<u8>)>,
}

/// Batches outside of memory, to be read once in the order they were written.
#[derive(Debug, Default)]
pub struct Run {
    /// Given when the first block is written.
    number: Option<u32>,
    written: u32,
    read: u32,
    pub rows: u64,
    pub bytes: u64,
}

/// What came of asking for the next batch of a run.
pub enum Fetched {
    Batch(Batch),
    /// The driver has to read first.
    Wait,
    End,
}

impl Run {
    /// Whether no block is left to read.
    pub fn is_read(&self) -> bool {
        self.read >= self.written
    }
}

impl From<Fetched> for Step {
    fn from(fetched: Fetched) -> Step {
        match fetched {
            Fetched::Batch(batch) => Step::Batch(batch),
            Fetched::Wait => Step::Spill,
            Fetched::End => Step::Done,
        }
    }
}

/// The size of the blocks of an operator that may hold so many bytes: it has some of them in memory at once.
pub(crate) fn block_bytes(operator_bytes: usize) -> usize {
    (operator_bytes / 64).clamp(SPILL_BLOCK_BYTES_MIN, SPILL_BLOCK_BYTES_MAX)
}

impl Spill {
    /// Whether the driver has something to do.
    pub fn has_work(&self) -> bool {
        !self.work.is_empty()
    }

    /// What the driver is to do.
    pub fn take_work(&mut self) -> Vec<Work> {
        std::mem::take(&mut self.work)
    }

    /// The driver has done it.
    pub fn done(&mut self, memory: &mut Memory) {
        memory.shrink(std::mem::take(&mut self.leaving_bytes));
    }

    /// The driver has read this.
    pub fn put_found(&mut self, block: BlockId, bytes: Vec<u8>) {
        self.found.push((block, bytes));
    }

    /// Adds rows to a run.
    pub fn write(&mut self, run: &mut Run, batch: &Batch, memory: &mut Memory) {
        let (number, bytes) = (self.number_of(run), self.encoded(batch, memory));
        run.rows += batch.rows as u64;
        run.bytes += bytes.len() as u64;
        self.work.push(Work::Write(BlockId { run: number, index: run.written }, bytes));
        run.written += 1;
    }

    /// Adds records to the work table that the next run of a source reads. Gives the bytes that are written.
    pub fn write_work_table(&mut self, source: usize, records: &Batch, memory: &mut Memory) -> u64 {
        let bytes = self.encoded(records, memory);
        let written = bytes.len() as u64;
        self.work.push(Work::WriteWorkTable(source, bytes));
        written
    }

    /// The bytes of a block, which count as memory until the driver has written them.
    fn encoded(&mut self, batch: &Batch, memory: &mut Memory) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(batch.bytes() + batch.bytes() / 8);
        batch.encode(&mut bytes);
        fiber::charge(bytes.len());
        self.leaving_bytes += bytes.len();
        memory.add(bytes.len());
        bytes
    }

    /// The next batch of a run.
    pub fn read(&mut self, run: &mut Run) -> Result<Fetched> {
        let Some(number) = run.number.filter(|_| run.read < run.written) else { return Ok(Fetched::End) };
        let fetched = self.fetch(BlockId { run: number, index: run.read }, Work::Read)?;
        run.read += u32::from(matches!(fetched, Fetched::Batch(_)));
        Ok(fetched)
    }

    /// Any batch of a run, which stays in it.
    pub fn peek(&mut self, run: &Run, index: u32) -> Result<Fetched> {
        let Some(number) = run.number.filter(|_| index < run.written) else { return Ok(Fetched::End) };
        self.fetch(BlockId { run: number, index }, Work::Peek)
    }

    /// A batch from the file of a materialized WITH query or of a work table. `reader` names the requests of one operator.
    pub fn read_shared(&mut self, reader: &mut Run, file: u64, blocks: u32) -> Result<Fetched> {
        if reader.read >= blocks {
            return Ok(Fetched::End);
        }
        let block = BlockId { run: self.number_of(reader), index: reader.read };
        let fetched = self.fetch(block, |block| Work::ReadShared(block, file))?;
        reader.read += u32::from(matches!(fetched, Fetched::Batch(_)));
        Ok(fetched)
    }

    /// Frees the blocks of a run that were not read.
    pub fn discard(&mut self, run: Run) {
        if let Some(number) = run.number {
            self.work.extend((run.read..run.written).map(|index| Work::Discard(BlockId { run: number, index })));
        }
    }

    fn number_of(&mut self, run: &mut Run) -> u32 {
        *run.number.get_or_insert_with(|| {
            self.runs += 1;
            self.runs
        })
    }

    /// A block that the driver has read, or else a request for it.
    fn fetch(&mut self, block: BlockId, request: impl FnOnce(BlockId) -> Work) -> Result<Fetched> {
        let Some(place) = self.found.iter().position(|(found, _)| *found == block) else {
            self.work.push(request(block));
            return Ok(Fetched::Wait);
        };
        let (_, bytes) = self.found.swap_remove(place);
        fiber::charge(bytes.len());
        Batch::decode(&bytes).map(Fetched::Batch)
    }
}

/// Collects rows for a run into blocks.
#[derive(Debug, Default)]
pub(crate) struct RunWriter {
    run: Run,
    rows: Batch,
    bytes: usize,
}

impl RunWriter {
    /// Adds rows; gives blocks that are full to the driver.
    pub fn push(&mut self, batch: &Batch, spill: &mut Spill, memory: &mut Memory) {
        if batch.rows == 0 {
            return;
        }
        self.bytes += batch.bytes();
        self.rows.append(batch);
        if self.bytes >= block_bytes(memory.spilling_bytes()) || self.rows.rows >= SPILL_BLOCK_ROWS_MAX {
            self.flush(spill, memory);
        }
    }

    /// The same for more rows than a block should have.
    pub fn push_blocks(&mut self, batch: &Batch, spill: &mut Spill, memory: &mut Memory) {
        let mut start = 0;
        while start < batch.rows {
            let next = start..batch.rows.min(start + SPILL_BLOCK_ROWS_MAX);
            let count = rows_within(&batch.columns, next, block_bytes(memory.operator_bytes()));
            self.push(&batch.slice(start, count), spill, memory);
            start += count;
        }
    }

    /// Bytes that are collected here.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn flush(&mut self, spill: &mut Spill, memory: &mut Memory) {
        if self.rows.rows > 0 {
            spill.write(&mut self.run, &self.rows, memory);
            self.rows = Batch::default();
            self.bytes = 0;
        }
    }

    /// The run, with all rows in it.
    pub fn finish(mut self, spill: &mut Spill, memory: &mut Memory) -> Run {
        self.flush(spill, memory);
        self.run
    }
}

/// What an operator needed, for EXPLAIN ANALYZE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The most it held.
    pub memory_bytes: u64,
    /// Bytes it put aside, also those that it put aside again.
    pub disk_bytes: u64,
    /// Parts that it has worked off one after the other; 1 if all fitted in memory.
    pub parts: u32,
}

impl Usage {
    /// Adds what the same operator needed on another core.
    pub fn add(&mut self, other: Usage) {
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.disk_bytes += other.disk_bytes;
        self.parts = self.parts.max(other.parts);
    }

    /// It holds so much now.
    pub fn note_memory(&mut self, bytes: usize) {
        self.memory_bytes = self.memory_bytes.max(bytes as u64);
    }
}
