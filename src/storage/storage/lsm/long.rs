//! Joins split rows with their long values (`base::row::long`).
//!
//! Lookups and `Latest` return whole rows. A cursor returns what is stored, and its reader uses a [`Joiner`].
//!
//! Invariants:
//! - A long key is written or deleted only together with its row, under the same timestamp. So a view that sees a version of a row
//!   sees its values, and compaction needs no rule for them. The deletion of a range of rows is followed by that of their long keys.
//! - An SSTable with long keys has only those of one column (`output.rs`). So the manifest tells which columns have any, and
//!   neither a scan nor a compaction of rows reads them.

use super::{
    Cached, Lsm, Newest,
    engine::Engine,
    lookup::{self, Held, Lookup, Need, Scratch},
    retention::{Gone, Retention, View},
    value::ValueRef,
    version::{Snapshot, Version},
};
use crate::{
    base::{
        ids::StorageId,
        key,
        row::long::{self, Unread},
        time::Timestamp,
    },
    error::Result,
};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

/// The most columns of a storage with long keys in one tree. It bounds the files of a flush, and the tombstones of a row.
const COLUMNS_MAX: usize = 32;

/// The columns that may have long keys in a tree.
#[derive(Default)]
pub struct LongColumns(RefCell<BTreeSet<(StorageId, u16)>>);

impl LongColumns {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Those of a storage, ascending.
    pub fn of(&self, storage: StorageId) -> Vec<u16> {
        self.0.borrow().range((storage, 0)..=(storage, u16::MAX)).map(|(_, column)| *column).collect()
    }

    /// Whether a key is that of a row whose reader may need a long value.
    #[inline]
    pub fn concern(&self, key: &[u8], unread: Unread) -> bool {
        !self.is_empty() && long::storage_of_row(key).is_some_and(|storage| self.are_read(storage, unread))
    }

    fn are_read(&self, storage: StorageId, unread: Unread) -> bool {
        self.0.borrow().range((storage, 0)..=(storage, u16::MAX)).any(|(_, column)| !unread.contains(*column))
    }

    /// Adds a column before its first long key is written. False if the storage has too many.
    pub fn admit(&self, storage: StorageId, column: u16) -> bool {
        let known = self.of(storage);
        known.contains(&column) || known.len() < COLUMNS_MAX && self.0.borrow_mut().insert((storage, column))
    }

    #[inline]
    pub(super) fn note_key(&self, key: &[u8]) {
        if let Some(column) = long::column_of(key) {
            self.0.borrow_mut().insert(column);
        }
    }

    pub(super) fn note_tables(&self, version: &Version) {
        version.tables().for_each(|table| self.note_key(table.meta.smallest()));
    }

    pub(super) fn forget(&self, gone: &Gone) {
        self.0.borrow_mut().retain(|(storage, _)| !gone.storages.contains(storage));
    }

    /// The keys `start..end`, and if these are rows, the ranges of their long keys.
    pub fn ranges_with(&self, start: &[u8], end: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut ranges = vec![(start.to_vec(), end.to_vec())];
        let storage = long::storage_of_row(start);
        for column in storage.map(|storage| self.of(storage)).unwrap_or_default() {
            let first = long::long_key(start, column);
            let behind = match end.get(..6) == start.get(..6) {
                true => Some(long::long_key(end, column)),
                false => key::prefix_end(&first[..key::PREFIX_BYTES]).filter(|_| end < &first[..]),
            };
            ranges.extend(behind.map(|behind| (first, behind)));
        }
        ranges
    }

    /// Makes the row that a lookup of `key` has found whole. `find` looks a long key up in the same way.
    pub(super) fn join(
        &self,
        key: &[u8],
        found: Lookup,
        unread: Unread,
        find: &dyn Fn(&[u8]) -> Result<Lookup>,
    ) -> Result<Lookup> {
        let Lookup::Found(lookup::Version { at, value: Some(row) }) = &found else { return Ok(found) };
        if !long::is_split(row) || !self.concern(key, unread) {
            return Ok(found);
        }
        Ok(match join_row(key, row, unread, find)? {
            Ok(whole) => {
                Lookup::Found(lookup::Version { at: *at, value: Some(ValueRef::joined(whole, row.timestamp())) })
            }
            Err(need) => Lookup::Need(need),
        })
    }
}

/// A split row with the values that its reader needs, or the block to read first.
fn join_row(
    key: &[u8],
    row: &[u8],
    unread: Unread,
    find: &dyn Fn(&[u8]) -> Result<Lookup>,
) -> Result<Result<Vec<u8>, Need>> {
    let mut values = Vec::new();
    for reference in long::references(row)?.into_iter().filter(|it| !unread.contains(it.column)) {
        match find(&long::long_key(key, reference.column))? {
            Lookup::Found(version) => values.push((reference, version.value)),
            Lookup::Absent => values.push((reference, None)),
            Lookup::Need(need) => return Ok(Err(need)),
        }
    }
    long::join(row, values.iter().map(|(reference, value)| (*reference, value.as_deref()))).map(Ok)
}

