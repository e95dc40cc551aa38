//! The advisory locks of a session.
//!
//! They are named locks on the system tablet. Since they can outlast the session's transactions, all of them belong to a transaction
//! of their own that never commits, the *owner*. Each is one statement of it, and is released by rolling that statement back. So they
//! end with the session or its node, and survive a planned handover, like any other lock.
//!
//! They are lost if the system tablet's leader fails or cannot reach this node. So in a cluster the session holds them under a lease
//! (`lease.rs`), which ends before another session can get them.

use super::lease::{Holder, Lease};
use crate::{
    base::{boxed::boxed, lock_mode::LockMode, sqlstate::SqlState},
    coordinator::state::{
        cancel::{Cancel, locks_lost},
        connection::Connection,
        transaction::SessionTransaction,
    },
    env::{Task, TaskClass},
    error::{Error, Result},
    kv::{self, AdvisoryKey, Kv, LockTarget},
};
use futures_lite::future;
use std::{collections::BTreeMap, rc::Rc};

/// The most locks of one session. Releasing one takes time in proportion to their number.
const LOCKS_MAX: usize = 10_000;

type Lock = (AdvisoryKey, LockMode);
/// How often a session has taken each of its session-level locks.
pub(crate) type SessionLocks = BTreeMap<Lock, u32>;

/// The advisory locks that one session holds.
#[derive(Default)]
pub struct AdvisoryLocks {
    owner: Option<Box<Owner>>,
    held: BTreeMap<Lock, Held>,
}

struct Owner {
    kv: kv::Transaction,
    /// The statement of a request that has not succeeded. It may still wait, or have been granted.
    unfinished: Option<u32>,
    lease: Rc<Lease>,
    _renewing: Task<()>,
}

struct Held {
    /// The owner's statement.
    statement: u32,
    /// How often the session has taken it.
    by_session: u32,
    /// The statement of the open transaction that first took it.
    by_transaction: Option<u32>,
}

impl AdvisoryLocks {
    /// Whether the session holds any, or has asked for one in the open transaction.
    pub fn is_in_use(&self) -> bool {
        self.owner.is_some()
    }

    /// Whether a cancel request has interrupted the last release.
    pub(crate) fn has_unreleased(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| !owner.kv.undoing.is_finished())
    }

    /// Ties a transaction to the locks: deadlocks may run through both.
    pub(crate) fn attach(&self, kv: &Kv, open: &mut SessionTransaction) {
        if let Some(owner) = &self.owner {
            open.link = Some(kv.link(owner.kv.id(), open.kv.id()));
        }
    }

    /// The session-level locks as they are now.
    pub(crate) fn session_locks(&self) -> SessionLocks {
        let held = self.held.iter().filter(|(_, held)| held.by_session > 0);
        if self.held.is_empty() {
            SessionLocks::new()
        } else {
            held.map(|(lock, held)| (*lock, held.by_session)).collect()
        }
    }

    /// Gives a session-level lock back once; false if the session does not hold it.
    pub async fn unlock(&mut self, lock: Lock) -> bool {
        let Some(held) = self.held.get_mut(&lock).filter(|held| held.by_session > 0) else { return false };
        held.by_session -= 1;
        self.release_unused().await;
        true
    }

    /// Gives all session-level locks back.
    pub async fn unlock_all(&mut self) {
        self.held.values_mut().for_each(|held| held.by_session = 0);
        self.release_unused().await;
    }

    /// Releases the transaction-level locks that were taken from this statement on.
    pub async fn release_since(&mut self, statement: u32) {
        self.held.values_mut().for_each(|held| _ = held.by_transaction.take_if(|by| *by >= statement));
        self.release_unused().await;
    }

    /// Fails if the locks were lost.
    pub(crate) async fn check(&self, cancel: &Cancel) -> Result<()> {
        match &self.owner {
            Some(owner) if !self.held.is_empty() && !cancel.race(owner.lease.renew()).await? => Err(locks_lost()),
            _ => Ok(()),
        }
    }

    /// Tells the lease what relies on it.
    fn note_holder(&self) {
        let Some(owner) = &self.owner else { return };
        owner.lease.holder.set(match self.held.values().any(|held| held.by_session > 0) {
            true => Holder::Session,
            false if self.held.is_empty() => Holder::None,
            false => Holder::Transaction,
        });
    }

    async fn release_unused(&mut self) {
        let Some(owner) = &mut self.owner else { return };
        let unused = self.held.extract_if(.., |_, held| held.by_session == 0 && held.by_transaction.is_none());
        let statements = Vec::from_iter(unused.map(|(_, held)| held.statement).chain(owner.unfinished.take()));
        self.note_holder();
        if let Some(owner) = self.owner.take_if(|_| self.held.is_empty()) {
            let Owner { kv, lease, .. } = *owner;
            return boxed(kv.rollback_until(lease.rollback_overdue())).await;
        }
        let Some(owner) = &mut self.owner else { return };
        if !statements.is_empty() {
            owner.kv.release_in_task(statements);
        }
        if !owner.kv.undoing.is_finished() {
            future::or(owner.kv.undoing.finish(), owner.lease.rollback_overdue()).await;
        }
    }
}

