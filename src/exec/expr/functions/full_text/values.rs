//! The functions that take vectors and queries, and need no configuration.

use super::{QUERY, VECTOR, function, operator, query, query_value, vector};
use crate::{
    base::{
        search::{
            Position, Query, VectorBuilder, formats,
            matching::matches,
            query::Operator,
            rank::{self, DEFAULT_WEIGHTS, Weights},
            rewrite::rewrite,
            vector::{Lexeme, weight_letter, weight_of},
        },
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        functions::{Call, bytea, charged, integer, rows_of, text},
        kinds::{BOOL, CHAR, FLOAT4, INT4, TEXT, TEXT_ARRAY},
        registry::{Entry, Rows, table},
        resolve::Slot,
    },
};
use std::collections::BTreeSet;

const WEIGHTS: Slot = Slot::Exact(DataType::array_of(TypeKind::Float4));
const LETTERS: Slot = Slot::Exact(DataType::array_of(TypeKind::Char));
const PLACES: Slot = Slot::Exact(DataType::array_of(TypeKind::Int2));

pub(crate) const ENTRIES: &[Entry] = &[
    operator("@@", &[VECTOR, QUERY], BOOL, |_, it| is_match(it, 0, 1)),
    operator("@@", &[QUERY, VECTOR], BOOL, |_, it| is_match(it, 1, 0)),
    operator("@@@", &[VECTOR, QUERY], BOOL, |_, it| is_match(it, 0, 1)),
    operator("@@@", &[QUERY, VECTOR], BOOL, |_, it| is_match(it, 1, 0)),
    operator("||", &[VECTOR, VECTOR], VECTOR, concatenate),
    operator("&&", &[QUERY, QUERY], QUERY, |_, it| combine(it, Operator::And)),
    operator("||", &[QUERY, QUERY], QUERY, |_, it| combine(it, Operator::Or)),
    operator("<->", &[QUERY, QUERY], QUERY, phrase),
    operator("!!", &[QUERY], QUERY, negate),
    operator("@>", &[QUERY, QUERY], BOOL, |_, it| contains(it, 0, 1)),
    operator("<@", &[QUERY, QUERY], BOOL, |_, it| contains(it, 1, 0)),
    function("ts_match_vq", &[VECTOR, QUERY], BOOL, |_, it| is_match(it, 0, 1)),
    function("ts_match_qv", &[QUERY, VECTOR], BOOL, |_, it| is_match(it, 1, 0)),
    function("tsvector_concat", &[VECTOR, VECTOR], VECTOR, concatenate),
    function("tsvector_cmp", &[VECTOR, VECTOR], INT4, compare),
    function("tsquery_cmp", &[QUERY, QUERY], INT4, compare),
    function("tsquery_and", &[QUERY, QUERY], QUERY, |_, it| combine(it, Operator::And)),
    function("tsquery_or", &[QUERY, QUERY], QUERY, |_, it| combine(it, Operator::Or)),
    function("tsquery_not", &[QUERY], QUERY, negate),
    function("tsquery_phrase", &[QUERY, QUERY, INT4], QUERY, phrase).optional(1),
    function("numnode", &[QUERY], INT4, |_, it| Ok(Value::Int4(query(it, 0)?.nodes().len() as i32))),
    function("querytree", &[QUERY], TEXT, query_tree),
    function("ts_rewrite", &[QUERY, QUERY, QUERY], QUERY, |_, it| {
        rewrite(&query(it, 0)?, &query(it, 1)?, &query(it, 2)?).map(query_value)
    }),
    function("length", &[VECTOR], INT4, |_, it| Ok(Value::Int4(vector(it, 0)?.count() as i32))),
    function("strip", &[VECTOR], VECTOR, |_, it| changed(it, |_| Some(Vec::new()))),
    function("setweight", &[VECTOR, CHAR, TEXT_ARRAY], VECTOR, set_weight).optional(1),
    function("ts_delete", &[VECTOR, TEXT], VECTOR, delete),
    function("ts_delete", &[VECTOR, TEXT_ARRAY], VECTOR, delete),
    function("ts_filter", &[VECTOR, LETTERS], VECTOR, filter),
    function("array_to_tsvector", &[TEXT_ARRAY], VECTOR, from_array),
    function("tsvector_to_array", &[VECTOR], TEXT_ARRAY, |_, it| {
        Ok(Value::array(charged(vector(it, 0)?.lexemes(), 50).map(|lexeme| Value::text(lexeme.text())).collect()))
    }),
    table("unnest", &[VECTOR], &[("lexeme", TEXT), ("positions", PLACES), ("weights", TEXT_ARRAY)], unnest)
        .overridable(),
    function("ts_rank", &[VECTOR, QUERY, INT4], FLOAT4, |_, it| ranked(it, false)).optional(1),
    function("ts_rank", &[WEIGHTS, VECTOR, QUERY, INT4], FLOAT4, |_, it| ranked(it, false)).optional(1),
    function("ts_rank_cd", &[VECTOR, QUERY, INT4], FLOAT4, |_, it| ranked(it, true)).optional(1),
    function("ts_rank_cd", &[WEIGHTS, VECTOR, QUERY, INT4], FLOAT4, |_, it| ranked(it, true)).optional(1),
];

