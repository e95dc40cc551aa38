//! Live row counts of tables.
//!
//! Every core counts the rows written on it. Some time after the first of them it tells all cores, so that each knows about
//! how many rows a table has now: those that ANALYZE found and what came and went since. Counts are lost at a restart.

use crate::{
    base::{boxed::boxed, hash::HashMap, ids::StorageId},
    catalog::{Catalog, Table},
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ask_all_cores},
    },
    env::signal::Signal,
    error::Result,
    rpc::calls,
    shard::row_counts,
    txn::Counts,
};
use std::{
    cell::{Cell, RefCell},
    rc::Weak,
    time::Duration,
};

/// From a core's first write to its telling the others.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// A large cluster waits so long for each of its cores, which bounds the rate at which a core gets reports.
const REPORT_AFTER_PER_CORE: Duration = Duration::from_millis(50);
/// So many rows of a table must have changed before it is analyzed anew, as in PostgreSQL …
const CHANGED_ROWS: f64 = 50.0;
/// … and this part of them.
const CHANGED_PART: f64 = 0.1;
/// Up to so many deletes beyond a table's known rows still mean that it is empty.
const UNKNOWN_DELETES_MAX: f64 = 1000.0;

/// The rows of a table that had so many. Inserts that are reported while ANALYZE runs count neither in its result nor after it. Many
/// deletes beyond the known rows show that, and an estimate of no rows would make every statement scan the whole table.
pub fn rows_after(before: f64, changes: Counts) -> f64 {
    let counted = before + changes.inserted as f64 - changes.deleted as f64;
    if counted < -UNKNOWN_DELETES_MAX { -counted } else { counted.max(0.0) }
}

/// Whether statistics that found so many rows are outdated once so many have changed.
pub fn is_large_change(changed: f64, rows: f64) -> bool {
    changed >= CHANGED_ROWS + CHANGED_PART * rows
}

/// What a core knows of writes on all cores.
#[derive(Default)]
pub struct Live {
    totals: RefCell<HashMap<StorageId, Counts>>,
    is_in_cluster: Cell<bool>,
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
    pub fn start(&self, catalog: &Catalog, is_in_cluster: bool) {
        self.is_in_cluster.set(is_in_cluster);
        self.first_header.replace(catalog.header().clone());
        self.started_with.set(catalog.version());
    }

    pub fn add(&self, catalog: &Catalog, counts: &[(StorageId, Counts)]) {
        for (storage, of_storage) in counts {
            // Statistics that no statement has used yet do not include these rows either.
            if let Some(table) = catalog.table_of_storage(*storage) {
                self.since_statistics(catalog, table);
            }
            self.totals.borrow_mut().entry(*storage).or_default().add(*of_storage);
        }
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
        self.since.borrow_mut().retain(|storage, _| is_needed(*storage));
    }

    /// The writes that count for estimates: see [`row_counts::small_rows_max`].
    fn changes(&self, catalog: &Catalog, table: &Table) -> Counts {
        let counts = self.since_statistics(catalog, table);
        if !self.is_in_cluster.get() && !table.is_multi() {
            return counts;
        }
        let found = catalog.statistics(table).map(|found| &**found);
        let most = found.map_or(0.0, |found| found.rows) + counts.inserted.saturating_sub(counts.deleted) as f64;
        if most > row_counts::small_rows_max(found) { counts } else { Counts::default() }
    }

    /// Rows written since the table was analyzed, or since the node started.
    fn since_statistics(&self, catalog: &Catalog, table: &Table) -> Counts {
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
        let counted = rows_after(before, changes);
        // An empty table may have been filled a moment ago.
        (counted > 0.0 || catalog.statistics(table).is_some()).then_some(counted)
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
        is_large_change(changed, rows)
    }
}

/// Tells all cores what was written on this one, for as long as it is there.
pub async fn report_row_counts(core: Weak<Core>) {
    loop {
        let Some(shard) = core.upgrade().map(|core| core.shard.clone()) else { return };
        shard.transactions().changed().wait().await;
        shard.env().sleep(REPORT_AFTER).await;
        if let Some(rest) = (REPORT_AFTER_PER_CORE * row_counts::seats(&shard).len() as u32).checked_sub(REPORT_AFTER) {
            shard.env().sleep(rest).await;
        }
        match core.upgrade().filter(|core| !core.stopping.get()) {
            Some(core) => core.activity.add_writes(shard.transactions().changed().take()),
            None => return,
        }
        boxed(row_counts::report(&shard)).await;
    }
}

/// Has every core tell the others now. A cluster does without the nodes that do not answer.
pub async fn tell_now(core: &Core) -> Result<()> {
    if core.shard.router().has_other_nodes() {
        boxed(ask_all_cores(core, &core.shard.control().topology(), ANSWER_MAX, || calls::ReportRowCounts)).await;
        return Ok(());
    }
    for target in core.shard.router().cores() {
        core.shard.router().call_core(target, calls::ReportRowCounts).await?;
    }
    Ok(())
}
