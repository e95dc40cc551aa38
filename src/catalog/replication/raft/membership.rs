//! Who belongs to a group, what a majority is, and how one set of members becomes another.
//!
//! While voters change by more than one, decisions need a majority of the old and of the new voters (joint consensus).
//! Learners receive the log and decide nothing. Nothing here knows about logs or leaders.

use super::entry::{Index, ReplicaId};
use super::refusal::Refusal;
use crate::base::limits::RAFT_REPLICAS_MAX;
use std::sync::Arc;

/// The members of a group. Each list is sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub voters: Vec<ReplicaId>,
    /// The voters before, while a change of several is under way; else empty.
    pub outgoing: Vec<ReplicaId>,
    /// They may be among `outgoing` while a voter is made a learner.
    pub learners: Vec<ReplicaId>,
}

/// A step from one membership to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Also makes a learner a voter.
    AddVoter(ReplicaId),
    /// Also makes a voter a learner.
    AddLearner(ReplicaId),
    Remove(ReplicaId),
}

fn insert(list: &mut Vec<ReplicaId>, id: ReplicaId) {
    if let Err(at) = list.binary_search(&id) {
        list.insert(at, id);
    }
}

fn remove(list: &mut Vec<ReplicaId>, id: ReplicaId) {
    list.retain(|other| *other != id);
}

fn is_sorted(list: &[ReplicaId]) -> bool {
    list.windows(2).all(|pair| pair[0] < pair[1])
}

impl Membership {
    /// Members in any order.
    pub fn new(voters: &[ReplicaId], learners: &[ReplicaId]) -> Membership {
        let mut membership = Membership::default();
        voters.iter().for_each(|id| insert(&mut membership.voters, *id));
        learners.iter().for_each(|id| insert(&mut membership.learners, *id));
        membership
    }

    /// Whether it is one that a group can have: some voters, sorted lists, nobody twice, not too many.
    pub fn is_sound(&self) -> bool {
        !self.voters.is_empty()
            && [&self.voters, &self.outgoing, &self.learners].iter().all(|list| is_sorted(list))
            && self.learners.iter().all(|id| self.voters.binary_search(id).is_err())
            && self.len() <= RAFT_REPLICAS_MAX
    }

    /// Whether decisions need two majorities.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the replica decides.
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.binary_search(&id).is_ok() || self.outgoing.binary_search(&id).is_ok()
    }

    /// Whether the replica receives the log.
    pub fn contains(&self, id: ReplicaId) -> bool {
        self.is_voter(id) || self.learners.binary_search(&id).is_ok()
    }

    /// Everybody, each once.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaId> {
        let outgoing = self.outgoing.iter().filter(|id| self.voters.binary_search(id).is_err());
        let decides = |id: &ReplicaId| self.outgoing.binary_search(id).is_ok();
        let learners = self.learners.iter().filter(move |id| !decides(id));
        self.voters.iter().chain(outgoing).chain(learners).copied()
    }

    /// Entries of all lists together.
    pub fn len(&self) -> usize {
        self.voters.len() + self.outgoing.len() + self.learners.len()
    }

    /// Whether nobody belongs to it.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The greatest value that a majority has reached; of both sets of voters, while there are two.
    pub fn agreed(&self, value_of: impl Fn(ReplicaId) -> u64) -> u64 {
        let agreed = majority(&self.voters, &value_of);
        if self.is_joint() { agreed.min(majority(&self.outgoing, &value_of)) } else { agreed }
    }

    /// What it becomes by some changes: joint, if more than one voter comes or goes.
    pub fn changed(&self, changes: &[Change]) -> Result<Membership, Refusal> {
        let mut next = self.clone();
        for change in changes {
            let (Change::AddVoter(id) | Change::AddLearner(id) | Change::Remove(id)) = *change;
            remove(&mut next.voters, id);
            remove(&mut next.learners, id);
            match change {
                Change::AddVoter(_) => insert(&mut next.voters, id),
                Change::AddLearner(_) => insert(&mut next.learners, id),
                Change::Remove(_) => {}
            }
        }
        let lacks = |list: &[ReplicaId], id: &ReplicaId| list.binary_search(id).is_err();
        let come = next.voters.iter().filter(|id| lacks(&self.voters, id)).count();
        let gone = self.voters.iter().filter(|id| lacks(&next.voters, id)).count();
        if come + gone > 1 {
            next.outgoing.clone_from(&self.voters);
        }
        if self.is_joint() || !next.is_sound() || next == *self {
            return Err(Refusal::MembershipInvalid);
        }
        Ok(next)
    }

    /// What it becomes once the new voters are known to have taken over.
    pub fn left(&self) -> Membership {
        Membership { outgoing: Vec::new(), ..self.clone() }
    }
}

fn majority(voters: &[ReplicaId], value_of: impl Fn(ReplicaId) -> u64) -> u64 {
    let mut values = [0; RAFT_REPLICAS_MAX];
    let count = voters.len().min(values.len());
    for (value, id) in values.iter_mut().zip(voters) {
        *value = value_of(*id);
    }
    let values = &mut values[..count];
    values.sort_unstable();
    values.get(count.wrapping_sub(count / 2 + 1)).copied().unwrap_or(0)
}

/// The memberships in a log: that of the compaction point, and those of entries behind it.
#[derive(Clone, Debug)]
pub(super) struct History {
    base: Arc<Membership>,
    later: Vec<(Index, Arc<Membership>)>,
}

impl History {
    pub fn new(base: Arc<Membership>) -> History {
        History { base, later: Vec::new() }
    }

    /// The one in force: the latest, committed or not.
    pub fn current(&self) -> &Arc<Membership> {
        self.later.last().map_or(&self.base, |(_, membership)| membership)
    }

    /// Where the one in force stands in the log; 0 if no entry is left of it.
    pub fn current_index(&self) -> Index {
        self.later.last().map_or(Index(0), |(index, _)| *index)
    }

    /// The one in force at a place.
    pub fn at(&self, index: Index) -> &Arc<Membership> {
        let found = self.later.iter().rev().find(|(from, _)| *from <= index);
        found.map_or(&self.base, |(_, membership)| membership)
    }

    /// Whether a replica decides by the one in force, or would if what is not known to be committed were taken back.
    /// A voter that is to go may be the only one whose log can win the election that commits its going.
    pub fn may_lead(&self, id: ReplicaId, commit: Index) -> bool {
        let open = self.later.iter().filter(|(index, _)| *index > commit).map(|(_, membership)| membership);
        self.at(commit).is_voter(id) || open.into_iter().any(|membership| membership.is_voter(id))
    }

    pub fn push(&mut self, index: Index, membership: Arc<Membership>) {
        self.later.push((index, membership));
    }

    /// Takes back what stood at `from` and behind; tells whether there was any.
    pub fn truncate(&mut self, from: Index) -> bool {
        let before = self.later.len();
        self.later.retain(|(index, _)| *index < from);
        self.later.len() < before
    }

    /// Forgets what lies before a new compaction point.
    pub fn compact(&mut self, to: Index) {
        self.base = self.at(to).clone();
        self.later.retain(|(index, _)| *index > to);
    }
}
