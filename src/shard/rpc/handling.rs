//! The state of a call after its synchronous part.

use crate::error::Result;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, Waker},
};

/// A call that a [`Dispatcher`](super::Dispatcher) has started.
pub enum Handling<T> {
    Done(Result<T>),
    Pending(Pin<Box<dyn Future<Output = Result<T>>>>),
}

impl<T: 'static> Handling<T> {
    /// A call that has succeeded without waiting.
    pub fn done(reply: T) -> Handling<T> {
        Handling::Done(Ok(reply))
    }

    /// A call that waits. `wrap` makes the reply from its result.
    #[inline(always)]
    pub fn pending<R>(
        work: impl Future<Output = Result<R>> + 'static,
        wrap: impl FnOnce(R) -> T + 'static,
    ) -> Handling<T> {
        // An `async` block around the future would store it twice, and copy it once more.
        let (mut work, mut wrap) = (Box::pin(work), Some(wrap));
        Handling::Pending(Box::pin(poll_fn(move |context| {
            let result = std::task::ready!(work.as_mut().poll(context));
            wrap.take().map_or(Poll::Pending, |wrap| Poll::Ready(result.map(wrap)))
        })))
    }

    /// Runs the call up to its first wait. Most have none, and so need no task. Nothing wakes it until it is polled again.
    pub fn advance(self) -> Handling<T> {
        let Handling::Pending(mut work) = self else { return self };
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reply) => Handling::Done(reply),
            Poll::Pending => Handling::Pending(work),
        }
    }

    /// Waits for the reply.
    pub async fn finish(self) -> Result<T> {
        match self {
            Handling::Done(reply) => reply,
            Handling::Pending(work) => work.await,
        }
    }
}
