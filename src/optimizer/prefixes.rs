//! What all texts that match a constant pattern begin with, so that an index can serve the match.

use crate::{
    base::value::Value,
    sql::expr::{Expr, function::Function},
};

/// The text that a call tests, and its beginning. That is never empty.
pub fn of_call(function: Function, arguments: &[Expr]) -> Option<(&Expr, String)> {
    let [operand, Expr::Literal { value: Value::Text(pattern), .. }, rest @ ..] = arguments else { return None };
    let prefix = match (function, rest) {
        (Function::Like, []) => of_like(pattern, Some('\\')),
        (Function::Like, [Expr::Literal { value: Value::Text(escape), .. }]) if escape.chars().count() <= 1 => {
            of_like(pattern, escape.chars().next())
        }
        (_, []) if is_starts_with(function) => pattern.chars().collect(),
        (_, []) if function.implementation().signature.name == "Matches" => of_regex(pattern)?,
        _ => return None,
    };
    (!prefix.is_empty()).then_some((operand, prefix))
}

/// Whether it is `starts_with` or `^@`.
pub fn is_starts_with(function: Function) -> bool {
    function.implementation().signature.name == "StartsWith"
}

/// What stands before the first wildcard.
fn of_like(pattern: &str, escape: Option<char>) -> String {
    let mut prefix = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => prefix.extend(characters.next()),
            '%' | '_' => break,
            other => prefix.push(other),
        }
    }
    prefix
}

/// The plain characters behind the anchor of an expression without alternatives.
fn of_regex(pattern: &str) -> Option<String> {
    let body = pattern.strip_prefix('^').filter(|body| !body.contains('|'))?;
    // SIMILAR TO puts its pattern into one group.
    let grouped = body.strip_prefix("(?:").and_then(|inner| inner.strip_suffix(")$"));
    let body = grouped.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(body);
    let (mut prefix, mut characters) = (String::new(), body.chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some(escaped) if escaped.is_ascii_punctuation() => prefix.push(escaped),
                _ => break,
            },
            // The last character may be left out. A parenthesis may begin a comment that stands before a quantifier.
            '*' | '?' | '{' | '(' => {
                prefix.pop();
                break;
            }
            '.' | '[' | '+' | '^' | '$' | ')' | ']' | '}' => break,
            plain => prefix.push(plain),
        }
    }
    Some(prefix)
}
