//! When statements go before background work, whatever the shares say.
//!
//! Shares divide a saturated core. On any other they only add latency: after a long statement the scheduler owes a flush many slices
//! in a row, and requests wait behind them, although the flush could use the idle time that follows.
//!
//! Invariant: background work is deferred for a bounded time, and loses its credit only while clients leave it much of the core.

use std::{cell::Cell, time::Duration};

/// The load is an average over at least this time.
const WINDOW: Duration = Duration::from_millis(20);
/// A core has slack while its clients take less of its time.
const LOAD_PERCENT_MAX: u32 = 60;
/// The longest deferral on a core with slack.
const DEFERRAL_MAX: Duration = Duration::from_millis(2);
/// The same without slack. It lets a group of commits reach the log, so that background work runs during their sync.
const BUSY_DEFERRAL_MAX: Duration = Duration::from_micros(300);

#[derive(Default)]
pub(super) struct Precedence {
    /// When the window began, and how long the core had worked for clients by then.
    window: Cell<(Duration, Duration)>,
    has_slack: Cell<bool>,
    deferred_since: Cell<Option<Duration>>,
}

impl Precedence {
    /// `served` is all the time that the core has worked for clients.
    pub(super) fn note_load(&self, now: Duration, served: Duration) {
        let (began, before) = self.window.get();
        if now >= began + WINDOW {
            self.has_slack.set((served - before) * 100 < (now - began) * LOAD_PERCENT_MAX);
            self.window.set((now, served));
        }
    }

    pub(super) fn has_slack(&self) -> bool {
        self.has_slack.get()
    }

    /// Whether background work that is ready may go on waiting for statements.
    pub(super) fn defers(&self, now: Duration) -> bool {
        let since = self.deferred_since.get().unwrap_or(now);
        self.deferred_since.set(Some(since));
        now < since + if self.has_slack() { DEFERRAL_MAX } else { BUSY_DEFERRAL_MAX }
    }

    /// Background work has had a turn.
    pub(super) fn end_deferral(&self) {
        self.deferred_since.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_work_waits_briefly_and_less_on_a_busy_core() {
        let (precedence, ms) = (Precedence::default(), Duration::from_millis);
        let deferred_steps = |now, served| {
            precedence.note_load(ms(now), ms(served));
            precedence.end_deferral();
            (0..100).take_while(|step| precedence.defers(ms(now) + ms(*step) / 10)).count()
        };
        assert_eq!(deferred_steps(1000, 100), 20);
        assert_eq!(deferred_steps(1005, 105), 20, "a burst is no load");
        assert_eq!(deferred_steps(1020, 120), 3);
        assert_eq!(deferred_steps(1040, 125), 20);
    }
}
