//! Schemas, tables, columns, views and sequences.

use super::{accessible, accessible_of_users, types};
use crate::{
    base::{ids::RoleId, types::user_array_oid},
    catalog::{Address, Object, TriggerEvent, TriggerTiming, View},
    sql::system::{
        Provider, Viewer,
        class::{self, Attribute, Class, Source},
        definitions,
        row::{Row, row},
    },
};
use std::collections::BTreeSet;

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("information_schema_catalog_name", |viewer| vec![row! { catalog_name: viewer.database_name() }]),
    ("schemata", schemata),
    ("tables", tables),
    ("columns", columns),
    ("column_udt_usage", |viewer| column_usage(viewer, |it| Some(types::udt(viewer, types::underlying(it.declared))))),
    ("column_domain_usage", |viewer| column_usage(viewer, |it| domain(viewer, it))),
    ("views", views),
    ("view_table_usage", |viewer| view_usage(viewer, false)),
    ("view_column_usage", |viewer| view_usage(viewer, true)),
    ("sequences", sequences),
];

fn schemata(viewer: &Viewer<'_>) -> Vec<Row> {
    let own = viewer.schemas().filter(|schema| viewer.is_accessible(Object::Schema(schema.id)));
    let own = own.map(|schema| (schema.name.as_str(), viewer.catalog.owner(Object::Schema(schema.id))));
    let all = ["pg_catalog", "information_schema"].map(|name| (name, RoleId::ADMINISTRATOR)).into_iter().chain(own);
    let row = |(name, owner): (&str, RoleId)| {
        row! { catalog_name: viewer.database_name(), schema_name: name, schema_owner: viewer.role_name(owner) }
    };
    all.map(row).collect()
}

/// For each column, whether it can be written.
fn updatable_columns(viewer: &Viewer<'_>, class: &Class<'_>) -> Vec<bool> {
    match class.source {
        Source::View(view) => definitions::updatable_columns(viewer, view),
        _ => vec![class.object().is_some(); class.attributes().len()],
    }
}

fn tables(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |class: &Class<'_>| {
        let kind = match class.kind() {
            _ if viewer.catalog.is_temporary(class.schema) => "LOCAL TEMPORARY",
            'v' => "VIEW",
            _ => "BASE TABLE",
        };
        let is_insertable =
            matches!(class.source, Source::Table(_)) || updatable_columns(viewer, class).contains(&true);
        let rest = row! { table_type: kind, is_insertable_into: is_insertable, is_typed: false };
        place!("table", viewer, class.schema, class.name).and(rest)
    };
    accessible(viewer).iter().map(row).collect()
}

fn columns(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in accessible(viewer) {
        let (table, updatable) = (place!("table", viewer, class.schema, class.name), updatable_columns(viewer, &class));
        let is_accessible =
            |it: &Attribute<'_>| class.object().is_none_or(|of| viewer.is_column_accessible(of, it.number));
        for attribute in class.live_attributes().filter(is_accessible) {
            let is_updatable = row! { is_updatable: updatable.get(attribute.number - 1) == Some(&true) };
            rows.push(table.clone().and(column(viewer, &class, &attribute)).and(is_updatable));
        }
    }
    rows
}

/// The columns that name the domain of a column, if it has one.
fn domain(viewer: &Viewer<'_>, attribute: &Attribute<'_>) -> Option<Row> {
    let found = viewer.catalog.user_type(attribute.declared.domain.filter(|oid| *oid < user_array_oid(0))?)?;
    Some(place!("domain", viewer, found.schema, &found.name))
}

