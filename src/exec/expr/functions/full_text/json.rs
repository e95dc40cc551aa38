//! The texts within a `json` or `jsonb` document. Both are valid JSON text, so one scan without recursion finds them.

use crate::{
    base::{
        fiber,
        json::{self, Json},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::expr::functions::append,
};

/// The names by which a filter chooses parts.
const KEY: &str = "key";
const STRING: &str = "string";
const NUMBER: &str = "numeric";
const BOOLEAN: &str = "boolean";
const ALL: [&str; 4] = [STRING, NUMBER, BOOLEAN, KEY];
/// White space, punctuation or null.
const OTHER: &str = "";

/// The parts of a document as they are written, each with what it is.
fn parts(mut rest: &str) -> impl Iterator<Item = (&'static str, &str)> {
    std::iter::from_fn(move || {
        let word = rest.find(|next: char| !next.is_ascii_alphanumeric() && !"+-.".contains(next)).unwrap_or(rest.len());
        let (kind, length) = match rest.chars().next()? {
            '"' => {
                let mut is_escaped = true;
                let is_last = |next| {
                    !std::mem::replace(&mut is_escaped, false) && {
                        is_escaped = next == b'\\';
                        next == b'"'
                    }
                };
                let length = rest.bytes().position(is_last)? + 1;
                (if rest[length..].trim_ascii_start().starts_with(':') { KEY } else { STRING }, length)
            }
            't' | 'f' => (BOOLEAN, word),
            '-' | '0'..='9' => (NUMBER, word),
            first => (OTHER, word.max(first.len_utf8())),
        };
        fiber::charge(20 + length);
        let (part, after) = rest.split_at(length);
        rest = after;
        Some((kind, part))
    })
}

fn unquoted(part: &str) -> Result<String> {
    Ok(if let Json::String(text) = json::parse(part)? { text } else { String::new() })
}

/// The kinds that the filter of `jsonb_to_tsvector` names.
fn chosen(filter: &str) -> Result<Vec<&'static str>> {
    let invalid = || {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, "wrong flag in flag array")
            .with_hint("Give a JSON array of \"string\", \"numeric\", \"boolean\", \"key\" or \"all\".")
    };
    let names = match json::parse(filter)? {
        Json::Array(names) => names,
        single => vec![single],
    };
    let mut kinds = Vec::new();
    for name in names {
        let Json::String(name) = name else { return Err(invalid()) };
        if name.eq_ignore_ascii_case("all") {
            kinds.extend(ALL);
        } else {
            kinds.push(ALL.into_iter().find(|kind| kind.eq_ignore_ascii_case(&name)).ok_or_else(invalid)?);
        }
        kinds.sort_unstable();
        kinds.dedup();
    }
    Ok(kinds)
}

/// Calls `each` with the texts that a filter chooses; without one, with the strings.
pub(super) fn each_text(document: &str, filter: Option<&str>, mut each: impl FnMut(&str) -> Result<()>) -> Result<()> {
    let kinds = filter.map_or(Ok(vec![STRING]), chosen)?;
    parts(document).filter(|(kind, _)| kinds.contains(kind)).try_for_each(|(kind, part)| match kind {
        KEY | STRING => each(&unquoted(part)?),
        _ => each(part),
    })
}

/// The document with its strings changed. A `json` value loses its white space.
pub(super) fn with_strings(document: &str, is_jsonb: bool, change: impl Fn(&str) -> Result<String>) -> Result<String> {
    let mut out = String::new();
    for (kind, part) in parts(document).filter(|(_, part)| is_jsonb || !part.trim_ascii().is_empty()) {
        let mut quoted = String::new();
        match kind {
            STRING => json::write_string(&change(&unquoted(part)?)?, &mut quoted),
            KEY => json::write_string(&unquoted(part)?, &mut quoted),
            _ => append(&mut out, part)?,
        }
        append(&mut out, &quoted)?;
    }
    Ok(out)
}
