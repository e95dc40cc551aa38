//! How a thread outside the node waits for a core: a slot for one answer, and a blocking wait that spins before it parks.
//!
//! The thread yields its CPU while it spins, because the core that it waits for may need that CPU.

use std::{
    cell::Cell,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

/// About what it takes to wake a core and to get the answer to a read from it. Parking and being woken costs as much again.
const SPIN: Duration = Duration::from_micros(80);
/// A spin that takes this long has given a whole time slice to a busy thread, which a parked thread would have preempted.
const LOST_SLICE: Duration = Duration::from_micros(500);
/// The most waits that a thread goes without spinning after its spins were in vain.
const SKIPPED_MAX: u32 = 1024;

thread_local! {
    static BACKOFF: Cell<Backoff> = const { Cell::new(Backoff { penalty: 0, skips_left: 0 }) };
}

/// Keeps a thread from spinning while that does not pay: its calls wait for the disk, or other programs take the CPU that it yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backoff {
    penalty: u32,
    skips_left: u32,
}

impl Backoff {
    /// The state after one wait. `spin` tells whether it has succeeded.
    fn after(self, spin: impl FnOnce() -> bool) -> Backoff {
        if self.skips_left > 0 {
            return Backoff { skips_left: self.skips_left - 1, ..self };
        }
        match spin() {
            true => Backoff { penalty: self.penalty / 2, skips_left: 0 },
            false => Backoff { penalty: (2 * self.penalty + 1).min(SKIPPED_MAX), skips_left: self.penalty },
        }
    }
}

struct Parker {
    thread: Thread,
    is_woken: AtomicBool,
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        // No system call unless the thread is parked.
        self.thread.unpark();
    }
}

impl Parker {
    /// Spins for a short time, unless that has not paid lately.
    fn spin(&self) {
        let mut took = Duration::ZERO;
        let backoff = BACKOFF.get().after(|| {
            let began = Instant::now();
            while took < SPIN && !self.is_woken.load(Ordering::Relaxed) {
                thread::yield_now();
                took = began.elapsed();
            }
            took < SPIN
        });
        BACKOFF.set(if took < LOST_SLICE { backoff } else { Backoff { skips_left: SKIPPED_MAX, ..backoff } });
    }
}

/// Blocks this thread until a future is ready.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let parker = Arc::new(Parker { thread: thread::current(), is_woken: AtomicBool::new(false) });
    let (waker, mut future) = (Waker::from(parker.clone()), pin!(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        parker.spin();
        while !parker.is_woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

/// Measures how long a thread without a runtime has waited.
#[derive(Clone, Copy)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// The time from its start to that of a later one.
    pub fn until(&self, later: &Stopwatch) -> Duration {
        later.0.saturating_duration_since(self.0)
    }

    /// Reads the clock.
    pub fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    /// The time since the start.
    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

struct Slot<T> {
    value: Option<T>,
    is_closed: bool,
    waker: Option<Waker>,
}

/// No code under this lock can panic half-way through a change, so a poisoned lock is still good.
fn lock<T>(slot: &Mutex<Slot<T>>) -> MutexGuard<'_, Slot<T>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The sending end of [`oneshot`].
pub struct Promise<T>(Arc<Mutex<Slot<T>>>);

/// The receiving end of [`oneshot`]. It resolves to `None` if the promise was dropped.
pub struct Answer<T>(Arc<Mutex<Slot<T>>>);

/// A channel for one value, between any threads.
pub fn oneshot<T>() -> (Promise<T>, Answer<T>) {
    let slot = Arc::new(Mutex::new(Slot { value: None, is_closed: false, waker: None }));
    (Promise(slot.clone()), Answer(slot))
}

impl<T> Promise<T> {
    /// Hands the value over, or drops it if the receiver is gone.
    pub fn fulfil(self, value: T) {
        lock(&self.0).value = Some(value);
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        let mut slot = lock(&self.0);
        slot.is_closed = true;
        let waker = slot.waker.take();
        drop(slot);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for Answer<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut slot = lock(&self.0);
        if slot.is_closed {
            return Poll::Ready(slot.value.take());
        }
        slot.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_arrives_before_or_after_the_thread_parks() {
        for pause in [Duration::ZERO, 100 * SPIN] {
            let (promise, answer) = oneshot();
            let sender = thread::spawn(move || {
                thread::sleep(pause);
                promise.fulfil(7);
            });
            assert_eq!(block_on(answer), Some(7));
            sender.join().unwrap();
        }
        let (promise, answer) = oneshot::<u8>();
        drop(promise);
        assert_eq!(block_on(answer), None);
    }

    #[test]
    fn spinning_becomes_rare_while_it_fails_and_resumes_when_it_succeeds() {
        let mut backoff = Backoff { penalty: 0, skips_left: 0 };
        let mut spins = |succeeds: bool| {
            let mut count = 0;
            for _ in 0..2000 {
                backoff = backoff.after(|| {
                    count += 1;
                    succeeds
                });
            }
            count
        };
        assert_eq!(spins(true), 2000);
        assert!((8..20).contains(&spins(false)));
        assert!(spins(true) >= 2000 - SKIPPED_MAX);
    }
}
