//! `[NOT] EXISTS (SELECT …)` over columns of the row around it becomes a semi or anti join, where that costs less than running
//! the subquery for each row.
//!
//! The conditions that name the row around are taken out of the subquery and join what is left of it. At least one must be an
//! equality, so that rows meet by hash: a loop would have to hold all of the subquery's rows. What a subquery puts out does not
//! matter to EXISTS, and is not computed.
//!
//! Absent: subqueries whose rows depend on the row around in another way, as below an aggregate or a LIMIT, or that have further
//! ones which run for each row. They stay what they are, for [`correlated`](super::correlated). A LIMIT above is not known here:
//! the subquery may have cost less for the few rows that it needs.

use super::{cost, descend, estimate, fold, holds_subquery, map_inputs, query};
use crate::base::limits::PLAN_COPIED_NODES_MAX;
use crate::sql::{
    expr::{Comparison, Expr},
    plan::{
        JoinKind, SubplanKind, SubplanRuns,
        expressions::{any, change, move_columns},
        logical::{BoundSubplan, Logical, with_plan_stack},
        statistics::Statistics,
    },
};
use std::collections::BTreeSet;

/// Operators and expression nodes of all plans that are copied and planned to weigh a join against its subquery. Each join makes
/// the next one's left side larger, so this also bounds how much deeper a plan becomes.
const WEIGHED_NODES_MAX: usize = 5 * PLAN_COPIED_NODES_MAX;
/// Conditions of one filter after whose join the left side is estimated again, which means planning it.
const REESTIMATED_JOINS_MAX: usize = 8;

