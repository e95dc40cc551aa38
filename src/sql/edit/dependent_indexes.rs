//! Finds the indexes whose entries depend on a function or a text search configuration that a statement changes.
//!
//! A write computes the old entries of a row to remove them. After the change it would compute others, and leave the real ones
//! behind. So the coordinator rebuilds those indexes, or marks them as stale (`coordinator/ddl/index.rs`).

use super::{
    Editor,
    configuration_uses::{Configuration, parses_text},
};
use crate::{
    base::{ids::TableId, types::TypeKind},
    catalog::{Catalog, Index, Meanings, Routine, Table},
    sql::bind::index_routines::{Callees, named_callees, routines_of},
};
use std::collections::BTreeSet;

/// After CREATE or ALTER. A new function counts too: a body that is a string may name it already.
pub fn follow_definition(edit: &mut Editor<'_>, oid: u32) {
    let Some(new) = edit.catalog.routine(oid) else { return };
    if edit.session().catalog.routine(oid).is_some_and(|old| has_same_results(old, new)) {
        return;
    }
    let mut callees = Callees::new();
    note_indexes(edit, |catalog, index, path| routines_of(catalog, index, path, &mut callees).contains(&oid));
}

/// After a function or configuration was renamed, moved or dropped, which only concerns the bodies that find it by name.
pub(super) fn follow_name(edit: &mut Editor<'_>, oid: u32) {
    let before = edit.session.catalog;
    if edit.catalog.search_object(oid).is_some_and(|found| found.is_configuration()) {
        return follow_configuration(edit, oid, false);
    }
    if before.routine(oid).is_none() {
        return;
    }
    let mut known = [Callees::new(), Callees::new()];
    note_indexes(edit, |after, index, path| {
        [before, after].into_iter().zip(&mut known).any(|(catalog, callees)| {
            let mut callers =
                routines_of(catalog, index, path, callees).into_iter().filter_map(|it| catalog.routine(it));
            callers.any(|caller| named_callees(catalog, caller, path).contains(&oid))
        })
    });
}

/// After a configuration got its name, or other mappings. A column may name any configuration.
pub(super) fn follow_configuration(edit: &mut Editor<'_>, oid: u32, has_other_mappings: bool) {
    let database_of = |catalog: &Catalog, index: &Index| {
        catalog.table_of_part(index.oid).and_then(|table| catalog.schema(table.schema)).map(|schema| schema.database)
    };
    let (database, mut callees) = (edit.session.database, Callees::new());
    let before = edit.session.catalog;
    note_indexes(edit, |catalog, index, path| {
        let names = [Configuration::find(before, oid, false), Configuration::find(catalog, oid, !has_other_mappings)];
        database_of(catalog, index) == Some(database)
            && (has_other_mappings && may_use_search_object(catalog, index, oid)
                || names.into_iter().flatten().any(|it| it.is_used_through(catalog, index, path, &mut callees)))
    });
}

/// The indexes that may use a configuration of `before` that `after` lacks. A row or a function's body can name one without
/// depending on it.
pub fn of_dropped_configurations(before: &Catalog, after: &Catalog) -> Vec<(TableId, u32)> {
    let database_of = |schema| before.schema(schema).map(|schema| schema.database);
    let (mut found, mut callees) = (BTreeSet::new(), Callees::new());
    for dropped in before.search_objects().filter(|it| it.is_configuration() && after.search_object(it.oid).is_none()) {
        found.extend(indexes_where(after, |table, index, path| {
            database_of(table.schema) == database_of(dropped.schema)
                && (may_use_search_object(after, index, dropped.oid)
                    || Configuration::find(before, dropped.oid, false)
                        .is_some_and(|it| it.is_used_through(after, index, path, &mut callees)))
        }));
    }
    Vec::from_iter(found)
}

/// After objects of any kind were dropped.
pub(super) fn follow_drop(edit: &mut Editor<'_>) {
    let indexes = of_dropped_configurations(edit.session.catalog, &edit.catalog);
    note(edit, indexes);
}

/// Whether the expressions of an index may use a configuration or a dictionary, other than through functions.
pub fn may_use_search_object(catalog: &Catalog, index: &Index, oid: u32) -> bool {
    index.stored_sql().any(|sql| {
        let Meanings { uses, literals, .. } = sql.meanings();
        let is_fixed = literals.iter().any(|literal| literal.type_oid == TypeKind::Regconfig.oid());
        let columns = catalog.table_of_part(index.oid).into_iter().flat_map(|table| &table.columns);
        let mut read = columns.filter(|column| sql.row_columns().any(|id| id == column.id));
        uses.iter().any(|on| on.oid == oid)
            || parses_text(sql.text()) && (!is_fixed || read.any(|column| column.data_type.kind.is_oid()))
    })
}

/// `is_affected` gets the search path under which an index was built.
fn note_indexes(edit: &mut Editor<'_>, mut is_affected: impl FnMut(&Catalog, &Index, &[String]) -> bool) {
    let indexes = indexes_where(&edit.catalog, |_, index, path| is_affected(&edit.catalog, index, path));
    note(edit, indexes);
}

fn indexes_where(catalog: &Catalog, mut test: impl FnMut(&Table, &Index, &[String]) -> bool) -> Vec<(TableId, u32)> {
    let mut found = Vec::new();
    for table in catalog.tables().filter(|table| table.replaces.is_none()) {
        for index in table.indexes.iter().filter(|index| index.is_maintained()) {
            let path = index.zone_rules.as_ref().map(|rules| rules.search_path.as_slice()).unwrap_or_default();
            found.extend(test(table, index, path).then_some((table.id, index.oid)));
        }
    }
    found
}

fn note(edit: &mut Editor<'_>, indexes: Vec<(TableId, u32)>) {
    for (table, index) in indexes {
        if !edit.effects.stale_indexes.contains(&(table, index)) {
            edit.effects.locks.push(table);
            edit.effects.stale_indexes.push((table, index));
        }
    }
}

fn has_same_results(old: &Routine, new: &Routine) -> bool {
    let Routine { volatility, is_leakproof, parallel, cost, rows, .. } = *old;
    *old == Routine { volatility, is_leakproof, parallel, cost, rows, ..new.clone() }
}
