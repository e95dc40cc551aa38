//! Lets a gap have the versions of open transactions. Its keys are then dead only until one of these is committed, and only for the readers
//! that see the same ones: a transaction sees its own inserts and deletes, and no other reader does.
//!
//! A transaction may have a version for each of its statements, so they are kept as a range of timestamps and a set of transactions.

use super::spilled_keys::Decisions;
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::{Decided, Provisional, Resolution, Retention, WriterSet};
use std::rc::Rc;

/// After a decision, a shared gap whose time begins with so many decided versions is rather found again.
const VERSIONS_LOOKED_AT: usize = 1024;
/// A tree may have very many conditions, so it checks those that a decision cannot change only at one of about so many notices. It must
/// do so while it still knows the decisions since their last check.
pub const NOTICES_APART: usize = 16;

/// The provisional versions that a reader sees because its transaction has written them.
#[derive(Clone, Default)]
pub struct Own {
    /// See `View::own`.
    pub versions: Rc<[Timestamp]>,
    writer: WriterSet,
}

impl Own {
    #[inline]
    pub fn new(versions: Rc<[Timestamp]>, retention: &Retention) -> Own {
        let writer = versions.first().map(|first| retention.provisional.borrow().writers().of(*first));
        Own { versions, writer: writer.unwrap_or_default() }
    }

    /// Those that are left after a rollback to a savepoint.
    pub fn first(&self, kept: usize) -> Own {
        Own { versions: self.versions[..kept].into(), writer: self.writer }
    }

    /// Those that are older than a version.
    pub fn before(&self, version: Timestamp) -> Own {
        self.first(self.versions.partition_point(|own| *own < version))
    }
}

/// Provisional versions that were open when a scan passed them.
#[derive(Clone, Copy)]
pub struct Undecided {
    oldest: Timestamp,
    pub newest: Timestamp,
    pub writers: WriterSet,
    /// The number of a decision up to which none was committed.
    pub checked: u64,
    /// Some are deletes of the reader's own transaction, and some are not.
    pub has_seen: bool,
    pub has_unseen: bool,
}

impl Undecided {
    /// The version must be open.
    pub fn of(version: Timestamp, is_seen: bool, provisional: &Provisional) -> Undecided {
        let (writers, checked) = (provisional.writers().of(version), provisional.last_decision());
        Undecided { oldest: version, newest: version, writers, checked, has_seen: is_seen, has_unseen: !is_seen }
    }

    /// Stands for all that a reader has not seen, of which none was committed up to the decision `checked`.
    pub fn any(checked: u64, provisional: &Provisional) -> Undecided {
        // A version that is no longer registered is decided, and its decision may be later than `checked`.
        let newest = if checked == provisional.last_decision() { provisional.newest() } else { Timestamp::MAX };
        Undecided {
            oldest: Timestamp::MIN,
            newest,
            writers: WriterSet::UNKNOWN,
            checked,
            has_seen: false,
            has_unseen: true,
        }
    }

    /// Whether one of them that is not later than `last` may have been committed.
    pub fn may_have_commit_up_to(&self, last: Timestamp, provisional: &Provisional) -> bool {
        let versions = self.oldest..=self.newest.min(last);
        !versions.is_empty() && provisional.decided_after(versions, self.writers, self.checked) == Decided::Commit
    }

    /// Adds these to others.
    pub fn with(self, others: Option<Undecided>) -> Undecided {
        others.map_or(self, |others| Undecided {
            oldest: self.oldest.min(others.oldest),
            newest: self.newest.max(others.newest),
            writers: self.writers | others.writers,
            checked: self.checked.min(others.checked),
            has_seen: self.has_seen || others.has_seen,
            has_unseen: self.has_unseen || others.has_unseen,
        })
    }

    /// Whether their range and their writers have those of the others.
    pub fn covers(&self, others: &Undecided) -> bool {
        self.oldest <= others.oldest && others.newest <= self.newest && self.writers.has_all(others.writers)
    }

