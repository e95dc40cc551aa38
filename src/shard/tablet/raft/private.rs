//! Private groups: the storage of multi-leader replicas.
//!
//! Such a group has one voter, and no other node knows it. Its timestamps come from a hybrid logical clock of its own: those of the
//! cluster run out without the system tablet. A bit of its incarnation marks it, so recovery tells it apart without the topology.

use super::{Inner, Replica, Replicas};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    replication::raft::{ReplicaId, RoleName},
    txn::{Common, Sequencer},
};
use std::sync::Arc;

const PRIVATE: u32 = 1 << 31;
/// More than any election timeout.
const ELECTION_TICKS_MAX: u32 = 1000;

/// The incarnation that the topology has for a stored one.
pub fn placed_incarnation(stored: u32) -> u32 {
    stored & !PRIVATE
}

/// The incarnation that a private group is stored under.
pub fn private_incarnation(placed: u32) -> u32 {
    placed | PRIVATE
}

impl Replica {
    /// Whether it stores a multi-leader replica.
    pub fn is_private(&self) -> bool {
        self.id.incarnation & PRIVATE != 0
    }

    /// Its node and incarnation in the topology.
    pub fn name(&self) -> (NodeId, u32) {
        (self.id.node, placed_incarnation(self.id.incarnation))
    }

    /// Has a private group hold its election at once: there is no other voter to wait for.
    pub(super) fn skip_election_timeout(&self) {
        let mut group = self.group.borrow_mut();
        for _ in 0..ELECTION_TICKS_MAX {
            if !self.is_private() || group.status().role != RoleName::Follower {
                break;
            }
            group.tick();
        }
    }

    /// The read barrier of a private group, whose leader cannot be deposed.
    pub(super) fn check_readable(&self) -> Result<()> {
        match self.is_readable.get() {
            true => Ok(()),
            false => {
                let message = format!("this replica of tablet {} is being synchronised", self.tablet);
                Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message))
            }
        }
    }
}

impl Replicas {
    /// Begins to keep a private group, unless the tablet has a replica here.
    pub async fn host_private(&self, tablet: TabletId, incarnation: u32) -> Result<()> {
        self.host(tablet, &[ReplicaId { node: self.0.options.node, incarnation: private_incarnation(incarnation) }])
            .await
    }

    /// The clock of the core's private groups.
    pub fn private_sequencer(&self) -> Arc<Sequencer> {
        self.0.private.sequencer.clone()
    }
}

impl Inner {
    /// What the transactions of a replica share with others of the core.
    pub(super) fn common_of(&self, incarnation: u32) -> &Common {
        if incarnation & PRIVATE == 0 { &self.common } else { &self.private }
    }
}
