//! Elections: who may be voted for, and when one is won or lost.

use super::core::Core;
use super::entry::{EntryId, ReplicaId, Term};
use super::membership::Membership;
use super::message::Body;

/// Answers to one candidacy.
#[derive(Debug, Default)]
pub(super) struct Votes {
    answers: Vec<(ReplicaId, bool)>,
}

/// How a candidacy stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tally {
    Won,
    Open,
    Lost,
}

impl Votes {
    /// Counts a voter's first answer.
    pub fn count(&mut self, membership: &Membership, from: ReplicaId, granted: bool) -> Tally {
        if membership.is_voter(from) && !self.answers.iter().any(|(id, _)| *id == from) {
            self.answers.push((from, granted));
        }
        let said = |id: ReplicaId, granted: bool| self.answers.contains(&(id, granted));
        if membership.agreed(|id| u64::from(said(id, true))) == 1 {
            Tally::Won
        } else if membership.agreed(|id| u64::from(!said(id, false))) == 0 {
            Tally::Lost
        } else {
            Tally::Open
        }
    }
}

impl Core {
    /// Asks all other voters whether they would vote for this replica in the next term.
    pub fn ask_pre_votes(&mut self) {
        let (term, last) = (Term(self.term.0 + 1), self.log.last());
        for id in self.other_voters() {
            self.send_in(term, id, Body::PreVote { last });
        }
    }

    /// Enters the next term and asks all voters, itself included, for their votes. They go out, and its own counts,
    /// once its vote and the log that it boasts are durable.
    pub fn ask_votes(&mut self, transfer: bool) {
        self.enter_term(Term(self.term.0 + 1));
        self.vote_for(self.id);
        let last = self.log.last();
        for id in self.other_voters() {
            self.send_when_durable(id, Body::Vote { last, transfer });
        }
        self.send_when_durable(self.id, Body::VoteAnswer { granted: true });
    }

    fn other_voters(&self) -> Vec<ReplicaId> {
        let membership = self.membership();
        membership.replicas().filter(|id| *id != self.id && membership.is_voter(*id)).collect()
    }

    /// Whether its vote in this term is free, or given to this replica already.
    fn may_vote_for(&self, id: ReplicaId) -> bool {
        self.vote == Some(id) || (self.vote.is_none() && self.leader.is_none())
    }

    pub fn on_pre_vote(&mut self, from: ReplicaId, term: Term, last: EntryId) {
        if (term > self.term || self.may_vote_for(from)) && last >= self.log.last() {
            self.send_in(term, from, Body::PreVoteAnswer { granted: true });
        } else {
            self.send(from, Body::PreVoteAnswer { granted: false });
        }
    }

    /// Members vote whether or not their own log says that they may: it may be behind.
    pub fn on_vote(&mut self, from: ReplicaId, last: EntryId) {
        if self.may_vote_for(from) && last >= self.log.last() {
            self.vote_for(from);
            self.reset_timer();
            self.send_when_durable(from, Body::VoteAnswer { granted: true });
        } else {
            self.send(from, Body::VoteAnswer { granted: false });
        }
    }
}
