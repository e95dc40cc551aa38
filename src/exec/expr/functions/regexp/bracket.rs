//! Sets of characters: bracket expressions and character classes.

use super::{
    cursor::{Cursor, Escape, bad_escape},
    invalid,
    options::{Flavor, Options},
};
use crate::{
    base::fiber,
    error::{Error, Result},
};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::sync::LazyLock;

#[derive(Clone)]
pub(super) struct Set(pub ClassUnicode);

/// Each class as pairs of a first and a last character.
const CLASSES: &[(&str, &str)] = &[
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7f"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\u{9f}"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZ__az"),
    ("xdigit", "09AFaf"),
];

/// The classes that have more members under Unicode rules, in the syntax of the `regex` crate.
const UNICODE_CLASSES: [(&str, &str); 10] = [
    ("alnum", r"[\p{Alphabetic}0-9]"),
    ("alpha", r"\p{Alphabetic}"),
    ("blank", r"[\p{Zs}\t]"),
    ("graph", r"[^\p{White_Space}\p{Cc}\p{Cn}]"),
    ("lower", r"\p{Lowercase}"),
    ("print", r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]"),
    ("punct", r"[[\p{P}\p{S}]--\p{Alphabetic}]"),
    ("space", r"\p{White_Space}"),
    ("upper", r"\p{Uppercase}"),
    ("word", r"[\p{Alphabetic}0-9_]"),
];

static UNICODE_SETS: LazyLock<[Option<ClassUnicode>; UNICODE_CLASSES.len()]> = LazyLock::new(|| {
    UNICODE_CLASSES.map(|(_, pattern)| match regex_syntax::parse(pattern).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        _ => None,
    })
});

/// POSIX's names for `[.name.]`, in runs of consecutive characters; `|` separates synonyms.
const CHARACTER_NAMES: &[(u32, &str)] = &[
    (0x00, "NUL SOH STX ETX EOT ENQ ACK BEL|alert BS|backspace HT|tab LF|newline VT|vertical-tab FF|form-feed"),
    (0x0d, "CR|carriage-return SO SI DLE DC1 DC2 DC3 DC4 NAK SYN ETB CAN EM SUB ESC IS4|FS IS3|GS IS2|RS IS1|US"),
    (0x20, "space exclamation-mark quotation-mark number-sign dollar-sign percent-sign ampersand apostrophe"),
    (0x28, "left-parenthesis right-parenthesis asterisk plus-sign comma hyphen|hyphen-minus period|full-stop"),
    (0x2f, "slash|solidus zero one two three four five six seven eight nine colon semicolon less-than-sign"),
    (0x3d, "equals-sign greater-than-sign question-mark commercial-at"),
    (0x5b, "left-square-bracket backslash|reverse-solidus right-square-bracket circumflex|circumflex-accent"),
    (0x5f, "underscore|low-line grave-accent"),
    (0x7b, "left-brace|left-curly-bracket vertical-line right-brace|right-curly-bracket tilde DEL"),
];

impl Set {
    /// `\d`, `\s`, `\w` and their complements.
    pub fn shorthand(letter: char, options: Options) -> Option<Set> {
        let name = match letter.to_ascii_lowercase() {
            'd' => "digit",
            's' => "space",
            'w' => "word",
            _ => return None,
        };
        let mut set = Set::named(name, options)?;
        if letter.is_ascii_uppercase() {
            set.0.negate();
        }
        Some(set)
    }

    fn named(name: &str, options: Options) -> Option<Set> {
        if let Some(place) = UNICODE_CLASSES.iter().position(|(known, _)| options.unicode && *known == name) {
            fiber::charge(5000);
            return UNICODE_SETS[place].clone().map(Set);
        }
        let (_, pairs) = CLASSES.iter().find(|(known, _)| *known == name)?;
        let ranges = pairs.chars().step_by(2).zip(pairs.chars().skip(1).step_by(2));
        Some(Set(ClassUnicode::new(ranges.map(|(first, last)| ClassUnicodeRange::new(first, last)))))
    }

    /// Whether it has a character.
    pub fn contains(&self, character: char) -> bool {
        let ranges = self.0.ranges();
        ranges.get(ranges.partition_point(|range| range.end() < character)).is_some_and(|it| it.start() <= character)
    }

    /// `.`
    pub fn any(options: Options) -> Set {
        Set::of(Vec::new(), true, options)
    }

    /// One code point, in both cases if the options say so.
    pub fn single(code: u32, options: Options) -> Set {
        Set::of(characters(code, code).into_iter().collect(), false, options)
    }

