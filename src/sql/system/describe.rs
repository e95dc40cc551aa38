//! What functions tell about objects: names, visibility and sizes.
//!
//! Sizes are estimates from the statistics in the session's catalog, in PostgreSQL's pages. The coordinator brings those up
//! to date for a statement that asks for a size.

use super::{
    PG_CATALOG_OID, Viewer,
    class::{self, Class, Source},
    definitions, functions, privileges, relations, routines,
};
use crate::{
    base::{
        ids::{RoleId, SchemaId},
        text,
        types::{DataType, DeclaredType, TypeKind, user_element_oid},
        value::Value,
    },
    catalog::{Catalog, Table},
    error::Result,
    sql::{
        expr::Context,
        names::quote,
        resolve::{reg, text_search},
    },
};

/// What of a relation a size is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The relation alone.
    Own,
    /// All indexes of a table.
    Indexes,
    /// Both.
    All,
}

/// CREATE INDEX, as `pg_get_indexdef` gives it; with a number only that column of it, without its order.
pub(crate) fn printed_index(viewer: &Viewer<'_>, oid: u32, column: usize, pretty: bool) -> Option<Result<String>> {
    let Source::Index(table, index) = class::find(viewer, oid)?.source else { return None };
    Some(match column.checked_sub(1) {
        None => definitions::index(viewer, table, &index, pretty),
        Some(place) => definitions::index_column(viewer, table, &index, place, pretty),
    })
}

/// Whether a relation is found by its name alone: its schema is in the search path, and none before it has the name too.
/// `None` if there is no relation with this oid.
pub fn is_visible(context: &Context, oid: u32) -> Option<bool> {
    let viewer = Viewer::of(context);
    class::find(&viewer, oid).map(|class| is_class_visible(&viewer, &class))
}

pub(super) fn is_class_visible(viewer: &Viewer<'_>, class: &Class<'_>) -> bool {
    reg::find_relation(viewer.names(), None, class.name) == Some(class.oid)
}

/// The same for a type.
pub(crate) fn is_type_visible(viewer: &Viewer<'_>, oid: u32) -> Option<bool> {
    if let Some(class) = system_row_type(viewer, oid) {
        return Some(is_class_visible(viewer, &class));
    }
    let Some(element) = viewer.catalog.type_of_oid(oid)?.dependency() else { return Some(true) };
    let (_, name) = viewer.catalog.schema_and_name(element)?;
    let mut schemas = viewer.search_path().iter().filter_map(|it| viewer.catalog.resolve_schema(viewer.database, it));
    Some(schemas.find_map(|schema| viewer.catalog.type_oid_named(schema.id, name)) == Some(element))
}

/// The system relation whose rows, or arrays of them, have this type.
fn system_row_type<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<Class<'a>> {
    if viewer.catalog.type_of_oid(oid).is_some() {
        return None;
    }
    class::find(viewer, user_element_oid(oid)).filter(|class| class.object().is_none())
}

/// The same for a function or operator.
pub(crate) fn is_function_visible(viewer: &Viewer<'_>, oid: u32) -> Option<bool> {
    if let Some(routine) = viewer.catalog.routine(oid) {
        return Some(routines::is_visible(viewer, routine));
    }
    let Some(found) = functions::find(oid) else { return functions::signature_of(oid).map(|_| true) };
    let schema = found.schema(viewer)?;
    Some(schema.0 == PG_CATALOG_OID || viewer.search_path().iter().any(|name| name == viewer.schema_name(schema)))
}

/// The same for an operator class or family. All of them are in `pg_catalog`.
pub(crate) fn is_operator_class_visible(oid: u32) -> Option<bool> {
    super::types::is_operator_class(oid).then_some(true)
}

/// `format_type`. Without a modifier, `character` and `bit` stand for any length, and not for one.
pub(crate) fn format_type(viewer: &Viewer<'_>, oid: u32, modifier: Option<i32>) -> String {
    if let Some(class) = system_row_type(viewer, oid) {
        let name = viewer.shortest(class.schema, class.name, is_class_visible(viewer, &class));
        return if class.oid == oid { name } else { name + "[]" };
    }
    let Some(declared) = viewer.catalog.type_of_oid(oid) else { return if oid == 0 { "-" } else { "???" }.to_owned() };
    let data_type = declared.data_type;
    match modifier {
        _ if declared.dependency().is_some() || data_type.is_vector() => viewer.type_name(declared),
        None => format!("{}{}", data_type.kind.shown(), if data_type.array { "[]" } else { "" }),
        Some(modifier) => viewer.type_name(DeclaredType::from(data_type.with_modifier(modifier.max(-1)))),
    }
}

