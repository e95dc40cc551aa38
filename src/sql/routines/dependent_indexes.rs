//! Finds the indexes whose entries depend on a function.
//!
//! A write computes the old entries of a row to remove them. After a change of the function it would compute others, and leave the real
//! ones behind. So the change rebuilds those indexes. A rebuild runs the function as the table's owner, so only that role may cause one.

use crate::{
    base::sqlstate::SqlState,
    catalog::{Object, Routine},
    error::Error,
    sql::{bind::index_routines::routines_of, edit::Editor},
};
use std::collections::BTreeMap;

/// Has the statement rebuild the indexes that may call a function. A new one counts too: a body that is a string may name it already.
pub fn rebuild_dependent_indexes(edit: &mut Editor<'_>, oid: u32) {
    let Some(new) = edit.catalog.routine(oid) else { return };
    if edit.session().catalog.routine(oid).is_some_and(|old| has_same_results(old, new)) {
        return;
    }
    let mut callees = BTreeMap::new();
    for table in edit.catalog.tables() {
        for index in table.indexes.iter().filter(|index| index.is_maintained()) {
            let path = index.zone_rules.as_ref().map(|rules| rules.search_path.as_slice()).unwrap_or_default();
            if !routines_of(&edit.catalog, index, path, &mut callees).contains(&oid) {
                continue;
            }
            if edit.catalog.is_owned_by(Object::Table(table.id), edit.role()) {
                edit.effects.locks.push(table.id);
                edit.effects.stale_indexes.push((table.id, index.oid));
            } else {
                edit.effects.warnings.push(not_rebuilt(&index.name).with_detail("Its table belongs to another role."));
            }
        }
    }
}

/// The warning for an index that keeps its entries, as all do in PostgreSQL.
pub fn not_rebuilt(index: &str) -> Error {
    Error::new(SqlState::WARNING, format!("index \"{index}\" may call the function, and was not rebuilt"))
        .with_hint("If the results of the function have changed, the owner of the table must run REINDEX.")
}

fn has_same_results(old: &Routine, new: &Routine) -> bool {
    let Routine { volatility, is_leakproof, parallel, cost, rows, .. } = *old;
    *old == Routine { volatility, is_leakproof, parallel, cost, rows, ..new.clone() }
}
