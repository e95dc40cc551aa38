//! What happens when flush and compaction fall behind: first they get more of the core, then writers wait. Pure, and gradual:
//! no debt, no wait; much debt, longer waits, but never an endless one.

use super::options::Options;
use std::time::Duration;

/// The longest that one call waits.
pub const DELAY_MAX: Duration = Duration::from_millis(500);

/// How much is waiting.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debt {
    /// Bytes of all memtables.
    pub memtable_bytes: usize,
    /// Tables of level 0 that overlap, less the [`credit`] of a running compaction.
    pub level_zero_depth: usize,
}

/// How far behind the tasks are: from 0, all is well, to 1, writers are about to wait for them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Backlog {
    pub flush: f64,
    pub compaction: f64,
}

impl Backlog {
    /// Of several trees whose tasks share the core.
    pub fn max(self, other: Backlog) -> Backlog {
        Backlog { flush: self.flush.max(other.flush), compaction: self.compaction.max(other.compaction) }
    }
}

/// How far behind the tasks are.
pub fn backlog(debt: Debt, options: &Options) -> Backlog {
    Backlog {
        flush: flush_backlog(debt.memtable_bytes, options.memtable_bytes),
        compaction: share(debt.level_zero_depth as f64, options.level_zero_depth as f64, slowing_depth(options)),
    }
}

/// How far behind flushes are with so many bytes in memtables, of which each is sealed at `full`.
pub fn flush_backlog(bytes: usize, full: usize) -> f64 {
    share(bytes as f64, full as f64, full as f64 * 2.0)
}

/// The wait before the next write.
pub fn delay(debt: Debt, options: &Options) -> Duration {
    let depth = share(debt.level_zero_depth as f64, slowing_depth(options), options.level_zero_depth_max as f64);
    memtable_delay(debt.memtable_bytes, options.memtable_bytes, options.memtables_max).max(depth_delay(depth))
}

/// The depth moves in whole tables, so the curve is flat at first, where a wait is as long as a commit and halves a writer's rate.
fn depth_delay(share: f64) -> Duration {
    if share <= 0.0 {
        return Duration::ZERO;
    }
    let millis = (DELAY_MAX.as_millis() as f64 + 1.0).powf(share * share) - 1.0;
    Duration::from_micros((millis * 1000.0).round() as u64)
}

/// How much of the `depth` that a compaction will remove from level 0 counts as gone when it has read `done` of `all` entries.
/// Otherwise the debt would peak just before a long compaction ends, and writers would alternate between full speed and a stall.
pub fn credit(depth: usize, (done, all): (u64, u64), options: &Options) -> usize {
    let earned = depth as u64 * done.min(all) / all.max(1);
    // Readers still search all of those tables.
    (earned as usize).min(options.level_zero_depth_max / 2)
}

/// The wait for memtables alone. One may fill while another is flushed; beyond that the wait grows.
#[inline]
pub fn memtable_delay(bytes: usize, full: usize, memtables_max: usize) -> Duration {
    delay_at(share(bytes as f64, full as f64 * 2.0, full as f64 * memtables_max as f64))
}

#[inline]
fn delay_at(share: f64) -> Duration {
    if share > 0.0 { DELAY_MAX.mul_f64(share.powi(3)) } else { Duration::ZERO }
}

/// The depth of level 0 at which writers begin to wait.
fn slowing_depth(options: &Options) -> f64 {
    (options.level_zero_depth + options.level_zero_depth_max) as f64 / 2.0
}

/// Where `value` lies between `low` (0) and `high` (1).
fn share(value: f64, low: f64, high: f64) -> f64 {
    if value <= low { 0.0 } else { ((value - low) / (high - low).max(1.0)).min(1.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_with_the_debt_and_end() {
        let options = Options { memtable_bytes: 1000, memtables_max: 4, ..Options::new("/", 1 << 20) };
        let wait = |memtable_bytes, level_zero_depth| delay(Debt { memtable_bytes, level_zero_depth }, &options);
        assert_eq!(wait(2000, 4), Duration::ZERO);
        assert!(wait(2500, 4) > Duration::ZERO && wait(2500, 4) < wait(3000, 4));
        assert_eq!(wait(10_000, 4), DELAY_MAX);
        assert!(wait(0, 15) < wait(0, 18));
        assert_eq!(wait(0, 100), DELAY_MAX);
    }

    #[test]
    fn one_more_table_does_not_stall_a_writer() {
        let options = Options::new("/", 1 << 20);
        let commit =
            |level_zero_depth| Duration::from_millis(1) + delay(Debt { memtable_bytes: 0, level_zero_depth }, &options);
        assert!((0..16).all(|depth| commit(depth + 1) < 2 * commit(depth)));
    }

    #[test]
    fn a_compaction_earns_bounded_credit_as_it_goes() {
        let options = Options::new("/", 1 << 20);
        assert_eq!([0, 25, 50, 100].map(|done| credit(16, (done, 100), &options)), [0, 4, 8, 10]);
    }

    #[test]
    fn the_tasks_are_told_to_hurry_before_writers_wait() {
        let options = Options { memtable_bytes: 1000, memtables_max: 4, ..Options::new("/", 1 << 20) };
        for (memtable_bytes, level_zero_depth, flush, compaction) in
            [(0, 0, 0.0, 0.0), (1000, 4, 0.0, 0.0), (1500, 8, 0.5, 0.5), (2000, 12, 1.0, 1.0), (9000, 100, 1.0, 1.0)]
        {
            let debt = Debt { memtable_bytes, level_zero_depth };
            assert_eq!(backlog(debt, &options), Backlog { flush, compaction }, "{debt:?}");
            assert!(delay(debt, &options).is_zero() || (flush, compaction) == (1.0, 1.0), "{debt:?}");
        }
    }
}
