//! Tables as files: opening one, reading its blocks through the cache, removing it when nobody needs it any more.
//!
//! It does not know levels or versions. Everything read is checked before anybody sees it; what does not pass is an error
//! that names the file and the offset.
//!
//! Invariants: an open table's file exists; it is removed only after the last holder of the table is gone, by the
//! background task that empties `Store::garbage` (nothing is removed in `Drop`).

use super::ahead::StoredBlocks;
use super::cache::{Content, Name};
use super::conflicts::CommitBounds;
use super::manifest::edit::TableMeta;
use super::memory::SharedMemory;
use super::options::Options;
use super::resident::PinnedBlocks;
use super::table::block::{Block, BlockCursor, Malformed};
use super::table::cluster;
use super::table::directory::Directory;
use super::table::filter::Filter;
use super::table::format::{self, Handle};
use super::table::metadata::{Damage, Metadata, Parsed, read_handle};
use crate::base::limits::READ_AHEAD_BYTES_MAX;
use crate::base::sqlstate::SqlState;
use crate::base::time::Timestamp;
use crate::env::{Buffer, Env, File, OpenOptions};
use crate::error::{Error, Result};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

/// The end of a file that is read when it is opened; nearly always all that is needed.
const TAIL_BYTES: u64 = 16 << 10;

/// Directories are built until this part of the cache is pinned. The rest of the room for pinning is for filters.
const DIRECTORIES_SHARE: usize = 8;

/// Hears of damage each time a reader meets it, and returns the error for that reader.
pub type OnDamage = Rc<dyn Fn(Error) -> Error>;

/// What all tables of a tree share.
pub struct Store {
    pub env: Env,
    pub dir: PathBuf,
    pub memory: Rc<SharedMemory>,
    /// Names the tree in the cache.
    pub tree: u64,
    /// The latest timestamp in the current tables.
    pub newest: Cell<Timestamp>,
    /// Hints of earlier generations were left before the tables last changed.
    pub hint_generation: Cell<u64>,
    /// Numbers of tables whose files may be removed.
    pub garbage: RefCell<Vec<u64>>,
    /// Tables that will be garbage when nobody reads them any more.
    leaving: Cell<usize>,
    /// By number, the first error of each table that could not be read as it should. A restart tries anew.
    pub damage: RefCell<BTreeMap<u64, Error>>,
    pub on_damage: RefCell<Option<OnDamage>>,
    /// Damage is not logged: the files are no tree's yet, or the caller reports it.
    is_silent: Cell<bool>,
    /// See [`Options::skips_damage`].
    pub skips_damage: bool,
    pub bytes_read: Cell<u64>,
    pub bytes_written: Cell<u64>,
    /// Entries that compactions have copied with their blocks.
    pub copied_entries: Cell<u64>,
    pub metadata_bytes: Cell<usize>,
}

impl Store {
    /// For a tree with these options.
    pub fn new(env: &Env, options: &Options) -> Rc<Store> {
        let memory = options.shared.clone().unwrap_or_else(|| SharedMemory::new(options));
        Rc::new(Store {
            env: env.clone(),
            dir: options.dir.clone(),
            tree: memory.next_tree_id(),
            memory,
            newest: Cell::default(),
            hint_generation: Cell::default(),
            garbage: RefCell::default(),
            leaving: Cell::new(0),
            damage: RefCell::default(),
            on_damage: RefCell::default(),
            is_silent: Cell::new(false),
            skips_damage: options.skips_damage,
            bytes_read: Cell::new(0),
            bytes_written: Cell::new(0),
            copied_entries: Cell::new(0),
            metadata_bytes: Cell::new(0),
        })
    }

    /// One that logs no damage.
    pub fn silent(env: &Env, options: &Options) -> Rc<Store> {
        let store = Store::new(env, options);
        store.is_silent.set(true);
        store
    }

    /// Other tables are read from now on, in which nothing is later than `newest`.
    pub fn tables_changed(&self, newest: Timestamp) {
        self.newest.set(newest);
        self.hint_generation.set(self.memory.cache.tables_changed());
    }

    /// Whether there are files to remove, now or as soon as nobody reads them any more.
    pub fn has_garbage(&self) -> bool {
        self.leaving.get() > 0 || !self.garbage.borrow().is_empty()
    }

