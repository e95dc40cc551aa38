//! Searches a GIN index for the keys of rows, bucket by bucket and in key order (`sql/inverted/matcher.rs`).
//!
//! No cursor stays open between two reads of a list.

use super::position::{Part, Position};
use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        key,
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    sql::{
        execute::memory::Held,
        expr::Context,
        inverted::{
            Search, behind_token,
            matcher::{List, Matcher, Origin, Step},
        },
        plan::{Bound as PlanBound, Scan, search::search},
        spans::Range,
    },
    txn::ReadView,
};
use std::{collections::BTreeSet, ops::Bound, sync::Arc};

/// Steps or entries between two looks at the clock.
const STEPS_BETWEEN_YIELDS: usize = 32;
/// Bytes of keys at which a list has got enough for now.
const PORTION_BYTES: usize = 4 << 10;
/// The part of a core's memory for statements that the unions of one search may take.
const UNIONS_SHARE: usize = 8;
/// What a key takes in a union beside its bytes, about.
const KEY_OVERHEAD_BYTES: usize = 56;

/// A running search.
pub(super) struct InvertedScan {
    matcher: Matcher,
    /// The buckets that are left, each with the number of its part, the current one last.
    lanes: Vec<(usize, PartitionId)>,
    reader: Reader,
}

/// Fills lists.
struct Reader {
    table: Arc<Table>,
    index: IndexId,
    /// The memory of the unions of the current bucket.
    held: Held,
    held_bytes_max: usize,
    /// Whether the current bucket's tablet was read before.
    has_begun: bool,
}

impl InvertedScan {
    /// Evaluates the bound of a scan. If that excludes no row, it makes the scan read the table instead, and gives `None`.
    pub async fn begin(
        scan: &mut Scan,
        parts: &[Part],
        keyspace: &Keyspace,
        context: &Context,
    ) -> Result<Option<Box<InvertedScan>>> {
        let (table, index) = (scan.table.clone(), scan.table.index(scan.index).filter(|index| index.is_inverted()));
        let (Some(index), [PlanBound::Search(condition)], [first, ..]) = (index, &scan.bounds[..], parts) else {
            return Err(Error::internal("a search of an index that is not a GIN index"));
        };
        let evaluate = || {
            let search = search(condition, &table, index, context);
            Ok((search != Search::All).then(|| Matcher::new(&search)))
        };
        let Some(matcher) = first.tablet.env().run_preemptible(evaluate).await? else {
            (scan.index, scan.bounds) = (IndexId::PRIMARY, Vec::new());
            return Ok(None);
        };
        let mut lanes = Vec::new();
        for (number, part) in parts.iter().enumerate() {
            let ranges = keyspace.partitioner().key_ranges(&table, scan.index, &part.positions);
            lanes.extend(ranges.iter().filter_map(|keys| Some((number, key::split(&keys.start)?.2))));
        }
        lanes.reverse();
        let budget = first.tablet.fragments.scratch().budget();
        let (held, held_bytes_max) = (budget.hold(0), budget.limit() / UNIONS_SHARE);
        let reader = Reader { table, index: scan.index, held, held_bytes_max, has_begun: false };
        Ok(Some(Box::new(InvertedScan { matcher, lanes, reader })))
    }

    /// Adds the next rows to `found` until it has `rows_max`, or the search has ended.
    pub async fn find(
        &mut self,
        (parts, keyspace, view): (&[Part], &Keyspace, ReadView),
        found: &mut Vec<(TabletId, Vec<u8>)>,
        rows_max: usize,
    ) -> Result<()> {
        let mut steps = 0usize;
        while let Some(&(number, bucket)) = self.lanes.last().filter(|_| found.len() < rows_max) {
            let (part, table) = (&parts[number], &self.reader.table);
            match self.matcher.step() {
                Step::Match(primary_key) => {
                    let row = [&key::prefix(table.storage, IndexId::PRIMARY, bucket)[..], &primary_key].concat();
                    if part.has(keyspace, table, &row) {
                        found.push((part.tablet.id, row));
                    }
                }
                Step::Read(list, from) => self.reader.fill(list, from, Lane { part, bucket, view }).await?,
                Step::Skipped => {}
                Step::End => {
                    self.lanes.pop();
                    self.matcher.rewind();
                    self.reader.held.change(0);
                    self.reader.has_begun &= self.lanes.last().is_some_and(|(next, _)| *next == number);
                }
            }
            steps += 1;
            if steps.is_multiple_of(STEPS_BETWEEN_YIELDS) {
                part.tablet.env().yield_if_needed().await;
            }
        }
        Ok(())
    }
}

