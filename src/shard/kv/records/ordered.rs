//! Reads the first keys of the whole table in order, at one snapshot.
//!
//! In a range table they lie side by side, and those that this core leads are read in place. All others take one call to each core.

use super::{
    RecordLayout,
    found::Found,
    read::view_of,
    scan::{open, recycle},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, PartitionId},
        key::{PREFIX_BYTES, successor},
        position::Intervals,
        time::Timestamp,
    },
    error::Result,
    kv::{Kv, Scan},
    txn::Failure,
};
use std::ops::Range;

/// The most rows that are asked for at once.
const PAGE_ROWS_MAX: usize = 8192;
/// Bytes of rows between two looks at the clock. A row counts as having at least `ROW_BYTES_MIN`.
const BYTES_BETWEEN_YIELDS: usize = 16 << 10;
const ROW_BYTES_MIN: usize = 128;

/// The first keys from `from` on, `limit` at most, with their values. The table must not be a multi-leader table, and the node's
/// clock must have caught up.
pub async fn first(kv: &Kv, layout: &RecordLayout, from: &[u8], limit: usize) -> Result<Found> {
    let snapshot = kv.router().tablets().own().begin_snapshot();
    let mut found = Found::new(limit);
    let mut rest = Some(layout.range(PartitionId(0), from, None));
    if layout.keyspace().partitioner().is_ordered() {
        while let Some(keys) = rest.clone().filter(|_| found.room() > 0) {
            let room = found.room();
            // After a failure the calls below find the leader, or the error.
            let Ok(Some(later)) = read_here(kv, layout, keys, snapshot.timestamp(), &mut found).await else {
                found.restore(room);
                break;
            };
            rest = Some(later).filter(|later| later.start < later.end);
        }
    }
    if let Some(rest) = rest.filter(|_| found.room() > 0) {
        let start = rest.start[PREFIX_BYTES..].to_vec();
        boxed(read_anywhere(kv, layout, start, snapshot.timestamp(), &mut found)).await?;
    }
    Ok(found)
}

/// Reads the partition of a range table in which `keys` begin, and gives the keys behind it. `None` unless this core leads it.
async fn read_here(
    kv: &Kv,
    layout: &RecordLayout,
    keys: Range<Vec<u8>>,
    at: Timestamp,
    found: &mut Found,
) -> Result<Option<Range<Vec<u8>>>> {
    let (keyspace, (prefix, columns)) = (layout.keyspace(), keys.start.split_at(PREFIX_BYTES));
    let pid = keyspace.pid_at(columns);
    let (partition, bound) = (&keyspace.partitions()[pid], keyspace.end_of(pid));
    let Some(tablet) = kv.router().tablets().get(partition.tablet) else { return Ok(None) };
    let end = bound.map_or_else(|| keys.end.clone(), |bound| [prefix, bound].concat());
    let positions = || Ok(Intervals::between(&partition.start, bound));
    let mut scan = open(&tablet, layout, keys.start..end.clone(), at, positions).await?;
    let (error, mut bytes) = (|failure: Failure| tablet.error(failure), 0);
    let mut spare: Vec<&[u8]> = Vec::new();
    while found.room() > 0 && scan.next().await.map_err(error)? {
        found.push_row(scan.value())?;
        bytes += scan.value().len().max(ROW_BYTES_MIN);
        // A row has its key too, so the stored keys of its neighbours need not be put together.
        let mut rows = spare;
        scan.drain(found.room(), &mut rows).map_err(error)?;
        for row in &rows {
            found.push_row(row)?;
            bytes += row.len().max(ROW_BYTES_MIN);
        }
        spare = recycle(rows);
        if bytes >= BYTES_BETWEEN_YIELDS {
            bytes = 0;
            tablet.env().yield_if_needed().await;
        }
    }
    Ok(Some(end..keys.end))
}

async fn read_anywhere(
    kv: &Kv,
    layout: &RecordLayout,
    mut start: Vec<u8>,
    at: Timestamp,
    found: &mut Found,
) -> Result<()> {
    let mut scan = Scan {
        router: kv.router(),
        view: view_of(layout, at),
        keyspace: layout.keyspace(),
        table: layout.table(),
        index: IndexId::PRIMARY,
        partition_key: None,
        limit: found.room().min(PAGE_ROWS_MAX),
        quorums: None,
        followers: None,
    };
    loop {
        let (rows, has_more) = scan.run(&start, None).await?;
        for ((_, row), _) in &rows {
            found.push_row(row)?;
            if found.room() == 0 {
                return Ok(());
            }
        }
        let Some(((last, _), _)) = rows.last().filter(|_| has_more) else { return Ok(()) };
        start = successor(&last[PREFIX_BYTES..]);
        // Rows with a clustering key do not count, and there may be many.
        scan.limit = (2 * scan.limit).min(PAGE_ROWS_MAX);
        kv.router().env().yield_if_needed().await;
    }
}
