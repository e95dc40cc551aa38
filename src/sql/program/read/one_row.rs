//! The steps of a recursive term over the values of one row. Along a chain of keys every iteration has one row, and building batches
//! for it would take longer than reading it.
//!
//! It raises no error: after `None` the steps have to run over a batch.

use super::{Access, Join, Step, keys_match};
use crate::{
    base::value::Value,
    sql::{
        expr::{Context, Expr},
        plan::expressions::any,
        program::{
            scalar::{Scope, in_one_slice, is_leaf, is_supported},
            simple::is_bounded,
        },
    },
};

/// Evaluates the steps that it was made of.
#[derive(Clone, Copy, Debug)]
pub struct OneRow {
    /// No expression needs a fiber.
    is_bounded: bool,
}

impl OneRow {
    /// `None` unless all joins are by primary key, and all expressions can be evaluated without a batch.
    pub(super) fn of(steps: &[Step]) -> Option<OneRow> {
        let mut expressions = Vec::new();
        collect(steps, &mut expressions)?;
        let all = |test: fn(&Expr) -> bool| !expressions.iter().any(|expr| any(expr, &|part| !test(part)));
        all(is_supported).then(|| OneRow { is_bounded: all(|part| is_leaf(part) || is_bounded(part)) })
    }

    /// The value of an expression over the columns of `left` and then those of `right`.
    #[inline]
    pub fn value(self, expr: &Expr, (left, right): (&[Value], &[Value]), context: &Context) -> Option<Value> {
        let scope = Scope { row: left, arguments: right, context };
        if self.is_bounded || is_leaf(expr) { scope.value(expr) } else { in_one_slice(|| scope.value(expr)) }
    }

    /// Applies a step that is no join, and tells whether the row is kept.
    pub fn apply(self, step: &Step, row: &mut Vec<Value>, context: &Context) -> Option<bool> {
        let width = row.len();
        match step {
            Step::Filter(condition) => return self.holds(condition, (row, &[]), context),
            Step::Pick(positions) => positions.iter().for_each(|position| row.push(row[*position].clone())),
            Step::Project(expressions) => {
                for expr in expressions {
                    let value = self.value(expr, (row, &[]), context)?;
                    row.push(value);
                }
            }
            Step::Sort(_) | Step::Limit(_) | Step::Join(_) | Step::Distinct(_) | Step::Aggregate { .. } => return None,
        }
        row.drain(..width);
        Some(true)
    }

    /// Takes the row that a join has read through the steps of its side, and tells whether it is the partner of `left`.
    pub fn is_partner(self, join: &Join, left: &[Value], right: &mut Vec<Value>, context: &Context) -> Option<bool> {
        for step in &join.right.steps {
            if !self.apply(step, right, context)? {
                return Some(false);
            }
        }
        for (of_left, of_right) in &join.keys {
            let one = self.value(of_left, (left, &[]), context)?;
            let other = self.value(of_right, (right, &[]), context)?;
            if !keys_match(&one, &other, of_left.data_type()) {
                return Some(false);
            }
        }
        join.residual.as_ref().map_or(Some(true), |condition| self.holds(condition, (left, right), context))
    }

    fn holds(self, condition: &Expr, rows: (&[Value], &[Value]), context: &Context) -> Option<bool> {
        Some(self.value(condition, rows, context)?.as_bool() == Some(true))
    }
}

fn collect<'a>(steps: &'a [Step], expressions: &mut Vec<&'a Expr>) -> Option<()> {
    for step in steps {
        match step {
            Step::Filter(condition) => expressions.push(condition),
            Step::Project(list) => expressions.extend(list),
            Step::Pick(_) => {}
            Step::Sort(_) | Step::Limit(_) | Step::Distinct(_) | Step::Aggregate { .. } => return None,
            Step::Join(join) => {
                let is_by_key =
                    matches!(join.right.access, Access::Key(_)) && join.index_slot.is_none() && join.among.is_none();
                (is_by_key && join.right.source.computed.is_empty() && !join.right.has_join()).then_some(())?;
                expressions.extend(join.lookup.iter().chain(&join.residual));
                expressions.extend(join.keys.iter().flat_map(|(one, other)| [one, other]));
                collect(&join.right.steps, expressions)?;
            }
        }
    }
    Some(())
}
