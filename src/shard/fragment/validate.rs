//! Validates the reads of a serializable transaction at its commit timestamp (`kv/transaction/serializable.rs`), and reads
//! after a lock (`kv/transaction/after_lock.rs`).
//!
//! Unlike `reread.rs` it has no bound on the rows, and does not wait for the transaction's own pending writes.

use super::{
    owner::TabletContext,
    reread::{has_uncommitted_keyspace, is_outdated},
    source::Source,
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key,
        limits::BATCH_ROWS,
        row,
    },
    error::Result,
    rpc::{Reread, calls::ValidateCommit},
    sql::{
        execute::{self, Executor},
        expr::{Context, predicate},
        plan::{Scan, first_rows::rows_used},
    },
    storage::lsm::Direction,
    txn::ReadView,
};
use std::{ops::Bound, sync::Arc};
use xxhash_rust::xxh3::Xxh3;

/// How many rows beyond a LIMIT are compared, since the query may have passed over some.
const ROWS_BEYOND_LIMIT: usize = 256;

/// The snapshot and the commit timestamp, both without the transaction's own writes.
type Views = [ReadView; 2];

/// Whether the reads give the same in both views. With `stops_early` only the first rows count of a scan under a LIMIT.
pub(super) async fn validate(tablet: TabletContext, call: ValidateCommit, stops_early: bool) -> Result<bool> {
    tablet.transactions.sequencer().saw(call.to);
    tablet.read_barrier().await?;
    let views = [call.from, call.to].map(|at| ReadView { transaction: Some(call.transaction), ..ReadView::at(at) });
    for read in &call.reads {
        match read {
            Reread::Key(key) if !is_same_value(&tablet, key, views).await? => return Ok(false),
            Reread::Key(_) => {}
            Reread::Scans { plan, context } => {
                let executor = Executor::new(plan, context.clone())?;
                // The coordinator has sent the scans of other sources to their own tablets.
                for source in executor.sources() {
                    if let execute::Source::Scan(scan) = source
                        && !is_same_scan(&tablet, scan, context, views, (rows_used(plan, context), stops_early)).await?
                    {
                        return Ok(false);
                    }
                }
            }
        }
        tablet.env().yield_if_needed().await;
    }
    for storage in call.storages {
        if !is_same_storage(&tablet, storage, views).await? {
            return Ok(false);
        }
    }
    tablet.recheck_lease().await.map(|()| true)
}

async fn is_same_value(tablet: &TabletContext, key: &[u8], [before, after]: Views) -> Result<bool> {
    let catalog = tablet.fragments.catalog();
    // A table or index that the committed catalog does not have yet is the transaction's own.
    if catalog.is_older_than_key(key) {
        return Ok(true);
    }
    let Some((keyspace, position)) = catalog.position_of_key(key) else { return Ok(false) };
    let owned = tablet.owned_throughout(keyspace.id, [before, after]).await?;
    Ok(owned.is_some_and(|owned| owned.contains(&position))
        && tablet.value_at(&before, key).await? == tablet.value_at(&after, key).await?)
}

async fn is_same_scan(
    tablet: &TabletContext,
    scan: &Scan,
    context: &Arc<Context>,
    views: Views,
    (used, stops_early): (usize, bool),
) -> Result<bool> {
    let catalog = tablet.fragments.catalog();
    if catalog.table_of_storage(scan.table.storage).is_none() || has_uncommitted_keyspace(&catalog, scan) {
        return Ok(!is_outdated(&catalog, scan));
    }
    let owned = tablet.owned_throughout(scan.keyspace(), views).await?;
    let Some(positions) = owned else { return Ok(false) };
    let wanted =
        if stops_early && scan.first_rows < BATCH_ROWS { used.min(scan.first_rows + ROWS_BEYOND_LIMIT) } else { used };
    let mut digests = [0; 2];
    for (view, digest) in views.into_iter().zip(&mut digests) {
        // A digest, since the same rows may come in other batches.
        let mut source = Source::new(tablet.clone(), scan.clone(), &positions, context, view)?;
        let (mut hasher, mut bytes, mut left) = (Box::new(Xxh3::new()), Vec::new(), wanted);
        while left > 0
            && let Some(batch) = source.next().await?
        {
            let matching = || scan.filter.as_ref().map(|filter| predicate(filter, &batch, context)).transpose();
            // The condition may fail on rows that the query has not come to. All of these count as read.
            let mask = tablet.env().run_preemptible(matching).await.ok().flatten();
            // They may not have passed it, so they do not bring the limit nearer.
            let is_known = mask.is_some() || scan.filter.is_none();
            let matching = (0..batch.rows).filter(|number| mask.as_ref().is_none_or(|mask| mask[*number]));
            bytes.clear();
            for number in matching.take(if is_known { left } else { batch.rows }) {
                row::encode_batch_row(0, &batch.columns, number, &mut bytes);
                left -= usize::from(is_known);
            }
            hasher.update(&bytes);
            tablet.env().yield_if_needed().await;
        }
        *digest = hasher.digest128();
    }
    // Only now: the scans may have waited for the commit of a schema change.
    Ok(digests[0] == digests[1] && !is_outdated(&tablet.fragments.catalog(), scan))
}

/// Whether both views have the same versions of all rows of a table.
async fn is_same_storage(tablet: &TabletContext, storage: StorageId, [before, after]: Views) -> Result<bool> {
    let Some(keyspace) = tablet.fragments.catalog().table_of_storage(storage).map(|table| table.keyspace) else {
        return Ok(false);
    };
    if tablet.owned_throughout(keyspace, [before, after]).await?.is_none() {
        return Ok(false);
    }
    let first = |index| key::prefix(storage, index, PartitionId(0)).to_vec();
    let rows = (Bound::Included(first(IndexId::PRIMARY)), Bound::Excluded(first(IndexId(IndexId::PRIMARY.0 + 1))));
    let mut before = tablet.transactions.scan(before, rows.clone(), Direction::Forward).await;
    let mut after = tablet.transactions.scan(after, rows, Direction::Forward).await;
    loop {
        let has_row = before.next().await.map_err(|failure| tablet.error(failure))?;
        if has_row != after.next().await.map_err(|failure| tablet.error(failure))? {
            return Ok(false);
        }
        if !has_row || before.key() != after.key() || before.value() != after.value() {
            return Ok(!has_row);
        }
        tablet.env().yield_if_needed().await;
    }
}
