//! Purges tombstones that are causally stable, and truncates the op log behind the slowest replica or at its quota.

use super::{
    batch::Batch,
    long_entries, oplog,
    replica::{Layout, Replica},
    state::{Kind, row_key, rows_between},
    writer::Work,
};
use crate::{
    base::{ids::StorageId, time::Timestamp},
    catalog::Catalog,
    error::Result,
    replication::multi::AppliedSet,
    storage::lsm::Cursor,
    txn::Broken,
};
use bytes::Bytes;
use std::rc::Rc;

/// Tombstones, or rows of the op log, that one commit removes.
const PAGE_ROWS: u32 = 1024;

/// Removes all that can go now.
pub(super) async fn run(replica: &Rc<Replica>) -> Result<()> {
    while is_due(replica).await? && replica.queue.submit(Work::Collect).await?.changed >= PAGE_ROWS {}
    Ok(())
}

/// Every commit advances the replica's promise, and with it the mark. So a higher mark alone is no reason for one.
async fn is_due(replica: &Rc<Replica>) -> Result<bool> {
    let (layout, catalog) = (replica.layout(), replica.transactions().catalog());
    let state = replica.state.borrow().clone();
    if state.logged_bytes > quota(replica, &layout)
        || !delivered(&state.logged, &layout).is_empty()
        || !replica.indexes.borrow().dropped(&catalog).is_empty()
    {
        return Ok(true);
    }
    let stable = stable(replica, &layout);
    for storage in state.tombstones.keys() {
        if purgeable(replica, &catalog, *storage, stable).0.next().await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The replica's share of the setting `op-log-bytes`.
fn quota(replica: &Replica, layout: &Layout) -> u64 {
    layout.topology.settings.op_log_bytes() / replica.host.replica_count.get().max(1) as u64
}

/// Those of some operations that all peers have.
fn delivered(operations: &AppliedSet, layout: &Layout) -> AppliedSet {
    layout.peers.iter().fold(operations.clone(), |all, peer| all.intersection(&peer.applied.borrow()))
}

fn stable(replica: &Replica, layout: &Layout) -> Timestamp {
    let state = replica.state.borrow();
    match replica.is_ready() && !layout.established.is_empty() {
        _ if Broken::PurgesEarly.is_selected(replica.host.broken) => state.promise,
        true => replica.stability.borrow().mark(&layout.peer_names(), state.promise).max(state.mark),
        false => state.mark,
    }
}

/// The queue of a storage's tombstones up to its purge mark, and that mark.
fn purgeable(replica: &Replica, catalog: &Catalog, storage: StorageId, stable: Timestamp) -> (Cursor, Timestamp) {
    let mark = if catalog.is_gone(storage) { Timestamp::MAX } else { replica.purge_mark(catalog, storage, stable) };
    let first = row_key(Kind::Tombstone, &[&storage.0.to_be_bytes()]);
    let last = [&first[..], &mark.0.to_be_bytes()].concat();
    (rows_between(replica.transactions().lsm(), first, &last), mark)
}

/// Removes one page, and returns the number of its rows.
pub(super) async fn page(batch: &mut Batch<'_>) -> Result<u32> {
    let (replica, layout, mut removed) = (batch.replica, batch.layout.clone(), 0);
    let dropped = replica.indexes.borrow().dropped(&batch.catalog);
    if !dropped.is_empty() {
        removed += long_entries::collect(batch, PAGE_ROWS).await?;
    }
    // They make the next page due for as long as they have markers.
    if removed < PAGE_ROWS {
        batch.indexes = dropped;
    }
    for run in delivered(&batch.state.logged, &layout).runs() {
        removed += oplog::truncate(batch, run, 0, PAGE_ROWS.saturating_sub(removed)).await?;
    }
    // A peer that lacks these is repaired from the Merkle tree.
    let logged = batch.state.logged.clone();
    for run in logged.runs() {
        removed += oplog::truncate(batch, run, quota(replica, &layout), PAGE_ROWS.saturating_sub(removed)).await?;
    }
    let stable = stable(replica, &layout);
    for storage in Vec::from_iter(batch.state.tombstones.keys().copied()) {
        let (mut queue, mark) = purgeable(replica, &batch.catalog, storage, stable);
        while removed < PAGE_ROWS && queue.next().await? {
            batch.state.mark = stable;
            // The record of a dropped table may be gone already.
            if !batch.purge(&Bytes::copy_from_slice(queue.value()), mark).await? {
                batch.changes.push((queue.key().to_vec(), None));
                batch.state.count_tombstone(storage, -1);
            }
            removed += 1;
        }
    }
    Ok(removed)
}
