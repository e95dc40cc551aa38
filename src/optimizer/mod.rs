//! Bound logical plans → physical plans, by rules.
//!
//! `import` names the columns of a bound plan by id (`tree`). The rules change that tree, one rule a file and each right on its own;
//! `Planner::optimized` gives their order. `lower` turns ids back into positions. Then [`mod@access`] chooses the key or index of each
//! scan, and [`physical`] places operators in fragments below exchanges. Rows come from [`estimate`]; nothing here reads data.
//!
//! Invariants: every rule keeps the rows of a plan and the columns that are visible above it. A volatile function is called once
//! for each row of the place where it was written. What a rule copies is bounded, so plans grow no faster than statements.

mod access;
mod aggregate_subquery;
mod barriers;
mod batched;
mod candidates;
mod conditions;
mod coordinator_calls;
mod correlated;
mod correlation;
mod cost;
mod current_time;
mod date_bounds;
mod dependent_groups;
mod dependent_join;
mod dependent_limit;
mod eager_aggregation;
mod equal_values;
mod equality;
pub mod estimate;
mod exists;
pub mod expression_index;
mod field_index;
mod fold;
mod for_each;
pub mod for_tests;
pub mod implication;
mod import;
mod in_subquery;
mod indexed_between;
mod indexed_expressions;
mod inverted;
mod join_order;
mod key_transfer;
mod key_value;
mod limit_through_join;
mod limit_through_union;
mod limits;
pub mod listed_keys;
mod lookup_keys;
mod lower;
mod narrowed_bounds;
mod never_true;
mod or_factors;
mod or_restrictions;
mod order;
pub mod parameters;
mod physical;
mod prefixes;
mod properties;
mod push_down;
pub mod row_bounds;
mod scalar_subquery;
mod scan_cost;
mod selectivity;
mod semi_to_inner;
mod series_length;
mod skip_scan;
mod subnets;
mod subquery_uses;
mod substitution;
mod system_estimates;
mod text_casts;
mod tree;
mod unions;
mod unnest;
mod unnest_lateral;
mod unsampled;
mod unused_joins;
mod work;
mod zoned_bounds;

use crate::base::{fiber, types::DataType};
use crate::sql::{
    expr::{Context, Expr},
    plan::{
        Gather, Node, Subplan,
        estimate::Estimate,
        expressions::{any, column},
        logical::{BoundSubplan, Logical},
        statistics::Statistics,
    },
};
use estimate::{Estimator, Rows};
use tree::{Id, Operator, Plan};
use work::Work;

pub use access::{Access, Wanted, access};
pub use correlated::holds_one as holds_subquery;
pub use cost::POINT as POINT_COST;
pub use physical::narrowed;
pub use push_down::refuses_nulls;

/// A plan after all rules, with the rows that are expected of its operators.
pub struct Optimized {
    plan: Logical,
    expected: Rows,
}

impl std::ops::Deref for Optimized {
    type Target = Logical;

    fn deref(&self) -> &Logical {
        &self.plan
    }
}

/// The physical plan of a query, to be run by a coordinator.
pub fn query(plan: Logical, statistics: &dyn Statistics) -> (Node, Estimate) {
    here(logical(plan, statistics), statistics)
}

/// The physical plans of a statement's subqueries, after those that are better joined have become part of its plan, if it has one.
pub fn subplans(
    mut statement: Option<&mut Logical>,
    mut subplans: Vec<BoundSubplan>,
    statistics: &dyn Statistics,
) -> Vec<Subplan> {
    unnest::rule(statement.as_deref_mut(), &mut subplans, statistics);
    let uses = subquery_uses::rule(statement, &mut subplans, statistics);
    let planned = |(number, BoundSubplan { plan, kind, runs, is_volatile }): (usize, BoundSubplan)| {
        let used = uses.get(&number).filter(|used| batched::is_candidate(&plan, Some(kind), used));
        let candidate = used.map(|used| (plan.copy(), used));
        let (plan, estimate) = query(plan, statistics);
        statistics.note_subplan_rows(number, estimate.rows);
        let batched =
            candidate.and_then(|(copy, used)| batched::plan(copy, Some(kind), used, (&plan, &estimate), statistics));
        Subplan { plan, kind, runs, is_volatile, estimate, batched }
    };
    subplans.into_iter().enumerate().map(planned).collect()
}

/// Applies all rules.
pub fn logical(plan: Logical, statistics: &dyn Statistics) -> Optimized {
    let mut planner = Planner::new(statistics);
    let (plan, output) = import::import(plan, &mut planner);
    planner.optimized(plan, &output)
}

/// The physical plan, with its rows on the coordinator.
pub fn here(optimized: Optimized, statistics: &dyn Statistics) -> (Node, Estimate) {
    physical::planned(optimized.plan, optimized.expected, statistics)
}

