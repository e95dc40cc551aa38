//! The steps of a descending cursor. It meets the versions of a key oldest first, so the last one that its view sees decides, and the
//! walk is one key ahead of what it shows.

use super::{
    Step,
    lookups::Stage,
    piles::Above,
    progress::{Dead, Progress},
    scanner::Scanner,
    sources::is_beyond,
};
use crate::storage::lsm::{run::Walk, value::ValueRef};
use crate::{base::time::Timestamp, error::Result};

/// After so many versions of a key that its view sees, a cursor searches for the newest even below many that it does not see.
const FAR_VERSIONS: u64 = 3;

/// The key that it is deciding on.
#[derive(Default)]
pub struct Backward {
    /// The merge stands on a version not looked at yet.
    fresh: bool,
    candidate: Option<Candidate>,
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
    /// The stored timestamp of the last of them, and the versions since.
    base: Timestamp,
    above: Above,
}

impl Backward {
    /// `None` if lookups take over.
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Option<Step>> {
        loop {
            if !self.fresh {
                if scan.must_pause() {
                    return Ok(Some(Step::Load));
                }
                let is_far = self.candidate.as_ref().is_some_and(|candidate| candidate.seen >= FAR_VERSIONS);
                let walk = scan.merge.step_back((&scan.view, &scan.retention.provisional.borrow()), is_far)?;
                match walk {
                    Walk::Entry => self.fresh = true,
                    Walk::Load => return Ok(Some(Step::Load)),
                    Walk::End => {
                        scan.ended = true;
                        return Ok(Some(if self.show(scan) { Step::Entry } else { Step::End }));
                    }
                }
            }
            let Some(source) = scan.merge.current() else { return Ok(Some(Step::End)) };
            if self.candidate.is_some() && scan.last_key != source.key() && self.show(scan) {
                return Ok(Some(Step::Entry));
            }
            let Some(source) = scan.merge.current() else { return Ok(Some(Step::End)) };
            if is_beyond(&scan.limit, source.key(), false) {
                scan.ended = true;
                return Ok(Some(Step::End));
            }
            self.fresh = false;
            if scan.listing.is_some() && scan.enter_list() {
                return Ok(None);
            } else if self.candidate.is_none() {
                let key = scan.merge.key();
                if scan.survey.enters_gap(&scan.cleanup.gaps, key, &mut scan.progress) {
                    scan.progress.skipped += 1;
                    if scan.leave_gap()? {
                        continue;
                    }
                    return Ok(None);
                } else if scan.is_enclosed(key) {
                    scan.progress.skipped += 1;
                    scan.look_up_current();
                    return Ok(None);
                }
                scan.is_changing = false;
                key.clone_into(&mut scan.last_key);
            }
            self.meet(scan)?;
            if self.candidate.as_ref().is_some_and(|it| scan.knows_pile(&scan.last_key, it.above)) {
                scan.shown_key.clone_from(&scan.last_key);
                scan.hand_over(Stage::At(None));
                return Ok(None);
            }
        }
    }

    /// Lets the current version decide on the candidate.
    #[inline]
    fn meet(&mut self, scan: &mut Scanner) -> Result<()> {
        let Some(source) = scan.merge.current() else { return Ok(()) };
        let (key, written_at, is_live) = source.version();
        let first = || Candidate { skipped: scan.progress.skipped, ..Candidate::default() };
        let (candidate, provisional) =
            (self.candidate.get_or_insert_with(first), &*scan.retention.provisional.borrow());
        let seen = scan.view.sees(written_at, provisional);
        candidate.seen = if seen.is_some() { candidate.seen + 1 } else { 0 };
        if seen.is_some() {
            (candidate.base, candidate.above) = (written_at, Above::default());
            scan.progress.skipped += u64::from(candidate.value.take().is_some());
        }
        if let Some(timestamp) = seen.filter(|at| is_live && !scan.deleted.hides(key, *at)) {
            candidate.value = source.hold(timestamp);
        } else if let Some(dead) = scan.progress.note_version((key, written_at), seen, provisional, &scan.deleted) {
            if seen.is_none() {
                candidate.above.add(dead);
            }
            candidate.dead.add(dead);
            scan.progress.skipped += 1;
        } else {
            scan.progress.skipped += 1;
            // One newer version is common, and a step costs less than a seek.
            if std::mem::replace(&mut scan.is_changing, true)
                && let Some(unseen) = scan.view.unseen_around(written_at)
            {
                scan.merge.skip_to(&scan.last_key, *unseen.end())?;
            }
        }
        Ok(())
    }

    /// Shows the candidate, if it is live; there is none afterwards.
    fn show(&mut self, scan: &mut Scanner) -> bool {
        let Some(Candidate { value, dead, skipped, base, above, .. }) = self.candidate.take() else { return false };
        let before = Progress { skipped, ..scan.progress };
        match value.is_some() || scan.is_changing {
            true => scan.survey.stop_at(&scan.last_key, before, &scan.cleanup.gaps, &scan.snapshot.active),
            false => scan.survey.pass(&scan.last_key, dead, before),
        }
        let Some(value) = value else { return false };
        if above.versions > 0 {
            scan.record_pile(&scan.last_key, base, above);
        }
        std::mem::swap(&mut scan.shown_key, &mut scan.last_key);
        scan.timestamp = value.timestamp();
        scan.shown = Some(value);
        scan.progress.found += 1;
        true
    }
}
