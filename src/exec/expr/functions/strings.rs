//! Functions on text and bytea.

use super::{Call, append, bytea, charged, check_length, format, integer, text};
use crate::{
    base::{
        convert::out_of_range,
        fiber,
        sqlstate::SqlState,
        types::{DataType, TextRules, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        convert::to_text,
        evaluate::{kernel, like},
        function::Function as F,
        kinds::{ANY, BOOL, BPCHAR, BYTEA, INT4, NAME, TEXT},
        registry::{Entry, overload, overloaded, symbol},
        resolve::Slot,
    },
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

pub const LOWER: Entry = overloaded("Lower", &[overload(85, "lower", &[TEXT], TEXT)], |call, arguments| {
    Ok(Value::text(case_rules(call.types, call.result).lower(text(arguments, 0)?)))
})
.vectorized(|call| kernel::change_case(call, <[u8]>::to_ascii_lowercase));

/// `||` on strings and bytea, and text with anything.
pub(crate) static CONCATENATE: Entry = overloaded(
    "Concatenate",
    &[
        symbol(132, "||", &[TEXT, TEXT], TEXT),
        symbol(133, "||", &[TEXT, Slot::AsText], TEXT).stable(),
        symbol(134, "||", &[Slot::AsText, TEXT], TEXT).stable(),
        symbol(135, "||", &[BYTEA, BYTEA], BYTEA),
    ],
    |_, arguments| concatenate(arguments),
);

pub(crate) const FORMAT: Entry = overloaded(
    "Format",
    &[
        overload(139, "format", &[TEXT], TEXT).nullable().stable(),
        overload(140, "format", &[TEXT, ANY], TEXT).variadic().nullable().stable(),
    ],
    format::format,
);

/// The third argument, if any, is the ESCAPE character.
pub(crate) static LIKE: Entry = overloaded(
    "Like",
    &[
        overload(143, "like", &[TEXT, TEXT], BOOL),
        symbol(139, "~~", &[TEXT, TEXT], BOOL),
        symbol(140, "~~", &[BPCHAR, TEXT], BOOL),
        symbol(141, "~~", &[NAME, TEXT], BOOL),
        symbol(142, "~~", &[BYTEA, BYTEA], BOOL),
    ],
    like,
)
.vectorized(kernel::like);

pub(crate) static NOT_LIKE: Entry = overloaded(
    "NotLike",
    &[
        overload(144, "notlike", &[TEXT, TEXT], BOOL),
        symbol(143, "!~~", &[TEXT, TEXT], BOOL),
        symbol(144, "!~~", &[BPCHAR, TEXT], BOOL),
        symbol(145, "!~~", &[NAME, TEXT], BOOL),
        symbol(146, "!~~", &[BYTEA, BYTEA], BOOL),
    ],
    like,
)
.vectorized(kernel::like);

pub(crate) static INSENSITIVE_LIKE: Entry = overloaded(
    "InsensitiveLike",
    &[
        symbol(147, "~~*", &[TEXT, TEXT], BOOL),
        symbol(148, "~~*", &[BPCHAR, TEXT], BOOL),
        symbol(149, "~~*", &[NAME, TEXT], BOOL),
    ],
    like,
)
.vectorized(kernel::like);

pub(crate) static NOT_INSENSITIVE_LIKE: Entry = overloaded(
    "NotInsensitiveLike",
    &[
        symbol(150, "!~~*", &[TEXT, TEXT], BOOL),
        symbol(151, "!~~*", &[BPCHAR, TEXT], BOOL),
        symbol(152, "!~~*", &[NAME, TEXT], BOOL),
    ],
    like,
)
.vectorized(kernel::like);

pub(crate) const ENTRIES: &[Entry] = &[
    overloaded(
        "Length",
        &[
            overload(73, "length", &[TEXT], INT4),
            overload(74, "length", &[BPCHAR], INT4),
            overload(76, "char_length", &[TEXT], INT4),
            overload(77, "char_length", &[BPCHAR], INT4),
            overload(78, "character_length", &[TEXT], INT4),
            overload(79, "character_length", &[BPCHAR], INT4),
        ],
        |call, arguments| Ok(Value::Int4(length(call, arguments)?)),
    )
    .vectorized(kernel::length),
    overloaded(
        "OctetLength",
        &[
            overload(75, "length", &[BYTEA], INT4),
            overload(80, "octet_length", &[TEXT], INT4),
            overload(81, "octet_length", &[BPCHAR], INT4),
            overload(82, "octet_length", &[BYTEA], INT4),
        ],
        |_, arguments| Ok(Value::Int4(octets(arguments)?)),
    )
    .vectorized(kernel::octet_length),
    // substring(text, from [, count]).
    overloaded(
        "Substring",
        &[
            overload(88, "substr", &[TEXT, INT4, INT4], TEXT).optional(1),
            overload(89, "substr", &[BYTEA, INT4, INT4], BYTEA).optional(1),
            overload(90, "substring", &[TEXT, INT4, INT4], TEXT).optional(1),
            overload(91, "substring", &[BYTEA, INT4, INT4], BYTEA).optional(1),
        ],
        |_, arguments| substring(arguments),
    )
    .vectorized(kernel::substring),
    // position(string, part).
    overloaded(
        "Position",
        &[
            overload(100, "position", &[TEXT, TEXT], INT4),
            overload(101, "position", &[BYTEA, BYTEA], INT4),
            overload(102, "strpos", &[TEXT, TEXT], INT4),
        ],
        |_, arguments| position(arguments),
    )
    .vectorized(kernel::position),
    overloaded("Left", &[overload(105, "left", &[TEXT, INT4], TEXT)], |_, arguments| {
        Ok(Value::text(left(text(arguments, 0)?, integer(arguments, 1)?)))
    })
    .vectorized(kernel::left),
    overloaded("Right", &[overload(106, "right", &[TEXT, INT4], TEXT)], |_, arguments| {
        Ok(Value::text(right(text(arguments, 0)?, integer(arguments, 1)?)))
    })
    .vectorized(kernel::right),
    overloaded(
        "StartsWith",
        &[overload(137, "starts_with", &[TEXT, TEXT], BOOL), symbol(165, "^@", &[TEXT, TEXT], BOOL)],
        |_, arguments| Ok(Value::Bool(text(arguments, 0)?.starts_with(text(arguments, 1)?))),
    )
    .vectorized(kernel::starts_with),
    LOWER,
    overloaded("Upper", &[overload(86, "upper", &[TEXT], TEXT)], |call, arguments| {
        Ok(Value::text(case_rules(call.types, call.result).upper(text(arguments, 0)?)))
    })
    .vectorized(|call| kernel::change_case(call, <[u8]>::to_ascii_uppercase)),
    overloaded(
        "TrimBoth",
        &[overload(93, "btrim", &[TEXT, TEXT], TEXT).optional(1), overload(94, "btrim", &[BYTEA, BYTEA], BYTEA)],
        |_, arguments| trim(arguments, true, true),
    )
    .vectorized(|call| kernel::trim(call, true, true)),
    overloaded(
        "TrimLeft",
        &[overload(95, "ltrim", &[TEXT, TEXT], TEXT).optional(1), overload(96, "ltrim", &[BYTEA, BYTEA], BYTEA)],
        |_, arguments| trim(arguments, true, false),
    )
    .vectorized(|call| kernel::trim(call, true, false)),
    overloaded(
        "TrimRight",
        &[overload(97, "rtrim", &[TEXT, TEXT], TEXT).optional(1), overload(98, "rtrim", &[BYTEA, BYTEA], BYTEA)],
        |_, arguments| trim(arguments, false, true),
    )
    .vectorized(|call| kernel::trim(call, false, true)),
    FORMAT,
    overloaded(
        "BitLength",
        &[overload(83, "bit_length", &[TEXT], INT4), overload(84, "bit_length", &[BYTEA], INT4)],
        |_, arguments| Ok(Value::Int4(octets(arguments)?.saturating_mul(8))),
    ),
    overloaded("InitialCapitals", &[overload(87, "initcap", &[TEXT], TEXT)], |call, arguments| {
        Ok(Value::text(passed_rules(call.types, 0).capitalized(text(arguments, 0)?)))
    }),
    overloaded("Replace", &[overload(99, "replace", &[TEXT, TEXT, TEXT], TEXT)], |_, arguments| replace(arguments)),
    overloaded("Concat", &[overload(103, "concat", &[ANY], TEXT).variadic().nullable().stable()], |call, arguments| {
        concat(call, arguments, None, 0)
    }),
    overloaded(
        "ConcatWithSeparator",
        &[overload(104, "concat_ws", &[TEXT, ANY], TEXT).variadic().nullable().stable()],
        |call, arguments| {
            Ok(match &arguments[0] {
                Value::Null => Value::Null,
                _ => concat(call, arguments, Some(text(arguments, 0)?), 1)?,
            })
        },
    ),
    overloaded("PadLeft", &[overload(107, "lpad", &[TEXT, INT4, TEXT], TEXT).optional(1)], |_, arguments| {
        pad(arguments, true)
    }),
    overloaded("PadRight", &[overload(108, "rpad", &[TEXT, INT4, TEXT], TEXT).optional(1)], |_, arguments| {
        pad(arguments, false)
    }),
    overloaded("Repeat", &[overload(109, "repeat", &[TEXT, INT4], TEXT)], |_, arguments| {
        repeat(text(arguments, 0)?, integer(arguments, 1)?)
    }),
    overloaded("Reverse", &[overload(110, "reverse", &[TEXT], TEXT)], |_, arguments| {
        Ok(Value::text(charged(text(arguments, 0)?.chars().rev(), 3).collect::<String>()))
    }),
    overloaded("SplitPart", &[overload(111, "split_part", &[TEXT, TEXT, INT4], TEXT)], |_, arguments| {
        split_part(arguments)
    })
    .vectorized(kernel::split_part),
    overloaded("Character", &[overload(112, "chr", &[INT4], TEXT)], |_, arguments| character(integer(arguments, 0)?)),
    overloaded("CodePoint", &[overload(113, "ascii", &[TEXT], INT4)], |_, arguments| {
        Ok(Value::Int4(text(arguments, 0)?.chars().next().map_or(0, |first| first as i32)))
    }),
    overloaded("Translate", &[overload(138, "translate", &[TEXT, TEXT, TEXT], TEXT)], |_, arguments| {
        Ok(Value::text(translate(arguments)?))
    }),
    overloaded(
        "Overlay",
        &[
            overload(141, "overlay", &[TEXT, TEXT, INT4, INT4], TEXT).optional(1),
            overload(142, "overlay", &[BYTEA, BYTEA, INT4, INT4], BYTEA).optional(1),
        ],
        |_, arguments| overlay(arguments),
    ),
    overloaded("LikeEscape", &[overload(153, "like_escape", &[TEXT, TEXT], TEXT)], |_, arguments| {
        Ok(Value::text(like_escape(text(arguments, 0)?, text(arguments, 1)?)?))
    }),
];

fn characters(text: &str) -> usize {
    text.chars().count()
}

/// Characters; the blanks at the end of `char(n)` do not count.
fn length(call: &Call<'_>, arguments: &[Value]) -> Result<i32> {
    let text = text(arguments, 0)?;
    let padded = call.types.first().is_some_and(|data_type| data_type.kind == TypeKind::Bpchar);
    Ok(characters(if padded { text.trim_end_matches(' ') } else { text }) as i32)
}

fn octets(arguments: &[Value]) -> Result<i32> {
    Ok(match &arguments[0] {
        Value::Bytea(bytes) => bytes.len() as i32,
        _ => text(arguments, 0)?.len() as i32,
    })
}

/// The rules that the binder has passed in the type of an argument, or else those of the `C` locale.
pub(crate) fn passed_rules(types: &[DataType], position: usize) -> TextRules {
    types.get(position).and_then(DataType::rules).unwrap_or_default()
}

/// The rules of `lower` and `upper`. If the binder has passed none, they follow the collation of the result.
pub fn case_rules(types: &[DataType], result: DataType) -> TextRules {
    let has_locale = || result.collation().is_some_and(|collation| collation.locale().is_some());
    let of_result = || if has_locale() { TextRules::FULL_UNICODE } else { TextRules::default() };
    types.first().and_then(DataType::rules).unwrap_or_else(of_result)
}

/// The window that SUBSTRING means, as how many units to skip and how many to take.
fn window(arguments: &[Value]) -> Result<(usize, usize)> {
    let start = integer(arguments, 1)?;
    let end = match arguments.get(2) {
        None => i64::MAX,
        Some(_) => {
            let count = integer(arguments, 2)?;
            if count < 0 {
                return Err(Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
            }
            start.saturating_add(count)
        }
    };
    let first = start.max(1);
    Ok(((first - 1) as usize, (end.max(first) - first) as usize))
}

fn substring(arguments: &[Value]) -> Result<Value> {
    let (skip, take) = window(arguments)?;
    if let Value::Bytea(bytes) = &arguments[0] {
        let start = skip.min(bytes.len());
        return Ok(Value::bytea(&bytes[start..start.saturating_add(take).min(bytes.len())]));
    }
    Ok(Value::text(characters_between(text(arguments, 0)?, skip, take)))
}

/// `take` characters after the first `skip`.
fn characters_between(text: &str, skip: usize, take: usize) -> &str {
    let rest = &text[byte_of(text, skip)..];
    &rest[..byte_of(rest, take)]
}

/// The byte where character number `count` (from 0) starts; the end if there are not so many.
fn byte_of(text: &str, count: usize) -> usize {
    text.char_indices().nth(count).map_or(text.len(), |(at, _)| at)
}

fn trim(arguments: &[Value], start: bool, end: bool) -> Result<Value> {
    if let Value::Bytea(bytes) = &arguments[0] {
        let mut set = [false; 256];
        bytea(arguments, 1)?.iter().for_each(|&byte| set[usize::from(byte)] = true);
        let first = bytes.iter().position(|&byte| !start || !set[usize::from(byte)]).unwrap_or(bytes.len());
        let last = bytes.iter().rposition(|&byte| !end || !set[usize::from(byte)]).map_or(first, |last| last + 1);
        return Ok(Value::bytea(&bytes[first..last.max(first)]));
    }
    let mut trimmed = text(arguments, 0)?;
    let listed = if arguments.len() > 1 { text(arguments, 1)? } else { " " };
    let (mut ascii, mut others) = (0_u128, BTreeSet::new());
    for character in charged(listed.chars(), 20) {
        if character.is_ascii() {
            ascii |= 1 << u32::from(character);
        } else {
            others.insert(character);
        }
    }
    let is_listed = |character: char| {
        fiber::charge(5);
        if character.is_ascii() { ascii & (1 << u32::from(character)) != 0 } else { others.contains(&character) }
    };
    if start {
        trimmed = trimmed.trim_start_matches(is_listed);
    }
    if end {
        trimmed = trimmed.trim_end_matches(is_listed);
    }
    Ok(Value::text(trimmed))
}

fn replace(arguments: &[Value]) -> Result<Value> {
    let (whole, from, to) = (text(arguments, 0)?, text(arguments, 1)?, text(arguments, 2)?);
    if from.is_empty() {
        return Ok(arguments[0].clone());
    }
    let found = charged(whole.matches(from), 20).count();
    let bytes = (whole.len() - found * from.len()).saturating_add(found.saturating_mul(to.len()));
    check_length(bytes)?;
    let mut out = String::with_capacity(bytes);
    for (number, kept) in charged(whole.split(from), 20).enumerate() {
        out.push_str(if number > 0 { to } else { "" });
        out.push_str(kept);
    }
    Ok(Value::text(out))
}

fn position(arguments: &[Value]) -> Result<Value> {
    if let Value::Bytea(whole) = &arguments[0] {
        let found = memchr::memmem::find(whole, bytea(arguments, 1)?);
        return Ok(Value::Int4(found.map_or(0, |at| at as i32 + 1)));
    }
    let whole = text(arguments, 0)?;
    let found = whole.find(text(arguments, 1)?);
    Ok(Value::Int4(found.map_or(0, |at| characters(&whole[..at]) as i32 + 1)))
}

fn concatenate(arguments: &[Value]) -> Result<Value> {
    let bytes = arguments.iter().map(Value::heap_bytes).sum();
    check_length(bytes)?;
    crate::base::steps::count(bytes);
    Ok(match arguments {
        [Value::Bytea(left), Value::Bytea(right)] => Value::bytea([&left[..], &right[..]].concat()),
        _ => Value::text([text(arguments, 0)?, text(arguments, 1)?].concat()),
    })
}

/// concat and concat_ws: NULLs are left out, other types written as clients see them.
fn concat(call: &Call<'_>, arguments: &[Value], separator: Option<&str>, from: usize) -> Result<Value> {
    let mut out = String::new();
    let mut first = true;
    for (position, value) in arguments.iter().enumerate().skip(from).filter(|(_, value)| !value.is_null()) {
        if !first {
            append(&mut out, separator.unwrap_or(""))?;
        }
        first = false;
        append(&mut out, &to_text(value, call.types[position], call.context))?;
    }
    Ok(Value::text(out))
}

/// The first characters; a negative count leaves off that many at the end.
fn left(text: &str, count: i64) -> &str {
    let keep = match usize::try_from(count) {
        Ok(count) => count,
        Err(_) => characters(text).saturating_sub(count.unsigned_abs() as usize),
    };
    &text[..byte_of(text, keep)]
}

/// The last characters; a negative count leaves off that many at the start.
fn right(text: &str, count: i64) -> &str {
    let skip = match usize::try_from(count) {
        Ok(count) => characters(text).saturating_sub(count),
        Err(_) => count.unsigned_abs() as usize,
    };
    &text[byte_of(text, skip)..]
}

fn pad(arguments: &[Value], at_start: bool) -> Result<Value> {
    let whole = text(arguments, 0)?;
    let length = integer(arguments, 1)?.max(0) as usize;
    let fill = if arguments.len() > 2 { text(arguments, 2)? } else { " " };
    let missing = length.saturating_sub(characters(whole));
    if missing == 0 || fill.is_empty() {
        return Ok(Value::text(left(whole, length as i64)));
    }
    let (rounds, rest) = (missing / characters(fill), left(fill, (missing % characters(fill)) as i64));
    check_length(rounds.saturating_mul(fill.len()).saturating_add(rest.len() + whole.len()))?;
    let padding = fill.repeat(rounds);
    Ok(Value::text(if at_start { [&padding, rest, whole] } else { [whole, &padding, rest] }.concat()))
}

fn repeat(text: &str, count: i64) -> Result<Value> {
    let count = count.max(0) as usize;
    check_length(text.len().saturating_mul(count))?;
    Ok(Value::text(text.repeat(count)))
}

fn split_part(arguments: &[Value]) -> Result<Value> {
    let (whole, delimiter, number) = (text(arguments, 0)?, text(arguments, 1)?, integer(arguments, 2)?);
    if number == 0 {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "field position must not be zero"));
    }
    if delimiter.is_empty() {
        return Ok(Value::text(if number == 1 || number == -1 { whole } else { "" }));
    }
    // Delimiters that overlap are found from the left, also when the parts are counted from the right.
    let parts = || charged(whole.split(delimiter), 20);
    let position = if number > 0 { number - 1 } else { parts().count() as i64 + number };
    Ok(Value::text(usize::try_from(position).ok().and_then(|position| parts().nth(position)).unwrap_or("")))
}

fn character(code: i64) -> Result<Value> {
    if code == 0 {
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "null character not permitted"));
    }
    if code < 0 {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "character number must be positive"));
    }
    match u32::try_from(code).ok().and_then(char::from_u32) {
        Some(character) => Ok(Value::text(character.encode_utf8(&mut [0; 4]))),
        None => {
            let message = format!("requested character too large for encoding: {code}");
            Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
    }
}