/// The fragment of an UPDATE or DELETE, if the plan is a scan.
pub fn fragment_of_rows(optimized: Optimized, statistics: &dyn Statistics) -> Option<(Gather, Estimate)> {
    physical::fragment_of_rows(optimized.plan, statistics)
}

/// Whether the rows of a scan for which a condition holds are best read through several indexes, which no one fragment does.
pub fn unites_indexes(
    scan: &Logical,
    condition: &[Expr],
    given: &parameters::Given,
    statistics: &dyn Statistics,
) -> bool {
    if !condition.iter().any(|part| any(part, &|part| matches!(part, Expr::Or(_)))) {
        return false;
    }
    let mut plan = scan.clone().filtered(condition.to_vec());
    parameters::substitute(&mut plan, given);
    let Logical::Scan { table, columns, filter, .. } = logical(plan, statistics).plan else { return false };
    !access(&table, &columns, filter, Wanted::default(), statistics).union.is_empty()
}

/// Whether the conditions of a plan fix a unique key.
pub fn finds_one_row(plan: &Logical, statistics: &dyn Statistics) -> bool {
    let (mut plan, _) = import::import(plan.copy(), &mut Planner::new(statistics));
    text_casts::rule(&mut plan);
    properties::is_unique(&plan, &Default::default(), statistics)
}

/// An expression with its constant parts computed.
pub fn folded(mut expr: Expr) -> Expr {
    fold::one(&mut expr, &Context::default());
    expr
}

/// What the rules share while they work on one plan.
struct Planner<'a> {
    known: &'a dyn Statistics,
    /// By id.
    types: Vec<DataType>,
}

impl<'a> Planner<'a> {
    fn new(known: &'a dyn Statistics) -> Planner<'a> {
        Planner { known, types: Vec::new() }
    }

    fn optimized(&mut self, mut whole: Plan, output: &[Id]) -> Optimized {
        let plan = &mut whole;
        indexed_between::rule(plan);
        fold::rule(plan);
        date_bounds::rule(plan);
        text_casts::rule(plan);
        unnest_lateral::rule(plan, self);
        or_factors::rule(plan);
        correlated::rule(plan, self);
        never_true::rule(plan, self);
        push_down::rule(plan);
        never_true::in_unions(plan, self);
        if plan.operators().any(|plan| matches!(plan.operator, Operator::Join { .. })) {
            barriers::remove_unneeded(plan);
            unused_joins::rule(plan, output, self.known);
            or_restrictions::rule(plan);
            key_transfer::rule(plan, self);
            semi_to_inner::rule(plan, self.known);
            join_order::rule(plan, self);
            push_down::rule(plan);
            limit_through_join::below_groups(plan, self.known);
            eager_aggregation::rule(plan, self);
        }
        if plan.operators().any(|plan| matches!(plan.operator, Operator::Limit { .. })) {
            limits::rule(plan);
            limit_through_join::rule(plan);
            limit_through_union::rule(plan);
        }
        coordinator_calls::rule(plan, self);
        barriers::remove_all(plan);
        Estimator::new(self.known).annotate(plan);
        let (plan, expected) = lower::lower(whole, output, self);
        Optimized { plan, expected }
    }

    /// What is expected of a plan once it is optimized and placed.
    fn expected(&mut self, plan: Plan, output: &[Id]) -> (Estimate, Work) {
        let (node, estimate) = here(self.optimized(plan, output), self.known);
        let work = Work::of(&node, &estimate);
        (estimate, work)
    }

    fn new_id(&mut self, data_type: DataType) -> Id {
        self.types.push(data_type);
        self.types.len() - 1
    }

    fn new_ids(&mut self, types: impl IntoIterator<Item = DataType>) -> Vec<Id> {
        types.into_iter().map(|data_type| self.new_id(data_type)).collect()
    }

    fn column(&self, id: Id) -> Expr {
        column(id, self.types[id])
    }

    /// The column that an expression is, unless it gives that column another type modifier or collation.
    fn id_of(&self, expr: &Expr) -> Option<Id> {
        match expr {
            Expr::Column { position, data_type } if self.types[*position] == *data_type => Some(*position),
            _ => None,
        }
    }

    /// A plan of the same rows with new ids, and the ids that these columns have in it.
    fn copy(&mut self, plan: &Plan, columns: &[Id]) -> (Plan, Vec<Id>) {
        let (copy, _) = lower::lower(plan.duplicate(), columns, self);
        import::import(copy, self)
    }
}

/// One step of a recursion over a plan.
fn descend<T>(step: impl FnOnce() -> T) -> T {
    fiber::charge(200);
    fiber::recurse(step)
}
