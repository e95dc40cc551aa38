//! Finds the time zones that a text converts to or from. It reads only lexemes, so it takes a routine's body in any language.

use super::scan::Scanner;
use crate::sql::names::unquoted;

/// The zones of all `AT TIME ZONE` clauses and calls of `timezone`, in lower case. `None` if one is not a plain string.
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
                zones.push(zone.strip_prefix('\'')?.strip_suffix('\'')?.to_owned());
            }
            ["timezone", "(", ..] => return None,
            _ => {}
        }
    }
    Some(zones)
}
