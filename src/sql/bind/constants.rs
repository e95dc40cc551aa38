//! Constants among the new values of a change. PostgreSQL computes them while it plans, so one that does not fit its column fails the
//! statement even if no row gets it, and before a sequence is drawn from.

use crate::{
    base::fiber,
    error::Result,
    sql::{
        expr::{self, Context, Expr, function::Volatility},
        plan::{Node, expressions::needs_coordinator},
        statement::{Body, Statement},
    },
};

/// Adds the parts of a value that are computed from literals and parameters alone, and for every row that gets the value.
pub(super) fn collect(value: &Expr, found: &mut Vec<Expr>) {
    let mut parts = Vec::new();
    find(value, &mut parts);
    found.extend(parts.into_iter().filter(|part| can_fail(part)).cloned());
}

/// Whether all of the expression is such a part.
fn find<'e>(expr: &'e Expr, parts: &mut Vec<&'e Expr>) -> bool {
    fiber::charge(20);
    let before = parts.len();
    let mut is_constant =
        !matches!(expr, Expr::Column { .. } | Expr::Local { .. } | Expr::Subplan { .. } | Expr::Correlated { .. });
    for child in expr.children() {
        is_constant &= fiber::recurse(|| find(child, parts));
    }
    if is_constant || expr.controls_evaluation() {
        parts.truncate(before);
    }
    parts.extend(is_constant.then_some(expr));
    is_constant
}

fn can_fail(constant: &Expr) -> bool {
    match constant {
        Expr::Literal { .. } | Expr::Parameter { .. } => false,
        Expr::Cast { operand, to, .. } if to.kind.is_number() && !to.array && to.modifier == -1 => {
            let from = operand.data_type();
            // Every integer fits a type that is at least as wide, or has no fixed width.
            let fits = !(0..from.length_bytes()).contains(&to.length_bytes());
            !(from.kind.is_integer() && fits) || can_fail(operand)
        }
        _ => true,
    }
}

/// Raises the error of the first constant that has one.
pub fn check(statement: &Statement) -> Result<()> {
    let is_unfolded =
        |it: &&Expr| can_fail(it) && !needs_coordinator(it) && expr::volatility(it) == Volatility::Immutable;
    let mut errors =
        checked(statement).filter(is_unfolded).filter_map(|it| expr::constant(it, &Context::default()).err());
    errors.find(|error| error.state().as_str().starts_with("22")).map_or(Ok(()), Err)
}

/// What [`check`] looks at: those of [`collect`], and the VALUES of an INSERT that draws from a sequence.
pub fn checked(statement: &Statement) -> impl Iterator<Item = &Expr> {
    statement.constants.iter().chain(drawing_rows(&statement.body).iter().flatten())
}

fn drawing_rows(body: &Body) -> &[Vec<Expr>] {
    let mut node = match body {
        Body::Insert(insert) => &insert.input,
        Body::Write(write) => &write.input,
        _ => return &[],
    };
    while let Node::Project { input, .. } = node {
        node = input;
    }
    match node {
        Node::Values { rows, .. } if rows.iter().flatten().any(needs_coordinator) => rows,
        _ => &[],
    }
}
