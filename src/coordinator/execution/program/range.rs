//! A program's read of ranges: which tablets it probes, and how their entries become rows.

use super::{
    Flow, Mode, Read, Run, Stop,
    keys::get_neighbours,
    probes::{Probes, Replies, ask, listed},
    steps::Rows,
};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::{IndexId, TabletId},
        limits::BATCH_ROWS,
        position::Intervals,
    },
    catalog::Keyspace,
    fragment::entries::RowKeys,
    kv::reads::BATCH_KEYS_MAX,
    rpc::probe::{Entry, HAS_ROW, RANGES_MAX, entries, push_range, ranges},
    sql::program::read::{Arguments, KeyBounds, RangeRead, Route, Source},
    txn::Broken,
};
use std::ops::Range;

/// The most entries of a range without a limit.
pub(crate) const SHORT_ENTRIES_MAX: usize = BATCH_KEYS_MAX;
/// The most calls for one range of a range keyspace, which follow each other, and the most partitions in each.
const CALLS_MAX: usize = 4;
const PARTITIONS_MAX: usize = 32;

/// The first rows of the ranges, in the order of the index.
pub(super) async fn read<'a>(
    run: &mut Run<'a>,
    (source, range): (&'a Source, &RangeRead),
    arguments: Arguments<'_>,
) -> Flow<Rows> {
    let entries_max = if range.has_lookups { BATCH_KEYS_MAX } else { BATCH_ROWS };
    let page = range.limit.as_ref().map(|limit| limit.rows(run.parameters).ok_or(Stop::Declined)).transpose()?;
    let page = page.filter(|page| page.end <= entries_max).map(|page| range.entries_for(page.end).min(entries_max));
    let wanted = page.or(range.is_closed.then_some(SHORT_ENTRIES_MAX)).ok_or(Stop::Declined)?;
    let (mut probes, mut replies) = (Probes::new(run, source, wanted)?, Replies::default());
    (probes.is_page, probes.pages, probes.call.reverse) = (page.is_some(), run.pages, range.reverse);
    if range.has_list() && page.is_none() && !range.has_lookups {
        // One common value among several would pause the program.
        probes.double_limit();
    }
    let wanted = probes.call.limit as usize;
    let in_turn = route(&mut probes, range, arguments).ok_or(Stop::Declined)?;
    probes.name_columns();
    if run.shard.router().has_other_nodes() {
        fit_to_cluster(run, &mut probes, range, in_turn.len());
    }
    let found = if in_turn.is_empty() {
        probes.first(run, &mut replies).await?
    } else {
        replies.ordered = ask_in_turn(run, &mut probes, in_turn).await?;
        listed(&replies.ordered)
    };
    let is_partial = found.len() == wanted;
    if is_partial && page.is_none() {
        return Err(Stop::TooLong);
    }
    Ok(Rows { is_partial, ..Rows::of(rows_of(run, &probes, &found).await?) })
}

/// Tells a leader what lets it save round trips. The read is routed, and asks so many partitions in turn.
fn fit_to_cluster(run: &Run<'_>, probes: &mut Probes<'_>, range: &RangeRead, in_turn: usize) {
    let (source, call) = (probes.source, &mut probes.call);
    let is_first = matches!(run.mode, Mode::Latest { has_read: false, .. }) && run.reads.0.is_empty();
    let is_one_call = call.parts.len() + in_turn == 1 || run.shard.transactions().is_broken(Broken::ProbesMoveApart);
    call.is_alone = is_first && is_one_call && !range.has_lookups && !looks_up_rows(source);
}

/// Whether the rows may lie in other tablets than their entries.
#[inline]
fn looks_up_rows(source: &Source) -> bool {
    source.covered.is_none() && source.index != IndexId::PRIMARY && source.table.is_placed_by_own_columns(source.index)
}

