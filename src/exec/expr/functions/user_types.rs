//! Functions of enums, and those that the binder uses for rows, domains and collations.

use super::{Call, integer, members, text};
use crate::{
    base::{
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        text::char_text,
        types::{Collation, DataType, Order, TextRules, TypeKind, describe},
        value::{Array, Value},
    },
    error::{Error, Result},
    sql::expr::{
        evaluate::elements::CHECK_ELEMENTS,
        kinds::{ANY, ARRAY, TEXT},
        registry::{Entry, internal, scalar},
        resolve::Slot,
    },
};
use std::sync::Arc;

const ENUM: Slot = Slot::AnyEnum;

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("enum_first", &[ENUM], ENUM, |call, _| end_label(call, true)).nullable().stable().reads_catalog(),
    scalar("enum_last", &[ENUM], ENUM, |call, _| end_label(call, false)).nullable().stable().reads_catalog(),
    scalar("enum_range", &[ENUM], ARRAY, |call, _| range(call, &[])).nullable().stable().reads_catalog(),
    scalar("enum_range", &[ENUM, ENUM], ARRAY, range).nullable().stable().reads_catalog(),
    scalar("pg_collation_for", &[ANY], TEXT, collation_for).nullable().stable().reads_catalog(),
    internal("row_field", row_field),
    internal("described_row", described_row).stable().reads_catalog(),
    internal("with_row_field", with_row_field).nullable(),
    // Unlike IS NULL, it is false for a row of NULLs.
    internal("is_null_value", |_, arguments| Ok(Value::Bool(arguments.iter().all(Value::is_null)))).nullable(),
    // The other arguments are evaluated for their errors.
    internal("first_argument", |_, arguments| Ok(arguments.first().cloned().unwrap_or(Value::Null))).nullable(),
    internal("domain_check", domain_check).nullable(),
    // The evaluator computes these two. Being volatile keeps the element from being folded into a constant.
    internal(CHECK_ELEMENTS, outside_evaluator).nullable(),
    internal("current_element", outside_evaluator).volatile(),
    internal("name_byte", name_byte),
    internal("collation_key", collation_key),
];

fn end_label(call: &Call<'_>, is_first: bool) -> Result<Value> {
    let types = &call.context.session.style.types;
    let labels = types.labels(call.result)?;
    let label = if is_first { labels.first() } else { labels.last() };
    label.map(|label| Value::bytea(&label.key)).ok_or_else(|| {
        let message = format!("enum {} contains no values", types.name(call.result));
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    })
}

/// The labels between two bounds, of which a missing or NULL one is open.
fn range(call: &Call<'_>, bounds: &[Value]) -> Result<Value> {
    let bound = |position: usize| bounds.get(position).filter(|bound| !bound.is_null());
    let is_within =
        |value: &Value| bound(0).is_none_or(|low| low <= value) && bound(1).is_none_or(|high| value <= high);
    let labels = call.context.session.style.types.labels(call.result)?;
    members(labels.iter().map(|label| Value::bytea(&label.key)).filter(is_within)).map(Value::array)
}

/// Argument: a row, or an array of rows.
fn described_row(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([value], [data_type]) = (arguments, call.types) else { return Ok(Value::Null) };
    Ok(describe(value, *data_type, &call.context.session.style.types))
}

/// Arguments: a row and a position in it.
fn row_field(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let position = integer(arguments, 1)? as usize;
    let field = if let Some(Value::Record(fields)) = arguments.first() { fields.get(position) } else { None };
    match field {
        None => Ok(Value::Null),
        Some(field) if is_of_type(field, call.result) => Ok(field.clone()),
        // Anonymous rows of different fields can meet in one array.
        Some(field) => {
            let (found, wanted) = (field.natural_type(), call.result.bare());
            let message = format!("attribute {} has type {found}, but the query expects {wanted}", position + 1);
            Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
        }
    }
}

fn is_of_type(value: &Value, data_type: DataType) -> bool {
    match value {
        Value::Null => true,
        // The elements have one type, so the first tells it.
        Value::Array(array) => {
            let first = array.values.iter().find(|element| !element.is_null());
            data_type.array && first.is_none_or(|element| is_of_type(element, data_type.element()))
        }
        _ if data_type.array => false,
        Value::Text(_) => data_type.kind.is_textual() || data_type.kind == TypeKind::Void,
        Value::Bytea(_) => data_type.kind.is_bytes(),
        Value::Oid(_) => data_type.kind.is_oid(),
        Value::Record(_) => data_type.kind.is_row(),
        _ => value.natural_type().kind == data_type.kind,
    }
}

/// Arguments: a row or NULL, a position, the number of fields, and the new value of the field.
fn with_row_field(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (position, width) = (integer(arguments, 1)? as usize, integer(arguments, 2)? as usize);
    let mut fields = if let Some(Value::Record(fields)) = arguments.first() { fields.to_vec() } else { Vec::new() };
    fields.resize(width.max(position + 1), Value::Null);
    fields[position] = arguments.get(3).cloned().unwrap_or(Value::Null);
    Value::record(&fields)
}

/// Arguments: a value, whether it passes, the name of the domain, and that of the constraint or NULL for NOT NULL.
fn domain_check(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [_, Value::Bool(false), _, constraint] => Err(domain_violation(text(arguments, 2)?, constraint.as_text())),
        _ => Ok(arguments.first().cloned().unwrap_or(Value::Null)),
    }
}

fn outside_evaluator(_: &Call<'_>, _: &[Value]) -> Result<Value> {
    Err(Error::internal("the check of an array's elements was taken apart"))
}

fn domain_violation(domain: &str, constraint: Option<&str>) -> Error {
    let error = match constraint {
        None => Error::new(SqlState::NOT_NULL_VIOLATION, format!("domain {domain} does not allow null values")),
        Some(constraint) => {
            let message = format!("value for domain {domain} violates check constraint \"{constraint}\"");
            Error::new(SqlState::CHECK_VIOLATION, message).with_constraint(constraint)
        }
    };
    error.with_data_type(domain)
}

fn collation_for(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let data_type = call.types.first().copied().unwrap_or(call.result);
    if !data_type.kind.is_collatable() {
        let message = format!("collations are not supported by type {}", data_type.bare());
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    }
    let implied = if data_type.kind == TypeKind::Name { Collation::C } else { Collation::DEFAULT };
    let collation = data_type.collation().unwrap_or(implied);
    let of_user = crate::catalog::collation::numbered(&call.context.session.catalog, collation);
    Ok(Value::text(crate::sql::names::quote(of_user.map_or(collation.name(), |found| &found.name))))
}

/// `name[index]`, which counts from 0 in the 64 bytes of a name.
fn name_byte(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(arguments, 0)?.as_bytes();
    let index = usize::try_from(integer(arguments, 1)?).ok().filter(|index| *index <= IDENTIFIER_BYTES_MAX);
    Ok(index.map_or(Value::Null, |index| Value::text(char_text(name.get(index).copied().unwrap_or(0)))))
}

/// Arguments: a string or an array of strings, and the bits of an order. The result is `bytea`, or an array of it.
fn collation_key(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let rules = TextRules::from_bits(integer(arguments, 1)? as u32);
    let order = Order::Collated { rules, kind: call.types.first().map_or(TypeKind::Text, |it| it.kind) };
    let key = |value: &Value| value.as_text().map_or(Value::Null, |text| Value::bytea(order.key(text.as_bytes())));
    Ok(match arguments.first() {
        Some(Value::Array(array)) => {
            let values = members(array.values.iter().map(key))?;
            Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values }))
        }
        value => value.map_or(Value::Null, key),
    })
}
