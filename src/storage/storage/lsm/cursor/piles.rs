//! Piles: the undecided and rolled-back versions on top of a live row. A transaction that spills has one for each statement that wrote
//! the row. No gap can have a live key, so scans record its pile apart, and seek past it.
//!
//! Invariant: all versions of the key from `oldest` to `newest` are rolled back, or covered by the condition. A flush or a
//! compaction gives a provisional version its commit time, so no version may have committed within that time either.

use super::eviction::RandomEviction;
use super::gaps::index_of;
use super::index_gaps::Reader;
use super::layers::{BYTES_MAX, KEPT_GAPS};
use super::progress::Dead;
use super::spilled_keys::Decisions;
use super::undecided::{Condition, Undecided, holds, outlasts, serves};
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::{Resolution, Retention};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A seek past fewer versions saves nothing.
const VERSIONS_MIN: u64 = 3;

/// Successive versions of one key that a reader does not see.
#[derive(Clone, Copy, Default)]
pub struct Pile {
    pub oldest: Timestamp,
    pub newest: Timestamp,
    pub dead: Dead,
    /// Those that the reader has stepped over.
    pub versions: u64,
}

impl Pile {
    pub fn of(version: Timestamp, dead: Dead) -> Pile {
        Pile { oldest: version, newest: version, dead, versions: 1 }
    }

    /// Extends it over the next versions.
    pub fn add(&mut self, next: Pile) {
        if self.versions == 0 {
            *self = next;
        } else {
            (self.oldest, self.newest) = (self.oldest.min(next.oldest), self.newest.max(next.newest));
            self.dead.add(next.dead);
            self.versions += next.versions;
        }
    }
}

struct Known {
    key: Vec<u8>,
    oldest: Timestamp,
    newest: Timestamp,
    /// See `Moment::state`.
    state: u64,
    condition: Option<Box<Condition>>,
    /// That of the reader that has found it, if the condition depends on that reader's versions.
    owner: Option<Timestamp>,
    /// It has served a scan since an eviction last spared it.
    is_used: bool,
}

impl Known {
    fn bytes(&self) -> usize {
        size_of::<Known>() + size_of::<Condition>() + self.key.len()
    }
}

/// The known piles of one tree.
#[derive(Default)]
pub struct Piles {
    /// In the order of their keys.
    known: RefCell<Vec<Known>>,
    /// No pile has a newer version.
    newest: Cell<Timestamp>,
    eviction: RandomEviction,
    retention: Rc<Retention>,
}

impl Piles {
    pub fn new(retention: Rc<Retention>) -> Piles {
        Piles { retention, ..Piles::default() }
    }

    /// The tree gains versions from this timestamp on. Nearly always they are newer than every pile.
    #[inline]
    pub fn note_versions(&self, at: Timestamp) {
        if at <= self.newest.get() {
            self.known.borrow_mut().retain(|pile| pile.newest < at);
            self.newest.set(at);
        }
    }

    /// Forgets the piles that a decision has ended.
    pub fn forget_decided(&self, decisions: &Decisions) {
        let provisional = self.retention.provisional.borrow();
        self.known.borrow_mut().retain_mut(|Known { key, condition, .. }| match decisions.has_committed(key) {
            true => holds(condition, &provisional),
            false => outlasts(condition, decisions, index_of(key), &provisional),
        });
    }

    /// Records a pile that lies directly on the version `base`.
    #[inline(never)]
    pub fn add(&self, key: &[u8], mut pile: Pile, base: Timestamp, reader: &Reader) {
        if pile.versions < VERSIONS_MIN {
            return;
        }
        let provisional = self.retention.provisional.borrow();
        let committed = match provisional.get(base) {
            None => base,
            Some(Resolution::Committed(at)) => at,
            // The reader has written the row itself. The commit time is unknown, so the commit must end the pile.
            Some(Resolution::Open) => {
                pile.dead.undecided = Some(Undecided::of(base, true, &provisional).with(pile.dead.undecided));
                base
            }
            Some(Resolution::Aborted) => return,
        };
        let condition = pile.dead.undecided.map(|versions| Condition::new(versions, &reader.own));
        let owner = reader.owner().filter(|_| condition.as_ref().is_some_and(|it| it.has_own()));
        let mut piles = self.known.borrow_mut();
        let of_key = place_of(&piles, key)..piles.partition_point(|known| known.key.as_slice() <= key);
        piles.extract_if(of_key, |it| it.owner.is_none() || it.owner == owner).for_each(drop);
        // The transaction of the base may have rolled back some of these versions before its commit.
        let before = (pile.oldest, pile.newest.min(committed.previous()));
        let after = (pile.oldest.max(committed.next()), pile.newest);
        self.make_room(&mut piles);
        for (oldest, newest) in [before, after].into_iter().filter(|(oldest, newest)| oldest <= newest) {
            let (place, state) = (place_of(&piles, key), reader.moment.state);
            let (key, condition) = (key.to_vec(), condition.clone());
            piles.insert(place, Known { key, oldest, newest, state, condition, owner, is_used: false });
        }
        self.newest.update(|newest| newest.max(pile.newest));
    }

    /// Piles have the memory of a layer of gaps.
    fn make_room(&self, piles: &mut Vec<Known>) {
        let mut bytes: usize = piles.iter().map(Known::bytes).sum();
        while bytes > BYTES_MAX && piles.len() > KEPT_GAPS {
            let place = self.eviction.next_of(piles.len());
            if !std::mem::take(&mut piles[place].is_used) {
                bytes -= piles.remove(place).bytes();
            }
        }
    }

    /// The pile that has this version and serves the reader.
    pub fn find(&self, key: &[u8], version: Timestamp, reader: &Reader) -> Option<Pile> {
        let (mut piles, provisional) = (self.known.borrow_mut(), self.retention.provisional.borrow());
        let place = place_of(&piles, key);
        piles[place..].iter_mut().take_while(|it| it.key == key).find_map(|known| {
            let is_within = (known.oldest..=known.newest).contains(&version) && known.state <= reader.moment.state;
            (is_within && serves(&mut known.condition, &reader.own, &provisional)).then(|| {
                known.is_used = true;
                let dead = Dead { since: Timestamp::MIN, undecided: known.condition.as_ref().map(|it| it.versions) };
                Pile { oldest: known.oldest, newest: known.newest, dead, versions: 0 }
            })
        })
    }
}

/// Where the piles of a key begin.
fn place_of(piles: &[Known], key: &[u8]) -> usize {
    piles.partition_point(|known| known.key.as_slice() < key)
}
