//! Tells `cleanup` of a scan that has skipped more dead entries than it found live ones.

use super::{
    scanner::Scanner,
    sources::{Direction, key_of},
};
use crate::storage::lsm::{cleanup::KEY_MAX, merge::Source};

/// A cursor that skipped fewer dead entries does not report them.
const SKIPPED_REPORT_MIN: u64 = 16;

/// Reports a scan whose cursor is dropped.
pub fn send(scan: &Scanner) {
    let (cleanup, progress, saved) = (&scan.cleanup, scan.progress, scan.run.saved);
    cleanup.skipped_total.update(|total| total + progress.skipped);
    let mut dead = progress.skipped - progress.changing;
    // Dead ranges free no space, and without writes only a cleanup does.
    if saved > 0 && cleanup.dead_ranges.count_scan() {
        dead += saved;
    }
    if dead >= SKIPPED_REPORT_MIN.max(progress.found) {
        let current = scan.merge.current().map(Source::key).filter(|_| !scan.ended);
        let (origin, reached) = (key_of(&scan.origin), current.or(key_of(&scan.limit)));
        let (first, last) = if scan.direction == Direction::Forward { (origin, reached) } else { (reached, origin) };
        cleanup.note_skipped(first.unwrap_or_default(), last.unwrap_or(KEY_MAX), dead);
    }
}
