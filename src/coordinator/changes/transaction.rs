//! Decides what one commit has changed.
//!
//! A version counts if its storage belonged to the same table before and after the commit, and its tablet owned the key. A storage
//! that the commit gives to a table is read whole instead, since earlier transactions may have filled it. That gives the net
//! change of each key, which is all that a commit without a change journal tells. `replay.rs` reads the others.

use super::{
    Scope,
    published::{PublishedTable, PublishedTables},
    record::Change,
    replay::Replay,
    rewrite::Rewrite,
    round::Versions,
    source::{PastRows, Rows, Source},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, TabletId},
        key,
        time::Timestamp,
    },
    catalog::{Catalog, SYSTEM_STORAGE, Table},
    error::{Error, Result},
    fragment::scratch::{Sorted, Sorter},
    txn::Broken,
};
use std::sync::Arc;

/// What a stream sends of a commit.
pub struct Transaction {
    pub at: Timestamp,
    pub truncated: Vec<Arc<Table>>,
    /// Each [`Change`] has its table as origin, or 0 if it is sent as stored or is a journal's entry.
    changes: Sorted,
    /// The first of them, until it is sent.
    pub first: Option<(Vec<u8>, Vec<u8>)>,
}

impl Transaction {
    async fn new(at: Timestamp, truncated: Vec<Arc<Table>>, changes: Sorter) -> Result<Transaction> {
        let mut changes = changes.finish().await?;
        Ok(Transaction { at, truncated, first: changes.next_with(&[]).await?, changes })
    }

    /// The next change behind its sort key.
    pub async fn next_change(&mut self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        match self.first.take() {
            None => self.changes.next_with(&[]).await,
            first => Ok(first),
        }
    }
}

/// A commit with the catalogs around it.
pub struct Commit<'a> {
    pub source: &'a Source,
    pub scope: &'a Scope,
    pub at: Timestamp,
    pub before: &'a Arc<Catalog>,
    pub after: &'a Arc<Catalog>,
}

impl Commit<'_> {
    /// Takes the commit's versions, and adds those that count to `changes`.
    pub async fn read(
        &self,
        versions: &mut Versions,
        tables: &mut PublishedTables,
        mut changes: Sorter,
    ) -> Result<Transaction> {
        if versions.has_journal(self.at) {
            let truncated = boxed(Replay::new(self, &mut changes).run(versions, tables)).await?;
            return Transaction::new(self.at, truncated, changes).await;
        }
        while let Some((key, record)) = versions.next_of(self.at).await? {
            let (tablet, change) = Change::decode(&record)?;
            let (storage, ..) = key::split(&key).ok_or_else(|| Error::corrupt("a stored key has no prefix"))?;
            let table = self.after.table_of_storage(storage);
            let table =
                table.filter(|table| !self.has_new_storage(table) && self.owns(self.after, TabletId(tablet), &key));
            if self.scope.is_everything() {
                if storage == SYSTEM_STORAGE || table.is_some_and(|table| self.scope.includes(self.after, table)) {
                    changes.push(key, change.encode(0)).await?;
                }
            } else if let Some(table) = table
                && let Some(published) = tables.get(table.id).await?
                && !published.is_erasure(change)?
            {
                published.add(&key, change, &mut changes).await?;
            }
        }
        let truncated = match Arc::ptr_eq(self.before, self.after) {
            true => Vec::new(),
            false => boxed(self.read_new_storages(tables, &mut changes)).await?,
        };
        Transaction::new(self.at, truncated, changes).await
    }

    /// False for the copies and sweeps of moves, and for the entries of dropped indexes.
    pub fn owns(&self, catalog: &Catalog, tablet: TabletId, key: &[u8]) -> bool {
        catalog.tablet_of_key(key) == Some(tablet)
            || self.source.shard.transactions().is_broken(Broken::StreamsStrayVersions)
    }

    pub fn has_new_storage(&self, table: &Table) -> bool {
        !Arc::ptr_eq(self.before, self.after)
            && self
                .before
                .table(table.id)
                .is_none_or(|old| old.storage != table.storage || self.before.schema(old.schema).is_none())
    }

    /// Those of the stream, as they are after the commit.
    pub fn tables_with_new_storages(&self) -> impl Iterator<Item = &Arc<Table>> {
        let is_changed = !Arc::ptr_eq(self.before, self.after);
        let changed = is_changed.then(|| self.after.tables_changed_since(self.before)).into_iter().flatten();
        let tables = changed.filter_map(|id| self.after.table(id));
        tables.filter(|table| self.has_new_storage(table) && self.scope.includes(self.after, table))
    }

    /// Returns the tables that the reader has to truncate.
    async fn read_new_storages(&self, tables: &mut PublishedTables, changes: &mut Sorter) -> Result<Vec<Arc<Table>>> {
        let mut truncated = Vec::new();
        for table in self.tables_with_new_storages() {
            match tables.get(table.id).await? {
                Some(published) => {
                    let rows = Rows::Stored(PastRows::new(self.after, table, IndexId::PRIMARY, self.at)?);
                    truncated.extend(self.read_filled(published, (table, rows), changes).await?.then(|| table.clone()))
                }
                None => self.read_stored(table, changes).await?,
            }
        }
        Ok(truncated)
    }

    async fn read_stored(&self, table: &Table, changes: &mut Sorter) -> Result<()> {
        for index in table.indexes.iter().map(|index| index.id).chain([IndexId::PRIMARY]) {
            let mut rows = PastRows::new(self.after, table, index, self.at)?;
            while let Some((key, value)) = rows.next(self.source).await? {
                changes.push(key, Change::insert(&value).encode(0)).await?;
            }
        }
        Ok(())
    }

    /// Adds the changes that lead to the rows of a table's new storage. Returns whether a truncate must precede them.
    pub async fn read_filled(
        &self,
        published: &PublishedTable,
        (table, mut rows): (&Table, Rows<'_>),
        changes: &mut Sorter,
    ) -> Result<bool> {
        // A change of replication or partitioning has copied the rows as they were.
        if self.before.table_of_storage(table.storage).is_some_and(|hidden| hidden.replaces.is_some()) {
            return Ok(false);
        }
        let old = self.before.table(table.id).filter(|old| self.before.schema(old.schema).is_some());
        if let Some(old) = old.filter(|old| old.truncations == table.truncations) {
            let rewrite = Rewrite::new(old, published)?;
            if rewrite.keeps_identity || !published.actions.truncate {
                return rewrite.compare(self, rows, changes).await.map(|()| false);
            }
        }
        while let Some((key, row)) = rows.next(self.source).await? {
            published.add(&key, Change::insert(&row), changes).await?;
        }
        Ok(old.is_some() && published.actions.truncate)
    }
}
