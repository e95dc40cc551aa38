//! What the writer of a last-write-wins record had seen. It tells an overwrite from a conflict, and never decides the winner.
//!
//! ```text
//! flags | barrier stamp, if flagged | the latest stamp of each other node whose write the record has replaced
//! ```
//!
//! A write at a majority is ordered after all that a majority had acknowledged, also those that its origin lacks
//! (`tablet/multi/order.rs`). The *barrier* is an upper bound of their stamps.

use super::{Header, LIVE, LWW_WITH_HISTORY};
use crate::base::{
    modes::Conflict,
    time::Timestamp,
    varint::{Reader, put_count, put_stamp},
};

const BELOW_MAJORITY: u8 = 1;
const HAS_BARRIER: u8 = 2;
/// The flags and the stamp of a record.
const HEAD_BYTES: usize = 9;

struct History<'a> {
    header: Header<'a>,
    is_below_majority: bool,
    barrier: Timestamp,
    replaced: &'a [u8],
}

impl<'a> History<'a> {
    /// `None` for other conflict modes. A record without a history has seen only its own node's writes.
    fn of(record: &'a [u8]) -> Option<History<'a>> {
        let (header, mut reader) = Header::decode(record).filter(|(header, _)| header.conflict == Conflict::Lww)?;
        let flags = reader.byte().unwrap_or(0);
        let barrier = if flags & HAS_BARRIER != 0 { reader.stamp()? } else { Timestamp::MIN };
        Some(History { header, is_below_majority: flags & BELOW_MAJORITY != 0, barrier, replaced: reader.0 })
    }

    /// One stamp for each node.
    fn seen(&self) -> impl Iterator<Item = Timestamp> + use<'a> {
        let mut reader = Reader(self.replaced);
        std::iter::from_fn(move || reader.stamp()).chain([self.header.stamp])
    }
}

/// Adds the history to a last-write-wins record that an origin has just made of `old`. Only a write at a majority has a `barrier`.
pub fn add_history(record: &mut Vec<u8>, old: Option<&[u8]>, barrier: Option<Timestamp>) {
    let Some(node) = History::of(record).map(|new| new.header.stamp.node()) else { return };
    let old = old.and_then(History::of);
    let replaced = || old.iter().flat_map(History::seen).filter(|stamp| stamp.node() != node);
    let quorum = if barrier.is_some() { 0 } else { BELOW_MAJORITY };
    let barrier = barrier.max(old.as_ref().map(|old| old.barrier)).filter(|barrier| *barrier > Timestamp::MIN);
    // Appended and rotated into place, which needs no second buffer.
    let end = record.len();
    put_count(1 + size_of::<Timestamp>() * (barrier.iter().len() + replaced().count()), record);
    record.push(if barrier.is_some() { quorum | HAS_BARRIER } else { quorum });
    barrier.into_iter().chain(replaced()).for_each(|stamp| put_stamp(stamp, record));
    record[HEAD_BYTES..].rotate_left(end - HEAD_BYTES);
    record[0] = (record[0] & LIVE) | LWW_WITH_HISTORY;
}

/// Removes the history, which means nothing in another cluster.
pub fn remove_history(record: &mut Vec<u8>) {
    if let Some(plain) = History::of(record).map(|history| history.header.encode()) {
        *record = plain;
    }
}

/// Whether `winner` beats the last-write-wins record `loser` without having followed it. Two deletes do not conflict.
pub fn loses_conflict(loser: &[u8], winner: &[u8]) -> bool {
    let (Some(loser), Some(winner)) = (History::of(loser), History::of(winner)) else { return false };
    let stamp = loser.header.stamp;
    stamp < winner.header.stamp
        && loser.header.row.or(winner.header.row).is_some()
        && (loser.is_below_majority || stamp > winner.barrier)
        && !winner.seen().any(|seen| seen.node() == stamp.node() && seen >= stamp)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Change, header, is_purgeable, merge},
        *,
    };

    fn stamp(tick: u64, node: u64) -> Timestamp {
        Timestamp(tick * Timestamp::STEP + node)
    }

    fn put(old: Option<&[u8]>, stamp: Timestamp, barrier: Option<Timestamp>) -> Vec<u8> {
        let mut record = Change::Put(b"row".to_vec()).apply(old, stamp).unwrap();
        add_history(&mut record, old, barrier);
        record
    }

    #[test]
    fn a_write_that_was_seen_through_others_is_no_loser() {
        let first = put(None, stamp(1, 1), None);
        let second = put(Some(&first), stamp(2, 2), None);
        let mut third = put(Some(&second), stamp(5, 3), None);
        let aside = put(Some(&first), stamp(3, 1), None);
        assert_eq!([&first, &second, &third, &aside].map(|it| loses_conflict(it, &third)), [false, false, false, true]);
        assert_eq!(header(&third).unwrap().row, Some(&b"row"[..]));
        remove_history(&mut third);
        assert_eq!(third, Change::Put(b"row".to_vec()).apply(None, stamp(5, 3)).unwrap());
    }

    #[test]
    fn records_with_and_without_a_history_merge_by_their_stamps() {
        let plain = Change::Put(b"plain".to_vec()).apply(None, stamp(2, 1)).unwrap();
        let (earlier, later) = (put(None, stamp(1, 2), None), put(Some(&plain), stamp(3, 2), None));
        let mut deleted = Change::Delete.apply(Some(&later), stamp(4, 3)).unwrap();
        add_history(&mut deleted, Some(&later), Some(stamp(3, 2)));
        // A backup has the same write without its history.
        let mut copied = later.clone();
        remove_history(&mut copied);
        let ascending = [&earlier, &plain, &copied, &later, &deleted];
        for (place, low) in ascending.iter().enumerate() {
            for high in &ascending[place + 1..] {
                assert_eq!((merge(low, high).unwrap().as_ref(), merge(high, low).unwrap()), (Some(*high), None));
            }
        }
        assert!(is_purgeable(&deleted, stamp(4, 3)) && !is_purgeable(&later, Timestamp::MAX));
        assert!(!loses_conflict(&plain, &deleted) && !loses_conflict(&copied, &later));
        assert!((0..deleted.len()).all(|length| header(&deleted[..length]).is_err()));
    }

    #[test]
    fn a_barrier_covers_only_earlier_writes_at_a_majority() {
        let ordered = put(None, stamp(8, 2), Some(stamp(5, 3)));
        let winner = put(Some(&ordered), stamp(9, 2), None);
        let loses = |tick, barrier| loses_conflict(&put(None, stamp(tick, 1), barrier), &winner);
        assert_eq!(
            [loses(4, Some(Timestamp::MIN)), loses(6, Some(Timestamp::MIN)), loses(4, None)],
            [false, true, true]
        );
    }
}