/// Point lookups that leave the long values of some columns unread. Their references stay in the row.
#[derive(Clone, Copy)]
pub struct RowLookup<'a> {
    engine: &'a Engine,
    unread: Unread,
}

impl<'a> RowLookup<'a> {
    #[inline]
    pub fn new(lsm: &'a Lsm, unread: Unread) -> RowLookup<'a> {
        RowLookup { engine: lsm.engine(), unread }
    }

    /// See [`Lsm::get_cached`].
    #[inline]
    pub fn get_cached(self, view: &View, key: &[u8]) -> Result<Cached> {
        let (engine, snapshot) = (self.engine, self.engine.snapshot.borrow());
        Ok(match engine.find_row(&snapshot, &Held::in_cache(&engine.store), view, key, self.unread)? {
            Lookup::Found(version) => version.value.map_or(Cached::Absent, Cached::Found),
            Lookup::Absent => Cached::Absent,
            Lookup::Need(_) => Cached::Unknown,
        })
    }

    /// See [`Lsm::get`].
    pub async fn get(self, view: &View, key: &[u8]) -> Result<Option<ValueRef>> {
        let (engine, snapshot, mut held) = (self.engine, self.engine.current(), Held::default());
        loop {
            let loaded = match engine.find_row(&snapshot, &held, view, key, self.unread) {
                Ok(Lookup::Found(version)) => return Ok(version.value),
                Ok(Lookup::Absent) => return Ok(None),
                Ok(Lookup::Need(need)) => held.load(need).await,
                Err(error) => Err(error),
            };
            match loaded {
                Err(error) if engine.store.skips(&error) => return Ok(None),
                loaded => loaded?,
            }
        }
    }

    /// See [`Lsm::newest_value_cached`].
    #[inline]
    pub fn newest_cached(self, key: &[u8]) -> Result<(Newest, Option<ValueRef>)> {
        let (engine, snapshot) = (self.engine, self.engine.snapshot.borrow());
        let find = |key: &[u8]| engine.find_newest(&snapshot, &Held::in_cache(&engine.store), key);
        let found =
            if engine.long.is_empty() { find(key) } else { engine.long.join(key, find(key)?, self.unread, &find) };
        Ok(match found? {
            Lookup::Found(version) => {
                (Newest::Version { at: version.at, live: version.value.is_some() }, version.value)
            }
            Lookup::Absent => (Newest::Absent, None),
            Lookup::Need(_) => (Newest::Unknown, None),
        })
    }
}

/// Makes the rows of a cursor whole. It must be created in the same step as the cursor, so that both hold the same files.
pub struct Joiner {
    snapshot: Rc<Snapshot>,
    retention: Rc<Retention>,
    columns: Rc<LongColumns>,
    view: View,
    /// Of the current row, if that is split.
    join: Option<Box<Join>>,
}

#[derive(Default)]
struct Join {
    held: Held<'static>,
    need: Option<Need>,
    row: Option<Vec<u8>>,
}

impl Joiner {
    pub fn new(lsm: &Lsm, view: View) -> Joiner {
        let engine = lsm.engine();
        let (retention, columns) = (engine.options.retention.clone(), engine.long.clone());
        Joiner { snapshot: engine.current(), retention, columns, view, join: None }
    }

    /// Takes the cursor's entry, which counts as written `at`. If it returns false, await [`Joiner::load`] and repeat the call.
    pub fn try_join(&mut self, (key, row): (&[u8], &[u8]), at: Timestamp, unread: Unread) -> Result<bool> {
        let begun = self.join.take().filter(|join| join.row.is_none());
        if !long::is_split(row) || !self.columns.concern(key, unread) {
            return Ok(true);
        }
        // The view of a reader without a snapshot would also see values that were committed after the cursor found the row.
        let snapshot = if self.view.own.binary_search(&at).is_ok() { at } else { at.min(self.view.snapshot) };
        let (view, provisional) = (View { snapshot, own: self.view.own.clone() }, self.retention.provisional.borrow());
        let from = if provisional.is_empty() { snapshot } else { Timestamp::MAX };
        let (join, scratch) = (self.join.insert(begun.unwrap_or_default()), RefCell::<Scratch>::default());
        let find = |key: &[u8]| {
            lookup::find(&self.snapshot, &join.held, &scratch, key, from, &|at| view.sees(at, &provisional))
        };
        match join_row(key, row, unread, &find)? {
            Ok(whole) => **join = Join { row: Some(whole), ..Join::default() },
            Err(need) => join.need = Some(need),
        }
        Ok(join.row.is_some())
    }

    /// Whether the last call of [`Joiner::try_join`] has to be repeated.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.join.as_ref().is_some_and(|join| join.row.is_none())
    }

    /// Reads the block that the row waits for.
    pub async fn load(&mut self) -> Result<()> {
        let Some(join) = &mut self.join else { return Ok(()) };
        let Some(need) = join.need.take() else { return Ok(()) };
        join.held.load(need).await
    }

    /// The joined row; `None` if the stored one serves as it is.
    #[inline]
    pub fn row(&self) -> Option<&[u8]> {
        self.join.as_ref()?.row.as_deref()
    }
}
