//! Merges memtables and runs into one sequence: by user key, newest version first; backward, exactly the reverse.
//!
//! It shows every version; what of them a reader sees is decided by `cursor`, what is kept by `compaction`.
//!
//! Invariants: sources are given youngest first; `order` lists those that stand on an entry, the next one first; those in
//! `waiting` must go on before anything is said about the order. A deferred run is opened when it comes first.

use super::memtable::MemoryCursor;
use super::retention::{Provisional, View};
use super::run::{RunCursor, Walk, versions};
use super::value::ValueRef;
use crate::base::{boxed::boxed, time::Timestamp};
use crate::error::Result;
use std::cmp::Ordering;

/// Something sorted to walk over.
pub enum Source {
    Memory(MemorySource),
    Run(Box<RunCursor>),
}

/// A memtable as a source.
pub struct MemorySource {
    cursor: MemoryCursor,
    forward: bool,
    started: bool,
    same_key: bool,
}

impl MemorySource {
    /// The cursor has been aimed already.
    pub fn new(cursor: MemoryCursor, forward: bool) -> MemorySource {
        MemorySource { cursor, forward, started: false, same_key: false }
    }

    #[inline]
    fn step(&mut self) -> Walk {
        if self.started {
            let before = self.cursor.place();
            if self.forward {
                self.cursor.advance()
            } else {
                self.cursor.retreat()
            }
            let memtable = self.cursor.memtable();
            self.same_key = match (before, self.cursor.place()) {
                (Some(before), Some(here)) => memtable.entry(before).key == memtable.entry(here).key,
                _ => false,
            };
        }
        self.started = true;
        if self.cursor.place().is_some() { Walk::Entry } else { Walk::End }
    }

    /// See [`Merge::skip_key`].
    fn skip_key(&mut self) -> Walk {
        let (memtable, Some(place)) = (self.cursor.memtable().clone(), self.cursor.place()) else { return Walk::End };
        let key = memtable.entry(place).key;
        self.cursor.seek(key, Timestamp::MIN);
        self.same_key = self.cursor.entry().is_some_and(|entry| entry.key == key);
        if self.cursor.place().is_some() { Walk::Entry } else { Walk::End }
    }
}

impl Source {
    #[inline]
    fn step(&mut self) -> Result<Walk> {
        match self {
            Source::Memory(source) => Ok(source.step()),
            Source::Run(run) => run.step(),
        }
    }

    /// See [`Merge::step_forward`]. The source stands on an entry.
    #[inline]
    fn step_forward(&mut self, skipped: Option<&mut u64>) -> Result<Walk> {
        match self {
            Source::Memory(source) => {
                source.same_key = source.cursor.advance_key(skipped);
                Ok(if source.cursor.place().is_some() { Walk::Entry } else { Walk::End })
            }
            Source::Run(run) => run.step(),
        }
    }

    /// See [`Merge::skip_key`].
    fn skip_key(&mut self) -> Result<Walk> {
        match self {
            Source::Memory(source) => Ok(source.skip_key()),
            Source::Run(run) => versions::skip_key(run),
        }
    }

    /// See [`Merge::step_back`].
    #[inline]
    fn step_back(&mut self, seen_by: (&View, &Provisional), is_far: bool) -> Result<Walk> {
        match self {
            Source::Memory(source) => {
                source.same_key = source.cursor.retreat_in_key(seen_by, is_far);
                Ok(if source.same_key { Walk::Entry } else { source.step() })
            }
            Source::Run(run) => versions::step_back(run, seen_by, is_far),
        }
    }

    /// See [`Merge::skip_to`]. [`Source::arrive`] must follow.
    fn skip_to(&mut self, bound: &[u8], at: Timestamp) -> Result<()> {
        match self {
            Source::Memory(source) => {
                match source.forward {
                    true => source.cursor.seek(bound, at),
                    false => source.cursor.seek_before(Some((bound, at))),
                }
                (source.started, source.same_key) = (false, false);
                Ok(())
            }
            Source::Run(run) => run.skip_to(bound, at),
        }
    }

