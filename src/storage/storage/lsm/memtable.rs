//! The memtable: where writes land and newest versions are found, in order.
//!
//! Entries lie in an append-only arena and are ordered by a B+ tree of their places (see `tree`). Single-threaded; readers
//! hold it by `Rc` while writers add to it.
//!
//! It does not know about snapshots or limits: the engine seals it when it is large enough.
//!
//! Invariants: entries are ordered by user key, newest version first; an entry's bytes never change; writing a version
//! (key and timestamp) a second time replaces it for new readers, while readers that hold the old one keep it. A large batch
//! also replaces aborted versions of its keys, which no reader sees.

use super::arena::{Arena, Mark, Place};
use super::deleted::DeletedRange;
use super::ingest::Sstable;
use super::memory::Recycler;
use super::retention::{Provisional, View};
use super::shortcuts::{Shortcut, Shortcuts};
use super::table::filter;
use super::tree::{Builder, Position, Tree};
use crate::base::limits::SHORT_BATCH_BYTES;
use crate::base::time::Timestamp;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::hint::black_box;
use std::rc::Rc;

/// Bytes in front of each entry: key length, value length plus one (0 is a tombstone), timestamp.
const HEADER_BYTES: usize = 16;

/// Fewer entries have a small filter, of a byte for each: a core may have thousands of nearly empty memtables.
const SMALL_FILTER_ENTRIES: usize = 512;
/// A filter's part of a memtable: more than ten bits a key where a row takes a hundred bytes.
const FILTER_SHARE: usize = 64;
/// The shortcuts take so many times the filter's bytes: a slot for every other such row.
const SHORTCUTS_PER_FILTER: usize = 2;
/// A cursor that has taken so many steps loads as many entries ahead, for they lie all over the arena.
const PRELOAD_ENTRIES: usize = 8;
/// A batch loads the filter's lines and the shortcuts of so many keys at once. A shorter one is inserted key by key.
const GROUP_KEYS: usize = 16;
/// A batch counts as scattered once so many keys in a row have each gone to another leaf.
const SCATTERED_KEYS: usize = 3;

/// One version of a key, as it lies in the arena.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub key: &'a [u8],
    pub timestamp: Timestamp,
    /// `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

/// An entry that stands for several neighbours.
pub struct Sample<'a> {
    pub entry: Entry<'a>,
    /// The memtable has a newer version of the key.
    pub is_superseded: bool,
    /// How many entries it stands for, itself included.
    pub weight: u64,
}

impl Sample<'_> {
    /// The estimated bytes of the keys and values that it stands for.
    pub fn bytes(&self) -> u64 {
        (self.entry.key.len() + self.entry.value.map_or(0, <[u8]>::len)) as u64 * self.weight
    }
}

/// See the module.
#[derive(Default)]
pub struct Memtable {
    arena: Arena,
    tree: RefCell<Tree>,
    /// Over all keys, or empty.
    filter: RefCell<Vec<u8>>,
    /// How long the filter is made.
    filter_bytes: usize,
    shortcuts: Shortcuts,
    /// The latest timestamp that was inserted.
    newest: Cell<Timestamp>,
    entries: Cell<usize>,
    /// Versions written here whose transaction was not decided then.
    provisionals: RefCell<BTreeSet<Timestamp>>,
    /// Ranges of keys that were deleted while it was written to.
    deleted: RefCell<Vec<Rc<DeletedRange>>>,
    /// The version of all entries of a bulk, whose own timestamps are zero. Zero in other memtables.
    bulk: Cell<Timestamp>,
    /// Its flush waits, because the files are being built (`ingest.rs`).
    pub awaits_sstables: Cell<bool>,
    /// The files that its flush writes, if they are built already (`ingest.rs`).
    sstables: OnceCell<Vec<Sstable>>,
    /// What its entries of resident storages will take once they are flushed.
    pub resident_bytes: Cell<usize>,
}

impl Memtable {
    /// An empty one that is expected to grow to so many bytes.
    pub fn new(bytes_max: usize) -> Memtable {
        Memtable { filter_bytes: bytes_max / FILTER_SHARE, ..Memtable::default() }
    }

