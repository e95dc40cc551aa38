//! The SQL functions and operators on regular expressions.
//!
//! [`parse`] reads PostgreSQL's syntax into a [`tree`], [`automaton`] compiles parts of that tree to lazy DFAs, and [`matcher`]
//! chooses among the possible matches by PostgreSQL's rules. Back references and look-around, which no DFA can match, go to [`backtrack`].

mod automaton;
mod backtrack;
mod bracket;
mod cursor;
pub(crate) mod entries;
mod matcher;
mod options;
mod parse;
pub(crate) mod search;
mod similar;
mod tree;

use super::{Call, append, integer, members, text};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        value::{ArrayBuilder, Value},
    },
    error::{Error, Result},
    sql::expr::{
        kinds::{BOOL, BPCHAR, INT4, NAME, TEXT, TEXT_ARRAY},
        registry::{Entry, overload, overloaded, symbol},
    },
};
use matcher::{Matches, Regex};
use options::Options;
use std::{cell::Cell, ops::Range, sync::Arc};

/// The expression compiled last, without and with Unicode rules: patterns are nearly always the same for all rows.
#[derive(Default)]
pub struct Cache([Cell<Option<Box<Compiled>>>; 2]);

struct Compiled {
    pattern: Arc<str>,
    options: Options,
    regex: Regex,
}

impl Cache {
    /// Runs `work` with the compiled pattern, which is out of the cache meanwhile.
    fn with<T>(&self, pattern: &Value, options: Options, work: impl FnOnce(&mut Regex) -> Result<T>) -> Result<T> {
        let Value::Text(pattern) = pattern else { return Err(Error::internal("a pattern is not text")) };
        let place = &self.0[usize::from(options.unicode)];
        let mut compiled = match place.take() {
            Some(last) if last.options == options && last.pattern == *pattern => last,
            _ => {
                let regex = Regex::new(parse::parse(pattern, options)?);
                Box::new(Compiled { pattern: pattern.clone(), options, regex })
            }
        };
        let result = work(&mut compiled.regex);
        place.set(Some(compiled));
        result
    }
}

