//! Range reads: the tree's cursor with the transaction's own buffered writes laid over it.

use super::{
    Broken, Failure, ReadView, Transactions,
    buffer::{Own, is_empty_range},
    state::Counters,
};
use crate::{
    base::{
        boxed::boxed,
        key::PREFIX_BYTES,
        row::long::{self, Unread},
        time::Timestamp,
    },
    error::Error,
    storage::lsm::{self, Cursor, Direction, Joiner, segment::Segment},
};
use std::{cmp::Ordering, ops::Bound};

/// A range of user keys.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// What [`Scan::try_next`] came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The scan stands on the next entry.
    Entry,
    /// Await [`Scan::load`], then try again.
    Load,
    End,
}

/// Live entries of a range in key order, as a view sees them; stable while others commit, and while the view's own
/// transaction writes in later statements.
pub struct Scan {
    transactions: Transactions,
    view: ReadView,
    range: Range,
    direction: Direction,
    cursor: Cursor,
    /// Present if the cursor may meet rows whose long values the reader needs.
    joiner: Option<Joiner>,
    unread: Unread,
    /// Where the cursor stands.
    at: At,
    /// The transaction's own writes; `None` where it has none that this statement sees.
    overlay: Option<Box<Overlay>>,
    /// Whether the current entry is the overlay's.
    from_overlay: bool,
    /// The view has spilled writes, which the cursor skips from the moment their transaction is aborted.
    sees_spilled: bool,
    /// Why the cursor may lack what the view must see.
    refused: Option<Error>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    /// On an entry that was given out, or before the first.
    Behind,
    /// On an entry that was not given out yet.
    Ahead,
    End,
}

struct Overlay {
    /// The transaction's `spills` when the cursor was made: when it has changed, writes have moved into the tree.
    spills: u64,
    /// The scan has passed a newer version before a spill.
    has_passed_newer: bool,
    /// The next own write, not given out yet; `None` value: deleted.
    next: Option<(Vec<u8>, Option<Vec<u8>>)>,
    /// The own write given out last, whose key and value the scan stands on.
    current: (Vec<u8>, Vec<u8>),
    /// The last key of any kind that was passed.
    passed: Option<Vec<u8>>,
}

impl Transactions {
    /// Begins to read a range. Its keys lie in one storage, the one of its lower bound.
    pub async fn scan(&self, view: ReadView, range: Range, direction: Direction) -> Scan {
        self.open_scan(view, range, direction, false).await
    }

    /// The same for a reader that has read this storage through this leader before, with the same view. No later leader commits below
    /// its snapshot, so it can go on after a handover, unless a commit in this range was still pending then.
    pub async fn resume_scan(&self, view: ReadView, range: Range, direction: Direction) -> Scan {
        self.open_scan(view, range, direction, view.snapshot != Timestamp::MAX).await
    }

    /// The tree's own cursor, for a reader that does not wait or yield while it has it. `None` if the range takes a [`Scan`]: a commit
    /// in it is pending, the transaction has buffered writes in it, its rows may be split, or the read fails.
    #[inline]
    pub(crate) fn try_cursor(&self, view: &ReadView, range: Range, direction: Direction) -> Option<Cursor> {
        self.0.sequencer.saw(view.snapshot);
        let has_written = |transaction| {
            let (state, keys) = (self.0.state.borrow(), rest(&range, None, false));
            state.readable(transaction).is_some_and(|open| open.buffer.next_in(keys, view.statement, false).is_some())
        };
        let is_pending = self.commit_in_range(view, &range).is_some() && !self.is_broken(Broken::ProbesPastCommits);
        if is_pending || self.may_need_join(&range, Unread::default()) || view.transaction.is_some_and(has_written) {
            return None;
        }
        self.admit_range(view.snapshot, &range).ok()?;
        self.check_leads().ok()?;
        self.check_own_writes(view).ok()?;
        let cursor = self.0.lsm.cursor(self.tree_view(view), range, direction);
        self.0.lsm.memory().reads().seeks.update(|count| count + cursor.memtables() as u64);
        Some(cursor)
    }

