//! Where a run stands: it goes through tables, their indexes and their tablets in turn.
//!
//! What is done is recorded as positions, not as tablets, so partitions may be split, merged and moved between two steps.

use super::{Finding, Selection, finding::qualified_name, gaps::Gaps, skipped};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId, TableId, TabletId},
        key, msgpack,
        position::Intervals,
        sqlstate::SqlState,
    },
    catalog::{Catalog, Keyspace, SYSTEM_STORAGE, Table, system_tablet},
    error::{Error, Result},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use std::{ops::Range, sync::Arc};

/// The keys of a page. Each failure makes it smaller, in case the page took too long.
const PAGE_KEYS: u32 = 512;
const PAGE_KEYS_MIN: u32 = 8;

/// See the module.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    selection: Option<Selection>,
    /// The replicas of the system tablet come first.
    has_left_system: bool,
    table: TableId,
    /// `None` until the table is begun.
    storage: Option<StorageId>,
    index: IndexId,
    /// The positions of the index that are checked, and those that are being checked.
    done: Intervals,
    current: Intervals,
    /// The first key of `current` that is not checked.
    next: Vec<u8>,
    pub gaps: Gaps,
}

/// The keys that the next page is taken from.
pub(super) struct Unit {
    pub tablet: TabletId,
    pub keys: Range<Vec<u8>>,
    pub limit: u32,
    /// `None` for the system tablet.
    pub part: Option<Part>,
}

/// The rows of a table, or the entries of one of its indexes, at some positions.
pub(super) struct Part {
    pub table: Arc<Table>,
    /// That of the index, and that of the table's rows.
    pub keyspace: Arc<Keyspace>,
    pub row_keyspace: Arc<Keyspace>,
    pub index: IndexId,
    pub positions: Intervals,
}

impl Unit {
    pub fn name(&self, catalog: &Catalog) -> String {
        self.part.as_ref().map_or_else(|| "the catalog".to_owned(), |part| qualified_name(catalog, &part.table))
    }

    /// A tablet can also hold rows that are moving to it, or have moved away.
    pub fn has(&self, key: &[u8]) -> bool {
        self.part.as_ref().is_none_or(|part| {
            let position = part.keyspace.partitioner().position_of_key(&part.table, key);
            position.is_some_and(|position| part.positions.contains(&position))
        })
    }
}

impl Part {
    /// Whether a catalog has the same definition and partitions.
    pub fn is_current(&self, catalog: &Catalog) -> bool {
        catalog.table(self.table.id).is_some_and(|table| table.version == self.table.version)
            && catalog.keyspace(self.keyspace.id) == Some(&self.keyspace)
            && catalog.keyspace(self.row_keyspace.id) == Some(&self.row_keyspace)
    }
}

/// The table itself, and the indexes that must be complete.
fn parts_of(table: &Table) -> impl Iterator<Item = IndexId> {
    let indexes = table.indexes.iter().filter(|index| index.is_complete());
    std::iter::once(IndexId::PRIMARY).chain(indexes.map(|index| index.id))
}