fn is_match(arguments: &[Value], document: usize, search: usize) -> Result<Value> {
    Ok(Value::Bool(matches(&query(arguments, search)?, &vector(arguments, document)?)?))
}

fn concatenate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    vector(arguments, 0)?.concatenated(vector(arguments, 1)?).map(Value::bytea)
}

fn compare(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int4(bytea(arguments, 0)?.cmp(bytea(arguments, 1)?) as i32))
}

fn combine(arguments: &[Value], operator: Operator) -> Result<Value> {
    query(arguments, 0)?.combined(operator, &query(arguments, 1)?).map(query_value)
}

fn phrase(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    combine(arguments, Operator::phrase(integer_or(arguments, 2, 1)?)?)
}

fn negate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    query(arguments, 0)?.negated().map(query_value)
}

fn integer_or(arguments: &[Value], position: usize, default: i64) -> Result<i64> {
    if position < arguments.len() { integer(arguments, position) } else { Ok(default) }
}

/// Only the lexemes count, not the operators between them.
fn contains(arguments: &[Value], whole: usize, part: usize) -> Result<Value> {
    let (whole, part) = (query(arguments, whole)?, query(arguments, part)?);
    let known: BTreeSet<&str> = charged(whole.terms(), 100).map(|(_, term)| &*term.text).collect();
    Ok(Value::Bool(charged(part.terms(), 100).all(|(_, term)| known.contains(&*term.text))))
}

fn query_tree(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (whole, mut out) = (query(arguments, 0)?, Vec::new());
    match whole.positive_part()? {
        part if part == Query::default() && part != whole => out.push(b'T'),
        part => formats::write_query(&part, &mut out),
    }
    Ok(Value::text(String::from_utf8_lossy(&out)))
}

fn changed(arguments: &[Value], change: impl FnMut(Lexeme<'_>) -> Option<Vec<Position>>) -> Result<Value> {
    vector(arguments, 0)?.changed(change).map(Value::bytea)
}

/// The elements of an array, or a single value.
fn elements(value: &Value) -> &[Value] {
    if let Value::Array(array) = value { &array.values } else { std::slice::from_ref(value) }
}

fn lexeme_set(value: &Value) -> BTreeSet<&str> {
    charged(elements(value).iter(), 100).filter_map(Value::as_text).collect()
}

fn without_nulls<'v>(array: &'v Value, name: &str) -> Result<&'v [Value]> {
    if elements(array).iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{name} array may not contain nulls"))
            .with_hint("Remove them with array_remove."));
    }
    Ok(elements(array))
}

