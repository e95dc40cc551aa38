//! Walks a run: tables that lie one behind the other by key, one of level 0 or all of a deeper level.
//!
//! It never waits: when a block is not in memory it says so, and `load` fetches it, with those that will be needed next
//! when the walk has been going on for a while. It decides nothing about visibility.
//!
//! Invariant: between two calls the cursor stands on an entry, or is deferred, or waits for a block at `stage`, or is at its end.

pub mod versions;
mod walk;
pub mod whole;

pub use walk::{Reading, Walk};

use super::ahead::Ahead;
use super::cache::Content;
use super::file::Table;
use super::retention::{Provisional, View};
use super::segment::{Outline, Segment};
use super::table::block::{Block, BlockCursor, Span};
use super::table::format::Handle;
use super::table::metadata::read_handle;
use crate::base::{sqlstate::SqlState, time::Timestamp};
use crate::error::{Error, Result};
use std::ops::Bound;
use std::rc::Rc;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// Nothing was read: it reports the first key of its table until it is opened.
    Deferred,
    Table,
    Index,
    Data,
    Entry,
    #[default]
    End,
}

/// What is looked for when the next block is entered.
#[derive(Default)]
enum Goal {
    /// The first or last entry, as the walk goes.
    #[default]
    Edge,
    /// Forward: the first at or after `sought` with this time. Backward: the last before.
    Seek(Timestamp),
}

/// See the module.
#[derive(Default)]
pub struct RunCursor {
    tables: Rc<[Rc<Table>]>,
    /// Empty. It replaces `tables` when the walk is retired.
    no_tables: Rc<[Rc<Table>]>,
    table: usize,
    part: usize,
    forward: bool,
    stage: Stage,
    goal: Goal,
    sought: Vec<u8>,
    /// Entries beyond it are not wanted; blocks there are not fetched ahead.
    limit: Vec<u8>,
    /// Whether the limit itself is wanted; `None` without a limit.
    includes_limit: Option<bool>,
    index: BlockCursor,
    data: BlockCursor,
    /// What all versions of the table count as written at, if they stand at another time.
    stamp: Option<Timestamp>,
    /// The block walked lies within the limit as a whole.
    block_is_within: bool,
    reading: Reading,
    /// How much to fetch at the next load.
    window_bytes: usize,
    ahead: Ahead,
    loaded_index: Option<(usize, usize, Rc<Block>)>,
}

impl RunCursor {
    /// A walk over tables that are ordered by key and disjoint. `limit` is where it will end, in its direction.
    pub fn new(
        tables: impl Into<Rc<[Rc<Table>]>>,
        forward: bool,
        limit: Bound<Vec<u8>>,
        reading: Reading,
    ) -> RunCursor {
        let mut run = RunCursor::default();
        run.restart(tables.into(), forward, &limit, reading);
        run
    }

    /// The same in the memory of a walk that is new or retired.
    pub fn restart(&mut self, tables: Rc<[Rc<Table>]>, forward: bool, limit: &Bound<Vec<u8>>, reading: Reading) {
        (self.tables, self.forward, self.reading, self.includes_limit) = (tables, forward, reading, None);
        self.window_bytes = if reading.eager { reading.read_ahead_bytes } else { 1 };
        if let Bound::Included(key) | Bound::Excluded(key) = limit {
            self.limit.clone_from(key);
            self.includes_limit = Some(matches!(limit, Bound::Included(_)));
        }
    }

    /// Forgets the walk and lets go of its tables. Returns the bytes of the buffers that it keeps.
    pub fn retire(&mut self) -> usize {
        self.release();
        self.data.stand_at(&[], Timestamp::MIN);
        (self.tables, self.stage, self.stamp, self.block_is_within) = (self.no_tables.clone(), Stage::End, None, false);
        self.sought.capacity() + self.limit.capacity() + self.index.buffer_bytes() + self.data.buffer_bytes()
    }

    /// Lets go of the blocks of a walk that is over.
    pub fn release(&mut self) {
        self.index.leave();
        self.data.leave();
        (self.ahead, self.loaded_index) = (Ahead::default(), None);
    }

