//! The change journal: what the statements of a transaction have done to published tables, in their order.
//!
//! A commit leaves one version of each key. That tells a change stream neither the order of the changes, nor which delete and insert
//! were one update, nor of a row that came and went. So the session lists the keys as it changes them, with the rows that it overwrites,
//! and the commit stores that list. `changes/replay.rs` joins it with the versions.
//!
//! - An entry is stored on the tablet of its row, which every reader of the table polls. Truncates and messages go to the system tablet.
//! - Nothing is stored for a single change that its version describes.
//! - No transaction deletes a journal. Compaction drops it once the horizon has passed its commit.

mod chunks;
pub mod entry;
pub mod written;

use crate::{
    base::{
        boxed::boxed,
        features::Feature,
        ids::{DatabaseId, TabletId},
        time::Timestamp,
        value::Value,
    },
    catalog::system_tablet,
    coordinator::state::connection::Connection,
    error::{Error, Result},
    fragment::scratch::{RowStore, Scratch, SpillLimits},
    kv::Transaction,
    sql::execute::memory::Held,
    txn::stale_snapshot,
};
use chunks::ChunkWriter;
use entry::{Entry, Message, RowEntry, put_framed, take_framed};
use written::WrittenKeys;

const BLOCK_BYTES: usize = 64 << 10;
/// The journal is part of the commit, like the log, so the settings for a statement's temporary files do not apply.
const LIMITS: SpillLimits = SpillLimits { memory_bytes: 1 << 20, file_bytes: u64::MAX };

/// That of the open transaction. Most transactions have none.
#[derive(Default)]
pub struct ChangeJournal(Option<Box<Entries>>);

/// Entries behind the numbers of their tablets. A position counts their bytes.
struct Entries {
    blocks: RowStore,
    /// The position at which each block ends. After a rollback that may be before the end of its bytes.
    ends: Vec<u64>,
    /// What follows the blocks.
    tail: Vec<u8>,
    /// The position of the first entry with which the versions no longer tell all.
    needed_from: Option<u64>,
    written: WrittenKeys,
    held: Held,
}

impl Entries {
    fn new(scratch: &Scratch) -> Entries {
        let (blocks, held) = (RowStore::new(scratch, LIMITS), scratch.budget().hold(0));
        Entries { blocks, ends: Vec::new(), tail: Vec::new(), needed_from: None, written: WrittenKeys::default(), held }
    }

    fn tail_start(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    fn end(&self) -> u64 {
        self.tail_start() + self.tail.len() as u64
    }

    async fn push(&mut self, tablet: TabletId, entry: &Entry<'_>, is_evident: bool) -> Result<()> {
        let start = self.end();
        if start > 0 || !is_evident {
            self.needed_from.get_or_insert(start);
        }
        if let Entry::Row(RowEntry { new_key: Some(key), .. }) = entry {
            self.written.add(key);
        }
        put_framed(tablet.0.into(), &entry.encode(), &mut self.tail);
        if self.tail.len() >= BLOCK_BYTES {
            self.ends.push(self.end());
            let block = Value::Bytea(std::mem::take(&mut self.tail).into());
            boxed(self.blocks.push_value(block)).await?;
        }
        self.held.change(self.tail.capacity() + self.written.bytes());
        Ok(())
    }

    fn truncate(&mut self, end: u64) {
        self.needed_from.take_if(|start| *start >= end);
        if let Some(kept) = end.checked_sub(self.tail_start()) {
            return self.tail.truncate(kept as usize);
        }
        self.tail.clear();
        self.ends.truncate(self.ends.partition_point(|earlier| *earlier < end));
        self.ends.push(end);
        self.blocks.truncate(self.ends.len() as u64);
    }

    async fn write(&mut self, mut writer: ChunkWriter<'_>) -> Result<()> {
        let (lost, mut start) = (|| Error::internal("a block of a change journal is lost"), 0);
        for (place, end) in self.ends.iter().enumerate() {
            let batch = self.blocks.read(place as u64, 1).await?.ok_or_else(lost)?;
            let Some(Value::Bytea(block)) = batch.columns.first().map(|it| it.value(0)) else { return Err(lost()) };
            write_block(&block[..(end - start) as usize], &mut writer).await?;
            start = *end;
        }
        write_block(&self.tail, &mut writer).await?;
        writer.finish().await
    }
}

async fn write_block(mut block: &[u8], writer: &mut ChunkWriter<'_>) -> Result<()> {
    while let Some((tablet, entry)) = take_framed(&mut block) {
        writer.add(TabletId(tablet as u32), entry).await?;
    }
    Ok(())
}

impl ChangeJournal {
    /// A mark for [`ChangeJournal::truncate`].
    #[inline]
    pub fn end(&self) -> u64 {
        self.0.as_ref().map_or(0, |entries| entries.end())
    }