impl Connection {
    /// Takes an advisory lock for the session or for its transaction; false if it is taken and the caller does not wait.
    pub async fn lock_advisory(&mut self, lock: Lock, is_for_session: bool, waits: bool) -> Result<bool> {
        self.begin_statement();
        if !self.advisory.held.contains_key(&lock) {
            let acquired = self.acquire_advisory(lock, waits).await;
            let Ok(Some(statement)) = acquired else {
                self.advisory.release_unused().await;
                return acquired.map(|_| false);
            };
            self.advisory.held.insert(lock, Held { statement, by_session: 0, by_transaction: None });
            self.note_lock(None, false);
        }
        let statement = self.open_transaction().kv.statement();
        match self.advisory.held.get_mut(&lock) {
            Some(held) if is_for_session => {
                held.by_session = held.by_session.saturating_add(1);
            }
            Some(held) => _ = held.by_transaction.get_or_insert(statement),
            None => {}
        }
        self.advisory.note_holder();
        Ok(true)
    }

    /// Precedes a statement: after a pause of the process it may come before the lease's own timer. A statement that
    /// `gives_locks_back` needs no transaction-level locks.
    pub fn check_lease(&self, gives_locks_back: bool) -> Result<()> {
        match self.advisory.owner.as_ref().map(|owner| &owner.lease).filter(|lease| lease.has_ended()) {
            Some(lease) if lease.holder.get() == Holder::Session || !gives_locks_back => {
                lease.stop_holder();
                self.cancel.check()
            }
            _ => Ok(()),
        }
    }

    /// Before a statement runs again: releases the session-level locks that it took, and takes again those that it released.
    pub(crate) async fn restore_session_locks(&mut self, before: &SessionLocks) -> Result<()> {
        for lock in before.keys() {
            if !self.advisory.held.contains_key(lock) {
                boxed(self.lock_advisory(*lock, true, true)).await?;
            }
        }
        for (lock, held) in &mut self.advisory.held {
            held.by_session = before.get(lock).copied().unwrap_or(0);
        }
        self.advisory.release_unused().await;
        Ok(())
    }

    /// Asks the system tablet; gives the owner's statement that holds the lock.
    async fn acquire_advisory(&mut self, (key, mode): Lock, waits: bool) -> Result<Option<u32>> {
        let (kv, cancel, timeout) = (self.core.shard.kv().clone(), self.cancel.clone(), self.lock_timeout());
        if self.advisory.held.len() >= LOCKS_MAX {
            return Err(Error::new(SqlState::OUT_OF_MEMORY, "out of shared memory")
                .with_hint(format!("A session can hold {LOCKS_MAX} advisory locks.")));
        }
        if self.advisory.owner.is_none() {
            let owner = cancel.race(kv::Transaction::begin_current(&kv)).await?;
            owner.set_session(self.process_id);
            let lease = Rc::new(Lease::new(kv.clone(), owner.id(), cancel.clone()));
            // In the class of heartbeats, so that queries do not delay it.
            let _renewing = kv.router().env().spawn(TaskClass::Replication, lease.clone().keep());
            self.advisory.owner = Some(Box::new(Owner { kv: owner, unfinished: None, lease, _renewing }));
        }
        let (Some(open), Some(owner)) = (&mut self.transaction, &mut self.advisory.owner) else {
            return Err(Error::internal("an advisory lock is taken outside of a transaction"));
        };
        // While the owner waits, the transaction depends on it, and not the other way round.
        open.link = None;
        open.link = Some(kv.link(open.kv.id(), owner.kv.id()));
        let locking = async {
            owner.kv.undoing.finish().await;
            owner.unfinished = Some(owner.kv.statement() + 1);
            let is_locked = owner.kv.lock_name(LockTarget::Advisory(key), (mode, waits), timeout).await?;
            if is_locked && !owner.lease.confirm().await? { Err(locks_lost()) } else { Ok(is_locked) }
        };
        let locked = cancel.race(locking).await;
        let statement = owner.unfinished.take_if(|_| locked.is_ok());
        open.link = None;
        self.advisory.attach(&kv, open);
        Ok(if locked? { statement } else { None })
    }
}
