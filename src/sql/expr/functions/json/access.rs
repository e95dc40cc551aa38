//! Reading JSON: fields, paths, keys and elements, existence and containment.

use super::{
    JSON, JSONB, index_of, invalid, parsed,
    raw::{Raw, Shape},
};
use crate::{
    base::{
        fiber,
        json::Json,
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
    operator("@>", &[JSONB, JSONB], BOOL, left_contains),
    operator("<@", &[JSONB, JSONB], BOOL, right_contains),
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
    scalar("jsonb_contains", &[JSONB, JSONB], BOOL, left_contains),
    scalar("jsonb_contained", &[JSONB, JSONB], BOOL, right_contains),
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

fn find_field<'a>(call: &Call<'_>, arguments: &'a [Value]) -> Result<Option<Raw<'a>>> {
    let document = document(arguments)?;
    let Some(index) = arguments.get(1).and_then(Value::as_integer) else { return document.member(text(arguments, 1)?) };
    // PostgreSQL stores a jsonb scalar as an array of one element, and this operator shows it.
    let is_scalar = !matches!(document.shape(), Shape::Array | Shape::Object);
    if is_scalar && call.types.first().is_some_and(|it| it.kind == crate::base::types::TypeKind::Jsonb) {
        return Ok(matches!(index, 0 | -1).then_some(document));
    }
    Ok(document.element(index))
}

fn field(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    find_field(call, arguments)?.map_or(Ok(Value::Null), Raw::as_json)
}

fn field_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    find_field(call, arguments)?.map_or(Ok(Value::Null), Raw::as_text)
}

fn follow(arguments: &[Value]) -> Result<Option<Raw<'_>>> {
    let mut current = document(arguments)?;
    for step in rest(arguments) {
        let next = match (step.as_text(), current.shape()) {
            (Some(step), Shape::Object) => current.member(step)?,
            (Some(step), Shape::Array) => index_of(step).and_then(|index| current.element(index)),
            _ => None,
        };
        let Some(next) = next else { return Ok(None) };
        current = next;
    }
    Ok(Some(current))
}

fn at_path(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    follow(arguments)?.map_or(Ok(Value::Null), Raw::as_json)
}

fn at_path_text(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    follow(arguments)?.map_or(Ok(Value::Null), Raw::as_text)
}

/// Whether a text is a key of an object, a string in an array, or the string itself.
fn has(document: Raw<'_>, wanted: &str) -> Result<bool> {
    let keys = document.members().map(|(key, _)| key);
    for candidate in keys.chain(document.elements()).chain([document]) {
        if candidate.shape() == Shape::String && candidate.unquoted()? == wanted {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether [`has`] gives `answer` for one of the texts.
fn some_text_gives(arguments: &[Value], answer: bool) -> Result<bool> {
    for wanted in rest(arguments).iter().filter_map(Value::as_text) {
        if has(document(arguments)?, wanted)? == answer {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_any(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    some_text_gives(arguments, true).map(Value::Bool)
}

fn has_all(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    some_text_gives(arguments, false).map(|is_missing| Value::Bool(!is_missing))
}

fn left_contains(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(contains_at_top(&parsed(arguments, 0)?, &parsed(arguments, 1)?)))
}

fn right_contains(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(contains_at_top(&parsed(arguments, 1)?, &parsed(arguments, 0)?)))
}

/// Only at the top does an array contain a bare scalar.
fn contains_at_top(whole: &Json, part: &Json) -> bool {
    match (whole, part) {
        (_, Json::Array(_) | Json::Object(_)) => contains(whole, part),
        (Json::Array(elements), scalar) => elements.iter().any(|element| contains(element, scalar)),
        _ => contains(whole, part),
    }
}

fn contains(whole: &Json, part: &Json) -> bool {
    fiber::charge(20);
    match (whole, part) {
        (Json::Null, Json::Null) => true,
        (Json::Bool(left), Json::Bool(right)) => left == right,
        (Json::Number(left), Json::Number(right)) => left.compare(right).is_eq(),
        (Json::String(left), Json::String(right)) => left == right,
        (Json::Array(whole), Json::Array(part)) => {
            fiber::recurse(|| part.iter().all(|wanted| whole.iter().any(|element| contains(element, wanted))))
        }
        (Json::Object(_), Json::Object(part)) => fiber::recurse(|| {
            part.iter().all(|(name, wanted)| whole.member(name).is_some_and(|value| contains(value, wanted)))
        }),
        _ => false,
    }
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

fn array_length(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int4(shaped(arguments, Shape::Array, "get array length of")?.elements().count() as i32))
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
