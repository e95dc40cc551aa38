//! Which policies a change of a multi-leader table can obey.
//!
//! A write replaces whatever row has its key, also one that is written at the same time or waits in a hint. No read can find
//! that row, so the key alone must tell whether the policies hide it.

use super::index_routines::{reach_of, reachable, used_by};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    catalog::{Catalog, Object, Table},
    error::{Error, Result},
    sql::{
        actor::Need,
        expr::Expr,
        parse::{has_dynamic_sql, names_in},
        plan::expressions::columns_of,
    },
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
        Some((_, column)) => Some(format!("column \"{}\", which is not in the primary key", column.name)),
        None if open.is_empty() => None,
        None => read_of_rows(catalog, table, needs, path),
    };
    let Some(cause) = cause else { return Ok(()) };
    let message = format!("row-level security keeps this role from changing multi-leader table \"{}\"", table.name);
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail(format!("Its policies read {cause}. A write could replace a hidden row that has not arrived yet."))
        .with_hint("Let USING read only columns of the primary key, or use replication = 'raft'."))
}

/// How conditions with these needs may read the table's rows, if they may.
fn read_of_rows(catalog: &Catalog, table: &Table, needs: &[Need], path: &[String]) -> Option<String> {
    let used = objects_of(catalog, table, needs, path);
    if used.contains(&table.id.0) {
        return Some("the table's own rows".to_owned());
    }
    let mut routines = used.into_iter().filter_map(|oid| catalog.routine(oid));
    let dynamic = routines.find(|routine| routine.meanings.is_none() && has_dynamic_sql(&routine.body))?;
    Some(format!("whatever the dynamic SQL of function \"{}\" names", dynamic.name))
}

/// The oids that the needs lead to. A body leads to the table if it has the name of the table, or of a view that does.
fn objects_of(catalog: &Catalog, table: &Table, needs: &[Need], path: &[String]) -> BTreeSet<u32> {
    let first = needs.iter().filter_map(|need| match *need {
        Need::Table(id, _) | Need::ThroughView(_, Object::Table(id), _) => Some(id.0),
        Need::Routine { oid, .. } => Some(oid),
        _ => None,
    });
    reachable(first.collect(), |oid, open| {
        if let Some(view) = catalog.view(oid).filter(|it| !it.is_materialized) {
            let meanings = view.query.meanings();
            open.extend(meanings.relations.iter().chain(&meanings.routines).map(|it| it.oid));
        }
        let Some(routine) = catalog.routine(oid) else { return };
        open.extend(used_by(catalog, routine, path));
        if routine.meanings.is_none() {
            let (names, is_in_reach) = (names_in(&routine.body), reach_of(catalog, routine, path));
            open.extend(names.contains(&table.name).then_some(table.id.0));
            open.extend(
                catalog.views().filter(|it| names.contains(&it.name) && is_in_reach(it.schema)).map(|it| it.oid),
            );
        }
    })
}
