//! Removes what migrations have left in a tablet: closed positions, expected copies and stray rows.

use super::tablet::TabletClient;
use crate::{
    catalog::Catalog,
    error::Result,
    txn::{Ownership, Span},
};

/// Cleans a tablet that is led on this core. `cached` is its ownership row as the core has it, which spares idle tablets a request.
pub(super) async fn clean(client: TabletClient<'_>, cached: &Ownership) -> Result<()> {
    if cached.closed().is_some() && client.core.closing.get() != Some(client.tablet) {
        client.reopen().await?;
    }
    for span in obsolete_copies(client, cached, &client.core.shard.catalog()) {
        let row = client.read_ownership(span.keyspace).await?;
        if obsolete_copies(client, &row.ownership, &client.core.shard.catalog()).contains(&span) {
            client.commit(row, |ownership| ownership.cancel_copies(&span)).await?;
        }
    }
    for keyspace in cached.abandoned().into_iter().map(|span| span.keyspace) {
        // Read before the sweep: if a migration begins meanwhile, the positions must not be marked as clean.
        let row = client.read_ownership(keyspace).await?;
        let span = row.ownership.abandoned().into_iter().find(|span| span.keyspace == keyspace);
        if let Some(span) = &span {
            client.sweep(span).await?;
        }
        // Without a span this only forgets a keyspace that was dropped.
        client.commit(row, |ownership| span.iter().for_each(|span| ownership.mark_swept(span))).await?;
    }
    Ok(())
}

/// Expected copies of partitions that the catalog no longer sends to this tablet.
fn obsolete_copies(client: TabletClient<'_>, ownership: &Ownership, catalog: &Catalog) -> Vec<Span> {
    let is_obsolete = |span: &&Span| {
        let keyspace = catalog.keyspace(span.keyspace).filter(|_| catalog.version() >= ownership.catalog_version());
        keyspace.is_some_and(|keyspace| {
            !keyspace.positions(|_, partition| partition.target == Some(client.tablet)).covers(&span.positions)
        })
    };
    ownership.incoming().iter().map(|(_, span)| span).filter(is_obsolete).cloned().collect()
}