    /// Goes to the first entry, or to the one it waited for.
    fn arrive(&mut self) -> Result<Walk> {
        match self {
            Source::Memory(source) => Ok(source.step()),
            Source::Run(run) => run.resume(),
        }
    }

    /// The current entry's user key and timestamp, and whether it is no tombstone.
    #[inline(always)]
    pub fn version(&self) -> (&[u8], Timestamp, bool) {
        match self {
            Source::Memory(source) => match source.cursor.entry() {
                Some(entry) => (entry.key, entry.timestamp, entry.value.is_some()),
                None => (&[], Timestamp::MIN, false),
            },
            Source::Run(run) => (run.key(), run.timestamp(), run.span().live),
        }
    }

    /// The current entry's user key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match self {
            Source::Memory(source) => source.cursor.entry().map_or(&[], |entry| entry.key),
            Source::Run(run) => run.key(),
        }
    }

    /// Whether that is also the key of the entry this source stood on before.
    #[inline]
    pub fn same_key(&self) -> bool {
        match self {
            Source::Memory(source) => source.same_key,
            Source::Run(run) => run.same_key(),
        }
    }

    /// The current entry's timestamp.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        match self {
            Source::Memory(source) => source.cursor.entry().map_or(Timestamp::MIN, |entry| entry.timestamp),
            Source::Run(run) => run.timestamp(),
        }
    }

    /// The current entry's value; `None` for a tombstone.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Source::Memory(source) => source.cursor.entry().and_then(|entry| entry.value),
            Source::Run(run) => run.value(),
        }
    }

    /// Whether the current entry surely lies within the walk's limit.
    #[inline]
    pub fn is_surely_within(&self) -> bool {
        match self {
            Source::Memory(_) => false,
            Source::Run(run) => run.is_surely_within(),
        }
    }

    /// Holds on to the current value.
    pub fn hold(&self, timestamp: Timestamp) -> Option<ValueRef> {
        match self {
            Source::Memory(source) => {
                let place = source.cursor.place()?;
                Some(ValueRef::in_memtable(source.cursor.memtable().clone(), place, timestamp))
            }
            Source::Run(run) => Some(ValueRef::in_block(run.block()?.clone(), run.span(), timestamp)),
        }
    }
}

/// See the module.
#[derive(Default)]
pub struct Merge {
    /// Youngest first.
    sources: Vec<Source>,
    order: Vec<u16>,
    waiting: Vec<u16>,
    forward: bool,
    /// The source of the current version, and whether that of the version before was another.
    last: Option<u16>,
    switched: bool,
    /// Another source may stand on the current version's key.
    shared: bool,
}

impl Merge {
    /// Sources that have been aimed and not walked yet, youngest first.
    pub fn new(sources: Vec<Source>, forward: bool) -> Merge {
        let waiting = (0..sources.len() as u16).collect();
        let order = Vec::with_capacity(sources.len());
        Merge { sources, order, waiting, forward, last: None, switched: false, shared: false }
    }

    /// Begins anew after [`Merge::take_runs`], with the sources that `fill` adds.
    pub fn restart(&mut self, forward: bool, fill: impl FnOnce(&mut Vec<Source>)) {
        fill(&mut self.sources);
        self.waiting.extend(0..self.sources.len() as u16);
        (self.forward, self.last, self.switched, self.shared) = (forward, None, false, false);
    }

    /// Removes all sources, and returns the runs among them.
    pub fn take_runs(&mut self) -> impl Iterator<Item = Box<RunCursor>> {
        self.order.clear();
        self.waiting.clear();
        self.sources.drain(..).filter_map(|source| if let Source::Run(run) = source { Some(run) } else { None })
    }

    /// Goes to the next version.
    #[inline]
    pub fn step(&mut self) -> Result<Walk> {
        self.step_by(Source::step)
    }

    /// Forward: like `step`. With `skipped` it may pass older versions of the current key, and counts them there.
    #[inline(always)]
    pub fn step_forward(&mut self, skipped: Option<&mut u64>) -> Result<Walk> {
        self.step_by(|source| source.step_forward(skipped))
    }

