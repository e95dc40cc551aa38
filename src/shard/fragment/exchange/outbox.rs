//! The queues of one producer, one for each consumer.
//!
//! The producer pauses while a queue is longer than a window. That alone could deadlock: a consumer may stop reading until another
//! one has got all its rows, for example below a merge of sorted streams. So the producer goes on while some reader waits at an
//! empty queue, first into memory and then into a temporary file. It turns to the file only when the long queues have not been read
//! for a while, so that a consumer that is merely slower still holds the producer back.

use crate::{
    base::{batch::Batch, limits::SHORT_BATCH_BYTES},
    env::{Env, signal::Signal},
    error::{Error, Result},
    fragment::scratch::{Scratch, ScratchFile},
    sql::{
        execute::{
            memory::{Budget, Held},
            partition::Destination,
            spill::BlockId,
        },
        expr::Context,
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    time::Duration,
};

/// How long a backlog may stay unread, while another consumer waits, before the producer spills.
const STALL_MAX: Duration = Duration::from_millis(50);
/// The part of the core's budget that one outbox may hold.
const BUDGET_SHARE: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reader {
    #[default]
    Absent,
    Busy,
    /// It has found the queue empty.
    Waiting,
    Gone,
}

/// Rows have no order here, so the batches in memory go before the spilled ones.
#[derive(Default)]
struct Queue {
    batches: VecDeque<(Rc<Batch>, usize)>,
    bytes: usize,
    spilled: Vec<BlockId>,
    reader: Reader,
    arrived: Signal,
}

/// See the module.
pub(super) struct Outbox {
    env: Env,
    budget: Budget,
    queues: RefCell<Vec<Queue>>,
    /// Set after the last row, or by a failure.
    end: RefCell<Option<Result<()>>>,
    /// The bytes of all queues.
    held: RefCell<Held>,
    bytes_max: usize,
    /// `None` while a task uses it.
    file: RefCell<Option<ScratchFile>>,
    file_returned: Signal,
    blocks: Cell<u32>,
    /// A backlog has not been read for [`STALL_MAX`].
    is_stalled: Cell<bool>,
    /// A backlog was read or dropped.
    drained: Signal,
    /// The same, or a reader has begun to wait.
    demand: Signal,
    reader_left: Signal,
}

/// Gives the file back when it is dropped.
struct FileLoan<'a> {
    outbox: &'a Outbox,
    file: Option<ScratchFile>,
}

impl FileLoan<'_> {
    fn file(&mut self) -> Result<&mut ScratchFile> {
        self.file.as_mut().ok_or_else(|| Error::internal("an exchange has lost its temporary file"))
    }
}

impl Drop for FileLoan<'_> {
    fn drop(&mut self) {
        self.outbox.file.replace(self.file.take());
        self.outbox.file_returned.set();
    }
}

impl Outbox {
    pub fn new(env: Env, scratch: &Scratch, consumers: usize, context: &Context) -> Outbox {
        let budget = scratch.budget().clone();
        Outbox {
            env,
            queues: RefCell::new((0..consumers).map(|_| Queue::default()).collect()),
            end: RefCell::default(),
            held: RefCell::new(budget.hold(0)),
            bytes_max: context.work_memory_bytes.min(budget.limit() / BUDGET_SHARE),
            budget,
            file: RefCell::new(Some(scratch.file(context.temporary_bytes_max))),
            file_returned: Signal::new(),
            blocks: Cell::new(0),
            is_stalled: Cell::new(false),
            drained: Signal::new(),
            demand: Signal::new(),
            reader_left: Signal::new(),
        }
    }

    fn has_memory(&self) -> bool {
        self.held.borrow().bytes() < self.bytes_max && self.budget.used() <= self.budget.limit() / 2
    }

    fn has_backlog(&self, queue: &Queue) -> bool {
        let window_bytes = if self.has_memory() { self.budget.window_bytes() } else { SHORT_BATCH_BYTES };
        queue.bytes >= window_bytes || !queue.spilled.is_empty()
    }

    /// Waits until the producer should make more rows.
    pub async fn wait_for_demand(&self) {
        loop {
            let (has_backlog, is_starving) = {
                let queues = self.queues.borrow();
                let has_backlog = queues.iter().any(|queue| self.has_backlog(queue));
                (has_backlog, queues.iter().any(|queue| queue.reader == Reader::Waiting))
            };
            if !has_backlog || is_starving && (self.has_memory() || self.is_stalled.get()) {
                return;
            }
            if !is_starving {
                self.demand.wait().await;
            } else if self.env.timeout(STALL_MAX, self.drained.wait()).await.is_none() {
                self.is_stalled.set(true);
            }
        }
    }

    /// Waits until every consumer has come and gone.
    pub async fn wait_for_readers(&self) {
        let all_gone = || self.queues.borrow().iter().all(|queue| queue.reader == Reader::Gone);
        while !all_gone() {
            self.reader_left.wait().await;
        }
    }

