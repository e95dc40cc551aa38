//! An ordered scan over the tablets of a table or index.
//!
//! Each tablet holds a few ranges of user keys, one for each bucket or range partition. They are read page by page, and the smallest
//! keys are kept. Once the result is full, its last key bounds all further reads, so a range table is read only as far as needed.
//! Where every range has to be read, each core first merges all of its own for one call.

use super::all;
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{IndexId, Seat, TabletId},
        join::join_all,
        key::{self, PREFIX_BYTES, successor},
        position::Intervals,
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    kv::{followers::FollowerRoutes, quorum::Quorums},
    rpc::{
        Router,
        calls::{Probe, ScanVersions, Version},
        probe,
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
    /// Takes the first rows of a source. If it has more, no row behind these belongs to the result.
    fn add_first(&mut self, rows: Vec<Version>, has_more: bool) {
        let last = rows.last().filter(|_| has_more).and_then(|((key, _), _)| key.get(PREFIX_BYTES..));
        if let Some(end) = last.map(successor).filter(|end| self.end.as_ref().is_none_or(|known| end < known)) {
            let dropped = self.rows.split_off(&end);
            self.bytes -= dropped.values().map(|((key, value), _)| key.len() + value.len()).sum::<usize>();
            self.end = Some(end);
        }
        rows.into_iter().for_each(|row| self.add(row));
    }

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
    pub fn run<'a>(&'a self, start: &'a [u8], end: Option<&'a [u8]>) -> Boxed<'a, Result<(Vec<Version>, bool)>> {
        boxed(async move {
            let mut smallest =
                Smallest { rows: BTreeMap::new(), bytes: 0, limit: self.limit, end: end.map(<[u8]>::to_vec) };
            let is_ordered = self.keyspace.partitioner().is_ordered() && self.index == IndexId::PRIMARY;
            let at_once = if is_ordered { 1 } else { RANGES_AT_ONCE };
            let limit = u32::try_from(self.limit).unwrap_or(u32::MAX);
            let tablets = self.keyspace.tablets();
            let mut cursors = match self.partition_key {
                _ if limit == 0 => Vec::new(),
                Some(partition_key) => vec![self.cursor_at(partition_key, start)],
                None if is_ordered || self.quorums.is_some() || self.followers.is_some() => {
                    self.cursors(tablets, start)
                }
                None => {
                    let left = boxed(self.read_by_core((start, end), limit, &mut smallest)).await;
                    self.cursors(tablets.filter(|(tablet, _)| left.contains(tablet)), start)
                }
            };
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
                    let is_owned =
                        |((key, _), _): &Version| self.keyspace.tablet_of_key(self.table, key) == Some(tablet);
                    page.into_iter().filter(is_owned).for_each(|row| smallest.add(row));
                }
            }
        })
    }

    /// Asks each core for the first entries of all tablets that it leads. Returns the tablets that were not read so.
    async fn read_by_core(&self, keys: (&[u8], Option<&[u8]>), limit: u32, smallest: &mut Smallest) -> Vec<TabletId> {
        let parts = self.keyspace.tablets().map(|(tablet, positions)| (tablet, positions.clone()));
        let (mut groups, mut left) = (self.router.by_leader(parts), Vec::new());
        while !groups.is_empty() {
            let round = groups.drain(..groups.len().min(RANGES_AT_ONCE));
            for reply in
                join_all(round.map(|(seat, parts)| Box::pin(self.ask_core(seat, parts, keys, limit))).collect()).await
            {
                match reply {
                    Ok((rows, has_more)) => smallest.add_first(rows, has_more),
                    Err(tablets) => left.extend(tablets),
                }
            }
        }
        left
    }

    /// The first entries of the tablets of one core and whether more may follow, or else these tablets.
    async fn ask_core(
        &self,
        seat: Option<Seat>,
        parts: Vec<(TabletId, Intervals)>,
        (start, end): (&[u8], Option<&[u8]>),
        limit: u32,
    ) -> Result<(Vec<Version>, bool), Vec<TabletId>> {
        let tablets: Vec<TabletId> = parts.iter().map(|(tablet, _)| *tablet).collect();
        let Some(seat) = seat else { return Err(tablets) };
        let mut call = Probe::new(self.view, self.table.storage, self.index, limit);
        (call.parts, call.wants_versions) = (parts, true);
        probe::push_range(start, end, &mut call.ranges);
        let reply = probe::send(self.router, seat, call).await.ok().flatten();
        reply.map(|reply| probe::versions(&reply, limit)).ok_or(tablets)
    }

    /// The range of one partition key, from a primary key on.
    fn cursor_at(&self, partition_key: &[u8], start: &[u8]) -> Cursor {
        let position = self.keyspace.partitioner().position(partition_key);
        let prefix = key::prefix(self.table.storage, self.index, position.bucket());
        // No key column begins with the greatest byte.
        let (start, end) = ([&prefix[..], start].concat(), [&prefix[..], &[u8::MAX]].concat());
        Cursor { tablet: self.keyspace.tablet_at(&position), start, end }
    }

    /// All ranges of some tablets from a primary key on, the first one last.
    fn cursors<'p>(&self, tablets: impl Iterator<Item = (TabletId, &'p Intervals)>, start: &[u8]) -> Vec<Cursor> {
        let mut cursors = Vec::new();
        for (tablet, positions) in tablets {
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
            return boxed(quorums.scan_page(cursor.tablet, start..end, limit)).await;
        }
        let owned = Span { keyspace: self.keyspace.id, positions: self.keyspace.owned_by(cursor.tablet) };
        let (replica, view) = match self.followers {
            Some(followers) => boxed(followers.route(cursor.tablet, self.view)).await?,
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
