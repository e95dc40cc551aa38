//! Decides whether a statement may read on this node's followers (`distdb.read_from`): leader-follower tables at a follower's
//! latest commit, or Raft tables at a closed timestamp.

use crate::{
    base::{boxed::boxed, fiber, ids::TabletId, session::SessionToken},
    catalog::{Catalog, Keyspace, ReplicationMode, TableKind},
    coordinator::execution::{Execution, nested::locks_rows, read::is_read},
    error::Result,
    kv::{
        Kv,
        closed::{self, ClosedSnapshot},
        followers::{self, FollowerReads, FollowerRoutes},
    },
    sql::{
        access::Need,
        plan::Node,
        statement::{Body, Statement},
    },
    txn::ReadView,
};
use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

/// The follower reads of one attempt at a statement.
pub enum Followers {
    Latest { reads: FollowerReads, token: Rc<RefCell<SessionToken>> },
    Closed(Rc<ClosedSnapshot>),
}

impl Followers {
    /// `None` unless the running statement may read followers.
    pub fn of(execution: &Execution<'_>) -> Option<Rc<Followers>> {
        let token = execution.state.admission.reads_followers.then(|| execution.connection.settings.token().clone())?;
        Some(Rc::new(match &execution.state.admission.closed {
            Some(closed) => Followers::Closed(closed.clone()),
            None => Followers::Latest { reads: FollowerReads::default(), token },
        }))
    }

    /// The address and the view for a read of a tablet.
    pub async fn route(&self, kv: &Kv, tablet: TabletId, view: ReadView) -> Result<(TabletId, ReadView)> {
        match self {
            Followers::Latest { reads, token } => {
                FollowerRoutes { kv, reads, session: token }.route(tablet, view).await
            }
            Followers::Closed(closed) => {
                Ok((closed.route(kv, tablet).await, ReadView { snapshot: closed.timestamp(), ..view }))
            }
        }
    }
}

/// Gives a statement a closed snapshot if it is a transaction of its own that only reads Raft tables. False if it needs a current
/// one.
pub(super) async fn use_closed(
    execution: &mut Execution<'_>,
    statement: &Statement,
    staleness: Duration,
) -> Result<bool> {
    let (connection, kv) = (&*execution.connection, execution.connection.core.shard.kv());
    let catalog = connection.catalog();
    let is_raft = |(id, _): &(_, u32)| {
        let table = catalog.table(*id).filter(|table| table.kind != TableKind::Temporary);
        let keyspace = table.and_then(|table| catalog.keyspace(table.keyspace));
        keyspace.is_some_and(|keyspace| keyspace.replication.mode == ReplicationMode::Raft)
    };
    let is_alone = execution.is_autocommit() && is_read(statement) && !locks_rows(statement);
    // A function may write, or read tables of any kind.
    let calls_routine = statement.needs.iter().any(|need| matches!(need, Need::Routine { .. }));
    let reads_raft = !statement.dependencies.is_empty() && statement.dependencies.iter().all(is_raft);
    if !is_alone || calls_routine || !reads_raft || !kv.router().has_other_nodes() {
        return Ok(false);
    }
    let taking = async { Ok(closed::snapshot(kv, staleness, execution.state.admission.catalog).await) };
    let closed = connection.cancel.race(taking).await?;
    execution.state.admission.closed = closed;
    Ok(execution.state.admission.closed.is_some())
}

/// Precedes every statement: checks the session's token against its leader-follower tables, and records their use in it.
pub(super) async fn admit(execution: &mut Execution<'_>, statement: &Statement, is_last: bool) -> Result<()> {
    let (connection, kv) = (&*execution.connection, execution.connection.core.shard.kv());
    if !kv.router().has_other_nodes() {
        return Ok(());
    }
    let catalog = connection.catalog();
    if execution.state.admission.closed.is_some() {
        // Any other plan reads the same snapshot at the leaders.
        let main = if let Body::Query(node) = &statement.body { Some(node) } else { None };
        let mut plans = main.into_iter().chain(statement.subplans.iter().flat_map(|subplan| subplan.plans()));
        execution.state.admission.reads_followers = plans.all(|node| stays_in_tablets(node, &catalog, false));
        return Ok(());
    }
    let keyspaces = statement.dependencies.iter().filter_map(|(id, _)| catalog.keyspace(catalog.table(*id)?.keyspace));
    let keyspaces: Vec<&Arc<Keyspace>> = keyspaces.filter(|keyspace| followers::has_followers(kv, keyspace)).collect();
    if keyspaces.is_empty() {
        return Ok(());
    }
    // No other statement of the transaction may have to agree with what it reads, or act on that.
    let reads_followers = connection.settings.consistency().read_from_any
        && is_last
        && !connection.is_in_block()
        && connection.kv().is_none_or(|open| open.snapshot().is_none() && open.participants().is_empty())
        && statement.subplans.is_empty()
        && match &statement.body {
            Body::PointRead(_) => true,
            Body::Query(node) => stays_in_tablets(node, &catalog, false),
            _ => false,
        };
    for keyspace in keyspaces {
        boxed(followers::check_epochs(kv, keyspace, connection.settings.token())).await?;
        if !reads_followers {
            followers::note_leader_use(keyspace, connection.settings.token());
        }
    }
    execution.state.admission.reads_followers = reads_followers;
    Ok(())
}

/// Whether no fragment of a plan reads another tablet than its own. It would do so at the follower's snapshot.
fn stays_in_tablets(node: &Node, catalog: &Catalog, is_in_fragment: bool) -> bool {
    match node {
        Node::Gather(gather) => !is_in_fragment && fiber::recurse(|| stays_in_tablets(&gather.input, catalog, true)),
        Node::Scan(scan) => {
            let only_tablet = |id| catalog.keyspace(id).and_then(|keyspace| keyspace.only_tablet());
            scan.table.index(scan.index).is_none_or(|index| !index.is_global())
                || only_tablet(scan.table.keyspace).is_some_and(|rows| only_tablet(scan.keyspace()) == Some(rows))
        }
        _ => node
            .inputs()
            .into_iter()
            .chain(node.batched())
            .all(|input| fiber::recurse(|| stays_in_tablets(input, catalog, is_in_fragment))),
    }
}
