//! What a restore reads, and a stored backup as such a source.

use super::{
    Verified,
    changes::Anchor,
    chunks::{Chunk, is_full_batch},
    linked,
    manifest::{Manifest, StoredPart},
    sequences, shared,
};
use crate::{
    base::{ids::TableId, sqlstate::SqlState, time::Timestamp},
    coordinator::Part,
    env::{self, threads::in_parallel},
    error::{Error, Result},
    node::{
        Progress, Watch,
        backup::{origin::Origin, restore::no_backup, store::Store},
        folder::FORMAT,
    },
};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

/// Takes some rows of a part.
pub type Sink<'a> = &'a mut dyn FnMut(&Part, &[u8]) -> Result<()>;

/// A catalog and its rows at one timestamp.
pub trait Source {
    /// What messages call it.
    fn path(&self) -> PathBuf;
    fn timestamp(&self) -> Timestamp;
    /// The rows of the catalog.
    fn catalog(&self) -> Result<Vec<u8>>;
    /// The tables and indexes whose rows it has, with their estimated bytes.
    fn parts(&self) -> Vec<(Part, u64)>;
    /// The tables of which it has only the definition.
    fn skipped(&self) -> Vec<Part>;
    /// Gives each row and index entry of some tables once, in any order. A restore calls it once.
    fn send(&self, tables: &BTreeSet<TableId>, sink: Sink<'_>) -> Result<()>;

    /// The data format that a target must read.
    fn format(&self) -> u32 {
        FORMAT
    }

    /// How some of its tables differ from their state at the timestamp.
    fn table_warnings(&self) -> &[(TableId, Error)] {
        &[]
    }

    /// The catalog to publish, if the sequences of [`Source::catalog`] may be behind the rows of these tables.
    fn corrected_catalog(&self, _tables: &BTreeSet<TableId>) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Looks for damage ahead of a restore. [`Source::send`] fails on it in any case.
    fn check(&self, _watch: Watch) -> Result<Vec<Error>> {
        Ok(Vec::new())
    }
}

/// A complete logical backup.
pub struct Saved {
    pub store: Store,
    pub name: String,
    pub(super) manifest: Manifest,
}

impl Saved {
    /// Those of a store, newest first.
    pub fn names(store: &Store) -> Result<Vec<String>> {
        if store.is_shared() { shared::names(store) } else { linked::names(store, true) }
    }

    /// The name of the newest one. Fails if there is none.
    pub fn newest(store: &Store) -> Result<String> {
        Saved::names(store)?.into_iter().next().ok_or_else(|| no_backup(&store.path("")))
    }

    /// Reads its manifest.
    pub fn open(store: &Store, name: &str) -> Result<Saved> {
        Ok(Saved { store: store.clone(), name: name.to_owned(), manifest: Manifest::read(store, name)? })
    }

    /// The same for a folder of the linked layout, wherever it lies.
    pub fn in_folder(folder: &Path) -> Result<Saved> {
        Saved::open(&Store::directory(folder), "")
    }

    pub(in crate::node::backup) fn origin(&self) -> Option<Origin> {
        self.manifest.source.clone()
    }

    pub(in crate::node::backup) fn slots(&self) -> Vec<String> {
        Anchor::slots(self.manifest.anchor.as_ref())
    }

    /// Whether its source had no rows.
    pub(in crate::node::backup) fn is_empty(&self) -> bool {
        self.manifest.rows() == 0 && self.manifest.skipped.is_empty()
    }

    /// The verified rows of some of its chunks, in order. Several are read at once.
    pub(super) fn read<'c>(
        &self,
        chunks: impl IntoIterator<Item = &'c Chunk>,
    ) -> impl Iterator<Item = Result<Vec<u8>>> {
        let mut chunks = chunks.into_iter().fuse();
        let next_batch = move || {
            let mut batch: Vec<&Chunk> = vec![chunks.next()?];
            while !is_full_batch(batch.iter().copied())
                && let Some(chunk) = chunks.next()
            {
                batch.push(chunk);
            }
            Some(in_parallel(batch, |chunk| chunk.read(&self.store, &self.name)))
        };
        std::iter::from_fn(next_batch).flatten()
    }

    /// Reads every chunk. `rate_max` is in bytes per second.
    pub fn verify(&self, rate_max: Option<u64>, mut watch: Watch) -> Result<Verified> {
        let manifest = &self.manifest;
        let (all_bytes, mut verified) = (manifest.bytes(), Verified { rows: manifest.rows(), ..Verified::default() });
        for (chunk, read) in manifest.chunks().zip(self.read(manifest.chunks())) {
            match read {
                // The other chunks would fail too, each after all its retries.
                Err(error) if error.state() == SqlState::CONNECTION_FAILURE => return Err(error),
                read => verified.damage.extend(read.err()),
            }
            (verified.chunks, verified.bytes) = (verified.chunks + 1, verified.bytes + chunk.bytes);
            watch(Progress { done_bytes: verified.bytes, all_bytes })?;
            if let Some(micros) = rate_max.and_then(|rate| (chunk.bytes * 1_000_000).checked_div(rate)) {
                env::shutdown::pause(Duration::from_micros(micros));
            }
        }
        Ok(verified)
    }
}

impl Source for Saved {
    fn path(&self) -> PathBuf {
        self.store.path(&self.name)
    }

    fn timestamp(&self) -> Timestamp {
        self.manifest.timestamp
    }

    fn catalog(&self) -> Result<Vec<u8>> {
        self.manifest.catalog.read(&self.store, &self.name)
    }

    fn parts(&self) -> Vec<(Part, u64)> {
        let sized = |stored: &StoredPart| (stored.part.clone(), stored.chunks.iter().map(|it| it.bytes).sum::<u64>());
        self.manifest.parts.iter().map(sized).collect()
    }

    fn skipped(&self) -> Vec<Part> {
        self.manifest.skipped.clone()
    }

    fn send(&self, tables: &BTreeSet<TableId>, sink: Sink<'_>) -> Result<()> {
        let wanted = || self.manifest.parts.iter().filter(|stored| tables.contains(&stored.part.table));
        let parts = wanted().flat_map(|stored| std::iter::repeat_n(&stored.part, stored.chunks.len()));
        parts.zip(self.read(wanted().flat_map(|stored| &stored.chunks))).try_for_each(|(part, rows)| sink(part, &rows?))
    }

    fn format(&self) -> u32 {
        self.manifest.format
    }

    fn corrected_catalog(&self, tables: &BTreeSet<TableId>) -> Result<Option<Vec<u8>>> {
        sequences::corrected_catalog(self, tables)
    }

    fn check(&self, watch: Watch) -> Result<Vec<Error>> {
        Ok(self.verify(None, watch)?.damage)
    }
}
