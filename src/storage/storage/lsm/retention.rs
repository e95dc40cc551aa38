//! Which versions are seen, and which may be forgotten.
//!
//! The transaction layer decides; the tree only looks. Both meet in one `Retention` per core: the horizon (the oldest
//! snapshot anybody may still read at) and the *provisional* versions, written before their transaction was decided.
//!
//! Invariants kept by the transaction layer:
//! - No snapshot below the horizon is ever opened, and the horizon never goes back.
//! - A provisional version is registered before it is applied, and stays registered until `Lsm::provisionals` no longer
//!   lists it: flush and compaction give a committed one its commit time and drop an aborted one.
//! - Between a provisional version and its commit time no other transaction writes the same key, so ordering the versions
//!   of a key by the timestamp they were written at and by commit time is the same.

use crate::base::ids::{IndexId, StorageId};
use crate::base::key;
use crate::base::time::Timestamp;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::{ops::RangeInclusive, rc::Rc};

/// What became of the transaction that wrote a provisional version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Not decided: only the transaction itself sees it.
    Open,
    /// Counts as written at this time.
    Committed(Timestamp),
    /// Never happened.
    Aborted,
}

/// Provisional versions by the timestamp they were written at. Nearly always empty.
#[derive(Clone, Debug, Default)]
pub struct Provisional {
    map: BTreeMap<Timestamp, Resolution>,
    last_commit: Timestamp,
}

impl Provisional {
    /// Registers a version, or tells what became of one.
    pub fn set(&mut self, at: Timestamp, resolution: Resolution) {
        self.set_all(&[at], resolution);
    }

    /// The same for the versions of one transaction.
    pub fn set_all(&mut self, versions: &[Timestamp], resolution: Resolution) {
        self.map.extend(versions.iter().map(|version| (*version, resolution)));
        if let Resolution::Committed(at) = resolution
            && !versions.is_empty()
        {
            self.last_commit = self.last_commit.max(at);
        }
    }

    /// The latest commit of any provisional version, also of a forgotten one.
    pub(super) fn last_commit(&self) -> Timestamp {
        self.last_commit
    }

    /// Forgets a version that `Lsm::provisionals` no longer lists.
    pub fn remove(&mut self, at: Timestamp) {
        self.map.remove(&at);
    }

    /// The state of a version; `None` if it is an ordinary one.
    #[inline]
    pub fn get(&self, at: Timestamp) -> Option<Resolution> {
        if self.map.is_empty() { None } else { self.map.get(&at).copied() }
    }

    /// Whether every version is an ordinary one.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// As work must take them that does not see the versions `elsewhere`: what a transaction wrote at first may not get its
    /// commit time before what it wrote later has it, or it would pass for the newer of the two.
    pub fn settled_without(&self, elsewhere: impl Iterator<Item = Timestamp>) -> Provisional {
        let mut later: BTreeMap<Timestamp, Timestamp> = BTreeMap::new();
        for version in elsewhere {
            if let Some(Resolution::Committed(at)) = self.get(version) {
                later.entry(at).and_modify(|last| *last = version.max(*last)).or_insert(version);
            }
        }
        let mut settled = self.clone();
        for (version, resolution) in &mut settled.map {
            if let Resolution::Committed(at) = resolution
                && later.get(at).is_some_and(|last| last > version)
            {
                *resolution = Resolution::Open;
            }
        }
        settled
    }

    /// Those from `oldest` to `newest`.
    #[inline]
    pub fn within(&self, oldest: Timestamp, newest: Timestamp) -> impl Iterator<Item = Timestamp> + '_ {
        let found = (!self.map.is_empty() && oldest <= newest).then(|| self.map.range(oldest..=newest));
        found.into_iter().flatten().map(|(&at, _)| at)
    }

    /// All of them, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Timestamp, Resolution)> + '_ {
        self.map.iter().map(|(&at, &resolution)| (at, resolution))
    }
}