    /// The count and the last of a reader's own versions in the range. These tell which ones it sees. `None` if it surely sees none.
    fn own(&self, own: &Own) -> Option<(usize, Timestamp)> {
        let own = &Some(own).filter(|own| own.writer.may_overlap(self.writers))?.versions;
        let within = &own[own.partition_point(|at| *at < self.oldest)..own.partition_point(|at| *at <= self.newest)];
        Some((within.len(), *within.last()?))
    }
}

/// What a gap with undecided versions requires of its readers.
#[derive(Clone)]
pub struct Condition {
    pub versions: Undecided,
    /// Those of the reader that has found the gap. If its transaction is not known, they may all lie outside it.
    own: Option<(usize, Timestamp)>,
}

impl Condition {
    /// `own` are the provisional versions of the reader that has found the gap.
    pub fn new(versions: Undecided, own: &Own) -> Box<Condition> {
        Box::new(Condition { versions, own: versions.own(own) })
    }

    /// One for the readers that see none of the versions.
    pub fn shared(versions: Undecided) -> Box<Condition> {
        Box::new(Condition { versions, own: None })
    }

    /// Whether it admits the readers without provisional versions, and not just one transaction.
    pub fn is_shared(&self) -> bool {
        !self.versions.has_seen
    }

    /// Whether the reader that has found the gap may have written some of them.
    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// One that stands for both, if both admit the reader with the versions `own`. Any other join could cost that reader a gap.
    pub fn joined(&self, other: &Condition, own: &Own) -> Option<Box<Condition>> {
        (self.admits(own) && other.admits(own)).then(|| Condition::new(self.versions.with(Some(other.versions)), own))
    }

    /// One for the reader with the versions `own`, if this admits it, and the key has gained a version that is not among those.
    pub fn with_unseen(&self, version: Undecided, own: &Own) -> Option<Box<Condition>> {
        (self.admits(own) && version.own(own).is_none()).then(|| Condition::new(version.with(Some(self.versions)), own))
    }

    /// If it admits a reader with the versions `own`, it admits one with those `kept` instead. The keys of the others must be cut out.
    pub fn roll_back(&mut self, own: &Own, kept: &Own) {
        if self.has_own() && self.admits(own) {
            self.own = self.versions.own(kept);
            self.versions.has_seen &= self.own.is_some();
        }
    }

    /// Whether a reader with these provisional versions sees the same ones.
    fn admits(&self, own: &Own) -> bool {
        self.versions.own(own).map_or(self.is_shared(), |own| Some(own) == self.own)
    }

    /// Passes the notices before this one, if it was left out of them and they do not concern it; see [`NOTICES_APART`].
    pub fn catch_up(&mut self, decisions: &Decisions, provisional: &Provisional) {
        let Undecided { oldest, newest, writers, checked, .. } = self.versions;
        if checked < decisions.after
            && provisional.decided_between(oldest..=newest, writers, (checked, decisions.after)) == Decided::Nothing
        {
            self.versions.checked = decisions.after;
        }
    }

