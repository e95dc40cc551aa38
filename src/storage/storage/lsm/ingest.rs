//! SSTables that one replica builds in memory, and that every replica adds to its tree as they are.
//!
//! They enter a tree through the queue of sealed memtables, and the flush task writes their files. So they keep their place among
//! older and newer writes, a full disk is waited out, and images and the flushed log position cover them like any memtable.
//!
//! The replica that has built them reads its sorted bulk meanwhile. On the others the memtable in the queue is empty: their rows
//! cannot be read before the flush, which readers must check ([`Lsm::unwritten_commit`]) or wait for ([`Lsm::ingested`]).

use super::{
    Bulk, Lsm,
    engine::Engine,
    file::Store,
    manifest::edit::TableMeta,
    memtable::{MemoryCursor, Memtable},
    output::Cuts,
    retention::Resolution,
    table::{
        block::{Block, BlockCursor, Malformed},
        builder::{Shape, TableBuilder},
        format::{self, FOOTER_BYTES, Footer, Handle},
        metadata::{Metadata, Parsed, read_handle},
        properties::Properties,
    },
    version::Snapshot,
};
use crate::{
    base::time::Timestamp,
    env::{BufferWriter, OpenOptions},
    error::{Error, Result},
    storage::log::LogPosition,
};
use bytes::Bytes;
use std::rc::Rc;
use zerocopy::IntoBytes;

/// A file ends with the row that brings it to this size. It has to fit into one log record.
const FILE_BYTES: u64 = 3 << 20;
/// Bytes written at once.
const WRITE_BYTES: usize = 1 << 20;
/// Rows added between two yields.
const STEP_ROWS: usize = 64;

/// An SSTable file in memory, all of whose entries have one provisional version. Cheap to clone.
#[derive(Clone)]
pub struct Sstable {
    bytes: Bytes,
    properties: Rc<Properties>,
}

impl Sstable {
    /// Copies a file that was built elsewhere. Only its end is checked; blocks are checked when they are read.
    pub fn parse(bytes: &[u8]) -> Result<Sstable> {
        let properties = Rc::new(metadata(bytes)?.properties);
        Ok(Sstable { bytes: Bytes::copy_from_slice(bytes), properties })
    }

    fn finish(mut builder: TableBuilder) -> Sstable {
        let properties = Rc::new(builder.finish().properties);
        Sstable { bytes: std::mem::take(builder.output()).into(), properties }
    }

    /// The file.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of its entries.
    pub fn entries(&self) -> u64 {
        self.properties.entries
    }

    /// Its first user key.
    pub fn first_key(&self) -> &[u8] {
        &self.properties.smallest
    }

    /// Visits all user keys in order, with their values (`None`: deleted).
    pub fn for_each(&self, visit: impl FnMut(&[u8], Option<&[u8]>)) -> Result<()> {
        self.walk(&metadata(&self.bytes)?, visit).map_err(|Malformed(what)| damaged(what))
    }

    fn walk(&self, metadata: &Metadata, mut visit: impl FnMut(&[u8], Option<&[u8]>)) -> Result<(), Malformed> {
        let enter = |handle: Handle| -> Result<BlockCursor, Malformed> {
            let stored = self.bytes.get(handle.offset as usize..handle.end() as usize).unwrap_or_default();
            let mut cursor = BlockCursor::default();
            cursor.enter(Rc::new(Block::new(format::restore(stored, metadata.salt, handle.offset)?)?));
            Ok(cursor)
        };
        for part in &metadata.parts {
            let mut index = enter(part.index)?;
            while index.advance()? {
                let mut entries = enter(read_handle(index.value().unwrap_or_default(), &mut 0, part.filter.offset)?)?;
                while entries.advance()? {
                    visit(entries.key(), entries.value());
                }
            }
        }
        Ok(())
    }

    /// Writes and syncs the file under a number of this tree. Only the footer depends on the number.
    pub(super) async fn write(&self, store: &Store, number: u64) -> Result<TableMeta> {
        let mut footer = Footer::parse(&self.bytes).map_err(|Malformed(what)| damaged(what))?;
        footer.number.set(number);
        footer.seal();
        let path = store.table_path(number);
        let doing = |error| Error::io(format_args!("writing table {}", path.display()), error);
        let file = store.env.open(&path, OpenOptions::replacing()).await.map_err(doing)?;
        let mut written = 0;
        for piece in self.bytes.chunks(WRITE_BYTES) {
            let mut buffer = BufferWriter::with_capacity(piece.len());
            if written + piece.len() < self.bytes.len() {
                buffer.extend(piece);
            } else {
                // The length is aligned, so the last piece has the whole footer.
                buffer.extend(&piece[..piece.len() - FOOTER_BYTES]);
                buffer.extend(footer.as_bytes());
            }
            file.write_at(written as u64, buffer.finish()).await.map_err(doing)?;
            written += piece.len();
        }
        file.sync().await.map_err(doing)?;
        let (file_bytes, identity, properties) = (written as u64, footer.checksum.get(), self.properties.clone());
        store.bytes_written.update(|bytes| bytes + file_bytes);
        Ok(TableMeta { number, file_bytes, identity, properties, stamp: None, rid_of: Vec::new() })
    }
}

fn metadata(file: &[u8]) -> Result<Metadata> {
    match Metadata::parse(file, file.len() as u64).map_err(|damage| damaged(damage.what))? {
        Parsed::Done(metadata) => Ok(metadata),
        Parsed::NeedFrom(_) => Err(damaged("it begins before its first byte")),
    }
}

