//! What the tree's tasks share: the current snapshot, the manifest, and who waits for whom.
//!
//! Writers add to the active memtable (`Engine::apply`); the flush task turns sealed ones into tables (`flush`); the
//! compaction task rearranges tables (`compaction::run`). Both end in `Engine::commit`: one edit at a time, durable
//! first, visible afterwards.
//!
//! Invariants: `snapshot` changes only by seal and commit, in steps without await; `state` is what the manifest says, and
//! `snapshot.version` has exactly its tables.

mod edits;

use super::cleanup::Cleanup;
use super::compaction::manual::Request;
use super::compaction::pick::level_zero_depth;
use super::deleted::DeletedRange;
use super::file::{Store, Table};
use super::image::Imaging;
use super::long::LongColumns;
use super::lookup::{self, Held, Lookup, Scratch};
use super::manifest::edit::State;
use super::manifest::file::{Found, ManifestFile};
use super::manifest::reached::Extent;
use super::memory::{Account, Usage};
use super::memtable::Memtable;
use super::options::Options;
use super::recent::RecentWrites;
use super::resident;
use super::retention::{Gone, Provisional, Resolution, View};
use super::statistics::Counters;
use super::version::{Sealed, Snapshot, Version};
use super::warm::Warming;
use crate::base::{key::is_bookkeeping, row::long::Unread, time::Timestamp};
use crate::env::Env;
use crate::env::signal::Signal;
use crate::error::{Error, Result};
use crate::storage::log::LogPosition;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::rc::{Rc, Weak};

/// Gives the attachment for a flush.
pub type OnFlush = Rc<dyn Fn() -> Vec<u8>>;
/// Waits until what is in memory may go into tables.
pub type BeforeFlush = Rc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<()>>>>>;
/// Hears that a flush is durable.
pub type OnFlushed = Rc<dyn Fn(LogPosition, &[u8])>;

/// What the transaction layer asked to be told.
#[derive(Default)]
pub struct Hooks {
    pub on_flush: Option<OnFlush>,
    pub before_flush: Option<BeforeFlush>,
    pub on_flushed: Option<OnFlushed>,
}

/// See the module.
pub struct Engine {
    pub env: Env,
    pub options: Options,
    pub store: Rc<Store>,
    pub snapshot: RefCell<Rc<Snapshot>>,
    pub state: RefCell<State>,
    /// The manifest, while nobody writes to it; from when the tree begins.
    manifest: RefCell<Option<ManifestFile>>,
    manifest_free: Signal,
    has_begun: Cell<bool>,
    /// How far manifests have come, durably.
    pub extent: Cell<Extent>,
    /// The log was known to be so long when the tree was opened.
    pub log_reached: LogPosition,
    /// Snapshots that somebody may still hold.
    history: RefCell<Vec<Weak<Snapshot>>>,
    pub applied: Cell<LogPosition>,
    /// What was applied when a memtable was sealed last.
    sealed_at: Cell<LogPosition>,
    pub gone: RefCell<Rc<Gone>>,
    pub long: Rc<LongColumns>,
    pub hooks: RefCell<Hooks>,
    pub counters: Counters,
    /// Something was sealed, or work has become possible otherwise.
    pub flush_wanted: Signal,
    pub compaction_wanted: Signal,
    /// Nothing has been flushed for a while, and nothing will be soon.
    pub at_rest: Cell<bool>,
    /// Of all keys and values that were put into memtables.
    pub applied_bytes: Cell<usize>,
    /// A flush, a compaction or a failure took place.
    pub changed: Signal,
    /// Why flushing does not get on, while it does not.
    pub failure: RefCell<Option<Error>>,
    /// Why compaction does not get on, while it does not.
    pub compaction_failure: RefCell<Option<Error>>,
    pub closing: Cell<bool>,
    /// Key ranges to compact. A request that its caller has dropped is not carried on.
    pub compact_requests: RefCell<VecDeque<Weak<Request>>>,
    pub cleanup: Rc<Cleanup>,
    pub recent: RecentWrites,
    pub warming: Warming,
    /// Its part of the core's memory.
    pub account: Account,
    /// The latest timestamp written since the tree was opened.
    pub newest_applied: Cell<Timestamp>,
    /// See [`last_commit`](super::last_commit), which adds the commits of provisional versions.
    pub last_commit: Cell<Timestamp>,
    pub scratch: RefCell<Scratch>,
    /// Images that wait for a sealed memtable to be in tables.
    images: RefCell<Vec<(Rc<Memtable>, Imaging)>>,
    /// Of what can be merged. Kept beside the state, because every write asks for it.
    pub level_zero_depth: Cell<usize>,
    /// The part of that depth which the running compaction has worked off.
    pub merged_depth: Cell<usize>,
}

