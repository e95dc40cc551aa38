//! Runs a write program on the few rows whose primary keys have a given prefix, all in one partition.
//!
//! Like a fragment, it reads the rows at a snapshot and then writes them, which locks them and checks for newer versions. It gives up
//! at a conflict, and the caller rolls it back: only the general plan waits for rows in key order (`coordinator/dml/lock_order.rs`).
//!
//! Under READ COMMITTED the tablet can choose that snapshot instead of the oracle. After the read barrier, every acknowledged change
//! of the range is either applied, and so at or below the tablet's clock, or pending. A pending one may get any later timestamp, so
//! the program then gives up. The statement reads nothing else, and no later one inherits the snapshot.

use super::row_change::Run;
use crate::{
    base::{
        key::{PREFIX_BYTES, prefix_end},
        position::Intervals,
        time::Timestamp,
        value::Value,
        write::Write,
    },
    catalog::{Catalog, Keyspace, Table},
    rpc::batch::ChangedRows,
    sql::program::change::{Applied, PREFIX_ROWS_MAX},
    storage::lsm::Direction,
    tablet::{Tablet, reads::REPLY_BYTES},
    txn::{Failure, ReadView, Scan, TableUse, Writer, is_interrupted},
};
use std::{ops::Bound, time::Duration};

/// The partition of all rows whose user keys begin with `prefix`, if they have only one. In a hash table the prefix must contain
/// the partition key.
pub fn partition_of(keyspace: &Keyspace, table: &Table, prefix: &[u8]) -> Option<usize> {
    if !keyspace.partitioner().is_ordered() {
        return Some(keyspace.pid_at(&keyspace.partitioner().position_of_key(table, prefix)?));
    }
    let columns = prefix.get(PREFIX_BYTES..)?;
    let pids = keyspace.pids_between(columns, prefix_end(columns).as_deref());
    (pids.len() == 1).then_some(pids.start)
}

fn positions_of(catalog: &Catalog, run: &Run) -> Option<Intervals> {
    let keyspace = catalog.keyspace(run.change.table.keyspace)?;
    let pid = partition_of(keyspace, &run.change.table, &run.key)?;
    Some(Intervals::between(&keyspace.partitions()[pid].start, keyspace.end_of(pid)))
}

/// Changes the rows that `view` shows, or with `is_latest` the latest ones. After `None` the general plan must run.
pub(super) async fn change(
    tablet: &Tablet,
    run: &Run,
    (writer, tables): (Writer, &[TableUse]),
    (mut view, is_latest): (ReadView, bool),
) -> Result<Option<ChangedRows>, Failure> {
    let (transactions, keyspace) = (&tablet.transactions, run.change.table.keyspace);
    transactions.admit(&writer, tables).await?;
    let positions = transactions.with_catalog(|catalog| positions_of(catalog, run));
    let Some((positions, end)) = positions.zip(prefix_end(&run.key)) else { return Ok(None) };
    let range = (Bound::Included(run.key.clone()), Bound::Excluded(end));
    let confirmed = view.snapshot;
    if is_latest {
        view.snapshot = transactions.move_to_now(&writer)?;
        if !transactions.is_settled(&range, view.snapshot) {
            return Ok(None);
        }
    }
    // The latest rows may have moved to another tablet later than this one's clock.
    for snapshot in [view.snapshot].into_iter().chain(is_latest.then_some(Timestamp::MAX)) {
        // The partition is that of this core's catalog. Only the general plan can tell whether the caller's is outdated.
        if transactions.check_scan(&ReadView { snapshot, ..view }, keyspace, &positions).await.is_err() {
            return Ok(None);
        }
    }
    let scan = transactions.scan(view, range, Direction::Forward).await;
    let Some((changed, writes)) = apply(tablet, run, scan).await? else { return Ok(None) };
    if is_latest && tablet.is_replicated() {
        // A successor may have committed below a decision that only this leader has applied (`probe/mod.rs`).
        if transactions.has_unreplicated_commit_after(confirmed) {
            tablet.read_barrier().await?;
        }
        transactions.check_leads()?;
    }
    if !writes.is_empty() {
        let writer = Writer { patience: Some(Duration::ZERO), ..writer };
        match transactions.write(&writer, writes, tables).await {
            Err(Failure::Error(error)) if error.is_stale_snapshot() && !is_interrupted(&error) => return Ok(None),
            written => written?,
        }
    }
    Ok(Some(changed))
}

/// The result and the writes for the rows of a scan, unless they are too many or too long.
async fn apply(tablet: &Tablet, run: &Run, mut scan: Scan) -> Result<Option<(ChangedRows, Vec<Write>)>, Failure> {
    let (mut changed, mut writes, mut bytes) = (ChangedRows::default(), Vec::new(), 0);
    for _ in 0..=PREFIX_ROWS_MAX {
        if !scan.next().await? {
            return Ok(Some((changed, writes)));
        }
        let mut own = Vec::new();
        match run.apply_to((scan.key(), scan.value()), &mut own) {
            Applied::Changed(returned) => {
                bytes += returned.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum::<usize>();
                bytes += own.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum::<usize>();
                changed.count += 1;
                changed.returned.extend(returned);
                writes.extend(own);
            }
            Applied::Unchanged => {}
            Applied::GaveUp => break,
        }
        if bytes > REPLY_BYTES {
            break;
        }
        tablet.env().yield_if_needed().await;
    }
    Ok(None)
}
