//! Rejects reads that were planned with an outdated schema.
//!
//! A schema change is acknowledged once the leader of every tablet has the new catalog. Another node may still plan with the old
//! one, and would then read truncated rows or a dropped index. So each read names the versions it was planned with, and the leader
//! compares them with its own catalog.
//!
//! A statement that began before the change may go on with the old version. The leader knows that this is safe for a snapshot from
//! before the change drained the table's writers: whatever is written with the new version gets a later timestamp. It remembers
//! these times in memory only; without one, the read is rejected.
//!
//! That leaves the statements that begin while a change commits. They go on too if it has only added or completed indexes, which
//! the old plan does not read.
//!
//! A read of a row's latest version has asked no other node for the catalog. If its node has missed a change, the plan may rest on revoked
//! privileges or outdated policies, although the table is the same. So the leader also rejects such a read from before that change.
//! The same holds for a write of one row or of constants, which names its catalog version in [`TableUses`].
//!
//! Tablets that are not replicated check nothing: all cores of a node install a catalog before any of them admits a writer again.

use super::{Broken, Failure, ReadView, TableUse, TableUses, Transactions, failure::table_changed};
use crate::{
    base::{boxed::boxed, ids::TableId, limits::SUPERSEDED_SCHEMAS_MAX, sqlstate::SqlState, time::Timestamp},
    catalog::{Catalog, Index, IndexState, Table},
    error::Error,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// How long a read waits for a new leader to learn the outcome of a schema change.
const CATALOG_WAIT_MAX: Duration = Duration::from_secs(5);

/// Earlier versions of one table that a core remembers as readable.
const READABLE_VERSIONS_MAX: usize = 64;

/// No table has this version. The encoding of calls uses the bit above it.
const KEY_SHARE_VERSION: u32 = (1 << 31) - 1;

/// The schema that a read was planned with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaVersion {
    /// Version of the committed catalog that the plan was checked against.
    pub catalog: u64,
    /// The table of a read by key. `None` for a fragment, whose plan names its tables.
    pub table: Option<TableUse>,
}

/// Table versions that a schema change has locked, newest last, each with the time up to which it was certainly current.
#[derive(Default)]
pub struct Superseded(VecDeque<(TableUse, Timestamp)>);

/// For each table, the earlier versions whose plans read the same rows as those of the current one. Newest first.
#[derive(Default)]
pub(super) struct ReadableVersions(RefCell<BTreeMap<TableId, VecDeque<u32>>>);

impl ReadableVersions {
    /// Follows the installation of a catalog.
    pub fn note(&self, before: &Catalog, now: &Catalog) {
        let mut readable = self.0.borrow_mut();
        for id in now.tables_changed_since(before) {
            let (mut versions, both) = (readable.remove(&id).unwrap_or_default(), before.table(id).zip(now.table(id)));
            if let Some((old, new)) = both
                && has_only_gained_indexes(old, new)
                && before.keyspace(old.keyspace) == now.keyspace(old.keyspace)
            {
                versions.push_front(old.version);
                versions.truncate(READABLE_VERSIONS_MAX);
                readable.insert(id, versions);
            }
        }
    }

    fn contains(&self, used: &TableUse) -> bool {
        self.0.borrow().get(&used.table).is_some_and(|versions| versions.contains(&used.version))
    }
}

/// False also if nothing but the version differs, since that is how a change of another object outdates the plans of a table.
fn has_only_gained_indexes(old: &Table, new: &Table) -> bool {
    let is_kept = |index: &Index| {
        let is_unfinished = matches!(index.state, IndexState::Building | IndexState::Filling);
        new.index(index.id).is_some_and(|now| {
            now == index
                || is_unfinished && *now == Index { state: now.state, completed: now.completed, ..index.clone() }
        })
    };
    old.indexes != new.indexes
        && old.indexes.iter().all(is_kept)
        && *old
            == Table { version: old.version, indexes: old.indexes.clone(), next_index: old.next_index, ..new.clone() }
}

impl TableUse {
    /// The version that a descriptor has.
    pub fn of(table: &Table) -> TableUse {
        TableUse::new(table.id, table.version)
    }

    /// A version of a table.
    pub fn new(table: TableId, version: u32) -> TableUse {
        TableUse { table, version }
    }

    /// Follows the table's version in a call that only takes KEY SHARE locks (`fence.rs`).
    pub fn key_share(table: TableId) -> TableUse {
        TableUse::new(table, KEY_SHARE_VERSION)
    }

