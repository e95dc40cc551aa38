//! Names in catalogs of release 0.1.0, which lower-cased all letters of an unquoted name and not only those of ASCII.

use super::BindContext;
use crate::{base::unicode::lower_text, sql::names};

/// Whether the database has this name only as that release would have stored it.
pub(super) fn is_stored_in_lower_case(context: &BindContext<'_>, name: &str) -> bool {
    exists(context, &names::cut(lower_text(name))) && !exists(context, &names::cut(name.to_owned()))
}

fn exists(context: &BindContext<'_>, name: &str) -> bool {
    let catalog = context.catalog;
    let mut tables =
        catalog.tables().filter(|table| catalog.schemas(context.database).any(|schema| schema.id == table.schema));
    catalog.database(name).is_some()
        || catalog.resolve_schema(context.database, name).is_some()
        || tables.any(|table| {
            crate::base::fiber::charge(20 * (table.columns.len() + table.indexes.len()));
            table.name == name
                || table.column_by_name(name).is_some()
                || table.indexes.iter().any(|index| index.name == name)
                || table.primary_key.as_ref().is_some_and(|key| key.name == name)
        })
}
