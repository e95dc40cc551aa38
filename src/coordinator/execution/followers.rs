//! Decides whether a statement may read leader-follower tables on this node's followers (`distdb.read_from`).

use super::Execution;
use crate::{
    base::{fiber, ids::TabletId, session::SessionToken},
    catalog::{Catalog, Keyspace},
    error::Result,
    kv::{
        Kv,
        followers::{self, FollowerReads, FollowerRoutes},
    },
    sql::plan::{Body, Node, Statement},
    txn::ReadView,
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// The follower reads of one attempt at a statement.
pub struct Followers {
    reads: FollowerReads,
    token: Rc<RefCell<SessionToken>>,
}

impl Followers {
    /// `None` unless the running statement may read followers.
    pub fn of(execution: &Execution<'_>) -> Option<Rc<Followers>> {
        let token = execution.state.reads_followers.then(|| execution.connection.settings.token().clone())?;
        Some(Rc::new(Followers { reads: FollowerReads::default(), token }))
    }

    /// See [`FollowerRoutes::route`].
    pub async fn route(&self, kv: &Kv, tablet: TabletId, view: ReadView) -> Result<(TabletId, ReadView)> {
        FollowerRoutes { kv, reads: &self.reads, session: &self.token }.route(tablet, view).await
    }
}

/// Precedes every statement: checks the session's token against its leader-follower tables, and records their use in it.
pub async fn admit(execution: &mut Execution<'_>, statement: &Statement) -> Result<()> {
    execution.state.reads_followers = false;
    let (connection, kv) = (&*execution.connection, execution.connection.core.shard.kv());
    if !kv.router().has_other_nodes() {
        return Ok(());
    }
    let catalog = connection.catalog();
    let keyspaces = statement.dependencies.iter().filter_map(|(id, _)| catalog.keyspace(catalog.table(*id)?.keyspace));
    let keyspaces: Vec<&Arc<Keyspace>> = keyspaces.filter(|keyspace| followers::has_followers(kv, keyspace)).collect();
    if keyspaces.is_empty() {
        return Ok(());
    }
    // A transaction block is promised one snapshot, and a writer its own writes.
    let reads_followers = connection.settings.consistency().read_from_any
        && connection.transaction.as_ref().is_none_or(|open| !open.explicit && open.kv.participants().is_empty())
        && statement.subplans.is_empty()
        && match &statement.body {
            Body::PointRead(_) => true,
            Body::Query(node) => stays_in_tablets(node, &catalog, false),
            _ => false,
        };
    for keyspace in keyspaces {
        Box::pin(followers::check_epochs(kv, keyspace, connection.settings.token())).await?;
        if !reads_followers {
            followers::note_leader_use(keyspace, connection.settings.token());
        }
    }
    execution.state.reads_followers = reads_followers;
    Ok(())
}

/// Whether no fragment of a plan reads another tablet than its own. It would do so at the follower's snapshot.
fn stays_in_tablets(node: &Node, catalog: &Catalog, is_in_fragment: bool) -> bool {
    match node {
        Node::Gather(gather) => !is_in_fragment && fiber::recurse(|| stays_in_tablets(&gather.input, catalog, true)),
        Node::Scan(scan) => {
            scan.table.index(scan.index).is_none_or(|index| !index.is_global())
                || catalog.keyspace(scan.table.keyspace).is_some_and(|keyspace| keyspace.tablets().len() == 1)
        }
        _ => node.inputs().into_iter().all(|input| fiber::recurse(|| stays_in_tablets(input, catalog, is_in_fragment))),
    }
}
