//! The short path: a row by its whole primary key. No operators, no exchange: one key, one core, one row.

use super::{Execution, followers::Followers, read_ahead};
use crate::{
    base::{batch::Batch, ids::TabletId, row, time::Timestamp},
    catalog::{Catalog, Table},
    error::{Error, Result},
    rpc::calls,
    sql::{
        self,
        expr::{Context, Expr},
        plan::{Gather, Node, PointRead, Targets},
    },
    txn::{ReadView, SchemaVersion, TableUse},
};
use std::sync::Arc;

/// Reads one row; the batch has one row or none.
pub async fn point_read(execution: &mut Execution<'_>, read: &PointRead, context: &Arc<Context>) -> Result<Batch> {
    let find = || {
        let catalog = execution.connection.catalog();
        let found = locate(&read.table, &read.key, &catalog, context)?;
        found.iter().for_each(|(_, key)| execution.count_op(&catalog, &read.table, key));
        Ok(found)
    };
    let Some((tablet, user_key)) = execution.connection.preemptible().run_for(&read.key, find).await? else {
        execution.state.ahead.clear();
        return Ok(read.no_rows());
    };
    let cancel = execution.connection.cancel.clone();
    if read.table.is_multi() {
        let (shard, access) = (&execution.connection.core.shard, execution.connection.replicas());
        // Boxed: every point read would have to have room for it.
        let reading = Box::pin(super::multi::read_row(shard, &access, (&read.table, &user_key[..]), &read.positions));
        let Some(batch) = cancel.race(reading).await? else { return Ok(read.no_rows()) };
        return projected(execution, read, batch, context).await;
    }
    let ahead = match execution.state.ahead.is_empty() {
        true => None,
        false => row_read_ahead(execution, &read.table, tablet, &user_key).await?,
    };
    let bytes = if let Some(bytes) = ahead {
        bytes
    } else if let Some(followers) = Followers::of(execution) {
        cancel.race(Box::pin(read_follower(execution, &followers, &read.table, (tablet, user_key)))).await?
    } else if execution.connection.transaction.is_some() {
        let view = super::catch_up::point_view(execution).of_table(&read.table);
        cancel.race(execution.transaction().get_at(view, tablet, user_key)).await?
    } else {
        let schema =
            execution.schema_version().map(|schema| SchemaVersion { table: Some(TableUse::of(&read.table)), ..schema });
        cancel.race(execution.connection.core.shard.kv().get_latest(tablet, user_key, schema)).await?
    };
    let Some(bytes) = bytes else { return Ok(read.no_rows()) };
    let mut batch = Batch { rows: 1, columns: read.empty_columns() };
    row::decode_columns(&bytes, &read.positions, &read.stored, &mut batch.columns)?;
    projected(execution, read, batch, context).await
}

async fn projected(execution: &mut Execution<'_>, read: &PointRead, batch: Batch, context: &Context) -> Result<Batch> {
    match &read.project {
        None => Ok(batch),
        Some(list) => execution.evaluate_for(list, || sql::expr::project_at_once(list, &batch, context)).await,
    }
}

/// The row from those that are read for a whole pipeline, unless it has to be read by itself.
async fn row_read_ahead(
    execution: &mut Execution<'_>,
    table: &Table,
    tablet: TabletId,
    key: &[u8],
) -> Result<Option<Option<Vec<u8>>>> {
    let view = execution.connection.transaction.is_some().then(|| execution.read_view());
    // A snapshot that lags is checked again for each row, and a writer must see its own writes.
    if execution.state.reads_followers || view.is_some_and(|it| execution.connection.lags || it.transaction.is_some()) {
        execution.state.ahead.clear();
        return Ok(None);
    }
    let snapshot = view.map(|view| view.snapshot);
    if execution.state.ahead.has_expected() {
        let cancel = execution.connection.cancel.clone();
        // Boxed: every point read would have to have room for it.
        let fetching = Box::pin(read_ahead::fetch(execution, table, (tablet, key.to_vec()), snapshot));
        cancel.race(fetching).await?;
    }
    let row = execution.state.ahead.take(table, key, snapshot);
    if row.is_some() && snapshot.is_some() {
        execution.transaction().note_read(tablet, key.to_vec());
    }
    Ok(row)
}

/// Reads a row on this node's follower, or at the leader if that may not serve the session.
pub(super) async fn read_follower(
    execution: &Execution<'_>,
    followers: &Followers,
    table: &Table,
    (tablet, key): (TabletId, Vec<u8>),
) -> Result<Option<Vec<u8>>> {
    let (kv, schema) = (execution.connection.core.shard.kv(), execution.schema_version());
    let latest = ReadView { schema, ..ReadView::at(Timestamp::MAX) }.of_table(table);
    match followers.route(kv, tablet, latest).await? {
        (leader, view) if leader == tablet && view.snapshot == Timestamp::MAX => {
            kv.get_latest(leader, key, view.schema).await
        }
        (replica, view) => Ok(kv.router().call(replica, calls::Get { view, key }).await?.into_value()),
    }
}

/// Where the row with this primary key is, and its user key; `None` if no row can have it.
pub fn locate(
    table: &Table,
    key: &[Expr],
    catalog: &Catalog,
    context: &Context,
) -> Result<Option<(TabletId, Vec<u8>)>> {
    let Some(key) = sql::point::encode_key(table, key, context)? else { return Ok(None) };
    tablet_of(table, &key, catalog).map(Some)
}

/// The same for the encoded values of a primary key.
pub(super) fn tablet_of(table: &Table, columns: &[u8], catalog: &Catalog) -> Result<(TabletId, Vec<u8>)> {
    let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table without a keyspace"))?;
    let key = sql::modify::row_key_of(table, keyspace.partitioner().buckets(), columns)?;
    let tablet = keyspace.tablet_of_key(table, &key).ok_or_else(|| Error::internal("a key without a shard"))?;
    Ok((tablet, key))
}

/// The only row that can be changed, and where it is, if its whole primary key is given.
pub fn only_row(input: &Gather, catalog: &Catalog, context: &Context) -> Result<Option<(TabletId, Vec<u8>)>> {
    let (Node::Scan(scan), Targets::PartitionOf(values)) = (&*input.input, &input.targets) else { return Ok(None) };
    locate(&scan.table, values, catalog, context)
}
