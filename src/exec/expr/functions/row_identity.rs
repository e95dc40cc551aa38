//! The values of `ctid`.
//!
//! A row's `tid` is computed from its key. An integer key from 0 to 2^39 - 1 is a position in the lower half of the blocks, and can be
//! read back from it. Any other key is hashed into the upper half. As in PostgreSQL no row has the offset 0 or the last block, so the
//! ranges with which bulk readers divide a table may share such bounds.

use super::{Call, bytea, bytes::hexadecimal, integer};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        text::{
            Style,
            positions::{number_of, parse_tid},
        },
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::registry::{Entry, internal},
};
use xxhash_rust::xxh3::xxh3_64;

/// The stored key of a row as text.
pub const ROW_IDENTITY: &str = "row_identity";
pub const TID_OF_STORED_KEY: &str = "tid_of_stored_key";
pub const TID_OF_INTEGER: &str = "tid_of_integer";
/// The least and the greatest integer that can have a `tid`.
pub const INTEGER_BOUNDS: [&str; 2] = ["least_of_tid", "greatest_of_tid"];
/// Gives its argument, a text or an array that is compared with keys, and fails if that has the text of a `tid`.
pub const KEY_TEXT: &str = "key_text";
/// The same where only equality matters and the rows' `tid`s are hashes. It fails only for a text that could be one of those.
pub const UNHASHED_KEY_TEXT: &str = "unhashed_key_text";
/// Takes the number of a row among those with its `tid`, and fails unless that is 1.
pub const IS_ONLY_ROW: &str = "is_only_row_of_tid";

const ROWS_PER_BLOCK: u64 = 256;
const FIRST_HASHED_BLOCK: u64 = 1 << 31;

/// Being volatile keeps conditions on a stored key out of the scan, whose filters cannot read it.
pub(crate) const ENTRIES: &[Entry] = &[
    internal(ROW_IDENTITY, |_, arguments| Ok(Value::text(hexadecimal(bytea(arguments, 0)?)))).volatile(),
    internal(TID_OF_STORED_KEY, |_, arguments| Ok(hashed(bytea(arguments, 0)?))).volatile(),
    internal(TID_OF_INTEGER, |_, arguments| Ok(of_integer(integer(arguments, 0)?))),
    internal(INTEGER_BOUNDS[0], |call, arguments| bound(call, &arguments[0], i64::MIN)),
    internal(INTEGER_BOUNDS[1], |call, arguments| bound(call, &arguments[0], i64::MAX)),
    internal(KEY_TEXT, |_, arguments| check_key_text(&arguments[0], starts_like_tid).map(|()| arguments[0].clone())),
    internal(UNHASHED_KEY_TEXT, |_, arguments| {
        check_key_text(&arguments[0], has_hashed_block).map(|()| arguments[0].clone())
    }),
    internal(IS_ONLY_ROW, |_, arguments| is_only_row(integer(arguments, 0)?)),
];

fn is_only_row(number: i64) -> Result<Value> {
    if number == 1 {
        return Ok(Value::Bool(true));
    }
    Err(Error::new(SqlState::CARDINALITY_VIOLATION, "two of the rows to change have the same ctid")
        .with_detail("Their ctid is a hash of the row's key.")
        .with_hint("Name the row by its primary key, or add a condition on other columns."))
}

/// Whether a literal begins as a `tid` or an array of them does.
pub fn starts_like_tid(written: &str) -> bool {
    let start = written.trim_start_matches(|it: char| it.is_whitespace() || matches!(it, '{' | '"'));
    let block = start.strip_prefix('(').and_then(|rest| rest.split_once(','));
    block.is_some_and(|(block, _)| block.trim().parse::<u64>().is_ok())
}

/// Whether the text of a `tid`, or of an array of them, names a block of hashes.
pub fn has_hashed_block(written: &str) -> bool {
    let mut blocks = written.split('(').filter_map(|rest| rest.split_once(',')?.0.trim().parse::<u32>().ok());
    blocks.any(|block| u64::from(block) >= FIRST_HASHED_BLOCK)
}

fn check_key_text(value: &Value, is_suspect: fn(&str) -> bool) -> Result<()> {
    if let Value::Array(array) = value {
        fiber::charge(10 * array.values.len());
        return array.values.iter().try_for_each(|value| check_key_text(value, is_suspect));
    }
    let is_tid =
        |text: &&str| is_suspect(text) && parse_tid(text, DataType::of(TypeKind::Tid), &Style::default()).is_ok();
    let Some(text) = value.as_text().filter(is_tid) else { return Ok(()) };
    Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("cannot compare ctid with the text \"{text}\""))
        .with_detail("In this database ctid is the row's key, unless the statement has a tid.")
        .with_hint("Cast the text to tid."))
}

fn key_at(tid: &Value) -> Option<i64> {
    let (block, offset) = (number_of(tid) >> 16, number_of(tid) & 0xFFFF);
    (block < FIRST_HASHED_BLOCK).then(|| (block * ROWS_PER_BLOCK + offset) as i64 - 1)
}

fn tid(block: u64, offset: u64) -> Value {
    Value::bytea(&(block << 16 | offset).to_be_bytes()[2..])
}

fn hashed(key: &[u8]) -> Value {
    let (hash, offsets) = (xxh3_64(key), u64::from(u16::MAX));
    tid(FIRST_HASHED_BLOCK + hash / offsets % (FIRST_HASHED_BLOCK - 1), 1 + hash % offsets)
}

fn of_integer(key: i64) -> Value {
    match u64::try_from(key) {
        Ok(key) if key / ROWS_PER_BLOCK < FIRST_HASHED_BLOCK => tid(key / ROWS_PER_BLOCK, 1 + key % ROWS_PER_BLOCK),
        _ => hashed(&key.to_be_bytes()),
    }
}

/// The key that a position stands for, or `otherwise` for a hash, within the range of the result's type.
fn bound(call: &Call<'_>, tid: &Value, otherwise: i64) -> Result<Value> {
    let key = key_at(tid).unwrap_or(otherwise);
    Ok(match call.result.kind {
        TypeKind::Int2 => Value::Int2(key.clamp(i16::MIN.into(), i16::MAX.into()) as i16),
        TypeKind::Int4 => Value::Int4(key.clamp(i32::MIN.into(), i32::MAX.into()) as i32),
        _ => Value::Int8(key),
    })
}
