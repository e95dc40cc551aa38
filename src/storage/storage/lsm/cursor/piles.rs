//! Piles: the undecided and rolled-back versions on top of a live row. A transaction that spills has one for each statement that wrote
//! the row. No gap can have a live key, so scans record its pile apart, and seek past it.
//!
//! Invariant: all versions of the key from `oldest` to `newest` are rolled back, or covered by the condition. A flush or a
//! compaction gives a provisional version its commit time, so no version may have committed within that time either.

use super::index_gaps::{Gap, Moment, Reader};
use super::progress::Dead;
use super::undecided::Condition;
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::Provisional;
use std::cell::{Cell, RefCell};

/// The bounds of one tree's piles and of their keys.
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
}

struct Known {
    /// Its start is the key. It tells which readers the pile serves.
    gap: Gap,
    oldest: Timestamp,
    newest: Timestamp,
}

/// The known piles of one tree.
#[derive(Default)]
pub struct Piles {
    known: RefCell<Vec<Known>>,
    evictions: Cell<u64>,
}

impl Piles {
    /// The tree gains versions with this timestamp, or with any. Nearly always they are newer than every pile.
    #[inline]
    pub fn note_versions(&self, at: Option<Timestamp>) {
        let mut piles = self.known.borrow_mut();
        if !piles.is_empty() {
            piles.retain(|pile| at.is_some_and(|at| pile.newest < at));
        }
    }

    /// Records a pile in place of the key's last one. It must lie directly on a row that was committed at `row_time`.
    #[inline(never)]
    pub fn add(&self, key: &[u8], pile: &Pile, row_time: Timestamp, state: u64) {
        // The row's transaction may have rolled back some of these versions before its commit.
        let oldest = if row_time > pile.newest { pile.oldest } else { pile.oldest.max(Timestamp(row_time.0 + 1)) };
        if pile.versions < VERSIONS_MIN || oldest > pile.newest {
            return;
        }
        let mut gap = Gap::new(key, &[], Moment { snapshot: Timestamp::MIN, state }, pile.versions);
        gap.condition = pile.dead.undecided.map(|versions| Condition::new(versions, &[]));
        let mut piles = self.known.borrow_mut();
        piles.retain(|known| known.gap.start != key);
        let bytes = |piles: &[Known]| key.len() + piles.iter().map(|known| known.gap.start.len()).sum::<usize>();
        while !piles.is_empty() && (piles.len() >= PILES_MAX || bytes(&piles) > KEY_BYTES_MAX) {
            // Polls meet the piles in the same order each time, so the oldest would be the one that they need next.
            self.evictions.update(|count| count.wrapping_add(0x9e37_79b9_7f4a_7c15));
            let place = (self.evictions.get() >> u32::BITS) as usize % piles.len();
            piles.swap_remove(place);
        }
        piles.push(Known { gap, oldest, newest: pile.newest });
    }

    /// The pile that has this version, if it serves the reader.
    pub fn find(&self, key: &[u8], version: Timestamp, reader: &Reader, provisional: &Provisional) -> Option<Pile> {
        let mut piles = self.known.borrow_mut();
        let Known { gap, oldest, newest } =
            piles.iter_mut().find(|it| (it.oldest..=it.newest).contains(&version) && it.gap.start == key)?;
        gap.serves(reader, provisional).then(|| {
            let dead = Dead { since: Timestamp::MIN, undecided: gap.condition.as_ref().map(|it| it.versions) };
            Pile { oldest: *oldest, newest: *newest, dead, versions: 0 }
        })
    }
}
