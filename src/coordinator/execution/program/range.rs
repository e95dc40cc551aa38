//! A program's read of a range: one call to each core for its first entries, and a merge by their keys.

use super::{Flow, Mode, Read, Run, Stop, keys::get_many, steps::Rows};
use crate::{
    base::{
        batch::Batch,
        boxed::boxed,
        ids::{IndexId, Seat, TabletId},
        join::try_join_all,
        key::PREFIX_BYTES,
        limits::BATCH_ROWS,
        position::Intervals,
    },
    catalog::Keyspace,
    fragment::{
        entries::RowKeys,
        range::{entries, read_here},
    },
    kv::reads::BATCH_KEYS_MAX,
    rpc::{calls::ReadRange, reads::follower_terms},
    sql::program::read::{Arguments, KeyBounds, RangeRead, Route, Source},
};
use futures_lite::future::zip;

/// The most entries of a range without a limit, and of one that is read without yielding.
pub(super) const SHORT_ENTRIES_MAX: usize = BATCH_KEYS_MAX;
/// The most cores that are asked, and the most entries that they may send together. The merge does not yield.
const CORES_MAX: usize = 64;
const MERGED_ENTRIES_MAX: usize = 8 * BATCH_ROWS;
/// The most calls for a range table, which follow each other, and the most partitions in each.
const CALLS_MAX: usize = 4;
const PARTITIONS_MAX: usize = 32;

/// Tablets, each with the positions to read.
type Parts = Vec<(TabletId, Intervals)>;

/// The first rows of a range, in the order of the index.
pub(super) async fn read<'a>(
    run: &mut Run<'a>,
    (source, range): (&'a Source, &RangeRead),
    arguments: Arguments<'_>,
) -> Flow<Rows> {
    let entries_max = if range.has_lookups { BATCH_KEYS_MAX } else { BATCH_ROWS };
    let page = range.limit.as_ref().map(|limit| limit.rows(run.parameters).ok_or(Stop::Declined)).transpose()?;
    let page = page.filter(|page| page.end <= entries_max).map(|page| range.entries_for(page.end).min(entries_max));
    let wanted = page.or(range.is_closed.then_some(SHORT_ENTRIES_MAX)).ok_or(Stop::Declined)?;
    let (table, keyspace) = (&*source.table, run.keyspace(&source.table)?);
    let is_spread = matches!(range.route, Route::All) && keyspace.only_tablet().is_none();
    if matches!(run.mode, Mode::Cached) && (is_spread || wanted > SHORT_ENTRIES_MAX) {
        return Err(Stop::Declined);
    }
    let KeyBounds { start, end } = range.bounds(arguments).ok_or(Stop::Declined)?;
    let mut call = ReadRange {
        view: run.view.of_table(table),
        storage: table.storage,
        index: source.index,
        parts: Vec::new(),
        followers: Vec::new(),
        start,
        end,
        limit: wanted as u32,
        reverse: range.reverse,
        wants_rows: source.covered.is_none() && !table.is_placed_by_own_columns(source.index),
        must_be_latest: matches!(run.mode, Mode::Latest { .. }),
    };
    let replies = match &range.route {
        Route::InOrder => boxed(ask_in_order(run, (source, keyspace), &mut call)).await?,
        Route::All => {
            call.parts.extend(keyspace.tablets().map(|(tablet, positions)| (tablet, positions.clone())));
            ask(run, (source, keyspace), &call).await?
        }
        Route::One(key) => {
            let key = key.encode(arguments).ok_or(Stop::Declined)?;
            let tablet = keyspace.tablet_at(&keyspace.partitioner().position(&key));
            call.parts.push((tablet, keyspace.owned_by(tablet)));
            ask(run, (source, keyspace), &call).await?
        }
    };
    if call.must_be_latest && replies.is_empty() {
        // No leader has checked the catalog.
        return Err(Stop::Declined);
    }
    let found = merge(&replies, range.reverse, wanted);
    let is_partial = found.len() == wanted;
    if is_partial && page.is_none() {
        return Err(Stop::TooLong);
    }
    let batch = match source.covered.is_some() || call.wants_rows || source.index == IndexId::PRIMARY {
        true => source.decode_entries(&found)?,
        false => boxed(look_up(run, (source, keyspace), &found)).await?,
    };
    Ok(Rows { is_partial, ..Rows::of(batch) })
}

/// The first `wanted` entries of all replies.
pub(super) fn merge(replies: &[Vec<u8>], reverse: bool, wanted: usize) -> Vec<(&[u8], &[u8])> {
    let mut found: Vec<(&[u8], &[u8])> = Vec::with_capacity(wanted.min(24));
    replies.iter().for_each(|reply| found.extend(entries(reply)));
    if replies.len() > 1 {
        // A stable sort merges the runs that it finds.
        found.sort_by(|(one, _), (other, _)| {
            let order = one.get(PREFIX_BYTES..).cmp(&other.get(PREFIX_BYTES..));
            if reverse { order.reverse() } else { order }
        });
    }
    found.truncate(wanted);
    found
}

