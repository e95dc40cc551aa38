//! Syntax errors in PostgreSQL's words.

use super::{
    depth,
    scan::Scanner,
    source::{self, Source},
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use sqlparser::{
    parser::{Parser, ParserError},
    tokenizer::{Location, TokenWithSpan},
};
use std::ops::Range;

const AT_END: &str = "syntax error at end of input";
/// Characters of a token that a message quotes.
const QUOTED_MAX: usize = 200;

/// `syntax error at or near "token"`, or at the end of input.
pub fn at_token(source: &Source, token: &TokenWithSpan) -> Error {
    at_location(source, token.span.start)
}

/// `syntax error at or near` the token that the parser would read next.
pub fn here<T>(source: &Source, parser: &Parser<'_>) -> Result<T> {
    Err(at_token(source, parser.peek_token_ref()))
}

/// Rewords an error of the grammar.
pub fn syntax(source: &Source, parser: &Parser<'_>, error: ParserError) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => depth::too_deep(),
        ParserError::TokenizerError(message) => Error::new(SqlState::SYNTAX_ERROR, message),
        ParserError::ParserError(message) => match location_in(&message) {
            Some(location) => at_location(source, location),
            None if message.contains("found: EOF") => at_end(source),
            None => at_token(source, parser.peek_token_ref()),
        },
    }
}

/// Where a statement ends too early with a semicolon behind it, that is what the error is about.
pub fn at_semicolon(source: &Source, error: Error, semicolon: Option<usize>) -> Error {
    match semicolon {
        Some(offset) if error.message() == AT_END => near(source.text(), offset..offset + 1, "syntax error"),
        _ => error,
    }
}

/// `what at or near "…"`, with the code of a syntax error.
pub fn near(text: &str, bytes: Range<usize>, what: &str) -> Error {
    let position = source::position(text, bytes.start);
    let quoted: String = text.get(bytes).unwrap_or_default().chars().take(QUOTED_MAX).collect();
    Error::new(SqlState::SYNTAX_ERROR, format!("{what} at or near \"{quoted}\"")).with_position(position)
}

/// A syntax error at the token that begins at a location. The end of input has no location.
pub fn at_location(source: &Source, start: Location) -> Error {
    let text = source.text();
    match Scanner::new(text, source.offset(start)..text.len()).next() {
        Ok(Some(lexeme)) if start.line > 0 => near(text, lexeme.start..lexeme.end(), "syntax error"),
        _ => at_end(source),
    }
}

fn at_end(source: &Source) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, AT_END).with_position(source.end_position())
}

/// `… at Line: 1, Column: 14` at the end of a message.
fn location_in(message: &str) -> Option<Location> {
    let (_, tail) = message.rsplit_once(" at Line: ")?;
    let (line, column) = tail.split_once(", Column: ")?;
    Some(Location::new(line.trim().parse().ok()?, column.trim().parse().ok()?))
}
