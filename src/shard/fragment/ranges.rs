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
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::{
            self, Scan,
            bounds::{fixed_columns, unskipped},
        },
        spans::{KeyColumn, Range, Span, check_room, key_columns, spans},
    },
};
use std::ops::Bound;

/// The ranges of a scan in several sets of positions of its keyspace, each with the number of its set. They come set by set, bucket
/// by bucket, and within each in the scan's direction.
pub fn ranges<'p>(
    scan: &Scan,
    partitioner: &Partitioner,
    parts: impl Iterator<Item = &'p Intervals>,
    context: &Context,
) -> Result<Vec<(usize, Range)>> {
    let columns = key_columns(&scan.table, scan.index)?;
    let Some(spans) = spans(unskipped(&scan.bounds), &columns, context)? else { return Ok(Vec::new()) };
    let equalities = fixed_columns(&scan.bounds);
    let is_placed = placing_columns(&scan.table, scan.index, &columns).is_some_and(|count| equalities >= count);
    // Hashed rows in one bucket have the same key ranges at any positions.
    let is_shared = !is_placed && !partitioner.is_ordered() && partitioner.buckets() == 1;
    let mut ranges: Vec<(usize, Range)> = Vec::with_capacity(parts.size_hint().0);
    for (number, positions) in parts.enumerate().filter(|(_, positions)| !positions.is_empty()) {
        let start = ranges.len();
        if let Some(&(first, _)) = ranges.first().filter(|_| is_shared) {
            ranges.extend_from_within(..ranges.partition_point(|(part, _)| *part == first));
            ranges[start..].iter_mut().for_each(|(part, _)| *part = number);
            continue;
        }
        if is_placed {
            ranges.extend(placed(scan, partitioner, positions, &spans).map(|range| (number, range)));
            ranges[start..].sort_by_key(|(_, range)| bucket_of(range));
        } else {
            let owned = partitioner.key_ranges(&scan.table, scan.index, positions);
            check_room(if partitioner.is_ordered() { 1 } else { owned.len() }, spans.len(), context)?;
            for keys in &owned {
                let prefix = &keys.start[..key::PREFIX_BYTES];
                ranges.extend(spans.iter().filter_map(|span| Some((number, clipped(span.range(prefix), keys)?))));
            }
        }
        if scan.reverse {
            let buckets = ranges[start..].chunk_by_mut(|(_, one), (_, other)| bucket_of(one) == bucket_of(other));
            buckets.for_each(<[(usize, Range)]>::reverse);
        }
    }
    Ok(ranges)
}

/// The ranges of those spans that are at some positions. Each span has one position, so it lies in one bucket of one tablet.
fn placed(
    scan: &Scan,
    partitioner: &Partitioner,
    positions: &Intervals,
    spans: &[Span],
) -> impl Iterator<Item = Range> {
    spans.iter().filter_map(move |span| {
        let position = partitioner.position(scan.table.partition_key_of(scan.index, &span.equal).unwrap_or_default());
        positions
            .contains(&position)
            .then(|| span.range(&key::prefix(scan.table.storage, scan.index, position.bucket())))
    })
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
    let fixed = fixed_columns(&scan.bounds);
    Ok(scan.index == IndexId::PRIMARY && fixed > 0 && fixed == key_columns(&scan.table, scan.index)?.len())
}

/// Whether a bound takes so little work that it needs no fiber.
pub fn is_one_value(bound: &plan::Bound) -> bool {
    let is_leaf = |expr: &Expr| matches!(expr, Expr::Literal { .. } | Expr::Parameter { .. });
    match bound {
        plan::Bound::Equal(value) => is_leaf(value),
        plan::Bound::Range { low, high } => low.iter().chain(high).all(|(value, _)| is_leaf(value)),
        plan::Bound::Null => true,
        plan::Bound::In(_)
        | plan::Bound::Search(_)
        | plan::Bound::Any(_)
        | plan::Bound::ForEach { .. }
        | plan::Bound::Skip { .. } => false,
    }
}

/// How many leading columns of an index decide on an entry's position; `None` if the primary key has a part in it.
fn placing_columns(table: &Table, index: IndexId, columns: &[KeyColumn]) -> Option<usize> {
    match (index, table.partition_columns) {
        (IndexId::PRIMARY, Some(count)) => Some(count.into()),
        _ if table.own_keyspace_of(index).is_some() => None,
        _ => table.is_placed_by_own_columns(index).then_some(columns.len()),
    }
}
