//! Subqueries in expressions become joins where that costs less than running them.
//!
//! This module finds the subqueries and weighs the joins. The rules that make them are [`exists`](super::exists),
//! [`in_subquery`](super::in_subquery) and [`aggregate_subquery`](super::aggregate_subquery). Each takes the conditions that name
//! the row around out of the subquery, and joins what is left. A subquery stays if its rows depend on the row around in another way,
//! as below a LIMIT, or if it has further ones that run for each row.

use super::{aggregate_subquery, cost, descend, estimate, exists, holds_subquery, in_subquery, map_inputs, query};
use crate::{
    base::limits::PLAN_COPIED_NODES_MAX,
    sql::{
        expr::{Comparison, Expr},
        plan::{
            JoinKind, SubplanRuns,
            expressions::{any, change, columns, move_columns},
            logical::{BoundSubplan, Logical, with_plan_stack},
            statistics::Statistics,
        },
    },
};
use std::collections::BTreeSet;

/// Operators and expression nodes of all plans that are copied and planned to weigh a join against its subquery. Each join makes
/// the next one's left side larger, so this also bounds how much deeper a plan becomes.
const WEIGHED_NODES_MAX: usize = 5 * PLAN_COPIED_NODES_MAX;
/// Conditions of one filter after whose join the left side is estimated again, which means planning it.
const REESTIMATED_JOINS_MAX: usize = 8;
/// An uncorrelated subquery with more rows is joined: as a list it would be held in memory, and sent with every fragment.
const LIST_ROWS_MAX: f64 = 10_000.0;

/// A join that can take the place of a subquery.
pub struct Replacement {
    pub right: Logical,
    pub kind: JoinKind,
    pub condition: Vec<Expr>,
}

/// A subquery as an expression uses it.
#[derive(Clone, Copy)]
pub struct Subquery<'a> {
    pub subplan: &'a BoundSubplan,
    number: usize,
    slots: &'a [usize],
    keys: &'a [Expr],
    /// Columns of the rows around.
    pub width: usize,
}

/// Goes through a statement's plan, if it has one, and those of its subqueries.
pub fn rule(plan: Option<&mut Logical>, subplans: &mut [BoundSubplan], known: &dyn Statistics) {
    if !subplans.iter().any(|subplan| matches!(subplan.runs, SubplanRuns::PerRow | SubplanRuns::Once)) {
        return;
    }
    let (mut joined, mut budget) = (Vec::new(), WEIGHED_NODES_MAX);
    // Those within others come before them.
    for number in 0..subplans.len() {
        let plan = std::mem::replace(&mut subplans[number].plan, Logical::one_row());
        subplans[number].plan = Joining { subplans, known, joined: &mut joined, budget: &mut budget }.plan(plan, false);
    }
    let statement = plan.map(|plan| {
        let taken = std::mem::replace(plan, Logical::one_row());
        *plan = Joining { subplans, known, joined: &mut joined, budget: &mut budget }.plan(taken, false);
        &*plan
    });
    let mut still_run = BTreeSet::new();
    for plan in subplans.iter().map(|subplan| &subplan.plan).chain(statement) {
        plan.walk(&mut |part| {
            if let Expr::Correlated { number, .. } | Expr::Subplan { number, .. } = part {
                still_run.insert(*number);
            }
        });
    }
    for (number, slots) in joined.into_iter().filter(|(number, _)| !still_run.contains(number)) {
        for unused in slots.into_iter().chain([number]) {
            (subplans[unused].plan, subplans[unused].runs) = (Logical::one_row(), SubplanRuns::Never);
        }
    }
}

struct Joining<'a> {
    subplans: &'a [BoundSubplan],
    known: &'a dyn Statistics,
    /// Subqueries in whose place there is a join, with their slots.
    joined: &'a mut Vec<(usize, Vec<usize>)>,
    /// What is left of [`WEIGHED_NODES_MAX`].
    budget: &'a mut usize,
}

