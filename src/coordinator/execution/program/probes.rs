//! Sends a program's probes, one to each core, and merges the replies by their keys.
//!
//! The first entries of a hash table are spread evenly, so each core is asked only for its share of a page. Behind the last entry of a
//! reply that fills its share, entries of that core may be missing. If the page reaches so far, the core is asked for the rest, at the
//! same snapshot.

use super::{Flow, Mode, Pages, Read, Run, Stop};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, Seat, TabletId},
        join::try_join_all,
        key::{PREFIX_BYTES, successor},
        limits::BATCH_ROWS,
    },
    fragment::{
        probe::{Layout, read_here, try_read_here},
        saved_hops,
    },
    rpc::{
        calls::Probe,
        probe::{Entry, column_bits, entries, keep_short_values, push_range, ranges, seat_of, send},
    },
    sql::program::read::Source,
};

/// The most cores that are asked, and the most entries that they may send together. The merge does not yield.
const CORES_MAX: usize = 64;
const MERGED_ENTRIES_MAX: usize = 8 * BATCH_ROWS;
/// Besides their first entries, the cores read at most so many pages at first, and a page counts as at least so long.
const SPARE_PAGES: usize = 8;
const PAGE_ENTRIES_MIN: usize = 10;
/// Room for the entries of most reads.
const ENTRIES_USUAL: usize = 24;

/// A read of the first entries of some ranges, before it is divided among the cores.
pub(super) struct Probes<'a> {
    pub source: &'a Source,
    pub layout: Layout<'a>,
    /// It has all tablets and all ranges.
    pub call: Probe,
    /// The tablet of each range; empty if any may have entries of any range.
    pub homes: Vec<TabletId>,
    /// The ranges are expected to have more entries than the limit.
    pub is_page: bool,
    /// The earlier pages of these ranges.
    pub pages: Option<&'a Pages>,
}

/// The memory of the entries that were found.
#[derive(Default)]
pub(super) struct Replies {
    /// Entries that need no merge.
    pub ordered: Vec<u8>,
    first: Vec<Vec<u8>>,
    second: Vec<Vec<u8>>,
}

/// Whether the core of a part is this one, that core, and the number of the part. In this order this core comes last, so that it
/// works while the others do.
type Placed = (bool, Seat, usize);

