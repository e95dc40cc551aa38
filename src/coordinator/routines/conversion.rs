//! What a value needs beyond a cast when it is assigned or returned: domain checks, and a description if it becomes a `record`.

use super::{
    Routines,
    values::{Typed, is_row, is_shapeless},
};
use crate::{
    base::{
        boxed::boxed,
        types::{DataType, DeclaredType, RowField, TypeKind, describe},
        value::Value,
    },
    catalog::routine::Routine,
    coordinator::{execution::Execution, state::connection::Connection},
    error::Result,
    sql::expr::Context,
};

/// Fails unless a value satisfies the domains in the type with an oid, if one is given.
pub async fn check_domain(
    routines: &Routines,
    execution: &mut Execution<'_>,
    typed: &Typed,
    oid: Option<u32>,
) -> Result<()> {
    let Some(oid) = oid else { return Ok(()) };
    boxed(routines.domain_checks.check(execution, &typed.value, oid)).await
}

/// The oid of a type that is a domain or may contain one.
pub fn checked_oid(declared: DeclaredType) -> Option<u32> {
    declared.domain.or(matches!(declared.data_type.kind, TypeKind::Composite(_)).then(|| declared.oid()))
}

/// Checks the domains within a value that was converted from another type. A field that had its type already is not checked again.
pub async fn check_converted(
    routines: &Routines,
    execution: &mut Execution<'_>,
    (from, typed): (DataType, &Typed),
    context: &Context,
) -> Result<()> {
    if !is_row(typed.data_type) || typed.value.is_null() {
        return check_domain(routines, execution, typed, checked_oid(typed.data_type.into())).await;
    }
    let fields = typed.fields(context);
    if fields.iter().all(|(field, _)| checked_oid(field.declared()).is_none()) {
        return Ok(());
    }
    let sources = context.session.style.types.fields(from).unwrap_or_default();
    let mut sources = sources.iter().filter(|source| !source.dropped).map(RowField::declared);
    for (field, value) in fields {
        if sources.next().map(|source| source.oid()) != Some(field.declared().oid()) {
            check_domain(routines, execution, &value, checked_oid(field.declared())).await?;
        }
    }
    Ok(())
}

/// A row as a value of type `record`.
pub fn as_record(connection: &mut Connection, typed: &Typed) -> Value {
    describe(&typed.value, typed.data_type, &connection.facts().style.types)
}

/// A value as the result of a routine, or as one row of it.
pub async fn into_result(
    routines: &Routines,
    execution: &mut Execution<'_>,
    (routine, to): (&Routine, DataType),
    typed: Typed,
    context: &Context,
) -> Result<Value> {
    let (from, fits) = (typed.data_type, typed.fits(to));
    if fits && is_shapeless(to) {
        return Ok(as_record(execution.connection, &typed));
    }
    let result = Typed { value: typed.into_type(to, context)?, data_type: to };
    if !fits && to.kind.is_row() {
        boxed(check_converted(routines, execution, (from, &result), context)).await?;
    }
    // The caller checks a single result, since a body may end without one.
    check_domain(routines, execution, &result, routine.result.domain.filter(|_| routine.returns_set)).await?;
    Ok(result.value)
}
