//! Refuses reserved words and strings as names: `sqlparser` takes any word or string wherever it wants a name.

use super::{
    dialect::{Postgres, Step},
    keywords,
};
use crate::base::fiber;
use sqlparser::{
    ast::{self, VisitMut, VisitorMut},
    parser::Parser,
    tokenizer::{Location, Token},
};
use std::ops::ControlFlow;

/// The work of visiting a node, in the units of [`fiber::charge`].
const NODE_UNITS: usize = 50;

enum Wrong {
    Reserved(Location),
    /// `sqlparser` keeps no location for a string that is an alias.
    String(String),
}

struct Names<'d> {
    dialect: &'d Postgres,
    /// The expression that the walk is at. It was checked when it was parsed, and is taken out so that the walk skips it.
    skipped: Option<ast::Expr>,
}

impl Postgres {
    /// Checks the names in a tree that `sqlparser` has just built, outside of its expressions.
    pub(super) fn check_names(&self, parser: &Parser<'_>, tree: &mut impl VisitMut) -> Step<()> {
        match super::walk(tree, &mut Names { dialect: self, skipped: None }) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(Wrong::Reserved(location)) => self.syntax_error_at(location),
            ControlFlow::Break(Wrong::String(value)) => {
                let string = Token::SingleQuotedString(value);
                let mut read = (0..parser.index()).rev().map(|index| parser.token_at(index));
                self.syntax_error_at(read.find(|token| token.token == string).unwrap_or(parser.token_at(0)).span.start)
            }
        }
    }
}

impl VisitorMut for Names<'_> {
    type Break = Wrong;

    fn pre_visit_ident(&mut self, name: &mut ast::Ident) -> ControlFlow<Wrong> {
        fiber::charge(NODE_UNITS);
        let start = name.span.start;
        match name.quote_style {
            Some('\'') => ControlFlow::Break(Wrong::String(name.value.clone())),
            None if !keywords::is_name(&name.value) && !self.dialect.labels.borrow().contains(&start) => {
                ControlFlow::Break(Wrong::Reserved(start))
            }
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<Wrong> {
        fiber::charge(NODE_UNITS);
        self.skipped = Some(std::mem::replace(tree, ast::Expr::Tuple(Vec::new())));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, tree: &mut ast::Expr) -> ControlFlow<Wrong> {
        if let Some(skipped) = self.skipped.take() {
            *tree = skipped;
        }
        ControlFlow::Continue(())
    }
}
