//! What ANALYZE found, as PostgreSQL shows it.

use super::{
    Provider, Viewer,
    row::{Row, row},
};
use crate::{
    base::{key, types::DataType, value::Value},
    catalog::{Column, ColumnStatistics, Object, Privileges, TableStatistics},
    sql::expr::convert::to_text,
};

/// `stakind` of most common values and of a histogram.
const KIND_COMMON: i16 = 1;
const KIND_HISTOGRAM: i16 = 2;
/// A column with at least this part of its values different shows that part, with a minus, instead of the number.
const SCALED_FRACTION: f64 = 0.1;

pub(super) const ROWS: &[Provider] = &[
    ("pg_stats", stats),
    ("pg_statistic", statistic),
    ("pg_statio_all_tables", table_names),
    ("pg_statio_user_tables", table_names),
];

/// Blocks are cached by core and not by table, so their counts are NULL. Clients join these views for the names.
fn table_names(viewer: &Viewer<'_>) -> Vec<Row> {
    viewer
        .tables()
        .map(|it| row! { relid: it.id, schemaname: viewer.schema_name(it.schema), relname: &it.name })
        .collect()
}

fn stats(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    // Common values and bounds are data of the table.
    for table in viewer.tables().filter(|table| !viewer.catalog.restricts_rows(viewer.role(), table)) {
        let Some(found) = viewer.catalog.statistics(table) else { continue };
        let held = |column: &Column| viewer.catalog.held_on_column(viewer.role(), Object::Table(table.id), column.id);
        let readable = table.live_columns().filter(|(_, column)| held(column).privileges.contains(Privileges::SELECT));
        for ((_, column), known) in known_columns(found, readable) {
            let schema = viewer.schema_name(table.schema);
            let names = row! { schemaname: schema, tablename: &table.name, attname: &column.name, inherited: false };
            rows.push(names.and(Row::of([figures(known, found), lists(viewer, known)].concat())));
        }
    }
    rows
}

fn statistic(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in viewer.tables() {
        let Some(found) = viewer.catalog.statistics(table) else { continue };
        for ((position, _), known) in known_columns(found, table.live_columns()) {
            let [common, frequencies, histogram] = lists(viewer, known);
            let place = row! { starelid: table.id, staattnum: position + 1, stainherit: false };
            rows.push(place.and(Row::of(figures(known, found).into())).and(row! {
                stakind1: if common.is_null() { 0 } else { KIND_COMMON },
                stakind2: if histogram.is_null() { 0 } else { KIND_HISTOGRAM },
                stanumbers1: frequencies,
                stavalues1: common,
                stavalues2: histogram,
            }));
        }
    }
    rows
}

fn known_columns<'a>(
    found: &'a TableStatistics,
    columns: impl Iterator<Item = (usize, &'a Column)>,
) -> impl Iterator<Item = ((usize, &'a Column), &'a ColumnStatistics)> {
    columns.filter_map(|column| found.columns.get(&column.1.id).map(|known| (column, known)))
}

/// NULLs, width, different values.
fn figures(known: &ColumnStatistics, table: &TableStatistics) -> [Value; 3] {
    let fraction = known.distinct / table.rows.max(1.0);
    let distinct = if fraction >= SCALED_FRACTION { -fraction.min(1.0) } else { known.distinct };
    [Value::Float4(known.null_fraction as f32), Value::Int4(known.width_bytes as i32), Value::Float4(distinct as f32)]
}

/// Most common values, their frequencies, the histogram.
fn lists(viewer: &Viewer<'_>, known: &ColumnStatistics) -> [Value; 3] {
    let frequencies = known.common.iter().map(|(_, fraction)| Value::Float4(*fraction as f32));
    let frequencies = if known.common.is_empty() { Value::Null } else { Value::array(frequencies.collect()) };
    let common = values(viewer, known, known.common.iter().map(|(value, _)| value));
    [common, frequencies, values(viewer, known, known.histogram.iter())]
}

/// Key bytes as the text of an array; NULL for none.
fn values<'a>(viewer: &Viewer<'_>, known: &ColumnStatistics, keys: impl Iterator<Item = &'a Vec<u8>>) -> Value {
    let decoded = keys.map(|bytes| key::decode_value(&mut bytes.as_slice(), known.data_type, false));
    match decoded.collect::<Result<Vec<Value>, _>>() {
        Ok(values) if !values.is_empty() && !known.data_type.array => {
            Value::text(to_text(&Value::array(values), DataType::array_of(known.data_type.kind), viewer.context))
        }
        _ => Value::Null,
    }
}
