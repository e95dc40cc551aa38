//! Making rows of JSON objects: `json_populate_record`, `json_to_record` and their forms for sets and for `jsonb`.

use super::{
    JSON, JSONB, invalid,
    raw::{Raw, Shape},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{ARRAY_DIMENSIONS_MAX, Array, ArrayBuilder, Value, too_many_dimensions},
    },
    error::{Error, Result},
    sql::expr::{
        Context,
        convert::convert,
        functions::{Call, rows_of, text},
        kinds::ELEMENT,
        registry::{Entry, Rows, scalar, set_of},
        resolve::Slot,
    },
};
use std::sync::Arc;

const RECORD: Slot = Slot::Exact(DataType::of(TypeKind::Record));

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("json_populate_record", &[ELEMENT, JSON], ELEMENT, populate).nullable().stable().reads_catalog(),
    scalar("jsonb_populate_record", &[ELEMENT, JSONB], ELEMENT, populate).nullable().stable().reads_catalog(),
    set_of("json_populate_recordset", &[ELEMENT, JSON], ELEMENT, populate_set).nullable().stable().reads_catalog(),
    set_of("jsonb_populate_recordset", &[ELEMENT, JSONB], ELEMENT, populate_set).nullable().stable().reads_catalog(),
    set_of("json_to_record", &[JSON], RECORD, to_record).nullable().needs_columns().stable().reads_catalog(),
    set_of("jsonb_to_record", &[JSONB], RECORD, to_record).nullable().needs_columns().stable().reads_catalog(),
    set_of("json_to_recordset", &[JSON], RECORD, to_records).needs_columns().stable().reads_catalog(),
    set_of("jsonb_to_recordset", &[JSONB], RECORD, to_records).needs_columns().stable().reads_catalog(),
];

fn populate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([base, document], [row_type, _]) = (arguments, call.types) else { return Ok(Value::Null) };
    check_row_type(*row_type, call.context)?;
    match document.as_text() {
        Some(document) => row_of(Raw::new(document), *row_type, base, call.context),
        None => Ok(base.clone()),
    }
}

fn populate_set(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let ([base, Value::Text(document)], [row_type, _]) = (arguments, call.types) else {
        return Ok(rows_of(Vec::new()));
    };
    check_row_type(*row_type, call.context)?;
    let rows = objects(document)?.map(|object| row_of(object, *row_type, base, call.context));
    ArrayBuilder::collect(rows).map(rows_of)
}

fn check_row_type(data_type: DataType, context: &Context) -> Result<()> {
    if data_type.array || !data_type.kind.is_row() {
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, "the first argument must be of a row type"));
    }
    if context.session.style.types.fields(data_type).is_none() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "could not determine row type for the result")
            .with_hint("Pass a value of a composite type, or use json_to_record with a column definition list."));
    }
    Ok(())
}

fn objects(document: &str) -> Result<impl Iterator<Item = Raw<'_>>> {
    let document = Raw::new(document);
    if document.shape() != Shape::Array {
        return Err(invalid("cannot make a set of rows of a value that is not an array"));
    }
    Ok(document.elements())
}

fn to_record(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let document = arguments.first().and_then(Value::as_text).unwrap_or("{}");
    Ok(rows_of(vec![defined_row(Raw::new(document), call, arguments)?]))
}

fn to_records(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    ArrayBuilder::collect(objects(text(arguments, 0)?)?.map(|object| defined_row(object, call, arguments))).map(rows_of)
}

/// A row with the columns of the definition list, whose names and types follow the document among the arguments.
fn defined_row(object: Raw<'_>, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    check_object(object)?;
    let columns = arguments.iter().skip(1).step_by(2).zip(call.types.iter().skip(2).step_by(2));
    let column = |(name, data_type): (&Value, &DataType)| match object.member(name.as_text().unwrap_or_default())? {
        Some(member) => value_of(member, *data_type, &Value::Null, call.context),
        None => Ok(Value::Null),
    };
    let values = columns.map(column).collect::<Result<Vec<_>>>()?;
    Ok(<[Value; 1]>::try_from(values).map_or_else(|values| Value::Record(values.into()), |[only]| only))
}

fn check_object(value: Raw<'_>) -> Result<()> {
    if value.shape() == Shape::Object {
        Ok(())
    } else {
        Err(invalid("cannot make a row of a value that is not an object"))
    }
}

/// A field that the object lacks keeps its value in `base`.
fn row_of(object: Raw<'_>, row_type: DataType, base: &Value, context: &Context) -> Result<Value> {
    check_object(object)?;
    let types = &context.session.style.types;
    let defaults = if let Value::Record(values) = base { types.row(row_type, values) } else { Vec::new() };
    types.build_row(row_type, |field| {
        let default = defaults.iter().find(|(other, _)| other.name == field.name).map_or(&Value::Null, |(_, it)| it);
        match object.member(&field.name)? {
            Some(member) => fiber::recurse(|| value_of(member, field.data_type, default, context)),
            None => Ok(default.clone()),
        }
    })
}

fn value_of(value: Raw<'_>, to: DataType, base: &Value, context: &Context) -> Result<Value> {
    let is_json = !to.array && matches!(to.kind, TypeKind::Json | TypeKind::Jsonb);
    let text = match value.shape() {
        Shape::Null => return Ok(Value::Null),
        _ if is_json => value.0.into(),
        Shape::String => value.unquoted()?,
        Shape::Array if to.array => return array_of(value, to.element(), context),
        _ if to.array => return Err(malformed("expected JSON array")),
        _ if to.kind.is_row() => return row_of(value, to, base, context),
        _ => value.0.into(),
    };
    convert(&Value::text(text), DataType::of(TypeKind::Text), to, false, context)
}

fn malformed(message: &str) -> Error {
    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_hint("Nested arrays must have equal lengths.")
}

/// The first element at each level decides how many dimensions there are.
fn array_of(array: Raw<'_>, element: DataType, context: &Context) -> Result<Value> {
    let (mut level, mut dimensions) = (vec![array], Vec::new());
    while let Some(first) = level.first().filter(|first| first.shape() == Shape::Array) {
        let length = first.elements().count();
        if dimensions.len() == ARRAY_DIMENSIONS_MAX {
            return Err(too_many_dimensions(ARRAY_DIMENSIONS_MAX + 1));
        }
        ArrayBuilder::check_copies(&Value::Null, length.saturating_mul(level.len()))?;
        if level.iter().any(|part| part.shape() != Shape::Array || part.elements().count() != length) {
            return Err(malformed("malformed JSON array"));
        }
        dimensions.push((length as u32, 1));
        level = level.into_iter().flat_map(Raw::elements).collect();
    }
    let values = ArrayBuilder::collect(level.into_iter().map(|value| value_of(value, element, &Value::Null, context)))?;
    let dimensions = if values.is_empty() { Vec::new() } else { dimensions };
    Ok(Value::Array(Arc::new(Array { dimensions, values })))
}
