//! Rolling back changes of the catalog, wholly or to a savepoint.
//!
//! Oids and storages that a rolled-back change drew are not given out again: clients may have seen the oids, and the trees may
//! hold aborted rows of the storages. So before the catalog's fence is released, its counters alone are committed.

use super::{
    Definition, Transaction,
    catalog_commit::commit_definition,
    table_lock::{CATALOG_FENCE, unfence},
};
use crate::{catalog::Catalog, coordinator::state::shared::Core};
use std::{rc::Rc, sync::Arc};

/// Drops all of a transaction's changes of the catalog and releases its fences. Its writes were taken back before.
pub async fn undo_definition(core: &Rc<Core>, transaction: &mut Transaction) {
    if let Some(definition) = transaction.definition.take() {
        // Boxed: every statement that can fail would need room for a commit.
        Box::pin(retire_ids(core, definition)).await;
    }
    if !transaction.fences.is_empty() {
        unfence(core, transaction.id, None).await;
        transaction.fences.clear();
    }
}

/// Returns to the catalog of the newest savepoint and releases the fences taken since. The writes were taken back before.
pub async fn undo_definition_to_savepoint(core: &Rc<Core>, transaction: &mut Transaction) {
    let Some(savepoint) = transaction.savepoints.last() else { return };
    let (Some(saved), Some(definition)) = (&savepoint.definition, &mut transaction.definition) else {
        return undo_definition(core, transaction).await;
    };
    let undone = std::mem::replace(&mut definition.current, saved.current.clone());
    if let Some(current) = definition.current.with_counters_of(&undone) {
        definition.current = Arc::new(current);
    }
    let since = transaction.fences.iter().filter(|(table, by)| **by >= savepoint.statement && **table != CATALOG_FENCE);
    for table in since.map(|(table, _)| *table).collect::<Vec<_>>() {
        // A table that the transaction created has no fence on the tablets.
        if definition.base.table(table).is_some() || undone.table(table).is_none() {
            unfence(core, transaction.id, Some(table)).await;
        }
        transaction.fences.remove(&table);
    }
}

/// Commits the counters of a change that is rolled back. The caller's transaction still holds the catalog's fence.
async fn retire_ids(core: &Rc<Core>, definition: Definition) {
    let Some(current) = Catalog::with_counters_of(&definition.base, &definition.current) else { return };
    if core.stopping.get() {
        return;
    }
    let transaction = Transaction::new(core.shard.kv().begin_transaction(), false, 0);
    let counters = Definition { current: Arc::new(current), ..definition };
    if let Err(error) = commit_definition(core, transaction, counters).await {
        // Nothing stored or cached refers to them: see `CatalogStamp`.
        tracing::warn!(%error, "the ids of a rolled-back change of the catalog may be given out again");
    }
}
