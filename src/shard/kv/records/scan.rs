//! Reads the keys of one bucket in order, at one snapshot.
//!
//! A bucket lies in one tablet, unless a split has cut it. Then each tablet is read in pages, which are merged.

use super::{RecordLayout, Retry, layout, layout::decode_record, led_elsewhere, led_here, read::view_of};
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, PartitionId, TabletId},
        key::successor,
        position::Intervals,
        time::Timestamp,
    },
    error::Result,
    kv::Kv,
    rpc::calls::{self, KeyValue},
    storage::lsm::Direction,
    tablet::Tablet,
    txn::{Failure, ReadView, Scan, Span},
};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::{Bound, Range},
};

/// Rows between two looks at the clock, each of which costs as much as a row.
const ROWS_BETWEEN_YIELDS: usize = 16;
/// Rows that are asked of a tablet at once.
const PAGE_ROWS: u32 = 128;

/// Calls `visit` for each key of a bucket from `from` on, until it returns false. This core must lead the bucket, or a part of it.
pub async fn scan_here(
    kv: &Kv,
    bucket: PartitionId,
    from: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<()> {
    let (mut retry, mut has_visited) = (Retry::default(), false);
    loop {
        let layout = layout(kv)?;
        let visit = |key: &[u8], value: &[u8]| {
            has_visited = true;
            visit(key, value)
        };
        match try_scan(kv, &layout, bucket, from, visit).await {
            Err(error) if !has_visited => boxed(retry.after(kv, error)).await?,
            scanned => return scanned,
        }
    }
}

async fn try_scan(
    kv: &Kv,
    layout: &RecordLayout,
    bucket: PartitionId,
    from: &[u8],
    visit: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<()> {
    let range = layout.range(bucket, from, None);
    let Some(tablet) = layout.tablet_of_bucket(bucket).filter(|_| !layout.is_multi()) else {
        return boxed(scan_parts(kv, layout, bucket, range, visit)).await;
    };
    let tablet = led_here(kv, tablet, "partition")?;
    kv.control().catch_up().await?;
    let snapshot = tablet.transactions.begin_snapshot();
    let scan = open(&tablet, layout, range, snapshot.timestamp(), || layout.positions(bucket)).await?;
    visit_all(&tablet, scan, visit).await
}

/// The first keys that this core leads from `from` on, `limit` at most, with their values at the timestamp of an open snapshot.
pub async fn first_here(kv: &Kv, from: &[u8], limit: usize, at: Timestamp) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let (layout, mut first) = (layout(kv)?, BTreeMap::new());
    layout.check_ordered("reading at a snapshot")?;
    for bucket in layout.buckets() {
        for (tablet, positions) in parts_of(&layout, bucket)? {
            let Some(tablet) = kv.router().tablets().get(tablet) else { continue };
            let visit = |key: &[u8], value: &[u8]| {
                let is_full = first.len() >= limit;
                if is_full && first.last_key_value().is_none_or(|(last, _): (&Vec<u8>, _)| key > last.as_slice()) {
                    return false;
                }
                first.insert(key.to_vec(), value.to_vec());
                if is_full {
                    first.pop_last();
                }
                true
            };
            let scan = open(&tablet, &layout, layout.range(bucket, from, None), at, || Ok(positions.clone())).await?;
            visit_rows(&tablet, scan, |key| layout.is_at(key, &positions), visit).await?;
        }
    }
    Ok(first)
}

/// Begins a scan, once it is certain that the tablet is led here and owned the positions at the snapshot.
pub async fn open_scan(
    tablet: &Tablet,
    (view, keyspace): (ReadView, KeyspaceId),
    range: Range<Vec<u8>>,
    positions: impl FnOnce() -> Result<Intervals>,
) -> Result<Scan> {
    let transactions = &tablet.transactions;
    let error = |failure: Failure| tablet.error(failure);
    tablet.read_barrier().await?;
    let scan =
        transactions.scan(view, (Bound::Included(range.start), Bound::Excluded(range.end)), Direction::Forward).await;
    // Every move writes the ownership row before it touches any other.
    if transactions.ownership_now().is_some() {
        transactions.check_scan(&view, keyspace, &positions()?).await.map_err(error)?;
    }
    transactions.check_schema(&view, &[]).await.map_err(error)?;
    tablet.recheck_lease().await?;
    Ok(scan)
}

/// The same for the table of the key-value calls.
#[inline]
pub(super) fn open(
    tablet: &Tablet,
    layout: &RecordLayout,
    range: Range<Vec<u8>>,
    at: Timestamp,
    positions: impl FnOnce() -> Result<Intervals>,
) -> impl Future<Output = Result<Scan>> {
    open_scan(tablet, (view_of(layout, at), layout.keyspace().id), range, positions)
}

/// Visits every row. A row has its key too, so the stored keys of rows that lie side by side need not be put together.
async fn visit_all(tablet: &Tablet, mut scan: Scan, mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
    let mut goes_on = |row: &[u8]| decode_record(row).map(|record| record.is_none_or(|(key, value)| visit(key, value)));
    let (error, mut visited) = (|failure: Failure| tablet.error(failure), 0);
    let mut spare: Vec<&[u8]> = Vec::with_capacity(ROWS_BETWEEN_YIELDS);
    while scan.next().await.map_err(error)? && goes_on(scan.value())? {
        let mut rows = spare;
        scan.drain(ROWS_BETWEEN_YIELDS, &mut rows).map_err(error)?;
        for row in &rows {
            if !goes_on(row)? {
                return Ok(());
            }
        }
        visited += 1 + rows.len();
        spare = recycle(rows);
        if visited >= ROWS_BETWEEN_YIELDS {
            visited = 0;
            tablet.env().yield_if_needed().await;
        }
    }
    Ok(())
}

/// An empty list with the same memory, which no longer borrows the rows.
pub(super) fn recycle(mut rows: Vec<&[u8]>) -> Vec<&'static [u8]> {
    rows.clear();
    rows.into_iter().map(|_| &[][..]).collect()
}

