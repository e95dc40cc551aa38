//! Reads a short scan of a plan with operators as a row program would: by keys, without a fragment on each core.
//!
//! In a cluster a short fragment takes one call to each core too (`../query/short.rs`), so only the pages of `../query/rounds.rs` are read
//! this way there.
//! Nothing here has an effect, so after `None` the caller starts the fragments, which also report any error.

use super::{
    Flow, Mode, Pages, Reads, Run, Stop,
    keys::{get, get_many},
    probes::{Probes, Replies},
    range::{SHORT_ENTRIES_MAX, row_keys, rows_of},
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
    fragment::ranges::has_whole_keys,
    rpc::probe::{Entry, push_range},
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
#[derive(Clone, Copy)]
pub(crate) enum Extent<'a> {
    /// Those of a list of whole primary keys.
    Keys,
    /// All of one range, unless it proves long.
    Range,
    /// So many at the start of one range, and no more of any tablet. It goes on from the earlier pages.
    First(usize, &'a Pages),
}

impl<'a> Extent<'a> {
    /// That of a gather whose rows are all needed, if they are few.
    pub fn of_all(gather: &Gather, context: &Context) -> Option<Self> {
        let scan = readable_scan(gather).filter(|_| !matches!(gather.targets, Targets::InOrder { .. }))?;
        if has_whole_keys(scan).ok()? {
            return are_few(&scan.bounds, KEYS_MAX, context).then_some(Extent::Keys);
        }
        (gather.reads_few && are_narrow(&scan.bounds, 1, context)).then_some(Extent::Range)
    }

    /// That of a gather of which so many rows are expected to be needed.
    pub fn of_first(gather: &Gather, (rows, pages): (usize, &'a Pages), context: &Context) -> Option<Self> {
        let scan = readable_scan(gather).filter(|_| rows <= SHORT_ENTRIES_MAX)?;
        if matches!(gather.targets, Targets::InOrder { .. }) {
            // Fragments would ask further tablets only if the first has too few rows.
            context.session.catalog.keyspace(scan.keyspace())?.only_tablet()?;
        }
        (!has_whole_keys(scan).ok()? && are_few(&scan.bounds, 1, context)).then_some(Extent::First(rows, pages))
    }
}

/// Whether all tablets stay on the cores of this node, so that a further call costs little.
pub(crate) fn is_single_node(shard: &Shard) -> bool {
    !shard.router().has_other_nodes() && !shard.router().leaders_can_change()
}

fn readable_scan(gather: &Gather) -> Option<&Scan> {
    // Other cores do not have a temporary table in their catalogs.
    repeatable_scan(&gather.input).filter(|it| it.rows_per_key.is_none() && !it.table.id.is_temporary())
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
    extent: Extent<'_>,
    (context, view): (&Context, ReadView),
) -> Option<Found> {
    let scan = repeatable_scan(fragment)?;
    let source = Source::of_several(scan)?;
    let (catalog, parameters, reads) = (&*context.session.catalog, &context.parameters[..], Reads::default());
    let mut run =
        Run { shard, catalog, parameters, context: Some(context), view, mode: Mode::Leaders, reads, pages: None };
    let (keyspace, columns) = (run.keyspace(&source).ok()?, key_columns(&scan.table, scan.index).ok()?);
    let spans = run.evaluate(|context| spans(&scan.bounds, &columns, context)).await.ok()?.unwrap_or_default();
    let reading = Reading { scan, source: &source, keyspace, targets };
    let found = match (extent, &spans[..]) {
        (_, []) => Ok(Found { batch: Batch::default(), is_partial: false }),
        (Extent::Keys, _) => reading.keys(&mut run, &spans).await,
        (Extent::Range, [span]) => reading.range(&mut run, span, None).await,
        (Extent::First(rows, pages), [span]) => reading.range(&mut run, span, Some((rows, pages))).await,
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

    /// The rows of a span, or so many of its first.
    async fn range(&self, run: &mut Run<'a>, span: &Span, first: Option<(usize, &'a Pages)>) -> Flow<Found> {
        let (table, index) = (&*self.scan.table, self.scan.index);
        // A fragment seeks only in the bucket of a partition key, and counts its first rows bucket by bucket.
        if self.keyspace.partitioner().buckets() > 1 || self.scan.with_key && self.scan.covered {
            return Err(Stop::Declined);
        }
        let (start, end) = match span.range(&[]) {
            (Bound::Included(start), Bound::Excluded(end)) => (start, Some(end)),
            (Bound::Included(start), Bound::Unbounded) => (start, None),
            _ => return Err(Stop::Declined),
        };
        let (first, pages) = first.unzip();
        let limit = first.unwrap_or(SHORT_ENTRIES_MAX);
        let (mut probes, mut replies) = (Probes::new(run, self.source, limit)?, Replies::default());
        (probes.is_page, probes.pages, probes.call.reverse) = (first.is_some(), pages, self.scan.reverse);
        // The reply would have the row in place of the entry's value, which in a unique index is the row's key.
        probes.call.wants_rows &= !(self.scan.with_key && table.is_placed_by_own_columns(index));
        probes.name_columns();
        probes.call.parts.extend(self.targets.iter().map(|target| (target.tablet, target.positions.clone())));
        push_range(&start, end.as_deref(), &mut probes.call.ranges);
        let found = probes.first(run, &mut replies).await?;
        let is_partial = found.len() == limit;
        let batch = match self.scan.with_key {
            _ if is_partial && first.is_none() => return Err(Stop::TooLong),
            true => self.rows_with_keys(run, &probes, &found).await?,
            false => rows_of(run, &probes, &found).await?,
        };
        Ok(Found { batch, is_partial })
    }

    /// The rows of entries, with their keys as a last column.
    async fn rows_with_keys(&self, run: &mut Run<'_>, probes: &Probes<'_>, found: &[Entry<'_>]) -> Flow<Batch> {
        let (source, is_primary) = (self.source, self.source.index == IndexId::PRIMARY);
        let keys = if is_primary { Vec::new() } else { row_keys((source, probes.layout.rows), found.iter().copied())? };
        if !is_primary && !probes.call.wants_rows {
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