fn column(viewer: &Viewer<'_>, class: &Class<'_>, attribute: &Attribute<'_>) -> Row {
    let expression = definitions::default(viewer, class, attribute, false).and_then(Result::ok);
    let (generation, default) = if attribute.is_generated() { (expression, None) } else { (None, expression) };
    let (identity, declared) =
        (attribute.column.and_then(|column| column.identity), types::underlying(attribute.declared));
    let found = attribute.declared.domain.and_then(|oid| viewer.catalog.user_type(oid));
    let is_not_null = attribute.is_not_null()
        || found.is_some_and(|it| matches!(&it.definition, crate::catalog::TypeDefinition::Domain(it) if it.not_null));
    let options = identity.and_then(|it| viewer.catalog.sequence(it.sequence)).map(|sequence| sequence.options);
    row! { column_name: &*attribute.name, ordinal_position: attribute.number, column_default: default, is_nullable: !is_not_null }
        .and(types::descriptor(viewer, declared))
        .and(domain(viewer, attribute).unwrap_or_default())
        .and(types::udt(viewer, declared))
        .and(row! {
            dtd_identifier: attribute.number,
            is_self_referencing: false,
            is_identity: identity.is_some(),
            identity_generation: identity.map(|it| if it.always { "ALWAYS" } else { "BY DEFAULT" }),
            identity_start: options.map(|it| it.start),
            identity_increment: options.map(|it| it.increment),
            identity_maximum: options.map(|it| it.max),
            identity_minimum: options.map(|it| it.min),
            identity_cycle: options.is_some_and(|it| it.cycle),
            is_generated: if attribute.is_generated() { "ALWAYS" } else { "NEVER" },
            generation_expression: generation,
        })
}

fn column_usage(viewer: &Viewer<'_>, used: impl Fn(&Attribute<'_>) -> Option<Row>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in accessible_of_users(viewer) {
        let table = place!("table", viewer, class.schema, class.name);
        let row = |it: Attribute<'_>| Some(used(&it)?.and(table.clone()).and(row! { column_name: &*it.name }));
        rows.extend(class.live_attributes().filter_map(row));
    }
    rows
}

fn accessible_views<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = &'a View> + use<'a> {
    accessible_of_users(viewer)
        .filter_map(|class| if let Source::View(view) = class.source { Some(view) } else { None })
}

fn views(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |view: &View| {
        let definition = viewer.owns(Object::View(view.oid)).then(|| definitions::view(viewer, view, false).ok());
        let is_updatable = definitions::updatable_columns(viewer, view).contains(&true);
        let has_trigger =
            |event| view.triggers.iter().any(|it| it.timing == TriggerTiming::InsteadOf && it.events.contains(&event));
        place!("table", viewer, view.schema, &view.name).and(row! {
            view_definition: definition,
            check_option: view.check_option.map_or("none", |option| option.name()).to_uppercase(),
            is_updatable: is_updatable,
            is_insertable_into: is_updatable,
            is_trigger_updatable: has_trigger(TriggerEvent::Update),
            is_trigger_deletable: has_trigger(TriggerEvent::Delete),
            is_trigger_insertable_into: has_trigger(TriggerEvent::Insert),
        })
    };
    accessible_views(viewer).map(row).collect()
}

/// The tables, or the columns, that views read.
fn view_usage(viewer: &Viewer<'_>, of_columns: bool) -> Vec<Row> {
    let mut rows = Vec::new();
    for view in accessible_views(viewer) {
        let used = view.query.dependencies().map(|it| if of_columns { it.on } else { Address::of(it.on.oid) });
        for on in BTreeSet::from_iter(used) {
            let Some(class) = class::find(viewer, on.oid).filter(|class| matches!(class.kind(), 'r' | 'v')) else {
                continue;
            };
            let row =
                place!("view", viewer, view.schema, &view.name).and(place!("table", viewer, class.schema, class.name));
            match on.column.and_then(|column| class.attributes().into_iter().nth(column.0.into())) {
                _ if !class.object().is_some_and(|object| viewer.owns(object)) => {}
                Some(column) => rows.push(row.and(row! { column_name: &*column.name })),
                None if !of_columns => rows.push(row),
                None => {}
            }
        }
    }
    rows
}

fn sequences(viewer: &Viewer<'_>) -> Vec<Row> {
    let listed = viewer.sequences().filter(|it| !it.owned_by.is_some_and(|owner| owner.is_identity));
    let listed = listed.filter(|it| viewer.is_accessible(Object::Sequence(it.oid)));
    let rows = listed.map(|sequence| {
        let options = sequence.options;
        place!("sequence", viewer, sequence.schema, &sequence.name)
            .and(types::descriptor(viewer, options.data_type.into()))
            .and(row! {
                start_value: options.start,
                minimum_value: options.min,
                maximum_value: options.max,
                increment: options.increment,
                cycle_option: options.cycle,
            })
    });
    rows.collect()
}
