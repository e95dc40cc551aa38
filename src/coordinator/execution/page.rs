//! Runs a query for a page of rows (`page_plan.rs`) without operators and streams: one call to each core for its first rows, a merge,
//! and for a join one more call to each core with the keys of the page.
//!
//! It reads at the snapshot of the statement's transaction, and has no effect until it has all rows. So it gives up at any failure,
//! or if the rows prove to be long or hard to find. The general path then gives the rows, or the error.

use super::{
    Execution,
    page_plan::{KeyJoin, PagePlan},
    point::{locate, tablet_of},
};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{Seat, TabletId},
        join::join_all,
        limits::{BATCH_BYTES, BATCH_ROWS},
        position::Intervals,
        row,
    },
    catalog::Keyspace,
    error::Result,
    kv::reads::{self, BATCH_KEYS_MAX},
    rpc::{FragmentRequest, Reread, calls::ReadShort, reads::follower_terms},
    shard::Shard,
    sql::{
        execute::compare_keys,
        expr::{Context, Expr, constant, project_at_once},
        plan::{SortKey, Targets},
        routing::{self, OrderedTargets},
        spans::push_key_value,
    },
    tablet::reads::BatchView,
    txn::{Broken, ReadView},
};
use std::{cmp::Ordering, ops::Range, sync::Arc};

/// The most cores that are asked, and the most rows that they may send together. The merge does not yield.
const CORES_MAX: usize = 64;
const MERGED_ROWS_MAX: usize = 8 * BATCH_ROWS;
/// The most tablets of a range table that are asked, one after the other.
const RANGES_MAX: usize = 4;

/// All rows of a query; `None` if it has to run the general way. Fails only if the statement is cancelled.
pub async fn read(execution: &mut Execution<'_>, plan: &PagePlan, context: &Arc<Context>) -> Result<Option<Batch>> {
    let Some(rows) = row_range(plan, context).filter(|_| is_possible(execution, plan) && plan.is_due()) else {
        return Ok(None);
    };
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let (view, planned_with) = (execution.statement_view(), execution.state.planned_with);
    let mut reader =
        Reader { shard: &core.shard, plan, context, view, planned_with, tablets: Vec::new(), keys: Vec::new() };
    let mut page = cancel.race(async { Ok(reader.page(rows).await) }).await?;
    if let (Some(expressions), Some(rows)) = (&plan.computed, page.take_if(|it| plan.computed.is_some() && it.rows > 0))
    {
        let fibers = execution.connection.preemptible();
        page = fibers.run_for(expressions, || project_at_once(expressions, &rows, context)).await.ok();
    }
    if page.is_none() {
        plan.pause();
        return cancel.check().map(|()| None);
    }
    if let Targets::PartitionOf(key) = &plan.gather.targets
        && let Ok(Some((_, row_key))) = locate(&plan.table, key, &context.session.catalog, context)
    {
        execution.count_op(&context.session.catalog, &plan.table, &row_key);
    }
    let transaction = execution.transaction();
    for tablet in reader.tablets {
        transaction
            .reads_mut()
            .add(tablet, Reread::Scans { plan: plan.gather.input.clone(), context: context.clone() });
    }
    reader.keys.into_iter().for_each(|(tablet, key)| transaction.note_read(tablet, key));
    Ok(page)
}

/// The numbers of the rows that are wanted, if these are some and all among the first few.
fn row_range(plan: &PagePlan, context: &Context) -> Option<Range<usize>> {
    let count = |expr: &Expr| usize::try_from(constant(expr, context).ok()?.as_integer()?).ok();
    let start = plan.offset.as_ref().map_or(Some(0), count)?;
    let end = start.checked_add(count(&plan.limit)?)?;
    (start < end && end <= if plan.join.is_some() { BATCH_KEYS_MAX } else { BATCH_ROWS }).then_some(start..end)
}

