//! Reads the first keys of the whole table in order, at one snapshot.
//!
//! In a range table they lie side by side, and those that this core leads are read in place. All others take one call to each core.

use super::{
    RecordLayout,
    layout::decode_record,
    read::view_of,
    scan::{open, visit_rows},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key::{PREFIX_BYTES, successor},
        position::Intervals,
        time::Timestamp,
    },
    error::Result,
    kv::{Kv, Scan},
    rpc::calls::KeyValue,
};
use std::ops::Range;

/// The most rows that are asked for at once.
const PAGE_ROWS_MAX: usize = 8192;

/// The first keys from `from` on, `limit` at most, with their values. The table must not be a multi-leader table, and the node's
/// clock must have caught up.
pub async fn first(kv: &Kv, layout: &RecordLayout, from: &[u8], limit: usize) -> Result<Vec<KeyValue>> {
    let snapshot = kv.router().tablets().own().begin_snapshot();
    let mut found = Vec::with_capacity(limit.min(128));
    let mut rest = Some(layout.range(PartitionId(0), from, None));
    if layout.keyspace().partitioner().is_ordered() {
        while let Some(keys) = rest.clone().filter(|_| found.len() < limit) {
            let before = found.len();
            // After a failure the calls below find the leader, or the error.
            let Ok(Some(later)) = read_here(kv, layout, keys, snapshot.timestamp(), limit, &mut found).await else {
                found.truncate(before);
                break;
            };
            rest = Some(later).filter(|later| later.start < later.end);
        }
    }
    if let Some(rest) = rest.filter(|_| found.len() < limit) {
        let start = rest.start[PREFIX_BYTES..].to_vec();
        Box::pin(read_anywhere(kv, layout, start, snapshot.timestamp(), limit, &mut found)).await?;
    }
    Ok(found)
}

/// Reads the partition of a range table in which `keys` begin, and gives the keys behind it. `None` unless this core leads it.
async fn read_here(
    kv: &Kv,
    layout: &RecordLayout,
    keys: Range<Vec<u8>>,
    at: Timestamp,
    limit: usize,
    found: &mut Vec<KeyValue>,
) -> Result<Option<Range<Vec<u8>>>> {
    let (keyspace, (prefix, columns)) = (layout.keyspace(), keys.start.split_at(PREFIX_BYTES));
    let pid = keyspace.pid_at(columns);
    let (partition, bound) = (&keyspace.partitions()[pid], keyspace.end_of(pid));
    let Some(tablet) = kv.router().tablets().get(partition.tablet) else { return Ok(None) };
    let end = bound.map_or_else(|| keys.end.clone(), |bound| [prefix, bound].concat());
    let positions = || Ok(Intervals::between(&partition.start, bound));
    let scan = open(&tablet, layout, keys.start..end.clone(), at, positions).await?;
    let visit = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        found.len() < limit
    };
    visit_rows(&tablet, scan, |_| true, visit).await.map(|()| Some(end..keys.end))
}

async fn read_anywhere(
    kv: &Kv,
    layout: &RecordLayout,
    mut start: Vec<u8>,
    at: Timestamp,
    limit: usize,
    found: &mut Vec<KeyValue>,
) -> Result<()> {
    let mut scan = Scan {
        router: kv.router(),
        view: view_of(layout, at),
        keyspace: layout.keyspace(),
        table: layout.table(),
        index: IndexId::PRIMARY,
        partition_key: None,
        limit: (limit - found.len()).min(PAGE_ROWS_MAX),
        quorums: None,
        followers: None,
    };
    loop {
        let (rows, has_more) = scan.run(&start, None).await?;
        for ((_, row), _) in &rows {
            found.extend(decode_record(row)?.map(|(key, value)| (key.to_vec(), value.to_vec())));
            if found.len() == limit {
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
