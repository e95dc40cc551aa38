//! Chunks: where they end, and their files.

use super::{CHUNKS, shared};
use crate::{
    base::limits::LOG_RECORD_BYTES_MAX,
    coordinator::BackupRow,
    error::Result,
    node::backup::store::{IN_FLIGHT, Store, damaged, has_shape, missing, sha256},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The mean size of chunks grows with the table between these bounds: small ones make a change cheap, and large ones keep the
/// number of files down.
const MEAN_BYTES_MIN: u64 = 32 << 10;
const MEAN_BYTES_MAX: u64 = 1 << 20;
const CHUNKS_PER_DOUBLING: u64 = 256;
/// No further chunk joins those in flight once they have this size.
const IN_FLIGHT_BYTES: u64 = 32 << 20;

/// Some rows that are stored as one file, an LZ4 block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// Of the uncompressed rows, as are the bytes.
    pub sha256: String,
    pub bytes: u64,
    pub rows: u32,
    /// In the shared layout, the id of the backup that has written it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<String>,
}

impl Chunk {
    pub fn of(rows: &[u8], count: u32) -> Chunk {
        Chunk { sha256: sha256(rows), bytes: rows.len() as u64, rows: count, writer: None }
    }

    /// Whether its name stays within the store, and its size within memory.
    pub fn is_valid(&self) -> bool {
        has_shape(&self.sha256, &[64])
            && self.writer.iter().all(|id| has_shape(id, &[16]))
            && self.bytes <= LOG_RECORD_BYTES_MAX as u64
    }

    /// The name of its object, as a part of a backup.
    pub fn name(&self, store: &Store, backup: &str) -> String {
        match &self.writer {
            Some(writer) => format!("{}/{writer}-{}", shared::DATA, store.name_of_hash(&self.sha256)),
            None => within(backup, &format!("{CHUNKS}/{}", self.sha256)),
        }
    }

    /// Its rows, verified.
    pub fn read(&self, store: &Store, backup: &str) -> Result<Vec<u8>> {
        let (name, bytes) = (self.name(store, backup), self.bytes as usize);
        let stored = store.get(&name, lz4_flex::block::get_maximum_output_size(bytes) as u64 + 1)?;
        let rows = lz4_flex::block::decompress(&stored.ok_or_else(|| missing(&store.path(&name)))?, bytes).ok();
        let rows = rows.filter(|rows| rows.len() == bytes && sha256(rows) == self.sha256);
        rows.ok_or_else(|| damaged(&store.path(&name), "its checksum does not match"))
    }
}

/// The name of a file in the folder of a backup, which is `""` if the store is that folder itself.
pub(super) fn within(backup: &str, name: &str) -> String {
    if backup.is_empty() { name.to_owned() } else { format!("{backup}/{name}") }
}

/// Whether these are as many chunks as are read or written at once.
pub(super) fn is_full_batch<'c>(chunks: impl ExactSizeIterator<Item = &'c Chunk>) -> bool {
    chunks.len() >= IN_FLIGHT || chunks.map(|chunk| chunk.bytes).sum::<u64>() >= IN_FLIGHT_BYTES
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
