//! Lets a snapshot follow a lock, and finds the statements that have read outdated rows after one.
//!
//! The read set (`read_set.rs`) is bounded, and the snapshot stays when it overflows. That must not hide that a routine has locked and
//! then missed what the previous holder committed. So under REPEATABLE READ the reads after a statement's first lock are *watched*:
//! the [`Recorder`] takes them, and they are repeated at the time of the statement's last lock. SERIALIZABLE validates all reads anyway.

use super::{
    Level, Mark, Recorder, Transaction,
    refresh::{catch_up_with_writes, compare, move_to_now},
    serializable::{Extent, are_unchanged},
};
use crate::{base::ids::StorageId, error::Result, rpc::Reread, txn::Snapshot};

/// After so many row locks and advisory locks, a transaction compares no more large scans for them.
const LOCKS_WITH_FULL_SCANS_MAX: u32 = 4;

/// What became of the snapshot in [`Transaction::follow_lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterLock {
    Moved,
    /// It can move if the last statement runs again.
    RunAgain,
    Stays,
}

/// Which scans are compared however many rows they have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FullScans {
    #[default]
    None,
    /// The query has read all their rows too, so the comparison costs about twice as much as it did.
    Aggregated,
    All,
}

impl FullScans {
    pub(super) fn include(self, read: &Reread) -> bool {
        self == FullScans::All && matches!(read, Reread::Scans { .. })
            || self == FullScans::Aggregated && read.is_aggregated()
    }
}

/// The part of a read set that concerns locks.
#[derive(Default)]
pub(super) struct Following {
    /// The snapshot could not follow a lock, so only table locks try again.
    pub has_stayed: bool,
    /// It lasts until the snapshot moves or the statement ends.
    pub full_scans: FullScans,
    locks: u32,
    /// While reads are watched: a time just after the last lock.
    locked_at: Option<Snapshot>,
}

/// What a statement has read after its first lock.
pub struct WatchedReads {
    recorder: Recorder,
    locked_at: Snapshot,
}

impl Transaction {
    /// After a statement that was granted a lock: moves the snapshot past what the previous holder has committed, unless something
    /// that was read has changed. `again_from` is the mark before that statement, if it could run again. For `without_epoch` see
    /// [`Transaction::refresh`].
    pub async fn follow_lock(
        &mut self,
        again_from: Option<Mark>,
        full_scans: FullScans,
        without_epoch: bool,
    ) -> Result<AfterLock> {
        let Some(from) = self.snapshot.as_ref().map(|old| old.timestamp()) else { return Ok(AfterLock::Moved) };
        let (following, is_exact) = (&mut self.reads.following, full_scans == FullScans::All);
        following.locks = following.locks.saturating_add(u32::from(full_scans == FullScans::Aggregated));
        if is_exact || following.locks <= LOCKS_WITH_FULL_SCANS_MAX {
            following.full_scans = full_scans;
        }
        if following.has_stayed && !is_exact || !self.reads.is_complete() {
            return Ok(AfterLock::Stays);
        }
        catch_up_with_writes(self, without_epoch).await?;
        let now = self.kv.router().tablets().own().begin_snapshot();
        if now.timestamp() == from || move_to_now(self).await? {
            return Ok(AfterLock::Moved);
        }
        if again_from.is_some()
            && compare(self, &self.reads.before(again_from), from, now.timestamp()).await?.is_some()
            // A tablet also reports a change if it has too many rows to compare. The statement's reads may then be unchanged.
            && (is_exact || compare(self, &self.reads.before(None), from, from).await?.is_some())
        {
            return Ok(AfterLock::RunAgain);
        }
        self.reads.following.has_stayed = true;
        Ok(AfterLock::Stays)
    }

    /// Precedes the first read after a lock within a statement.
    pub async fn watch_reads(&mut self, without_epoch: bool) -> Result<()> {
        let Some(from) = self.snapshot.as_ref().map(|old| old.timestamp()) else { return Ok(()) };
        if self.level != Level::Snapshot {
            return Ok(());
        }
        catch_up_with_writes(self, without_epoch).await?;
        let now = self.kv.router().tablets().own().begin_snapshot();
        if now.timestamp() > from && self.reads.following.locked_at.replace(now).is_none() {
            self.reads.recorder = Recorder::recording();
        }
        Ok(())
    }

    /// Stops watching, and returns the reads if there were any.
    pub fn take_watched_reads(&mut self) -> Option<WatchedReads> {
        let locked_at = self.reads.following.locked_at.take()?;
        let recorder = std::mem::take(&mut self.reads.recorder);
        recorder.has_reads().then_some(WatchedReads { recorder, locked_at })
    }

    /// Drops what was kept for the locks of a statement, once that has ended or the snapshot has moved.
    #[inline]
    pub fn forget_statement_locks(&mut self) {
        self.take_watched_reads();
        self.reads.following.full_scans = FullScans::None;
    }

    /// Whether the statement that began at `mark` would have read other rows at the time of its lock, and the statements before it
    /// the same ones. With `only`, the statement's reads of other storages do not count.
    pub async fn has_missed_commits(
        &self,
        watched: WatchedReads,
        only: Option<&[StorageId]>,
        mark: Mark,
    ) -> Result<bool> {
        let Some(from) = self.snapshot.as_ref().map(|old| old.timestamp()) else { return Ok(false) };
        let to = watched.locked_at.timestamp();
        if to <= from || !mark.has_all_reads() {
            return Ok(false);
        }
        let mut reads = watched.recorder.take();
        only.into_iter().for_each(|storages| reads.keep_only(storages));
        Ok(!are_unchanged(self, reads, Extent::FirstRows, from, to).await?
            && compare(self, &self.reads.before(Some(mark)), from, to).await?.is_some())
    }
}
