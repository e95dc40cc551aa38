//! The records of multi-leader tables, and how replicas merge them.
//!
//! A *record* is the whole state of one row: what readers see, and what [`merge`] needs. Replicas merge whole records, and
//! merging is commutative, associative and idempotent, so the order and number of deliveries do not matter. Equal states have
//! equal bytes, which lets replicas compare hashes.
//!
//! ```text
//! lww             flags | stamp | row
//!                 flags | stamp | history length | history (history.rs) | row
//! vector, crdt    flags | stamp | row length | row | state (siblings.rs, crdt.rs)
//! ```
//!
//! A *stamp* is a hybrid logical clock value whose low bits name the origin's node. So it is a total order for last-write-wins, and
//! also the dot of a dotted version vector (Preguiça et al., 2010). Unlike a counter, it is not reused after a tombstone is purged.
//!
//! Invariant: an origin has all its own earlier writes of a key when it makes the next one ([`Change::apply`]). So a record that has
//! seen a stamp has seen all earlier ones of that node.

mod crdt;
mod damage;
mod history;
mod mutation;
mod restamp;
mod siblings;
mod vector;

pub use crdt::Cell;
pub use damage::{contradicts, vote};
pub use history::{add_history, loses_conflict, remove_history};
pub use mutation::{Change, Mutation, decode_mutations, encode_mutations};
pub use restamp::{stamp_limit, with_stamps_up_to};
pub use siblings::Version;
pub use vector::VersionVector;

use self::{crdt::CrdtRow, siblings::Siblings};
use super::{
    modes::Conflict,
    time::Timestamp,
    varint::{Reader, put_bytes, put_stamp},
};
use crate::error::{Error, Result};

/// The flag of a record that is no tombstone. The other bits are the conflict mode.
const LIVE: u8 = 0x80;
/// The mode of a last-write-wins record with a history. It needs the feature `multi_leader_checks`.
const LWW_WITH_HISTORY: u8 = 3;

/// A shorter record is always sent whole.
pub const LONG_RECORD_BYTES: usize = 512;

/// What readers need of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    pub conflict: Conflict,
    /// The stamp of the visible row. That of a tombstone is the greatest that it has seen.
    pub stamp: Timestamp,
    /// The visible row, as [`row`](super::row) stores it. `None` for a tombstone.
    pub row: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    /// The header, and the state behind it.
    #[inline]
    fn decode(record: &'a [u8]) -> Option<(Header<'a>, Reader<'a>)> {
        let mut reader = Reader(record);
        let (flags, stamp) = (reader.byte()?, reader.stamp()?);
        let (conflict, row) = match flags & !LIVE {
            0 => (Conflict::Lww, std::mem::take(&mut reader.0)),
            1 => (Conflict::Vector, reader.bytes()?),
            2 => (Conflict::Crdt, reader.bytes()?),
            LWW_WITH_HISTORY => {
                let history = reader.bytes()?;
                (Conflict::Lww, std::mem::replace(&mut reader.0, history))
            }
            _ => return None,
        };
        let row = match flags & LIVE != 0 {
            true => Some(row),
            false if row.is_empty() => None,
            false => return None,
        };
        Some((Header { conflict, stamp, row }, reader))
    }

    /// The beginning of a record, which is all of it under last-write-wins.
    fn encode(self) -> Vec<u8> {
        let row = self.row.unwrap_or_default();
        let mut out = Vec::with_capacity(row.len() + 64);
        let mode = match self.conflict {
            Conflict::Lww => 0,
            Conflict::Vector => 1,
            Conflict::Crdt => 2,
        };
        out.push(if self.row.is_some() { mode | LIVE } else { mode });
        put_stamp(self.stamp, &mut out);
        match self.conflict {
            Conflict::Lww => out.extend_from_slice(row),
            Conflict::Vector | Conflict::Crdt => put_bytes(row, &mut out),
        }
        out
    }
}

/// Reads the front of a record without copying it. Like all functions here, it fails with XX001 for malformed bytes.
#[inline]
pub fn header(record: &[u8]) -> Result<Header<'_>> {
    Header::decode(record).map(|(header, _)| header).ok_or_else(malformed)
}

