//! What a batch of multi-leader writes has beyond other batches: quorums, and the sessions of its users.
//!
//! A last-write-wins write needs only the clock of its session, so a batch carries the latest of these and no tokens. The response has
//! one token for each operation, which the driver adds to the sessions of that operation's writes.

use super::unexpected;
use crate::{
    base::session::SessionToken,
    error::{Effect, Error, Result},
    transport::kv::{self, BatchOperation, Request},
};

/// The options that all writes of a batch share.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Quorums {
    write: String,
    read: String,
    sloppy: Option<bool>,
}

impl Quorums {
    pub fn of(request: &Request) -> Quorums {
        Quorums { write: request.write_quorum.clone(), read: request.read_quorum.clone(), sloppy: request.sloppy }
    }

    pub fn are_those_of(&self, request: &Request) -> bool {
        self.write == request.write_quorum && self.read == request.read_quorum && self.sloppy == request.sloppy
    }

    /// Completes a `WriteBatch` for users whose latest clock is this one.
    pub fn add_to(&self, request: &mut Request, clock: u64) {
        (request.write_quorum, request.read_quorum) = (self.write.clone(), self.read.clone());
        request.sloppy = self.sloppy;
        request.batch_clock = Some(clock);
    }
}

/// An operation in the response to a batch.
pub(super) struct Replicated {
    operation: BatchOperation,
    token: Result<SessionToken>,
}

impl Replicated {
    pub fn new(operation: BatchOperation) -> Replicated {
        Replicated { token: operation.session.parse(), operation }
    }

    pub fn has_item(&self, place: usize) -> bool {
        u8::try_from(place).is_ok_and(|place| self.operation.items.contains(&place))
    }

    /// The receipt and token that one of its writes would have had as a single call with the token `sent`.
    pub fn response(&self, timestamp: u64, sent: &str) -> Result<(kv::Receipt, String)> {
        let mut session =
            if sent.is_empty() { SessionToken::default() } else { sent.parse().map_err(|_| invalid_token())? };
        session.merge(self.token.as_ref().map_err(|_| invalid_token())?);
        let BatchOperation { ref op_id, acks, hinted, .. } = self.operation;
        let receipt = kv::Receipt { timestamp, op_id: op_id.clone(), acks, hinted, state: None };
        Ok((receipt, session.to_string()))
    }
}

fn invalid_token() -> Error {
    unexpected("a session token that is not valid").with_effect(Effect::Unknown)
}
