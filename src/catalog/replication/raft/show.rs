//! How replicas and messages look to people: `n1 leader@2 commit 5 [3@2..6@2]`, `n1→n2 @2 append 5@2 +1 commit 5`.

use super::entry::{Entry, EntryId, Payload, ReplicaId};
use super::group::{Group, RoleName};
use super::membership::Membership;
use super::message::{Body, Message};
use std::fmt::{Display, Formatter, Result};

impl Display for ReplicaId {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "n{}", self.node)?;
        if self.incarnation > 0 { write!(f, ".{}", self.incarnation) } else { Ok(()) }
    }
}

impl Display for EntryId {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}@{}", self.index.0, self.term.0)
    }
}

impl Display for Membership {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let names = |list: &[ReplicaId]| list.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        write!(f, "({})", names(&self.voters))?;
        if self.is_joint() {
            write!(f, "&({})", names(&self.outgoing))?;
        }
        if self.learners.is_empty() { Ok(()) } else { write!(f, " learners ({})", names(&self.learners)) }
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match &self.payload {
            Payload::Noop => write!(f, "{} noop", self.id),
            Payload::Command(bytes) => write!(f, "{} {}", self.id, bytes.escape_ascii()),
            Payload::Membership(membership) => write!(f, "{} {membership}", self.id),
        }
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}→{} @{} ", self.from, self.to, self.term.0)?;
        let verdict = |granted: &bool| if *granted { "granted" } else { "refused" };
        match &self.body {
            Body::PreVote { last } => write!(f, "pre-vote? last {last}"),
            Body::PreVoteAnswer { granted } => write!(f, "pre-vote {}", verdict(granted)),
            Body::Vote { last, transfer } => write!(f, "vote? last {last}{}", if *transfer { " transfer" } else { "" }),
            Body::VoteAnswer { granted } => write!(f, "vote {}", verdict(granted)),
            Body::Append { previous, commit, entries, .. } => {
                write!(f, "append after {previous} commit {}", commit.0)?;
                entries.iter().try_for_each(|entry| write!(f, " [{entry}]"))
            }
            Body::AppendAccepted { last } => write!(f, "accepted to {}", last.0),
            Body::AppendRefused { previous, hint } => write!(f, "refused after {}, hint {hint}", previous.0),
            Body::Heartbeat { commit, round } => write!(f, "heartbeat commit {} round {round}", commit.0),
            Body::HeartbeatAnswer { round } => write!(f, "heartbeat answer round {round}"),
            Body::Sleep { last } => write!(f, "sleep at {last}"),
            Body::Awake => write!(f, "awake"),
            Body::Install(snapshot) => write!(f, "snapshot {} {}", snapshot.id, snapshot.membership),
            Body::TimeoutNow => write!(f, "timeout now"),
            Body::ReadIndex { context } => write!(f, "read {context}?"),
            Body::ReadIndexAnswer { context, index: Some(index) } => write!(f, "read {context} at {}", index.0),
            Body::ReadIndexAnswer { context, index: None } => write!(f, "read {context} failed"),
        }
    }
}

impl Display for RoleName {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            RoleName::Follower => "follower",
            RoleName::PreCandidate => "pre-candidate",
            RoleName::Candidate => "candidate",
            RoleName::Leader => "leader",
        })
    }
}

impl Display for Group {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let status = self.status();
        write!(f, "{} {}@{}", self.core.id, status.role, status.term.0)?;
        match status.leader {
            Some(leader) if leader != self.core.id => write!(f, " of {leader}")?,
            _ => {}
        }
        write!(f, " last {} commit {} applied {}", status.last, status.commit.0, status.applied.0)?;
        if status.base.index.0 > 0 {
            write!(f, " base {}", status.base)?;
        }
        if status.asleep { write!(f, " asleep") } else { Ok(()) }
    }
}
