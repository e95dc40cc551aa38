//! Which policies a change of a multi-leader table can obey.
//!
//! A write replaces whatever row has its key, also one that is written at the same time or waits in a hint. No read can find
//! that row, so the key alone must tell whether the policies hide it.

use super::index_routines::{named_callees, reach_of};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    catalog::{Catalog, Object, Table},
    error::{Error, Result},
    sql::{actor::Need, expr::Expr, parse::names_in, plan::expressions::columns_of},
};
use std::collections::BTreeSet;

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

/// A function counts if its body has the name of the table, or of a view that leads to it.
fn reads_table(catalog: &Catalog, table: &Table, needs: &[Need], path: &[String]) -> bool {
    let mut open = Vec::new();
    for need in needs {
        match *need {
            Need::Table(id, _) | Need::ThroughView(_, Object::Table(id), _) if id == table.id => return true,
            Need::Routine { oid, .. } => open.push(oid),
            _ => {}
        }
    }
    let mut seen = BTreeSet::new();
    while let Some(oid) = open.pop() {
        if oid == table.id.0 {
            return true;
        }
        if !seen.insert(oid) {
            continue;
        }
        if let Some(view) = catalog.view(oid).filter(|it| !it.is_materialized) {
            let meanings = view.query.meanings();
            open.extend(meanings.relations.iter().chain(&meanings.routines).map(|it| it.oid));
        }
        let Some(routine) = catalog.routine(oid) else { continue };
        open.extend_from_slice(&routine.uses);
        if routine.meanings.is_none() {
            let (names, is_in_reach) = (names_in(&routine.body), reach_of(catalog, routine, path));
            open.extend(names.contains(&table.name).then_some(table.id.0));
            open.extend(
                catalog.views().filter(|it| names.contains(&it.name) && is_in_reach(it.schema)).map(|it| it.oid),
            );
            open.extend(named_callees(catalog, routine, path));
        }
    }
    false
}
