//! Piles: the undecided and rolled-back versions on top of a row. A transaction that spills has one for each statement that wrote the row.
//! No gap can have a live key, so scans record its pile apart, and lookups begin below it.
//!
//! Invariant: each version of the key above the base is rolled back, or covered by the condition. So every write ends the pile, or adds its
//! version to the condition.

use super::budget::{Charge, GapBudget, Holder};
use super::gaps::{bit_of, index_of};
use super::index_gaps::Reader;
use super::progress::Dead;
use super::spilled_keys::Decisions;
use super::undecided::{Condition, NOTICES_APART, Own, Undecided, holds, outlasts, refresh, serves};
use crate::base::{hash::HashMap, key::successor, time::Timestamp};
use crate::storage::lsm::retention::{Gone, Provisional, Resolution, Retention, WriterSet};
use std::cell::{Cell, RefCell};
use std::{collections::BTreeMap, rc::Rc};

/// Steps over so many versions cost less than a change from the merge to lookups and back.
pub const LOW_PILE_VERSIONS: u64 = 2;
/// With more bytes of piles, an index takes such low ones only for rows that are looked up. Every pile adds to the cost of decisions.
const LOW_PILE_BYTES_MAX: usize = 256 << 10;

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
    fn writers(&self) -> WriterSet {
        self.condition.as_ref().map(|condition| condition.versions.writers).unwrap_or_default()
    }

    fn owner(&self) -> Option<Timestamp> {
        self.own.as_ref()?.versions.first().copied()
    }

    /// Its key gains a version. False if it then serves no reader. `current` gives the versions of a transaction by its first.
    fn gains(
        &mut self,
        version: Option<Undecided>,
        current: impl Fn(Timestamp) -> Option<Own>,
        retention: &Retention,
    ) -> bool {
        let Some(version) = version else { return false };
        refresh(&mut self.condition, &retention.provisional.borrow());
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

/// The memory of a key with so many piles. The nodes of a B-tree may be half empty.
fn bytes_of(key: &[u8], piles: usize) -> usize {
    let entry = if piles == 0 { 0 } else { 2 * size_of::<(Vec<u8>, Vec<Pile>)>() + key.len() };
    entry + piles * (size_of::<Pile>() + size_of::<Condition>())
}

/// The piles of one index.
struct IndexPiles {
    /// A key has one for each transaction that has written it, and one for all other readers.
    known: BTreeMap<Vec<u8>, Vec<Pile>>,
    charge: Charge,
    /// The key at which the next eviction begins.
    hand: Vec<u8>,
    /// The transactions on which their conditions may depend. It is empty if they have none.
    writers: WriterSet,
    /// The key at which the next notice that concerns none of them goes on checking.
    unchecked: Vec<u8>,
    /// See [`Holder::age`].
    age: usize,
}

/// Changes the piles of one key. Tells whether any are left.
fn change_key(key: &[u8], piles: &mut Vec<Pile>, charge: &mut Charge, change: impl FnOnce(&mut Vec<Pile>)) -> bool {
    let others = charge.bytes() - bytes_of(key, piles.len());
    change(piles);
    charge.set(others + bytes_of(key, piles.len()));
    !piles.is_empty()
}

impl IndexPiles {
    fn holder(&self) -> Holder {
        Holder { bytes: self.charge.bytes(), age: self.age }
    }

    fn retain(&mut self, mut stays: impl FnMut(&[u8], &mut Pile) -> bool) {
        self.writers = WriterSet::default();
        self.known.retain(|key, piles| {
            let is_left = change_key(key, piles, &mut self.charge, |piles| piles.retain_mut(|pile| stays(key, pile)));
            self.writers = piles.iter().fold(self.writers, |all, pile| all | pile.writers());
            is_left
        });
    }

    /// Checks the conditions of the next few keys; see [`NOTICES_APART`]. One that no longer holds serves no reader.
    fn check_some(&mut self, provisional: &Provisional) {
        let count = self.known.len().div_ceil(NOTICES_APART);
        let mut keys = self.known.range_mut(std::mem::take(&mut self.unchecked)..);
        for pile in keys.by_ref().take(count).flat_map(|(_, piles)| piles) {
            refresh(&mut pile.condition, provisional);
        }
        self.unchecked = keys.next().map(|(key, _)| key.clone()).unwrap_or_default();
    }

    /// Evicts piles in the order of their keys, until it has no more than so many bytes. One that was used is spared once.
    fn shrink_to(&mut self, bytes_max: usize) {
        let spare = |piles: &mut Vec<Pile>| piles.retain_mut(|pile| std::mem::take(&mut pile.is_used));
        self.age += 1;
        self.charge.budget().note_lost(self.charge.bytes().saturating_sub(bytes_max));
        while self.charge.bytes() > bytes_max {
            let fits = Cell::new(false);
            let mut evicted = self.known.extract_if(std::mem::take(&mut self.hand).., |key, piles| {
                let is_left = change_key(key, piles, &mut self.charge, spare);
                fits.set(self.charge.bytes() <= bytes_max);
                !is_left
            });
            self.hand = evicted.find(|_| fits.get()).map(|(last, _)| last).unwrap_or_default();
        }
    }
}

/// The known piles of one tree.
pub struct Piles {
    indexes: RefCell<HashMap<u64, IndexPiles>>,
    /// Has the bit of each of those.
    filter: Cell<u64>,
    retention: Rc<Retention>,
    budget: Rc<GapBudget>,
}

impl Piles {
    pub fn new(retention: Rc<Retention>, budget: Rc<GapBudget>) -> Piles {
        Piles { indexes: RefCell::default(), filter: Cell::new(0), retention, budget }
    }

    /// Whether the key has a pile, for any reader.
    #[inline]
    pub fn has(&self, key: &[u8]) -> bool {
        self.filter.get() != 0 && self.search(key)
    }

    #[inline(never)]
    fn search(&self, key: &[u8]) -> bool {
        self.filter.get() & bit_of(index_of(key)) != 0
            && self.indexes.borrow().get(&index_of(key)).is_some_and(|index| index.known.contains_key(key))
    }

    /// The key gains a version, which is committed unless it is `undecided`. `current` is as in [`Pile::gains`].
    pub fn note_write(&self, key: &[u8], undecided: Option<Undecided>, current: impl Fn(Timestamp) -> Option<Own>) {
        let mut indexes = self.indexes.borrow_mut();
        let Some(IndexPiles { known, charge, writers, .. }) = indexes.get_mut(&index_of(key)) else { return };
        *writers = undecided.map_or(*writers, |version| *writers | version.writers);
        let gain = |piles: &mut Vec<Pile>| piles.retain_mut(|pile| pile.gains(undecided, &current, &self.retention));
        if known.get_mut(key).is_some_and(|piles| !change_key(key, piles, charge, gain)) {
            known.remove(key);
        }
        if known.is_empty() {
            indexes.remove(&index_of(key));
            self.filter.update(|filter| if indexes.is_empty() { 0 } else { filter });
        }
    }

    /// The same for versions in bulk, which may lie between any two keys that they `touch`.
    pub fn note_load(&self, undecided: Option<Undecided>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        self.change_all(|index| {
            let span = index.known.keys().next().zip(index.known.keys().next_back());
            if span.is_some_and(|(first, last)| touches(first, &successor(last))) {
                index.retain(|key, pile| {
                    !touches(key, &successor(key)) || pile.gains(undecided, |_| None, &self.retention)
                });
            }
        });
    }

    /// Forgets the piles that a decision has ended.
    pub fn forget_decided(&self, decisions: &Decisions) {
        let provisional = self.retention.provisional.borrow();
        self.change_all(|index| match index.writers {
            writers if writers.is_empty() => {}
            writers if !writers.may_overlap(decisions.writers) => index.check_some(&provisional),
            _ => index.retain(|key, Pile { condition, .. }| match decisions.has_committed(key) {
                true => holds(condition, &provisional),
                false => outlasts(condition, decisions, index_of(key), &provisional),
            }),
        });
    }

    /// Forgets those of dropped tables and indexes.
    pub fn forget_gone(&self, gone: &Gone) {
        self.change_all(|index| {
            if index.known.keys().next().is_some_and(|key| gone.has(key)) {
                index.known.clear();
            }
        });
    }

    fn change_all(&self, mut change: impl FnMut(&mut IndexPiles)) {
        let mut indexes = self.indexes.borrow_mut();
        indexes.retain(|_, index| {
            change(index);
            !index.known.is_empty()
        });
        self.filter.set(indexes.keys().fold(0, |filter, index| filter | bit_of(*index)));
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
        let new = Pile { base, state: reader.moment.state, condition, own, is_used: false };
        let mut indexes = self.indexes.borrow_mut();
        let index = indexes.entry(index_of(key)).or_insert_with(|| {
            let (known, hand, writers, unchecked) = Default::default();
            IndexPiles { known, charge: Charge::new(&self.budget), hand, writers, unchecked, age: 0 }
        });
        (index.age, index.writers) = (0, index.writers | new.writers());
        change_key(key, index.known.entry(key.to_vec()).or_default(), &mut index.charge, |piles| {
            piles.retain(|pile| pile.owner() != new.owner());
            piles.reserve_exact(1);
            piles.insert(0, new);
        });
        drop(indexes);
        self.filter.update(|filter| filter | bit_of(index_of(key)));
        self.budget.enforce();
    }

    /// Whether the index of this key takes low piles; see [`LOW_PILE_BYTES_MAX`].
    pub fn takes_low_pile(&self, key: &[u8]) -> bool {
        let bytes = self.indexes.borrow().get(&index_of(key)).map_or(0, |index| index.charge.bytes());
        bytes <= LOW_PILE_BYTES_MAX && self.budget.has_room()
    }

    /// One for each index.
    pub fn holders(&self) -> Vec<Holder> {
        self.indexes.borrow().values().map(IndexPiles::holder).collect()
    }

    /// Evicts from each index what it has beyond its share.
    pub fn shrink_to(&self, share_of: impl Fn(Holder) -> usize) {
        self.change_all(|index| index.shrink_to(share_of(index.holder())));
    }

    /// The base of the key's pile that serves the reader, and the undecided versions that it depends on.
    #[inline]
    pub fn find(&self, key: &[u8], reader: &Reader) -> Option<(Base, Option<Undecided>)> {
        if self.filter.get() & bit_of(index_of(key)) == 0 {
            return None;
        }
        let (mut indexes, provisional) = (self.indexes.borrow_mut(), self.retention.provisional.borrow());
        let IndexPiles { known, age, .. } = indexes.get_mut(&index_of(key))?;
        known.get_mut(key)?.iter_mut().find_map(|pile| {
            (pile.state <= reader.moment.state && serves(&mut pile.condition, &reader.own, &provisional)).then(|| {
                // Tilings and lookaheads read at no snapshot, and do not show that a statement comes back.
                if reader.moment.snapshot < Timestamp::MAX {
                    (pile.is_used, *age) = (true, 0);
                }
                (pile.base, pile.condition.as_ref().map(|it| it.versions))
            })
        })
    }
}