async fn visit_rows(
    tablet: &Tablet,
    mut scan: Scan,
    is_owned: impl Fn(&[u8]) -> bool,
    mut visit: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<()> {
    let mut rows = 0usize;
    while scan.next().await.map_err(|failure| tablet.error(failure))? {
        if is_owned(scan.key())
            && let Some((key, value)) = decode_record(scan.value())?
            && !visit(key, value)
        {
            break;
        }
        rows += 1;
        if rows.is_multiple_of(ROWS_BETWEEN_YIELDS) {
            tablet.env().yield_if_needed().await;
        }
    }
    Ok(())
}

/// The tablets that have parts of a bucket, each with its positions there.
fn parts_of(layout: &RecordLayout, bucket: PartitionId) -> Result<Vec<(TabletId, Intervals)>> {
    let all = layout.positions(bucket)?;
    let parts = layout.keyspace().tablets().map(|(tablet, owned)| (tablet, owned.intersection(&all)));
    Ok(parts.filter(|(_, positions)| !positions.is_empty()).collect())
}

async fn scan_parts(
    kv: &Kv,
    layout: &RecordLayout,
    bucket: PartitionId,
    range: Range<Vec<u8>>,
    mut visit: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<()> {
    let (parts, tablets) = (parts_of(layout, bucket)?, kv.router().tablets());
    if parts.iter().all(|(tablet, _)| tablets.peek(*tablet).is_none()) {
        return Err(led_elsewhere(kv, parts.first().map(|(tablet, _)| *tablet).unwrap_or_default(), "partition"));
    }
    if !layout.is_multi() {
        kv.control().catch_up().await?;
    }
    let snapshot = tablets.own().begin_snapshot();
    let mut cursors = Vec::new();
    for (tablet, positions) in parts {
        let (rest, rows) = (Some(range.clone()), VecDeque::new());
        let mut cursor = PageCursor { kv, layout, at: snapshot.timestamp(), tablet, positions, rest, rows };
        cursor.fill().await?;
        cursors.push(cursor);
    }
    loop {
        let waiting = cursors.iter_mut().filter(|cursor| !cursor.rows.is_empty());
        let Some(least) = waiting.min_by(|left, right| left.rows[0].0.cmp(&right.rows[0].0)) else { return Ok(()) };
        if let Some((_, row)) = least.rows.pop_front()
            && let Some((key, value)) = decode_record(&row)?
            && !visit(key, value)
        {
            return Ok(());
        }
        least.fill().await?;
    }
}

/// The rows that one tablet has of a bucket.
struct PageCursor<'a> {
    kv: &'a Kv,
    layout: &'a RecordLayout,
    at: Timestamp,
    tablet: TabletId,
    positions: Intervals,
    /// What has not been asked for yet.
    rest: Option<Range<Vec<u8>>>,
    rows: VecDeque<KeyValue>,
}

impl PageCursor<'_> {
    /// Reads on until there is a row, or none is left.
    async fn fill(&mut self) -> Result<()> {
        while let Some(Range { start, end }) = self.rest.take_if(|_| self.rows.is_empty()) {
            if self.layout.is_multi() {
                let rows;
                (rows, self.rest) =
                    super::multi::scan(self.kv, self.layout, self.tablet, start..end, PAGE_ROWS).await?;
                self.rows.extend(rows);
                continue;
            }
            let view = view_of(self.layout, self.at);
            let owned = Some(Span { keyspace: self.layout.keyspace().id, positions: self.positions.clone() });
            let call = calls::ScanRange { view, start, end: Some(end.clone()), limit: PAGE_ROWS, owned };
            let page = self.kv.router().call(self.tablet, call).await?;
            self.rest = page.last().map(|(last, _)| successor(last)..end);
            self.rows.extend(page.into_iter().filter(|(key, _)| self.layout.is_at(key, &self.positions)));
            self.kv.router().env().yield_if_needed().await;
        }
        Ok(())
    }
}