fn translate(arguments: &[Value]) -> Result<String> {
    let mut to = text(arguments, 2)?.chars();
    let mut map: BTreeMap<char, Option<char>> = BTreeMap::new();
    for from in charged(text(arguments, 1)?.chars(), 30) {
        map.entry(from).or_insert(to.next());
    }
    let mut out = String::new();
    for character in charged(text(arguments, 0)?.chars(), 20) {
        if let Some(changed) = map.get(&character).copied().unwrap_or(Some(character)) {
            check_length(out.len() + changed.len_utf8())?;
            out.push(changed);
        }
    }
    Ok(out)
}

fn overlay(arguments: &[Value]) -> Result<Value> {
    let start = integer(arguments, 2)?;
    if start <= 0 {
        return Err(Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let skip = start as usize - 1;
    // Where the rest of the string starts, given the length of the inserted part.
    let resume = |inserted: usize| -> Result<usize> {
        let end = start + if arguments.len() > 3 { integer(arguments, 3)? } else { inserted as i64 };
        if end > i64::from(i32::MAX) { Err(out_of_range(TypeKind::Int4)) } else { Ok((end - 1).max(0) as usize) }
    };
    if let (Value::Bytea(whole), Value::Bytea(part)) = (&arguments[0], &arguments[1]) {
        let pieces = [&whole[..skip.min(whole.len())], &part[..], &whole[resume(part.len())?.min(whole.len())..]];
        check_length(pieces.iter().map(|piece| piece.len()).sum())?;
        return Ok(Value::bytea(pieces.concat()));
    }
    let (whole, part) = (text(arguments, 0)?, text(arguments, 1)?);
    let pieces = [&whole[..byte_of(whole, skip)], part, &whole[byte_of(whole, resume(characters(part))?)..]];
    check_length(pieces.iter().map(|piece| piece.len()).sum())?;
    Ok(Value::text(pieces.concat()))
}

fn like(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (function, rules) = (call.function, passed_rules(call.types, 1));
    let insensitive = matches!(function, F::InsensitiveLike | F::NotInsensitiveLike);
    let negated = matches!(function, F::NotLike | F::NotInsensitiveLike);
    let escape = match arguments.get(2) {
        None => Some('\\'),
        Some(_) => escape_character(text(arguments, 2)?)?,
    };
    let (whole, pattern): (Cow<'_, str>, Cow<'_, str>) = match (&arguments[0], &arguments[1]) {
        (Value::Bytea(whole), Value::Bytea(pattern)) => (latin(whole).into(), latin(pattern).into()),
        _ => (text(arguments, 0)?.into(), text(arguments, 1)?.into()),
    };
    if insensitive && !(rules.is_like_ascii(whole.as_bytes()) && rules.is_like_ascii(pattern.as_bytes())) {
        // The escape character may be a letter.
        let pattern = like_escape(&pattern, &String::from_iter(escape))?;
        let is_match = like::matches(rules.lower(&whole).as_bytes(), &rules.lower(&pattern), Some('\\'), false)?;
        return Ok(Value::Bool(is_match != negated));
    }
    Ok(Value::Bool(like::matches(whole.as_bytes(), &pattern, escape, insensitive)? != negated))
}

/// Bytes as characters of the same number, so that patterns go byte by byte.
fn latin(bytes: &[u8]) -> String {
    bytes.iter().map(|&byte| char::from(byte)).collect()
}

pub(super) fn escape_character(escape: &str) -> Result<Option<char>> {
    let mut characters = escape.chars();
    let first = characters.next();
    if characters.next().is_some() {
        return Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character."));
    }
    Ok(first)
}

/// Rewrites a LIKE pattern with another escape character to one with the backslash.
fn like_escape(pattern: &str, escape: &str) -> Result<String> {
    let escape = escape_character(escape)?;
    let mut out = String::with_capacity(pattern.len());
    let mut characters = charged(pattern.chars(), 3);
    while let Some(character) = characters.next() {
        if Some(character) == escape {
            out.push('\\');
            out.extend(characters.next());
        } else {
            if character == '\\' {
                out.push('\\');
            }
            out.push(character);
        }
        check_length(out.len())?;
    }
    Ok(out)
}
