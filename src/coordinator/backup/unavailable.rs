//! Finds the tables that a backup cannot read, for `--skip-unavailable`.

use super::leaders::{await_followers, has_followers};
use crate::{
    base::{
        ids::{TableId, TabletId},
        join::join_all,
    },
    catalog::{Catalog, Table},
    cluster::rebuild::lost_error,
    error::Result,
    rpc::{Router, calls},
};
use std::{collections::BTreeSet, time::Duration};

/// Long enough for an election or a failover.
const PROBE_MAX: Duration = Duration::from_secs(15);

/// The tablets with rows of the tables to back up, except for those in `skipped`.
pub(super) fn tablets_to_read(catalog: &Catalog, skipped: &BTreeSet<TableId>) -> BTreeSet<TabletId> {
    let tables = catalog.tables_to_back_up().filter(|table| !skipped.contains(&table.id));
    let keyspaces = BTreeSet::from_iter(tables.flat_map(|table| table.keyspaces()));
    let keyspaces = keyspaces.into_iter().filter_map(|id| catalog.keyspace(id));
    keyspaces.flat_map(|keyspace| keyspace.tablets()).map(|(tablet, _)| tablet).collect()
}

/// Fails if a table has rows in a lost tablet, before the backup has copied anything.
pub(super) fn check_none_lost(router: &Router, catalog: &Catalog) -> Result<()> {
    let topology = router.topology();
    let lost = tablets_to_read(catalog, &BTreeSet::new()).into_iter().find(|tablet| topology.is_lost(*tablet));
    let hint = "Rebuild it with `distdb partition rebuild`, or back up the other tables with --skip-unavailable.";
    lost.map_or(Ok(()), |tablet| Err(lost_error(&topology, tablet).with_hint(hint)))
}

/// The tables of which some rows cannot be read now. It does not wait for tablets that only the tables in `skipped` use.
pub(super) async fn tables(router: &Router, catalog: &Catalog, skipped: &BTreeSet<TableId>) -> BTreeSet<TableId> {
    let (topology, tablets) = (router.topology(), tablets_to_read(catalog, skipped));
    let probes = tablets.iter().map(|tablet| Box::pin(router.env().timeout(PROBE_MAX, probe(router, *tablet))));
    let replies = tablets.iter().zip(join_all(probes.collect()).await);
    let down = BTreeSet::from_iter(replies.filter(|(_, reply)| !matches!(reply, Some(Ok(())))).map(|(id, _)| *id));
    let lacks_quorum = |table: &Table, tablet: TabletId| {
        table.multi.as_ref().filter(|_| topology.is_multi(tablet)).is_some_and(|options| {
            let replicas = router.replicas_of(tablet);
            replicas.iter().filter(|seat| router.is_reachable(**seat)).count() < options.read_quorum.of(replicas.len())
        })
    };
    let is_unavailable = |table: &Table| {
        let mut tablets = crate::catalog::index_keyspace::tablets_of(catalog, table);
        tablets.any(|tablet| down.contains(&tablet) || topology.is_lost(tablet) || lacks_quorum(table, tablet))
    };
    catalog.tables_to_back_up().filter(|table| is_unavailable(table)).map(|table| table.id).collect()
}

async fn probe(router: &Router, tablet: TabletId) -> Result<()> {
    router.call(tablet, calls::ReadBarrier).await?;
    if has_followers(&router.topology(), tablet) {
        await_followers(router, tablet).await?;
    }
    Ok(())
}

/// Marks the foreign keys to skipped tables as NOT VALID, since a restore leaves those tables empty.
pub(super) fn invalidate_references(catalog: &mut Catalog, skipped: &BTreeSet<TableId>) {
    let children = skipped.iter().filter_map(|id| catalog.table(*id)).flat_map(|parent| &parent.referenced_by);
    for id in &BTreeSet::from_iter(children.copied()) - skipped {
        let Some(mut child) = catalog.table(id).map(|child| Table::clone(child)) else { continue };
        child.foreign_keys.iter_mut().for_each(|key| key.validated &= !skipped.contains(&key.parent));
        catalog.put_table(child);
    }
}
