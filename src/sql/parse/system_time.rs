//! Adapts `AS OF SYSTEM TIME` to `sqlparser`: it becomes a table hint with a marker, behind the table's alias.

use super::{
    markers::SYSTEM_TIME,
    source::Source,
    tokens::{self, text},
};
use crate::{base::sqlstate::SqlState, error::Result};
use sqlparser::tokenizer::{Token, TokenWithSpan};

const WORDS: [&str; 4] = ["as", "of", "system", "time"];
const UNITS: &str = "year month day hour minute second";

/// The tokens with these clauses adapted.
pub(super) fn adapt(source: &Source, list: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    let find = |list: &[TokenWithSpan]| {
        list.windows(WORDS.len()).position(|words| text(&words[1]) == "of" && words.iter().map(text).eq(WORDS))
    };
    let (mut output, mut rest) = (Vec::new(), &list[..]);
    while let Some(start) = find(rest) {
        let clause = rest[start].span;
        let behind = &rest[start + WORDS.len()..];
        let Some((time, after)) = time_length(behind).and_then(|length| behind.split_at_checked(length)) else {
            let message = "AS OF SYSTEM TIME takes only a constant, a parameter or a variable";
            return Err(source.error(SqlState::FEATURE_NOT_SUPPORTED, message, clause).with_hint(
                "The time decides which columns the table has. Give one such as '2026-03-01 14:30:00+00', '-10s' or $1.",
            ));
        };
        let (alias, after) = after.split_at(alias_length(after));
        output.extend(rest[..start].iter().chain(alias).cloned());
        let (marker, span) = (Token::make_word(SYSTEM_TIME, Some('"')), time.first().map_or(clause, |it| it.span));
        output.extend([tokens::unquoted("with".to_owned()), Token::LParen].map(|token| tokens::at(token, clause)));
        output.extend([marker, Token::Comma].map(|token| tokens::at(token, span)));
        output.extend_from_slice(time);
        output.push(tokens::at(Token::RParen, time.last().map_or(clause, |it| it.span)));
        rest = after;
    }
    if output.is_empty() {
        return Ok(list);
    }
    output.extend_from_slice(rest);
    Ok(output)
}

/// The number of tokens of the time at the start. Drivers that fill in parameters themselves add casts and parentheses.
fn time_length(list: &[TokenWithSpan]) -> Option<usize> {
    let (word, token) = (|at: usize| list.get(at).map_or("", text), |at: usize| list.get(at).map(|it| &it.token));
    let after_type = |at: usize| at + if word(at + 2) == "time" && word(at + 3) == "zone" { 4 } else { 1 };
    let mut open = list.iter().take_while(|token| text(token) == "(").count();
    let mut end = match (token(open)?, token(after_type(open))) {
        (Token::SingleQuotedString(_) | Token::Placeholder(_), _) => open + 1,
        (Token::Word(_), Some(Token::SingleQuotedString(_))) => after_type(open) + 1,
        _ if tokens::is_name(list.get(open)?) || word(open) == "null" => open + 1,
        _ => return None,
    };
    // The unit of INTERVAL '-5' MINUTE would pass for an alias, and leave seconds.
    if word(open) == "interval" && UNITS.split(' ').any(|unit| unit == word(end)) {
        end += if word(end + 1) == "to" { 3 } else { 1 };
    }
    loop {
        match token(end) {
            Some(Token::Period) => end += 2,
            Some(Token::DoubleColon) => end = after_type(end + 1),
            Some(Token::RParen) if open > 0 => (open, end) = (open - 1, end + 1),
            Some(Token::LParen | Token::Plus | Token::Minus) => return None,
            _ => return (open == 0).then_some(end),
        }
    }
}

/// The number of tokens of an alias at the start, with its column names.
fn alias_length(list: &[TokenWithSpan]) -> usize {
    let word = |at: usize| list.get(at).map_or("", text);
    let name = usize::from(word(0) == "as");
    // SET follows the target of UPDATE, and LOOP the query of FOR.
    if !list.get(name).is_some_and(tokens::is_name) || matches!(word(0), "set" | "loop") {
        return 0;
    }
    match word(name + 1) {
        "(" => list.iter().position(|token| text(token) == ")").map_or(list.len(), |close| close + 1),
        _ => name + 1,
    }
}
