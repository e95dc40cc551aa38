//! Counts what a cursor passes, and tells from when a version is dead.

use crate::base::time::Timestamp;
use crate::storage::lsm::{
    deleted::Deleted,
    retention::{Provisional, Resolution},
};

/// How far a cursor has come.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    /// The steps over entries that give no row: old, aborted, open and newer versions, and tombstones.
    pub skipped: u64,
    /// Those over open versions, and over versions that are too new for the view. No cleanup can remove these.
    pub changing: u64,
    /// Entries given.
    pub found: u64,
    /// See `Cursor::has_passed_newer`.
    pub has_passed_newer: bool,
}

impl Progress {
    /// The cursor meets a version that gives it no row, which its view has `seen` or not. Returns the first snapshot from which it
    /// gives no reader a row. `None` if it is open, or too new for the view.
    #[inline]
    pub fn note_version(
        &mut self,
        (key, written_at): (&[u8], Timestamp),
        seen: Option<Timestamp>,
        provisional: &Provisional,
        deleted: &Deleted,
    ) -> Option<Timestamp> {
        match (provisional.get(written_at), seen) {
            (Some(Resolution::Aborted), _) => Some(Timestamp::MIN),
            (Some(Resolution::Open), _) | (_, None) => {
                self.changing += 1;
                self.has_passed_newer |= seen.is_none();
                None
            }
            (_, Some(_)) if deleted.is_empty() => seen,
            (_, Some(_)) => seen.max(deleted.last_over(key, Timestamp::MAX)),
        }
    }
}
