//! Divides a core's time between waiting and the task classes.
//!
//! The clock is read only when the class changes, so a core that runs statements alone pays nothing for each task. The event
//! loop's own work counts for the class that ran last. All times are nanoseconds.

use crate::env::{TaskClass, usage::CoreUsage};
use std::{cell::Cell, time::Duration};

/// A turn of this length is a stall.
const STALL: u64 = 50_000_000;

#[derive(Default)]
pub(super) struct Meter {
    /// The part of the clock's reading in which the core has not worked.
    waited: Cell<u64>,
    busy: [Cell<u64>; TaskClass::ALL.len()],
    /// The sum of `busy`.
    charged: Cell<u64>,
    /// How long the core had worked when the current turn began.
    turn_began: Cell<u64>,
    stalls: Cell<u64>,
}

impl Meter {
    pub(super) fn starting_at(now: Duration) -> Meter {
        Meter { waited: Cell::new(now.as_nanos() as u64), ..Meter::default() }
    }

    #[inline]
    fn worked(&self, now: Duration) -> u64 {
        (now.as_nanos() as u64).saturating_sub(self.waited.get())
    }

    #[inline]
    pub(super) fn note_wait(&self, time: Duration) {
        self.waited.update(|waited| waited + time.as_nanos() as u64);
    }

    #[inline]
    pub(super) fn begin_turn(&self, now: Duration) {
        let worked = self.worked(now);
        if worked >= self.turn_began.replace(worked) + STALL {
            self.stalls.update(|stalls| stalls + 1);
        }
    }

    /// Adds the work since the last call to a class.
    pub(super) fn charge(&self, class: TaskClass, now: Duration) {
        let time = self.worked(now).saturating_sub(self.charged.get());
        self.charged.update(|charged| charged + time);
        self.busy[class.index()].update(|busy| busy + time);
    }

    /// The work that has been charged to a class.
    pub(super) fn busy(&self, class: TaskClass) -> Duration {
        Duration::from_nanos(self.busy[class.index()].get())
    }

    pub(super) fn usage(&self, queued_tasks: usize) -> CoreUsage {
        let busy = self.busy.each_ref().map(|busy| Duration::from_nanos(busy.get()));
        CoreUsage { busy, queued_tasks, stalls: self.stalls.get() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_neither_work_nor_a_stall() {
        let ms = Duration::from_millis;
        let meter = Meter::starting_at(ms(1000));
        meter.note_wait(ms(500));
        meter.begin_turn(ms(1503));
        meter.charge(TaskClass::Query, ms(1505));
        assert_eq!(meter.usage(0).stalls, 0);
        meter.charge(TaskClass::Flush, ms(1565));
        meter.begin_turn(ms(1565));
        meter.begin_turn(ms(1566));
        let usage = meter.usage(0);
        assert_eq!((usage.busy, usage.stalls), ([5, 0, 0, 60, 0, 0, 0].map(ms), 1));
    }
}
