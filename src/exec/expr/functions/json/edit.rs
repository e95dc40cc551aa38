//! Changing JSON: concatenation, deletion, insertion and assignment at a path, and other forms of its text.

use super::{
    JSON, JSONB, index_of, invalid, jsonb, of_type, parsed, position_of,
    raw::{Raw, Shape},
    text_elements,
};
use crate::{
    base::{
        fiber,
        json::{self, Json},
        limits::{JSON_DEPTH_MAX, NESTED_VALUE_BYTES_MAX},
        sqlstate::SqlState,
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        functions::{Call, append, integer, text, too_long},
        kinds::{BOOL, INT4, TEXT, TEXT_ARRAY},
        registry::{Entry, internal, operator, scalar},
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    operator("||", &[JSONB, JSONB], JSONB, concatenate),
    operator("-", &[JSONB, TEXT], JSONB, delete_keys),
    operator("-", &[JSONB, TEXT_ARRAY], JSONB, delete_keys),
    operator("-", &[JSONB, INT4], JSONB, delete_index),
    operator("#-", &[JSONB, TEXT_ARRAY], JSONB, delete_path),
    scalar("jsonb_concat", &[JSONB, JSONB], JSONB, concatenate),
    scalar("jsonb_delete", &[JSONB, TEXT], JSONB, delete_keys).variadic(),
    scalar("jsonb_delete", &[JSONB, INT4], JSONB, delete_index),
    scalar("jsonb_delete_path", &[JSONB, TEXT_ARRAY], JSONB, delete_path),
    scalar("jsonb_set", &[JSONB, TEXT_ARRAY, JSONB, BOOL], JSONB, set).optional(1),
    scalar("jsonb_set_lax", &[JSONB, TEXT_ARRAY, JSONB, BOOL, TEXT], JSONB, set_lax).optional(2).nullable(),
    scalar("jsonb_insert", &[JSONB, TEXT_ARRAY, JSONB, BOOL], JSONB, insert).optional(1),
    scalar("json_strip_nulls", &[JSON], JSON, strip_nulls),
    scalar("jsonb_strip_nulls", &[JSONB], JSONB, strip_nulls),
    scalar("json_strip_nulls", &[JSON, BOOL], JSON, strip_nulls).overridable(),
    scalar("jsonb_strip_nulls", &[JSONB, BOOL], JSONB, strip_nulls).overridable(),
    scalar("jsonb_pretty", &[JSONB], TEXT, pretty),
    // The document, the new value, and then the subscripts, each an integer or a text.
    internal("jsonb_assign", assign).nullable(),
];

fn concatenate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let elements = |value: Json| if let Json::Array(elements) = value { elements } else { vec![value] };
    jsonb(&match (parsed(arguments, 0)?, parsed(arguments, 1)?) {
        (Json::Object(left), Json::Object(right)) => Json::object(left.into_iter().chain(right).collect()),
        (left, right) => Json::Array(elements(left).into_iter().chain(elements(right)).collect()),
    })
}

fn delete_keys(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut names: Vec<&str> = match arguments.get(1) {
        Some(Value::Array(_)) => text_elements(arguments, 1)?.into_iter().flatten().collect(),
        _ => arguments.iter().skip(1).filter_map(Value::as_text).collect(),
    };
    names.sort_unstable();
    let is_named = |name: &str| names.binary_search(&name).is_ok();
    let mut document = parsed(arguments, 0)?;
    match &mut document {
        Json::Object(members) => members.retain(|(name, _)| !is_named(name)),
        Json::Array(elements) => elements.retain(|element| !matches!(element, Json::String(name) if is_named(name))),
        _ => return Err(invalid("cannot delete from scalar")),
    }
    jsonb(&document)
}

fn delete_index(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match parsed(arguments, 0)? {
        Json::Array(mut elements) => {
            if let Some(position) = position_of(integer(arguments, 1)?, elements.len()) {
                elements.remove(position);
            }
            jsonb(&Json::Array(elements))
        }
        Json::Object(_) => Err(invalid("cannot delete from object using integer index")),
        _ => Err(invalid("cannot delete from scalar")),
    }
}

/// What happens at the end of a path.
enum Change {
    Delete,
    Set { value: Json, creates: bool },
    Insert { value: Json, after: bool },
}

fn flag(arguments: &[Value], position: usize, default: bool) -> bool {
    arguments.get(position).and_then(Value::as_bool).unwrap_or(default)
}

fn delete_path(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    change_at_path(arguments, Change::Delete)
}