    /// A reader of one database never scans across storages, so the first key decides.
    #[inline]
    fn admit_range(&self, snapshot: Timestamp, range: &Range) -> Result<(), Failure> {
        if let Bound::Included(start) | Bound::Excluded(start) = &range.0 {
            self.admit_key(snapshot, start)?;
        }
        self.admit_snapshot(snapshot)
    }

    #[inline]
    fn may_need_join(&self, range: &Range, unread: Unread) -> bool {
        let columns = self.0.lsm.long_columns();
        // A bound that is shorter than a prefix may lie before rows.
        !columns.is_empty()
            && match &range.0 {
                Bound::Included(start) | Bound::Excluded(start) if start.len() >= PREFIX_BYTES => {
                    columns.concern(start, unread)
                }
                _ => true,
            }
    }

    async fn open_scan(&self, view: ReadView, range: Range, direction: Direction, is_resumed: bool) -> Scan {
        // From here on nothing is committed below the snapshot.
        self.0.sequencer.saw(view.snapshot);
        while let Some(gate) = self.commit_in_range(&view, &range) {
            Counters::count(&self.0.statistics.waits);
            gate.wait().await;
        }
        let tree_view = self.tree_view(&view);
        let sees_spilled = !tree_view.own.is_empty();
        let overlay = self.overlay_of(&view, &range);
        let cursor = self.0.lsm.cursor(tree_view, range.clone(), direction);
        self.0.lsm.memory().reads().seeks.update(|count| count + cursor.memtables() as u64);
        // After the wait: the horizon may have moved, and the end of leading lets those go who wait for commits.
        let outlasts_leader = is_resumed && self.has_handed_over() && !self.had_commit_in_range(&view, &range);
        let check_leader = |()| if outlasts_leader { Ok(()) } else { self.check_leads() };
        let admitted = self.admit_range(view.snapshot, &range).and_then(check_leader);
        let refusal = match admitted.and_then(|()| self.check_own_writes(&view)) {
            Err(Failure::Error(error)) => Some(error),
            _ => None,
        };
        let mut scan = Scan {
            transactions: self.clone(),
            view,
            range,
            direction,
            cursor,
            joiner: None,
            unread: Unread::default(),
            at: At::Behind,
            overlay,
            from_overlay: false,
            sees_spilled,
            refused: refusal,
        };
        scan.open_joiner();
        scan.advance_overlay();
        scan
    }

    /// `None` if the view sees no buffered write in the range. Writes elsewhere need not slow it down.
    fn overlay_of(&self, view: &ReadView, range: &Range) -> Option<Box<Overlay>> {
        let state = self.0.state.borrow();
        let open = state.readable(view.transaction?)?;
        open.buffer.next_in(rest(range, None, false), view.statement, false)?;
        Some(Box::new(Overlay {
            spills: open.spills,
            has_passed_newer: false,
            next: None,
            current: Default::default(),
            passed: None,
        }))
    }
}

impl Scan {
    /// Goes to the next entry, as far as that needs no I/O.
    #[inline(always)]
    pub fn try_next(&mut self) -> Result<Step, Failure> {
        if let Some(error) = &self.refused {
            return Err(error.clone().into());
        }
        if self.overlay.is_some() || self.sees_spilled {
            self.transactions.check_own_writes(&self.view)?;
        }
        if self.overlay.is_some() || self.joiner.is_some() { self.try_next_whole() } else { self.try_next_stored() }
    }

    /// Declares the columns that the reader does not decode, before the first step. Their long values are not read.
    #[inline]
    pub(crate) fn leave_unread(&mut self, unread: Unread) {
        self.unread = unread;
        if self.joiner.is_some() && !self.needs_joiner() {
            self.joiner = None;
        }
    }

    /// A reader without a snapshot may meet the first split row of its table on the way.
    #[inline]
    fn needs_joiner(&self) -> bool {
        self.view.snapshot == Timestamp::MAX || self.transactions.may_need_join(&self.range, self.unread)
    }

    #[inline]
    fn open_joiner(&mut self) {
        if self.needs_joiner() {
            self.joiner = Some(Joiner::new(&self.transactions.0.lsm, self.transactions.tree_view(&self.view)));
        }
    }

    /// Whether the reader can take the stored values as they are.
    #[inline]
    fn is_plain(&self) -> bool {
        self.overlay.is_none() && (self.joiner.is_none() || !self.transactions.may_need_join(&self.range, self.unread))
    }

