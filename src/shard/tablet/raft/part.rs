//! What the sender of a snapshot asks of the receiver, piece by piece: `SnapshotPart` in `proto/raft.proto`.
//!
//! File 0 is the manifest; its last piece is answered with the numbers of the tables that are missing there.
//! These follow, each in order. The last part has no bytes and [`END`] for its file: what has arrived becomes a tree.
//! The other answers name no tables.

use crate::{
    base::{
        ids::{NodeId, TabletId},
        protobuf::{MAGIC, MAGIC_NUMBER},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    replication::raft::{
        ReplicaId,
        proto::{SnapshotPart, SnapshotReply},
    },
};
use bytes::Bytes;
use prost::Message;

/// The manifest's number; no table has it.
pub const MANIFEST: u64 = 0;
/// Nothing else follows.
pub const END: u64 = u64::MAX;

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
        let part = SnapshotPart {
            magic: MAGIC_NUMBER,
            tablet: self.tablet.0,
            to_node: self.to.node.0,
            to_incarnation: self.to.incarnation,
            handle: self.handle,
            file: self.file,
            length: self.length,
            offset: self.offset,
            checksum: check(&self.bytes),
            data: self.bytes.clone(),
        };
        part.encode_to_vec().into()
    }

    /// From bytes that came from another node.
    pub fn decode(bytes: Bytes) -> Result<Part> {
        let part: SnapshotPart = read(bytes, "is malformed")?;
        if check(&part.data) != part.checksum {
            return Err(refused("was damaged on its way"));
        }
        let to = ReplicaId { node: NodeId(part.to_node), incarnation: part.to_incarnation };
        let SnapshotPart { tablet, handle, file, length, offset, data, .. } = part;
        Ok(Part { tablet: TabletId(tablet), to, handle, file, length, offset, bytes: data })
    }

    /// Whether it ends its file.
    pub fn is_last(&self) -> bool {
        self.offset.saturating_add(self.bytes.len() as u64) >= self.length
    }
}

/// The answer to a part.
pub fn encode_missing(missing: &[u64]) -> Bytes {
    SnapshotReply { magic: MAGIC_NUMBER, missing_files: missing.to_vec() }.encode_to_vec().into()
}

/// The way back.
pub fn decode_missing(bytes: &[u8]) -> Result<Vec<u64>> {
    read(Bytes::copy_from_slice(bytes), "got a malformed answer").map(|reply: SnapshotReply| reply.missing_files)
}

fn read<T: Message + Default>(bytes: Bytes, problem: &str) -> Result<T> {
    if !bytes.starts_with(MAGIC) {
        return Err(refused(problem).with_hint("If the other node runs an older release, upgrade it."));
    }
    T::decode(bytes).map_err(|cause| refused(problem).with_cause(cause))
}

fn refused(what: &str) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, format!("a piece of a snapshot {what}"))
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
        damaged[encoded.len() - 2] ^= 1;
        assert!(Part::decode(damaged.into()).is_err());
        assert_eq!(decode_missing(&encode_missing(&[1, u64::MAX])).unwrap(), [1, u64::MAX]);
        assert!(Part::decode(encoded.slice(MAGIC.len()..)).is_err() && decode_missing(&[]).is_err(), "no magic");
        assert_eq!(decode_missing(b"\x0Dddb1\x12\x02\x04\x07").unwrap(), [4, 7], "a packed list");
    }

    #[test]
    fn a_part_and_its_answer_keep_their_bytes() {
        let (to, bytes) = (ReplicaId { node: NodeId(3), incarnation: 9 }, Bytes::from_static(b"a piece"));
        let part = Part { tablet: TabletId(2), to, handle: 5, file: 8, length: 17, offset: 10, bytes };
        let head = b"\x0Dddb1\x10\x02\x18\x03\x20\x09\x28\x05\x30\x08\x38\x11\x40\x0A\x49";
        assert_eq!(part.encode(), [&head[..], &check(&part.bytes).to_le_bytes()[..], &b"\x52\x07a piece"[..]].concat());
        assert_eq!(encode_missing(&[4, 7]), &b"\x0Dddb1\x10\x04\x10\x07"[..]);
    }
}
