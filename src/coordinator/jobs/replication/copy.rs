//! One attempt to fill a replacement, in rounds. Each round copies the changes of the rows that it has, and then further rows.

use super::{
    definition,
    source::{self, Source},
    target::Target,
};
use crate::{
    base::{
        ids::{IndexId, TableId},
        join::join_all,
        sqlstate::SqlState,
    },
    catalog::{Catalog, Table, replacement},
    cluster::JobId,
    coordinator::{jobs::change_catalog, state::shared::Core},
    error::{Error, Result},
    tablet::transfers::Meter,
    txn::Snapshot,
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How long a round copies further rows. Garbage collection is held back for about twice that.
const ROUND: Duration = Duration::from_secs(30);
/// The switch follows a round that took no longer, or so many rounds after the last row.
const LAST_ROUND_MAX: Duration = Duration::from_secs(1);
const ROUNDS_AT_END_MAX: usize = 5;
/// A copy that completes no round for so long is given up, so that it does not hold back garbage collection.
const STALLED_MAX: Duration = Duration::from_secs(15 * 60);
/// Tablets whose changes, and whose further rows, are read at the same time.
const CHANGE_READERS: usize = 16;
const ROW_READERS: usize = 2;

/// The error of a step whose attempt has to start over, or whose job has ended.
pub(super) fn outdated() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the table or its partitions have changed during the copy")
}

/// The progress of an attempt.
pub(super) struct TableCopy {
    pub target: Target,
    sources: Vec<Source>,
    meter: Rc<Meter>,
    /// The version of the catalog that began the attempt, until the replicas of a multi-leader table are known to have it.
    unannounced: Option<u64>,
    /// Keeps the deletions that the next round must see.
    snapshot: Snapshot,
    advanced_at: Duration,
    rounds_at_end: usize,
}

impl TableCopy {
    /// Empties the replacement `id`, and gives it the table's current definition.
    pub async fn begin(core: &Rc<Core>, id: TableId) -> Result<TableCopy> {
        let (catalog, table) = change_catalog(core, |catalog| restage(core, catalog, id)).await?;
        let hidden = catalog.table(id).cloned().ok_or_else(outdated)?;
        let keyspace = catalog.keyspace(table.keyspace).cloned().ok_or_else(outdated)?;
        let target = Target::new(table, keyspace, hidden);
        let bytes = source::estimate(core, &target).await;
        Ok(TableCopy {
            meter: core.shard.tablets().transfers().begin(core.shard.env(), JobId::Table(target.table.id), bytes),
            sources: Source::all(core, &target)?,
            unannounced: target.table.is_multi().then_some(catalog.version() + 1),
            target,
            snapshot: core.shard.begin_snapshot(),
            advanced_at: core.shard.env().now(),
            rounds_at_end: 0,
        })
    }

    /// False if the attempt has to start over.
    pub fn may_go_on(&self, core: &Core) -> bool {
        core.shard.env().now() < self.advanced_at + STALLED_MAX
            && self.target.check_current(core, &core.shard.catalog()).is_ok()
            && self.sources.iter().all(|source| source.may_go_on(core))
    }

    /// Tells whether the switch is due.
    pub async fn round(&mut self, core: &Core) -> Result<bool> {
        if let Some(version) = self.unannounced {
            source::fence(core, &self.target, version).await?;
            self.unannounced = None;
        }
        let (env, began) = (core.shard.env(), core.shard.env().now());
        self.copy_changes(core, true).await?;
        let (target, meter, until) = (&self.target, &*self.meter, env.now() + ROUND);
        for some in self.sources.chunks_mut(ROW_READERS) {
            let copies = some.iter_mut().map(|source| Box::pin(source.copy_rows(core, target, meter, until)));
            join_all(copies.collect()).await.into_iter().collect::<Result<()>>()?;
        }
        if !self.sources.iter().all(Source::has_copied_rows) {
            return Ok(false);
        }
        self.rounds_at_end += 1;
        Ok(env.now() <= began + LAST_ROUND_MAX || self.rounds_at_end > ROUNDS_AT_END_MAX)
    }

    /// Brings the copied rows up to date with all that was acknowledged before this call. It may be dropped at any point.
    pub async fn copy_changes(&mut self, core: &Core, is_paced: bool) -> Result<()> {
        core.shard.control().catch_up().await?;
        let snapshot = core.shard.begin_snapshot();
        let (target, at) = (&self.target, snapshot.timestamp());
        for some in self.sources.chunks_mut(CHANGE_READERS) {
            let copies = some.iter_mut().map(|source| Box::pin(source.copy_changes(core, target, at, is_paced)));
            join_all(copies.collect()).await.into_iter().collect::<Result<()>>()?;
        }
        drop(std::mem::replace(&mut self.snapshot, snapshot));
        self.advanced_at = core.shard.env().now();
        Ok(())
    }
}

/// Gives the changed catalog, and the table that the replacement is for.
fn restage(core: &Core, catalog: &mut Catalog, id: TableId) -> Result<(Catalog, Arc<Table>)> {
    let router = core.shard.router();
    let own = replacement::pending(catalog).find(|it| it.hidden.id == id && it.change.runner == router.node());
    let own = own.ok_or_else(outdated)?;
    let table = catalog.table(own.change.table).cloned().ok_or_else(outdated)?;
    definition::check_indexes_built(&table)?;
    let mut changed = definition::changed(catalog, &table, own.hidden.multi.as_ref())?;
    changed.keyspace = own.hidden.keyspace;
    if changed.is_multi() && router.network().is_none() {
        // The copy bypasses a single node's replicas (`target.rs`), so they must build their indexes after it.
        (changed.indexes, changed.next_index) = (Vec::new(), IndexId(1));
    }
    replacement::stage(catalog, id, &changed, router.node());
    Ok((catalog.clone(), table))
}
