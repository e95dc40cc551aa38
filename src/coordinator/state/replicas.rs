//! How a session reads and writes multi-leader tables: its quorums and its token, and the writes that wait for a commit.

use super::settings::Consistency;
use crate::{
    base::{merge::Mutation, session::SessionToken, sqlstate::SqlState},
    catalog::Table,
    error::{Effect, Error, Result},
    kv::{
        Kv,
        quorum::{self, Quorums},
    },
    sql::execute::memory::Held,
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// The settings of a statement, with the token of its session.
#[derive(Clone)]
pub struct ReplicaAccess {
    pub consistency: Consistency,
    pub token: Rc<RefCell<SessionToken>>,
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

/// What a statement in a transaction block has written to a multi-leader table. It is sent after the commit.
pub struct DeferredWrites {
    pub table: Arc<Table>,
    pub access: ReplicaAccess,
    pub mutations: Vec<Mutation>,
    pub _held: Held,
}

impl DeferredWrites {
    /// Fails with 57P03 if too few replicas are live.
    pub fn check(&self, kv: &Kv) -> Result<()> {
        self.access.quorums(kv, &self.table).check_writable().map_err(for_client)
    }

    /// Sends them, unless the table has been dropped or truncated since.
    pub async fn send(self, kv: &Kv) -> Result<()> {
        let catalog = kv.router().catalog();
        let Some(table) = catalog.table_of_storage(self.table.storage) else { return Ok(()) };
        let written = self.access.quorums(kv, table).write(self.mutations, false).await;
        written.map(drop).map_err(|error| {
            let message = format!("the transaction has committed, but its writes to \"{}\" have failed", table.name);
            Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
                .with_detail(format!("{}: {}.", error.state(), error.message()))
                .with_hint("Some of its writes to multi-leader tables may be missing. Read the rows to find out.")
                .with_effect(Effect::Unknown)
        })
    }
}
