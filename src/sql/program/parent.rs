//! The foreign keys that the program of an INSERT checks: from the new row to the primary key of its parent.

use super::KeyFormat;
use crate::{
    base::{
        ids::{IndexId, TabletId},
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{
        Catalog, Table,
        constraint::{Deferral, ForeignKey},
    },
};
use std::sync::Arc;

/// A foreign key that cannot be deferred and refers to a primary key.
#[derive(Debug)]
pub struct Parent {
    /// That of the constraint.
    pub oid: u32,
    /// The referenced table.
    pub table: Arc<Table>,
    /// The stored positions in the child, in the order of the parent's key.
    positions: Vec<usize>,
    match_full: bool,
    format: KeyFormat,
}

impl Parent {
    /// Those of a table, in the order of their creation. `None` if one needs the write pipeline.
    pub(super) fn all_of(child: &Table, catalog: &Catalog) -> Option<Vec<Parent>> {
        let mut parents =
            child.foreign_keys.iter().map(|key| Parent::of(child, key, catalog)).collect::<Option<Vec<_>>>()?;
        parents.sort_by_key(|parent| parent.oid);
        Some(parents)
    }

    fn of(child: &Table, key: &ForeignKey, catalog: &Catalog) -> Option<Parent> {
        if key.deferral != Deferral::NotDeferrable || key.parent_index != IndexId::PRIMARY || child.id.is_temporary() {
            return None;
        }
        let table = catalog.table(key.parent)?;
        let in_child = |position: usize| {
            let place = key.parent_columns.iter().position(|column| usize::from(column.0) == position)?;
            let own = usize::from(key.columns.get(place)?.0);
            needs_no_cast(child.columns.get(own)?.data_type, table.columns.get(position)?.data_type).then_some(own)
        };
        let positions = table.key_positions().map(in_child).collect::<Option<_>>()?;
        let format = KeyFormat::new(table, IndexId::PRIMARY)?;
        Some(Parent { oid: key.oid, table: table.clone(), positions, match_full: key.match_full, format })
    }

    /// Whether the NULLs of a row exempt it from the constraint.
    pub fn exempts(&self, row: &[Value]) -> bool {
        let nulls = self.positions.iter().filter(|position| row[**position].is_null()).count();
        nulls == self.positions.len() || nulls > 0 && !self.match_full
    }

    /// The tablet and the user key of a row's parent. `None` if no parent can have its values, or if the table has changed.
    pub fn locate(&self, row: &[Value], catalog: &Catalog) -> Option<(TabletId, Vec<u8>)> {
        let table = catalog.table(self.table.id)?;
        ((table.version, table.storage) == (self.table.version, self.table.storage)).then_some(())?;
        self.format.locate(self.positions.iter().map(|position| &row[*position]), catalog.keyspace(table.keyspace)?)
    }
}

/// Whether a value of the child can go into a key of the parent as it is.
fn needs_no_cast(child: DataType, parent: DataType) -> bool {
    use TypeKind::{Int2, Int4, Int8, Text, Varchar};
    let is_related = matches!(
        (child.kind, parent.kind),
        (Int2 | Int4 | Int8, Int2 | Int4 | Int8) | (Text | Varchar, Text | Varchar)
    );
    (child.kind == parent.kind || is_related) && !child.array && !parent.array
}
