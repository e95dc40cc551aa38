//! Bounded queues between cores: the only thing here that crosses threads.
//!
//! A flume channel carries the messages, and the receiver drains it in batches. Works unchanged in the simulator.
//! Three of flume's habits are kept from callers:
//!
//! - It wakes a task while it holds the channel's lock. The woken core often takes the sender's processor and then blocks on that
//!   lock. So the receiver's waker is kept here, and stays registered whatever happens to the future that was polled.
//! - A cancelled `send_async` may have delivered its message. Senders wait for room here instead, and then use `try_send`.
//! - Queued messages outlive the receiver until the last sender is gone. Here they are dropped with the receiver, which is how
//!   a caller learns that its request will get no reply.
//!
//! Invariants: at most `capacity` messages are queued; order is kept per sender; a message accepted while the receiver
//! lives is seen by it or dropped with it; a [`Sender::send`] that is dropped before it completes has sent nothing.

use std::{
    future::poll_fn,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// The other side is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

/// Why [`Sender::try_send`] gave the message back.
#[derive(Debug, PartialEq, Eq)]
pub enum TrySendError<T> {
    /// The queue holds `capacity` messages.
    Full(T),
    /// The receiver is gone.
    Closed(T),
}

/// A queue for at most `capacity` messages.
pub fn bounded<T: Send + 'static>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!(capacity > 0, "a queue needs room for at least one message");
    let (channel, messages) = flume::bounded(capacity);
    let (closed, has_news, receiver, blocked_senders, has_blocked) = Default::default();
    let senders = AtomicUsize::new(1);
    let shared = Arc::new(Shared { messages, closed, has_news, receiver, senders, blocked_senders, has_blocked });
    (Sender { channel, shared: shared.clone() }, Receiver { shared })
}

struct Shared<T> {
    /// For draining; it is never waited on. A sender uses it to drop a message that raced with the receiver's end.
    messages: flume::Receiver<T>,
    closed: AtomicBool,
    /// A message has been sent, or the last sender dropped, since the receiver last drained the channel.
    has_news: AtomicBool,
    receiver: Mutex<Option<Waker>>,
    senders: AtomicUsize,
    blocked_senders: Mutex<Vec<Waker>>,
    /// A sender may be blocked. It changes only under their lock, which the receiver otherwise need not take.
    has_blocked: AtomicBool,
}

impl<T> Shared<T> {
    /// No code under this lock can panic half-way through a change, so a poisoned lock is still good.
    fn blocked_senders(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.blocked_senders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn replace_receiver(&self, waker: Option<Waker>) -> Option<Waker> {
        std::mem::replace(&mut *self.receiver.lock().unwrap_or_else(PoisonError::into_inner), waker)
    }

    fn wake_receiver(&self) {
        if !self.has_news.swap(true, Ordering::SeqCst)
            && let Some(waker) = self.replace_receiver(None)
        {
            waker.wake();
        }
    }

    #[cold]
    fn wake_senders(&self) {
        let mut blocked = self.blocked_senders();
        self.has_blocked.store(false, Ordering::SeqCst);
        let wakers = std::mem::take(&mut *blocked);
        drop(blocked);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Puts messages in. Clone it for more senders.
pub struct Sender<T> {
    channel: flume::Sender<T>,
    shared: Arc<Shared<T>>,
}

impl<T> Sender<T> {
    /// Puts a message in without waiting.
    pub fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        if self.is_closed() {
            return Err(TrySendError::Closed(message));
        }
        self.channel.try_send(message).map_err(|error| match error {
            flume::TrySendError::Full(message) => TrySendError::Full(message),
            flume::TrySendError::Disconnected(message) => TrySendError::Closed(message),
        })?;
        if self.is_closed() {
            // The receiver may have emptied the queue for the last time just before this message arrived.
            drop(self.shared.messages.drain());
        }
        self.shared.wake_receiver();
        Ok(())
    }

    /// Puts a message in, waiting for room.
    pub async fn send(&self, mut message: T) -> Result<(), Closed> {
        loop {
            message = match self.try_send(message) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(Closed),
                Err(TrySendError::Full(message)) => message,
            };
            poll_fn(|context| self.poll_room(context)).await;
        }
    }

    fn poll_room(&self, context: &mut Context<'_>) -> Poll<()> {
        // The receiver reads the flag after it has made room: either the check sees the room, or the receiver sees the flag.
        let mut blocked = self.shared.blocked_senders();
        self.shared.has_blocked.store(true, Ordering::SeqCst);
        if !self.channel.is_full() || self.is_closed() {
            return Poll::Ready(());
        }
        if !blocked.iter().any(|waker| waker.will_wake(context.waker())) {
            blocked.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Messages waiting now.
    pub fn len(&self) -> usize {
        self.channel.len()
    }

    /// Whether nothing waits now.
    pub fn is_empty(&self) -> bool {
        self.channel.is_empty()
    }

    /// Whether the receiver is gone.
    pub fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::SeqCst)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        self.shared.senders.fetch_add(1, Ordering::SeqCst);
        Sender { channel: self.channel.clone(), shared: self.shared.clone() }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.shared.senders.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.shared.wake_receiver();
        }
    }
}

