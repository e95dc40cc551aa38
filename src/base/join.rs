//! Several futures awaited at the same time, in the task of whoever waits.

use std::{convert::Infallible, future::poll_fn, pin::Pin, task::Poll};

/// Awaits all; gives their outputs in the same order.
pub async fn join_all<F: Future + Unpin>(futures: Vec<F>) -> Vec<F::Output> {
    let Ok(outputs) = join(futures, Ok::<_, Infallible>).await;
    outputs
}

/// The same until one fails: the others are dropped then.
pub async fn try_join_all<T, E, F: Future<Output = Result<T, E>> + Unpin>(futures: Vec<F>) -> Result<Vec<T>, E> {
    join(futures, |output| output).await
}

async fn join<T, E, F: Future + Unpin>(
    mut futures: Vec<F>,
    judge: impl Fn(F::Output) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    let mut outputs: Vec<Option<T>> = futures.iter().map(|_| None).collect();
    poll_fn(|context| {
        let mut waiting = false;
        for (future, output) in futures.iter_mut().zip(&mut outputs).filter(|(_, output)| output.is_none()) {
            match Pin::new(future).poll(context) {
                Poll::Ready(value) => *output = Some(judge(value)?),
                Poll::Pending => waiting = true,
            }
        }
        if waiting { Poll::Pending } else { Poll::Ready(Ok(())) }
    })
    .await?;
    Ok(outputs.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{FutureExt, block_on, pending, poll_once, ready};

    #[test]
    fn the_first_error_waits_for_nobody() {
        let futures = vec![ready(Ok(1)).boxed_local(), pending().boxed_local(), ready(Err("third")).boxed_local()];
        assert_eq!(block_on(poll_once(try_join_all(futures))), Some(Err("third")));
        assert_eq!(block_on(join_all(vec![ready(Err(1)), ready(Ok(2))])), [Err(1), Ok(2)]);
    }
}
