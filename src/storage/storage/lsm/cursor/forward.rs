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
        if std::mem::take(&mut self.drained) {
            self.note_drained(scan);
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
                    scan.end();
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
                scan.end();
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
                scan.run.stop_at(key, scan.progress.skipped);
                (scan.timestamp, scan.progress.found) = (timestamp, scan.progress.found + 1);
                return Ok(Step::Entry);
            }
            self.pass(scan, seen)?;
        }
    }

    /// Passes the current version, which gives no row, and the dead range that has it.
    #[inline]
    fn pass(&mut self, scan: &mut Scanner, seen: Option<Timestamp>) -> Result<()> {
        let Some((key, written_at, _)) = scan.merge.current().map(Source::version) else { return Ok(()) };
        let provisional = scan.retention.provisional.borrow();
        let since = scan.progress.note_version((key, written_at), seen, &provisional, &scan.deleted);
        let skipped = scan.progress.skipped;
        scan.progress.skipped += 1;
        match since {
            Some(since) if !scan.is_changing && scan.run.pass(key, since, skipped) => {
                self.decided = false;
                scan.merge.skip_to(scan.run.target(), Timestamp::MAX)?;
            }
            Some(_) => {}
            None => {
                scan.run.stop_at(key, skipped);
                // One newer version is common, and a step costs less than a seek.
                if std::mem::replace(&mut scan.is_changing, true)
                    && let Some(unseen) = scan.view.unseen_around(written_at)
                {
                    key.clone_into(&mut scan.last_key);
                    self.is_shared = true;
                    scan.merge.skip_to(&scan.last_key, unseen.start().previous())?;
                }
            }
        }
        Ok(())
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
