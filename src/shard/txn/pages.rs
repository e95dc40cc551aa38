//! The rows and index entries at some positions of a keyspace, page by page: all of them, or those written after some time.
//!
//! In the tree they lie in many ranges, one or more for each index of each table. The tree's keys drive the walk, so data that
//! this core's catalog does not describe yet fails the page instead of being left behind.

use super::{
    Failure, ReadView, Span, Transactions,
    failure::{moved, too_long_ago},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key,
        limits::{PARTITION_PAGE_BYTES, PARTITION_PAGE_KEYS_MAX},
        position::Position,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Keyspace, RECORDS_STORAGE},
};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Keys between two looks at the clock.
const KEYS_BETWEEN_YIELDS: usize = 32;

/// What to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub span: Span,
    /// Only changes after this time, deletions included. [`Timestamp::MIN`]: all live keys.
    pub since: Timestamp,
    /// The first user key; empty at the beginning.
    pub from: Vec<u8>,
    /// Keys before this one; `None`: to the end.
    pub until: Option<Vec<u8>>,
}

/// A bounded part of what was wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub writes: Vec<Write>,
    /// Where the next page begins, if there is one.
    pub next: Option<Vec<u8>>,
    /// The page has every wanted change of its keys that was committed up to this time.
    pub at: Timestamp,
}

/// A page that is being filled.
struct Filling {
    page: Page,
    bytes: usize,
    keys_seen: usize,
}

impl Transactions {
    /// The next page. A caller that will ask for later changes must keep a snapshot open, or deletions may be compacted away.
    pub async fn page(&self, wanted: &Wanted) -> Result<Page, Failure> {
        let page = self.page_of_remaining(wanted).await?;
        if wanted.since != Timestamp::MIN && wanted.since < self.0.retained.retention.horizon.get() {
            return Err(too_long_ago());
        }
        Ok(page)
    }

    /// The same for a caller that needs no deletions, and so no snapshot.
    pub(crate) async fn page_of_remaining(&self, wanted: &Wanted) -> Result<Page, Failure> {
        let at = self.settled_until().await?;
        let mut filling = Filling { page: Page { writes: Vec::new(), next: None, at }, bytes: 0, keys_seen: 0 };
        let mut from = wanted.from.clone().max(index_start(RECORDS_STORAGE, IndexId::PRIMARY));
        while let Some(next) = self.read_range(wanted, from, &mut filling).await? {
            from = next;
            self.0.env.yield_if_needed().await;
        }
        self.check_leads()?;
        Ok(filling.page)
    }

    /// Reads until the page is full or the keys leave their range; gives the key to seek to if there may be more.
    async fn read_range(&self, wanted: &Wanted, from: Vec<u8>, into: &mut Filling) -> Result<Option<Vec<u8>>, Failure> {
        let mut latest = self.0.lsm.latest(from, wanted.since);
        let (catalog, mut end) = (self.catalog(), Vec::new());
        while latest.next().await? {
            let key = latest.key();
            if wanted.until.as_deref().is_some_and(|until| key >= until) {
                return Ok(None);
            }
            if into.bytes >= PARTITION_PAGE_BYTES || into.keys_seen >= PARTITION_PAGE_KEYS_MAX {
                into.page.next = Some(key.to_vec());
                return Ok(None);
            }
            into.keys_seen += 1;
            if key >= end.as_slice() {
                match next_range(&catalog, &wanted.span, key)? {
                    Some(range) if range.start.as_slice() <= key => end = range.end,
                    later => return Ok(later.map(|range| range.start)),
                }
            }
            let is_wanted = latest.timestamp() > wanted.since
                && (wanted.since != Timestamp::MIN || latest.value().is_some())
                && catalog.position_of_key(key).is_some_and(|(_, at)| wanted.span.positions.contains(&at));
            if is_wanted {
                into.bytes += key.len() + latest.value().map_or(0, <[u8]>::len);
                let kind = latest.value().map_or(WriteKind::Delete, |value| WriteKind::Put(value.to_vec()));
                into.page.writes.push(Write { key: key.to_vec(), kind });
            }
            if into.keys_seen.is_multiple_of(KEYS_BETWEEN_YIELDS) {
                self.0.env.yield_if_needed().await;
            }
        }
        Ok(None)
    }

    /// A time up to which all commits are in the tree, including those that had prepared when this was called.
    async fn settled_until(&self) -> Result<Timestamp, Failure> {
        let mut at = Timestamp::MIN;
        // A transaction prepared before the first round may commit at a later time, which is before the second.
        for _ in 0..2 {
            at = self.0.sequencer.last();
            let view = ReadView::at(at);
            self.admit_snapshot(at)?;
            while let Some(gate) = self.any_commit_before(&view) {
                gate.wait().await;
            }
            self.check_leads()?;
        }
        Ok(at)
    }

    /// Deletes a page of abandoned stray rows, from a key on (empty at first); gives the key to go on from.
    pub async fn sweep_from(&self, span: Span, from: Vec<u8>) -> Result<Option<Vec<u8>>, Failure> {
        let wanted = Wanted { span, since: Timestamp::MIN, from, until: None };
        let Page { mut writes, next, .. } = self.page(&wanted).await?;
        if !writes.is_empty() {
            writes.iter_mut().for_each(|write| write.kind = WriteKind::Delete);
            let is_same = |abandoned: &Span| abandoned.keyspace == wanted.span.keyspace;
            self.commit_strays(writes, |ownership| ownership.abandoned().into_iter().find(is_same)).await?;
        }
        Ok(next)
    }
}

fn index_start(storage: StorageId, index: IndexId) -> Vec<u8> {
    key::prefix(storage, index, PartitionId(0)).to_vec()
}

/// The range of wanted keys that has `key`, or else a range whose start is the next key worth a seek.
fn next_range(catalog: &Catalog, span: &Span, key: &[u8]) -> Result<Option<Range<Vec<u8>>>, Failure> {
    if catalog.is_older_than_key(key) {
        return Err(moved());
    }
    let Some((storage, index, ..)) = key::split(key) else { return Ok(None) };
    let seek = |start: Vec<u8>| start.clone()..start;
    if storage.is_temporary() {
        // A whole bucket is wanted, or none of it.
        let is_wanted =
            |(keyspace, at): (&Keyspace, Position<'_>)| keyspace.id == span.keyspace && span.positions.contains(&at);
        let (bucket, is_wanted) = (&key[..key::PREFIX_BYTES], catalog.position_of_key(key).is_some_and(is_wanted));
        return Ok(key::prefix_end(bucket).map(|end| if is_wanted { bucket.to_vec()..end } else { seek(end) }));
    }
    let next_storage = || storage.0.checked_add(1).map(|next| seek(index_start(StorageId(next), IndexId::PRIMARY)));
    let table = catalog.table_of_storage(storage).filter(|table| table.keyspaces().any(|id| id == span.keyspace));
    let Some((table, keyspace)) = table.zip(catalog.keyspace(span.keyspace)) else { return Ok(next_storage()) };
    let is_live = table.indexes_in(span.keyspace).any(|own| own == index);
    let ranges = if is_live { keyspace.partitioner().key_ranges(table, index, &span.positions) } else { Vec::new() };
    let next_index = || index.0.checked_add(1).map(|next| seek(index_start(storage, IndexId(next))));
    Ok(ranges.into_iter().find(|range| key < range.end.as_slice()).or_else(next_index).or_else(next_storage))
}
