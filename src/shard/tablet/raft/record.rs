//! What replicas keep in the log of their core, among the records of the home tablet.
//!
//! ```text
//! +------+------+------------+---------------------------------------------------------------+
//! | mark | kind | tablet u64 | fields of the kind                                            |
//! |  2   |  u8  |            |                                                               |
//! +------+------+------------+---------------------------------------------------------------+
//! 1 Wrote     a write of the Raft group, as it gives it out
//! 2 Base      incarnation u32 · applied u64 · snapshot: what is kept instead of all entries up to its id, and the hard
//!             state as a write without entries, with its length u32 in front
//! 3 Removed   the replica is gone
//! ```
//!
//! The handle of a snapshot, in either, says in which of its two folders the replica's tree is from then on: so a snapshot
//! is installed the moment its record is durable, and not before.
//!
//! The first byte tells them from records of transactions (`txn::Record`), whose format is another number. Integers are
//! little-endian; the log has checksums.

use crate::{
    base::ids::TabletId,
    error::{Error, Result},
    replication::raft::{Snapshot, Write},
};
use bytes::Bytes;

/// The first byte of every record here.
pub const MARK: u8 = 2;

const WROTE: u8 = 1;
const BASE: u8 = 2;
const REMOVED: u8 = 3;

/// One record.
#[derive(Debug, PartialEq, Eq)]
pub enum Record {
    Wrote(Write),
    Base(Base),
    Removed,
}

/// What is kept of a replica besides the entries behind its base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    pub incarnation: u32,
    /// Up to here the tree has applied entries, durably.
    pub applied: u64,
    /// The last entry that is no longer kept, and the members then.
    pub snapshot: Snapshot,
    /// Only its hard state counts.
    pub state: Write,
}

/// The front of a record.
fn start(tablet: TabletId, kind: u8) -> Vec<u8> {
    /// Enough for most writes of a row or two.
    const USUAL_BYTES: usize = 512;
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.extend([MARK, kind]);
    bytes.extend_from_slice(&u64::from(tablet.0).to_le_bytes());
    bytes
}

/// A write of the tablet's group.
pub fn wrote(tablet: TabletId, write: &Write) -> Vec<u8> {
    let mut bytes = start(tablet, WROTE);
    write.encode(&mut bytes);
    bytes
}

/// A new beginning.
pub fn base(tablet: TabletId, base: &Base) -> Vec<u8> {
    let mut bytes = start(tablet, BASE);
    bytes.extend_from_slice(&base.incarnation.to_le_bytes());
    bytes.extend_from_slice(&base.applied.to_le_bytes());
    let mut state = Vec::new();
    base.state.encode(&mut state);
    bytes.extend_from_slice(&(state.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&state);
    base.snapshot.encode(&mut bytes);
    bytes
}

/// The end.
pub fn removed(tablet: TabletId) -> Vec<u8> {
    start(tablet, REMOVED)
}

impl Record {
    /// The tablet of a record that begins with these bytes; `None` if it is not a replica's.
    pub fn tablet_of(bytes: &[u8]) -> Option<TabletId> {
        let [MARK, _, rest @ ..] = bytes else { return None };
        u32::try_from(u64::from_le_bytes(*rest.first_chunk()?)).ok().map(TabletId)
    }

    /// Reads a record, and all of the bytes.
    pub fn decode(bytes: &[u8]) -> Result<(TabletId, Record)> {
        let broken = || Error::corrupt(format!("a replica's log record of {} bytes cannot be decoded", bytes.len()));
        let (head, rest) = bytes.split_at_checked(10).ok_or_else(broken)?;
        let tablet = u64::from_le_bytes(head[2..].try_into().map_err(|_| broken())?);
        let tablet = TabletId(u32::try_from(tablet).map_err(|_| broken())?);
        let record = match (head[0], head[1]) {
            (MARK, WROTE) => Record::Wrote(Write::decode(Bytes::copy_from_slice(rest))?),
            (MARK, BASE) => Record::Base(decode_base(rest)?.ok_or_else(broken)?),
            (MARK, REMOVED) if rest.is_empty() => Record::Removed,
            _ => return Err(broken()),
        };
        Ok((tablet, record))
    }
}

fn decode_base(bytes: &[u8]) -> Result<Option<Base>> {
    let Some((head, rest)) = bytes.split_at_checked(16) else { return Ok(None) };
    let (Ok(incarnation), Ok(applied), Ok(length)) =
        (head[..4].try_into(), head[4..12].try_into(), head[12..].try_into())
    else {
        return Ok(None);
    };
    let Some((state, snapshot)) = rest.split_at_checked(u32::from_le_bytes(length) as usize) else { return Ok(None) };
    Ok(Some(Base {
        incarnation: u32::from_le_bytes(incarnation),
        applied: u64::from_le_bytes(applied),
        snapshot: Snapshot::decode(Bytes::copy_from_slice(snapshot))?,
        state: Write::decode(Bytes::copy_from_slice(state))?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::raft::{EntryId, HardState, Index, Membership, ReplicaId, Term, WriteNumber};
    use std::sync::Arc;

    #[test]
    fn records_come_back_and_broken_ones_are_refused() {
        let tablet = TabletId(70_000);
        let hard_state = HardState { term: Term(3), vote: Some(ReplicaId::first(2)), commit: Index(9) };
        let state =
            Write { number: WriteNumber(0), hard_state, snapshot: None, truncate_from: None, entries: Vec::new() };
        let membership = Arc::new(Membership::new(&[ReplicaId::first(1), ReplicaId::first(2)], &[]));
        let snapshot = Snapshot { id: EntryId::new(2, 7), membership, handle: 0 };
        let written = Base { incarnation: 5, applied: 8, snapshot, state: state.clone() };
        let all = [
            (wrote(tablet, &state), Record::Wrote(state)),
            (base(tablet, &written), Record::Base(written)),
            (removed(tablet), Record::Removed),
        ];
        for (bytes, record) in all {
            assert_eq!(Record::decode(&bytes).unwrap(), (tablet, record));
            for end in 0..bytes.len() {
                assert!(Record::decode(&bytes[..end]).is_err(), "cut at {end}");
            }
            for place in 0..bytes.len() {
                let mut broken = bytes.clone();
                broken[place] ^= 0xFF;
                // Whatever it says, it does not panic.
                let _ = Record::decode(&broken);
            }
        }
    }
}
