//! Parts of a statement that stay in the text until they are bound.
//!
//! A literal takes about 500 bytes as tokens and a node, and a row of VALUES some thousands. So long lists are parsed in chunks
//! to find their syntax errors, and each chunk is replaced by a marker that spans it. The binder goes through lists with
//! [`items`] and [`rows`], which parse one chunk at a time again. A marker is a parameter that no client can write, so code
//! that overlooks it fails.

use super::{
    dialect::{self, Postgres, Step},
    lists::{Chunk, List},
    scan::Scanner,
    source::Source,
    tokens::{self, Tokens},
};
use crate::error::Result;
use sqlparser::{
    ast,
    parser::Parser,
    tokenizer::{Span, Token},
};
use std::borrow::Cow;

type Row = ast::Parens<Vec<ast::Expr>>;

pub(super) const MARKER: &str = "$deferred";

/// Checks the syntax of the last tokens and puts a marker in their place.
pub(super) fn defer(source: &Source, tokens: &mut Tokens, chunk: Chunk) -> Result<()> {
    let list = tokens.list.split_off(chunk.first.min(tokens.list.len()));
    let span = Span::union_iter(list.first().into_iter().chain(list.last()).map(|token| token.span));
    let ((), height) = dialect::parse(source, Tokens { list, ..Tokens::default() }, |dialect, parser| {
        let checked = match chunk.list {
            List::Items => parser.parse_comma_separated(|parser| dialect.expression(parser).map(drop)),
            List::Rows => parser.parse_comma_separated(|parser| row(dialect, parser).map(drop)),
        };
        checked.map(drop).map_err(|error| super::errors::syntax(source, parser, error))
    })?;
    tokens.deferred_height = tokens.deferred_height.max(height);
    let marker = Token::Placeholder(MARKER.to_owned());
    match chunk.list {
        List::Items => tokens.list.push(tokens::at(marker, span)),
        List::Rows => tokens.list.extend([Token::LParen, marker, Token::RParen].map(|token| tokens::at(token, span))),
    }
    Ok(())
}

/// The items of an IN list or an array.
pub fn items<'t>(source: &'t Source, written: &'t [ast::Expr]) -> impl Iterator<Item = Result<Cow<'t, ast::Expr>>> {
    members(source, written, marked, Postgres::expression)
}

/// Whether an item stands for a chunk of a long list.
pub fn is_deferred(item: &ast::Expr) -> bool {
    marked(item).is_some()
}

/// The rows of VALUES.
pub fn rows<'t>(source: &'t Source, written: &'t [Row]) -> impl Iterator<Item = Result<Cow<'t, Row>>> {
    members(source, written, |row: &Row| row.content.first().and_then(marked), row)
}

/// Parses the expression that a span of the text holds, and shows it to `walk` with the stack that it needs.
pub fn with_expression_at<T>(source: &Source, span: Span, walk: impl FnOnce(&ast::Expr) -> Result<T>) -> Result<T> {
    let (tree, height) = dialect::parse(source, tokens_at(source, span)?, |dialect, parser| {
        dialect.expression(parser).map_err(|error| super::errors::syntax(source, parser, error))
    })?;
    super::on_stack(height.is_deep(), move || {
        let tree = tree;
        walk(&tree)
    })
}

fn members<'t, T: Clone>(
    source: &'t Source,
    written: &'t [T],
    marked: fn(&T) -> Option<Span>,
    read: fn(&Postgres, &mut Parser<'_>) -> Step<T>,
) -> impl Iterator<Item = Result<Cow<'t, T>>> {
    let (mut written, mut chunk) = (written.iter(), Vec::<T>::new().into_iter());
    std::iter::from_fn(move || {
        loop {
            if let Some(member) = chunk.next() {
                return Some(Ok(Cow::Owned(member)));
            }
            let member = written.next()?;
            let Some(span) = marked(member) else { return Some(Ok(Cow::Borrowed(member))) };
            let parsed = tokens_at(source, span).and_then(|tokens| {
                dialect::parse(source, tokens, |dialect, parser| {
                    let parsed = parser.parse_comma_separated(|parser| read(dialect, parser));
                    parsed.map_err(|error| super::errors::syntax(source, parser, error))
                })
            });
            match parsed {
                Ok((parsed, _)) => chunk = parsed.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
    })
}

fn tokens_at(source: &Source, span: Span) -> Result<Tokens> {
    tokens::read(source, &mut Scanner::new(source.text(), source.offset(span.start)..source.offset(span.end)))
}

fn marked(item: &ast::Expr) -> Option<Span> {
    match item {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), span }) if name == MARKER => {
            Some(*span)
        }
        _ => None,
    }
}

fn row(dialect: &Postgres, parser: &mut Parser<'_>) -> Step<Row> {
    dialect.expect(parser, "(")?;
    let opening_token = parser.get_current_token().clone().into();
    let content = dialect.expressions(parser)?;
    dialect.expect(parser, ")")?;
    Ok(ast::Parens { opening_token, content, closing_token: parser.get_current_token().clone().into() })
}
