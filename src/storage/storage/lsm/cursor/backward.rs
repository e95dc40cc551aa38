//! The steps of a descending cursor. It meets the versions of a key oldest first, so the last one that its view sees decides, and the
//! walk is one key ahead of what it shows.

use super::{Step, scanner::Scanner, sources::is_beyond};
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
    /// The time of its latest delete.
    since: Timestamp,
    /// The entries that were skipped before this key.
    skipped: u64,
    /// The successive versions that the view has seen, up to the current one.
    seen: u64,
}

/// What a key has turned out to be.
#[derive(PartialEq, Eq)]
enum Outcome {
    Row,
    NoRow,
    InDeadRange,
}

impl Backward {
    pub fn try_next(&mut self, scan: &mut Scanner) -> Result<Step> {
        loop {
            if !self.fresh {
                let is_far = self.candidate.as_ref().is_some_and(|candidate| candidate.seen >= FAR_VERSIONS);
                let walk = scan.merge.step_back((&scan.view, &scan.retention.provisional.borrow()), is_far)?;
                match walk {
                    Walk::Entry => self.fresh = true,
                    Walk::Load => return Ok(Step::Load),
                    Walk::End => {
                        let outcome = self.decide(scan);
                        scan.end();
                        return Ok(if outcome == Outcome::Row { Step::Entry } else { Step::End });
                    }
                }
            }
            if self.candidate.is_some() && scan.last_key != scan.merge.key() {
                match self.decide(scan) {
                    Outcome::Row => return Ok(Step::Entry),
                    // The merge is one key ahead, and may have left the range already.
                    Outcome::InDeadRange if scan.merge.key() >= scan.run.target() => {
                        self.fresh = false;
                        scan.merge.skip_to(scan.run.target(), Timestamp::MAX)?;
                        continue;
                    }
                    Outcome::InDeadRange | Outcome::NoRow => {}
                }
            }
            let key = scan.merge.key();
            if is_beyond(&scan.limit, key, false) {
                scan.end();
                return Ok(Step::End);
            }
            self.fresh = false;
            if self.candidate.is_none() {
                scan.is_changing = false;
                key.clone_into(&mut scan.last_key);
            }
            self.meet(scan)?;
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
            scan.progress.skipped += u64::from(candidate.value.take().is_some());
        }
        if let Some(timestamp) = seen.filter(|at| is_live && !scan.deleted.hides(key, *at)) {
            candidate.value = source.hold(timestamp);
        } else if let Some(since) = scan.progress.note_version((key, written_at), seen, provisional, &scan.deleted) {
            candidate.since = candidate.since.max(since);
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
    fn decide(&mut self, scan: &mut Scanner) -> Outcome {
        let Some(Candidate { value, since, skipped, .. }) = self.candidate.take() else { return Outcome::NoRow };
        if value.is_some() || scan.is_changing {
            scan.run.stop_at(&scan.last_key, skipped);
        } else if scan.run.pass(&scan.last_key, since, skipped) {
            return Outcome::InDeadRange;
        }
        let Some(value) = value else { return Outcome::NoRow };
        std::mem::swap(&mut scan.shown_key, &mut scan.last_key);
        scan.timestamp = value.timestamp();
        scan.shown = Some(value);
        scan.progress.found += 1;
        Outcome::Row
    }
}
