//! Finds the newest version of one key that is wanted: memtables first, then the tables that may hold it.
//!
//! Nothing here waits. A lookup that needs a block says which; `Lsm::get` reads it and asks again, handing in what it has
//! read, so that even a cache that keeps nothing cannot make it go round for ever.
//!
//! Who looks at the tree as it is now may follow hints that lookups before have left in the cache.

mod vacancy;

pub use vacancy::Vacancy;

use super::cache::Hinted;
use super::engine::Engine;
use super::file::{Store, Table};
use super::retention::View;
use super::table::block::{Block, BlockCursor, Route, Span};
use super::table::cluster;
use super::table::filter::{self, Filter};
use super::table::format::Handle;
use super::table::metadata::read_handle;
use super::value::ValueRef;
use super::version::Snapshot;
use crate::base::{join::join_all, time::Timestamp};
use crate::error::Result;
use std::{cell::RefCell, rc::Rc};

/// A longer block is not prefetched, so that the blocks in flight take little memory.
const PREFETCH_BLOCK_BYTES_MAX: u32 = 16 << 10;
/// A smaller cache might drop prefetched blocks before their use.
const PREFETCH_CACHE_BYTES_MIN: usize = 4 << 20;

/// A version that was found: the time it stands at, the time it counts as written at, its value unless it is a tombstone.
pub struct Version {
    pub at: Timestamp,
    pub value: Option<ValueRef>,
}

/// What came of a lookup.
pub enum Lookup {
    Found(Version),
    Absent,
    /// This must be read first.
    Need(Need),
}

/// The answer of a lookup that does no I/O.
#[derive(Clone, Debug)]
pub enum Cached {
    /// The newest version seen, live.
    Found(ValueRef),
    /// No version seen, or a tombstone.
    Absent,
    /// A block must be read: ask `Lsm::get`.
    Unknown,
}

/// The newest version of a key, for conflict checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Newest {
    /// The time it was written at (look it up in the retention if it may be provisional), and whether it is no tombstone.
    Version {
        at: Timestamp,
        live: bool,
    },
    Absent,
    /// A block must be read: ask `Lsm::newest`.
    Unknown,
}

/// Something to read.
pub struct Need {
    pub table: Rc<Table>,
    pub what: What,
}

/// Which piece of a table.
#[derive(PartialEq, Eq)]
pub enum What {
    /// Filter and index block of a part.
    Part(usize),
    Data(Handle),
}

/// What was read for this lookup already.
#[derive(Default)]
pub struct Held<'a> {
    parts: Vec<(u64, usize, Rc<Filter>, Rc<Block>)>,
    blocks: Vec<(u64, u64, Rc<Block>)>,
    /// The tree's store, if the cache's hints are about the tables that are searched.
    hints: Option<&'a Store>,
}

impl<'a> Held<'a> {
    /// Nothing. The snapshot searched is the tree's current one.
    #[inline]
    pub fn in_cache(store: &'a Store) -> Held<'a> {
        Held { hints: Some(store), ..Held::default() }
    }

    /// Reads what a lookup needs.
    pub async fn load(&mut self, need: Need) -> Result<()> {
        let number = need.table.meta.number;
        match need.what {
            What::Part(part) => {
                let (filter, index) = need.table.load_part(part).await?;
                self.parts.push((number, part, filter, index));
            }
            What::Data(handle) => {
                let blocks = need.table.load_data(&[handle], true).await?;
                self.blocks.extend(blocks.into_iter().map(|block| (number, handle.offset, block)));
            }
        }
        Ok(())
    }

    fn filter(&self, table: &Table, part: usize) -> Option<Rc<Filter>> {
        let held = self.parts.iter().find(|held| (held.0, held.1) == (table.meta.number, part));
        held.map(|held| held.2.clone()).or_else(|| table.cached_filter(part))
    }

    fn index(&self, table: &Table, part: usize) -> Option<Rc<Block>> {
        let held = self.parts.iter().find(|held| (held.0, held.1) == (table.meta.number, part));
        held.map(|held| held.3.clone()).or_else(|| table.cached_index(part))
    }

    fn data(&self, table: &Table, handle: Handle) -> Option<Rc<Block>> {
        let held = self.blocks.iter().find(|held| (held.0, held.1) == (table.meta.number, handle.offset));
        held.map(|held| held.2.clone()).or_else(|| table.cached_data(handle))
    }
}

/// Reads the blocks that lookups of some keys would miss, each once and all at the same time. The lookups report any failure.
pub async fn prefetch<'k>(engine: &Engine, view: &View, keys: impl Iterator<Item = &'k [u8]>) {
    if engine.store.memory.cache_bytes_max() < PREFETCH_CACHE_BYTES_MIN {
        return;
    }
    let mut keys = Vec::from_iter(keys);
    // A key whose index block is missing learns its data block in the second round.
    for _ in 0..2 {
        let (snapshot, mut needs) = (engine.current(), Vec::<Need>::new());
        keys.retain(|key| {
            let Ok(Lookup::Need(need)) = engine.find_visible(&snapshot, &Held::default(), view, key) else {
                return false;
            };
            let goes_on = matches!(need.what, What::Part(_));
            let is_long = matches!(need.what, What::Data(handle) if handle.len > PREFETCH_BLOCK_BYTES_MAX);
            if !is_long && !needs.iter().any(|other| Rc::ptr_eq(&other.table, &need.table) && other.what == need.what) {
                needs.push(need);
            }
            goes_on
        });
        join_all(needs.into_iter().map(|need| Box::pin(async move { Held::default().load(need).await })).collect())
            .await;
    }
}

