//! Subqueries become joins where that costs less than running them.
//!
//! This module finds the subqueries and weighs the joins. The rules that make them are [`exists`],
//! [`in_subquery`], [`scalar_subquery`] and
//! [`aggregate_subquery`]. A subquery stays if [`correlation`](super::correlation) cannot take the outer
//! row out of it; it then runs for batches of outer values ([`batched`](super::batched)), or once for each.

use super::{
    Planner, aggregate_subquery,
    correlation::Correlation,
    cost, descend,
    equality::sides,
    estimate::Estimator,
    exists, fold, holds_subquery,
    import::import,
    in_subquery,
    lower::lower,
    physical::sum_of_limits,
    properties::cannot_fail,
    scalar_subquery, scan_cost,
    tree::{Id, Operator, Plan},
};
use crate::{
    base::limits::PLAN_COPIED_NODES_MAX,
    sql::{
        expr::{Expr, functions::subquery::needed_by},
        plan::{
            JoinKind, SortKey, SubplanKind, SubplanRuns,
            expressions::{calls_volatile, columns_of, is_volatile},
            logical::{BoundSubplan, Logical, with_plan_stack},
            statistics::Statistics,
        },
    },
};
use std::collections::BTreeSet;

/// An uncorrelated IN subquery with more rows is joined: as a list it would be held in memory and sent with every fragment, and the
/// rest of the plan would be chosen for a short one.
const LIST_ROWS_MAX: f64 = 100.0;

/// A join that can take the place of a subquery.
pub struct Replacement {
    pub right: Plan,
    pub kind: JoinKind,
    pub condition: Vec<Expr>,
}

/// A subquery as an expression uses it, with ids of the plan around it.
pub struct Subquery<'a> {
    pub kind: SubplanKind,
    pub plan: Plan,
    /// Its first column.
    pub value: Option<Expr>,
    pub correlation: Correlation<'a>,
}

/// Goes through a statement's plan, if it has one, and those of its subqueries.
pub fn rule(mut statement: Option<&mut Logical>, subplans: &mut [BoundSubplan], known: &dyn Statistics) {
    if subplans.iter().all(|subplan| subplan.runs == SubplanRuns::Never) {
        return;
    }
    let (mut joined, mut budget) = (Vec::new(), PLAN_COPIED_NODES_MAX);
    let mut unnested = |plan: Logical, subplans: &[BoundSubplan]| {
        let mut planner = Planner::new(known);
        let (mut plan, output) = import(plan, &mut planner);
        fold::rule(&mut plan);
        Joining { subplans, planner: &mut planner, joined: &mut joined, budget: &mut budget }
            .plan(&mut plan, false, None);
        lower(plan, &output, &planner).0
    };
    // Those within others come before them.
    for number in 0..subplans.len() {
        let plan = std::mem::replace(&mut subplans[number].plan, Logical::one_row());
        subplans[number].plan = unnested(plan, subplans);
    }
    if let Some(plan) = statement.as_deref_mut() {
        *plan = unnested(std::mem::replace(plan, Logical::one_row()), subplans);
    }
    // The outer ones come first, so that a subquery which only a joined one ran is not run either.
    let mut still_run = BTreeSet::new();
    statement.into_iter().for_each(|plan| add_run(plan, &mut still_run));
    for number in (0..subplans.len()).rev() {
        match joined.iter().find(|(own, _)| *own == number).filter(|_| !still_run.contains(&number)) {
            None => add_run(&subplans[number].plan, &mut still_run),
            Some((_, slots)) => {
                for &unused in slots.iter().chain([&number]) {
                    (subplans[unused].plan, subplans[unused].runs) = (Logical::one_row(), SubplanRuns::Never);
                }
            }
        }
    }
}

fn add_run(plan: &Logical, numbers: &mut BTreeSet<usize>) {
    plan.walk(&mut |part| {
        if let Expr::Correlated { number, .. } | Expr::Subplan { number, .. } = part {
            numbers.insert(*number);
        }
        numbers.extend(needed_by(part));
    });
}

/// The rows that a limit takes.
#[derive(Clone)]
struct First {
    count: Expr,
    keys: Vec<SortKey>,
}