    /// Whether the commit has to store it.
    #[inline]
    pub fn is_needed(&self) -> bool {
        self.0.as_ref().is_some_and(|entries| entries.needed_from.is_some())
    }

    /// Discards the entries after a mark.
    pub fn truncate(&mut self, end: u64) {
        self.0.iter_mut().for_each(|entries| entries.truncate(end));
    }

    /// Adds it to the writes of its transaction, which is about to commit.
    pub async fn store(self, transaction: &mut Transaction, database: DatabaseId) -> Result<()> {
        // Beside a schema change, the version of a single change may be in a storage that was filled anew.
        let is_needed = self.is_needed() || self.end() > 0 && transaction.catalog_change().is_some();
        match self.0.filter(|_| is_needed) {
            Some(mut entries) => boxed(entries.write(ChunkWriter::new(transaction, database))).await,
            None => Ok(()),
        }
    }
}

/// Whether the entry for a change of this row of a published table must have the old row.
pub fn needs_old_row(connection: &Connection, key: &[u8]) -> bool {
    connection.transaction.as_ref().is_some_and(|open| {
        // A rewrite fills a storage without entries.
        open.kv.catalog_change().is_some() || open.pending.journal.0.as_ref().is_some_and(|it| it.written.may_have(key))
    })
}

/// Lists the change of a row of a published table. From its version alone, a stream would split an update that `may_free_unique` values.
pub async fn record_row(connection: &mut Connection, row: RowEntry<'_>, may_free_unique: bool) -> Result<()> {
    let tablet = row.old_key.or(row.new_key).and_then(|key| connection.catalog().tablet_of_key(key));
    let tablet = tablet.ok_or_else(|| stale_snapshot().with_stale_catalog())?;
    let moves = row.old_key.zip(row.new_key).is_some_and(|(old, new)| old != new);
    push(connection, tablet, &Entry::Row(row), !moves && !may_free_unique).await
}

/// Lists a truncate or a message.
pub async fn record(connection: &mut Connection, entry: &Entry<'_>) -> Result<()> {
    let tablet = system_tablet(&connection.catalog());
    push(connection, tablet, entry, false).await
}

async fn push(connection: &mut Connection, tablet: TabletId, entry: &Entry<'_>, is_evident: bool) -> Result<()> {
    let core = connection.core.clone();
    if !core.shard.router().is_enabled(Feature::ExactChanges) {
        return Ok(());
    }
    let ChangeJournal(entries) = &mut connection.open_transaction().pending.journal;
    entries.get_or_insert_with(|| Box::new(Entries::new(core.shard.scratch()))).push(tablet, entry, is_evident).await
}

/// Commits a message apart from the session's transaction, and returns its position.
pub async fn commit_alone(connection: &Connection, message: Message<'_>) -> Result<Timestamp> {
    let mut transaction = Transaction::begin_current(connection.core.shard.kv()).await?;
    let tablet = system_tablet(&transaction.catalog());
    let mut writer = ChunkWriter::new(&mut transaction, connection.database);
    writer.add(tablet, &Entry::Message(message).encode()).await?;
    writer.finish().await?;
    transaction.commit_rows().await
}
