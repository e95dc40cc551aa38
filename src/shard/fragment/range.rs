//! The first entries of a range of an index, over some tablets of this core, for a row program.
//!
//! The call has keys and no plan, and the reply has stored bytes. A call can be neither cancelled nor resumed, so it gives up as soon
//! as it fails or proves long. The statement then runs as fragments, which also report the error.
//!
//! A caller that has not asked the oracle needs entries that are both those of its snapshot and the latest ones (`kv/reads.rs` has
//! the argument). A change that was acknowledged before the call is either pending when the read begins, or in the tree, where the
//! cursor or the read of a row comes across it. The call gives up in both cases.

use super::{
    entries::RowKeys,
    owner::{Fragments, TabletContext},
    position::{Part, Position},
    short::{ROWS_READ_MAX, TIME_MAX, confirm, recheck},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, PartitionId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::BATCH_BYTES,
        position::Intervals,
        time::Timestamp,
    },
    catalog::{Index, Keyspace, Table},
    error::{Error, Result},
    rpc::calls::ReadRange,
    sql::{inverted::key_column, spans::Range},
    txn::{Broken, Look, ReadView},
};
use std::ops::Bound;

/// Entries between two looks at the clock.
const ENTRIES_BETWEEN_YIELDS: usize = 64;
/// Room for the reply of most calls.
const REPLY_BYTES_USUAL: usize = 1000;

/// The keys and values of a reply. Each has its length before it, as four bytes in little-endian order.
pub fn entries(mut reply: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut next = move || {
        let (length, rest) = reply.split_first_chunk::<4>()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        reply = rest;
        Some(bytes)
    };
    std::iter::from_fn(move || Some((next()?, next()?)))
}

/// Adds a key or a value; false if the reply has no room for it.
#[inline]
fn push(bytes: &[u8], reply: &mut Vec<u8>) -> bool {
    let has_room = reply.len() + bytes.len() <= BATCH_BYTES;
    if has_room {
        reply.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        reply.extend_from_slice(bytes);
    }
    has_room
}

/// Handles [`ReadRange`].
pub(super) async fn serve(tablet: TabletContext, mut call: ReadRange) -> Result<Option<Vec<u8>>> {
    let (fragments, asked) = (&tablet.fragments, std::mem::take(&mut call.parts));
    let Ok(mut parts) = confirm(fragments, asked.into_iter(), &call.followers).await else { return Ok(None) };
    let _readers: Vec<_> = parts.iter().map(|part| part.tablet.transactions.add_reader()).collect();
    let catalog = fragments.catalog();
    let has_index = |table: &Table| call.index == IndexId::PRIMARY || table.index(call.index).is_some();
    let table = catalog.table_of_storage(call.storage).filter(|table| !table.is_multi() && has_index(table));
    let Some((table, keyspace)) = table.and_then(|table| Some((table, catalog.keyspace(table.keyspace)?))) else {
        return Ok(None);
    };
    let reading = std::pin::pin!(async {
        let reply = read(fragments, &mut parts, (table, keyspace), &call, true).await?;
        recheck(&parts, &call.view, &[]).await.map(|()| reply)
    });
    Ok(fragments.env().timeout(TIME_MAX, reading).await.and_then(Result::ok).flatten())
}

/// The same without a call, for tablets of this core that have no replicas. Unless `may_load`, it fails where it would read
/// the disk.
pub async fn read_here(
    fragments: &Fragments,
    layout: (&Table, &Keyspace),
    parts: &[(TabletId, Intervals)],
    call: &ReadRange,
    may_load: bool,
) -> Result<Option<Vec<u8>>> {
    let part = |(tablet, positions): &(TabletId, Intervals)| {
        fragments.tablet(*tablet).map(|it| Part::new(it, positions.clone()))
    };
    let (mut one, mut several);
    let parts: &mut [Part] = if let [only] = parts {
        one = [part(only)?];
        &mut one
    } else {
        several = parts.iter().map(part).collect::<Result<Vec<_>>>()?;
        &mut several
    };
    read(fragments, parts, layout, call, may_load).await
}