impl Engine {
    /// Puts the parts together; the tables are open already.
    pub fn new(env: &Env, options: Options, store: Rc<Store>, found: Found, version: Version) -> Engine {
        let Found { state, extent, log } = found;
        let newest = version.newest();
        store.tables_changed(newest);
        let long = Rc::<LongColumns>::default();
        long.note_tables(&version);
        let active = store.memory.memtable(options.memtable_bytes.min(store.memory.even_memtable_bytes()));
        let snapshot = Rc::new(Snapshot::new(active, Vec::new(), Rc::new(version)));
        // Compaction may have dropped a commit up to the horizon.
        let last_commit = newest.max(state.horizon).max(snapshot.deleted.last().unwrap_or_default());
        Engine {
            env: env.clone(),
            account: Account::new(store.memory.clone()),
            cleanup: Rc::default(),
            recent: RecentWrites::default(),
            warming: Warming::default(),
            newest_applied: Cell::default(),
            last_commit: Cell::new(last_commit),
            store,
            history: RefCell::new(vec![Rc::downgrade(&snapshot)]),
            snapshot: RefCell::new(snapshot),
            applied: Cell::new(state.flushed),
            sealed_at: Cell::new(state.flushed),
            manifest: RefCell::default(),
            manifest_free: Signal::new(),
            has_begun: Cell::new(false),
            extent: Cell::new(extent),
            log_reached: log,
            gone: RefCell::default(),
            long,
            hooks: RefCell::default(),
            counters: Counters::default(),
            flush_wanted: Signal::new(),
            compaction_wanted: Signal::new(),
            at_rest: Cell::new(false),
            applied_bytes: Cell::new(0),
            changed: Signal::new(),
            failure: RefCell::default(),
            compaction_failure: RefCell::default(),
            closing: Cell::new(false),
            compact_requests: RefCell::default(),
            scratch: RefCell::default(),
            images: RefCell::default(),
            merged_depth: Cell::new(0),
            level_zero_depth: Cell::new(level_zero_depth(&state, &BTreeSet::new())),
            options,
            state: RefCell::new(state),
        }
    }

    /// The tree as it is now.
    pub fn current(&self) -> Rc<Snapshot> {
        self.snapshot.borrow().clone()
    }

    fn install(&self, snapshot: Snapshot) {
        if !Rc::ptr_eq(&snapshot.version, &self.snapshot.borrow().version) {
            self.store.tables_changed(snapshot.version.newest());
            self.long.forget(&self.gone.borrow());
            self.long.note_tables(&snapshot.version);
        }
        self.cleanup.dead_ranges.note_new_state();
        let snapshot = Rc::new(snapshot);
        let mut history = self.history.borrow_mut();
        history.push(Rc::downgrade(&snapshot));
        drop(self.snapshot.replace(snapshot));
        history.retain(|snapshot| snapshot.strong_count() > 0);
        self.update_usage();
    }

    /// Tells the shared budget what the tree holds now. A closed tree is never flushed, so it must not hold writers up.
    pub fn update_usage(&self) {
        let snapshot = self.snapshot.borrow();
        let pinned = snapshot.version.tables().map(|table| table.resident.borrow().bytes());
        let usage = Usage {
            active: snapshot.active.bytes(),
            sealed: snapshot.sealed.iter().map(|sealed| sealed.memtable.bytes()).sum(),
            resident: snapshot.memtables().map(|memtable| memtable.resident_bytes.get()).chain(pinned).sum(),
        };
        self.account.set(if self.closing.get() { Usage::default() } else { usage });
    }