    fn try_next_whole(&mut self) -> Result<Step, Failure> {
        while !self.joiner.as_ref().is_some_and(Joiner::is_waiting) {
            let step = if self.overlay.is_some() { self.try_next_of_both()? } else { self.try_next_stored()? };
            if step != Step::Entry || self.from_overlay || self.joiner.is_none() {
                return Ok(step);
            } else if long::column_of(self.cursor.key()).is_none() {
                break;
            }
        }
        let (Some(joiner), cursor) = (&mut self.joiner, &self.cursor) else { return Ok(Step::Entry) };
        let is_whole = joiner.try_join((cursor.key(), cursor.value()), cursor.timestamp(), self.unread)?;
        Ok(if is_whole { Step::Entry } else { Step::Load })
    }

    #[inline(always)]
    fn try_next_stored(&mut self) -> Result<Step, Failure> {
        Ok(match self.cursor.try_next()? {
            lsm::Step::Entry => Step::Entry,
            lsm::Step::Load => Step::Load,
            lsm::Step::End => Step::End,
        })
    }

    fn try_next_of_both(&mut self) -> Result<Step, Failure> {
        self.reopen_after_spill();
        loop {
            if self.at == At::Behind {
                match self.cursor.try_next()? {
                    lsm::Step::Entry => self.at = At::Ahead,
                    lsm::Step::Load => return Ok(Step::Load),
                    lsm::Step::End => self.at = At::End,
                }
            }
            let Some(overlay) = &mut self.overlay else { return Ok(Step::End) };
            let order = match (self.at, &overlay.next) {
                (At::End, Some(_)) => Ordering::Greater,
                (_, None) => Ordering::Less,
                (_, Some((own, _))) => {
                    let order = self.cursor.key().cmp(own);
                    if self.direction == Direction::Forward { order } else { order.reverse() }
                }
            };
            if order == Ordering::Less && self.at == At::End {
                return Ok(Step::End);
            } else if order == Ordering::Less {
                self.at = At::Behind;
                self.from_overlay = false;
                overlay.passed = Some(self.cursor.key().to_vec());
                return Ok(Step::Entry);
            }
            if order == Ordering::Equal {
                // Our own write hides what the tree has.
                self.at = At::Behind;
            }
            if self.take_own() {
                self.from_overlay = true;
                return Ok(Step::Entry);
            }
            self.cursor.count_hidden();
        }
    }

