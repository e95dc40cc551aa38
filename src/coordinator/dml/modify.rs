//! UPDATE and DELETE: fragments that change rows on the cores that hold them. Where it takes more than a scan to find the rows,
//! `query_driven.rs` does it.
//!
//! Each fragment scans, filters, computes new rows and puts the writes of its own shard straight into the transaction's
//! buffer there. Writes for other shards (entries of global indexes, rows whose primary key changes) come back and are
//! routed here. A row that is named by its whole primary key is changed by a request of its own (`fragment/row.rs`).

use crate::{
    base::{batch::Batch, ids::TabletId, join::try_join_all},
    catalog::Table,
    coordinator::{
        execution::{
            Execution,
            gather::targets_of,
            kept::Kept,
            point::only_row,
            write::{route_writes, router_for, send_writes},
        },
        state::transaction::commit::every_tablet,
    },
    error::Result,
    fragment::FragmentStream,
    rpc::{FragmentRequest, Modify, ModifyKind, Summary, calls},
    sql::{
        expr::{Context, Expr},
        plan::{Delete, Gather, Targets, Update},
        routing::Target,
    },
    txn::TableUse,
};
use std::sync::Arc;

/// Runs an UPDATE; gives the number of rows, and the new rows for RETURNING.
pub async fn run_update(execution: &mut Execution<'_>, update: &Update, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let kind = || ModifyKind::Update { assignments: update.assignments.clone() };
    change_rows(execution, &update.table, &update.input, kind, update.returning.as_deref(), context).await
}

/// Runs a DELETE; gives the number of rows, and the old rows for RETURNING.
pub async fn run_delete(execution: &mut Execution<'_>, delete: &Delete, context: &Arc<Context>) -> Result<(u64, Kept)> {
    change_rows(execution, &delete.table, &delete.input, || ModifyKind::Delete, delete.returning.as_deref(), context)
        .await
}

async fn change_rows(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    input: &Gather,
    kind: impl Fn() -> ModifyKind,
    returning: Option<&[Expr]>,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    let catalog = execution.connection.catalog();
    // Before the statement is numbered: it does not read what it writes.
    let view = execution.read_view();
    execution.connection.begin_statement();
    let used = TableUse::of(table);
    let fenced = execution.connection.transaction.as_ref().is_some_and(|transaction| transaction.has_fenced(table.id));
    let core = execution.connection.core.clone();
    let is_key = |position: &usize| table.key_positions().any(|key| key == *position);
    let moves = matches!(kind(), ModifyKind::Update { assignments } if assignments.iter().any(|(at, _)| is_key(at)));
    if moves || table.indexes.iter().any(|index| index.is_global()) {
        // A fragment may send rows with another key, and entries of global indexes, to their shards itself.
        execution.connection.open_transaction().touched.extend(every_tablet(&core));
    }
    let (patience, time_left, watched) =
        (execution.connection.lock_timeout(), execution.connection.time_left(), execution.state.watch.is_some());
    let transaction = execution.connection.open_transaction();
    let (id, statement, may_move) = (transaction.id, transaction.statement, transaction.reads.is_empty());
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
            tables: if fenced { Vec::new() } else { vec![used] },
            patience,
            may_move,
            returning: returning.map(<[Expr]>::to_vec),
        }),
        watched,
        in_background: false,
        time_left,
    };
    let key: &[Expr] = if let Targets::PartitionOf(key) = &input.targets { key } else { &[] };
    if let Some((tablet, key)) =
        execution.connection.preemptible().run_for(key, || only_row(input, &catalog, context)).await?
    {
        execution.connection.open_transaction().touched.insert(tablet);
        let change = calls::ChangeRow { key, change: Box::new(request(Default::default())) };
        let changing = core.shard.router().call(tablet, change);
        let changed =
            execution.connection.cancel.race(changing).await.map_err(|error| execution.connection.named(error))?;
        return end_row(execution, tablet, changed, table, input, context).await;
    }
    let mut starting = Vec::new();
    for Target { tablet, positions } in targets_of(input, &catalog, context)? {
        execution.connection.open_transaction().touched.insert(tablet);
        let (at, request) = (&core.shard, request(positions));
        starting
            .push(Box::pin(async move { at.fragments().start(tablet, request).await.map(|stream| (tablet, stream)) }));
    }
    let streams = execution
        .connection
        .cancel
        .race(try_join_all(starting))
        .await
        .map_err(|error| execution.connection.named(error))?;
    end_rows(execution, streams, table, input, context).await
}

/// Waits for all fragments, and writes what they leave to others.
async fn end_rows(
    execution: &mut Execution<'_>,
    mut streams: Vec<(TabletId, FragmentStream)>,
    table: &Arc<Table>,
    input: &Gather,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    // The others are at work by now; this core's own rows are changed only while they are awaited.
    streams.sort_by_key(|(_, stream)| !stream.is_local());
    let (mut rows, mut returned) = (0, Kept::counted(execution.connection.core.shard.scratch().budget()));
    let mut router = router_for(execution.connection, table);
    let cancel = execution.connection.cancel.clone();
    let (tablets, mut streams): (Vec<_>, Vec<_>) = streams.into_iter().unzip();
    for (at, tablet) in tablets.into_iter().enumerate() {
        loop {
            let next = cancel.race(FragmentStream::next_unless_failed(&mut streams, at)).await;
            let Some(batch) = next.map_err(|error| execution.connection.named(error))? else { break };
            returned.push(batch)?;
        }
        let summary = streams[at].summary();
        rows += summary.rows;
        note_change(execution, tablet, &summary, input, context);
        if let Some(watch) = &mut execution.state.watch {
            watch.add_fragment(summary.measured);
        }
        route_writes(execution, &mut router, summary.remote).await?;
    }
    send_writes(execution, &mut router, None).await?;
    Ok((rows, returned))
}

/// The same for the answer about a single row.
async fn end_row(
    execution: &mut Execution<'_>,
    tablet: TabletId,
    (mut summary, batch): (Box<Summary>, Option<Batch>),
    table: &Arc<Table>,
    input: &Gather,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    context.add_setting_changes(std::mem::take(&mut summary.setting_changes));
    note_change(execution, tablet, &summary, input, context);
    let mut returned = Kept::counted(execution.connection.core.shard.scratch().budget());
    batch.map_or(Ok(()), |batch| returned.push(batch))?;
    if !summary.remote.is_empty() {
        let mut router = router_for(execution.connection, table);
        route_writes(execution, &mut router, summary.remote).await?;
        send_writes(execution, &mut router, None).await?;
    }
    Ok((summary.rows, returned))
}

/// Notes what a fragment has read and where it has written.
fn note_change(
    execution: &mut Execution<'_>,
    shard: TabletId,
    summary: &Summary,
    input: &Gather,
    context: &Arc<Context>,
) {
    let core = execution.connection.core.clone();
    let transaction = execution.connection.open_transaction();
    if let Some(moved) = summary.moved {
        transaction.move_to(&core.shard, moved);
    }
    // A row that was locked and left alone may be let go of before the transaction ends.
    if !summary.locked || summary.rows == 0 {
        transaction.reads.scans([shard], &input.input, context);
    }
    transaction.writers.extend(summary.writers.iter().copied());
    if summary.wrote {
        transaction.writers.insert(shard);
    }
}
