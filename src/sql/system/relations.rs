//! Schemas, tables, indexes, views and sequences.

use super::{
    INFORMATION_SCHEMA_OID, OWNER_OID, PG_CATALOG_OID, Provider, Viewer, acl,
    class::{self, Class, Source},
    constraints::number,
    definitions::{self, StoredAt},
    row::{Row, non_empty, row},
    types,
};
use crate::{
    base::{ids::RoleId, value::Value},
    catalog::{
        Catalog, Index, IndexState, Object, Schema, Sequence, Table, TableKind, View, expiry,
        publication::ReplicaIdentity,
    },
};
use std::borrow::Cow;

/// Bytes of a page, as clients take them to be.
const PAGE_BYTES: f64 = 8192.0;
/// About the length of an index entry.
const INDEX_ENTRY_BYTES: f64 = 24.0;
/// From the oid of a view to that of its rule.
const RULE_OID_OFFSET: u32 = 1 << 29;

pub(super) const ROWS: &[Provider] = &[
    ("pg_namespace", namespaces),
    ("pg_class", |viewer| class::all(viewer).iter().map(|class| class_row(viewer, class)).collect()),
    ("pg_index", |viewer| each_index(viewer, |table, index| index_row(viewer, table, index))),
    ("pg_indexes", |viewer| each_index(viewer, |table, index| index_listing(viewer, table, index))),
    ("pg_tables", tables),
    ("pg_views", views),
    ("pg_matviews", materialized_views),
    ("pg_rewrite", |viewer| viewer.views().map(|view| rule(viewer, view)).collect()),
    ("pg_sequence", |viewer| viewer.sequences().map(sequence_row).collect()),
    ("pg_sequences", |viewer| viewer.sequences().map(|sequence| sequence_listing(viewer, sequence)).collect()),
];

fn namespaces(viewer: &Viewer<'_>) -> Vec<Row> {
    let system = [(PG_CATALOG_OID, "pg_catalog"), (INFORMATION_SCHEMA_OID, "information_schema")];
    let system = system.map(|(oid, name)| row! { oid: oid, nspname: name, nspowner: OWNER_OID });
    system.into_iter().chain(viewer.schemas().map(|schema| namespace(viewer, schema))).collect()
}

fn namespace(viewer: &Viewer<'_>, schema: &Schema) -> Row {
    let (catalog, object) = (viewer.catalog, Object::Schema(schema.id));
    let owner = catalog.owner(object);
    // pg_dump takes `public` for the schema that came with the database only if it has this owner.
    let is_initial = schema.name == "public" && owner == catalog.owner(Object::Database(viewer.database));
    let shown = if is_initial { RoleId::DATABASE_OWNER } else { owner };
    // NULL would mean that only the owner may use it.
    let list =
        (schema.name == "public").then(|| catalog.acl(object)).or(catalog.changed_acl(object).map(Cow::Borrowed));
    let list = list.map(|list| acl::items(viewer.context, &list.with_owner(owner, shown)));
    row! { oid: schema.id, nspname: &schema.name, nspowner: shown, nspacl: list }
}

