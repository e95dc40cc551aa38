//! The memory that the trees of a core have for their gaps and piles. It is taken from the block cache as they grow, so the
//! number of queues that keep theirs depends only on the node's memory.
//!
//! Invariant: `used` is the sum of all [`Charge`]s.

use super::packs::Packs;
use crate::storage::lsm::memory::SharedMemory;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The budget is so many times smaller than the block cache.
const CACHE_SHARE: usize = 8;
/// A core with a small cache, or with none, still has so much.
const BYTES_MIN: usize = 4 << 20;
/// The block cache is resized once the usage has changed by so much.
const RESIZE_BYTES: usize = 64 << 10;
/// An eviction frees up to so much more than it must. It runs within a statement, so this does not grow with the budget.
const EVICTED_BYTES: usize = 256 << 10;
/// Packs may take one part in so many of the budget. The rest is for what is in use, and what cannot be packed.
const PACKED_SHARE: usize = 2;
/// After so many ticks, evictions no longer count against [`GapBudget::has_room`].
const FORGETTING_TICKS: usize = 60;
/// A region with more gaps is split.
const REGION_GAPS: usize = 1024;

/// The memory budget of one core's gaps and piles.
pub struct GapBudget {
    memory: Weak<SharedMemory>,
    /// The most that the block cache gives up.
    share: usize,
    limit: Cell<usize>,
    region_gaps: Cell<usize>,
    used: Cell<usize>,
    /// What was in use when the block cache was last resized.
    resized_at: Cell<usize>,
    /// The bytes that were evicted lately.
    evicted: Cell<usize>,
    /// Those of the current eviction that were not packed.
    lost: Cell<usize>,
    ticks: Cell<u64>,
}

impl GapBudget {
    pub fn new(memory: Weak<SharedMemory>, cache_bytes: usize) -> GapBudget {
        let share = cache_bytes / CACHE_SHARE;
        GapBudget {
            memory,
            share,
            limit: Cell::new(share.max(BYTES_MIN)),
            region_gaps: Cell::new(REGION_GAPS),
            used: Cell::new(0),
            resized_at: Cell::new(0),
            evicted: Cell::new(0),
            lost: Cell::new(0),
            ticks: Cell::new(0),
        }
    }

    /// Lets a few keys go through evictions and splits.
    #[cfg(test)]
    pub fn set_limits(&self, bytes: usize, region_gaps: usize) {
        self.limit.set(bytes);
        self.region_gaps.set(region_gaps);
    }

    /// See [`REGION_GAPS`].
    #[inline]
    pub fn region_gaps(&self) -> usize {
        self.region_gaps.get()
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }

    pub fn limit(&self) -> usize {
        self.limit.get()
    }

    /// What the block cache has given up.
    pub fn taken_from_cache(&self) -> usize {
        self.resized_at.get().min(self.share)
    }

    /// Whether scans may add entries that may never be used. A full budget does not stop them, because it may be full of stale ones.
    /// Constant evictions do: the new entries would go before their next scan.
    pub fn has_room(&self) -> bool {
        self.evicted.get() < self.evicted_max()
    }

    fn evicted_max(&self) -> usize {
        self.limit() / 4
    }

    /// An eviction forgets so many bytes of gaps or piles for good.
    pub fn note_lost(&self, bytes: usize) {
        self.lost.update(|lost| lost + bytes);
    }

    /// Counts the calls of [`GapBudget::tick`].
    pub fn ticks(&self) -> u64 {
        self.ticks.get()
    }

    /// To be called twice a second. It also returns to the block cache what has been freed.
    pub fn tick(&self) {
        self.ticks.update(|ticks| ticks + 1);
        self.evicted.update(|evicted| evicted.saturating_sub(self.evicted_max() / FORGETTING_TICKS));
        self.enforce();
    }

    /// Evicts what exceeds the limit, in any tree of the core. So no gaps or piles may be borrowed.
    #[inline]
    pub fn enforce(&self) {
        if self.used() > self.limit() || self.used().abs_diff(self.resized_at.get()) > RESIZE_BYTES {
            self.make_room();
        }
    }

    #[inline(never)]
    fn make_room(&self) {
        let Some(memory) = self.memory.upgrade() else { return };
        if self.used() > self.limit() {
            let (trees, target) = (memory.trees(), self.limit() - EVICTED_BYTES.min(self.limit() / 16));
            let holders = Vec::from_iter(trees.iter().flat_map(|tree| tree.cleanup.gaps.holders()));
            let (before, level) = (self.used(), level_that_frees(&holders, self.used() - target));
            trees.iter().for_each(|tree| tree.cleanup.gaps.shrink_to(level, || self.used() > target));
            self.shrink_packs(&Vec::from_iter(trees.iter().map(|tree| &tree.cleanup.gaps.packs)));
            self.evicted.update(|evicted| self.evicted_max().min(evicted + before.saturating_sub(self.used())));
        }
        self.resized_at.set(self.used());
        memory.resize_cache();
    }

    /// Evicts what the packs of all trees have beyond their share. Idle ones also make room for what could not be packed.
    fn shrink_packs(&self, trees: &[&RefCell<Packs>]) {
        let mut owed = self.lost.take();
        for packs in trees {
            owed = owed.saturating_sub(packs.borrow_mut().evict_idle(owed));
        }
        let holders = Vec::from_iter(trees.iter().map(|packs| packs.borrow().holder()));
        let excess = holders.iter().map(|it| it.bytes).sum::<usize>().saturating_sub(self.limit() / PACKED_SHARE);
        if excess > 0 {
            let level = level_that_frees(&holders, excess);
            trees.iter().zip(holders).for_each(|(packs, holder)| packs.borrow_mut().shrink_to(holder.share(level)));
        }
    }
}

/// The gaps of one index in one layer, its piles, or the packs of one tree.
#[derive(Clone, Copy)]
pub struct Holder {
    pub bytes: usize,
    /// The evictions since a scan has used it.
    pub age: usize,
}

impl Holder {
    /// What it may keep at this level.
    pub fn share(self, level: usize) -> usize {
        level / (1 + self.age)
    }
}

/// The highest level at which the holders have `excess` beyond their shares. Only the largest and the idle ones lose memory, so one table
/// cannot evict the gaps of all others.
fn level_that_frees(holders: &[Holder], excess: usize) -> usize {
    let freed = |level| holders.iter().map(|it| it.bytes.saturating_sub(it.share(level))).sum::<usize>();
    let (mut low, mut high) = (0, holders.iter().map(|it| it.bytes.saturating_mul(1 + it.age)).max().unwrap_or(0));
    while low + 1 < high {
        let middle = low.midpoint(high);
        (low, high) = if freed(middle) >= excess { (middle, high) } else { (low, middle) };
    }
    low
}

/// Bytes that count towards a budget until this is dropped.
pub struct Charge {
    budget: Rc<GapBudget>,
    bytes: usize,
}

impl Charge {
    pub fn new(budget: &Rc<GapBudget>) -> Charge {
        Charge { budget: budget.clone(), bytes: 0 }
    }

    pub fn budget(&self) -> &Rc<GapBudget> {
        &self.budget
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.budget.used.update(|used| used + bytes - before);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_and_the_idle_holders_lose_memory_first() {
        let holders = [(40, 0), (100, 0), (20, 2)].map(|(bytes, age)| Holder { bytes, age });
        assert_eq!([10, 40, 60, 90, 500].map(|excess| level_that_frees(&holders, excess)), [90, 60, 45, 30, 0]);
    }
}
