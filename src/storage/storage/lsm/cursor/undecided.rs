//! Lets a gap have the versions of open transactions. Its keys are then dead only until one of these is committed, and only for the readers
//! that see the same ones: a transaction sees its own inserts and deletes, and no other reader does.
//!
//! A transaction may have a version for each of its statements, so they are kept as a range of timestamps.

use super::spilled_keys::Decisions;
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::{Decided, Provisional, Resolution};

/// After a decision, a shared gap whose time begins with so many decided versions is rather found again.
const VERSIONS_LOOKED_AT: usize = 1024;

/// Provisional versions that were open when a scan passed them.
#[derive(Clone, Copy)]
pub struct Undecided {
    oldest: Timestamp,
    pub newest: Timestamp,
    /// The number of a decision up to which none was committed.
    pub checked: u64,
    /// Some are deletes of the reader's own transaction, and some are not.
    pub has_seen: bool,
    pub has_unseen: bool,
}

impl Undecided {
    /// The version must be open.
    pub fn of(version: Timestamp, is_seen: bool, provisional: &Provisional) -> Undecided {
        let checked = provisional.last_decision();
        Undecided { oldest: version, newest: version, checked, has_seen: is_seen, has_unseen: !is_seen }
    }

    /// Stands for all that a reader has not seen, of which none was committed up to the decision `checked`.
    pub fn any(checked: u64, provisional: &Provisional) -> Undecided {
        // A version that is no longer registered is decided, and its decision may be later than `checked`.
        let newest = if checked == provisional.last_decision() { provisional.newest() } else { Timestamp::MAX };
        Undecided { oldest: Timestamp::MIN, newest, checked, has_seen: false, has_unseen: true }
    }

    /// Whether one of them that is not later than `last` may have been committed.
    pub fn may_have_commit_up_to(&self, last: Timestamp, provisional: &Provisional) -> bool {
        let versions = self.oldest..=self.newest.min(last);
        !versions.is_empty() && provisional.decided_after(versions, self.checked) == Decided::Commit
    }

    /// Adds these to others.
    pub fn with(self, others: Option<Undecided>) -> Undecided {
        others.map_or(self, |others| Undecided {
            oldest: self.oldest.min(others.oldest),
            newest: self.newest.max(others.newest),
            checked: self.checked.min(others.checked),
            has_seen: self.has_seen || others.has_seen,
            has_unseen: self.has_unseen || others.has_unseen,
        })
    }

    /// Whether their range has that of the others.
    pub fn covers(&self, others: &Undecided) -> bool {
        self.oldest <= others.oldest && others.newest <= self.newest
    }

    /// The count and the last of a reader's own versions in the range. These tell which ones it sees.
    fn own(&self, own: &[Timestamp]) -> Option<(usize, Timestamp)> {
        let within = &own[own.partition_point(|at| *at < self.oldest)..own.partition_point(|at| *at <= self.newest)];
        Some((within.len(), *within.last()?))
    }
}

/// What a gap with undecided versions requires of its readers.
#[derive(Clone)]
pub struct Condition {
    pub versions: Undecided,
    /// Those of the reader that has found the gap. They may all lie outside it.
    own: Option<(usize, Timestamp)>,
}

impl Condition {
    /// `own` are the provisional versions of the reader that has found the gap.
    pub fn new(versions: Undecided, own: &[Timestamp]) -> Box<Condition> {
        Box::new(Condition { versions, own: versions.own(own) })
    }

    /// Whether it admits the readers without provisional versions, and not just one transaction.
    pub fn is_shared(&self) -> bool {
        !self.versions.has_seen
    }

    /// Whether the reader that has found the gap has versions within their time.
    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// One that stands for both, if they have a reader in common: that with the versions `own`, or those without any.
    pub fn joined(&self, other: &Condition, own: &[Timestamp]) -> Option<Box<Condition>> {
        let own = [own, &[]].into_iter().find(|own| self.admits(own) && other.admits(own))?;
        Some(Condition::new(self.versions.with(Some(other.versions)), own))
    }

    /// One for the reader with the versions `own`, if this admits it, and the key has gained a version that is not among those.
    pub fn with_unseen(&self, version: Undecided, own: &[Timestamp]) -> Option<Box<Condition>> {
        (self.admits(own) && version.own(own).is_none()).then(|| Condition::new(version.with(Some(self.versions)), own))
    }