    /// Queues a batch without waiting for a consumer.
    pub async fn push(&self, destination: Destination, batch: Batch) -> Result<()> {
        let consumers = match destination {
            Destination::Consumer(consumer) => consumer..consumer + 1,
            Destination::All => 0..self.queues.borrow().len(),
        };
        let (bytes, batch) = (batch.bytes() + size_of::<Batch>(), Rc::new(batch));
        for consumer in consumers {
            let must_spill = match self.queues.borrow().get(consumer) {
                None => return Err(Error::internal("an exchange has no such consumer")),
                Some(queue) if queue.reader == Reader::Gone => continue,
                Some(queue) => queue.bytes >= SHORT_BATCH_BYTES && !self.has_memory(),
            };
            let block = if must_spill { Some(self.spill(&batch).await?) } else { None };
            let mut queues = self.queues.borrow_mut();
            let queue = &mut queues[consumer];
            match block {
                _ if queue.reader == Reader::Gone => continue,
                Some(block) => queue.spilled.push(block),
                None => {
                    queue.batches.push_back((batch.clone(), bytes));
                    queue.bytes += bytes;
                    self.count(|held| held + bytes);
                }
            }
            if queue.reader == Reader::Waiting {
                queue.reader = Reader::Busy;
                queue.arrived.set();
            }
        }
        Ok(())
    }

    /// Ends all queues, unless they have ended. After an error, queued rows are not read any more.
    pub fn close(&self, end: Result<()>) {
        self.end.borrow_mut().get_or_insert(end);
        self.queues.borrow().iter().for_each(|queue| queue.arrived.set());
    }

    /// Whether [`Outbox::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.end.borrow().is_some()
    }

    fn count(&self, change: impl FnOnce(usize) -> usize) {
        let mut held = self.held.borrow_mut();
        let bytes = change(held.bytes());
        held.change(bytes);
    }

    async fn borrow_file(&self) -> FileLoan<'_> {
        loop {
            let file = self.file.take();
            if file.is_some() {
                return FileLoan { outbox: self, file };
            }
            self.file_returned.wait().await;
        }
    }

    async fn spill(&self, batch: &Batch) -> Result<BlockId> {
        let block = BlockId { run: 0, index: self.blocks.replace(self.blocks.get().wrapping_add(1)) };
        let mut bytes = Vec::with_capacity(batch.bytes());
        batch.encode(&mut bytes);
        let mut loan = self.borrow_file().await;
        loan.file()?.write(block, &bytes).await?;
        Ok(block)
    }

    fn note_drained(&self) {
        self.is_stalled.set(false);
        self.drained.set();
        self.demand.set();
    }

    fn take(&self, consumer: usize) -> Result<Taken> {
        let has_ended = self.end.borrow().clone().transpose()?.is_some();
        let mut queues = self.queues.borrow_mut();
        let queue = &mut queues[consumer];
        if self.has_backlog(queue) {
            self.note_drained();
        }
        if let Some((batch, bytes)) = queue.batches.pop_front() {
            queue.bytes -= bytes;
            self.count(|held| held.saturating_sub(bytes));
            return Ok(Taken::Batch(batch));
        }
        if let Some(block) = queue.spilled.pop() {
            return Ok(Taken::Spilled(block));
        }
        if has_ended {
            return Ok(Taken::End);
        }
        queue.reader = Reader::Waiting;
        self.demand.set();
        Ok(Taken::Nothing(queue.arrived.clone()))
    }
}

enum Taken {
    Batch(Rc<Batch>),
    Spilled(BlockId),
    End,
    /// The signal is set when there is something.
    Nothing(Signal),
}

/// The reading end of one queue. Dropping it discards that consumer's rows.
pub struct OutboxReader {
    outbox: Rc<Outbox>,
    consumer: usize,
}

impl OutboxReader {
    /// `None` if the queue has had a reader.
    pub(super) fn claim(outbox: Rc<Outbox>, consumer: usize) -> Option<OutboxReader> {
        outbox.queues.borrow_mut().get_mut(consumer).filter(|queue| queue.reader == Reader::Absent)?.reader =
            Reader::Busy;
        Some(OutboxReader { outbox, consumer })
    }

    /// The next batch; `None` after the producer's last.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        loop {
            match self.outbox.take(self.consumer)? {
                Taken::Batch(batch) => return Ok(Some(Rc::unwrap_or_clone(batch))),
                Taken::End => return Ok(None),
                Taken::Nothing(arrived) => arrived.wait().await,
                Taken::Spilled(block) => {
                    let mut loan = self.outbox.borrow_file().await;
                    let bytes = loan.file()?.read(block).await?;
                    return Batch::decode(&bytes).map(Some);
                }
            }
        }
    }
}

impl Drop for OutboxReader {
    fn drop(&mut self) {
        let gone = Queue { reader: Reader::Gone, ..Queue::default() };
        let queue = std::mem::replace(&mut self.outbox.queues.borrow_mut()[self.consumer], gone);
        self.outbox.count(|held| held.saturating_sub(queue.bytes));
        self.outbox.note_drained();
        self.outbox.reader_left.set();
    }
}
