//! A tablet on the core that serves it.
//!
//! Requests and fragments are for one tablet; they work on its transactions and never on another's.
//!
//! Invariant: a replica may have been deposed without knowing, and then knows nothing of what has happened since. So an answer
//! that others act upon has a record behind it, which a majority has taken, or is given after [`Tablet::confirm`]; once is
//! enough for a transaction that writes, which no later leader takes. What only lets go of something needs neither.

use super::Shard;
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        key,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{self, Catalog},
    error::{Error, Result},
    storage::lsm::Direction,
    txn::{Failure, ReadView, Transactions},
};
use std::ops::Bound;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub(super) struct Tablet {
    pub shard: Shard,
    pub id: TabletId,
    pub transactions: Transactions,
}

impl Tablet {
    /// Whether others may lead it without this core knowing yet.
    pub fn is_replicated(&self) -> bool {
        self.transactions.journal().is_replicated()
    }

    /// Makes sure that this core still led the tablet after this was called; it does where nothing is replicated.
    pub async fn confirm(&self) -> Result<()> {
        match &self.shard.0.replicas {
            Some(replicas) if self.is_replicated() => replicas.confirm(self.id).await,
            _ => Ok(()),
        }
    }

    /// The same, once for each transaction: see [`Transactions::is_confirmed`].
    pub async fn confirm_for(&self, transaction: TransactionId) -> Result<()> {
        if self.is_replicated() && !self.transactions.is_confirmed(transaction) {
            self.confirm().await?;
            self.transactions.note_confirmed(transaction);
        }
        Ok(())
    }

    /// The same after a read, if what was certain before it may not be any more.
    pub async fn confirm_again(&self) -> Result<()> {
        match &self.shard.0.replicas {
            Some(replicas) if self.is_replicated() => replicas.confirm_again(self.id).await,
            _ => Ok(()),
        }
    }

    /// The catalog that its rows tell of; `None` if it has none. If somebody is about to change it, this waits for the end, and
    /// tells of it.
    pub async fn stored_catalog(&self) -> Result<Option<Catalog>> {
        // A commit may get a later time than a snapshot that was taken while it was under way. So it is waited for first.
        let (latest, header) = (ReadView::at(Timestamp::MAX), catalog::header_key());
        self.transactions.get_with(&latest, &header, |_| ()).await.map_err(|failure| self.error(failure))?;
        let snapshot = self.shard.begin_snapshot();
        let view = ReadView::at(snapshot.timestamp());
        let prefix = catalog::SYSTEM_PREFIX.to_vec();
        let end = key::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded);
        let mut scan = self.transactions.scan(view, (Bound::Included(prefix), end), Direction::Forward).await;
        let mut rows = Vec::new();
        while scan.next().await.map_err(|failure| self.error(failure))? {
            rows.push((scan.key().to_vec(), scan.value().to_vec()));
        }
        if rows.is_empty() { Ok(None) } else { catalog::from_rows(rows).map(Some) }
    }

    /// A failure of its transactions as clients see it.
    pub fn error(&self, failure: Failure) -> Error {
        self.shard.error(failure)
    }
}

impl Shard {
    /// A tablet that this core serves.
    pub(super) fn tablet(&self, id: TabletId) -> Result<Tablet> {
        self.tablet_here(id).ok_or_else(|| match &self.0.replicas {
            Some(replicas) => replicas.led_elsewhere(id),
            None => Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this core does not serve tablet {id}")),
        })
    }

    /// The same for who asks elsewhere if it does not.
    pub(super) fn tablet_here(&self, id: TabletId) -> Option<Tablet> {
        let transactions = match &self.0.replicas {
            _ if id == self.home() => self.0.transactions.clone(),
            replicas => replicas.as_ref()?.use_transactions(id)?,
        };
        Some(Tablet { shard: self.clone(), id, transactions })
    }
}
