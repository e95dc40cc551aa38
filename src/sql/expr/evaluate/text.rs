//! Functions of text over strings that lie end to end. None allocates for a row.

use super::{kernel::Vectors, like::Pattern, operand::Operand};
use crate::{
    base::{
        batch::{ColumnData, Strings},
        types::TypeKind,
        value::{Value, trim_blanks},
    },
    sql::expr::{function::Function, functions::strings::has_locale},
};

/// The kernel of the functions that take a column of text, and constants after it.
pub(super) fn call(call: &Vectors<'_>) -> Option<ColumnData> {
    let [Operand::Column(column), rest @ ..] = call.operands else { return None };
    let ColumnData::Text(strings) = &column.data else { return None };
    match rest {
        [] => unary(call, strings),
        [Operand::Constant(Value::Text(text))] => with_text(call.function, strings, text),
        [Operand::Constant(Value::Int4(number))] => with_number(call.function, strings, *number),
        [Operand::Constant(Value::Int4(start)), Operand::Constant(Value::Int4(count @ 0..))]
            if call.function == Function::Substring =>
        {
            Some(substring(strings, *start, i64::from(*start) + i64::from(*count)))
        }
        _ => None,
    }
}

fn unary(call: &Vectors<'_>, strings: &Strings) -> Option<ColumnData> {
    Some(match call.function {
        Function::Length if call.types[0].kind == TypeKind::Bpchar => {
            counts(strings, |text| characters(trim_blanks(text)))
        }
        Function::Length if !strings.bytes.is_ascii() => counts(strings, characters),
        Function::Length | Function::OctetLength => counts(strings, <[u8]>::len),
        Function::Lower | Function::Upper if has_locale(call.result) => return None,
        // Only ASCII letters have a case in the C collation, so lengths stay.
        Function::Lower => {
            ColumnData::Text(Strings { ends: strings.ends.clone(), bytes: strings.bytes.to_ascii_lowercase() })
        }
        Function::Upper => {
            ColumnData::Text(Strings { ends: strings.ends.clone(), bytes: strings.bytes.to_ascii_uppercase() })
        }
        Function::TrimBoth => parts(strings, |text| trim_blanks(trim_leading_blanks(text))),
        Function::TrimLeft => parts(strings, trim_leading_blanks),
        Function::TrimRight => parts(strings, trim_blanks),
        _ => return None,
    })
}

fn with_text(function: Function, strings: &Strings, other: &str) -> Option<ColumnData> {
    Some(match function {
        Function::Like | Function::NotLike | Function::InsensitiveLike | Function::NotInsensitiveLike => {
            let insensitive = matches!(function, Function::InsensitiveLike | Function::NotInsensitiveLike);
            let mut matches = Pattern::new(other, Some('\\'), insensitive).ok()?.matches_each(strings);
            if matches!(function, Function::NotLike | Function::NotInsensitiveLike) {
                matches.iter_mut().for_each(|found| *found = !*found);
            }
            ColumnData::Bool(matches)
        }
        Function::StartsWith => {
            ColumnData::Bool(strings.iter_bytes().map(|text| text.starts_with(other.as_bytes())).collect())
        }
        Function::Position => {
            let finder = memchr::memmem::Finder::new(other.as_bytes());
            counts(strings, |text| finder.find(text).map_or(0, |at| characters(&text[..at]) + 1))
        }
        _ => return None,
    })
}

fn with_number(function: Function, strings: &Strings, number: i32) -> Option<ColumnData> {
    let size = number.unsigned_abs() as usize;
    let from_end = |text: &[u8]| byte_of(text, characters(text).saturating_sub(size));
    Some(match (function, number < 0) {
        (Function::Substring, _) => substring(strings, number, i64::MAX),
        (Function::Left, false) => parts(strings, |text| &text[..byte_of(text, size)]),
        (Function::Left, true) => parts(strings, |text| &text[..from_end(text)]),
        (Function::Right, false) => parts(strings, |text| &text[from_end(text)..]),
        (Function::Right, true) => parts(strings, |text| &text[byte_of(text, size)..]),
        _ => return None,
    })
}

/// The characters from number `start` up to number `end`, counted from 1.
fn substring(strings: &Strings, start: i32, end: i64) -> ColumnData {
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