impl First {
    /// Those of the input of an operator.
    fn below(operator: &Operator, above: Option<&First>) -> Option<First> {
        match operator {
            Operator::Limit { limit, offset } => {
                Some(First { count: sum_of_limits(limit.as_ref(), offset.as_ref())?, keys: Vec::new() })
            }
            Operator::Sort(keys) => above.map(|above| First { count: above.count.clone(), keys: keys.clone() }),
            Operator::Compute(_) | Operator::Filter(_) => above.cloned(),
            _ => None,
        }
    }
}

struct Joining<'a, 'k> {
    subplans: &'a [BoundSubplan],
    planner: &'a mut Planner<'k>,
    /// Subqueries in whose place there is a join, with their slots.
    joined: &'a mut Vec<(usize, Vec<usize>)>,
    /// Nodes that may still be copied and planned to weigh a join. Each join makes the next one's left side larger, so this also
    /// bounds how much deeper a plan becomes.
    budget: &'a mut usize,
}

impl Joining<'_, '_> {
    /// With `is_limited`, only the first rows of the plan may be read. `first` tells which, if that is known.
    fn plan(&mut self, plan: &mut Plan, is_limited: bool, first: Option<&First>) {
        let known = self.planner.known;
        let limits_inputs = match &plan.operator {
            Operator::Limit { limit: Some(_), .. } => true,
            // It reads all its rows, unless an index has the order.
            Operator::Sort(keys) => {
                is_limited && plan.operators().any(|scan| scan_cost::in_order(scan, keys, 1.0, known).is_some())
            }
            Operator::Aggregate { .. } => false,
            _ => is_limited,
        };
        let of_inputs = First::below(&plan.operator, first).filter(|_| limits_inputs);
        plan.inputs.iter_mut().for_each(|input| descend(|| self.plan(input, limits_inputs, of_inputs.as_ref())));
        // A join would not keep an order.
        let is_sorted = |plan: &Plan| plan.operators().any(|plan| matches!(plan.operator, Operator::Sort(_)));
        if let Some(first) = first.filter(|_| matches!(plan.operator, Operator::Filter(_)) && !is_sorted(plan)) {
            with_plan_stack(|| self.join_long_list(plan, first));
        }
        let may_join = |part: &Expr| holds_subquery(part) || !is_limited && in_subquery::operands(part).is_some();
        match &mut plan.operator {
            Operator::Filter(list) | Operator::Join { kind: JoinKind::Inner, condition: list } => {
                let with_subquery: Vec<Expr> = list.extract_if(.., |part| may_join(part)).collect();
                if !with_subquery.is_empty() {
                    with_plan_stack(|| self.filter(plan, with_subquery));
                }
            }
            Operator::Compute(expressions)
                if !is_limited && expressions.iter().any(holds_subquery) && !is_sorted(&plan.inputs[0]) =>
            {
                with_plan_stack(|| self.join_values(&mut plan.inputs[0], expressions));
            }
            Operator::Lateral(lateral) if !is_limited && !lateral.is_gate => {
                if let Some(joined) = with_plan_stack(|| self.lateral(plan)) {
                    *plan = joined;
                }
            }
            _ => {}
        }
    }

    /// Joins one uncorrelated IN subquery of a filter, if the first rows of that join cost less than the subquery's list.
    fn join_long_list(&mut self, plan: &mut Plan, first: &First) -> Option<()> {
        let Operator::Filter(list) = &plan.operator else { return None };
        let is_list =
            |part: &Expr| matches!(in_subquery::operands(part), Some((_, Expr::Subplan { .. }, JoinKind::Semi)));
        let places: Vec<usize> = (0..list.len()).filter(|&place| is_list(&list[place])).collect();
        if places.is_empty() || list.iter().any(calls_volatile) {
            return None;
        }
        let read: BTreeSet<Id> = first.keys.iter().flat_map(|key| columns_of(&key.expression)).collect();
        read.is_subset(&plan.defined()).then_some(())?;
        let (number, joined) = places.into_iter().find_map(|place| {
            let mut others = list.clone();
            let part = others.remove(place);
            let (value, tested, kind) = in_subquery::operands(&part).filter(|(value, ..)| !holds_subquery(value))?;
            let (number, subquery) = (use_of(tested)?.0, self.subquery(tested, plan)?);
            let join = in_subquery::join(value, subquery, kind, self.planner).filter(has_key)?;
            let (_, of_list) = super::query(self.subplans[number].plan.clone(), self.planner.known);
            (of_list.rows > LIST_ROWS_MAX).then_some(())?;
            let joined = plan.inputs[0].clone().joined(join.right, kind, join.condition).filtered(others);
            let limited = joined.clone().first_rows(first.keys.clone(), first.count.clone());
            let (estimate, _) = self.planner.expected(limited, &Vec::from_iter(read.iter().copied()));
            (cost::LOOKUP_MARGIN * estimate.cost < of_list.cost).then_some((number, joined))
        })?;
        self.joined.push((number, Vec::new()));
        *plan = joined;
        Some(())
    }

