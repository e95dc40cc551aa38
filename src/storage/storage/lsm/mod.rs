//! The LSM tree of one tablet: every version of every key that some snapshot may still need, sorted, on disk.
//!
//! ```text
//! write    apply → active memtable → (full) sealed → flush task → tables of level 0 → compaction task → levels 1 …
//! read     get, cursor → active, sealed memtables → level 0, newest first → levels 1 … (one table each per key)
//! ```
//!
//! What it does not do: it has no log (the owner replays one from `flushed` on, and only then lets the tree begin to write),
//! knows no transactions (see `retention` for what it is told), shares nothing with other cores, and has no value log: the long
//! values of a row are ordinary entries under keys of their own (`long`).
//!
//! Invariants: what a manifest edit says is durable before anybody relies on it; a reader's snapshot does not change;
//! whatever fails a checksum is an error that names the file and the offset, never data; memory stays within `Options`
//! (memtables, cache, what readers hold), which the trees of a core share (`memory`).
//!
//! Start at `engine`, then follow a write through `flush` and `output`, and a read through `lookup` or `cursor`. The bytes
//! are drawn in `table::format`, `table::block` and `manifest::record`.

pub(crate) mod ahead;
pub mod arena;
mod bulk;
pub mod cache;
mod changes;
mod cleanup;
pub mod compaction;
mod conflicts;
mod cursor;
mod deleted;
mod engine;
mod file;
mod flush;
mod head;
mod hints;
mod image;
mod ingest;
mod inspect;
pub mod later;
mod latest;
mod long;
mod lookup;
pub mod manifest;
mod memory;
pub mod memtable;
mod merge;
mod newest_many;
mod open;
pub mod options;
mod order;
mod output;
mod preload;
mod recent;
mod resident;
pub mod retention;
mod run;
mod sample;
mod scrub;
pub mod segment;
mod shortcuts;
mod spare;
mod statistics;
mod stored;
pub mod table;
#[cfg(test)]
mod tests;
mod throttle;
mod tree;
mod value;
mod version;
mod warm;
mod writer;

pub use bulk::{Bulk, BulkRow, Installed, Look};
pub use changes::{
    CommittedVersion, VersionCursor, VersionPage, VersionQuery, VersionReader, VersionSource, last_commit,
};
pub use cursor::{Cursor, Direction, Range, Step};
pub use deleted::DeletedRange;
pub use file::{OnDamage, Table};
pub use image::{Arriving, Image, Imaging, clear, is_tree};
pub use ingest::{SharedBulk, Sstable};
pub use inspect::{NewestVersions, sstables_of};
pub use latest::Latest;
pub use long::{Joiner, LongColumns, RowLookup};
pub use lookup::{Cached, Newest};
pub use manifest::reached::{Extent, Reached};
pub use memory::SharedMemory;
pub use newest_many::newest_many;
pub use options::{Compression, Options};
pub use recent::RecentWrites;
pub use resident::storage_range;
pub use retention::{Gone, Provisional, Resolution, Retention, View};
pub use sample::KeySample;
pub use statistics::Statistics;
pub use stored::{Gap, Stored, StoredVersion, open_table};
pub use throttle::Backlog;
pub use value::ValueRef;

use crate::base::time::Timestamp;
use crate::base::{
    boxed::{Boxed, boxed},
    ids::StorageId,
};
use crate::base::{limits, row::long::Unread};
use crate::env::{Env, Task, TaskClass};
use crate::error::{Error, Result};
use crate::storage::log::LogPosition;
use engine::{BeforeFlush, Engine, OnFlush, OnFlushed};
use lookup::{Held, Lookup};
use manifest::{file::check_extent, reached};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// One core's tree. Cheap to clone; dropping the last one stops its tasks where they stand, which loses nothing.
#[derive(Clone)]
pub struct Lsm(Rc<Inner>);

struct Inner {
    engine: Rc<Engine>,
    tasks: RefCell<Vec<Task<()>>>,
    /// Tasks that write no files, and may be cancelled at any point.
    optional: RefCell<Vec<Task<()>>>,
}

