//! Reading JSON: fields, paths, keys and elements, existence and containment.

use super::{
    JSON, JSONB,
    contains::{contains_at_top, left_column, right_column},
    index_of, invalid, member,
    outline::Outlined,
    raw::{Raw, Shape},
};
use crate::{
    base::{
        types::TypeKind,
        value::{ArrayBuilder, Value},
    },
    error::Result,
    sql::expr::{
        functions::{Call, rows_of, text},
        kinds::{BOOL, INT4, TEXT, TEXT_ARRAY},
        registry::{Entry, Rows, operator, scalar, set_of, table},
    },
};
use std::sync::Arc;

pub(crate) const ENTRIES: &[Entry] = &[
    operator("->", &[JSON, TEXT], JSON, field),
    operator("->", &[JSON, INT4], JSON, field),
    operator("->", &[JSONB, TEXT], JSONB, field),
    operator("->", &[JSONB, INT4], JSONB, field),
    operator("->>", &[JSON, TEXT], TEXT, field_text),
    operator("->>", &[JSON, INT4], TEXT, field_text),
    operator("->>", &[JSONB, TEXT], TEXT, field_text),
    operator("->>", &[JSONB, INT4], TEXT, field_text),
    operator("#>", &[JSON, TEXT_ARRAY], JSON, at_path),
    operator("#>", &[JSONB, TEXT_ARRAY], JSONB, at_path),
    operator("#>>", &[JSON, TEXT_ARRAY], TEXT, at_path_text),
    operator("#>>", &[JSONB, TEXT_ARRAY], TEXT, at_path_text),
    operator("?", &[JSONB, TEXT], BOOL, has_all),
    operator("?|", &[JSONB, TEXT_ARRAY], BOOL, has_any),
    operator("?&", &[JSONB, TEXT_ARRAY], BOOL, has_all),
    operator("@>", &[JSONB, JSONB], BOOL, left_contains).vectorized(left_column),
    operator("<@", &[JSONB, JSONB], BOOL, right_contains).vectorized(right_column),
    scalar("json_object_field", &[JSON, TEXT], JSON, field),
    scalar("jsonb_object_field", &[JSONB, TEXT], JSONB, field),
    scalar("json_object_field_text", &[JSON, TEXT], TEXT, field_text),
    scalar("jsonb_object_field_text", &[JSONB, TEXT], TEXT, field_text),
    scalar("json_array_element", &[JSON, INT4], JSON, field),
    scalar("jsonb_array_element", &[JSONB, INT4], JSONB, field),
    scalar("json_array_element_text", &[JSON, INT4], TEXT, field_text),
    scalar("jsonb_array_element_text", &[JSONB, INT4], TEXT, field_text),
    scalar("json_extract_path", &[JSON, TEXT], JSON, at_path).variadic(),
    scalar("jsonb_extract_path", &[JSONB, TEXT], JSONB, at_path).variadic(),
    scalar("json_extract_path_text", &[JSON, TEXT], TEXT, at_path_text).variadic(),
    scalar("jsonb_extract_path_text", &[JSONB, TEXT], TEXT, at_path_text).variadic(),
    scalar("jsonb_exists", &[JSONB, TEXT], BOOL, has_all),
    scalar("jsonb_exists_any", &[JSONB, TEXT_ARRAY], BOOL, has_any),
    scalar("jsonb_exists_all", &[JSONB, TEXT_ARRAY], BOOL, has_all),
    scalar("jsonb_contains", &[JSONB, JSONB], BOOL, left_contains).vectorized(left_column),
    scalar("jsonb_contained", &[JSONB, JSONB], BOOL, right_contains).vectorized(right_column),
    scalar("json_typeof", &[JSON], TEXT, type_of),
    scalar("jsonb_typeof", &[JSONB], TEXT, type_of),
    scalar("json_array_length", &[JSON], INT4, array_length),
    scalar("jsonb_array_length", &[JSONB], INT4, array_length),
    set_of("json_object_keys", &[JSON], TEXT, keys),
    set_of("jsonb_object_keys", &[JSONB], TEXT, keys),
    table("json_each", &[JSON], &[("key", TEXT), ("value", JSON)], |_, values| each(values, |it| it.as_json())),
    table("jsonb_each", &[JSONB], &[("key", TEXT), ("value", JSONB)], |_, values| each(values, |it| it.as_json())),
    table("json_each_text", &[JSON], &[("key", TEXT), ("value", TEXT)], |_, values| each(values, |it| it.as_text())),
    table("jsonb_each_text", &[JSONB], &[("key", TEXT), ("value", TEXT)], |_, values| each(values, |it| it.as_text())),
    table("json_array_elements", &[JSON], &[("value", JSON)], |_, values| elements(values, |it| it.as_json())),
    table("jsonb_array_elements", &[JSONB], &[("value", JSONB)], |_, values| elements(values, |it| it.as_json())),
    table("json_array_elements_text", &[JSON], &[("value", TEXT)], |_, values| elements(values, |it| it.as_text())),
    table("jsonb_array_elements_text", &[JSONB], &[("value", TEXT)], |_, values| elements(values, |it| it.as_text())),
];