    pub(super) fn is_key_share(&self) -> bool {
        self.version == KEY_SHARE_VERSION
    }
}

/// Stands for the catalog at the reader's snapshot, which no later change outdates.
const CATALOG_OF_SNAPSHOT: u64 = u64::MAX;

impl ReadView {
    /// The view of a reader that was planned and routed with the catalog at its snapshot.
    pub fn of_past(snapshot: Timestamp) -> ReadView {
        ReadView { schema: Some(SchemaVersion { catalog: CATALOG_OF_SNAPSHOT, table: None }), ..ReadView::at(snapshot) }
    }

    /// Whether it comes from [`ReadView::of_past`]. Its route is right even if the ownership row no longer goes back so far.
    pub(super) fn is_of_past(&self) -> bool {
        self.schema.is_some_and(|schema| schema.catalog == CATALOG_OF_SNAPSHOT)
    }

    /// The same view for reading keys of `table`.
    pub fn of_table(self, table: &Table) -> ReadView {
        let schema = self.schema.map(|schema| SchemaVersion { table: Some(TableUse::of(table)), ..schema });
        ReadView { schema, ..self }
    }
}

impl Transactions {
    /// Records that a schema change holds the lock of a table and no other writer is left.
    pub(super) fn note_drained(&self, table: TableId) {
        let Some(used) = self.0.catalog.borrow().table(table).map(|table| TableUse::of(table)) else { return };
        let mut state = self.0.state.borrow_mut();
        // The version in this core's catalog may have been replaced long ago.
        if state.fences.closed().is_some() {
            return;
        }
        let superseded = &mut state.superseded.0;
        if superseded.len() == SUPERSEDED_SCHEMAS_MAX {
            superseded.pop_front();
        }
        superseded.push_back((used, self.0.sequencer.last()));
    }

    /// Fails with 40001 if a write was planned before a change that some node has missed.
    #[inline]
    pub fn check_plan(&self, tables: &TableUses) -> Result<(), Failure> {
        let is_outdated = tables.planned_with != 0
            && u64::from(tables.planned_with) < self.0.sequencer.newest_catalog().missed()
            && !self.is_broken(Broken::TrustsReadSchemas);
        if is_outdated { Err(catalog_missed().into()) } else { Ok(()) }
    }

    /// Fails with 40001 if the view's table, or one of `scanned`, had been changed by the view's snapshot. Call it after reading:
    /// the read may have waited for the commit of that very change.
    pub async fn check_schema(&self, view: &ReadView, scanned: &[TableUse]) -> Result<(), Failure> {
        let checks = self.journal().is_replicated() && !self.is_broken(Broken::TrustsReadSchemas);
        let Some(schema) = view.schema.filter(|_| checks) else { return Ok(()) };
        let closed = self.0.state.borrow().fences.closed();
        if let Some(closed) = closed {
            boxed(self.0.env.timeout(CATALOG_WAIT_MAX, closed.wait())).await.ok_or_else(catalog_unknown)?;
            self.check_leads()?;
        }
        let catalog = self.0.catalog.borrow();
        if schema.catalog >= catalog.version() {
            return Ok(());
        }
        if view.snapshot == Timestamp::MAX && schema.catalog < self.0.sequencer.newest_catalog().missed() {
            return Err(catalog_missed().into());
        }
        let state = self.0.state.borrow();
        let is_valid = |used: &TableUse| {
            // The reader's catalog is the older one, so a table or version that this one lacks is the reader's own.
            used.table.is_temporary()
                || !catalog.header().has_issued_oid(used.table.0)
                || catalog.table(used.table).is_some_and(|table| table.version <= used.version)
                || self.0.readable.contains(used) && !self.is_broken(Broken::ForgetsReadableVersions)
                || state.superseded.0.iter().any(|(old, until)| old == used && view.snapshot < *until)
        };
        match schema.table.iter().chain(scanned).find(|used| !is_valid(used)) {
            Some(used) => Err(table_changed(used.table)),
            None => Ok(()),
        }
    }
}

fn catalog_missed() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "this node has missed a change of the catalog")
        .with_hint("Run the transaction again. If this lasts, check that the system tablet has a quorum.")
        .with_stale_snapshot()
        .with_stale_catalog()
}

fn catalog_unknown() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the tablet's new leader cannot tell whether its catalog is current")
        .with_hint("Run the transaction again. If this lasts, check that the system tablet has a quorum.")
}
