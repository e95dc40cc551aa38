//! The first entries of a key range over all buckets of some tablets of this core, for the scans of the key-value calls.

use super::{
    owner::TabletContext,
    position::Position,
    short::{confirm, recheck},
};
use crate::{
    base::{ids::IndexId, key::PREFIX_BYTES},
    error::Result,
    rpc::calls::{ScanFirst, Version},
};
use std::ops::Bound;

/// A reply ends with the entry that brings it to this size.
const REPLY_BYTES: usize = 1 << 20;
/// Entries between two looks at the clock.
const ENTRIES_BETWEEN_YIELDS: usize = 32;

/// Handles [`ScanFirst`]. After any failure the caller asks each tablet by itself, which reports the error.
pub(super) async fn scan(tablet: TabletContext, call: ScanFirst) -> Result<Option<(Vec<Version>, bool)>> {
    Ok(try_scan(&tablet, call).await.ok().flatten())
}

async fn try_scan(tablet: &TabletContext, call: ScanFirst) -> Result<Option<(Vec<Version>, bool)>> {
    let ScanFirst { view, storage, index, parts, followers, start, end, limit } = call;
    let mut parts = confirm(&tablet.fragments, parts.into_iter(), &followers).await?;
    let catalog = tablet.fragments.catalog();
    let table = catalog.table_of_storage(storage).filter(|table| !table.is_multi());
    let Some((table, keyspace)) = table.and_then(|table| Some((table, catalog.keyspace(table.keyspace)?))) else {
        return Ok(None);
    };
    if index != IndexId::PRIMARY && table.index(index).is_none() {
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for (number, part) in parts.iter_mut().enumerate() {
        part.check_ownership(&view, keyspace, index).await?;
        for keys in keyspace.partitioner().key_ranges(table, index, &part.positions) {
            let key = |columns: &[u8]| [&keys.start[..PREFIX_BYTES], columns].concat();
            let (low, high) = (key(&start), end.as_deref().map(key));
            let high = high.filter(|high| *high < keys.end).unwrap_or(keys.end);
            ranges.push((number, (Bound::Included(low.max(keys.start)), Bound::Excluded(high))));
        }
    }
    let mut position = Position::new(ranges, true, false);
    let (mut entries, mut bytes, mut seen) = (Vec::new(), 0, 0usize);
    let has_more = loop {
        if entries.len() >= limit as usize || bytes >= REPLY_BYTES {
            break true;
        }
        position.advance(&parts, view).await?;
        let Some((scan, part)) = position.current() else { break false };
        if parts[part].has(keyspace, table, scan.key()) {
            bytes += scan.key().len() + scan.value().len();
            entries.push(((scan.key().to_vec(), scan.value().to_vec()), scan.timestamp()));
        }
        seen += 1;
        if seen.is_multiple_of(ENTRIES_BETWEEN_YIELDS) {
            tablet.env().yield_if_needed().await;
        }
    };
    drop(position);
    recheck(&parts, &view, &[]).await.map(|()| Some((entries, has_more)))
}
