//! The steps of an ascending cursor. It meets the versions of a key newest first, so the first one that its view sees decides.

use super::{Step, piles::Above, scanner::Scanner, sources::is_beyond};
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
    /// The versions of its key so far.
    above: Above,
}

impl Forward {
    /// `None` if lookups take over.
    #[inline]
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Option<Step>> {
        if (self.drained || scan.survey.expects_gap()) && !self.leave_row(scan)? {
            return Ok(scan.ended.then_some(Step::End));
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
                Walk::Load => return Ok(Some(Step::Load)),
                Walk::End => {
                    scan.ended = true;
                    return Ok(Some(Step::End));
                }
            }
            let Some(source) = scan.merge.current() else { return Ok(Some(Step::End)) };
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
                return Ok(Some(Step::End));
            }
            if self.is_shared {
                scan.last_key.clear();
                scan.last_key.extend_from_slice(key);
            }
            scan.is_changing &= same;
            let seen = scan.view.sees(written_at, &scan.retention.provisional.borrow());
            self.decided = seen.is_some();
            if let Some(timestamp) = seen.filter(|at| is_live && !scan.deleted.hides(key, *at)) {
                if same {
                    scan.record_pile(key, written_at, self.above);
                }
                scan.survey.stop_at(key, scan.progress, &scan.cleanup.gaps, &scan.snapshot.active);
                (scan.timestamp, scan.progress.found) = (timestamp, scan.progress.found + 1);
                return Ok(Some(Step::Entry));
            }
            if scan.listing.is_some() && scan.enter_list() || !self.pass(scan, seen, same)? {
                return Ok(None);
            }
            if scan.must_pause() {
                return Ok(Some(Step::Load));
            }
        }
    }

    /// Passes the current version, which gives no row. `same` tells that the version before had its key. False if lookups take over.
    #[inline]
    fn pass(&mut self, scan: &mut Scanner, seen: Option<Timestamp>, same: bool) -> Result<bool> {
        let Some((key, written_at, _)) = scan.merge.current().map(Source::version) else { return Ok(true) };
        let (gaps, provisional) = (&scan.cleanup.gaps, scan.retention.provisional.borrow());
        let dead = scan.progress.note_version((key, written_at), seen, &provisional, &scan.deleted);
        drop(provisional);
        if !same {
            self.above = Above::default();
        }
        dead.into_iter().for_each(|dead| self.above.add(dead));
        let rest = match dead {
            // One newer version is common, and a step costs less than a seek.
            None if !scan.is_changing => None,
            None => scan.view.unseen_around(written_at).map(|unseen| unseen.start().previous()),
            Some(_) if !scan.is_changing && scan.survey.enters_gap(gaps, key, &mut scan.progress) => {
                (self.decided, scan.progress.skipped) = (false, scan.progress.skipped + 1);
                return scan.leave_gap();
            }
            Some(_) if seen.is_none() && scan.knows_pile(key, self.above) => {
                scan.progress.skipped += 1;
                scan.look_up_current();
                return Ok(false);
            }
            Some(_) => None,
        };
        scan.is_changing |= dead.is_none();
        match dead.filter(|_| !scan.is_changing) {
            None => scan.survey.stop_at(key, scan.progress, gaps, &scan.snapshot.active),
            Some(dead) => scan.survey.pass(key, dead, scan.progress),
        }
        scan.progress.skipped += 1;
        let Some(rest) = rest else { return Ok(true) };
        key.clone_into(&mut scan.last_key);
        self.is_shared = true;
        scan.merge.skip_to(&scan.last_key, rest).map(|()| true)
    }

    /// Seeks past the old versions of the current key and the gap behind it, if there is one. False if that ends the range, or if
    /// lookups take over.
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
        if !scan.survey.leaves_row(&scan.cleanup.gaps, key, &scan.limit, &mut scan.progress) {
            return Ok(true);
        }
        (self.decided, scan.ended) = (false, is_beyond(&scan.limit, scan.survey.target(), true));
        Ok(!scan.ended && scan.leave_gap()?)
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
