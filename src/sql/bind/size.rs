//! Bounds on what a statement is bound into. A short text can stand for a large plan, as `*` does for many columns.

use super::BindContext;
use crate::{
    base::{fiber, limits, sqlstate::SqlState},
    error::{Error, Result},
    sql::{parse::SourceText, plan::logical::Logical},
};
use sqlparser::tokenizer::Span;

/// Counts columns and expression nodes that binding makes although the text does not spell them out.
pub(super) fn count_implied(context: &BindContext<'_>, nodes: usize) -> Result<()> {
    fiber::charge(100 * nodes);
    let count = &context.state.implied_nodes;
    count.set(count.get() + nodes);
    if count.get() > limits::IMPLIED_COLUMNS_MAX {
        let most = limits::IMPLIED_COLUMNS_MAX;
        return Err(too_complex(format!(
            "All items of FROM, uses of * and repeated rows may have {most} columns together."
        )));
    }
    Ok(())
}

/// Refuses a row with more columns than a query may put out.
pub(super) fn check_output_width(source: &SourceText, columns: usize, span: Span) -> Result<()> {
    if columns > limits::OUTPUT_COLUMNS_MAX {
        let message = format!("target lists can have at most {} entries", limits::OUTPUT_COLUMNS_MAX);
        return Err(source
            .error(SqlState::TOO_MANY_COLUMNS, message, span)
            .with_hint("Select fewer columns, or put several values into an array."));
    }
    Ok(())
}

/// Refuses a plan that has grown too deep to be dropped, cloned and sent safely.
pub(super) fn check_depth(plan: &Logical) -> Result<()> {
    if plan.depth() > limits::PLAN_DEPTH_MAX { Err(too_deep()) } else { Ok(()) }
}

pub(super) fn too_deep() -> Error {
    too_complex(format!("A plan may nest {} operators, such as joins, filters and sorts.", limits::PLAN_DEPTH_MAX))
}

pub(super) fn too_complex(detail: String) -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "statement is too complex")
        .with_detail(detail)
        .with_hint("Split the statement, and keep intermediate results in tables.")
}
