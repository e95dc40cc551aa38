//! A dependent join becomes ordinary operators where its inner plan only filters, projects, joins and calls set-returning
//! functions. Below an aggregate, a LIMIT or a window, the inner plan still runs for each outer row.

use super::{descend, map_inputs};
use crate::{
    base::{limits::PLAN_DEPTH_MAX, value::Value},
    sql::{
        expr::Expr,
        plan::{
            JoinKind,
            coordinated::{Lateral, Nesting, Operation},
            expressions::{BOOL, any, change, column, columns},
            logical::Logical,
        },
    },
};

/// Columns that the projections of one inner plan may gain together.
const REPEATED_COLUMNS_MAX: usize = 2000;

/// Unnests from the inside out.
pub fn rule(plan: Logical) -> Logical {
    match map_inputs(plan, &mut rule) {
        Logical::Nested { outer, inner, nesting } => match &*nesting {
            // A correlated subquery may read the slots without naming them here.
            Nesting::Lateral(lateral)
                if !inner.any_expression(&super::holds_subquery) && stays_small(&outer, &inner) =>
            {
                let unnesting = Unnesting { lateral, width: outer.width() };
                if unnesting.can_attach(&inner) && (!lateral.is_left || is_one_row(&inner)) {
                    unnesting.attached(*outer, *inner)
                } else if lateral.is_left && unnesting.can_join_left(&inner) {
                    unnesting.joined_left(*outer, *inner)
                } else {
                    Logical::Nested { outer, inner, nesting }
                }
            }
            _ => Logical::Nested { outer, inner, nesting },
        },
        plan => plan,
    }
}

/// Unnesting puts the inner operators on top of the outer ones, and repeats the outer columns in each projection.
fn stays_small(outer: &Logical, inner: &Logical) -> bool {
    let depth = inner.depth();
    outer.depth() + depth <= PLAN_DEPTH_MAX && outer.width() * depth <= REPEATED_COLUMNS_MAX
}

/// Whether it is a SELECT without FROM and WHERE.
fn is_one_row(mut plan: &Logical) -> bool {
    while let Logical::Project { input, .. } = plan {
        plan = input;
    }
    is_no_table(plan)
}

fn is_no_table(plan: &Logical) -> bool {
    matches!(plan, Logical::Values { rows, types } if rows.len() == 1 && types.is_empty())
}

struct Unnesting<'a> {
    lateral: &'a Lateral,
    /// Of the outer plan.
    width: usize,
}

impl Unnesting<'_> {
    fn reads_slots(&self, plan: &Logical) -> bool {
        let is_slot = |part: &Expr| matches!(part, Expr::Subplan { number, .. } if self.lateral.slots.contains(number));
        plan.any_expression(&|expr| any(expr, &is_slot))
    }

    /// Rewrites an expression of the inner plan for rows that begin with the outer columns.
    fn rebind(&self, expr: &mut Expr) {
        change(expr, &mut |part| match part {
            Expr::Column { position, .. } => *position += self.width,
            Expr::Subplan { number, .. } => {
                if let Some(place) = self.lateral.slots.iter().position(|slot| slot == number) {
                    *part = self.lateral.keys[place].clone();
                }
            }
            _ => {}
        });
    }

    fn can_attach(&self, inner: &Logical) -> bool {
        match inner {
            _ if !self.reads_slots(inner) => true,
            Logical::Project { input, .. } | Logical::Filter { input, .. } => descend(|| self.can_attach(input)),
            Logical::Sequential { input, operation } => {
                matches!(**operation, Operation::SetFunctions(_)) && descend(|| self.can_attach(input))
            }
            Logical::Join { left, right, kind: JoinKind::Inner | JoinKind::Left, .. } => {
                !self.reads_slots(right) && descend(|| self.can_attach(left))
            }
            _ => false,
        }
    }

    /// The inner plan over the outer one, with the outer columns first at every level.
    fn attached(&self, outer: Logical, mut inner: Logical) -> Logical {
        if is_no_table(&inner) {
            return outer;
        }
        if !self.reads_slots(&inner) && !is_one_row(&inner) {
            return outer.joined(inner, JoinKind::Inner, Vec::new());
        }
        inner.expressions_mut().into_iter().for_each(|expr| self.rebind(expr));
        if let Logical::Project { expressions, .. } = &mut inner {
            expressions.splice(0..0, columns(outer.types()));
        }
        if let Some(first) = inner.inputs_mut().into_iter().next() {
            let below = std::mem::replace(first, Logical::one_row());
            *first = descend(|| self.attached(outer, below));
        }
        inner
    }

    /// Projections over set-returning functions alone, or over a filter of rows that do not depend on the outer row.
    fn can_join_left(&self, mut inner: &Logical) -> bool {
        while let Logical::Project { input, .. } = inner {
            inner = input;
        }
        match inner {
            Logical::Sequential { input, operation } if matches!(**operation, Operation::SetFunctions(_)) => {
                is_no_table(input)
            }
            Logical::Filter { input, .. } => !self.reads_slots(input),
            _ => false,
        }
    }

    fn joined_left(&self, outer: Logical, inner: Logical) -> Logical {
        let kept = columns(outer.types().into_iter().chain(inner.types()));
        self.marked(outer, inner).0.projected(kept)
    }

    /// A left join, and a column behind the inner ones that is NULL only where there was no inner row.
    fn marked(&self, outer: Logical, mut inner: Logical) -> (Logical, Expr) {
        inner.expressions_mut().into_iter().for_each(|expr| self.rebind(expr));
        let plan = match inner {
            Logical::Project { input, expressions } => {
                let mut all = columns(outer.types());
                let (plan, marker) = descend(|| self.marked(outer, *input));
                let is_present = Expr::IsNull { operand: Box::new(marker.clone()), negated: true };
                all.extend(expressions.into_iter().map(|expr| match expr {
                    Expr::Column { position, .. } if position >= self.width => expr,
                    _ => Expr::Case {
                        data_type: expr.data_type(),
                        branches: vec![(is_present.clone(), expr)],
                        otherwise: None,
                    },
                }));
                all.push(marker);
                plan.projected(all)
            }
            Logical::Sequential { input: _, mut operation } => {
                if let Operation::SetFunctions(functions) = &mut *operation {
                    (functions.keeps_empty, functions.has_ordinality) = (true, true);
                }
                outer.sequential(*operation)
            }
            Logical::Filter { input, predicate } => {
                let mut marked = columns(input.types());
                marked.push(Expr::Literal { value: Value::Bool(true), data_type: BOOL });
                outer.joined(input.projected(marked), JoinKind::Left, predicate)
            }
            other => other,
        };
        let types = plan.types();
        let marker = column(types.len().saturating_sub(1), types.last().copied().unwrap_or(BOOL));
        (plan, marker)
    }
}
