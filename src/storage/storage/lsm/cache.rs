//! The block cache: S3-FIFO over (tree, table, offset), bounded in bytes. The trees of a core share it.
//!
//! New blocks enter a small queue, a tenth of the cache. What is asked for again before it reaches the end goes to the
//! main queue; the rest leaves, remembered for a while by its hash, and enters the main queue directly if it comes back.
//! So one scan, however long, passes through the small queue without touching what is used again and again.
//! (Yang et al., "FIFO queues are all you need for cache eviction", 2023.)
//!
//! Once the cache is full, a block that a lookup reads enters the main queue compressed, as it is in its file. Its decompressed
//! copy is *transient*: it leaves at the end of the small queue unless it is hot. While the compressed blocks answer nearly all
//! lookups, their copies are ordinary blocks again, so data that fits uncompressed ends up that way.
//!
//! It holds contents that passed their checksum, does no I/O, and never waits. A part of its bytes is for `hints`: where in the
//! cached blocks keys were found.
//!
//! Invariants: the bytes of both queues together stay within the capacity, less what was reserved; a block larger than
//! a quarter of it is not kept.

use super::hints::Hints;
use super::preload::GROUP_KEYS;
use super::segment::Outline;
use super::table::block::{Block, Route};
use super::table::filter::Filter;
use crate::base::{row::PackedColumn, time::Timestamp};
use hashbrown::HashTable;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// What is cached.
#[derive(Clone)]
pub enum Content {
    /// A data or index block.
    Block(Rc<Block>),
    /// A data block as it is in its file.
    Compressed(Rc<[u8]>),
    Filter(Rc<Filter>),
    /// Which blocks form a segment, and one decoded column of such a segment.
    Outline(Rc<Outline>),
    Column(Rc<PackedColumn>),
}

impl Content {
    fn bytes(&self) -> usize {
        match self {
            Content::Block(block) => block.bytes(),
            Content::Compressed(stored) => stored.len(),
            Content::Filter(filter) => filter.bytes(),
            Content::Outline(outline) => outline.bytes(),
            Content::Column(column) => column.bytes(),
        }
    }
}

/// Which block: the tree's id, the table's number and the offset.
pub type Name = (u64, u64, u64);

/// What an entry costs beside its contents.
const ENTRY_BYTES: usize = 96;
const USES_MAX: u8 = 3;
/// The part of the cache that hints take: about one for each row of a hundred bytes.
const HINTS_SHARE: usize = 16;
/// After so many decompressions without a read from the disk, memory is no longer what is scarce.
const DECOMPRESSIONS_PER_READ: u32 = 256;
/// A longer block is not kept compressed: a lookup would decompress it without yielding.
const COMPRESSED_BLOCK_BYTES_MAX: usize = 64 << 10;
/// Slots that one step of a sweep visits.
const SWEEP_SLOTS: usize = 256;
/// Fewer blocks mostly stay in the processor's cache.
const PRELOAD_BLOCKS_MIN: usize = 1024;

/// Where a hint leads.
pub(super) struct Hinted {
    pub block: Rc<Block>,
    pub name: Name,
    pub route: Route,
    /// The stamp of the block's SSTable.
    pub stamp: Option<Timestamp>,
    pub generation: u64,
}

/// No offset has the highest bit.
fn compressed((tree, table, offset): Name) -> Name {
    (tree, table, offset | (1 << 63))
}

/// Figures for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub hits: u64,
    pub misses: u64,
    pub bytes: usize,
    pub reserved_bytes: usize,
}

/// See the module.
pub struct Cache(RefCell<Inner>);

struct Inner {
    capacity_bytes: usize,
    /// Taken by what others pin on the cache's account.
    reserved_bytes: usize,
    /// Taken by the blocks of resident storages.
    displaced_bytes: usize,
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// Slots that are empty and that a hint may still lead to.
    left: Vec<u32>,
    hints: Hints,
    index: HashTable<u32>,
    small: Queue,
    main: Queue,
    /// Hashes of blocks that left the small queue unused, oldest first.
    ghosts: VecDeque<u64>,
    ghost_index: hashbrown::HashSet<u64, std::hash::BuildHasherDefault<Plain>>,
    hits: u64,
    misses: u64,
    /// Since a compressed block was last read from the disk.
    decompressions: u32,
    /// Slots that a sweep has emptied and that are still in a queue.
    swept: usize,
}

