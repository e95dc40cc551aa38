//! The steps of an ascending cursor. It meets the versions of a key newest first, so the first one that its view sees decides.

use super::{Step, scanner::Scanner, sources::is_beyond};
use crate::storage::lsm::{merge::Source, run::Walk};
use crate::{base::time::Timestamp, error::Result};

/// Where it stands within its key.
#[derive(Default)]
pub struct Forward {
    /// What is left of `Scanner::last_key` is older than what was decided on.
    pub decided: bool,
    /// Other sources may have the key of the version looked at before. It is in `Scanner::last_key` then.
    is_shared: bool,
    /// A drain or a segment has moved on since the last step.
    pub drained: bool,
}

impl Forward {
    #[inline]
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Step> {
        if (self.drained || scan.survey.expects_gap()) && !self.leave_row(scan)? {
            return Ok(Step::End);
        }
        let mut is_old = false;
        loop {
            let walk = if is_old {
                scan.merge.skip_key()?
            } else {
                if self.is_shared && self.decided {
                    scan.progress.skipped += u64::from(scan.merge.pass_hidden(&scan.last_key)?);
                }
                scan.merge.step_forward(self.decided.then_some(&mut scan.progress.skipped))?
            };
            match walk {
                Walk::Entry => {}
                Walk::Load => return Ok(Step::Load),
                Walk::End => {
                    scan.ended = true;
                    return Ok(Step::End);
                }
            }
            let Some(source) = scan.merge.current() else { return Ok(Step::End) };
            let (key, written_at, is_live) = source.version();
            let same = match scan.merge.has_switched() {
                false => source.same_key(),
                true => self.is_shared && scan.last_key == key,
            };
            self.is_shared = scan.merge.is_shared();
            is_old = same && self.decided;
            if is_old {
                scan.progress.skipped += 1;
                continue;
            }
            self.decided = false;
            if !source.is_surely_within() && is_beyond(&scan.limit, key, true) {
                scan.ended = true;
                return Ok(Step::End);
            }
            if self.is_shared {
                scan.last_key.clear();
                scan.last_key.extend_from_slice(key);
            }
            scan.is_changing &= same;
            let seen = scan.view.sees(written_at, &scan.retention.provisional.borrow());
            self.decided = seen.is_some();
            if let Some(timestamp) = seen.filter(|at| is_live && !scan.deleted.hides(key, *at)) {
                scan.survey.end_pile(key, same.then_some(written_at), &scan.cleanup.gaps);
                scan.survey.stop_at(key, scan.progress, &scan.cleanup.gaps, &scan.snapshot.active);
                (scan.timestamp, scan.progress.found) = (timestamp, scan.progress.found + 1);
                return Ok(Step::Entry);
            }
            if scan.listing.is_none() || !self.follow_list(scan)? {
                self.pass(scan, seen, same)?;
            }
            if scan.must_pause() {
                return Ok(Step::Load);
            }
        }
    }

    /// Passes the current version, which gives no row. `same` tells that the version before had its key.
    #[inline]
    fn pass(&mut self, scan: &mut Scanner, seen: Option<Timestamp>, same: bool) -> Result<()> {
        let Some((key, written_at, _)) = scan.merge.current().map(Source::version) else { return Ok(()) };
        let (gaps, provisional) = (&scan.cleanup.gaps, &*scan.retention.provisional.borrow());
        let mut dead = scan.progress.note_version((key, written_at), seen, provisional, &scan.deleted);
        if !same || seen.is_some() || dead.is_none() {
            scan.survey.end_pile(key, (same && dead.is_none()).then_some(written_at), gaps);
        }
        let rest = match &mut dead {
            // One newer version is common, and a step costs less than a seek.
            None if !scan.is_changing => None,
            None => scan.view.unseen_around(written_at).map(|unseen| unseen.start().previous()),
            Some(_) if !scan.is_changing && scan.survey.enters_gap(gaps, key, &mut scan.progress) => {
                (self.decided, scan.progress.skipped) = (false, scan.progress.skipped + 1);
                return scan.merge.skip_to(scan.survey.target(), Timestamp::MAX);
            }
            Some(_) if seen.is_some() => None,
            Some(dead) => scan.survey.pass_unseen(gaps, (key, written_at), dead, &mut scan.progress),
        };
        scan.is_changing |= dead.is_none();
        match dead.filter(|_| !scan.is_changing) {
            None => scan.survey.stop_at(key, scan.progress, gaps, &scan.snapshot.active),
            Some(dead) => scan.survey.pass(key, dead, scan.progress),
        }
        scan.progress.skipped += 1;
        let Some(rest) = rest else { return Ok(()) };
        key.clone_into(&mut scan.last_key);
        self.is_shared = true;
        scan.merge.skip_to(&scan.last_key, rest)
    }

    /// If the row list shows that the current version gives no row, seeks to the next one that may. Tells whether it has.
    #[inline(never)]
    fn follow_list(&mut self, scan: &mut Scanner) -> Result<bool> {
        let Some(at) = scan.enter_list(true) else { return Ok(false) };
        self.seek_in_list(scan, at).map(|()| true)
    }

    /// Goes on at this time of the row list's target. That key may have newer versions, so it belongs in no gap.
    pub fn seek_in_list(&mut self, scan: &mut Scanner, at: Timestamp) -> Result<()> {
        scan.listing.iter().for_each(|listing| listing.target().clone_into(&mut scan.last_key));
        (self.decided, self.is_shared, scan.is_changing) = (false, true, true);
        scan.merge.skip_to(&scan.last_key, at)
    }

    /// Seeks past the old versions of the current key and the gap behind it, if there is one. False if that ends the range.
    fn leave_row(&mut self, scan: &mut Scanner) -> Result<bool> {
        let has_drained = std::mem::take(&mut self.drained);
        if has_drained {
            self.note_drained(scan);
        }
        if !self.decided || !scan.survey.expects_gap() {
            return Ok(true);
        }
        let key = match scan.merge.first_and_next_key() {
            // A drained block does not know its last key.
            Some((source, _)) if !has_drained || matches!(source, Source::Memory(_)) => source.key(),
            Some(_) | None => return Ok(true),
        };
        if scan.survey.leaves_row(&scan.cleanup.gaps, key, &scan.limit, &mut scan.progress) {
            (self.decided, scan.ended) = (false, is_beyond(&scan.limit, scan.survey.target(), true));
            if !scan.ended {
                scan.merge.skip_to(scan.survey.target(), Timestamp::MAX)?;
            }
        }
        Ok(!scan.ended)
    }

    /// Where other sources may have the last key that `drain` passed, it must be known. (Of a block it is one before, which does
    /// as well: no other source has keys between the two.)
    fn note_drained(&mut self, scan: &mut Scanner) {
        if self.is_shared
            && let Some(source) = scan.merge.current()
        {
            scan.last_key.clear();
            scan.last_key.extend_from_slice(source.key());
        }
    }
}
