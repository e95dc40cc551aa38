//! Which policies a change of a multi-leader table can obey.
//!
//! A write replaces whatever row has its key, also one that is written at the same time or waits in a hint. No read can find
//! that row, so the key alone must tell whether the policies hide it.

use super::index_routines::{Callees, with_callees};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    catalog::{Catalog, Object, Table},
    error::{Error, Result},
    sql::{actor::Need, expr::Expr, parse::names_in, plan::expressions::columns_of},
};

/// Fails with 0A000 unless conditions over the scan of a table say the same of all rows with one key. `needs` are those of their
/// subqueries and calls, which functions look up under the search path `path`.
pub(super) fn require_decided_by_key(
    catalog: &Catalog,
    table: &Table,
    (conditions, needs): (&[Expr], &[Need]),
    path: &[String],
) -> Result<()> {
    let is_true = |it: &Expr| matches!(it, Expr::Literal { value: Value::Bool(true), .. });
    let is_open = |it: &&Expr| !is_true(it) && !matches!(it, Expr::Or(parts) if parts.iter().any(is_true));
    let open = Vec::from_iter(conditions.iter().filter(is_open));
    let columns = Vec::from_iter(table.readable_columns());
    let mut read = open.iter().copied().flat_map(columns_of).filter_map(|place| columns.get(place));
    let cause = match read.find(|(position, _)| !table.key_positions().any(|key| key == *position)) {
        Some((_, column)) => format!("column \"{}\", which is not in the primary key", column.name),
        None if !open.is_empty() && reads_table(catalog, table, needs, path) => "the table's own rows".to_owned(),
        None => return Ok(()),
    };
    let message = format!("row-level security keeps this role from changing multi-leader table \"{}\"", table.name);
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail(format!("Its policies read {cause}. A write could replace a hidden row that has not arrived yet."))
        .with_hint("Let USING read only columns of the primary key, or use replication = 'raft'."))
}

/// A function counts if its body has the table's name.
fn reads_table(catalog: &Catalog, table: &Table, needs: &[Need], path: &[String]) -> bool {
    let mut called = Vec::new();
    for need in needs {
        match *need {
            Need::Table(id, _) | Need::ThroughView(_, Object::Table(id), _) if id == table.id => return true,
            Need::Routine { oid, .. } => called.push(oid),
            _ => {}
        }
    }
    let mut routines =
        with_callees(catalog, called, path, &mut Callees::new()).into_iter().filter_map(|it| catalog.routine(it));
    routines
        .any(|it| it.uses.contains(&table.id.0) || it.meanings.is_none() && names_in(&it.body).contains(&table.name))
}