    /// Puts conditions with subqueries on a plan.
    fn filter(&mut self, plan: &mut Plan, conditions: Vec<Expr>) {
        let mut left = Vec::new();
        for part in conditions {
            match self.semi_join(plan, &part) {
                None => left.push(part),
                Some(join) => plan.replace(|plan| plan.joined(join.right, join.kind, join.condition)),
            }
        }
        let (mut later, first): (Vec<Expr>, Vec<Expr>) = left.into_iter().partition(holds_subquery);
        plan.replace(|plan| plan.filtered(first));
        self.join_values(plan, &mut later);
        plan.replace(|plan| plan.filtered(later));
    }

    /// A join in place of a whole condition, if there can be one and it costs less.
    fn semi_join(&mut self, left: &Plan, part: &Expr) -> Option<Replacement> {
        let (tested, join) = match in_subquery::operands(part) {
            Some((value, list, kind)) => {
                let subquery = self.subquery(list, left)?;
                (list, in_subquery::join(value, subquery, kind, self.planner)?)
            }
            None => {
                let (tested, kind) = exists::tested(part)?;
                let subquery = self.subquery(tested, left)?;
                (tested, exists::join(subquery, kind, self.planner)?)
            }
        };
        self.is_chosen(left, tested, &join, &[]).then_some(join)
    }

    /// Joins a plan with what the subqueries in some expressions read, and puts their values over the join in their place.
    fn join_values(&mut self, plan: &mut Plan, expressions: &mut [Expr]) {
        let mut open: Vec<(&mut Expr, bool)> = expressions.iter_mut().rev().map(|expr| (expr, false)).collect();
        while let Some((part, is_guarded)) = open.pop() {
            if !matches!(part, Expr::Correlated { .. }) {
                let is_guarded = is_guarded || part.controls_evaluation();
                open.extend(part.children_mut().into_iter().rev().map(|child| (child, is_guarded)));
            } else if let Some((join, value)) = self.value_join(plan, part, is_guarded) {
                plan.replace(|plan| plan.joined(join.right, join.kind, join.condition));
                *part = value;
            }
        }
    }

    /// With `is_guarded`, the subquery is in a branch that only some rows reach.
    fn value_join(&mut self, left: &Plan, part: &Expr, is_guarded: bool) -> Option<(Replacement, Expr)> {
        let subquery = self.subquery(part, left)?;
        let (join, value) = match subquery.kind {
            SubplanKind::Exists => exists::marked(subquery, self.planner)?,
            SubplanKind::Scalar if aggregate_subquery::is_one(&subquery.plan) => {
                aggregate_subquery::join(left, subquery, self.planner)?
            }
            SubplanKind::Scalar => scalar_subquery::join(subquery, self.planner)?,
            _ => return None,
        };
        let is_safe = !is_guarded || join.condition.iter().chain(join.right.expressions()).all(cannot_fail);
        let read: Vec<Id> = columns_of(&value).into_iter().collect();
        (is_safe && self.is_chosen(left, part, &join, &read)).then_some((join, value))
    }

