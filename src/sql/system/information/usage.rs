//! Which routines, tables and columns the stored SQL of other objects uses.

use super::routines::specific;
use crate::{
    catalog::{Object, Routine, StoredSql},
    sql::system::{
        Provider, Viewer, class,
        row::{Row, row},
    },
};

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("column_column_usage", generated_columns),
    ("check_constraint_routine_usage", routines_of_checks),
    ("view_routine_usage", routines_of_views),
    ("routine_table_usage", |viewer| {
        of_routines(viewer, |oid| {
            let class = class::find(viewer, oid).filter(|class| matches!(class.kind(), 'r' | 'v'))?;
            Some(place!("table", viewer, class.schema, class.name))
        })
    }),
    ("routine_sequence_usage", |viewer| {
        of_routines(viewer, |oid| {
            viewer.catalog.sequence(oid).map(|it| place!("sequence", viewer, it.schema, &it.name))
        })
    }),
    ("routine_routine_usage", |viewer| {
        let called = |it: &Routine| place!("routine", viewer, it.schema, &format!("{}_{}", it.name, it.oid));
        of_routines(viewer, |oid| viewer.catalog.routine(oid).map(|it| called(it)))
    }),
];

fn generated_columns(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in viewer.tables().filter(|table| viewer.owns(Object::Table(table.id))) {
        for (_, generated) in table.live_columns() {
            let read = generated.generated.iter().flat_map(|stored| stored.row_columns());
            rows.extend(read.filter_map(|column| table.columns.get(usize::from(column.0))).map(|column| {
                let columns = row! { column_name: &column.name, dependent_column: &generated.name };
                place!("table", viewer, table.schema, &table.name).and(columns)
            }));
        }
    }
    rows
}

/// A row for each routine of the session's role that some SQL calls.
fn calls(viewer: &Viewer<'_>, stored: &StoredSql, user: &Row) -> Vec<Row> {
    let called = stored.dependencies().filter_map(|dependency| viewer.catalog.routine(dependency.on.oid));
    called.filter(|it| viewer.owns(Object::Routine(it.oid))).map(|it| user.clone().and(specific(viewer, it))).collect()
}

fn routines_of_checks(viewer: &Viewer<'_>) -> Vec<Row> {
    let checks = viewer.tables().flat_map(|table| table.checks.iter().map(|check| (table.schema, check)));
    checks
        .flat_map(|(schema, it)| calls(viewer, &it.expression, &place!("constraint", viewer, schema, &it.name)))
        .collect()
}

fn routines_of_views(viewer: &Viewer<'_>) -> Vec<Row> {
    let views = viewer.views().filter(|view| !view.is_materialized);
    views.flat_map(|view| calls(viewer, &view.query, &place!("table", viewer, view.schema, &view.name))).collect()
}

/// What the bodies in the form of the SQL standard use. Quoted bodies are not inspected.
fn of_routines(viewer: &Viewer<'_>, used: impl Fn(u32) -> Option<Row>) -> Vec<Row> {
    let mut rows = Vec::new();
    for routine in viewer.routines() {
        let names = specific(viewer, routine).and(place!("routine", viewer, routine.schema, &routine.name));
        let own =
            routine.uses.iter().filter(|oid| viewer.catalog.object(**oid).is_some_and(|object| viewer.owns(object)));
        rows.extend(own.filter_map(|oid| used(*oid)).map(|row| names.clone().and(row)));
    }
    rows
}
