//! A session's temporary objects (`catalog/temporary.rs`), and how they follow its transactions.
//!
//! While the transaction changes the shared catalog too, its copy of that has the temporary objects, and the one here stays as it was
//! until the commit.

use crate::{
    base::ids::{StorageId, TableId},
    catalog::{Catalog, TEMPORARY_PREFIX, TEMPORARY_SCHEMA, TemporaryCounters, temporary_rows::TemporaryStorages},
};
use std::{cell::RefCell, sync::Arc};

/// A session's temporary objects, and what COMMIT does to its tables.
#[derive(Default)]
pub struct Temporary {
    /// The shared catalog as last seen, with the temporary objects. `None` as long as there is no temporary schema.
    catalog: RefCell<Option<Arc<Catalog>>>,
    /// For each statement of the open transaction that has changed it, by its number: what it was before.
    undo: Vec<(u32, Option<Arc<Catalog>>)>,
    /// The storages that the session has taken and not released.
    storages: Vec<StorageId>,
    /// How many of them it had when the open transaction began.
    storages_kept: usize,
    pub counters: TemporaryCounters,
    /// Tables ON COMMIT DROP. Some may be gone.
    pub dropped_on_commit: Vec<TableId>,
    /// Tables ON COMMIT DELETE ROWS. Some may be gone.
    pub emptied_on_commit: Vec<TableId>,
}

impl Temporary {
    /// Whether the session has a catalog of its own.
    #[inline]
    pub fn has_catalog(&self) -> bool {
        self.catalog.borrow().is_some()
    }

    /// A version of the shared catalog with the session's temporary objects.
    #[inline]
    pub fn over(&self, shared: Arc<Catalog>) -> Arc<Catalog> {
        match &mut *self.catalog.borrow_mut() {
            Some(own) => follow(own, &shared).clone(),
            None => shared,
        }
    }

    /// Whether the open transaction has changed temporary objects without the lock of the catalog.
    #[inline]
    pub fn is_changed(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Lets a statement change the session's catalog, which is `current` from now on.
    pub fn begin_change(&mut self, statement: u32, current: Arc<Catalog>) {
        let before = self.catalog.replace(Some(current));
        self.undo.push((statement, before));
    }

    /// Merges the changes of statements in the same group, which can only be undone together. So a loop of DDL does not keep every
    /// version of the catalog.
    pub fn merge_changes(&mut self, group: impl Fn(u32) -> usize) {
        self.undo.dedup_by_key(|(statement, _)| group(*statement));
    }

    /// The session's catalog, after [`Temporary::begin_change`]. Changes of its shared part are lost.
    pub fn catalog_mut(&mut self, shared: &Arc<Catalog>) -> &mut Catalog {
        Arc::make_mut(follow(self.catalog.get_mut().get_or_insert_with(|| shared.clone()), shared))
    }

    /// Takes a new storage for a table; `None` if the node has none left.
    pub fn take_storage(&mut self, node: &TemporaryStorages) -> Option<StorageId> {
        node.take().inspect(|storage| self.storages.push(*storage))
    }

    /// Undoes what the statements from this one on have changed.
    pub fn undo_since(&mut self, statement: u32) {
        let earlier = self.undo.partition_point(|(by, _)| *by < statement);
        if let Some((_, before)) = self.undo.drain(earlier..).next() {
            *self.catalog.get_mut() = before;
        }
    }

    /// After a commit whose outcome is unknown: the rows of the tables that it has changed may fit either description.
    pub fn doubt_changes(&mut self) {
        let (Some(after), Some((_, Some(before)))) = (self.catalog.get_mut(), self.undo.first_mut()) else { return };
        for table in after.tables_changed_since(before) {
            if table.is_temporary() && before.table(table).is_some() {
                let reason = "Whether the transaction that changed it has committed is not known.";
                Arc::make_mut(before).mark_unusable(table.0, reason);
            }
        }
    }

    /// Keeps or undoes the changes of the transaction, and releases what no table needs after that.
    #[inline]
    pub fn end_transaction(&mut self, has_committed: bool, node: &TemporaryStorages) {
        if self.is_changed() || self.storages.len() > self.storages_kept {
            self.settle(has_committed, node);
        }
    }

    fn settle(&mut self, has_committed: bool, node: &TemporaryStorages) {
        if !has_committed {
            self.undo_since(0);
        }
        self.undo = Vec::new();
        self.catalog.get_mut().take_if(|own| !own.has_temporary_schema());
        let own = self.catalog.get_mut().clone().unwrap_or_default();
        self.counters.retain_sequences_of(&own);
        self.emptied_on_commit.retain(|table| own.table(*table).is_some());
        self.dropped_on_commit.retain(|table| own.table(*table).is_some());
        let (kept, unused): (Vec<StorageId>, Vec<StorageId>) =
            self.storages.iter().partition(|storage| own.table_of_storage(**storage).is_some());
        unused.into_iter().for_each(|storage| node.release(storage));
        (self.storages_kept, self.storages) = (kept.len(), kept);
    }

    /// Releases all storages, when the session ends.
    pub fn close(&mut self, node: &TemporaryStorages) {
        self.storages.drain(..).for_each(|storage| node.release(storage));
    }

    /// Whether a commit has to look at its tables.
    #[inline]
    pub fn acts_on_commit(&self) -> bool {
        !self.dropped_on_commit.is_empty() || !self.emptied_on_commit.is_empty()
    }
}

/// Puts the temporary objects of a session's catalog on another version of the shared one, if that is what `shared` is.
fn follow<'c>(own: &'c mut Arc<Catalog>, shared: &Catalog) -> &'c mut Arc<Catalog> {
    if own.version() != shared.version() {
        let mut merged = shared.with_overlay_of(own);
        merged.mark_broken_since(own);
        *own = Arc::new(merged);
    }
    own
}

/// A search path with the temporary schema in it: in place of `pg_temp`, or else first. `None` if there is no such schema.
pub fn search_path(catalog: &Catalog, path: &[String]) -> Option<Vec<String>> {
    let name = catalog.schema(TEMPORARY_SCHEMA)?.name.clone();
    let mut path: Vec<String> = path.iter().filter(|it| !it.starts_with(TEMPORARY_PREFIX)).cloned().collect();
    // `pg_temp` stays, since only then do new objects go there.
    path.insert(path.iter().position(|it| it == "pg_temp").unwrap_or(0), name);
    Some(path)
}
