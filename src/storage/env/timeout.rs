//! The future of [`super::Env::timeout`]. An `async fn` would store its argument twice: as passed, and pinned.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

pin_project_lite::pin_project! {
    pub(super) struct Timeout<F, S> {
        #[pin]
        future: Option<F>,
        #[pin]
        sleep: S,
    }
}

impl<F, S> Timeout<F, S> {
    #[inline]
    pub(super) fn new(future: F, sleep: S) -> Timeout<F, S> {
        Timeout { future: Some(future), sleep }
    }
}

impl<F: Future, S: Future<Output = ()>> Future for Timeout<F, S> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let Some(future) = this.future.as_mut().as_pin_mut() else { return Poll::Ready(None) };
        let outcome = match future.poll(context) {
            Poll::Ready(value) => Some(value),
            Poll::Pending if this.sleep.poll(context).is_ready() => None,
            Poll::Pending => return Poll::Pending,
        };
        // What the future holds is released now, also if the caller keeps this one.
        this.future.set(None);
        Poll::Ready(outcome)
    }
}

#[cfg(test)]
mod tests {
    use crate::env::glommio::block_on;
    use std::{future, pin::pin, rc::Rc, time::Duration};

    #[test]
    fn a_timeout_stores_its_future_once_and_drops_it_when_the_time_is_up() {
        block_on(|env| async move {
            assert!(size_of_val(&env.timeout(Duration::ZERO, future::ready([0u8; 4096]))) < 4096 + 512);
            let held = Rc::new(());
            let watched = Rc::downgrade(&held);
            let endless = async move {
                future::pending::<()>().await;
                drop(held);
            };
            let mut timeout = pin!(env.timeout(Duration::ZERO, endless));
            assert_eq!(timeout.as_mut().await, None);
            assert_eq!(watched.strong_count(), 0);
        });
    }
}
