//! The writes of a mixed transaction to multi-leader namespaces.
//!
//! They take no part in the commit. They are buffered, invisible to the transaction, and sent once the rest has committed.

use super::multi::RecordOptions;
use crate::{
    base::{merge::Mutation, sqlstate::SqlState, time::Timestamp},
    catalog::Table,
    error::{Error, Result},
    kv::{
        Kv,
        quorum::{Consistency, partly_written},
    },
};
use std::sync::Arc;

/// A write that waits for its transaction's commit.
pub(super) struct DeferredWrite {
    pub table: Arc<Table>,
    pub mutation: Mutation,
    pub consistency: Consistency,
    /// The clock of its session, which its stamp must exceed.
    pub seen: Timestamp,
}

impl DeferredWrite {
    /// The memory that it takes in the buffer.
    pub fn bytes(&self) -> usize {
        self.mutation.key.len() + self.mutation.change.bytes() + size_of::<DeferredWrite>()
    }
}

/// Writes that follow each other, to one table and at one quorum.
struct Run {
    table: Arc<Table>,
    options: RecordOptions,
    mutations: Vec<Mutation>,
}

/// In the order in which they were made.
#[derive(Default)]
pub(super) struct DeferredWrites(Vec<Run>);

impl DeferredWrites {
    pub fn push(&mut self, write: DeferredWrite) {
        let DeferredWrite { table, mutation, consistency, seen } = write;
        let continues = |run: &mut Run| Arc::ptr_eq(&run.table, &table) && run.options.consistency == consistency;
        let options = RecordOptions { consistency, ..RecordOptions::default() };
        let mut run = self.0.pop_if(continues).unwrap_or(Run { table, options, mutations: Vec::new() });
        run.options.session.get_mut().observe(seen);
        run.mutations.push(mutation);
        self.0.push(run);
    }

    /// Fails before the commit if it is known that the writes would fail after it: with 40001 or 57P03.
    pub fn check(&self, kv: &Kv) -> Result<()> {
        let catalog = kv.router().catalog();
        for Run { table, options, mutations } in &self.0 {
            if catalog.table(table.id).is_none_or(|current| current.version != table.version) {
                let message = format!("namespace \"{}\" was changed during the transaction", table.name);
                return Err(
                    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again.")
                );
            }
            mutations.iter().try_for_each(|mutation| options.quorums(kv, table).check_key_writable(&mutation.key))?;
        }
        Ok(())
    }

    /// Sends them after the commit.
    pub async fn send(self, kv: &Kv) -> Result<()> {
        for Run { table, options, mutations } in self.0 {
            options.quorums(kv, &table).write(mutations, false).await.map_err(partly_written)?;
        }
        Ok(())
    }
}

/// Fails with 0A000 unless a transaction may use a multi-leader namespace in this way.
pub(super) fn check_access(is_mixed: bool, for_update: bool) -> Result<()> {
    let refuse = |message: &str, hint: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint));
    match (is_mixed, for_update) {
        (_, true) => refuse(
            "a record of a multi-leader namespace cannot be locked",
            "Any replica takes its writes. Use a namespace with replication = 'raft'.",
        ),
        (false, _) => refuse(
            "a multi-leader namespace takes no part in transactions",
            "Begin the transaction with \"mixed\": true to have such writes sent after its commit, without isolation.",
        ),
        (true, false) => Ok(()),
    }
}