    /// Walks on over entries that lie side by side; see [`Cursor::drain`]. Gives nothing where the transaction has written, or
    /// rows may need their long values.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<(), Failure> {
        if self.is_plain() { Ok(self.cursor.drain(wanted, values)?) } else { Ok(()) }
    }

    /// See [`Cursor::has_passed_newer`].
    pub(crate) fn has_passed_newer(&self) -> bool {
        self.cursor.has_passed_newer() || self.overlay.as_deref().is_some_and(|overlay| overlay.has_passed_newer)
    }

    /// See [`Cursor::is_at_segment`]. Never where the transaction has written.
    #[inline]
    pub(crate) fn is_at_segment(&mut self) -> bool {
        self.is_plain() && self.cursor.is_at_segment()
    }

    /// See [`Cursor::take_known_segment`].
    pub(crate) fn take_known_segment(&mut self) -> Result<Option<Segment>, Failure> {
        Ok(self.cursor.take_known_segment()?)
    }

    /// See [`Cursor::take_new_segment`].
    pub(crate) async fn take_new_segment(&mut self) -> Result<Segment, Failure> {
        Ok(self.cursor.take_new_segment().await?)
    }

    /// Does the I/O that `Step::Load` asked for.
    pub async fn load(&mut self) -> Result<(), Failure> {
        match self.joiner.as_mut().filter(|joiner| joiner.is_waiting()) {
            Some(joiner) => boxed(joiner.load()).await?,
            None => self.cursor.load().await?,
        }
        Ok(())
    }

    /// Both together: false at the end.
    pub async fn next(&mut self) -> Result<bool, Failure> {
        loop {
            match self.try_next()? {
                Step::Entry => return Ok(true),
                Step::End => return Ok(false),
                Step::Load => self.load().await?,
            }
        }
    }

    /// The current user key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match &self.overlay {
            Some(overlay) if self.from_overlay => &overlay.current.0,
            _ => self.cursor.key(),
        }
    }

    /// The current value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        match &self.overlay {
            Some(overlay) if self.from_overlay => &overlay.current.1,
            _ => self.joiner.as_ref().and_then(Joiner::row).unwrap_or_else(|| self.cursor.value()),
        }
    }

    /// When the current entry was committed; [`Timestamp::MAX`] for a buffered write of the reader.
    pub fn timestamp(&self) -> Timestamp {
        if self.from_overlay { Timestamp::MAX } else { self.cursor.timestamp() }
    }

    /// Bytes of blocks and own writes that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        let own = |overlay: &Overlay| {
            let next = overlay.next.as_ref().and_then(|(_, value)| value.as_ref());
            overlay.current.1.len() + next.map_or(0, Vec::len)
        };
        let joined = self.joiner.as_ref().and_then(Joiner::row).map_or(0, <[u8]>::len);
        self.cursor.held_bytes() + joined + self.overlay.as_deref().map_or(0, own)
    }

    /// Ends a scan that stands on an entry (so not right after `drain`); gives the range that is left, with that entry or
    /// without.
    pub(crate) fn into_rest(self, with_current: bool) -> Range {
        let key = self.key().to_vec();
        let from = if with_current { Bound::Included(key) } else { Bound::Excluded(key) };
        match self.direction {
            Direction::Forward => (from, self.range.1),
            Direction::Backward => (self.range.0, from),
        }
    }

    /// Moves on over the own write; true if it is a live entry, which is now the current one.
    fn take_own(&mut self) -> bool {
        let Some(overlay) = &mut self.overlay else { return false };
        let Some((key, value)) = overlay.next.take() else { return false };
        overlay.passed = Some(key.clone());
        let live = value.is_some();
        if let Some(value) = value {
            overlay.current = (key, value);
        }
        self.advance_overlay();
        live
    }

    /// Finds the next own write behind what was passed.
    fn advance_overlay(&mut self) {
        let Some(overlay) = &mut self.overlay else { return };
        let state = self.transactions.0.state.borrow();
        let open = self.view.transaction.and_then(|transaction| state.readable(transaction));
        let Some(open) = open else { return };
        let reverse = self.direction == Direction::Backward;
        let range = rest(&self.range, overlay.passed.as_deref(), reverse);
        overlay.next = open.buffer.next_in(range, self.view.statement, reverse).map(|(key, own)| match own {
            Own::Value(value) => (key.to_vec(), Some(value.to_vec())),
            Own::Deleted | Own::Nothing => (key.to_vec(), None),
        });
    }

    /// If the transaction's buffer has moved into the tree, what the overlay had is in the tree's newer view.
    fn reopen_after_spill(&mut self) {
        let Some(overlay) = &mut self.overlay else { return };
        let spills = {
            let state = self.transactions.0.state.borrow();
            self.view.transaction.and_then(|transaction| state.readable(transaction)).map(|open| open.spills)
        };
        let Some(spills) = spills.filter(|spills| *spills != overlay.spills) else { return };
        overlay.spills = spills;
        overlay.has_passed_newer |= self.cursor.has_passed_newer();
        let passed = overlay.passed.as_deref();
        let (low, high) = rest(&self.range, passed, self.direction == Direction::Backward);
        if is_empty_range((low, high)) {
            self.at = At::End;
        } else {
            let range = (low.map(<[u8]>::to_vec), high.map(<[u8]>::to_vec));
            self.cursor =
                self.transactions.0.lsm.cursor(self.transactions.tree_view(&self.view), range, self.direction);
            self.open_joiner();
            self.at = At::Behind;
        }
        self.advance_overlay();
    }
}

/// What is left of a range when `passed` was the last key read.
fn rest<'a>(range: &'a Range, passed: Option<&'a [u8]>, reverse: bool) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    let (low, high) = (range.0.as_ref().map(Vec::as_slice), range.1.as_ref().map(Vec::as_slice));
    match passed {
        None => (low, high),
        Some(passed) if reverse => (low, Bound::Excluded(passed)),
        Some(passed) => (Bound::Excluded(passed), high),
    }
}
