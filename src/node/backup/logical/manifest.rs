//! The file `MANIFEST`: a line with the version of this layout and the SHA-256 of the rest, which is JSON.

use super::{
    MANIFEST,
    chunks::{Chunk, within},
};
use crate::{
    base::{ids::IndexId, sqlstate::SqlState, time::Timestamp},
    coordinator::Part,
    error::{Error, Result},
    node::{
        backup::{
            origin::Origin,
            store::{OBJECT_BYTES_MAX, Store, damaged, missing, sha256},
        },
        folder::FORMAT,
    },
};
use serde::{Deserialize, Serialize};
use std::path::Path;

const MAGIC: &str = "distdb-logical-backup";
/// Version 2 is written only with skipped tables, which a reader of version 1 would restore as empty without a warning.
/// Version 3 is that of the shared layout.
const VERSION: u32 = 3;

/// What a backup consists of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The data format of the rows and of the catalog.
    pub format: u32,
    pub timestamp: Timestamp,
    /// The wall-clock time of the data, in seconds since 1970.
    pub taken_at: u64,
    pub catalog: Chunk,
    pub parts: Vec<StoredPart>,
    /// The tables of the catalog that were unavailable, and have no parts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Part>,
    /// The catalog's sequences were read after the rows of multi-leader tables.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_final_sequences: bool,
    /// Present if the cluster was followed, so that change files continue this backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<super::changes::Anchor>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Origin>,
}

/// A table or index, and its chunks in key order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredPart {
    pub part: Part,
    pub chunks: Vec<Chunk>,
}

impl Manifest {
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        std::iter::once(&self.catalog).chain(self.parts.iter().flat_map(|stored| &stored.chunks))
    }

    /// Of all chunks, uncompressed.
    pub fn bytes(&self) -> u64 {
        self.chunks().map(|chunk| chunk.bytes).sum()
    }

    fn row_parts(&self) -> impl Iterator<Item = &StoredPart> {
        self.parts.iter().filter(|stored| stored.part.index == IndexId::PRIMARY)
    }

    pub fn tables(&self) -> usize {
        self.row_parts().count()
    }

    /// Without index entries.
    pub fn rows(&self) -> u64 {
        self.row_parts().flat_map(|stored| &stored.chunks).map(|chunk| u64::from(chunk.rows)).sum()
    }

    pub fn write(&self, store: &Store, backup: &str) -> Result<()> {
        let body = serde_json::to_string(self);
        let body = body.map_err(|cause| Error::internal("cannot encode a manifest").with_cause(cause))? + "\n";
        let version = if store.is_shared() { VERSION } else { 1 + u32::from(!self.skipped.is_empty()) };
        let text = format!("{MAGIC} {version} {}\n{body}", sha256(body.as_bytes()));
        store.put(&object_name(store, backup), text.as_bytes())
    }

    pub fn read(store: &Store, backup: &str) -> Result<Manifest> {
        let name = object_name(store, backup);
        let (path, hint) = (store.path(&name), "The backup was interrupted, or not copied whole. Use another one.");
        let bytes = store.get(&name, OBJECT_BYTES_MAX)?.ok_or_else(|| missing(&path).with_hint(hint))?;
        let text = std::str::from_utf8(&bytes).ok().and_then(|text| text.split_once('\n'));
        let (head, body) = text.unwrap_or_default();
        let [MAGIC, version, checksum] = head.split(' ').collect::<Vec<_>>()[..] else {
            return Err(damaged(&path, "its first line is not that of a manifest"));
        };
        if checksum != sha256(body.as_bytes()) {
            return Err(damaged(&path, "its checksum does not match"));
        }
        if (1..=VERSION).all(|known| version != known.to_string()) {
            return Err(too_new(&path, &format!("version {}", version.escape_default()), VERSION));
        }
        let manifest: Manifest = serde_json::from_str(body).map_err(|cause| damaged(&path, &cause.to_string()))?;
        Manifest::check_format(manifest.format, &path)?;
        let is_valid = manifest.chunks().all(Chunk::is_valid);
        is_valid.then_some(manifest).ok_or_else(|| damaged(&path, "it lists a chunk that cannot exist"))
    }

    pub fn check_format(format: u32, path: &Path) -> Result<()> {
        if format > FORMAT { Err(too_new(path, &format!("format {format}"), FORMAT)) } else { Ok(()) }
    }
}

fn object_name(store: &Store, backup: &str) -> String {
    if store.is_shared() { backup.to_owned() } else { within(backup, MANIFEST) }
}

fn too_new(path: &Path, found: &str, known: u32) -> Error {
    let message = format!("{} has {found}; this distdb reads up to {known}", path.display());
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use the newer distdb that made it.")
}
