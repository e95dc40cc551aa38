//! Row lists: the keys of all rows that one view has in a range. A transaction that polls again at its snapshot seeks from each to the next.
//!
//! A gap serves every later snapshot, so each write must cut it. A row list serves one snapshot, so later commits leave it as it is.
//!
//! Invariant: in its range, its view has no row under another key, and sees no version of a listed key that is newer than the listed one.
//! The reader may spill more later, so the list also tracks the rows that provisional versions put into its range.

use super::{
    eviction::{BYTES_MAX, key_cost},
    gaps::{bit_of, index_of},
    spilled_keys::{Decisions, kept_by_rollback},
};
use crate::base::{ids::StorageId, time::Timestamp};
use crate::storage::lsm::{
    head::storage_of,
    retention::{Provisional, Resolution, Retention, View},
};
use std::{
    cell::{Cell, RefCell},
    ops::Range,
    rc::Rc,
};

/// The lists of one tree. So many stay beyond `BYTES_MAX`, however long their keys are.
const LISTS_MAX: usize = 128;
const KEPT_LISTS: usize = 4;
/// A join may scan thousands of ranges at one snapshot.
const LISTS_OF_SNAPSHOT_MAX: usize = 16;
/// The length of [`Tracked::puts`].
const TRACKED_PUTS_MAX: usize = 64;
/// A rollback ends a list that might then have more rows.
const ROWS_AFTER_ROLLBACK_MAX: usize = 320;

/// Keys in order, each with the time of the newest version that a view sees.
#[derive(Clone, Default)]
pub struct Rows {
    bytes: Vec<u8>,
    rows: Vec<(Range<usize>, Timestamp)>,
}

impl Rows {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn get(&self, place: usize) -> Option<(&[u8], Timestamp)> {
        self.rows.get(place).map(|(key, at)| (&self.bytes[key.clone()], *at))
    }

    pub fn last(&self) -> Option<&[u8]> {
        self.rows.last().map(|(key, _)| &self.bytes[key.clone()])
    }

    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.rows.binary_search_by(|(listed, _)| self.bytes[listed.clone()].cmp(key))
    }

    pub fn insert(&mut self, place: usize, key: &[u8], at: Timestamp) {
        self.rows.insert(place, (self.bytes.len()..self.bytes.len() + key.len(), at));
        self.bytes.extend_from_slice(key);
    }
}

/// The provisional versions that may have put new rows into a range.
#[derive(Clone, Default)]
pub struct Tracked {
    /// Nothing is known of the versions up to this one.
    after: Timestamp,
    /// Each later one with each of its keys, or once with `None` if they are unknown.
    puts: Vec<(Timestamp, Option<Vec<u8>>)>,
}

impl Tracked {
    pub fn after(after: Timestamp) -> Tracked {
        Tracked { after, puts: Vec::new() }
    }

    fn needs_keys_of(&self, version: Timestamp) -> bool {
        version > self.after && !self.puts.iter().rev().any(|(at, key)| *at == version && key.is_none())
    }

    fn add(&mut self, version: Timestamp, key: Option<&[u8]>) {
        let key = key.filter(|_| self.puts.len() < TRACKED_PUTS_MAX);
        if key.is_none() {
            self.puts.retain(|(at, _)| *at != version);
        }
        if self.puts.len() < TRACKED_PUTS_MAX {
            self.puts.push((version, key.map(<[u8]>::to_vec)));
        } else {
            self.after = version;
            self.puts.retain(|(at, _)| *at > version);
        }
    }

    /// The keys that these versions have put, or `None` for one whose keys are unknown.
    fn keys_of<'a>(&'a self, own: &'a [Timestamp]) -> impl Iterator<Item = Option<&'a [u8]>> {
        self.puts.iter().filter(|(at, _)| own.binary_search(at).is_ok()).map(|(_, key)| key.as_deref())
    }
}

