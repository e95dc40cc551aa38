//! Live row counts of tables.
//!
//! Every core counts the rows written on it. Some time after the first of them it tells all cores, so that each knows about
//! how many rows a table has now: those that ANALYZE found and what came and went since. Counts are lost at a restart.

use crate::{
    base::{hash::HashMap, ids::StorageId},
    catalog::{Catalog, Table},
    coordinator::state::shared::Core,
    env::signal::Signal,
    error::Result,
    rpc::calls,
    txn::Counts,
};
use std::{
    cell::{Cell, RefCell},
    rc::Weak,
    time::Duration,
};

/// From a core's first write to its telling the others.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// So many rows of a table must have changed before it is analyzed anew, as in PostgreSQL …
const CHANGED_ROWS: f64 = 50.0;
/// … and this part of them.
const CHANGED_PART: f64 = 0.1;

/// What a core knows of writes on all cores.
#[derive(Default)]
pub struct Live {
    totals: RefCell<HashMap<StorageId, Counts>>,
    /// The part of them that the statistics views have not taken.
    unreported: RefCell<HashMap<StorageId, Counts>>,
    /// The version of the statistics that were first seen with these totals.
    since: RefCell<HashMap<StorageId, (u64, Counts)>>,
    /// The storages that it has not issued were made while the node ran: all their rows were counted.
    first_header: RefCell<crate::catalog::Header>,
    /// The version of the catalog when the node started.
    started_with: Cell<u64>,
    generation: Cell<u64>,
    pub reported: Signal,
}

impl Live {
    /// Begins to count, from the catalog that the node starts with.
    pub fn start(&self, catalog: &Catalog) {
        self.first_header.replace(catalog.header().clone());
        self.started_with.set(catalog.version());
    }

    pub fn add(&self, counts: &[(StorageId, Counts)]) {
        let mut totals = self.totals.borrow_mut();
        for (storage, of_storage) in counts {
            totals.entry(*storage).or_default().add(*of_storage);
            self.unreported.borrow_mut().entry(*storage).or_default().add(*of_storage);
        }
        drop(totals);
        self.generation.update(|generation| generation + 1);
        self.reported.set();
    }

    /// Grows whenever counts arrive.
    pub fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Forgets the counts of the other storages.
    pub fn retain(&self, is_needed: impl Fn(StorageId) -> bool) {
        self.totals.borrow_mut().retain(|storage, _| is_needed(*storage));
        self.unreported.borrow_mut().retain(|storage, _| is_needed(*storage));
        self.since.borrow_mut().retain(|storage, _| is_needed(*storage));
    }

    /// The rows written since the last call.
    pub fn take_unreported(&self) -> Vec<(StorageId, Counts)> {
        self.unreported.take().into_iter().collect()
    }

    /// Rows written since the table was analyzed, or since the node started.
    fn changes(&self, catalog: &Catalog, table: &Table) -> Counts {
        let now = self.totals.borrow().get(&table.storage).copied().unwrap_or_default();
        let Some(found) = catalog.statistics(table) else { return now };
        let mut since = self.since.borrow_mut();
        // Statistics that the node started with know nothing of what was written since.
        let first = if found.version <= self.started_with.get() { Counts::default() } else { now };
        let (version, before) = since.entry(table.storage).or_insert((found.version, first));
        if *version != found.version {
            (*version, *before) = (found.version, now);
        }
        now.since(*before)
    }

    /// Rows of a table now; `None` if nobody has counted them.
    pub fn rows(&self, catalog: &Catalog, table: &Table) -> Option<f64> {
        let before = match catalog.statistics(table) {
            Some(found) => found.rows,
            None if !self.first_header.borrow().has_issued_storage(table.storage) => 0.0,
            None => return None,
        };
        let changes = self.changes(catalog, table);
        let counted = before + changes.inserted as f64 - changes.deleted as f64;
        // An empty table may have been filled a moment ago.
        (counted > 0.0 || catalog.statistics(table).is_some()).then_some(counted.max(0.0))
    }

    /// Whether a table has no statistics, or has doubled or halved since they were gathered.
    pub fn is_unlike_statistics(&self, catalog: &Catalog, table: &Table) -> bool {
        let counts = catalog.statistics(table).map(|found| found.rows).zip(self.rows(catalog, table));
        counts.is_none_or(|(then, now)| now >= 2.0 * then || then >= 2.0 * now)
    }

    /// Whether enough of a table has changed.
    pub fn is_due(&self, catalog: &Catalog, table: &Table) -> bool {
        let changed = self.changes(catalog, table).all() as f64;
        let rows = catalog.statistics(table).map_or(0.0, |found| found.rows);
        changed >= CHANGED_ROWS + CHANGED_PART * rows
    }
}

/// Tells all cores what was written on this one, for as long as it is there.
pub async fn report_row_counts(core: Weak<Core>) {
    loop {
        let Some(shard) = core.upgrade().map(|core| core.shard.clone()) else { return };
        shard.transactions().changed().wait().await;
        shard.env().sleep(REPORT_AFTER).await;
        if core.upgrade().is_none_or(|core| core.stopping.get()) {
            return;
        }
        if let Err(error) = shard.router().call_core(shard.id(), calls::ReportRowCounts).await {
            tracing::debug!(%error, "the row counts were not reported");
        }
    }
}

/// Has every core tell the others now, so that what is counted later was written later.
pub async fn tell_now(core: &Core) -> Result<()> {
    for target in core.shard.router().cores() {
        core.shard.router().call_core(target, calls::ReportRowCounts).await?;
    }
    Ok(())
}
