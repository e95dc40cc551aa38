//! Searches the versions of one key from the newest down, as a lookup by key does. It never meets a version below the one that it finds,
//! and it begins below the key's pile.

use super::{
    gaps::Gaps,
    index_gaps::{Gap, Moment, Reader},
    progress::{Dead, Progress},
    undecided::Condition,
};
use crate::base::{key::successor, time::Timestamp};
use crate::error::Result;
use crate::storage::lsm::{
    deleted::Deleted,
    lookup::{self, Held, Lookup, Need, Scratch, Version},
    retention::{Provisional, View},
    value::ValueRef,
    version::Snapshot,
};
use std::cell::{Cell, RefCell};

/// What the searches of one reader have in common.
pub struct Descent<'a> {
    pub snapshot: &'a Snapshot,
    pub held: &'a Held<'a>,
    pub scratch: &'a RefCell<Scratch>,
    pub view: &'a View,
    pub provisional: &'a Provisional,
    pub deleted: &'a Deleted,
    pub gaps: &'a Gaps,
    pub reader: &'a Reader,
}

/// The versions that a search has passed.
#[derive(Clone, Copy, Default)]
pub struct Passed {
    /// That of the reader, with these steps added.
    pub progress: Progress,
    dead: Dead,
    /// The last one that is too new for the view.
    pub newer: Option<Timestamp>,
}

/// What a search has found.
pub enum Outcome {
    /// The row, if the key has one for the view.
    Done(Option<ValueRef>, Passed),
    /// This must be read, and the search repeated.
    Need(Need),
}

impl Descent<'_> {
    /// The usual case: the newest version of the key is a row for the view, and in memory. The other searches report any damage.
    #[inline]
    pub fn newest_row(&self, key: &[u8]) -> Option<ValueRef> {
        let is_seen = Cell::new(false);
        let first = |at| self.view.sees(at, self.provisional).inspect(|_| is_seen.set(true)).or(Some(at));
        let find = || lookup::find(self.snapshot, self.held, self.scratch, key, Timestamp::MAX, &first);
        let Some(Ok(Lookup::Found(newest))) = (!self.gaps.piles.has(key)).then(find) else { return None };
        newest.value.filter(|row| is_seen.get() && !self.deleted.hides(key, row.timestamp()))
    }

    /// Begins at this time, after which the view sees no version.
    pub fn search_from(&self, key: &[u8], from: Timestamp, progress: Progress) -> Result<Outcome> {
        let passed = Cell::new(Passed { progress, ..Passed::default() });
        Ok(self.outcome(key, self.search(key, from, &passed)?, passed.get()))
    }

    /// Begins at the newest version, or below the pile that serves the reader. If the snapshot `is_complete`, so that it has all versions
    /// of the key, this records the pile that it passes, and a gap if the key is dead.
    pub fn search_and_record(&self, key: &[u8], progress: Progress, is_complete: bool) -> Result<Outcome> {
        let (mut passed, mut from) = (Passed { progress, ..Passed::default() }, Timestamp::MAX);
        if let Some((base, undecided)) = self.gaps.piles.find(key, self.reader) {
            passed.progress.pass_undecided(undecided);
            (passed.dead.undecided, from) = (undecided, base.flushed);
            match (base.stored != base.flushed).then(|| self.find(key, base.stored, &Some)).transpose()? {
                Some(Lookup::Need(need)) => return Ok(Outcome::Need(need)),
                Some(Lookup::Found(first)) if first.at == base.stored => from = base.stored,
                Some(Lookup::Found(_) | Lookup::Absent) | None => {}
            }
        }
        let passed = Cell::new(passed);
        let (found, passed) = (self.search(key, from, &passed)?, passed.get());
        if let Lookup::Found(Version { at, .. }) = found
            && is_complete
            && passed.newer.is_none()
            && passed.progress.skipped > progress.skipped
        {
            self.gaps.piles.add(key, at, passed.dead.undecided, self.reader);
        }
        let outcome = self.outcome(key, found, passed);
        if let Outcome::Done(None, Passed { dead, newer: None, .. }) = outcome
            && is_complete
        {
            let since = Moment { snapshot: dead.since, ..self.reader.moment };
            let condition = dead.undecided.map(|versions| Condition::new(versions, &self.reader.own));
            self.gaps.add(Gap { condition, ..Gap::new(key, &successor(key), since, 1) }, Some(self.reader));
        }
        Ok(outcome)
    }

    fn outcome(&self, key: &[u8], found: Lookup, passed: Passed) -> Outcome {
        match found {
            Lookup::Need(need) => Outcome::Need(need),
            Lookup::Absent => Outcome::Done(None, passed),
            Lookup::Found(Version { value: Some(row), .. }) if !self.deleted.hides(key, row.timestamp()) => {
                Outcome::Done(Some(row), passed)
            }
            Lookup::Found(Version { at, .. }) => {
                Outcome::Done(None, self.pass((key, at), self.view.sees(at, self.provisional), passed))
            }
        }
    }

    /// The newest version from this time on that the view sees.
    fn search(&self, key: &[u8], from: Timestamp, passed: &Cell<Passed>) -> Result<Lookup> {
        let newest_seen = self.view.own.last().map_or(self.view.snapshot, |own| self.view.snapshot.max(*own));
        let last = Cell::new(None);
        let sees = |at| {
            let seen = self.view.sees(at, self.provisional);
            // A memtable may show its newest version twice.
            if seen.is_none() && last.replace(Some(at)) != Some(at) {
                passed.update(|passed| self.pass((key, at), None, passed));
            }
            seen
        };
        // A row may have any number of newer versions, so the first one ends this search, and a second begins below them all.
        let is_too_new = |at| at > newest_seen && passed.get().newer == Some(at);
        match self.find(key, from, &|at| sees(at).or_else(|| is_too_new(at).then_some(at)))? {
            Lookup::Found(version) if is_too_new(version.at) => self.find(key, newest_seen, &sees),
            found => Ok(found),
        }
    }

    fn pass(&self, version: (&[u8], Timestamp), seen: Option<Timestamp>, mut passed: Passed) -> Passed {
        passed.progress.skipped += 1;
        match passed.progress.note_version(version, seen, self.provisional, self.deleted) {
            Some(dead) => passed.dead.add(dead),
            None => passed.newer = Some(version.1),
        }
        passed
    }

    fn find(&self, key: &[u8], from: Timestamp, accept: &dyn Fn(Timestamp) -> Option<Timestamp>) -> Result<Lookup> {
        lookup::find(self.snapshot, self.held, self.scratch, key, from, &accept)
    }
}
