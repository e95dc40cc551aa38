//! An ordered scan over the tablets of a table or index.
//!
//! Each tablet holds a few ranges of user keys, one for each bucket or range partition. They are read page by page, and the smallest
//! keys are kept. Once the result is full, its last key bounds all further reads, so a range table is read only as far as needed.

use super::all;
use crate::{
    base::{
        ids::{IndexId, TabletId},
        key::{self, PREFIX_BYTES, successor},
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    kv::{followers::FollowerRoutes, quorum::Quorums},
    rpc::{
        Router,
        calls::{ScanVersions, Version},
    },
    txn::{ReadView, Span},
};
use std::collections::BTreeMap;

/// Bytes of a result, unless it is a single row.
pub(super) const RESULT_BYTES_MAX: usize = 4 << 20;
/// Ranges of a hash table that are read at the same time.
const RANGES_AT_ONCE: usize = 16;

/// What to scan, and at which snapshot.
pub struct Scan<'a> {
    pub router: &'a Router,
    pub view: ReadView,
    pub keyspace: &'a Keyspace,
    pub table: &'a Table,
    pub index: IndexId,
    /// The encoded columns that place all wanted keys, if they are known: then one tablet is asked.
    pub partition_key: Option<&'a [u8]>,
    pub limit: usize,
    /// For a multi-leader table, which is read at R instead of at `view`. Its rows come as records.
    pub quorums: Option<Quorums<'a>>,
    /// For a leader-follower table that may be read on followers.
    pub followers: Option<FollowerRoutes<'a>>,
}

/// The unread part of a range of user keys on one tablet.
struct Cursor {
    tablet: TabletId,
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Cursor {
    fn with_prefix(&self, primary_key: &[u8]) -> Vec<u8> {
        [&self.start[..PREFIX_BYTES], primary_key].concat()
    }

    /// Narrows it to the primary keys below `end`; false if nothing is left.
    fn narrow(&mut self, end: Option<&[u8]>) -> bool {
        if let Some(end) = end.map(|end| self.with_prefix(end)).filter(|end| *end < self.end) {
            self.end = end;
        }
        self.start < self.end
    }
}

/// The smallest rows so far, by primary key.
struct Smallest {
    rows: BTreeMap<Vec<u8>, Version>,
    bytes: usize,
    limit: usize,
    /// No row from this primary key on belongs to the result.
    end: Option<Vec<u8>>,
}

impl Smallest {
    fn add(&mut self, ((key, value), at): Version) {
        let primary_key = key.get(PREFIX_BYTES..).unwrap_or_default().to_vec();
        if self.end.as_ref().is_some_and(|end| primary_key >= *end) {
            return;
        }
        self.bytes += key.len() + value.len();
        self.rows.insert(primary_key, ((key, value), at));
        while self.rows.len() > self.limit || self.rows.len() > 1 && self.bytes > RESULT_BYTES_MAX {
            let Some((last, ((key, value), _))) = self.rows.pop_last() else { break };
            self.bytes -= key.len() + value.len();
            self.end = Some(last);
        }
        if self.rows.len() == self.limit {
            self.end = self.rows.last_key_value().map(|(last, _)| successor(last));
        }
    }
}

impl Scan<'_> {
    /// The first entries whose key columns are at least `start` and less than `end`, in the order of these columns. Long values end
    /// the result before the limit; the flag says whether more entries may follow.
    pub async fn run(&self, start: &[u8], end: Option<&[u8]>) -> Result<(Vec<Version>, bool)> {
        let mut cursors = if self.limit == 0 { Vec::new() } else { self.cursors(start) };
        let mut smallest =
            Smallest { rows: BTreeMap::new(), bytes: 0, limit: self.limit, end: end.map(<[u8]>::to_vec) };
        let is_ordered = self.keyspace.partitioner().is_ordered() && self.index == IndexId::PRIMARY;
        let at_once = if is_ordered { 1 } else { RANGES_AT_ONCE };
        let limit = u32::try_from(self.limit).unwrap_or(u32::MAX);
        loop {
            cursors.retain_mut(|cursor| cursor.narrow(smallest.end.as_deref()));
            let round = cursors.split_off(cursors.len().saturating_sub(at_once));
            if round.is_empty() {
                return Ok((smallest.rows.into_values().collect(), smallest.end.as_deref() != end));
            }
            let pages = all(round.iter().map(|cursor| self.read_page(cursor, limit)).collect()).await?;
            for (cursor, (page, has_more)) in round.into_iter().zip(pages) {
                let tablet = cursor.tablet;
                if let Some(((last, _), _)) = page.last().filter(|_| has_more) {
                    cursors.push(Cursor { start: successor(last), ..cursor });
                }
                // A bucket can also hold rows that are moving to this tablet, or have moved away.
                let is_owned = |((key, _), _): &Version| self.keyspace.tablet_of_key(self.table, key) == Some(tablet);
                page.into_iter().filter(is_owned).for_each(|row| smallest.add(row));
            }
        }
    }

    /// All ranges from a primary key on, the first one last.
    fn cursors(&self, start: &[u8]) -> Vec<Cursor> {
        if let Some(partition_key) = self.partition_key {
            let position = self.keyspace.partitioner().position(partition_key);
            let prefix = key::prefix(self.table.storage, self.index, position.bucket());
            // No key column begins with the greatest byte.
            let (start, end) = ([&prefix[..], start].concat(), [&prefix[..], &[u8::MAX]].concat());
            return vec![Cursor { tablet: self.keyspace.tablet_at(&position), start, end }];
        }
        let mut cursors = Vec::new();
        for (tablet, positions) in self.keyspace.tablets() {
            for range in self.keyspace.partitioner().key_ranges(self.table, self.index, positions) {
                let cursor = Cursor { tablet, start: range.start, end: range.end };
                cursors.push(Cursor { start: cursor.with_prefix(start).max(cursor.start), ..cursor });
            }
        }
        cursors.sort_by(|a, b| b.start.cmp(&a.start));
        cursors
    }

    /// The first entries of a range, and whether more may follow.
    async fn read_page(&self, cursor: &Cursor, limit: u32) -> Result<(Vec<Version>, bool)> {
        let (start, end) = (cursor.start.clone(), cursor.end.clone());
        if let Some(quorums) = self.quorums {
            return Box::pin(quorums.scan_page(cursor.tablet, start..end, limit)).await;
        }
        let owned = Span { keyspace: self.keyspace.id, positions: self.keyspace.owned_by(cursor.tablet) };
        let (replica, view) = match self.followers {
            Some(followers) => Box::pin(followers.route(cursor.tablet, self.view)).await?,
            None => (cursor.tablet, self.view),
        };
        let page = self.router.call(replica, ScanVersions { view, start, end, limit, owned }).await?;
        let has_more = ScanVersions::may_have_more(&page, limit);
        Ok((page, has_more))
    }
}

pub(super) fn no_keyspace() -> Error {
    Error::internal("a table without a keyspace")
}
