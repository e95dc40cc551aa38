//! In a cluster: bringing this node's clock up to date, so that a statement's snapshot has all that was acknowledged before it,
//! on any node.
//!
//! As a rule the leader of the system tablet is asked (`control::oracle`), once for all statements that wait on a core. While it does
//! not answer, those are asked that the statement will read: the leader of its only row, or those of all tablets. A snapshot for which
//! not all were asked *lags*: it may lack something of the rest. So before its transaction reads more, that is asked about, too, and
//! if it has changed the snapshot moves (`kv/transaction/refresh.rs`), or the statement fails (40001). A snapshot that outlives its
//! statement stops lagging when it is sealed (`state/transaction/sealing.rs`).
//!
//! Under READ COMMITTED no later statement inherits a snapshot. So one that touches a single row by its key asks nobody: the row's leader
//! reads or changes it as it is now. Other short reads ask only if their rows have just changed (`execution/read/latest.rs`).

use super::Clock;
use crate::{
    base::{boxed::boxed, fiber, ids::TabletId, time::Timestamp, value::Value},
    catalog::{Catalog, ReplicationMode},
    control::OVERDUE,
    coordinator::{
        execution::{Execution, read::reads_raft_only},
        state::{connection::Connection, transaction::sealing},
    },
    error::Result,
    kv::{Level, reads},
    sql::{
        access::Need,
        plan::{Insert, Node, table_of},
        point::{locate, only_row},
        statement::{Body, MultiUse, Statement},
    },
    txn::{Broken, ReadView, stale_snapshot},
};
use futures_lite::future;
use std::{collections::BTreeSet, time::Duration};

/// After so long without an epoch transactions do without one, too. An election is over sooner, and waiting makes none fail.
const LONG_OVERDUE: Duration = Duration::from_secs(3);

/// What a statement reads.
enum Reach {
    Nothing,
    Row(TabletId, Vec<u8>),
    /// Those of leader-follower tables, for a statement outside of a transaction block.
    Tablets(BTreeSet<TabletId>),
    Anything,
}

/// Makes the statement's snapshot include all that was acknowledged before it.
pub(super) async fn catch_up(
    execution: &mut Execution<'_>,
    statement: &Statement,
    values: &[Value],
    clock: Clock,
) -> Result<()> {
    execution.state.admission.closed = None;
    if let Some(staleness) = execution.connection.settings.consistency().max_staleness
        && boxed(super::followers::use_closed(execution, statement, staleness)).await?
    {
        (execution.state.admission.has_old_clock, execution.connection.lags) = (false, false);
        return Ok(());
    }
    if !needs_clock(execution, statement, clock) {
        return Ok(());
    }
    let cancel = execution.connection.cancel.clone();
    // Boxed, here and below: every statement would have to have room for them.
    if execution.connection.kv().is_some_and(|open| open.snapshot().is_some()) {
        return cancel.race(Box::pin(catch_up_again(execution, statement, values))).await;
    }
    boxed(advance_clock(execution, statement, values)).await
}

/// Whether a statement must ask other nodes for the time. If not, this records how current its clock is.
#[inline]
pub(super) fn needs_clock(execution: &mut Execution<'_>, statement: &Statement, clock: Clock) -> bool {
    let has_snapshot = execution.connection.kv().is_some_and(|open| open.snapshot().is_some());
    let needs_none = match &statement.body {
        _ if statement.multi_use == MultiUse::Only => true,
        _ if !statement.subplans.is_empty() => false,
        Body::Utility(utility) => utility.is_brief(),
        _ if clock == Clock::Shared || !execution.connection.has_shortcuts() => false,
        _ if !has_snapshot && is_left_to_leader(execution, statement) => true,
        // It reads what its tablet has now, and no later statement has to agree with that.
        Body::PointRead(_) => execution.is_autocommit(),
        // It reads nothing; but statements after it would, at its snapshot.
        Body::Insert(insert) => execution.is_autocommit() && reads_nothing(insert),
        // Even a change that commits in one call needs an epoch, or it could commit below snapshots that began before it.
        _ => false,
    };
    execution.state.admission.has_old_clock = needs_none && !has_snapshot && statement.multi_use != MultiUse::Only;
    if has_snapshot && !execution.connection.lags || needs_none {
        return false;
    }
    let (control, is_definition) =
        (execution.connection.core.shard.control(), matches!(statement.body, Body::Define(_)));
    if !control.clock_may_lag() || !has_snapshot && !is_definition && control.is_clock_current() {
        execution.connection.lags = false;
        return false;
    }
    true
}

