//! When a core without work polls for a moment instead of sleeping.
//!
//! To wake a core from an idle processor takes a system call, an interrupt and two context switches, which cost more than a short
//! statement. So a core polls while most of its recent waits were short. It yields its processor between two polls, because the
//! thread that it waits for may need that one.
//!
//! Invariant: a core polls in vain at most three times in a row, so an idle core sleeps.

use std::time::{Duration, Instant};

/// The longest wait that counts as short, and the longest that a core polls.
const SHORT: Duration = Duration::from_micros(200);

/// A short wait earns one credit, and a long one costs this many.
const LONG_WAIT_COST: u32 = 4;
/// A core polls while it has this many.
const CREDITS_MIN: u32 = 8;
const CREDITS_MAX: u32 = 16;

/// A yield that takes so long has given a whole time slice to another program, which a core that wakes up would have preempted.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// Polling then pauses for this multiple of the lost time.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause doubles if fewer waits than this have polled since the last one.
const WAITS_BETWEEN_PAUSES_MIN: u32 = 16;

/// What a core remembers of its recent waits.
#[derive(Default)]
pub(super) struct Polling {
    credits: u32,
    paused_until: Option<Instant>,
    last_pause: Duration,
    waits_since_pause: u32,
}

impl Polling {
    /// Polls `has_work`, if that is likely to pay. False if the core must sleep. `yield_cpu` returns the time after its yield.
    pub(super) fn poll(
        &mut self,
        began: Instant,
        mut has_work: impl FnMut() -> bool,
        mut yield_cpu: impl FnMut() -> Instant,
    ) -> bool {
        if self.credits < CREDITS_MIN || self.paused_until.is_some_and(|end| began < end) {
            return false;
        }
        self.waits_since_pause = self.waits_since_pause.saturating_add(1);
        let mut now = began;
        while !has_work() {
            if now - began > SHORT {
                return false;
            }
            let before = std::mem::replace(&mut now, yield_cpu());
            if now - before > SLOW_YIELD {
                self.pause(now, now - before);
            }
        }
        true
    }

    /// Yields once, unless a busy program shares the processor. Returns how long that took.
    pub(super) fn offer_cpu(&mut self, began: Instant, yield_cpu: impl FnOnce() -> Instant) -> Duration {
        if self.paused_until.is_some_and(|end| began < end) {
            return Duration::ZERO;
        }
        self.waits_since_pause = self.waits_since_pause.saturating_add(1);
        let now = yield_cpu();
        if now - began > SLOW_YIELD {
            self.pause(now, now - began);
        }
        now - began
    }

    fn pause(&mut self, now: Instant, lost: Duration) {
        let recurs = std::mem::take(&mut self.waits_since_pause) < WAITS_BETWEEN_PAUSES_MIN;
        let at_least = if recurs { self.last_pause * 2 } else { Duration::ZERO };
        self.last_pause = (lost * PAUSE_FACTOR).max(at_least).min(PAUSE_MAX);
        self.paused_until = Some(now + self.last_pause);
    }

    /// A wait has ended, whether the core has polled or slept.
    pub(super) fn note_wait(&mut self, time: Duration) {
        if time <= SHORT {
            self.credits = (self.credits + 1).min(CREDITS_MAX);
        } else {
            self.note_long_wait();
        }
    }

    pub(super) fn note_long_wait(&mut self) {
        self.credits = self.credits.saturating_sub(LONG_WAIT_COST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Waits for work that comes after each of `gaps`, in simulated microseconds. Returns how many waits polled, and how many slept.
    fn run(polling: &mut Polling, clock: &Cell<Instant>, gaps: &[u64], yield_takes: u64) -> (u32, u32) {
        let (mut polled, mut slept) = (0, 0);
        for gap in gaps {
            let began = clock.get();
            let arrival = began + Duration::from_micros(*gap);
            let yield_cpu = || {
                clock.set(clock.get() + Duration::from_micros(yield_takes));
                clock.get()
            };
            slept += u32::from(!polling.poll(began, || clock.get() >= arrival, yield_cpu));
            polled += u32::from(clock.get() > began);
            clock.set(clock.get().max(arrival));
            polling.note_wait(clock.get() - began);
        }
        (polled, slept)
    }

    #[test]
    fn a_core_polls_only_while_most_waits_are_short() {
        let (mut polling, clock) = (Polling::default(), Cell::new(Instant::now()));
        assert_eq!(run(&mut polling, &clock, &[50; 100], 1), (92, 8));
        assert_eq!(run(&mut polling, &clock, &[300; 100], 1), (3, 100));
        assert_eq!(run(&mut polling, &clock, &[50, 50, 50, 300].repeat(25), 1), (0, 100));
    }

    #[test]
    fn background_work_yields_to_clients_and_rarely_to_a_busy_program() {
        for (yield_takes, expected) in [(50, 20_000), (3000, 6)] {
            let (mut polling, mut now, mut yields) = (Polling::default(), Instant::now(), 0);
            for _ in 0..20_000 {
                let lost = polling.offer_cpu(now, || now + Duration::from_micros(yield_takes));
                yields += u32::from(!lost.is_zero());
                now += lost + Duration::from_micros(100);
            }
            assert_eq!(yields, expected);
        }
    }

    #[test]
    fn a_core_rarely_yields_to_a_busy_program_and_polls_again_after_it() {
        let (mut polling, clock) = (Polling::default(), Cell::new(Instant::now()));
        let two_seconds = vec![100; 20_000];
        // The pauses are 60, 120, 240, 480, 960 and 1,000 ms.
        assert_eq!(run(&mut polling, &clock, &two_seconds, 3000).0, 6);
        assert!(run(&mut polling, &clock, &two_seconds, 50).0 > 10_000);
        run(&mut polling, &clock, &[100], 3000);
        assert_eq!(polling.last_pause, Duration::from_millis(60));
    }
}
