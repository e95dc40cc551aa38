//! What the sender of a snapshot asks of the receiver, piece by piece.
//!
//! ```text
//! +------------+----------+-----------------+------------+----------+------------+------------+--------------+-------+
//! | tablet u32 | node u32 | incarnation u32 | handle u64 | file u64 | length u64 | offset u64 | checksum u64 | bytes |
//! +------------+----------+-----------------+------------+----------+------------+------------+--------------+-------+
//!               the replica that it is for    names the   of the whole file       of the bytes
//!                                             snapshot
//! ```
//!
//! File 0 is the manifest; its last piece is answered with the numbers (u64 each) of the tables that are missing there.
//! These follow, each in order. The last part has no bytes and [`END`] for its file: what has arrived becomes a tree.
//! Everything else is answered with nothing. Integers are little-endian.

use crate::{
    base::{
        ids::{NodeId, TabletId},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    replication::raft::ReplicaId,
};
use bytes::Bytes;

/// The manifest's number; no table has it.
pub const MANIFEST: u64 = 0;
/// Nothing else follows.
pub const END: u64 = u64::MAX;

const HEAD_BYTES: usize = 52;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub tablet: TabletId,
    pub to: ReplicaId,
    pub handle: u64,
    pub file: u64,
    pub length: u64,
    pub offset: u64,
    pub bytes: Bytes,
}

impl Part {
    /// To bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEAD_BYTES + self.bytes.len());
        for short in [self.tablet.0, self.to.node.0, self.to.incarnation] {
            out.extend_from_slice(&short.to_le_bytes());
        }
        for long in [self.handle, self.file, self.length, self.offset, check(&self.bytes)] {
            out.extend_from_slice(&long.to_le_bytes());
        }
        out.extend_from_slice(&self.bytes);
        out.into()
    }

    /// From bytes that came from another node.
    pub fn decode(bytes: Bytes) -> Result<Part> {
        let refused = |what: &str| Error::new(SqlState::PROTOCOL_VIOLATION, format!("a piece of a snapshot {what}"));
        let short = |at: usize| bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map(u32::from_le_bytes);
        let long = |at: usize| bytes.get(at..at + 8).and_then(|part| part.try_into().ok()).map(u64::from_le_bytes);
        let head = || {
            let to = ReplicaId { node: NodeId(short(4)?), incarnation: short(8)? };
            Some((TabletId(short(0)?), to, [long(12)?, long(20)?, long(28)?, long(36)?, long(44)?]))
        };
        let Some((tablet, to, [handle, file, length, offset, checksum])) = head() else {
            return Err(refused("ends early"));
        };
        let bytes = bytes.slice(HEAD_BYTES..);
        if check(&bytes) != checksum {
            return Err(refused("was damaged on its way"));
        }
        Ok(Part { tablet, to, handle, file, length, offset, bytes })
    }

    /// Whether it ends its file.
    pub fn is_last(&self) -> bool {
        self.offset.saturating_add(self.bytes.len() as u64) >= self.length
    }
}

/// The answer to the end of a manifest.
pub fn encode_missing(missing: impl Iterator<Item = u64>) -> Bytes {
    missing.flat_map(u64::to_le_bytes).collect::<Vec<u8>>().into()
}

/// The way back.
pub fn decode_missing(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks::<8>().0.iter().map(|number| u64::from_le_bytes(*number))
}

fn check(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_come_back_and_damaged_ones_are_refused() {
        let bytes = Bytes::from_static(b"a piece");
        let to = ReplicaId { node: NodeId(3), incarnation: 9 };
        let part = Part { tablet: TabletId(70_000), to, handle: 5, file: 8, length: 17, offset: 10, bytes };
        assert!(part.is_last());
        let encoded = part.encode();
        assert_eq!(Part::decode(encoded.clone()).unwrap(), part);
        for end in 0..encoded.len() {
            assert!(Part::decode(encoded.slice(..end)).is_err(), "cut at {end}");
        }
        let mut damaged = encoded.to_vec();
        damaged[HEAD_BYTES + 2] ^= 1;
        assert!(Part::decode(damaged.into()).is_err());
        assert_eq!(decode_missing(&encode_missing([1, u64::MAX].into_iter())).collect::<Vec<_>>(), [1, u64::MAX]);
    }
}