/// Reads the partitions of a range table one after the other, until they have given enough. Neighbours in one tablet share a call.
async fn ask_in_order<'a>(
    run: &mut Run<'a>,
    (source, keyspace): (&'a Source, &Keyspace),
    call: &mut ReadRange,
) -> Flow<Vec<Vec<u8>>> {
    let (partitions, reverse, mut replies) = (keyspace.partitions(), call.reverse, Vec::new());
    let end = call.end.as_ref().map_or(partitions.len(), |end| partitions.partition_point(|it| it.start < *end));
    let mut left = keyspace.pid_at(&call.start)..end;
    while !left.is_empty() && call.limit > 0 {
        if replies.len() == CALLS_MAX {
            return Err(Stop::TooLong);
        }
        let nth = |count: usize| if reverse { left.end - 1 - count } else { left.start + count };
        let tablet = partitions[nth(0)].tablet;
        let count = (0..left.len().min(PARTITIONS_MAX)).take_while(|it| partitions[nth(*it)].tablet == tablet).count();
        let first = nth(0).min(nth(count - 1));
        left = if reverse { left.start..first } else { first + count..left.end };
        call.parts = vec![(tablet, Intervals::between(&partitions[first].start, keyspace.end_of(first + count - 1)))];
        for reply in ask(run, (source, keyspace), call).await? {
            call.limit = call.limit.saturating_sub(entries(&reply).count() as u32);
            replies.push(reply);
        }
    }
    Ok(replies)
}

/// The reply of each core that leads some of the call's parts.
pub(super) async fn ask<'a>(
    run: &mut Run<'a>,
    (source, keyspace): (&'a Source, &Keyspace),
    call: &ReadRange,
) -> Flow<Vec<Vec<u8>>> {
    let (router, may_wait) = (run.shard.router(), !matches!(run.mode, Mode::Cached));
    run.reads.0.extend(call.parts.iter().map(|(tablet, _)| (source, *tablet, Read::Scan)));
    let is_here = matches!(&call.parts[..], [(tablet, _)] if router.local_core(*tablet) == Some(router.core()));
    if is_here && !router.leaders_can_change() {
        let reply = read_here(run.shard.fragments(), (&source.table, keyspace), &call.parts, call, may_wait).await?;
        return Ok(vec![reply.ok_or(Stop::TooLong)?]);
    } else if !may_wait {
        return Err(Stop::Declined);
    }
    ask_cores(run, (source, keyspace), call).await
}

/// The same by calls, and without counting as a read.
pub(super) async fn ask_cores(
    run: &Run<'_>,
    (source, keyspace): (&Source, &Keyspace),
    call: &ReadRange,
) -> Flow<Vec<Vec<u8>>> {
    let router = run.shard.router();
    let mut groups = router.by_leader(call.parts.iter().cloned());
    let cores_max = CORES_MAX.min(MERGED_ENTRIES_MAX / call.limit as usize);
    if groups.len() > cores_max || groups.iter().any(|(seat, _)| seat.is_none()) {
        return Err(Stop::Declined);
    }
    let own =
        groups.pop_if(|(seat, _)| !router.leaders_can_change() && seat.is_some_and(|it| it.core == router.core()));
    let others = try_join_all(groups.into_iter().map(|group| Box::pin(ask_core(run, group, call))).collect());
    let Some((_, parts)) = own else { return others.await };
    let here = std::pin::pin!(read_here(run.shard.fragments(), (&source.table, keyspace), &parts, call, true));
    let (replies, own) = zip(others, here).await;
    let mut replies = replies?;
    replies.push(own?.ok_or(Stop::TooLong)?);
    Ok(replies)
}

async fn ask_core(run: &Run<'_>, (seat, parts): (Option<Seat>, Parts), call: &ReadRange) -> Flow<Vec<u8>> {
    let (seat, tablet) = seat.zip(parts.first().map(|(tablet, _)| *tablet)).ok_or(Stop::Declined)?;
    let followers = follower_terms(run.shard.router(), &parts);
    let call = ReadRange { parts, followers, start: call.start.clone(), end: call.end.clone(), ..*call };
    let refusal = if call.must_be_latest { Stop::Declined } else { Stop::TooLong };
    run.shard.router().call_at(seat, tablet, call).await?.ok_or(refusal)
}

/// The rows that entries of a global index point to.
async fn look_up(run: &Run<'_>, (source, keyspace): (&Source, &Keyspace), entries: &[(&[u8], &[u8])]) -> Flow<Batch> {
    let (keys, mut batch) = (row_keys((source, keyspace), entries)?, source.batch(entries.len()));
    for row in get_many(run, &source.table, &keys).await? {
        // The general plan reports an entry without a row.
        source.push(&row.ok_or(Stop::Declined)?, &mut batch)?;
    }
    Ok(batch)
}

/// The keys of the rows that entries of an index point to, each with its tablet if the index is global.
pub(super) fn row_keys(
    (source, keyspace): (&Source, &Keyspace),
    entries: &[(&[u8], &[u8])],
) -> Flow<Vec<(TabletId, Vec<u8>)>> {
    let (mut row_keys, mut keys) = (RowKeys::new(&source.table, source.index)?, Vec::with_capacity(entries.len()));
    for (entry, value) in entries {
        let (tablet, key) = row_keys.of_entry(&source.table, keyspace, TabletId::default(), entry, value)?;
        keys.push((tablet, key.to_vec()));
    }
    Ok(keys)
}
