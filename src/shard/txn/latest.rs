//! Reads of several keys that tell when each last changed and wait for no transaction, and the closing of a timestamp.
//!
//! `kv/reads.rs` and `kv/closed.rs` have the arguments that build on these.

use super::{Decision, Failure, ReadView, Transactions, state::Counters};
use crate::{
    base::{join::try_join_all, time::Timestamp},
    storage::lsm::{Cached, Resolution, ValueRef, View},
};
use std::cell::Cell;

/// Keys that are read from the disk at the same time.
const DISK_READS_MAX: usize = 16;

/// The value of a key.
#[derive(Clone, Debug)]
pub struct KeyVersion {
    pub value: Option<Vec<u8>>,
    /// Not before the last write or deletion of the key, nor before it moved to this tablet.
    pub changed: Timestamp,
}

impl Transactions {
    /// Reads keys at `snapshot`, or with `is_latest` at the current time, which is not earlier. Returns the time of the read too.
    /// The caller keeps `snapshot` open.
    ///
    /// A key gets `None` if a commit of it is pending, if the tablet does not own it, or if its value does not fit in `room`, in
    /// bytes.
    pub async fn read_keys(
        &self,
        (snapshot, is_latest): (Timestamp, bool),
        keys: &[Vec<u8>],
        room: &Cell<usize>,
    ) -> Result<(Timestamp, Vec<Option<KeyVersion>>), Failure> {
        self.check_leads()?;
        self.admit_snapshot(snapshot)?;
        // There is no wait between this and the last look at the pending commits. So every commit that is acknowledged by now is
        // either found pending, or applied with a timestamp up to this one.
        let view = ReadView::at(if is_latest { self.0.sequencer.last() } else { snapshot });
        let moved = self.ownership_now().map_or(Timestamp::MIN, |ownership| ownership.committed_at());
        let state = |(value, changed): (Option<ValueRef>, Timestamp)| {
            let bytes = value.as_ref().map_or(0, |value| value.len());
            let has_room = room.replace(room.get().saturating_sub(bytes)) >= bytes;
            has_room.then(|| KeyVersion { value: value.map(|value| value.to_vec()), changed: changed.max(moved) })
        };
        let (tree, mut states, mut later) = (self.tree_view(&view), Vec::with_capacity(keys.len()), Vec::new());
        self.demand().count_reads(keys.iter().map(Vec::as_slice));
        self.0.lsm.preload(keys.iter().map(Vec::as_slice));
        for (number, key) in keys.iter().enumerate() {
            let is_readable =
                self.commit_before(&view, key).is_none() && matches!(self.try_check_read(&view, key), Ok(true));
            states.push(match is_readable.then(|| self.0.lsm.get_cached(&tree, key)).transpose()? {
                None => None,
                Some(Cached::Found(value)) => {
                    let changed = value.timestamp();
                    state((Some(value), changed))
                }
                Some(Cached::Absent | Cached::Unknown) => {
                    later.push(number);
                    None
                }
            });
        }
        for numbers in later.chunks(DISK_READS_MAX).take_while(|_| room.get() > 0) {
            let reads = numbers.iter().map(|number| Box::pin(self.read_with_time(&tree, &keys[*number])));
            for (number, read) in numbers.iter().zip(try_join_all(reads.collect()).await?) {
                states[*number] = state(read);
            }
        }
        Ok((view.snapshot, states))
    }

    /// The value of a key, and an upper bound of when it got that value or lost its last one.
    async fn read_with_time(&self, tree: &View, key: &[u8]) -> Result<(Option<ValueRef>, Timestamp), Failure> {
        if let Some(value) = self.0.lsm.get(tree, key).await? {
            let changed = value.timestamp();
            return Ok((Some(value), changed));
        }
        let retention = &self.0.retained.retention;
        // Compaction drops tombstones up to the horizon.
        let Some((version, _)) = self.0.lsm.newest(key).await? else { return Ok((None, retention.horizon_of(key))) };
        let changed = match retention.provisional.borrow().get(version) {
            None => version,
            Some(Resolution::Committed(at)) => at,
            // It may hide a tombstone of any time.
            Some(Resolution::Open | Resolution::Aborted) => Timestamp::MAX,
        };
        Ok((None, changed))
    }

    /// Whether the tree has every acknowledged change of a range, and no partition has come or gone after `snapshot`.
    pub fn is_settled(&self, range: &super::scan::Range, snapshot: Timestamp) -> bool {
        self.commit_in_range(&ReadView::at(Timestamp::MAX), range).is_none()
            && self.ownership_now().is_none_or(|ownership| ownership.committed_at() <= snapshot)
    }

    /// Waits for the commits in a range that are pending now.
    pub async fn await_commits_in(&self, range: &super::scan::Range) {
        let view = ReadView::at(self.0.sequencer.last());
        while let Some(gate) = self.commit_in_range(&view, range) {
            Counters::count(&self.0.statistics.waits);
            gate.wait().await;
        }
    }

    /// Whether the tree shows a commit of several tablets, later than `snapshot`, whose decision no majority has yet.
    pub(crate) fn has_unreplicated_commit_after(&self, snapshot: Timestamp) -> bool {
        let state = self.0.state.borrow();
        state.deciding.iter().any(|(_, _, decision, _)| matches!(decision, Decision::Commit(at) if *at > snapshot))
    }

    /// Whether a plan made with this version of the catalog certainly reflects every change that was acknowledged. A leader gets
    /// the new catalog before that (`schema.rs`).
    pub fn accepts_catalog(&self, version: u64) -> bool {
        !self.0.journal.is_replicated()
            || self.0.state.borrow().fences.closed().is_none() && version >= self.0.catalog.borrow().version()
    }

    /// Keeps this leader from committing anything more up to `at`, and returns a committed log index that covers all such commits.
    pub async fn close_timestamp(&self, at: Timestamp) -> Result<u64, Failure> {
        // Later commits, and the proposals of later prepares, get later timestamps.
        self.admit_snapshot(at)?;
        while let Some(gate) = self.any_commit_before(&ReadView::at(at)) {
            gate.wait().await;
        }
        self.check_leads()?;
        let end = self.0.journal.end();
        self.0.journal.write_out();
        self.0.journal.durable(end).await?;
        Ok(end.0)
    }
}
