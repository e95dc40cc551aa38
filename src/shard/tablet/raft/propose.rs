//! Proposes the records of a leader's transactions to its Raft group.

use super::Replica;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    replication::raft::{self, Term},
    storage::reserve::ReserveUse,
    txn,
};
use bytes::Bytes;
use std::{
    cell::Cell,
    rc::{Rc, Weak},
};

/// How the journal of a replica reaches its group.
pub struct Proposer {
    pub replica: Weak<Replica>,
    pub term: Term,
    pub push: Box<dyn Fn()>,
    pub replicas: super::WeakReplicas,
    /// Whether the disk of any node is full.
    pub is_space_short: Rc<Cell<bool>>,
}

impl txn::Group for Proposer {
    fn propose(&self, record: Vec<u8>) -> Result<u64> {
        let replica = self.replica.upgrade().ok_or_else(|| refused(raft::Refusal::NotLeader { leader: None }))?;
        // The group may have lost and won an election since. A record may build on earlier ones, which that term need not have.
        if replica.group.borrow().status().term != self.term {
            return Err(refused(raft::Refusal::NotLeader { leader: None }));
        }
        let proposed = replica.group.borrow_mut().propose_held(Bytes::from(record)).map_err(refused)?;
        Ok(proposed.index.0)
    }

    fn hurry(&self) {
        if let Some(replica) = self.replica.upgrade() {
            replica.group.borrow_mut().release();
        }
        (self.push)();
    }

    fn check_reserve(&self, from: ReserveUse) -> Result<()> {
        let owners = self.replicas.upgrade().zip(self.replica.upgrade());
        owners.map_or(Ok(()), |(replicas, replica)| replicas.check_reserve(replica.tablet, from))
    }

    fn check_followers(&self) -> Result<()> {
        let owners = self.is_space_short.get().then(|| self.replicas.upgrade().zip(self.replica.upgrade())).flatten();
        owners.map_or(Ok(()), |(replicas, replica)| replicas.check_space(&replica))
    }
}

/// Why the group did not take a record; nothing was done.
fn refused(refusal: raft::Refusal) -> Error {
    let state = match refusal {
        raft::Refusal::TooLarge => SqlState::PROGRAM_LIMIT_EXCEEDED,
        raft::Refusal::Overloaded => SqlState::INSUFFICIENT_RESOURCES,
        _ => SqlState::CANNOT_CONNECT_NOW,
    };
    Error::new(state, format!("the tablet takes no writes here: {refusal}")).with_hint("Run the transaction again.")
}
