//! The keys that were written lately, so that a reader of changes that keeps up needs no scan (`changes.rs`).
//!
//! The list exists only while a reader polls, and only in memory. It may name too many keys, and it knows from when on it is complete.
//!
//! Invariant: after [`RecentWrites::watch`], a key with a version that was committed at T is listed under T or later, unless T is not
//! after `List::began` or its index's `Keys::lost`. Deleted ranges are not listed.

use super::{
    Lsm,
    memtable::{MemoryCursor, Memtable},
    retention::{Provisional, Resolution},
};
use crate::base::{ids::StorageId, key, row::long, time::Timestamp};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// The list is dropped when no reader has asked for so long.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// Its part of the size of a memtable, and the bounds of that.
const MEMTABLE_SHARE: usize = 16;
const BYTES_MIN: usize = 128 << 10;
const BYTES_MAX: usize = 4 << 20;

/// The storage and the index at the start of a key.
type Head = [u8; 6];
/// A time, and where the key begins.
type Entry = (Timestamp, usize);

/// See the module.
#[derive(Default)]
pub struct RecentWrites {
    /// Whether there is a list. This is all that a write looks at otherwise.
    is_on: Cell<bool>,
    list: RefCell<List>,
}

#[derive(Default)]
struct List {
    began: Timestamp,
    /// The provisional versions that were open when it began.
    inherited: Vec<Timestamp>,
    /// The later ones that are undecided, with their indexes.
    open: BTreeSet<(Timestamp, Head)>,
    indexes: BTreeMap<Head, Keys>,
    bytes: usize,
    bytes_max: usize,
    read_at: Duration,
}

/// The keys of one index, in the order of their writes.
#[derive(Default)]
struct Keys {
    bytes: Vec<u8>,
    /// The times never fall: each is the latest so far.
    entries: Vec<Entry>,
    /// Keys up to this time may be missing.
    lost: Timestamp,
}

impl Keys {
    fn newest(&self) -> Timestamp {
        self.entries.last().map_or(self.lost, |(at, _)| self.lost.max(*at))
    }

    fn size(&self) -> usize {
        self.bytes.len() + self.entries.len() * size_of::<Entry>()
    }

    fn after(&self, since: Timestamp) -> impl Iterator<Item = &[u8]> {
        let start_of = |number: usize| self.entries.get(number).map_or(self.bytes.len(), |(_, start)| *start);
        let numbers = self.entries.partition_point(|(at, _)| *at <= since)..self.entries.len();
        numbers.map(move |number| &self.bytes[start_of(number)..start_of(number + 1)])
    }

    fn drop_older_half(&mut self) {
        let count = self.entries.len().div_ceil(2);
        let cut = self.entries.get(count).map_or(self.bytes.len(), |(_, start)| *start);
        self.lost = self.entries[..count].last().map_or(self.lost, |(at, _)| self.lost.max(*at));
        self.entries = self.entries[count..].iter().map(|(at, start)| (*at, start - cut)).collect();
        self.bytes = self.bytes[cut..].to_vec();
    }

    /// What was written at `version` or later may count as written `at`.
    fn note_commit(&mut self, version: Timestamp, at: Timestamp) {
        if self.lost >= version {
            self.lost = self.lost.max(at);
        }
        let first = self.entries.partition_point(|(time, _)| *time < version);
        self.entries[first..].iter_mut().take_while(|(time, _)| *time < at).for_each(|(time, _)| *time = at);
    }
}

impl List {
    /// Takes in the outcomes of provisional versions.
    fn settle(&mut self, lsm: &Lsm) {
        let provisional = lsm.engine().options.retention.provisional.borrow();
        let is_open = |version: Timestamp| provisional.get(version) == Some(Resolution::Open);
        let committed_at = |version: Timestamp| match provisional.get(version) {
            Some(Resolution::Committed(at)) => Some(at),
            Some(Resolution::Open | Resolution::Aborted) => None,
            // The tree has rewritten or dropped it already.
            None => Some(lsm.newest_commit()),
        };
        let decided = self.inherited.extract_if(.., |version| !is_open(*version));
        self.began = decided.filter_map(committed_at).fold(self.began, Timestamp::max);
        for (version, head) in self.open.extract_if(.., |(version, _)| !is_open(*version)) {
            if let Some(at) = committed_at(version) {
                self.indexes.entry(head).and_modify(|keys| keys.note_commit(version, at));
            }
        }
    }

    fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = &Keys> {
        let padded = |with: u8| -> Head { std::array::from_fn(|at| prefix.get(at).copied().unwrap_or(with)) };
        self.indexes.range(padded(0)..=padded(u8::MAX)).map(|(_, keys)| keys)
    }
}