async fn read(
    fragments: &Fragments,
    parts: &mut [Part],
    (table, keyspace): (&Table, &Keyspace),
    call: &ReadRange,
    may_load: bool,
) -> Result<Option<Vec<u8>>> {
    for part in parts.iter_mut() {
        part.check_ownership(&call.view, keyspace, call.index).await?;
    }
    let ranges = ranges(parts, (table, keyspace), call);
    let must_be_latest = call.must_be_latest && !fragments.router().tablets().own().is_broken(Broken::IgnoresNewerRows);
    if must_be_latest && !boxed(are_settled(parts, &ranges, keyspace, &call.view)).await {
        return Ok(None);
    }
    let mut position = Position::new(ranges, true, call.reverse);
    position.is_cached_only = !may_load;
    let mut row_keys = call.wants_rows.then(|| RowKeys::new(table, call.index)).transpose()?;
    let (mut reply, mut found, mut seen) = (Vec::with_capacity(REPLY_BYTES_USUAL), 0, 0_usize);
    while found < call.limit && position.advance(parts, call.view).await? {
        // The read of a row may wait for a commit.
        position.release_permit();
        let Some((scan, part)) = position.current() else { break };
        let tablet = &parts[part].tablet;
        if parts[part].has(keyspace, table, scan.key()) {
            let has_key = push(scan.key(), &mut reply);
            let has_value = match &mut row_keys {
                None => push(scan.value(), &mut reply),
                Some(row_keys) => {
                    let (_, key) = row_keys.of_entry(table, keyspace, tablet.id, scan.key(), scan.value())?;
                    if must_be_latest {
                        boxed(load_latest_row(tablet, call.view.snapshot, key, &mut reply)).await
                    } else {
                        match tablet.transactions.look_with(&call.view, key, |row| push(row, &mut reply)) {
                            Ok(Look::Value(Some(is_added)) | Look::Own(Some(is_added))) => is_added,
                            _ if may_load => boxed(load_row(tablet, &call.view, key, &mut reply)).await,
                            _ => return Err(Error::internal("a row is not in memory")),
                        }
                    }
                }
            };
            if !has_key || !has_value {
                return Ok(None);
            }
            found += 1;
        }
        seen += 1;
        fragments.router().traffic().scanned_rows.increment();
        if seen > ROWS_READ_MAX {
            return Ok(None);
        } else if seen.is_multiple_of(ENTRIES_BETWEEN_YIELDS) && may_load {
            fragments.env().yield_if_needed().await;
        }
    }
    fragments.0.started.update(|count| count + 1);
    Ok((!must_be_latest || !position.has_passed_newer()).then_some(reply))
}

/// Whether the caller's catalog is current, and the trees have every acknowledged change of the ranges.
async fn are_settled(parts: &[Part], ranges: &[(usize, Range)], keyspace: &Keyspace, view: &ReadView) -> bool {
    let (latest, catalog) = (ReadView::at(Timestamp::MAX), view.schema.map_or(0, |schema| schema.catalog));
    for Part { tablet, positions, .. } in parts {
        let is_owned = tablet.transactions.check_scan(&latest, keyspace.id, positions).await.is_ok();
        if !is_owned || !tablet.transactions.accepts_catalog(catalog) {
            return false;
        }
    }
    ranges.iter().all(|(part, range)| parts[*part].tablet.transactions.is_settled(range, view.snapshot))
}

/// Adds the latest version of a row; false if that fails, or if it is later than the snapshot.
async fn load_latest_row(tablet: &TabletContext, snapshot: Timestamp, key: &[u8], reply: &mut Vec<u8>) -> bool {
    let row = tablet.transactions.get_version(&ReadView::at(Timestamp::MAX), key).await;
    row.ok().flatten().is_some_and(|row| row.timestamp() <= snapshot && push(&row, reply))
}

/// Adds a row that has to be waited for; false if that fails.
async fn load_row(tablet: &TabletContext, view: &ReadView, key: &[u8], reply: &mut Vec<u8>) -> bool {
    matches!(tablet.transactions.get_with(view, key, |row| push(row, reply)).await, Ok(Some(true)))
}

/// The ranges of stored keys, as [`Position::new`] takes them.
fn ranges(parts: &[Part], (table, keyspace): (&Table, &Keyspace), call: &ReadRange) -> Vec<(usize, Range)> {
    let mut ranges = Vec::with_capacity(parts.len());
    if table.index(call.index).is_some_and(Index::is_inverted) {
        // The rows that have too many tokens may meet any search.
        let start = key_column(&[]);
        add_ranges(parts, (table, keyspace), (call.index, &start, key::prefix_end(&start).as_deref()), &mut ranges);
    }
    add_ranges(parts, (table, keyspace), (call.index, &call.start, call.end.as_deref()), &mut ranges);
    if call.reverse {
        ranges.reverse();
    }
    ranges
}

/// Adds those of the entries of an index between some encoded columns.
fn add_ranges(
    parts: &[Part],
    (table, keyspace): (&Table, &Keyspace),
    (index, start, end): (IndexId, &[u8], Option<&[u8]>),
    ranges: &mut Vec<(usize, Range)>,
) {
    let partitioner = keyspace.partitioner();
    let mut add = |part, low: Vec<u8>, high: Vec<u8>| {
        if low < high {
            ranges.push((part, (Bound::Included(low), Bound::Excluded(high))));
        }
    };
    for (number, part) in parts.iter().enumerate() {
        // Hashed rows in one bucket have the same key ranges at any positions.
        if let Some(end) = end.filter(|_| !partitioner.is_ordered() && partitioner.buckets() == 1) {
            let prefix = key::prefix(table.storage, index, PartitionId(0));
            add(number, [&prefix[..], start].concat(), [&prefix[..], end].concat());
            continue;
        }
        for keys in partitioner.key_ranges(table, index, &part.positions) {
            let key = |columns: &[u8]| [&keys.start[..PREFIX_BYTES], columns].concat();
            let (low, high) = (key(start), end.map(key));
            add(number, low.max(keys.start), high.filter(|high| *high < keys.end).unwrap_or(keys.end));
        }
    }
}
