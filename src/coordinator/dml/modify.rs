//! UPDATE and DELETE: fragments that change rows on the cores that hold them. Where it takes more than a scan to find the rows,
//! the write pipeline does it.
//!
//! Each fragment scans, filters, computes new rows and puts the writes of its own shard straight into the transaction's
//! buffer there. Writes for other shards (entries of global indexes, rows whose primary key changes) come back and are
//! routed here. A row that is named by its whole primary key is locked before it is read.

use super::{
    lock_order::{lock_first_rows, spread_scan},
    pipeline::mode_of,
    recheck,
    skipped_rows::SkippedRows,
};
use crate::{
    base::{boxed::boxed, ids::TabletId, join::try_join_all, limits::LOCKS_BEFORE_CHANGE_MAX, lock_mode::RowLockMode},
    catalog::{Table, trigger::TriggerEvent},
    coordinator::execution::{
        Execution,
        query::{gather::targets_of, kept::Kept},
        write::{batch_for, hold_table, route_writes, send_writes},
    },
    error::{Error, Result},
    fragment::FragmentStream,
    kv::is_conflict,
    rpc::{FragmentRequest, Modify, ModifyKind, Reread, Summary},
    sql::{
        expr::{Context, Expr},
        plan::{
            Delete, Gather, Targets, Update,
            recheck::{RECHECKED_ROWS_MIN, Recheck},
        },
        point::only_row,
        routing::Target,
    },
    txn::stale_snapshot,
};
use std::{sync::Arc, time::Duration};

/// The rows that a statement changes.
#[derive(Clone, Copy)]
pub struct Scanned<'p> {
    pub table: &'p Arc<Table>,
    pub input: &'p Gather,
    pub recheck: Option<&'p Recheck>,
}

impl Scanned<'_> {
    /// Whether fragments may skip changed rows, which the coordinator must then lock.
    fn may_skip(self, execution: &mut Execution<'_>) -> bool {
        self.recheck.is_some()
            && recheck::is_wanted(execution, self.table)
            && execution.connection.open_transaction().locks_before_change < LOCKS_BEFORE_CHANGE_MAX
    }
}

/// Runs an UPDATE; gives the number of rows, and the new rows for RETURNING.
pub async fn run_update(execution: &mut Execution<'_>, update: &Update, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let kind = || ModifyKind::Update { assignments: update.assignments.clone() };
    let target = Scanned { table: &update.table, input: &update.input, recheck: update.recheck.as_deref() };
    change_rows(execution, target, kind, update.returning.as_deref(), context).await
}

/// Runs a DELETE; gives the number of rows, and the old rows for RETURNING.
pub async fn run_delete(execution: &mut Execution<'_>, delete: &Delete, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let target = Scanned { table: &delete.table, input: &delete.input, recheck: delete.recheck.as_deref() };
    change_rows(execution, target, || ModifyKind::Delete, delete.returning.as_deref(), context).await
}

async fn change_rows(
    execution: &mut Execution<'_>,
    target @ Scanned { table, input, .. }: Scanned<'_>,
    kind: impl Fn() -> ModifyKind,
    returning: Option<&[Expr]>,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    if let Some(scan) = spread_scan(input) {
        let without_waits = run_fragments(execution, target, (&kind, returning), Some(Duration::ZERO), context);
        let changed = boxed(without_waits).await;
        match changed {
            Err(error) if is_conflict(&error) => {}
            changed => return hold_unless_run(execution, table, changed?).await,
        }
        if let Some(watch) = &mut execution.state.watch {
            watch.measured = Default::default();
        }
        let mode = match kind() {
            ModifyKind::Delete => RowLockMode::Update,
            ModifyKind::Update { assignments } => {
                mode_of(table, TriggerEvent::Update, &Vec::from_iter(assignments.iter().map(|(position, _)| *position)))
            }
        };
        boxed(lock_first_rows(execution, table, (input, scan), mode, context)).await?;
    }
    let patience = execution.connection.lock_timeout();
    let changed = run_fragments(execution, target, (&kind, returning), patience, context).await?;
    hold_unless_run(execution, table, changed).await
}

