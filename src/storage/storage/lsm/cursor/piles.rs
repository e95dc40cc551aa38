//! Piles: the undecided and rolled-back versions on top of a live row. A transaction that spills has one for each statement that wrote
//! the row. No gap can have a live key, so scans record its pile apart, and seek past it.
//!
//! Invariant: all versions of the key from `oldest` to `newest` are rolled back, or covered by the condition.

use super::index_gaps::{Gap, Moment, Reader};
use super::progress::Dead;
use super::undecided::Condition;
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::Provisional;
use std::{cell::RefCell, collections::VecDeque};

/// The bounds of one tree's piles and of their keys. The oldest pile makes room.
const PILES_MAX: usize = 128;
const KEY_BYTES_MAX: usize = 32 << 10;
/// A seek past fewer versions saves nothing.
const VERSIONS_MIN: u64 = 4;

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

    #[inline]
    pub fn is_high(&self) -> bool {
        self.versions >= VERSIONS_MIN
    }
}

struct Known {
    /// Its start is the key. It tells which readers the pile serves.
    gap: Gap,
    oldest: Timestamp,
    newest: Timestamp,
}

/// The known piles of one tree.
#[derive(Default)]
pub struct Piles(RefCell<VecDeque<Known>>);

impl Piles {
    /// The tree gains versions with this timestamp, or with any.
    #[inline]
    pub fn note_versions(&self, at: Option<Timestamp>) {
        let mut piles = self.0.borrow_mut();
        if !piles.is_empty() {
            piles.retain(|pile| at.is_some_and(|at| at < pile.oldest || pile.newest < at));
        }
    }

    /// Records the pile that a reader has passed, in place of the key's last one.
    #[inline(never)]
    pub fn add(&self, key: &[u8], pile: &Pile, reader: &Reader) {
        let mut gap = Gap::new(key, &[], Moment { snapshot: Timestamp::MIN, ..reader.moment }, pile.versions);
        gap.condition = pile.dead.undecided.map(|versions| Condition::new(versions, &reader.own));
        let mut piles = self.0.borrow_mut();
        piles.retain(|known| known.gap.start != key);
        piles.push_back(Known { gap, oldest: pile.oldest, newest: pile.newest });
        while piles.len() > PILES_MAX || piles.iter().map(|known| known.gap.start.len()).sum::<usize>() > KEY_BYTES_MAX
        {
            piles.pop_front();
        }
    }

    /// The pile that has this version, if it serves the reader.
    pub fn find(&self, key: &[u8], version: Timestamp, reader: &Reader, provisional: &Provisional) -> Option<Pile> {
        let mut piles = self.0.borrow_mut();
        let Known { gap, oldest, newest } =
            piles.iter_mut().find(|it| (it.oldest..=it.newest).contains(&version) && it.gap.start == key)?;
        gap.serves(reader, provisional).then(|| {
            let dead = Dead { since: Timestamp::MIN, undecided: gap.condition.as_ref().map(|it| it.versions) };
            Pile { oldest: *oldest, newest: *newest, dead, versions: 0 }
        })
    }
}
