//! A transaction of a background job that changes the catalog, together with rows of any tablets. It needs no session.

use crate::{
    base::{ids::TabletId, time::Timestamp, write::Write},
    catalog::Catalog,
    coordinator::state::{
        cancel::Cancel,
        shared::Core,
        transaction::{
            Transaction,
            catalog_commit::commit_definition,
            commit::{abandon, commit_writes, roll_back},
            table_lock::LockWait,
        },
    },
    error::{Error, Result},
    rpc::calls,
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// Holds the catalog's lock from [`begin`](Self::begin) to its end. Dropping it rolls it back in the background.
pub struct CatalogTransaction {
    core: Rc<Core>,
    /// `None` once it has ended.
    transaction: Option<Transaction>,
    /// Under this id the node cancels the wait for the lock when it stops.
    process_id: i32,
}

impl CatalogTransaction {
    /// Waits for the catalog's lock; fails with 55P03 after `lock_timeout`.
    pub async fn begin(core: &Rc<Core>, lock_timeout: Duration) -> Result<CatalogTransaction> {
        let cancel = Rc::new(Cancel::default());
        let process_id = core.register(core.shard.env().random_u64() as i32, &cancel);
        let transaction = Transaction::new(core.shard.kv().begin_transaction(), false, core.shard.env().wall_micros());
        let mut this = CatalogTransaction { core: core.clone(), transaction: Some(transaction), process_id };
        this.open()?.begin_definition(core, LockWait { cancel: &cancel, timeout: Some(lock_timeout) }).await?;
        Ok(this)
    }

    /// The catalog with the changes of this transaction.
    pub fn catalog(&self) -> Arc<Catalog> {
        let own = self.transaction.as_ref().and_then(Transaction::catalog);
        own.cloned().unwrap_or_else(|| self.core.shard.catalog())
    }

    /// The copy of the catalog that the commit installs.
    pub fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        self.open()?.catalog_mut()
    }

    /// Writes to a tablet. Fails at once (40001) if a key is locked or has changed since `read_at`.
    pub async fn write(&mut self, tablet: TabletId, read_at: Timestamp, writes: Vec<Write>) -> Result<()> {
        let open = self.open()?;
        open.writers.insert(tablet);
        let request = calls::BufferWrites {
            transaction: open.id,
            snapshot: read_at,
            statement: open.statement,
            writes,
            tables: Vec::new(),
            lock_timeout: Some(Duration::ZERO),
        };
        self.core.shard.router().call(tablet, request).await.map(drop)
    }

    /// Commits, and installs the new catalog on every core.
    pub async fn commit(mut self) -> Result<()> {
        let Some(mut transaction) = self.transaction.take() else { return Ok(()) };
        match transaction.definition.take() {
            Some(definition) => commit_definition(&self.core, transaction, definition).await,
            None => commit_writes(&self.core, transaction).await,
        }
    }

    /// Takes the changes back and releases the lock.
    pub async fn rollback(mut self) {
        if let Some(transaction) = self.transaction.take() {
            roll_back(&self.core, transaction).await;
        }
    }

    fn open(&mut self) -> Result<&mut Transaction> {
        self.transaction.as_mut().ok_or_else(|| Error::internal("the transaction has ended"))
    }
}

impl Drop for CatalogTransaction {
    fn drop(&mut self) {
        self.core.unregister(self.process_id);
        if let Some(transaction) = self.transaction.take() {
            abandon(&self.core, transaction);
        }
    }
}