fn weight(letter: &str) -> Result<u8> {
    letter.chars().next().and_then(weight_of).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized weight: \"{letter}\""))
            .with_hint("Use A, B, C or D.")
    })
}

fn set_weight(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (weight, only) = (weight(text(arguments, 1)?)?, arguments.get(2).map(lexeme_set));
    changed(arguments, |lexeme| {
        let is_chosen = only.as_ref().is_none_or(|only| only.contains(lexeme.text()));
        Some(lexeme.positions().map(|it| if is_chosen { Position { weight, ..it } } else { it }).collect())
    })
}

fn delete(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let unwanted = lexeme_set(&arguments[1]);
    changed(arguments, |lexeme| (!unwanted.contains(lexeme.text())).then(|| lexeme.positions().collect()))
}

fn filter(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut is_wanted = [false; 4];
    for letter in charged(without_nulls(&arguments[1], "weight")?.iter(), 20).filter_map(Value::as_text) {
        is_wanted[usize::from(weight(letter)?)] = true;
    }
    changed(arguments, |lexeme| {
        let positions: Vec<Position> = lexeme.positions().filter(|it| is_wanted[usize::from(it.weight)]).collect();
        (!positions.is_empty()).then_some(positions)
    })
}

fn from_array(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut builder = VectorBuilder::default();
    for lexeme in without_nulls(&arguments[0], "lexeme")?.iter().filter_map(Value::as_text) {
        if lexeme.is_empty() {
            return Err(Error::new(
                SqlState::ZERO_LENGTH_CHARACTER_STRING,
                "lexeme array may not contain empty strings",
            )
            .with_hint("Remove them with array_remove."));
        }
        builder.add(lexeme, None)?;
    }
    builder.finish().map(Value::bytea)
}

fn unnest(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let letters = [0, 1, 2, 3].map(|weight| Value::text(weight_letter(weight).to_string()));
    let row = |lexeme: Lexeme<'_>| {
        let array = |element: &dyn Fn(Position) -> Value| match lexeme.has_positions() {
            true => Value::array(charged(lexeme.positions(), 10).map(element).collect()),
            false => Value::Null,
        };
        let places = array(&|position| Value::Int2(position.place as i16));
        let weights = array(&|position| letters[usize::from(position.weight)].clone());
        Value::Record([Value::text(lexeme.text()), places, weights].into())
    };
    Ok(rows_of(charged(vector(arguments, 0)?.lexemes(), 200).map(row).collect()))
}

/// A negative weight stands for the default.
fn weights(value: &Value) -> Result<Weights> {
    let refused =
        |state, message| Err(Error::new(state, message).with_hint("Give four numbers up to 1, for D, C, B and A."));
    if !matches!(value, Value::Array(array) if array.dimensions.len() == 1 && array.values.len() >= 4) {
        return refused(SqlState::ARRAY_SUBSCRIPT_ERROR, "array of weight is too short or not one-dimensional");
    }
    let mut weights = DEFAULT_WEIGHTS;
    for (weight, given) in weights.iter_mut().zip(without_nulls(value, "weight")?) {
        match *given {
            Value::Float4(given) if given > 1.0 => {
                return refused(SqlState::INVALID_PARAMETER_VALUE, "weight out of range");
            }
            Value::Float4(given) if given >= 0.0 => *weight = given,
            _ => {}
        }
    }
    Ok(weights)
}

fn ranked(arguments: &[Value], by_covers: bool) -> Result<Value> {
    let (weights, arguments) = match arguments {
        [given @ Value::Array(_), rest @ ..] => (weights(given)?, rest),
        _ => (DEFAULT_WEIGHTS, arguments),
    };
    let (vector, query, normalization) =
        (vector(arguments, 0)?, query(arguments, 1)?, integer_or(arguments, 2, 0)? as i32);
    Ok(Value::Float4(match by_covers {
        true => rank::by_cover_density(weights, vector, &query, normalization)?,
        false => rank::by_frequency(weights, vector, &query, normalization),
    }))
}