/// The keys of all rows that one view has in a range.
#[derive(Clone)]
pub struct RowList {
    pub view: View,
    /// It lies in one storage.
    pub range: Range<Vec<u8>>,
    pub rows: Rows,
    pub tracked: Tracked,
    /// The number of a decision up to which none has changed the rows of the view.
    pub checked: Cell<u64>,
    /// The number of a write after which the range may have gained versions that the view does not see. `None` if it had some before.
    pub unchanged_until: Option<u64>,
    /// It has saved steps, or its scan has met many newer versions.
    pub is_needed: bool,
}

impl RowList {
    /// That of a range in which a view has no row, but which may have versions that it does not see.
    pub fn empty(view: View, range: Range<Vec<u8>>, checked: u64, provisional: &Provisional) -> RowList {
        let (rows, tracked) = (Rows::default(), Tracked::after(provisional.newest()));
        RowList { view, range, rows, tracked, checked: Cell::new(checked), unchanged_until: None, is_needed: true }
    }

    pub fn has(&self, key: &[u8]) -> bool {
        self.range.start.as_slice() <= key && key < self.range.end.as_slice()
    }

    /// Whether no key lies between its range and the other.
    pub fn touches(&self, other: &Range<Vec<u8>>) -> bool {
        self.range.start <= other.end && other.start <= self.range.end
    }

    fn bytes(&self) -> usize {
        let (Rows { bytes, rows }, puts) = (&self.rows, &self.tracked.puts[..]);
        let keys = puts.iter().flat_map(|(_, key)| key).chain([&self.range.start, &self.range.end]);
        let listed = size_of_val(&rows[..]) + rows.len() * key_cost(bytes.len().div_ceil(rows.len().max(1)));
        size_of::<RowList>() + listed + size_of_val(puts) + keys.map(|key| key_cost(key.len())).sum::<usize>()
    }

    /// Whether a reader of its snapshot sees the same provisional versions, apart from later ones whose keys are known.
    fn admits(&self, own: &[Timestamp]) -> bool {
        let (earlier, later) = own.split_at(own.partition_point(|at| *at <= self.tracked.after));
        *earlier == *self.view.own && self.tracked.keys_of(later).all(|key| key.is_some())
    }

    /// The list with the keys that a reader has put since, if it admits that reader. Only the reader knows their versions.
    fn with_keys_of(self: &Rc<RowList>, own: &[Timestamp]) -> Rc<RowList> {
        let mut list = self.clone();
        for key in self.tracked.keys_of(own).flatten() {
            if let Err(place) = list.rows.search(key) {
                Rc::make_mut(&mut list).rows.insert(place, key, Timestamp::MIN);
            }
        }
        list
    }

    /// The list for its transaction after a rollback to a savepoint: any key of the undone versions may have a row again.
    fn after_rollback(&self, decisions: &Decisions, provisional: &Provisional) -> Option<RowList> {
        let (own, index) = (&self.view.own, index_of(&self.range.start));
        let kept = kept_by_rollback(own, provisional)?;
        let undone = || decisions.undone().filter(|key| self.has(key));
        let is_known =
            decisions.lists_undone(own[kept], index, self.checked.get()) && index == index_of(&self.range.end);
        if !is_known || self.rows.len() + undone().count() > ROWS_AFTER_ROLLBACK_MAX {
            return None;
        }
        let mut list = RowList { view: View { snapshot: self.view.snapshot, own: own[..kept].into() }, ..self.clone() };
        for key in undone() {
            if let Err(place) = list.rows.search(key) {
                list.rows.insert(place, key, self.view.snapshot.max(own[kept - 1]));
            }
        }
        Some(list)
    }

    /// False once its own transaction has rolled back or ended, or another has committed into its snapshot.
    fn holds(&self, provisional: &Provisional) -> bool {
        let checked = self.checked.get();
        let holds = checked == provisional.last_decision()
            || !provisional.may_have_committed_by(self.view.snapshot, checked)
                && self.view.own.iter().all(|at| provisional.get(*at) == Some(Resolution::Open));
        if holds {
            self.checked.set(provisional.last_decision());
        }
        holds
    }
}

