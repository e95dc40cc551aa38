//! Commits of a writer that is the only one of its keys, and so needs no locks: a multi-leader replica.
//!
//! It reads, computes and commits in turns. Only a change of the tablet's ownership can invalidate what it has read.

use super::{Changes, Failure, Transactions, commit::Ticket};
use crate::{base::time::Timestamp, storage::log::LogPosition};

/// Such a writer's view of a tablet, from before its first read.
pub struct UnlockedWriter<'a> {
    transactions: &'a Transactions,
    ownership: Timestamp,
}

/// A commit that has its place in the journal.
#[derive(Clone, Copy, Debug)]
pub struct UnlockedCommit {
    pub at: Timestamp,
    pub end: LogPosition,
}

impl Transactions {
    /// Waits until the journal and the LSM tree have room for a commit.
    pub async fn unlocked_writer(&self) -> Result<UnlockedWriter<'_>, Failure> {
        self.check_space()?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        while let Some(gate) = self.ownership_change() {
            gate.wait().await;
        }
        self.check_leads()?;
        Ok(UnlockedWriter { transactions: self, ownership: self.ownership_changed_at() })
    }

    /// When the tablet's ownership row was last written; [`Timestamp::MIN`] if it has none.
    pub fn ownership_changed_at(&self) -> Timestamp {
        self.ownership_now().map_or(Timestamp::MIN, |ownership| ownership.committed_at())
    }
}

impl UnlockedWriter<'_> {
    /// Fails unless the tablet owns these keys (40001). Waits while their partition is closed.
    pub async fn admit<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) -> Result<(), Failure> {
        let mut deadline = None;
        while let Some(gate) = self.transactions.admission_gate(keys.clone(), &[])? {
            self.transactions.await_admission(&gate, &mut deadline).await?;
        }
        Ok(())
    }

    /// Whether a stored row is the tablet's, and not a copy for a migration or a remnant of one.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.transactions.check_place(key, Timestamp::MAX).is_ok()
    }

    /// Fails if a client may not write this row: it is too long (54000), or its memory table is full (53200).
    pub fn check_row(&self, key: &[u8], row: Option<&[u8]>) -> Result<(), Failure> {
        self.transactions.check_size(key, row)?;
        self.transactions.check_budgets(std::iter::once((key, row)))
    }

    /// Appends the commit. `None` if the ownership has changed: nothing was done, and the writer must start over.
    pub fn commit(&self, changes: Changes) -> Result<Option<UnlockedCommit>, Failure> {
        let transactions = self.transactions;
        if transactions.ownership_change().is_some() || transactions.ownership_changed_at() != self.ownership {
            return Ok(None);
        }
        let Ticket { at, end } = transactions.start_commit(None, changes, Vec::new(), &[])?;
        Ok(Some(UnlockedCommit { at, end }))
    }

    /// Waits until a commit is durable and visible.
    pub async fn finish(&self, UnlockedCommit { at, end }: UnlockedCommit) -> Result<(), Failure> {
        self.transactions.applied(Ticket { at, end }).await.map(drop)
    }
}
