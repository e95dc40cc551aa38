//! The cluster's decision to make a local index of an `auto` table global.
//!
//! While the index is local, the record is the whole state of that job. Afterwards it stays to explain the placement.

use super::{Catalog, Index, Table};
use crate::base::ids::TableId;
use serde::{Deserialize, Serialize};

/// When and why the cluster decided to make an index global.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// That of the index. The record does not apply to a copy of its descriptor, as `LIKE` makes one.
    pub oid: u32,
    /// In microseconds since the Unix epoch.
    pub decided_at: i64,
    /// Both are rates per second, in the last interval before the decision.
    pub saved_hops: u64,
    pub written_entries: u64,
}

impl Conversion {
    /// Why it was decided, in words.
    pub fn reason(&self) -> String {
        let Conversion { saved_hops, written_entries, .. } = self;
        format!("its reads would save {saved_hops} hops a second, against {written_entries} written entries")
    }
}

/// Whether the cluster may make an index global.
pub fn is_convertible(table: &Table, index: &Index) -> bool {
    table.is_auto
        && !index.is_global()
        && index.is_readable()
        && index.copy_of.is_none()
        && index.declared_placement().is_none()
}

/// The decision about an index, if there was one.
pub fn of_index(index: &Index) -> Option<&Conversion> {
    index.conversion.as_deref().filter(|conversion| conversion.oid == index.oid)
}

/// Whether an index has yet to be converted.
pub fn is_pending(table: &Table, index: &Index) -> bool {
    of_index(index).is_some() && is_convertible(table, index)
}

/// The conversions that are pending or in effect.
pub fn all(catalog: &Catalog) -> impl Iterator<Item = (&Table, &Index, &Conversion)> {
    catalog.tables().filter(|table| catalog.schema(table.schema).is_some()).flat_map(|table| {
        let is_done = |index: &Index| index.keyspace.is_some() && index.declared_placement().is_none();
        let indexes = table.indexes.iter().filter(move |index| is_done(index) || is_pending(table, index));
        indexes.filter_map(move |index| Some((&**table, index, of_index(index)?)))
    })
}

/// Records a decision, unless the index may not be converted any more. No plan depends on it, so the table keeps its version.
pub fn mark(catalog: &mut Catalog, id: TableId, conversion: Conversion) {
    let Some(mut table) = catalog.table(id).map(|table| Table::clone(table)) else { return };
    if let Some(place) = table.indexes.iter().position(|it| it.oid == conversion.oid && is_convertible(&table, it)) {
        table.indexes[place].conversion = Some(Box::new(conversion));
        catalog.put_table(table);
    }
}
