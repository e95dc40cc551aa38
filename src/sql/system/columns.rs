//! Columns and their defaults.

use super::{
    Provider, Viewer, acl,
    class::{self, Attribute, Class, Source},
    definitions::StoredAt,
    row::{Row, non_empty, row},
    types,
};
use crate::{
    base::ids::{ColumnId, TableId},
    catalog::{dump_tools::sees_virtual_columns, publication},
};

/// Defaults are no objects of their own here. Their oids are computed, and lie in a range of this size from three times it.
const DEFAULT_OIDS: u32 = 1 << 29;

pub(super) const ROWS: &[Provider] = &[("pg_attribute", attributes), ("pg_attrdef", defaults)];

/// The oid of a row of `pg_attrdef`. It stays the same while its column exists.
pub(super) fn default_oid(relation: u32, number: usize) -> u32 {
    3 * DEFAULT_OIDS + (relation.wrapping_mul(1601).wrapping_add(number as u32)) % DEFAULT_OIDS
}

fn attributes(viewer: &Viewer<'_>) -> Vec<Row> {
    let of_class = |class: &Class<'_>| Vec::from_iter(class.attributes().iter().map(|it| attribute(viewer, class, it)));
    class::all(viewer).iter().flat_map(of_class).collect()
}

/// See [`publication::REPLICATION_CONNECTION`].
fn is_copied_by_subscriber(viewer: &Viewer<'_>, class: &Class<'_>, attribute: &Attribute<'_>) -> bool {
    let Some(table) = viewer.catalog.table(TableId(class.oid)) else { return false };
    viewer.context.setting(publication::REPLICATION_CONNECTION).is_some()
        && publication::sends_column(viewer.catalog, table, attribute.number - 1)
}

fn attribute(viewer: &Viewer<'_>, class: &Class<'_>, attribute: &Attribute<'_>) -> Row {
    let (declared, column) = (attribute.declared, attribute.column);
    let data_type = declared.data_type;
    let identity = column.and_then(|column| column.identity).map_or("", |it| if it.always { "a" } else { "d" });
    let relation = class.object().filter(|_| class.has_row_type());
    let grants = relation.and_then(|it| viewer.catalog.column_acl(it, ColumnId(attribute.number as u16 - 1)));
    let is_virtual = column.is_some_and(|column| column.is_virtual) && sees_virtual_columns(viewer.dump_tool());
    let is_generated = attribute.is_generated() && !is_copied_by_subscriber(viewer, class, attribute);
    let row = row! {
        attrelid: class.oid,
        attname: &*attribute.name,
        atttypid: declared.oid(),
        attstattarget: column.and_then(|column| column.statistics).unwrap_or(-1),
        attlen: data_type.length_bytes(),
        attnum: attribute.number,
        attndims: i32::from(data_type.array && !data_type.is_vector()),
        attcacheoff: -1,
        atttypmod: if declared.domain.is_some() { -1 } else { data_type.shown_modifier() },
        attbyval: types::is_by_value(data_type),
        attalign: types::alignment(data_type),
        attstorage: column.and_then(|column| column.storage).unwrap_or(types::storage(data_type)),
        attnotnull: attribute.is_not_null() || matches!(class.source, Source::Sequence(_)),
        atthasdef: attribute.expression.is_some(),
        attidentity: identity,
        attgenerated: if !is_generated { "" } else if is_virtual { "v" } else { "s" },
        attislocal: true,
        attcollation: crate::catalog::collation::oid_of_type(viewer.catalog, data_type),
        attacl: grants.map(|list| acl::items(viewer.context, list)),
        attoptions: column.and_then(|column| non_empty(&column.options)),
    };
    if !attribute.is_dropped {
        return row;
    }
    let name = format!("........pg.dropped.{}........", attribute.number);
    row.and(row! { attname: name, atttypid: 0, attstattarget: 0, attidentity: "", attisdropped: true })
}

fn defaults(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in class::of_users(viewer).iter().filter(|class| class.has_row_type()) {
        for Attribute { number, .. } in class.live_attributes().filter(|it| it.expression.is_some()) {
            let stored = StoredAt::Default(class.oid, number).to_string();
            rows.push(row! { oid: default_oid(class.oid, number), adrelid: class.oid, adnum: number, adbin: stored });
        }
    }
    rows
}
