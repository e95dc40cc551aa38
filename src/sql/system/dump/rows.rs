//! The items for the rows of tables, the values of sequences and the contents of materialized views.

use super::{
    ADD_SIBLING, Action, BEGIN_SIBLINGS, Dump, Step,
    order::{Key, Phase, Placeholder},
};
use crate::{
    base::{modes::Conflict, types::TypeKind},
    catalog::Table,
    sql::{
        names::quote,
        system::{definitions::literal, show::column_list},
    },
};
use std::collections::BTreeSet;

pub fn of_table(dump: &mut Dump<'_>, table: &Table, name: &str) {
    if !dump.contents.rows {
        return;
    }
    let query = format!("LOCK TABLE {name} IN ACCESS SHARE MODE");
    dump.add_steps(Phase::Start, &[], vec![Step { action: Action::Lock, statement: String::new(), query }]);
    let stored = table.live_columns().filter(|(_, column)| column.generated.is_none());
    let columns = column_list(table, stored.map(|(position, _)| position));
    let target = if columns.is_empty() { name.to_owned() } else { format!("{name} ({columns})") };
    let statement = format!("COPY {target} FROM stdin");
    let steps = if table.conflict() == Some(Conflict::Vector) {
        let query = format!("SELECT CASE WHEN _siblings > 1 THEN _versions END, {columns} FROM {name}");
        let [begin, add] = sibling_statements(table, name).map(Step::print);
        vec![begin, add, Step { action: Action::CopySiblings, statement, query }, Step::print("DEALLOCATE ALL".into())]
    } else if table.has_computed_columns() {
        // The restore would refuse a row for which one cannot be computed. Reading them makes the dump fail instead.
        let computed = table.live_columns().filter(|(position, _)| table.is_computed(*position));
        let reads = computed.map(|(_, column)| format!("pg_catalog.num_nulls({}) >= 0", quote(&column.name)));
        let query =
            format!("COPY (SELECT {columns} FROM {name} WHERE {}) TO STDOUT", Vec::from_iter(reads).join(" AND "));
        vec![Step { action: Action::Copy, statement, query }]
    } else {
        vec![Step { action: Action::Copy, statement, query: format!("COPY {target} TO STDOUT") }]
    };
    let names_relations = table.live_columns().any(|(_, column)| column.data_type.kind == TypeKind::Regclass);
    dump.evaluate(if names_relations { Phase::RowsWithNames } else { Phase::Rows }, &[table.id.0], steps);
    warn_of_oids(dump, table, name);
}

/// Within siblings, types like regclass are written as numbers.
fn warn_of_oids(dump: &mut Dump<'_>, table: &Table, name: &str) {
    for (_, column) in table.live_columns() {
        if table.conflict() == Some(Conflict::Vector) && column.data_type.kind.is_object_name() {
            let column = quote(&column.name);
            dump.warn(format!("{name}.{column} may hold oids, which will name other objects after the restore"));
        }
    }
}

/// Writes that have the same context replace the version that it names, and are concurrent with each other.
fn sibling_statements(table: &Table, name: &str) -> [String; 2] {
    let stored = || table.live_columns().filter(|(_, column)| column.generated.is_none());
    let columns = column_list(table, stored().map(|(position, _)| position));
    let parameters = Vec::from_iter((1..=stored().count()).map(|number| format!("${number}")));
    // The table itself may be named `excluded`.
    let insert = format!("INSERT INTO {name} AS target ({columns}) VALUES ({})", parameters.join(", "));
    let assignments = stored().map(|(_, column)| format!("{0} = excluded.{0}", quote(&column.name)));
    let (key, assignments) = (column_list(table, table.key_positions()), Vec::from_iter(assignments).join(", "));
    [
        format!(
            "PREPARE {BEGIN_SIBLINGS} AS {insert}\n    RETURNING pg_catalog.set_config('dump.context', _context, false)"
        ),
        format!(
            "PREPARE {ADD_SIBLING} AS {insert} ON CONFLICT ({key})\n    \
            DO UPDATE SET {assignments}, _context = pg_catalog.current_setting('dump.context')"
        ),
    ]
}

pub fn sequence_value(dump: &mut Dump<'_>, oid: u32, name: &str) {
    if dump.contents.rows {
        let query = format!(
            "SELECT pg_catalog.format('SELECT pg_catalog.setval(%L, %L, %L)', {}, last_value, is_called) FROM {name}",
            literal(name)
        );
        let step = Step { action: Action::PrintResult, statement: String::new(), query };
        dump.add_steps(Phase::SequenceValues, &[oid], vec![step]);
    }
}

/// Fills the materialized view of this name. Other views and routines have none, and only pass on what they read.
pub fn refresh(dump: &mut Dump<'_>, oid: u32, name: Option<&str>) {
    if !dump.contents.rows {
        return;
    }
    let is_possible = name.is_some() && !reads_unpopulated(dump, oid);
    if let Some(name) = name {
        let outcome =
            if is_possible { "the restore refreshes it" } else { "it stays unpopulated, like one that it reads" };
        dump.warn(format!("the rows of materialized view {name} are left out; {outcome}"));
    }
    let step = name.filter(|_| is_possible).map(|name| Step::print(format!("REFRESH MATERIALIZED VIEW {name}")));
    let sources = dump.needs_of(oid);
    let item = dump.evaluate(Phase::Refreshes, &[oid], step.into_iter().collect());
    item.provides = Some(Key::Refreshed(oid));
    item.needs.extend(sources.into_iter().map(Key::Refreshed));
    item.placeholder = name.is_none().then(|| Placeholder { needs: Vec::new(), statement: None });
}

/// Whether a view depends on a materialized view WITH NO DATA, directly or not.
fn reads_unpopulated(dump: &Dump<'_>, oid: u32) -> bool {
    let (mut pending, mut seen) = (vec![oid], BTreeSet::new());
    while let Some(oid) = pending.pop() {
        pending.extend(dump.needs_of(oid).into_iter().filter(|source| seen.insert(*source)));
    }
    seen.into_iter()
        .filter_map(|oid| dump.viewer.catalog.view(oid))
        .any(|view| view.is_materialized && !view.is_populated)
}