fn set(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    change_at_path(arguments, Change::Set { value: parsed(arguments, 2)?, creates: flag(arguments, 3, true) })
}

fn insert(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    change_at_path(arguments, Change::Insert { value: parsed(arguments, 2)?, after: flag(arguments, 3, false) })
}

fn set_lax(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_null = |position: usize| arguments.get(position).is_some_and(Value::is_null);
    if is_null(0) || is_null(1) || is_null(3) {
        return Ok(Value::Null);
    }
    match arguments.get(4).map_or(Some("use_json_null"), Value::as_text) {
        Some(_) if !is_null(2) => set(call, arguments),
        Some("use_json_null") => {
            change_at_path(arguments, Change::Set { value: Json::Null, creates: flag(arguments, 3, true) })
        }
        Some("delete_key") => change_at_path(arguments, Change::Delete),
        Some("return_target") => text(arguments, 0).map(Value::text),
        Some("raise_exception") => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null")
            .with_hint("Pass a value, or another null_value_treatment.")),
        _ => Err(invalid(
            "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", or \"raise_exception\"",
        )),
    }
}

fn change_at_path(arguments: &[Value], change: Change) -> Result<Value> {
    let (path, mut document) = (text_elements(arguments, 1)?, parsed(arguments, 0)?);
    let is_empty = match &document {
        Json::Array(elements) => elements.is_empty(),
        Json::Object(members) => members.is_empty(),
        _ if matches!(change, Change::Delete) => return Err(invalid("cannot delete path in scalar")),
        _ => return Err(invalid("cannot set path in scalar")),
    };
    if !is_empty || !matches!(change, Change::Delete | Change::Set { creates: false, .. }) {
        apply(&mut document, &path, change)?;
    }
    let result = jsonb(&document)?;
    // The two documents together may nest too deeply to be read again.
    json::validate(result.as_text().unwrap_or_default())?;
    Ok(result)
}

/// Does nothing if a step before the last one is missing.
fn apply(mut current: &mut Json, path: &[Option<&str>], change: Change) -> Result<()> {
    for (level, step) in path.iter().enumerate() {
        let step = step.ok_or_else(|| {
            Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("path element at position {} is null", level + 1))
        })?;
        let is_last = level + 1 == path.len();
        let next = match current {
            Json::Object(members) => {
                if is_last {
                    return change_member(members, step, change);
                }
                Json::find_member(members, step).ok().map(|position| &mut members[position].1)
            }
            Json::Array(elements) => {
                let index = index_of(step).ok_or_else(|| not_an_index(level, step))?;
                if is_last {
                    change_element(elements, index, change);
                    return Ok(());
                }
                position_of(index, elements.len()).map(|position| &mut elements[position])
            }
            _ => None,
        };
        let Some(next) = next else { break };
        current = next;
    }
    Ok(())
}

fn not_an_index(level: usize, step: &str) -> Error {
    let message = format!("path element at position {} is not an integer: \"{step}\"", level + 1);
    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
}

fn change_member(members: &mut Vec<(String, Json)>, name: &str, change: Change) -> Result<()> {
    match (Json::find_member(members, name), change) {
        (Ok(position), Change::Delete) => _ = members.remove(position),
        (Ok(position), Change::Set { value, .. }) => members[position].1 = value,
        (Ok(_), Change::Insert { .. }) => {
            return Err(invalid("cannot replace existing key").with_hint("Use jsonb_set to replace its value."));
        }
        (Err(position), Change::Set { value, creates: true } | Change::Insert { value, .. }) => {
            members.insert(position, (name.to_owned(), value));
        }
        (Err(_), Change::Delete | Change::Set { creates: false, .. }) => {}
    }
    Ok(())
}

fn change_element(elements: &mut Vec<Json>, index: i64, change: Change) {
    match (position_of(index, elements.len()), change) {
        (Some(position), Change::Delete) => _ = elements.remove(position),
        (Some(position), Change::Set { value, .. }) => elements[position] = value,
        (Some(position), Change::Insert { value, after }) => elements.insert(position + usize::from(after), value),
        (None, Change::Set { value, creates: true } | Change::Insert { value, .. }) => {
            elements.insert(if index < 0 { 0 } else { elements.len() }, value);
        }
        (None, Change::Delete | Change::Set { creates: false, .. }) => {}
    }
}

