//! A transaction of a background job that changes the catalog, together with rows of any tablets. It needs no session.

use super::pause::{Pause, Purpose, WRITERS_WAIT_MAX};
use crate::{
    base::{
        ids::{TableId, TabletId},
        lock_mode::LockMode,
        sqlstate::SqlState,
        time::Timestamp,
        write::Write,
    },
    catalog::Catalog,
    coordinator::state::{cancel::Cancel, shared::Core},
    error::{Error, Result},
    kv::{CatalogAccess, CatalogLocks, Fencing, LockTarget, Transaction},
};
use futures_lite::future::or;
use std::{future::pending, rc::Rc, sync::Arc, time::Duration};

/// How long a lock is waited for while other sessions queue behind this transaction.
const BLOCKING_WAIT_MAX: Duration = Duration::from_millis(250);
/// How long [`lock_commits`] waits.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// Waits until the change of the catalog that is being committed, if any, has reached all nodes that answer.
pub async fn await_catalog_commit(core: &Core) {
    let mut transaction = Transaction::begin(core.shard.kv());
    // After a failure the other nodes find the change as they find any that they have missed.
    let _ = lock_commits(core, &mut transaction).await;
    transaction.rollback().await;
}

/// Commits a change that needs no lock on any object, so that open schema changes do not delay it.
pub async fn change_metadata(core: &Core, change: impl FnOnce(&mut Catalog)) -> Result<()> {
    let mut transaction = Transaction::begin(core.shard.kv());
    match lock_commits(core, &mut transaction).await.and_then(|()| transaction.catalog_mut().map(change)) {
        Ok(()) => transaction.commit().await,
        Err(error) => {
            transaction.rollback().await;
            Err(error)
        }
    }
}

/// Gives a transaction the newest catalog, and keeps others from committing a change of it.
async fn lock_commits(core: &Core, transaction: &mut Transaction) -> Result<()> {
    let locking = async {
        let mut locks = CatalogLocks(transaction);
        locks.begin(CatalogAccess::Metadata, None, pending()).await?;
        locks.before_commit(None, pending()).await
    };
    core.shard.env().timeout(COMMIT_WAIT_MAX, Box::pin(locking)).await.unwrap_or_else(|| {
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the catalog cannot be changed now")
            .with_hint("Try again. `distdb status` shows whether the system tablet has a leader."))
    })
}

/// Holds the catalog's lock from [`begin`](Self::begin) to its end. Dropping it rolls it back in the background.
pub struct CatalogTransaction {
    transaction: Transaction,
    _process: Process,
    _pause: Option<Pause>,
}

/// An entry among the core's sessions, through which a stopping node cancels the wait for the lock.
struct Process {
    core: Rc<Core>,
    id: i32,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.core.unregister(self.id);
    }
}

impl CatalogTransaction {
    /// Waits for the catalog's lock; fails with 55P03 after `lock_timeout`.
    pub async fn begin(core: &Rc<Core>, lock_timeout: Duration) -> Result<CatalogTransaction> {
        let cancel = Rc::new(Cancel::default());
        let process = Process { core: core.clone(), id: core.register(core.shard.env().random_u64() as i32, &cancel) };
        let mut transaction = Transaction::begin(core.shard.kv());
        transaction.lock_catalog(Some(lock_timeout), cancel.requested()).await?;
        Ok(CatalogTransaction { transaction, _process: process, _pause: None })
    }

    /// The same with a table locked in ACCESS EXCLUSIVE mode. It fails with 55P03 rather than keep the table's writers waiting
    /// for other schema changes. If its purpose needs a pause, READ COMMITTED sessions do not use the table until its end (`pause.rs`).
    pub async fn begin_with_table(core: &Rc<Core>, table: TableId, purpose: Purpose) -> Result<CatalogTransaction> {
        let cancel = Rc::new(Cancel::default());
        let process = Process { core: core.clone(), id: core.register(core.shard.env().random_u64() as i32, &cancel) };
        let deadline = core.shard.env().now() + WRITERS_WAIT_MAX;
        let pause = cancel.race(Pause::if_needed(core, table, purpose)).await?;
        let overdue = async {
            match &pause {
                Some(pause) => pause.overdue().await,
                None => pending().await,
            }
        };
        let (mut transaction, briefly) = (Transaction::begin(core.shard.kv()), Some(BLOCKING_WAIT_MAX));
        transaction.begin_statement();
        cancel
            .race(transaction.lock_name(LockTarget::Table(table), (LockMode::AccessExclusive, true), briefly))
            .await?;
        let fencing = Fencing { yields: true, ..Fencing::default() };
        // The pause has waited for writers too, and a job names its obstacle only after a failure.
        let left = deadline.saturating_sub(core.shard.env().now()).max(BLOCKING_WAIT_MAX);
        transaction.fence_table(table, fencing, Some(left), or(cancel.requested(), overdue)).await?;
        transaction.lock_catalog(briefly, cancel.requested()).await?;
        Ok(CatalogTransaction { transaction, _process: process, _pause: pause })
    }

    /// The catalog with the changes of this transaction.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.transaction.catalog()
    }

    /// The copy of the catalog that the commit installs.
    pub fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        self.transaction.catalog_mut()
    }

    /// Writes to a tablet. Fails at once (40001) if a key is locked or has changed since `read_at`.
    pub async fn write(&mut self, tablet: TabletId, read_at: Timestamp, writes: Vec<Write>) -> Result<()> {
        self.transaction.write_to(tablet, read_at, writes).await
    }

    /// Commits, and installs the new catalog on every core.
    pub async fn commit(self) -> Result<()> {
        self.transaction.commit().await
    }

    /// Discards the changes and releases the lock.
    pub async fn rollback(self) {
        self.transaction.rollback().await;
    }
}