/// Data that nobody reads or writes any more. The tree leaves it out wherever it writes anew; what still shows until then is
/// nobody's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gone {
    pub storages: BTreeSet<StorageId>,
    /// Single indexes of storages that are there.
    pub indexes: BTreeSet<(StorageId, IndexId)>,
}

impl Gone {
    /// Whether a user key is part of it.
    pub fn has(&self, key: &[u8]) -> bool {
        key::split(key).is_some_and(|(storage, index, ..)| {
            self.storages.contains(&storage) || self.indexes.contains(&(storage, index))
        })
    }
}

/// What may be forgotten, kept up to date by the transaction layer.
#[derive(Debug, Default)]
pub struct Retention {
    /// The oldest snapshot anybody may read at: of the versions up to it only the newest of a key is needed. Set it after
    /// the provisional versions of an earlier run are registered: compaction begins when it is no longer `MIN`.
    pub horizon: Cell<Timestamp>,
    /// The storages whose readers are all later.
    pub later: super::later::LaterHorizons,
    /// Versions of undecided, or lately decided, transactions.
    pub provisional: RefCell<Provisional>,
}

impl Retention {
    /// The oldest snapshot for which the tree certainly has the versions and tombstones of a user key.
    #[inline]
    pub fn horizon_of(&self, key: &[u8]) -> Timestamp {
        self.horizon.get().max(self.later.applied(key))
    }
}

/// The most provisional versions that [`View::sees_all`] looks at.
const PROVISIONALS_LOOKED_AT: usize = 16;
/// The most searches of [`View::newest_seen`].
const SEARCHES_MAX: u32 = 64;

/// What a reader sees.
#[derive(Clone, Debug)]
pub struct View {
    /// Versions committed up to this time.
    pub snapshot: Timestamp,
    /// Provisional versions of the reader's own transaction, ascending, seen as well. Usually empty.
    pub own: Rc<[Timestamp]>,
}

impl View {
    /// The view of a reader without provisional writes of its own.
    pub fn at(snapshot: Timestamp) -> View {
        View { snapshot, own: Rc::new([]) }
    }

    /// Whether a version is seen, and the time it counts as written at.
    #[inline]
    pub fn sees(&self, version: Timestamp, provisional: &Provisional) -> Option<Timestamp> {
        match provisional.get(version) {
            None => (version <= self.snapshot).then_some(version),
            Some(Resolution::Open) => self.own.binary_search(&version).is_ok().then_some(version),
            Some(Resolution::Committed(at)) => {
                (at <= self.snapshot || self.own.binary_search(&version).is_ok()).then_some(at)
            }
            Some(Resolution::Aborted) => None,
        }
    }

    /// The times around a version at which it sees none, if that version is after its snapshot and not its own.
    pub fn unseen_around(&self, version: Timestamp) -> Option<RangeInclusive<Timestamp>> {
        let next = self.own.binary_search(&version).err().filter(|_| version > self.snapshot)?;
        let before = self.own[..next].last().map_or(self.snapshot, |own| self.snapshot.max(*own));
        Some(before.next()..=self.own.get(next).map_or(Timestamp::MAX, |own| own.previous()))
    }

    /// Searches one key for a version after `current` that it sees, and mostly finds the newest. `find` gives the key's first version at
    /// or before a time, and its place. Unless it `is_far`, it gives up after two versions that it does not see.
    #[inline]
    pub fn newest_seen<T>(
        &self,
        current: Timestamp,
        provisional: &Provisional,
        is_far: bool,
        find: impl Fn(Timestamp) -> Option<(Timestamp, T)>,
    ) -> Option<T> {
        let newest = self.own.last().map_or(self.snapshot, |own| self.snapshot.max(*own));
        let (mut low, mut high, mut best) = (current.0, newest.0, None);
        for search in 0..if is_far { SEARCHES_MAX } else { 2 } {
            if low >= high {
                break;
            }
            // A search at the top often ends it. The others halve the interval.
            let at = if search < 2 || search % 2 == 1 { high } else { high - (high - low) / 2 };
            match find(Timestamp(at)).filter(|(found, _)| found.0 > low) {
                Some((found, _)) if self.sees(found, provisional).is_none() => high = found.0 - 1,
                found => (best, low) = (found.map(|(_, place)| place).or(best), at),
            }
        }
        best
    }

