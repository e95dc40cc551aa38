//! Counts the steps of loops that no metric shows, such as elements copied or bytes scanned. Tests compare the counts at two
//! sizes to see how a cost grows.
//!
//! Only builds with debug assertions count: `cfg(test)` does not reach the crates below the one that is tested.

thread_local! {
    static TAKEN: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Adds steps to the count of this thread.
#[inline(always)]
pub fn count(steps: usize) {
    if cfg!(debug_assertions) {
        TAKEN.set(TAKEN.get().wrapping_add(steps));
    }
}

/// The count of this thread.
#[cfg(debug_assertions)]
pub fn taken() -> usize {
    TAKEN.get()
}
