//! Waiting on one thread: for a condition ([`Event`]), and for one's turn at something limited ([`Permits`]).

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::Pin,
    task::{Context, Poll, Waker},
};

/// Tells those who wait for a condition to look again.
#[derive(Default)]
pub(super) struct Event(RefCell<Vec<Waker>>);

impl Event {
    #[inline]
    pub fn notify(&self) {
        let mut wakers = self.0.borrow_mut();
        if !wakers.is_empty() {
            wakers.drain(..).for_each(Waker::wake);
        }
    }

    /// Waits until `condition` gives something; it is asked now and after each [`Event::notify`].
    pub async fn until<T>(&self, mut condition: impl FnMut() -> Option<T>) -> T {
        poll_fn(|context| match condition() {
            Some(value) => Poll::Ready(value),
            None => {
                let mut wakers = self.0.borrow_mut();
                if !wakers.iter().any(|there| there.will_wake(context.waker())) {
                    wakers.push(context.waker().clone());
                }
                Poll::Pending
            }
        })
        .await
    }
}

/// A number of places and of bytes that are handed out in the order of asking.
pub(super) struct Permits {
    places: Cell<usize>,
    bytes: Cell<usize>,
    waiting_max: usize,
    waiting: RefCell<VecDeque<(u64, Waker)>>,
    next: Cell<u64>,
}

/// Too many wait already.
pub(super) struct Crowded;

impl Permits {
    pub fn new(places: usize, bytes: usize, waiting_max: usize) -> Permits {
        let (places, bytes) = (Cell::new(places), Cell::new(bytes));
        Permits { places, bytes, waiting_max, waiting: RefCell::default(), next: Cell::new(0) }
    }

    /// Takes a place and so many bytes, if that needs no waiting. They come back by [`Permits::give_back`].
    #[inline]
    pub fn take_now(&self, bytes: usize) -> bool {
        self.waiting.borrow().is_empty() && self.try_take(bytes)
    }

    /// The same, when it is the caller's turn.
    pub async fn take(&self, bytes: usize) -> Result<(), Crowded> {
        if self.take_now(bytes) {
            return Ok(());
        }
        if self.waiting.borrow().len() >= self.waiting_max {
            return Err(Crowded);
        }
        Turn { permits: self, bytes, ticket: None }.await;
        Ok(())
    }

    pub fn give_back(&self, bytes: usize) {
        self.places.set(self.places.get() + 1);
        self.bytes.set(self.bytes.get() + bytes);
        self.wake_first();
    }

    fn try_take(&self, bytes: usize) -> bool {
        let (Some(places), Some(left)) = (self.places.get().checked_sub(1), self.bytes.get().checked_sub(bytes)) else {
            return false;
        };
        self.places.set(places);
        self.bytes.set(left);
        true
    }

    fn wake_first(&self) {
        let first = self.waiting.borrow().front().map(|(_, waker)| waker.clone());
        if let Some(waker) = first {
            waker.wake();
        }
    }
}

struct Turn<'a> {
    permits: &'a Permits,
    bytes: usize,
    ticket: Option<u64>,
}

impl Turn<'_> {
    fn leave(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.permits.waiting.borrow_mut().retain(|(there, _)| *there != ticket);
            self.permits.wake_first();
        }
    }
}

impl Future for Turn<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let permits = self.permits;
        let Some(ticket) = self.ticket else {
            let ticket = permits.next.get();
            permits.next.set(ticket + 1);
            permits.waiting.borrow_mut().push_back((ticket, context.waker().clone()));
            self.ticket = Some(ticket);
            return Poll::Pending;
        };
        let first = permits.waiting.borrow().front().is_some_and(|(there, _)| *there == ticket);
        if first && permits.try_take(self.bytes) {
            self.leave();
            return Poll::Ready(());
        }
        if let Some((_, waker)) = permits.waiting.borrow_mut().iter_mut().find(|(there, _)| *there == ticket) {
            waker.clone_from(context.waker());
        }
        Poll::Pending
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn turns_come_in_order_and_go_on_when_one_leaves() {
        let permits = Permits::new(2, 100, 2);
        block_on(async {
            assert!(permits.take(60).await.is_ok());
            let mut large = Box::pin(permits.take(60));
            assert!(poll_once(&mut large).await.is_none(), "the bytes do not suffice");
            let mut small = Box::pin(permits.take(10));
            assert!(poll_once(&mut small).await.is_none(), "behind the large one");
            assert!(matches!(poll_once(Box::pin(permits.take(1))).await, Some(Err(Crowded))));
            drop(large);
            assert!(poll_once(&mut small).await.is_some_and(|result| result.is_ok()));
            let mut third = Box::pin(permits.take(0));
            assert!(poll_once(&mut third).await.is_none(), "both places are taken");
            permits.give_back(60);
            assert!(poll_once(&mut third).await.is_some());
        });
    }
}
