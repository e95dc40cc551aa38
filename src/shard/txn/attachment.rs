//! What the transaction layer keeps outside the log: bytes stored with every edit of the LSM's manifest.
//!
//! ```text
//! +---------+-----------+---------------------+-------+------------------------------------------+
//! | version | clock u64 | first prepare u64   | count | each: version u64 · state u8 · at u64    |
//! |   u8    |           | (MAX: none)         |  u64  | state 0 open, 1 committed at, 2 aborted  |
//! +---------+-----------+---------------------+-------+------------------------------------------+
//! | count   | each: length u64 · a record of a prepare, or of a decision                         |
//! |  u64    |                                                                                    |
//! +---------+------------------------------------------------------------------------------------+
//! ```
//!
//! A flush lets go of the log before it. What must survive that is here: the clock (versions in tables may be newer than
//! any record that is left), the provisional versions that tables may hold (with `at` the transaction of an open one, 0 if
//! it is not known), and from where on the log still has prepares that some participant may ask for. Prepares that no log
//! here has, because the tree came from another replica, are *carried*: they stand in the second list themselves, or only
//! their decision once there is one. The bytes are checksummed by the manifest.
//!
//! Bytes of version 1 end before the second list.

use super::guard::CachedOwnership;
use super::{
    record::{Decision, Encoder},
    sequencer::Sequencer,
};
use crate::storage::lsm::later::ByStorage;
use crate::{
    base::{ids::TransactionId, time::Timestamp},
    error::{Error, Result},
    storage::{
        log::LogPosition,
        lsm::{Lsm, Resolution, Retention},
    },
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

const FORMAT: u8 = 2;
/// Without carried records.
const FORMAT_BEFORE: u8 = 1;
/// Bytes per provisional version.
const VERSION_BYTES: usize = 17;

/// The decoded bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachment {
    /// Not below any timestamp drawn when the bytes were made.
    pub clock: Timestamp,
    /// The log is needed from here on, whatever was flushed.
    pub first_prepare: Option<LogPosition>,
    pub provisional: Vec<(Timestamp, Resolution)>,
    /// Whose the open ones among them are, as far as that is known.
    pub open: BTreeMap<Timestamp, TransactionId>,
    /// Records that no log here has.
    pub carried: Vec<Rc<[u8]>>,
}

impl Attachment {
    /// To bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(33 + self.provisional.len() * VERSION_BYTES);
        bytes.push(FORMAT);
        let first_prepare = self.first_prepare.map_or(u64::MAX, |position| position.0);
        for integer in [self.clock.0, first_prepare, self.provisional.len() as u64] {
            bytes.extend_from_slice(&integer.to_le_bytes());
        }
        for (version, resolution) in &self.provisional {
            let (state, at) = match resolution {
                Resolution::Open => (0, self.open.get(version).map_or(0, |owner| owner.0)),
                Resolution::Committed(at) => (1, at.0),
                Resolution::Aborted => (2, 0),
            };
            bytes.extend_from_slice(&version.0.to_le_bytes());
            bytes.push(state);
            bytes.extend_from_slice(&at.to_le_bytes());
        }
        bytes.extend_from_slice(&(self.carried.len() as u64).to_le_bytes());
        for record in &self.carried {
            bytes.extend_from_slice(&(record.len() as u64).to_le_bytes());
            bytes.extend_from_slice(record);
        }
        bytes
    }

    /// Records from here on are needed besides a tree that has everything up to `flushed` in tables.
    pub fn needed_from(&self, flushed: LogPosition) -> LogPosition {
        self.first_prepare.map_or(flushed, |first| first.min(flushed))
    }

    /// From bytes; none at all stand for a new tree.
    pub fn decode(bytes: &[u8]) -> Result<Attachment> {
        if bytes.is_empty() {
            return Ok(Attachment::default());
        }
        decode(bytes).ok_or_else(|| {
            Error::corrupt(format!("the manifest's transaction state, {} bytes, cannot be decoded", bytes.len()))
        })
    }
}

/// Reads an integer off the front.
fn integer(from: &mut &[u8]) -> Option<u64> {
    let (integer, rest) = from.split_first_chunk::<8>()?;
    *from = rest;
    Some(u64::from_le_bytes(*integer))
}

