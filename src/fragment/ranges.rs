//! From the bounds of a scan to ranges of stored keys on this core.
//!
//! A range never reaches over a bucket.

use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key,
        position::Intervals,
    },
    catalog::{Partitioner, Table},
    error::{Error, Result},
    sql::{
        expr::Context,
        plan::{Bound as PlanBound, Scan},
        spans::{KeyColumn, Range, check_room, key_columns, spans},
    },
};
use std::ops::Bound;

/// The ranges of a scan at some positions of its keyspace: bucket by bucket, and within each in the scan's direction.
pub fn ranges(scan: &Scan, partitioner: &Partitioner, positions: &Intervals, context: &Context) -> Result<Vec<Range>> {
    let columns = key_columns(&scan.table, scan.index)?;
    let Some(spans) = spans(&scan.bounds, &columns, context)? else { return Ok(Vec::new()) };
    let equalities = scan.bounds.iter().take_while(|bound| !matches!(bound, PlanBound::Range { .. })).count();
    let is_placed = placing_columns(&scan.table, scan.index, &columns).is_some_and(|count| equalities >= count);
    let mut ranges = Vec::new();
    if is_placed {
        // Each span has one position, so it lies in one bucket of one tablet.
        for span in spans {
            let position =
                partitioner.position(scan.table.partition_key_of(scan.index, &span.equal).unwrap_or_default());
            if positions.contains(&position) {
                ranges.push(span.range(&key::prefix(scan.table.storage, scan.index, position.bucket())));
            }
        }
        ranges.sort_by_key(bucket_of);
    } else {
        let owned = partitioner.key_ranges(&scan.table, scan.index, positions);
        check_room(if partitioner.is_ordered() { 1 } else { owned.len() }, spans.len(), context)?;
        for keys in &owned {
            let prefix = &keys.start[..key::PREFIX_BYTES];
            ranges.extend(spans.iter().filter_map(|span| clipped(span.range(prefix), keys)));
        }
    }
    if scan.reverse {
        ranges.chunk_by_mut(|one, other| bucket_of(one) == bucket_of(other)).for_each(<[Range]>::reverse);
    }
    Ok(ranges)
}

/// The bucket that a range lies in.
pub fn bucket_of(range: &Range) -> Option<PartitionId> {
    match &range.0 {
        Bound::Included(low) | Bound::Excluded(low) => key::split(low).map(|(_, _, bucket, _)| bucket),
        Bound::Unbounded => None,
    }
}

/// The part of a range that lies within `keys`, if there is one.
fn clipped((low, high): Range, keys: &std::ops::Range<Vec<u8>>) -> Option<Range> {
    let low = match &low {
        Bound::Included(key) | Bound::Excluded(key) if *key >= keys.end => return None,
        Bound::Included(key) | Bound::Excluded(key) if *key >= keys.start => low,
        _ => Bound::Included(keys.start.clone()),
    };
    let high = match &high {
        Bound::Included(key) if *key < keys.start => return None,
        Bound::Excluded(key) if *key <= keys.start => return None,
        Bound::Included(key) | Bound::Excluded(key) if *key < keys.end => high,
        _ => Bound::Excluded(keys.end.clone()),
    };
    Some((low, high))
}

/// Whether a scan's bounds give whole primary keys: each of its ranges begins with one.
pub fn has_whole_keys(scan: &Scan) -> Result<bool> {
    let equal = scan.bounds.iter().all(|bound| matches!(bound, PlanBound::Equal(_) | PlanBound::In(_)));
    Ok(scan.index == IndexId::PRIMARY
        && equal
        && !scan.bounds.is_empty()
        && scan.bounds.len() == key_columns(&scan.table, scan.index)?.len())
}

/// How many leading columns of an index decide on an entry's position; `None` for a local index.
fn placing_columns(table: &Table, index: IndexId, columns: &[KeyColumn]) -> Option<usize> {
    match (index, table.partition_columns) {
        (IndexId::PRIMARY, Some(count)) => Some(count.into()),
        _ => table.is_placed_by_own_columns(index).then_some(columns.len()),
    }
}

/// The primary key's bytes behind the columns of a non-unique index entry (or of a unique one with a NULL).
pub fn primary_key_of_entry<'k>(table: &Table, index: IndexId, mut columns: &'k [u8]) -> Result<&'k [u8]> {
    for column in key_columns(table, index)? {
        let rest = key::skip_value(columns, column.data_type, column.descending);
        columns = rest.ok_or_else(|| Error::corrupt("an index entry cannot be decoded"))?;
    }
    Ok(columns)
}
