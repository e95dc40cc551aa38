//! The bytes in a [`Probe`] and in its reply. `fragment/probe` serves it.
//!
//! Both the ranges and the reply are pairs of byte strings, each behind its length as four bytes in little-endian order:
//!
//! | In | First | Second |
//! | --- | --- | --- |
//! | The ranges | The start | The end, which is excluded; empty if there is none |
//! | The reply | An entry's key | Its value |
//! | With `wants_rows`, of a local index | | Its row |
//! | With `wants_rows`, of a global index | | Its row and [`HAS_ROW`], or its value and [`LACKS_ROW`] |
//! | With `wants_versions` | | Its value and its timestamp, as eight bytes in little-endian order |
//! | With `is_alone`, in front of entries of a later snapshot | Empty | That snapshot, in the same form |

use super::{
    Router,
    calls::{Probe, Version},
    reads::{follower_terms, last_leader},
};
use crate::{
    base::{
        boxed::Boxed,
        ids::{IndexId, Seat, StorageId, TabletId},
        position::Intervals,
        row::keep_columns,
        time::Timestamp,
    },
    error::Result,
    txn::ReadView,
};

/// The most ranges in a call.
pub const RANGES_MAX: usize = 64;
/// A reply with versions ends with the entry that brings it to this size.
pub(crate) const VERSIONS_BYTES: usize = 1 << 20;
/// Ends the row that the tablet of a global index has found for an entry.
pub const HAS_ROW: u8 = 1;
/// Ends the value of an entry whose row the caller has to read.
pub const LACKS_ROW: u8 = 0;

/// A key and a value in a reply.
pub type Entry<'a> = (&'a [u8], &'a [u8]);

/// The entries of a reply.
#[inline]
pub fn entries(mut reply: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let mut next = move || {
        let (length, rest) = reply.split_first_chunk::<4>()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        reply = rest;
        Some(bytes)
    };
    std::iter::from_fn(move || Some((next()?, next()?)))
}

/// The room that an entry takes in a reply.
#[inline(always)]
pub(crate) fn entry_bytes((key, value): Entry<'_>) -> usize {
    2 * size_of::<u32>() + key.len() + value.len()
}

/// Adds an entry, whose value ends with `suffix`.
#[inline(always)]
pub fn push_entry((key, value): Entry<'_>, suffix: &[u8], reply: &mut Vec<u8>) {
    reply.reserve(entry_bytes((key, value)) + suffix.len());
    reply.extend_from_slice(&(key.len() as u32).to_le_bytes());
    reply.extend_from_slice(key);
    reply.extend_from_slice(&((value.len() + suffix.len()) as u32).to_le_bytes());
    reply.extend_from_slice(value);
    if !suffix.is_empty() {
        reply.extend_from_slice(suffix);
    }
}

/// Adds an entry whose value is a row, with only these [`Probe::columns`]. `None` if the row is broken.
pub(crate) fn push_columns((key, row): Entry<'_>, columns: u64, reply: &mut Vec<u8>) -> Option<()> {
    push_entry((key, &[]), &[], reply);
    let start = reply.len();
    keep_columns(row, columns, reply)?;
    let length = (reply.len() - start) as u32;
    reply[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
    Some(())
}

/// With the bit of the last column in [`Probe::columns`], a reply leaves out only long values.
pub(crate) const KEEPS_SHORT_VALUES: u64 = 1 << 63;

/// Within a node it costs less to copy a short value than to leave it out.
#[inline]
pub fn keep_short_values(call: &mut Probe) {
    if call.columns != 0 {
        call.columns |= KEEPS_SHORT_VALUES;
    }
}

/// The [`Probe::columns`] of a reader of these positions.
pub fn column_bits(positions: &[usize]) -> u64 {
    let bits = positions.iter().try_fold(0_u64, |bits, at| Some(bits | 1_u64.checked_shl(*at as u32)?));
    // No bit at all would ask for whole rows.
    bits.map_or(0, |bits| bits.max(1))
}

/// The start and the end of each range of a call.
#[inline]
pub fn ranges(packed: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    entries(packed).map(|(start, end)| (start, Some(end).filter(|end| !end.is_empty())))
}

/// Adds a range, unless it is empty.
pub fn push_range(start: &[u8], end: Option<&[u8]>, packed: &mut Vec<u8>) {
    if end.is_none_or(|end| start < end) {
        push_entry((start, end.unwrap_or_default()), &[], packed);
    }
}

/// The entries of a reply with versions, and whether more may follow.
pub(crate) fn versions(reply: &[u8], limit: u32) -> (Vec<Version>, bool) {
    let version = |(key, value): Entry<'_>| {
        let (value, at) = value.split_last_chunk()?;
        Some(((key.to_vec(), value.to_vec()), Timestamp(u64::from_le_bytes(*at))))
    };
    let found = Vec::from_iter(entries(reply).map_while(version));
    let has_more = found.len() >= limit as usize || reply.len() >= VERSIONS_BYTES;
    (found, has_more)
}

impl Probe {
    /// A forward read of plain entries, without tablets or ranges yet.
    #[inline]
    pub fn new(view: ReadView, storage: StorageId, index: IndexId, limit: u32) -> Probe {
        let (parts, followers, ranges) = Default::default();
        let (reverse, wants_rows, wants_versions, must_be_latest) = Default::default();
        Probe {
            view,
            storage,
            index,
            parts,
            followers,
            ranges,
            limit,
            reverse,
            wants_rows,
            wants_versions,
            must_be_latest,
            is_alone: false,
            columns: 0,
        }
    }

    /// The same read of other tablets and ranges.
    #[inline]
    pub fn of(&self, parts: Vec<(TabletId, Intervals)>, ranges: Vec<u8>) -> Probe {
        Probe { parts, followers: Vec::new(), ranges, ..*self }
    }
}

/// The core to ask for a tablet. `None` if its leader is not known, or this node has no epoch yet.
pub fn seat_of(router: &Router, tablet: TabletId) -> Option<Seat> {
    last_leader(router, tablet).filter(|_| router.tablets().clock().shared().floor() != Timestamp::MAX)
}

/// Asks one core of any node, and searches for no leader.
pub fn send(router: &Router, seat: Seat, mut call: Probe) -> Boxed<'_, Result<Option<Vec<u8>>>> {
    call.followers = follower_terms(router, &call.parts);
    if seat.node == router.node() {
        keep_short_values(&mut call);
    }
    match call.parts.first().map(|(tablet, _)| *tablet) {
        None => Box::pin(std::future::ready(Ok(None))),
        Some(tablet) if call.is_alone => {
            Box::pin(async move { Ok(router.call_at(seat, tablet, call).await?.map(|it| take_snapshot(router, it))) })
        }
        Some(tablet) => Box::pin(router.call_at(seat, tablet, call)),
    }
}

/// A reply that was read at a later snapshot than the caller's.
pub(crate) fn with_snapshot(snapshot: Timestamp, entries: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    push_entry((&[], &snapshot.0.to_le_bytes()), &[], &mut reply);
    reply.extend_from_slice(entries);
    reply
}

/// The entries of any reply. The node's clock follows a later snapshot, so that what the reader writes next commits after it.
fn take_snapshot(router: &Router, mut reply: Vec<u8>) -> Vec<u8> {
    let first = entries(&reply).next().filter(|(key, _)| key.is_empty());
    if let Some(snapshot) = first.and_then(|(_, at)| at.first_chunk::<8>().copied()) {
        router.tablets().clock().shared().saw(Timestamp(u64::from_le_bytes(snapshot)));
        reply.drain(..2 * size_of::<u32>() + snapshot.len());
    }
    reply
}