impl<'a> Probes<'a> {
    /// A forward read of entries with the rows that their tablets can give, without tablets or ranges yet.
    #[inline]
    pub fn new(run: &Run<'a>, source: &'a Source, limit: usize) -> Flow<Probes<'a>> {
        let (table, index) = (&*source.table, source.index);
        let layout = Layout::of(run.catalog, table, index).ok_or(Stop::Declined)?;
        let mut call = Probe::new(run.view.of_table(table), table.storage, index, limit as u32);
        call.must_be_latest = matches!(run.mode, Mode::Latest { .. });
        call.wants_rows = source.covered.is_none() && index != IndexId::PRIMARY;
        Ok(Probes { source, layout, call, homes: Vec::new(), is_page: false, pages: None })
    }

    /// Tells the tablets which columns of their rows are decoded, once it is settled whether they send rows.
    #[inline]
    pub fn name_columns(&mut self) {
        let source = self.source;
        let has_rows = self.call.wants_rows || source.index == IndexId::PRIMARY && source.covered.is_none();
        if has_rows && source.positions.len() < source.table.columns.len() {
            self.call.columns = column_bits(&source.positions);
        }
    }

    /// Doubles the limit, unless the replies might then be too many to merge.
    pub fn double_limit(&mut self) {
        if 2 * self.call.limit as usize * self.layout.entries.tablets().len() <= MERGED_ENTRIES_MAX {
            self.call.limit *= 2;
        }
    }

    /// Has it ask every tablet of the index.
    #[inline]
    pub fn add_all_tablets(&mut self) {
        self.call.parts.extend(self.layout.entries.tablets().map(|(tablet, positions)| (tablet, positions.clone())));
    }

    /// Has it ask a tablet at all of its positions.
    pub fn add_tablet(&mut self, tablet: TabletId) {
        if self.call.parts.iter().all(|(known, _)| *known != tablet) {
            self.call.parts.push((tablet, self.layout.entries.owned_by(tablet)));
        }
    }

    /// The first entries up to the limit, in the order of reading. It uses up the tablets and the ranges.
    pub async fn first<'r>(&mut self, run: &mut Run<'a>, replies: &'r mut Replies) -> Flow<Vec<Entry<'r>>> {
        if self.call.must_be_latest && self.call.parts.is_empty() {
            // No leader would check the catalog.
            return Err(Stop::Declined);
        }
        run.reads.0.extend(self.call.parts.iter().map(|(tablet, _)| (self.source, *tablet, Read::Scan)));
        if self.call.parts.len() != 1 {
            return boxed(self.merged(run, replies)).await;
        }
        let (parts, ranges) = (std::mem::take(&mut self.call.parts), std::mem::take(&mut self.call.ranges));
        replies.ordered = ask(run, self.layout, self.pages, self.call.of(parts, ranges)).await?;
        Ok(listed(&replies.ordered))
    }

    async fn merged<'r>(&self, run: &Run<'_>, replies: &'r mut Replies) -> Flow<Vec<Entry<'r>>> {
        let (router, wanted, reverse) = (run.shard.router(), self.call.limit as usize, self.call.reverse);
        let own = Seat { node: router.node(), core: router.core() };
        let mut placed: Vec<Placed> = Vec::with_capacity(self.call.parts.len());
        for (number, (tablet, _)) in self.call.parts.iter().enumerate() {
            let seat = seat_of(router, *tablet).ok_or(Stop::Declined)?;
            placed.push((seat == own, seat, number));
        }
        placed.sort_unstable();
        let cores = || placed.chunk_by(|one, other| one.1 == other.1);
        let (count, is_even) =
            (cores().count(), self.homes.is_empty() && !self.layout.entries.partitioner().is_ordered());
        // A second call to another node costs as much as a hundred entries.
        let margin = if router.has_other_nodes() { 2 } else { 1 };
        let share = (margin * share(wanted, count)).min(share_max(wanted, count));
        let limit = if self.is_page && is_even { wanted.min(share) } else { wanted };
        if count > CORES_MAX || count * limit > MERGED_ENTRIES_MAX {
            return Err(Stop::Declined);
        }
        let ask_core = |core: &[Placed], ranges: Vec<u8>, limit: usize| {
            let parts = core.iter().map(|(.., number)| self.call.parts[*number].clone()).collect();
            Box::pin(ask(run, self.layout, self.pages, Probe { limit: limit as u32, ..self.call.of(parts, ranges) }))
        };
        let mut calls = Vec::with_capacity(count);
        calls.extend(cores().map(|core| ask_core(core, self.ranges_of(core), limit)));
        replies.first = try_join_all(calls).await?;
        let found = merge(&replies.first, &[], reverse, wanted);
        if saved_hops::are_counted(self.layout.table, self.layout.entries, self.call.index) {
            self.count_saved_hops(run, &replies.first, &found);
        }
        let (mut calls, mut asked) = (Vec::new(), 0);
        for (core, reply) in cores().zip(&replies.first).take_while(|_| limit < wanted) {
            let Some((last, _)) = entries(reply).nth(limit - 1) else { continue };
            // Mostly the page ends before it.
            if found.last().is_some_and(|(end, _)| precedes(end, last, reverse)) {
                continue;
            }
            let missing = wanted - found.partition_point(|(key, _)| !precedes(last, key, reverse));
            if missing > 0 {
                asked += missing;
                calls.push(ask_core(core, behind(&self.call.ranges, columns(last), reverse), missing));
            }
        }
        if calls.is_empty() {
            return Ok(found);
        } else if asked > MERGED_ENTRIES_MAX {
            return Err(Stop::TooLong);
        }
        replies.second = try_join_all(calls).await?;
        Ok(merge(&replies.first, &replies.second, reverse, wanted))
    }

    /// A global index would take one call, and one for each core that has a row to add.
    fn count_saved_hops(&self, run: &Run<'_>, replies: &[Vec<u8>], found: &[Entry<'_>]) {
        let last = found.last().filter(|_| self.call.wants_rows);
        let firsts = replies.iter().filter_map(|reply| entries(reply).next());
        let needed = last.map_or(0, |last| firsts.filter(|it| !precedes(last.0, it.0, self.call.reverse)).count());
        let hops = replies.len() as f64 - (1 + needed) as f64;
        run.shard.transactions().demand().count_saved_hops(self.layout.table, self.call.index, hops);
    }

    /// The ranges of which a core may have entries.
    fn ranges_of(&self, core: &[Placed]) -> Vec<u8> {
        if self.homes.is_empty() {
            return self.call.ranges.clone();
        }
        let mut own = Vec::new();
        for ((start, end), home) in ranges(&self.call.ranges).zip(&self.homes) {
            if core.iter().any(|(.., number)| self.call.parts[*number].0 == *home) {
                push_range(start, end, &mut own);
            }
        }
        own
    }
}