struct Slot {
    name: Name,
    content: Option<Content>,
    bytes: usize,
    uses: u8,
    is_in_main: bool,
    is_transient: bool,
    /// Hints of earlier generations are about another block.
    generation: u64,
    /// The stamp that the block's SSTable had at the last hint.
    stamp: Option<Timestamp>,
}

#[derive(Default)]
struct Queue {
    slots: VecDeque<u32>,
    bytes: usize,
}

/// The keys are hashes already.
#[derive(Default)]
pub struct Plain(u64);

impl std::hash::Hasher for Plain {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }
    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

#[inline]
fn hash(name: Name) -> u64 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&(name.0.rotate_left(40) ^ name.1).to_le_bytes());
    bytes[8..].copy_from_slice(&name.2.to_le_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes)
}

impl Cache {
    /// An empty cache.
    pub fn new(capacity_bytes: usize) -> Cache {
        let hints = Hints::new(capacity_bytes / HINTS_SHARE);
        Cache(RefCell::new(Inner {
            capacity_bytes: capacity_bytes - hints.bytes(),
            reserved_bytes: 0,
            displaced_bytes: 0,
            slots: Vec::new(),
            free: Vec::new(),
            left: Vec::new(),
            hints,
            index: HashTable::new(),
            small: Queue::default(),
            main: Queue::default(),
            ghosts: VecDeque::new(),
            ghost_index: hashbrown::HashSet::default(),
            hits: 0,
            misses: 0,
            decompressions: 0,
            swept: 0,
        }))
    }

    /// A block, if it is here.
    #[inline]
    pub fn get(&self, name: Name) -> Option<Content> {
        let inner = &mut *self.0.borrow_mut();
        let slot = inner.slot_of(name);
        inner.misses += u64::from(slot.is_none());
        inner.content(slot?)
    }

    /// The same for what is derived from blocks, whose absence is no miss.
    #[inline]
    pub fn find(&self, name: Name) -> Option<Content> {
        let inner = &mut *self.0.borrow_mut();
        let slot = inner.slot_of(name)?;
        inner.content(slot)
    }

    /// Whether what comes in from now on will soon displace something else.
    pub fn is_nearly_full(&self) -> bool {
        let inner = self.0.borrow();
        inner.small.bytes + inner.main.bytes > inner.room_bytes() / 4 * 3
    }

    /// Whether something is here. That does not count as a use.
    pub fn contains(&self, name: Name) -> bool {
        self.0.borrow().slot_of(name).is_some()
    }

    /// A block, if it is here uncompressed. `slot` remembers where, which saves the next search.
    #[inline]
    pub(super) fn block_at(&self, name: Name, slot: &Cell<u32>) -> Option<Rc<Block>> {
        let inner = &mut *self.0.borrow_mut();
        slot.set(inner.slot_near(name, slot.get())?);
        inner.block(slot.get())
    }

    /// A data block from either tier.
    #[inline]
    pub(super) fn data(&self, name: Name, decompress: impl FnOnce(&[u8]) -> Option<Block>) -> Option<Rc<Block>> {
        if let Some(block) = self.block_at(name, &Cell::new(u32::MAX)) {
            return Some(block);
        }
        let Content::Compressed(stored) = self.get(compressed(name))? else { return None };
        let block = Rc::new(decompress(&stored)?);
        self.admit(name, Content::Block(block.clone()), self.count_decompression());
        Some(block)
    }

    /// Returns whether the copy is transient.
    fn count_decompression(&self) -> bool {
        let inner = &mut *self.0.borrow_mut();
        inner.decompressions = inner.decompressions.saturating_add(1);
        inner.decompressions < DECOMPRESSIONS_PER_READ
    }