    /// Every snapshot that somebody holds, the current one among them.
    pub fn held_snapshots(&self) -> Vec<Rc<Snapshot>> {
        self.history.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Writes versions into the active memtable, and seals it when it is full.
    pub fn apply<'a>(
        &self,
        writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
        at: Timestamp,
        position: LogPosition,
    ) {
        let memory = &self.store.memory;
        let (mut resident_bytes, mut deletes_resident) = (0, false);
        let (bytes, entries) = {
            let (snapshot, resident) = (self.snapshot.borrow(), memory.resident());
            let active = &snapshot.active;
            let provisional = self.options.retention.provisional.borrow();
            // The next value of `last_commit`, if one of the keys counts.
            let mut last_commit = self.last_commit.get();
            match provisional.get(at) {
                Some(_) => active.note_provisional(at),
                None => last_commit = last_commit.max(at),
            }
            let counted = writes.into_iter().inspect(|&(key, value)| {
                self.cleanup.dead_ranges.note_write(key);
                if value.is_none() {
                    self.cleanup.note_delete();
                }
                if !is_bookkeeping(key) {
                    self.last_commit.set(last_commit);
                }
                self.long.note_key(key);
                self.recent.note_write(key, at, &provisional);
                self.applied_bytes.update(|bytes| bytes + key.len() + value.map_or(0, <[u8]>::len));
                if !resident.is_empty() {
                    let bytes = resident::entry_bytes(&resident, key, value);
                    resident_bytes += bytes;
                    deletes_resident |= bytes > 0 && value.is_none();
                }
            });
            active.insert_all(counted, at, &provisional);
            active.resident_bytes.update(|bytes| bytes + resident_bytes);
            (active.bytes(), active.len())
        };
        self.applied.update(|applied| applied.max(position));
        self.newest_applied.update(|newest| newest.max(at));
        let usage = self.account.get();
        // A memtable grows by chunks and leaves, so most writes change nothing here.
        let has_grown = (bytes != usage.active || resident_bytes > 0) && !self.closing.get();
        if has_grown {
            self.account.set(Usage { active: bytes, resident: usage.resident + resident_bytes, ..usage });
            self.cleanup.note_growth(entries, bytes);
        }
        if resident_bytes > 0 {
            let written = self.cleanup.note_resident_write(resident_bytes);
            if memory.is_resident_tight() && (deletes_resident || written > usage.resident / 4) {
                self.cleanup.reclaim_resident();
            }
        }
        let log_bytes = position.0.saturating_sub(self.sealed_at.get().0);
        if bytes >= self.options.memtable_bytes || log_bytes > self.options.log_bytes_max {
            self.seal();
        } else if has_grown {
            memory.enforce_budget();
        }
    }

    /// Deletes a range of keys for all readers from now on. Call `apply` in the same step.
    pub fn delete_range(&self, range: Rc<DeletedRange>) {
        let Snapshot { active, sealed, version, .. } = &*self.current();
        if !is_bookkeeping(&range.start) {
            self.last_commit.update(|last| last.max(range.at));
        }
        active.delete_range(range);
        self.install(Snapshot::new(active.clone(), sealed.clone(), version.clone()));
    }

    /// Provisional versions as the flush of a memtable must take them.
    pub fn provisional_for_flush(&self, memtable: &Rc<Memtable>) -> Provisional {
        let (snapshot, provisional) = (self.current(), self.options.retention.provisional.borrow());
        let others = snapshot.memtables().filter(|other| !Rc::ptr_eq(memtable, other));
        let in_memory = others.flat_map(|other| other.provisionals());
        let in_tables = snapshot.version.tables().flat_map(|table| table.meta.provisionals().iter().copied());
        provisional.settled_without(in_memory.chain(in_tables))
    }

