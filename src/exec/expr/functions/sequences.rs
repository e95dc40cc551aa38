//! The functions of sequences. All are host calls.

use super::Call;
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr,
        function::Function,
        host::{self, HostCall, SequenceCall},
        kinds::{BOOL, INT8, REGCLASS},
        registry::{Entry, find_internal, internal, scalar},
    },
};

const IDENTITY_VALUE: &str = "identity_value";
const SEQUENCE_COLUMN: &str = "sequence_column";

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("nextval", &[REGCLASS], INT8, |call, values| next(call, values, true)).volatile().on_coordinator(),
    scalar("currval", &[REGCLASS], INT8, |_, values| ask(SequenceCall::Current(oid(values)?)))
        .volatile()
        .on_coordinator(),
    scalar("lastval", &[], INT8, |_, _| ask(SequenceCall::Last)).volatile().on_coordinator(),
    scalar("setval", &[REGCLASS, INT8, BOOL], INT8, set).optional(1).volatile().on_coordinator(),
    scalar("pg_sequence_last_value", &[REGCLASS], INT8, last_value).volatile().on_coordinator(),
    internal(IDENTITY_VALUE, |call, values| next(call, values, false)).volatile().on_coordinator(),
    internal(SEQUENCE_COLUMN, column).volatile().on_coordinator(),
];

/// The next value of an identity column's sequence, which takes no privilege on the sequence.
pub fn identity_value(oid: u32) -> Result<Expr> {
    let (function, data_type) = (find_internal(IDENTITY_VALUE)?, DataType::of(TypeKind::Int8));
    Ok(Expr::Call { function, arguments: vec![regclass(oid)], data_type })
}

/// Whether a function gives the next value of a sequence.
pub fn draws_value(function: Function) -> bool {
    function.entry().is_some_and(|entry| matches!(entry.signature.name, "nextval" | IDENTITY_VALUE))
}

/// Whether a function shows or sets what has been drawn from a sequence.
pub fn sees_draws(function: Function) -> bool {
    let is_named = |name| ENTRIES.iter().any(|entry| entry.signature.name == name);
    !draws_value(function) && function.entry().is_some_and(|entry| is_named(entry.signature.name))
}

/// The host call of an expression that is just the next value of a known sequence, as any integer type.
pub fn plain_draw(expr: &Expr) -> Option<SequenceCall> {
    let drawn = match expr {
        Expr::Cast { operand, to, .. } if to.kind.is_integer() && !to.array => &**operand,
        other => other,
    };
    let Expr::Call { function, arguments, .. } = drawn else { return None };
    let [Expr::Literal { value: Value::Oid(oid), .. }] = &arguments[..] else { return None };
    let checks_privileges = function.entry()?.signature.name != IDENTITY_VALUE;
    draws_value(*function).then_some(SequenceCall::Next { oid: *oid, checks_privileges, wanted: 1 })
}

/// One column of `SELECT * FROM sequence`.
pub fn column_value(oid: u32, position: i32, data_type: DataType) -> Result<Expr> {
    let position = Expr::Literal { value: Value::Int4(position), data_type: DataType::of(TypeKind::Int4) };
    Ok(Expr::Call { function: find_internal(SEQUENCE_COLUMN)?, arguments: vec![regclass(oid), position], data_type })
}

fn regclass(oid: u32) -> Expr {
    Expr::Literal { value: Value::Oid(oid), data_type: DataType::of(TypeKind::Regclass) }
}

fn ask(call: SequenceCall) -> Result<Value> {
    host::call(HostCall::Sequence(call))
}

fn oid(values: &[Value]) -> Result<u32> {
    let [Value::Oid(oid), ..] = values else { return Err(misused()) };
    Ok(*oid)
}

fn next(call: &Call<'_>, values: &[Value], checks_privileges: bool) -> Result<Value> {
    let (last, left, increment) = call.scratch.drawn.get();
    if left > 0 {
        call.scratch.drawn.set((last + increment, left - 1, increment));
        return Ok(Value::Int8(last + increment));
    }
    let wanted = u32::try_from(call.scratch.repeats.get() + 1).unwrap_or(1);
    match ask(SequenceCall::Next { oid: oid(values)?, checks_privileges, wanted })? {
        Value::Record(run) => {
            let [Value::Int8(first), Value::Int8(count), Value::Int8(increment)] = run[..] else {
                return Err(misused());
            };
            call.scratch.drawn.set((first, count - 1, increment));
            Ok(Value::Int8(first))
        }
        value => Ok(value),
    }
}

fn set(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let [Value::Oid(oid), Value::Int8(value), rest @ ..] = values else { return Err(misused()) };
    ask(SequenceCall::Set { oid: *oid, value: *value, is_called: !matches!(rest, [Value::Bool(false)]) })
}

fn last_value(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let Value::Record(row) = ask(SequenceCall::Read { oid: oid(values)?, as_relation: false })? else {
        return Err(misused());
    };
    Ok(if let [value, _, Value::Bool(true)] = &row[..] { value.clone() } else { Value::Null })
}

fn column(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    match (ask(SequenceCall::Read { oid: oid(values)?, as_relation: true })?, values) {
        (Value::Record(row), [_, Value::Int4(position)]) => row.get(*position as usize).cloned().ok_or_else(misused),
        _ => Err(misused()),
    }
}

fn misused() -> Error {
    Error::internal("a function of sequences has values of other types")
}