    /// Takes in a data block that was read alone, with its bytes from the file.
    pub(super) fn insert_data(&self, name: Name, block: Rc<Block>, stored: &[u8]) {
        let gains = block.bytes() <= COMPRESSED_BLOCK_BYTES_MAX && 3 * stored.len() <= 2 * block.bytes();
        let is_transient = gains && self.0.borrow().is_full();
        if is_transient {
            self.0.borrow_mut().decompressions = 0;
            self.insert(compressed(name), Content::Compressed(stored.into()));
        }
        self.admit(name, Content::Block(block), is_transient);
    }

    /// A block of a tree and an entry of it that was the newest version of its key there, which may be the one with this hash.
    #[inline]
    pub(super) fn get_hinted(&self, tree: u64, key_hash: u64) -> Option<Hinted> {
        let inner = &mut *self.0.borrow_mut();
        let (slot, route, generation) = inner.hints.get(key_hash)?;
        let Slot { name, stamp, generation: since, .. } = inner.slots[slot as usize];
        if name.0 != tree || generation < since {
            return None;
        }
        Some(Hinted { block: inner.block(slot)?, name, route, stamp, generation })
    }

    pub(super) fn is_worth_preloading(&self) -> bool {
        self.0.borrow().index.len() >= PRELOAD_BLOCKS_MIN
    }

    /// Brings the entries that the hints for a group of hashes lead to into the processor's cache. That does not count as a use.
    pub(super) fn preload(&self, hashes: &[u64]) {
        let (inner, mut found) = (self.0.borrow(), [None; GROUP_KEYS]);
        hashes.iter().for_each(|&hash| inner.hints.preload(hash));
        for (found, &hash) in found.iter_mut().zip(hashes) {
            if let Some((slot, route, _)) = inner.hints.get(hash)
                && let Some(Content::Block(block)) = &inner.slots[slot as usize].content
            {
                std::hint::black_box((Rc::strong_count(block), block.entries()));
                *found = Some((block, route));
            }
        }
        found.iter().flatten().for_each(|(block, route)| block.preload(route.start, route.passed + 1));
    }

