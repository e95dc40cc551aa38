//! The wall clock for synchronous code that has no `Env`: the functions of SQL that read it at each call.
//!
//! The runtime of a core installs it. The simulator does not, since its time stands still while such code runs.

use std::cell::Cell;

thread_local! {
    static SOURCE: Cell<Option<fn() -> i64>> = const { Cell::new(None) };
}

/// Gives this thread its clock.
pub fn install(source: fn() -> i64) {
    SOURCE.set(Some(source));
}

/// Microseconds since the Unix epoch, if this thread has a clock.
pub fn micros() -> Option<i64> {
    SOURCE.get().map(|source| source())
}