/// Takes messages out. Give it one permanent task.
pub struct Receiver<T: 'static> {
    shared: Arc<Shared<T>>,
}

impl<T> Receiver<T> {
    /// Waits for messages and appends all there are to `into`; false when the senders are gone and nothing is left.
    pub async fn recv_many(&mut self, into: &mut Vec<T>) -> bool {
        poll_fn(|context| self.poll_many(into, context)).await
    }

    /// The same, but other tasks get a turn first. So a loop around it cannot keep the core, and needs no clock to know that.
    pub fn yield_and_recv(&mut self, into: &mut Vec<T>) -> impl Future<Output = bool> {
        let mut has_yielded = false;
        poll_fn(move |context| {
            if std::mem::replace(&mut has_yielded, true) {
                return self.poll_many(into, context);
            }
            if self.shared.senders.load(Ordering::SeqCst) == 0 || !self.register(context) {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
    }

    /// Leaves the waker for the next sender. False if there is news already, of which no sender may tell it.
    #[inline]
    fn register(&self, context: &Context<'_>) -> bool {
        // A sender sets the flag before it takes the waker: either this check sees the flag, or the sender sees the waker.
        self.shared.replace_receiver(Some(context.waker().clone()));
        !self.shared.has_news.load(Ordering::SeqCst)
    }

    fn poll_many(&mut self, into: &mut Vec<T>, context: &Context<'_>) -> Poll<bool> {
        while self.try_recv_many(into) == 0 {
            if self.shared.senders.load(Ordering::SeqCst) == 0 {
                return Poll::Ready(self.try_recv_many(into) > 0);
            }
            if self.register(context) {
                return Poll::Pending;
            }
        }
        Poll::Ready(true)
    }

    /// Appends what is there now, without waiting; how many there were.
    pub fn try_recv_many(&mut self, into: &mut Vec<T>) -> usize {
        if !self.shared.has_news.swap(false, Ordering::SeqCst) {
            return 0;
        }
        let (before, messages) = (into.len(), &self.shared.messages);
        match messages.len() {
            // `drain` takes the channel's buffer with it, and the next sender has to allocate another one.
            few @ 0..=4 => into.extend(messages.try_iter().take(few)),
            _ => into.extend(messages.drain()),
        }
        if self.shared.has_blocked.load(Ordering::SeqCst) {
            self.shared.wake_senders();
        }
        into.len() - before
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::SeqCst);
        self.shared.replace_receiver(None);
        drop(self.shared.messages.drain());
        self.shared.wake_senders();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn is_bounded_and_keeps_order() {
        let (sender, mut receiver) = bounded(2);
        assert_eq!(sender.try_send(1), Ok(()));
        assert_eq!(sender.try_send(2), Ok(()));
        assert_eq!(sender.try_send(3), Err(TrySendError::Full(3)));
        let mut third = Box::pin(sender.send(3));
        assert!(block_on(poll_once(&mut third)).is_none());
        let mut got = Vec::new();
        assert!(block_on(receiver.recv_many(&mut got)));
        assert_eq!(got, [1, 2]);
        assert_eq!(block_on(&mut third), Ok(()));
        assert!(block_on(receiver.recv_many(&mut got)));
        assert_eq!(got, [1, 2, 3]);
    }

    #[test]
    fn tells_each_side_when_the_other_is_gone() {
        let (sender, mut receiver) = bounded(2);
        let other = sender.clone();
        sender.try_send(1).unwrap();
        drop(sender);
        drop(other);
        let mut got = Vec::new();
        assert!(block_on(receiver.recv_many(&mut got)));
        assert!(!block_on(receiver.recv_many(&mut got)));
        let (sender, receiver) = bounded(1);
        sender.try_send(1).unwrap();
        let mut waiting = Box::pin(sender.send(2));
        assert!(block_on(poll_once(&mut waiting)).is_none());
        drop(receiver);
        assert_eq!(block_on(waiting), Err(Closed));
    }

    #[test]
    fn a_cancelled_send_delivers_nothing() {
        let (sender, mut receiver) = bounded(1);
        sender.try_send(1).unwrap();
        let mut second = Box::pin(sender.send(2));
        assert!(block_on(poll_once(&mut second)).is_none());
        let mut got = Vec::new();
        receiver.try_recv_many(&mut got);
        drop(second);
        receiver.try_recv_many(&mut got);
        assert_eq!(got, [1]);
    }

    #[test]
    fn a_cancelled_receive_loses_no_message_and_no_wake_up() {
        const MESSAGES: u32 = 20_000;
        let (sender, mut receiver) = bounded(2);
        let producer = std::thread::spawn(move || (0..MESSAGES).for_each(|n| block_on(sender.send(n)).unwrap()));
        let mut got = Vec::new();
        // Every other wait is cancelled after its first poll. A lost wake-up would hang the one that follows.
        while block_on(poll_once(receiver.recv_many(&mut got))) != Some(false) && block_on(receiver.recv_many(&mut got))
        {
        }
        producer.join().unwrap();
        assert!(got.into_iter().eq(0..MESSAGES));
    }

    #[test]
    fn the_waker_of_a_dropped_receive_is_still_woken() {
        struct Flag(AtomicBool);
        impl std::task::Wake for Flag {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let (sender, mut receiver) = bounded(1);
        let flag = Arc::new(Flag(AtomicBool::new(false)));
        let waker = Waker::from(flag.clone());
        let mut got = Vec::new();
        for round in 0..3 {
            assert!(
                Box::pin(receiver.recv_many(&mut got)).as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
            );
            sender.try_send(round).unwrap();
            assert!(flag.0.swap(false, Ordering::SeqCst));
            assert_eq!(receiver.try_recv_many(&mut got), 1);
        }
    }

    #[test]
    fn the_receiver_is_woken_once_and_outside_the_lock() {
        struct Observer(Sender<u8>, AtomicUsize);
        impl std::task::Wake for Observer {
            fn wake(self: Arc<Self>) {
                // `len` takes the channel's lock.
                self.1.fetch_add(self.0.len(), Ordering::SeqCst);
            }
        }
        let (sender, mut receiver) = bounded(3);
        let observer = Arc::new(Observer(sender.clone(), AtomicUsize::new(0)));
        let waker = Waker::from(observer.clone());
        assert!(receiver.poll_many(&mut Vec::new(), &Context::from_waker(&waker)).is_pending());
        (0..3).for_each(|message| sender.try_send(message).unwrap());
        assert_eq!(observer.1.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn queued_messages_are_dropped_with_the_receiver() {
        let (sender, receiver) = bounded(1);
        let message = Arc::new(());
        sender.try_send(message.clone()).unwrap();
        drop(receiver);
        assert_eq!(Arc::strong_count(&message), 1);
    }
}
