//! The functions on regular expressions that return sets, and the long forms that select a match and a group.

use super::{Matches, Regex, captured, check_global, nth, optional_text, options_of, ordinal, replace, split, start};
use crate::{
    base::{
        sqlstate::SqlState,
        value::{ArrayBuilder, Value},
    },
    error::{Error, Result},
    sql::expr::{
        functions::{Call, arrays, integer, members, rows_of, text},
        kinds::{INT4, TEXT, TEXT_ARRAY},
        registry::{Entry, Rows, scalar, set_of},
    },
};
use std::ops::Range;

pub(crate) const ENTRIES: &[Entry] = &[
    set_of("regexp_matches", &[TEXT, TEXT, TEXT], TEXT_ARRAY, matches).optional(1),
    set_of("regexp_split_to_table", &[TEXT, TEXT, TEXT], TEXT, split_to_table).optional(1),
    scalar("regexp_instr", &[TEXT, TEXT, INT4, INT4, INT4, TEXT, INT4], INT4, position).optional(2),
    scalar("regexp_substr", &[TEXT, TEXT, INT4, INT4, TEXT, INT4], TEXT, substring).optional(1),
    scalar("regexp_replace", &[TEXT, TEXT, TEXT, INT4, INT4, TEXT], TEXT, replace_from).optional(2),
];

/// Runs `work` with the pattern, which is the second argument, and the flags at a position.
fn with_regex<T>(
    call: &Call<'_>,
    arguments: &[Value],
    flags: usize,
    work: impl FnOnce(&mut Regex) -> Result<T>,
) -> Result<T> {
    call.scratch.regexp.with(&arguments[1], options_of(call, arguments, optional_text(arguments, flags)?)?, work)
}

fn matches(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let (whole, is_global) = (text(arguments, 0)?, optional_text(arguments, 2)?.contains('g'));
    with_regex(call, arguments, 2, |regex| {
        let (mut matches, mut rows) = (Matches::new(whole, Some(0)), ArrayBuilder::default());
        while (is_global || rows.is_empty())
            && let Some(found) = matches.next(regex)?
        {
            rows.push(Value::array(members(captured(regex, whole, found)?)?))?;
        }
        Ok(rows_of(rows.finish()))
    })
}

fn split_to_table(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    check_global("regexp_split_to_array", optional_text(arguments, 2)?)?;
    with_regex(call, arguments, 2, |regex| split(regex, text(arguments, 0)?))
        .map(|array| rows_of(arrays::elements(array)))
}

fn invalid_value(name: &str, value: i64) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": {value}"))
}

/// The selected group of the selected match. The flags are at a position, and the number of the group follows them.
fn selected(call: &Call<'_>, arguments: &[Value], flags: usize) -> Result<Option<Range<usize>>> {
    check_global("regexp_instr", optional_text(arguments, flags)?)?;
    let group = if arguments.len() > flags + 1 { integer(arguments, flags + 1)? } else { 0 };
    let group = usize::try_from(group).map_err(|_| invalid_value("subexpr", group))?;
    with_regex(call, arguments, flags, |regex| {
        let Some(found) = nth(regex, arguments)? else { return Ok(None) };
        let groups = regex.captures(text(arguments, 0)?, found.clone())?;
        let is_whole = group == 0 || group == 1 && groups.is_empty();
        Ok(if is_whole { Some(found) } else { groups.get(group - 1).cloned().flatten() })
    })
}

fn position(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (whole, end_option) = (text(arguments, 0)?, integer(arguments, 4)?);
    if !matches!(end_option, 0 | 1) {
        return Err(invalid_value("endoption", end_option));
    }
    let offset = selected(call, arguments, 5)?.map(|found| if end_option == 0 { found.start } else { found.end });
    Ok(Value::Int4(offset.map_or(0, |offset| whole[..offset].chars().count() as i32 + 1)))
}

fn substring(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let whole = text(arguments, 0)?;
    Ok(selected(call, arguments, 4)?.map_or(Value::Null, |found| Value::text(&whole[found])))
}

/// `regexp_replace(text, pattern, replacement, start, n, flags)`: the n-th match, or all for 0.
fn replace_from(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let from = start(arguments, 3)?;
    let only = match arguments.get(4).and_then(Value::as_integer) {
        Some(0) => None,
        _ => Some(ordinal(arguments, 4, "n")?),
    };
    with_regex(call, arguments, 5, |regex| replace(regex, text(arguments, 0)?, text(arguments, 2)?, from, only))
}