    /// Provisional versions as work on some tables must take them. Tables that share no key with these don't matter: else
    /// two of one transaction would wait for each other, and be written anew for each of its statements.
    pub fn provisional_for_tables(&self, numbers: &[(usize, u64)]) -> Provisional {
        let (snapshot, provisional) = (self.current(), self.options.retention.provisional.borrow());
        let is_own = |table: &Rc<Table>| numbers.iter().any(|(_, number)| *number == table.meta.number);
        let (own, others): (Vec<_>, Vec<_>) = snapshot.version.tables().partition(|table| is_own(table));
        let is_near = |other: &&&Rc<Table>| {
            own.iter().any(|table| table.meta.overlaps(other.meta.smallest(), other.meta.largest()))
        };
        let in_memory = snapshot.memtables().flat_map(|memtable| memtable.provisionals());
        let in_tables = others.iter().filter(is_near).flat_map(|table| table.meta.provisionals().iter().copied());
        provisional.settled_without(in_memory.chain(in_tables))
    }

    /// The newest version of a key that a view sees.
    #[inline]
    pub fn find_visible(&self, snapshot: &Snapshot, held: &Held<'_>, view: &View, key: &[u8]) -> Result<Lookup> {
        let provisional = self.options.retention.provisional.borrow();
        // Provisional versions may count as older than they stand, so the search begins at the newest then.
        let from = if provisional.is_empty() { view.snapshot } else { Timestamp::MAX };
        let find = || lookup::find(snapshot, held, &self.scratch, key, from, &|at| view.sees(at, &provisional));
        if snapshot.deleted.is_empty() { find() } else { Ok(snapshot.deleted.seen(key, view.snapshot, find()?)) }
    }

    /// The same with the long values of a row.
    #[inline]
    pub fn find_row(
        &self,
        snapshot: &Snapshot,
        held: &Held<'_>,
        view: &View,
        key: &[u8],
        unread: Unread,
    ) -> Result<Lookup> {
        if self.long.is_empty() {
            return self.find_visible(snapshot, held, view, key);
        }
        let found = self.find_visible(snapshot, held, view, key)?;
        // Under READ COMMITTED, an own version may keep a value that was committed after the snapshot.
        let at = if let Lookup::Found(row) = &found { row.at.max(view.snapshot) } else { view.snapshot };
        let view = View { snapshot: at, own: view.own.clone() };
        self.long.join(key, found, unread, &|key: &[u8]| self.find_visible(snapshot, held, &view, key))
    }

    /// The newest version of a key that was not aborted.
    pub fn find_newest(&self, snapshot: &Snapshot, held: &Held<'_>, key: &[u8]) -> Result<Lookup> {
        let provisional = self.options.retention.provisional.borrow();
        let accept = |at| (provisional.get(at) != Some(Resolution::Aborted)).then_some(at);
        let find = || lookup::find(snapshot, held, &self.scratch, key, Timestamp::MAX, &accept);
        if snapshot.deleted.is_empty() { find() } else { Ok(snapshot.deleted.newest(key, &provisional, find()?)) }
    }

    /// Puts a new memtable in the active one's place; the flush task does the rest. Nothing happens if there is nothing new.
    pub fn seal(&self) {
        let snapshot = self.current();
        if !snapshot.active.is_empty() || self.applied.get() > self.newest_position(&snapshot) {
            self.seal_anyway();
        }
    }

    /// The same, also if there is nothing new but the attachment.
    pub fn seal_anyway(&self) {
        let snapshot = self.current();
        self.push_sealed(&snapshot, snapshot.active.clone());
    }

    /// Seals in any case, and has an image made of the tree when that is flushed, and nothing later is.
    pub fn seal_for_image(&self, position: LogPosition) -> Imaging {
        let (snapshot, imaging) = (self.current(), Imaging::new());
        self.applied.set(self.applied.get().max(position));
        self.images.borrow_mut().push((snapshot.active.clone(), imaging.clone()));
        self.push_sealed(&snapshot, snapshot.active.clone());
        imaging
    }

    /// Puts a loaded memtable before all others but an empty active one: what was written so far is older.
    pub fn install_bulk(&self, memtable: Rc<Memtable>, at: Timestamp) {
        if !self.current().active.is_empty() {
            self.seal();
        }
        memtable.note_provisional(at);
        self.newest_applied.update(|newest| newest.max(at));
        resident::count_resident(self, &memtable);
        self.recent.note_bulk(&memtable);
        self.cleanup.dead_ranges.note_load(|first, last| memtable.touches(first, last));
        self.push_sealed(&self.current(), memtable);
    }

