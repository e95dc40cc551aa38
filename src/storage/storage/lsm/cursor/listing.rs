//! One cursor's use of `row_lists`: it follows the list that its transaction has left, and records the next.
//!
//! It steps as long as it meets only rows, because a lookup costs more. From the first other entry on, it looks up the listed keys.

use super::{
    gaps::Gaps,
    margin::bound_of,
    progress::Progress,
    row_lists::{RowList, Rows, Tracked},
    watches::ROWS_MAX,
};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::{
    head::storage_of,
    memtable::Entry,
    retention::{Provisional, View},
};
use std::{cell::Cell, ops::Bound, rc::Rc};

/// A list that a scan extends keeps its other rows up to this length.
const LISTED_ROWS_MAX: usize = 2 * ROWS_MAX as usize;
/// A scan that has passed so many newer versions needs its list.
const MANY_NEWER: u64 = 16;

/// The next thing in a row list.
pub enum Listed<'a> {
    /// A key that may be a row, and the time after which the view sees no version of it.
    Key(&'a [u8], Timestamp),
    /// The far bound of the list.
    End(&'a [u8]),
}

/// See the module.
pub struct Listing {
    known: Option<Rc<RowList>>,
    /// The reader's last version, if the view of the known list lacks it. It may lie on any listed key.
    own: Timestamp,
    /// The range of the known list may have versions that the view does not see.
    has_newer: bool,
    /// The cursor has used the known list.
    is_following: bool,
    /// The cursor may have passed rows that it has not recorded.
    is_closed: bool,
    forward: bool,
    /// Its range is that of the cursor, until [`Listing::finish`].
    found: RowList,
}

impl Listing {
    /// `None` unless the range lies in one storage.
    #[inline(never)]
    pub fn open(
        gaps: &Gaps,
        (view, provisional): (&View, &Provisional),
        (low, high): &(Bound<Vec<u8>>, Bound<Vec<u8>>),
        forward: bool,
    ) -> Option<Box<Listing>> {
        let range = bound_of(low, true)?.into_owned()..bound_of(high, false)?.into_owned();
        if range.is_empty() || storage_of(&range.start) != storage_of(&range.end) || view.snapshot == Timestamp::MAX {
            return None;
        }
        let known = gaps.row_lists.find(view, &range, forward);
        let has_more_own = known.as_ref().is_some_and(|known| known.view.own.len() < view.own.len());
        let own = view.own.last().copied().filter(|_| has_more_own).unwrap_or(Timestamp::MIN);
        let has_newer = known.as_ref().is_some_and(|known| {
            known.unchanged_until.is_none_or(|write| gaps.trace.may_be_written(&range.start, write))
        });
        let found = RowList {
            view: view.clone(),
            range,
            rows: Rows::default(),
            tracked: Tracked::default(),
            checked: Cell::new(provisional.last_decision()),
            unchanged_until: Some(gaps.trace.last_write()),
            is_needed: false,
        };
        Some(Box::new(Listing { known, own, has_newer, is_following: false, is_closed: false, forward, found }))
    }

    /// Whether it must be told of each row.
    pub fn is_recording(&self) -> bool {
        !self.is_closed
    }

    /// The cursor goes on without telling of its rows.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// The cursor gives a row that counts as written at this time.
    pub fn add(&mut self, key: &[u8], at: Timestamp) {
        let rows = &mut self.found.rows;
        if self.is_closed || rows.len() >= ROWS_MAX as usize {
            return self.close();
        }
        rows.insert(if self.forward { rows.len() } else { 0 }, key, at);
    }

    /// Whether the known list shows that this version gives no row. If so, the cursor must follow the list from this key on.
    pub fn takes_over(&mut self, key: &[u8], written_at: Timestamp) -> bool {
        let Some(known) = self.known.as_ref().filter(|known| known.has(key)) else { return false };
        let listed = known.rows.search(key).ok().and_then(|place| known.rows.get(place));
        let gives_no_row = listed.is_none_or(|(_, at)| written_at > at.max(self.own));
        self.is_following |= gives_no_row;
        gives_no_row
    }

    /// What a cursor meets first from this bound on, if it follows a list that has those keys.
    pub fn next_from(&self, bound: &[u8]) -> Option<Listed<'_>> {
        let RowList { range, rows, .. } = self.known.as_deref().filter(|_| self.is_following)?;
        let (start, end, Ok(place) | Err(place)) = (&range.start[..], &range.end[..], rows.search(bound));
        let (is_within, place, far) = match self.forward {
            true => (start <= bound && bound < end, Some(place), end),
            false => (start < bound && bound <= end, place.checked_sub(1), start),
        };
        let next = place.and_then(|place| rows.get(place));
        is_within.then(|| next.map_or(Listed::End(far), |(key, at)| Listed::Key(key, at.max(self.own))))
    }

    /// Whether its lookups may have passed a version that the view does not see.
    pub fn has_passed_newer(&self) -> bool {
        self.is_following && self.has_newer
    }

    /// The first key of the cursor's range.
    pub fn start(&self) -> &[u8] {
        &self.found.range.start
    }

    /// The list of what the cursor has read, and whether it has read on beyond the known one. `missed` are the writes since it was
    /// opened. `None` if its view may see one of them, or if it has found out nothing.
    pub fn finish<'a>(
        self,
        (progress, has_ended): (Progress, bool),
        mut missed: impl Iterator<Item = Entry<'a>>,
        provisional: &Provisional,
    ) -> Option<(RowList, bool)> {
        let mut list = self.found;
        match (has_ended && !self.is_closed, self.forward) {
            (true, _) => {}
            (false, true) => list.range.end = successor(list.rows.last()?),
            (false, false) => list.range.start = list.rows.get(0)?.0.to_vec(),
        }
        list.is_needed = self.is_following || progress.newer >= MANY_NEWER;
        list.unchanged_until.take_if(|_| progress.has_passed_newer || self.has_newer);
        let own = list.view.own.last().copied().unwrap_or(Timestamp::MIN);
        list.tracked = Tracked::after(own.max(provisional.newest()));
        let mut has_left = false;
        if let Some(known) = self.known.filter(|known| known.touches(&list.range)) {
            let far = if self.forward { &known.range.end } else { &known.range.start };
            has_left = !has_ended && list.range.start < *far && *far < list.range.end;
            list.is_needed |= known.is_needed;
            keep_other_rows(&mut list, &known, self.own);
        }
        let is_outdated = missed.any(|written| list.view.may_see(written.timestamp) && list.has(written.key));
        (!is_outdated).then_some((list, has_left))
    }
}

/// Extends a list over one that it touches, unless that makes it too long. `own` is as in [`Listing`].
fn keep_other_rows(list: &mut RowList, known: &RowList, own: Timestamp) {
    let [before, behind] = [&list.range.start, &list.range.end].map(|bound| {
        let (Ok(place) | Err(place)) = known.rows.search(bound);
        place
    });
    if before + list.rows.len() + known.rows.len() - behind > LISTED_ROWS_MAX {
        return;
    }
    for place in (0..before).chain(behind..known.rows.len()) {
        if let Some((key, at)) = known.rows.get(place) {
            list.rows.insert(if place < before { place } else { list.rows.len() }, key, at.max(own));
        }
    }
    if known.range.start < list.range.start {
        list.range.start.clone_from(&known.range.start);
    }
    if known.range.end > list.range.end {
        list.range.end.clone_from(&known.range.end);
    }
}
