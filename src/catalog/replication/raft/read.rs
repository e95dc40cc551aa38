//! Reads by read index, as a leader keeps them: a round of heartbeats shows that it still led when they had come in.
//!
//! One round is under way at a time; reads that come meanwhile share the next. A lost round is sent again with the
//! heartbeats. A lease, where it is on, makes a round good for the reads of some ticks.

use super::{
    entry::{Index, ReplicaId, Term},
    group::{Group, Role},
};

/// A read: who asked, and what that replica's driver knows it by.
pub(super) type Read = (ReplicaId, u64);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Not part of a round yet.
    waiting: Vec<Read>,
    /// Part of the round under way.
    asked: Vec<Read>,
    asked_round: u64,
    /// What was committed when that round began.
    asked_index: Index,
    /// The last round that was begun. Heartbeats carry it.
    pub round: u64,
}

impl Reads {
    pub fn len(&self) -> usize {
        self.waiting.len() + self.asked.len()
    }

    pub fn push(&mut self, read: Read) {
        self.waiting.push(read);
    }

    /// Begins a round for the reads that wait, unless one is under way. Tells whether it did.
    pub fn begin(&mut self, commit: Index) -> bool {
        if self.waiting.is_empty() || !self.asked.is_empty() {
            return false;
        }
        self.round += 1;
        self.asked_round = self.round;
        self.asked_index = commit;
        std::mem::swap(&mut self.asked, &mut self.waiting);
        true
    }

    /// A majority has answered a round: gives the reads of rounds up to it, and their index.
    pub fn confirmed(&mut self, round: u64) -> (Index, Vec<Read>) {
        let done = !self.asked.is_empty() && round >= self.asked_round;
        (self.asked_index, if done { std::mem::take(&mut self.asked) } else { Vec::new() })
    }

    /// All reads, to be failed.
    pub fn drain(&mut self) -> impl Iterator<Item = Read> {
        std::mem::take(&mut self.asked).into_iter().chain(std::mem::take(&mut self.waiting))
    }
}

impl Group {
    /// Whether a read needs no round, because this replica leads `term` and is a majority, alone or with one follower that was in
    /// the same term after the read had begun.
    ///
    /// A round proves no more than that: a majority was in this term after the read had begun. A later leader needs the vote of one
    /// of them, and a replica that has voted never returns to an earlier term. So none had been elected when the read began. A sole
    /// voter stays a majority until it appends another membership itself.
    pub fn leads_with(&self, term: Term, follower: Option<(ReplicaId, Term)>) -> bool {
        let (Role::Leader(leader), core) = (&self.role, &self.core) else { return false };
        let is_in_term = |id: ReplicaId| id == core.id || follower == Some((id, term));
        core.term == term
            && core.log.commit() >= leader.noop.max(core.members.current_index())
            && core.membership().agreed(|id| is_in_term(id).into()) == 1
    }

    /// For reads that have waited long: a [narrow round](super::Options::narrow_rounds) is sent to all followers.
    pub fn widen_round(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.widen_round(&mut self.core);
        }
    }

    /// The next round of reads tells all followers what is committed. They are read, so none is a spare for a while.
    pub fn widen_next_round(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.is_next_round_wide = true;
            leader.deferral.pause();
        }
    }

    /// Whether the entries that this replica has applied make it a voter.
    pub fn is_applied_voter(&self) -> bool {
        self.core.members.at(self.core.log.applied()).is_voter(self.core.id)
    }
}

/// The time for which a majority has promised to elect nobody else.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// Ticks since this leader was elected, while it was awake; or what a clock has shown, if that is more.
    now: u64,
    /// The round that is to renew it, and when it began.
    asked: Option<(u64, u64)>,
    until: u64,
    /// It asked somebody to take over, which may happen at any time from then on.
    void: bool,
}

impl Lease {
    pub fn tick(&mut self) {
        self.now += 1;
    }

    pub fn show_clock(&mut self, ticks: u64) {
        self.now = self.now.max(ticks);
    }

    pub fn holds(&self) -> bool {
        !self.void && self.now < self.until
    }

    /// Whether a new round should be begun to renew it.
    pub fn asks(&self) -> bool {
        self.asked.is_none()
    }

    pub fn ask(&mut self, round: u64) {
        self.asked = Some((round, self.now));
    }

    /// A majority has answered a round. Their clocks may be quicker by a tenth than this one, and this count may be a tick ahead.
    pub fn confirmed(&mut self, round: u64, election_ticks: u32) {
        if let Some((asked, since)) = self.asked
            && round >= asked
        {
            self.until = since + u64::from(election_ticks) * 3 / 4;
            self.asked = None;
        }
    }

    pub fn void(&mut self) {
        self.void = true;
    }

    /// Ends it until it is renewed: while a group sleeps, no tick is counted.
    pub fn end(&mut self) {
        self.until = 0;
        self.asked = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_runs_out_while_its_process_stands_still() {
        let mut lease = Lease::default();
        lease.show_clock(100);
        lease.ask(1);
        lease.confirmed(1, 10);
        assert!(lease.holds());
        lease.ask(2);
        lease.show_clock(110);
        assert!(!lease.holds(), "no tick has come, but the others may have elected somebody");
        lease.confirmed(2, 10);
        assert!(!lease.holds(), "answers that have waited meanwhile are as old");
    }
}
