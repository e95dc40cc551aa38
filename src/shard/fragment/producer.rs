//! The end of a stream where its fragment runs, for a reader on another core.
//!
//! The fragment stays ahead of its reader by a window of batches and of bytes. With nothing unacknowledged it may always send
//! one batch, however long. A scan of which few rows are wanted does not run ahead once it has sent those.

use super::{owner::Fragments, runner::Runner};
use crate::{
    base::{
        hash::HashMap,
        ids::{ShardId, TabletId},
        limits::{BATCH_ROWS, FRAGMENT_BATCHES_MAX},
    },
    env::{TaskClass, signal::Signal},
    error::{Effect, Error, Result},
    rpc::{FragmentRequest, Summary, mailbox::Answer},
    sql::plan::Node,
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
};

/// Batches that such a scan makes only when they are asked for, before it runs ahead like any other.
const ASKED_BATCHES: usize = 2;

/// Starts a task that runs a fragment for the stream `number` of another core.
pub(super) fn start(
    fragments: &Fragments,
    from: ShardId,
    number: u32,
    serial: u64,
    tablet: TabletId,
    request: FragmentRequest,
) {
    let producer = fragments.0.producers.borrow_mut().start(from, serial);
    let class = if request.in_background { TaskClass::Background } else { TaskClass::Query };
    let mut end = End { fragments: fragments.clone(), from, number, serial, result: None };
    let wanted = wanted_rows(&request.plan);
    // Made here, so that a transaction it writes for is known before anything that is sent later arrives.
    let driver = Runner::new(fragments, tablet, request);
    let work = async move {
        let fragments = end.fragments.clone();
        end.result = Some(match driver {
            Ok(driver) => drive(&fragments, driver, wanted, (from, number), &producer).await,
            Err(error) => Err(error),
        });
        drop(end);
    };
    fragments.env().spawn(class, work).detach();
}

/// The rows after which the reader is expected to stop, if no limit in the fragment ends it.
fn wanted_rows(mut plan: &Node) -> Option<usize> {
    loop {
        plan = match plan {
            Node::Scan(scan) => return Some(scan.first_rows).filter(|&rows| rows < BATCH_ROWS),
            Node::Filter { input, .. } | Node::Project { input, .. } => input,
            _ => return None,
        };
    }
}

/// Runs a driver to its end, as fast as the reader takes batches.
async fn drive(
    fragments: &Fragments,
    mut driver: Runner,
    wanted: Option<usize>,
    (from, number): (ShardId, u32),
    producer: &Producer,
) -> Result<Box<Summary>> {
    let peer = fragments.peer(from)?;
    let (mut sent_rows, mut asked_batches) = (0, 0);
    loop {
        let has_enough = wanted.is_some_and(|wanted| sent_rows >= wanted) && asked_batches < ASKED_BATCHES;
        asked_batches += usize::from(has_enough);
        // A reader that waits has acknowledged all batches.
        let batches_max = if has_enough { 1 } else { FRAGMENT_BATCHES_MAX };
        while !producer.has_room(batches_max, fragments.scratch().budget().window_bytes()) && !producer.cancelled.get()
        {
            producer.changed.wait().await;
        }
        if producer.cancelled.get() {
            return Ok(Box::default());
        }
        let cancelled = async {
            while !producer.cancelled.get() {
                producer.changed.wait().await;
            }
            Ok(None)
        };
        match futures_lite::future::or(driver.next(), cancelled).await? {
            None if producer.cancelled.get() => return Ok(Box::default()),
            None => return Ok(Box::new(driver.take_summary())),
            Some(batch) => {
                sent_rows += batch.rows;
                producer.unacknowledged.borrow_mut().push_back(batch.bytes());
                peer.mailbox.answer(Answer::Batch { from: fragments.core(), number, batch });
            }
        }
    }
}

/// Sends the end of a stream when it is dropped, so that the reader gets one also when the driver panicked.
struct End {
    fragments: Fragments,
    from: ShardId,
    number: u32,
    serial: u64,
    result: Option<Result<Box<Summary>>>,
}

impl Drop for End {
    fn drop(&mut self) {
        self.fragments.0.producers.borrow_mut().finish(self.from, self.serial);
        let result = self.result.take().unwrap_or_else(|| {
            Err(Error::internal("a part of the query failed inside the server").with_effect(Effect::Unknown))
        });
        if let Ok(peer) = self.fragments.peer(self.from) {
            peer.mailbox.answer(Answer::End { from: self.fragments.core(), number: self.number, result });
        }
    }
}

/// Fragments that run here for readers on other cores, by reader and serial.
#[derive(Default)]
pub(super) struct Producers(HashMap<(ShardId, u64), Rc<Producer>>);

#[derive(Default)]
pub(super) struct Producer {
    /// Bytes of each batch that the reader has not given credit for.
    unacknowledged: RefCell<VecDeque<usize>>,
    cancelled: Cell<bool>,
    changed: Signal,
}

impl Producer {
    fn has_room(&self, batches_max: usize, window_bytes: usize) -> bool {
        let sent = self.unacknowledged.borrow();
        sent.len() < batches_max && sent.iter().sum::<usize>() < window_bytes
    }
}

impl Producers {
    fn start(&mut self, from: ShardId, serial: u64) -> Rc<Producer> {
        let producer = Rc::new(Producer::default());
        self.0.insert((from, serial), producer.clone());
        producer
    }

    fn finish(&mut self, from: ShardId, serial: u64) {
        self.0.remove(&(from, serial));
    }

    /// The reader has taken batches.
    pub fn credit(&self, from: ShardId, serial: u64, batches: usize) {
        if let Some(producer) = self.0.get(&(from, serial)) {
            let mut sent = producer.unacknowledged.borrow_mut();
            let taken = batches.min(sent.len());
            sent.drain(..taken);
            producer.changed.set();
        }
    }

    /// The reader is gone; it may have ended before.
    pub fn cancel(&self, from: ShardId, serial: u64) {
        if let Some(producer) = self.0.get(&(from, serial)) {
            producer.cancelled.set(true);
            producer.changed.set();
        }
    }
}