    /// Forward, before a step: passes the versions of the current key that the second source has, if that reads no block. A row that
    /// was changed since its flush then takes one round of the merge instead of two. Tells whether it has passed any.
    #[inline]
    pub fn pass_hidden(&mut self, key: &[u8]) -> Result<bool> {
        let Some(&second) = self.order.get(1).filter(|_| self.waiting.is_empty()) else { return Ok(false) };
        let Source::Run(run) = &mut self.sources[second as usize] else { return Ok(false) };
        if !versions::skip_key_in_block(run, key)? {
            return Ok(false);
        }
        let mut at = 1;
        while at + 1 < self.order.len() && self.compare(self.order[at], self.order[at + 1]).0.is_gt() {
            self.order.swap(at, at + 1);
            at += 1;
        }
        Ok(true)
    }

    /// Forward: like `step`, but passes all versions of the current key in the current source.
    pub fn skip_key(&mut self) -> Result<Walk> {
        self.step_by(Source::skip_key)
    }

    /// Backward: like `step`, but may pass versions of the current key that a newer one hides from the view. `is_far` tells that the
    /// key has many, so that a seek pays.
    #[inline]
    pub fn step_back(&mut self, seen_by: (&View, &Provisional), is_far: bool) -> Result<Walk> {
        self.step_by(|source| source.step_back(seen_by, is_far))
    }

    /// Makes the next step go to the first version at or after (`bound`, `at`), or, backward, to the last before it. The merge must
    /// stand on a version that this passes.
    pub fn skip_to(&mut self, bound: &[u8], at: Timestamp) -> Result<()> {
        while let Some(&top) = self.order.first()
            && let source = &mut self.sources[top as usize]
            && source.key().cmp(bound).then_with(|| at.cmp(&source.timestamp())).is_lt() == self.forward
        {
            source.skip_to(bound, at)?;
            self.waiting.push(self.order.remove(0));
        }
        self.last = None;
        Ok(())
    }

    #[inline(always)]
    fn step_by(&mut self, step: impl FnOnce(&mut Source) -> Result<Walk>) -> Result<Walk> {
        if self.waiting.is_empty()
            && let Some(&top) = self.order.first()
        {
            match step(&mut self.sources[top as usize])? {
                Walk::Entry => {
                    if self.order.len() == 1 {
                        return Ok(self.stand());
                    }
                    self.sink();
                    if !self.open_first() {
                        return Ok(self.stand());
                    }
                }
                Walk::End => {
                    self.order.remove(0);
                    self.close(top);
                }
                Walk::Load => {
                    self.order.remove(0);
                    self.waiting.push(top);
                    return Ok(Walk::Load);
                }
            }
        }
        self.settle()
    }

    /// Lets those that wait go on.
    fn settle(&mut self) -> Result<Walk> {
        while let Some(&next) = self.waiting.last() {
            match self.sources[next as usize].arrive()? {
                Walk::Load => return Ok(Walk::Load),
                Walk::End => self.close(next),
                Walk::Entry => {
                    self.order.insert(0, next);
                    self.sink();
                }
            }
            self.waiting.pop();
        }
        if self.open_first() { self.settle() } else { Ok(self.stand()) }
    }

    /// If the first of the order is a deferred run, opens it and lets it wait.
    #[inline]
    fn open_first(&mut self) -> bool {
        let Some(&top) = self.order.first() else { return false };
        match &mut self.sources[top as usize] {
            Source::Run(run) if run.is_deferred() => run.open(),
            Source::Run(_) | Source::Memory(_) => return false,
        }
        self.order.remove(0);
        self.waiting.push(top);
        true
    }

    /// All sources stand where they should.
    #[inline]
    fn stand(&mut self) -> Walk {
        let Some(&top) = self.order.first() else { return Walk::End };
        self.switched = self.last != Some(top);
        self.last = Some(top);
        Walk::Entry
    }

    /// Lets go of what a source at its end still holds.
    fn close(&mut self, source: u16) {
        self.shared = self.order.len() > 1;
        if let Source::Run(run) = &mut self.sources[source as usize] {
            run.release();
        }
    }

