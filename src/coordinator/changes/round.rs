//! Collects the versions of an interval, and sorts them by commit timestamp and key.
//!
//! The catalog's versions come first. Replaying them gives all storages and tablets that the stream's tables had at any time of the
//! interval, so one pass over those reads a backlog with any number of schema changes and moves.

use super::{
    Scope,
    intake::Intake,
    record::Change,
    source::{Source, index_prefix},
};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, StorageId, TabletId},
        time::Timestamp,
    },
    catalog::{self, Catalog, SYSTEM_PREFIX, Table, sequence_blocks::Counter},
    coordinator::state::transaction::journal,
    error::Result,
    fragment::scratch::{Sorted, Sorter},
    kv::{
        history,
        versions::{VersionQuery, VersionScan, VersionSource},
    },
    txn::Broken,
};
use std::{collections::BTreeSet, sync::Arc};

/// The most storages in one call.
const SOURCES_MAX: usize = 1024;
const TIMESTAMP_BYTES: usize = size_of::<Timestamp>();

/// User keys with their new values.
pub type CatalogRows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Where the rows of a stream's tables lie.
#[derive(Default)]
pub struct Places {
    storages: BTreeSet<StorageId>,
    keyspaces: BTreeSet<KeyspaceId>,
    tablets: BTreeSet<TabletId>,
}

impl Places {
    pub fn of(scope: &Scope, catalog: &Catalog) -> Places {
        let mut places = Places::default();
        catalog.tables().for_each(|table| places.add_table(scope, catalog, table));
        places
    }

    fn add_table(&mut self, scope: &Scope, catalog: &Catalog, table: &Table) {
        if !scope.includes(catalog, table) {
            return;
        }
        self.storages.insert(table.storage);
        for keyspace in table.keyspaces().filter(|id| *id == table.keyspace || scope.is_everything()) {
            if self.keyspaces.insert(keyspace) {
                self.add_tablets(catalog, keyspace);
            }
        }
    }

    fn add_tablets(&mut self, catalog: &Catalog, keyspace: KeyspaceId) {
        self.tablets
            .extend(catalog.keyspace(keyspace).into_iter().flat_map(|it| it.tablets()).map(|(tablet, _)| tablet));
    }

    /// Adds the places that a change of the catalog brings.
    fn follow(&mut self, scope: &Scope, before: &Catalog, after: &Catalog) {
        let tables: Vec<&Arc<Table>> = match scope.publications(before) == scope.publications(after) {
            true => after.tables_changed_since(before).into_iter().filter_map(|id| after.table(id)).collect(),
            false => after.tables().collect(),
        };
        tables.into_iter().for_each(|table| self.add_table(scope, after, table));
        for moved in after.keyspaces_before_moves(before) {
            if self.keyspaces.contains(&moved.id) {
                self.add_tablets(after, moved.id);
            }
        }
    }
}

/// Versions in the order of their commits. In each commit the catalog's rows come first, since they have the least keys, and then the
/// chunks of its change journal.
pub struct Versions(Sorted);

impl Versions {
    pub fn next_commit(&self) -> Option<Timestamp> {
        Some(Timestamp(u64::from_be_bytes(*self.0.peek()?.first_chunk()?)))
    }

    /// The next user key of a commit, and its encoded [`Change`] with the tablet as origin.
    pub async fn next_of(&mut self, commit: Timestamp) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        let Some((mut key, change)) = self.0.next_with(&commit.0.to_be_bytes()).await? else { return Ok(None) };
        key.drain(..TIMESTAMP_BYTES);
        Ok(Some((key, change)))
    }

    /// Whether the next version is a chunk of this commit's journal.
    pub fn has_journal(&self, commit: Timestamp) -> bool {
        self.0.peek().is_some_and(|key| key.starts_with(&journal_of(commit)))
    }

    /// The [`Change`] that has stored the next such chunk.
    pub async fn next_journal_chunk(&mut self, commit: Timestamp) -> Result<Option<Vec<u8>>> {
        Ok(self.0.next_with(&journal_of(commit)).await?.map(|(_, change)| change))
    }

    pub async fn catalog_rows_of(&mut self, commit: Timestamp) -> Result<CatalogRows> {
        let mut rows = Vec::new();
        while self.0.peek().is_some_and(|key| key[TIMESTAMP_BYTES..].starts_with(&SYSTEM_PREFIX))
            && let Some((key, change)) = self.next_of(commit).await?
        {
            rows.push((key, Change::decode(&change)?.1.new.map(<[u8]>::to_vec)));
        }
        Ok(rows)
    }
}

/// The catalog after a commit that has written these rows.
pub fn changed_catalog(before: &Arc<Catalog>, rows: CatalogRows) -> Result<Arc<Catalog>> {
    if rows.is_empty() {
        return Ok(before.clone());
    }
    let mut after = Catalog::clone(before);
    catalog::apply(&mut after, rows).map(|()| Arc::new(after))
}