/// A list, with what most searches need to know of it.
struct Entry {
    snapshot: Timestamp,
    storage: StorageId,
    bytes: usize,
    /// An open cursor keeps the list as it was.
    list: Rc<RowList>,
}

impl Entry {
    /// The range gains a version of this key, or of unknown ones. False if that ends the list.
    fn note_version(&mut self, at: Timestamp, key: Option<&[u8]>, is_put: bool) -> bool {
        if self.list.view.may_see(at) {
            return false;
        }
        if is_put && self.list.tracked.needs_keys_of(at) && key.is_none_or(|key| self.list.rows.search(key).is_err()) {
            Rc::make_mut(&mut self.list).tracked.add(at, key);
            self.bytes = self.list.bytes();
        }
        true
    }
}

/// The row lists of one tree.
#[derive(Default)]
pub struct RowLists {
    /// In the order of their snapshots.
    entries: RefCell<Vec<Entry>>,
    /// No list has a newer snapshot.
    newest: Cell<Timestamp>,
    /// Has the bit of each storage with lists.
    filter: Cell<u64>,
    retention: Rc<Retention>,
}

fn places_of(entries: &[Entry], snapshot: Timestamp) -> Range<usize> {
    entries.partition_point(|it| it.snapshot < snapshot)..entries.partition_point(|it| it.snapshot <= snapshot)
}

impl RowLists {
    pub fn new(retention: Rc<Retention>) -> RowLists {
        RowLists { retention, ..RowLists::default() }
    }

    /// The first list for a view that a scan of this range comes to. The bound of a poll may rise with the clock.
    pub fn find(&self, view: &View, range: &Range<Vec<u8>>, forward: bool) -> Option<Rc<RowList>> {
        let (entries, provisional) = (self.entries.borrow(), self.retention.provisional.borrow());
        let lists = entries[places_of(&entries, view.snapshot)].iter().map(|entry| &entry.list);
        let lists = lists.filter(|list| list.touches(range) && list.admits(&view.own) && list.holds(&provisional));
        // Of those that it comes to at once, it takes the last that was added.
        let first = match forward {
            true => lists.rev().min_by_key(|list| (&list.range.start).max(&range.start)),
            false => lists.max_by_key(|list| (&list.range.end).min(&range.end)),
        };
        first.map(|list| list.with_keys_of(&view.own))
    }

    /// Adds a list in place of those of its reader that lie within it.
    pub fn add(&self, list: RowList) {
        if !list.holds(&self.retention.provisional.borrow()) {
            return;
        }
        let (mut entries, snapshot) = (self.entries.borrow_mut(), list.view.snapshot);
        let is_replaced = |Entry { list: old, .. }: &mut Entry| {
            list.range.start <= old.range.start && old.range.end <= list.range.end && old.admits(&list.view.own)
        };
        let places = places_of(&entries, snapshot);
        entries.extract_if(places, is_replaced).for_each(drop);
        let mut places = places_of(&entries, snapshot);
        if places.len() >= LISTS_OF_SNAPSHOT_MAX {
            let victim = victim_in(&entries, places.clone());
            entries.remove(victim);
            places.end -= 1;
        }
        let storage = storage_of(&list.range.start);
        entries.insert(places.end, Entry { snapshot, storage, bytes: list.bytes(), list: Rc::new(list) });
        self.newest.update(|newest| newest.max(snapshot));
        self.filter.update(|filter| filter | bit_of(storage.0.into()));
        self.make_room(&mut entries);
    }

