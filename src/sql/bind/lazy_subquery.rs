//! Chooses the uncorrelated subqueries that run only when their value is needed.
//!
//! Running a subquery before its statement lets fragments and indexes use its value. That makes no difference unless it calls a
//! function of the coordinator, which may write, lock or recurse. Such a subquery becomes a call of the coordinator itself.
//! Where an operator needs the value before it starts, `gate.rs` decides.

use super::{
    Binder,
    scope::{Clause, Namespace, Scope},
    setting_order::depends_on_settings,
};
use crate::{
    base::{fiber, ids::TableId},
    error::Result,
    sql::{
        expr::{Comparison, Expr, functions::subquery::when_needed},
        plan::{
            SubplanKind, SubplanRuns,
            expressions::{BOOL, RoutineCalls, any, change, effects, setting_changes, subplan_of, walk},
            logical::{BoundSubplan, Logical},
        },
    },
};
use sqlparser::ast;
use std::collections::{BTreeMap, BTreeSet};

fn expressions_of(plan: &Logical) -> impl Iterator<Item = &Expr> {
    plan.operators().flat_map(|(operator, _)| operator.expressions())
}

fn changes_sequence(expr: &Expr) -> bool {
    any(expr, &|part| match part {
        Expr::Call { function, .. } => {
            function.entry().is_some_and(|entry| matches!(entry.signature.name, "nextval" | "setval"))
        }
        _ => false,
    })
}