impl Joining<'_> {
    /// With `is_limited`, only the first rows of the plan may be read.
    fn plan(&mut self, plan: Logical, is_limited: bool) -> Logical {
        let limits_inputs = match plan {
            Logical::Limit { limit: Some(_), .. } => true,
            Logical::Aggregate { .. } => false,
            _ => is_limited,
        };
        match map_inputs(plan, &mut |input| self.plan(input, limits_inputs)) {
            Logical::Filter { input, predicate } => self.filtered(*input, predicate, is_limited),
            Logical::Join { left, right, kind: JoinKind::Inner, condition } => {
                let (with_subquery, condition) = condition.into_iter().partition(holds_subquery);
                self.filtered(
                    Logical::Join { left, right, kind: JoinKind::Inner, condition },
                    with_subquery,
                    is_limited,
                )
            }
            // A join would not keep an order.
            Logical::Project { input, mut expressions }
                if !is_limited && expressions.iter().any(holds_subquery) && !is_sorted(&input) =>
            {
                self.with_aggregates(*input, &mut expressions).projected(expressions)
            }
            plan => plan,
        }
    }

    /// The rows for which a condition holds. What needs no subquery is checked before.
    fn filtered(&mut self, input: Logical, predicate: Vec<Expr>, is_limited: bool) -> Logical {
        let may_join = |part: &Expr| holds_subquery(part) || !is_limited && in_subquery::operands(part).is_some();
        if !predicate.iter().any(may_join) {
            return input.filtered(predicate);
        }
        let (with_subquery, others): (Vec<Expr>, Vec<Expr>) = predicate.into_iter().partition(may_join);
        let mut plan = input.filtered(others);
        let (mut left, mut rows) = (Vec::new(), None);
        for (place, part) in with_subquery.into_iter().enumerate() {
            match with_plan_stack(|| self.semi_join(&plan, &mut rows, &part)) {
                None => left.push(part),
                Some(Replacement { right, kind, condition }) => {
                    plan = plan.joined(right, kind, condition);
                    rows = rows.filter(|_| place >= REESTIMATED_JOINS_MAX);
                }
            }
        }
        let (mut later, first): (Vec<Expr>, Vec<Expr>) = left.into_iter().partition(holds_subquery);
        let kept = columns(plan.types());
        let plan = self.with_aggregates(plan.filtered(first), &mut later).filtered(later);
        if plan.width() > kept.len() { plan.projected(kept) } else { plan }
    }

    /// A join in place of a whole condition, if there can be one and it costs less. `rows` keeps the estimate for the left side
    /// between calls.
    fn semi_join(&mut self, left: &Logical, rows: &mut Option<f64>, part: &Expr) -> Option<Replacement> {
        let (subquery, replacement) = match in_subquery::operands(part) {
            Some((operand, list)) => {
                let subquery = subquery_of(self.subplans, list, left, self.budget)?;
                (subquery, in_subquery::join(operand, subquery)?)
            }
            None => {
                let (tested, kind) = exists::tested(part)?;
                let subquery = subquery_of(self.subplans, tested, left, self.budget)?;
                (subquery, exists::join(subquery, kind)?)
            }
        };
        self.is_chosen(left, rows, subquery, &replacement).then_some(replacement)
    }

    /// A plan joined with the aggregates that subqueries in some expressions compute, which read them from there then.
    fn with_aggregates(&mut self, mut plan: Logical, expressions: &mut [Expr]) -> Logical {
        let (mut open, mut rows): (Vec<&mut Expr>, _) = (expressions.iter_mut().collect(), None);
        while let Some(part) = open.pop() {
            if !matches!(part, Expr::Correlated { .. }) {
                open.extend(part.children_mut());
                continue;
            }
            let chosen = with_plan_stack(|| {
                let subquery = subquery_of(self.subplans, part, &plan, self.budget)?;
                let (replacement, value) = aggregate_subquery::join(subquery)?;
                self.is_chosen(&plan, &mut rows, subquery, &replacement).then_some((replacement, value))
            });
            if let Some((Replacement { right, kind, condition }, value)) = chosen {
                (plan, *part) = (plan.joined(right, kind, condition), value);
            }
        }
        plan
    }

    /// Whether a join costs less than to run the subquery for the values that its keys have. Notes it if so.
    fn is_chosen(
        &mut self,
        left: &Logical,
        rows: &mut Option<f64>,
        subquery: Subquery<'_>,
        join: &Replacement,
    ) -> bool {
        let known = self.known;
        let is_key = |part: &Expr| match part {
            Expr::Compare { operator: Comparison::Equal, left, right } => {
                estimate::of_sides(left, right, subquery.width).is_some()
            }
            _ => false,
        };
        // Without an equality, a loop would have to hold all of the subquery's rows.
        if !join.condition.iter().any(is_key) {
            return false;
        }
        let (_, of_right) = query(join.right.clone(), known);
        let mut left_rows = || *rows.get_or_insert_with(|| query(left.clone(), known).1.rows);
        let is_cheaper = if subquery.subplan.runs == SubplanRuns::Once {
            // A list can be looked up in an index of a much larger table, which a semi join would read in full.
            of_right.rows > LIST_ROWS_MAX && left_rows() < of_right.rows * cost::LOOKUP_ELSEWHERE
        } else {
            let left_rows = left_rows();
            let (_, of_run) = query(subquery.subplan.plan.clone(), known);
            // A value that comes again is remembered.
            let different: f64 = subquery.keys.iter().map(|key| estimate::distinct(left, key, known)).product();
            of_right.cost + of_right.rows * cost::HASHED + left_rows * cost::PROBED
                < left_rows.min(different) * (of_run.cost + cost::RUN)
        };
        self.joined.extend(is_cheaper.then(|| (subquery.number, subquery.slots.to_vec())));
        is_cheaper
    }
}

