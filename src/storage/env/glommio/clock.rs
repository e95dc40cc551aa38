//! A core's monotonic clock, which remembers its last reading: to read it costs as much as to encode a short request.

use std::{
    cell::Cell,
    sync::LazyLock,
    time::{Duration, Instant},
};

pub(super) struct Clock {
    start: Instant,
    last: Cell<Duration>,
}

impl Clock {
    /// All of a process count from the same moment, so that times can be compared between cores.
    pub(super) fn new() -> Clock {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        Clock { start: *START, last: Cell::new(START.elapsed()) }
    }

    pub(super) fn read(&self) -> Instant {
        let now = Instant::now();
        self.last.set(now - self.start);
        now
    }

    /// The last reading, since the start.
    pub(super) fn last(&self) -> Duration {
        self.last.get()
    }
}
