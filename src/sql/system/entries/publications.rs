//! The functions with which subscribers ask about publications.

use super::reflection::{oid, reflect};
use crate::{
    base::{
        ids::TableId,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Table, publication},
    error::{Error, Result},
    sql::{
        expr::{
            functions::{Call, rows_of, text},
            kinds::{BOOL, OID, REGCLASS, TEXT},
            registry::{Entry, Rows, table},
            resolve::Slot,
        },
        system::{Viewer, class, publications::filter_reference},
    },
};

const TABLE_COLUMNS: &[(&str, Slot)] =
    &[("relid", OID), ("attrs", Slot::Exact(DataType::vector_of(TypeKind::Int2))), ("qual", TEXT)];

pub(crate) const ENTRIES: &[Entry] = &[
    reflect("pg_relation_is_publishable", &[REGCLASS], BOOL, |call, values| {
        let viewer = &Viewer::of(call.context);
        let is_publishable = table_of(viewer, values).is_some_and(|it| publication::is_publishable(viewer.catalog, it));
        Ok(class::find(viewer, oid(values)).map_or(Value::Null, |_| Value::Bool(is_publishable)))
    }),
    reflect("pg_get_replica_identity_index", &[REGCLASS], REGCLASS, |call, values| {
        let index = table_of(&Viewer::of(call.context), values).and_then(publication::identity_index);
        Ok(index.map_or(Value::Null, Value::Oid))
    }),
    table("pg_get_publication_tables", &[TEXT], TABLE_COLUMNS, tables).stable().reads_catalog().on_coordinator(),
];

fn table_of<'a>(viewer: &Viewer<'a>, values: &[Value]) -> Option<&'a Table> {
    viewer.catalog.table(TableId(oid(values))).filter(|it| viewer.has_schema(it.schema)).map(|it| &**it)
}

fn tables(call: &Call<'_>, values: &[Value]) -> Result<Rows> {
    let (viewer, name) = (Viewer::of(call.context), text(values, 0)?);
    let Some(found) = publication::named(viewer.catalog, viewer.database, name) else {
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist")));
    };
    let rows = found.tables(viewer.catalog).into_iter().map(|it| {
        let numbers = found.columns(it).into_iter().map(|position| Value::Int2(position as i16 + 1));
        let filter = found.restriction(it).and_then(filter_reference).map_or(Value::Null, Value::text);
        Value::Record([Value::Oid(it.id.0), Value::vector(numbers.collect()), filter].into())
    });
    Ok(rows_of(rows.collect()))
}
