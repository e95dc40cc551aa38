//! What the sender of a snapshot asks of the receiver, piece by piece: `SnapshotPart` in `proto/raft.proto`.
//!
//! File 0 is the manifest; its last piece is answered with the numbers of the tables that are missing there.
//! These follow, each in order. The last part has no bytes and [`END`] for its file: what has arrived becomes a tree.
//! The other answers name no tables.

use crate::{
    base::{
        ids::{NodeId, TabletId},
        protobuf::{self, Fields, Wire},
        sqlstate::SqlState,
        varint,
    },
    error::{Error, Result},
    replication::raft::ReplicaId,
};
use bytes::Bytes;

/// The manifest's number; no table has it.
pub const MANIFEST: u64 = 0;
/// Nothing else follows.
pub const END: u64 = u64::MAX;

/// Enough for all of a part but its data.
const HEAD_BYTES: usize = 96;

// Fields of `SnapshotPart` and `SnapshotReply`.
const CHECKSUM: u32 = 9;
const DATA: u32 = 10;
const MISSING_FILES: u32 = 2;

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
        let [tablet, node, incarnation] = [self.tablet.0, self.to.node.0, self.to.incarnation].map(u64::from);
        out.extend_from_slice(protobuf::MAGIC);
        protobuf::put_varints(
            &[0, tablet, node, incarnation, self.handle, self.file, self.length, self.offset],
            &mut out,
        );
        protobuf::put_fixed64(CHECKSUM, check(&self.bytes), &mut out);
        protobuf::put_bytes(DATA, &self.bytes, &mut out);
        out.into()
    }

    /// From bytes that came from another node.
    pub fn decode(bytes: Bytes) -> Result<Part> {
        if !bytes.starts_with(protobuf::MAGIC) {
            return Err(refused("has the encoding of an older release"));
        }
        let (part, checksum) = read_part(&bytes).ok_or_else(|| refused("is malformed"))?;
        if check(&part.bytes) != checksum {
            return Err(refused("was damaged on its way"));
        }
        Ok(part)
    }

    /// Whether it ends its file.
    pub fn is_last(&self) -> bool {
        self.offset.saturating_add(self.bytes.len() as u64) >= self.length
    }
}

/// A part, and the checksum that came with it.
fn read_part(message: &Bytes) -> Option<(Part, u64)> {
    let (integers, data) = protobuf::read_integers_and::<9>(message, DATA)?;
    let [_magic, tablet, node, incarnation, handle, file, length, offset, checksum] = integers;
    let to = ReplicaId { node: NodeId(node.try_into().ok()?), incarnation: incarnation.try_into().ok()? };
    let (tablet, bytes) = (TabletId(tablet.try_into().ok()?), message.slice_ref(data.unwrap_or_default()));
    Some((Part { tablet, to, handle, file, length, offset, bytes }, checksum))
}

/// The answer to a part.
pub fn encode_missing(missing: &[u64]) -> Bytes {
    let mut out = protobuf::MAGIC.to_vec();
    missing.iter().for_each(|file| protobuf::put_varint(MISSING_FILES, *file, &mut out));
    out.into()
}

/// The way back.
pub fn decode_missing(bytes: &[u8]) -> Result<Vec<u64>> {
    read_missing(bytes).ok_or_else(|| refused("got a malformed answer"))
}

fn read_missing(reply: &[u8]) -> Option<Vec<u64>> {
    let mut files: Vec<u64> = Vec::new();
    for field in Fields(reply.strip_prefix(protobuf::MAGIC)?) {
        match field? {
            (MISSING_FILES, Wire::Varint(file)) => files.push(file),
            (MISSING_FILES, Wire::Bytes(packed)) => {
                let mut packed = varint::Reader(packed);
                while !packed.0.is_empty() {
                    files.push(packed.number()?);
                }
            }
            _ => {}
        }
    }
    Some(files)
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
        assert!(
            Part::decode(encoded.slice(protobuf::MAGIC.len()..)).is_err() && decode_missing(&[]).is_err(),
            "no magic"
        );
        let declared = |name: &str, bytes: Bytes| crate::declared::Declared::new("raft", name).read(&bytes).0;
        let head = "tablet=70000 to_node=3 to_incarnation=9 handle=5 file=8 length=17 offset=10";
        let expected = format!("{head} checksum={} data=a piece", check(&part.bytes));
        assert_eq!(declared("SnapshotPart", part.encode()), expected);
        assert_eq!(declared("SnapshotReply", encode_missing(&[4, 7])), "missing_files=4,7");
        assert_eq!(decode_missing(b"\x0Dddb1\x12\x02\x04\x07").unwrap(), [4, 7], "a packed list");
    }
}
