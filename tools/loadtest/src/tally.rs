//! Values with a copy for each thread. One counter for all cores would cost more than the shard-local read that it counts.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

thread_local! {
    static THREAD: usize = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        THREADS.fetch_add(1, Ordering::Relaxed)
    };
}

/// A value that shares no cache line.
#[repr(align(64))]
pub struct Padded<T>(pub T);

/// A copy for each CPU. Any further threads share them.
pub struct PerThread<T>(Vec<Padded<T>>);

impl<T> PerThread<T> {
    pub fn new(make: impl Fn() -> T) -> PerThread<T> {
        let copies = std::thread::available_parallelism().map_or(1, usize::from).next_power_of_two();
        PerThread((0..copies).map(|_| Padded(make())).collect())
    }

    pub fn own(&self) -> &T {
        &self.0[THREAD.with(|thread| *thread) & (self.0.len() - 1)].0
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|copy| &copy.0)
    }
}

/// A count that many threads raise.
pub struct Tally(PerThread<AtomicU64>);

impl Tally {
    pub fn zero() -> Tally {
        Tally(PerThread::new(AtomicU64::default))
    }

    pub fn increment(&self) {
        self.0.own().fetch_add(1, Ordering::Relaxed);
    }

    pub fn sum(&self) -> u64 {
        self.0.all().map(|count| count.load(Ordering::Relaxed)).sum()
    }
}
