//! Brings sorted streams together into one sorted stream.
//!
//! Like an executor it does no I/O: [`Merge::next`] says which stream must be fed. Equal rows come in the order of the
//! streams. Rows go out in batches that are as large as the batches at hand allow.
//!
//! The streams that have a row at hand form a heap by their next rows.

use super::{Step, keys::SortColumns, sort::key_columns};
use crate::{
    base::{
        batch::{Batch, Column, Pick},
        limits::{BATCH_BYTES, BATCH_ROWS},
    },
    error::{Error, Result},
    sql::{expr::Context, plan::SortKey},
};
use std::{cmp::Ordering, collections::VecDeque, sync::Arc};

/// The merge of some streams.
pub struct Merge {
    keys: Vec<SortKey>,
    context: Arc<Context>,
    streams: Vec<Stream>,
    /// Streams with a row at hand; the one whose row is next stands first.
    heap: Vec<usize>,
}

#[derive(Default)]
struct Stream {
    /// The batch being read, with its keys.
    current: Option<(Batch, SortColumns)>,
    /// What these hold.
    bytes: usize,
    /// Bytes of one of its rows, on average.
    row_bytes: usize,
    /// The next row of it.
    row: usize,
    waiting: VecDeque<Batch>,
    ended: bool,
}

impl Merge {
    /// Prepares to merge `streams` streams that are each sorted by `keys`.
    pub fn new(keys: Vec<SortKey>, streams: usize, context: Arc<Context>) -> Merge {
        Merge { keys, context, streams: (0..streams).map(|_| Stream::default()).collect(), heap: Vec::new() }
    }

    /// Gives a stream its next batch, or tells that it has ended (`None`).
    pub fn feed(&mut self, stream: usize, batch: Option<Batch>) -> Result<()> {
        let Some(stream) = self.streams.get_mut(stream) else {
            return Err(Error::internal(format!("there is no stream {stream} to feed")));
        };
        match batch {
            Some(batch) if batch.rows > 0 => stream.waiting.push_back(batch),
            Some(_) => {}
            None => stream.ended = true,
        }
        Ok(())
    }

    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        let bytes = |stream: &Stream| stream.bytes + stream.waiting.iter().map(Batch::bytes).sum::<usize>();
        self.streams.iter().map(bytes).sum()
    }

    /// More rows, or the stream that must be fed first.
    pub fn next(&mut self) -> Result<Step> {
        self.next_within(BATCH_BYTES)
    }

    /// The same with a batch that ends at about so many bytes.
    pub fn next_within(&mut self, batch_bytes: usize) -> Result<Step> {
        for number in 0..self.streams.len() {
            if self.streams[number].current.is_some() {
                continue;
            }
            match self.streams[number].waiting.pop_front() {
                Some(batch) => self.begin(number, batch)?,
                None if !self.streams[number].ended => return Ok(Step::Need(number)),
                None => {}
            }
        }
        let picks = self.choose(batch_bytes);
        Ok(if picks.is_empty() { Step::Done } else { Step::Batch(self.collect(&picks)) })
    }

    /// Takes up a stream's next batch.
    fn begin(&mut self, number: usize, batch: Batch) -> Result<()> {
        let keys: Vec<&SortKey> = self.keys.iter().collect();
        let columns = key_columns(&self.keys, &batch, &self.context)?;
        let stream = &mut self.streams[number];
        let batch_bytes = batch.bytes();
        stream.row_bytes = batch_bytes / batch.rows.max(1);
        stream.bytes = batch_bytes + columns.iter().map(Column::bytes).sum::<usize>();
        stream.current = Some((batch, SortColumns::new(columns, &keys)));
        stream.row = 0;
        self.heap.push(number);
        let mut place = self.heap.len() - 1;
        while place > 0 && self.comes_before(self.heap[place], self.heap[(place - 1) / 2]) {
            self.heap.swap(place, (place - 1) / 2);
            place = (place - 1) / 2;
        }
        Ok(())
    }

    /// Picks rows in order until a stream's batch is used up: after that, its next row is unknown.
    fn choose(&mut self, batch_bytes: usize) -> Vec<Pick> {
        let (mut picks, mut bytes) = (Vec::with_capacity(BATCH_ROWS), 0);
        while picks.len() < BATCH_ROWS && bytes < batch_bytes {
            let Some(&number) = self.heap.first() else { break };
            let stream = &mut self.streams[number];
            picks.push((number as u32, stream.row as u32));
            stream.row += 1;
            bytes += stream.row_bytes;
            let used_up = stream.current.as_ref().is_some_and(|(batch, _)| stream.row >= batch.rows);
            if used_up {
                self.heap.swap_remove(0);
            }
            self.sink();
            if used_up {
                break;
            }
        }
        picks
    }

    /// Brings the first of the heap to its place.
    fn sink(&mut self) {
        let mut place = 0;
        loop {
            let (left, right) = (2 * place + 1, 2 * place + 2);
            let Some(&child) = self.heap.get(left) else { return };
            let first = match self.heap.get(right) {
                Some(&other) if self.comes_before(other, child) => right,
                _ => left,
            };
            if !self.comes_before(self.heap[first], self.heap[place]) {
                return;
            }
            self.heap.swap(place, first);
            place = first;
        }
    }

    /// Whether the next row of one stream goes before that of another.
    fn comes_before(&self, a: usize, b: usize) -> bool {
        let (a_stream, b_stream) = (&self.streams[a], &self.streams[b]);
        let order = match (&a_stream.current, &b_stream.current) {
            (Some((_, a_keys)), Some((_, b_keys))) => a_keys.compare_with(a_stream.row, b_keys.columns(), b_stream.row),
            _ => Ordering::Equal,
        };
        order.then(a.cmp(&b)).is_lt()
    }

    /// Copies the picked rows, and lets go of batches that are used up.
    fn collect(&mut self, picks: &[Pick]) -> Batch {
        let nothing = Batch::default();
        let at_hand = self.streams.iter().map(|stream| stream.current.as_ref().map(|(batch, _)| batch));
        // Nothing is picked from streams without rows at hand, but all are to have the same shape.
        let some = at_hand.clone().flatten().next().unwrap_or(&nothing);
        let batches: Vec<&Batch> = at_hand.map(|batch| batch.unwrap_or(some)).collect();
        let out = match picks {
            [first, .., last] if picks.iter().all(|pick| pick.0 == first.0) => {
                batches[first.0 as usize].slice(first.1 as usize, (last.1 - first.1) as usize + 1)
            }
            _ => Batch::interleave(&batches, picks),
        };
        for stream in &mut self.streams {
            if stream.current.as_ref().is_some_and(|(batch, _)| stream.row >= batch.rows) {
                (stream.current, stream.bytes) = (None, 0);
            }
        }
        out
    }
}
