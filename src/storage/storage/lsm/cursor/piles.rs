//! Piles: the undecided and rolled-back versions on top of a row. A transaction that spills has one for each statement that wrote the row.
//! No gap can have a live key, so scans record its pile apart, and lookups begin below it.
//!
//! Invariant: each version of the key above the base is rolled back, or covered by the condition. So every write ends the pile, or adds its
//! version to the condition.

use super::eviction::RandomEviction;
use super::gaps::{bit_of, index_of};
use super::index_gaps::Reader;
use super::layers::{BYTES_MAX, KEPT_GAPS, key_cost};
use super::progress::Dead;
use super::spilled_keys::Decisions;
use super::undecided::{Condition, Own, Undecided, holds, outlasts, serves};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::retention::{Provisional, Resolution, Retention};
use std::cell::{Cell, RefCell};
use std::{ops::Range, rc::Rc};

/// Steps over so many versions cost less than a change from the merge to lookups and back.
pub const LOW_PILE_VERSIONS: u64 = 2;

/// Successive versions of one key that a merge has passed, and that are undecided or rolled back.
#[derive(Clone, Copy, Default)]
pub struct Above {
    pub versions: u64,
    pub dead: Dead,
}

impl Above {
    pub fn add(&mut self, version: Dead) {
        self.versions += 1;
        self.dead.add(version);
    }
}

/// The version on which a pile lies.
#[derive(Clone, Copy)]
pub struct Base {
    pub stored: Timestamp,
    /// A flush or a compaction gives a provisional version its commit time. That is `MAX` while the version is open.
    pub flushed: Timestamp,
}

impl Base {
    fn of(stored: Timestamp, provisional: &Provisional) -> Base {
        let flushed = match provisional.get(stored) {
            None => stored,
            Some(Resolution::Committed(at)) => at.max(stored),
            Some(Resolution::Open | Resolution::Aborted) => Timestamp::MAX,
        };
        Base { stored, flushed }
    }
}

struct Pile {
    key: Vec<u8>,
    base: Base,
    /// See `Moment::state`.
    state: u64,
    condition: Option<Box<Condition>>,
    /// The versions of the reader that has found it, if the condition depends on them.
    own: Option<Own>,
    /// It has served a scan since an eviction last spared it.
    is_used: bool,
}

impl Pile {
    fn bytes(&self) -> usize {
        size_of::<Pile>() + size_of::<Condition>() + key_cost(self.key.len())
    }

    fn owner(&self) -> Option<Timestamp> {
        self.own.as_ref()?.versions.first().copied()
    }

    /// Its key gains a version. False if it then serves no reader. `current` gives the versions of a transaction by its first.
    fn gains(&mut self, version: Option<Undecided>, current: impl Fn(Timestamp) -> Option<Own>) -> bool {
        let Some(version) = version else { return false };
        let (Some(own), Some(known)) = (&self.own, &self.condition) else {
            self.condition = Some(Condition::shared(version.with(self.condition.as_ref().map(|it| it.versions))));
            self.own = None;
            return true;
        };
        // It serves its transaction again if that rolls back to a savepoint.
        let earlier = self.owner().and_then(current).map(|own| own.before(version.newest));
        let mut readers = earlier.into_iter().chain([own.clone()]);
        (self.condition, self.own) = readers.find_map(|own| Some((known.with_unseen(version, &own)?, own))).unzip();
        self.condition.is_some()
    }
}

/// The known piles of one tree.
#[derive(Default)]
pub struct Piles {
    /// In the order of their keys.
    known: RefCell<Vec<Pile>>,
    bytes: Cell<usize>,
    /// Has the bit of each index with piles.
    filter: Cell<u64>,
    eviction: RandomEviction,
    retention: Rc<Retention>,
}

impl Piles {
    pub fn new(retention: Rc<Retention>) -> Piles {
        Piles { retention, ..Piles::default() }
    }

    /// Whether the key has a pile, for any reader.
    #[inline]
    pub fn has(&self, key: &[u8]) -> bool {
        self.filter.get() != 0 && self.search(key)
    }

    #[inline(never)]
    fn search(&self, key: &[u8]) -> bool {
        self.filter.get() & bit_of(index_of(key)) != 0 && !places_of(&self.known.borrow(), key).is_empty()
    }