fn decode(bytes: &[u8]) -> Option<Attachment> {
    let (&format, mut rest) = bytes.split_first()?;
    let clock = Timestamp(integer(&mut rest)?);
    let first_prepare = Some(integer(&mut rest)?).filter(|position| *position != u64::MAX).map(LogPosition);
    let mut attachment = Attachment { clock, first_prepare, ..Attachment::default() };
    let count = usize::try_from(integer(&mut rest)?).ok()?;
    let (versions, mut rest) = rest.split_at_checked(count.checked_mul(VERSION_BYTES)?)?;
    for version in versions.as_chunks::<VERSION_BYTES>().0 {
        let mut version = &version[..];
        let at = Timestamp(integer(&mut version)?);
        let (state, mut then) = version.split_first()?;
        let then = integer(&mut then)?;
        let resolution = match state {
            0 => Resolution::Open,
            1 => Resolution::Committed(Timestamp(then)),
            2 => Resolution::Aborted,
            _ => return None,
        };
        if resolution == Resolution::Open && then != 0 {
            attachment.open.insert(at, TransactionId(then));
        }
        attachment.provisional.push((at, resolution));
    }
    match format {
        FORMAT => {
            for _ in 0..integer(&mut rest)? {
                let length = usize::try_from(integer(&mut rest)?).ok()?;
                let (record, after) = rest.split_at_checked(length)?;
                attachment.carried.push(record.into());
                rest = after;
            }
        }
        FORMAT_BEFORE => {}
        _ => return None,
    }
    rest.is_empty().then_some(attachment)
}

/// What the attachment is made from at any moment; shared with the callback that the LSM calls when it seals a memtable.
pub struct Retained {
    pub sequencer: Arc<Sequencer>,
    pub retention: Rc<Retention>,
    /// Prepares that a participant may still ask for, by a log position not after their record's start; with a record if
    /// they are carried.
    pub prepares: RefCell<BTreeMap<(LogPosition, TransactionId), Option<Rc<[u8]>>>>,
    /// Provisional versions of transactions that have not promised to commit.
    pub open: RefCell<BTreeMap<Timestamp, TransactionId>>,
    /// Which partitions are here.
    pub held: CachedOwnership,
    /// The tree's horizon does not advance beyond this.
    pub horizon_limit: std::cell::Cell<Timestamp>,
    /// Recovery is over, and the periodic tick moves the horizon.
    pub is_horizon_moving: std::cell::Cell<bool>,
}

impl Retained {
    /// The attachment of a memtable that is being sealed. A busy core fills one between two ticks, so the horizon moves now too:
    /// the flush would otherwise write every old version. A cluster's horizon is no fresher than that of the last tick.
    pub fn for_flush(&self) -> Vec<u8> {
        if self.is_horizon_moving.get() && !self.sequencer.follows() {
            self.move_horizon();
        }
        self.attachment().encode()
    }

    /// Lets go of what nobody reads any more.
    pub fn move_horizon(&self) {
        self.is_horizon_moving.set(true);
        // Compaction waits for a horizon other than `MIN`.
        let horizon = self.sequencer.horizon().min(self.horizon_limit.get().max(Timestamp(1)));
        if horizon > self.retention.horizon.get() {
            self.retention.horizon.set(horizon);
            self.retention.later.forget_until(horizon);
        }
    }

    /// The horizons of the storages whose databases lack the oldest readers.
    pub fn later_horizons(&self) -> ByStorage {
        let horizons = self.sequencer.horizons();
        let (least, limit) = (horizons.least().max(self.retention.horizon.get()), self.horizon_limit.get());
        if !self.is_horizon_moving.get() || horizons.common().min(limit) <= least {
            return ByStorage::default();
        }
        let catalog = self.sequencer.newest_catalog().get();
        ByStorage::new(move |storage| {
            let horizon = super::newest_catalog::database_in(&catalog, storage).map(|it| horizons.of(it).min(limit));
            horizon.filter(|horizon| *horizon > least).unwrap_or(Timestamp::MIN)
        })
    }

    /// Drops decided provisional versions from the list when the tree does not hold them any more.
    pub fn forget_provisional(&self, lsm: &Lsm) {
        let provisional = &self.retention.provisional;
        let decided: Vec<Timestamp> =
            provisional.borrow().iter().filter(|(_, state)| *state != Resolution::Open).map(|it| it.0).collect();
        if decided.is_empty() {
            return;
        }
        let (held, mut provisional) = (lsm.provisionals(), provisional.borrow_mut());
        decided.into_iter().filter(|version| !held.contains(version)).for_each(|version| provisional.remove(version));
    }