fn invalid(reason: &str) -> Error {
    Error::new(SqlState::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {reason}"))
}

fn too_complex() -> Error {
    invalid("regular expression is too complex")
        .with_hint("Use a shorter pattern, fewer levels of groups or smaller counts.")
}

pub const MATCHES: Entry = overloaded(
    "Matches",
    &[
        symbol(153, "~", &[TEXT, TEXT], BOOL),
        symbol(154, "~", &[BPCHAR, TEXT], BOOL),
        symbol(155, "~", &[NAME, TEXT], BOOL),
    ],
    |call, arguments| test_match(call, arguments, "", true),
);

pub const NOT_MATCHES: Entry = overloaded(
    "NotMatches",
    &[
        symbol(156, "!~", &[TEXT, TEXT], BOOL),
        symbol(157, "!~", &[BPCHAR, TEXT], BOOL),
        symbol(158, "!~", &[NAME, TEXT], BOOL),
    ],
    |call, arguments| test_match(call, arguments, "", false),
);

pub(crate) const INSENSITIVE_MATCHES: Entry = overloaded(
    "InsensitiveMatches",
    &[
        symbol(159, "~*", &[TEXT, TEXT], BOOL),
        symbol(160, "~*", &[BPCHAR, TEXT], BOOL),
        symbol(161, "~*", &[NAME, TEXT], BOOL),
    ],
    |call, arguments| test_match(call, arguments, "i", true),
);

pub(crate) const NOT_INSENSITIVE_MATCHES: Entry = overloaded(
    "NotInsensitiveMatches",
    &[
        symbol(162, "!~*", &[TEXT, TEXT], BOOL),
        symbol(163, "!~*", &[BPCHAR, TEXT], BOOL),
        symbol(164, "!~*", &[NAME, TEXT], BOOL),
    ],
    |call, arguments| test_match(call, arguments, "i", false),
);

pub(crate) const ENTRIES: &[Entry] = &[
    MATCHES,
    NOT_MATCHES,
    INSENSITIVE_MATCHES,
    NOT_INSENSITIVE_MATCHES,
    // substring(text from pattern).
    overloaded(
        "SubstringPattern",
        &[overload(92, "substring", &[TEXT, TEXT, TEXT], TEXT).optional(1)],
        |call, arguments| {
            let pattern = if arguments.len() == 3 { similar_to_escape(&arguments[1..])? } else { arguments[1].clone() };
            call.scratch.regexp.with(&pattern, options_of(call, arguments, "")?, |regex| {
                Ok(groups(regex, text(arguments, 0)?)?.and_then(|mut groups| groups.next()).unwrap_or(Value::Null))
            })
        },
    ),
    overloaded(
        "RegexpReplace",
        &[overload(145, "regexp_replace", &[TEXT, TEXT, TEXT, TEXT], TEXT).optional(1)],
        |call, arguments| {
            let (replacement, flags) = (text(arguments, 2)?, optional_text(arguments, 3)?);
            let only = (!flags.contains('g')).then_some(0);
            search(call, arguments, flags, |regex, whole| replace(regex, whole, replacement, Some(0), only))
        },
    ),
    overloaded(
        "RegexpMatch",
        &[overload(146, "regexp_match", &[TEXT, TEXT, TEXT], TEXT_ARRAY).optional(1)],
        |call, arguments| {
            search(call, arguments, single_flags("regexp_match", arguments, 2)?, |regex, whole| {
                groups(regex, whole)?.map_or(Ok(Value::Null), |groups| members(groups).map(Value::array))
            })
        },
    ),
    overloaded(
        "RegexpLike",
        &[overload(147, "regexp_like", &[TEXT, TEXT, TEXT], BOOL).optional(1)],
        |call, arguments| test_match(call, arguments, single_flags("regexp_like", arguments, 2)?, true),
    ),
    overloaded(
        "RegexpCount",
        &[overload(148, "regexp_count", &[TEXT, TEXT, INT4, TEXT], INT4).optional(2)],
        |call, arguments| {
            search(call, arguments, single_flags("regexp_count", arguments, 3)?, |regex, whole| {
                count(regex, whole, start(arguments, 2)?)
            })
        },
    ),
    overloaded(
        "RegexpInstr",
        &[overload(149, "regexp_instr", &[TEXT, TEXT, INT4, INT4], INT4).optional(2)],
        |call, arguments| {
            search(call, arguments, "", |regex, whole| {
                let found = nth(regex, arguments)?;
                Ok(Value::Int4(found.map_or(0, |found| whole[..found.start].chars().count() as i32 + 1)))
            })
        },
    ),
    overloaded(
        "RegexpSubstr",
        &[overload(150, "regexp_substr", &[TEXT, TEXT, INT4, INT4], TEXT).optional(2)],
        |call, arguments| {
            search(call, arguments, "", |regex, whole| {
                Ok(nth(regex, arguments)?.map_or(Value::Null, |found| Value::text(&whole[found])))
            })
        },
    ),
    overloaded(
        "RegexpSplitToArray",
        &[overload(151, "regexp_split_to_array", &[TEXT, TEXT, TEXT], TEXT_ARRAY).optional(1)],
        |call, arguments| search(call, arguments, single_flags("regexp_split_to_array", arguments, 2)?, split),
    ),
    overloaded(
        "SimilarToEscape",
        &[overload(152, "similar_to_escape", &[TEXT, TEXT], TEXT).optional(1)],
        |_, arguments| similar_to_escape(arguments),
    ),
];

/// The options for the text and the pattern of a call. Unicode classes make large automata, and mean nothing else for ASCII.
fn options_of(call: &Call<'_>, arguments: &[Value], flags: &str) -> Result<Options> {
    let is_ascii = |value: &Value| value.as_text().is_some_and(|text| text.is_ascii());
    let unicode =
        super::strings::passed_rules(call.types, 1).has_unicode_case() && !arguments.iter().take(2).all(is_ascii);
    Ok(Options { unicode, ..Options::from_flags(flags)? })
}

/// Runs `work` with the pattern, which is the second argument, and the text, which is the first.
fn search(
    call: &Call<'_>,
    arguments: &[Value],
    flags: &str,
    work: impl FnOnce(&mut Regex, &str) -> Result<Value>,
) -> Result<Value> {
    call.scratch
        .regexp
        .with(&arguments[1], options_of(call, arguments, flags)?, |regex| work(regex, text(arguments, 0)?))
}

fn test_match(call: &Call<'_>, arguments: &[Value], flags: &str, wanted: bool) -> Result<Value> {
    search(call, arguments, flags, |regex, whole| Ok(Value::Bool(regex.is_match(whole)? == wanted)))
}

/// The flags of a function that does not take `g`. An unknown flag is reported first.
fn single_flags<'a>(name: &str, arguments: &'a [Value], position: usize) -> Result<&'a str> {
    let flags = optional_text(arguments, position)?;
    check_global(name, flags).or_else(|error| Options::from_flags(flags).and(Err(error)))?;
    Ok(flags)
}

/// Whether a pattern with some flags matches a text, by the rules in the type of the call's second argument.
pub(super) fn is_match(call: &Call<'_>, text: &str, pattern: &str, flags: &str) -> Result<bool> {
    let arguments = [Value::text(text), Value::text(pattern)];
    Ok(matches!(test_match(call, &arguments, flags, true)?, Value::Bool(true)))
}

fn optional_text(arguments: &[Value], position: usize) -> Result<&str> {
    if arguments.len() > position { text(arguments, position) } else { Ok("") }
}

