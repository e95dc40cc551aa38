//! Parts of a statement that stay in the text until they are bound.
//!
//! A literal takes about 500 bytes as tokens and a node, and a row of VALUES some thousands. So long lists are parsed in chunks
//! to find their syntax errors, and each chunk is replaced by a marker that spans it. The binder goes through lists with
//! [`each_item`] and [`each_row`], which parse one chunk at a time again. A marker is a parameter that no client can write, so code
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

/// Visits the items of an IN list or an array.
pub fn each_item(source: &Source, items: &[ast::Expr], mut visit: impl FnMut(&ast::Expr) -> Result<()>) -> Result<()> {
    for item in items {
        match marked(item) {
            Some(span) => each_member(source, span, Postgres::expression, |item| visit(&item))?,
            None => visit(item)?,
        }
    }
    Ok(())
}

/// Visits the rows of VALUES.
pub fn each_row(
    source: &Source,
    rows: &[ast::Parens<Vec<ast::Expr>>],
    mut visit: impl FnMut(&[ast::Expr]) -> Result<()>,
) -> Result<()> {
    for written in rows {
        match written.content.first().and_then(marked) {
            Some(span) => each_member(source, span, row, |items| visit(&items))?,
            None => visit(&written.content)?,
        }
    }
    Ok(())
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

fn each_member<T>(
    source: &Source,
    span: Span,
    read: fn(&Postgres, &mut Parser<'_>) -> Step<T>,
    mut visit: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let visited = dialect::parse(source, tokens_at(source, span)?, |dialect, parser| {
        loop {
            visit(read(dialect, parser).map_err(|error| super::errors::syntax(source, parser, error))?)?;
            if !parser.consume_token(&Token::Comma) {
                return Ok(());
            }
        }
    });
    visited.map(drop)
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

fn row(dialect: &Postgres, parser: &mut Parser<'_>) -> Step<Vec<ast::Expr>> {
    dialect.expect(parser, "(")?;
    let items = dialect.expressions(parser)?;
    dialect.expect(parser, ")")?;
    Ok(items)
}