fn document(arguments: &[Value]) -> Result<Raw<'_>> {
    text(arguments, 0).map(Raw::new)
}

/// The arguments after the document, which are given one by one or as one array.
fn rest(arguments: &[Value]) -> &[Value] {
    match arguments {
        [_, Value::Array(array)] => &array.values,
        [_, rest @ ..] => rest,
        [] => &[],
    }
}

fn is_jsonb(call: &Call<'_>) -> bool {
    call.types.first().is_some_and(|it| it.kind == TypeKind::Jsonb)
}

/// A member of the call's document, or of a part of it.
fn member_of<'a>(call: &Call<'_>, object: Raw<'a>, name: &str) -> Result<Option<Raw<'a>>> {
    if is_jsonb(call) { member::find(object, name) } else { object.member(name) }
}

fn find_field<'a>(call: &Call<'_>, arguments: &'a [Value]) -> Result<Option<Raw<'a>>> {
    let document = document(arguments)?;
    let Some(index) = arguments.get(1).and_then(Value::as_integer) else {
        return member_of(call, document, text(arguments, 1)?);
    };
    // PostgreSQL stores a jsonb scalar as an array of one element, and this operator shows it.
    let is_scalar = !matches!(document.shape(), Shape::Array | Shape::Object);
    if is_scalar && is_jsonb(call) {
        return Ok(matches!(index, 0 | -1).then_some(document));
    }
    Ok(document.element(index))
}

/// The result of `->` by the outline of the document; the outer `None` if it has none.
fn outlined_field(call: &Call<'_>, arguments: &[Value]) -> Result<Option<Option<Arc<str>>>> {
    let Some(outlined) = Outlined::of(call, arguments.first()) else { return Ok(None) };
    Ok(Some(match arguments.get(1).and_then(Value::as_integer) {
        Some(index) => outlined.element(index),
        None => outlined.member(text(arguments, 1)?)?,
    }))
}

fn field(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match outlined_field(call, arguments)? {
        Some(part) => Ok(part.map_or(Value::Null, Value::Text)),
        None => find_field(call, arguments)?.map_or(Ok(Value::Null), Raw::as_json),
    }
}

fn field_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match outlined_field(call, arguments)? {
        Some(part) => part.map_or(Ok(Value::Null), |part| Raw(&part).as_text()),
        None => find_field(call, arguments)?.map_or(Ok(Value::Null), Raw::as_text),
    }
}