/// Cursors whose buffers are kept from one lookup to the next.
#[derive(Default)]
pub struct Scratch {
    index: BlockCursor,
    data: BlockCursor,
}

/// The newest version of `key`, from `from` back, to which `accept` gives a time.
#[inline]
pub fn find(
    snapshot: &Snapshot,
    held: &Held<'_>,
    scratch: &RefCell<Scratch>,
    key: &[u8],
    from: Timestamp,
    accept: &impl Fn(Timestamp) -> Option<Timestamp>,
) -> Result<Lookup> {
    let hash = filter::hash(key);
    for memtable in snapshot.memtables() {
        if !memtable.is_empty()
            && memtable.may_contain(hash)
            && let Some((place, (at, counts))) = memtable.find_hashed((key, hash), from, |at| Some((at, accept(at)?)))
        {
            let live = memtable.entry(place).value.is_some();
            let value = live.then(|| ValueRef::in_memtable(memtable.clone(), place, counts));
            return Ok(Lookup::Found(Version { at, value }));
        }
    }
    if snapshot.version.vacancy.covers(key) {
        return Ok(Lookup::Absent);
    }
    match held.hints.and_then(|store| find_hinted(store, snapshot, hash, key, from, accept)) {
        Some(version) => Ok(Lookup::Found(version)),
        None => find_in_tables(snapshot, held, &mut scratch.borrow_mut(), (key, hash), from, accept),
    }
}

#[inline(never)]
fn find_in_tables(
    snapshot: &Snapshot,
    held: &Held<'_>,
    scratch: &mut Scratch,
    (key, hash): (&[u8], u64),
    from: Timestamp,
    accept: &dyn Fn(Timestamp) -> Option<Timestamp>,
) -> Result<Lookup> {
    let (mut is_newest, mut has_searched) = (true, false);
    for table in snapshot.version.tables_for(key) {
        has_searched = true;
        let mut search = TableSearch { table, held, key, hash, accept, is_newest };
        match search.by_directory(from) {
            Some(Some(version)) => return Ok(Lookup::Found(version)),
            Some(None) => continue,
            None => {}
        }
        let found = search.run(scratch, from);
        is_newest = search.is_newest;
        scratch.index.leave();
        scratch.data.leave();
        match found? {
            Lookup::Absent => {}
            other => return Ok(other),
        }
    }
    // Writes ask for the newest version. Reads seldom miss many adjacent keys.
    if has_searched && from == Timestamp::MAX {
        snapshot.version.vacancy.note_miss(key, &snapshot.version.runs, &mut scratch.index);
    }
    Ok(Lookup::Absent)
}

/// The version that is wanted, if it is where a hint says. What is damaged there is left for the long way to report.
#[inline]
fn find_hinted(
    store: &Store,
    snapshot: &Snapshot,
    hash: u64,
    key: &[u8],
    from: Timestamp,
    accept: &impl Fn(Timestamp) -> Option<Timestamp>,
) -> Option<Version> {
    let cache = &store.memory.cache;
    let Hinted { block, name, route, mut stamp, generation } = cache.get_hinted(store.tree, hash)?;
    let (written_at, span) = block.find_along(route, key, from)?;
    if generation < store.hint_generation.get() {
        // The tree's tables have changed. The hint holds if its table is still the first that may have the key.
        let is_hinted = |table: &&Rc<Table>| table.meta.number == name.1;
        let first = snapshot.version.tables_for(key).find(|table| is_hinted(table) || table.may_contain(key, hash));
        stamp = first.filter(is_hinted)?.meta.stamp;
        cache.hint(hash, (name, 0), route, stamp);
    }
    let at = stamp.unwrap_or(written_at);
    accept(at).map(|counts| Version { at, value: span.live.then(|| ValueRef::in_block(block, span, counts)) })
}

