//! Chunks: where they end, their files, and sharing them with earlier backups.

use super::CHUNKS;
use crate::{
    base::limits::LOG_RECORD_BYTES_MAX,
    coordinator::BackupRow,
    env::{self, private},
    error::{Error, Result},
    node::backup::PARTIAL,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// The mean size of chunks grows with the table between these bounds: small ones make a change cheap, and large ones keep the
/// number of files down.
const MEAN_BYTES_MIN: u64 = 32 << 10;
const MEAN_BYTES_MAX: u64 = 1 << 20;
const CHUNKS_PER_DOUBLING: u64 = 256;

/// Some rows that are stored as one file, an LZ4 block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// Of the uncompressed rows, as are the bytes.
    pub sha256: String,
    pub bytes: u64,
    pub rows: u32,
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub(super) fn damaged(path: &Path, why: &str) -> Error {
    Error::corrupt(format!("{} is damaged: {why}", path.display()))
        .with_hint("Use another backup, or another copy of this file. `distdb scrub` shows all damage.")
}

impl Chunk {
    /// Whether its name stays within the backup, and its size within memory.
    pub fn is_valid(&self) -> bool {
        self.sha256.len() == 64
            && self.sha256.bytes().all(|digit| digit.is_ascii_hexdigit())
            && self.bytes <= LOG_RECORD_BYTES_MAX as u64
    }

    fn path(&self, backup: &Path) -> PathBuf {
        backup.join(CHUNKS).join(&self.sha256)
    }

    /// Its rows, verified.
    pub fn read(&self, backup: &Path) -> Result<Vec<u8>> {
        let (path, bytes) = (self.path(backup), self.bytes as usize);
        let read = private::read(&path, lz4_flex::block::get_maximum_output_size(bytes) as u64 + 1);
        let stored = read.map_err(|error| Error::io(format!("cannot read {}", path.display()), error))?;
        let stored = stored.ok_or_else(|| {
            Error::corrupt(format!("the file {} is missing", path.display()))
                .with_hint("Use another backup, or another copy of this one.")
        })?;
        let rows = lz4_flex::block::decompress(&stored, bytes).ok();
        let rows = rows.filter(|rows| rows.len() == bytes && sha256(rows) == self.sha256);
        rows.ok_or_else(|| damaged(&path, "its checksum does not match"))
    }
}

/// Cuts the rows of one part into chunks. Whether one ends after a row follows from that row's key and size, so after a change
/// the cuts soon fall where they fell before.
#[derive(Default)]
pub(super) struct Cutter {
    rows: Vec<u8>,
    count: u32,
    earlier_bytes: u64,
}

impl Cutter {
    /// Adds a row. Returns the rows of the chunk that ends with it, and their number.
    pub fn push(&mut self, row: BackupRow<'_>) -> Option<(Vec<u8>, u32)> {
        self.rows.extend_from_slice(row.encoded);
        self.count += 1;
        // A power of two, so that the cuts for a larger mean are among those for a smaller one.
        let mean = (self.earlier_bytes / CHUNKS_PER_DOUBLING).next_power_of_two().clamp(MEAN_BYTES_MIN, MEAN_BYTES_MAX);
        let (bytes, is_chosen) = (self.rows.len() as u64, xxh3_64(row.key) % mean < row.encoded.len() as u64);
        if bytes >= 4 * mean || is_chosen && bytes >= mean / 4 { self.finish() } else { None }
    }

    /// Ends the chunk, if it has rows.
    pub fn finish(&mut self) -> Option<(Vec<u8>, u32)> {
        self.earlier_bytes += self.rows.len() as u64;
        Some((std::mem::take(&mut self.rows), std::mem::take(&mut self.count))).filter(|(_, count)| *count > 0)
    }
}

/// The chunks of a backup that is being made.
#[derive(Default)]
pub(super) struct Store {
    folder: PathBuf,
    /// Backups that may have some of them, newest first.
    earlier: Vec<PathBuf>,
    pub written: usize,
    pub written_bytes: u64,
    pub linked: usize,
    /// Chunks of earlier backups that are not what they were.
    pub damage: Vec<Error>,
}

impl Store {
    pub fn create(folder: &Path, earlier: Vec<PathBuf>) -> Result<Store> {
        let created = private::create_dir_all(&folder.join(CHUNKS));
        created.map_err(|error| Error::io(format!("cannot create the directory {}", folder.display()), error))?;
        Ok(Store { folder: folder.to_path_buf(), earlier, ..Store::default() })
    }

    /// Stores a chunk, and reads it back.
    pub fn put(&mut self, rows: &[u8], count: u32) -> Result<Chunk> {
        let chunk = Chunk { sha256: sha256(rows), bytes: rows.len() as u64, rows: count };
        let path = chunk.path(&self.folder);
        let doing = |error| {
            let error = Error::io(format!("cannot write {}", path.display()), error);
            error.with_hint("Check the directory's disk, and run the backup again. It reuses what was copied.")
        };
        if private::exists(&path) {
            return Ok(chunk);
        }
        for other in &self.earlier {
            if !env::folder::link(&chunk.path(other), &path).map_err(doing)? {
                continue;
            }
            // Otherwise one bad block would be in all later backups.
            let Err(damage) = chunk.read(other) else {
                self.linked += 1;
                return Ok(chunk);
            };
            private::remove(&path).map_err(doing)?;
            // An interrupted backup may well have a torn file.
            self.damage.extend(Some(damage).filter(|_| !other.to_string_lossy().ends_with(PARTIAL)));
        }
        let compressed = lz4_flex::block::compress(rows);
        private::create(&path, &compressed).map_err(doing)?;
        chunk.read(&self.folder)?;
        (self.written, self.written_bytes) = (self.written + 1, self.written_bytes + compressed.len() as u64);
        Ok(chunk)
    }

    /// Makes the names of all chunks durable.
    pub fn sync(&self) -> Result<()> {
        let synced = private::sync_dir(&self.folder.join(CHUNKS));
        synced.map_err(|error| Error::io(format!("cannot write to {}", self.folder.display()), error))
    }
}
