//! What is too new for a transaction's snapshot.
//!
//! The catalog has no snapshots: a transaction sees the tables that there are now, and their rows as of its snapshot. That goes
//! together as long as the table's storage is older than the snapshot. TRUNCATE and a change of the primary key put a new storage
//! in place of the old one, and so does a table of the same name in place of one that was dropped; an older snapshot would show
//! nothing there. So such a table is read at a later snapshot only: the transaction's moves on, if all that it has read is the same
//! there (`kv/transaction/refresh.rs`), or the statement fails (40001).
//!
//! An index that was made since has no entries for the snapshot either. Statements find their rows without it.
//!
//! Storages and indexes are numbered in the order in which they are made, so two numbers say what there was at some time.

use crate::{
    base::ids::StorageId,
    catalog::{Catalog, Index, Table, TableKind},
};
use std::ops::Range;

/// What had been made at some time: all with lower numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Made {
    storages: StorageId,
    oids: u32,
}

impl Made {
    pub fn by(catalog: &Catalog) -> Made {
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
    /// What was made after `then`, up to `now`.
    pub fn between(then: Made, now: Made) -> Newer {
        if then == now {
            return Newer::default();
        }
        Newer { storages: then.storages..now.storages, oids: then.oids..now.oids }
    }

    /// Whether an index has no entries for the snapshot.
    pub fn has_index(&self, index: &Index) -> bool {
        self.oids.contains(&index.completed.unwrap_or(index.oid))
    }

    /// Whether a table's storage has no rows for the snapshot.
    pub fn has_rows_of(&self, table: &Table) -> bool {
        // Only its own session writes to a temporary table.
        table.kind != TableKind::Temporary && self.storages.contains(&table.storage)
    }
}
