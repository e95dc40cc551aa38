//! Estimates the memory of a statement that is kept with its syntax tree and plan.

use super::CachedPlan;
use crate::sql::{
    parse,
    plan::{Node, expressions::walk},
    statement::{Body, Statement},
};

const STATEMENT_BYTES: usize = 4 << 10;
const NODE_BYTES: usize = 512;
const FIELD_BYTES: usize = 256;
const EXPRESSION_BYTES: usize = 96;
/// Up to this length, a text takes as much while it is kept as while it runs. A longer one is mostly lists and literals.
const SHORT_TEXT_BYTES: usize = 16 << 10;

/// About how many bytes the syntax tree of a text takes.
pub fn tree_bytes(text: &str) -> usize {
    if text.len() <= SHORT_TEXT_BYTES { parse::memory_bytes(text, usize::MAX) } else { parse::kept_bytes(text) }
}

/// About how many bytes a plan takes with its syntax tree.
pub fn kept_bytes(plan: &CachedPlan) -> usize {
    let text = &plan.parsed().text;
    let (tree, operators) = (tree_bytes(text), plan_bytes(&plan.last()));
    // The estimate for a long text includes the plan of what is written out in it.
    if text.len() <= SHORT_TEXT_BYTES { tree + operators } else { tree.max(operators) }
}

/// About how many bytes a plan takes. Views and `*` make it larger than its text suggests.
pub fn plan_bytes(statement: &Statement) -> usize {
    let mut bytes = STATEMENT_BYTES + statement.fields.len() * FIELD_BYTES;
    let mut pending: Vec<&Node> = plans_of(statement).collect();
    while let Some(node) = pending.pop() {
        bytes += NODE_BYTES;
        match node {
            Node::Filter { predicate, .. } => walk(predicate, &mut |_| bytes += EXPRESSION_BYTES),
            Node::Project { expressions, .. } => {
                expressions.iter().for_each(|expression| walk(expression, &mut |_| bytes += EXPRESSION_BYTES));
            }
            _ => {}
        }
        pending.extend(node.inputs());
    }
    bytes * (1 + statement.sensitivity.as_ref().map_or(0, |sensitivity| sensitivity.plans_max()))
}

/// The operator trees of a statement and of its subqueries.
pub fn plans_of(statement: &Statement) -> impl Iterator<Item = &Node> {
    let main: Option<&Node> = match &statement.body {
        Body::Query(node) => Some(node),
        Body::Insert(insert) => Some(&insert.input),
        Body::Update(update) => Some(&*update.input.input),
        Body::Delete(delete) => Some(&*delete.input.input),
        Body::ChangeFound(change) => Some(&change.input),
        Body::Write(write) => Some(&write.input),
        _ => None,
    };
    main.into_iter().chain(statement.subplans.iter().map(|subplan| &subplan.plan))
}