struct TableSearch<'a> {
    table: &'a Rc<Table>,
    held: &'a Held<'a>,
    key: &'a [u8],
    hash: u64,
    accept: &'a dyn Fn(Timestamp) -> Option<Timestamp>,
    /// No version of the key was passed over yet.
    is_newest: bool,
}

impl TableSearch<'_> {
    /// The usual cases, without cursors: a pinned filter rules the key out, or the first version in a cached block is the wanted one.
    /// `None` leaves the search to [`TableSearch::run`], which also reports damage.
    #[inline]
    fn by_directory(&self, from: Timestamp) -> Option<Option<Version>> {
        let table = self.table;
        let (filter, directory) = table.pinned_part(table.metadata.part_for(self.key, from))?;
        if !filter.may_contain(self.hash) {
            return Some(None);
        }
        let listed = directory?.block_for(self.key)?;
        let block = table.store().memory.cache.block_at(table.name(listed.handle()), &listed.slot);
        let block = block.or_else(|| table.resident.borrow().block(listed.handle().offset))?;
        let Some((written_at, span, route)) = block.find(self.key, from).ok()? else { return Some(None) };
        let at = table.meta.stamp.unwrap_or(written_at);
        let counts = (self.accept)(at)?;
        self.leave_hint(listed.handle(), listed.slot.get(), from, route);
        Some(Some(Version { at, value: self.value(block, span, counts) }))
    }

    #[inline(never)]
    fn run(&mut self, scratch: &mut Scratch, from: Timestamp) -> Result<Lookup> {
        let metadata = &self.table.metadata;
        let mut part = metadata.part_for(self.key, from);
        while let Some(place) = metadata.parts.get(part) {
            let Some(filter) = self.held.filter(self.table, part) else {
                // So the filters of clustered keys, which are larger than their index blocks, need not stay in memory.
                let is_absent = self.table.index_rules_out(self.key, &mut scratch.index);
                return Ok(if is_absent { Lookup::Absent } else { self.need(What::Part(part)) });
            };
            if !filter.may_contain(self.hash) {
                return Ok(Lookup::Absent);
            }
            let Some(index) = self.held.index(self.table, part) else { return Ok(self.need(What::Part(part))) };
            scratch.index.enter(index);
            let damage = self.table.damage(place.index.offset);
            let mut found = scratch.index.seek(self.key, from).map_err(&damage)?;
            while found {
                let value = scratch.index.value().unwrap_or_default();
                let handle = read_handle(value, &mut 0, place.filter.offset).map_err(&damage)?;
                if cluster::rules_out(scratch.index.key(), value, self.key) {
                    return Ok(Lookup::Absent);
                }
                match self.search_block(scratch, handle, from)? {
                    Lookup::Absent if scratch.index.key() == self.key => {}
                    other => return Ok(other),
                }
                found = scratch.index.advance().map_err(&damage)?;
            }
            // The key's versions go on in the next part only if it ends this one.
            if *place.last_key != *self.key {
                return Ok(Lookup::Absent);
            }
            part += 1;
        }
        Ok(Lookup::Absent)
    }

    fn search_block(&mut self, scratch: &mut Scratch, handle: Handle, from: Timestamp) -> Result<Lookup> {
        let Some(block) = self.held.data(self.table, handle) else { return Ok(self.need(What::Data(handle))) };
        let damage = self.table.damage(handle.offset);
        scratch.data.enter(block.clone());
        let mut found = scratch.data.seek(self.key, from).map_err(&damage)?;
        while found && scratch.data.key() == self.key {
            let at = self.table.meta.stamp.unwrap_or(scratch.data.timestamp());
            if let Some(counts) = (self.accept)(at) {
                self.leave_hint(handle, 0, from, block.route(scratch.data.spot()));
                return Ok(Lookup::Found(Version { at, value: self.value(block, scratch.data.span(), counts) }));
            }
            self.is_newest = false;
            found = scratch.data.advance().map_err(&damage)?;
        }
        Ok(Lookup::Absent)
    }

    /// Tells later lookups where the key's newest version is. `slot` is a guess of the block's slot in the cache.
    #[inline]
    fn leave_hint(&self, handle: Handle, slot: u32, seen_from: Timestamp, route: Route) {
        // A search from an earlier time may have passed over newer versions.
        if let Some(store) = self.held.hints
            && seen_from >= store.newest.get()
            && self.is_newest
        {
            store.memory.cache.hint(self.hash, (self.table.name(handle), slot), route, self.table.meta.stamp);
        }
    }

    fn value(&self, block: Rc<Block>, span: Span, counts: Timestamp) -> Option<ValueRef> {
        span.live.then(|| ValueRef::in_block(block, span, counts))
    }

    fn need(&self, what: What) -> Lookup {
        Lookup::Need(Need { table: self.table.clone(), what })
    }
}
