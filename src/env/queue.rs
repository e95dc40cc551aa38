//! Bounded queues between cores: the only thing here that crosses threads.
//!
//! A mutex, a vector and the receiver's waker. The receiver takes the whole vector at once, so at load the lock is
//! taken once per batch on its side and held for a push on the other. Measured against flume and glommio's own
//! channels this is the fastest shape for many small messages. The lock is never held while anything waits or is
//! woken. Works unchanged in the simulator.
//!
//! Invariants: at most `capacity` messages are queued; order is kept per sender; a message accepted while the receiver
//! lives is seen by it or dropped with it.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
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
pub fn bounded<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!(capacity > 0, "a queue needs room for at least one message");
    let shared = Arc::new(Shared {
        capacity,
        state: Mutex::new(State {
            messages: Vec::new(),
            receiver_waker: None,
            sender_wakers: Vec::new(),
            senders: 1,
            receiver_alive: true,
        }),
    });
    (Sender { shared: shared.clone() }, Receiver { shared })
}

struct Shared<T> {
    capacity: usize,
    state: Mutex<State<T>>,
}

struct State<T> {
    messages: Vec<T>,
    receiver_waker: Option<Waker>,
    sender_wakers: Vec<Waker>,
    senders: usize,
    receiver_alive: bool,
}

impl<T> Shared<T> {
    /// No code under this lock can panic half-way through a change, so a poisoned lock is still good.
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Puts messages in. Clone it for more senders.
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Sender<T> {
    /// Puts a message in without waiting.
    pub fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        let waker = {
            let mut state = self.shared.lock();
            if !state.receiver_alive {
                return Err(TrySendError::Closed(message));
            }
            if state.messages.len() >= self.shared.capacity {
                return Err(TrySendError::Full(message));
            }
            state.messages.push(message);
            state.receiver_waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Puts a message in, waiting for room.
    pub async fn send(&self, message: T) -> Result<(), Closed> {
        let mut message = match self.try_send(message) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Closed(_)) => return Err(Closed),
            Err(TrySendError::Full(message)) => Some(message),
        };
        poll_fn(|context| self.poll_send(&mut message, context)).await
    }

    fn poll_send(&self, message: &mut Option<T>, context: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        let waker = {
            let mut state = self.shared.lock();
            if !state.receiver_alive {
                return Poll::Ready(Err(Closed));
            }
            if state.messages.len() >= self.shared.capacity {
                if !state.sender_wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                    state.sender_wakers.push(context.waker().clone());
                }
                return Poll::Pending;
            }
            state.messages.extend(message.take());
            state.receiver_waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Poll::Ready(Ok(()))
    }

    /// Messages waiting now.
    pub fn len(&self) -> usize {
        self.shared.lock().messages.len()
    }

    /// Whether nothing waits now.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the receiver is gone.
    pub fn is_closed(&self) -> bool {
        !self.shared.lock().receiver_alive
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        self.shared.lock().senders += 1;
        Sender { shared: self.shared.clone() }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let waker = {
            let mut state = self.shared.lock();
            state.senders -= 1;
            if state.senders == 0 { state.receiver_waker.take() } else { None }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Takes messages out. Give it one permanent task.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Receiver<T> {
    /// Waits for messages and appends all there are to `into`; false when the senders are gone and nothing is left.
    pub async fn recv_many(&mut self, into: &mut Vec<T>) -> bool {
        RecvMany { receiver: self, into }.await
    }

    /// Appends what is there now, without waiting; how many there were.
    pub fn try_recv_many(&mut self, into: &mut Vec<T>) -> usize {
        let (taken, wakers) = self.take(&mut self.shared.lock(), into);
        wakers.into_iter().for_each(Waker::wake);
        taken
    }

    fn take(&self, state: &mut State<T>, into: &mut Vec<T>) -> (usize, Vec<Waker>) {
        let taken = state.messages.len();
        if into.is_empty() {
            // Both vectors keep their capacity and trade places: no copy and no allocation.
            std::mem::swap(&mut state.messages, into);
        } else {
            into.append(&mut state.messages);
        }
        (taken, std::mem::take(&mut state.sender_wakers))
    }
}

struct RecvMany<'a, T> {
    receiver: &'a Receiver<T>,
    into: &'a mut Vec<T>,
}

impl<T> Future for RecvMany<'_, T> {
    type Output = bool;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<bool> {
        let receiver = self.receiver;
        let mut state = receiver.shared.lock();
        if state.messages.is_empty() {
            if state.senders == 0 {
                return Poll::Ready(false);
            }
            state.receiver_waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let (_, wakers) = receiver.take(&mut state, self.into);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        Poll::Ready(true)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let (messages, wakers) = {
            let mut state = self.shared.lock();
            state.receiver_alive = false;
            state.receiver_waker = None;
            (std::mem::take(&mut state.messages), std::mem::take(&mut state.sender_wakers))
        };
        // Messages may hold anything, so they are dropped outside the lock.
        drop(messages);
        wakers.into_iter().for_each(Waker::wake);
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
}
