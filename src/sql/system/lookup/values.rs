//! The values that a lookup searches for, and where they come from.

use crate::{
    base::{
        batch::Batch,
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{self, Context, Expr, function::Function, functions::subquery::needed_by},
        names,
        plan::expressions::{RoutineCalls, any, is_free_of_columns, is_volatile},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// A longer list restricts nothing.
pub const KEYS_MAX: usize = 4096;

/// Equal values have equal keys, also after the casts that [`column_of`] skips. Different values may share one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Number(u32),
    Name(String),
}

pub type Keys = BTreeSet<Key>;

impl Key {
    pub fn of(value: &Value) -> Option<Key> {
        match value {
            Value::Oid(oid) => Some(Key::Number(*oid)),
            Value::Text(text) => Some(Key::Name(names::cut(text.to_string()))),
            other => other.as_integer().map(|number| Key::Number(number as u32)),
        }
    }
}

/// Some values.
#[derive(Clone)]
pub enum Term {
    /// A constant, or the elements of a constant array.
    Constant(Expr),
    /// One field of each record in a constant array.
    Field(Expr, usize),
    /// A column of the relation of a scan.
    Column { scan: usize, column: usize },
}

impl Term {
    /// `None` unless the expression can be evaluated once more, before the plan runs.
    pub fn constant(expr: &Expr) -> Option<Term> {
        let is_pure = is_free_of_columns(expr)
            && is_comparable(expr.data_type().element())
            && !is_volatile(expr)
            && RoutineCalls::of([expr]) == RoutineCalls::None
            && !any(expr, &|part| needed_by(part).is_some());
        is_pure.then(|| Term::Constant(expr.clone()))
    }

    pub fn is_known(&self, made: &BTreeMap<usize, Vec<Batch>>) -> bool {
        !matches!(self, Term::Column { scan, .. } if !made.contains_key(scan))
    }
}

/// The keys of all values but NULL; `None` if there are too many, or if one has no key.
pub fn keys_of(terms: &[Term], made: &BTreeMap<usize, Vec<Batch>>, context: &Context) -> Result<Option<Keys>> {
    let mut keys = Keys::new();
    let mut add = |value: &Value| {
        fiber::charge(50);
        value.is_null() || Key::of(value).map(|key| keys.insert(key)).is_some() && keys.len() <= KEYS_MAX
    };
    for term in terms {
        let is_complete = match term {
            Term::Constant(expr) => match &expr::constant(expr, context)? {
                Value::Array(array) => array.values.iter().all(&mut add),
                value => add(value),
            },
            Term::Field(Expr::Subplan { number, .. }, _) if context.spilled_rows_of(*number).is_some() => false,
            Term::Field(expr, place) => match &expr::constant(expr, context)? {
                Value::Array(array) => array.values.iter().all(|record| match record {
                    Value::Record(fields) => fields.get(*place).is_some_and(&mut add),
                    _ => false,
                }),
                _ => false,
            },
            Term::Column { scan, column } => {
                made[scan].iter().flat_map(|batch| batch.columns[*column].values()).all(|value| add(&value))
            }
        };
        if !is_complete {
            return Ok(None);
        }
    }
    Ok(Some(keys))
}

fn is_number(kind: TypeKind) -> bool {
    kind.is_oid() || matches!(kind, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8)
}

/// Whether values of a type are equal only if their keys are.
fn is_comparable(of: DataType) -> bool {
    let is_text = matches!(of.kind, TypeKind::Text | TypeKind::Name | TypeKind::Varchar) && of.rules().is_none();
    !of.array && (is_text || is_number(of.kind))
}

/// The column that has the same key as an expression.
pub fn column_of(mut expr: &Expr) -> Option<usize> {
    while is_comparable(expr.data_type()) {
        match expr {
            Expr::Column { position, .. } => return Some(*position),
            Expr::Cast { to, .. } if to.kind == TypeKind::Varchar && *to != DataType::of(to.kind) => break,
            Expr::Cast { operand, to, .. } if is_number(to.kind) == is_number(operand.data_type().kind) => {
                expr = operand
            }
            _ => break,
        }
    }
    None
}

/// The only text that matches a pattern: LIKE without wildcards, or `^(name)$` as psql writes it.
pub fn only_match(function: Function, pattern: &str) -> Option<String> {
    let (body, special) = match function {
        Function::Like => (pattern, "%_"),
        _ if function.implementation().signature.name == "Matches" => {
            let body = pattern.strip_prefix('^')?.strip_suffix('$')?;
            (body.strip_prefix('(').and_then(|inner| inner.strip_suffix(')')).unwrap_or(body), "^$.|?*+()[]{}")
        }
        _ => return None,
    };
    let (mut text, mut characters) = (String::new(), body.chars());
    while let Some(character) = characters.next() {
        text.push(match character {
            '\\' => characters.next().filter(|escaped| special.contains(*escaped))?,
            _ if special.contains(character) => return None,
            plain => plain,
        });
    }
    Some(text)
}
