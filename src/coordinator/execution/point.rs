//! Finds the tablet and the user key of a row whose primary key a plan gives.

use crate::{
    base::ids::TabletId,
    catalog::{Catalog, Table},
    error::{Error, Result},
    sql::{
        self,
        expr::{Context, Expr},
        plan::{Gather, Node, Targets},
    },
};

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
