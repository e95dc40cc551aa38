//! Checks the existing rows of a table against a new constraint. Writers are locked out, or enforce it already.

use super::{
    Pipeline, bind,
    foreign_keys::Reference,
    lookup::{Lookup, values_of},
    program::{evaluate, input_of},
    rows::at_positions,
};
use crate::{
    base::{ids::TableId, sqlstate::SqlState, value::Value},
    coordinator::{execution::Execution, state::replica_constraints},
    error::{Error, Result},
    sql::bind::write_rules::check_condition,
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

/// Fails with 23503 if a row violates the foreign key of this oid.
pub async fn validate_foreign_key(execution: &mut Execution<'_>, table: TableId, oid: u32) -> Result<()> {
    let reference = Reference::find(execution.connection.catalog(), table, oid);
    let reference = reference.ok_or_else(|| Error::internal("a missing foreign key is validated"))?;
    let (layout, positions) = (reference.parent_layout()?, &reference.child_positions);
    let mut pipeline = Pipeline::without_statement(execution);
    let mut lookup = Lookup::start(execution, &mut pipeline, (&reference.child, &[]), &[Vec::new()], positions).await?;
    super::failover::secure(execution, (&reference.parent, &reference.child), lookup.view).await?;
    let is_exempt = |values: &[Value]| match reference.key.match_full {
        true => values.iter().all(Value::is_null),
        false => values.iter().any(Value::is_null),
    };
    while let Some(rows) = lookup.next(execution).await? {
        let values = rows.iter().map(|row| at_positions(&row.old, positions)).filter(|values| !is_exempt(values));
        let keyed: Vec<_> = values.map(|it| (reference.parent_key(&layout, &it, &pipeline.context), it)).collect();
        let keys = BTreeSet::from_iter(keyed.iter().filter_map(|(key, _)| key.clone()));
        let (parents, _held) = values_of(execution, keys.into_iter().collect(), lookup.view).await?;
        if let Some((_, values)) =
            keyed.iter().find(|(key, _)| key.as_ref().is_none_or(|key| !parents.contains_key(key)))
        {
            return Err(reference.not_present(execution, values));
        }
    }
    Ok(())
}