    /// The same in the memory of earlier memtables.
    pub(super) fn recycling(bytes_max: usize, recycler: &Rc<Recycler>) -> Memtable {
        let (arena, tree) = (Arena::recycling(recycler), RefCell::new(Tree::recycling(recycler)));
        Memtable { arena, tree, ..Memtable::new(bytes_max) }
    }

    /// Adds a version; `None` is a tombstone.
    pub fn insert(&self, key: &[u8], timestamp: Timestamp, value: Option<&[u8]>) {
        let hash = filter::hash(key);
        self.insert_near(Entry { key, timestamp, value }, hash, self.leaf_of_older(hash), None);
    }

    /// Adds versions of one time. Keys that lie side by side are cheapest in ascending order.
    #[inline]
    pub fn insert_all<'a>(
        &self,
        writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
        timestamp: Timestamp,
        provisional: &Provisional,
    ) {
        let mut writes = writes.fuse();
        writes.by_ref().take(GROUP_KEYS).for_each(|(key, value)| self.insert(key, timestamp, value));
        if let Some(next) = writes.next() {
            let mut entries = std::iter::once(next).chain(writes).map(|(key, value)| Entry { key, timestamp, value });
            self.insert_groups(&mut entries, provisional);
        }
    }

    /// The rest of a large batch. Its cost per key does not depend on what the memtable holds, as long as its keys are neighbours.
    fn insert_groups(&self, entries: &mut dyn Iterator<Item = Entry<'_>>, provisional: &Provisional) {
        let (mut group, mut last_leaf, mut scattered) = (Vec::with_capacity(GROUP_KEYS), None, 0);
        loop {
            group.extend((&mut *entries).take(GROUP_KEYS).map(|entry| (entry, filter::hash(entry.key))));
            if group.is_empty() {
                return;
            }
            self.preload_slots(group.iter().map(|(_, hash)| *hash));
            for (entry, hash) in group.drain(..) {
                // The fuller the memtable, the more often a shortcut is another key's, and leads to a cold leaf in vain.
                let near = if scattered < SCATTERED_KEYS { last_leaf } else { self.leaf_of_older(hash) };
                let leaf = Some(self.insert_near(entry, hash, near, Some(provisional)));
                scattered = if leaf == last_leaf { 0 } else { scattered + 1 };
                last_leaf = leaf;
            }
        }
    }

    /// The leaf that probably has an older version of the key with this hash.
    #[inline]
    fn leaf_of_older(&self, hash: u64) -> Option<u32> {
        let older = self.shortcuts.get(hash).filter(|_| self.may_contain(hash))?;
        // The insert compares its key with this entry's. Loaded now, its cache miss overlaps those of the leaf.
        black_box(self.arena.rest(older.place).first_chunk::<48>().map(|start| start[0] ^ start[47]));
        Some(older.leaf)
    }

    /// Adds a version, and returns its leaf. For the last two arguments see [`Tree::insert`].
    #[inline]
    fn insert_near(&self, entry: Entry<'_>, hash: u64, near: Option<u32>, provisional: Option<&Provisional>) -> u32 {
        let Entry { key, timestamp, value } = entry;
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(&(key.len() as u32).to_le_bytes());
        header[4..8].copy_from_slice(&value.map_or(0, |value| value.len() as u32 + 1).to_le_bytes());
        header[8..].copy_from_slice(&timestamp.0.to_le_bytes());
        let place = self.arena.push(&[&header, key, value.unwrap_or_default()]);
        let (leaf, is_new) = self.tree.borrow_mut().insert(self, (key, timestamp), place, near, provisional);
        self.entries.update(|entries| entries + usize::from(is_new));
        self.newest.update(|newest| newest.max(timestamp));
        self.shortcuts.set(hash, (timestamp == self.newest.get()).then_some(Shortcut { place, leaf }));
        self.add_to_filter(hash);
        if self.entries.get() == SMALL_FILTER_ENTRIES {
            self.shortcuts.allocate(self.filter_bytes * SHORTCUTS_PER_FILTER);
        }
        leaf
    }

    fn add_to_filter(&self, hash: u64) {
        let mut bytes = self.filter.borrow_mut();
        let wanted = match self.entries.get() < SMALL_FILTER_ENTRIES {
            true => self.filter_bytes.min(SMALL_FILTER_ENTRIES),
            false => self.filter_bytes,
        };
        if bytes.len() == wanted {
            filter::add(&mut bytes, hash);
        } else {
            *bytes = vec![0; wanted];
            self.since(Mark::default()).for_each(|entry| filter::add(&mut bytes, filter::hash(entry.key)));
        }
    }

    /// False if there is no version of a key with this hash.
    #[inline]
    pub fn may_contain(&self, hash: u64) -> bool {
        filter::may_contain(&self.filter.borrow(), hash)
    }

    /// Takes over entries that were laid out elsewhere, in the layout of `entry`; they count once they are loaded.
    pub fn adopt(&self, entries: Vec<u8>) -> Place {
        self.arena.adopt(entries)
    }

    /// Makes an empty memtable of entries that were adopted and are in order now: of different keys, without timestamps.
    pub fn load(&self, entries: Builder) {
        let (tree, entries) = entries.finish(self);
        self.tree.replace(tree);
        self.entries.set(entries);
    }

    /// Gives all adopted entries this version.
    pub fn set_bulk(&self, at: Timestamp) {
        self.bulk.set(at);
    }

    /// The version that all entries are of, if it was loaded at once: then no key has two.
    pub fn bulk(&self) -> Option<Timestamp> {
        Some(self.bulk.get()).filter(|at| *at != Timestamp::MIN)
    }

    /// Sets the files that its flush writes, once.
    pub fn set_sstables(&self, sstables: Vec<Sstable>) {
        self.sstables.get_or_init(|| sstables);
    }

    /// Those files. Empty if the flush builds them.
    pub fn sstables(&self) -> &[Sstable] {
        self.sstables.get().map_or(&[], Vec::as_slice)
    }

    /// Whether there is any version of a key in `first..=last`.
    pub fn touches(&self, first: &[u8], last: &[u8]) -> bool {
        let tree = self.tree.borrow();
        tree.place(tree.seek(self, first, Timestamp::MAX)).is_some_and(|place| self.entry(place).key <= last)
    }

    /// At most `count` evenly spaced entries with keys in `start..end`. It visits the leaves of the range, but no other entries.
    pub fn sample(&self, start: &[u8], end: &[u8], count: usize) -> Vec<Sample<'_>> {
        if start >= end {
            return Vec::new();
        }
        let tree = self.tree.borrow();
        let (from, to) = (tree.seek(self, start, Timestamp::MAX), tree.seek(self, end, Timestamp::MAX));
        let sample = |(position, weight)| {
            let entry = self.entry(tree.place(position)?);
            let previous = tree.previous(position).and_then(|previous| tree.place(previous));
            let is_superseded = previous.is_some_and(|previous| self.entry(previous).key == entry.key);
            Some(Sample { entry, is_superseded, weight })
        };
        tree.spread(from, to, count).into_iter().filter_map(sample).collect()
    }

    /// Where what is written next will lie.
    pub fn end(&self) -> Mark {
        self.arena.end()
    }

    /// Entries in the order in which they were written, from a mark on.
    pub fn since(&self, mark: Mark) -> impl Iterator<Item = Entry<'_>> {
        let mut next = mark;
        std::iter::from_fn(move || {
            let entry = self.entry(self.arena.place_at(&mut next)?);
            next = next.after(HEADER_BYTES + entry.key.len() + entry.value.map_or(0, <[u8]>::len));
            Some(entry)
        })
    }

    /// Notes that versions at this time are provisional.
    pub fn note_provisional(&self, at: Timestamp) {
        self.provisionals.borrow_mut().insert(at);
    }

    /// Versions written here whose transaction was not decided then.
    pub fn provisionals(&self) -> BTreeSet<Timestamp> {
        self.provisionals.borrow().clone()
    }

    /// Notes that a range of keys was deleted.
    pub fn delete_range(&self, range: Rc<DeletedRange>) {
        self.deleted.borrow_mut().push(range);
    }

    /// Ranges of keys that were deleted while it was written to.
    pub fn deleted(&self) -> Vec<Rc<DeletedRange>> {
        self.deleted.borrow().clone()
    }

    /// Number of versions, with the aborted ones that were replaced.
    pub fn len(&self) -> usize {
        self.entries.get()
    }

    /// Whether nothing was written, and no range deleted.
    pub fn is_empty(&self) -> bool {
        self.entries.get() == 0 && self.deleted.borrow().is_empty()
    }

    /// Memory taken from the allocator.
    pub fn bytes(&self) -> usize {
        let files: usize = self.sstables().iter().map(|sstable| sstable.bytes().len()).sum();
        self.arena.reserved_bytes()
            + self.tree.borrow().bytes()
            + self.filter.borrow().len()
            + self.shortcuts.bytes()
            + files
    }

    /// The entry at a place the tree handed out.
    #[inline]
    pub fn entry(&self, place: Place) -> Entry<'_> {
        let Some((header, rest)) = self.arena.rest(place).split_first_chunk::<HEADER_BYTES>() else {
            return Entry { key: &[], timestamp: Timestamp::MIN, value: None };
        };
        let [k0, k1, k2, k3, v0, v1, v2, v3, t @ ..] = header;
        let key_len = u32::from_le_bytes([*k0, *k1, *k2, *k3]) as usize;
        let value_len = u32::from_le_bytes([*v0, *v1, *v2, *v3]) as usize;
        let body = rest.get(..key_len + value_len.saturating_sub(1)).unwrap_or_default();
        let (key, value) = body.split_at(key_len.min(body.len()));
        let timestamp = Timestamp(u64::from_le_bytes(*t) | self.bulk.get().0);
        Entry { key, timestamp, value: (value_len > 0).then_some(value) }
    }

    /// The newest version of a key that the view sees, and the time it counts as written at.
    pub fn get(&self, view: &View, provisional: &Provisional, key: &[u8]) -> Option<(Place, Timestamp)> {
        // Provisional versions may count as older than they stand, so the search starts at the newest then.
        let from = if provisional.is_empty() { view.snapshot } else { Timestamp::MAX };
        self.find(key, from, |timestamp| view.sees(timestamp, provisional))
    }

    /// The first version of a key, from `from` back, for which `accept` gives something.
    pub fn find<T>(&self, key: &[u8], from: Timestamp, accept: impl Fn(Timestamp) -> Option<T>) -> Option<(Place, T)> {
        self.find_hashed((key, filter::hash(key)), from, accept)
    }

    /// The same for a key with its hash.
    pub(super) fn find_hashed<T>(
        &self,
        (key, hash): (&[u8], u64),
        from: Timestamp,
        accept: impl Fn(Timestamp) -> Option<T>,
    ) -> Option<(Place, T)> {
        if let Some(Shortcut { place, .. }) = self.shortcuts.get(hash) {
            let entry = self.entry(place);
            if entry.key == key
                && entry.timestamp <= from
                && let Some(accepted) = accept(entry.timestamp)
            {
                return Some((place, accepted));
            }
        }
        let tree = self.tree.borrow();
        // A search from an earlier time may pass over newer versions.
        let (mut position, mut is_newest) = (tree.seek(self, key, from), from >= self.newest.get());
        while let Some(place) = tree.place(position) {
            let entry = self.entry(place);
            if entry.key != key {
                return None;
            }
            if std::mem::take(&mut is_newest) {
                self.shortcuts.set(hash, Some(Shortcut { place, leaf: position.leaf }));
            }
            if let Some(accepted) = accept(entry.timestamp) {
                return Some((place, accepted));
            }
            position = tree.next(position);
        }
        None
    }

    /// Brings what the lookups of these hashes read into the processor's cache.
    pub(super) fn preload(&self, hashes: &[u64]) {
        self.preload_slots(hashes.iter().copied());
        hashes.iter().filter_map(|&hash| self.shortcuts.get(hash)).for_each(|it| self.preload_entry(it.place));
    }

    /// The same for the filter and the shortcuts alone.
    #[inline]
    fn preload_slots(&self, hashes: impl Iterator<Item = u64>) {
        let bytes = self.filter.borrow();
        for hash in hashes {
            black_box((filter::first_byte(&bytes, hash), self.shortcuts.get(hash)));
        }
    }

    /// Loads three cache lines, which hold a row of the usual length.
    #[inline]
    fn preload_entry(&self, place: Place) {
        if let Some(start) = self.arena.rest(place).first_chunk::<129>() {
            black_box(start[0] ^ start[64] ^ start[128]);
        }
    }
}

