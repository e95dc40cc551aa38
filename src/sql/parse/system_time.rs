//! Adapts `AS OF SYSTEM TIME 'timestamp'` to `sqlparser`: it becomes a table hint with a marker, behind the table's alias.

use super::{
    markers::SYSTEM_TIME,
    source::Source,
    tokens::{self, text},
};
use crate::{base::sqlstate::SqlState, error::Result};
use sqlparser::tokenizer::{Token, TokenWithSpan};

const WORDS: [&str; 4] = ["as", "of", "system", "time"];

/// The tokens with these clauses adapted.
pub(super) fn adapt(source: &Source, list: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    let find = |list: &[TokenWithSpan]| {
        list.windows(WORDS.len()).position(|words| text(&words[1]) == "of" && words.iter().map(text).eq(WORDS))
    };
    let (mut output, mut rest) = (Vec::new(), &list[..]);
    while let Some(start) = find(rest) {
        let clause = rest[start].span;
        let [TokenWithSpan { token: Token::SingleQuotedString(time), span }, after @ ..] = &rest[start + WORDS.len()..]
        else {
            let message = "AS OF SYSTEM TIME takes only a string constant";
            return Err(source.error(SqlState::FEATURE_NOT_SUPPORTED, message, clause).with_hint(
                "The time decides which columns the table has. Write it out, such as '2026-03-01 14:30:00+00'.",
            ));
        };
        let (alias, after) = after.split_at(alias_length(after));
        output.extend(rest[..start].iter().chain(alias).cloned());
        let marker = Token::make_word(SYSTEM_TIME, Some('"'));
        let opening = [tokens::unquoted("with".to_owned()), Token::LParen, marker, Token::Comma];
        output.extend(opening.map(|token| tokens::at(token, clause)));
        output.extend([Token::SingleQuotedString(time.clone()), Token::RParen].map(|token| tokens::at(token, *span)));
        rest = after;
    }
    if output.is_empty() {
        return Ok(list);
    }
    output.extend_from_slice(rest);
    Ok(output)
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