    /// Looks at the decisions since the last call. The keys of the commits of versions later than `cut_after` are cut out already.
    fn check(&mut self, provisional: &Provisional, cut_after: Timestamp) -> Verdict {
        let Undecided { oldest, newest, writers, checked, .. } = self.versions;
        // Otherwise a gap that outlasts many transactions would come to exclude all.
        let open_writers = provisional.writers().still_open(writers);
        if provisional.decided_after(oldest..=newest, writers, checked) != Decided::Nothing {
            let is_open = |version| provisional.get(version) == Some(Resolution::Open);
            let mut versions = provisional.within(oldest, newest);
            // A rollback changes nothing for the readers that did not see its versions, and takes a transaction's last ones first.
            let has_own_ended = || self.own.is_none_or(|(_, last)| !is_open(last));
            if self.versions.may_have_commit_up_to(cut_after, provisional) || !self.is_shared() && has_own_ended() {
                return Verdict::Broken;
            } else if self.is_shared()
                && !open_writers.is_empty()
                && !versions.by_ref().take(VERSIONS_LOOKED_AT).any(is_open)
            {
                return if versions.next().is_none() { Verdict::Needless } else { Verdict::Broken };
            }
        }
        (self.versions.writers, self.versions.checked) = (open_writers, provisional.last_decision());
        if self.is_shared() && open_writers.is_empty() { Verdict::Needless } else { Verdict::Holds }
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
    condition.iter_mut().for_each(|condition| condition.catch_up(decisions, provisional));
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

/// Must precede a change that adds versions to a condition. If it was left out of notices, their commits could pass for those of the
/// new versions, whose transaction may have got the same bit since. One that no longer holds stays that way.
pub fn refresh(condition: &mut Option<Box<Condition>>, provisional: &Provisional) {
    holds(condition, provisional);
}

/// Whether it holds, and admits a reader with these provisional versions.
#[inline]
pub fn serves(condition: &mut Option<Box<Condition>>, own: &Own, provisional: &Provisional) -> bool {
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
    use crate::{base::ids::TransactionId, storage::lsm::cursor::spilled_keys::SpilledKeys};

    /// An earlier statement of the transaction does not see its deletes either.
    #[test]
    fn a_joined_or_extended_condition_gains_no_reader() {
        let own = Own::new([Timestamp(5), Timestamp(20)].into(), &Retention::default());
        let provisional = Provisional::default();
        let shared = Condition::new(Undecided::of(Timestamp(10), false, &provisional), &own);
        let private = Condition::new(Undecided::of(Timestamp(20), true, &provisional), &own);
        for joined in [shared.joined(&private, &own), private.joined(&shared, &own)] {
            assert_eq!([2, 1, 0].map(|seen| joined.as_ref().unwrap().admits(&own.first(seen))), [true, false, false]);
        }
        let other = Undecided::of(Timestamp(30), false, &provisional);
        assert_eq!([2, 1].map(|seen| private.with_unseen(other, &own.first(seen)).is_some()), [true, false]);
    }

    /// The notice of that commit has listed its key, and a later one does not list it again.
    #[test]
    fn a_condition_that_has_missed_the_notice_of_its_commit_does_not_outlast_the_next() {
        for (committed, stays) in [(10, false), (11, true)] {
            let (mut provisional, mut spilled) = (Provisional::default(), SpilledKeys::default());
            (10..13).for_each(|at| provisional.open(Timestamp(at), TransactionId(at)));
            let mut condition = Some(Condition::shared(Undecided::of(Timestamp(10), false, &provisional)));
            let [_, decisions] = [committed, 12].map(|at| {
                provisional.set(Timestamp(at), Resolution::Committed(Timestamp(at + 10)));
                spilled.take_decided(&provisional)
            });
            assert_eq!(outlasts(&mut condition, &decisions, 0, &provisional), stays);
        }
    }

    #[test]
    fn a_range_stands_only_for_the_versions_of_its_writers() {
        let mut provisional = Provisional::default();
        [(10, 1), (11, 2), (12, 1)].into_iter().for_each(|(at, id)| provisional.open(Timestamp(at), TransactionId(id)));
        let [first, other, last] = [10, 11, 12].map(|at| Undecided::of(Timestamp(at), false, &provisional));
        let (both, any) = (first.with(Some(last)), Undecided::any(0, &provisional));
        assert!(both.covers(&last) && !both.covers(&other));
        provisional.set(Timestamp(11), Resolution::Committed(Timestamp(13)));
        assert_eq!(
            [both, other, any].map(|it| it.may_have_commit_up_to(Timestamp::MAX, &provisional)),
            [false, true, true]
        );
    }
}
