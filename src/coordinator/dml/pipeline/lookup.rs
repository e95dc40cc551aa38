//! Reads that constraints need: rows by the values of some columns, and values by their keys.

use super::{
    Pipeline, bind,
    output::Origin,
    rows::{Row, by_position},
};
use crate::{
    base::{hash::HashMap, key, types::DataType, value::Value},
    catalog::{Index, Table},
    coordinator::execution::{Execution, query::gather::Query},
    error::{Error, Result},
    sql::{
        bind::write_rules::{rows_with_entry, rows_with_keys},
        execute::memory::Held,
        expr::{Context, Expr, convert::convert},
        plan::Node,
    },
    txn::{ReadView, Snapshot},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// Keys without NULLs that one query looks for.
pub const KEYS_AT_ONCE: usize = 1024;
/// The same for keys of several columns that may have NULLs, for which the query seeks every combination of their values.
const COMPOSITE_KEYS_AT_ONCE: usize = 32;

/// How many keys of these columns one [`Lookup`] should take, if they may have NULLs.
pub fn keys_at_once(positions: &[usize]) -> usize {
    if positions.len() > 1 { COMPOSITE_KEYS_AT_ONCE } else { KEYS_AT_ONCE }
}

/// A query for the rows that have one of some keys. It sees all that is committed, not only the transaction's snapshot.
pub struct Lookup<'t> {
    table: &'t Table,
    positions: &'t [usize],
    /// In which the columns at `positions` are compared.
    types: Vec<DataType>,
    context: Arc<Context>,
    columns: Vec<usize>,
    /// The place of each key among those given; of equal ones, the first.
    wanted: HashMap<Vec<u8>, usize>,
    query: Query,
    pub view: ReadView,
    pub origin: Origin,
    _snapshot: Rc<Snapshot>,
}

impl<'t> Lookup<'t> {
    /// Looks for `keys`, in the types of the columns at `positions`. It reads those and `columns`.
    /// With no positions and one empty key it finds all rows.
    pub async fn start(
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (table, positions): (&'t Arc<Table>, &'t [usize]),
        keys: &[Vec<Value>],
        columns: &[usize],
    ) -> Result<Lookup<'t>> {
        Lookup::in_types(execution, pipeline, (table, positions), (keys, types_at(table, positions)), columns).await
    }

    /// The same for keys of other types, to which the columns are cast.
    pub async fn in_types(
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (table, positions): (&'t Arc<Table>, &'t [usize]),
        (keys, types): (&[Vec<Value>], Vec<DataType>),
        columns: &[usize],
    ) -> Result<Lookup<'t>> {
        let mut columns = [columns, positions].concat();
        columns.sort_unstable();
        columns.dedup();
        let plan =
            bind(execution, |context| Ok(rows_with_keys(table, &columns, (positions, &types), keys, context))).await?;
        Lookup::of_plan(execution, pipeline, (table, positions), (keys, types), (columns, plan)).await
    }

    /// Looks for the rows that have these values in an index. It reads only their keys.
    pub async fn of_entry(
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (table, index): (&'t Arc<Table>, &Index),
        values: &[Value],
    ) -> Result<Lookup<'t>> {
        let plan = bind(execution, |context| rows_with_entry(table, index, values, context)).await?;
        Lookup::of_plan(execution, pipeline, (table, &[]), (&[Vec::new()], Vec::new()), (Vec::new(), plan)).await
    }

    async fn of_plan(
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        (table, positions): (&'t Arc<Table>, &'t [usize]),
        (keys, types): (&[Vec<Value>], Vec<DataType>),
        (columns, plan): (Vec<usize>, Node),
    ) -> Result<Lookup<'t>> {
        let wanted = keys.iter().enumerate().rev().map(|(place, key)| (identity_in(&types, key), place));
        let wanted = wanted.collect();
        let (view, snapshot) = pipeline.output.latest_view(execution).await?;
        let bytes = keys.iter().flatten().map(|value| size_of::<Expr>() + value.heap_bytes()).sum();
        execution.transaction().reads_mut().note_lookup(table.storage, bytes);
        let query = execution.query_at(&plan, pipeline.context.clone(), view, None)?;
        let origin = pipeline.output.origin(view);
        let context = pipeline.context.clone();
        Ok(Lookup { table, positions, types, context, columns, wanted, query, view, origin, _snapshot: snapshot })
    }

    /// The next rows, as old rows whose `place` is that of their key; `None` after the last.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Vec<Row>>> {
        let Some(batch) = execution.next_batch(&mut self.query).await? else { return Ok(None) };
        let (mut rows, mut found) = (Vec::with_capacity(batch.rows), Vec::new());
        for number in 0..batch.rows {
            let old = by_position(self.table, &self.columns, batch.columns.iter().map(|column| column.value(number)));
            found.clear();
            for (position, to) in self.positions.iter().zip(&self.types) {
                let value = cast_to(&old[*position], self.table.columns[*position].data_type, *to, &self.context)?;
                push_identity(&value, *to, &mut found);
            }
            let Some(&place) = self.wanted.get(&found) else { continue };
            rows.push(Row {
                key: row_key(batch.columns.last().map(|keys| keys.value(number)))?,
                old,
                place,
                ..Row::default()
            });
        }
        Ok(Some(rows))
    }
}

