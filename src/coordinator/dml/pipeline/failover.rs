//! Keeps a failover of a leader-follower table from breaking a foreign key.
//!
//! Such a table's leader shows commits that its followers lack. A parent must not be deleted because of a child's deletion that a
//! failover takes back, so the followers must have all that the search for children sees. A child's check needs no such wait: it
//! locks the parent's key, so the parent's tablet prepares, which waits for the followers.

use crate::{
    catalog::Table,
    coordinator::execution::Execution,
    error::Result,
    kv::followers::{has_followers, secure_snapshot},
    txn::ReadView,
};

/// Precedes reading one side of a foreign key at a view, for a change of the other side.
pub async fn secure(execution: &Execution<'_>, (read, changed): (&Table, &Table), view: ReadView) -> Result<()> {
    let (catalog, kv) = (execution.connection.catalog(), execution.connection.core.shard.kv());
    let Some(keyspace) = catalog.keyspace(read.keyspace).filter(|keyspace| has_followers(kv, keyspace)) else {
        return Ok(());
    };
    // Within one log a failover loses the later change first.
    let mut tablets =
        keyspace.tablets().chain(catalog.keyspace(changed.keyspace).into_iter().flat_map(|it| it.tablets()));
    let first = tablets.next().map(|(tablet, _)| tablet);
    if tablets.all(|(tablet, _)| Some(tablet) == first) {
        return Ok(());
    }
    execution.connection.cancel.race(Box::pin(secure_snapshot(kv, keyspace, view.snapshot))).await
}