fn sort_key(commit: Timestamp, key: &[u8]) -> Vec<u8> {
    [&commit.0.to_be_bytes()[..], key].concat()
}

fn journal_of(commit: Timestamp) -> Vec<u8> {
    sort_key(commit, &StorageId::JOURNAL.0.to_be_bytes())
}

/// The commits after `since`, up to and including `until`.
pub struct Round<'a> {
    pub source: &'a Source,
    pub scope: &'a Scope,
    pub since: Timestamp,
    pub until: Timestamp,
}

impl Round<'_> {
    /// `first` and `places` are those of `since`. Afterwards `places` are those of `until`, which is lowered if the disk lacks room.
    pub async fn collect(&mut self, first: &Arc<Catalog>, places: &mut Places) -> Result<Versions> {
        loop {
            match self.try_collect(first, places).await? {
                Ok(versions) => return Ok(versions),
                Err(earlier) => (self.until, *places) = (earlier, Places::of(self.scope, first)),
            }
        }
    }

    /// The versions, or an earlier end to try.
    async fn try_collect(&self, first: &Arc<Catalog>, places: &mut Places) -> Result<Result<Versions, Timestamp>> {
        let (system, mut sorter) = (catalog::system_tablet(first), self.source.sorter());
        let mut intake = Intake::new(self.since, self.until);
        let mut prefixes = vec![SYSTEM_PREFIX.to_vec()];
        if self.scope.is_everything() {
            prefixes.extend([Counter::prefix().to_vec(), history::clock::key()]);
        }
        let sources = prefixes.into_iter().map(|prefix| VersionSource { prefix, with_previous: false });
        if let Some(earlier) = self.scan(&[system], sources.collect(), &mut sorter, &mut intake).await? {
            return Ok(Err(earlier));
        }

        let (mut of_system, mut sorter) = (Versions(sorter.finish().await?), self.source.sorter());
        let mut catalog = first.clone();
        while let Some(commit) = of_system.next_commit() {
            let rows = of_system.catalog_rows_of(commit).await?;
            for (key, value) in &rows {
                sorter
                    .push(sort_key(commit, key), Change { old: None, new: value.as_deref() }.encode(system.0))
                    .await?;
            }
            while let Some((key, change)) = of_system.next_of(commit).await? {
                sorter.push(sort_key(commit, &key), change).await?;
            }
            let after = changed_catalog(&catalog, rows)?;
            places.follow(self.scope, &catalog, &after);
            catalog = after;
        }
        drop(of_system);

        let journals = self.journals();
        let tablets = Vec::from_iter(&places.tablets | &BTreeSet::from_iter(journals.is_some().then_some(system)));
        let sources = Vec::from_iter(journals.into_iter().chain(places.storages.iter().map(|it| self.source_of(*it))));
        for sources in sources.chunks(SOURCES_MAX) {
            if let Some(earlier) = self.scan(&tablets, sources.to_vec(), &mut sorter, &mut intake).await? {
                return Ok(Err(earlier));
            }
        }
        if !Arc::ptr_eq(first, &catalog) {
            *places = Places::of(self.scope, &catalog);
        }
        Ok(Ok(Versions(sorter.finish().await?)))
    }

    fn journals(&self) -> Option<VersionSource> {
        let Scope::Publications { database, .. } = self.scope else { return None };
        let is_read = !self.source.shard.transactions().is_broken(Broken::StreamsNetChanges);
        is_read.then(|| VersionSource { prefix: journal::entry::prefix(*database), with_previous: false })
    }

    fn source_of(&self, storage: StorageId) -> VersionSource {
        match self.scope.is_everything() {
            true => VersionSource { prefix: storage.0.to_be_bytes().to_vec(), with_previous: false },
            false => VersionSource { prefix: index_prefix(storage, IndexId::PRIMARY), with_previous: true },
        }
    }

    /// Adds versions to the sorter. It stops and returns an earlier end if they are too many.
    async fn scan(
        &self,
        tablets: &[TabletId],
        sources: Vec<VersionSource>,
        sorter: &mut Sorter,
        intake: &mut Intake,
    ) -> Result<Option<Timestamp>> {
        let query = VersionQuery { since: self.since, until: self.until, sources };
        let mut scan = VersionScan::new(self.source.shard.router(), tablets.to_vec(), query);
        while let Some((tablet, page)) = self.source.page(&mut scan, tablets).await? {
            for version in page {
                let change = Change { old: version.previous.as_deref(), new: version.value.as_deref() };
                let (key, record) = (sort_key(version.at, &version.key), change.encode(tablet.0));
                intake.add(version.at, (key.len() + record.len()) as u64);
                sorter.push(key, record).await?;
                self.source.shard.env().yield_if_needed().await;
            }
            if let Some(earlier) = intake.earlier_end(self.source.available_bytes()) {
                return Ok(Some(earlier));
            }
        }
        Ok(None)
    }
}
