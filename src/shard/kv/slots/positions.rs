//! The positions that clients ask for.
//!
//! [`position`] is fresh each time, so a slot never reaches the next one. [`end_of_stream`] is that of the last commit. Each tree
//! knows its own in memory, and only an upper bound after it was opened. Replicas can therefore disagree, and a row of the system
//! tablet has the last answer, so that none goes back.

use super::rows::{SlotTable, decode, put};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        features::Feature,
        ids::{PartitionId, TabletId},
        join::try_join_all,
        key::{self, system::LAST_END},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{SYSTEM_STORAGE, system_tablet},
    cluster::Mode,
    error::{Error, Result},
    kv::{Kv, outcomes::with_retries},
    rpc::calls,
    txn::Snapshot,
};
use std::time::Duration;

/// How long a position waits for a tablet's leader. An election is over sooner.
const TABLET_WAIT_MAX: Duration = Duration::from_secs(3);

/// A timestamp at or after every acknowledged commit. Later commits may lie below it too.
pub fn present(kv: &Kv) -> Boxed<'_, Result<Timestamp>> {
    boxed(async move {
        with_retries(kv, async || kv.catch_up().await).await?;
        Ok(kv.router().tablets().clock().next())
    })
}

/// A position at or after every acknowledged commit, and before every later one.
pub fn position(kv: &Kv) -> Boxed<'_, Result<Timestamp>> {
    boxed(async move {
        let position = present(kv).await?;
        seal(kv, position).await.map(|_| position)
    })
}

/// A position before every later commit, and at or after those up to `present`, which this node's clock has reached. It stands still
/// without commits, so a slot can reach it. It is not before the first position of any slot.
pub fn end_of_stream(kv: &Kv, present: Timestamp) -> Boxed<'_, Result<Timestamp>> {
    boxed(async move {
        if !kv.router().is_enabled(Feature::ExactChanges) {
            return position(kv).await;
        }
        let last_commit = last_commit(kv, present).await?;
        with_retries(kv, async || raise_end(kv, last_commit).await).await
    })
}

/// The latest answer of [`end_of_stream`] on any node.
pub fn last_end_of_stream(kv: &Kv) -> Boxed<'_, Result<Timestamp>> {
    boxed(with_retries(kv, async move || stored_end(&mut SlotTable::open(kv).await?).await))
}

async fn last_commit(kv: &Kv, until: Timestamp) -> Result<Timestamp> {
    let router = kv.router();
    let (catalog, topology) = (router.catalog(), router.topology());
    let mut tablets = catalog.tablets();
    tablets.retain(|tablet| topology.pool_of(*tablet).mode == Mode::Raft);
    tablets.insert(system_tablet(&catalog));
    let ask = |tablet: TabletId| async move {
        let answer = router.env().timeout(TABLET_WAIT_MAX, router.call(tablet, calls::FindLastCommit { until })).await;
        answer.ok_or_else(|| unanswered(tablet))?.map_err(|error| unanswered(tablet).with_cause(error))
    };
    let commits = try_join_all(tablets.into_iter().map(|tablet| Box::pin(ask(tablet))).collect()).await?;
    // Clients take 0/0 for no position. Beyond `until`, tablets may still commit below the last commit of another.
    Ok(commits.into_iter().fold(Timestamp::MIN.next(), Timestamp::max).min(until))
}

async fn raise_end(kv: &Kv, last_commit: Timestamp) -> Result<Timestamp> {
    let mut table = SlotTable::open(kv).await?;
    let stored = stored_end(&mut table).await?;
    // Debezium stores the answer as its offset, and refuses one below the `restart_lsn` of its slot.
    let end = table.all().await?.iter().map(|slot| slot.created).fold(last_commit.max(stored), Timestamp::max);
    if end > stored {
        table.commit(vec![put(end_key(), &end)?]).await?;
    }
    Ok(end)
}

async fn stored_end(table: &mut SlotTable<'_>) -> Result<Timestamp> {
    table.row(end_key()).await?.map_or(Ok(Timestamp::MIN), |row| decode(&row))
}

fn end_key() -> Vec<u8> {
    key::prefix(SYSTEM_STORAGE, LAST_END, PartitionId(0)).to_vec()
}

/// A current snapshot below which no later write commits. A slot that began at any other could skip such a write.
pub(super) fn sealed_snapshot(kv: &Kv) -> Boxed<'_, Result<Snapshot>> {
    boxed(async move {
        kv.catch_up().await?;
        // No two slots get the same position.
        kv.router().tablets().clock().next();
        let snapshot = kv.router().tablets().own().begin_snapshot();
        snapshot.note_sealed(seal(kv, snapshot.timestamp()).await?);
        Ok(snapshot)
    })
}

/// Seals the tablets that streams read, or fails. Returns the others that stay unsealed.
async fn seal(kv: &Kv, at: Timestamp) -> Result<Vec<TabletId>> {
    let (router, seals) = (kv.router(), kv.control().seals());
    let mut unsealed = seals.seal_at(at).await?;
    let (used, topology) = (router.catalog().tablets(), router.topology());
    let is_streamed = |tablet: &mut TabletId| used.contains(tablet) && topology.pool_of(*tablet).mode == Mode::Raft;
    let streamed = Vec::from_iter(unsealed.extract_if(.., is_streamed));
    let Some(&tablet) = streamed.first() else { return Ok(unsealed) };
    match router.env().timeout(TABLET_WAIT_MAX, seals.seal_tablets(at, streamed.into_iter())).await {
        Some(Ok(())) => Ok(unsealed),
        _ => Err(unanswered(tablet)),
    }
}

fn unanswered(tablet: TabletId) -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, format!("tablet {tablet} does not answer"))
        .with_hint("A position needs all Raft tablets. Try again when `distdb status` shows them available.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_end_does_not_move_itself() {
        assert!(key::is_bookkeeping(&end_key()));
        assert!(!key::is_bookkeeping(&crate::catalog::SYSTEM_PREFIX));
    }
}
