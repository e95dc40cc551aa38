//! The margin of a gap: the keys without any entry between it and the start of a scan, or the row before it. With it, the next scan
//! seeks behind the gap at once, and does not stop at its first dead entry.

use super::{
    gaps::index_at,
    index_gaps::{Gap, Moment},
    sources::{Range, merge_of},
};
use crate::base::{
    key::{prefix_end, successor},
    time::Timestamp,
};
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

/// The reverse of [`bound_of`].
pub fn origin_at(bound: &[u8], forward: bool) -> Bound<Vec<u8>> {
    if forward { Bound::Included(bound.to_vec()) } else { Bound::Excluded(bound.to_vec()) }
}

/// A snapshot in which keys without entries are looked for.
pub struct Margins<'a> {
    pub snapshot: &'a Snapshot,
    /// The number of its state.
    pub state: u64,
    pub spare: &'a Spare,
}

impl Margins<'_> {
    /// The margin between the origin of a scan and its first gap, whose near bound is `first`.
    pub fn at_origin(&self, origin: &Bound<Vec<u8>>, first: &[u8], forward: bool) -> Option<Gap> {
        let origin = bound_of(origin, forward)?;
        let is_ahead = if forward { *origin < *first } else { *first < *origin };
        if !is_ahead || index_at(&origin, forward) != index_at(first, forward) {
            return None;
        }
        let outer = widened(self.snapshot, &origin, forward, self.spare).unwrap_or_else(|| origin.into_owned());
        Some(if forward { self.margin(&outer, first) } else { self.margin(first, &outer) })
    }

    /// The margin before the gap that begins at `start`.
    pub fn before(&self, start: &[u8]) -> Option<Gap> {
        let outer = widened(self.snapshot, start, true, self.spare)?;
        (outer.as_slice() < start).then(|| self.margin(&outer, start))
    }

    fn margin(&self, start: &[u8], end: &[u8]) -> Gap {
        Gap::new(start, end, Moment { snapshot: Timestamp::MIN, state: self.state }, 0)
    }
}

/// The first bound in the index of a key.
pub fn start_of_index(key: &[u8]) -> Vec<u8> {
    key.min(&index_at(key, true).to_be_bytes()[..]).to_vec()
}

/// Moves the start of a scan back to the nearest entry or the edge of its index, because a bound like `due <= now()` differs in each
/// poll. `None` if that would read from the disk.
pub fn widened(snapshot: &Snapshot, origin: &[u8], forward: bool, spare: &Spare) -> Option<Vec<u8>> {
    let edge = if forward { start_of_index(origin) } else { prefix_end(&index_at(origin, false).to_be_bytes())? };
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