/// Walks a memtable both ways, while others write to it.
pub struct MemoryCursor {
    memtable: Rc<Memtable>,
    position: Position,
    place: Option<Place>,
    /// Steps forward so far.
    steps: usize,
}

impl MemoryCursor {
    /// A cursor that stands nowhere yet.
    pub fn new(memtable: Rc<Memtable>) -> MemoryCursor {
        MemoryCursor { memtable, position: Position::default(), place: None, steps: 0 }
    }

    /// Goes to the first version at or after (key, timestamp).
    pub fn seek(&mut self, key: &[u8], timestamp: Timestamp) {
        let tree = self.memtable.tree.borrow();
        self.position = tree.seek(&self.memtable, key, timestamp);
        self.place = tree.place(self.position);
    }

    /// Goes to the last version before (key, timestamp); without a key to the very last one.
    pub fn seek_before(&mut self, before: Option<(&[u8], Timestamp)>) {
        let tree = self.memtable.tree.borrow();
        let found = match before {
            Some((key, timestamp)) => tree.previous(tree.seek(&self.memtable, key, timestamp)),
            None => tree.last(),
        };
        self.position = found.unwrap_or_default();
        self.place = found.and_then(|position| tree.place(position));
    }

    /// The next version.
    #[inline]
    pub fn advance(&mut self) {
        let Some(place) = self.place else { return };
        let tree = self.memtable.tree.borrow();
        self.position = tree.next(self.found_again(&tree, place));
        self.steps += 1;
        if self.steps.is_multiple_of(PRELOAD_ENTRIES) {
            tree.neighbours(self.position)
                .take(PRELOAD_ENTRIES)
                .for_each(|(_, next)| self.memtable.preload_entry(next));
        }
        self.place = tree.place(self.position);
    }