/// `SET document[a][b] = value`. Unlike `jsonb_set`, it creates what is missing on the way, and pads arrays with nulls.
fn assign(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [document, value, subscripts @ ..] = arguments else {
        return Err(Error::internal("jsonb_assign lacks arguments"));
    };
    if subscripts.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "jsonb subscript in assignment must not be null"));
    }
    if subscripts.len() > JSON_DEPTH_MAX {
        return Err(too_long());
    }
    let read = |value: &Value| value.as_text().map_or(Ok(Json::Null), json::parse);
    let (mut root, mut is_new) = (read(document)?, document.is_null());
    let mut current = &mut root;
    for (level, subscript) in subscripts.iter().enumerate() {
        let step =
            subscript.as_integer().map_or_else(|| subscript.as_text().unwrap_or_default().into(), |it| it.to_string());
        if is_new {
            let is_array = if level == 0 { subscript.as_integer().is_some() } else { index_of(&step).is_some() };
            *current = if is_array { Json::Array(Vec::new()) } else { Json::Object(Vec::new()) };
        }
        (current, is_new) = slot(current, level, step)?;
    }
    *current = read(value)?;
    let result = jsonb(&root)?;
    json::validate(result.as_text().unwrap_or_default())?;
    Ok(result)
}

/// The member or element that a step names, and whether it had to be added.
fn slot(container: &mut Json, level: usize, step: String) -> Result<(&mut Json, bool)> {
    match container {
        Json::Object(members) => {
            let found = Json::find_member(members, &step);
            let (Ok(position) | Err(position)) = found;
            if found.is_err() {
                members.insert(position, (step, Json::Null));
            }
            Ok((&mut members[position].1, found.is_err()))
        }
        Json::Array(elements) => {
            let index = index_of(&step).ok_or_else(|| not_an_index(level, &step))?;
            let out_of_range = || invalid(format!("path element at position {} is out of range: {index}", level + 1));
            let position =
                position_of(index, elements.len()).or(usize::try_from(index).ok()).ok_or_else(out_of_range)?;
            if position > NESTED_VALUE_BYTES_MAX / size_of::<(String, Json)>() {
                return Err(too_long());
            }
            let is_new = position >= elements.len();
            elements.resize(elements.len().max(position + 1), Json::Null);
            Ok((&mut elements[position], is_new))
        }
        _ => Err(invalid("cannot replace existing key")
            .with_detail("The path assumes key is a composite object, but it is a scalar value.")),
    }
}

fn strip_nulls(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut out = String::new();
    write_stripped(Raw::new(text(arguments, 0)?), matches!(arguments, [_, Value::Bool(true)]), &mut out)?;
    of_type(&out, call.result)
}

fn write_stripped(value: Raw<'_>, in_arrays: bool, out: &mut String) -> Result<()> {
    let Some((open, close)) = brackets(value) else { return append(out, value.0) };
    append(out, open)?;
    let kept = children(value).filter(|(name, child)| name.is_none() && !in_arrays || child.shape() != Shape::Null);
    for (position, (name, child)) in kept.enumerate() {
        append(out, if position > 0 { "," } else { "" })?;
        if let Some(name) = name {
            append(out, name.0)?;
            append(out, ":")?;
        }
        fiber::recurse(|| write_stripped(child, in_arrays, out))?;
    }
    append(out, close)
}

fn pretty(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut out = String::new();
    write_indented(Raw::new(text(arguments, 0)?), 0, &mut out)?;
    Ok(Value::text(out))
}

fn write_indented(value: Raw<'_>, depth: usize, out: &mut String) -> Result<()> {
    let Some((open, close)) = brackets(value) else { return append(out, value.0) };
    let new_line = |out: &mut String, depth: usize| append(out, &format!("\n{}", "    ".repeat(depth)));
    append(out, open)?;
    for (position, (name, child)) in children(value).enumerate() {
        append(out, if position > 0 { "," } else { "" })?;
        new_line(out, depth + 1)?;
        if let Some(name) = name {
            append(out, name.0)?;
            append(out, ": ")?;
        }
        fiber::recurse(|| write_indented(child, depth + 1, out))?;
    }
    new_line(out, depth)?;
    append(out, close)
}

fn brackets(value: Raw<'_>) -> Option<(&'static str, &'static str)> {
    match value.shape() {
        Shape::Array => Some(("[", "]")),
        Shape::Object => Some(("{", "}")),
        _ => None,
    }
}

/// The elements of an array, or the members of an object with their names.
fn children(value: Raw<'_>) -> impl Iterator<Item = (Option<Raw<'_>>, Raw<'_>)> {
    value.elements().map(|element| (None, element)).chain(value.members().map(|(name, child)| (Some(name), child)))
}