/// Where entries are read.
#[derive(Clone, Copy)]
struct Lane<'a> {
    part: &'a Part,
    bucket: PartitionId,
    view: ReadView,
}

impl Reader {
    /// Gives a list its next keys, from a primary key on.
    async fn fill(&mut self, list: &mut List, from: &[u8], lane: Lane<'_>) -> Result<()> {
        if let Origin::Union(starts) = &list.origin {
            if let Some(keys) = self.union(starts, from, lane).await? {
                (list.keys, list.is_ended) = (keys.into_iter().collect(), true);
                return Ok(());
            }
            list.origin = Origin::Rows;
        }
        let start = match &list.origin {
            Origin::Token(column) => [&key::prefix(self.table.storage, self.index, lane.bucket)[..], column].concat(),
            Origin::Union(_) | Origin::Rows => key::prefix(self.table.storage, IndexId::PRIMARY, lane.bucket).to_vec(),
        };
        let mut bytes = 0;
        let take = |stored: &[u8]| {
            list.keys.push_back(stored[start.len()..].to_vec());
            bytes += stored.len() - start.len();
            Ok(list.keys.len() < list.portion && bytes < PORTION_BYTES)
        };
        list.is_ended = read(range(&start, from), lane, &mut self.has_begun, take).await?;
        Ok(())
    }

    /// The primary keys, from one on, of all entries with these beginnings; `None` if they do not fit in memory.
    async fn union(&mut self, starts: &[Vec<u8>], from: &[u8], lane: Lane<'_>) -> Result<Option<BTreeSet<Vec<u8>>>> {
        let (prefix, before) = (key::prefix(self.table.storage, self.index, lane.bucket), self.held.bytes());
        let mut keys = BTreeSet::new();
        for start in starts {
            let take = |stored: &[u8]| {
                let primary_key = stored.get(key::PREFIX_BYTES..).and_then(behind_token);
                let primary_key = primary_key.ok_or_else(|| Error::corrupt("an index entry cannot be decoded"))?;
                let is_new = primary_key >= from && keys.insert(primary_key.to_vec());
                Ok(!is_new
                    || self.held.grow(primary_key.len() + KEY_OVERHEAD_BYTES).is_ok()
                        && self.held.bytes() <= self.held_bytes_max)
            };
            if !read(range(&[&prefix[..], start].concat(), &[]), lane, &mut self.has_begun, take).await? {
                self.held.change(before);
                return Ok(None);
            }
        }
        Ok(Some(keys))
    }
}

/// The keys that begin with `start`, from those on that continue with `from`.
fn range(start: &[u8], from: &[u8]) -> Range {
    (Bound::Included([start, from].concat()), key::prefix_end(start).map_or(Bound::Unbounded, Bound::Excluded))
}

/// Gives the keys of a range to `take` while it asks for more. Tells whether it has had all.
async fn read(
    range: Range,
    lane: Lane<'_>,
    has_begun: &mut bool,
    mut take: impl FnMut(&[u8]) -> Result<bool>,
) -> Result<bool> {
    let mut position = Position::new(vec![(0, range)], false, false);
    position.begun = std::mem::replace(has_begun, true).then_some(0);
    for count in 0usize.. {
        if count.is_multiple_of(STEPS_BETWEEN_YIELDS) {
            lane.part.tablet.env().yield_if_needed().await;
        }
        if !position.advance(std::slice::from_ref(lane.part), lane.view).await? {
            break;
        }
        let Some((scan, _)) = position.current() else { break };
        lane.part.tablet.fragments.router().traffic().scanned_rows.increment();
        if !take(scan.key())? {
            return Ok(false);
        }
    }
    Ok(true)
}