    /// Where replay would begin if all sealed memtables were flushed.
    fn newest_position(&self, snapshot: &Snapshot) -> LogPosition {
        snapshot.sealed.first().map_or(self.state.borrow().flushed, |sealed| sealed.position)
    }

    fn push_sealed(&self, snapshot: &Snapshot, memtable: Rc<Memtable>) {
        let newest = self.newest_position(snapshot);
        let hooks = self.hooks.borrow();
        let applied = self.applied.get();
        self.sealed_at.set(applied);
        let position = applied.max(newest);
        let attachment = match &hooks.on_flush {
            Some(attachment) => attachment(),
            None => self.state.borrow().attachment.clone(),
        };
        // The filter is sized for this: a tree that is written little must not pay for a full memtable's.
        let expected_bytes = self.store.memory.even_memtable_bytes().max(2 * memtable.bytes());
        let sealed = Sealed { memtable, position, attachment: Rc::new(attachment) };
        let sealed = std::iter::once(sealed).chain(snapshot.sealed.iter().cloned()).collect();
        let active = self.store.memory.memtable(self.options.memtable_bytes.min(expected_bytes));
        self.install(Snapshot::new(active, sealed, snapshot.version.clone()));
        self.flush_wanted.set();
    }

    /// A number for a new file.
    pub fn next_number(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.next_number += 1;
        state.next_number - 1
    }

    /// What is left out from now on.
    pub fn gone(&self) -> Rc<Gone> {
        self.gone.borrow().clone()
    }

    /// Looks how deep level 0 is for those who write.
    pub fn measure_depth(&self) {
        self.level_zero_depth.set(level_zero_depth(&self.state.borrow(), &self.store.damaged()));
    }

    /// Removes the files of tables that nobody holds any more.
    pub async fn remove_garbage(&self) {
        let numbers = self.store.garbage.take();
        for number in numbers {
            self.store.damage.borrow_mut().remove(&number);
            let path = self.store.table_path(number);
            if let Err(error) = self.env.remove(&path).await {
                tracing::warn!("removing table {}: {error}; the next start removes it", path.display());
            }
        }
    }

    /// Waits until the memtables that are sealed by now are in tables.
    pub async fn sealed_flushed(&self) -> Result<()> {
        let Some(newest) = self.current().sealed.first().map(|sealed| Rc::downgrade(&sealed.memtable)) else {
            return Ok(());
        };
        self.until(|snapshot| !snapshot.sealed.iter().any(|sealed| Rc::as_ptr(&sealed.memtable) == newest.as_ptr()))
            .await
    }

    /// Waits for flushes, as long as they get on.
    pub async fn until(&self, is_done: impl Fn(&Snapshot) -> bool) -> Result<()> {
        while !is_done(&self.current()) {
            if let Some(error) = self.failure.borrow().clone() {
                return Err(error);
            }
            self.check_open()?;
            self.changed.wait().await;
        }
        Ok(())
    }

    /// Compacts the tables that touch these key ranges, both ends included, and waits for it.
    pub async fn compact_ranges(&self, ranges: &[(Vec<u8>, Vec<u8>)]) -> Result<()> {
        let first_new_table = self.state.borrow().next_number;
        for (start, end) in ranges {
            let request = Rc::new(Request::new(start, end, first_new_table));
            self.compact_requests.borrow_mut().push_back(Rc::downgrade(&request));
            self.compaction_wanted.set();
            while request.outcome.borrow().is_none() {
                self.check_open()?;
                self.changed.wait().await;
            }
            request.outcome.take().transpose()?;
        }
        Ok(())
    }

    pub fn check_open(&self) -> Result<()> {
        match self.closing.get() {
            true => Err(Error::internal("the storage engine was closed")),
            false => Ok(()),
        }
    }

    /// Notes that background work failed; it will be tried again.
    pub fn fail(&self, error: &Error) {
        if self.failure.replace(Some(error.clone())).is_none() {
            tracing::error!("storage: {error:?}");
        }
        self.changed.set();
    }
}
