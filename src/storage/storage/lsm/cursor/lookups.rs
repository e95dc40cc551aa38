//! The steps of a cursor that knows its next key, in either direction. It looks that key up and leaves the merge closed, so it meets neither
//! old versions nor the dead keys beside them. It knows the keys of its row list, and each key that lies alone between two gaps.

use super::{
    Step,
    descent::{Descent, Outcome},
    index_gaps::{key_at, set_bound},
    listing::Listed,
    scanner::Scanner,
    sources::{Direction, is_beyond},
};
use crate::base::time::Timestamp;
use crate::error::Result;
use crate::storage::lsm::{
    lookup::{Held, Need},
    value::ValueRef,
};
use std::{collections::VecDeque, ops::Range};

/// It takes at most so many keys from the gaps at a time, and no more than it has found rows.
const AHEAD_KEYS_MAX: u64 = 32;

/// Where it stands relative to `Scanner::shown_key`.
#[derive(Clone, Copy, Default)]
pub enum Stage {
    /// That is the first key that it may read.
    #[default]
    Before,
    /// It must look that key up. A row list tells from which time.
    At(Option<Timestamp>),
    Behind,
}

/// See the module.
#[derive(Default)]
pub struct Lookups {
    pub stage: Stage,
    /// In the form of a gap's bound: a forward cursor has yet to read the keys from it on, and a backward one those before it.
    pub bound: Vec<u8>,
    /// Their share of `Progress::avoidable`. They record what they can themselves.
    pub steps: u64,
    /// The next keys, as places in `bytes`. Only gaps lie between them.
    ahead: VecDeque<Range<usize>>,
    bytes: Vec<u8>,
    held: Held<'static>,
    need: Option<Need>,
    /// `held` is not empty.
    has_loaded: bool,
}

impl Lookups {
    /// They begin with `Scanner::shown_key`.
    #[inline(never)]
    pub fn at_key() -> Box<Lookups> {
        Box::new(Lookups { stage: Stage::At(None), ..Lookups::default() })
    }

    /// Reads what `Step::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        let Some(need) = self.need.take() else { return Ok(()) };
        self.has_loaded = true;
        self.held.load(need).await
    }

    /// `None` if the merge must go on from the bound.
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Option<Step>> {
        let forward = scan.direction == Direction::Forward;
        loop {
            if !matches!(self.stage, Stage::At(_)) {
                if scan.must_pause() {
                    return Ok(Some(Step::Load));
                } else if let Some(place) = self.ahead.pop_front() {
                    self.bytes[place].clone_into(&mut scan.shown_key);
                    self.stage = Stage::At(None);
                } else if !self.aim(scan, forward) {
                    return Ok(None);
                }
            }
            if is_beyond(&scan.limit, &scan.shown_key, forward) {
                scan.ended = true;
                return Ok(Some(Step::End));
            }
            let row = self.search(scan)?;
            if self.need.is_some() {
                return Ok(Some(Step::Load));
            } else if std::mem::take(&mut self.has_loaded) {
                self.held = Held::default();
            }
            self.stage = Stage::Behind;
            if let Some(row) = row {
                (scan.timestamp, scan.shown) = (row.timestamp(), Some(row));
                scan.progress.found += 1;
                return Ok(Some(Step::Entry));
            }
        }
    }

    /// Passes the keys that are known to give no row. False if it does not know the next key then.
    #[inline(never)]
    fn aim(&mut self, scan: &mut Scanner, forward: bool) -> bool {
        set_bound(&mut self.bound, &scan.shown_key, matches!(self.stage, Stage::Behind) == forward);
        match scan.listing.as_ref().and_then(|listing| listing.next_from(&self.bound)) {
            Some(Listed::Key(key, at)) => {
                key.clone_into(&mut scan.shown_key);
                self.stage = Stage::At(Some(at));
                return true;
            }
            Some(Listed::End(bound)) => set_bound(&mut self.bound, bound, false),
            None => {}
        }
        let gaps = &scan.cleanup.gaps;
        if !scan.survey.passes_gap_at(gaps, &self.bound, &mut scan.progress) {
            return false;
        } else if !scan.survey.is_at_single_key() {
            set_bound(&mut self.bound, scan.survey.target(), false);
            return false;
        }
        key_at(scan.survey.target(), forward).clone_into(&mut scan.shown_key);
        self.stage = Stage::At(None);
        self.bytes.clear();
        let count = scan.progress.found.min(AHEAD_KEYS_MAX) as usize;
        gaps.follow_single_keys((&scan.shown_key, count), &scan.survey.reader, forward, |chain| {
            let key = key_at(chain.far, forward);
            self.bytes.extend_from_slice(key);
            self.ahead.push_back(self.bytes.len() - key.len()..self.bytes.len());
            scan.progress.jump(chain);
        });
        true
    }

    /// The row of `Scanner::shown_key`, unless it has none or this sets `need`.
    #[inline]
    fn search(&mut self, scan: &mut Scanner) -> Result<Option<ValueRef>> {
        let (key, gaps, before) = (&scan.shown_key[..], &scan.cleanup.gaps, scan.progress);
        let descent = Descent {
            snapshot: &scan.snapshot,
            held: &self.held,
            scratch: &scan.survey.spare.scratch,
            view: &scan.view,
            provisional: &scan.retention.provisional.borrow(),
            deleted: &scan.deleted,
            gaps,
            reader: &scan.survey.reader,
        };
        let outcome = match self.stage {
            Stage::At(Some(at)) => descent.search_from(key, at, before)?,
            Stage::Before | Stage::At(None) | Stage::Behind => match descent.newest_row(key) {
                Some(row) => {
                    scan.survey.stop_at(key, before, gaps, &scan.snapshot.active);
                    return Ok(Some(row));
                }
                None => descent.search_and_record(key, before, scan.is_current() || !scan.may_have_missed(key))?,
            },
        };
        let (row, passed) = match outcome {
            Outcome::Done(row, passed) => (row, passed),
            Outcome::Need(need) => {
                self.need = Some(need);
                return Ok(None);
            }
        };
        (scan.progress, self.steps) = (passed.progress, self.steps + passed.progress.avoidable() - before.avoidable());
        scan.survey.stop_at(key, before, gaps, &scan.snapshot.active);
        if scan.listing.as_mut().zip(passed.newer).is_some_and(|(listing, newer)| listing.takes_over(key, newer)) {
            self.ahead.clear();
        }
        Ok(row)
    }
}
