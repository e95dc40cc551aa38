//! The locks of a change of the catalog. All are on the system tablet, and are taken after those of tables, in this order:
//!
//! 1. The *layout lock* keeps partitions where they are. A change that may touch rows shares it. An *exclusive* change, such as a
//!    partition move or a restore, has it alone.
//! 2. An *id slot* (`catalog/header.rs`).
//! 3. *Object locks*, for the footprint of each statement (`catalog/footprint.rs`).
//! 4. The *commit lock*, under which the change moves to the newest version and writes the next. An exclusive change holds it from its
//!    beginning.
//!
//! The first two belong to a second transaction, so that they outlast a rollback until its ids are issued.

use super::{
    Transaction,
    catalog_copy::{CatalogChange, CatalogCopy, concurrent_change},
    lock::KEYS_PER_CALL,
    table_lock::{self, CATALOG, Fencing},
};
use crate::{
    base::{boxed::boxed, lock_mode::LockMode, sqlstate::SqlState},
    catalog::{Footprint, IdSlot, system_tablet},
    error::{Effect, Error, Result},
    kv::Kv,
    txn::{Broken, LockTarget, Snapshot},
};
use futures_lite::future;
use std::{pin::pin, time::Duration};

const LAYOUT: LockTarget = LockTarget::Object([0; 3]);
/// New schema changes queue behind an exclusive one, so that waits only so long at a time, and then pauses.
const LAYOUT_WAIT: Duration = Duration::from_millis(50);
const LAYOUT_PAUSE: Duration = Duration::from_millis(200);
/// Past so many object locks a transaction takes no more, and fails with 40001 on a conflict. Its table locks need room too.
const OBJECT_LOCKS_MAX: usize = 20_000;

/// What a statement needs in order to change the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatalogAccess {
    /// It draws no ids and touches no rows, as GRANT and ANALYZE.
    Metadata,
    Objects,
    /// No change of objects may be open.
    Exclusive,
}

/// Takes the locks of one transaction. A wait fails after its `timeout` (55P03), or with the error that `interrupt` resolves to.
pub struct CatalogLocks<'t>(pub &'t mut Transaction);

