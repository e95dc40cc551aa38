//! Writes the edits of flushes and compactions to the manifest, one at a time, and then shows them to readers.

use super::Engine;
use crate::{
    error::{Error, Result},
    storage::lsm::{
        file::Table,
        image::{Image, Imaging},
        manifest::{
            edit::{Edit, State},
            file::{Failure, ManifestFile, manifest_name},
        },
        memtable::Memtable,
        resident,
        version::{Snapshot, Version},
    },
};
use std::{collections::BTreeMap, rc::Rc};

impl Engine {
    /// Makes an edit durable, then visible. `flushed` is the memtable that the new tables replace.
    pub async fn commit(&self, mut edit: Edit, flushed: Option<&Rc<Memtable>>) -> Result<()> {
        let mut added = BTreeMap::new();
        for (_, meta) in &edit.added {
            let version = self.current().version.clone();
            let known = version.tables().find(|table| table.meta.number == meta.number);
            let table = match known {
                Some(moved) if moved.meta.stamp == meta.stamp => moved.clone(),
                // With another stamp it is another table to readers; those of the old one keep that.
                Some(before) => Rc::new(Table::open(&self.store, meta.clone()).await?.beside(before)),
                None => Rc::new(Table::open(&self.store, meta.clone()).await?),
            };
            resident::pin(&table).await;
            added.insert(meta.number, table);
        }
        let mut manifest = self.take_manifest().await;
        edit.next_number = Some(self.state.borrow().next_number);
        let appended = self.append(&mut manifest, &edit).await;
        if appended.is_ok() {
            self.show(&edit, flushed, &added);
        }
        self.manifest.replace(Some(manifest));
        self.manifest_free.set();
        self.changed.set();
        self.compaction_wanted.set();
        appended
    }

    /// Takes the manifest that edits go to from now on.
    pub fn begin(&self, manifest: ManifestFile) {
        self.extent.set(manifest.extent());
        self.manifest.replace(Some(manifest));
        self.has_begun.set(true);
        self.changed.set();
    }

    /// Whether it takes edits.
    pub fn has_begun(&self) -> bool {
        self.has_begun.get()
    }

    async fn take_manifest(&self) -> ManifestFile {
        loop {
            let taken = self.manifest.borrow_mut().take();
            match taken {
                Some(manifest) => return manifest,
                None => self.manifest_free.wait().await,
            }
        }
    }

    async fn append(&self, manifest: &mut ManifestFile, edit: &Edit) -> Result<()> {
        let mut next = self.state.borrow().clone();
        if next.apply(edit).is_err() {
            return Err(Error::internal("an edit that does not fit the tree"));
        }
        let written = match manifest.extent().bytes > self.options.manifest_bytes_max.max(4 * self.snapshot_bytes()) {
            true => self.rewrite(manifest, next).await,
            false => manifest.append(edit).await,
        };
        match written {
            Ok(()) => {
                self.extent.set(manifest.extent());
                Ok(())
            }
            Err(Failure::Write(error)) => Err(error),
            Err(Failure::Sync(error)) => self.env.halt(&format!("{error}; what is on disk is unknown")).await,
        }
    }

    /// Begins a new manifest with the state as it will be.
    async fn rewrite(&self, manifest: &mut ManifestFile, mut next: State) -> Result<(), Failure> {
        let number = self.next_number();
        next.next_number = self.state.borrow().next_number;
        let old = self.options.dir.join(manifest_name(manifest.extent().manifest));
        *manifest = ManifestFile::create(&self.env, &self.options.dir, number, &next).await?;
        if let Err(error) = self.env.remove(&old).await {
            tracing::warn!("removing the old manifest {}: {error}; the next start removes it", old.display());
        }
        Ok(())
    }

    /// About what the manifest would take if it were written anew.
    fn snapshot_bytes(&self) -> u64 {
        let state = self.state.borrow();
        let tables = state.levels.iter().flatten();
        let tables: usize = tables.map(|table| 128 + table.rid_of.len() * size_of::<u64>()).sum();
        let deleted: usize = state.deleted.iter().map(|range| range.start.len() + range.end.len()).sum();
        (tables + deleted) as u64
    }

    /// Puts a durable edit in effect.
    fn show(&self, edit: &Edit, flushed: Option<&Rc<Memtable>>, added: &BTreeMap<u64, Rc<Table>>) {
        let before = self.current();
        let mut state = self.state.borrow_mut();
        // It was tried on a copy before it was written.
        let applied = state.apply(edit);
        debug_assert!(applied.is_ok(), "an edit that was tried before does not fit");
        let mut open: BTreeMap<u64, &Rc<Table>> =
            before.version.tables().map(|table| (table.meta.number, table)).collect();
        open.extend(added.iter().map(|(&number, table)| (number, table)));
        let level = |metas: &Vec<_>| {
            let table = |meta: &crate::storage::lsm::manifest::edit::TableMeta| {
                open.get(&meta.number).map(|&table| table.clone())
            };
            metas.iter().filter_map(table).collect()
        };
        let levels = state.levels.iter().map(level).collect();
        let sealed =
            before.sealed.iter().filter(|sealed| !flushed.is_some_and(|flushed| Rc::ptr_eq(flushed, &sealed.memtable)));
        let sealed = sealed.cloned().collect();
        for (_, number) in &edit.removed {
            if !edit.added.iter().any(|(_, meta)| meta.number == *number)
                && let Some(table) = open.get(number)
            {
                table.mark_obsolete();
            }
        }
        let version = Rc::new(Version::new(levels, state.deleted.clone()));
        if let Some(flushed) = flushed {
            self.at_rest.set(false);
            if flushed.is_empty() && !added.is_empty() {
                // The rows of an ingested SSTable appear only now.
                let touches = |first: &[u8], last: &[u8]| added.values().any(|table| table.meta.overlaps(first, last));
                self.cleanup.dead_ranges.note_load(touches);
            }
            let made = |(memtable, _): &mut (Rc<Memtable>, Imaging)| Rc::ptr_eq(memtable, flushed);
            for (_, imaging) in self.images.borrow_mut().extract_if(.., made) {
                imaging.fill(Image::new(state.clone(), version.clone()));
            }
        }
        drop(state);
        self.measure_depth();
        self.warming.note(edit, &before.version);
        self.install(Snapshot::new(before.active.clone(), sealed, version));
    }
}
