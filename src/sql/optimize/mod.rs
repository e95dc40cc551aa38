//! Bound logical plans → physical plans, by rules.
//!
//! One rule a file, each from plan to plan and right on its own; [`logical`] gives their order. [`mod@access`] chooses the
//! key or index of each scan, [`physical`] places operators in fragments below exchanges. Costs come from
//! [`estimate`]; nothing here reads data.
//!
//! Invariants: every rule keeps the rows, the columns and their order that a plan puts out. A volatile function is called once
//! for each row of the place where it was written. What a rule copies is bounded, so plans grow no faster than statements.

mod access;
mod aggregate_subquery;
mod candidates;
mod coordinator_calls;
mod correlated;
mod cost;
pub mod estimate;
mod exists;
pub(crate) mod expression_index;
mod field_index;
mod fold;
pub(crate) mod implication;
mod in_subquery;
mod join_order;
mod key_value;
mod limit_through_join;
mod limits;
mod merge_projects;
mod never_true;
mod or_factors;
mod or_restrictions;
mod order;
mod outer_join_order;
mod physical;
mod prune;
mod push_down;
pub(crate) mod row_bounds;
mod selectivity;
mod substitution;
mod unnest;
mod unnest_lateral;

use super::{
    expr::{Context, Expr},
    plan::{Node, estimate::Estimate, logical::Logical, statistics::Statistics},
};
use crate::base::fiber;

pub use access::{Access, Wanted, access};
pub use correlated::holds_one as holds_subquery;
pub use cost::POINT as POINT_COST;

pub use physical::{fragment_of_rows, here, narrowed};
pub use unnest::rule as join_existence;

/// The physical plan of a query, to be run by a coordinator.
pub fn query(plan: Logical, statistics: &dyn Statistics) -> (Node, Estimate) {
    physical::here(logical(plan, statistics), statistics)
}

/// An expression with its constant parts computed.
pub fn folded(mut expr: Expr) -> Expr {
    fold::one(&mut expr, &Context::default());
    expr
}

/// All rules that keep a plan logical.
pub fn logical(plan: Logical, statistics: &dyn Statistics) -> Logical {
    let plan = fold::rule(plan);
    let plan = unnest_lateral::rule(plan);
    let plan = or_factors::rule(plan);
    let plan = correlated::rule(plan);
    let plan = never_true::rule(plan);
    let plan = merge_projects::rule(plan);
    let plan = push_down::rule(plan);
    let plan = or_restrictions::rule(plan);
    let plan = outer_join_order::rule(plan, statistics);
    let plan = join_order::rule(plan, statistics);
    let plan = push_down::rule(plan);
    let plan = prune::rule(plan);
    let plan = merge_projects::rule(plan);
    let plan = limits::rule(plan);
    let plan = limit_through_join::rule(plan);
    coordinator_calls::rule(plan)
}

/// One step of a recursion over a plan.
fn descend<T>(step: impl FnOnce() -> T) -> T {
    fiber::charge(200);
    fiber::recurse(step)
}

/// The direct inputs of a plan, each changed.
fn map_inputs(plan: Logical, change: &mut dyn FnMut(Logical) -> Logical) -> Logical {
    let mut change = |input: Logical| descend(|| change(input));
    let mut each = |input: Box<Logical>| Box::new(change(*input));
    match plan {
        Logical::Scan { .. } | Logical::Virtual { .. } | Logical::Values { .. } | Logical::Generate { .. } => plan,
        Logical::Filter { input, predicate } => Logical::Filter { input: each(input), predicate },
        Logical::Project { input, expressions } => Logical::Project { input: each(input), expressions },
        Logical::Aggregate { input, groups, aggregates } => {
            Logical::Aggregate { input: each(input), groups, aggregates }
        }
        Logical::Sort { input, keys } => Logical::Sort { input: each(input), keys },
        Logical::Limit { input, limit, offset } => Logical::Limit { input: each(input), limit, offset },
        Logical::Distinct { input } => Logical::Distinct { input: each(input) },
        Logical::Join { left, right, kind, condition } => {
            let left = each(left);
            Logical::Join { left, right: each(right), kind, condition }
        }
        Logical::Sequential { input, operation } => Logical::Sequential { input: each(input), operation },
        Logical::Nested { outer, inner, nesting } => {
            let outer = each(outer);
            Logical::Nested { outer, inner: each(inner), nesting }
        }
        Logical::Append { inputs } => Logical::Append { inputs: inputs.into_iter().map(change).collect() },
    }
}
