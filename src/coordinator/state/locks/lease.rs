//! The holder's side of the lease on advisory locks in a cluster. `txn/leases.rs` has the leader's side.
//!
//! The lease runs from the time at which the last confirmed request was sent, by the holder's own clock. When it ends, a session with
//! session-level locks is terminated, and otherwise the transaction's statements fail.

use crate::{
    base::{boxed::Boxed, ids::TransactionId, limits::ADVISORY_LEASE},
    coordinator::state::cancel::{Cancel, Reason},
    error::Result,
    kv::Kv,
};
use futures_lite::future;
use std::{cell::Cell, rc::Rc, time::Duration};

/// How often the lease is renewed. On a single node that only keeps the owner from counting as idle.
const RENEW_IN_CLUSTER: Duration = Duration::from_millis(500);
const RENEW_ALONE: Duration = Duration::from_secs(600);

/// What relies on the locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// No lock has been granted yet.
    None,
    Transaction,
    Session,
}

/// The lease on all locks of one owner.
pub(crate) struct Lease {
    kv: Kv,
    owner: TransactionId,
    cancel: Rc<Cancel>,
    /// On the core's monotonic clock.
    ends: Cell<Duration>,
    pub holder: Cell<Holder>,
}

impl Lease {
    /// To be made before the owner's first request is sent, whose success confirms it.
    pub fn new(kv: Kv, owner: TransactionId, cancel: Rc<Cancel>) -> Lease {
        let ends = Cell::new(kv.router().env().now() + ADVISORY_LEASE);
        Lease { kv, owner, cancel, ends, holder: Cell::new(Holder::None) }
    }

    /// The time that is left; `None` on a single node, which cannot lose locks.
    fn left(&self) -> Option<Duration> {
        let router = self.kv.router();
        router.leaders_can_change().then(|| self.ends.get().saturating_sub(router.env().now()))
    }

    /// Whether another session may get the locks by now.
    pub fn has_ended(&self) -> bool {
        self.holder.get() != Holder::None && self.left() == Some(Duration::ZERO)
    }

    /// Stops what relies on the locks.
    pub fn stop_holder(&self) {
        match self.holder.get() {
            Holder::None => {}
            Holder::Transaction => self.cancel.request(Reason::LocksLost),
            Holder::Session => {
                tracing::warn!(transaction = %self.owner, "terminating a session that has lost its advisory locks");
                self.cancel.request(Reason::Terminated);
            }
        }
    }

    /// Resolves when a cancelled statement of the holder has waited long enough for the release of the locks.
    pub fn rollback_overdue(&self) -> Boxed<'_, ()> {
        self.cancel.rollback_overdue(self.kv.router())
    }

    /// Asks the leader; false if it does not have the owner's locks.
    pub async fn renew(&self) -> Result<bool> {
        let sent = self.kv.router().env().now();
        let is_held = self.kv.renew_names(self.owner).await?;
        if is_held {
            self.ends.set(self.ends.get().max(sent + ADVISORY_LEASE));
        }
        Ok(is_held)
    }

    /// Follows a grant, which may have taken most of the lease; false if the lock is lost already.
    pub async fn confirm(&self) -> Result<bool> {
        if self.left().is_some_and(|left| left < ADVISORY_LEASE / 2) { self.renew().await } else { Ok(true) }
    }

    /// Runs as long as the owner exists.
    pub async fn keep(self: Rc<Self>) {
        future::or(self.keep_renewing(), self.watch()).await
    }

    async fn keep_renewing(&self) {
        let env = self.kv.router().env();
        loop {
            env.sleep(if self.left().is_some() { RENEW_IN_CLUSTER } else { RENEW_ALONE }).await;
            // The leader does not know an owner whose first request is still on its way.
            let had_locks = self.holder.get() != Holder::None;
            if matches!(env.timeout(ADVISORY_LEASE, self.renew()).await, Some(Ok(false))) && had_locks {
                self.ends.set(Duration::ZERO);
                return self.stop_holder();
            }
        }
    }

    /// Stops the holder when the lease ends, whatever has become of the renewals.
    async fn watch(&self) {
        let mut had_ended = false;
        while let Some(left) = self.left() {
            let has_ended = self.has_ended();
            if has_ended && !had_ended {
                self.stop_holder();
            }
            had_ended = has_ended;
            self.kv.router().env().sleep(if left.is_zero() { RENEW_IN_CLUSTER } else { left }).await;
        }
        future::pending().await
    }
}