/// The reply of the core that leads the tablets of a call. It does not count as a read.
pub(super) async fn ask(run: &Run<'_>, layout: Layout<'_>, pages: Option<&Pages>, mut call: Probe) -> Flow<Vec<u8>> {
    if let Some(pages) = pages {
        return boxed(pages.ask(run, layout, call)).await;
    }
    let (router, must_be_latest) = (run.shard.router(), call.must_be_latest);
    let tablet = call.parts.first().ok_or(Stop::Declined)?.0;
    let core = router.local_core(tablet);
    if core.is_some() {
        keep_short_values(&mut call);
    }
    let waiting = match core {
        Some(core) if core == router.core() => match try_read_here(run.shard.fragments(), layout, &call) {
            Some(reply) => return Ok(reply),
            None => read_here(run.shard.fragments(), layout, call),
        },
        Some(_) => return router.call(tablet, call).await?.ok_or(Stop::TooLong),
        None => send(router, seat_of(router, tablet).ok_or(Stop::Declined)?, call),
    };
    waiting.await?.ok_or(if must_be_latest { Stop::Declined } else { Stop::TooLong })
}

/// The entries of one reply.
pub(super) fn listed(reply: &[u8]) -> Vec<Entry<'_>> {
    let mut found = Vec::with_capacity(ENTRIES_USUAL);
    found.extend(entries(reply));
    found
}

/// How many of the first `rows` entries one of so many cores is unlikely to reach: over two standard deviations above its part.
fn share(rows: usize, cores: usize) -> usize {
    let cores = cores.max(1);
    let part = rows.div_ceil(cores);
    let variance = (part * (cores - 1)).div_ceil(cores);
    part + 2 * variance.isqrt() + 1
}

/// With far more cores than rows, a second call to one core costs less than another entry from each.
fn share_max(rows: usize, cores: usize) -> usize {
    1 + SPARE_PAGES * rows.max(PAGE_ENTRIES_MIN) / cores.max(1)
}

#[inline]
pub(super) fn columns(key: &[u8]) -> &[u8] {
    key.get(PREFIX_BYTES..).unwrap_or_default()
}

#[inline]
fn precedes(one: &[u8], other: &[u8], reverse: bool) -> bool {
    if reverse { columns(other) < columns(one) } else { columns(one) < columns(other) }
}

/// The first `wanted` entries of the replies of both rounds.
fn merge<'r>(first: &'r [Vec<u8>], second: &'r [Vec<u8>], reverse: bool, wanted: usize) -> Vec<Entry<'r>> {
    let mut found = Vec::with_capacity(wanted.min(ENTRIES_USUAL));
    // The next entry and the rest of each reply that has begun. The next of all is the last.
    let mut heads: Vec<(Entry<'r>, _)> = Vec::with_capacity(first.len() + second.len());
    let mut unread = first.iter().chain(second).map(|reply| entries(reply));
    while found.len() < wanted {
        let take_next = || {
            let (entry, rest) = heads.pop()?;
            found.push(entry);
            Some(rest)
        };
        let Some(mut rest) = unread.next().or_else(take_next) else { break };
        if let Some(entry) = rest.next() {
            let place = heads.partition_point(|((other, _), _)| precedes(entry.0, other, reverse));
            heads.insert(place, (entry, rest));
        }
    }
    found
}

/// What is left of ranges after the entry with these columns.
pub(super) fn behind(packed: &[u8], last: &[u8], reverse: bool) -> Vec<u8> {
    let (next, mut rest) = (successor(last), Vec::new());
    for (start, end) in ranges(packed) {
        match reverse {
            true => push_range(start, Some(end.map_or(last, |end| end.min(last))), &mut rest),
            false => push_range(start.max(&next[..]), end, &mut rest),
        }
    }
    rest
}