fn is_possible(execution: &Execution<'_>, plan: &PagePlan) -> bool {
    let (connection, state) = (&*execution.connection, &*execution.state);
    // A batch of keys does not see the transaction's own writes.
    let has_written = || {
        let open = connection.transaction.as_ref();
        open.is_some_and(|open| !open.kv.participants().is_empty() || open.kv.catalog_change().is_some())
    };
    !state.reads_followers
        && !state.in_background
        && !connection.lags
        && !connection.core.shard.scratch().budget().has_many_results()
        && reads::is_available(connection.core.shard.kv())
        && (plan.join.is_none() || !has_written())
}

struct Reader<'a> {
    shard: &'a Shard,
    plan: &'a PagePlan,
    context: &'a Arc<Context>,
    view: ReadView,
    planned_with: u64,
    /// What was scanned, and what was looked up.
    tablets: Vec<TabletId>,
    keys: Vec<(TabletId, Vec<u8>)>,
}

/// The tablets that one core is expected to lead, with the positions to read.
type Group = (Option<Seat>, Vec<(TabletId, Intervals)>);

impl Reader<'_> {
    /// The columns that the plan picks, of these rows.
    async fn page(&mut self, rows: Range<usize>) -> Option<Batch> {
        let (plan, context) = (self.plan, self.context);
        let keyspace = context.session.catalog.keyspace(plan.table.keyspace)?;
        let (scanned, mut order) = match &plan.gather.targets {
            Targets::InOrder { pruning, reverse } => {
                let targets = OrderedTargets::new(pruning, *reverse, keyspace.clone(), context);
                Box::pin(self.read_in_order(targets, rows.end)).await?
            }
            _ => self.read_merged(keyspace, rows.end).await?,
        };
        let _held = self.shard.scratch().budget().hold_result(scanned.bytes());
        let joined = match &plan.join {
            Some(join) if !order.is_empty() => {
                let may_go_on = order.len() == rows.end;
                let joined = Box::pin(self.look_up(join, &scanned, &mut order)).await?;
                // Rows without a partner would have to be replaced by later ones.
                (!may_go_on || order.len() == rows.end).then_some(joined)?
            }
            _ => Vec::new(),
        };
        let Some(order @ [_, ..]) = order.get(rows.start..) else { return Some(Batch::default()) };
        let column = |position: &usize| match position.checked_sub(plan.gather.types.len()) {
            None => Some(scanned.columns.get(*position)?.take(order)),
            Some(position) => joined.get(position).cloned(),
        };
        let page = Batch { rows: order.len(), columns: plan.columns.iter().map(column).collect::<Option<_>>()? };
        // A longer result goes out in several batches.
        (page.bytes() <= BATCH_BYTES).then_some(page)
    }

    /// The first rows of each core, and the numbers of the first `wanted` among them all.
    async fn read_merged(&mut self, keyspace: &Keyspace, wanted: usize) -> Option<(Batch, Vec<u32>)> {
        let targets = routing::targets(&self.plan.gather, keyspace, self.context).ok()?;
        self.tablets.extend(targets.iter().map(|target| target.tablet));
        let groups = self.shard.router().by_leader(targets.into_iter().map(|it| (it.tablet, it.positions)));
        // Without an order the general path takes whatever comes first.
        let cores_max = if self.plan.gather.merge.is_some() { CORES_MAX.min(MERGED_ROWS_MAX / wanted) } else { 1 };
        if groups.len() > cores_max || groups.iter().any(|(seat, _)| seat.is_none()) {
            return None;
        }
        let mut replies = join_all(groups.into_iter().map(|group| Box::pin(self.ask(group))).collect()).await;
        // Equal rows come in the order of the tablets, whichever core asks.
        replies.sort_unstable_by_key(|reply| reply.as_ref().map(|(tablet, _)| *tablet));
        let (mut all, mut runs) = (Batch::default(), Vec::with_capacity(replies.len()));
        for reply in replies {
            let start = all.rows;
            append(&mut all, reply?.1);
            runs.push(start..all.rows);
        }
        let order = merge(&all, runs, &self.plan.order, wanted);
        Some((all, order))
    }

    /// The same for a range table.
    async fn read_in_order(&mut self, targets: OrderedTargets, wanted: usize) -> Option<(Batch, Vec<u32>)> {
        self.tablets.extend(targets.tablets());
        let mut all = Batch::default();
        for (number, target) in targets.enumerate() {
            let mut groups = self.shard.router().by_leader(std::iter::once((target.tablet, target.positions)));
            append(&mut all, self.ask(groups.pop().filter(|_| number < RANGES_MAX)?).await?.1);
            if all.rows >= wanted {
                break;
            }
        }
        let order = (0..all.rows.min(wanted) as u32).collect();
        Some((all, order))
    }

    /// The first tablet of a group, and the rows of the fragment over all of them.
    async fn ask(&self, (seat, mut others): Group) -> Option<(TabletId, Vec<Batch>)> {
        let (router, seat) = (self.shard.router(), seat.filter(|_| !others.is_empty())?);
        let followers = follower_terms(router, &others);
        let (tablet, positions) = others.remove(0);
        let request = Box::new(FragmentRequest {
            plan: self.plan.gather.input.clone(),
            context: self.context.clone(),
            view: self.view,
            positions,
            modify: None,
            watched: false,
            in_background: false,
            time_left: None,
        });
        Some((tablet, router.call_at(seat, tablet, ReadShort { others, followers, request }).await.ok()??))
    }

    /// The columns of the partner of each row of `order`. An inner join takes the rows that have none out of it.
    async fn look_up(&mut self, join: &KeyJoin, scanned: &Batch, order: &mut Vec<u32>) -> Option<Vec<Column>> {
        let (column, catalog) = (scanned.columns.get(join.key.0)?, &self.context.session.catalog);
        let (mut encoded, mut has_keys) = (Vec::new(), Vec::with_capacity(order.len()));
        self.keys.reserve(order.len());
        for row in order.iter() {
            encoded.clear();
            let has_key = push_key_value(&column.value(*row as usize), join.key.1, &mut encoded);
            if has_key {
                self.keys.push(tablet_of(&join.table, &encoded, catalog).ok()?);
            }
            has_keys.push(has_key);
        }
        let is_latest = self.shard.transactions().is_broken(Broken::IgnoresNewerRows);
        let view = BatchView { snapshot: self.view.snapshot, is_latest, catalog: self.planned_with };
        let mut fetched = reads::fetch(self.shard.kv(), view, &self.keys).await.into_iter();
        let types = join.stored.iter().map(|(data_type, _)| *data_type);
        let mut columns = Vec::from_iter(types.map(|data_type| Column::with_capacity(data_type, order.len())));
        let mut kept = Vec::with_capacity(order.len());
        for (number, has_key) in order.iter().zip(has_keys) {
            let stored = if has_key { fetched.next().flatten()?.value } else { None };
            match stored {
                Some(stored) => row::decode_columns(&stored, &join.positions, &join.stored, &mut columns).ok()?,
                None if join.is_left => columns.iter_mut().for_each(Column::push_null),
                None => continue,
            }
            // The default of an added column may be much longer than the stored row.
            if columns.iter().map(Column::bytes).sum::<usize>() > BATCH_BYTES {
                return None;
            }
            kept.push(*number);
        }
        *order = kept;
        Some(columns)
    }
}

fn append(all: &mut Batch, batches: Vec<Batch>) {
    for batch in batches {
        if all.rows == 0 { *all = batch } else { all.append(&batch) }
    }
}

/// The numbers of the first `wanted` rows of runs that are each sorted by `keys`. Of equal rows, that of the earlier run is first.
fn merge(rows: &Batch, mut runs: Vec<Range<usize>>, keys: &[(usize, SortKey)], wanted: usize) -> Vec<u32> {
    let compare = |one: usize, other: usize| {
        let by_key = |(position, key): &(usize, SortKey)| {
            rows.columns.get(*position).map_or(Ordering::Equal, |column| compare_keys(column, one, column, other, key))
        };
        keys.iter().map(by_key).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    };
    let mut order = Vec::with_capacity(wanted.min(rows.rows));
    while order.len() < wanted {
        let unfinished = runs.iter_mut().filter(|run| run.start < run.end);
        let Some(first) = unfinished.min_by(|one, other| compare(one.start, other.start)) else { break };
        order.push(first.start as u32);
        first.start += 1;
    }
    order
}
