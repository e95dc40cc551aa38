//! What waits to be sent on a connection: one buffer for each class, emptied by one task each.
//!
//! Whoever has something to say puts a frame into the buffer of its class and goes on; the class's writer takes the whole
//! buffer at once, so that what comes together leaves together. Bounds are the business of those who put: each kind of frame
//! has its own (see `base::limits`).
//!
//! Invariant: frames leave in the order in which they were put. The number of buffers taken so far tells whether a frame may
//! have left ([`Outbox::batch`]).

use super::{
    Class,
    event::Event,
    frame::{self, Body},
};
use crate::error::Error;
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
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
    filled: Event,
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
            self.filled.notify();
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
        let buffer = self.buffer.take();
        if buffer.is_empty() {
            return None;
        }
        self.taken.set(self.taken.get() + 1);
        self.taken_bytes.set(buffer.len());
        Some(buffer.into())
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

    /// Waits until there is something to send, or nothing more to come.
    pub async fn until_filled(&self, class: Class) {
        let outbox = self.of(class);
        let is_over = || self.is_closed() || self.finishing.get();
        outbox.filled.until(|| (outbox.len() > 0 || is_over()).then_some(())).await;
    }

    /// Waits for something to send; `None` when there is nothing more to come.
    pub async fn take(&self, class: Class) -> Option<Bytes> {
        self.until_filled(class).await;
        let outbox = self.of(class);
        let batch = if self.is_closed() { None } else { outbox.take() };
        outbox.emptied.notify();
        batch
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
            outbox.filled.notify();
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
