//! Restores one table of a backup into a cluster that is in use.
//!
//! The table is staged and filled as in a whole restore. One change of the catalog then publishes it with everything that it needs.
//! The first step tries that change on a copy of the catalog, so a restore that would be refused copies no rows.
//!
//! | File | Mechanism |
//! |---|---|
//! | `names.rs` | finds the table in the backup, and its place in the target |
//! | `definition.rs` | its columns, indexes, constraints and triggers |
//! | `objects.rs` | translates oids, and finds or creates the types, sequences and functions behind them |
//! | `access.rs` | owners, grants and comments |

pub(super) mod access;
pub(super) mod definition;
mod names;
pub(super) mod objects;

use super::restore::{LOCK_TIMEOUT, decode_catalog, prepare_target};
use crate::{
    base::{
        ids::{StorageId, TableId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Catalog,
    coordinator::state::shared::Core,
    error::{Error, Result},
    kv::Transaction,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, future::pending, rc::Rc};

/// Which table to restore. Names are `[[database.]schema.]table`, spelled as in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableChoice {
    pub name: String,
    pub new_name: Option<String>,
}

/// A step that takes the rows of the backup's catalog. The steps between these are those of a whole restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableStep {
    /// Stages the table of a backup of this timestamp.
    Begin(Timestamp),
    /// Publishes it.
    Finish(StorageId),
}

/// The reply to a [`TableStep`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRestore {
    pub restore: StorageId,
    /// Its id in the backup.
    pub table: TableId,
    /// Its qualified name in the target.
    pub name: String,
    /// What was created with it, and what differs from the backup. `None` if the last step is repeated.
    pub notes: Option<Vec<String>>,
}

/// Takes a step, which may be repeated.
pub async fn run(core: &Rc<Core>, step: TableStep, choice: &TableChoice, rows: &[u8]) -> Result<TableRestore> {
    let (kv, backup) = (core.shard.kv(), decode_catalog(rows)?);
    kv.control().refresh_catalog().await?;
    match step {
        TableStep::Begin(timestamp) => begin(core, &backup, choice, timestamp).await,
        TableStep::Finish(restore) => finish(core, &backup, choice, restore).await,
    }
}

async fn begin(core: &Core, backup: &Catalog, choice: &TableChoice, timestamp: Timestamp) -> Result<TableRestore> {
    let (kv, table) = (core.shard.kv(), names::find(backup, &choice.name)?);
    let keyspaces = Vec::from_iter(backup.keyspaces_to_restore().filter(|it| table.keyspaces().any(|id| id == it.id)));
    let mut trial = Catalog::clone(&core.shard.catalog());
    let restore = trial.stage_table(table, keyspaces.iter().map(|keyspace| (***keyspace).clone()).collect())?;
    let expected = definition::publish(backup, &mut trial, choice, restore)?;

    let mut transaction = Transaction::begin(kv);
    transaction.lock_catalog(LOCK_TIMEOUT, pending()).await?;
    let mut placed = Vec::new();
    for keyspace in keyspaces {
        placed.push(crate::coordinator::jobs::spread::place(core, keyspace).await?);
    }
    let catalog = transaction.catalog_mut()?;
    let restore = catalog.stage_table(table, placed)?;
    prepare_target(core, catalog, backup, restore, table.primary_key.is_none().then_some(timestamp))?;
    transaction.commit().await?;
    tracing::info!(%restore, table = expected.name, "the restore of a table has begun");
    Ok(TableRestore { restore, ..expected })
}

async fn finish(core: &Core, backup: &Catalog, choice: &TableChoice, restore: StorageId) -> Result<TableRestore> {
    let seen = core.shard.catalog();
    if let Some(done) = seen.table_of_storage(restore).filter(|_| seen.has_finished(restore)) {
        let (table, name) = (names::find(backup, &choice.name)?.id, names::qualified(&seen, done.id.0));
        return Ok(TableRestore { restore, table, name, notes: None });
    }
    let published =
        commit(core, &seen, &|target: &mut Catalog| definition::publish(backup, target, choice, restore), restore)
            .await?;
    tracing::info!(%restore, table = published.name, "a table is restored");
    Ok(published)
}

/// Commits the change of the catalog that publishes the staged tables of a restore. `seen` still has them.
pub(super) async fn commit<T>(
    core: &Core,
    seen: &Catalog,
    publish: &dyn Fn(&mut Catalog) -> Result<T>,
    restore: StorageId,
) -> Result<T> {
    // The staged tables and the parents of their foreign keys get new versions, so their writers are locked out.
    let (kv, mut trial) = (core.shard.kv(), seen.clone());
    publish(&mut trial)?;
    let (locked, mut transaction) = (changed_tables(seen, &trial), Transaction::begin(kv));
    transaction.begin_statement();
    for table in &locked {
        transaction.lock_table(*table, LOCK_TIMEOUT, pending()).await?;
    }
    transaction.lock_catalog(LOCK_TIMEOUT, pending()).await?;
    let again = || Error::new(SqlState::SERIALIZATION_FAILURE, "the catalog has changed during the last step");
    let before = transaction.catalog();
    if before.table_of_storage(restore).is_none() || before.has_finished(restore) || before.tablets() != seen.tablets()
    {
        return Err(again());
    }
    let published = publish(transaction.catalog_mut()?)?;
    if !changed_tables(&before, &transaction.catalog()).is_subset(&locked) {
        return Err(again());
    }
    // The other nodes must be past the clock floor before they make row ids.
    kv.control().share_clock().await;
    transaction.commit().await?;
    Ok(published)
}

fn changed_tables(before: &Catalog, after: &Catalog) -> BTreeSet<TableId> {
    after.tables_changed_since(before).into_iter().filter(|id| before.table(*id).is_some()).collect()
}
