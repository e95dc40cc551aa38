//! What is too new for a transaction's snapshot.
//!
//! The catalog has no snapshots: a transaction sees the tables that there are now, and their rows as of its snapshot. That goes
//! together as long as the table's storage is older than the snapshot. TRUNCATE and a change of the primary key put a new storage
//! in place of the old one, and so does a table of the same name in place of one that was dropped; an older snapshot would show
//! nothing there. So such a table is read at a later snapshot only: the transaction's moves on, if all that it has read is the same
//! there (`refresh.rs`), or the statement fails (40001).
//!
//! An index that was made since has no entries for the snapshot either. Statements find their rows without it.
//!
//! Storages and indexes are numbered in the order in which they are made, so two numbers say what there was at some time.

use super::{prepared::Prepared, session::Session};
use crate::{
    base::{ids::StorageId, sqlstate::SqlState},
    catalog::{Catalog, Index, Table},
    error::{Error, Result},
    shard::SchemaVersion,
    sql::plan::{Body, Statement},
};
use std::{ops::Range, sync::Arc};

/// What had been made at some time: all with lower numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Made {
    storages: StorageId,
    oids: u32,
}

impl Made {
    fn by(catalog: &Catalog) -> Made {
        Made { storages: catalog.storages_end(), oids: catalog.oids_end() }
    }
}

/// What others have made since a transaction's snapshot; nothing if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Newer {
    storages: Range<StorageId>,
    oids: Range<u32>,
}

impl Newer {
    /// Whether an index has no entries for the snapshot.
    pub fn has_index(&self, index: &Index) -> bool {
        self.oids.contains(&index.oid)
    }

    fn has_rows_of(&self, table: &Table) -> bool {
        self.storages.contains(&table.storage)
    }
}

impl Session {
    /// What everybody has made by now. What this transaction makes has higher numbers until it commits.
    pub(super) fn made_by_now(&self) -> Made {
        match self.transaction.as_ref().and_then(|open| open.definition.as_ref()) {
            Some(definition) => Made::by(&definition.base),
            None => self.core.shard.transactions().with_catalog(Made::by),
        }
    }

    /// The version of the committed catalog that the session sees, below any changes of its own.
    pub(super) fn committed_catalog_version(&self) -> u64 {
        match self.transaction.as_ref().and_then(|open| open.definition.as_ref()) {
            Some(definition) => definition.base.version(),
            None => self.core.shard.transactions().with_catalog(Catalog::version),
        }
    }

    /// What the running statement's reads tell the tablets of its plan.
    pub(super) fn schema_version(&self) -> Option<SchemaVersion> {
        // A transaction that changes the catalog holds its lock, and binds again once it has it.
        let is_defining = self.transaction.as_ref().is_some_and(|open| open.definition.is_some());
        let catalog = if is_defining { self.committed_catalog_version() } else { self.planned_with };
        Some(SchemaVersion { catalog, table: None })
    }

    /// What is too new for the transaction's snapshot.
    pub(super) fn newer(&self) -> Newer {
        let Some(open) = self.transaction.as_ref().filter(|open| open.snapshot.is_some()) else {
            return Newer::default();
        };
        let (then, now) = (open.made, self.made_by_now());
        if then == now {
            return Newer::default();
        }
        Newer { storages: then.storages..now.storages, oids: then.oids..now.oids }
    }

    /// A statement that is about to run, as planned for what there is now; the transaction's snapshot shows its tables.
    pub(super) async fn planned(&mut self, prepared: &Prepared) -> Result<Arc<Statement>> {
        loop {
            // Before the plan: what comes between this and a snapshot that the statement draws is too new for it.
            self.made = self.made_by_now();
            self.planned_with = self.committed_catalog_version();
            let statement = prepared.statement(self).await?;
            let Some(table) = self.too_new(&statement) else { return Ok(statement) };
            // Boxed: every statement would have to have room for it.
            if !Box::pin(self.refresh(self.mark())).await? {
                let message = format!("table \"{}\" was made or emptied after the transaction's snapshot", table.name);
                return Err(
                    Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again.")
                );
            }
        }
    }

    /// A table of the statement of which the transaction's snapshot shows nothing.
    fn too_new(&self, statement: &Statement) -> Option<Arc<Table>> {
        let newer = self.newer();
        // Who changes a table looks at what there is now.
        if newer == Newer::default() || matches!(statement.body, Body::Define(_)) {
            return None;
        }
        let catalog = self.catalog();
        let mut tables = statement.dependencies.iter().filter_map(|(table, _)| catalog.table(*table));
        tables.find(|table| newer.has_rows_of(table)).cloned()
    }
}