    fn of(mut ranges: Vec<ClassUnicodeRange>, negated: bool, options: Options) -> Set {
        if options.ignore_case {
            let other_case: Vec<_> = ranges.iter().flat_map(|range| other_case(*range)).collect();
            ranges.extend(other_case);
        }
        if negated && options.newline_stops {
            ranges.push(ClassUnicodeRange::new('\n', '\n'));
        }
        let mut class = ClassUnicode::new(ranges);
        if options.ignore_case && options.unicode {
            fiber::charge(class.ranges().iter().map(|range| range.len().min(100_000)).sum());
            class.case_fold_simple();
        }
        if negated {
            class.negate();
        }
        Set(class)
    }
}

/// The characters among a range of code points.
fn characters(first: u32, last: u32) -> Option<ClassUnicodeRange> {
    let surrogates = 0xd800..0xe000;
    let first = char::from_u32(if surrogates.contains(&first) { surrogates.end } else { first })?;
    let last =
        char::from_u32(if surrogates.contains(&last) { surrogates.start - 1 } else { last }).unwrap_or(char::MAX);
    (first <= last).then(|| ClassUnicodeRange::new(first, last))
}

/// The ASCII letters of a range, in the other case.
fn other_case(range: ClassUnicodeRange) -> impl Iterator<Item = ClassUnicodeRange> {
    [('a', 'z'), ('A', 'Z')].into_iter().filter_map(move |(a, z)| {
        let (first, last) = (u32::from(range.start().max(a)), u32::from(range.end().min(z)));
        if first <= last { characters(first ^ 0x20, last ^ 0x20) } else { None }
    })
}

enum Item {
    Code(u32),
    Class(Set),
    /// A `-` between two items.
    Dash,
    End,
}

fn unclosed() -> Error {
    invalid("brackets [] not balanced")
}

/// Reads a bracket expression whose `[` has been read.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Set> {
    let bad_range = || invalid("invalid character range");
    let negated = cursor.take("^");
    let mut ranges = Vec::new();
    let mut current = item(cursor, true)?;
    loop {
        fiber::charge(100);
        current = match current {
            Item::End => return Ok(Set::of(ranges, negated, cursor.options)),
            Item::Dash => return Err(bad_range()),
            Item::Class(class) => {
                ranges.extend_from_slice(class.0.ranges());
                item(cursor, false)?
            }
            Item::Code(first) => {
                let (last, next) = match item(cursor, false)? {
                    Item::Dash => match item(cursor, false)? {
                        Item::Code(last) => (last, item(cursor, false)?),
                        Item::Dash => (u32::from('-'), item(cursor, false)?),
                        Item::Class(_) | Item::End => return Err(bad_range()),
                    },
                    next => (first, next),
                };
                if first > last {
                    return Err(bad_range());
                }
                ranges.extend(characters(first, last));
                next
            }
        };
    }
}

fn item(cursor: &mut Cursor<'_>, is_first: bool) -> Result<Item> {
    Ok(match cursor.next().ok_or_else(unclosed)? {
        ']' if !is_first => Item::End,
        '-' if !is_first && !cursor.rest.starts_with(']') => Item::Dash,
        '\\' if cursor.options.flavor == Flavor::Advanced => match cursor.escape()? {
            Escape::Code(code) => Item::Code(code),
            Escape::Class(class) => Item::Class(class),
            Escape::Assertion(_) | Escape::BackReference(_) => return Err(bad_escape()),
        },
        '[' if cursor.take(".") => Item::Code(collating_element(name(cursor, ".]")?)?),
        '[' if cursor.take("=") => {
            let code = collating_element(name(cursor, "=]")?)?;
            Item::Class(Set::single(code, cursor.options))
        }
        '[' if cursor.take(":") => Item::Class(
            Set::named(name(cursor, ":]")?, cursor.options).ok_or_else(|| invalid("invalid character class"))?,
        ),
        other => Item::Code(u32::from(other)),
    })
}

fn name<'a>(cursor: &mut Cursor<'a>, end: &str) -> Result<&'a str> {
    let (name, rest) = cursor.rest.split_once(end).ok_or_else(unclosed)?;
    cursor.rest = rest;
    Ok(name)
}

fn collating_element(name: &str) -> Result<u32> {
    let mut characters = name.chars();
    if let (Some(only), None) = (characters.next(), characters.next()) {
        return Ok(u32::from(only));
    }
    fiber::charge(2000);
    let mut named = CHARACTER_NAMES.iter().flat_map(|(first, names)| (*first..).zip(names.split(' ')));
    let found = named.find(|(_, synonyms)| synonyms.split('|').any(|known| known == name));
    found.map(|(code, _)| code).ok_or_else(|| invalid("invalid collating element"))
}
