//! Which result columns an outer join may fill with NULLs, for `EXPLAIN (VERBOSE, FORMAT JSON)`.
//!
//! sqlx reads this from a plan to choose the Rust types of a query's columns. It looks for a left join at the root, and for that
//! join's inner side. Here a join is seldom the root and columns have no stable names, so a summary in that shape is put on top.

use super::shown::{Detail, Shown};
use crate::{
    base::fiber,
    sql::{
        execute::output_types,
        expr::Expr,
        plan::{AggregateMode, JoinKind, Node, coordinated::Nesting},
        statement::{Body, Statement},
    },
};
use std::collections::BTreeSet;

/// The plan below the summary, or alone if no result column comes from the nullable side of a join.
pub(super) fn with_summary(plan: Shown, statement: &Statement) -> Shown {
    let nullable = match &statement.body {
        Body::Query(node) => padded(node),
        Body::Write(write) if write.change.is_none() => padded(&write.input),
        _ => Vec::new(),
    };
    // Clients find a column by its name, so names must differ.
    let mut seen = BTreeSet::new();
    let names: Vec<String> = (statement.fields.iter().zip(1..))
        .map(
            |(field, number)| {
                if seen.insert(&field.name) { field.name.clone() } else { format!("{}#{number}", field.name) }
            },
        )
        .collect();
    let inner: Vec<String> =
        names.iter().zip(nullable).filter(|(_, is_nullable)| *is_nullable).map(|(name, _)| name.clone()).collect();
    if inner.is_empty() {
        return plan;
    }
    let columns = Shown {
        title: "Nullable Columns".to_owned(),
        details: vec![("Parent Relationship", Detail::Text("Inner".to_owned())), ("Output", Detail::List(inner))],
        ..Shown::default()
    };
    Shown {
        title: "Result".to_owned(),
        details: vec![("Join Type", Detail::Text("Left".to_owned())), ("Output", Detail::List(names))],
        expected: plan.expected,
        actual: plan.actual,
        inputs: vec![plan, columns],
        ..Shown::default()
    }
}

/// For each output column, whether it is a plain column of a side that an outer join pads.
fn padded(node: &Node) -> Vec<bool> {
    fiber::charge(100);
    let mut flags: Vec<bool> = fiber::recurse(|| match node {
        Node::Aggregate { input, groups, mode: AggregateMode::Final, .. } => {
            padded(input).into_iter().take(groups.len()).collect()
        }
        Node::Project { input, expressions } | Node::Aggregate { input, groups: expressions, .. } => {
            picked(input, expressions)
        }
        Node::Incremental { input, incremental } if let Some((groups, _)) = &incremental.aggregation => {
            picked(input, groups)
        }
        Node::HashJoin { left, right, kind, .. }
        | Node::MergeJoin { left, right, kind, .. }
        | Node::LoopJoin { left, right, kind, .. } => joined(left, right, *kind),
        Node::Nested { outer, inner, nesting } => {
            let (left, right) = nesting.sides(&**outer, &**inner);
            match &**nesting {
                Nesting::Lateral(lateral) if lateral.is_left => joined(left, right, JoinKind::Left),
                Nesting::Lookup(lookup) => joined(left, right, lookup.kind),
                Nesting::RuntimeFilter(filter) => joined(left, right, filter.kind),
                _ => joined(left, right, JoinKind::Inner),
            }
        }
        _ => node.inputs().first().copied().map(padded).unwrap_or_default(),
    });
    // This drops the right side of a semi join, and adds the columns that an operator computes.
    flags.resize(output_types(node).len(), false);
    flags
}

fn picked(input: &Node, expressions: &[Expr]) -> Vec<bool> {
    let below = padded(input);
    let is_padded =
        |expression: &Expr| matches!(expression, Expr::Column { position, .. } if below.get(*position) == Some(&true));
    expressions.iter().map(is_padded).collect()
}

fn joined(left: &Node, right: &Node, kind: JoinKind) -> Vec<bool> {
    let side =
        |node: &Node, is_padded: bool| padded(node).into_iter().map(move |flag| flag || is_padded).collect::<Vec<_>>();
    let of_left = side(left, matches!(kind, JoinKind::Right | JoinKind::Full));
    [of_left, side(right, matches!(kind, JoinKind::Left | JoinKind::Full))].concat()
}
