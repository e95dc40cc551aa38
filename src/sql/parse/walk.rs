//! Walks a syntax tree with a visitor.
//!
//! `sqlparser` compiles its walk over all of the syntax once for each type of visitor, about a thousand functions each time.
//! Here all visitors share one copy.

use sqlparser::ast::{self, VisitMut, VisitorMut};
use std::ops::ControlFlow;

macro_rules! hooks {
    ($($variant:ident: $method:ident($node:ty),)*) => {
        enum Hook<'a> {
            $($variant(&'a mut $node),)*
        }

        struct Erased<'a>(&'a mut dyn FnMut(Hook<'_>) -> ControlFlow<()>);

        impl VisitorMut for Erased<'_> {
            type Break = ();

            $(fn $method(&mut self, node: &mut $node) -> ControlFlow<()> {
                (self.0)(Hook::$variant(node))
            })*
        }

        fn call<V: VisitorMut>(visitor: &mut V, hook: Hook<'_>) -> ControlFlow<V::Break> {
            match hook {
                $(Hook::$variant(node) => visitor.$method(node),)*
            }
        }
    };
}

hooks! {
    BeforeIdent: pre_visit_ident(ast::Ident),
    BeforeExpr: pre_visit_expr(ast::Expr),
    AfterExpr: post_visit_expr(ast::Expr),
    AfterValue: post_visit_value(ast::ValueWithSpan),
}

/// Like `tree.visit(visitor)`, but calls only the methods that are listed in this module.
pub fn walk<V: VisitorMut>(tree: &mut impl VisitMut, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut outcome = ControlFlow::Continue(());
    let mut forward = |hook: Hook<'_>| call(visitor, hook).map_break(|reason| outcome = ControlFlow::Break(reason));
    let _ = tree.visit(&mut Erased(&mut forward));
    outcome
}

/// What [`visit`] meets.
pub enum Visited<'t> {
    Expression(&'t ast::Expr),
    ExpressionEnd,
    Query,
    Statement,
}

/// The same for a tree that is only read.
pub fn visit(tree: &impl ast::Visit, visitor: &mut dyn FnMut(Visited<'_>) -> ControlFlow<()>) -> ControlFlow<()> {
    struct Reading<'v>(&'v mut dyn FnMut(Visited<'_>) -> ControlFlow<()>);
    impl ast::Visitor for Reading<'_> {
        type Break = ();

        fn pre_visit_expr(&mut self, node: &ast::Expr) -> ControlFlow<()> {
            (self.0)(Visited::Expression(node))
        }

        fn post_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<()> {
            (self.0)(Visited::ExpressionEnd)
        }

        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            (self.0)(Visited::Query)
        }

        fn pre_visit_statement(&mut self, _: &ast::Statement) -> ControlFlow<()> {
            (self.0)(Visited::Statement)
        }
    }
    ast::Visit::visit(tree, &mut Reading(visitor))
}
