//! The objects of CREATE STATISTICS.

use super::{
    Provider, Viewer,
    class::Class,
    constraints::number,
    definitions::{called_function, column_name, expression},
    describe::is_class_visible,
    row::{Row, row},
};
use crate::{
    catalog::{Object, Table, recorded::StatisticsObject},
    error::Result,
    sql::bind::stored,
};

pub(super) const ROWS: &[Provider] = &[("pg_statistic_ext", |viewer| {
    let rows = viewer.tables().flat_map(|table| table.recorded.statistics.iter().map(move |it| (table, it)));
    rows.map(|(table, it)| listing(viewer, table, it)).collect()
})];

fn listing(viewer: &Viewer<'_>, table: &Table, it: &StatisticsObject) -> Row {
    let has_expressions = !it.expressions.is_empty();
    row! {
        oid: it.oid,
        stxrelid: table.id,
        stxname: &it.name,
        stxnamespace: it.schema,
        stxowner: viewer.catalog.owner(Object::Table(table.id)),
        stxstattarget: it.target.unwrap_or(-1),
        stxkeys: Vec::from_iter(it.columns.iter().copied().map(number)),
        stxkind: Vec::from_iter(it.kinds.chars().chain(has_expressions.then_some('e'))),
        stxexprs: has_expressions.then(|| format!("{{STATISTICS {}}}", it.oid)),
    }
}

/// One of the session's database, with its table.
pub fn find<'a>(viewer: &Viewer<'a>, oid: u32) -> Option<(&'a Table, &'a StatisticsObject)> {
    let table = &**viewer.catalog.table_of_part(oid).filter(|table| viewer.has_schema(table.schema))?;
    Some((table, table.recorded.statistics.iter().find(|it| it.oid == oid)?))
}

/// What follows ON.
pub fn columns(viewer: &Viewer<'_>, table: &Table, it: &StatisticsObject) -> Result<String> {
    let mut items = Vec::from_iter(it.columns.iter().map(|column| column_name(table, *column)));
    for sql in &it.expressions {
        let text = expression(viewer, sql, stored::Row::Table(table), None, true)?;
        items.push(if called_function(&text).is_some() { text } else { format!("({text})") });
    }
    Ok(items.join(", "))
}

/// CREATE STATISTICS.
pub fn definition(viewer: &Viewer<'_>, table: &Table, it: &StatisticsObject) -> Result<String> {
    let kinds = StatisticsObject::KINDS.iter().filter(|(_, letter)| it.kinds.contains(*letter));
    let kinds = match Vec::from_iter(kinds.map(|(name, _)| *name)) {
        kinds if kinds.is_empty() || kinds.len() == StatisticsObject::KINDS.len() => String::new(),
        kinds => format!(" ({})", kinds.join(", ")),
    };
    let from = viewer.shortest(table.schema, &table.name, is_class_visible(viewer, &Class::of_table(table)));
    let (name, columns) = (viewer.qualified(it.schema, &it.name), columns(viewer, table, it)?);
    Ok(format!("CREATE STATISTICS {name}{kinds} ON {columns} FROM {from}"))
}
