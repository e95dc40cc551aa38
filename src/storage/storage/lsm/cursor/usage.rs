//! What the reader of a cursor is doing. It decides when the cursor tiles its range (`tiling`) or unpacks gaps (`packs`), and never changes its rows.

use super::watches::ROWS_MAX;

/// A cursor may take one step for so many rows without tiling. A poll may have several scans, and each may run on many tablets.
const ROWS_PER_STEP: u64 = 4;
/// The cursors of one scan may take so many steps in all, however few their rows are. Those cost less time than tiling and lookups.
const FREE_STEPS: u32 = 24;

/// Why a range is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Any other scan.
    Scan,
    /// The reader wants only the first rows of the range, as the poll of a queue does.
    Page,
    /// It repeats a transaction's scan to compare two snapshots. Each lock may repeat all earlier scans of the transaction.
    Validation,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub(super) purpose: Purpose,
    /// Its share of `FREE_STEPS`.
    free_steps: u8,
}

impl Default for Usage {
    #[inline]
    fn default() -> Usage {
        Usage::new(Purpose::Scan, 1)
    }
}

impl Usage {
    /// That of a scan on one of so many tablets.
    #[inline]
    pub fn new(purpose: Purpose, tablets: usize) -> Usage {
        Usage { purpose, free_steps: (FREE_STEPS / u32::try_from(tablets.max(1)).unwrap_or(u32::MAX)) as u8 }
    }

    /// That of the scan's next cursor. Only the first gets the free steps.
    #[inline]
    pub fn take(&mut self) -> Usage {
        std::mem::replace(self, self.rest())
    }

    /// That of the later cursors.
    #[inline]
    pub fn rest(self) -> Usage {
        Usage { free_steps: 0, ..self }
    }

    /// Unpacking gaps takes more time than a few steps, and most scans at random places take no more.
    #[inline]
    pub(super) fn steps_before_unpacking(self) -> u64 {
        (u64::from(self.free_steps) * 4 / 3).max(1)
    }

    /// A cursor steps into the gaps that a flush may have emptied. After so many with entries it seeks past the rest, which later scans check.
    #[inline]
    pub(super) fn checked_gaps(self) -> u8 {
        self.free_steps / 2 + 1
    }

    /// Whether a cursor with so many rows has taken enough steps, outside its runs of dead keys, to tile its range.
    #[inline]
    pub(super) fn needs_tiling(self, steps: u64, rows: u64) -> bool {
        let allowed = match self.purpose {
            Purpose::Scan | Purpose::Page => self.allowed_steps(rows),
            // The steps of all the transaction's polls would add up in each later one.
            Purpose::Validation => 0,
        };
        (1..=ROWS_MAX).contains(&rows) && steps > allowed
    }

    /// Whether a poll of a short queue could take a step for each job, if all its cursors took so many.
    pub(super) fn is_costly(self, steps: u64, rows: u64) -> bool {
        // A poll may read its range twice, and three times if it validates its scan.
        steps > self.allowed_steps(rows) * if self.purpose == Purpose::Validation { 1 } else { 2 }
    }

    #[inline]
    fn allowed_steps(self, rows: u64) -> u64 {
        (rows / ROWS_PER_STEP).max(self.free_steps.into())
    }
}