impl Cursor {
    pub fn decode(text: &str) -> Result<Cursor> {
        STANDARD.decode(text).ok().and_then(|bytes| msgpack::decode(&bytes).ok()).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, "the cursor is not valid")
                .with_hint("Give the cursor of the last answer, or none to begin.")
        })
    }

    pub fn encode(&self) -> Result<String> {
        let bytes = msgpack::encode(self);
        Ok(STANDARD.encode(bytes.map_err(|cause| Error::internal("a cursor cannot be encoded").with_cause(cause))?))
    }

    /// The tables of the run, which the first step resolves.
    pub fn select(&mut self, resolve: impl FnOnce() -> Result<Selection>) -> Result<Selection> {
        let selection = self.selection.map_or_else(resolve, Ok)?;
        self.has_left_system |= selection != Selection::All;
        Ok(*self.selection.insert(selection))
    }

    /// Finds the next keys to check by a catalog; `None` at the end. `notes` gets what is skipped in the tables that it begins.
    pub fn locate(&mut self, catalog: &Catalog, tables: &[Arc<Table>], notes: &mut Vec<Finding>) -> Option<Unit> {
        if !self.has_left_system {
            let start = |storage| key::prefix(storage, IndexId::PRIMARY, PartitionId(0)).to_vec();
            let keys = start(SYSTEM_STORAGE)..start(StorageId(SYSTEM_STORAGE.0 + 1));
            return Some(self.unit(system_tablet(catalog), keys, None));
        }
        loop {
            let table = tables.get(tables.partition_point(|table| table.id < self.table))?;
            if (table.id, Some(table.storage)) != (self.table, self.storage) {
                (self.table, self.storage) = (table.id, Some(table.storage));
                self.begin_index(IndexId::PRIMARY);
                notes.extend(skipped(catalog, table));
            }
            let index = parts_of(table).filter(|index| *index >= self.index).min();
            if let Some(index) = index {
                if index != self.index {
                    self.begin_index(index);
                }
                if let Some(unit) = self.locate_in(catalog, table) {
                    return Some(unit);
                }
                if let Some(next) = index.0.checked_add(1) {
                    self.begin_index(IndexId(next));
                    continue;
                }
            }
            (self.table, self.storage) = (TableId(table.id.0 + 1), None);
        }
    }

    fn begin_index(&mut self, index: IndexId) {
        (self.index, self.done, self.current) = (index, Intervals::default(), Intervals::default());
    }

    fn locate_in(&mut self, catalog: &Catalog, table: &Arc<Table>) -> Option<Unit> {
        let keyspace = catalog.keyspace(table.keyspace_of(self.index))?;
        let row_keyspace = catalog.keyspace(table.keyspace)?.clone();
        if self.current.is_empty() {
            let mut left = keyspace.tablets().map(|(_, owned)| owned.without(&self.done));
            (self.current, self.next) = (left.find(|left| !left.is_empty())?, Vec::new());
        }
        let (tablet, owned) = keyspace.tablets().find(|(_, owned)| owned.overlaps(&self.current))?;
        // Positions that have gone to another tablet are checked there later, from their first key.
        self.current = self.current.intersection(owned);
        let ranges = keyspace.partitioner().key_ranges(table, self.index, &self.current);
        let keys = ranges.first()?.start.clone()..ranges.last()?.end.clone();
        let (table, keyspace, positions) = (table.clone(), keyspace.clone(), self.current.clone());
        Some(self.unit(tablet, keys, Some(Part { table, keyspace, row_keyspace, index: self.index, positions })))
    }

    fn unit(&self, tablet: TabletId, keys: Range<Vec<u8>>, part: Option<Part>) -> Unit {
        let start = keys.start.max(self.next.clone()).min(keys.end.clone());
        let limit = PAGE_KEYS.checked_shr(self.gaps.failures().saturating_mul(2)).unwrap_or(0).max(PAGE_KEYS_MIN);
        Unit { tablet, keys: start..keys.end, limit, part }
    }

    /// Goes on at a key of the unit, or with the next unit.
    pub fn advance(&mut self, next: Option<Vec<u8>>) {
        self.gaps.reset_failures();
        if next.is_none() {
            self.done = self.done.union(&std::mem::take(&mut self.current));
            self.has_left_system = true;
        }
        self.next = next.unwrap_or_default();
    }

    /// How many partitions of tables and indexes are done, and how many there are.
    pub fn progress(&self, catalog: &Catalog, tables: &[Arc<Table>]) -> (u64, u64) {
        let (mut done, mut total) = (0, 0);
        for table in tables {
            for index in parts_of(table) {
                let Some(keyspace) = catalog.keyspace(table.keyspace_of(index)) else { continue };
                total += keyspace.tablets().len();
                done += match (table.id, index).cmp(&(self.table, self.index)) {
                    std::cmp::Ordering::Less => keyspace.tablets().len(),
                    std::cmp::Ordering::Equal => keyspace.tablets().filter(|(_, it)| self.done.covers(it)).count(),
                    std::cmp::Ordering::Greater => 0,
                };
            }
        }
        (done as u64, total as u64)
    }
}