impl Binder<'_> {
    /// Some expressions, and those of all subqueries that they depend on.
    fn with_subqueries<'e>(&'e self, expressions: impl IntoIterator<Item = &'e Expr>) -> Vec<&'e Expr> {
        let (mut all, mut seen, mut next) = (Vec::from_iter(expressions), BTreeSet::new(), 0);
        while let Some(&expr) = all.get(next).filter(|_| !self.subplans.is_empty()) {
            walk(expr, &mut |part| {
                let subplan =
                    subplan_of(part).filter(|number| seen.insert(*number)).and_then(|it| self.subplans.get(it));
                all.extend(subplan.into_iter().flat_map(|subplan| expressions_of(&subplan.plan)));
            });
            next += 1;
        }
        all
    }

    /// The routines that some expressions or their subqueries call.
    pub(super) fn calls_in<'e>(&'e self, expressions: impl IntoIterator<Item = &'e Expr>) -> RoutineCalls {
        RoutineCalls::of(self.with_subqueries(expressions))
    }

    /// The same for a plan.
    pub(super) fn calls_in_plan(&self, plan: &Logical) -> RoutineCalls {
        if plan.repeats_set_routine() { RoutineCalls::Volatile } else { self.calls_in(expressions_of(plan)) }
    }

    /// Whether some expressions or their subqueries call a volatile routine or change a sequence.
    pub(super) fn may_write<'e>(&'e self, expressions: impl IntoIterator<Item = &'e Expr>) -> bool {
        let all = self.with_subqueries(expressions);
        all.iter().any(|expr| changes_sequence(expr)) || RoutineCalls::of(all) == RoutineCalls::Volatile
    }

    /// Whether an expression is a condition on columns that no index can serve.
    fn is_unindexed_condition(&self, condition: &Expr, scope: Scope<'_>) -> bool {
        if let Expr::And(parts) = condition {
            return parts.iter().all(|part| fiber::recurse(|| self.is_unindexed_condition(part, scope)));
        }
        if condition.data_type() != BOOL {
            return false;
        }
        let is_inequality =
            matches!(condition, Expr::Compare { operator: Comparison::NotEqual | Comparison::DistinctFrom, .. });
        let is_unindexed = |part: &Expr| {
            let column = scope.namespace.columns.iter().find(|column| column.expression.is_same(part))?;
            let (oid, number) = column.origin?;
            let (table, position) = (self.context.catalog.table(TableId(oid))?, usize::from(number).checked_sub(1)?);
            let indexed = table.indexes.iter().flat_map(|index| &index.columns).map(|key| usize::from(key.column.0));
            Some(!table.key_positions().chain(indexed).any(|key| key == position))
        };
        let mut columns = Vec::new();
        walk(condition, &mut |part| {
            if matches!(part, Expr::Column { .. }) {
                columns.push(is_inequality || is_unindexed(part) == Some(true));
            }
        });
        !columns.is_empty() && !columns.contains(&false)
    }

    /// For a subquery that would run before its statement: `None` if that cannot be noticed, else whether it has effects.
    fn early_run_has_effects(&self, number: usize) -> Option<bool> {
        let subplan = self.subplans.get(number).filter(|subplan| subplan.runs == SubplanRuns::Once)?;
        let all = self.with_subqueries(expressions_of(&subplan.plan));
        // `setting_order.rs` decides when a change of settings runs.
        let has_effects = all.iter().any(|expr| effects(expr) > setting_changes(expr))
            || subplan.is_volatile && subplan.plan.calls_set_routine();
        let reads_change = all.iter().any(|expr| subplan_of(expr).is_some_and(|read| self.is_modifying_cte(read)));
        (subplan.is_volatile || has_effects || reads_change || RoutineCalls::of(all) != RoutineCalls::None)
            .then_some(has_effects)
    }

    /// Defers subqueries of an expression that was just bound. Its subplans begin at number `first`.
    pub(super) fn defer_subqueries(&mut self, expr: &mut Expr, first: usize, scope: Scope<'_>) -> Result<()> {
        if self.subplans.len() == first || self.lookup.trace.is_some() {
            return Ok(());
        }
        let is_scan_condition = match scope.clause {
            Clause::Where | Clause::JoinCondition => !scope.namespace.tables.is_empty(),
            Clause::Filter | Clause::FromFunction | Clause::GroupBy => false,
            Clause::Limit if expr.controls_evaluation() && !self.depends_on_row(expr) => false,
            Clause::Select | Clause::Having | Clause::OrderBy | Clause::Values | Clause::Update | Clause::Returning => {
                false
            }
            _ => return Ok(()),
        };
        // The parts of a scan's AND are conditions of their own, which an index may serve.
        let is_guarded = expr.controls_evaluation()
            && !matches!(expr, Expr::Let { .. })
            && !(is_scan_condition && matches!(expr, Expr::And(_)));
        if is_scan_condition && !is_guarded && !(self.is_unindexed_condition(expr, scope) && self.may_write([&*expr])) {
            return Ok(());
        }
        let mut found = BTreeMap::new();
        walk(expr, &mut |part| {
            if let Expr::Subplan { number, data_type } = part
                && *number >= first
            {
                found.insert(*number, *data_type);
            }
        });
        // In the body of a routine, the subquery may be a recursive call.
        let is_in_body = !self.source.variables.list.is_empty();
        let mut calls = BTreeMap::new();
        for (number, data_type) in found {
            let Some(has_effects) = self.early_run_has_effects(number) else { continue };
            if has_effects || is_in_body || is_guarded && !is_scan_condition {
                calls.insert(number, when_needed(number, data_type, has_effects)?);
                self.run_when_needed(number, first);
            }
        }
        change(expr, &mut |part| {
            if let Expr::Subplan { number, .. } = part
                && let Some(call) = calls.get(&*number)
            {
                *part = call.clone();
            }
        });
        if matches!(scope.clause, Clause::Update | Clause::Returning) {
            self.follow_setting_changes(expr, first)?;
        }
        // LIMIT is evaluated where no host serves the calls, so the expression that chooses among them becomes a subquery.
        if scope.clause == Clause::Limit && !calls.is_empty() {
            let value = Expr::Subplan { number: self.subplans.len(), data_type: expr.data_type() };
            let plan = Logical::one_row().projected(vec![std::mem::replace(expr, value)]);
            let (kind, runs) = (SubplanKind::Scalar, SubplanRuns::Once);
            self.subplans.push(BoundSubplan { plan, kind, runs, is_volatile: true });
        }
        Ok(())
    }

    /// For an expression that is evaluated for the changed rows, outside any plan: defers its subqueries from number `first` on
    /// that must see what the statement has done to the settings by then.
    pub(super) fn follow_setting_changes(&mut self, expr: &mut Expr, first: usize) -> Result<()> {
        let mut pending = Vec::from_iter(self.setting_changes.are_possible.then_some(expr));
        while let Some(part) = pending.pop() {
            let Expr::Subplan { number, data_type } = *part else {
                pending.extend(part.children_mut());
                continue;
            };
            let BoundSubplan { ref plan, runs, is_volatile, .. } = self.subplans[number];
            if number >= first
                && matches!(runs, SubplanRuns::Once | SubplanRuns::WhenNeeded)
                && (plan.calls_set_routine() || self.with_subqueries([&*part]).into_iter().any(depends_on_settings))
            {
                self.subplans[number].runs = SubplanRuns::WhenNeeded;
                *part = when_needed(number, data_type, is_volatile)?;
            }
        }
        Ok(())
    }

    /// Whether an expression reads a column of its query or of one around it.
    pub(super) fn depends_on_row(&self, expr: &Expr) -> bool {
        any(expr, &|part| match part {
            Expr::Subplan { number, .. } => self.subplans[*number].runs == SubplanRuns::Slot,
            _ => matches!(part, Expr::Column { .. } | Expr::Correlated { .. }),
        })
    }

    /// Binds a condition that no scan evaluates, although it is written with WHERE or WHEN.
    pub(super) fn row_condition(&mut self, tree: &ast::Expr, place: &str, namespace: &Namespace) -> Result<Expr> {
        let first = self.subplans.len();
        let mut condition = self.condition(tree, place, Scope { namespace, clause: Clause::Where })?;
        self.defer_subqueries(&mut condition, first, Scope { namespace, clause: Clause::Update })?;
        Ok(condition)
    }

    /// Defers a subplan, together with those in its conditions.
    fn run_when_needed(&mut self, number: usize, first: usize) {
        self.subplans[number].runs = SubplanRuns::WhenNeeded;
        let mut pending = vec![number];
        while let Some(outer) = pending.pop() {
            let mut inner = BTreeSet::new();
            self.subplans[outer].plan.walk(&mut |part| {
                if let Expr::Subplan { number, .. } = part {
                    inner.insert(*number);
                }
            });
            for within in inner.into_iter().filter(|within| *within >= first) {
                if self.early_run_has_effects(within).is_some() {
                    self.subplans[within].runs = SubplanRuns::Before(number);
                    pending.push(within);
                }
            }
        }
    }
}
