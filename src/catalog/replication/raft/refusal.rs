//! Why a group does not take a request, and what a client is told of it if nobody can help.

use super::entry::ReplicaId;
use crate::base::sqlstate::SqlState;
use crate::error::Error;

/// Why a request was not taken; nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another replica leads, or none does that is known.
    #[error("this replica does not lead")]
    NotLeader { leader: Option<ReplicaId> },
    /// Another replica is about to take over.
    #[error("leadership is being transferred")]
    Transferring,
    /// Too much waits to be committed.
    #[error("too many entries wait to be replicated")]
    Overloaded,
    /// A single proposal is larger than the log takes.
    #[error("the entry is too large")]
    TooLarge,
    /// A change of members is under way, or the leader is too new to know.
    #[error("a change of members is under way")]
    MembershipBusy,
    /// The change makes no membership, or the same one.
    #[error("the change of members makes no sense")]
    MembershipInvalid,
    /// Only a voter, and another one, can take over.
    #[error("the replica cannot lead")]
    NotAVoter,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        let state = match refusal {
            Refusal::NotLeader { .. } | Refusal::Transferring => SqlState::SERIALIZATION_FAILURE,
            Refusal::Overloaded => SqlState::INSUFFICIENT_RESOURCES,
            Refusal::TooLarge => SqlState::PROGRAM_LIMIT_EXCEEDED,
            Refusal::MembershipBusy => SqlState::OBJECT_IN_USE,
            Refusal::MembershipInvalid | Refusal::NotAVoter => SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        };
        let error = Error::new(state, refusal.to_string());
        match refusal {
            Refusal::TooLarge | Refusal::MembershipInvalid | Refusal::NotAVoter => error,
            _ => error.with_hint("Nothing was done: try again."),
        }
    }
}