    /// Adds a list in place of all that it touches and that admit its reader. Those may list rows which that reader has deleted.
    pub fn replace(&self, list: RowList) {
        let is_other = |old: &RowList| !old.touches(&list.range) || !old.admits(&list.view.own);
        self.retain(|entry| entry.snapshot != list.view.snapshot || is_other(&entry.list));
        self.add(list);
    }

    fn make_room(&self, entries: &mut Vec<Entry>) {
        entries.drain(..entries.partition_point(|entry| entry.snapshot < self.retention.horizon.get()));
        let mut bytes: usize = entries.iter().map(|entry| entry.bytes).sum();
        while entries.len() > LISTS_MAX || bytes > BYTES_MAX && entries.len() > KEPT_LISTS {
            bytes -= entries.remove(victim_in(entries, 0..entries.len())).bytes;
        }
    }

    /// `None` unless [`RowLists::note_write`] must get the writes with this timestamp. Most are later commits, which change no list.
    #[inline]
    pub fn wanting(&self, version: Timestamp) -> Option<&RowLists> {
        (self.filter.get() != 0 && (version <= self.newest.get() || self.is_provisional(version))).then_some(self)
    }

    fn is_provisional(&self, version: Timestamp) -> bool {
        self.retention.provisional.borrow().get(version).is_some()
    }

    #[inline(never)]
    pub fn note_write(&self, key: &[u8], at: Timestamp, is_put: bool) {
        let storage = storage_of(key);
        if self.filter.get() & bit_of(storage.0.into()) != 0 {
            let mut entries = self.entries.borrow_mut();
            let first = if self.is_provisional(at) { 0 } else { entries.partition_point(|it| it.snapshot < at) };
            let mut has_grown = false;
            let ends = |it: &mut Entry| {
                let bytes = it.bytes;
                let ends = it.storage == storage && it.list.has(key) && !it.note_version(at, Some(key), is_put);
                has_grown |= it.bytes > bytes;
                ends
            };
            entries.extract_if(first.., ends).for_each(drop);
            if has_grown {
                self.make_room(&mut entries);
            }
        }
    }

    /// The tree gains versions in bulk. `version` is their timestamp, if all have the same.
    pub fn note_load(&self, version: Option<Timestamp>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        self.retain(|entry| {
            !touches(&entry.list.range.start, &entry.list.range.end)
                || version.is_some_and(|at| entry.note_version(at, None, true))
        });
    }

    /// Keeps the lists of a transaction that has rolled back to a savepoint.
    pub fn note_rollback(&self, decisions: &Decisions) {
        let (mut entries, provisional) = (self.entries.borrow_mut(), self.retention.provisional.borrow());
        for entry in entries.iter_mut() {
            if let Some(list) = entry.list.after_rollback(decisions, &provisional) {
                (entry.bytes, entry.list) = (list.bytes(), Rc::new(list));
            }
        }
        self.make_room(&mut entries);
    }

    /// Forgets the lists that a decision has ended, and those that no reader can ask for.
    pub fn forget_ended(&self) {
        let provisional = self.retention.provisional.borrow();
        self.retain(|Entry { snapshot, list, .. }| {
            *snapshot >= self.retention.horizon_of(&list.range.start) && list.holds(&provisional)
        });
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.entries.borrow().iter().map(|entry| entry.list.bytes()).sum()
    }

    fn retain(&self, stays: impl FnMut(&mut Entry) -> bool) {
        let mut entries = self.entries.borrow_mut();
        entries.retain_mut(stays);
        self.filter.set(entries.iter().fold(0, |filter, entry| filter | bit_of(entry.storage.0.into())));
    }
}

/// A tree is not told when a reader ends. The oldest may be a long transaction, and the newest has had no time to poll again.
fn victim_in(entries: &[Entry], places: Range<usize>) -> usize {
    let middle = places.start.midpoint(places.end);
    let mut candidates = (middle..places.end - 1).chain((places.start..middle).rev());
    candidates.find(|place| !entries[*place].list.is_needed).unwrap_or(middle)
}