/// Fragments wait for the locks of their table and hold it. A change without any has to do that by itself.
async fn hold_unless_run(
    execution: &mut Execution<'_>,
    table: &Table,
    changed: Option<(u64, Kept)>,
) -> Result<(u64, Kept)> {
    match changed {
        Some(changed) => Ok(changed),
        None => boxed(hold_table(execution, table)).await.map(|()| (0, Kept::default())),
    }
}

/// `None` if the condition selects no tablet, as a key of NULL or an empty list does.
async fn run_fragments(
    execution: &mut Execution<'_>,
    target @ Scanned { table, input, .. }: Scanned<'_>,
    (kind, returning): (impl Fn() -> ModifyKind, Option<&[Expr]>),
    patience: Option<Duration>,
    context: &Arc<Context>,
) -> Result<Option<(u64, Kept)>> {
    let catalog = execution.connection.catalog();
    // Before the statement is numbered: it does not read what it writes.
    let view = execution.read_view();
    execution.connection.begin_statement();

    let core = execution.connection.core.clone();
    let (time_left, watched) = (execution.connection.time_left(), execution.state.watch.is_some());
    let (may_skip, transaction) = (target.may_skip(execution), execution.transaction());
    let (id, statement, may_move) = (transaction.id(), transaction.statement(), transaction.has_read_nothing());
    let tables = transaction.reading_tables(transaction.table_use(table).into_iter().collect());
    let request = |positions| FragmentRequest {
        plan: input.input.clone(),
        context: context.clone(),
        view,
        positions,
        modify: Some(Modify {
            table: table.clone(),
            kind: kind(),
            transaction: id,
            statement,
            tables: tables.clone(),
            patience,
            may_move,
            may_skip,
            returning: returning.map(<[Expr]>::to_vec),
        }),
        watched,
        in_background: false,
        time_left,
    };
    let key: &[Expr] = if let Targets::PartitionOf(key) = &input.targets { key } else { &[] };
    let route = || Ok((only_row(input, &catalog, context)?, targets_of(input, &catalog, context)?));
    let (row, targets) = execution.connection.preemptible().run_for(key, route).await?;
    if targets.is_empty() {
        return Ok(None);
    }
    if let Some((_, key)) = row {
        execution.count_op(&catalog, table, &key);
    }
    let mut starting = Vec::new();
    for Target { tablet, positions } in targets {
        note_target(execution, tablet, input, context);
        let (at, request) = (&core.shard, request(positions));
        starting
            .push(Box::pin(async move { at.fragments().start(tablet, request).await.map(|stream| (tablet, stream)) }));
    }
    // A fragment routes its writes for other tablets by its own catalog, which may be newer, so any tablet of the pool may be reached.
    let possible = writes_to_other_tablets(table, &kind()).then(|| {
        execution.transaction().add_possible_contacts(core.shard.kv().tablets_for_change(Some(table.id), &catalog))
    });
    let streams = execution.connection.cancel.race(try_join_all(starting)).await;
    let (streams, mut keys) = (streams.map_err(|error| execution.connection.named(error))?, Vec::new());
    let ended = end_rows(execution, streams, target, patience, context, &mut keys).await;
    let (mut rows, mut returned) = ended.map_err(|error| unless_skipped(error, &keys))?;
    possible.iter().for_each(|possible| execution.transaction().remove_unreached(possible));
    if !keys.is_empty() {
        let is_unordered = patience == Some(Duration::ZERO);
        let skipped = SkippedRows { target, kind: kind(), returning, context, view, keys, is_unordered };
        rows += boxed(skipped.change(execution, &mut returned)).await?;
    }
    Ok(Some((rows, returned)))
}