/// The user key that a scan has put out.
pub fn row_key(value: Option<Value>) -> Result<Vec<u8>> {
    match value {
        Some(Value::Bytea(key)) => Ok(key.to_vec()),
        _ => Err(Error::internal("a row that is to be changed came without its key")),
    }
}

/// Bytes that are equal exactly if the values of these columns are.
pub fn identity<'v>(table: &Table, positions: &[usize], values: impl IntoIterator<Item = &'v Value>) -> Vec<u8> {
    identity_in(&types_at(table, positions), values)
}

fn identity_in<'v>(types: &[DataType], values: impl IntoIterator<Item = &'v Value>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (data_type, value) in types.iter().zip(values) {
        push_identity(value, *data_type, &mut bytes);
    }
    bytes
}

fn push_identity(value: &Value, data_type: DataType, bytes: &mut Vec<u8>) {
    key::encode_value(value, data_type.with_value_keys(), false, false, bytes);
}

/// The types of the columns at some stored positions.
pub fn types_at(table: &Table, positions: &[usize]) -> Vec<DataType> {
    positions.iter().map(|position| table.columns[*position].data_type).collect()
}

/// A value after an implicit cast.
pub fn cast_to(value: &Value, from: DataType, to: DataType, context: &Context) -> Result<Value> {
    if from == to || value.is_null() { Ok(value.clone()) } else { convert(value, from, to, false, context) }
}

/// The value of another type that equals `value`, if that type has one.
pub fn exactly_as(value: &Value, from: DataType, to: DataType, context: &Context) -> Option<Value> {
    if (from.kind, from.array) == (to.kind, to.array) || value.is_null() {
        return Some(value.clone());
    }
    let converted = convert(value, from, to.bare(), false, context).ok()?;
    let back = convert(&converted, to, from.bare(), false, context).ok()?;
    back.compare_as(value, from).is_eq().then_some(converted)
}

/// Those of some user keys that have a value, with their values, and the memory that these hold.
pub async fn values_of(
    execution: &mut Execution<'_>,
    keys: Vec<Vec<u8>>,
    view: ReadView,
) -> Result<(BTreeMap<Vec<u8>, Vec<u8>>, Held)> {
    let cancel = execution.connection.cancel.clone();
    let mut held = execution.connection.core.shard.scratch().budget().hold(0);
    let reading = execution.transaction().get_many(view, keys, |bytes| held.grow(bytes));
    let values = cancel.race(reading).await?.into_iter().collect();
    Ok((values, held))
}