    /// Numbers of the tables that could not be read as they should.
    pub fn damaged(&self) -> BTreeSet<u64> {
        self.damage.borrow().keys().copied().collect()
    }

    /// Notes an error about a table's bytes, and says what can be done about it.
    pub(super) fn note_damage(&self, number: u64, error: Error) -> Error {
        let error = error.with_hint(
            "Nothing was served from the damaged place. Restore the file from a copy, or the node from a replica.",
        );
        self.damage.borrow_mut().entry(number).or_insert_with(|| {
            if !self.is_silent.get() {
                tracing::error!("{error}");
            }
            error.clone()
        });
        let hook = self.on_damage.borrow().clone();
        match hook {
            Some(hook) => hook(error),
            None => error,
        }
    }

    /// Whether a reader goes on after an error, without what it wanted to read.
    pub(super) fn skips(&self, error: &Error) -> bool {
        self.skips_damage && error.state() == SqlState::DATA_CORRUPTED
    }

    /// Where the table of a number lies.
    pub fn table_path(&self, number: u64) -> PathBuf {
        self.dir.join(table_name(number))
    }
}

/// The file name of a table.
pub fn table_name(number: u64) -> String {
    format!("{number:010}.table")
}

/// The way back; `None` if it is no table's name.
pub fn table_number(name: &str) -> Option<u64> {
    name.strip_suffix(".table")?.parse().ok()
}

/// An open table.
pub struct Table {
    pub meta: TableMeta,
    pub metadata: Metadata,
    store: Rc<Store>,
    file: File,
    /// Filters and index blocks, kept as long as the table while the cache has room to spare for them.
    pinned: Vec<Pinned>,
    pinned_bytes: Cell<usize>,
    pub(super) resident: RefCell<PinnedBlocks>,
    pub(super) commit_bounds: CommitBounds,
    holders: Rc<Holders>,
}

/// Shared by all that have a table's file open.
struct Holders {
    store: Rc<Store>,
    number: u64,
    obsolete: Cell<bool>,
}

impl Drop for Holders {
    fn drop(&mut self) {
        if self.obsolete.get() {
            self.store.leaving.set(self.store.leaving.get() - 1);
            self.store.garbage.borrow_mut().push(self.number);
        }
    }
}

#[derive(Default)]
struct Pinned {
    filter: OnceCell<Rc<Filter>>,
    index: OnceCell<Rc<Block>>,
    directory: OnceCell<Directory>,
}

impl Drop for Table {
    fn drop(&mut self) {
        self.store.memory.cache.release(self.pinned_bytes.get());
        self.store.metadata_bytes.set(self.store.metadata_bytes.get() - self.metadata.bytes());
    }
}

impl Table {
    /// Opens the table that the manifest describes.
    pub async fn open(store: &Rc<Store>, meta: TableMeta) -> Result<Table> {
        let damaged = |damage: Damage| damage_of(store, meta.number, damage);
        let (file, len) = open_file(store, meta.number).await?;
        if len != meta.file_bytes {
            return Err(damaged(Damage {
                offset: len.min(meta.file_bytes),
                what: "another length than the manifest says",
            }));
        }
        let metadata = read_metadata(store, meta.number, &file, len).await?;
        if metadata.identity != meta.identity
            || metadata.number != meta.number
            || metadata.properties != *meta.properties
        {
            return Err(damaged(Damage { offset: len, what: "a table, but not the one the manifest means" }));
        }
        Ok(Table::new(store, meta, metadata, file))
    }

    /// Opens a table without a manifest that describes it.
    pub async fn open_alone(store: &Rc<Store>, number: u64) -> Result<Table> {
        let (file, file_bytes) = open_file(store, number).await?;
        let metadata = read_metadata(store, number, &file, file_bytes).await?;
        let properties = Rc::new(metadata.properties.clone());
        let meta =
            TableMeta { number, file_bytes, identity: metadata.identity, properties, stamp: None, rid_of: Vec::new() };
        Ok(Table::new(store, meta, metadata, file))
    }

