//! Boxed futures that only one crate compiles.
//!
//! Every crate that polls an `async fn` compiles its body again, with all that it awaits, and `Box::pin` does not prevent that.
//! Behind [`boxed`], a future is compiled by the lowest crate that reaches the call, and higher crates link to that copy.

use std::pin::Pin;

/// A future on the heap. A function that is neither `async` nor generic and returns one is compiled in its own crate.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Moves a future to the heap and erases its type.
#[inline(always)]
pub fn boxed<'a, T>(future: impl Future<Output = T> + 'a) -> Boxed<'a, T> {
    erase(Box::pin(future))
}

/// The coercion makes the compiler generate the future's code. Optimised builds share an instance of a generic function between
/// crates only if it is never inlined. The allocation stays outside, so that the future can be built in place.
#[inline(never)]
fn erase<'a, F: Future + 'a>(future: Pin<Box<F>>) -> Boxed<'a, F::Output> {
    future
}
