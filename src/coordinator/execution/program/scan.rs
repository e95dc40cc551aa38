//! Reads a short scan of a plan with operators as a row program would: by keys, without a fragment on each core.
//!
//! This is for a single node. In a cluster such a scan takes one call to each core (`../short.rs`). Nothing here has an effect, so after
//! `None` the caller starts the fragments, which also report any error.

use super::{
    Flow, Mode, Reads, Run, Stop,
    keys::{get, get_many},
    range::{SHORT_ENTRIES_MAX, ask, merge, row_keys},
    steps::pick,
};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{IndexId, TabletId},
        key,
        limits::BATCH_BYTES,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Keyspace,
    coordinator::execution::query::short::{KEYS_MAX, are_few, are_narrow},
    fragment::{range::entries, ranges::has_whole_keys},
    rpc::calls::ReadRange,
    shard::Shard,
    sql::{
        expr::{Context, project_at_once, select_at_once},
        plan::{Gather, Node, Scan, Targets, first_rows::repeatable_scan},
        program::read::{Source, distinct_columns},
        routing::Target,
        spans::{Span, key_columns, spans},
    },
    txn::ReadView,
};
use std::ops::Bound;

/// Which rows of a scan are read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Extent {
    /// Those of a list of whole primary keys.
    Keys,
    /// All of one range, unless it proves long.
    Range,
    /// About so many at the start of one range, and no more of any tablet.
    First(usize),
}

impl Extent {
    /// That of a gather whose rows are all needed, if they are few.
    pub fn of_all(gather: &Gather, context: &Context) -> Option<Extent> {
        let scan = readable_scan(gather)?;
        if has_whole_keys(scan).ok()? {
            return are_few(&scan.bounds, KEYS_MAX, context).then_some(Extent::Keys);
        }
        (gather.reads_few && are_narrow(&scan.bounds, 1, context)).then_some(Extent::Range)
    }

    /// That of a gather of which so many rows are expected to be needed.
    pub fn of_first(gather: &Gather, rows: usize, context: &Context) -> Option<Extent> {
        let scan = readable_scan(gather).filter(|_| rows <= SHORT_ENTRIES_MAX)?;
        (!has_whole_keys(scan).ok()? && are_few(&scan.bounds, 1, context)).then_some(Extent::First(rows))
    }
}

fn readable_scan(gather: &Gather) -> Option<&Scan> {
    // Other cores do not have a temporary table in their catalogs.
    let scan = repeatable_scan(&gather.input).filter(|it| it.rows_per_key.is_none() && !it.table.id.is_temporary());
    scan.filter(|_| !matches!(gather.targets, Targets::InOrder { .. }))
}

/// What the fragments of a gather would put out, in the order of the index.
pub(crate) struct Found {
    /// Without rows it may have any columns.
    pub batch: Batch,
    /// The range may have further rows. Only for [`Extent::First`].
    pub is_partial: bool,
}

/// Reads a fragment for which there is this extent. The caller records the read in its transaction.
pub(crate) async fn read(
    shard: &Shard,
    (fragment, targets): (&Node, &[Target]),
    extent: Extent,
    (context, view): (&Context, ReadView),
) -> Option<Found> {
    let scan = repeatable_scan(fragment)?;
    let source = Source::of_several(scan)?;
    let (catalog, parameters, reads) = (&*context.session.catalog, &context.parameters[..], Reads::default());
    let mut run = Run { shard, catalog, parameters, context: Some(context), view, mode: Mode::Leaders, reads };
    let (keyspace, columns) = (run.keyspace(&scan.table).ok()?, key_columns(&scan.table, scan.index).ok()?);
    let spans = run.evaluate(|context| spans(&scan.bounds, &columns, context)).await.ok()?.unwrap_or_default();
    let reading = Reading { scan, source: &source, keyspace, targets };
    let found = match (extent, &spans[..]) {
        (_, []) => Ok(Found { batch: Batch::default(), is_partial: false }),
        (Extent::Keys, _) => reading.keys(&mut run, &spans).await,
        (Extent::Range, [span]) => reading.range(&mut run, span, None).await,
        (Extent::First(rows), [span]) => reading.range(&mut run, span, Some(rows)).await,
        _ => Err(Stop::Declined),
    };
    let Found { batch, is_partial } = found.ok()?;
    let batch = output(&run, (fragment, scan), batch).await.ok().filter(|batch| batch.bytes() <= BATCH_BYTES)?;
    Some(Found { batch, is_partial })
}

