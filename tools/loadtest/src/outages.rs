//! Times in which a request was due and none was answered: of each node, and of all together.
//!
//! Each task notes since when it has been waiting. Only an answer after a long pause reads these notes, so busy threads share
//! almost no writes.

use crate::tally::Padded;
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
const NEVER: u64 = u64::MAX;
/// The time of the last answer may lag by the shortest outage divided by this.
const PRECISION: u64 = 256;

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

/// Sees requests and answers. Its times are nanoseconds since `begin`.
pub struct Outages {
    begin: Instant,
    warm_up_s: f64,
    /// Shorter pauses are no outage.
    least_ns: u64,
    /// When the last answer came.
    last_ns: AtomicU64,
    /// When the request of each task was due.
    due_ns: Vec<Padded<AtomicU64>>,
    /// When the first request was due that has failed since the last answer.
    failed_ns: AtomicU64,
    found: Mutex<Unavailability>,
}

impl Outages {
    pub fn new(tasks: usize, begin: Instant, warm_up: Duration, least: Duration) -> Outages {
        Outages {
            begin,
            warm_up_s: warm_up.as_secs_f64(),
            least_ns: u64::try_from(least.as_nanos()).unwrap_or(NEVER).max(1),
            last_ns: AtomicU64::new(0),
            due_ns: (0..tasks).map(|_| Padded(AtomicU64::new(NEVER))).collect(),
            failed_ns: AtomicU64::new(NEVER),
            found: Mutex::default(),
        }
    }

    fn nanos_at(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.begin).as_nanos() as u64
    }

    /// The task waits for an answer from this time on.
    pub fn due(&self, task: usize, at: Instant) {
        self.due_ns[task].0.store(self.nanos_at(at), Ordering::Relaxed);
    }

    /// The task's request gets no answer, so it counts as due until another one does.
    pub fn failed(&self, task: usize) {
        self.failed_ns.fetch_min(self.due_ns[task].0.swap(NEVER, Ordering::Relaxed), Ordering::Relaxed);
    }

    pub fn answered(&self, task: usize, at: Instant) {
        let now_ns = self.nanos_at(at);
        let pause_ns = now_ns.saturating_sub(self.last_ns.load(Ordering::Acquire));
        if pause_ns > self.least_ns / PRECISION {
            // Of the answers that end an outage together, only the first records it.
            let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(window) = self.open_window(now_ns) {
                found.add(window);
            }
            self.last_ns.fetch_max(now_ns, Ordering::Release);
        }
        if self.failed_ns.load(Ordering::Relaxed) != NEVER {
            self.failed_ns.store(NEVER, Ordering::Relaxed);
        }
        self.due_ns[task].0.store(NEVER, Ordering::Relaxed);
    }

    fn open_window(&self, now_ns: u64) -> Option<Window> {
        let is_long_ago = |ns: &u64| now_ns.saturating_sub(*ns) >= self.least_ns;
        let last_ns = Some(self.last_ns.load(Ordering::Relaxed)).filter(is_long_ago)?;
        let waits = self.due_ns.iter().map(|it| &it.0).chain([&self.failed_ns]);
        let due_ns = waits.map(|it| it.load(Ordering::Relaxed)).min().filter(is_long_ago)?;
        let second = |ns: u64| ns as f64 / 1e9 - self.warm_up_s;
        Some(Window { from_s: second(due_ns.max(last_ns)), to_s: second(now_ns) })
    }

    /// Whether an outage is going on.
    pub fn is_out(&self, now: Instant) -> bool {
        self.open_window(self.nanos_at(now)).is_some()
    }

    /// What was found up to now, with the window that is open still.
    pub fn until(&self, now: Instant) -> Unavailability {
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(window) = self.open_window(self.nanos_at(now)) {
            found.add(window);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outages() -> (Outages, impl Fn(u64) -> Instant) {
        let begin = Instant::now();
        let outages = Outages::new(2, begin, Duration::from_secs(1), Duration::from_millis(200));
        (outages, move |ms| begin + Duration::from_millis(ms))
    }

    #[test]
    fn long_pauses_are_windows_and_short_ones_are_not() {
        let (outages, at) = outages();
        for answered in [100, 250, 1250, 1240, 1300, 1800] {
            outages.answered(0, at(answered));
            outages.due(0, at(answered));
        }
        assert!(!outages.is_out(at(1900)) && outages.is_out(at(2100)));
        assert_eq!(outages.until(at(1900)).count, 2);
        let found = outages.until(at(4800));
        assert_eq!((found.count, found.longest_s, found.sum_s), (3, 3.0, 4.5));
        assert_eq!(found.windows[0], Window { from_s: -0.75, to_s: 0.25 });
    }

    #[test]
    fn a_pause_without_a_request_is_no_outage() {
        let (outages, at) = outages();
        for due in [500, 1000, 4000] {
            outages.due(0, at(due));
            outages.answered(0, at(due + 20));
        }
        assert_eq!(outages.until(at(9000)).count, 0);
    }

    #[test]
    fn an_outage_begins_with_the_oldest_request_that_waits_or_has_failed() {
        for has_failed in [false, true] {
            let (outages, at) = outages();
            outages.due(0, at(2000));
            if has_failed {
                outages.failed(0);
            }
            assert_eq!(outages.until(at(3000)).longest_s, 1.0);
            outages.due(1, at(3990));
            outages.answered(1, at(4000));
            if !has_failed {
                outages.answered(0, at(4001));
            }
            assert_eq!(outages.until(at(9000)).windows, [Window { from_s: 1.0, to_s: 3.0 }]);
        }
    }
}
