//! The steps of a descending cursor. It meets the versions of a key oldest first, so the last one that its view sees decides, and the
//! walk is one key ahead of what it shows.

use super::{
    Step,
    progress::{Dead, Progress},
    scanner::Scanner,
    sources::is_beyond,
};
use crate::storage::lsm::{run::Walk, value::ValueRef};
use crate::{base::time::Timestamp, error::Result};

/// After so many versions of a key that its view sees, a cursor searches for the newest even below many that it does not see.
const FAR_VERSIONS: u64 = 3;

/// The row that it shows, and the key that it is deciding on.
#[derive(Default)]
pub struct Backward {
    /// The merge stands on a version not looked at yet.
    fresh: bool,
    candidate: Option<Candidate>,
    pub shown_key: Vec<u8>,
    pub shown: Option<ValueRef>,
}

/// The newest version seen so far of the key in `Scanner::last_key`.
#[derive(Default)]
struct Candidate {
    /// `None` for a tombstone, or if the view has seen no version yet.
    value: Option<ValueRef>,
    /// Without a value.
    dead: Dead,
    /// The entries that were skipped before this key.
    skipped: u64,
    /// The successive versions that the view has seen, up to the current one.
    seen: u64,
    /// The last version that is a row of the view or too new for it, unless a tombstone has followed. A pile may lie on it.
    base: Option<Timestamp>,
}

impl Backward {
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Step> {
        loop {
            if !self.fresh {
                if scan.must_pause() {
                    return Ok(Step::Load);
                }
                let is_far = self.candidate.as_ref().is_some_and(|candidate| candidate.seen >= FAR_VERSIONS);
                let walk = scan.merge.step_back((&scan.view, &scan.retention.provisional.borrow()), is_far)?;
                match walk {
                    Walk::Entry => self.fresh = true,
                    Walk::Load => return Ok(Step::Load),
                    Walk::End => {
                        scan.ended = true;
                        return Ok(if self.show(scan) { Step::Entry } else { Step::End });
                    }
                }
            }
            let Some(source) = scan.merge.current() else { return Ok(Step::End) };
            if self.candidate.is_some() && scan.last_key != source.key() && self.show(scan) {
                return Ok(Step::Entry);
            }
            let Some(source) = scan.merge.current() else { return Ok(Step::End) };
            if is_beyond(&scan.limit, source.key(), false) {
                scan.ended = true;
                return Ok(Step::End);
            }
            self.fresh = false;
            if scan.listing.is_some() && self.follow_list(scan)? {
                continue;
            } else if self.candidate.is_none() {
                let key = scan.merge.key();
                if scan.survey.enters_gap(&scan.cleanup.gaps, key, &mut scan.progress) {
                    scan.progress.skipped += 1;
                    scan.merge
                        .skip_back_to(scan.survey.target(), (&scan.view, &scan.retention.provisional.borrow()))?;
                    continue;
                }
                scan.is_changing = false;
                key.clone_into(&mut scan.last_key);
            }
            self.meet(scan)?;
        }
    }

    /// If the row list shows that the current version gives no row, seeks to the listed key before it. Tells whether it has.
    #[inline(never)]
    fn follow_list(&self, scan: &mut Scanner) -> Result<bool> {
        let (Some(_), Some(listing)) = (scan.enter_list(self.candidate.is_none()), &scan.listing) else {
            return Ok(false);
        };
        scan.is_changing = true;
        scan.merge.skip_back_to(listing.target(), (&scan.view, &scan.retention.provisional.borrow())).map(|()| true)
    }

    /// Lets the current version decide on the candidate.
    #[inline]
    fn meet(&mut self, scan: &mut Scanner) -> Result<()> {
        let Some(source) = scan.merge.current() else { return Ok(()) };
        let ((key, written_at, is_live), gaps) = (source.version(), &scan.cleanup.gaps);
        let first = || Candidate { skipped: scan.progress.skipped, ..Candidate::default() };
        let (candidate, provisional) =
            (self.candidate.get_or_insert_with(first), &*scan.retention.provisional.borrow());
        let seen = scan.view.sees(written_at, provisional);
        candidate.seen = if seen.is_some() { candidate.seen + 1 } else { 0 };
        if seen.is_some() {
            scan.survey.drop_pile();
            candidate.base = None;
            scan.progress.skipped += u64::from(candidate.value.take().is_some());
        }
        if let Some(timestamp) = seen.filter(|at| is_live && !scan.deleted.hides(key, *at)) {
            (candidate.value, candidate.base) = (source.hold(timestamp), Some(written_at));
        } else if let Some(mut dead) = scan.progress.note_version((key, written_at), seen, provisional, &scan.deleted) {
            if seen.is_none()
                && let Some(rest) = scan.survey.pass_unseen(gaps, (key, written_at), &mut dead, &mut scan.progress)
            {
                scan.merge.skip_to(&scan.last_key, rest)?;
            }
            candidate.dead.add(dead);
            scan.progress.skipped += 1;
        } else {
            scan.survey.drop_pile();
            (candidate.base, scan.progress.skipped) = (Some(written_at), scan.progress.skipped + 1);
            // One newer version is common, and a step costs less than a seek.
            if std::mem::replace(&mut scan.is_changing, true)
                && let Some(unseen) = scan.view.unseen_around(written_at)
            {
                candidate.base = None;
                scan.merge.skip_to(&scan.last_key, *unseen.end())?;
            }
        }
        Ok(())
    }

    /// Shows the candidate, if it is live; there is none afterwards.
    fn show(&mut self, scan: &mut Scanner) -> bool {
        let Some(Candidate { value, dead, skipped, base, .. }) = self.candidate.take() else { return false };
        let before = Progress { skipped, ..scan.progress };
        scan.survey.end_pile(&scan.last_key, base, &scan.cleanup.gaps);
        match value.is_some() || scan.is_changing {
            true => scan.survey.stop_at(&scan.last_key, before, &scan.cleanup.gaps, &scan.snapshot.active),
            false => scan.survey.pass(&scan.last_key, dead, before),
        }
        let Some(value) = value else { return false };
        std::mem::swap(&mut self.shown_key, &mut scan.last_key);
        scan.timestamp = value.timestamp();
        self.shown = Some(value);
        scan.progress.found += 1;
        true
    }
}
