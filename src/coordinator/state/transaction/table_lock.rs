//! Taking fences: the locks of the tables that a statement changes, and the one of the catalog.
//!
//! Tables come first, the catalog last: whoever waits for a writer does not keep others from changing other tables. A wait
//! ends with its statement (`lock_timeout`, a cancel request) or with a deadlock; what was taken half is given back then.
//! What fences are and in which steps they are taken is told in `txn/fence.rs`.

use super::{
    Definition, Transaction,
    commit::{every_tablet, untold},
};
use crate::{
    base::{
        ids::{TableId, TabletId, TransactionId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, system_tablet},
    coordinator::state::{
        cancel::Cancel,
        shared::{Core, all},
    },
    error::{Effect, Error, Result},
    rpc::calls,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The fence that serialises changes of the catalog: no table has this id.
pub const CATALOG_FENCE: TableId = TableId(0);

/// What ends a wait for a table lock, besides a deadlock.
#[derive(Clone, Copy)]
pub struct LockWait<'a> {
    pub cancel: &'a Cancel,
    /// `None` waits without limit.
    pub timeout: Option<Duration>,
}

impl Transaction {
    /// Waits until no other transaction that has written to the table is open; writers then wait until this one ends.
    pub async fn lock_table(&mut self, core: &Core, wait: LockWait<'_>, table: TableId) -> Result<()> {
        self.lock_on(core, wait, table, &every_tablet(core)).await
    }

    /// Locks the catalog against other changes and gives the transaction its own copy of it.
    pub async fn begin_definition(&mut self, core: &Core, wait: LockWait<'_>) -> Result<()> {
        self.statement += 1;
        self.lock_on(core, wait, CATALOG_FENCE, &[system_tablet(&core.shard.catalog())]).await?;
        // Each time: what is read of a table must have all that was written before it was locked.
        wait.cancel.race(core.shard.control().catch_up()).await?;
        if self.definition.is_none() {
            let read_at = core.shard.sequencer().now();
            // A new leader may have lost the lock of a change that is not decided yet, so this core's catalog may be old.
            // This waits for the decision.
            wait.cancel.race(core.shard.control().refresh_catalog()).await?;
            let base = core.shard.catalog();
            self.definition = Some(Definition { current: base.clone(), base, read_at });
        }
        Ok(())
    }

    /// The transaction's own copy of the catalog.
    pub fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        let definition = self.definition.as_mut();
        let definition = definition.ok_or_else(|| Error::internal("the catalog is changed without its lock"))?;
        Ok(Arc::make_mut(&mut definition.current))
    }

    async fn lock_on(&mut self, core: &Core, wait: LockWait<'_>, table: TableId, tablets: &[TabletId]) -> Result<()> {
        if self.has_fenced(table) {
            return Ok(());
        }
        // Before it is asked for: also the end of a session that does not wait for the answer releases it.
        self.note_fence(table);
        let taking = wait.cancel.race(take(core, table, self.id, tablets));
        let taken = match wait.timeout {
            None => taking.await,
            Some(timeout) => core.shard.env().timeout(timeout, taking).await.unwrap_or_else(|| Err(lock_timeout())),
        };
        if taken.is_err() {
            unfence(core, self.id, Some(table)).await;
            self.fences.remove(&table);
        }
        taken
    }
}

/// Takes a fence on these tablets.
async fn take(core: &Core, table: TableId, transaction: TransactionId, tablets: &[TabletId]) -> Result<()> {
    let mut holders = BTreeSet::new();
    let ask = |tablets: &[TabletId]| {
        let calls =
            tablets.iter().map(|&shard| core.shard.router().call(shard, calls::LockTable { table, transaction }));
        all(calls.collect())
    };
    // The first tablet decides who comes first, so that no two have half of them each.
    let (first, others) = tablets.split_at(1);
    for some in [first, others] {
        holders.extend(ask(some).await?.into_iter().flatten());
    }
    if !holders.is_empty() {
        let_finish(core, table, transaction, tablets, &holders).await?;
        drain(core, table, transaction, tablets).await?;
        // A holder that has released the table by rolling back to a savepoint is still open, and must not come back.
        let_finish(core, table, transaction, tablets, &BTreeSet::new()).await?;
    }
    // Each holder has left the core where it was found by now. It may have gone on to others before, and is perhaps still
    // committing there.
    drain(core, table, transaction, tablets).await
}

/// Sets who may write to the table on these tablets in spite of the fence.
async fn let_finish(
    core: &Core,
    table: TableId,
    transaction: TransactionId,
    tablets: &[TabletId],
    holders: &BTreeSet<TransactionId>,
) -> Result<()> {
    let request = || calls::AdmitWriters { table, transaction, holders: holders.iter().copied().collect() };
    all(tablets.iter().map(|&tablet| core.shard.router().call(tablet, request())).collect()).await.map(drop)
}

/// Waits until nobody else writes to the table on these tablets. Fails if the fence does not stand on one.
async fn drain(core: &Core, table: TableId, transaction: TransactionId, tablets: &[TabletId]) -> Result<()> {
    let request = || calls::DrainWriters { table, transaction };
    all(tablets.iter().map(|&tablet| core.shard.router().call(tablet, request())).collect()).await.map(drop)
}

/// Makes sure that nobody has written to the tables that a transaction changes since it fenced them. A tablet that has
/// another leader since has lost the fence.
pub async fn check_fences(core: &Core, transaction: &Transaction, before: &Catalog) -> Result<()> {
    let tablets = every_tablet(core);
    for table in transaction.fences.keys().copied().filter(|table| before.table(*table).is_some()) {
        drain(core, table, transaction.id, &tablets).await.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(())
}

/// Gives fences of a transaction back, that of one table or all.
pub async fn unfence(core: &Core, transaction: TransactionId, only: Option<TableId>) {
    let request = || calls::UnlockTable { transaction, only };
    let calls = every_tablet(core).into_iter().map(|tablet| core.shard.router().call(tablet, request())).collect();
    if let Err(error) = all(calls).await {
        untold(&error, format_args!("a fence of transaction {transaction} could not be taken away"));
    }
}

fn lock_timeout() -> Error {
    Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}
