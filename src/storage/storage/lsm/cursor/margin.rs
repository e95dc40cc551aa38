//! The margin of a gap: the keys without any entry between it and the start of a scan. With it, the next scan starts in a gap, and
//! needs one seek in place of two.

use super::{
    gaps::index_at,
    sources::{Range, merge_of},
};
use crate::base::key::{prefix_end, successor};
use crate::storage::lsm::{
    run::{Reading, Walk},
    spare::Spare,
    version::Snapshot,
};
use std::{
    borrow::Cow,
    ops::{Bound, RangeBounds},
};

/// The start of a scan in the form of a gap's bound: a forward scan has the keys from it on, and a backward one those before it.
pub fn bound_of(origin: &Bound<Vec<u8>>, forward: bool) -> Option<Cow<'_, [u8]>> {
    match (origin, forward) {
        (Bound::Unbounded, _) => None,
        (Bound::Included(key), true) | (Bound::Excluded(key), false) => Some(Cow::Borrowed(key)),
        (Bound::Excluded(key), true) | (Bound::Included(key), false) => Some(Cow::Owned(successor(key))),
    }
}

/// Moves the start of a scan back to the nearest entry or the edge of its index, because a bound like `due <= now()` differs in each
/// poll. `None` if that would read from the disk.
pub fn widened(snapshot: &Snapshot, origin: &[u8], forward: bool, spare: &Spare) -> Option<Vec<u8>> {
    let prefix = index_at(origin, forward).to_be_bytes();
    let edge = if forward { origin.min(&prefix[..]).to_vec() } else { prefix_end(&prefix)? };
    let (start, end) = if forward { (&edge[..], origin) } else { (origin, &edge[..]) };
    let behind = (Bound::Included(start.to_vec()), Bound::Excluded(end.to_vec()));
    // The search may end in a block of another index, which no poll caches. One from the edge can still show that there is no entry.
    let from_edge = || first_key(snapshot, &behind, forward, spare).filter(Option::is_none);
    let nearest = first_key(snapshot, &behind, !forward, spare).or_else(from_edge)?;
    Some(nearest.map_or(edge, |key| if forward { successor(&key) } else { key }))
}

/// The key of the first entry of a range, if it has one. `None` if that would read from the disk.
fn first_key(snapshot: &Snapshot, range: &Range, forward: bool, spare: &Spare) -> Option<Option<Vec<u8>>> {
    let mut merge = merge_of(snapshot, range, forward, Reading::default(), spare);
    let found = match merge.step() {
        Ok(Walk::Entry) => merge.current().map(|first| Some(first.key().to_vec()).filter(|key| range.contains(key))),
        Ok(Walk::End) => Some(None),
        Ok(Walk::Load) | Err(_) => None,
    };
    spare.give_back(merge);
    found
}
