//! Functions of text over strings that lie end to end. None allocates for a row.

use super::{kernel::Vectors, like::Pattern, operand::Operand};
use crate::{
    base::{
        batch::{ColumnData, Strings},
        types::TypeKind,
        value::{Value, trim_blanks},
    },
    sql::expr::{
        function::Function,
        functions::strings::{case_rules, passed_rules},
    },
};

/// The first operand if it is a column of text, and the others.
fn text_and_rest<'a>(call: &Vectors<'a>) -> Option<(&'a Strings, &'a [Operand<'a>])> {
    let [Operand::Column(column), rest @ ..] = call.operands else { return None };
    let ColumnData::Text(strings) = &column.data else { return None };
    call.types.first()?.kind.is_textual().then_some((strings, rest))
}

pub(crate) fn length(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, _) = text_and_rest(call)?;
    Some(match call.types[0].kind {
        TypeKind::Bpchar => counts(strings, |text| characters(trim_blanks(text))),
        _ if strings.bytes.is_ascii() => counts(strings, <[u8]>::len),
        _ => counts(strings, characters),
    })
}

pub(crate) fn octet_length(call: &Vectors<'_>) -> Option<ColumnData> {
    Some(counts(text_and_rest(call)?.0, <[u8]>::len))
}

/// Where only ASCII letters change, so that lengths stay.
pub(crate) fn change_case(call: &Vectors<'_>, change: fn(&[u8]) -> Vec<u8>) -> Option<ColumnData> {
    let (strings, _) =
        text_and_rest(call).filter(|(it, _)| case_rules(call.types, call.result).is_like_ascii(&it.bytes))?;
    Some(ColumnData::Text(Strings { ends: strings.ends.clone(), bytes: change(&strings.bytes) }))
}

/// Removes blanks at the start, at the end, or both.
pub(crate) fn trim(call: &Vectors<'_>, start: bool, end: bool) -> Option<ColumnData> {
    let (strings, []) = text_and_rest(call)? else { return None };
    Some(parts(strings, |text| {
        let text = if start { trim_leading_blanks(text) } else { text };
        if end { trim_blanks(text) } else { text }
    }))
}

/// LIKE, ILIKE and their negations.
pub(crate) fn like(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Text(pattern))]) = text_and_rest(call)? else { return None };
    let insensitive = matches!(call.function, Function::InsensitiveLike | Function::NotInsensitiveLike);
    let rules = passed_rules(call.types, 1);
    let mut matches = if !insensitive || rules.is_like_ascii(&strings.bytes) && rules.is_like_ascii(pattern.as_bytes())
    {
        Pattern::new(pattern, Some('\\'), insensitive).ok()?.matches_each(strings)
    } else {
        let compiled = Pattern::new(&rules.lower(pattern), Some('\\'), false).ok()?;
        let lowered = strings.iter_bytes().map(|text| rules.lower(&String::from_utf8_lossy(text)));
        lowered.map(|text| compiled.matches(text.as_bytes())).collect()
    };
    if matches!(call.function, Function::NotLike | Function::NotInsensitiveLike) {
        matches.iter_mut().for_each(|found| *found = !*found);
    }
    Some(ColumnData::Bool(matches))
}

pub fn starts_with(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Text(prefix))]) = text_and_rest(call)? else { return None };
    Some(ColumnData::Bool(strings.iter_bytes().map(|text| text.starts_with(prefix.as_bytes())).collect()))
}

pub(crate) fn position(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Text(part))]) = text_and_rest(call)? else { return None };
    let finder = memchr::memmem::Finder::new(part.as_bytes());
    Some(counts(strings, |text| finder.find(text).map_or(0, |at| characters(&text[..at]) + 1)))
}

/// For a delimiter of one byte, and parts that are counted from the left.
pub(crate) fn split_part(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, rest) = text_and_rest(call)?;
    let [Operand::Constant(Value::Text(delimiter)), Operand::Constant(Value::Int4(number @ 1..))] = rest else {
        return None;
    };
    let [delimiter] = delimiter.as_bytes() else { return None };
    Some(parts(strings, |text| text.split(|byte| byte == delimiter).nth(*number as usize - 1).unwrap_or_default()))
}

pub(crate) fn left(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Int4(count))]) = text_and_rest(call)? else { return None };
    Some(parts(strings, |text| &text[..boundary(text, count.unsigned_abs() as usize, *count < 0)]))
}

pub(crate) fn right(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Int4(count))]) = text_and_rest(call)? else { return None };
    Some(parts(strings, |text| &text[boundary(text, count.unsigned_abs() as usize, *count >= 0)..]))
}

/// The byte that is `count` characters from the start, or from the end.
fn boundary(text: &[u8], count: usize, from_end: bool) -> usize {
    byte_of(text, if from_end { characters(text).saturating_sub(count) } else { count })
}

pub(crate) fn substring(call: &Vectors<'_>) -> Option<ColumnData> {
    let (strings, [Operand::Constant(Value::Int4(start)), rest @ ..]) = text_and_rest(call)? else { return None };
    let end = match rest {
        [] => i64::MAX,
        [Operand::Constant(Value::Int4(count @ 0..))] => i64::from(*start) + i64::from(*count),
        _ => return None,
    };
    Some(between(strings, *start, end))
}

/// The characters from number `start` up to number `end`, counted from 1.
fn between(strings: &Strings, start: i32, end: i64) -> ColumnData {
    let first = i64::from(start.max(1));
    let (skip, take) = ((first - 1) as usize, (end.max(first) - first) as usize);
    let is_ascii = strings.bytes.is_ascii();
    let offset = |text: &[u8], count: usize| if is_ascii { count.min(text.len()) } else { byte_of(text, count) };
    parts(strings, |text| {
        let rest = &text[offset(text, skip)..];
        &rest[..offset(rest, take)]
    })
}

/// A part of each string.
pub(super) fn parts(strings: &Strings, part: impl Fn(&[u8]) -> &[u8]) -> ColumnData {
    let mut result = Strings::with_capacity(strings.len(), 0);
    strings.iter_bytes().for_each(|text| result.push_bytes(part(text)));
    ColumnData::Text(result)
}

fn counts(strings: &Strings, count: impl Fn(&[u8]) -> usize) -> ColumnData {
    ColumnData::Int4(strings.iter_bytes().map(|text| count(text) as i32).collect())
}

fn starts_character(byte: u8) -> bool {
    byte & 0xC0 != 0x80
}

fn characters(text: &[u8]) -> usize {
    text.iter().filter(|byte| starts_character(**byte)).count()
}

/// The byte where character number `count` (from 0) starts; the end if there are not so many.
fn byte_of(text: &[u8], count: usize) -> usize {
    (0..text.len()).filter(|at| starts_character(text[*at])).nth(count).unwrap_or(text.len())
}

fn trim_leading_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| **byte == b' ').count()..]
}
