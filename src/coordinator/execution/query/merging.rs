//! Feeds a merge from the sorted streams of an exchange.

use super::gather::note;
use crate::{
    base::{batch::Batch, limits::SHORT_BATCH_BYTES},
    error::{Error, Result},
    fragment::FragmentStream,
    sql::execute::{Measurements, Step, memory::Held, merge::Merge},
};

/// A batch of a merged stream with fewer rows is short.
const SHORT_MERGE_ROWS: usize = 256;

/// Sorted streams and their merge.
pub(crate) struct Merging {
    merge: Merge,
    pub streams: Vec<FragmentStream>,
    /// A batch of this core's own stream, by number, that was read while another one was waited for.
    ahead: Option<(usize, Option<Batch>)>,
    /// False after a short batch of that stream: few rows are wanted, and it may have given enough.
    reads_ahead: bool,
    /// Memory of the merge.
    held: Held,
}

impl Merging {
    pub fn new(merge: Merge, streams: Vec<FragmentStream>, held: Held) -> Merging {
        Merging { merge, streams, ahead: None, reads_ahead: true, held }
    }

    pub async fn next(&mut self, batch_bytes: usize, mut measured: Option<&mut Measurements>) -> Result<Option<Batch>> {
        loop {
            match self.merge.next_within(batch_bytes)? {
                Step::Batch(batch) => return Ok(Some(batch)),
                Step::Done => return Ok(None),
                Step::Spill => return Err(Error::internal("a merge puts nothing aside")),
                Step::Need(stream) => {
                    let batch = self.next_of(stream).await?;
                    if batch.is_none() {
                        note(&mut self.streams[stream], measured.as_deref_mut());
                    }
                    if self.streams[stream].is_local() {
                        self.reads_ahead = batch
                            .as_ref()
                            .is_some_and(|it| it.rows >= SHORT_MERGE_ROWS || it.bytes() >= SHORT_BATCH_BYTES);
                    }
                    self.merge.feed(stream, batch)?;
                    self.held.change(self.merge.bytes());
                }
            }
        }
    }

    /// The next batch of a stream. This core works on its own rows before it waits for another one.
    async fn next_of(&mut self, number: usize) -> Result<Option<Batch>> {
        if let Some((_, batch)) = self.ahead.take_if(|(ahead, _)| *ahead == number) {
            return Ok(batch);
        }
        let local = self.streams.iter().position(FragmentStream::is_local).filter(|&local| local != number);
        if let Some(local) = local
            && self.reads_ahead
            && self.ahead.is_none()
            && !self.streams[number].is_ready()
        {
            self.ahead = Some((local, self.streams[local].next().await?));
        }
        self.streams[number].next().await
    }
}