    /// Reads what `Walk::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        for &waiting in self.waiting.iter().rev() {
            if let Source::Run(run) = &mut self.sources[waiting as usize]
                && run.needs_load()?
            {
                match run.skips_damage() {
                    true => _ = boxed(run.load_or_skip()).await?,
                    false => run.load().await?,
                }
            }
        }
        Ok(())
    }

    /// The same, but a damaged block is passed over. Tells whether one was.
    pub async fn load_or_skip(&mut self) -> Result<bool> {
        match self.waiting.last().map(|&waiting| &mut self.sources[waiting as usize]) {
            Some(Source::Run(run)) => run.load_or_skip().await,
            Some(Source::Memory(_)) | None => Ok(false),
        }
    }

    /// Walks on, forward, over a piece of the current source that lies before the keys of all others, and gives the values
    /// that a view sees, about as many as `wanted`. The current version must have decided on its key; the answer is
    /// whether the last one passed has. `is_within` says whether a key is within the limit. Dead entries add to `skipped`.
    pub fn drain<'a>(
        &'a mut self,
        seen_by: (&View, &Provisional),
        is_within: impl Fn(&[u8]) -> bool,
        wanted: usize,
        values: &mut Vec<&'a [u8]>,
        skipped: &mut u64,
        stops_at_dead: bool,
    ) -> Result<bool> {
        let Some((top, others)) = self.first_and_next_key() else { return Ok(true) };
        match top {
            Source::Run(run) => run.drain(seen_by, others, wanted, values).map(|()| true),
            Source::Memory(source) => {
                let wanted = |key: &[u8]| others.is_none_or(|others| key < others) && is_within(key);
                Ok(source.cursor.drain(seen_by, wanted, values, skipped, stops_at_dead))
            }
        }
    }

    /// The source of the current version, and the first key of all others.
    #[inline]
    pub fn first_and_next_key(&mut self) -> Option<(&mut Source, Option<&[u8]>)> {
        if !self.waiting.is_empty() {
            return None;
        }
        match self.order[..] {
            [] => None,
            [top] => Some((&mut self.sources[top as usize], None)),
            [top, next, ..] => {
                let [top, next] = self.sources.get_disjoint_mut([top as usize, next as usize]).ok()?;
                Some((top, Some(Source::key(next))))
            }
        }
    }

    /// Bytes of the blocks that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        let held = |source: &Source| match source {
            Source::Run(run) => run.held_bytes(),
            Source::Memory(_) => 0,
        };
        self.sources.iter().map(held).sum()
    }

    /// Moves the first of the order to where it belongs.
    #[inline]
    fn sink(&mut self) {
        self.shared = false;
        for at in 0..self.order.len().saturating_sub(1) {
            let (order, same_key) = self.compare(self.order[at], self.order[at + 1]);
            match at {
                0 => self.shared = same_key,
                // The first two were not compared with each other.
                1 if order.is_gt() => self.shared = true,
                _ => {}
            }
            if order.is_le() {
                return;
            }
            self.order.swap(at, at + 1);
        }
    }

    /// Which of two sources is to go first, and whether they stand on the same key.
    #[inline]
    fn compare(&self, left: u16, right: u16) -> (Ordering, bool) {
        let (one, other) = (&self.sources[left as usize], &self.sources[right as usize]);
        let keys = one.key().cmp(other.key());
        let order = keys.then_with(|| other.timestamp().cmp(&one.timestamp())).then(left.cmp(&right));
        (if self.forward { order } else { order.reverse() }, keys.is_eq())
    }

    /// The source that stands on the current version.
    #[inline]
    pub fn current(&self) -> Option<&Source> {
        Some(&self.sources[*self.order.first()? as usize])
    }

    /// The key of the current version, or an empty one.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.current().map_or(&[], Source::key)
    }

    /// Whether the version before came from another source.
    #[inline]
    pub fn has_switched(&self) -> bool {
        self.switched
    }

    /// Whether another source may have the current key, too. If not, only the next version of this source can.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.shared
    }
}
