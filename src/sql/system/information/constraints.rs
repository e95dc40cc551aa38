//! Constraints. The standard counts each NOT NULL as a CHECK constraint.

use crate::{
    base::ids::ColumnId,
    catalog::{Deferral, Object, Privileges, Table, TableKind},
    sql::system::{
        Provider, Viewer,
        constraints::{self, Constraint, Kind},
        definitions,
        row::{Row, row},
    },
};

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("table_constraints", table_constraints),
    ("check_constraints", check_constraints),
    ("key_column_usage", key_column_usage),
    ("referential_constraints", referential_constraints),
    ("constraint_column_usage", |viewer| usage(viewer, true)),
    ("constraint_table_usage", |viewer| usage(viewer, false)),
    ("domain_constraints", domain_constraints),
];

/// The tables that the session's role has a privilege on, not counting `ignored`.
fn tables<'a>(viewer: &Viewer<'a>, ignored: Privileges) -> impl Iterator<Item = &'a Table> {
    let all = viewer.tables().filter(|it| it.kind != TableKind::MaterializedView);
    all.filter(move |table| {
        let held = viewer.catalog.held_on_any_column(viewer.role(), Object::Table(table.id));
        !((held.privileges | held.grantable) - ignored).is_empty()
    })
}

fn named(viewer: &Viewer<'_>, constraint: &Constraint<'_>) -> Row {
    place!("constraint", viewer, constraint.schema, constraint.name)
}

fn deferral(deferral: Deferral) -> Row {
    row! { is_deferrable: deferral.is_deferrable(), initially_deferred: deferral == Deferral::InitiallyDeferred }
}

/// The NOT NULL constraints of a table, each with the name of its column.
fn not_nulls<'t>(viewer: &Viewer<'_>, table: &'t Table) -> Vec<(Row, &'t str)> {
    let rows = table.live_columns().filter(|(_, column)| column.not_null).map(|(position, column)| {
        let name = format!("{}_{}_{}_not_null", table.schema.0, table.id.0, position + 1);
        (place!("constraint", viewer, table.schema, &name), column.name.as_str())
    });
    rows.collect()
}

fn table_constraints(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in tables(viewer, Privileges::SELECT) {
        let of_table = place!("table", viewer, table.schema, &table.name).and(row! { enforced: true });
        for constraint in constraints::of_table(table).into_iter().filter(Constraint::is_standard) {
            let kind = match &constraint.kind {
                Kind::Key(_, index) if index.primary => row! { constraint_type: "PRIMARY KEY" },
                Kind::Key(_, index) => row! { constraint_type: "UNIQUE", nulls_distinct: !index.nulls_not_distinct },
                Kind::Foreign(..) => row! { constraint_type: "FOREIGN KEY" },
                Kind::Check(..) => row! { constraint_type: "CHECK" },
                Kind::Trigger(..) | Kind::Domain(..) => continue,
            };
            rows.push(
                named(viewer, &constraint)
                    .and(of_table.clone())
                    .and(kind)
                    .and(row! { enforced: constraint.is_enforced() })
                    .and(deferral(constraint.deferral())),
            );
        }
        let check = of_table.and(row! { constraint_type: "CHECK" }).and(deferral(Deferral::NotDeferrable));
        rows.extend(not_nulls(viewer, table).into_iter().map(|(name, _)| name.and(check.clone())));
    }
    rows
}

fn check_constraints(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for constraint in constraints::all(viewer).into_iter().filter(Constraint::is_standard) {
        let object = match constraint.kind {
            Kind::Check(table, _) => Object::Table(table.id),
            Kind::Domain(found, ..) => Object::Type(found.oid),
            _ => continue,
        };
        if viewer.owns(object) {
            let definition = definitions::constraint(viewer, &constraint, false).ok();
            let clause = definition.as_deref().and_then(|text| text.strip_prefix("CHECK "));
            rows.push(named(viewer, &constraint).and(row! { check_clause: clause }));
        }
    }
    for table in viewer.tables().filter(|table| viewer.owns(Object::Table(table.id))) {
        let row = |(name, column): (Row, &str)| name.and(row! { check_clause: format!("{column} IS NOT NULL") });
        rows.extend(not_nulls(viewer, table).into_iter().map(row));
    }
    rows
}

fn column_of(viewer: &Viewer<'_>, table: &Table, column: ColumnId) -> Row {
    let name = table.columns.get(usize::from(column.0)).map(|column| &column.name);
    place!("table", viewer, table.schema, &table.name).and(row! { column_name: name })
}

fn key_column_usage(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in tables(viewer, Privileges::NONE) {
        for constraint in constraints::of_table(table)
            .iter()
            .filter(|it| it.is_standard() && matches!(it.kind, Kind::Key(..) | Kind::Foreign(..)))
        {
            let is_accessible =
                |id: &ColumnId| viewer.is_column_accessible(Object::Table(table.id), usize::from(id.0) + 1);
            for (place, column) in constraint.columns().into_iter().enumerate().filter(|(_, id)| is_accessible(id)) {
                let in_parent = || {
                    let Kind::Foreign(_, key) = constraint.kind else { return None };
                    let (_, _, index) = constraints::referenced(viewer, key)?;
                    Some(index.columns.iter().position(|part| Some(&part.column) == key.parent_columns.get(place))? + 1)
                };
                let positions = row! { ordinal_position: place + 1, position_in_unique_constraint: in_parent() };
                rows.push(named(viewer, constraint).and(column_of(viewer, table, column)).and(positions));
            }
        }
    }
    rows
}

fn referential_constraints(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in tables(viewer, Privileges::SELECT) {
        for key in &table.foreign_keys {
            let unique = constraints::referenced(viewer, key).filter(|(_, _, index)| index.constraint);
            let unique = unique.map(|(parent, name, _)| place!("unique_constraint", viewer, parent.schema, name));
            rows.push(place!("constraint", viewer, table.schema, &key.name).and(unique.unwrap_or_default()).and(
                row! {
                    match_option: if key.match_full { "FULL" } else { "NONE" },
                    update_rule: key.on_update.name(),
                    delete_rule: key.on_delete.name(),
                },
            ));
        }
    }
    rows
}

/// The tables or columns that constraints read. For a foreign key these are the referenced ones.
fn usage(viewer: &Viewer<'_>, of_columns: bool) -> Vec<Row> {
    let mut rows = Vec::new();
    for constraint in constraints::all(viewer).into_iter().filter(Constraint::is_standard) {
        let (table, columns) = match constraint.kind {
            Kind::Key(table, _) => (Some(table), constraint.columns()),
            Kind::Check(table, _) if of_columns => (Some(table), constraint.columns()),
            Kind::Foreign(_, key) => (viewer.catalog.table(key.parent).map(|it| &**it), key.parent_columns.clone()),
            _ => continue,
        };
        let Some(table) = table.filter(|table| viewer.owns(Object::Table(table.id))) else { continue };
        match of_columns {
            true => {
                rows.extend(columns.into_iter().map(|it| column_of(viewer, table, it).and(named(viewer, &constraint))))
            }
            false => rows.push(place!("table", viewer, table.schema, &table.name).and(named(viewer, &constraint))),
        }
    }
    rows
}

fn domain_constraints(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |constraint: &Constraint<'_>| {
        let Kind::Domain(found, ..) = constraint.kind else { return None };
        let domain = place!("domain", viewer, found.schema, &found.name).and(deferral(Deferral::NotDeferrable));
        viewer.is_accessible(Object::Type(found.oid)).then(|| named(viewer, constraint).and(domain))
    };
    constraints::all(viewer).iter().filter_map(row).collect()
}
