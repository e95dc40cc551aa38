//! The options `ttl`, `ttl_column` and `ttl_paused` of a table. They need the feature `row_expiry`.

use super::{Catalog, Table};
use crate::base::ids::ColumnId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub const TTL: &str = "ttl";
pub const TTL_COLUMN: &str = "ttl_column";
pub const TTL_PAUSED: &str = "ttl_paused";

/// A row expires once its `column` is more than `ttl` in the past.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub column: ColumnId,
    /// An interval, as it was written.
    pub ttl: String,
    pub is_paused: bool,
}

/// The tables whose rows expire, paused or not, oldest first.
pub fn tables(catalog: &Catalog) -> impl Iterator<Item = (&Arc<Table>, &Expiry)> {
    let tables = catalog.objects.expiring.iter().filter_map(|(id, ())| catalog.table(*id));
    tables.filter_map(|table| Some((table, table.expiry.as_deref()?)))
}

/// Whether there is any such table.
pub fn is_used(catalog: &Catalog) -> bool {
    !catalog.objects.expiring.is_empty()
}

/// A restore pauses every table, since the rows that it is meant to bring back may have expired since the backup.
pub fn pause(table: &mut Table) {
    table.expiry.iter_mut().for_each(|expiry| expiry.is_paused = true);
}

/// Pauses all tables of a catalog.
pub fn pause_all(catalog: &mut Catalog) {
    let running = tables(catalog).filter(|(_, expiry)| !expiry.is_paused);
    for mut table in Vec::from_iter(running.map(|(table, _)| Table::clone(table))) {
        pause(&mut table);
        catalog.put_table(table);
    }
}

/// The names and values of a table's options.
pub fn options(table: &Table) -> Vec<(&'static str, &str)> {
    let Some(expiry) = &table.expiry else { return Vec::new() };
    let column = table.columns.get(usize::from(expiry.column.0)).map_or("", |column| column.name.as_str());
    let mut options = vec![(TTL, expiry.ttl.as_str()), (TTL_COLUMN, column)];
    options.extend(expiry.is_paused.then_some((TTL_PAUSED, "true")));
    options
}