    /// Whether the walk cannot go on without `load`.
    pub fn needs_load(&mut self) -> Result<bool> {
        Ok(self.stage != Stage::Entry && self.resume()? == Walk::Load)
    }

    /// Aims at the first entry at or after (key, timestamp), or, backward, the last before it; without a key at the edge.
    pub fn seek(&mut self, target: Option<(&[u8], Timestamp)>) {
        self.stage = Stage::Table;
        match (target, self.forward) {
            (None, true) => self.table = 0,
            (None, false) => self.table = self.tables.len().wrapping_sub(1),
            (Some((key, _)), true) => self.table = self.tables.partition_point(|table| table.meta.largest() < key),
            (Some((key, _)), false) => {
                self.table = self.tables.partition_point(|table| table.meta.smallest() <= key).wrapping_sub(1);
            }
        }
        self.goal = target.map_or(Goal::Edge, |(_, timestamp)| Goal::Seek(timestamp));
        if let Some((key, _)) = target {
            key.clone_into(&mut self.sought);
        }
    }

    /// After [`RunCursor::seek`]: if the table that it aims at lies wholly ahead, reads nothing until [`RunCursor::open`]. Until then
    /// it seems to stand on a version that comes before all those of the table's first key.
    pub fn defer(&mut self) {
        let Some(table) = self.tables.get(self.table) else { return };
        let (edge, timestamp) =
            if self.forward { (table.meta.smallest(), Timestamp::MAX) } else { (table.meta.largest(), Timestamp::MIN) };
        let is_ahead = match &self.goal {
            Goal::Edge => true,
            Goal::Seek(_) if self.forward => self.sought.as_slice() < edge,
            Goal::Seek(_) => self.sought.as_slice() > edge,
        };
        if is_ahead {
            self.data.stand_at(edge, timestamp);
            self.stage = Stage::Deferred;
        }
    }

    /// Whether it has yet to be opened.
    #[inline]
    pub fn is_deferred(&self) -> bool {
        self.stage == Stage::Deferred
    }

    /// Ends a deferral. [`RunCursor::resume`] goes to the first entry.
    pub fn open(&mut self) {
        self.data.stand_at(&[], Timestamp::MIN);
        self.stage = Stage::Table;
    }

    /// Goes to the next entry in the walk's direction.
    #[inline]
    pub fn step(&mut self) -> Result<Walk> {
        if self.stage != Stage::Entry {
            return self.resume();
        }
        let moved = if self.forward { self.data.advance() } else { self.data.retreat() };
        match moved {
            Ok(true) => Ok(Walk::Entry),
            Ok(false) => self.next_block(),
            Err(malformed) => Err(self.data_damage()(malformed)),
        }
    }

    /// Like [`RunCursor::seek`] for a bound that lies ahead, which is often in the current block.
    pub fn skip_to(&mut self, bound: &[u8], at: Timestamp) -> Result<()> {
        // A stamped version is stored with an older timestamp, at which the seek would stay. Its key has no other.
        let is_stamped = self.forward && self.stage == Stage::Entry && self.stamp.is_some() && self.key() == bound;
        let at = if is_stamped { Timestamp::MIN } else { at };
        let target = Some((bound, at));
        if self.stage == Stage::Entry {
            let found = if self.forward { self.data.seek(bound, at) } else { self.data.seek_before(target) };
            if found.map_err(self.data_damage())? {
                return Ok(());
            }
            self.loaded_index = self.index.block().map(|index| (self.table, self.part, index.clone()));
        }
        self.seek(target);
        Ok(())
    }

