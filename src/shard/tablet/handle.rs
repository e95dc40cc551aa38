//! The handle of a tablet on the core that serves it.
//!
//! Invariant: a leader may have been deposed without knowing it. So a reply that others act on either has a committed log record
//! behind it or follows a [`Tablet::read_barrier`]. One barrier is enough for a writing transaction, because no later leader
//! accepts it without its writes. A call that only releases something needs neither.

use super::{Replication, leader::Appointee, raft::FollowerTerm};
use crate::{
    base::{
        boxed::boxed,
        ids::{TabletId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog,
    env::Env,
    error::{Error, Result},
    storage::lsm::ValueRef,
    txn::{Failure, Look, ReadView, Transactions},
};
use futures_lite::future::try_zip;
use std::pin::Pin;

/// Bounds of a read of several keys that does not yield, and is repeated if one key has to wait.
const KEYS_AT_ONCE_MAX: usize = 16;
const BYTES_AT_ONCE_MAX: usize = 64 << 10;

/// A tablet that this core served when the handle was made. Cheap to clone.
#[derive(Clone)]
pub struct Tablet {
    pub id: TabletId,
    /// Appends through the journal that its replication mode has provided.
    pub transactions: Transactions,
    pub(super) replication: Replication,
}

/// The outcome of a read that does not wait. `None` means that the key has no value.
#[derive(Debug)]
pub enum LocalRead<R> {
    Committed(Option<R>),
    /// Written by the reading transaction itself.
    Own(Option<R>),
    /// The read needs a block, the end of a commit, a read barrier or another core.
    WouldWait,
}

impl Tablet {
    /// The core's environment.
    pub fn env(&self) -> &Env {
        self.replication.env()
    }

    /// Whether another replica may take over without this core knowing.
    pub fn is_replicated(&self) -> bool {
        self.replication.is_replicated()
    }

    /// The term of the current leadership. 0 for a mode without terms, and after the leadership is lost.
    pub fn term(&self) -> u64 {
        self.replication.term(self.id)
    }

    /// Succeeds only if this core still led the tablet after the call began.
    pub async fn read_barrier(&self) -> Result<()> {
        self.replication.read_barrier(self.id).await
    }

    /// Whether a read barrier would pass without a message: this leader is a majority, alone or with the caller's replica.
    pub fn has_majority(&self, follower: Option<FollowerTerm>) -> bool {
        matches!(&self.replication, Replication::Raft(replicas) if replicas.has_majority(self.id, follower))
    }

    /// A read barrier, unless the caller's replica makes it needless. The caller's node must have seen the read's snapshot.
    pub async fn read_barrier_with(&self, follower: Option<FollowerTerm>) -> Result<()> {
        if self.has_majority(follower) { Ok(()) } else { self.read_barrier().await }
    }

    /// Whether a key may be read right now, with no check before or after: there is no other voter that could lead, and neither the
    /// catalog nor the key's owner is in doubt.
    #[inline]
    pub fn may_read_at_once(&self, view: &ReadView, key: &[u8]) -> bool {
        self.may_read_at_once_with(None, view, key)
    }

    /// The same where the caller's replica may complete the majority.
    #[inline]
    pub(super) fn may_read_at_once_with(&self, follower: Option<FollowerTerm>, view: &ReadView, key: &[u8]) -> bool {
        let is_confirmed = || {
            view.transaction.is_none()
                && self.has_majority(follower)
                && view.schema.is_none_or(|schema| self.transactions.accepts_catalog(schema.catalog))
        };
        (!self.is_replicated() || is_confirmed()) && matches!(self.transactions.try_check_read(view, key), Ok(true))
    }

    /// Lends the value of a key to `read`, if that needs no wait. `read` must not write to the tablet.
    #[inline]
    pub fn try_read<R>(&self, view: &ReadView, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<LocalRead<R>> {
        if !self.may_read_at_once(view, key) {
            return Ok(LocalRead::WouldWait);
        }
        Ok(match self.transactions.look_with(view, key, read).map_err(|failure| self.error(failure))? {
            Look::Value(value) => LocalRead::Committed(value),
            Look::Own(value) => LocalRead::Own(value),
            Look::Wait(_) | Look::Read => LocalRead::WouldWait,
        })
    }

    /// Copies of the values of a few keys, if they are short and none needs a wait. The read that may wait reports any error.
    #[inline(never)]
    pub(super) fn try_read_many(&self, view: &ReadView, keys: &[Vec<u8>]) -> Option<Vec<Option<Vec<u8>>>> {
        let may_read = keys.len() <= KEYS_AT_ONCE_MAX
            && (!self.is_replicated() || self.may_read_at_once(view, keys.first()?))
            && self.transactions.owns_at_once(view, keys);
        let (mut values, mut room) = (may_read.then(|| Vec::with_capacity(keys.len()))?, BYTES_AT_ONCE_MAX);
        for key in keys {
            let copy = |value: &[u8]| {
                room = room.checked_sub(value.len())?;
                Some(value.to_vec())
            };
            match self.transactions.look_with(view, key, copy).ok()? {
                Look::Value(None) | Look::Own(None) => values.push(None),
                Look::Value(Some(copy)) | Look::Own(Some(copy)) => values.push(Some(copy?)),
                Look::Wait(_) | Look::Read => return None,
            }
        }
        Some(values)
    }

    /// The committed version of a key. The outer `None` means that the read would wait.
    #[inline]
    pub fn try_read_version(&self, view: &ReadView, key: &[u8]) -> Result<Option<Option<ValueRef>>> {
        if !self.may_read_at_once(view, key) {
            return Ok(None);
        }
        self.transactions.look_version(view, key, Default::default()).map_err(|failure| self.error(failure))
    }

    /// Runs a read while its read barrier is in flight, and returns its outcome only if the barrier passes.
    ///
    /// The barrier shows that no later leader had been elected when the call arrived, and a leader that serves has all that earlier
    /// ones acknowledged. So what it reads at any time after the arrival is current. The node has seen the read's snapshot before
    /// the barrier's messages leave, so later leaders commit after it.
    pub(super) async fn during_barrier<T>(
        &self,
        read: Pin<&mut impl Future<Output = Result<T, Failure>>>,
    ) -> Result<T, Failure> {
        let ((), outcome) = try_zip(self.read_barrier(), async { Ok::<_, Error>(read.await) }).await?;
        self.transactions.check_leads().and(outcome)
    }

    /// Closes a timestamp (`kv/closed.rs`), and returns the log index that a replica must have applied to be read at it.
    pub async fn close_timestamp(&self, at: Timestamp) -> Result<u64> {
        let index = self.transactions.close_timestamp(at).await.map_err(|failure| self.error(failure))?;
        if let Replication::Raft(replicas) = &self.replication
            && let Some(replica) = replicas.replica(self.id)
        {
            replica.group.borrow_mut().widen_next_round();
        }
        // Its messages carry the timestamp to any later leader, and the commit index to the followers.
        self.read_barrier().await?;
        self.transactions.check_leads().map(|()| index).map_err(|failure| self.error(failure))
    }

    /// A read barrier, once per transaction: see [`Transactions::is_confirmed`].
    pub async fn read_barrier_for(&self, transaction: TransactionId) -> Result<()> {
        if self.is_replicated() && !self.transactions.is_confirmed(transaction) {
            match self.appointee() {
                Some(appointee) => boxed(appointee.admit_writer(transaction)).await?,
                None => self.read_barrier().await?,
            }
            self.transactions.note_confirmed(transaction);
        }
        Ok(())
    }

    /// Records that a read barrier has passed since a transaction began. In a leader-follower tablet that proves nothing.
    pub fn note_barrier(&self, transaction: TransactionId) {
        if self.appointee().is_none() {
            self.transactions.note_confirmed(transaction);
        }
    }

    /// A read barrier that holds in a leader-follower tablet too.
    pub async fn strict_barrier(&self) -> Result<()> {
        match self.appointee() {
            Some(appointee) => boxed(appointee.confirm_leadership()).await,
            None => self.read_barrier().await,
        }
    }

    /// The same, after which no failover loses what was committed before.
    pub async fn durable_barrier(&self) -> Result<()> {
        match self.appointee() {
            Some(appointee) => boxed(appointee.replicate_all()).await,
            None => self.read_barrier().await,
        }
    }

    /// Its replica, in a leader-follower tablet.
    pub(super) fn appointee(&self) -> Option<Appointee> {
        if let Replication::Raft(replicas) = &self.replication { Appointee::of(replicas, self.id) } else { None }
    }

    /// Follows a read, in case the barrier before it relied on a lease that has expired since.
    pub async fn recheck_lease(&self) -> Result<()> {
        self.replication.recheck_lease(self.id).await
    }

    /// The error of a bulk load. A leader that is damaged or out of space may have taken a part of the pack and still lead, so the
    /// pack must not be sent again.
    pub(super) fn load_error(&self, failure: Failure) -> Error {
        let error = self.error(failure);
        let is_full = matches!(&self.replication, Replication::Raft(replicas) if replicas.disk_failure().is_some());
        if is_full || error.is_damaged_replica() { crate::txn::interrupted(error) } else { error }
    }

    /// Converts a failure of its transactions to the error that clients see.
    pub fn error(&self, failure: Failure) -> Error {
        let error = client_error(&self.transactions, failure);
        match &self.replication {
            Replication::Raft(replicas) if error.state() == SqlState::DISK_FULL => {
                replicas.explain_full_disk(self.id, error)
            }
            _ => error,
        }
    }
}

/// Names a duplicate key by its constraint.
pub(super) fn client_error(transactions: &Transactions, failure: Failure) -> Error {
    match failure {
        Failure::Duplicate { key, is_newer } => {
            let duplicate = catalog::duplicate_key(&transactions.catalog(), &key);
            if is_newer { duplicate.with_stale_snapshot() } else { duplicate }
        }
        Failure::Error(error) => error,
        Failure::OfRow(row, failure) => client_error(transactions, *failure).with_row(row),
    }
}
