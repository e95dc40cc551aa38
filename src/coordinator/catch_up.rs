//! In a cluster: bringing this node's clock up to date, so that a statement's snapshot has all that was acknowledged before it,
//! on any node.
//!
//! As a rule the leader of the system tablet is asked (`shard::oracle`), once for all statements that wait on a core. While it does
//! not answer, those are asked that the statement will read: the leader of its only row, or those of all tablets. A snapshot for which
//! not all were asked *lags*: it may lack something of the rest. So before its transaction reads more, that is asked about, too, and
//! if it has changed the snapshot moves (`refresh.rs`), or the statement fails (40001).

use super::{
    insert::all,
    modify::only_row,
    point::locate,
    prepared::{PLAN_TRIES_MAX, Prepared},
    session::Session,
};
use crate::{
    base::{fiber, ids::TabletId, value::Value},
    catalog::system_tablet,
    error::Result,
    shard::{OVERDUE, Request, Reread, Response, try_refresh_catalog},
    sql::plan::{Body, Insert, Node, Statement, table_of},
    txn::stale_snapshot,
};
use futures_lite::future;
use std::{sync::Arc, time::Duration};

/// After so long without an epoch transactions do without one, too. An election is over sooner, and waiting makes none fail.
const LONG_OVERDUE: Duration = Duration::from_secs(3);

/// What a statement reads.
enum Reach {
    Nothing,
    Row(TabletId, Vec<u8>),
    Anything,
}

impl Session {
    /// The plan of a statement that is about to run, with the clock and the catalog brought up to date as far as it needs them.
    pub(super) async fn current_plan(&mut self, prepared: &Prepared, values: &[Value]) -> Result<Arc<Statement>> {
        let mut statement = self.planned(prepared).await?;
        for _ in 0..PLAN_TRIES_MAX {
            self.catch_up(&statement, values).await?;
            // Without an epoch there was no word of the catalog either, and no tablet checks what a system view shows.
            if self.core.shard.has_missed_catalog() || self.lags && reads_system_view(&statement) {
                self.refresh_catalog().await?;
            }
            if self.planned_with == self.committed_catalog_version() || self.has_same_tables(&statement) {
                break;
            }
            // The clock must follow the new catalog, or the snapshot could miss rows that came with a new table.
            statement = Box::pin(self.planned(prepared)).await?;
        }
        Ok(statement)
    }

    /// Whether the tables of a plan still have the versions that it was made for.
    pub(super) fn has_same_tables(&self, statement: &Statement) -> bool {
        let catalog = self.catalog();
        let is_same = |&(table, version): &(_, u32)| catalog.table(table).is_some_and(|table| table.version == version);
        statement.dependencies.iter().all(is_same)
    }

    /// Fetches the catalog if it has changed, as far as the system tablet answers. Fails only if the statement is cancelled.
    pub(super) async fn refresh_catalog(&self) -> Result<()> {
        let refreshing = async {
            try_refresh_catalog(&self.core.shard).await;
            Ok(())
        };
        // Boxed: every statement would have to have room for it.
        Box::pin(self.cancel.race(refreshing)).await
    }

    /// Makes the statement's snapshot include all that was acknowledged before it.
    async fn catch_up(&mut self, statement: &Statement, values: &[Value]) -> Result<()> {
        let has_snapshot = self.transaction.as_ref().is_some_and(|transaction| transaction.snapshot.is_some());
        let needs_none = match &statement.body {
            _ if !statement.subplans.is_empty() => false,
            // It reads what its tablet has now.
            Body::PointRead(_) => self.transaction.is_none(),
            // It reads nothing; but statements after it would, at its snapshot.
            Body::Insert(insert) => self.is_alone() && reads_nothing(insert),
            Body::Utility(utility) => utility.is_brief(),
            _ => false,
        };
        if has_snapshot && !self.lags || needs_none || self.core.shard.nodes().is_none() {
            return Ok(());
        }
        let cancel = self.cancel.clone();
        // Boxed, here and below: every statement would have to have room for them.
        if has_snapshot {
            return cancel.race(Box::pin(self.catch_up_again(statement, values))).await;
        }
        let core = self.core.clone();
        let by_system = async { core.shard.catch_up().await.map(|()| false) };
        let by_tablets = async {
            core.shard.without_epoch_for(if self.is_alone() { OVERDUE } else { LONG_OVERDUE }).await;
            let reach = self.reach(statement, values);
            if matches!(reach, Reach::Anything) {
                core.shard.without_epoch_for(LONG_OVERDUE).await;
            }
            match Box::pin(self.ask_tablets(&reach)).await {
                Ok(()) => Ok(!matches!(reach, Reach::Anything)),
                // The system tablet may be back sooner.
                Err(_) => future::pending().await,
            }
        };
        self.lags = cancel.race(Box::pin(future::or(by_system, by_tablets))).await?;
        Ok(())
    }