    /// Notes which entry of a cached block is the newest version of a key in the block's tree. `slot` is a guess.
    #[inline]
    pub(super) fn hint(&self, key_hash: u64, (name, slot): (Name, u32), route: Route, stamp: Option<Timestamp>) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(slot) = inner.slot_near(name, slot) {
            inner.slots[slot as usize].stamp = stamp;
            inner.hints.note(key_hash, slot, route);
        }
    }

    /// A tree reads other tables from now on. Returns the first generation of the hints about those.
    pub(super) fn tables_changed(&self) -> u64 {
        let inner = &mut *self.0.borrow_mut();
        inner.begin_generation();
        inner.hints.generation()
    }

    /// Drops the dead entries among a few slots, beginning at `from`. Returns where to go on.
    pub(super) fn sweep(&self, from: usize, is_dead: impl Fn(Name) -> bool) -> Option<usize> {
        let inner = &mut *self.0.borrow_mut();
        let end = inner.slots.len().min(from + SWEEP_SLOTS);
        for slot in from..end {
            let entry = &mut inner.slots[slot];
            if entry.content.is_some() && is_dead(entry.name) {
                let queue = if entry.is_in_main { &mut inner.main } else { &mut inner.small };
                queue.bytes -= std::mem::take(&mut entry.bytes);
                (entry.uses, entry.is_transient) = (0, true);
                inner.empty(slot as u32);
                inner.swept += 1;
            }
        }
        // A cache that never fills would never take them off its queues.
        if inner.swept > inner.slots.len() / 2 {
            let is_empty = |slot: &u32| inner.slots[*slot as usize].content.is_none();
            for queue in [&mut inner.small, &mut inner.main] {
                inner.left.extend(queue.slots.iter().copied().filter(is_empty));
                queue.slots.retain(|slot| !is_empty(slot));
            }
            inner.swept = 0;
            inner.begin_generation();
        }
        (end < inner.slots.len()).then_some(end)
    }

    /// Takes a block in, putting others out as needed.
    pub fn insert(&self, name: Name, content: Content) {
        self.admit(name, content, false);
    }

    fn admit(&self, name: Name, content: Content, is_transient: bool) {
        let inner = &mut *self.0.borrow_mut();
        let hash = hash(name);
        let bytes = content.bytes() + ENTRY_BYTES;
        if inner.slot_of(name).is_some() || bytes > inner.room_bytes() / 4 {
            return;
        }
        inner.evict_to(inner.room_bytes() - bytes);
        let is_in_main = matches!(content, Content::Compressed(_)) || !is_transient && inner.ghost_index.remove(&hash);
        let (content, generation) = (Some(content), inner.hints.generation());
        let entry = Slot { name, content, bytes, uses: 0, is_in_main, is_transient, generation, stamp: None };
        let slot = match inner.free.pop() {
            Some(slot) => {
                inner.slots[slot as usize] = entry;
                slot
            }
            None => {
                inner.slots.push(entry);
                inner.slots.len() as u32 - 1
            }
        };
        let slots = &inner.slots;
        inner.index.insert_unique(hash, slot, |&slot| self::hash(slots[slot as usize].name));
        let queue = if is_in_main { &mut inner.main } else { &mut inner.small };
        queue.slots.push_back(slot);
        queue.bytes += bytes;
    }

    /// Takes `bytes` of the capacity for something pinned outside, unless half of it is taken already.
    pub fn reserve(&self, bytes: usize) -> bool {
        let inner = &mut *self.0.borrow_mut();
        if inner.reserved_bytes + bytes > inner.capacity_bytes.saturating_sub(inner.displaced_bytes) / 2 {
            return false;
        }
        inner.reserved_bytes += bytes;
        inner.evict_to(inner.room_bytes());
        true
    }

    /// Gives back what `reserve` took.
    pub fn release(&self, bytes: usize) {
        let inner = &mut *self.0.borrow_mut();
        inner.reserved_bytes = inner.reserved_bytes.saturating_sub(bytes);
    }

    /// Gives up this much of the capacity, until the next call.
    pub fn set_displaced(&self, bytes: usize) {
        let inner = &mut *self.0.borrow_mut();
        inner.displaced_bytes = bytes;
        inner.evict_to(inner.room_bytes());
    }

    /// Figures for metrics.
    pub fn counts(&self) -> Counts {
        let inner = self.0.borrow();
        Counts {
            hits: inner.hits,
            misses: inner.misses,
            bytes: inner.hints.bytes() + inner.small.bytes + inner.main.bytes,
            reserved_bytes: inner.reserved_bytes,
        }
    }
}

impl Inner {
    #[inline]
    fn slot_of(&self, name: Name) -> Option<u32> {
        self.index.find(hash(name), |&slot| self.slots[slot as usize].name == name).copied()
    }

    #[inline(always)]
    fn slot_near(&self, name: Name, guess: u32) -> Option<u32> {
        match self.slots.get(guess as usize) {
            Some(slot) if slot.name == name && slot.content.is_some() => Some(guess),
            _ => self.slot_of(name),
        }
    }

    #[inline]
    fn block(&mut self, slot: u32) -> Option<Rc<Block>> {
        let slot = &mut self.slots[slot as usize];
        let Some(Content::Block(block)) = &slot.content else { return None };
        slot.uses = (slot.uses + 1).min(USES_MAX);
        self.hits += 1;
        Some(block.clone())
    }

    fn is_full(&self) -> bool {
        self.small.bytes + self.main.bytes > self.room_bytes() / 16 * 15
    }

    /// What a slot holds, which counts as a use of it.
    #[inline]
    fn content(&mut self, slot: u32) -> Option<Content> {
        let slot = &mut self.slots[slot as usize];
        let content = slot.content.clone()?;
        slot.uses = (slot.uses + 1).min(USES_MAX);
        self.hits += 1;
        Some(content)
    }

    fn room_bytes(&self) -> usize {
        self.capacity_bytes.saturating_sub(self.reserved_bytes + self.displaced_bytes)
    }

    fn evict_to(&mut self, bytes: usize) {
        while self.small.bytes + self.main.bytes > bytes {
            if self.small.bytes * 10 > self.room_bytes() || self.main.slots.is_empty() {
                self.evict_small();
            } else {
                self.evict_main();
            }
        }
    }

