//! Lexemes → `sqlparser`'s tokens, one statement at a time.
//!
//! There are no tokens for space and comments. Unquoted words are in lower case, and strings are plain whatever their quoting.

use super::{
    deferred,
    depth::Height,
    errors, keywords,
    lists::Lists,
    scan::{Kind, Lexeme, Quoting, Scanner},
    source::Source,
    strings,
};
use crate::{
    base::{limits::IDENTIFIER_BYTES_MAX, unicode::lower_text},
    error::Result,
};
use sqlparser::{
    keywords::Keyword,
    tokenizer::{Span, Token, TokenWithSpan, Word},
};
use std::collections::BTreeSet;

/// The tokens of a statement.
#[derive(Default)]
pub struct Tokens {
    pub list: Vec<TokenWithSpan>,
    /// The height of the tallest list item that was left in the text.
    pub deferred_height: Height,
    pub names: OddNames,
    /// The offset of the semicolon that ends it.
    pub semicolon: Option<usize>,
}

/// Names that mean something else than they seem to.
#[derive(Clone, Default)]
pub struct OddNames {
    /// Those that are cut, in full.
    pub long: Vec<String>,
    /// Unquoted ones that keep a capital, since it is not ASCII.
    pub with_capitals: BTreeSet<String>,
}

/// Reads up to the next semicolon or the end.
pub fn read(source: &Source, scanner: &mut Scanner<'_>) -> Result<Tokens> {
    let mut tokens = Tokens::default();
    let mut lists = Lists::default();
    while let Some(lexeme) = scanner.next()? {
        if lexeme.text == ";" {
            tokens.semicolon = Some(lexeme.start);
            break;
        }
        let located = |error: crate::error::Error| match error.position() {
            Some(_) => error,
            None => error.with_position(source.position_of_offset(lexeme.start)),
        };
        if let Some(chunk) = lists.step(&lexeme).map_err(located)? {
            deferred::defer(source, &mut tokens, chunk)?;
        }
        let token = token(source, &lexeme, scanner).map_err(located)?;
        if let Token::Word(word) = &token {
            tokens.names.note(word);
        }
        tokens.list.push(TokenWithSpan { token, span: Source::span(lexeme.start..scanner.offset()) });
        if let [first, .., begin, atomic] = tokens.list.as_slice()
            && [text(first), text(begin), text(atomic)] == ["create", "begin", "atomic"]
        {
            tokens.list.push(atomic_body(source, scanner)?);
        }
    }
    Ok(tokens)
}

/// Reads the statements after BEGIN ATOMIC and their END as one string, since their semicolons do not end the statement.
fn atomic_body(source: &Source, scanner: &mut Scanner<'_>) -> Result<TokenWithSpan> {
    let (start, mut is_next_statement) = (scanner.offset(), true);
    while let Some(lexeme) = scanner.next()? {
        if is_next_statement && lexeme.text.eq_ignore_ascii_case("end") {
            let body = source.text().get(start..lexeme.start).unwrap_or_default().trim();
            return Ok(at(Token::SingleQuotedString(body.to_owned()), Source::span(start..lexeme.end())));
        }
        is_next_statement = lexeme.text == ";";
    }
    Err(errors::near(source.text(), start..source.text().len(), "unterminated BEGIN ATOMIC"))
}

impl OddNames {
    fn note(&mut self, word: &Word) {
        let name = &word.value;
        if name.len() > IDENTIFIER_BYTES_MAX {
            self.long.push(name.clone());
        }
        if word.quote_style.is_none() && !name.is_ascii() && lower_text(name) != *name {
            self.with_capitals.insert(name.clone());
        }
    }
}

