//! Finds the time zones that a text converts to or from. It reads only lexemes, so it takes a routine's body in any language.

use super::scan::Scanner;
use crate::sql::names::unquoted;

/// The zones of all `AT TIME ZONE` clauses and calls with a zone argument, in lower case. `None` if one is not a plain string.
pub fn zones_in(text: &str) -> Option<Vec<String>> {
    let (mut scanner, mut lexemes) = (Scanner::new(text, 0..text.len()), Vec::new());
    while let Some(lexeme) = scanner.next().ok()? {
        lexemes.push(unquoted(lexeme.text));
    }
    let (lexemes, mut zones) = (Vec::from_iter(lexemes.iter().map(String::as_str)), Vec::new());
    for start in 0..lexemes.len() {
        match &lexemes[start..] {
            ["at", "time", "zone", zone, ..]
            | ["timezone", "(", zone, ",", ..]
            | ["timezone", "(", zone, "::", "text", ",", ..] => {
                zones.push(plain_string(zone)?);
            }
            ["timezone", "(", ..] => return None,
            [name @ ("date_trunc" | "make_timestamptz"), "(", rest @ ..] => {
                match from_argument(rest, if *name == "date_trunc" { 2 } else { 6 }) {
                    [] => {}
                    [zone, ")", ..] | [zone, "::", "text", ")", ..] => zones.push(plain_string(zone)?),
                    _ => return None,
                }
            }
            _ => {}
        }
    }
    Some(zones)
}

fn plain_string(lexeme: &str) -> Option<String> {
    Some(lexeme.strip_prefix('\'')?.strip_suffix('\'')?.to_owned())
}

/// The lexemes after the first `skipped` arguments of a call. Empty if it has no further one.
fn from_argument<'a>(lexemes: &'a [&'a str], mut skipped: usize) -> &'a [&'a str] {
    let mut depth = 0;
    for (position, lexeme) in lexemes.iter().enumerate() {
        match (*lexeme, depth) {
            ("(" | "[", _) => depth += 1,
            (")", 0) => break,
            (")" | "]", _) => depth -= 1,
            (",", 0) if skipped == 1 => return &lexemes[position + 1..],
            (",", 0) => skipped -= 1,
            _ => {}
        }
    }
    &[]
}
