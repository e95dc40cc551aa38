//! Gives each transaction with open versions one bit, so that a cache of scans can record in one word which transactions it depends on.
//!
//! Invariant: a version keeps its bit while it is open, and all open versions of one transaction that have a bit have the same.

use crate::base::{ids::TransactionId, time::Timestamp};
use std::{collections::BTreeMap, ops::BitOr};

/// The last bit of a set is that of [`WriterSet::UNKNOWN`].
const WRITERS_MAX: usize = u64::BITS as usize - 1;

/// The transactions that may have written some versions. A bit may since have gone to a later transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriterSet(u64);

impl WriterSet {
    /// Stands for any transaction.
    pub const UNKNOWN: WriterSet = WriterSet(1 << WRITERS_MAX);

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether a transaction may be in both.
    #[inline]
    pub fn may_overlap(self, other: WriterSet) -> bool {
        self.0 & other.0 != 0 || (self | other).has_all(WriterSet::UNKNOWN)
    }

    /// Compares the bits alone, so `UNKNOWN` counts as one more transaction.
    #[inline]
    pub fn has_all(self, other: WriterSet) -> bool {
        other.0 & !self.0 == 0
    }

    /// A set for each of its transactions, without `UNKNOWN`.
    pub fn members(self) -> impl Iterator<Item = WriterSet> {
        (0..WRITERS_MAX).map(|slot| WriterSet(1 << slot)).filter(move |member| self.has_all(*member))
    }
}

impl BitOr for WriterSet {
    type Output = WriterSet;

    #[inline]
    fn bitor(self, other: WriterSet) -> WriterSet {
        WriterSet(self.0 | other.0)
    }
}

/// The transaction of each open version, as far as it is known.
#[derive(Clone, Debug, Default)]
pub struct Writers {
    /// The transaction that has each bit, and the number of its versions. A bit without versions is free.
    slots: Vec<(TransactionId, usize)>,
    slot_of: BTreeMap<Timestamp, usize>,
    /// The bits that are not free.
    taken: u64,
}

impl Writers {
    /// The version stays unknown if other transactions have all bits.
    pub(super) fn add(&mut self, version: Timestamp, transaction: TransactionId) {
        let known = self.slots.iter().position(|(writer, versions)| *writer == transaction && *versions > 0);
        let slot = known.unwrap_or(self.taken.trailing_ones() as usize);
        if slot < WRITERS_MAX && !self.slot_of.contains_key(&version) {
            self.slots.resize(self.slots.len().max(slot + 1), (transaction, 0));
            self.slots[slot] = (transaction, self.slots[slot].1 + 1);
            self.slot_of.insert(version, slot);
            self.taken |= 1 << slot;
        }
    }

    /// The version is decided. Returns its writer.
    pub(super) fn remove(&mut self, version: Timestamp) -> WriterSet {
        let Some(slot) = self.slot_of.remove(&version) else { return WriterSet::UNKNOWN };
        self.slots[slot].1 -= 1;
        self.taken ^= u64::from(self.slots[slot].1 == 0) << slot;
        WriterSet(1 << slot)
    }

    /// A version that is not open has no known writer.
    pub fn of(&self, version: Timestamp) -> WriterSet {
        self.slot_of.get(&version).map_or(WriterSet::UNKNOWN, |slot| WriterSet(1 << slot))
    }

    /// The set without the transactions that have no open version any more.
    pub fn still_open(&self, set: WriterSet) -> WriterSet {
        WriterSet(set.0 & (self.taken | WriterSet::UNKNOWN.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_keeps_its_bit_until_its_last_version_is_decided() {
        let mut writers = Writers::default();
        for (version, transaction) in [(10, 1), (11, 2), (12, 1), (12, 1)] {
            writers.add(Timestamp(version), TransactionId(transaction));
        }
        let [first, second, third] = [10, 11, 12].map(|version| writers.of(Timestamp(version)));
        assert!(first == third && !first.may_overlap(second) && first.may_overlap(writers.of(Timestamp(13))));
        assert_eq!(writers.remove(Timestamp(12)), first);
        writers.add(Timestamp(13), TransactionId(3));
        assert!(!writers.of(Timestamp(13)).may_overlap(first | second));
        assert_eq!(writers.still_open(first | second), first | second);
        writers.remove(Timestamp(10));
        assert_eq!(writers.still_open(first | second | WriterSet::UNKNOWN), second | WriterSet::UNKNOWN);
        writers.add(Timestamp(14), TransactionId(4));
        assert_eq!(writers.of(Timestamp(14)), first);
    }

    #[test]
    fn further_transactions_are_unknown() {
        let mut writers = Writers::default();
        (0..100).for_each(|number| writers.add(Timestamp(number), TransactionId(number)));
        let known = (0..100).filter(|number| writers.of(Timestamp(*number)) != WriterSet::UNKNOWN);
        assert_eq!((known.count(), writers.remove(Timestamp(99))), (WRITERS_MAX, WriterSet::UNKNOWN));
    }
}
