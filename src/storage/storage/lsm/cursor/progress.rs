//! Counts what a cursor passes, and tells for which readers a version is dead.

use super::{index_gaps::Chain, undecided::Undecided};
use crate::base::time::Timestamp;
use crate::storage::lsm::{
    deleted::Deleted,
    retention::{Provisional, Resolution},
};

/// Until it has found so many rows a scan may be the poll of a queue, for which even short runs count.
const SHORT_SCAN_ROWS: u64 = 256;
/// The same while two thirds of its entries are dead. A tree has room for a gap after each of so many rows.
const SPARSE_SCAN_ROWS: u64 = 1024;

/// How far a cursor has come.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    /// The steps over entries that give no row: old, aborted, undecided and newer versions, and tombstones.
    pub skipped: u64,
    /// Those over undecided versions, and over versions that are too new for the view. No cleanup can remove these.
    pub undecided: u64,
    pub newer: u64,
    /// Entries given.
    pub found: u64,
    /// The estimated entries of the gaps that were passed.
    pub saved: u64,
    /// Seeks from a row to the end of the gap behind it. They meet no dead entry, but a cleanup would save them.
    pub jumps: u64,
    /// It has passed undecided versions, or a gap that has some.
    pub has_undecided: bool,
    /// See `Cursor::has_passed_newer`.
    pub has_passed_newer: bool,
}

/// Why a key is no row of a cursor.
#[derive(Clone, Copy, Default)]
pub struct Dead {
    /// The first snapshot that finds no row.
    pub since: Timestamp,
    pub undecided: Option<Undecided>,
}

impl Progress {
    pub fn is_short(self) -> bool {
        self.found <= SHORT_SCAN_ROWS || self.found <= SPARSE_SCAN_ROWS && self.dead() >= 2 * self.found
    }

    /// Whether the gaps are joined to the rows before them. A tree has no room for a margin after each row of a longer scan.
    pub fn takes_margins(self) -> bool {
        (1..=SHORT_SCAN_ROWS).contains(&self.found)
    }

    /// The steps that a gap or a pile could save.
    pub fn avoidable(self) -> u64 {
        self.skipped - self.newer
    }

    pub fn dead(self) -> u64 {
        self.skipped.saturating_add(self.saved)
    }

    /// The cursor meets a version that gives it no row, which its view has `seen` or not. `None` if it is too new for the view.
    #[inline]
    pub fn note_version(
        &mut self,
        (key, written_at): (&[u8], Timestamp),
        seen: Option<Timestamp>,
        provisional: &Provisional,
        deleted: &Deleted,
    ) -> Option<Dead> {
        let with_range = if deleted.is_empty() { None } else { deleted.last_over(key, Timestamp::MAX) };
        let dead = |at: Option<Timestamp>, undecided| {
            Some(Dead { since: at.max(with_range).unwrap_or(Timestamp::MIN), undecided })
        };
        match provisional.get(written_at) {
            Some(Resolution::Open) => {
                let undecided = Some(Undecided::of(written_at, seen.is_some(), provisional));
                self.undecided += 1;
                self.pass_undecided(undecided);
                dead(None, undecided)
            }
            Some(Resolution::Committed(_)) | None if seen.is_none() => {
                (self.newer, self.has_passed_newer) = (self.newer + 1, true);
                None
            }
            Some(Resolution::Aborted | Resolution::Committed(_)) | None => dead(seen, None),
        }
    }

    /// The cursor seeks past some gaps.
    #[inline]
    pub fn pass(&mut self, chain: &Chain<'_>) {
        self.saved = self.saved.saturating_add(chain.entries);
        self.pass_undecided(chain.undecided);
    }

    /// The same from a row, so that it meets none of their entries.
    #[inline]
    pub fn jump(&mut self, chain: &Chain<'_>) {
        self.pass(chain);
        self.jumps += u64::from(self.found > 0 && chain.is_met);
    }

    /// The cursor passes these versions.
    #[inline]
    pub fn pass_undecided(&mut self, undecided: Option<Undecided>) {
        if let Some(undecided) = undecided {
            (self.has_undecided, self.has_passed_newer) = (true, self.has_passed_newer || undecided.has_unseen);
        }
    }
}

impl Dead {
    #[inline]
    pub fn add(&mut self, other: Dead) {
        self.since = self.since.max(other.since);
        if let Some(undecided) = other.undecided {
            self.undecided = Some(undecided.with(self.undecided));
        }
    }
}
