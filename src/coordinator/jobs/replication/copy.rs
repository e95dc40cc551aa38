//! One attempt to fill a replacement, in rounds. Each round copies the changes of the rows that it has, and then further rows.
//! It ends with a checkpoint, from which any node can resume the attempt.

use super::{
    definition,
    source::{self, Source},
    target::Target,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, TableId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{
        Catalog,
        replacement::{self, Checkpoint},
    },
    cluster::JobId,
    coordinator::{
        jobs::{catalog_transaction::CatalogTransaction, change_catalog},
        state::shared::Core,
    },
    error::{Error, Result},
    tablet::transfers::Meter,
    txn::Snapshot,
};
use std::{rc::Rc, time::Duration};

/// How long a round copies further rows. Garbage collection is held back for about twice that.
const ROUND: Duration = Duration::from_secs(30);
/// The switch follows a round that took no longer, or so many rounds after the last row.
const LAST_ROUND_MAX: Duration = Duration::from_secs(1);
const ROUNDS_AT_END_MAX: usize = 5;
/// A copy that completes no round for so long is given up, so that it does not hold back garbage collection.
const STALLED_MAX: Duration = Duration::from_secs(15 * 60);
/// A checkpoint is left out rather than wait longer for open schema changes.
const CHECKPOINT_WAIT_MAX: Duration = Duration::from_millis(250);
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
    /// When the last checkpoint was saved, and the bytes that were copied by then.
    saved: Option<(Duration, u64)>,
    rounds_at_end: usize,
}

impl TableCopy {
    /// Resumes at the checkpoint of the replacement `id`, unless that has the version `given_up` or no longer fits the table.
    /// Otherwise empties the replacement, and gives it the table's current definition.
    pub async fn begin(core: &Rc<Core>, id: TableId, given_up: Option<u32>) -> Result<TableCopy> {
        let claiming = |catalog: &mut Catalog| Ok((claim(core, catalog, id, given_up)?, catalog.version() + 1));
        let ((target, checkpoint), version) = change_catalog(core, claiming).await?;
        let (is_first, mut sources) = (checkpoint.is_none(), Source::all(core, &target)?);
        if let Some(checkpoint) = checkpoint {
            sources.iter_mut().zip(checkpoint.positions).for_each(|(source, position)| source.resume(position));
            tracing::info!(table = target.table.name, "a change of replication resumes at its checkpoint");
        }
        let left = source::estimate(core, &target).await.map(|all| all.saturating_sub(copied_bytes(&sources)));
        Ok(TableCopy {
            meter: core.shard.tablets().transfers().begin(core.shard.env(), JobId::Table(target.table.id), left),
            sources,
            unannounced: (is_first && target.table.is_multi()).then_some(version),
            target,
            snapshot: core.shard.begin_snapshot(),
            advanced_at: core.shard.env().now(),
            saved: None,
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
    pub async fn round(&mut self, core: &Rc<Core>) -> Result<bool> {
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
        let (ended, bytes) = (env.now(), copied_bytes(&self.sources));
        // Also without further rows, since the old checkpoint holds back garbage collection.
        if self.saved.is_none_or(|(at, saved)| saved != bytes || ended >= at + ROUND) {
            match boxed(self.save_checkpoint(core)).await {
                Ok(()) => self.saved = Some((ended, bytes)),
                Err(error) => tracing::debug!(%error, "a change of replication keeps its last checkpoint"),
            }
        }
        if !self.sources.iter().all(Source::has_copied_rows) {
            return Ok(false);
        }
        self.rounds_at_end += 1;
        Ok(ended <= began + LAST_ROUND_MAX || self.rounds_at_end > ROUNDS_AT_END_MAX)
    }

    /// Follows a complete round: no page may be unwritten.
    async fn save_checkpoint(&self, core: &Rc<Core>) -> Result<()> {
        let checkpoint = Checkpoint {
            fingerprint: self.target.fingerprint(core)?,
            snapshot: self.snapshot.timestamp(),
            free_stamp: self.target.stamps_end,
            epochs: Vec::from_iter(self.target.epochs.borrow().iter().map(|(tablet, epoch)| (*tablet, *epoch))),
            positions: self.sources.iter().map(Source::position).collect(),
        };
        let mut transaction = CatalogTransaction::begin(core, CHECKPOINT_WAIT_MAX).await?;
        let catalog = transaction.catalog_mut()?;
        self.target.check_current(core, catalog)?;
        replacement::edit(catalog, self.target.hidden.id, |change| change.checkpoint = Some(checkpoint));
        transaction.commit().await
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

fn copied_bytes(sources: &[Source]) -> u64 {
    sources.iter().map(|source| source.copied_bytes).sum()
}

/// Shuts out all earlier runners. Gives the checkpoint if the replacement keeps its rows.
fn claim(
    core: &Core,
    catalog: &mut Catalog,
    id: TableId,
    given_up: Option<u32>,
) -> Result<(Target, Option<Checkpoint>)> {
    let router = core.shard.router();
    let own = replacement::pending(catalog).find(|it| it.hidden.id == id && it.change.runner == router.node());
    let (hidden, change) = own.map(|it| (it.hidden.clone(), it.change.clone())).ok_or_else(outdated)?;
    let table = catalog.table(change.table).cloned().ok_or_else(outdated)?;
    definition::check_indexes_built(&table)?;
    let mut changed = definition::changed(catalog, &table, hidden.multi.as_ref())?;
    if let Some(checkpoint) = change.checkpoint.filter(|_| given_up != Some(hidden.version)) {
        let mut target = Target::new(core, catalog, table.clone(), id, checkpoint.free_stamp)?;
        if target.fingerprint(core)? == checkpoint.fingerprint {
            replacement::resume(catalog, &hidden, Checkpoint { free_stamp: target.stamps_end, ..checkpoint.clone() });
            target.hidden = catalog.table(id).cloned().ok_or_else(outdated)?;
            target.epochs.borrow_mut().extend(checkpoint.epochs.iter().copied());
            return Ok((target, Some(checkpoint)));
        }
    }
    (changed.keyspace, changed.is_auto) = (hidden.keyspace, hidden.is_auto);
    definition::place_indexes(catalog, &core.shard.control().topology(), &mut changed, Some(&*hidden))?;
    if changed.is_multi() && router.network().is_none() {
        // The copy bypasses a single node's replicas (`target.rs`), so they must build their indexes after it.
        (changed.indexes, changed.next_index) = (Vec::new(), IndexId(1));
    }
    let makes_records = changed.is_multi() && !table.is_multi();
    let first_stamp = if makes_records { core.shard.tablets().multi().stamp()? } else { Timestamp::MIN };
    replacement::stage(catalog, id, &changed, router.node());
    Ok((Target::new(core, catalog, table, id, first_stamp)?, None))
}
