//! The writer task: one batch at a time to the device.

use super::{Inner, LogPosition, SOON, append::Batch, segment::Segment};
use crate::error::Error;
use futures_lite::future;
use std::{pin::pin, rc::Rc};

/// Runs until the log is stopped and everything appended is durable.
pub(super) async fn run(inner: Rc<Inner>) {
    let mut current: Option<Segment> = None;
    loop {
        if inner.wanted.get() > inner.durable.get() && inner.appender.borrow().sealed_end() == 0 {
            inner.env.gather().await;
        }
        let wanted = inner.stopping.get() || inner.wanted.get() > inner.durable.get();
        let halted = inner.halts.get() > 0;
        let batch = if wanted && !halted { inner.appender.borrow_mut().take() } else { None };
        match batch {
            Some(batch) => {
                inner.writing.set(true);
                let segment = match &current {
                    Some(segment) if segment.contains(batch.start) => segment,
                    _ => {
                        // A file that is removed keeps its disk space while it is open.
                        current = None;
                        &*current.insert(inner.segment_for(batch.start).await)
                    }
                };
                inner.write(segment, batch).await;
                inner.writing.set(false);
                inner.progress.set();
            }
            None if inner.stopping.get() && !halted => break,
            None if inner.soon.get() => {
                if inner.env.timeout(SOON, inner.write_wanted.wait()).await.is_none() {
                    inner.soon.set(false);
                    inner.wanted.set(inner.appender.borrow().end());
                }
            }
            None => inner.write_wanted.wait().await,
        }
    }
    inner.writer_ended.set(true);
    inner.waiters.end();
    inner.progress.set();
    inner.prepare_wanted.set();
}

impl Inner {
    async fn write(&self, segment: &Segment, batch: Batch) {
        let (start, end) = (batch.start, batch.end());
        let buffer = batch.writer.finish();
        let (bytes, began) = (buffer.len() as u64, self.env.recently());
        // The segment is open for synchronous writes: when this returns, the bytes are on the device.
        let mut writing = pin!(segment.file.write_at(start - segment.base, buffer));
        let written = match future::poll_once(&mut writing).await {
            Some(written) => written,
            None => {
                if let Some(work) = &*self.meanwhile.borrow() {
                    work(LogPosition(end));
                }
                writing.await
            }
        };
        match written {
            Ok(memory) => self.appender.borrow_mut().give_back(memory, (end - start) as usize),
            Err(error) => {
                let doing = format!("cannot write the log segment {}", segment.path.display());
                self.env.halt(&Error::io(doing, error).to_string()).await;
            }
        }
        self.sync_latency.observe_duration(self.env.now().saturating_sub(began));
        self.count(|statistics| {
            statistics.writes += 1;
            statistics.written_bytes += bytes;
        });
        self.durable.set(end);
        self.waiters.wake(end);
    }

    /// The segment that holds a position, waiting until it is made if need be.
    async fn segment_for(&self, position: u64) -> Segment {
        loop {
            let found = self.segments.borrow().iter().rev().find(|segment| segment.contains(position)).cloned();
            match found {
                Some(segment) => return segment,
                None => {
                    self.prepare_wanted.set();
                    self.prepared.wait().await;
                }
            }
        }
    }
}