    fn new(store: &Rc<Store>, meta: TableMeta, metadata: Metadata, file: File) -> Table {
        store.metadata_bytes.set(store.metadata_bytes.get() + metadata.bytes());
        let pinned = metadata.parts.iter().map(|_| Pinned::default()).collect();
        let holders = Rc::new(Holders { store: store.clone(), number: meta.number, obsolete: Cell::new(false) });
        let (pinned_bytes, resident, commit_bounds) = Default::default();
        Table { meta, metadata, store: store.clone(), file, pinned, pinned_bytes, resident, commit_bounds, holders }
    }

    /// The same file was opened before: it stays for who holds it there, too.
    pub fn beside(mut self, other: &Table) -> Table {
        self.holders = other.holders.clone();
        self
    }

    /// The file may go when the last holder is gone.
    pub fn mark_obsolete(&self) {
        if !self.holders.obsolete.replace(true) {
            self.store.leaving.set(self.store.leaving.get() + 1);
        }
    }

    pub(super) fn is_obsolete(&self) -> bool {
        self.holders.obsolete.get()
    }

    /// An error about this table's bytes.
    pub fn damage(&self, offset: u64) -> impl Fn(Malformed) -> Error {
        move |Malformed(what)| damage_of(&self.store, self.meta.number, Damage { offset, what })
    }

    /// What it shares with the other tables of its tree.
    pub fn store(&self) -> &Rc<Store> {
        &self.store
    }

    /// What the cache calls a block.
    pub fn name(&self, handle: Handle) -> Name {
        (self.store.tree, self.meta.number, handle.offset)
    }

    /// A part's filter, if it is in memory.
    #[inline]
    pub fn cached_filter(&self, part: usize) -> Option<Rc<Filter>> {
        if let Some(filter) = self.pinned.get(part)?.filter.get() {
            return Some(filter.clone());
        }
        if let Some((filter, _)) = self.resident.borrow().part(part) {
            return Some(filter.clone());
        }
        match self.store.memory.cache.get(self.name(self.metadata.parts.get(part)?.filter)) {
            Some(Content::Filter(filter)) => Some(filter),
            _ => None,
        }
    }

    /// False if a filter in memory rules the key out.
    pub(super) fn may_contain(&self, key: &[u8], hash: u64) -> bool {
        self.cached_filter(self.metadata.part_for(key, Timestamp::MAX)).is_none_or(|filter| filter.may_contain(hash))
    }

    /// Whether an index block in memory shows that no key begins with `start`. `index` is any cursor.
    pub(super) fn index_rules_out(&self, start: &[u8], index: &mut BlockCursor) -> bool {
        let Some(block) = self.cached_index(self.metadata.part_for(start, Timestamp::MAX)) else { return false };
        index.enter(block);
        let is_absent = index.seek(start, Timestamp::MAX) == Ok(true)
            && cluster::rules_out(index.key(), index.value().unwrap_or_default(), start);
        index.leave();
        is_absent
    }

    /// A part's filter if it is pinned, with its directory if it has one.
    #[inline]
    pub(super) fn pinned_part(&self, part: usize) -> Option<(&Rc<Filter>, Option<&Directory>)> {
        let pinned = self.pinned.get(part)?;
        Some((pinned.filter.get()?, pinned.directory.get()))
    }

    fn pin_directory(&self, part: usize, index: &Rc<Block>) -> Result<()> {
        let (memory, bytes) = (&self.store.memory, index.entries() * Directory::ENTRY_BYTES);
        if memory.cache.counts().reserved_bytes < memory.cache_bytes_max() / DIRECTORIES_SHARE
            && memory.cache.reserve(bytes)
        {
            self.pinned_bytes.update(|pinned| pinned + bytes);
            let first = self.metadata.parts[..part].last().map_or(self.meta.smallest(), |before| &before.last_key[..]);
            let directory = Directory::new(first, &self.block_handles(part, index)?);
            self.pinned[part].directory.get_or_init(|| directory);
        }
        Ok(())
    }

    /// A part's index block, if it is in memory.
    #[inline]
    pub fn cached_index(&self, part: usize) -> Option<Rc<Block>> {
        if let Some(index) = self.pinned.get(part)?.index.get() {
            return Some(index.clone());
        }
        if let Some((_, index)) = self.resident.borrow().part(part) {
            return Some(index.clone());
        }
        match self.store.memory.cache.get(self.name(self.metadata.parts.get(part)?.index)) {
            Some(Content::Block(block)) => Some(block),
            _ => None,
        }
    }

