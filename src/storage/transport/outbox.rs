//! What waits to be sent on a connection: one buffer for each class, emptied by one task each.
//!
//! Whoever has something to say puts a frame into the buffer of its class and goes on; the class's writer takes the whole
//! buffer at the end of the turn, so that what comes together leaves together. Bounds are the business of those who put: each kind
//! of frame has its own (see `base::limits`).
//!
//! Invariant: frames leave in the order in which they were put. The number of buffers taken so far tells whether a frame may
//! have left ([`Outbox::batch`]).

use super::{
    Class,
    event::Event,
    frame::{self, Body},
};
use crate::{
    env::{Env, Stage},
    error::Error,
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, Waker},
};

/// The room that a buffer begins with.
const ROOM_BYTES_MIN: usize = 1 << 10;
const ROOM_BYTES_MAX: usize = 32 << 10;

/// The buffer of one class.
#[derive(Default)]
pub(super) struct Outbox {
    buffer: RefCell<Vec<u8>>,
    /// How long the last one was: the next begins with as much room, or it would grow anew frame by frame.
    taken_bytes: Cell<usize>,
    /// Buffers taken.
    taken: Cell<u64>,
    /// The writer, while it waits for the first frame of a batch.
    writer: Cell<Option<(Env, Waker)>>,
    emptied: Event,
}

impl Outbox {
    #[inline]
    pub fn put(&self, body: Body) {
        let mut buffer = self.buffer.borrow_mut();
        let was_empty = buffer.is_empty();
        if was_empty {
            buffer.reserve(self.taken_bytes.get().next_power_of_two().clamp(ROOM_BYTES_MIN, ROOM_BYTES_MAX));
        }
        frame::put(&mut buffer, &body);
        drop(buffer);
        if was_empty {
            self.wake_writer();
        }
    }

    /// Not before the end of the turn: other tasks may have more for the same node.
    fn wake_writer(&self) {
        if let Some((env, waker)) = self.writer.take() {
            env.wake_after_turn(Stage::Send, waker);
        }
    }

    /// Bytes that wait.
    pub fn len(&self) -> usize {
        self.buffer.borrow().len()
    }

    /// The batch that a frame put now leaves with.
    pub fn batch(&self) -> u64 {
        self.taken.get()
    }

    fn take(&self) -> Option<Bytes> {
        let mut buffer = self.buffer.borrow_mut();
        if buffer.is_empty() {
            return None;
        }
        self.taken.set(self.taken.get() + 1);
        self.taken_bytes.set(buffer.len());
        if buffer.capacity() > ROOM_BYTES_MIN {
            return Some(std::mem::take(&mut *buffer).into());
        }
        // A short copy costs less than a new buffer.
        let batch = Bytes::copy_from_slice(&buffer);
        buffer.clear();
        Some(batch)
    }
}

/// All of a connection's, and its end.
#[derive(Default)]
pub(super) struct Outboxes {
    boxes: [Outbox; Class::ALL.len()],
    /// No more is put; what is there is sent.
    finishing: Cell<bool>,
    closed: RefCell<Option<Error>>,
    /// Writers that have not ended.
    writers: Cell<usize>,
    /// The calls of [`Outboxes::age`] since the connection was last used, in either direction.
    unused: Cell<u32>,
    ended: Event,
}

/// Counts a writer as long as it runs.
pub(super) struct Writer(Rc<Outboxes>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.writers.set(self.0.writers.get() - 1);
        self.0.ended.notify();
    }
}

impl Outboxes {
    pub fn of(&self, class: Class) -> &Outbox {
        &self.boxes[class.index()]
    }

    /// Notes that the connection is in use.
    #[inline]
    pub fn touch(&self) {
        self.unused.set(0);
    }

    /// Counts one more period without use, and returns their number.
    pub fn age(&self) -> u32 {
        self.unused.update(|periods| periods.saturating_add(1));
        self.unused.get()
    }

    /// The periods without use.
    #[inline]
    pub fn unused(&self) -> u32 {
        self.unused.get()
    }

