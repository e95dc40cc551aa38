//! Prefaces and snapshots as nodes without the feature `protobuf_calls` send them. Only rolling upgrades need this file.
//!
//! ```text
//! parcel    node u32 · clock u64 · epoch u64 · fenced u64 · flags u8 (1 is_whole, 2 is_paused) · messages
//! part      tablet u32 · node u32 · incarnation u32 · handle u64 · file u64 · length u64 · offset u64 · checksum u64 · bytes
//! missing   u64 for each file
//! ```
//!
//! Integers are little-endian.

use super::{hearsay::Preface, part::Part};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        time::Timestamp,
    },
    replication::raft::ReplicaId,
};
use bytes::{Buf, Bytes};

pub(super) const PREFACE_BYTES: usize = 29;

/// Overwrites the first [`PREFACE_BYTES`] of a parcel.
pub(super) fn put_preface(preface: &Preface, parcel: &mut [u8]) {
    parcel[..4].copy_from_slice(&preface.node.0.to_le_bytes());
    parcel[4..12].copy_from_slice(&preface.clock.0.to_le_bytes());
    parcel[12..20].copy_from_slice(&preface.epoch.0.to_le_bytes());
    parcel[20..28].copy_from_slice(&preface.fenced.0.to_le_bytes());
    parcel[28] = u8::from(preface.is_whole) | (u8::from(preface.is_paused) << 1);
}

/// Takes the preface off a parcel.
pub(super) fn take_preface(parcel: &mut Bytes) -> Option<Preface> {
    let node = NodeId(parcel.try_get_u32_le().ok()?);
    let mut time = || parcel.try_get_u64_le().ok().map(Timestamp);
    let (clock, epoch, fenced) = (time()?, time()?, time()?);
    let flags = parcel.try_get_u8().ok().filter(|flags| *flags <= 3)?;
    Some(Preface { node, clock, epoch, fenced, is_whole: flags & 1 != 0, is_paused: flags & 2 != 0 })
}

pub(super) fn put_part(part: &Part, checksum: u64, out: &mut Vec<u8>) {
    for short in [part.tablet.0, part.to.node.0, part.to.incarnation] {
        out.extend_from_slice(&short.to_le_bytes());
    }
    for long in [part.handle, part.file, part.length, part.offset, checksum] {
        out.extend_from_slice(&long.to_le_bytes());
    }
    out.extend_from_slice(&part.bytes);
}

/// A part, and the checksum that came with it.
pub(super) fn read_part(mut bytes: Bytes) -> Option<(Part, u64)> {
    let mut short = || bytes.try_get_u32_le().ok();
    let (tablet, to) = (TabletId(short()?), ReplicaId { node: NodeId(short()?), incarnation: short()? });
    let mut long = || bytes.try_get_u64_le().ok();
    let (handle, file, length, offset, checksum) = (long()?, long()?, long()?, long()?, long()?);
    Some((Part { tablet, to, handle, file, length, offset, bytes }, checksum))
}

pub(super) fn encode_missing(missing: &[u64]) -> Bytes {
    missing.iter().flat_map(|number| number.to_le_bytes()).collect()
}

pub(super) fn decode_missing(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks::<8>().0.iter().map(|number| u64::from_le_bytes(*number)).collect()
}
