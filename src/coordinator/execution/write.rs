//! Routing a statement's writes to the tablets that own their keys.
//!
//! An autocommit statement that writes to one tablet takes one hop: the whole transaction goes to that tablet, which answers when
//! it is durable. Otherwise writes are sent in batches of bounded size, and are buffered on their tablets until the transaction ends.

use super::{Execution, load::Loader};
use crate::{
    base::{ids::TabletId, write::Write},
    catalog::{Catalog, Table},
    coordinator::state::{
        connection::Connection,
        shared::all,
        transaction::{
            Transaction,
            commit::{dismiss_bystanders, end_unknown},
        },
    },
    error::{Error, Result},
    rpc::calls,
    sql::modify::Layout,
    txn::TableUse,
};
use std::{collections::BTreeMap, sync::Arc};

/// Bytes of writes that are collected for one shard before they are sent.
const ROUTE_BYTES: usize = 256 << 10;
/// Rows made between two chances for others.
pub const ROWS_BETWEEN_YIELDS: usize = 16;

/// Writes on their way to their shards.
pub struct Router {
    pub catalog: Arc<Catalog>,
    tables: Vec<TableUse>,
    pending: BTreeMap<TabletId, Pending>,
    /// Whether any was sent already.
    sent: bool,
}

#[derive(Default)]
struct Pending {
    writes: Vec<Write>,
    bytes: usize,
}

impl Router {
    /// A router for writes to one table; `fenced` tables need no version check.
    pub fn new(catalog: Arc<Catalog>, table: &Table, fenced: bool) -> Router {
        let used = TableUse::of(table);
        Router { catalog, tables: if fenced { Vec::new() } else { vec![used] }, pending: BTreeMap::new(), sent: false }
    }

    /// Takes a write; gives the shard whose batch is full now.
    pub fn push(&mut self, write: Write) -> Result<Option<TabletId>> {
        let shard = self.catalog.tablet_of_key(&write.key);
        let shard = shard.ok_or_else(|| Error::internal("a write without a shard"))?;
        let pending = self.pending.entry(shard).or_default();
        pending.bytes += write.key.len() + write.value().map_or(0, <[u8]>::len);
        pending.writes.push(write);
        Ok((pending.bytes >= ROUTE_BYTES).then_some(shard))
    }

    /// A bulk load that begins with all that is here.
    pub fn take_loader(&mut self) -> Result<Loader> {
        let mut loader = Loader::new(self.catalog.clone(), self.tables.clone());
        for pending in std::mem::take(&mut self.pending).into_values() {
            pending.writes.iter().try_for_each(|write| loader.push_write(write, 0))?;
        }
        Ok(loader)
    }

    /// The only shard, if everything is still here and lies on one.
    fn only_tablet(&self) -> Option<TabletId> {
        match (self.sent, self.pending.len()) {
            (false, 1) => self.pending.keys().next().copied(),
            _ => None,
        }
    }
}

/// A router for writes of this session to a table.
pub fn router_for(connection: &Connection, table: &Table) -> Router {
    Router::new(connection.catalog(), table, connection.is_fenced(table.id))
}

/// Passes writes on, and sends those for a shard of which there are enough.
pub async fn route_writes(execution: &mut Execution<'_>, router: &mut Router, writes: Vec<Write>) -> Result<()> {
    for write in writes {
        if let Some(full) = router.push(write)? {
            send_writes(execution, router, Some(full)).await?;
        }
    }
    Ok(())
}

/// Sends what a statement has left. If that is all of an implicit transaction and lies on one shard, it commits there
/// in the same hop.
pub async fn deliver_writes(execution: &mut Execution<'_>, router: &mut Router) -> Result<()> {
    let is_free = |open: &Transaction| {
        !open.explicit && open.writers.is_empty() && open.definition.is_none() && open.earlier_runs.is_none()
    };
    let whole = execution.state.last_in_batch && execution.connection.transaction.as_ref().is_none_or(is_free);
    if whole && let Some(shard) = router.only_tablet() {
        let snapshot = execution.read_view().snapshot;
        let writes = router.pending.remove(&shard).unwrap_or_default().writes;
        let request = calls::CommitOne { snapshot, writes, tables: router.tables.clone() };
        // Not raced against a cancel: once it is sent its outcome must be known.
        match execution.connection.core.shard.router().call(shard, request).await.map_err(end_unknown)? {
            // Somebody has to be waited for, and that can be cancelled.
            calls::CommitResult::Locked(writes) => router.pending.entry(shard).or_default().writes = writes,
            _ => {
                // Statements before this one may have locked rows that they then did not change.
                if let Some(open) = execution.connection.transaction.take() {
                    dismiss_bystanders(&execution.connection.core, &open);
                }
                execution.connection.settings.end_transaction(true);
                return Ok(());
            }
        }
    }
    send_writes(execution, router, None).await
}

/// Sends one shard's writes, or everyone's.
pub async fn send_writes(execution: &mut Execution<'_>, router: &mut Router, only: Option<TabletId>) -> Result<()> {
    let view = execution.read_view();
    let shards: Vec<TabletId> = match only {
        Some(shard) => vec![shard],
        None => router.pending.keys().copied().collect(),
    };
    let core = execution.connection.core.clone();
    let mut calls = Vec::with_capacity(shards.len());
    for shard in shards {
        let Some(pending) = router.pending.remove(&shard) else { continue };
        let patience = execution.connection.lock_timeout();
        let transaction = execution.connection.open_transaction();
        transaction.writers.insert(shard);
        let request = calls::BufferWrites {
            transaction: transaction.id,
            snapshot: view.snapshot,
            statement: transaction.statement,
            writes: pending.writes,
            tables: router.tables.clone(),
            lock_timeout: patience,
        };
        calls.push(core.shard.router().call(shard, request));
    }
    router.sent = true;
    let cancel = execution.connection.cancel.clone();
    cancel.race(all(calls)).await.map_err(|error| execution.connection.named(error))?;
    Ok(())
}

/// The layout of a table as a catalog has it.
pub fn layout<'a>(catalog: &Catalog, table: &'a Table) -> Result<Layout<'a>> {
    let keyspace = catalog.keyspace(table.keyspace);
    Ok(Layout::new(table, keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?))
}
