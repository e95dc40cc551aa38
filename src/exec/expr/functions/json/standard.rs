//! `IS JSON`, the constructors of standard SQL, and the aggregates that leave out NULLs or refuse equal keys.

use super::{
    JSON, JSONB,
    build::{add_element, add_member, build_array, build_object, finish_array, finish_object},
    of_type,
    raw::{Raw, Shape},
};
use crate::{
    base::{
        fiber, json,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        functions::{Call, boolean, text},
        kinds::ANY,
        registry::{AggregateKernel, Entry, aggregate, internal},
    },
};
use std::collections::BTreeSet;

/// Takes a text, the word after IS JSON, and whether keys must be unique.
pub const IS_JSON: &str = "is_json";
/// Takes a `json` value, and fails if an object in it has a key twice.
pub const WITH_UNIQUE_KEYS: &str = "json_with_unique_keys";
/// Take whether NULLs are left out and whether keys must be unique, and then the elements, or keys and values in turn.
pub const ARRAY: &str = "standard_json_array";
pub const OBJECT: &str = "standard_json_object";

const STRICT_ARRAY: AggregateKernel = AggregateKernel { step: add_present_element, finish: finish_array };
const PLAIN_OBJECT: AggregateKernel = AggregateKernel { step: add_member, finish: finish_object };
const STRICT: AggregateKernel = AggregateKernel { step: add_strict_member, finish: finish_strict };
const UNIQUE: AggregateKernel = AggregateKernel { step: add_member, finish: finish_unique };
const UNIQUE_STRICT: AggregateKernel = AggregateKernel { step: add_strict_member, finish: finish_unique_strict };

pub(crate) const ENTRIES: &[Entry] = &[
    internal(IS_JSON, is_json),
    internal(WITH_UNIQUE_KEYS, |_, it| require_unique(text(it, 0)?, true).map(|()| it[0].clone())),
    internal(ARRAY, |call, it| constructed(call, it, 1)).nullable().stable().reads_catalog(),
    internal(OBJECT, |call, it| constructed(call, it, 2)).nullable().stable().reads_catalog(),
    aggregate("json_arrayagg", &[ANY], JSON, STRICT_ARRAY),
    aggregate("json_agg_strict", &[ANY], JSON, STRICT_ARRAY),
    aggregate("jsonb_agg_strict", &[ANY], JSONB, STRICT_ARRAY),
    aggregate("json_objectagg", &[ANY, ANY], JSON, PLAIN_OBJECT),
    aggregate("json_object_agg_strict", &[ANY, ANY], JSON, STRICT),
    aggregate("jsonb_object_agg_strict", &[ANY, ANY], JSONB, STRICT),
    aggregate("json_object_agg_unique", &[ANY, ANY], JSON, UNIQUE),
    aggregate("jsonb_object_agg_unique", &[ANY, ANY], JSONB, UNIQUE),
    aggregate("json_object_agg_unique_strict", &[ANY, ANY], JSON, UNIQUE_STRICT),
    aggregate("jsonb_object_agg_unique_strict", &[ANY, ANY], JSONB, UNIQUE_STRICT),
];

fn is_json(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let source = text(arguments, 0)?;
    match json::validate(source) {
        Err(error) if error.state().as_str().starts_with("22") => return Ok(Value::Bool(false)),
        checked => checked?,
    }
    let fits = match (text(arguments, 1)?, Raw::new(source).shape()) {
        ("ARRAY", shape) => shape == Shape::Array,
        ("OBJECT", shape) => shape == Shape::Object,
        ("SCALAR", shape) => !matches!(shape, Shape::Array | Shape::Object),
        _ => true,
    };
    Ok(Value::Bool(fits && (!boolean(arguments, 2)? || repeated_key(Raw::new(source), true)?.is_none())))
}

/// A key that the value has twice, or with `descends` any object within it.
fn repeated_key(value: Raw<'_>, descends: bool) -> Result<Option<String>> {
    let mut keys = BTreeSet::new();
    for (key, _) in value.members() {
        if let Some(twice) = keys.replace(key.unquoted()?) {
            return Ok(Some(twice.into_owned()));
        }
    }
    let mut parts = value.members().map(|(_, value)| value).chain(value.elements()).filter(|_| descends);
    parts.find_map(|part| fiber::recurse(|| repeated_key(part, true)).transpose()).transpose()
}

