//! Times without an answer: of each node, and of all together.
//!
//! Every answer moves a clock. An answer that comes later than [`Outages::least`] after the one before it ends a window in
//! which nobody was served.

use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Windows that are kept; all are counted.
const WINDOWS_MAX: usize = 10_000;

/// A time in which no request was answered, in seconds since the measurement began (negative while warming up).
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Window {
    pub from_s: f64,
    pub to_s: f64,
}

/// The windows of one node, or of all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Unavailability {
    pub count: u64,
    pub longest_s: f64,
    pub sum_s: f64,
    pub windows: Vec<Window>,
}

impl Unavailability {
    pub fn add(&mut self, window: Window) {
        let length = window.to_s - window.from_s;
        self.count += 1;
        self.longest_s = self.longest_s.max(length);
        self.sum_s += length;
        if self.windows.len() < WINDOWS_MAX {
            self.windows.push(window);
        }
    }
}

/// Sees answers, and notes where there were none.
pub struct Outages {
    begin: Instant,
    warm_up_s: f64,
    /// Shorter pauses are none.
    least: Duration,
    /// When the last answer came, in nanoseconds since `begin`.
    last_ns: AtomicU64,
    found: Mutex<Unavailability>,
}

impl Outages {
    pub fn new(begin: Instant, warm_up: Duration, least: Duration) -> Outages {
        let (last_ns, found) = (AtomicU64::new(0), Mutex::default());
        Outages { begin, warm_up_s: warm_up.as_secs_f64(), least, last_ns, found }
    }

    /// A request was answered at this time.
    pub fn answered(&self, at: Instant) {
        let now_ns = at.saturating_duration_since(self.begin).as_nanos() as u64;
        let last_ns = self.last_ns.fetch_max(now_ns, Ordering::Relaxed);
        if let Some(window) = self.window(last_ns, now_ns) {
            self.found.lock().unwrap_or_else(PoisonError::into_inner).add(window);
        }
    }

    fn window(&self, from_ns: u64, to_ns: u64) -> Option<Window> {
        let second = |ns: u64| ns as f64 / 1e9 - self.warm_up_s;
        let long = Duration::from_nanos(to_ns.saturating_sub(from_ns)) >= self.least;
        long.then(|| Window { from_s: second(from_ns), to_s: second(to_ns) })
    }

    /// Whether nothing has been answered for so long that it counts.
    pub fn is_out(&self, now: Instant) -> bool {
        let now_ns = now.saturating_duration_since(self.begin).as_nanos() as u64;
        self.window(self.last_ns.load(Ordering::Relaxed), now_ns).is_some()
    }

    /// What was found up to now, with the window that is open still.
    pub fn until(&self, now: Instant) -> Unavailability {
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let now_ns = now.saturating_duration_since(self.begin).as_nanos() as u64;
        if let Some(window) = self.window(self.last_ns.load(Ordering::Relaxed), now_ns) {
            found.add(window);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_pauses_are_windows_and_short_ones_are_not() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let outages = Outages::new(begin, Duration::from_secs(1), Duration::from_millis(200));
        for answered in [100, 250, 1250, 1240, 1300, 1800] {
            outages.answered(at(answered));
        }
        assert!(!outages.is_out(at(1900)) && outages.is_out(at(2100)));
        assert_eq!(outages.until(at(1900)).count, 2);
        let found = outages.until(at(4800));
        assert_eq!((found.count, found.longest_s, found.sum_s), (3, 3.0, 4.5));
        assert_eq!(found.windows[0], Window { from_s: -0.75, to_s: 0.25 });
    }

    #[test]
    fn a_node_that_never_answers_is_out_all_the_time() {
        let begin = Instant::now();
        let outages = Outages::new(begin, Duration::ZERO, Duration::from_millis(200));
        assert_eq!(outages.until(begin + Duration::from_secs(5)).longest_s, 5.0);
    }
}
