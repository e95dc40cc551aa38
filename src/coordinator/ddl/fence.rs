//! Taking fences: the locks of the tables that a statement changes, and the one of the catalog.
//!
//! Tables come first, the catalog last: whoever waits for a writer does not keep others from changing other tables. A wait
//! ends with its statement (`lock_timeout`, a cancel request) or with a deadlock; what was taken half is given back then.
//! What fences are and in which steps they are taken is told in `txn/fence.rs`.

use crate::{
    base::{
        ids::{TableId, TabletId, TransactionId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, system_tablet},
    coordinator::{
        Core,
        commit::{every_tablet, untold},
        insert::all,
        session::Session,
        transaction::Transaction,
    },
    error::{Effect, Error, Result},
    shard::{Request, Response},
    sql::define::Define,
};
use std::collections::BTreeSet;

/// The fence that serialises changes of the catalog: no table has this id.
pub(super) const CATALOG_FENCE: TableId = TableId(0);

impl Session {
    /// Waits until no other transaction that has written to the table is open; others wait from now on until this one ends.
    pub(super) async fn fence(&mut self, table: TableId) -> Result<()> {
        self.take_fence(table, &every_tablet(&self.core.clone())).await
    }

    /// Lets no other transaction change the catalog until this one ends.
    pub(super) async fn fence_catalog(&mut self) -> Result<()> {
        let system = system_tablet(&self.core.shard.catalog());
        self.take_fence(CATALOG_FENCE, &[system]).await
    }

    async fn take_fence(&mut self, table: TableId, tablets: &[TabletId]) -> Result<()> {
        let core = self.core.clone();
        let patience = self.settings.limits().lock;
        let transaction = self.open_transaction();
        let id = transaction.id;
        if transaction.has_fenced(table) {
            return Ok(());
        }
        // Before it is asked for: also the end of a session that does not wait for the answer gives it back.
        transaction.note_fence(table);
        let cancel = self.cancel.clone();
        let taking = cancel.race(take(&core, table, id, tablets));
        let taken = match patience {
            None => taking.await,
            Some(patience) => {
                let taken = core.shard.env().timeout(patience, taking).await;
                taken.unwrap_or_else(|| Err(lock_timeout()))
            }
        };
        if taken.is_err() {
            unfence(&core, id, Some(table)).await;
            self.open_transaction().fences.remove(&table);
        }
        taken
    }
}

/// Takes a fence on these tablets.
async fn take(core: &Core, table: TableId, transaction: TransactionId, tablets: &[TabletId]) -> Result<()> {
    let mut holders = BTreeSet::new();
    let ask = |tablets: &[TabletId]| {
        let calls = tablets.iter().map(|&shard| core.shard.call(shard, Request::Fence { table, transaction }));
        all(calls.collect())
    };
    // The first tablet decides who comes first, so that no two have half of them each.
    let (first, others) = tablets.split_at(1);
    for some in [first, others] {
        for answer in ask(some).await? {
            let Response::Holders(found) = answer else {
                return Err(Error::internal("a fence was answered with something else"));
            };
            holders.extend(found);
        }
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
    let request = || Request::LetFinish { table, transaction, holders: holders.iter().copied().collect() };
    all(tablets.iter().map(|&tablet| core.shard.call(tablet, request())).collect()).await.map(drop)
}

/// Waits until nobody else writes to the table on these tablets. Fails if the fence does not stand on one.
async fn drain(core: &Core, table: TableId, transaction: TransactionId, tablets: &[TabletId]) -> Result<()> {
    let request = || Request::Drain { table, transaction };
    all(tablets.iter().map(|&tablet| core.shard.call(tablet, request())).collect()).await.map(drop)
}

/// Makes sure that nobody has written to the tables that a transaction changes since it fenced them. A tablet that has
/// another leader since has lost the fence.
pub(super) async fn check_fences(core: &Core, transaction: &Transaction, before: &Catalog) -> Result<()> {
    let tablets = every_tablet(core);
    for table in transaction.fences.keys().copied().filter(|table| before.table(*table).is_some()) {
        drain(core, table, transaction.id, &tablets).await.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(())
}

/// Gives fences of a transaction back, that of one table or all.
pub(in crate::coordinator) async fn unfence(core: &Core, transaction: TransactionId, only: Option<TableId>) {
    let request = || Request::Unfence { transaction, only };
    let calls = every_tablet(core).into_iter().map(|tablet| core.shard.call(tablet, request())).collect();
    if let Err(error) = all(calls).await {
        untold(&error, format_args!("a fence of transaction {transaction} could not be taken away"));
    }
}

fn lock_timeout() -> Error {
    Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}

/// The existing tables that a statement changes.
pub(super) fn tables_changed(define: &Define, catalog: &Catalog, own: crate::base::ids::DatabaseId) -> Vec<TableId> {
    let mut tables: Vec<TableId> = match define {
        Define::CreateDatabase { .. }
        | Define::CreateSchema { .. }
        | Define::CreateTable(_)
        | Define::DropAbsent { .. }
        | Define::AlterMissingTable { .. } => Vec::new(),
        Define::DropDatabase { name, .. } => {
            let database = catalog.database(name).filter(|database| database.id != own);
            let schemas = database.into_iter().flat_map(|database| catalog.schemas(database.id));
            schemas.flat_map(|schema| catalog.tables_of(schema.id)).collect()
        }
        Define::DropSchema { names, .. } => {
            let schemas = names.iter().filter_map(|name| catalog.resolve_schema(own, name));
            schemas.flat_map(|schema| catalog.tables_of(schema.id)).collect()
        }
        Define::DropTable { tables, .. } | Define::Truncate { tables } => tables.clone(),
        Define::CreateIndex(create) => vec![create.table],
        Define::DropIndex { indexes, .. } => indexes.iter().map(|(table, _)| *table).collect(),
        Define::AlterTable { table, .. } => vec![*table],
    };
    // Always in the same order, so that two who change the same tables do not block each other.
    tables.sort_unstable();
    tables.dedup();
    tables
}
