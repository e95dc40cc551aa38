//! Checks the existing rows of a table against a new constraint. Writers are locked out, or enforce it already.

use super::{
    Pipeline, bind,
    foreign_keys::Reference,
    lookup::{Lookup, values_of},
    program::{evaluate, input_of},
};
use crate::{
    base::{ids::TableId, sqlstate::SqlState, value::Value},
    coordinator::{
        execution::{Execution, nested::row_of},
        state::transaction::replica_constraints,
    },
    error::{Error, Result},
    sql::bind::write_rules::{check_condition, possible_orphans},
};
use std::collections::BTreeSet;

/// Fails with 23514 if a row violates the CHECK constraint of this oid.
pub async fn validate_check(execution: &mut Execution<'_>, table: TableId, oid: u32) -> Result<()> {
    let catalog = execution.connection.catalog();
    let table = catalog.table(table).ok_or_else(super::table_is_gone)?;
    if table.is_multi() {
        return replica_constraints::validate(execution.connection, table).await;
    }
    let (name, condition) = bind(execution, |context| check_condition(table, oid, context)).await?;
    let columns: Vec<usize> = condition.inputs.iter().map(|(position, _)| *position).collect();
    let mut pipeline = Pipeline::without_statement(execution);
    let mut lookup = Lookup::start(execution, &mut pipeline, (table, &[]), &[Vec::new()], &columns).await?;
    while let Some(rows) = lookup.next(execution).await? {
        let input = input_of(&condition, &rows, |row, position| row.old[position].clone());
        let results = evaluate(execution, &condition, input, &pipeline.context).await?;
        if results.columns.iter().flat_map(|column| column.values()).any(|result| matches!(result, Value::Bool(false)))
        {
            let message = format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
            let schema = catalog.schema(table.schema).map_or("", |schema| &schema.name);
            return Err(Error::new(SqlState::CHECK_VIOLATION, message)
                .with_table(schema, &table.name)
                .with_constraint(name));
        }
    }
    Ok(())
}

/// Fails with 23503 if a row violates the foreign key of this oid. A join finds the suspects, and a lookup of their keys decides.
pub async fn validate_foreign_key(execution: &mut Execution<'_>, table: TableId, oid: u32) -> Result<()> {
    let reference = Reference::find(execution.connection.catalog(), table, oid);
    let reference = reference.ok_or_else(|| Error::internal("a missing foreign key is validated"))?;
    let (layout, child) = (reference.parent_layout()?, (&reference.child, &reference.child_positions[..]));
    let parent = (&reference.parent, &reference.parent_positions[..]);
    let plan = bind(execution, |context| Ok(possible_orphans(child, parent, context))).await?;
    let mut pipeline = Pipeline::without_statement(execution);
    let (view, _snapshot) = pipeline.output.latest_view(execution).await?;
    let mut query = execution.query_at(&plan, pipeline.context.clone(), view, None)?;
    super::failover::secure(execution, (&reference.parent, &reference.child), view).await?;
    let is_exempt = |values: &[Value]| match reference.key.match_full {
        true => values.iter().all(Value::is_null),
        false => values.iter().any(Value::is_null),
    };
    while let Some(batch) = execution.next_batch(&mut query).await? {
        let values = (0..batch.rows).map(|row| row_of(&batch, row)).filter(|values| !is_exempt(values));
        let keyed: Vec<_> = values.map(|it| (reference.parent_key(&layout, &it, &pipeline.context), it)).collect();
        let keys = BTreeSet::from_iter(keyed.iter().filter_map(|(key, _)| key.clone()));
        let (parents, _held) = values_of(execution, keys.into_iter().collect(), view).await?;
        if let Some((_, values)) =
            keyed.iter().find(|(key, _)| key.as_ref().is_none_or(|key| !parents.contains_key(key)))
        {
            return Err(reference.not_present(execution, values));
        }
    }
    Ok(())
}