    /// If it admits a reader with the versions `own`, it admits one with the first `kept` instead. The keys of the others must be cut out.
    pub fn roll_back(&mut self, own: &[Timestamp], kept: usize) {
        if self.has_own() && self.admits(own) {
            self.own = self.versions.own(&own[..kept]);
            self.versions.has_seen &= self.own.is_some();
        }
    }

    /// Whether a reader with these provisional versions sees the same ones.
    fn admits(&self, own: &[Timestamp]) -> bool {
        self.versions.own(own).map_or(self.is_shared(), |own| Some(own) == self.own)
    }

    /// Looks at the decisions since the last call. The keys of the commits of versions later than `cut_after` are cut out already.
    fn check(&mut self, provisional: &Provisional, cut_after: Timestamp) -> Verdict {
        let Undecided { oldest, newest, checked, .. } = self.versions;
        if provisional.decided_after(oldest..=newest, checked) != Decided::Nothing {
            let is_open = |version| provisional.get(version) == Some(Resolution::Open);
            let mut versions = provisional.within(oldest, newest);
            // A rollback changes nothing for the readers that did not see its versions, and takes a transaction's last ones first.
            let has_own_ended = || self.own.is_none_or(|(_, last)| !is_open(last));
            if self.versions.may_have_commit_up_to(cut_after, provisional) || !self.is_shared() && has_own_ended() {
                return Verdict::Broken;
            } else if self.is_shared() && !versions.by_ref().take(VERSIONS_LOOKED_AT).any(is_open) {
                return if versions.next().is_none() { Verdict::Needless } else { Verdict::Broken };
            }
        }
        self.versions.checked = provisional.last_decision();
        Verdict::Holds
    }
}

/// False once a decision may have brought rows. A condition that is no longer needed is removed.
#[inline]
pub fn holds(condition: &mut Option<Box<Condition>>, provisional: &Provisional) -> bool {
    holds_if_cut(condition, provisional, |_| Timestamp::MAX)
}

/// The same for keys of an index, none of which is among those that `decisions` lists as committed.
pub fn outlasts(
    condition: &mut Option<Box<Condition>>,
    decisions: &Decisions,
    index: u64,
    provisional: &Provisional,
) -> bool {
    holds_if_cut(condition, provisional, |checked| decisions.listed_after(index, checked))
}

#[inline]
fn holds_if_cut(
    condition: &mut Option<Box<Condition>>,
    provisional: &Provisional,
    cut_after: impl FnOnce(u64) -> Timestamp,
) -> bool {
    let check = |condition: &mut Box<Condition>| condition.check(provisional, cut_after(condition.versions.checked));
    let Some(verdict) = condition.as_mut().map(check) else { return true };
    condition.take_if(|_| verdict == Verdict::Needless);
    verdict != Verdict::Broken
}

/// Whether it holds, and admits a reader with these provisional versions.
#[inline]
pub fn serves(condition: &mut Option<Box<Condition>>, own: &[Timestamp], provisional: &Provisional) -> bool {
    holds(condition, provisional) && condition.as_ref().is_none_or(|condition| condition.admits(own))
}

/// What decisions have done to a condition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Holds,
    /// All its versions were rolled back, or cut out.
    Needless,
    /// Its gap may have rows now.
    Broken,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An earlier statement of the transaction does not see its deletes either.
    #[test]
    fn a_joined_or_extended_condition_gains_no_reader() {
        let (provisional, own) = (Provisional::default(), [Timestamp(5), Timestamp(20)]);
        let shared = Condition::new(Undecided::of(Timestamp(10), false, &provisional), &own);
        let private = Condition::new(Undecided::of(Timestamp(20), true, &provisional), &own);
        for joined in [shared.joined(&private, &own), private.joined(&shared, &own)] {
            assert_eq!([2, 1, 0].map(|seen| joined.as_ref().unwrap().admits(&own[..seen])), [true, false, false]);
        }
        let other = Undecided::of(Timestamp(30), false, &provisional);
        assert_eq!([2, 1].map(|seen| private.with_unseen(other, &own[..seen]).is_some()), [true, false]);
    }
}