/// A duplicate key is only a conflict if a skipped row might have given that key up.
fn unless_skipped(error: Error, skipped: &[Vec<u8>]) -> Error {
    if error.state().is_duplicate_key() && !skipped.is_empty() { stale_snapshot() } else { error }
}

/// Whether a fragment may itself send rows with a new key, or entries of global indexes, to other tablets.
fn writes_to_other_tablets(table: &Table, kind: &ModifyKind) -> bool {
    let is_key = |position: &usize| table.key_positions().any(|key| key == *position);
    let changes_key =
        matches!(kind, ModifyKind::Update { assignments } if assignments.iter().any(|(at, _)| is_key(at)));
    changes_key || table.indexes.iter().any(|index| index.is_global())
}

/// Waits for all fragments, and writes what they leave to others.
async fn end_rows(
    execution: &mut Execution<'_>,
    mut streams: Vec<(TabletId, FragmentStream)>,
    Scanned { table, input, .. }: Scanned<'_>,
    patience: Option<Duration>,
    context: &Arc<Context>,
    skipped: &mut Vec<Vec<u8>>,
) -> Result<(u64, Kept)> {
    // The others are at work by now; this core's own rows are changed only while they are awaited.
    streams.sort_by_key(|(_, stream)| !stream.is_local());
    let (mut rows, mut returned) = (0, Kept::spilling(execution.connection));
    let mut pending = batch_for(execution.connection, table);
    // A fragment on the tablet of an index has locked entries before their rows. Waiting for a row now would deadlock with its holder.
    pending.never_waits = patience == Some(Duration::ZERO)
        && spread_scan(input).and_then(|scan| table.index(scan.index)).is_some_and(|index| index.is_global());
    let cancel = execution.connection.cancel.clone();
    let (tablets, mut streams): (Vec<_>, Vec<_>) = streams.into_iter().unzip();
    for (at, tablet) in tablets.into_iter().enumerate() {
        loop {
            let next = cancel.race(FragmentStream::next_unless_failed(&mut streams, at)).await;
            let Some(batch) = next.map_err(|error| execution.connection.named(error))? else { break };
            returned.push(batch).await?;
        }
        let summary = streams[at].summary();
        rows += summary.rows;
        note_change(execution, tablet, &summary, input, context);
        if let Some(watch) = &mut execution.state.watch {
            watch.add_fragment(summary.measured);
        }
        skipped.extend(summary.skipped);
        route_writes(execution, &mut pending, summary.remote).await?;
    }
    if !skipped.is_empty() && rows as usize + skipped.len() < RECHECKED_ROWS_MIN {
        return Err(stale_snapshot());
    }
    send_writes(execution, &mut pending, None).await?;
    Ok((rows, returned))
}

fn read_of(input: &Gather, context: &Arc<Context>) -> Reread {
    Reread::Scans { plan: input.input.clone(), context: context.clone() }
}

/// Notes what must be known of a fragment even if it fails.
fn note_target(execution: &mut Execution<'_>, tablet: TabletId, input: &Gather, context: &Arc<Context>) {
    let transaction = execution.transaction();
    transaction.add_contacted([tablet]);
    transaction.note_undoable_read(tablet, || read_of(input, context));
}

/// Notes what a fragment has read and where it has written.
fn note_change(
    execution: &mut Execution<'_>,
    shard: TabletId,
    summary: &Summary,
    input: &Gather,
    context: &Arc<Context>,
) {
    let transaction = execution.transaction();
    if let Some(moved) = summary.moved {
        transaction.move_snapshot_to(moved);
    }
    // A row that was locked and left alone may be let go of before the transaction ends.
    if !summary.locked || summary.rows == 0 {
        transaction.reads_mut().add(shard, read_of(input, context));
    }
    transaction.add_participants(summary.writers.iter().copied().chain(summary.wrote.then_some(shard)));
}
