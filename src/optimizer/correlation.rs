//! Takes the conditions that name the outer row out of a subquery, so that what is left can be joined.
//!
//! They rise through filters, joins and computed columns. An equality also rises through an aggregate or DISTINCT, which then groups
//! by its inner operand too. Nothing rises through a LIMIT, a sort, a window or a set operation.

use super::{
    Planner, descend,
    equality::{equal, operands},
    holds_subquery,
    key_value::column_of,
    properties::{cannot_fail, groups_cannot_fail},
    substitution::Definitions,
    tree::{Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{any, change, is_free_of_columns},
    },
};

/// The values of the outer row that a subquery reads.
#[derive(Clone, Copy)]
pub struct Correlation<'a> {
    pub slots: &'a [usize],
    /// The value of each slot, over the outer row.
    pub keys: &'a [Expr],
}

impl Correlation<'_> {
    /// Whether an expression names the outer row. A subquery that runs for each row counts too: it may name the row, and would run
    /// for rows that meet none.
    pub fn is_read_by(&self, expr: &Expr) -> bool {
        !self.slots.is_empty()
            && any(expr, &|part| match part {
                Expr::Subplan { number, .. } => self.slots.contains(number),
                part => matches!(part, Expr::Correlated { .. }),
            })
    }

    pub fn is_read_in(&self, plan: &Plan) -> bool {
        plan.expressions().any(|expr| self.is_read_by(expr))
    }

    /// Puts the outer row's values in the place of the slots.
    pub fn rebind(&self, expr: &mut Expr) {
        change(expr, &mut |part| {
            if let Expr::Subplan { number, .. } = part
                && let Some(place) = self.slots.iter().position(|slot| slot == number)
            {
                *part = self.keys[place].clone();
            }
        });
    }

    /// The same for a list.
    pub fn rebound(&self, mut list: Vec<Expr>) -> Vec<Expr> {
        list.iter_mut().for_each(|expr| self.rebind(expr));
        list
    }

    /// Takes the conditions that name the outer row out of a plan. `None`, and a spoiled plan, if something else names it.
    pub fn pull_all(&self, plan: &mut Plan, planner: &mut Planner<'_>) -> Option<Vec<Expr>> {
        let pulled = self.pull(plan, planner)?;
        (!self.is_read_in(plan) && !pulled.iter().any(holds_subquery)).then_some(pulled)
    }

    fn pull(&self, plan: &mut Plan, planner: &mut Planner<'_>) -> Option<Vec<Expr>> {
        let passed = match &plan.operator {
            Operator::Join { kind: JoinKind::Inner, .. } => 2,
            Operator::Join { kind, .. } => usize::from(*kind != JoinKind::Full),
            Operator::Filter(_) | Operator::Compute(_) | Operator::Distinct => 1,
            Operator::Aggregate { groups, .. } => usize::from(!groups.is_empty()),
            _ => 0,
        };
        let mut pulled = Vec::new();
        for input in &mut plan.inputs[..passed] {
            pulled.extend(descend(|| self.pull(input, planner))?);
        }
        match &mut plan.operator {
            Operator::Filter(list) | Operator::Join { kind: JoinKind::Inner, condition: list } => {
                pulled.extend(list.extract_if(.., |part| self.is_read_by(part)));
                Some(pulled)
            }
            Operator::Join { .. } => Some(pulled),
            _ if pulled.is_empty() => Some(pulled),
            Operator::Compute(expressions) => expressions.iter().all(cannot_fail).then_some(pulled),
            _ => self.through_groups(plan, pulled, planner),
        }
    }

    /// Whether a condition can rise through an aggregate.
    pub fn can_group(&self, part: &Expr) -> bool {
        is_free_of_columns(part) || self.sides(part).is_some()
    }

    /// The operands of an equality between a value of the subquery's rows and one of the outer row, in this order.
    fn sides<'e>(&self, part: &'e Expr) -> Option<(&'e Expr, &'e Expr)> {
        let (left, right) = operands(part)?;
        let (own, outer) = if self.is_read_by(left) { (right, left) } else { (left, right) };
        (!self.is_read_by(own) && is_free_of_columns(outer)).then_some((own, outer))
    }

    /// Has an aggregate or DISTINCT group by what conditions below it compare. Gives the conditions over its output.
    pub fn through_groups(&self, plan: &mut Plan, below: Vec<Expr>, planner: &mut Planner<'_>) -> Option<Vec<Expr>> {
        // The groups that no outer row asks for are computed too.
        if !groups_cannot_fail(&plan.operator) {
            return None;
        }
        let mut above = Vec::new();
        for part in below {
            if is_free_of_columns(&part) {
                above.push(part);
                continue;
            }
            let (own, outer) = self.sides(&part)?;
            match (column_of(own), &mut plan.operator) {
                (Some(id), _) if plan.ids.contains(&id) => {}
                (Some(id), Operator::Distinct) => plan.ids.push(id),
                (Some(id), Operator::Aggregate { groups, .. }) => {
                    plan.ids.insert(groups.len(), id);
                    groups.push(planner.column(id));
                }
                (None, Operator::Aggregate { groups, .. }) => {
                    let id = planner.new_id(own.data_type());
                    plan.ids.insert(groups.len(), id);
                    groups.push(own.clone());
                    above.push(equal(planner.column(id), outer.clone()));
                    continue;
                }
                _ => return None,
            }
            above.push(part);
        }
        Some(above)
    }
}

/// Takes the computed columns off the top of a plan and puts them into an expression over it, as far as that is possible.
pub fn peel(plan: &mut Plan, value: &mut Expr) {
    while let Operator::Compute(expressions) = &plan.operator {
        let defined = Definitions { ids: &plan.ids, expressions };
        if !defined.may_substitute(value) {
            return;
        }
        defined.substitute(value);
        *plan = plan.take_input(0);
    }
}