/// The merge of two records of one key. `None` if that is `old`.
pub fn merge(old: &[u8], new: &[u8]) -> Result<Option<Vec<u8>>> {
    let (mine, theirs) = (header(old)?, header(new)?);
    let merged = match (mine.conflict, theirs.conflict) {
        _ if old == new => return Ok(None),
        (Conflict::Vector, Conflict::Vector) => Siblings::decode(old)?.merge(Siblings::decode(new)?).encode(),
        (Conflict::Crdt, Conflict::Crdt) => CrdtRow::decode(old)?.merge(CrdtRow::decode(new)?).encode(),
        // Stamps are unique and a table has one mode. The rest of the order keeps replicas equal even if that were violated.
        _ => return Ok(((theirs.conflict, theirs.stamp, new) > (mine.conflict, mine.stamp, old)).then(|| new.to_vec())),
    };
    Ok(Some(merged).filter(|merged| merged != old))
}

/// The changes from `old` to the long CRDT record `new`. `None` for other records, and unless that saves half of the bytes.
pub fn delta(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    if new.len() < LONG_RECORD_BYTES || Header::decode(new)?.0.conflict != Conflict::Crdt {
        return None;
    }
    let changes = CrdtRow::decode(new).ok()?.changes_since(CrdtRow::decode(old).ok()?);
    (changes.len() <= new.len() / 2).then_some(changes)
}

/// Rebuilds the new record of a [`delta`] from another replica's record of the key, which may have concurrent additions. The result
/// is wrong if `own` lacks an earlier write or has a concurrent removal, so the caller must compare its [`digest`].
pub fn rebuild(own: &[u8], delta: &[u8]) -> Option<Vec<u8>> {
    Some(CrdtRow::decode(own).ok()?.with_changes(delta)?.encode())
}

/// The hash that stands for a record between nodes.
pub fn digest(record: &[u8]) -> [u8; 16] {
    xxhash_rust::xxh3::xxh3_128(record).to_be_bytes()
}

/// Whether a record is a tombstone that a purge mark covers.
#[inline]
pub fn is_purgeable(record: &[u8], mark: Timestamp) -> bool {
    Header::decode(record).is_some_and(|(header, _)| header.row.is_none() && header.stamp <= mark)
}

/// Whether `current` is a CRDT record that shares no history with the row `old`. The row may then have been deleted, purged and
/// inserted again, and a merge would bring the deleted counts and elements back.
pub fn may_be_reinserted(current: &[u8], old: &[u8]) -> Result<bool> {
    let is_crdt_row = header(current)?.conflict == Conflict::Crdt && header(old)?.row.is_some();
    Ok(is_crdt_row && !CrdtRow::decode(current)?.has_any_of(&context(old)?))
}

/// The greatest stamp in a record.
pub fn latest_stamp(record: &[u8]) -> Result<Timestamp> {
    match header(record)? {
        Header { conflict: Conflict::Lww, stamp, .. } => Ok(stamp),
        _ => context(record).map(|seen| seen.latest()),
    }
}

/// All writes that a record has seen. A write with this context replaces all its siblings.
pub fn context(record: &[u8]) -> Result<VersionVector> {
    let (header, mut state) = Header::decode(record).ok_or_else(malformed)?;
    match header.conflict {
        Conflict::Lww => Ok(VersionVector::of(header.stamp)),
        Conflict::Vector | Conflict::Crdt => VersionVector::decode(&mut state).ok_or_else(malformed),
    }
}

/// The siblings of a record, newest first. Without version vectors that is the visible row, and a tombstone has none.
pub fn versions(record: &[u8]) -> Result<Vec<Version<'_>>> {
    let Header { conflict, stamp, row } = header(record)?;
    if conflict == Conflict::Vector {
        return Ok(Siblings::decode(record)?.into_versions());
    }
    let vector = context(record)?;
    Ok(Vec::from_iter(row.map(|row| Version { stamp, vector, row })))
}

#[cold]
fn malformed() -> Error {
    Error::corrupt("a record of a multi-leader table cannot be decoded")
}

#[cfg(test)]
mod tests;
