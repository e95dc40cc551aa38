//! Counts the steps of loops that no metric shows, such as elements copied or bytes scanned. Unit tests compare the counts at two
//! sizes to see how a cost grows. Outside them nothing is counted.

#[cfg(test)]
thread_local! {
    static TAKEN: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Adds steps to the count of this thread.
#[cfg(test)]
pub(crate) fn count(steps: usize) {
    TAKEN.set(TAKEN.get().wrapping_add(steps));
}

#[cfg(not(test))]
#[inline(always)]
pub(crate) fn count(_: usize) {}

/// The count of this thread.
#[cfg(test)]
pub(crate) fn taken() -> usize {
    TAKEN.get()
}