    /// A data block, if it is in memory.
    #[inline]
    pub fn cached_data(&self, handle: Handle) -> Option<Rc<Block>> {
        if let Some(block) = self.resident.borrow().block(handle.offset) {
            return Some(block);
        }
        let decompress =
            |stored: &[u8]| format::restore(stored, self.metadata.salt, handle.offset).and_then(Block::new).ok();
        self.store.memory.cache.data(self.name(handle), decompress)
    }

    /// A part's filter and index block, from memory or from the file.
    pub(super) async fn part(&self, part: usize) -> Result<(Rc<Filter>, Rc<Block>)> {
        match self.cached_filter(part).zip(self.cached_index(part)) {
            Some(cached) => Ok(cached),
            None => self.load_part(part).await,
        }
    }

    /// The data blocks that a part's index lists, each with a key at or after its last one.
    pub(super) fn block_handles(&self, part: usize, index: &Rc<Block>) -> Result<Vec<(Vec<u8>, Handle)>> {
        let place = &self.metadata.parts[part];
        let (damage, mut cursor) = (self.damage(place.index.offset), BlockCursor::default());
        cursor.enter(index.clone());
        let mut handles = Vec::new();
        while cursor.advance().map_err(&damage)? {
            let handle = read_handle(cursor.value().unwrap_or_default(), &mut 0, place.filter.offset);
            handles.push((cursor.key().to_vec(), handle.map_err(&damage)?));
        }
        Ok(handles)
    }

    /// Reads a part's filter and index block, which lie side by side.
    pub async fn load_part(&self, part: usize) -> Result<(Rc<Filter>, Rc<Block>)> {
        let Some(place) = self.metadata.parts.get(part) else { return Err(Error::internal("no such part of a table")) };
        let (filter_at, index_at) = (place.filter, place.index);
        let start = filter_at.offset.min(index_at.offset);
        let bytes = self.read(start, filter_at.end().max(index_at.end())).await?;
        let filter = self.restore(&bytes, start, filter_at)?;
        let filter = Rc::new(Filter::new(filter).map_err(self.damage(filter_at.offset))?);
        let index = Rc::new(Block::new(self.restore(&bytes, start, index_at)?).map_err(self.damage(index_at.offset))?);
        let size = filter.bytes() + index.bytes();
        let pinned = &self.pinned[part];
        if pinned.filter.get().is_none() && self.store.memory.cache.reserve(size) {
            self.pinned_bytes.set(self.pinned_bytes.get() + size);
            // Both are empty: they are only ever set together.
            let _ = (pinned.filter.set(filter.clone()), pinned.index.set(index.clone()));
            self.pin_directory(part, &index)?;
        } else if pinned.filter.get().is_none() {
            self.store.memory.cache.insert(self.name(filter_at), Content::Filter(filter.clone()));
            self.store.memory.cache.insert(self.name(index_at), Content::Block(index.clone()));
        }
        Ok((filter, index))
    }

