//! What a reader holds: the memtables and tables that made up the tree at one moment. None of it changes afterwards, but for
//! the active memtable, whose newer versions a reader's snapshot does not see.
//!
//! Invariant: of two sources that hold versions of the same key, the younger one holds the newer versions: the active
//! memtable before the sealed ones (newest first), before level 0 (newest first), before level 1, and so on. Within
//! levels 1 and up a user key is in one table at most.

use super::deleted::{Deleted, DeletedRange};
use super::file::Table;
use super::head::Fences;
use super::lookup::Vacancy;
use super::memtable::Memtable;
use crate::base::time::Timestamp;
use crate::storage::log::LogPosition;
use std::rc::Rc;

/// The tables, by level; ordered as in the manifest's state.
#[derive(Default)]
pub struct Version {
    pub levels: Vec<Vec<Rc<Table>>>,
    /// The same as cursors walk them, youngest first: each table of level 0 alone, and each deeper level that has any.
    pub runs: Vec<Rc<[Rc<Table>]>>,
    /// The largest keys of each level from 1 on.
    ends: Vec<Fences>,
    /// Ranges of keys that were deleted, as the manifest has them.
    pub deleted: Vec<Rc<DeletedRange>>,
    pub vacancy: Vacancy,
}

/// A memtable that takes no more writes, waiting to be flushed.
#[derive(Clone)]
pub struct Sealed {
    pub memtable: Rc<Memtable>,
    /// Replay may begin here once it is flushed.
    pub position: LogPosition,
    pub attachment: Rc<Vec<u8>>,
}

/// See the module.
pub struct Snapshot {
    pub active: Rc<Memtable>,
    /// Newest first.
    pub sealed: Vec<Sealed>,
    pub version: Rc<Version>,
    /// All ranges of keys that were deleted: those of the memtables, and the version's.
    pub deleted: Deleted,
}

impl Snapshot {
    /// Puts the parts together.
    pub fn new(active: Rc<Memtable>, sealed: Vec<Sealed>, version: Rc<Version>) -> Snapshot {
        let mut snapshot = Snapshot { active, sealed, version, deleted: Deleted::default() };
        let in_memory = snapshot.memtables().flat_map(|memtable| memtable.deleted());
        let deleted = Deleted::new(in_memory.chain(snapshot.version.deleted.iter().cloned()));
        snapshot.deleted = deleted;
        snapshot
    }

    /// All memtables, newest first.
    pub fn memtables(&self) -> impl Iterator<Item = &Rc<Memtable>> {
        std::iter::once(&self.active).chain(self.sealed.iter().map(|sealed| &sealed.memtable))
    }
}

impl Version {
    /// Puts the parts together.
    pub fn new(levels: Vec<Vec<Rc<Table>>>, deleted: Vec<Rc<DeletedRange>>) -> Version {
        let ends = levels.iter().skip(1).map(|tables| Fences::new(tables.iter().map(|table| table.meta.largest())));
        let zero = levels.first().into_iter().flatten().map(std::slice::from_ref);
        let deeper = levels.iter().skip(1).map(Vec::as_slice).filter(|tables| !tables.is_empty());
        let runs = zero.chain(deeper).map(Rc::from).collect();
        Version { ends: ends.collect(), runs, levels, deleted, vacancy: Vacancy::default() }
    }

    /// All tables.
    pub fn tables(&self) -> impl Iterator<Item = &Rc<Table>> {
        self.levels.iter().flatten()
    }

    /// The latest time that anything in them is of.
    pub fn newest(&self) -> Timestamp {
        let newest = self.tables().map(|table| table.meta.properties.newest.max(table.meta.stamp.unwrap_or_default()));
        newest.max().unwrap_or(Timestamp::MIN)
    }

    /// Tables that may hold a user key, youngest first.
    #[inline]
    pub fn tables_for<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Rc<Table>> {
        let zero = self.levels.first().into_iter().flatten();
        let zero = zero.filter(move |table| table.meta.smallest() <= key && key <= table.meta.largest());
        let deeper = self.levels.iter().skip(1).zip(&self.ends).filter_map(move |(tables, ends)| {
            let at = ends.partition_point(key, |number| tables[number].meta.largest() < key);
            tables.get(at).filter(|table| table.meta.smallest() <= key)
        });
        zero.chain(deeper)
    }
}
