//! Converts rows so that operators can handle them without the catalog.
//!
//! A value of a named row type has a place for each dropped field, and may lack the fields that were added after it was stored.

use super::rows::{field_at, internal_call, typed_row};
use crate::{
    base::types::{DataType, RowField, TypeKind},
    catalog::Catalog,
    error::Result,
    sql::{expr::Expr, plan::expressions::BOOL},
};
use std::sync::Arc;

/// Whether it is the type of single rows of a table, view or composite type.
pub(super) fn is_named_row(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::Composite(_)) && !data_type.array
}

fn named_fields(row: &Expr, catalog: &Catalog) -> Option<Arc<[RowField]>> {
    catalog.row_fields(Some(row.data_type()).filter(|data_type| is_named_row(*data_type))?)
}

/// A row of a named type as an anonymous row of its live fields. Any other value stays as it is.
pub(super) fn live_fields(row: Expr, catalog: &Catalog) -> Result<Expr> {
    let Some(fields) = named_fields(&row, catalog) else { return Ok(row) };
    with_fields(row, &fields)
}

/// An anonymous row of the live ones among these fields, which differ from those of `row` at most in their modifiers.
pub(super) fn with_fields(row: Expr, fields: &[RowField]) -> Result<Expr> {
    let local = Expr::Local { index: 0, data_type: row.data_type() };
    let live = || fields.iter().enumerate().filter(|(_, field)| !field.dropped);
    let data_type = DataType::record(live().map(|(_, field)| field.clone()).collect());
    let values = live().map(|(position, field)| field_at(local.clone(), position, field.data_type));
    let built = typed_row(values.collect::<Result<_>>()?, data_type);
    let is_present = Expr::Not(Box::new(internal_call("is_null_value", vec![local], BOOL)?));
    let body = Expr::Case { branches: vec![(is_present, built)], otherwise: None, data_type };
    Ok(Expr::Let { values: vec![row], body: Box::new(body) })
}

/// A value that joins others in the type `common`. If that is a record of unknown fields, a row takes its own with it.
pub(super) fn described(value: Expr, common: DataType) -> Result<Expr> {
    if common.element() != DataType::of(TypeKind::Record)
        || value.data_type().shape().is_none_or(|fields| RowField::are_implied(&fields))
    {
        return Ok(value);
    }
    internal_call("described_row", vec![value], common)
}