/// Takes the steps of a path by outlines while the values have some, and then on the text.
fn follow(call: &Call<'_>, arguments: &[Value], shown: fn(Raw<'_>) -> Result<Value>) -> Result<Value> {
    let (mut reached, mut steps) = (arguments.first().cloned(), rest(arguments));
    while let [step, later @ ..] = steps
        && let Some(outlined) = Outlined::of(call, reached.as_ref())
    {
        let part = match step.as_text() {
            Some(step) if outlined.is_array() => index_of(step).and_then(|index| outlined.element(index)),
            Some(step) => outlined.member(step)?,
            None => None,
        };
        let Some(part) = part else { return Ok(Value::Null) };
        (reached, steps) = (Some(Value::Text(part)), later);
    }
    let mut current = document(reached.as_slice())?;
    for step in steps {
        let next = match (step.as_text(), current.shape()) {
            (Some(step), Shape::Object) => member_of(call, current, step)?,
            (Some(step), Shape::Array) => index_of(step).and_then(|index| current.element(index)),
            _ => None,
        };
        let Some(next) = next else { return Ok(Value::Null) };
        current = next;
    }
    shown(current)
}

fn at_path(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    follow(call, arguments, |it| it.as_json())
}

fn at_path_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    follow(call, arguments, |it| it.as_text())
}

/// Whether a text is a key of an object, a string in an array, or the string itself.
fn has(document: Raw<'_>, wanted: &str) -> Result<bool> {
    if document.shape() == Shape::Object {
        return Ok(member::find(document, wanted)?.is_some());
    }
    for candidate in document.elements().chain([document]) {
        if candidate.shape() == Shape::String && candidate.unquoted()? == wanted {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether [`has`] gives `answer` for one of the texts.
fn some_text_gives(call: &Call<'_>, arguments: &[Value], answer: bool) -> Result<bool> {
    let object = Outlined::of(call, arguments.first()).filter(|outlined| !outlined.is_array());
    for wanted in rest(arguments).iter().filter_map(Value::as_text) {
        let is_there = match &object {
            Some(object) => object.member(wanted)?.is_some(),
            None => has(document(arguments)?, wanted)?,
        };
        if is_there == answer {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_any(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    some_text_gives(call, arguments, true).map(Value::Bool)
}

fn has_all(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    some_text_gives(call, arguments, false).map(|is_missing| Value::Bool(!is_missing))
}

fn left_contains(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(contains_at_top(document(arguments)?, Raw::new(text(arguments, 1)?))))
}

fn right_contains(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(contains_at_top(Raw::new(text(arguments, 1)?), document(arguments)?)))
}

fn type_of(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::text(match document(arguments)?.shape() {
        Shape::Null => "null",
        Shape::Boolean => "boolean",
        Shape::Number => "number",
        Shape::String => "string",
        Shape::Array => "array",
        Shape::Object => "object",
    }))
}

/// The document, which must have a certain shape for an action.
fn shaped<'a>(arguments: &'a [Value], shape: Shape, action: &str) -> Result<Raw<'a>> {
    let document = document(arguments)?;
    let found = match document.shape() {
        found if found == shape => return Ok(document),
        Shape::Array => "an array",
        Shape::Object => "an object",
        _ => "a scalar",
    };
    Err(invalid(format!("cannot {action} {found}"))
        .with_hint("Check the value with json_typeof or jsonb_typeof first."))
}

fn array_length(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let array = shaped(arguments, Shape::Array, "get array length of")?;
    let length = Outlined::of(call, arguments.first()).map_or_else(|| array.elements().count(), |it| it.length());
    Ok(Value::Int4(length as i32))
}

fn keys(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let members = shaped(arguments, Shape::Object, "get the keys of")?.members();
    ArrayBuilder::collect(members.map(|(key, _)| key.as_text())).map(rows_of)
}

fn each(arguments: &[Value], shown: fn(Raw<'_>) -> Result<Value>) -> Result<Rows> {
    let members = shaped(arguments, Shape::Object, "get the members of")?.members();
    let rows = members.map(|(key, value)| Ok(Value::Record(Arc::from([key.as_text()?, shown(value)?]))));
    ArrayBuilder::collect(rows).map(rows_of)
}

fn elements(arguments: &[Value], shown: fn(Raw<'_>) -> Result<Value>) -> Result<Rows> {
    ArrayBuilder::collect(shaped(arguments, Shape::Array, "extract elements from")?.elements().map(shown)).map(rows_of)
}