    /// Walks on over the current block where nothing needs to be decided: it lies within the limit and before every key of
    /// `others`, each of its entries has a key and a value of its own, and the view sees them all. See
    /// [`BlockCursor::drain`].
    pub fn drain<'a>(
        &'a mut self,
        (view, provisional): (&View, &Provisional),
        others: Option<&[u8]>,
        wanted: usize,
        values: &mut Vec<&'a [u8]>,
    ) -> Result<()> {
        // Every key of the block is at or before its index key, which bears a time only if the last one goes on behind it.
        let within = self.stage == Stage::Entry
            && self.block_is_within
            && self.index.timestamp() == Timestamp::MIN
            && others.is_none_or(|others| self.index.key() < others);
        let times =
            self.data.block().filter(|_| within && !self.data.is_at_end()).and_then(|block| block.plain_times());
        let times = times.map(|times| self.stamp.map_or(times, |stamp| (stamp, stamp)));
        if !times.is_some_and(|(oldest, newest)| view.sees_all(oldest, newest, provisional)) {
            return Ok(());
        }
        let (table, handle) = (&self.tables[self.table], self.handle()?);
        self.data.drain(wanted, values).map_err(table.damage(handle.offset))
    }

    /// Whether it stands on the first entry of a block with which a segment can begin. `others` is the first key of the other
    /// sources, and `sees_all` says whether the reader sees everything between two timestamps.
    #[inline]
    pub fn is_at_segment(&self, others: Option<&[u8]>, sees_all: impl Fn(Timestamp, Timestamp) -> bool) -> bool {
        let times = || self.data.block().and_then(|block| Outline::default().times_with(block));
        self.data.is_at_first()
            && self.block_is_within
            && self.is_undisturbed(&self.index, others)
            && times().is_some_and(|times| self.is_visible(times, &sees_all))
    }

    /// Whether no key of the block that an index entry names is beyond the limit, or in another block or source.
    fn is_undisturbed(&self, index: &BlockCursor, others: Option<&[u8]>) -> bool {
        index.timestamp() == Timestamp::MIN && self.is_before(index.key(), others)
    }

    fn is_before(&self, key: &[u8], others: Option<&[u8]>) -> bool {
        self.is_within(key) && others.is_none_or(|others| key < others)
    }

    fn is_visible(&self, times: (Timestamp, Timestamp), sees_all: impl Fn(Timestamp, Timestamp) -> bool) -> bool {
        let (oldest, newest) = self.stamp.map_or(times, |stamp| (stamp, stamp));
        sees_all(oldest, newest)
    }

    /// Where [`RunCursor::is_at_segment`] holds: passes the segment that is known to begin here, if this reader can take all of it.
    pub fn take_known_segment(
        &mut self,
        others: Option<&[u8]>,
        sees_all: impl Fn(Timestamp, Timestamp) -> bool,
    ) -> Result<Option<Segment>> {
        let table = &self.tables[self.table];
        let known = table.store().memory.cache.find(Outline::name(table, self.handle()?));
        let Some(Content::Outline(outline)) = known else { return Ok(None) };
        if !self.is_before(&outline.last_key, others) || !self.is_visible(outline.times, sees_all) {
            return Ok(None);
        }
        let ahead = outline.handles.iter().skip(1).map_while(|handle| self.ahead.find(handle.offset));
        let blocks = self.data.block().cloned().into_iter().chain(ahead).collect();
        // If its columns are cached, so are probably those of the next one, whose blocks would be read ahead in vain.
        self.window_bytes = 1;
        self.pass(outline, blocks).map(Some)
    }

    /// Where [`RunCursor::is_at_segment`] holds: passes the longest segment that begins here, and notes it for later readers.
    pub async fn take_new_segment(
        &mut self,
        others: Option<&[u8]>,
        sees_all: impl Fn(Timestamp, Timestamp) -> bool,
    ) -> Result<Segment> {
        let (table, mut index, first) = (self.tables[self.table].clone(), self.copy_of(&self.index)?, self.handle()?);
        let (mut outline, mut blocks, cache) = (Outline::default(), Vec::new(), &table.store().memory.cache);
        let (mut handle, mut next) = (first, self.data.block().cloned());
        while let Some(block) = next {
            let times = outline.times_with(&block).filter(|times| self.is_visible(*times, &sees_all));
            let Some(times) = times else { break };
            outline.push(handle, &block, index.key(), times);
            blocks.push(block);
            if !index.advance().map_err(self.index_damage())? || !self.is_undisturbed(&index, others) {
                break;
            }
            let (end, following) = (handle.end(), self.handle_of(&index)?);
            if following.offset != end || cache.contains(Outline::name(&table, following)) {
                break;
            }
            handle = following;
            next = self.ahead.find(handle.offset).or_else(|| table.cached_data(handle));
            if next.is_none() {
                let handles = self.handles_from(&index)?;
                self.read_ahead(&table, handles).await?;
                next = self.ahead.find(handle.offset);
            }
        }
        if blocks.is_empty() {
            return Err(Error::internal("a cursor is not at the start of a segment"));
        }
        let outline = Rc::new(outline);
        cache.insert(Outline::name(&table, first), Content::Outline(outline.clone()));
        self.pass(outline, blocks)
    }

    /// Goes behind a segment that begins with the current block. Its last index key stands for the last key passed.
    fn pass(&mut self, outline: Rc<Outline>, blocks: Vec<Rc<Block>>) -> Result<Segment> {
        self.index.seek(&outline.last_key, Timestamp::MIN).map_err(self.index_damage())?;
        self.data.stand_at(&outline.last_key, Timestamp::MIN);
        let table = self.tables[self.table].clone();
        let cache = &table.store().memory.cache;
        if let Some((first, block)) = outline.handles.first().zip(blocks.first()).filter(|_| !self.reading.keep) {
            cache.insert(table.name(*first), Content::Block(block.clone()));
        }
        self.reading.keep = !cache.is_nearly_full();
        Ok(Segment::new(table, outline, blocks))
    }

    fn next_block(&mut self) -> Result<Walk> {
        self.goal = Goal::Edge;
        let moved = if self.forward { self.index.advance() } else { self.index.retreat() };
        self.stage = if moved.map_err(self.index_damage())? { Stage::Data } else { self.next_part() };
        self.resume()
    }

    fn next_part(&mut self) -> Stage {
        self.goal = Goal::Edge;
        self.part = if self.forward { self.part + 1 } else { self.part.wrapping_sub(1) };
        Stage::Index
    }

    /// Goes on after `load`, or after `seek`.
    pub fn resume(&mut self) -> Result<Walk> {
        loop {
            self.stage = match self.stage {
                Stage::Entry | Stage::Deferred => return Ok(Walk::Entry),
                Stage::End => return Ok(Walk::End),
                Stage::Table => self.enter_table(),
                Stage::Index => match self.enter_index()? {
                    Some(stage) => stage,
                    None => return Ok(Walk::Load),
                },
                Stage::Data => match self.enter_data()? {
                    Some(stage) => stage,
                    None => return Ok(Walk::Load),
                },
            };
        }
    }

    fn enter_table(&mut self) -> Stage {
        let is_wanted = |table: &&Rc<Table>| {
            self.is_within(if self.forward { table.meta.smallest() } else { table.meta.largest() })
        };
        let Some(table) = self.tables.get(self.table).filter(is_wanted) else {
            self.data.leave();
            return Stage::End;
        };
        self.stamp = table.meta.stamp;
        self.ahead.enter(table.meta.number);
        if matches!(self.goal, Goal::Seek(..)) {
            table.store().memory.reads().seeks.update(|count| count + 1);
        }
        let parts = table.metadata.parts.len();
        self.part = match &self.goal {
            Goal::Seek(timestamp) if self.forward => table.metadata.part_for(&self.sought[..], *timestamp),
            Goal::Seek(timestamp) => table.metadata.part_for(&self.sought[..], *timestamp).min(parts.wrapping_sub(1)),
            Goal::Edge if self.forward => 0,
            Goal::Edge => parts.wrapping_sub(1),
        };
        Stage::Index
    }

    /// `None` if the index block must be loaded.
    fn enter_index(&mut self) -> Result<Option<Stage>> {
        let table = &self.tables[self.table];
        if self.part >= table.metadata.parts.len() {
            self.table = if self.forward { self.table + 1 } else { self.table.wrapping_sub(1) };
            self.goal = Goal::Edge;
            return Ok(Some(Stage::Table));
        }
        let loaded = self.loaded_index.take().filter(|&(table, part, _)| (table, part) == (self.table, self.part));
        let Some(block) = loaded.map(|(.., block)| block).or_else(|| table.cached_index(self.part)) else {
            return Ok(None);
        };
        self.index.enter(block);
        let found = match (&self.goal, self.forward) {
            (Goal::Seek(timestamp), true) => self.index.seek(&self.sought[..], *timestamp),
            // The block that holds (key, timestamp) holds what is before it, too, or the block before does.
            (Goal::Seek(timestamp), false) => match self.index.seek(&self.sought[..], *timestamp) {
                Ok(false) => self.index.seek_before(None),
                found => found,
            },
            (Goal::Edge, true) => self.index.advance(),
            (Goal::Edge, false) => self.index.seek_before(None),
        };
        let found = found.map_err(self.index_damage())?;
        Ok(Some(if found { Stage::Data } else { self.next_part() }))
    }

    /// `None` if the data block must be loaded.
    fn enter_data(&mut self) -> Result<Option<Stage>> {
        let handle = self.handle()?;
        let ready = self.ahead.take(handle.offset);
        let Some(block) = ready.or_else(|| self.tables[self.table].cached_data(handle)) else { return Ok(None) };
        self.data.enter(block);
        self.block_is_within = self.forward && self.is_within(self.index.key());
        let found = match (&self.goal, self.forward) {
            (Goal::Seek(timestamp), true) => self.data.seek(&self.sought[..], *timestamp),
            (Goal::Seek(timestamp), false) => self.data.seek_before(Some((&self.sought[..], *timestamp))),
            (Goal::Edge, true) => self.data.advance(),
            (Goal::Edge, false) => self.data.seek_before(None),
        };
        if found.map_err(self.data_damage())? {
            self.goal = Goal::Edge;
            return Ok(Some(Stage::Entry));
        }
        self.goal = Goal::Edge;
        let moved = if self.forward { self.index.advance() } else { self.index.retreat() };
        Ok(Some(if moved.map_err(self.index_damage())? { Stage::Data } else { self.next_part() }))
    }

    /// Fetches what `Walk::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        let Some(table) = self.tables.get(self.table).cloned() else { return Ok(()) };
        match self.stage {
            Stage::Index => {
                let (_, index) = table.load_part(self.part).await?;
                self.loaded_index = Some((self.table, self.part, index));
            }
            Stage::Data => {
                let handles = self.handles_from(&self.index)?;
                self.read_ahead(&table, handles).await?;
            }
            Stage::Deferred | Stage::Table | Stage::Entry | Stage::End => {}
        }
        Ok(())
    }

    /// Whether its tree was opened to pass over all damage.
    pub fn skips_damage(&self) -> bool {
        self.tables.first().is_some_and(|table| table.store().skips_damage)
    }

    /// Like `load`, but a damaged block is passed over. Tells whether one was.
    pub async fn load_or_skip(&mut self) -> Result<bool> {
        let is_damage = |error: &Error| error.state() == SqlState::DATA_CORRUPTED;
        let mut loaded = self.load().await;
        if loaded.as_ref().is_err_and(is_damage) {
            // The damage may be in a block that was only read ahead.
            self.window_bytes = 1;
            loaded = self.load().await;
        }
        match loaded {
            Err(error) if is_damage(&error) && self.stage == Stage::Index => self.stage = self.next_part(),
            Err(error) if is_damage(&error) => return self.next_block().map(|_| true),
            loaded => return loaded.map(|()| false),
        }
        Ok(true)
    }

    async fn read_ahead(&mut self, table: &Table, handles: Vec<Handle>) -> Result<()> {
        let blocks = table.load_data_and_stored(&handles, self.reading.keep, self.ahead.stored.as_deref_mut()).await?;
        let used_bytes: usize = handles.iter().take(blocks.len()).map(|handle| handle.len as usize).sum();
        self.window_bytes = match self.window_bytes {
            // They compress so well that the rest was read in vain.
            _ if blocks.len() < handles.len() => used_bytes,
            // A short scan often reaches into a second block, and seldom into a third.
            1 => 2,
            window_bytes => (4 * used_bytes).max(window_bytes).min(self.reading.read_ahead_bytes.max(64 << 10)),
        };
        self.ahead.fill(table.store(), handles.iter().map(|handle| handle.offset).zip(blocks));
        Ok(())
    }

    fn copy_of(&self, index: &BlockCursor) -> Result<BlockCursor> {
        let mut copy = BlockCursor::default();
        if let Some(block) = index.block() {
            copy.enter(block.clone());
            copy.seek(index.key(), index.timestamp()).map_err(self.index_damage())?;
        }
        Ok(copy)
    }

    /// The block of an index entry, and those after it, in the walk's direction, that fit the window and lie side by side.
    fn handles_from(&self, index: &BlockCursor) -> Result<Vec<Handle>> {
        let (first, mut index) = (self.handle_of(index)?, self.copy_of(index)?);
        let (mut handles, mut bytes) = (vec![first], first.len as usize);
        let window_bytes = if self.reading.eager || self.tables[self.table].store().memory.may_read_ahead() {
            self.window_bytes
        } else {
            1
        };
        while bytes < window_bytes && self.is_within(index.key()) {
            let moved = if self.forward { index.advance() } else { index.retreat() };
            if !moved.map_err(self.index_damage())? {
                break;
            }
            let handle = self.handle_of(&index)?;
            let last = handles[handles.len() - 1];
            let adjacent = if self.forward { last.end() == handle.offset } else { handle.end() == last.offset };
            if !adjacent {
                break;
            }
            bytes += handle.len as usize;
            handles.push(handle);
        }
        Ok(handles)
    }

    fn handle(&self) -> Result<Handle> {
        self.handle_of(&self.index)
    }

    fn handle_of(&self, index: &BlockCursor) -> Result<Handle> {
        let end = self.tables[self.table].metadata.parts[self.part].filter.offset;
        read_handle(index.value().unwrap_or_default(), &mut 0, end).map_err(self.index_damage())
    }

    fn index_damage(&self) -> impl Fn(super::table::block::Malformed) -> Error {
        move |malformed| {
            let table = &self.tables[self.table];
            table.damage(table.metadata.parts.get(self.part).map_or(0, |part| part.index.offset))(malformed)
        }
    }

    fn data_damage(&self) -> impl Fn(super::table::block::Malformed) -> Error {
        move |malformed| self.tables[self.table].damage(self.handle().map_or(0, |handle| handle.offset))(malformed)
    }

    /// Whether a key lies before the limit.
    fn is_within(&self, key: &[u8]) -> bool {
        self.includes_limit.is_none_or(|includes_limit| match key.cmp(&self.limit[..]) {
            std::cmp::Ordering::Equal => includes_limit,
            order => order.is_lt() == self.forward,
        })
    }

    /// Whether the limit need not be compared with the current entry: its whole block lies within.
    #[inline]
    pub fn is_surely_within(&self) -> bool {
        self.block_is_within
    }

    /// The current entry's user key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.data.key()
    }

    /// Whether that is also the key of the entry walked over before.
    #[inline]
    pub fn same_key(&self) -> bool {
        self.data.same_key()
    }

    /// The current entry's timestamp.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        self.stamp.unwrap_or(self.data.timestamp())
    }

    /// Where the current entry's value lies.
    #[inline]
    pub fn span(&self) -> Span {
        self.data.span()
    }

    /// The current entry's value.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        self.data.value()
    }

    /// Bytes of the blocks that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.ahead.bytes() + self.data.block().map_or(0, |block| block.bytes())
    }

    /// The current block.
    pub fn block(&self) -> Option<&Rc<Block>> {
        self.data.block()
    }
}
