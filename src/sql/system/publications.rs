//! The catalogs of publications, and the SQL of publications and replica identities.

use super::{
    Provider, Viewer, class,
    constraints::number,
    definitions::{StoredAt, column_name, expression},
    row::{Row, non_empty, row},
};
use crate::{
    catalog::{
        Object, Table,
        publication::{self, ListedTable, Publication, ReplicaIdentity},
    },
    error::Result,
    sql::{bind::stored, names::quote, plan::expressions::BOOL},
};

pub(super) const ROWS: &[Provider] = &[
    ("pg_publication", |viewer| all(viewer).map(|it| publication_row(viewer, it)).collect()),
    ("pg_publication_namespace", schema_rows),
    ("pg_publication_rel", listed_rows),
    ("pg_publication_tables", table_rows),
];

/// Those of the session's database.
pub(super) fn all<'a>(viewer: &Viewer<'a>) -> impl Iterator<Item = &'a Publication> + use<'a> {
    publication::of_database(viewer.catalog, viewer.database).map(|it| &**it)
}

fn publication_row(viewer: &Viewer<'_>, it: &Publication) -> Row {
    row! {
        oid: it.oid,
        pubname: &it.name,
        pubowner: viewer.catalog.owner(Object::Publication(it.oid)),
        puballtables: it.all_tables,
        pubinsert: it.actions.insert,
        pubupdate: it.actions.update,
        pubdelete: it.actions.delete,
        pubtruncate: it.actions.truncate,
        pubviaroot: it.via_partition_root,
    }
}

fn schema_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let schemas = all(viewer).flat_map(|it| it.schemas.iter().map(move |listed| (it.oid, listed)));
    schemas.map(|(holder, it)| row! { oid: it.oid, pnpubid: holder, pnnspid: it.schema }).collect()
}

fn listed_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let row = |(holder, it): (u32, &ListedTable)| {
        let columns = non_empty(it.columns.iter().copied().map(number));
        row! { oid: it.oid, prpubid: holder, prrelid: it.table, prqual: filter_reference(it), prattrs: columns }
    };
    all(viewer).flat_map(|it| it.listed.iter().map(move |listed| (it.oid, listed))).map(row).collect()
}

fn table_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for it in all(viewer) {
        for table in it.tables(viewer.catalog) {
            rows.push(row! {
                pubname: &it.name,
                schemaname: viewer.schema_name(table.schema),
                tablename: &table.name,
                attnames: non_empty(it.columns(table).into_iter().map(|position| &table.columns[position].name)),
                rowfilter: it.restriction(table).and_then(|listed| filter(viewer, listed.oid, false)?.ok()),
            });
        }
    }
    rows
}

/// What `pg_get_expr` takes for a row filter.
pub(super) fn filter_reference(listed: &ListedTable) -> Option<String> {
    listed.filter.as_ref().map(|_| StoredAt::RowFilter(listed.oid).to_string())
}

/// The text of the row filter of a [`ListedTable`].
pub(super) fn filter(viewer: &Viewer<'_>, oid: u32, pretty: bool) -> Option<Result<String>> {
    let holder = publication::by_oid(viewer.catalog, viewer.catalog.holder_of(oid)?)?;
    let listed = holder.listed.iter().find(|it| it.oid == oid && holder.database == viewer.database)?;
    let row = stored::Row::Table(viewer.catalog.table(listed.table)?);
    Some(expression(viewer, listed.filter.as_ref()?, row, Some(BOOL), pretty))
}

/// CREATE PUBLICATION.
pub(super) fn definition(viewer: &Viewer<'_>, it: &Publication) -> Result<String> {
    let mut members = Vec::from_iter(it.all_tables.then(|| "ALL TABLES".to_owned()));
    members.extend(it.schemas.iter().map(|it| format!("TABLES IN SCHEMA {}", quote(viewer.schema_name(it.schema)))));
    for listed in &it.listed {
        let Some(table) = viewer.catalog.table(listed.table) else { continue };
        let mut text = format!("TABLE {}", viewer.qualified(table.schema, &table.name));
        let columns = non_empty(listed.columns.iter().map(|column| column_name(table, *column)));
        text.extend(columns.map(|names| format!(" ({})", names.join(", "))));
        text.extend(filter(viewer, listed.oid, false).transpose()?.map(|condition| format!(" WHERE ({condition})")));
        members.push(text);
    }
    let publication::Actions { insert, update, delete, truncate } = it.actions;
    let actions = [(insert, "insert"), (update, "update"), (delete, "delete"), (truncate, "truncate")];
    let actions = Vec::from_iter(actions.into_iter().filter_map(|(is_sent, name)| is_sent.then_some(name)));
    let mut options = format!("publish = '{}'", actions.join(", "));
    options.extend(it.via_partition_root.then_some(", publish_via_partition_root = true"));
    options.extend(it.has_generated_columns.then_some(", publish_generated_columns = stored"));
    let members = if members.is_empty() { String::new() } else { format!(" FOR {}", members.join(", ")) };
    Ok(format!("CREATE PUBLICATION {}{members} WITH ({options})", quote(&it.name)))
}

/// The statement that gives the table with this name its replica identity, unless that is the default.
pub(super) fn identity_statement(table: &Table, name: &str) -> Option<String> {
    let clause = match table.replica_identity {
        ReplicaIdentity::Default => return None,
        ReplicaIdentity::Full => "FULL".to_owned(),
        ReplicaIdentity::Nothing | ReplicaIdentity::Index(_) => {
            let oid = publication::identity_index(table);
            let index = class::indexes(table).find(|(_, index)| Some(index.oid) == oid);
            index.map_or("NOTHING".to_owned(), |(_, index)| format!("USING INDEX {}", quote(&index.name)))
        }
    };
    Some(format!("ALTER TABLE {name} REPLICA IDENTITY {clause}"))
}
