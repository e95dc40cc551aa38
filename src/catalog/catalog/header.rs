//! The catalog's version and its counters of oids and storages.
//!
//! Open schema changes need ids before they commit, and tablets must tell the rows of a dropped storage from those of one that is not
//! committed yet. So the ids are divided into fixed *slots*, each with counters of its own. One transaction at a time draws from a
//! slot. An id is *issued* once a committed counter has passed it; an issued id without an object will never have one.
//!
//! Slot 0 has the counters of formats 1 and 2. The others are used only while schema changes overlap.

use crate::{
    base::{ids::StorageId, modes::is_default, sqlstate::SqlState},
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The number of a slot.
pub type IdSlot = u8;

/// Slot 0 also has all lower ids. The last slot ends where the oids of built-in functions begin.
const SLOTS_START: u32 = 1 << 27;
const SLOT_IDS: u32 = 1 << 19;
/// A slot is exhausted this far before its end, since a statement is checked only after it has drawn its oids.
const MARGIN_IDS: u32 = 1 << 16;
/// A transaction takes a slot only if it can draw so many ids.
const TRANSACTION_IDS: u32 = 1 << 16;

/// The row that every change of the catalog writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub(super) version: u64,
    next_oid: u32,
    next_storage: u32,
    /// See [`Catalog::clock_floor_millis`](super::Catalog::clock_floor_millis).
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) clock_floor_millis: u64,
    /// The next oid and the next storage of the slots from 1 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    slots: Vec<[u32; 2]>,
    /// The last version that was committed under the lock of the whole catalog, as by a partition move.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) exclusive_version: u64,
}

/// What an id numbers.
#[derive(Clone, Copy, Debug)]
pub enum IdKind {
    Oid,
    Storage,
}

const KINDS: [IdKind; 2] = [IdKind::Oid, IdKind::Storage];

fn slot_end(slot: IdSlot) -> u32 {
    SLOTS_START + (u32::from(slot) + 1) * SLOT_IDS
}

impl Header {
    pub(super) fn first(next_oid: u32, next_storage: StorageId) -> Header {
        Header { version: 1, next_oid, next_storage: next_storage.0, ..Header::default() }
    }

    /// The id that a slot gives next.
    pub fn next(&self, kind: IdKind, slot: IdSlot) -> u32 {
        let first = [self.next_oid, self.next_storage][kind as usize];
        let Some(before) = slot.checked_sub(1) else { return first };
        // An older release may have counted into this slot.
        self.slots.get(usize::from(before)).map_or(slot_end(before), |next| next[kind as usize]).max(first)
    }

    fn set_next(&mut self, kind: IdKind, slot: IdSlot, next: u32) {
        match (slot.checked_sub(1), kind) {
            (None, IdKind::Oid) => self.next_oid = next,
            (None, IdKind::Storage) => self.next_storage = next,
            (Some(before), _) => {
                let missing = (0..=before).skip(self.slots.len());
                self.slots.extend(missing.map(|before| [slot_end(before); 2]));
                self.slots[usize::from(before)][kind as usize] = next;
            }
        }
    }

    pub(super) fn draw(&mut self, kind: IdKind, slot: IdSlot) -> u32 {
        let id = self.next(kind, slot);
        self.set_next(kind, slot, id + 1);
        id
    }

    fn has_issued(&self, kind: IdKind, id: u32) -> bool {
        id < self.next(kind, IdSlot::try_from(id.saturating_sub(SLOTS_START) / SLOT_IDS).unwrap_or(0))
    }

    /// False for the oid of an object that a later version may add.
    pub fn has_issued_oid(&self, oid: u32) -> bool {
        self.has_issued(IdKind::Oid, oid)
    }

    /// False for a storage that a later version may add.
    pub fn has_issued_storage(&self, storage: StorageId) -> bool {
        self.has_issued(IdKind::Storage, storage.0)
    }

    fn used_slots(&self) -> impl Iterator<Item = IdSlot> + use<> {
        (0..=IdSlot::MAX).take(self.slots.len() + 1)
    }