    /// Whether surely every version from `oldest` to `newest` is seen. Says no rather than look at many.
    #[inline]
    pub fn sees_all(&self, oldest: Timestamp, newest: Timestamp, provisional: &Provisional) -> bool {
        let ordinary = newest <= self.snapshot || (oldest == newest && provisional.get(newest).is_some());
        let mut registered = provisional.within(oldest, newest);
        ordinary
            && registered.by_ref().take(PROVISIONALS_LOOKED_AT).all(|at| self.sees(at, provisional).is_some())
            && registered.next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_is_seen_by_those_who_may() {
        let mut provisional = Provisional::default();
        provisional.set(Timestamp(5), Resolution::Open);
        provisional.set(Timestamp(6), Resolution::Committed(Timestamp(9)));
        provisional.set(Timestamp(7), Resolution::Aborted);
        let seen =
            |view: &View| (4..=9).filter(|&at| view.sees(Timestamp(at), &provisional).is_some()).collect::<Vec<_>>();
        assert_eq!(seen(&View::at(Timestamp(8))), [4, 8]);
        assert_eq!(seen(&View::at(Timestamp(9))), [4, 6, 8, 9]);
        assert_eq!(seen(&View { snapshot: Timestamp(4), own: Rc::from([Timestamp(5)]) }), [4, 5]);
    }

    #[test]
    fn later_writes_of_a_transaction_are_settled_first() {
        let mut provisional = Provisional::default();
        provisional.set(Timestamp(5), Resolution::Committed(Timestamp(9)));
        provisional.set(Timestamp(6), Resolution::Committed(Timestamp(9)));
        provisional.set(Timestamp(7), Resolution::Committed(Timestamp(8)));
        let settled = provisional.settled_without([Timestamp(6), Timestamp(7)].into_iter());
        assert_eq!(settled.get(Timestamp(5)), Some(Resolution::Open));
        assert_eq!(settled.get(Timestamp(6)), Some(Resolution::Committed(Timestamp(9))));
        assert_eq!(settled.get(Timestamp(7)), Some(Resolution::Committed(Timestamp(8))));
    }

    #[test]
    fn all_are_seen_only_if_each_is() {
        let mut provisional = Provisional::default();
        provisional.set(Timestamp(5), Resolution::Open);
        provisional.set(Timestamp(6), Resolution::Committed(Timestamp(9)));
        provisional.set(Timestamp(7), Resolution::Aborted);
        provisional.set(Timestamp(20), Resolution::Committed(Timestamp(21)));
        let views = [
            View::at(Timestamp(4)),
            View::at(Timestamp(9)),
            View::at(Timestamp(30)),
            View { snapshot: Timestamp(8), own: Rc::from([Timestamp(5), Timestamp(20)]) },
        ];
        for view in views {
            for oldest in 1..25 {
                for newest in oldest..25 {
                    let each = (oldest..=newest).all(|at| view.sees(Timestamp(at), &provisional).is_some());
                    let all = view.sees_all(Timestamp(oldest), Timestamp(newest), &provisional);
                    assert!(each || !all, "{view:?} {oldest} {newest}");
                    assert!(all || !each || newest > view.snapshot.0, "{view:?} {oldest} {newest}");
                }
            }
        }
        (100..100 + PROVISIONALS_LOOKED_AT as u64 + 1)
            .for_each(|at| provisional.set(Timestamp(at), Resolution::Committed(Timestamp(at))));
        let view = View::at(Timestamp(1000));
        assert!(view.sees_all(Timestamp(101), Timestamp(200), &provisional));
        assert!(!view.sees_all(Timestamp(100), Timestamp(200), &provisional), "too many to look at");
    }
}
