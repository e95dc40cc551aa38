//! The reader's end of a fragment that runs on another node.

use super::wire;
use crate::{
    base::{batch::Batch, limits, sqlstate::SqlState},
    env::{Task, TaskClass, signal::Signal},
    error::{Effect, Error, Result},
    shard::{Shard, Summary, fragment::Next},
    transport::Answer,
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    task::{Context, Poll, Waker},
};

/// See the module. Dropped, it stops the fragment.
pub struct Distant {
    shared: Rc<Shared>,
    _reading: Task<()>,
}

#[derive(Default)]
struct Shared {
    batches: RefCell<VecDeque<Batch>>,
    end: RefCell<Option<Result<Box<Summary>>>>,
    waker: RefCell<Option<Waker>>,
    taken: Signal,
    began: Cell<bool>,
    on_begin: Signal,
}

impl Distant {
    /// Waits until the fragment has begun, or is refused. From then on it reads ahead by itself, up to a window.
    pub async fn open(shard: &Shard, answer: Answer) -> Result<Distant> {
        let shared = Rc::new(Shared::default());
        let reader = shared.clone();
        let reading = shard.env().spawn(TaskClass::Query, async move { reader.read(answer).await });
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

    /// The next batch, or the end.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        if let Some(batch) = self.shared.batches.borrow_mut().pop_front() {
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
            while let Some(length) = whole_part(&buffer)? {
                let part = &buffer[4..length];
                // The second byte of a message says what it is: a batch, or the end.
                if part.is_empty() {
                    self.wake();
                } else if let Ok(batch) = wire::decode::<Batch>(part, None) {
                    self.put(batch).await;
                } else {
                    return wire::decode::<Result<Box<Summary>>>(part, None).and_then(|end| end);
                }
                buffer.drain(..length);
            }
        }
    }

    async fn put(&self, batch: Batch) {
        while self.batches.borrow().len() >= limits::FRAGMENT_BATCHES_MAX {
            self.taken.wait().await;
        }
        self.batches.borrow_mut().push_back(batch);
        self.wake();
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
    if length > limits::LOG_RECORD_BYTES_MAX {
        let message = format!("another node sends a part of {length} bytes");
        return Err(Error::new(SqlState::PROTOCOL_VIOLATION, message).with_effect(Effect::Unknown));
    }
    Ok((rest.len() >= length).then_some(4 + length))
}
