//! The requests by which partition jobs read and change a tablet's ownership row.

use crate::{
    base::{
        ids::{KeyspaceId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    coordinator::state::shared::Core,
    error::{Error, Result},
    rpc::{
        ToTablet,
        calls::{self, CommitResult},
    },
    tablet::Call,
    txn::{Broken, Ownership, Span},
};

/// One tablet, wherever it is led.
#[derive(Clone, Copy)]
pub(super) struct TabletClient<'a> {
    pub core: &'a Core,
    pub tablet: TabletId,
}

/// An ownership row that is ready to be changed.
pub(super) struct OwnershipRow {
    pub ownership: Ownership,
    /// A change fails if another one was committed after this time.
    pub read_at: Timestamp,
}

impl TabletClient<'_> {
    pub async fn ask<C: Call<Family: ToTablet>>(&self, request: C) -> Result<C::Reply> {
        match self.core.stopping.get() {
            true => Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping")),
            false => self.core.shard.router().call(self.tablet, request).await,
        }
    }

    /// Reads the row, for a change that concerns a keyspace.
    pub async fn read_ownership(&self, keyspace: KeyspaceId) -> Result<OwnershipRow> {
        let mut row = self.read_row().await?;
        if self.unreconciled_rebuild(Some(&row.ownership)).is_some() {
            return Err(changed());
        }
        let shard = &self.core.shard;
        row.ownership.prepare(self.tablet, keyspace, &shard.catalog(), shard.sequencer().shared().horizon());
        Ok(row)
    }

    /// The time of a rebuild that may have left the row behind the catalog. Multi-leader tablets have no such row.
    pub fn unreconciled_rebuild(&self, ownership: Option<&Ownership>) -> Option<Timestamp> {
        let (shard, topology) = (&self.core.shard, self.core.shard.control().topology());
        let rebuilt = topology.tablets.get(&self.tablet)?.incomplete_before?;
        let is_exempt = topology.is_multi(self.tablet) || shard.transactions().is_broken(Broken::KeepsStaleOwnership);
        (!is_exempt && ownership.and_then(Ownership::reconciled) < Some(rebuilt)).then_some(rebuilt)
    }

    /// Makes the row agree with the catalog after such a rebuild.
    pub async fn reconcile(&self, rebuilt: Timestamp) -> Result<()> {
        // In this order, the catalog has every move that the row has, and a later move fails the commit.
        let row = self.read_row().await?;
        self.core.shard.control().refresh_catalog().await?;
        let (catalog, topology) = (self.core.shard.catalog(), self.core.shard.control().topology());
        let pool = topology.pool_of(self.tablet);
        let reconcile = |ownership: &mut Ownership| {
            ownership.reconcile(self.tablet, &catalog, rebuilt, |it| super::placement::pool_of(&topology, it) == pool);
        };
        self.commit(row, reconcile).await
    }

    async fn read_row(&self) -> Result<OwnershipRow> {
        let (ownership, read_at) = self.ask(calls::GetOwnership).await?;
        Ok(OwnershipRow { ownership: ownership.unwrap_or_default(), read_at })
    }

    /// Changes the row, unless it was changed since it was read.
    pub async fn commit(&self, mut row: OwnershipRow, change: impl FnOnce(&mut Ownership)) -> Result<()> {
        change(&mut row.ownership);
        let writes = vec![row.ownership.to_write()?];
        match self.ask(calls::CommitOne { snapshot: row.read_at, writes, tables: Default::default() }).await? {
            CommitResult::Committed(_) => Ok(()),
            CommitResult::Locked(_) => Err(changed()),
        }
    }

    /// Lets writers of closed positions go on. The migration that closed them is refused if it tries to switch.
    pub async fn reopen(&self) -> Result<()> {
        match self.read_row().await? {
            row if row.ownership.closed().is_some() => self.commit(row, |ownership| ownership.set_closed(None)).await,
            _ => Ok(()),
        }
    }

    /// Deletes the abandoned rows at some positions.
    pub async fn sweep(&self, span: &Span) -> Result<()> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            next = self.ask(calls::Sweep { span: span.clone(), from }).await?;
        }
        Ok(())
    }
}

pub(super) fn changed() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "another job has changed the tablet").with_hint("It is tried again.")
}