/// Gives a read its ranges, and its tablets if they are asked at the same time. Else it returns the partitions to ask in turn.
fn route(probes: &mut Probes<'_>, range: &RangeRead, arguments: Arguments<'_>) -> Option<Range<usize>> {
    let keyspace = probes.layout.entries;
    let (one, several);
    let all: &[(KeyBounds, Arguments<'_>)] = if range.has_list() {
        several = range.listed(arguments, RANGES_MAX)?;
        &several
    } else {
        one = [(range.bounds(arguments)?, arguments)];
        &one
    };
    all.iter().for_each(|(bounds, _)| push_range(&bounds.start, bounds.end.as_deref(), &mut probes.call.ranges));
    match (&range.route, all) {
        (Route::All, _) => probes.add_all_tablets(),
        (Route::InOrder, [(only, _)]) => return Some(keyspace.pids_between(&only.start, only.end.as_deref())),
        (Route::InOrder, _) => add_partitions(probes)?,
        (Route::One(key), _) => {
            for (_, arguments) in all {
                let tablet = keyspace.tablet_at(&keyspace.partitioner().position(&key.encode(*arguments)?));
                probes.add_tablet(tablet);
                probes.homes.extend((all.len() > 1).then_some(tablet));
            }
        }
    }
    Some(0..0)
}

/// Has a read ask the partitions that overlap its ranges. `None` if they are too many.
fn add_partitions(probes: &mut Probes<'_>) -> Option<()> {
    let (keyspace, partitions) = (probes.layout.entries, probes.layout.entries.partitions());
    let mut all = ranges(&probes.call.ranges).flat_map(|(start, end)| keyspace.pids_between(start, end));
    let mut pids = Vec::from_iter(all.by_ref().take(CALLS_MAX * PARTITIONS_MAX));
    all.next().is_none().then_some(())?;
    pids.sort_unstable_by_key(|pid| (partitions[*pid].tablet, *pid));
    pids.dedup();
    for own in pids.chunk_by(|one, other| partitions[*one].tablet == partitions[*other].tablet) {
        probes.call.parts.push(part_of(keyspace, own.iter().copied())?);
    }
    Some(())
}

/// The tablet and the positions of some of its partitions, which are ascending.
fn part_of(keyspace: &Keyspace, pids: impl Iterator<Item = usize> + Clone) -> Option<(TabletId, Intervals)> {
    let tablet = keyspace.partitions()[pids.clone().next()?].tablet;
    let wanted = pids.map(|pid| (&keyspace.partitions()[pid].start[..], keyspace.end_of(pid)));
    // Often it has no others, which saves the copy.
    let owned = keyspace.owned_by(tablet);
    let is_all = owned.iter().eq(wanted.clone());
    Some((tablet, if is_all { owned } else { Intervals::from_sorted(wanted) }))
}

/// Reads partitions one after the other, until they have given enough. Neighbours in one tablet share a call.
async fn ask_in_turn<'a>(run: &mut Run<'a>, probes: &mut Probes<'a>, mut left: Range<usize>) -> Flow<Vec<u8>> {
    let (keyspace, call, mut found) = (probes.layout.entries, &mut probes.call, Vec::new());
    let (partitions, reverse) = (keyspace.partitions(), call.reverse);
    for _ in 0..CALLS_MAX {
        let nth = |count: usize| if reverse { left.end - 1 - count } else { left.start + count };
        let tablet = partitions[nth(0)].tablet;
        let count = (0..left.len().min(PARTITIONS_MAX)).take_while(|it| partitions[nth(*it)].tablet == tablet).count();
        let first = nth(0).min(nth(count - 1));
        left = if reverse { left.start..first } else { first + count..left.end };
        let part = match count {
            1 => part_of(keyspace, first..first + 1).ok_or(Stop::Declined)?,
            _ => (tablet, Intervals::between(&partitions[first].start, keyspace.end_of(first + count - 1))),
        };
        run.reads.0.push((probes.source, tablet, Read::Scan));
        let reply = ask(run, probes.layout, probes.pages, call.of(vec![part], call.ranges.clone())).await?;
        call.limit = if left.is_empty() { 0 } else { call.limit.saturating_sub(entries(&reply).count() as u32) };
        found = if found.is_empty() { reply } else { [found, reply].concat() };
        if call.limit == 0 {
            return Ok(found);
        }
    }
    Err(Stop::TooLong)
}

/// The rows of the entries that a read has found.
pub(super) async fn rows_of(run: &Run<'_>, probes: &Probes<'_>, found: &[Entry<'_>]) -> Flow<Batch> {
    let source = probes.source;
    match looks_up_rows(source) {
        false => Ok(source.decode_entries(found)?),
        true => boxed(look_up(run, probes, found)).await,
    }
}

/// The same for a global index. It reads the rows that have not come with their entries.
async fn look_up(run: &Run<'_>, probes: &Probes<'_>, found: &[Entry<'_>]) -> Flow<Batch> {
    let (source, mut rows) = (probes.source, found.to_vec());
    let mut lacking = Vec::with_capacity(found.len());
    for entry in &mut rows {
        if !probes.call.wants_rows || entry.1.split_off_last() != Some(&HAS_ROW) {
            lacking.push(entry);
        }
    }
    if lacking.is_empty() {
        return Ok(source.decode_entries(&rows)?);
    }
    let keys = row_keys((source, probes.layout.rows), lacking.iter().map(|entry| **entry))?;
    let read = get_neighbours(run, &source.table, keys).await?;
    for (entry, row) in lacking.into_iter().zip(&read) {
        // The general plan reports an entry without a row.
        entry.1 = row.as_deref().ok_or(Stop::Declined)?;
    }
    Ok(source.decode_entries(&rows)?)
}

/// The keys of the rows that entries of an index point to, each with its tablet if the index is global.
pub(super) fn row_keys<'e>(
    (source, keyspace): (&Source, &Keyspace),
    entries: impl ExactSizeIterator<Item = Entry<'e>>,
) -> Flow<Vec<(TabletId, Vec<u8>)>> {
    let (mut row_keys, mut keys) = (RowKeys::new(&source.table, source.index)?, Vec::with_capacity(entries.len()));
    for (entry, value) in entries {
        let (tablet, key) = row_keys.of_entry(&source.table, keyspace, TabletId::default(), entry, value)?;
        keys.push((tablet, key.to_vec()));
    }
    Ok(keys)
}