    /// The key gains a version, which is committed unless it is `undecided`. `current` is as in [`Pile::gains`].
    pub fn note_write(&self, key: &[u8], undecided: Option<Undecided>, current: impl Fn(Timestamp) -> Option<Own>) {
        let mut piles = self.known.borrow_mut();
        let places = places_of(&piles, key);
        piles.extract_if(places, |pile| !pile.gains(undecided, &current)).for_each(|pile| self.free(&pile));
        self.filter.update(|filter| if piles.is_empty() { 0 } else { filter });
    }

    /// The same for versions in bulk, which may lie between any two keys that they `touch`.
    pub fn note_load(&self, undecided: Option<Undecided>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        self.retain(|pile| !touches(&pile.key, &successor(&pile.key)) || pile.gains(undecided, |_| None));
    }

    /// Forgets the piles that a decision has ended.
    pub fn forget_decided(&self, decisions: &Decisions) {
        let provisional = self.retention.provisional.borrow();
        self.retain(|Pile { key, condition, .. }| match decisions.has_committed(key) {
            true => holds(condition, &provisional),
            false => outlasts(condition, decisions, index_of(key), &provisional),
        });
    }

    fn retain(&self, stays: impl FnMut(&mut Pile) -> bool) {
        let mut piles = self.known.borrow_mut();
        piles.retain_mut(stays);
        self.bytes.set(piles.iter().map(Pile::bytes).sum());
        self.filter.set(piles.iter().fold(0, |filter, pile| filter | bit_of(index_of(&pile.key))));
    }

    /// Records all versions of a key above the one stored at `base`, which the reader sees. Those that are not rolled back are `undecided`.
    pub fn add(&self, key: &[u8], base: Timestamp, mut undecided: Option<Undecided>, reader: &Reader) {
        let provisional = self.retention.provisional.borrow();
        let base = Base::of(base, &provisional);
        // The reader has written the row itself, so the pile serves no other, and ends if that write is decided.
        if provisional.get(base.stored) == Some(Resolution::Open) {
            undecided = Some(Undecided::of(base.stored, true, &provisional).with(undecided));
        }
        let condition = undecided.map(|versions| Condition::new(versions, &reader.own));
        let own = condition.as_ref().is_some_and(|it| it.has_own()).then(|| reader.own.clone());
        let new = Pile { key: key.to_vec(), base, state: reader.moment.state, condition, own, is_used: false };
        let mut piles = self.known.borrow_mut();
        let places = places_of(&piles, key);
        piles.extract_if(places, |pile| pile.owner() == new.owner()).for_each(|pile| self.free(&pile));
        self.make_room(&mut piles);
        let place = places_of(&piles, key).start;
        self.bytes.update(|bytes| bytes + new.bytes());
        piles.insert(place, new);
        self.filter.update(|filter| filter | bit_of(index_of(key)));
    }

    fn free(&self, pile: &Pile) {
        self.bytes.update(|bytes| bytes - pile.bytes());
    }

    /// Whether a new pile would evict none.
    pub fn has_room(&self) -> bool {
        self.bytes.get() <= BYTES_MAX
    }

    /// Piles have the memory of a layer of gaps.
    fn make_room(&self, piles: &mut Vec<Pile>) {
        while !self.has_room() && piles.len() > KEPT_GAPS {
            let place = self.eviction.next_of(piles.len());
            if !std::mem::take(&mut piles[place].is_used) {
                self.free(&piles.remove(place));
            }
        }
    }

    /// The base of the key's pile that serves the reader, and the undecided versions that it depends on.
    #[inline]
    pub fn find(&self, key: &[u8], reader: &Reader) -> Option<(Base, Option<Undecided>)> {
        if self.filter.get() & bit_of(index_of(key)) == 0 {
            return None;
        }
        let (mut piles, provisional) = (self.known.borrow_mut(), self.retention.provisional.borrow());
        let places = places_of(&piles, key);
        piles[places].iter_mut().find_map(|pile| {
            (pile.state <= reader.moment.state && serves(&mut pile.condition, &reader.own, &provisional)).then(|| {
                // Tilings and lookaheads read at no snapshot, and do not show that a statement comes back.
                pile.is_used |= reader.moment.snapshot < Timestamp::MAX;
                (pile.base, pile.condition.as_ref().map(|it| it.versions))
            })
        })
    }
}

/// Where the piles of a key are, or belong.
fn places_of(piles: &[Pile], key: &[u8]) -> Range<usize> {
    let first = piles.partition_point(|pile| pile.key.as_slice() < key);
    first..first + piles[first..].iter().take_while(|pile| pile.key == key).count()
}
