//! Numbers the entries of a journal, and writes them to their tablets in chunks.

use super::entry::{chunk_key, is_message, put_framed};
use crate::{
    base::{
        ids::{DatabaseId, TabletId},
        write::{Write, WriteKind},
    },
    error::Result,
    kv::{Transaction, write_unrouted},
};
use std::collections::BTreeMap;

const CHUNK_BYTES: usize = 32 << 10;

/// Adds a journal to the writes of a transaction.
pub(super) struct ChunkWriter<'a> {
    transaction: &'a mut Transaction,
    database: DatabaseId,
    entries: u64,
    chunks: u32,
    has_messages: bool,
    unsent: BTreeMap<TabletId, Vec<u8>>,
}

impl<'a> ChunkWriter<'a> {
    pub fn new(transaction: &'a mut Transaction, database: DatabaseId) -> ChunkWriter<'a> {
        ChunkWriter { transaction, database, entries: 0, chunks: 0, has_messages: false, unsent: BTreeMap::new() }
    }

    pub async fn add(&mut self, tablet: TabletId, entry: &[u8]) -> Result<()> {
        self.entries += 1;
        self.has_messages |= is_message(entry);
        let unsent = self.unsent.entry(tablet).or_default();
        put_framed(self.entries, entry, unsent);
        if unsent.len() < CHUNK_BYTES {
            return Ok(());
        }
        for chunk in self.unsent.remove(&tablet).unwrap_or_default().chunks(2 * CHUNK_BYTES) {
            let write = self.write_of(tablet, chunk.to_vec());
            write_unrouted(self.transaction, vec![write]).await?;
        }
        Ok(())
    }

    /// Sends the rest to all tablets at once.
    pub async fn finish(mut self) -> Result<()> {
        let unsent = std::mem::take(&mut self.unsent);
        let writes = unsent.into_iter().map(|(tablet, chunk)| self.write_of(tablet, chunk)).collect();
        write_unrouted(self.transaction, writes).await
    }

    fn write_of(&mut self, tablet: TabletId, chunk: Vec<u8>) -> (TabletId, Write) {
        self.chunks += 1;
        let key = chunk_key(self.database, self.transaction.id(), (tablet, self.chunks), self.has_messages);
        (tablet, Write { key, kind: WriteKind::Put(chunk) })
    }
}
