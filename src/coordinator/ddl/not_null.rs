//! Not-null constraints that have a name, or are NOT VALID.
//!
//! One that is not valid is enforced as a CHECK. Once it is valid, the column's flag enforces it, and only its name is recorded.

use super::{
    alter::Rows,
    column::check_nullability,
    constraint::push_check,
    edit::{
        bound, change_table, current_table, free_constraint_name, free_name, next_oid, position_of,
        require_free_constraint,
    },
};
use crate::{
    base::sqlstate::SqlState,
    catalog::{CheckConstraint, Table},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{
        bind::stored::{Purpose, Row, store_expression},
        names::quote,
    },
};
use std::sync::Arc;

/// `[CONSTRAINT name] NOT NULL column [NOT VALID]`
pub async fn add(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    (name, column): (Option<&str>, &str),
    validate: bool,
    rows: Rows,
) -> Result<()> {
    let position = position_of(table, column)?;
    let (id, validate) = (table.columns[position].id, validate || rows == Rows::None);
    match table.not_null_constraint(id) {
        Some(other) if name.is_some_and(|name| name != other.name) => {
            let message = format!("column \"{column}\" already has the not-null constraint \"{}\"", other.name);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("Rename that one."));
        }
        None if name.is_some() || !validate => {
            let name = match name {
                Some(name) => require_free_constraint(table, name).map(|()| name.to_owned())?,
                None => free_constraint_name(execution, table, &[column.to_owned()], "not_null"),
            };
            // Unlike IS NOT NULL, it holds for a row with a NULL field.
            let text = format!("num_nulls({}) = 0", quote(column));
            let row = Row::Table(table);
            let (expression, _) =
                bound(execution, |bind| store_expression(&text, Purpose::Check, row, None, bind)).await?;
            let oid = next_oid(execution, table)?;
            let check =
                CheckConstraint { oid, name, expression, columns: vec![id], validated: false, is_not_null: true };
            if validate || table.columns[position].not_null {
                change_table(execution, table.id, |table| table.recorded.checks.push(check))?;
            } else {
                return change_table(execution, table.id, |table| push_check(table, check)).map(drop);
            }
        }
        _ if !validate => return Ok(()),
        _ => {}
    }
    if rows == Rows::Some {
        check_nullability(execution, &current_table(execution, table.id)?, position, true).await?;
    }
    change_table(execution, table.id, |table| set(table, position, true)).map(drop)
}

/// The name in a column's definition. Earlier releases have ignored it, so it never makes a statement fail.
pub async fn keep_name(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: Option<&str>,
    column: &str,
) -> Result<()> {
    let is_named = table.not_null_constraint(table.columns[position_of(table, column)?].id).is_some();
    let is_free = name.is_some_and(|name| require_free_constraint(table, name).is_ok());
    if is_named || !is_free {
        return Ok(());
    }
    add(execution, table, (name, column), true, Rows::None).await
}

/// Sets the flag of a column whose rows allow it. Its named constraint becomes valid, or goes.
pub fn set(table: &mut Table, position: usize, not_null: bool) {
    table.columns[position].not_null = not_null;
    let Some(check) = table.not_null_constraint(table.columns[position].id).cloned() else { return };
    table.checks.retain(|other| other.oid != check.oid);
    table.recorded.remove(check.oid);
    table.recorded.checks.extend(not_null.then_some(CheckConstraint { validated: true, ..check }));
}

/// The column of the not-null constraint with this name. One that was given none has the name that PostgreSQL would choose.
pub fn column_of<'t>(table: &'t Table, name: &str) -> Option<&'t str> {
    let mut columns = table.live_columns().map(|(_, column)| column);
    let found = columns.find(|column| match table.not_null_constraint(column.id) {
        Some(check) => check.name == name,
        None => {
            column.not_null
                && free_name(&table.name, &column.name, "not_null", |_| false) == name
                && require_free_constraint(table, name).is_ok()
        }
    });
    found.map(|column| column.name.as_str())
}
