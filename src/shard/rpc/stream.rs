//! The reader's end of a fragment that runs on another node.

use super::{Summary, codec};
use crate::{
    base::{batch::Batch, limits, sqlstate::SqlState},
    env::{Env, Task, TaskClass, signal::Signal},
    error::{Effect, Error, Result},
    sql::execute::memory::{Budget, Held},
    transport::Answer,
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    task::{Context, Poll, Waker},
};

/// The next item of a stream.
pub enum Next {
    Batch(Batch),
    End(Result<Box<Summary>>),
}

/// A stream from another node. Dropping it stops the fragment.
pub struct Distant {
    shared: Rc<Shared>,
    _reading: Task<()>,
}

struct Shared {
    /// With their bytes.
    batches: RefCell<VecDeque<(Batch, usize)>>,
    budget: Budget,
    held: RefCell<Held>,
    end: RefCell<Option<Result<Box<Summary>>>>,
    waker: RefCell<Option<Waker>>,
    taken: Signal,
    began: Cell<bool>,
    on_begin: Signal,
}

impl Distant {
    /// Waits until the fragment has begun, or is refused. From then on it reads ahead by itself, up to a window.
    pub async fn open(env: &Env, budget: &Budget, answer: Answer) -> Result<Distant> {
        let shared = Rc::new(Shared {
            batches: RefCell::default(),
            budget: budget.clone(),
            held: RefCell::new(budget.hold_result(0)),
            end: RefCell::default(),
            waker: RefCell::default(),
            taken: Signal::new(),
            began: Cell::new(false),
            on_begin: Signal::new(),
        });
        let reader = shared.clone();
        let reading = env.spawn(TaskClass::Query, async move { reader.read(answer).await });
        while !shared.began.get() {
            shared.on_begin.wait().await;
        }
        let failed = shared.batches.borrow().is_empty() && matches!(&*shared.end.borrow(), Some(Err(_)));
        if failed && let Some(Err(error)) = shared.end.borrow_mut().take() {
            return Err(error);
        }
        Ok(Distant { shared, _reading: reading })
    }

    /// Whether something is here already.
    pub fn is_ready(&self) -> bool {
        !self.shared.batches.borrow().is_empty() || self.shared.end.borrow().is_some()
    }

    /// The error, if that is the next thing to come; else the task is woken when there is news.
    pub fn failure(&self, context: &Context<'_>) -> Option<Error> {
        *self.shared.waker.borrow_mut() = Some(context.waker().clone());
        let end = self.shared.end.borrow();
        end.as_ref()?.as_ref().err().filter(|_| self.shared.batches.borrow().is_empty()).cloned()
    }

    /// Bytes that are counted for what the reader has not taken yet.
    pub fn held_bytes(&self) -> usize {
        self.shared.held.borrow().bytes()
    }

    /// The next batch, or the end.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        if let Some((batch, bytes)) = self.shared.batches.borrow_mut().pop_front() {
            let mut held = self.shared.held.borrow_mut();
            let left = held.bytes().saturating_sub(bytes);
            held.change(left);
            self.shared.taken.set();
            return Poll::Ready(Next::Batch(batch));
        }
        if let Some(end) = self.shared.end.borrow_mut().take() {
            return Poll::Ready(Next::End(end));
        }
        *self.shared.waker.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Shared {
    async fn read(&self, answer: Answer) {
        let end = self.read_parts(answer).await;
        self.count(0);
        *self.end.borrow_mut() = Some(end);
        self.wake();
    }

    async fn read_parts(&self, mut answer: Answer) -> Result<Box<Summary>> {
        let mut buffer: Vec<u8> = Vec::new();
        loop {
            let Some(chunk) = answer.next().await? else {
                let message = "the answer of another node ended too early";
                return Err(Error::new(SqlState::CONNECTION_FAILURE, message).with_effect(Effect::Unknown));
            };
            buffer.extend_from_slice(&chunk);
            self.count(buffer.len());
            while let Some(length) = whole_part(&buffer)? {
                let part = &buffer[4..length];
                // A part is a batch, or the end.
                if part.is_empty() {
                    self.wake();
                } else if let Ok(batch) = codec::decode::<Batch>(part, None) {
                    let bytes = batch.bytes();
                    self.batches.borrow_mut().push_back((batch, bytes));
                    self.wake();
                } else {
                    return codec::decode::<Result<Box<Summary>>>(part, None).and_then(|end| end);
                }
                buffer.drain(..length);
                buffer.shrink_to(limits::CHUNK_BYTES_MAX);
                self.room().await;
                self.count(buffer.len());
            }
        }
    }

    /// Waits until the reader has taken enough for more to be read. The transport's window fills meanwhile.
    async fn room(&self) {
        let is_full = || {
            let batches = self.batches.borrow();
            let window_bytes = self.budget.window_bytes().min(limits::CHUNK_WINDOW_BYTES as usize);
            let bytes: usize = batches.iter().map(|(_, bytes)| bytes).sum();
            batches.len() >= limits::FRAGMENT_BATCHES_MAX || bytes >= window_bytes
        };
        while is_full() {
            self.count(limits::CHUNK_WINDOW_BYTES as usize);
            self.taken.wait().await;
        }
    }

    /// Counts the batches that wait, and so many bytes that are not decoded yet.
    fn count(&self, undecoded_bytes: usize) {
        let bytes: usize = self.batches.borrow().iter().map(|(_, bytes)| bytes).sum();
        self.held.borrow_mut().change(bytes + undecoded_bytes);
    }

    fn wake(&self) {
        self.began.set(true);
        self.on_begin.set();
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// The length of the first part with its front, if all of it is there.
fn whole_part(buffer: &[u8]) -> Result<Option<usize>> {
    let Some((length, rest)) = buffer.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > limits::WIRE_BATCH_BYTES_MAX {
        let message = format!("another node sends a part of {length} bytes");
        return Err(Error::new(SqlState::PROTOCOL_VIOLATION, message).with_effect(Effect::Unknown));
    }
    Ok((rest.len() >= length).then_some(4 + length))
}
