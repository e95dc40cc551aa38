//! The modifiers of `numeric`, which PostgreSQL takes as any constants and then reads as integers.

use crate::{
    base::{
        text,
        types::{DataType, TypeKind},
    },
    error::Result,
};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Turns the strings in `numeric('10', '2')` into numbers, and refuses constants that are not integers.
pub(super) fn adapt(mut tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    for start in 1..tokens.len() {
        if tokens[start].token != Token::LParen || !is_numeric(&tokens[start - 1].token) {
            continue;
        }
        for next in tokens.iter_mut().skip(start + 1).take(3) {
            let written = match &next.token {
                Token::Comma => continue,
                Token::Number(digits, _) if digits.bytes().all(|byte| byte.is_ascii_digit()) => continue,
                Token::SingleQuotedString(written) | Token::Number(written, _) => written,
                _ => break,
            };
            let number = text::parse(written, DataType::of(TypeKind::Int4))?;
            next.token = Token::Number(number.as_integer().unwrap_or_default().to_string(), false);
        }
    }
    Ok(tokens)
}

fn is_numeric(token: &Token) -> bool {
    let Token::Word(word) = token else { return false };
    word.quote_style.is_none() && ["numeric", "decimal", "dec"].iter().any(|name| word.value.eq_ignore_ascii_case(name))
}
