//! Scalar functions by theme. Each file has entries of the [`registry`](super::registry), and the code that they share.
//!
//! Functions here work on single values; those worth a typed loop over a column also have a [vector kernel](super::evaluate::kernel).
//! Arguments have the types of the signature that the binder chose; a value of another type is a bug of the server and
//! gives XX000. Results are bounded by [`RESULT_BYTES_MAX`].

pub mod arithmetic;
pub(crate) mod array_order;
pub mod arrays;
pub(crate) mod assign;
pub mod backend;
pub(crate) mod bit_strings;
pub(crate) mod bits_of_bytes;
pub mod bytes;
pub(crate) mod citext;
pub(crate) mod crypto;
pub mod current_of;
pub mod datetime;
mod datetime_operators;
pub(crate) mod degrees;
pub(crate) mod digits;
mod format;
pub mod full_text;
mod hash;
pub mod index_hints;
pub(crate) mod indirect;
pub mod json;
mod letters;
pub mod lock_batch;
pub mod locks;
pub(crate) mod log_positions;
pub mod math;
pub mod messages;
pub(crate) mod network;
pub(crate) mod ordered_set;
pub(crate) mod passwords;
mod punctuation;
pub mod quote;
pub(crate) mod random;
pub mod redundant_updates;
pub mod regexp;
pub mod routines;
pub mod row_identity;
pub mod sequences;
pub mod series;
pub(crate) mod server;
pub mod session;
pub mod slots;
pub(crate) mod statistics;
pub mod strings;
pub mod subquery;
pub(crate) mod text_search;
pub mod transactions;
pub mod unicode;
pub(crate) mod user_types;
pub(crate) mod uuids;
pub(crate) mod word_similarity;
pub(crate) mod zoned;

use super::registry::{Entry, Kernel, Rows};
use super::{Context, function::Function};
use crate::{
    base::{
        fiber, limits,
        sqlstate::SqlState,
        types::DataType,
        value::{ArrayBuilder, Value},
    },
    error::{Error, Result},
};

/// Longest string, bytea or array that a function makes.
pub const RESULT_BYTES_MAX: usize = limits::ROW_BYTES_MAX;

/// One call, without its argument values.
pub struct Call<'a> {
    pub function: Function,
    /// Types of the arguments.
    pub types: &'a [DataType],
    pub result: DataType,
    pub context: &'a Context,
    pub scratch: &'a Scratch,
}

/// What calls of one expression keep from row to row.
#[derive(Default)]
pub struct Scratch {
    pub regexp: regexp::Cache,
    /// How many calls with the same arguments follow this one, as far as that is known.
    pub repeats: std::cell::Cell<usize>,
    /// The values of a sequence that were drawn for those calls: the last one used, how many are left, and the increment.
    pub drawn: std::cell::Cell<(i64, i64, i64)>,
}

/// Computes a function. Strict functions do not get NULLs.
pub(crate) fn call(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    // One pass over the arguments and the result. A function that does more, or goes through an array, charges that itself.
    fiber::charge(100 + arguments.iter().map(flat_bytes).sum::<usize>());
    let entry = call.function.implementation();
    let Kernel::Scalar(run) = entry.kernel else {
        return Err(Error::unsupported(format_args!("{} in this clause", entry.signature.name)));
    };
    run(call, arguments).and_then(checked)
}

fn checked(value: Value) -> Result<Value> {
    if let Value::Array(array) = &value {
        array.check_bounds()?;
    }
    fiber::charge(flat_bytes(&value));
    Ok(value)
}

/// Starts a table function of the registry. A strict one has no rows for a NULL argument.
pub(crate) fn rows(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let Some(Entry { kernel: Kernel::Table(run), signature, needs_columns, .. }) = call.function.entry() else {
        return Err(Error::internal(format!("{:?} is not a table function", call.function)));
    };
    fiber::charge(100 + arguments.iter().map(flat_bytes).sum::<usize>());
    let own = if *needs_columns { signature.arguments.len() } else { arguments.len() };
    if signature.strict && arguments.iter().take(own).any(Value::is_null) {
        return Ok(Box::new(std::iter::empty()));
    }
    run(call, arguments)
}

/// The rows of a table function that has computed all of them.
pub fn rows_of(values: Vec<Value>) -> Rows {
    Box::new(values.into_iter().map(Ok))
}

fn flat_bytes(value: &Value) -> usize {
    match value {
        Value::Array(_) => 0,
        Value::Record(fields) => fields.iter().map(|field| size_of::<Value>() + flat_bytes(field)).sum(),
        _ => value.heap_bytes(),
    }
}

/// An argument that the signature says is text.
pub fn text(arguments: &[Value], position: usize) -> Result<&str> {
    match arguments.get(position) {
        Some(Value::Text(text)) => Ok(text),
        other => Err(mistyped("text", position, other)),
    }
}

/// An argument that the signature says is bytea.
pub(crate) fn bytea(arguments: &[Value], position: usize) -> Result<&[u8]> {
    match arguments.get(position) {
        Some(Value::Bytea(bytes)) => Ok(bytes),
        other => Err(mistyped("bytea", position, other)),
    }
}

/// An argument that the signature says is an integer of any width.
pub fn integer(arguments: &[Value], position: usize) -> Result<i64> {
    match arguments.get(position) {
        Some(value) => value.as_integer().ok_or_else(|| mistyped("an integer", position, Some(value))),
        None => Err(mistyped("an integer", position, None)),
    }
}

/// An argument that the signature says is bool.
pub(crate) fn boolean(arguments: &[Value], position: usize) -> Result<bool> {
    match arguments.get(position) {
        Some(Value::Bool(value)) => Ok(*value),
        other => Err(mistyped("bool", position, other)),
    }
}

/// An argument that the signature says is float8.
fn float8(arguments: &[Value], position: usize) -> Result<f64> {
    match arguments.get(position) {
        Some(Value::Float8(value)) => Ok(*value),
        other => Err(mistyped("float8", position, other)),
    }
}

/// The error for arguments that fit no signature of the function.
fn mismatch(call: &Call<'_>) -> Error {
    Error::internal(format!("{:?} cannot be computed on {:?}", call.function, call.types))
}

fn mistyped(expected: &str, position: usize, found: Option<&Value>) -> Error {
    Error::internal(format!("argument {} of a function is not {expected} but {found:?}", position + 1))
}

/// The members of an array; refused before they take too much memory.
pub(crate) fn members(values: impl Iterator<Item = Value>) -> Result<Vec<Value>> {
    ArrayBuilder::collect(values.map(Ok))
}

/// Adds a piece to a result, unless that would make it too long.
pub(crate) fn append(out: &mut String, piece: &str) -> Result<()> {
    check_length(out.len() + piece.len())?;
    fiber::charge(10 + piece.len() / 4);
    out.push_str(piece);
    Ok(())
}

/// Fails if a result of so many bytes would be too long.
pub fn check_length(bytes: usize) -> Result<()> {
    if bytes > RESULT_BYTES_MAX { Err(too_long()) } else { Ok(()) }
}

/// Charges `units` for each item, for loops that do more with a character or an element than copy it.
pub(crate) fn charged<I: Iterator>(items: I, units: usize) -> impl Iterator<Item = I::Item> {
    items.inspect(move |_| fiber::charge(units))
}

/// The error for a result that would be too long.
pub(crate) fn too_long() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large")
        .with_hint(format!("A value may have at most {RESULT_BYTES_MAX} bytes."))
}