impl Lsm {
    /// Opens the tree in a folder, or makes one there, and starts its tasks.
    pub fn open(env: &Env, options: Options) -> Boxed<'_, Result<Lsm>> {
        boxed(async move {
            let lsm = Lsm::read(env, options).await?;
            lsm.begin().await?;
            Ok(lsm)
        })
    }

    /// Reads the tree in a folder, which stays as it is until [`Lsm::begin`]: for owners whose log tells whether the tree is
    /// whole. What is applied meanwhile stays in memory, as it did when it was first written.
    pub fn read(env: &Env, options: Options) -> Boxed<'_, Result<Lsm>> {
        boxed(async move {
            let engine = open::open(env, options).await?;
            Ok(Lsm(Rc::new(Inner { engine, tasks: RefCell::default(), optional: RefCell::default() })))
        })
    }

    /// Makes the folder the tree's own, with nothing in it that it does not need, and starts its tasks. If the disk is full, that is
    /// done as soon as there is room, and [`Lsm::failure`] tells of it.
    pub async fn begin(&self) -> Result<()> {
        let engine = self.engine();
        open::begin(engine).await?;
        *self.0.tasks.borrow_mut() = vec![
            engine.env.spawn(TaskClass::Flush, flush::run(engine.clone())),
            engine.env.spawn(TaskClass::Compaction, compaction::run::run(engine.clone())),
        ];
        *self.0.optional.borrow_mut() = vec![
            engine.env.spawn(TaskClass::Compaction, cleanup::run(engine.clone())),
            engine.env.spawn(TaskClass::Background, warm::run(engine.clone())),
        ];
        Ok(())
    }

    fn engine(&self) -> &Rc<Engine> {
        &self.0.engine
    }

    /// Which versions it must keep, and which are provisional.
    pub fn retention(&self) -> &Retention {
        &self.engine().options.retention
    }

    /// The cache and the budgets that it shares with the other trees of its core.
    pub fn memory(&self) -> &Rc<SharedMemory> {
        &self.engine().store.memory
    }

    /// The latest horizon that its files were written at, here or on the replica that they came from. A read below it could miss
    /// versions.
    pub fn stored_horizon(&self) -> Timestamp {
        self.engine().state.borrow().horizon
    }

    /// Everything before it is in tables: replay the log from here.
    pub fn flushed(&self) -> LogPosition {
        self.engine().state.borrow().flushed
    }

    /// The bytes stored with the manifest by the last flush.
    pub fn attachment(&self) -> Vec<u8> {
        self.engine().state.borrow().attachment.clone()
    }

    /// Called when a memtable is sealed: bytes for the attachment of the manifest edit that records its flush.
    pub fn on_flush(&self, hook: OnFlush) {
        self.engine().hooks.borrow_mut().on_flush = Some(hook);
    }

    /// Awaited before a sealed memtable is flushed: for owners who apply records that their log does not have on the device yet.
    pub fn before_flush(&self, hook: BeforeFlush) {
        self.engine().hooks.borrow_mut().before_flush = Some(hook);
    }

    /// Called after a flush is durable, with the manifest's attachment: the log may be released up to there.
    pub fn on_flushed(&self, hook: OnFlushed) {
        self.engine().hooks.borrow_mut().on_flushed = Some(hook);
    }

    /// Writes versions (user key, value or `None` for a tombstone); `position` is the end of their record in the log. Never
    /// waits; visible at once and together. A provisional `at` must be registered in the retention before. No key may have
    /// a later version, which debug builds assert (`order.rs`).
    pub fn apply<'a>(
        &self,
        writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
        at: Timestamp,
        position: LogPosition,
    ) {
        let check = |(key, _): &(&[u8], _)| debug_assert_eq!(self.version_after(key, at), None, "{key:?} at {at:?}");
        self.replay(writes.into_iter().inspect(check), at, position);
    }

    /// The same for a record of a log, without the assertion. The tree may have that record and later ones already, and the
    /// leaders of releases before 0.5 have logged versions out of order.
    pub fn replay<'a>(
        &self,
        writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
        at: Timestamp,
        position: LogPosition,
    ) {
        self.engine().apply(writes, at, position);
    }

    /// A version of the key that is later than `at`, as far as memory shows one. For assertions.
    pub fn version_after(&self, key: &[u8], at: Timestamp) -> Option<Timestamp> {
        order::version_after(self.engine(), key, at)
    }

    /// No version that has entered the tree is later, of any key and in any state.
    pub fn newest_written(&self) -> Timestamp {
        order::newest_written(self.engine())
    }

    /// Deletes all keys of a range and writes versions like [`Lsm::apply`], at the time of the range, which does not concern them.
    /// It takes the same work however many keys there are. No open transaction may have versions there. How many ranges are
    /// kept, [`DELETED_RANGES_MAX`](limits::DELETED_RANGES_MAX) at most, is for the caller to see to ([`Lsm::deleted_ranges`]).
    pub fn delete_range<'a>(
        &self,
        range: Rc<DeletedRange>,
        writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
        position: LogPosition,
    ) {
        let (engine, at) = (self.engine(), range.at);
        engine.delete_range(range);
        engine.apply(writes, at, position);
        // Compaction only knows of those that the manifest has.
        if engine.current().active.deleted().len() >= limits::DELETED_RANGES_MAX / 8 {
            engine.seal();
        }
    }

    /// How many deleted ranges are not forgotten yet: one is when compaction has removed all that it deletes.
    pub fn deleted_ranges(&self) -> usize {
        self.engine().snapshot.borrow().deleted.len()
    }

    /// Has compaction look at once whether it can do something about them.
    pub fn hurry_ranges(&self) {
        self.engine().compaction_wanted.set();
    }

    /// Call before a write: returns at once, or waits longer and longer as flush and compaction fall behind.
    pub async fn throttle(&self) {
        let engine = self.engine();
        if !engine.may_throttle() {
            return;
        }
        let delay = || throttle::delay(engine.debt(), &engine.options).max(engine.store.memory.delay());
        if delay().is_zero() {
            return;
        }
        let start = engine.env.now();
        loop {
            let wait = delay();
            let waited = engine.env.now().saturating_sub(start);
            if wait <= waited {
                if !waited.is_zero() && !wait.is_zero() {
                    let throttled = &engine.counters.throttled_micros;
                    throttled.set(throttled.get() + waited.as_micros() as u64);
                }
                return;
            }
            // Looks again now and then: what is owed may have been paid meanwhile.
            engine.env.sleep((wait - waited).min(Duration::from_millis(10))).await;
        }
    }

    /// How far flush and compaction are behind.
    pub fn backlog(&self) -> Backlog {
        let engine = self.engine();
        // Only a tree with something to flush can relieve the shared budget.
        let flush = if engine.account.get().sealed > 0 { engine.store.memory.flush_backlog() } else { 0.0 };
        throttle::backlog(engine.debt(), &engine.options).max(Backlog { flush, compaction: 0.0 })
    }

    /// The newest version the view sees, without waiting or allocating.
    #[inline]
    pub fn get_cached(&self, view: &View, key: &[u8]) -> Result<Cached> {
        RowLookup::new(self, Unread::default()).get_cached(view, key)
    }

    /// The newest version the view sees; `None` also for a tombstone.
    pub async fn get(&self, view: &View, key: &[u8]) -> Result<Option<ValueRef>> {
        RowLookup::new(self, Unread::default()).get(view, key).await
    }

    /// The columns that may have long keys here.
    #[inline]
    pub fn long_columns(&self) -> &LongColumns {
        &self.engine().long
    }

    /// Reads the missing blocks of a few dozen keys into the cache, all at the same time.
    pub async fn prefetch<'k>(&self, view: &View, keys: impl Iterator<Item = &'k [u8]>) {
        boxed(lookup::prefetch(self.engine(), view, keys)).await;
    }

    /// Speeds up the lookups of some keys that follow at once, by overlapping their misses in the processor's cache.
    pub fn preload<'k>(&self, keys: impl ExactSizeIterator<Item = &'k [u8]>) {
        preload::lookups(self.engine(), keys);
    }

    /// Whether the open transaction of this view surely sees all changes of a key, so that it can overwrite the key. Reads no block.
    pub fn rules_out_conflict(&self, writer: &View, key: &[u8]) -> bool {
        let engine = self.engine();
        conflicts::sees_key(&engine.snapshot.borrow(), key, writer, &engine.options.retention.provisional.borrow())
    }

    /// The newest version that was not aborted, without waiting or allocating.
    pub fn newest_cached(&self, key: &[u8]) -> Result<Newest> {
        let engine = self.engine();
        let snapshot = engine.snapshot.borrow();
        Ok(match engine.find_newest(&snapshot, &Held::in_cache(&engine.store), key)? {
            Lookup::Found(version) => Newest::Version { at: version.at, live: version.value.is_some() },
            Lookup::Absent => Newest::Absent,
            Lookup::Need(_) => Newest::Unknown,
        })
    }

    /// The same with the version's value.
    pub fn newest_value_cached(&self, key: &[u8]) -> Result<(Newest, Option<ValueRef>)> {
        RowLookup::new(self, Unread::default()).newest_cached(key)
    }

    /// The newest version that was not aborted: the time it was written at, and whether it is no tombstone.
    pub async fn newest(&self, key: &[u8]) -> Result<Option<(Timestamp, bool)>> {
        let engine = self.engine();
        let mut held = Held::default();
        loop {
            // The tree as it is now, each time: a conflict check must not miss what came while it waited.
            let snapshot = engine.current();
            match engine.find_newest(&snapshot, &held, key)? {
                Lookup::Found(version) => return Ok(Some((version.at, version.value.is_some()))),
                Lookup::Absent => return Ok(None),
                Lookup::Need(need) => held.load(need).await?,
            }
        }
    }

    /// Walks a range of user keys. Split rows need a [`Joiner`].
    #[inline]
    pub fn cursor(&self, view: View, range: Range, direction: Direction) -> Cursor {
        Cursor::new(self.engine(), view, range, direction)
    }

    /// Walks over the newest versions from a key on, deleted ones too. Keys that were not written after `since` may be missing.
    pub fn latest(&self, from: Vec<u8>, since: Timestamp) -> Latest {
        self.latest_in((from, std::ops::Bound::Unbounded), since)
    }

    /// Provisional versions that are still somewhere in the tree, or in what a cursor holds. Others may be forgotten.
    pub fn provisionals(&self) -> BTreeSet<Timestamp> {
        let mut found = BTreeSet::new();
        for snapshot in self.engine().held_snapshots() {
            snapshot.memtables().for_each(|memtable| found.append(&mut memtable.provisionals()));
            found.extend(snapshot.version.tables().flat_map(|table| table.meta.provisionals().iter().copied()));
        }
        found
    }

    /// Tells that provisional versions were decided: what they are in can be settled.
    pub fn note_decisions(&self) {
        self.engine().compaction_wanted.set();
    }

    /// The latest time that all of a table counts as written at.
    pub fn newest_stamp(&self) -> Timestamp {
        let state = self.engine().state.borrow();
        state.levels.iter().flatten().filter_map(|table| table.stamp).max().unwrap_or(Timestamp::MIN)
    }

    /// The latest time of a version or of a commit, and not less than the horizon.
    pub fn newest_commit(&self) -> Timestamp {
        let engine = self.engine();
        let provisional = engine.options.retention.provisional.borrow();
        let commits =
            provisional.iter().filter_map(|(_, it)| if let Resolution::Committed(at) = it { Some(at) } else { None });
        let versions = engine.newest_applied.get().max(engine.current().version.newest());
        commits.fold(versions.max(engine.options.retention.horizon.get()), Timestamp::max)
    }

    /// Whether anything is in memory alone: versions, or what became of them.
    pub fn holds_unflushed(&self) -> bool {
        let engine = self.engine();
        let snapshot = engine.current();
        // An empty one that is sealed brings an attachment.
        engine.applied.get() > self.flushed() || !snapshot.sealed.is_empty() || !snapshot.active.is_empty()
    }

    /// Notes that everything up to `position` is applied, whether there was anything to write or not.
    pub fn advance(&self, position: LogPosition) {
        let applied = &self.engine().applied;
        applied.set(applied.get().max(position));
    }

    /// Seals the active memtable; its flush goes on in the background.
    pub fn seal(&self) {
        self.engine().seal();
    }

    /// Has what is in memory alone written out, and the attachment as it is now, unless something is on its way already.
    pub fn write_out(&self) {
        if self.engine().current().sealed.is_empty() {
            self.engine().seal_anyway();
        }
    }

    /// Seals, and waits until everything written so far is in tables.
    pub async fn flush(&self) -> Result<()> {
        self.engine().seal();
        self.engine().sealed_flushed().await
    }

    /// The same, and the attachment as it is now is on disk even if there is nothing else to write.
    pub async fn flush_attachment(&self) -> Result<()> {
        self.engine().seal_anyway();
        self.engine().sealed_flushed().await
    }

    /// Begins to make an image of the tree as it is now, everything up to `position` being applied.
    pub fn image(&self, position: LogPosition) -> Imaging {
        self.engine().seal_for_image(position)
    }

    /// Waits until an image is made.
    pub async fn imaged(&self, imaging: &Imaging) -> Result<Image> {
        self.engine().until(|_| imaging.is_made()).await?;
        imaging.take().ok_or_else(|| Error::internal("an image was taken twice"))
    }

    /// The folder of its files.
    pub fn dir(&self) -> &Path {
        &self.engine().options.dir
    }

    /// The tables as they are now, without what is in memory.
    pub fn tables(&self) -> Image {
        let engine = self.engine();
        Image::new(engine.state.borrow().clone(), engine.current().version.clone())
    }

    /// Compacts all tables that touch a range of user keys, both ends included, and waits for it.
    pub fn compact_range<'a>(&'a self, start: &'a [u8], end: &'a [u8]) -> Boxed<'a, Result<()>> {
        boxed(async move { self.engine().compact_ranges(&[(start.to_vec(), end.to_vec())]).await })
    }

    /// Removes the versions of these storages that the horizon has passed, from memtables and tables. `None`: of all storages.
    pub fn vacuum<'a>(&'a self, storages: Option<&'a [StorageId]>) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let ranges = match storages {
                Some(storages) => storages.iter().copied().map(storage_range).collect(),
                None => vec![(Vec::new(), cleanup::KEY_MAX.to_vec())],
            };
            let engine = self.engine();
            let active = engine.current().active.clone();
            if !active.deleted().is_empty() || ranges.iter().any(|(start, end)| active.touches(start, end)) {
                engine.seal();
            }
            drop(active);
            engine.sealed_flushed().await?;
            engine.compact_ranges(&ranges).await
        })
    }

    /// Whether [`Lsm::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.engine().closing.get()
    }

    /// Brings the tree to the shape that it has after a while without writes.
    pub async fn settle(&self) -> Result<()> {
        let engine = self.engine();
        engine.at_rest.set(true);
        while compaction::run::is_due(engine) {
            engine.check_open()?;
            engine.compaction_wanted.set();
            engine.changed.wait().await;
        }
        Ok(())
    }

    /// Storages that tables have keys of.
    pub fn storages(&self) -> BTreeSet<StorageId> {
        let snapshot = self.engine().current();
        snapshot.version.tables().flat_map(|table| table.meta.properties.storages.iter().copied()).collect()
    }

    /// Leaves out from now on what nobody may read or write again. It is not remembered: say so after each start.
    pub fn leave_out(&self, gone: Rc<Gone>) {
        let engine = self.engine();
        if **engine.gone.borrow() != *gone {
            engine.gone.replace(gone);
            engine.compaction_wanted.set();
        }
    }

    /// Figures for metrics.
    pub fn statistics(&self) -> Statistics {
        self.engine().statistics()
    }

    /// Why flushing does not get on, if it does not: writes should be refused with it.
    pub fn failure(&self) -> Option<Error> {
        self.engine().failure.borrow().clone()
    }

    /// Why compaction does not get on, if it does not: reads become slower, and nothing that was deleted gives its room back.
    pub fn compaction_failure(&self) -> Option<Error> {
        self.engine().compaction_failure.borrow().clone()
    }

    /// What is wrong with tables that could not be read as they should. They stay as they are, and others are merged around them.
    pub fn damage(&self) -> Vec<Error> {
        self.engine().store.damage.borrow().values().cloned().collect()
    }

    /// Sets the hook for damage. It hears at once of what is known already.
    pub fn on_damage(&self, hook: OnDamage) {
        self.engine().store.on_damage.replace(Some(hook.clone()));
        if let Some(known) = self.damage().pop() {
            hook(known);
        }
    }

    /// Stops the tasks, letting them end what they are at. Does not flush: the log has everything.
    pub async fn close(&self) -> Result<()> {
        let engine = self.engine();
        engine.closing.set(true);
        engine.update_usage();
        engine.flush_wanted.set();
        engine.compaction_wanted.set();
        engine.changed.set();
        for task in self.0.optional.take() {
            task.cancel().await;
        }
        let tasks = self.0.tasks.take();
        for task in tasks {
            task.await;
        }
        Ok(())
    }

    /// How far its manifests have come: all that was flushed until now is in tables that they name.
    pub fn extent(&self) -> Extent {
        self.engine().extent.get()
    }

    /// Fails if its manifests do not come as far as the log says that they did.
    pub fn check_extent(&self, known: Extent) -> Result<()> {
        check_extent(self.dir(), self.extent(), known)
    }

    /// The log of its writes was known to be so long when the tree was opened.
    pub fn log_reached(&self) -> LogPosition {
        self.engine().log_reached
    }

    /// Notes how far this tree and the log of its writes have come, to tell the next start. Both are on the device that far.
    pub async fn note_reached(&self, reached: Reached) -> Result<()> {
        let engine = self.engine();
        reached::write(&engine.env, &engine.options.dir, reached).await
    }
}