    /// Reads data blocks that lie side by side, ascending or descending; keeps them in the cache if `keep`. Gives only the first
    /// ones if these are long, since a few stored bytes may stand for many; always at least one.
    pub fn load_data<'a>(&'a self, handles: &'a [Handle], keep: bool) -> impl Future<Output = Result<Vec<Rc<Block>>>> {
        self.load_data_and_stored(handles, keep, None)
    }

    /// The same. `stored` gets the file's bytes of the blocks that are returned, if these ascend.
    pub(super) async fn load_data_and_stored(
        &self,
        handles: &[Handle],
        keep: bool,
        stored: Option<&mut StoredBlocks>,
    ) -> Result<Vec<Rc<Block>>> {
        let (Some(first), Some(last)) = (handles.first(), handles.last()) else { return Ok(Vec::new()) };
        let start = first.offset.min(last.offset);
        let bytes = self.read(start, first.end().max(last.end())).await?;
        let (mut blocks, mut restored_bytes) = (Vec::with_capacity(handles.len()), 0);
        for &handle in handles {
            let contents = self.restore(&bytes, start, handle)?;
            let block = Rc::new(Block::new(contents).map_err(self.damage(handle.offset))?);
            if keep && handles.len() == 1 {
                self.store.memory.cache.insert_data(self.name(handle), block.clone(), &bytes[..handle.len as usize]);
            } else if keep {
                self.store.memory.cache.insert(self.name(handle), Content::Block(block.clone()));
            }
            restored_bytes += block.bytes();
            blocks.push(block);
            self.store.env.yield_if_needed().await;
            if restored_bytes >= READ_AHEAD_BYTES_MAX {
                break;
            }
        }
        if let Some(stored) = stored.filter(|_| first.offset == start) {
            stored.fill(self.meta.number, start, &bytes[..(handles[blocks.len() - 1].end() - start) as usize]);
        }
        Ok(blocks)
    }

    /// Bytes of the file as they are, both numbers being aligned.
    pub async fn read_raw(&self, start: u64, len: usize) -> Result<Buffer> {
        let bytes = self.read(start, start + len as u64).await?;
        Ok(bytes.buffer)
    }

    fn restore(&self, bytes: &Bytes, start: u64, handle: Handle) -> Result<Box<[u8]>> {
        let from = (handle.offset - start) as usize;
        let stored = bytes.get(from..from + handle.len as usize).unwrap_or_default();
        format::restore(stored, self.metadata.salt, handle.offset).map_err(self.damage(handle.offset))
    }

    async fn read(&self, start: u64, end: u64) -> Result<Bytes> {
        let aligned = start / format::ALIGNMENT as u64 * format::ALIGNMENT as u64;
        let len = (end - aligned).next_multiple_of(format::ALIGNMENT as u64) as usize;
        self.store.bytes_read.set(self.store.bytes_read.get() + len as u64);
        let buffer = read_exactly(&self.file, aligned, len).await.map_err(|error| {
            let path = self.store.table_path(self.meta.number);
            let error = Error::io(format_args!("reading table {} at {aligned}", path.display()), error);
            self.store.note_damage(self.meta.number, error)
        })?;
        Ok(Bytes { buffer, skip: (start - aligned) as usize })
    }
}

async fn open_file(store: &Store, number: u64) -> Result<(File, u64)> {
    let path = store.table_path(number);
    let doing = |error| Error::io(format_args!("opening table {}", path.display()), error);
    let file = match store.env.open(&path, OpenOptions::reading()).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(Error::corrupt(format!("table {} is missing", path.display()))
                .with_hint("Put the file back from a copy, or restore the node from a replica or a backup."));
        }
        opened => opened.map_err(doing)?,
    };
    let len = file.len().await.map_err(doing)?;
    Ok((file, len))
}

async fn read_metadata(store: &Store, number: u64, file: &File, len: u64) -> Result<Metadata> {
    let path = store.table_path(number);
    let doing = |error| Error::io(format_args!("opening table {}", path.display()), error);
    // A file cut off anywhere still ends where its last whole block does, for reading.
    let mut from = len.saturating_sub(TAIL_BYTES) / format::ALIGNMENT as u64 * format::ALIGNMENT as u64;
    loop {
        let wanted = ((len - from) as usize).next_multiple_of(format::ALIGNMENT);
        let tail = file.read_at(from, wanted).await.map_err(doing)?;
        let tail = tail.get(..(len - from) as usize).ok_or_else(|| doing(ends_early()))?;
        match Metadata::parse(tail, len).map_err(|damage| damage_of(store, number, damage))? {
            Parsed::Done(metadata) => return Ok(metadata),
            Parsed::NeedFrom(offset) => from = offset,
        }
    }
}

fn ends_early() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "the file ends early")
}

/// What was read, from the byte asked for on.
struct Bytes {
    buffer: Buffer,
    skip: usize,
}

impl std::ops::Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer[self.skip..]
    }
}

async fn read_exactly(file: &File, offset: u64, len: usize) -> std::io::Result<Buffer> {
    let buffer = file.read_at(offset, len).await?;
    if buffer.len() < len {
        return Err(ends_early());
    }
    Ok(buffer)
}

/// The error about damage to a table.
pub fn damage_of(store: &Store, number: u64, damage: Damage) -> Error {
    let path = store.table_path(number);
    let what = format!("table {} is damaged at offset {}: {}", path.display(), damage.offset, damage.what);
    store.note_damage(number, Error::corrupt(what))
}
