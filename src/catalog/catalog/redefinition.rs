//! Whether a relation's name and columns still stand for the same stored values as in an earlier catalog.
//!
//! A transaction can fill one table or column and then give it the name of another. Row versions from before that transaction are
//! then no earlier state of what the name stands for now.

use super::{Catalog, Relation, Table};
use crate::base::ids::{SchemaId, TableId};

impl Table {
    /// Whether rows that were written under `old` are rows of this table, with the same values under the same column names. Columns
    /// that were only added or dropped do not count.
    pub fn keeps_meaning_of(&self, old: &Table) -> bool {
        (self.storage, self.schema, &self.name) == (old.storage, old.schema, &old.name)
            && self.live_columns().all(|(position, column)| {
                // Plans rely on NOT NULL, which earlier row versions may violate.
                old.columns.get(position).is_none_or(|before| before.not_null || !column.not_null)
                    && old.column_by_name(&column.name).is_none_or(|(before, _)| before == position)
            })
    }
}

impl Catalog {
    /// Whether a table of `old` was dropped, renamed, or changed in the sense of [`Table::keeps_meaning_of`].
    pub fn has_redefined_table(&self, old: &Catalog, id: TableId) -> bool {
        let Some(before) = old.table(id) else { return false };
        let keeps_meaning = self.table(id).is_some_and(|table| {
            (table.version == before.version || table.keeps_meaning_of(before))
                && self.same_schema_in(old, table.schema) == Some(before.schema)
        });
        !keeps_meaning
    }

    /// Whether the name of a view stood for another relation or another query in `old`.
    pub fn has_redefined_view(&self, old: &Catalog, oid: u32) -> bool {
        let Some(view) = self.view(oid) else { return false };
        match self.same_schema_in(old, view.schema).and_then(|schema| old.relation(schema, &view.name)) {
            Some(Relation::View(before)) => old.view(before).is_none_or(|before| before.query != view.query),
            Some(_) => true,
            None => false,
        }
    }

    /// Whether a sequence, routine, type or view of `old` was altered or dropped.
    pub fn has_replaced(&self, old: &Catalog, oid: u32) -> bool {
        old.entry(oid)
            .is_some_and(|before| self.entry(oid).is_none_or(|now| !std::ptr::eq(before, now) && before != now))
    }

    /// The schema of `old` that had the name of one of this catalog.
    fn same_schema_in(&self, old: &Catalog, id: SchemaId) -> Option<SchemaId> {
        let Some(schema) = self.schema(id) else { return Some(id) };
        old.resolve_schema(schema.database, &schema.name).map(|before| before.id)
    }
}
