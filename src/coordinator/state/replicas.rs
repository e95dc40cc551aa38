//! How a session reads and writes multi-leader tables: its quorums and its token, and the writes that wait for a commit.

use super::{settings::Consistency, transaction::deferred::DeferredWrites};
use crate::{
    base::{session::SessionToken, sqlstate::SqlState},
    catalog::Table,
    error::Error,
    kv::{
        Kv,
        quorum::{self, Quorums},
    },
};
use std::{cell::RefCell, rc::Rc};

/// The settings of a statement, with the token of its session.
#[derive(Clone)]
pub struct ReplicaAccess {
    pub consistency: Consistency,
    pub token: Rc<RefCell<SessionToken>>,
    /// What its transaction has written.
    pub own: DeferredWrites,
}

impl ReplicaAccess {
    /// The quorum coordinator for a table.
    pub fn quorums<'a>(&'a self, kv: &'a Kv, table: &'a Table) -> Quorums<'a> {
        let Consistency { write_quorum: write, read_quorum: read, sloppy, .. } = self.consistency;
        Quorums { kv, table, consistency: quorum::Consistency { write, read, sloppy }, session: &self.token }
    }
}

/// An error of the quorum coordinator as the client gets it. It has tried every replica, so its 57P03 is no lost leader to wait for.
pub fn for_client(error: Error) -> Error {
    if error.state() == SqlState::CANNOT_CONNECT_NOW { error.with_final() } else { error }
}