    /// Like `advance`, and tells whether the key stays the same. With `skipped` it passes the versions that the tree knows to be
    /// older ones of the current key, without reading them. It counts them there as one, which is what they cost.
    #[inline]
    pub fn advance_key(&mut self, skipped: Option<&mut u64>) -> bool {
        let Some(place) = self.place else { return false };
        let tree = self.memtable.tree.borrow();
        let here = self.found_again(&tree, place);
        let (next, has_older) = tree.next_key(here, skipped.is_some());
        if let Some(skipped) = skipped {
            *skipped += u64::from(has_older);
        }
        let is_same = if let Some((position, next)) = next {
            (self.position, self.place) = (position, Some(next));
            false
        } else {
            let key = self.memtable.entry(place).key;
            self.position = match if has_older { tree.oldest_in_leaf(here) } else { Some(here) } {
                Some(last) => tree.next(last),
                None => tree.seek(&self.memtable, key, Timestamp::MIN),
            };
            self.place = tree.place(self.position);
            self.place.is_some_and(|next| self.memtable.entry(next).key == key)
        };
        self.steps += 1;
        if self.steps.is_multiple_of(PRELOAD_ENTRIES) {
            tree.newest_neighbours(self.position).take(PRELOAD_ENTRIES).for_each(|it| self.memtable.preload_entry(it));
        }
        is_same
    }

