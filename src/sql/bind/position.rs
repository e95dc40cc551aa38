//! Where an expression begins in the text.
//!
//! [`Spanned::span`] visits the whole subtree, which at each level of a nested expression adds up to quadratic time. An error
//! needs only the first token.

use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// The span of a leading part of a syntax tree.
pub(super) trait Start {
    fn start(&self) -> Span;
}

impl Start for ast::Expr {
    fn start(&self) -> Span {
        use ast::Expr as E;
        let mut next = self;
        loop {
            next = match next {
                E::Function(ast::Function {
                    name,
                    uses_odbc_syntax: _,
                    parameters: _,
                    args: _,
                    within_group: _,
                    filter: _,
                    null_treatment: _,
                    over: _,
                }) => return name.span(),
                E::Case { case_token, end_token: _, operand: _, conditions: _, else_result: _ } => {
                    return case_token.0.span;
                }
                E::Subquery(query) | E::Exists { subquery: query, negated: _ } => return query.start(),
                E::Tuple(parts) | E::Array(ast::Array { elem: parts, named: _ }) => match parts.first() {
                    Some(first) => first,
                    None => return Span::empty(),
                },
                other => match first_operand(other) {
                    Some(first) => first,
                    None => return other.span(),
                },
            };
        }
    }
}

fn first_operand(tree: &ast::Expr) -> Option<&ast::Expr> {
    use ast::Expr as E;
    match tree {
        E::Nested(first)
        | E::IsNull(first)
        | E::IsNotNull(first)
        | E::IsTrue(first)
        | E::IsNotTrue(first)
        | E::IsFalse(first)
        | E::IsNotFalse(first)
        | E::IsUnknown(first)
        | E::IsNotUnknown(first)
        | E::IsDistinctFrom(first, _)
        | E::IsNotDistinctFrom(first, _)
        | E::BinaryOp { left: first, op: _, right: _ }
        | E::UnaryOp { op: _, expr: first }
        | E::Cast { kind: _, expr: first, data_type: _, format: _ }
        | E::Collate { expr: first, collation: _ }
        | E::In { expr: first, target: _, negated: _, global: _ }
        | E::Between { expr: first, negated: _, low: _, high: _ }
        | E::AnyOp { left: first, compare_op: _, right: _, is_some: _ }
        | E::AllOp { left: first, compare_op: _, right: _ }
        | E::CompoundFieldAccess { root: first, access_chain: _ } => Some(first),
        _ => None,
    }
}

impl Start for ast::Query {
    fn start(&self) -> Span {
        let mut query = self;
        loop {
            if let Some(ast::With { with_token, recursive: _, cte_tables: _ }) = &query.with {
                return with_token.0.span;
            }
            let mut body = &*query.body;
            while let ast::SetExpr::SetOperation { left, op: _, set_quantifier: _, right: _ } = body {
                body = left;
            }
            match body {
                ast::SetExpr::Query(inner) => query = inner,
                ast::SetExpr::Select(select) => return select.select_token.0.span,
                other => return other.span(),
            }
        }
    }
}