impl CatalogLocks<'_> {
    /// Begins a statement that changes the catalog, and gives the transaction a copy of its own. Tables must be locked first.
    pub async fn begin(
        &mut self,
        access: CatalogAccess,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<()> {
        self.0.begin_statement();
        self.0.catalog_statement = self.0.statement;
        let (kv, mut interrupt) = (self.0.kv.clone(), pin!(interrupt));
        if self.0.catalog_change.is_some() || access != CatalogAccess::Exclusive {
            return future::or(async { Err(interrupt.await) }, self.begin_shared(access, timeout)).await;
        }
        let holder = future::or(async { Err(interrupt.as_mut().await) }, lock_layout(&kv, timeout)).await?;
        self.0.layout_holder = Some(Box::new(holder));
        let read_at = self.take_commit_lock(timeout, interrupt).await?;
        self.0.catalog_change = Some(CatalogCopy::new(CatalogChange::new(kv.router().catalog(), Some(read_at))));
        Ok(())
    }

    async fn begin_shared(&mut self, access: CatalogAccess, timeout: Option<Duration>) -> Result<()> {
        let kv = self.0.kv.clone();
        let has_ids = self.0.catalog_change().is_some_and(|change| change.is_exclusive || change.slot.is_some());
        let slot = match has_ids || access == CatalogAccess::Metadata {
            true => None,
            false => Some(lock_slot(&kv, timeout).await?),
        };
        // Each time: a read of a table must see all that was written before it was locked.
        kv.control().catch_up().await?;
        // The slot's last holder may have lost it with a leader. This waits for the decision of its commit.
        if !has_ids || kv.control().has_missed_catalog() {
            kv.control().refresh_catalog().await?;
        }
        let empty = || CatalogCopy::new(CatalogChange::new(kv.router().catalog(), None));
        let copy = self.0.catalog_change.get_or_insert_with(empty);
        copy.get(&kv).check()?;
        if let Some((slot, holder)) = slot {
            let is_broken = |rule: &Broken| kv.router().tablets().own().is_broken(*rule);
            copy.get_mut().broken = [Broken::IgnoresFootprints, Broken::SharesIdSlot].into_iter().find(is_broken);
            copy.get_mut().use_slot(slot);
            self.0.layout_holder = Some(Box::new(holder));
        }
        Ok(())
    }

    /// Keeps the copy on its version until [`CatalogLocks::lock_changed`], or lets it follow again if nothing was changed.
    pub fn set_pinned(&mut self, is_pinned: bool) {
        if let Some(change) = self.0.catalog_change.as_mut().map(CatalogCopy::get_mut) {
            let snapshots = self.0.kv.router().tablets().own();
            change.pin = is_pinned.then(|| (change.current.clone(), snapshots.begin_snapshot()));
        }
    }

    /// Ends a pinned statement: locks its footprint. False if other transactions have changed those objects since it began. The
    /// caller must then undo it, and can run it again under these locks.
    pub async fn lock_changed(&mut self, timeout: Option<Duration>) -> Result<bool> {
        let Some(change) = self.0.catalog_change() else { return Ok(true) };
        change.check()?;
        let Some(before) = change.pinned().filter(|_| !change.is_exclusive) else {
            self.set_pinned(false);
            return Ok(true);
        };
        let (footprint, mut locks) = (Footprint::between(before, &change.current, &change.base), change.locks);
        for (resources, mode) in [(footprint.exclusive, LockMode::AccessExclusive), (footprint.shared, LockMode::Share)]
        {
            let wanted = resources.into_iter().take(OBJECT_LOCKS_MAX - locks);
            let targets = Vec::from_iter(wanted.map(|resource| LockTarget::Object(resource.numbers())));
            locks += targets.len();
            for some in targets.chunks(KEYS_PER_CALL) {
                self.0.lock_names(some, (mode, true), timeout).await?;
            }
        }
        // A table that the statement locked on its way may have been changed during that wait.
        let newest = self.0.kv.router().catalog();
        if newest.tables_changed_since(&change.base).iter().any(|table| self.0.table_locks.contains(*table)) {
            return Ok(false);
        }
        let mut next = CatalogChange::clone(&change);
        if !next.try_rebase(&newest)? {
            return Ok(false);
        }
        (next.pin, next.locks) = (None, locks);
        self.0.catalog_change = Some(CatalogCopy::new(next));
        Ok(true)
    }

    /// Takes the commit lock, unless the change has it, and moves the change to the newest version. After an error the caller rolls back.
    pub async fn before_commit(
        &mut self,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<()> {
        let mut interrupt = pin!(interrupt);
        // A statement that commits on its way, as CREATE INDEX CONCURRENTLY does, is still pinned.
        if !future::or(async { Err(interrupt.as_mut().await) }, self.lock_changed(timeout)).await? {
            return Err(concurrent_change());
        }
        if self.0.catalog_change().is_none_or(|change| change.read_at.is_some()) {
            return Ok(());
        }
        // Without the timeout: commits take turns, which is no conflict between their transactions.
        let read_at = self.take_commit_lock(None, interrupt).await?;
        let Some(copy) = &mut self.0.catalog_change else { return Ok(()) };
        copy.get(&self.0.kv).check()?;
        copy.get_mut().read_at = Some(read_at);
        Ok(())
    }

    /// Gives a snapshot that this core's catalog is not older than. After an error the rollback releases the lock.
    async fn take_commit_lock(
        &mut self,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<Snapshot> {
        let (kv, mut interrupt) = (self.0.kv.clone(), pin!(interrupt));
        let system = [system_tablet(&kv.router().catalog())];
        let locked = table_lock::acquire(self.0, (CATALOG, Fencing::default()), &system, timeout, interrupt.as_mut());
        locked.await.map_err(|error| error.with_effect(Effect::NotDone))?;
        let reading = async {
            kv.control().catch_up().await?;
            let read_at = kv.router().tablets().own().begin_snapshot();
            // A new leader may have lost the lock of a change that is not decided yet. This waits for the decision.
            kv.control().refresh_catalog().await.map(|()| read_at)
        };
        let read_at = future::or(async { Err(interrupt.await) }, reading).await;
        read_at.map_err(|error| error.with_effect(Effect::NotDone))
    }

    /// The rollback needs it to issue the ids.
    pub(super) async fn release_commit_lock(&mut self) {
        let system = [system_tablet(&self.0.kv.router().catalog())].into();
        table_lock::unlock(&self.0.kv, self.0.id, &system, Some(CATALOG)).await;
        self.0.table_locks.remove(CATALOG);
    }

    /// Releases the layout lock and the slot.
    pub(super) async fn release_layout(&mut self) {
        if let Some(holder) = self.0.layout_holder.take() {
            boxed(holder.rollback()).await;
        }
    }
}

/// A transaction that shares the layout lock and holds the lowest free slot.
async fn lock_slot(kv: &Kv, timeout: Option<Duration>) -> Result<(IdSlot, Transaction)> {
    let mut holder = Transaction::begin(kv);
    holder.lock_name(LAYOUT, (LockMode::Share, true), timeout).await?;
    let catalog = kv.router().catalog();
    for slot in catalog.header().usable_slots() {
        if holder.lock_name(LockTarget::Object([0, 1, slot.into()]), (LockMode::Exclusive, false), None).await? {
            return Ok((slot, holder));
        }
    }
    Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many transactions have open schema changes")
        .with_hint("Try again when some of them have ended. pg_stat_activity lists them."))
}

/// A transaction that has the layout lock alone.
async fn lock_layout(kv: &Kv, timeout: Option<Duration>) -> Result<Transaction> {
    let env = kv.router().env();
    let deadline = timeout.map(|timeout| env.now() + timeout);
    loop {
        let mut holder = Transaction::begin(kv);
        let Err(error) = holder.lock_name(LAYOUT, (LockMode::Exclusive, true), Some(LAYOUT_WAIT)).await else {
            return Ok(holder);
        };
        holder.rollback().await;
        if error.state() != SqlState::LOCK_NOT_AVAILABLE || deadline.is_some_and(|deadline| env.now() >= deadline) {
            return Err(error);
        }
        env.sleep(LAYOUT_PAUSE).await;
    }
}