    fn evict_small(&mut self) {
        let Some(slot) = self.small.slots.pop_front() else { return };
        let entry = &mut self.slots[slot as usize];
        self.small.bytes -= entry.bytes;
        if entry.is_transient && entry.uses < USES_MAX {
            return self.forget(slot);
        }
        if entry.uses > 0 {
            (entry.uses, entry.is_in_main) = (0, true);
            self.main.bytes += entry.bytes;
            self.main.slots.push_back(slot);
            return;
        }
        let hash = hash(entry.name);
        self.forget(slot);
        if self.ghost_index.insert(hash) {
            self.ghosts.push_back(hash);
        }
        // As many ghosts as there are blocks, so that one that comes back after a cache's worth of others is known.
        while self.ghosts.len() > self.main.slots.len() + self.small.slots.len() + 16 {
            let Some(oldest) = self.ghosts.pop_front() else { break };
            self.ghost_index.remove(&oldest);
        }
    }

    fn evict_main(&mut self) {
        let Some(slot) = self.main.slots.pop_front() else { return };
        let entry = &mut self.slots[slot as usize];
        if entry.uses > 0 {
            entry.uses -= 1;
            self.main.slots.push_back(slot);
            return;
        }
        self.main.bytes -= entry.bytes;
        self.forget(slot);
    }

    fn empty(&mut self, slot: u32) {
        let hash = hash(self.slots[slot as usize].name);
        if let Ok(entry) = self.index.find_entry(hash, |&other| other == slot) {
            entry.remove();
        }
        self.slots[slot as usize].content = None;
    }

    /// Frees a slot that has left its queue.
    fn forget(&mut self, slot: u32) {
        self.swept -= usize::from(self.slots[slot as usize].content.is_none());
        self.empty(slot);
        self.left.push(slot);
        if self.left.len() > self.slots.len() / 4 {
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        self.hints.begin_generation();
        self.free.append(&mut self.left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(bytes: usize) -> Content {
        Content::Filter(Rc::new(Filter::new(vec![0; bytes].into()).unwrap()))
    }

    #[test]
    fn stays_within_its_bytes() {
        let cache = Cache::new(100 << 10);
        for i in 0..10_000u64 {
            cache.insert((0, i % 7, i), filter(64 * (1 + i as usize % 20)));
            cache.get((0, i % 7, i / 2));
            assert!(cache.counts().bytes <= 100 << 10);
        }
        assert!(cache.counts().bytes > 90 << 10);
        cache.insert((0, 1, 1 << 40), filter(64 << 10));
        assert!(cache.get((0, 1, 1 << 40)).is_none(), "larger than a quarter");
    }

    #[test]
    fn a_scan_leaves_what_is_used_alone() {
        let cache = Cache::new(1 << 20);
        for round in 0..3 {
            for i in 0..300u64 {
                if cache.get((0, 1, i)).is_none() {
                    assert!(round == 0, "block {i} was put out in round {round}");
                    cache.insert((0, 1, i), filter(1024));
                }
            }
            // In the first round, the blocks are used twice before the scan.
            (0..300u64).for_each(|i| assert!(cache.get((0, 1, i)).is_some()));
            for i in 0..20_000u64 {
                cache.insert((0, 2, round * 20_000 + i), filter(1024));
            }
        }
    }

    #[test]
    fn sweeps_give_back_bytes_and_slots() {
        let cache = Cache::new(1 << 20);
        let empty = cache.counts().bytes;
        for table in 0..50 {
            (0..100).for_each(|offset| cache.insert((0, table, offset), filter(64)));
            assert!(cache.contains((0, table, 99)) && cache.sweep(0, |name| name.1 == table).is_none());
            assert_eq!((cache.counts().bytes, cache.0.borrow().slots.len()), (empty, 100));
        }
    }

    #[test]
    fn what_is_reserved_is_not_used() {
        let cache = Cache::new(100 << 10);
        (0..1000u64).for_each(|i| cache.insert((0, 1, i), filter(512)));
        assert!(cache.reserve(40 << 10));
        assert!(cache.counts().bytes <= 60 << 10);
        assert!(!cache.reserve(20 << 10), "no more than half");
        cache.release(40 << 10);
        assert!(cache.reserve(20 << 10));
    }
}