    /// Records from here on are needed to open the tree again; `None`: none of those so far.
    pub fn needed_from(&self, lsm: &Lsm) -> Option<LogPosition> {
        // What the tree on disk does not have begins where the last flush stood. If a transaction had prepared by then that has
        // committed since, its writes are with its prepare, which may be nobody's any more.
        let flushed = || {
            let stored = Attachment::decode(&lsm.attachment());
            stored.map_or(LogPosition::default(), |stored| stored.needed_from(lsm.flushed()))
        };
        let unflushed = lsm.holds_unflushed().then(flushed);
        self.first_prepare().into_iter().chain(unflushed).min()
    }

    fn first_prepare(&self) -> Option<LogPosition> {
        let prepares = self.prepares.borrow();
        prepares.iter().find(|(_, carried)| carried.is_none()).map(|((position, _), _)| *position)
    }

    /// These versions are of no open transaction any more.
    pub fn note_end(&self, versions: &[Timestamp]) {
        self.open.borrow_mut().retain(|version, _| !versions.contains(version));
    }

    /// Enters a prepare whose record is in the log, or which is here already.
    pub fn note_prepare(&self, start: LogPosition, transaction: TransactionId) {
        self.prepares.borrow_mut().entry((start, transaction)).or_default();
    }

    /// A decision is there to stay. Of a carried prepare that was committed nothing else is needed any more.
    pub fn note_decision(&self, start: LogPosition, transaction: TransactionId, decision: Decision) {
        let mut prepares = self.prepares.borrow_mut();
        match decision {
            Decision::Abort => {
                prepares.remove(&(start, transaction));
            }
            Decision::Commit(_) => {
                if let Some(Some(carried)) = prepares.get_mut(&(start, transaction)) {
                    *carried = decided(transaction, decision);
                }
            }
        }
    }

    /// The attachment as of now.
    pub fn attachment(&self) -> Attachment {
        Attachment {
            clock: self.sequencer.last(),
            first_prepare: self.first_prepare(),
            provisional: self.retention.provisional.borrow().iter().collect(),
            open: self.open.borrow().clone(),
            carried: self.prepares.borrow().values().flatten().cloned().collect(),
        }
    }
}

/// The record of a decision.
pub(super) fn decided(transaction: TransactionId, decision: Decision) -> Rc<[u8]> {
    let mut record = Vec::new();
    Encoder::decided(&mut record, transaction, decision);
    record.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_and_broken_ones_are_refused() {
        let attachment = Attachment {
            clock: Timestamp(77),
            first_prepare: Some(LogPosition(12)),
            provisional: vec![
                (Timestamp(5), Resolution::Open),
                (Timestamp(6), Resolution::Committed(Timestamp(9))),
                (Timestamp(7), Resolution::Aborted),
                (Timestamp(8), Resolution::Open),
            ],
            open: [(Timestamp(8), TransactionId(70))].into(),
            carried: vec![decided(TransactionId(3), Decision::Abort), Rc::from([1, 2, 3])],
        };
        let bytes = attachment.encode();
        assert_eq!(Attachment::decode(&bytes).unwrap(), attachment);
        assert_eq!(Attachment::decode(&[]).unwrap(), Attachment::default());
        let empty = Attachment { clock: Timestamp(1), ..Attachment::default() };
        assert_eq!(Attachment::decode(&empty.encode()).unwrap(), empty);
        for end in 1..bytes.len() {
            assert!(Attachment::decode(&bytes[..end]).is_err(), "cut at {end}");
        }
        let end_before = bytes.len() - 8 - attachment.carried.iter().map(|record| 8 + record.len()).sum::<usize>();
        let mut before = bytes[..end_before].to_vec();
        before[0] = FORMAT_BEFORE;
        assert_eq!(Attachment::decode(&before).unwrap(), Attachment { carried: Vec::new(), ..attachment });
        let mut huge = bytes.clone();
        huge[17..25].fill(0xFF);
        assert!(Attachment::decode(&huge).is_err());
    }
}