/// Applies the filter and the projection of a fragment.
async fn output(run: &Run<'_>, (fragment, scan): (&Node, &Scan), mut batch: Batch) -> Flow<Batch> {
    if let Some(filter) = scan.filter.as_ref().filter(|_| batch.rows > 0) {
        let passed = run.evaluate(|context| select_at_once(filter, &batch, context)).await?;
        if passed.len() < batch.rows {
            batch = batch.take(&passed);
        }
    }
    if let (Node::Project { expressions, .. }, 1..) = (fragment, batch.rows) {
        match distinct_columns(expressions) {
            Some(positions) => pick(&mut batch, &positions),
            None => return run.evaluate(|context| project_at_once(expressions, &batch, context)).await,
        }
    }
    Ok(batch)
}

/// A scan with the places of its rows.
struct Reading<'a> {
    scan: &'a Scan,
    source: &'a Source,
    keyspace: &'a Keyspace,
    targets: &'a [Target],
}

impl<'a> Reading<'a> {
    /// The rows of spans that are whole primary keys.
    async fn keys(&self, run: &mut Run<'_>, spans: &[Span]) -> Flow<Found> {
        let table = &*self.scan.table;
        let locate = |span: &Span| {
            let position = self.keyspace.partitioner().position(table.partition_key(&span.equal));
            let prefix = key::prefix(table.storage, IndexId::PRIMARY, position.bucket());
            (self.keyspace.tablet_at(&position), [&prefix[..], &span.equal].concat())
        };
        if spans.len() > SHORT_ENTRIES_MAX {
            return Err(Stop::TooLong);
        }
        let mut keys = Vec::from_iter(spans.iter().map(locate));
        // The transaction remembers reads of the targets only.
        if !keys.iter().all(|(tablet, _)| self.targets.iter().any(|target| target.tablet == *tablet)) {
            return Err(Stop::Declined);
        }
        if self.scan.reverse {
            keys.reverse();
        }
        let batch = self.look_up(run, &keys).await?;
        run.shard.router().traffic().scanned_rows.add(batch.rows as u64);
        Ok(Found { batch, is_partial: false })
    }

    /// The rows that exist of these keys.
    async fn look_up(&self, run: &mut Run<'_>, keys: &[(TabletId, Vec<u8>)]) -> Flow<Batch> {
        let (mut batch, mut key_column) = (self.source.batch(keys.len()), self.key_column(keys.len()));
        let mut push = |key: &[u8], row: &[u8]| {
            key_column.iter_mut().for_each(|column| column.push(Value::Bytea(key.into())));
            self.source.push(row, &mut batch)
        };
        if let [(tablet, key)] = keys {
            get(run, &self.scan.table, (*tablet, key), |row| push(key, row)).await?;
        } else {
            for ((_, key), row) in keys.iter().zip(get_many(run, &self.scan.table, keys).await?) {
                row.map_or(Ok(()), |row| push(key, &row))?;
            }
        }
        batch.columns.extend(key_column);
        Ok(batch)
    }

    fn key_column(&self, rows: usize) -> Option<Column> {
        self.scan.with_key.then(|| Column::with_capacity(DataType::of(TypeKind::Bytea), rows))
    }

    /// The rows of a span, or about so many of its first.
    async fn range(&self, run: &mut Run<'a>, span: &Span, first: Option<usize>) -> Flow<Found> {
        let (table, index) = (&*self.scan.table, self.scan.index);
        let wants_rows = self.source.covered.is_none() && !table.is_placed_by_own_columns(index);
        // The reply would have the row in place of the entry's value, which in a unique index is the row's key.
        let lacks_key = wants_rows && table.index(index).is_some_and(|index| index.unique);
        // A fragment seeks only in the bucket of a partition key, and counts its first rows bucket by bucket.
        if self.keyspace.partitioner().buckets() > 1 || self.scan.with_key && (lacks_key || self.scan.covered) {
            return Err(Stop::Declined);
        }
        let (start, end) = match span.range(&[]) {
            (Bound::Included(start), Bound::Excluded(end)) => (start, Some(end)),
            (Bound::Included(start), Bound::Unbounded) => (start, None),
            _ => return Err(Stop::Declined),
        };
        let limit = first.map_or(SHORT_ENTRIES_MAX, |rows| share(rows, self.targets.len()));
        let call = ReadRange {
            view: run.view.of_table(table),
            storage: table.storage,
            index,
            parts: self.targets.iter().map(|target| (target.tablet, target.positions.clone())).collect(),
            followers: Vec::new(),
            start,
            end,
            limit: limit as u32,
            reverse: self.scan.reverse,
            wants_rows,
            must_be_latest: false,
        };
        let replies = ask(run, (self.source, self.keyspace), &call).await?;
        let (found, is_partial) = without_gaps(&replies, (limit, call.reverse), first.unwrap_or(SHORT_ENTRIES_MAX));
        if is_partial && first.is_none() {
            return Err(Stop::TooLong);
        }
        Ok(Found { batch: self.rows_of(run, &found, wants_rows).await?, is_partial })
    }