fn require_unique(source: &str, descends: bool) -> Result<()> {
    let Some(key) = repeated_key(Raw::new(source), descends)? else { return Ok(()) };
    let message = format!("duplicate JSON object key value: \"{key}\"");
    Err(Error::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, message).with_hint("Leave out WITH UNIQUE KEYS."))
}

/// An array or an object, each of whose entries takes `width` arguments.
fn constructed(call: &Call<'_>, arguments: &[Value], width: usize) -> Result<Value> {
    let (omits_nulls, is_unique) = (boolean(arguments, 0)?, boolean(arguments, 1)?);
    let (mut values, mut types) = (Vec::new(), Vec::new());
    for (entry, of) in arguments[2..].chunks(width).zip(call.types[2..].chunks(width)) {
        if width == 2 && entry[0].is_null() {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"));
        }
        // As in PostgreSQL, an object of type `jsonb` also leaves out the nulls of JSON.
        let is_json_null = || {
            (width, call.result.kind) == (2, TypeKind::Jsonb)
                && matches!(of[1].kind, TypeKind::Json | TypeKind::Jsonb)
                && entry[1].as_text().is_some_and(ends_in_null)
        };
        if !omits_nulls || !entry[width - 1].is_null() && !is_json_null() {
            values.extend_from_slice(entry);
            types.extend_from_slice(of);
        }
    }
    let inner = Call { types: &types, result: DataType::of(TypeKind::Json), ..*call };
    if is_unique {
        // The keys of omitted members count too.
        let all = [build_object(&Call { types: &call.types[2..], ..inner }, &arguments[2..])?];
        require_unique(text(&all, 0)?, false)?;
    }
    let built = [if width == 2 { build_object(&inner, &values)? } else { build_array(&inner, &values)? }];
    of_type(text(&built, 0)?, call.result)
}

/// Whether a JSON value, or that of a member, is null. No other value ends in these letters.
fn ends_in_null(json: &str) -> bool {
    json.trim_end().ends_with("null")
}

/// A group whose values are all NULL gives an empty array, not NULL. A NULL in the state stands for such rows.
fn add_present_element(state: &mut Vec<Value>, arguments: &[Value]) -> Result<()> {
    if arguments[0].is_null() {
        state.extend(state.is_empty().then_some(Value::Null));
        return Ok(());
    }
    if matches!(state[..], [Value::Null]) {
        state.clear();
    }
    add_element(state, arguments)
}

/// A member whose value is NULL stays in the state, since its key must be unique too. It is followed by a NULL.
fn add_strict_member(state: &mut Vec<Value>, arguments: &[Value]) -> Result<()> {
    add_member(state, arguments).map(|()| state.extend(arguments[1].is_null().then_some(Value::Null)))
}

fn finish_strict(state: &[Value], result: DataType) -> Result<Value> {
    // An empty piece, so that a group without members gives an empty object.
    let mut kept = Vec::from_iter(state.first().map(|_| Value::Null));
    for (place, piece) in state.iter().enumerate() {
        let Some(piece) = piece.as_text().filter(|_| !state.get(place + 1).is_some_and(Value::is_null)) else {
            continue;
        };
        if result.kind != TypeKind::Jsonb || !ends_in_null(piece) {
            kept.push(Value::text(if kept.len() == 1 { piece.trim_start_matches(", ") } else { piece }));
        }
    }
    finish_object(&kept, result)
}

fn finish_unique_strict(state: &[Value], result: DataType) -> Result<Value> {
    finish_unique(state, DataType::of(TypeKind::Json)).and_then(|_| finish_strict(state, result))
}

fn finish_unique(state: &[Value], result: DataType) -> Result<Value> {
    let Value::Text(object) = finish_object(state, DataType::of(TypeKind::Json))? else { return Ok(Value::Null) };
    require_unique(&object, false)?;
    of_type(&object, result)
}