fn similar_to_escape(arguments: &[Value]) -> Result<Value> {
    let escape = if arguments.len() > 1 { text(arguments, 1)? } else { "\\" };
    similar::to_regex(text(arguments, 0)?, escape).map(Value::text)
}

fn check_global(name: &str, flags: &str) -> Result<()> {
    if !flags.contains('g') {
        return Ok(());
    }
    let message = format!("{name}() does not support the \"global\" option");
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Leave out the flag \"g\"."))
}

/// The byte offset of the start position (in characters, from 1) that an argument gives; `None` past the end.
fn start(arguments: &[Value], position: usize) -> Result<Option<usize>> {
    let whole = text(arguments, 0)?;
    let skipped = ordinal(arguments, position, "start")?;
    Ok(whole.char_indices().map(|(at, _)| at).chain([whole.len()]).nth(skipped))
}

/// An optional argument that counts from 1, counted from 0.
fn ordinal(arguments: &[Value], position: usize, name: &str) -> Result<usize> {
    let number = if arguments.len() > position { integer(arguments, position)? } else { 1 };
    if number <= 0 {
        let message = format!("invalid value for parameter \"{name}\": {number}");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    Ok(number as usize - 1)
}

/// The match that the arguments `start` and `n` select.
fn nth(regex: &mut Regex, arguments: &[Value]) -> Result<Option<Range<usize>>> {
    let mut matches = Matches::new(text(arguments, 0)?, start(arguments, 2)?);
    matches.skip(regex, ordinal(arguments, 3, "n")?)?;
    matches.next(regex)
}

fn count(regex: &mut Regex, whole: &str, from: Option<usize>) -> Result<Value> {
    let (mut matches, mut count) = (Matches::new(whole, from), 0);
    while matches.next(regex)?.is_some() {
        count += 1;
    }
    Ok(Value::Int4(count))
}

/// What the groups capture in the first match; the whole match if the pattern has no group.
fn groups<'t>(regex: &mut Regex, whole: &'t str) -> Result<Option<impl Iterator<Item = Value> + use<'t>>> {
    regex.find(whole, 0)?.map(|found| captured(regex, whole, found)).transpose()
}

/// The same for a given match.
fn captured<'t>(
    regex: &mut Regex,
    whole: &'t str,
    found: Range<usize>,
) -> Result<impl Iterator<Item = Value> + use<'t>> {
    let mut groups = regex.captures(whole, found.clone())?;
    if groups.is_empty() {
        groups.push(Some(found));
    }
    Ok(groups.into_iter().map(move |group| group.map_or(Value::Null, |group| Value::text(&whole[group]))))
}

/// `regexp_replace`; in the replacement, `\&` stands for the match and `\1` to `\9` for its groups. With `only`, it
/// skips so many matches and replaces one.
fn replace(
    regex: &mut Regex,
    whole: &str,
    replacement: &str,
    from: Option<usize>,
    only: Option<usize>,
) -> Result<Value> {
    let needs_groups = replacement.as_bytes().windows(2).any(|pair| matches!(pair, [b'\\', b'1'..=b'9']));
    let (mut out, mut copied) = (String::new(), 0);
    let mut matches = Matches::new(whole, from);
    matches.skip(regex, only.unwrap_or(0))?;
    while let Some(found) = matches.next(regex)? {
        let groups = if needs_groups { regex.captures(whole, found.clone())? } else { Vec::new() };
        append(&mut out, &whole[copied..found.start])?;
        copied = found.end;
        let mut rest = replacement;
        while let Some((plain, escaped)) = rest.split_once('\\') {
            fiber::charge(20);
            let (inserted, used) = match escaped.as_bytes().first() {
                Some(b'&') => (&whole[found.clone()], 1),
                Some(digit @ b'1'..=b'9') => {
                    let group = groups.get(usize::from(digit - b'1')).cloned().flatten();
                    (group.map_or("", |group| &whole[group]), 1)
                }
                Some(b'\\') => ("\\", 1),
                _ => ("\\", 0),
            };
            append(&mut out, plain)?;
            append(&mut out, inserted)?;
            rest = &escaped[used..];
        }
        append(&mut out, rest)?;
        if only.is_some() {
            break;
        }
    }
    append(&mut out, &whole[copied..])?;
    Ok(Value::text(out))
}

/// The pieces between matches. An empty match splits between two characters, but not at the ends or next to another match.
fn split(regex: &mut Regex, whole: &str) -> Result<Value> {
    let mut pieces = ArrayBuilder::default();
    let (mut matches, mut start) = (Matches::new(whole, Some(0)), 0);
    while let Some(found) = matches.next(regex)? {
        if found.start < whole.len() && found.end > start {
            pieces.push(Value::text(&whole[start..found.start]))?;
            start = found.end;
        }
    }
    pieces.push(Value::text(&whole[start..]))?;
    Ok(Value::array(pieces.finish()))
}