fn damaged(what: &str) -> Error {
    Error::corrupt(format!("an SSTable in the log is damaged: {what}"))
}

/// The memtables that stand for SSTables which were built elsewhere, and have no files yet.
fn unwritten(snapshot: &Snapshot) -> impl Iterator<Item = &Rc<Memtable>> {
    let memtables = snapshot.sealed.iter().map(|sealed| &sealed.memtable);
    memtables.filter(|memtable| memtable.bulk().is_none() && !memtable.sstables().is_empty())
}

/// The versions whose rows are only in those.
fn unreadable(snapshot: &Snapshot) -> impl Iterator<Item = Timestamp> + '_ {
    unwritten(snapshot).flat_map(|memtable| memtable.provisionals())
}

fn unwritten_bytes(engine: &Engine) -> usize {
    let snapshot = engine.current();
    unwritten(&snapshot).map(|memtable| memtable.bytes()).sum()
}

/// Builds the SSTables of an arranged bulk.
async fn build(engine: &Engine, memtable: &Rc<Memtable>) -> Vec<Sstable> {
    let options = &engine.options;
    let cuts = Cuts {
        table_bytes: FILE_BYTES.min(options.table_bytes),
        is_weighted: false,
        prefix_bytes: options.table_bytes / 16,
    };
    let (mut sstables, mut current, mut rows) = (Vec::new(), None::<TableBuilder>, 0_usize);
    let mut cursor = MemoryCursor::new(memtable.clone());
    cursor.seek(&[], Timestamp::MAX);
    while let Some(entry) = cursor.entry() {
        sstables.extend(current.take_if(|builder| cuts.is_before(builder, entry.key)).map(Sstable::finish));
        let builder = current.get_or_insert_with(|| {
            let mut builder = TableBuilder::new(Shape::from(options), 0, engine.env.random_u64());
            builder.note_provisional(entry.timestamp);
            builder
        });
        builder.add(entry.key, entry.timestamp, entry.value);
        cursor.advance();
        rows += 1;
        if rows.is_multiple_of(STEP_ROWS) {
            engine.env.yield_if_needed().await;
        }
    }
    sstables.extend(current.map(Sstable::finish));
    sstables
}

/// An installed bulk whose SSTables other replicas need too. Its flush waits until this is dropped, so that they are built once.
pub struct SharedBulk {
    engine: Rc<Engine>,
    memtable: Rc<Memtable>,
}

impl SharedBulk {
    /// Builds the SSTables, unless that was done before the installation.
    pub async fn into_sstables(self) -> Vec<Sstable> {
        if self.memtable.sstables().is_empty() {
            self.memtable.set_sstables(build(&self.engine, &self.memtable).await);
            self.engine.update_usage();
        }
        self.memtable.sstables().to_vec()
    }
}

impl Drop for SharedBulk {
    fn drop(&mut self) {
        self.memtable.awaits_sstables.set(false);
        self.engine.flush_wanted.set();
    }
}

impl Lsm {
    /// Builds the SSTables of an arranged bulk ahead of its installation. The bulk keeps them for as long as it keeps its version.
    pub async fn build_sstables<'b>(&self, bulk: &'b mut Bulk) -> &'b [Sstable] {
        bulk.sstables = build(self.engine(), bulk.memtable()).await;
        &bulk.sstables
    }

    /// [`Lsm::install`] on the replica that builds the SSTables for all.
    pub fn install_shared(&self, bulk: Bulk) -> SharedBulk {
        let memtable = bulk.memtable().clone();
        memtable.awaits_sstables.set(true);
        self.install(bulk);
        SharedBulk { engine: self.engine().clone(), memtable }
    }

    /// Adds an SSTable of the provisional version `at`, which is registered. `position` is the end of its record. Never waits.
    pub fn ingest(&self, sstable: Sstable, at: Timestamp, position: LogPosition) {
        let (engine, memtable) = (self.engine(), Memtable::default());
        memtable.set_sstables(vec![sstable]);
        if !engine.current().active.is_empty() {
            // Before the position advances: the flush of the older writes must not claim this record.
            engine.seal();
        }
        self.advance(position);
        engine.install_bulk(Rc::new(memtable), at);
    }

    /// The earliest commit whose rows cannot be read yet, because their SSTables have no files.
    pub fn unwritten_commit(&self) -> Option<Timestamp> {
        let engine = self.engine();
        let (snapshot, provisional) = (engine.current(), engine.options.retention.provisional.borrow());
        let committed_at = |version| match provisional.get(version) {
            Some(Resolution::Committed(at)) => Some(at),
            _ => None,
        };
        unreadable(&snapshot).filter_map(committed_at).min()
    }

    /// Whether this tree has SSTables without files, and those of all trees of the core take more memory than memtables may. The
    /// owner must then get no more of them: [`Lsm::ingest`] cannot wait.
    pub fn is_behind_on_ingestion(&self) -> bool {
        let engine = self.engine();
        let of_core = || engine.store.memory.trees().iter().map(|tree| unwritten_bytes(tree)).sum::<usize>();
        unwritten_bytes(engine) > 0 && of_core() > engine.options.memtable_bytes * engine.options.memtables_max
    }

    /// Waits until the rows of all SSTables can be read. Fails while the disk is full.
    pub async fn ingested(&self) -> Result<()> {
        self.engine().until(|snapshot| unreadable(snapshot).next().is_none()).await
    }
}