    /// The version before.
    pub fn retreat(&mut self) {
        let Some(place) = self.place else { return };
        let tree = self.memtable.tree.borrow();
        let before = tree.previous(if tree.is_current(self.position) {
            self.position
        } else {
            let entry = self.memtable.entry(place);
            tree.seek(&self.memtable, entry.key, entry.timestamp)
        });
        self.position = before.unwrap_or_default();
        self.place = before.and_then(|position| tree.place(position));
    }

    /// Goes back to a newer version of the current key that the view sees, if the leaf shows that there are newer ones or
    /// `is_far` is set. Tells whether it has moved.
    #[inline]
    pub(super) fn retreat_in_key(&mut self, (view, provisional): (&View, &Provisional), is_far: bool) -> bool {
        let tree = self.memtable.tree.borrow();
        let newest = tree.newest_in_leaf(self.position);
        let Some(place) = self.place.filter(|_| is_far || newest.is_some()) else { return false };
        let here = self.memtable.entry(place);
        let version_at = |position: Position| {
            let entry = self.memtable.entry(tree.place(position)?);
            (entry.key == here.key).then_some((entry.timestamp, position))
        };
        let seek = |at| version_at(tree.seek(&self.memtable, here.key, at));
        // From the first slot they may go on in other leaves.
        let newest = newest.filter(|it| !it.is_first_in_leaf()).and_then(version_at);
        let newest = newest.filter(|(at, _)| view.sees(*at, provisional).is_some()).map(|(_, position)| position);
        let found = newest.or_else(|| view.newest_seen(here.timestamp, provisional, is_far, seek));
        let Some(position) = found else { return false };
        (self.position, self.place) = (position, tree.place(position));
        true
    }