    /// The rows of entries. With `has_rows`, the entries of an index have them in place of their values.
    async fn rows_of(&self, run: &mut Run<'_>, found: &[(&[u8], &[u8])], has_rows: bool) -> Flow<Batch> {
        let (source, is_primary) = (self.source, self.source.index == IndexId::PRIMARY);
        if source.covered.is_some() {
            return Ok(source.decode_entries(found)?);
        }
        let needs_keys = !is_primary && (!has_rows || source.with_key);
        let keys = if needs_keys { row_keys((source, self.keyspace), found)? } else { Vec::new() };
        if !is_primary && !has_rows {
            // A fragment reports an entry without a row.
            let batch = self.look_up(run, &keys).await?;
            return if batch.rows == found.len() { Ok(batch) } else { Err(Stop::Declined) };
        }
        let mut batch = source.decode_entries(found)?;
        if let Some(mut column) = self.key_column(found.len()) {
            for (number, (entry, _)) in found.iter().enumerate() {
                column.push(Value::Bytea(keys.get(number).map_or(*entry, |(_, key)| key).into()));
            }
            batch.columns.push(column);
        }
        Ok(batch)
    }
}

/// How many of the first `rows` entries one of so many tablets is unlikely to exceed: its part, and about two standard deviations.
fn share(rows: usize, tablets: usize) -> usize {
    let tablets = tablets.max(1);
    let part = rows.div_ceil(tablets);
    let variance = (part * (tablets - 1)).div_ceil(tablets);
    (part + 2 * variance.isqrt()).min(rows)
}

/// The first entries of a range, `wanted` at most, from replies of up to `limit` entries. Also tells whether it may have more.
fn without_gaps(replies: &[Vec<u8>], (limit, reverse): (usize, bool), wanted: usize) -> (Vec<(&[u8], &[u8])>, bool) {
    let mut found = merge(replies, reverse, usize::MAX);
    // Behind the end of a full reply, entries of its core may be missing.
    let ends = Vec::from_iter(replies.iter().filter_map(|reply| entries(reply).nth(limit - 1)).map(|(key, _)| key));
    let certain = found.iter().position(|(key, _)| ends.contains(key)).map(|last| last + 1);
    let is_partial = certain.is_some() || found.len() > wanted;
    found.truncate(certain.map_or(wanted, |certain| certain.min(wanted)));
    (found, is_partial)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(numbers: &[u8]) -> Vec<u8> {
        let entry = |number: &u8| {
            let key = [&[0; key::PREFIX_BYTES][..], &[*number]].concat();
            [&(key.len() as u32).to_le_bytes()[..], &key, &[0; 4]].concat()
        };
        numbers.iter().flat_map(entry).collect()
    }

    #[test]
    fn entries_count_only_up_to_the_end_of_the_first_full_reply() {
        let first = |lists: [&[u8]; 2], reverse, wanted| {
            let replies = lists.map(reply);
            let (found, is_partial) = without_gaps(&replies, (3, reverse), wanted);
            (Vec::from_iter(found.iter().map(|(key, _)| key[key::PREFIX_BYTES])), is_partial)
        };
        assert_eq!(first([&[1, 2, 4], &[3, 7, 9]], false, 5), (vec![1, 2, 3, 4], true));
        assert_eq!(first([&[9, 8, 6], &[7, 1]], true, 5), (vec![9, 8, 7, 6], true));
        assert_eq!(first([&[1, 5], &[3, 7]], false, 5), (vec![1, 3, 5, 7], false));
        assert_eq!(first([&[1, 5], &[3, 7]], false, 3), (vec![1, 3, 5], true));
    }
}