impl RecentWrites {
    /// Precedes each use of a tree's list, and begins one if there is none.
    pub(super) fn watch(lsm: &Lsm) {
        let engine = lsm.engine();
        let mut list = engine.recent.list.borrow_mut();
        if !engine.recent.is_on.replace(true) {
            let provisional = engine.options.retention.provisional.borrow();
            list.inherited = provisional.iter().filter(|(_, it)| *it == Resolution::Open).map(|(at, _)| at).collect();
            list.began = lsm.newest_commit();
            list.bytes_max = (engine.options.memtable_bytes / MEMTABLE_SHARE).clamp(BYTES_MIN, BYTES_MAX);
        }
        list.read_at = engine.env.now();
        list.settle(lsm);
    }

    /// Housekeeping: drops what no reader can ask for, and the list once it is not read any more.
    pub fn tick(lsm: &Lsm) {
        let engine = lsm.engine();
        if !engine.recent.is_on.get() {
            return;
        }
        if engine.env.now() > engine.recent.list.borrow().read_at + UNREAD_MAX {
            return engine.recent.clear();
        }
        let (list, horizon) = (&mut *engine.recent.list.borrow_mut(), engine.options.retention.horizon.get());
        list.settle(lsm);
        // An open version will count as later than it is listed.
        let is_needed = |at: Timestamp| at > horizon || list.open.first().is_some_and(|(open, _)| at >= *open);
        list.indexes.retain(|_, keys| is_needed(keys.newest()));
        for keys in list.indexes.values_mut() {
            if keys.entries.get(keys.entries.len() / 2).is_some_and(|(at, _)| !is_needed(*at)) {
                keys.drop_older_half();
            }
        }
        list.bytes = list.indexes.values().map(Keys::size).sum();
    }

    /// Drops a tree's list. Its owner calls this before it revises the outcome of a provisional version.
    pub fn stop(lsm: &Lsm) {
        lsm.engine().recent.clear();
    }

    fn clear(&self) {
        self.is_on.set(false);
        self.list.take();
    }

    /// The storages that may have commits after `since`, ascending. `None` if any may.
    pub fn storages(lsm: &Lsm, since: Timestamp) -> Option<Vec<StorageId>> {
        RecentWrites::watch(lsm);
        let (list, snapshot) = (lsm.engine().recent.list.borrow(), lsm.engine().current());
        if since < list.began || snapshot.deleted.last() > Some(since) {
            return None;
        }
        let written = list.indexes.iter().filter(|(_, keys)| keys.newest() > since);
        let mut storages =
            Vec::from_iter(written.map(|(&[a, b, c, d, ..], _)| StorageId(u32::from_be_bytes([a, b, c, d]))));
        storages.dedup();
        Some(storages)
    }

    /// Lends `take` the keys that may have commits after `since`, in the indexes that a prefix touches. They are in no order, and
    /// may repeat. False if the list does not go back so far.
    pub(super) fn lend_keys(&self, prefix: &[u8], since: Timestamp, take: impl FnOnce(Vec<&[u8]>)) -> bool {
        let list = self.list.borrow();
        let is_complete =
            self.is_on.get() && since >= list.began && list.with_prefix(prefix).all(|it| since >= it.lost);
        if is_complete {
            take(list.with_prefix(prefix).flat_map(|keys| keys.after(since)).collect());
        }
        is_complete
    }

    #[inline]
    pub(super) fn note_write(&self, key: &[u8], at: Timestamp, provisional: &Provisional) {
        if self.is_on.get() {
            self.add(key, at, provisional);
        }
    }

    #[inline(never)]
    fn add(&self, key: &[u8], at: Timestamp, provisional: &Provisional) {
        let Some(&head) = key.first_chunk().filter(|_| long::column_of(key).is_none()) else { return };
        let list = &mut *self.list.borrow_mut();
        if provisional.get(at).is_some() {
            list.open.insert((at, head));
        }
        let keys = list.indexes.entry(head).or_default();
        keys.entries.push((keys.newest().max(at), keys.bytes.len()));
        keys.bytes.extend_from_slice(key);
        list.bytes += key.len() + size_of::<Entry>();
        // The busiest index gives way, so that it does not cause scans of the others.
        while list.bytes > list.bytes_max
            && let Some(largest) = list.indexes.values_mut().max_by_key(|keys| keys.size())
        {
            list.bytes -= largest.size();
            largest.drop_older_half();
            list.bytes += largest.size();
        }
    }

    /// Notes only the indexes of a bulk load. A scan finds its keys side by side.
    pub(super) fn note_bulk(&self, memtable: &Rc<Memtable>) {
        let Some(at) = memtable.bulk().filter(|_| self.is_on.get()) else { return self.clear() };
        let (mut list, mut cursor) = (self.list.borrow_mut(), MemoryCursor::new(memtable.clone()));
        cursor.seek(&[], Timestamp::MAX);
        while let Some(head) = cursor.entry().and_then(|entry| entry.key.first_chunk().copied()) {
            list.open.insert((at, head));
            let keys = list.indexes.entry(head).or_default();
            keys.lost = keys.lost.max(at);
            let Some(next) = key::prefix_end(&head) else { break };
            cursor.seek(&next, Timestamp::MAX);
        }
    }
}