    /// Walks on, forward, over a piece of the memtable all of whose keys are `wanted`, standing behind a version that decided
    /// on its key. Gives the values that the view sees. Afterwards it stands on the last version passed, and the answer
    /// is whether that one's key is decided on. With `stops_at_dead` it ends before a tombstone or an unseen version.
    pub fn drain<'a>(
        &'a mut self,
        (view, provisional): (&View, &Provisional),
        wanted: impl Fn(&[u8]) -> bool,
        values: &mut Vec<&'a [u8]>,
        skipped: &mut u64,
        stops_at_dead: bool,
    ) -> bool {
        let Some(place) = self.place else { return true };
        let tree = self.memtable.tree.borrow();
        let here = self.found_again(&tree, place);
        if !tree.last_neighbour(here).is_some_and(|last| wanted(self.memtable.entry(last).key)) {
            return true;
        }
        let (mut key, mut decided) = (self.memtable.entry(place).key, true);
        // The time last looked at, and whether it is seen: neighbours were often written together.
        let mut known = (Timestamp::MIN, view.sees(Timestamp::MIN, provisional).is_some());
        let (mut bytes, mut neighbours) = (0, tree.neighbours(here));
        while let Some((position, place)) = neighbours.next() {
            let entry = self.memtable.entry(place);
            // The caller decodes all that it is given, so long values are left for it to take one by one.
            bytes += entry.value.map_or(0, <[u8]>::len);
            if bytes > SHORT_BATCH_BYTES {
                break;
            }
            if decided && entry.key == key {
                let Some(oldest) = tree.oldest_in_leaf(position) else { break };
                (self.position, self.place, neighbours) = (oldest, tree.place(oldest), tree.neighbours(oldest));
                *skipped += 1;
                continue;
            }
            if entry.timestamp != known.0 {
                known = (entry.timestamp, view.sees(entry.timestamp, provisional).is_some());
            }
            if stops_at_dead && !(known.1 && entry.value.is_some()) {
                break;
            }
            (self.position, self.place) = (position, Some(place));
            (key, decided) = (entry.key, known.1);
            *skipped += u64::from(entry.value.is_none());
            values.extend(entry.value.filter(|_| decided));
        }
        decided
    }

    /// Where the current entry stands now: the tree may have grown since. If it was replaced, where the entry before it stands.
    #[inline]
    fn found_again(&self, tree: &Tree, place: Place) -> Position {
        if tree.is_current(self.position) {
            return self.position;
        }
        let entry = self.memtable.entry(place);
        let position = tree.seek(&self.memtable, entry.key, entry.timestamp);
        let found = tree.place(position).map(|found| self.memtable.entry(found));
        match found.is_some_and(|found| found.timestamp == entry.timestamp && found.key == entry.key) {
            true => position,
            false => tree.previous(position).unwrap_or(position),
        }
    }

    /// The place of the current version, if the cursor stands on one.
    #[inline]
    pub fn place(&self) -> Option<Place> {
        self.place
    }

    /// The memtable walked.
    pub fn memtable(&self) -> &Rc<Memtable> {
        &self.memtable
    }

    /// The current version.
    #[inline]
    pub fn entry(&self) -> Option<Entry<'_>> {
        self.place.map(|place| self.memtable.entry(place))
    }
}

#[cfg(test)]
mod tests;