/// Precedes the snapshot of a statement that was left to its leader, if it needs one after all. Fails if its plan turns out to be outdated.
pub async fn catch_up_late(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Result<()> {
    let core = execution.connection.core.clone();
    let control = core.shard.control();
    execution.connection.lags = false;
    if control.clock_may_lag() && !control.is_clock_current() {
        // The search for the statement's key makes a context of its own.
        let context = execution.state.context.clone();
        advance_clock(execution, statement, values).await?;
        execution.state.context = context;
    }
    execution.state.admission.has_old_clock = false;
    let connection = &*execution.connection;
    if control.has_missed_catalog() {
        connection.refresh_catalog().await?;
    }
    let is_current = execution.state.admission.catalog == connection.committed_catalog_version()
        || connection.has_same_tables(statement) && connection.authorize(statement).await.is_ok();
    if is_current { Ok(()) } else { Err(stale_snapshot().with_stale_catalog()) }
}

/// Asks the system tablet for an epoch, or the statement's own tablets while that does not answer.
async fn advance_clock(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Result<()> {
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let is_definition = matches!(statement.body, Body::Define(_));
    let by_system = async {
        let control = core.shard.control();
        // A schema change cannot do without the system tablet, and would look for its leader twice more.
        let hopeless = async {
            if is_definition { Err(control.without_system_majority().await) } else { future::pending().await }
        };
        future::or(control.catch_up(), hopeless).await.map(|()| false)
    };
    let by_tablets = async {
        core.shard.control().without_epoch_for(if execution.is_autocommit() { OVERDUE } else { LONG_OVERDUE }).await;
        let reach = reach_of(execution, statement, values);
        if matches!(reach, Reach::Anything) {
            core.shard.control().without_epoch_for(LONG_OVERDUE).await;
        }
        let asked = async {
            ask_tablets(execution.connection, &reach).await?;
            check_catalog(execution.connection, &reach).await
        };
        match boxed(asked).await {
            Ok(()) => Ok(!matches!(reach, Reach::Anything)),
            // The system tablet may be back sooner.
            Err(_) => future::pending().await,
        }
    };
    execution.connection.lags = cancel.race(future::or(by_system, by_tablets)).await?;
    Ok(())
}

/// Whether the statement is in a transaction block, and no later one inherits its snapshot.
pub fn is_read_committed_block(execution: &Execution<'_>) -> bool {
    execution
        .connection
        .transaction
        .as_ref()
        .is_some_and(|open| open.explicit && open.kv.level() == Level::ReadCommitted)
}

/// Whether a statement would need an epoch only for the latest version of one row, or for nothing.
fn is_left_to_leader(execution: &Execution<'_>, statement: &Statement) -> bool {
    let kv = execution.connection.core.shard.kv();
    if !is_read_committed_block(execution) || execution.state.depth > 0 || kv.control().is_clock_current() {
        return false;
    }
    let reads_one_row = match &statement.body {
        Body::PointRead(_) => true,
        Body::Insert(insert) => reads_nothing(insert),
        Body::Update(_) | Body::Delete(_) => statement.program.is_some(),
        _ => false,
    };
    reads_one_row
        && statement.multi_use == MultiUse::None
        && !statement.needs.iter().any(|need| matches!(need, Need::Routine { .. }))
        && reads::is_available(kv)
        && reads_raft_only(execution.connection, statement)
}

/// Whether the running statement has no current snapshot in its transaction, and must get the latest version of its row instead.
pub fn reads_latest(execution: &Execution<'_>) -> bool {
    execution.state.admission.has_old_clock
        && is_read_committed_block(execution)
        && !execution.connection.core.shard.transactions().is_broken(Broken::OldSnapshot)
}

/// The view for a point read in a transaction.
pub fn point_view(execution: &mut Execution<'_>) -> ReadView {
    // The snapshot also keeps the latest version from being collected during the read.
    let view = execution.statement_view();
    if reads_latest(execution) { ReadView { snapshot: Timestamp::MAX, ..view } } else { view }
}

/// To be called before a statement reads rows that its plan does not show, as triggers and foreign keys do. If the plan reads
/// nothing, its snapshot may lack what other nodes have acknowledged.
pub async fn before_nested_reads(execution: &mut Execution<'_>) -> Result<()> {
    let core = execution.connection.core.clone();
    if !std::mem::take(&mut execution.state.admission.has_old_clock) || !core.shard.control().clock_may_lag() {
        return Ok(());
    }
    let (cancel, made) = (execution.connection.cancel.clone(), execution.connection.made_by_now());
    cancel.race(Box::pin(core.shard.control().catch_up())).await?;
    let Some(open) = &mut execution.connection.transaction else { return Ok(()) };
    if !cancel.race(Box::pin(open.kv.move_snapshot_to_now())).await? {
        return Err(stale_snapshot());
    }
    open.made = made;
    Ok(())
}

/// Before a statement of a transaction whose snapshot lags.
async fn catch_up_again(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Result<()> {
    let (reach, made) = (reach_of(execution, statement, values), execution.connection.made_by_now());
    ask_tablets(execution.connection, &reach).await?;

    let lags = match reach {
        Reach::Nothing => return Ok(()),
        Reach::Row(tablet, key) => {
            if execution.transaction().is_unchanged(tablet, key).await? {
                return Ok(());
            }
            true
        }
        Reach::Tablets(_) => true,
        Reach::Anything => false,
    };
    if !execution.transaction().move_snapshot_to_now().await? {
        return Err(stale_snapshot().with_detail("The transaction began while the system tablet did not answer."));
    }
    execution.connection.open_transaction().made = made;
    execution.connection.lags = lags;
    Ok(())
}

/// Makes snapshots that begin from now on see what was acknowledged of all within reach.
async fn ask_tablets(connection: &Connection, reach: &Reach) -> Result<()> {
    match reach {
        Reach::Nothing => Ok(()),
        Reach::Row(tablet, key) => connection.core.shard.kv().catch_up_with([(*tablet, Some(key.clone()))]).await,
        Reach::Tablets(tablets) => {
            connection.core.shard.kv().catch_up_with(tablets.iter().map(|tablet| (*tablet, None))).await
        }
        Reach::Anything => connection.core.shard.kv().catch_up_with_all().await,
    }
}

/// Fails if this node may have missed a revocation. An epoch would name the current catalog, but a tablet's timestamp does not.
async fn check_catalog(connection: &Connection, reach: &Reach) -> Result<()> {
    if connection.login.is_administrator(&connection.settings) {
        return Ok(());
    }
    let kv = connection.core.shard.kv();
    let tablets = match reach {
        Reach::Nothing => return Ok(()),
        Reach::Row(tablet, _) => vec![*tablet],
        Reach::Tablets(tablets) => tablets.iter().copied().collect(),
        Reach::Anything => kv.row_tablets(),
    };
    kv.check_catalog_at(tablets, connection.committed_catalog_version()).await
}

/// Fails with 40001 if the statement may read a tablet that the seal of its transaction's snapshot has not reached.
pub(super) fn check_sealed(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Result<()> {
    let Some(open) = &execution.connection.transaction else { return Ok(()) };
    let Some(snapshot) = open.kv.snapshot().filter(|it| !it.unsealed().is_empty()).cloned() else { return Ok(()) };
    let has_same_placement = open.made.is_of(execution.connection.committed_catalog_version());
    match reach_by_key(execution, statement, values) {
        Reach::Nothing if matches!(statement.body, Body::Insert(_)) => Ok(()),
        Reach::Row(tablet, _) if has_same_placement => snapshot.check_sealed([tablet]),
        _ => sealing::check_tables(execution.connection, &snapshot, statement),
    }
}

fn reach_of(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Reach {
    match reach_by_key(execution, statement, values) {
        Reach::Anything if execution.state.depth == 0 && !execution.connection.is_in_block() => {
            leader_tablets(&execution.connection.catalog(), statement).map_or(Reach::Anything, Reach::Tablets)
        }
        reach => reach,
    }
}

/// The tablets of a statement on leader-follower tables alone, which may have leaders when no other tablet has one.
fn leader_tablets(catalog: &Catalog, statement: &Statement) -> Option<BTreeSet<TabletId>> {
    let mut tablets = BTreeSet::new();
    for (table, _) in &statement.dependencies {
        let keyspace = catalog.keyspace(catalog.table(*table)?.keyspace)?;
        if keyspace.replication.mode != ReplicationMode::Leader {
            return None;
        }
        tablets.extend(keyspace.tablets().map(|(tablet, _)| tablet));
    }
    let uses_rows = !matches!(statement.body, Body::Define(_) | Body::Utility(_));
    (uses_rows && !tablets.is_empty()).then_some(tablets)
}

fn reach_by_key(execution: &mut Execution<'_>, statement: &Statement, values: &[Value]) -> Reach {
    let catalog = execution.connection.catalog();
    let row = match &statement.body {
        _ if !statement.subplans.is_empty() => return Reach::Anything,
        Body::Query(node) if table_of(node).is_none() => return Reach::Nothing,
        Body::Insert(insert) if reads_nothing(insert) => return Reach::Nothing,
        Body::PointRead(read) => locate(&read.table, &read.key, &catalog, &execution.context(values.to_vec())),
        Body::Update(update) => only_row(&update.input, &catalog, &execution.context(values.to_vec())),
        Body::Delete(delete) => only_row(&delete.input, &catalog, &execution.context(values.to_vec())),
        _ => return Reach::Anything,
    };
    // What is wrong with a key is told when the statement runs.
    row.ok().flatten().map_or(Reach::Anything, |(tablet, key)| Reach::Row(tablet, key))
}

pub(super) fn reads_system_view(statement: &Statement) -> bool {
    fn in_plan(node: &Node) -> bool {
        matches!(node, Node::Virtual { .. }) || fiber::recurse(|| node.inputs().into_iter().any(in_plan))
    }
    matches!(&statement.body, Body::Query(node) if in_plan(node))
        || statement.subplans.iter().any(|subplan| in_plan(&subplan.plan))
}

fn reads_nothing(insert: &Insert) -> bool {
    matches!(insert.input, Node::Values { .. }) && insert.on_conflict.is_none()
}
