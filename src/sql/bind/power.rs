//! Signs and `^`. A sign binds tighter than `^`, but the parser puts it before the whole power: `-a ^ 2` is `-(a ^ 2)` there.
//! So the operands are taken from the tree as they are written, and grouped anew from the left.

use super::{Binder, literal::number, scope::Scope};
use crate::{
    base::fiber,
    error::{Error, Result},
    sql::expr::Expr,
};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

/// An operand of `^`.
struct Operand<'t> {
    /// The signs before it, the outermost first.
    signs: Vec<&'t ast::Expr>,
    tree: &'t ast::Expr,
}

impl Binder<'_> {
    /// Binds a power, or an operand with a sign.
    pub(super) fn power(&mut self, tree: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        let mut operands = Vec::new();
        collect(tree, Vec::new(), &mut operands);
        let mut operands = operands.into_iter();
        let first = operands.next().ok_or_else(|| Error::internal("a power without operands"))?;
        let mut bound = self.signed(&first.signs, first.tree, scope)?;
        let mut before = first.tree;
        for next in operands {
            let exponent = self.signed(&next.signs, next.tree, scope)?;
            bound = self.operator("^", vec![(bound, before), (exponent, next.tree)], before)?;
            before = next.tree;
        }
        Ok(bound)
    }

    fn signed(&mut self, signs: &[&ast::Expr], operand: &ast::Expr, scope: Scope<'_>) -> Result<Expr> {
        let Some((&sign, inner)) = signs.split_first() else { return self.expression(operand, scope) };
        let is_minus = matches!(sign, ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr: _ });
        if is_minus
            && inner.is_empty()
            && let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span }) = operand
        {
            return number(self.source, digits, true, *span);
        }
        let bound = self.descend(|binder| binder.signed(inner, operand, scope))?;
        self.operator(if is_minus { "-" } else { "+" }, vec![(bound, operand)], sign)
    }
}

/// Takes a tree apart down to operands that are neither powers nor signed.
fn collect<'t>(tree: &'t ast::Expr, mut signs: Vec<&'t ast::Expr>, operands: &mut Vec<Operand<'t>>) {
    fiber::recurse(|| match tree {
        ast::Expr::BinaryOp { left, op: BinaryOperator::PGExp, right } => {
            collect(left, signs, operands);
            collect(right, Vec::new(), operands);
        }
        ast::Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, expr } => {
            signs.push(tree);
            collect(expr, signs, operands);
        }
        _ => operands.push(Operand { signs, tree }),
    });
}
