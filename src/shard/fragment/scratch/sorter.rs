//! An external merge sort of keys with values.
//!
//! A merge holds one block of each run. A long value has a block of its own, which is read only when its key comes out.
//!
//! ```text
//! block   record*
//! record  key | value | block of the value, or 0        each a varint, or bytes behind their length
//! ```

use super::{Scratch, ScratchFile};
use crate::{
    base::{
        boxed::boxed,
        varint::{Reader, put_bytes, put_number},
    },
    error::{Error, Result},
    sql::execute::{memory::Held, spill::BlockId},
};
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    ops::Range,
};

/// The most memory of a run that is being collected. It is sorted without a yield.
const RUN_BYTES_MAX: usize = 2 << 20;
/// It takes at most this part of the core's budget.
const BUDGET_PART: usize = 16;
const RUNS_MERGED: usize = 32;
const BLOCK_BYTES_MIN: usize = 3 << 10;
/// The run whose blocks are the long values.
const LONG_VALUES: u32 = 0;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    key: Vec<u8>,
    value: Vec<u8>,
    long_value: u32,
}

/// Records in order: those of `loaded`, and then those of the blocks.
#[derive(Default)]
struct Run {
    number: u32,
    blocks: Range<u32>,
    loaded: VecDeque<Record>,
}

impl Run {
    async fn next(&mut self, file: &mut ScratchFile) -> Result<Option<Record>> {
        if self.loaded.is_empty()
            && let Some(index) = self.blocks.next()
        {
            let block = boxed(file.read(BlockId { run: self.number, index })).await?;
            let mut reader = Reader(&block);
            while !reader.0.is_empty() {
                let ((key, value), long_value) = (reader.bytes().zip(reader.bytes()).zip(reader.number()))
                    .ok_or_else(|| Error::internal("a block of sorted records cannot be read"))?;
                self.loaded.push_back(Record { key: key.to_vec(), value: value.to_vec(), long_value });
            }
        }
        Ok(self.loaded.pop_front())
    }
}

struct Merge {
    runs: Vec<Run>,
    /// The least record of each run, with the run's place.
    heads: BinaryHeap<Reverse<(Record, usize)>>,
}

impl Merge {
    async fn new(mut runs: Vec<Run>, file: &mut ScratchFile) -> Result<Merge> {
        let mut heads = BinaryHeap::new();
        for (place, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next(file).await?.map(|record| Reverse((record, place))));
        }
        Ok(Merge { runs, heads })
    }

    async fn next(&mut self, file: &mut ScratchFile) -> Result<Option<Record>> {
        let Some(Reverse((least, place))) = self.heads.pop() else { return Ok(None) };
        self.heads.extend(self.runs[place].next(file).await?.map(|record| Reverse((record, place))));
        Ok(Some(least))
    }
}

/// Takes keys with values in any order. After an error it must not be used again.
pub struct Sorter {
    file: ScratchFile,
    block_bytes: usize,
    recent: Vec<Record>,
    held: Held,
    runs: VecDeque<Run>,
    latest_run: u32,
    long_values: u32,
}

impl Sorter {
    pub fn new(scratch: &Scratch) -> Sorter {
        let run_bytes = RUN_BYTES_MAX.min(scratch.budget().limit() / BUDGET_PART);
        Sorter {
            file: scratch.file(u64::MAX),
            block_bytes: BLOCK_BYTES_MIN.max(run_bytes / RUNS_MERGED),
            recent: Vec::new(),
            held: scratch.budget().hold(0),
            runs: VecDeque::new(),
            latest_run: LONG_VALUES,
            long_values: 0,
        }
    }

    /// Adds a record. Keys may repeat.
    pub async fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        let mut record = Record { key, value, long_value: 0 };
        if record.value.len() > self.block_bytes {
            self.long_values += 1;
            record.long_value = self.long_values;
            let id = BlockId { run: LONG_VALUES, index: record.long_value };
            self.file.write(id, &std::mem::take(&mut record.value)).await?;
        }
        self.held.change(self.held.bytes() + size_of::<Record>() + record.key.capacity() + record.value.capacity());
        self.recent.push(record);
        if self.held.bytes() >= RUNS_MERGED * self.block_bytes {
            let recent = self.take_recent();
            boxed(self.write_merged(vec![recent])).await?;
            self.held.change(0);
        }
        Ok(())
    }

    /// Ends the input.
    pub async fn finish(mut self) -> Result<Sorted> {
        self.held.change(self.held.bytes() + self.runs.len().min(RUNS_MERGED) * self.block_bytes);
        while self.runs.len() > RUNS_MERGED {
            let count = RUNS_MERGED.min(self.runs.len() - RUNS_MERGED + 1);
            let oldest = Vec::from_iter(self.runs.drain(..count));
            boxed(self.write_merged(oldest)).await?;
        }
        let recent = self.take_recent();
        let merge = Merge::new(self.runs.into_iter().chain([recent]).collect(), &mut self.file).await?;
        Ok(Sorted { file: self.file, merge, _held: self.held })
    }

    fn take_recent(&mut self) -> Run {
        self.recent.sort_unstable();
        Run { loaded: std::mem::take(&mut self.recent).into(), ..Run::default() }
    }

    async fn write_merged(&mut self, runs: Vec<Run>) -> Result<()> {
        self.latest_run += 1;
        let mut run = Run { number: self.latest_run, ..Run::default() };
        let (mut merge, mut block) = (Merge::new(runs, &mut self.file).await?, Vec::new());
        while let Some(record) = merge.next(&mut self.file).await? {
            put_bytes(&record.key, &mut block);
            put_bytes(&record.value, &mut block);
            put_number(record.long_value.into(), &mut block);
            if block.len() >= self.block_bytes || merge.heads.is_empty() {
                self.file.write(BlockId { run: run.number, index: run.blocks.end }, &block).await?;
                run.blocks.end += 1;
                block.clear();
            }
        }
        self.runs.push_back(run);
        Ok(())
    }
}

/// The records of a [`Sorter`] in the order of their keys.
pub struct Sorted {
    file: ScratchFile,
    merge: Merge,
    _held: Held,
}

impl Sorted {
    /// The key that comes next.
    pub fn peek(&self) -> Option<&[u8]> {
        self.merge.heads.peek().map(|Reverse((record, _))| record.key.as_slice())
    }

    /// The next key and value, if the key begins with `prefix`.
    pub async fn next_with(&mut self, prefix: &[u8]) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        if !self.peek().is_some_and(|key| key.starts_with(prefix)) {
            return Ok(None);
        }
        self.file.scratch.0.env.yield_if_needed().await;
        let Some(mut record) = self.merge.next(&mut self.file).await? else { return Ok(None) };
        if record.long_value != 0 {
            record.value = boxed(self.file.read(BlockId { run: LONG_VALUES, index: record.long_value })).await?;
        }
        Ok(Some((record.key, record.value)))
    }
}
