//! Checks the domains in rows that functions make of JSON. Their kernels know only the base types.

use super::{
    Binder,
    rows::{field_at, internal_call},
};
use crate::{
    base::{
        types::{RowField, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{expr::Expr, plan::expressions::BOOL},
};

/// Whether it calls `json_populate_record` or one of its variants.
pub(super) fn populates_row(call: &Expr) -> bool {
    let Expr::Call { function, .. } = call else { return false };
    function.entry().is_some_and(|entry| entry.signature.name.contains("_populate_record"))
}

/// A condition on a result of a function in FROM, which is true or raises the error of a domain. Unlike a check in an output column,
/// it also runs if the query does not read the column. `fields` are those of the result, or of its column definition list.
pub(super) fn domain_condition(binder: &mut Binder<'_>, result: &Expr, fields: &[RowField]) -> Result<Option<Expr>> {
    let data_type = result.data_type();
    // The result has the type of an only defined column.
    let is_row = data_type.kind == TypeKind::Record || !matches!(fields, [only] if only.data_type == data_type);
    let passes = Expr::Literal { value: Value::Bool(true), data_type: BOOL };
    let mut arguments = vec![passes.clone()];
    for (position, field) in fields.iter().enumerate() {
        let declared = field.declared();
        if !field.dropped && binder.context.catalog.has_domain(declared) {
            let value = if is_row { field_at(result.clone(), position, field.data_type)? } else { result.clone() };
            arguments.push(binder.enforce_domains(value, declared)?);
        }
    }
    if arguments.len() == 1 {
        return Ok(None);
    }
    let checked = internal_call("first_argument", arguments, BOOL)?;
    if !is_row {
        return Ok(Some(checked));
    }
    let branches = vec![(internal_call("is_null_value", vec![result.clone()], BOOL)?, passes)];
    Ok(Some(Expr::Case { branches, otherwise: Some(Box::new(checked)), data_type: BOOL }))
}
