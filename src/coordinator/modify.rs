//! UPDATE and DELETE: fragments that change rows on the cores that hold them. Where it takes more than a scan to find the rows,
//! `found.rs` does it.
//!
//! Each fragment scans, filters, computes new rows and puts the writes of its own shard straight into the transaction's
//! buffer there. Writes for other shards (entries of unique indexes, rows whose primary key changes) come back and are
//! routed here. A row that is named by its whole primary key is changed by a request of its own (`shard/fragment/row.rs`).

use super::{
    commit::every_tablet,
    gather::{Target, targets_of},
    insert::Router,
    kept::Kept,
    point::locate,
    session::Session,
};
use crate::{
    base::{ids::TabletId, write::Write},
    catalog::{Catalog, Table},
    error::{Error, Result},
    shard::{
        FragmentRequest, FragmentStream, Modify, ModifyKind, Request, Response, Summary, TableUse,
        fragment::try_join_all,
    },
    sql::{
        expr::{Context, Expr},
        plan::{Delete, Gather, Node, Targets, Update},
    },
};
use std::sync::Arc;

impl Session {
    /// Runs an UPDATE; gives the number of rows, and the new rows for RETURNING.
    pub(super) async fn update(&mut self, update: &Update, context: &Arc<Context>) -> Result<(u64, Kept)> {
        let kind = || ModifyKind::Update { assignments: update.assignments.clone() };
        self.change_rows(&update.table, &update.input, kind, update.returning.as_deref(), context).await
    }

    /// Runs a DELETE; gives the number of rows, and the old rows for RETURNING.
    pub(super) async fn delete(&mut self, delete: &Delete, context: &Arc<Context>) -> Result<(u64, Kept)> {
        self.change_rows(&delete.table, &delete.input, || ModifyKind::Delete, delete.returning.as_deref(), context)
            .await
    }

    async fn change_rows(
        &mut self,
        table: &Arc<Table>,
        input: &Gather,
        kind: impl Fn() -> ModifyKind,
        returning: Option<&[Expr]>,
        context: &Arc<Context>,
    ) -> Result<(u64, Kept)> {
        let catalog = self.catalog();
        // Before the statement is numbered: it does not read what it writes.
        let view = self.read_view();
        self.begin_statement();
        let used = TableUse::of(table);
        let fenced = self.transaction.as_ref().is_some_and(|transaction| transaction.has_fenced(table.id));
        let core = self.core.clone();
        let is_key = |position: &usize| table.key_positions().any(|key| key == *position);
        let moves =
            matches!(kind(), ModifyKind::Update { assignments } if assignments.iter().any(|(at, _)| is_key(at)));
        if moves || table.indexes.iter().any(|index| index.unique) {
            // A fragment may send rows with another key, and entries of unique indexes, to their shards itself.
            self.open_transaction().touched.extend(every_tablet(&core));
        }
        let (patience, time_left, watched) = (self.patience(), self.time_left(), self.watch.is_some());
        let transaction = self.open_transaction();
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
        if let Some((tablet, key)) = self.evaluate_only(key, |_| only_row(input, &catalog, context)).await? {
            self.open_transaction().touched.insert(tablet);
            let change = Request::ChangeRow { key, change: Box::new(request(Default::default())) };
            let changing = core.shard.call(tablet, change);
            let changed = self.cancel.race(changing).await.map_err(|error| self.named(error))?;
            return self.end_row(tablet, changed, table, input, context).await;
        }
        let mut starting = Vec::new();
        for Target { tablet, positions } in targets_of(input, &catalog, context)? {
            self.open_transaction().touched.insert(tablet);
            let (at, request) = (&core.shard, request(positions));
            starting.push(Box::pin(async move { at.fragment(tablet, request).await.map(|stream| (tablet, stream)) }));
        }
        let streams = self.cancel.race(try_join_all(starting)).await.map_err(|error| self.named(error))?;
        self.end_rows(streams, table, input, context).await
    }

    /// Waits for all fragments, and writes what they leave to others.
    async fn end_rows(
        &mut self,
        mut streams: Vec<(TabletId, FragmentStream)>,
        table: &Arc<Table>,
        input: &Gather,
        context: &Arc<Context>,
    ) -> Result<(u64, Kept)> {
        // The others are at work by now; this core's own rows are changed only while they are awaited.
        streams.sort_by_key(|(_, stream)| !stream.is_local());
        let (mut rows, mut returned) = (0, Kept::counted(self.core.shard.scratch().budget()));
        let mut router = self.router(table);
        let cancel = self.cancel.clone();
        let (tablets, mut streams): (Vec<_>, Vec<_>) = streams.into_iter().unzip();
        for (at, tablet) in tablets.into_iter().enumerate() {
            loop {
                let next = cancel.race(FragmentStream::next_unless_failed(&mut streams, at)).await;
                let Some(batch) = next.map_err(|error| self.named(error))? else { break };
                returned.push(batch)?;
            }
            let summary = streams[at].summary();
            rows += summary.rows;
            self.note_change(tablet, &summary, input, context);
            if let Some(watch) = &mut self.watch {
                watch.add_fragment(summary.measured);
            }
            self.route(&mut router, summary.remote).await?;
        }
        self.send(&mut router, None).await?;
        Ok((rows, returned))
    }

    /// The same for the answer about a single row.
    async fn end_row(
        &mut self,
        tablet: TabletId,
        changed: Response,
        table: &Arc<Table>,
        input: &Gather,
        context: &Arc<Context>,
    ) -> Result<(u64, Kept)> {
        let Response::Changed { mut summary, returned: batch } = changed else {
            return Err(Error::internal("a change of a row was answered with something else"));
        };
        context.add_setting_changes(std::mem::take(&mut summary.setting_changes));
        self.note_change(tablet, &summary, input, context);
        let mut returned = Kept::counted(self.core.shard.scratch().budget());
        batch.map_or(Ok(()), |batch| returned.push(batch))?;
        if !summary.remote.is_empty() {
            let mut router = self.router(table);
            self.route(&mut router, summary.remote).await?;
            self.send(&mut router, None).await?;
        }
        Ok((summary.rows, returned))
    }

    /// Passes writes on, and sends those for a shard of which there are enough.
    pub(super) async fn route(&mut self, router: &mut Router, writes: Vec<Write>) -> Result<()> {
        for write in writes {
            if let Some(full) = router.push(write)? {
                self.send(router, Some(full)).await?;
            }
        }
        Ok(())
    }

    /// Notes what a fragment has read and where it has written.
    fn note_change(&mut self, shard: TabletId, summary: &Summary, input: &Gather, context: &Arc<Context>) {
        let core = self.core.clone();
        let transaction = self.open_transaction();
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
}

/// The only row that can be changed, and where it is, if its whole primary key is given.
pub(super) fn only_row(input: &Gather, catalog: &Catalog, context: &Context) -> Result<Option<(TabletId, Vec<u8>)>> {
    let (Node::Scan(scan), Targets::PartitionOf(values)) = (&*input.input, &input.targets) else { return Ok(None) };
    locate(&scan.table, values, catalog, context)
}