/// What text shows in place of the number of an object: its name, with its schema where the name alone means something else.
/// `None` if there is no such object.
pub fn object_name(context: &Context, oid: u32, kind: TypeKind) -> Option<String> {
    let viewer = Viewer::of(context);
    let function = || match viewer.catalog.routine(oid).filter(|routine| viewer.has_schema(routine.schema)) {
        Some(routine) => Some((routines::name(&viewer, routine), routine.signature())),
        None => functions::signature_of(oid),
    };
    match kind {
        _ if oid == 0 && !matches!(kind, TypeKind::Regoper | TypeKind::Regoperator) => Some("-".to_owned()),
        TypeKind::Regproc | TypeKind::Regoper => function().map(|(name, _)| name),
        TypeKind::Regprocedure | TypeKind::Regoperator => function().map(|(name, types)| {
            format!("{name}({})", Vec::from_iter(types.iter().map(|oid| format_type(&viewer, *oid, None))).join(","))
        }),
        TypeKind::Regnamespace => Some(viewer.schema_name(SchemaId(oid))).filter(|name| !name.is_empty()).map(quote),
        TypeKind::Regrole => {
            viewer.catalog.roles().get(RoleId(oid)).map(|_| quote(&privileges::role_name(context, oid)))
        }
        TypeKind::Regcollation => {
            crate::catalog::collation::by_oid(viewer.catalog, oid).map(|it| viewer.names().collation(it))
        }
        TypeKind::Regconfig | TypeKind::Regdictionary => text_search::name(viewer.names(), kind, oid),
        TypeKind::Regtype => match crate::sql::builtin::type_names::MISSING_TYPES.iter().find(|(_, it)| *it == oid) {
            Some((name, _)) => Some((*name).to_owned()),
            None => is_type_visible(&viewer, oid).map(|_| format_type(&viewer, oid, None)),
        },
        TypeKind::Regclass => {
            class::find(&viewer, oid).map(|it| viewer.shortest(it.schema, it.name, is_class_visible(&viewer, &it)))
        }
        _ => None,
    }
}

/// `pg_column_size`: the bytes that PostgreSQL takes for a value, uncompressed and with a header of four bytes.
pub(crate) fn value_bytes(value: &Value, data_type: DataType) -> usize {
    const HEADER: usize = 4;
    if let Ok(fixed) = usize::try_from(data_type.length_bytes()) {
        return fixed;
    }
    match value {
        Value::Text(text) => HEADER + text.len(),
        Value::Bytea(bytes) => HEADER + bytes.len(),
        Value::Numeric(_) => {
            // Two bytes for each group of four digits, counted from the point, without groups of zeros at the ends.
            let text = text::to_text(value, data_type);
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            let places = whole.bytes().rev().zip(0_i64..).chain(fraction.bytes().zip((1_i64..).map(|place| -place)));
            let groups =
                places.filter(|(digit, _)| (b'1'..=b'9').contains(digit)).map(|(_, place)| place.div_euclid(4));
            let count = groups.clone().max().zip(groups.min()).map_or(0, |(first, last)| first - last + 1);
            HEADER + 2 + 2 * count as usize
        }
        Value::Array(array) => {
            let has_nulls = array.values.iter().any(Value::is_null);
            let header = 16 + 8 * array.dimensions.len() + if has_nulls { array.values.len().div_ceil(8) } else { 0 };
            let alignment = if data_type.element().length_bytes() < 0 { 4 } else { 1 };
            let present = array.values.iter().filter(|value| !value.is_null());
            let sizes = present.map(|value| value_bytes(value, data_type.element()).next_multiple_of(alignment));
            header.next_multiple_of(8) + sizes.sum::<usize>()
        }
        other => HEADER + text::to_text(other, data_type).len(),
    }
}

/// Bytes of a relation; `None` if there is none with this oid.
pub fn relation_bytes(context: &Context, oid: u32, part: Part) -> Option<i64> {
    let viewer = Viewer::of(context);
    Some(match class::find(&viewer, oid)?.source {
        Source::Table(table) => table_bytes(viewer.catalog, table, part),
        Source::Index(table, _) if part != Part::Indexes => relations::bytes(viewer.catalog, table, true),
        _ => 0,
    })
}

fn table_bytes(catalog: &Catalog, table: &Table, part: Part) -> i64 {
    let own = if part == Part::Indexes { 0 } else { relations::bytes(catalog, table, false) };
    let count = if part == Part::Own { 0 } else { class::indexes(table).count() as i64 };
    own + count * relations::bytes(catalog, table, true)
}

/// Bytes of all tables of a database with their indexes; `None` if there is no such database.
pub fn database_bytes(context: &Context, name: Option<&str>, oid: u32) -> Option<i64> {
    let catalog = &context.session.catalog;
    let database = catalog.databases().find(|database| match name {
        Some(name) => database.name == name,
        None => database.id.0 == oid,
    })?;
    let tables =
        catalog.tables().filter(|table| catalog.schema(table.schema).is_some_and(|it| it.database == database.id));
    Some(tables.map(|table| table_bytes(catalog, table, Part::All)).sum())
}