    /// Before a writer begins.
    pub fn writer(self: &Rc<Outboxes>) -> Writer {
        self.writers.set(self.writers.get() + 1);
        Writer(self.clone())
    }

    /// Waits until all writers have ended: after [`Outboxes::finish`], when all was sent.
    pub async fn until_sent(&self) {
        self.ended.until(|| (self.writers.get() == 0).then_some(())).await;
    }

    /// For the one writer of a class: waits for something to send; `None` when there is nothing more to come.
    pub fn take(&self, env: &Env, class: Class) -> impl Future<Output = Option<Bytes>> {
        poll_fn(move |context| self.poll_take(env, class, context))
    }

    #[inline]
    fn poll_take(&self, env: &Env, class: Class, context: &Context<'_>) -> Poll<Option<Bytes>> {
        if self.is_closed() {
            return Poll::Ready(None);
        }
        let outbox = self.of(class);
        let batch = outbox.take();
        if batch.is_none() && !self.finishing.get() {
            outbox.writer.set(Some((env.clone(), context.waker().clone())));
            return Poll::Pending;
        }
        outbox.emptied.notify();
        Poll::Ready(batch)
    }

    /// Waits until less than so many bytes wait. An error when the connection has ended.
    pub async fn room(&self, class: Class, bytes: usize) -> Result<(), Error> {
        let outbox = self.of(class);
        let has_room = || match &*self.closed.borrow() {
            Some(error) => Some(Err(error.clone())),
            None if outbox.len() < bytes => Some(Ok(())),
            None => None,
        };
        outbox.emptied.until(has_room).await
    }

    /// Whether the frames put with that batch may have left.
    pub fn has_left(&self, class: Class, batch: u64) -> bool {
        self.of(class).batch() > batch
    }

    /// Lets the writers send what is there and end.
    pub fn finish(&self) {
        self.finishing.set(true);
        self.wake_all();
    }

    /// The end: what waits is never sent. The first reason counts; false when there was one.
    pub fn close(&self, why: &Error) -> bool {
        if self.is_closed() {
            return false;
        }
        *self.closed.borrow_mut() = Some(why.clone());
        self.wake_all();
        self.ended.notify();
        true
    }

    fn wake_all(&self) {
        for outbox in &self.boxes {
            outbox.wake_writer();
            outbox.emptied.notify();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    /// Why it ended, if it did.
    pub fn closed(&self) -> Option<Error> {
        self.closed.borrow().clone()
    }

    /// Waits for the end.
    pub async fn until_closed(&self) -> Error {
        self.ended.until(|| self.closed()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::{TaskClass, glommio::block_on};

    fn cancel(id: u64) -> Body {
        Body::Cancel(frame::Cancel { id })
    }

    fn batches_of_two_turns() -> Vec<Vec<u8>> {
        block_on(move |env| async move {
            let out = Rc::new(Outboxes::default());
            let (own_env, own_out) = (env.clone(), out.clone());
            let writer = env.spawn(TaskClass::Replication, async move {
                let mut batches = Vec::new();
                while let Some(batch) = own_out.take(&own_env, Class::Control).await {
                    batches.push(batch.to_vec());
                }
                batches
            });
            for id in [1, 3] {
                env.after_turn(Stage::Next).await;
                out.of(Class::Control).put(cancel(id));
                env.after_turn(Stage::Replicate).await;
                out.of(Class::Control).put(cancel(id + 1));
            }
            env.after_turn(Stage::Next).await;
            out.finish();
            writer.await.unwrap()
        })
    }

    #[test]
    fn the_frames_of_a_turn_leave_together_and_the_writer_ends() {
        let expected = [[1, 2], [3, 4]].map(|ids| ids.map(|id| frame::encode(cancel(id)).to_vec()).concat());
        let runs: Vec<_> = (0..8).map(|_| batches_of_two_turns()).collect();
        assert!(runs.iter().all(|batches| batches.concat() == expected.concat()), "{runs:?}");
        // A preempted turn runs out of time before its writer.
        assert!(runs.iter().any(|batches| *batches == expected), "{runs:?}");
    }
}
