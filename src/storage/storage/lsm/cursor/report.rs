//! Tells `watches` of a scan that was a poll, and `cleanup` of one that has skipped more dead entries than it found live ones.

use super::{progress::Progress, survey::Recorded, watches::Scan};
use crate::base::key::PREFIX_BYTES;
use crate::storage::lsm::cleanup::Cleanup;

/// A cursor that skipped fewer dead entries does not report them.
const SKIPPED_REPORT_MIN: u64 = 16;
/// A bound at the edge of an index has no value of a column, but may have the byte that tells NULL from the others.
pub const EDGE_BYTES_MAX: usize = PREFIX_BYTES + 1;

/// A scan of a statement that has ended.
pub struct Report<'a> {
    pub progress: Progress,
    /// `None` if it has met no dead key and no gap.
    pub recorded: Option<Recorded>,
    pub origin: Option<&'a [u8]>,
    pub is_page: bool,
}

impl<'a> Report<'a> {
    /// Most scans have nothing to report, and `scan` is then not called.
    #[inline]
    pub fn send(self, cleanup: &Cleanup, scan: impl Fn() -> Scan<'a>) {
        let Report { progress, recorded, origin, is_page } = self;
        cleanup.skipped_total.update(|total| total + progress.skipped);
        // A queue has no dead entries until its first jobs are done.
        let is_poll = origin.is_some_and(|origin| {
            recorded.is_some() || progress.found > 0 && (is_page || origin.len() <= EDGE_BYTES_MAX)
        });
        let recorded = recorded.unwrap_or_default();
        if is_poll && (progress.is_short() || recorded.is_discarded) {
            cleanup.watches.note_poll(&scan(), &recorded);
        }
        let mut dead = progress.skipped - progress.undecided - progress.newer + progress.jumps;
        // Gaps free no space, and without writes only a cleanup does.
        if progress.saved > 0 && !progress.has_undecided && cleanup.gaps.count_scan() {
            dead += progress.saved.min(u32::MAX.into());
        }
        if dead >= SKIPPED_REPORT_MIN.max(progress.found) {
            let Scan { origin, reached, .. } = scan();
            cleanup.note_skipped(origin.min(reached), origin.max(reached), dead);
        }
    }
}
