//! The memory that the LSM trees of a core share: one block cache, one memtable budget, and the bound on resident data.
//!
//! A tree seals its memtable when that alone is full. In addition, when the active memtables of all trees together pass
//! one and a half full ones, the largest is sealed. Writers of every tree wait once all memtables, sealed ones included, pass two
//! full ones. A single tree therefore behaves as it would with a budget of its own.
//!
//! Invariant: `usage` is the sum of the [`Account`]s of the open trees.

mod recycler;

pub(super) use recycler::Recycler;

use super::{cache::Cache, engine::Engine, memtable::Memtable, options::Options, spare::Spare, throttle};
use crate::{
    base::{ids::StorageId, sqlstate::SqlState},
    error::{Error, Result},
    storage::reserve::DiskReserve,
};
use std::{
    cell::{Cell, Ref, RefCell},
    collections::BTreeSet,
    rc::{Rc, Weak},
    time::Duration,
};

/// Scans may read this far ahead in total even without a cache.
const AHEAD_BYTES_MIN: usize = 1 << 20;
/// A core with smaller memtables has no memory to spare for a [`Recycler`].
const RECYCLED_MEMTABLE_BYTES_MIN: usize = 24 << 20;

const RESIDENT_HINT: &str = "Delete rows and run VACUUM, use the default engine, or give the node more --memory.";

/// Bytes that one tree holds, or all trees together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub active: usize,
    pub sealed: usize,
    /// Data of resident storages: pinned blocks of the current SSTables, and memtable entries that will be pinned.
    pub resident: usize,
}

/// What the cursors of a core have done.
#[derive(Debug, Default)]
pub struct ReadCounts {
    /// Searches for the first key of a range, each in one memtable or one run of SSTables.
    pub seeks: Cell<u64>,
    /// Columns of segments that were decoded for the cache, and those that were found there.
    pub decoded_columns: Cell<u64>,
    pub cached_columns: Cell<u64>,
}

/// The block cache and the budgets of one core. See [`Options::with_shared_memory`].
pub struct SharedMemory {
    pub(super) cache: Cache,
    pub(super) spare: Rc<Spare>,
    recycler: Rc<Recycler>,
    /// Blocks that readers fetched ahead and hold.
    pub(super) ahead_bytes: Cell<usize>,
    cache_bytes: usize,
    memtable_bytes: usize,
    memtables_max: usize,
    resident_bytes_max: usize,
    usage: Cell<Usage>,
    /// All pinned blocks, including those of SSTables that a compaction is adding or that only readers still hold.
    pinned_bytes: Cell<usize>,
    resident: RefCell<BTreeSet<StorageId>>,
    trees: RefCell<Vec<Weak<Engine>>>,
    next_tree: Cell<u64>,
    disk_reserve: DiskReserve,
    reads: ReadCounts,
}

impl SharedMemory {
    pub(super) fn new(options: &Options) -> Rc<SharedMemory> {
        Rc::new(SharedMemory {
            cache: Cache::new(options.cache_bytes),
            spare: Rc::default(),
            recycler: Rc::new(Recycler::new(options.memtable_bytes)),
            ahead_bytes: Cell::new(0),
            cache_bytes: options.cache_bytes,
            memtable_bytes: options.memtable_bytes,
            disk_reserve: DiskReserve::default(),
            memtables_max: options.memtables_max,
            resident_bytes_max: options.resident_bytes_max,
            usage: Cell::default(),
            pinned_bytes: Cell::new(0),
            resident: RefCell::default(),
            trees: RefCell::default(),
            next_tree: Cell::new(0),
            reads: ReadCounts::default(),
        })
    }

    /// An empty memtable that is expected to grow to so many bytes.
    pub(super) fn memtable(&self, bytes: usize) -> Rc<Memtable> {
        let recycles = self.memtable_bytes >= RECYCLED_MEMTABLE_BYTES_MIN;
        Rc::new(if recycles { Memtable::recycling(bytes, &self.recycler) } else { Memtable::new(bytes) })
    }

    /// To be called twice a second. Frees the memory of flushed memtables once writes have stopped for a minute.
    pub fn tick(&self) {
        self.recycler.tick();
    }

