//! Arguments of calls.

use sqlparser::ast;

/// An argument that is an expression without a name.
pub(super) fn plain_argument(argument: &ast::FunctionArg) -> Option<&ast::Expr> {
    match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(tree)) => Some(tree),
        _ => None,
    }
}
