//! The hidden column `ctid`, with which a statement tells rows apart: to delete duplicates, or to change the rows of a subquery.
//!
//! Rows have no physical place here. A primary key of one column stands for it, so that such statements look rows up by their key.
//! For other tables it is the row's stored key as text.

use super::{
    from::Source,
    lookup::{Lookup, Mode},
    scope::{ScopeColumn, plain},
};
use crate::{
    base::types::{DataType, TypeKind},
    catalog::Table,
    error::Result,
    sql::{
        expr::{Expr, functions::row_identity::ROW_IDENTITY, registry::find_internal},
        parse::SourceText,
        plan::{expressions::columns, logical::Logical},
    },
};

/// Adds `ctid` to the scan of a table, if the text names it. Stored SQL cannot, since its type follows the primary key.
pub(super) fn with_row_identity(
    source: &SourceText,
    lookup: &Lookup,
    (mut plan, mut namespace): Source,
    table: &Table,
) -> Result<Source> {
    let is_wanted = source.names_row_identity() && matches!(lookup.mode, Mode::Searching);
    if !is_wanted || table.is_multi() {
        return Ok((plan, namespace));
    }
    let column = match key_column(table) {
        Some(column) => column,
        None => {
            let Logical::Scan { with_key, .. } = &mut plan else { return Ok((plan, namespace)) };
            *with_key = true;
            let (mut expressions, data_type) = (columns(plan.types()), DataType::of(TypeKind::Text));
            let (position, arguments) = (expressions.len(), Vec::from_iter(expressions.last().cloned()));
            expressions.push(Expr::Call { function: find_internal(ROW_IDENTITY)?, arguments, data_type });
            plan = plan.projected(expressions);
            plain(SourceText::ROW_IDENTITY, position, data_type, None)
        }
    };
    if let Some(own) = namespace.tables.first_mut() {
        own.hidden.push(column);
    }
    Ok((plan, namespace))
}

/// The primary key under the name `ctid`, if it has one column.
fn key_column(table: &Table) -> Option<ScopeColumn> {
    let key = table.key_positions().next().filter(|_| table.key_positions().count() == 1)?;
    let (place, (_, column)) = table.readable_columns().enumerate().find(|(_, (position, _))| *position == key)?;
    Some(plain(SourceText::ROW_IDENTITY, place, column.data_type, None))
}
