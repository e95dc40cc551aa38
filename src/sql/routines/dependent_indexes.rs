//! Finds the indexes whose entries depend on a function.
//!
//! A write computes the old entries of a row to remove them. After a change of the function it would compute others, and leave the real
//! ones behind. So the change rebuilds those indexes.

use crate::{
    catalog::{Catalog, Index, routine::Routine},
    sql::{edit::Editor, parse::names_in},
};
use std::collections::{BTreeMap, BTreeSet};

/// Has the statement rebuild the indexes that may call a function. A new one counts too: a body that is a string may name it already.
pub fn rebuild_dependent_indexes(edit: &mut Editor<'_>, oid: u32) {
    let Some(new) = edit.catalog.routine(oid) else { return };
    if edit.session().catalog.routine(oid).is_some_and(|old| has_same_results(old, new)) {
        return;
    }
    let mut callees = BTreeMap::new();
    for table in edit.catalog.tables() {
        for index in table.indexes.iter().filter(|index| index.is_maintained()) {
            if may_call(&edit.catalog, index, oid, &mut callees) {
                edit.effects.locks.push(table.id);
                edit.effects.stale_indexes.push((table.id, index.oid));
            }
        }
    }
}

fn has_same_results(old: &Routine, new: &Routine) -> bool {
    let Routine { volatility, is_leakproof, parallel, cost, rows, .. } = *old;
    *old == Routine { volatility, is_leakproof, parallel, cost, rows, ..new.clone() }
}

/// `callees` caches [`callees_of`].
fn may_call(catalog: &Catalog, index: &Index, wanted: u32, callees: &mut BTreeMap<u32, Vec<u32>>) -> bool {
    let mut open: Vec<u32> = index.stored_sql().flat_map(|sql| &sql.meanings().routines).map(|it| it.oid).collect();
    let mut seen = BTreeSet::new();
    while let Some(oid) = open.pop() {
        if oid == wanted {
            return true;
        }
        if let Some(routine) = catalog.routine(oid).filter(|_| seen.insert(oid)) {
            open.extend_from_slice(callees.entry(oid).or_insert_with(|| callees_of(catalog, routine)));
        }
    }
    false
}

/// A body that is a string is bound only when it runs, so every name in it counts. Schemas that it has nothing to do with do not:
/// their owners must not be able to make others' tables wait for a rebuild.
fn callees_of(catalog: &Catalog, caller: &Routine) -> Vec<u32> {
    let mut names = names_in(&caller.body);
    names.extend(caller.settings.iter().flat_map(|(_, value)| names_in(value)));
    let is_in_reach = |callee: &Routine| {
        catalog.schema(caller.schema).zip(catalog.schema(callee.schema)).is_some_and(|(own, other)| {
            own.database == other.database
                && (own.id == other.id || other.name == "public" || names.contains(&other.name))
        })
    };
    let named = catalog.routines().filter(|callee| names.contains(&callee.name) && is_in_reach(callee));
    named.map(|callee| callee.oid).chain(caller.uses.iter().copied()).collect()
}