    /// The ids that `earlier` had not issued. No range is empty.
    pub fn issued_since(&self, earlier: &Header, kind: IdKind) -> impl Iterator<Item = Range<u32>> {
        self.used_slots().map(move |slot| earlier.next(kind, slot)..self.next(kind, slot)).filter(|ids| !ids.is_empty())
    }

    /// Issues the ids of a kind that `other` has issued.
    pub(super) fn include_kind(&mut self, other: &Header, kind: IdKind) {
        for slot in other.used_slots() {
            if other.next(kind, slot) > self.next(kind, slot) {
                self.set_next(kind, slot, other.next(kind, slot));
            }
        }
    }

    /// Issues all ids that `other` has issued.
    pub(super) fn include(&mut self, other: &Header) {
        KINDS.into_iter().for_each(|kind| self.include_kind(other, kind));
    }

    /// Whether neither has drawn more from a slot than the other.
    pub fn agrees_on(&self, other: &Header, slot: IdSlot) -> bool {
        KINDS.into_iter().all(|kind| self.next(kind, slot) == other.next(kind, slot))
    }

    /// Whether a transaction that drew from `slot` at `earlier` can go on. It cannot if it has lost its locks with a leader, and
    /// another one has used the slot or the whole catalog.
    pub fn leaves_slot(&self, earlier: &Header, slot: IdSlot) -> bool {
        self.agrees_on(earlier, slot) && self.exclusive_version == earlier.exclusive_version
    }

    fn ids_left(&self, slot: IdSlot) -> u32 {
        let next = self.next(IdKind::Oid, slot).max(self.next(IdKind::Storage, slot));
        (slot_end(slot) - MARGIN_IDS).saturating_sub(next)
    }

    /// The slots that have enough ids for another transaction, lowest first.
    pub fn usable_slots(&self) -> impl Iterator<Item = IdSlot> {
        (0..=IdSlot::MAX).filter(|slot| self.ids_left(*slot) >= TRANSACTION_IDS)
    }

    /// Fails with 54000 if a slot is exhausted.
    pub fn check_room(&self, slot: IdSlot) -> Result<()> {
        if self.ids_left(slot) > 0 {
            return Ok(());
        }
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction creates too many objects")
            .with_hint("Split the work over several transactions."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_issued_only_by_the_counter_of_its_slot() {
        let base = Header::first(16_384, StorageId(100));
        let (mut low, mut high) = (base.clone(), base.clone());
        let [first, second] = [low.draw(IdKind::Storage, 0), high.draw(IdKind::Storage, 3)].map(StorageId);
        assert!(high.has_issued_storage(second) && !high.has_issued_storage(first));
        assert!(low.has_issued_storage(first) && !low.has_issued_storage(second));
        assert!(!high.has_issued_storage(StorageId(base.next(IdKind::Storage, 2))));
        assert!(!high.has_issued_storage(StorageId::FIRST_TEMPORARY));
        assert!(high.leaves_slot(&base, 0) && !high.leaves_slot(&base, 3));

        low.include(&high);
        assert_eq!(Vec::from_iter(low.issued_since(&base, IdKind::Storage).flatten()), [first.0, second.0]);
        assert_eq!(low.issued_since(&base, IdKind::Oid).count(), 0);
    }

    #[test]
    fn a_slot_is_exhausted_before_it_reaches_the_next() {
        let mut header = Header::first(16_384, StorageId(100));
        while header.check_room(1).is_ok() {
            assert!(header.draw(IdKind::Oid, 1) < header.next(IdKind::Oid, 2));
        }
        assert_eq!(Vec::from_iter(header.usable_slots().take(2)), [0, 2]);
    }

    #[test]
    fn a_slot_skips_what_an_older_release_has_issued() {
        let mut header = Header::first(slot_end(1) + 5, StorageId(100));
        assert_eq!(header.usable_slots().next(), Some(2));
        assert_eq!(header.draw(IdKind::Oid, 2), slot_end(1) + 5);
    }
}