/// Goes through a statement's plan, if it has one, and those of its subqueries.
pub fn rule(plan: Option<&mut Logical>, subplans: &mut [BoundSubplan], known: &dyn Statistics) {
    if !subplans.iter().any(|subplan| subplan.runs == SubplanRuns::PerRow && subplan.kind == SubplanKind::Exists) {
        return;
    }
    let (mut joined, mut budget) = (Vec::new(), WEIGHED_NODES_MAX);
    // Those within others come before them.
    for number in 0..subplans.len() {
        let plan = std::mem::replace(&mut subplans[number].plan, Logical::one_row());
        subplans[number].plan = Joining { subplans, known, joined: &mut joined, budget: &mut budget }.plan(plan);
    }
    let statement = plan.map(|plan| {
        let taken = std::mem::replace(plan, Logical::one_row());
        *plan = Joining { subplans, known, joined: &mut joined, budget: &mut budget }.plan(taken);
        &*plan
    });
    let mut still_run = BTreeSet::new();
    for plan in subplans.iter().map(|subplan| &subplan.plan).chain(statement) {
        plan.walk(&mut |part| {
            if let Expr::Correlated { number, .. } = part {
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
    fn plan(&mut self, plan: Logical) -> Logical {
        match map_inputs(plan, &mut |input| self.plan(input)) {
            Logical::Filter { input, predicate } => self.filtered(*input, predicate),
            Logical::Join { left, right, kind: JoinKind::Inner, condition } => {
                let (with_subquery, condition) = condition.into_iter().partition(holds_subquery);
                self.filtered(Logical::Join { left, right, kind: JoinKind::Inner, condition }, with_subquery)
            }
            plan => plan,
        }
    }

    /// The rows for which a condition holds. What needs no subquery is checked before.
    fn filtered(&mut self, input: Logical, predicate: Vec<Expr>) -> Logical {
        let (with_subquery, others): (Vec<Expr>, Vec<Expr>) = predicate.into_iter().partition(holds_subquery);
        let mut plan = input.filtered(others);
        let (mut left, mut rows) = (Vec::new(), None);
        for (place, part) in with_subquery.into_iter().enumerate() {
            match with_plan_stack(|| self.join(&plan, &mut rows, &part)) {
                None => left.push(part),
                Some((right, kind, condition)) => {
                    plan = Logical::Join { left: Box::new(plan), right: Box::new(right), kind, condition };
                    rows = rows.filter(|_| place >= REESTIMATED_JOINS_MAX);
                }
            }
        }
        plan.filtered(left)
    }

    /// The right side, kind and condition of a join in place of a subquery, if there can be one and it costs less. `rows`
    /// keeps the estimate for the left side between calls.
    fn join(&mut self, left: &Logical, rows: &mut Option<f64>, part: &Expr) -> Option<(Logical, JoinKind, Vec<Expr>)> {
        let (Expr::Correlated { number, slots, keys, .. }, kind) = existence(part)? else { return None };
        let subplan = self.subplans.get(*number)?;
        if subplan.kind != SubplanKind::Exists || subplan.is_volatile || *self.budget == 0 {
            return None;
        }
        *self.budget = self.budget.saturating_sub(left.size() + 2 * subplan.plan.size());
        // What runs for each row in there would run for rows that meet none here, too.
        let names_row = |expr: &Expr| {
            any(expr, &|part| match part {
                Expr::Subplan { number, .. } => slots.contains(number),
                part => matches!(part, Expr::Correlated { .. }),
            })
        };
        let (right, mut condition) = pull(rows_of(fold::rule(subplan.plan.clone()))?, &names_row);
        if right.any_expression(&names_row) || condition.iter().any(holds_subquery) {
            return None;
        }
        let width = left.width();
        for part in &mut condition {
            change(part, &mut |part| match part {
                Expr::Column { position, .. } => *position += width,
                Expr::Subplan { number, .. } => {
                    if let Some(place) = slots.iter().position(|slot| slot == number) {
                        *part = keys[place].clone();
                    }
                }
                _ => {}
            });
        }
        let is_key = |part: &Expr| match part {
            Expr::Compare { operator: Comparison::Equal, left, right } => {
                estimate::of_sides(left, right, width).is_some()
            }
            _ => false,
        };
        if !condition.iter().any(is_key) || self.costs_more(left, rows, &right, keys, subplan) {
            return None;
        }
        self.joined.push((*number, slots.clone()));
        Some((right, kind, condition))
    }

    /// Whether to join costs more than to run the subquery for the values that its keys have.
    fn costs_more(
        &self,
        left: &Logical,
        rows: &mut Option<f64>,
        right: &Logical,
        keys: &[Expr],
        subplan: &BoundSubplan,
    ) -> bool {
        let known = self.known;
        let left_rows = *rows.get_or_insert_with(|| query(left.clone(), known).1.rows);
        let (_, of_right) = query(right.clone(), known);
        let (_, of_run) = query(subplan.plan.clone(), known);
        // A value that comes again is remembered.
        let different: f64 = keys.iter().map(|key| estimate::distinct(left, key, known)).product();
        let runs = left_rows.min(different);
        of_right.cost + of_right.rows * cost::HASHED + left_rows * cost::PROBED >= runs * of_run.cost
    }
}

/// The subquery that a condition asks about, and how it would be joined if that is by EXISTS.
fn existence(part: &Expr) -> Option<(&Expr, JoinKind)> {
    match part {
        Expr::Correlated { .. } => Some((part, JoinKind::Semi)),
        Expr::Not(part) if matches!(**part, Expr::Correlated { .. }) => Some((part, JoinKind::Anti)),
        _ => None,
    }
}

/// What has a row if and only if the query has one, without what it makes of its rows; nothing if it may leave out all of them.
fn rows_of(mut plan: Logical) -> Option<Logical> {
    loop {
        plan = match plan {
            Logical::Project { input, .. } | Logical::Sort { input, .. } | Logical::Distinct { input } => *input,
            Logical::Limit { input, limit: Some(limit), offset: None } => {
                (1.0..f64::INFINITY).contains(&estimate::literal_count(Some(&limit))).then_some(*input)?
            }
            plan => return Some(plan),
        };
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