    /// What the cursors of all trees have done.
    pub fn reads(&self) -> &ReadCounts {
        &self.reads
    }

    /// Names the storages whose blocks stay in memory. The trees load them in the background; [`SharedMemory::load_resident`]
    /// waits for that. The set is not stored, so the owner repeats it after each start.
    pub fn set_resident(&self, storages: BTreeSet<StorageId>) {
        if *self.resident.borrow() != storages {
            self.resident.replace(storages);
            for engine in self.trees() {
                engine.current().memtables().for_each(|memtable| super::resident::count_resident(&engine, memtable));
                engine.update_usage();
                engine.compaction_wanted.set();
            }
        }
    }

    /// Returns when no read of a resident storage needs the disk, in any tree.
    pub async fn load_resident(&self) {
        for engine in self.trees() {
            super::resident::load_resident(&engine).await;
        }
    }

    /// What [`SharedMemory::set_resident`] was given last.
    pub fn resident_storages(&self) -> BTreeSet<StorageId> {
        self.resident.borrow().clone()
    }

    /// Whether any storage is resident.
    #[inline]
    pub fn has_resident(&self) -> bool {
        !self.resident.borrow().is_empty()
    }

    /// Fails with 53200 if these writes would take the resident data beyond its bound. Deletes always pass.
    pub fn admit_writes<'a>(&self, writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Result<()> {
        let puts = writes.into_iter().filter(|(_, value)| value.is_some());
        let bytes: usize = puts.map(|(key, value)| super::resident::entry_bytes(&self.resident(), key, value)).sum();
        let used = self.usage.get().resident;
        if bytes == 0 || used + bytes <= self.resident_bytes_max {
            return Ok(());
        }
        self.trees().iter().for_each(|engine| engine.cleanup.reclaim_resident());
        let detail = format!("They take {used} of the {} bytes that this core has for them.", self.resident_bytes_max);
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory for tables with engine = 'memory'")
            .with_detail(detail)
            .with_hint(RESIDENT_HINT))
    }

    pub(super) fn resident(&self) -> Ref<'_, BTreeSet<StorageId>> {
        self.resident.borrow()
    }

    /// Whether resident data is close enough to its bound that its garbage is worth an early compaction.
    pub(super) fn is_resident_tight(&self) -> bool {
        self.usage.get().resident > self.resident_bytes_max / 4 * 3
    }

    /// The ceiling for pinned blocks. It is above the bound because a compaction holds its inputs and its outputs for a moment.
    fn pinned_bytes_max(&self) -> usize {
        self.resident_bytes_max / 2 * 5
    }

    /// Whether more blocks may be pinned. Data can pass the bound unchecked: on a follower, or after a restart with less memory.
    pub(super) fn may_pin(&self) -> bool {
        self.pinned_bytes.get() < self.pinned_bytes_max()
    }

    /// Whether blocks that found no room earlier would all fit now.
    pub(super) fn may_pin_again(&self) -> bool {
        self.pinned_bytes.get().max(self.usage.get().resident) <= self.resident_bytes_max / 8 * 9
    }

    /// An error that says so if some resident data is read from the disk for lack of memory.
    pub fn overflow(&self) -> Option<Error> {
        let is_partial =
            |engine: &Rc<Engine>| engine.current().version.tables().any(|table| table.resident.borrow().is_partial());
        (self.has_resident() && self.trees().iter().any(is_partial)).then(|| {
            Error::new(
                SqlState::OUT_OF_MEMORY,
                "tables with engine = 'memory' do not fit, and are partly read from disk",
            )
            .with_hint(RESIDENT_HINT)
        })
    }

    /// Changes the count of pinned bytes. They displace cached blocks once both together pass the ceiling.
    pub(super) fn update_pinned(&self, change: impl FnOnce(usize) -> usize) {
        self.pinned_bytes.update(change);
        let total = self.cache_bytes.max(self.pinned_bytes_max());
        self.cache.set_displaced((self.cache_bytes + self.pinned_bytes.get()).saturating_sub(total));
    }

    /// A number that tells a tree's blocks from those of every other tree.
    pub(super) fn next_tree_id(&self) -> u64 {
        self.next_tree.replace(self.next_tree.get() + 1)
    }

    pub(super) fn register(&self, engine: &Rc<Engine>) {
        let mut trees = self.trees.borrow_mut();
        trees.retain(|tree| tree.strong_count() > 0);
        trees.push(Rc::downgrade(engine));
    }

    pub(super) fn trees(&self) -> Vec<Rc<Engine>> {
        self.trees.borrow().iter().filter_map(Weak::upgrade).filter(|engine| !engine.closing.get()).collect()
    }

    fn active_bytes_max(&self) -> usize {
        self.memtable_bytes + self.memtable_bytes / 2
    }

    /// The size that memtables reach if all trees are written equally: the largest is then twice the mean.
    pub(super) fn even_memtable_bytes(&self) -> usize {
        2 * self.active_bytes_max() / self.trees.borrow().len().max(1)
    }

    /// Seals the largest memtables until the active ones fit their budget.
    pub(super) fn enforce_budget(&self) {
        while self.usage.get().active > self.active_bytes_max() {
            let largest = self.trees().into_iter().max_by_key(|engine| engine.account.get().active);
            let Some(largest) = largest.filter(|engine| engine.account.get().active > 0) else { return };
            largest.seal_anyway();
        }
    }

    #[inline]
    pub(super) fn exceeds_one_memtable(&self) -> bool {
        let Usage { active, sealed, .. } = self.usage.get();
        active + sealed > self.memtable_bytes
    }

    /// The wait before the next write to any of the trees.
    #[inline]
    pub(super) fn delay(&self) -> Duration {
        let Usage { active, sealed, .. } = self.usage.get();
        throttle::memtable_delay(active + sealed, self.memtable_bytes, self.memtables_max)
    }

    /// How close writers are to waiting for flushes, from 0 to 1.
    pub(super) fn flush_backlog(&self) -> f64 {
        let Usage { active, sealed, .. } = self.usage.get();
        throttle::flush_backlog(active + sealed, self.memtable_bytes)
    }

    /// Whether readers hold little enough to fetch more than they need at once.
    pub(super) fn may_read_ahead(&self) -> bool {
        self.ahead_bytes.get() < if self.cache_bytes == 0 { AHEAD_BYTES_MIN } else { self.cache_bytes / 8 }
    }

    pub(super) fn cache_bytes_max(&self) -> usize {
        self.cache_bytes
    }

    pub(super) fn memtable_bytes_max(&self) -> usize {
        self.memtable_bytes * self.memtables_max
    }

    /// The budget of the disk that the trees share.
    #[inline]
    pub fn disk_reserve(&self) -> &DiskReserve {
        &self.disk_reserve
    }

    /// The size of all memtables.
    pub fn unflushed_bytes(&self) -> usize {
        self.usage.get().active + self.usage.get().sealed
    }

    /// The data of resident storages in all trees.
    pub fn resident_bytes(&self) -> usize {
        self.usage.get().resident
    }

    /// The bound on [`SharedMemory::resident_bytes`].
    pub fn resident_bytes_max(&self) -> usize {
        self.resident_bytes_max
    }
}

/// One tree's part of the shared usage. Dropping it returns that part.
pub struct Account {
    memory: Rc<SharedMemory>,
    usage: Cell<Usage>,
}

impl Account {
    pub fn new(memory: Rc<SharedMemory>) -> Account {
        Account { memory, usage: Cell::default() }
    }

    #[inline]
    pub fn get(&self) -> Usage {
        self.usage.get()
    }

    pub fn set(&self, usage: Usage) {
        let before = self.usage.replace(usage);
        self.memory.usage.update(|all| Usage {
            active: all.active + usage.active - before.active,
            sealed: all.sealed + usage.sealed - before.sealed,
            resident: all.resident + usage.resident - before.resident,
        });
        // Bulk loads, long values and small memtables grow without taking recycled memory.
        let memory = &self.memory;
        memory.recycler.shrink_to(memory.memtable_bytes.saturating_mul(2).saturating_sub(memory.unflushed_bytes()));
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(Usage::default());
    }
}