fn token(source: &Source, lexeme: &Lexeme<'_>, scanner: &mut Scanner<'_>) -> Result<Token> {
    let text = lexeme.text;
    Ok(match lexeme.kind {
        Kind::Word => {
            let name = text.to_ascii_lowercase();
            unquoted(if source.unicode_folded.contains(&name) { lower_text(&name) } else { name })
        }
        Kind::QuotedName => quoted(strings::name(text)?),
        Kind::UnicodeName => quoted(unicode(source, &strings::name(text)?, scanner)?),
        Kind::Number => {
            let decimal = crate::base::text::digits::to_decimal(text);
            Token::Number(decimal.unwrap_or_else(|| text.to_owned()), false)
        }
        Kind::String(quoting) => {
            let value = strings::string(text, quoting)?;
            match quoting {
                Quoting::Plain | Quoting::Escapes => Token::SingleQuotedString(value),
                Quoting::Unicode => Token::SingleQuotedString(unicode(source, &value, scanner)?),
                Quoting::National => Token::NationalStringLiteral(value),
                Quoting::Bits => Token::SingleQuotedByteStringLiteral(value),
                Quoting::Hex => Token::HexStringLiteral(value),
            }
        }
        Kind::DollarString(delimiter) => {
            let inside = text.get(delimiter..text.len().saturating_sub(delimiter)).unwrap_or_default();
            Token::SingleQuotedString(strings::utf8(inside.into())?)
        }
        Kind::Parameter => Token::Placeholder(text.to_owned()),
        Kind::Operator => operator(text),
        Kind::Symbol => match text {
            "," => Token::Comma,
            "(" => Token::LParen,
            ")" => Token::RParen,
            "[" => Token::LBracket,
            "]" => Token::RBracket,
            "." => Token::Period,
            ":" => Token::Colon,
            "::" => Token::DoubleColon,
            ":=" => Token::Assignment,
            _ => return Err(errors::near(source.text(), lexeme.start..lexeme.end(), "syntax error")),
        },
    })
}

/// Only operators with a precedence or a meaning of their own have a token of their own.
fn operator(text: &str) -> Token {
    match text {
        "+" => Token::Plus,
        "-" => Token::Minus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "%" => Token::Mod,
        "^" => Token::Caret,
        "=" => Token::Eq,
        "<" => Token::Lt,
        ">" => Token::Gt,
        "<=" => Token::LtEq,
        ">=" => Token::GtEq,
        "<>" | "!=" => Token::Neq,
        "=>" => Token::RArrow,
        _ => Token::CustomBinaryOperator(text.to_owned()),
    }
}

/// Replaces Unicode escapes, and reads the UESCAPE clause that may say which character begins them.
fn unicode(source: &Source, value: &str, scanner: &mut Scanner<'_>) -> Result<String> {
    let mut ahead = scanner.clone();
    let Some(clause) = ahead.next()?.filter(|next| next.text.eq_ignore_ascii_case("uescape")) else {
        return strings::unescape_unicode(value, b'\\');
    };
    let literal = ahead.next()?.unwrap_or(clause);
    let escape = match literal.kind {
        Kind::String(quoting @ (Quoting::Plain | Quoting::Escapes)) => strings::string(literal.text, quoting)?,
        _ => String::new(),
    };
    *scanner = ahead;
    match escape.as_bytes() {
        [escape] if !escape.is_ascii_hexdigit() && !escape.is_ascii_whitespace() && !b"+'\"".contains(escape) => {
            strings::unescape_unicode(value, *escape)
        }
        _ => Err(errors::near(source.text(), literal.start..literal.end(), "invalid Unicode escape character")),
    }
}

/// An unquoted word, which is in lower case.
pub fn unquoted(value: String) -> Token {
    Token::Word(Word { keyword: keywords::keyword(&value), value, quote_style: None })
}

pub fn quoted(value: String) -> Token {
    Token::Word(Word { value, quote_style: Some('"'), keyword: Keyword::NoKeyword })
}

pub fn at(token: Token, span: Span) -> TokenWithSpan {
    TokenWithSpan { token, span }
}

/// The text of an unquoted word or of a bracket, comma, period or star; empty for any other token.
pub fn text(token: &TokenWithSpan) -> &str {
    match &token.token {
        Token::Word(word) if word.quote_style.is_none() => &word.value,
        Token::LParen => "(",
        Token::RParen => ")",
        Token::LBracket => "[",
        Token::RBracket => "]",
        Token::Comma => ",",
        Token::Period => ".",
        Token::Mul => "*",
        _ => "",
    }
}

/// Whether a token may name a table or a column.
pub fn is_name(token: &TokenWithSpan) -> bool {
    matches!(&token.token, Token::Word(word) if word.quote_style.is_some() || keywords::is_name(&word.value))
}
