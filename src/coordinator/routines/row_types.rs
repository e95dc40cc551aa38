//! The fields of the row type that a session's routines have used last. The catalog builds them anew for each request.

use crate::{
    base::{
        types::{DataType, RowField, TypeCatalog, TypeKind},
        value::Value,
    },
    coordinator::{execution::plan::stamp::CatalogStamp, state::connection::Connection},
    error::Result,
};
use std::{cell::RefCell, sync::Arc};

#[derive(Default)]
pub struct RowTypes(RefCell<Option<(CatalogStamp, u32, Arc<[RowField]>)>>);

impl RowTypes {
    /// The fields of a composite type, table or view, dropped ones included.
    pub fn fields(&self, connection: &Connection, data_type: DataType) -> Option<Arc<[RowField]>> {
        let (TypeKind::Composite(oid), false) = (data_type.kind, data_type.array) else { return None };
        let mut last = self.0.borrow_mut();
        if let Some((stamp, known, fields)) = &*last
            && *known == oid
            && stamp.is_seen_by(connection)
        {
            return Some(fields.clone());
        }
        let catalog = connection.catalog();
        let fields = catalog.composite_fields(oid)?;
        *last = Some((CatalogStamp::of(&catalog, connection.catalog_change()), oid, fields.clone()));
        Some(fields)
    }
}

/// A row from the values of the fields that are not dropped.
pub fn whole_row(fields: &[RowField], live: impl IntoIterator<Item = Value>) -> Result<Value> {
    let mut live = live.into_iter();
    let value = |field: &RowField| if field.dropped { Value::Null } else { live.next().unwrap_or(Value::Null) };
    Value::record(&Vec::from_iter(fields.iter().map(value)))
}

/// The values of the fields that are not dropped. A row is shorter than its type if it is older than the last fields.
pub fn live_values<'r>(fields: &'r [RowField], row: &'r [Value]) -> impl Iterator<Item = Value> + 'r {
    let live = fields.iter().enumerate().filter(|(_, field)| !field.dropped);
    live.map(|(position, _)| row.get(position).cloned().unwrap_or(Value::Null))
}