fn class_row(viewer: &Viewer<'_>, class: &Class<'_>) -> Row {
    let (catalog, object) = (viewer.catalog, class.object());
    let is_unlogged = matches!(class.source, Source::Table(table) | Source::Index(table, _) if table.unlogged);
    let common = row! {
        oid: class.oid,
        relname: class.name,
        relnamespace: class.schema,
        reltype: if class.has_row_type() { class.oid } else { 0 },
        relowner: object.map_or(RoleId::ADMINISTRATOR, |object| catalog.owner(object)),
        relfilenode: if matches!(class.kind(), 'v' | 'c') { 0 } else { class.oid },
        reltuples: -1,
        relpersistence: if catalog.is_temporary(class.schema) { 't' } else if is_unlogged { 'u' } else { 'p' },
        relkind: class.kind(),
        relnatts: class.attributes().len(),
        relispopulated: true,
        relreplident: if let Source::Table(table) = class.source { table.replica_identity.letter() } else { 'n' },
        relacl: object.filter(|_| !matches!(class.kind(), 'i' | 'c')).map(|object| viewer.acl(object)),
    };
    let size = |table: &Table, is_index| match catalog.statistics(table) {
        Some(found) => row! { relpages: pages(catalog, table, is_index), reltuples: found.rows },
        None => Row::default(),
    };
    common.and(match &class.source {
        Source::System(relation) if relation.is_table() => row! { relam: types::method_oid("heap") },
        Source::Table(table) => size(table, false).and(row! {
            relam: types::method_oid("heap"),
            relhasindex: has_indexes(table),
            relchecks: table.checks.len() + table.recorded.checks.iter().filter(|it| !it.is_not_null).count(),
            relhasrules: table.kind == TableKind::MaterializedView,
            relhastriggers: has_triggers(table),
            relrowsecurity: table.row_security.is_enabled,
            relforcerowsecurity: table.row_security.is_forced,
            relispopulated: catalog.materialized_view(table.id).is_none_or(|view| view.is_populated),
            reloptions: table_options(viewer, table),
        }),
        Source::Index(table, index) => size(table, true)
            .and(row! { relam: types::method_oid(index.method_name()), reloptions: non_empty(&index.parameters) }),
        Source::View(view) => {
            row! { relhasrules: true, relhastriggers: !view.triggers.is_empty(), reloptions: non_empty(view.options()) }
        }
        Source::Sequence(sequence) => {
            row! { relpages: 1, reltuples: 1, reloptions: sequence.options.is_ordered.then(|| vec!["order=true"]) }
        }
        Source::System(_) | Source::Composite(_) => Row::default(),
    })
}

/// PostgreSQL would refuse a dump that has the options of row expiry.
fn table_options(viewer: &Viewer<'_>, table: &Table) -> Option<Vec<String>> {
    let own = expiry::options(table).into_iter().filter(|_| viewer.dump_tool().is_none());
    non_empty(table.parameters.iter().cloned().chain(own.map(|(name, value)| format!("{name}={value}"))))
}

fn has_indexes(table: &Table) -> bool {
    table.primary_key.is_some() || !table.indexes.is_empty()
}

/// PostgreSQL enforces foreign keys with triggers, and its clients look for foreign keys only where there are triggers.
fn has_triggers(table: &Table) -> bool {
    let has_no_keys = table.foreign_keys.is_empty() && table.recorded.foreign_keys.is_empty();
    !(has_no_keys && table.triggers.is_empty() && table.referenced_by.is_empty())
}

/// Pages of a table or of one of its indexes; 0 if it was never analyzed.
fn pages(catalog: &Catalog, table: &Table, is_index: bool) -> i64 {
    let Some(found) = catalog.statistics(table) else { return 0 };
    (found.rows * if is_index { INDEX_ENTRY_BYTES } else { found.row_bytes } / PAGE_BYTES).ceil() as i64
}

/// The same in bytes.
pub(super) fn bytes(catalog: &Catalog, table: &Table, is_index: bool) -> i64 {
    pages(catalog, table, is_index) * PAGE_BYTES as i64
}

fn each_index(viewer: &Viewer<'_>, row: impl Fn(&Table, &Index) -> Row) -> Vec<Row> {
    viewer.tables().flat_map(|table| class::indexes(table).map(|(_, index)| row(table, &index))).collect()
}

fn index_row(viewer: &Viewer<'_>, table: &Table, index: &Index) -> Row {
    let is_computed = |place: usize| index.expression.is_some() || index.columns[place].expression().is_some();
    let places = 0..index.columns.len();
    // 0 stands for an expression.
    let keys = places.clone().map(|place| if is_computed(place) { 0 } else { number(index.columns[place].column) });
    let key_type = |place: usize| table.declared_key_type(index, &index.columns[place]);
    let options = |place: usize| index.key_options.get(place);
    let of_type = |place| crate::catalog::collation::oid_of_type(viewer.catalog, key_type(place));
    let collation = |place| options(place).and_then(|it| it.collation).unwrap_or_else(|| of_type(place));
    let class = |place| {
        types::operator_class(index.method_name(), key_type(place), options(place).and_then(|it| it.class.as_deref()))
    };
    let order = index.columns.iter().map(|part| i32::from(part.descending) | (i32::from(part.nulls_first) << 1));
    row! {
            indexrelid: index.oid,
            indrelid: table.id,
            indnatts: index.columns.len() + index.include.len(),
            indnkeyatts: index.columns.len(),
            indisunique: index.unique && index.exclusion.is_none(),
    indisexclusion: index.exclusion.is_some(),
            indnullsnotdistinct: index.nulls_not_distinct,
            indisprimary: index.primary,
            indisreplident: table.replica_identity == ReplicaIdentity::Index(index.oid),
            indimmediate: !index.deferral.is_deferrable(),
            indisvalid: index.state.is_built(),
            indisready: index.state != IndexState::Invalid,
            indislive: true,
            indkey: Vec::from_iter(keys.chain(index.include.iter().copied().map(number))),
            indcollation: Vec::from_iter(places.clone().map(collation)),
            indclass: Vec::from_iter(places.clone().map(class)),
            indoption: Vec::from_iter(order),
            indexprs: places.clone().any(is_computed).then(|| StoredAt::IndexKeys(index.oid).to_string()),
            indpred: index.predicate.as_ref().map(|_| StoredAt::Predicate(index.oid).to_string()),
        }
}

