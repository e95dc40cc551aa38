//! Follows one cursor over successive dead keys, a *run*, and publishes the run as a dead range (`dead_ranges.rs`).
//!
//! A scan publishes only keys that were not written since its cursor opened, because it may have missed such a write. Until the tree
//! changes its state, those writes are the last entries of the active memtable, and the scan cuts them out itself. A long run may
//! outlast that state. So before a scan waits for a block within a run, it registers a *claim* on the rest of its range, which later
//! writes and loads cut.
//!
//! For example, a poll claims the keys from job 1 on, and job 700 is inserted again while it waits. Its run ends at job 9,001, but its
//! claim at job 700, so it publishes the jobs 1 to 699. A later poll finds the others.
//!
//! A row ends a run. So does a key with an open version or a version that is too new for the scan, which may be a row for a later one.

use super::{
    dead_ranges::{Claim, ClaimId, DeadRanges, Keys, Moment},
    sources::key_of,
};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::{arena::Mark, cleanup::KEY_MAX, memtable::Memtable};
use std::{ops::Bound, rc::Rc};

/// A shorter run is not worth a seek, unless it lies beside a known range.
const RUN_ENTRIES_MIN: u64 = 32;
/// A scan that has missed more writes publishes no further runs.
const MISSED_WRITES_MAX: usize = 1024;

/// The current run of one cursor. The methods take the entries that the cursor has `skipped` before their key.
pub struct DeadRun {
    ranges: Rc<DeadRanges>,
    reader: Moment,
    forward: bool,
    /// The active memtable and its end when the cursor opened. `None` once it has too many later writes.
    opened: Option<(Rc<Memtable>, Mark)>,
    is_open: bool,
    /// The bounds at which the run began and which it has reached. The lower one is a key of the run, and the upper one is not.
    near: Vec<u8>,
    far: Vec<u8>,
    /// The time of its latest delete.
    since: Timestamp,
    skipped_before: u64,
    is_beside_range: bool,
    claim: Option<ClaimId>,
    /// The estimated entries of the ranges that the cursor has passed.
    pub saved: u64,
}

/// Sets a bound to a key, or to the first key after it.
fn set_bound(bound: &mut Vec<u8>, key: &[u8], is_after: bool) {
    bound.clear();
    bound.reserve(key.len() + 1);
    bound.extend_from_slice(key);
    if is_after {
        bound.push(0);
    }
}

impl DeadRun {
    /// The cursor must open in the same step, with `active` as its active memtable.
    #[inline]
    pub fn new(ranges: Rc<DeadRanges>, active: &Rc<Memtable>, snapshot: Timestamp, forward: bool) -> DeadRun {
        DeadRun {
            reader: Moment { snapshot, state: ranges.state() },
            ranges,
            forward,
            opened: Some((active.clone(), active.end())),
            is_open: false,
            near: Vec::new(),
            far: Vec::new(),
            since: Timestamp::MIN,
            skipped_before: 0,
            is_beside_range: false,
            claim: None,
            saved: 0,
        }
    }

    /// The cursor passes a key that is dead from `since` on. True if the key is in a range, past which the cursor must seek to
    /// [`DeadRun::target`]. An ascending cursor may still find a row below aborted versions, and then calls [`DeadRun::stop_at`].
    pub fn pass(&mut self, key: &[u8], since: Timestamp, skipped: u64) -> bool {
        let Some((target, entries)) = self.ranges.follow(key, self.reader, self.forward) else {
            if !self.is_open {
                set_bound(&mut self.near, key, !self.forward);
                self.begin(skipped, false);
            }
            set_bound(&mut self.far, key, self.forward);
            self.since = self.since.max(since);
            return false;
        };
        self.is_beside_range = true;
        self.stop_at(key, skipped);
        set_bound(&mut self.far, &target, false);
        (self.near, self.saved) = (target, self.saved + entries);
        self.begin(skipped, true);
        true
    }

    /// The far bound of the range that the cursor has just entered.
    pub fn target(&self) -> &[u8] {
        &self.near
    }

    fn begin(&mut self, skipped: u64, is_beside_range: bool) {
        (self.is_open, self.since) = (true, Timestamp::MIN);
        (self.skipped_before, self.is_beside_range) = (skipped, is_beside_range);
    }

    /// The cursor has come to a key that belongs in no run. The run extends up to that key, so that the key's own run is adjacent.
    #[inline]
    pub fn stop_at(&mut self, key: &[u8], skipped: u64) {
        if self.is_open {
            set_bound(&mut self.far, key, !self.forward);
            self.finish(skipped);
        }
    }

    /// The cursor is dropped before the end of its range.
    #[inline]
    pub fn abandon(&mut self, skipped: u64) {
        if self.forward {
            // It may have passed only the aborted versions of its last key.
            self.far.pop();
        }
        self.end(skipped);
    }

    /// The cursor has come to the end of its range. The run ends with its last key, because new jobs arrive behind that.
    #[inline]
    pub fn end(&mut self, skipped: u64) {
        if self.is_open {
            self.finish(skipped);
        }
    }

    /// The cursor is going to wait for a block. `limit` is the end of its range.
    pub fn claim(&mut self, limit: &Bound<Vec<u8>>) {
        if self.is_open && self.claim.is_none() {
            let keys = match self.forward {
                true => self.near.clone()..successor(key_of(limit).unwrap_or(KEY_MAX)),
                false => key_of(limit).unwrap_or_default().to_vec()..self.near.clone(),
            };
            self.claim = self.unwritten(keys).map(|claim| self.ranges.register(claim));
        }
    }

    /// The part of these keys that the cursor meets before any that was written since it opened. `None` if that is not known.
    fn unwritten(&mut self, keys: Keys) -> Option<Claim> {
        let (active, mark) = self.opened.take().filter(|_| self.ranges.state() == self.reader.state)?;
        let mut claim = Claim { keys, forward: self.forward };
        for (number, missed) in active.since(mark).enumerate() {
            if number == MISSED_WRITES_MAX {
                return None;
            }
            claim.cut(missed.key);
        }
        self.opened = Some((active, mark));
        Some(claim)
    }

    /// Publishes the part of the run that is still claimed.
    #[inline(never)]
    fn finish(&mut self, skipped: u64) {
        self.is_open = false;
        let registered = self.claim.take().map(|id| self.ranges.release(id));
        let entries = skipped - self.skipped_before;
        let (start, end) = if self.forward { (&self.near, &self.far) } else { (&self.far, &self.near) };
        if start >= end || entries < RUN_ENTRIES_MIN && !self.is_beside_range {
            return;
        }
        let keys = match registered {
            Some(claim) => claim.map(|Claim { keys, .. }| keys.start.max(start.clone())..keys.end.min(end.clone())),
            None => self.unwritten(start.clone()..end.clone()).map(|claim| claim.keys),
        };
        if let Some(keys) = keys.filter(|keys| keys.start < keys.end) {
            self.ranges.publish(keys, Moment { snapshot: self.since, ..self.reader }, entries);
        }
    }
}