    /// Before a statement of a transaction whose snapshot lags.
    async fn catch_up_again(&mut self, statement: &Statement, values: &[Value]) -> Result<()> {
        let (reach, made) = (self.reach(statement, values), self.made_by_now());
        self.ask_tablets(&reach).await?;
        let (from, to) = (self.read_view().snapshot, self.core.shard.sequencer().now());
        let lags = match reach {
            Reach::Nothing => return Ok(()),
            Reach::Row(tablet, key) => {
                let reread = Request::Reread { reads: vec![Reread::Key(key)], from, to };
                if let Response::Unchanged(true) = self.core.shard.call(tablet, reread).await? {
                    return Ok(());
                }
                true
            }
            Reach::Anything => false,
        };
        if !self.move_snapshot_to_now(made).await? {
            return Err(
                stale_snapshot().with_detail("The transaction began while the system partition did not answer.")
            );
        }
        self.lags = lags;
        Ok(())
    }

    /// Before a snapshot is taken that has what the transaction's writes have met.
    pub(super) async fn catch_up_with_writes(&self) -> Result<()> {
        let shard = &self.core.shard;
        let by_tablets = async {
            shard.without_epoch_for(OVERDUE).await;
            // Tables that were made since must be seen, too.
            if let Some(open) = self.transaction.as_ref().filter(|open| open.made == self.made_by_now())
                && self.ask_for_times(open.known_at().into_iter().map(|tablet| (tablet, None))).await.is_ok()
            {
                return Ok(());
            }
            future::pending().await
        };
        self.cancel.race(Box::pin(future::or(shard.catch_up(), by_tablets))).await
    }

    /// Makes snapshots that begin from now on see what was acknowledged of all within reach.
    async fn ask_tablets(&self, reach: &Reach) -> Result<()> {
        match reach {
            Reach::Nothing => Ok(()),
            Reach::Row(tablet, key) => self.ask_for_times([(*tablet, Some(key.clone()))]).await,
            // A commit has the latest time that one of its tablets has proposed, so none is missed that is not passed on yet.
            Reach::Anything => {
                let catalog = self.core.shard.catalog();
                let tablets = catalog.tablets().into_iter().filter(|tablet| *tablet != system_tablet(&catalog));
                self.ask_for_times(tablets.map(|tablet| (tablet, None))).await
            }
        }
    }

    async fn ask_for_times(&self, asked: impl IntoIterator<Item = (TabletId, Option<Vec<u8>>)>) -> Result<()> {
        let shard = &self.core.shard;
        let calls = asked.into_iter().map(|(tablet, key)| shard.call(tablet, Request::TimeOf { key }));
        for answer in all(calls.collect()).await? {
            if let Response::Drawn(at) = answer {
                shard.sequencer().shared().observe(at);
            }
        }
        Ok(())
    }

    fn reach(&mut self, statement: &Statement, values: &[Value]) -> Reach {
        let catalog = self.catalog();
        let row = match &statement.body {
            _ if !statement.subplans.is_empty() => return Reach::Anything,
            Body::Query(node) if table_of(node).is_none() => return Reach::Nothing,
            Body::Insert(insert) if reads_nothing(insert) => return Reach::Nothing,
            Body::PointRead(read) => locate(&read.table, &read.key, &catalog, &self.context(values.to_vec())),
            Body::Update(update) => only_row(&update.input, &catalog, &self.context(values.to_vec())),
            Body::Delete(delete) => only_row(&delete.input, &catalog, &self.context(values.to_vec())),
            _ => return Reach::Anything,
        };
        // What is wrong with a key is told when the statement runs.
        row.ok().flatten().map_or(Reach::Anything, |(tablet, key)| Reach::Row(tablet, key))
    }
}

fn reads_system_view(statement: &Statement) -> bool {
    fn in_plan(node: &Node) -> bool {
        matches!(node, Node::Virtual { .. }) || fiber::recurse(|| node.inputs().into_iter().any(in_plan))
    }
    matches!(&statement.body, Body::Query(node) if in_plan(node))
        || statement.subplans.iter().any(|subplan| in_plan(&subplan.plan))
}

fn reads_nothing(insert: &Insert) -> bool {
    matches!(insert.input, Node::Values { .. }) && insert.on_conflict.is_none()
}