/// The subquery that an expression over some rows is, unless it is volatile or too much has been weighed.
fn subquery_of<'a>(
    subplans: &'a [BoundSubplan],
    expr: &'a Expr,
    left: &Logical,
    budget: &mut usize,
) -> Option<Subquery<'a>> {
    let (number, slots, keys) = match expr {
        Expr::Correlated { number, slots, keys, .. } => (*number, &slots[..], &keys[..]),
        Expr::Subplan { number, .. } if subplans.get(*number)?.runs == SubplanRuns::Once => (*number, &[][..], &[][..]),
        _ => return None,
    };
    let subplan = subplans.get(number).filter(|subplan| !subplan.is_volatile && *budget > 0)?;
    *budget = budget.saturating_sub(left.size() + 2 * subplan.plan.size());
    Some(Subquery { subplan, number, slots, keys, width: left.width() })
}

fn is_sorted(plan: &Logical) -> bool {
    let mut is_sorted = false;
    plan.each_operator(&mut |operator| is_sorted |= matches!(operator, Logical::Sort { .. }));
    is_sorted
}

impl Subquery<'_> {
    /// Whether an expression within it names the row around. What runs for each row in there counts too: it may name the row, and
    /// would run for rows that meet none.
    pub fn names_row(&self, expr: &Expr) -> bool {
        any(expr, &|part| match part {
            Expr::Subplan { number, .. } => self.slots.contains(number),
            part => matches!(part, Expr::Correlated { .. }),
        })
    }

    /// A part of its plan without the conditions that name the row around, and those; `None` if something else names it.
    pub fn apart(&self, plan: Logical) -> Option<(Logical, Vec<Expr>)> {
        let names_row = |expr: &Expr| self.names_row(expr);
        let (rest, conditions) = pull(plan, &names_row);
        (!rest.any_expression(&names_row) && !conditions.iter().any(holds_subquery)).then_some((rest, conditions))
    }

    /// Rewrites an expression within it for the columns of a join.
    pub fn rebind(&self, expr: &mut Expr) {
        change(expr, &mut |part| match part {
            Expr::Column { position, .. } => *position += self.width,
            Expr::Subplan { number, .. } => {
                if let Some(place) = self.slots.iter().position(|slot| slot == number) {
                    *part = self.keys[place].clone();
                }
            }
            _ => {}
        });
    }
}

/// Takes the conditions that name the row around out of a plan, as conditions over its output.
fn pull(plan: Logical, names_row: &dyn Fn(&Expr) -> bool) -> (Logical, Vec<Expr>) {
    match plan {
        Logical::Filter { input, predicate } => {
            let (input, mut pulled) = descend(|| pull(*input, names_row));
            let (named, others) = predicate.into_iter().partition(names_row);
            pulled.extend::<Vec<Expr>>(named);
            (input.filtered(others), pulled)
        }
        Logical::Join { left, right, kind: JoinKind::Inner, condition } => {
            let (left, mut pulled) = descend(|| pull(*left, names_row));
            let (right, mut of_right) = descend(|| pull(*right, names_row));
            let width = left.width();
            of_right.iter_mut().for_each(|part| move_columns(part, &|place| place + width));
            let (named, condition): (Vec<Expr>, Vec<Expr>) = condition.into_iter().partition(names_row);
            pulled.extend(of_right.into_iter().chain(named));
            (Logical::Join { left: Box::new(left), right: Box::new(right), kind: JoinKind::Inner, condition }, pulled)
        }
        // Their output begins with the left side's columns, and has the right ones, if any, whatever the condition leaves.
        Logical::Join { left, right, kind: kind @ (JoinKind::Left | JoinKind::Semi | JoinKind::Anti), condition } => {
            let (left, pulled) = descend(|| pull(*left, names_row));
            (Logical::Join { left: Box::new(left), right, kind, condition }, pulled)
        }
        plan => (plan, Vec::new()),
    }
}