fn index_listing(viewer: &Viewer<'_>, table: &Table, index: &Index) -> Row {
    row! {
        schemaname: viewer.schema_name(table.schema),
        tablename: &table.name,
        indexname: &index.name,
        indexdef: definitions::index(viewer, table, index, false).ok(),
    }
}

fn tables(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |class: &Class<'_>| {
        let table = if let Source::Table(table) = class.source { Some(table) } else { None };
        row! {
            schemaname: viewer.schema_name(class.schema),
            tablename: class.name,
            tableowner: owner_name(viewer, class),
            hasindexes: table.is_some_and(has_indexes),
            hasrules: false,
            hastriggers: table.is_some_and(has_triggers),
            rowsecurity: table.is_some_and(|table| table.row_security.is_enabled),
        }
    };
    class::all(viewer).iter().filter(|class| class.kind() == 'r').map(row).collect()
}

fn owner_name(viewer: &Viewer<'_>, class: &Class<'_>) -> String {
    viewer.role_name(class.object().map_or(RoleId::ADMINISTRATOR, |object| viewer.catalog.owner(object)))
}

fn views(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |class: &Class<'_>| {
        let definition = viewer.catalog.view(class.oid).and_then(|view| definitions::view(viewer, view, false).ok());
        let (schema, owner) = (viewer.schema_name(class.schema), owner_name(viewer, class));
        row! { schemaname: schema, viewname: class.name, viewowner: owner, definition: definition }
    };
    class::all(viewer).iter().filter(|class| class.kind() == 'v').map(row).collect()
}

fn materialized_views(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |table: &Table| {
        let view = viewer.catalog.materialized_view(table.id)?;
        Some(row! {
            schemaname: viewer.schema_name(table.schema),
            matviewname: &table.name,
            matviewowner: viewer.owner_name(Object::Table(table.id)),
            hasindexes: has_indexes(table),
            ispopulated: view.is_populated,
            definition: definitions::view(viewer, view, false).ok(),
        })
    };
    viewer.tables().filter_map(row).collect()
}

/// PostgreSQL stores the query of a view as a rule, which has the view's dependencies.
pub fn rule_oid(view: u32) -> u32 {
    view.wrapping_add(RULE_OID_OFFSET)
}

fn rule(viewer: &Viewer<'_>, view: &View) -> Row {
    row! {
        oid: rule_oid(view.oid),
        rulename: "_RETURN",
        ev_class: view.oid,
        ev_type: '1',
        ev_enabled: 'O',
        is_instead: true,
        ev_qual: "<>",
        ev_action: definitions::rule_action(viewer, view),
    }
}

fn sequence_row(sequence: &Sequence) -> Row {
    let options = sequence.options;
    row! {
        seqrelid: sequence.oid,
        seqtypid: options.data_type.oid(),
        seqstart: options.start,
        seqincrement: options.increment,
        seqmax: options.max,
        seqmin: options.min,
        seqcache: options.cache,
        seqcycle: options.cycle,
    }
}

/// A row of `pg_sequences`. The coordinator adds `last_value`.
pub fn sequence_listing(viewer: &Viewer<'_>, sequence: &Sequence) -> Row {
    let options = sequence.options;
    row! {
        schemaname: viewer.schema_name(sequence.schema),
        sequencename: &sequence.name,
        sequenceowner: viewer.owner_name(Object::Sequence(sequence.oid)),
        data_type: Value::Oid(options.data_type.oid()),
        start_value: options.start,
        min_value: options.min,
        max_value: options.max,
        increment_by: options.increment,
        cycle: options.cycle,
        cache_size: options.cache,
    }
}
