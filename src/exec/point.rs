//! Keys of single rows.

use super::{
    expr::{Context, Expr, constant},
    plan::{Gather, Node, Targets},
    spans::fits,
};
use crate::{
    base::{ids::TabletId, key, value::Value},
    catalog::{Catalog, Table},
    error::{Error, Result},
};

/// Encodes the values of a whole primary key, as they stand in a row's key; `None` if one is NULL or beyond the range of its column.
pub fn encode_key(table: &Table, values: &[Expr], context: &Context) -> Result<Option<Vec<u8>>> {
    let mut encoded = Vec::with_capacity(32);
    for (position, expression) in table.key_positions().zip(values) {
        let Some(column) = table.columns.get(position) else { return Ok(None) };
        let value = constant(expression, context)?;
        if matches!(value, Value::Null) || value.as_integer().is_some_and(|number| !fits(number, column.data_type)) {
            return Ok(None);
        }
        key::encode_value(&value, column.data_type, false, false, &mut encoded);
    }
    Ok(Some(encoded))
}

/// Where the row with this primary key is, and its user key; `None` if no row can have it.
pub fn locate(
    table: &Table,
    key: &[Expr],
    catalog: &Catalog,
    context: &Context,
) -> Result<Option<(TabletId, Vec<u8>)>> {
    let Some(key) = encode_key(table, key, context)? else { return Ok(None) };
    tablet_of(table, &key, catalog).map(Some)
}

/// The same for the encoded values of a primary key.
pub fn tablet_of(table: &Table, columns: &[u8], catalog: &Catalog) -> Result<(TabletId, Vec<u8>)> {
    let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table without a keyspace"))?;
    let key = super::modify::row_key_of(table, keyspace.partitioner().buckets(), columns)?;
    let tablet = keyspace.only_tablet().or_else(|| keyspace.tablet_of_key(table, &key));
    Ok((tablet.ok_or_else(|| Error::internal("a key without a shard"))?, key))
}

/// The only row that can be changed, and where it is, if its whole primary key is given.
pub fn only_row(input: &Gather, catalog: &Catalog, context: &Context) -> Result<Option<(TabletId, Vec<u8>)>> {
    let (Node::Scan(scan), Targets::PartitionOf(values)) = (&*input.input, &input.targets) else { return Ok(None) };
    locate(&scan.table, values, catalog, context)
}
