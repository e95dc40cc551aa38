//! The layout of a plain directory: each backup is a folder with all its chunks, hard-linked to those of earlier backups.

use super::{
    CHUNKS,
    chunks::Chunk,
    draft::{EARLIER_MAX, Layout, Placed},
    is_logical,
    manifest::Manifest,
};
use crate::{
    env::{self, private},
    error::{Error, Result},
    node::backup::{
        PARTIAL,
        make::name_of,
        store::{Store, is_backup_folder},
    },
};

pub(super) struct Linked {
    store: Store,
    name: String,
    /// Its folder until it is complete.
    partial: String,
    /// Backups that may have some of its chunks, newest first.
    earlier: Vec<String>,
}

/// The complete logical backups, or the interrupted ones, newest first.
pub(super) fn names(store: &Store, are_complete: bool) -> Result<Vec<String>> {
    let names = store.list("")?.into_iter().rev().filter(|name| is_backup_folder(name));
    Ok(names.filter(|name| name.ends_with(PARTIAL) != are_complete && is_logical(&store.path(name))).collect())
}

impl Linked {
    /// The caller has locked the directory.
    pub fn begin(store: &Store, taken_at: u64) -> Result<Linked> {
        let both = [names(store, true)?, names(store, false)?];
        let earlier = both.into_iter().flat_map(|names| names.into_iter().take(EARLIER_MAX)).collect();
        let name = name_of(taken_at, &store.path(""))?;
        let partial = format!("{name}{PARTIAL}");
        let folder = store.path(&partial);
        let created = private::create_dir_all(&folder.join(CHUNKS));
        created.map_err(|error| Error::io(format!("cannot create the directory {}", folder.display()), error))?;
        Ok(Linked { store: store.clone(), name, partial, earlier })
    }
}

impl Layout for Linked {
    fn put(&self, chunk: &Chunk, rows: &[u8]) -> Result<Placed> {
        let path_in = |backup: &str| self.store.path(&chunk.name(&self.store, backup));
        let (path, mut placed) = (path_in(&self.partial), Placed::default());
        let doing = |error| {
            let error = Error::io(format!("cannot write {}", path.display()), error);
            error.with_hint("Check the directory's disk, and run the backup again. It reuses what was copied.")
        };
        for other in &self.earlier {
            if !env::folder::link(&path_in(other), &path).map_err(doing)? {
                continue;
            }
            let Err(damage) = chunk.read(&self.store, other) else { return Ok(placed) };
            private::remove(&path).map_err(doing)?;
            // An interrupted backup may well have a torn file.
            placed.damage.extend((!other.ends_with(PARTIAL)).then_some(damage));
        }
        // The folder is renamed as a whole, so its files need no atomic write of their own.
        let compressed = lz4_flex::block::compress(rows);
        private::create(&path, &compressed).map_err(doing)?;
        chunk.read(&self.store, &self.partial)?;
        Ok(Placed { written_bytes: Some(compressed.len()), ..placed })
    }

    fn publish(&self, manifest: &Manifest) -> Result<String> {
        let place = self.store.path("");
        let doing = |error| Error::io(format!("cannot write to {}", place.display()), error);
        private::sync_dir(&place.join(&self.partial).join(CHUNKS)).map_err(doing)?;
        manifest.write(&self.store, &self.partial)?;
        private::rename_in(&place, &self.partial, &self.name).map_err(doing)?;
        Ok(self.name.clone())
    }
}
