//! Which versions are still needed, decided one by one as a merge shows them: by user key, newest first.
//!
//! Pure. Rules, for the versions of one key:
//! 1. Data that is nobody's any more goes.
//! 2. A provisional version stays as it is while its transaction is open, counts as written at its commit time when it has
//!    committed (and is rewritten so), and goes when it was aborted.
//! 3. Every version newer than the horizon stays: some snapshot may read below it.
//! 4. Of the others only the newest stays: every snapshot from the horizon on sees that one or a newer one.
//! 5. If that one is a tombstone, and no deeper level may hold the key, it goes as well: not finding says the same.
//! 6. What is older than a deleted range that every snapshot sees goes.
//! 7. In rules 3 to 5, a storage's later horizon takes the place of the tree's. But one tombstone of the tree's newest commit
//!    stays until the tree's horizon has passed it: after a restart nothing else would show that the tree has that commit.
//! 8. A change journal goes when the tree's horizon has passed its commit.

use crate::base::{ids::StorageId, key::split, time::Timestamp};
use crate::storage::lsm::deleted::Deleted;
use crate::storage::lsm::later::ByStorage;
use crate::storage::lsm::retention::{Gone, Provisional, Resolution};
use std::rc::Rc;

/// What to do with a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Keep it, with this timestamp.
    Keep(Timestamp),
    /// Keep it, and note that it is undecided.
    KeepOpen(Timestamp),
    Drop,
}

fn is_journal(key: &[u8]) -> bool {
    key.starts_with(&StorageId::JOURNAL.0.to_be_bytes())
}

/// See the module. Horizon and provisional versions are those of the moment the work began: what changes meanwhile must not
/// change the order of what was already written.
pub struct Keeper {
    horizon: Timestamp,
    later: ByStorage,
    /// The storage of the key, and its horizon.
    storage: Option<StorageId>,
    storage_horizon: Timestamp,
    /// Rule 7 keeps the next tombstone from this time on.
    newest: Timestamp,
    provisional: Provisional,
    gone: Rc<Gone>,
    deleted: Deleted,
    key: Vec<u8>,
    key_is_gone: bool,
    /// When the key was last deleted with a range that every snapshot sees.
    key_is_deleted: Option<Timestamp>,
    /// The last version kept or merged into another: what comes at the same time is a repetition.
    last: Option<Timestamp>,
    /// One version at or below the horizon was dealt with; what follows is not seen any more.
    settled: bool,
    started: bool,
}

impl Keeper {
    /// Decides by this horizon and these provisional and gone things.
    pub fn new(horizon: Timestamp, provisional: Provisional, gone: Rc<Gone>) -> Keeper {
        Keeper {
            horizon,
            later: ByStorage::default(),
            storage: None,
            storage_horizon: horizon,
            newest: Timestamp::MAX,
            provisional,
            gone,
            deleted: Deleted::default(),
            key: Vec::new(),
            key_is_gone: false,
            key_is_deleted: None,
            last: None,
            settled: false,
            started: false,
        }
    }

    /// Leaves out what these ranges delete for every snapshot.
    pub fn without(self, deleted: Deleted) -> Keeper {
        Keeper { deleted, ..self }
    }

    /// Uses these later horizons. `newest` is the time of the tree's newest commit, or earlier.
    pub fn with_later(self, later: ByStorage, newest: Timestamp) -> Keeper {
        Keeper { later, newest, ..self }
    }

    /// Decides on the next version. `may_be_deeper` tells whether an older version may lie where this merge does not look.
    pub fn decide(
        &mut self,
        key: &[u8],
        at: Timestamp,
        live: bool,
        may_be_deeper: impl FnOnce(&[u8]) -> bool,
    ) -> Verdict {
        if !self.started || self.key != key {
            self.begin(key);
        }
        if self.key_is_gone {
            return Verdict::Drop;
        }
        let counts = match self.provisional.get(at) {
            // It only passes for open, as its transaction wrote elsewhere later (see `Provisional::settled_without`): nobody else
            // writes a key after an open version. So it is older than the one that was dealt with, and must not outlive it.
            Some(Resolution::Open) if self.settled => return Verdict::Drop,
            Some(Resolution::Open) => return self.keep_open(at),
            Some(Resolution::Aborted) => return Verdict::Drop,
            Some(Resolution::Committed(counts)) => counts,
            None => at,
        };
        if self.key_is_deleted > Some(counts) {
            // So are all that follow.
            self.settled = true;
            return Verdict::Drop;
        }
        // Merged sources repeat a version after a replay; and two provisional ones of a transaction count as one.
        if self.settled || self.last.is_some_and(|last| counts >= last) {
            return Verdict::Drop;
        }
        self.last = Some(counts);
        if counts <= self.horizon && is_journal(key) {
            self.settled = true;
            return Verdict::Drop;
        }
        if counts > self.storage_horizon {
            return Verdict::Keep(counts);
        }
        self.settled = true;
        if !live && counts > self.horizon && counts >= self.newest {
            self.newest = Timestamp(counts.0.saturating_add(1));
            return Verdict::Keep(counts);
        }
        if !live && !may_be_deeper(key) { Verdict::Drop } else { Verdict::Keep(counts) }
    }

    /// Whether [`Keeper::decide`] would keep the next versions unchanged, so that it need not see them. They are live, of one index,
    /// between these keys and times, and no other version of their keys follows.
    pub(crate) fn keeps_all(&self, (first, last): (&[u8], &[u8]), (oldest, newest): (Timestamp, Timestamp)) -> bool {
        self.key != first
            && !self.gone.has(first)
            && !is_journal(first)
            && self.provisional.within(oldest, newest).next().is_none()
            && !self.deleted.iter().any(|range| range.touches(first, last))
    }

    fn keep_open(&mut self, at: Timestamp) -> Verdict {
        if self.last == Some(at) {
            return Verdict::Drop;
        }
        self.last = Some(at);
        Verdict::KeepOpen(at)
    }

    fn begin(&mut self, key: &[u8]) {
        self.started = true;
        self.key.clear();
        self.key.extend_from_slice(key);
        if !self.later.is_empty() {
            let storage = split(key).map(|(storage, ..)| storage);
            if storage != self.storage {
                (self.storage, self.storage_horizon) = (storage, self.horizon.max(self.later.of_key(key)));
            }
        }
        self.key_is_gone = self.gone.has(key);
        let deleted = (!self.deleted.is_empty()).then(|| self.deleted.last_over(key, self.horizon));
        self.key_is_deleted = deleted.flatten();
        self.last = None;
        self.settled = false;
    }
}
