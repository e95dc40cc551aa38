//! Pieces of grammar that the statements parsed by hand share.

use super::{
    dialect, errors,
    keywords::{self, Category},
    utility::Reader,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{names, syntax::name::QualifiedName},
};
use sqlparser::{ast, parser::Parser, tokenizer::Token};

impl Reader<'_, '_> {
    /// The unquoted word, bracket, comma, period or star that is so many tokens ahead; empty for any other token.
    pub(super) fn peek(&self, ahead: usize) -> &str {
        dialect::peek(self.parser, ahead)
    }

    /// Whether these words come next.
    pub(super) fn next_are(&self, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(ahead, word)| self.peek(ahead) == *word)
    }

    /// Reads these words if all of them come next.
    pub(super) fn accept_all(&mut self, words: &[&str]) -> bool {
        let found = self.next_are(words);
        if found {
            words.iter().for_each(|_| self.parser.advance_token());
        }
        found
    }

    pub(super) fn expect_all(&mut self, words: &[&str]) -> Result<()> {
        words.iter().try_for_each(|word| self.expect_word(word))
    }

    pub(super) fn accept_token(&mut self, token: &Token) -> bool {
        self.parser.consume_token(token)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.parser.peek_token_ref().token == Token::EOF
    }

    /// The present place, for [`Reader::rewind`].
    pub(super) fn mark(&self) -> usize {
        self.parser.index()
    }

    pub(super) fn rewind(&mut self, mark: usize) {
        while self.parser.index() > mark {
            self.parser.prev_token();
        }
    }

    /// A name and those that follow it after periods, where any word may stand.
    pub(super) fn dotted_name(&mut self) -> Result<Vec<String>> {
        let mut parts = vec![self.identifier()?];
        while self.accept_token(&Token::Period) {
            parts.push(names::cut(self.word()?));
        }
        Ok(parts)
    }

    /// `[[database.]schema.]name`
    pub(super) fn qualified_name(&mut self) -> Result<QualifiedName> {
        QualifiedName::from_parts(self.dotted_name()?)
    }

    /// As [`Reader::qualified_name`], but keywords such as `is` and `left` may name a function.
    pub(super) fn routine_name(&mut self) -> Result<QualifiedName> {
        match keywords::category(self.peek(0)) {
            Category::FunctionName => self.word().map(QualifiedName::plain),
            _ => self.qualified_name(),
        }
    }

    pub(super) fn data_type(&mut self) -> Result<ast::DataType> {
        self.checked(Parser::parse_data_type)
    }

    pub(super) fn expression(&mut self) -> Result<ast::Expr> {
        self.parser.parse_expr().map_err(|error| self.syntax(error))
    }

    /// Runs `read`, and also gives the text that it has read.
    pub(super) fn text_of<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<(T, String)> {
        // The end of input has no place, and nothing follows it.
        let start =
            if self.is_at_end() { usize::MAX } else { self.source.offset(self.parser.peek_token_ref().span.start) };
        let value = read(self)?;
        // Tokens that `rewrite` has added or moved do not end where the text does.
        let next = self.parser.peek_token_ref();
        let stop = if next.token == Token::EOF { self.end } else { Some(next.span.start) };
        let stop = stop.map_or(self.source.text().len(), |stop| self.source.offset(stop));
        let start = start.min(stop);
        let mut scanner = super::scan::Scanner::new(self.source.text(), start..stop);
        let mut end = start;
        while let Some(lexeme) = scanner.next()? {
            end = lexeme.end();
        }
        Ok((value, self.source.text().get(start..end).unwrap_or_default().to_owned()))
    }

    /// The text of the expression that comes next.
    pub(super) fn expression_text(&mut self) -> Result<String> {
        self.text_of(Self::expression).map(|(_, text)| text)
    }

    /// The text of the query that comes next.
    pub(super) fn query_text(&mut self) -> Result<String> {
        self.text_of(|reader| reader.checked(Parser::parse_query)).map(|(_, text)| text)
    }

    /// A string literal in any quoting.
    pub(super) fn string(&mut self) -> Result<String> {
        let Token::SingleQuotedString(text) = &self.parser.peek_token_ref().token else { return self.here() };
        let text = text.clone();
        self.parser.advance_token();
        Ok(text)
    }

    /// An integer with an optional sign.
    pub(super) fn integer(&mut self) -> Result<i64> {
        let sign = if !self.accept_token(&Token::Plus) && self.accept_token(&Token::Minus) { "-" } else { "" };
        let Token::Number(digits, _) = &self.parser.peek_token_ref().token else { return self.here() };
        let (text, is_integer) = (format!("{sign}{digits}"), digits.bytes().all(|byte| byte.is_ascii_digit()));
        self.parser.advance_token();
        text.parse().map_err(|_| match is_integer {
            true => Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("value \"{text}\" is out of range for type bigint"),
            ),
            false => Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type bigint: \"{text}\""),
            ),
        })
    }

    /// One or more items, separated by commas.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept_token(&Token::Comma) {
            crate::base::fiber::charge(200);
            items.push(item(self)?);
        }
        Ok(items)
    }

    pub(super) fn parenthesized<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.expect(&Token::LParen)?;
        let value = inner(self)?;
        self.expect(&Token::RParen).map(|()| value)
    }

    /// Reads CASCADE or RESTRICT, if one is next.
    pub(super) fn cascade(&mut self) -> bool {
        !self.accept("restrict") && self.accept("cascade")
    }

    /// A syntax error at an earlier place.
    pub(super) fn error_at(&self, mark: usize) -> Error {
        errors::at_token(self.source, self.parser.token_at(mark))
    }
}