    /// A join in place of a dependent join with an aggregate, if there can be one and it costs less.
    fn lateral(&mut self, plan: &Plan) -> Option<Plan> {
        let (Operator::Lateral(lateral), [outer, inner]) = (&plan.operator, &plan.inputs[..]) else { return None };
        let has_groups = |plan: &Plan| matches!(plan.operator, Operator::Aggregate { .. } | Operator::Distinct);
        if *self.budget == 0 || !inner.operators().any(has_groups) || inner.expressions().any(is_volatile) {
            return None;
        }
        *self.budget = self.budget.saturating_sub(2 * plan.size());
        let correlation = Correlation { slots: &lateral.slots, keys: &lateral.keys };
        let mut core = inner.below_computes().clone();
        let ids = core.ids.clone();
        let (join, results) = if aggregate_subquery::is_one(inner) {
            aggregate_subquery::grouped(outer, core, correlation, self.planner)?
        } else {
            let condition = correlation.rebound(correlation.pull_all(&mut core, self.planner)?);
            (!lateral.is_left).then_some((Replacement { right: core, kind: JoinKind::Inner, condition }, Vec::new()))?
        };
        let of_run = self.planner.expected(inner.below_computes().clone(), &ids).0.cost;
        if !self.is_cheaper(outer, &join, &join.right.ids, correlation.keys, of_run) {
            return None;
        }
        let mut joined = outer.clone().joined(join.right, join.kind, join.condition);
        if !results.is_empty() {
            joined = joined.computed(ids, results);
        }
        let mut whole = inner.clone();
        let mut below = &mut whole;
        while matches!(below.operator, Operator::Compute(_)) {
            below.operator.expressions_mut().into_iter().for_each(|expr| correlation.rebind(expr));
            below = &mut below.inputs[0];
        }
        *below = joined;
        Some(whole)
    }

    /// The subquery that an expression over some rows is, unless it is volatile or too much has been weighed.
    fn subquery<'e>(&mut self, expr: &'e Expr, left: &Plan) -> Option<Subquery<'e>> {
        let (number, correlation) = use_of(expr)?;
        let subplan = self.subplans.get(number).filter(|subplan| !subplan.is_volatile && *self.budget > 0)?;
        if matches!(expr, Expr::Subplan { .. }) && !matches!(subplan.runs, SubplanRuns::Once | SubplanRuns::WhenNeeded)
        {
            return None;
        }
        let (plan, output) = import(subplan.plan.clone(), self.planner);
        *self.budget = self.budget.saturating_sub(2 * (left.size() + plan.size()));
        let value = output.first().map(|&id| self.planner.column(id));
        Some(Subquery { kind: subplan.kind, plan, value, correlation })
    }

    /// Whether a join, of which the columns `read` are read, is better than the subquery `expr`. Notes it if so.
    fn is_chosen(&mut self, left: &Plan, expr: &Expr, join: &Replacement, read: &[Id]) -> bool {
        let Some((number, correlation)) = use_of(expr) else { return false };
        let subplan = &self.subplans[number];
        let (_, of_run) = super::query(subplan.plan.clone(), self.planner.known);
        let is_better = match subplan.runs {
            SubplanRuns::Once | SubplanRuns::WhenNeeded => of_run.rows > LIST_ROWS_MAX && has_key(join),
            _ => self.is_cheaper(left, join, read, correlation.keys, of_run.cost),
        };
        self.joined.extend(is_better.then(|| (number, correlation.slots.to_vec())));
        is_better
    }

    /// Whether a join costs less than one run for each combination of values that some keys have.
    fn is_cheaper(&mut self, left: &Plan, join: &Replacement, read: &[Id], keys: &[Expr], of_run: f64) -> bool {
        if !has_key(join) {
            return false;
        }
        let named: Vec<Id> = keys.iter().flat_map(columns_of).collect();
        let (mut alone, mut estimator) = (left.clone(), Estimator::new(self.planner.known));
        estimator.annotate(&mut alone);
        let different: f64 = keys.iter().map(|key| estimator.distinct(key)).product();
        let (outer, alone) = self.planner.expected(alone, &named);
        let joined = left.clone().joined(join.right.clone(), join.kind, join.condition.clone());
        let (_, joined) = self.planner.expected(joined, &[named.as_slice(), read].concat());
        let scans = join.right.operators().filter(|plan| plan.inputs.is_empty()).count() as f64;
        // A long scan in each run counts in full: those runs cost far more if the outer rows are underestimated.
        joined.total < alone.total + outer.rows.min(different) * (of_run + scans * cost::RUN)
    }
}

/// The subplan that an expression is the value of.
fn use_of(expr: &Expr) -> Option<(usize, Correlation<'_>)> {
    match expr {
        Expr::Correlated { number, slots, keys, .. } => Some((*number, Correlation { slots, keys })),
        Expr::Subplan { number, .. } => Some((*number, Correlation { slots: &[], keys: &[] })),
        _ => None,
    }
}

/// Without an equality, a loop would have to hold all of the subquery's rows.
fn has_key(join: &Replacement) -> bool {
    let right = join.right.defined();
    join.condition.iter().any(|part| sides(part, &right).is_some())
}
