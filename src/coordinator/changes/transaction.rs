//! Decides what one commit has changed.
//!
//! A version counts if its storage belonged to the same table before and after the commit, and its tablet owned the key. A storage
//! that the commit gives to a table is read whole instead, since earlier transactions may have filled it.

use super::{
    Scope,
    published::{PublishedTable, PublishedTables},
    record::Change,
    rewrite::Rewrite,
    round::Versions,
    source::{PastRows, Source},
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
    /// Each [`Change`] has its table as origin, or 0 if it is sent as stored.
    pub changes: Sorted,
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
        while let Some((key, record)) = versions.next_of(self.at).await? {
            let (tablet, change) = Change::decode(&record)?;
            let (storage, ..) = key::split(&key).ok_or_else(|| Error::corrupt("a stored key has no prefix"))?;
            let table = self.after.table_of_storage(storage);
            let table = table.filter(|table| !self.has_new_storage(table) && self.owns(TabletId(tablet), &key));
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
        Ok(Transaction { at: self.at, truncated, changes: changes.finish().await? })
    }

    /// False for the copies and sweeps of moves, and for the entries of dropped indexes.
    fn owns(&self, tablet: TabletId, key: &[u8]) -> bool {
        self.after.tablet_of_key(key) == Some(tablet)
            || self.source.shard.transactions().is_broken(Broken::StreamsStrayVersions)
    }

    fn has_new_storage(&self, table: &Table) -> bool {
        !Arc::ptr_eq(self.before, self.after)
            && self
                .before
                .table(table.id)
                .is_none_or(|old| old.storage != table.storage || self.before.schema(old.schema).is_none())
    }

    /// Returns the tables that the reader has to truncate.
    async fn read_new_storages(&self, tables: &mut PublishedTables, changes: &mut Sorter) -> Result<Vec<Arc<Table>>> {
        let mut truncated = Vec::new();
        let changed = self.after.tables_changed_since(self.before).into_iter().filter_map(|id| self.after.table(id));
        for table in changed.filter(|table| self.has_new_storage(table) && self.scope.includes(self.after, table)) {
            match tables.get(table.id).await? {
                Some(published) => {
                    truncated.extend(self.read_published(published, changes).await?.then(|| table.clone()))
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

    /// Returns whether a truncate must precede the changes.
    async fn read_published(&self, published: &PublishedTable, changes: &mut Sorter) -> Result<bool> {
        let table = &published.table;
        // A change of replication or partitioning has copied the rows as they were.
        if self.before.table_of_storage(table.storage).is_some_and(|hidden| hidden.replaces.is_some()) {
            return Ok(false);
        }
        let old = self.before.table(table.id).filter(|old| self.before.schema(old.schema).is_some());
        if let Some(old) = old.filter(|old| old.truncations == table.truncations) {
            let rewrite = Rewrite::new(old, published)?;
            if rewrite.keeps_identity || !published.actions.truncate {
                return rewrite.compare(self, changes).await.map(|()| false);
            }
        }
        let mut rows = PastRows::new(self.after, table, IndexId::PRIMARY, self.at)?;
        while let Some((key, row)) = rows.next(self.source).await? {
            published.add(&key, Change::insert(&row), changes).await?;
        }
        Ok(old.is_some() && published.actions.truncate)
    }
}
