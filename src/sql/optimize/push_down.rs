//! Predicates sink to where their rows come from; outer joins whose missing side a predicate refuses become inner.

use super::{descend, key_value::is_constant, map_inputs, substitution};
use crate::{
    base::limits::PLAN_COPIED_NODES_MAX,
    sql::{
        expr::{Comparison, Expr},
        plan::{
            JoinKind,
            coordinated::{Nesting, Operation},
            expressions::{columns_of, effects, is_volatile, move_columns, size, substitute},
            logical::Logical,
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Pushes all predicates of a plan down.
pub fn rule(plan: Logical) -> Logical {
    push(plan, Vec::new(), &mut Budget(PLAN_COPIED_NODES_MAX))
}

/// Expression nodes that may still be copied. When they are used up, predicates stay where they are.
struct Budget(usize);

impl Budget {
    fn take(&mut self, nodes: usize) -> bool {
        self.0.checked_sub(nodes).map(|left| self.0 = left).is_some()
    }
}

/// The plan with predicates over its output on it, as far down as they go.
fn push(plan: Logical, predicates: Vec<Expr>, budget: &mut Budget) -> Logical {
    descend(|| match plan {
        Logical::Filter { input, predicate } => {
            // A lock is taken for the rows that reach the filter, and in their order.
            let (staying, moving): (Vec<Expr>, Vec<Expr>) =
                predicate.into_iter().chain(predicates).partition(|part| effects(part) > 0);
            push(*input, moving, budget).filtered(staying)
        }
        Logical::Scan { table, columns, mut filter, with_key } => {
            filter.extend(predicates);
            Logical::Scan { table, columns, filter, with_key }
        }
        Logical::Sort { input, keys } => Logical::Sort { input: Box::new(push(*input, predicates, budget)), keys },
        Logical::Distinct { input } => {
            let (above, below) = predicates.into_iter().partition(is_volatile);
            Logical::Distinct { input: Box::new(push(*input, below, budget)) }.filtered(above)
        }
        Logical::Append { inputs } => {
            let copies = inputs.len().saturating_sub(1);
            let (below, above): (Vec<Expr>, Vec<Expr>) =
                predicates.into_iter().partition(|predicate| budget.take(size(predicate) * copies));
            let inputs = inputs.into_iter().map(|input| push(input, below.clone(), budget));
            Logical::Append { inputs: inputs.collect() }.filtered(above)
        }
        Logical::Project { input, expressions } => {
            let (below, above) = substituted(predicates, &expressions, |_| true, budget);
            push(*input, below, budget).projected(expressions).filtered(above)
        }
        Logical::Aggregate { input, groups, aggregates } => {
            // Below the aggregate it would be evaluated for each row, not for each group.
            let may_sink = |predicate: &Expr| !groups.is_empty() && !is_volatile(predicate);
            let (below, above) = substituted(predicates, &groups, may_sink, budget);
            Logical::Aggregate { input: Box::new(push(*input, below, budget)), groups, aggregates }.filtered(above)
        }
        Logical::Join { left, right, kind, condition } => into_join(*left, *right, kind, condition, predicates, budget),
        Logical::Sequential { input, operation } => {
            let width = input.width();
            let is_passed = |column: usize| match &*operation {
                // Whole partitions may go, but no single rows of one.
                Operation::Window(window) => {
                    window.partition.iter().any(|key| columns_of(&key.expression).contains(&column))
                }
                Operation::SetFunctions(_) | Operation::TableSample(_) => column < width,
            };
            let (below, above) = reading_only(predicates, is_passed);
            push(*input, below, budget).sequential(*operation).filtered(above)
        }
        Logical::Nested { outer, inner, nesting } if matches!(*nesting, Nesting::Lateral(_)) => {
            let width = outer.width();
            let (below, above) = reading_only(predicates, |column| column < width);
            push(*outer, below, budget).nested(push(*inner, Vec::new(), budget), *nesting).filtered(above)
        }
        plan => map_inputs(plan, &mut |input| push(input, Vec::new(), budget)).filtered(predicates),
    })
}

/// The predicates that read only certain columns and may be evaluated less often, and the others.
fn reading_only(predicates: Vec<Expr>, is_allowed: impl Fn(usize) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    predicates
        .into_iter()
        .partition(|predicate| !is_volatile(predicate) && columns_of(predicate).into_iter().all(&is_allowed))
}

/// The predicates that can be written over the input of `expressions`, so rewritten, and the others.
fn substituted(
    predicates: Vec<Expr>,
    expressions: &[Expr],
    may_sink: impl Fn(&Expr) -> bool,
    budget: &mut Budget,
) -> (Vec<Expr>, Vec<Expr>) {
    let sinks = |predicate: &Expr| {
        let read = || columns_of(predicate).into_iter().filter_map(|position| expressions.get(position));
        may_sink(predicate)
            && substitution::is_allowed(std::slice::from_ref(predicate), expressions)
            && budget.take(read().map(|expr| size(expr) - 1).sum())
    };
    let (mut below, above): (Vec<Expr>, Vec<Expr>) = predicates.into_iter().partition(sinks);
    below.iter_mut().for_each(|predicate| substitute(predicate, expressions));
    (below, above)
}

/// Which inputs of a join an expression reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    Nothing,
    Left,
    Right,
    Both,
}

fn reads(expr: &Expr, width: usize) -> Reads {
    let columns = columns_of(expr);
    let left = columns.iter().any(|&column| column < width);
    let right = columns.iter().any(|&column| column >= width);
    match (left, right) {
        (false, false) => Reads::Nothing,
        (true, false) => Reads::Left,
        (false, true) => Reads::Right,
        (true, true) => Reads::Both,
    }
}

fn into_join(
    left: Logical,
    right: Logical,
    kind: JoinKind,
    condition: Vec<Expr>,
    predicates: Vec<Expr>,
    budget: &mut Budget,
) -> Logical {
    let width = left.width();
    let kind = strengthen(kind, &predicates, width);
    let (mut to_left, mut to_right, mut stay, mut above) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for part in condition {
        match (kind, reads(&part, width)) {
            _ if is_volatile(&part) => stay.push(part),
            (JoinKind::Inner, Reads::Left | Reads::Nothing) | (JoinKind::Right | JoinKind::Semi, Reads::Left) => {
                to_left.push(part)
            }
            (JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti, Reads::Right) => to_right.push(part),
            _ => stay.push(part),
        }
    }
    for part in predicates {
        if is_volatile(&part) {
            above.push(part);
            continue;
        }
        match (kind, reads(&part, width)) {
            (JoinKind::Inner, Reads::Left | Reads::Nothing)
            | (JoinKind::Left | JoinKind::Semi | JoinKind::Anti, Reads::Left | Reads::Nothing) => to_left.push(part),
            (JoinKind::Inner | JoinKind::Right, Reads::Right) => to_right.push(part),
            (JoinKind::Inner, Reads::Both) => stay.push(part),
            _ => above.push(part),
        }
    }
    // Others may compare two columns of one side.
    let joined: Vec<&Expr> = stay.iter().filter(|part| matches!(reads(part, width), Reads::Both)).collect();
    match kind {
        JoinKind::Inner => {
            derive(&joined, &to_left, &mut to_right, budget);
            derive(&joined, &to_right, &mut to_left, budget);
        }
        JoinKind::Left | JoinKind::Semi | JoinKind::Anti => derive(&joined, &to_left, &mut to_right, budget),
        JoinKind::Right | JoinKind::Full => {}
    }
    to_right.iter_mut().for_each(|part| move_columns(part, &|position| position - width));
    let left = Box::new(push(left, to_left, budget));
    let right = Box::new(push(right, to_right, budget));
    Logical::Join { left, right, kind, condition: stay }.filtered(above)
}

/// A column that is compared with a constant passes it on to the columns that the join compares it with: `a = b` and
/// `a = 1` make `b = 1`.
fn derive(joined: &[&Expr], from: &[Expr], to: &mut Vec<Expr>, budget: &mut Budget) {
    // The first constant of each column.
    let constants: BTreeMap<usize, &Expr> = from.iter().rev().filter_map(equal_constant).collect();
    let mut bound: BTreeSet<usize> = to.iter().filter_map(equal_constant).map(|(position, _)| position).collect();
    for part in joined {
        let Expr::Compare { operator: Comparison::Equal, left, right } = part else { continue };
        for (one, other) in [(left, right), (right, left)] {
            if let Expr::Column { position, data_type } = &**one
                && let Expr::Column { position: target, data_type: target_type } = &**other
                && data_type == target_type
                && let Some(&constant) = constants.get(position)
                && bound.insert(*target)
                && budget.take(size(constant))
            {
                let (left, right) = (other.clone(), Box::new(constant.clone()));
                to.push(Expr::Compare { operator: Comparison::Equal, left, right });
            }
        }
    }
}

/// The column and the constant that a predicate says are equal.
fn equal_constant(predicate: &Expr) -> Option<(usize, &Expr)> {
    let Expr::Compare { operator: Comparison::Equal, left, right } = predicate else { return None };
    match (&**left, &**right) {
        (Expr::Column { position, .. }, value) | (value, Expr::Column { position, .. }) if is_constant(value) => {
            Some((*position, value))
        }
        _ => None,
    }
}

/// An outer join turns into a stronger one when a predicate above is never true for the NULLs that it would make.
fn strengthen(kind: JoinKind, predicates: &[Expr], width: usize) -> JoinKind {
    let refuses =
        |right: bool| predicates.iter().any(|predicate| refuses_nulls(predicate, &|column| (column >= width) == right));
    match kind {
        JoinKind::Left if refuses(true) => JoinKind::Inner,
        JoinKind::Right if refuses(false) => JoinKind::Inner,
        JoinKind::Full => match (refuses(false), refuses(true)) {
            (true, true) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (false, false) => JoinKind::Full,
        },
        kind => kind,
    }
}

/// Whether a condition cannot be true when some column of a side is NULL.
fn refuses_nulls(predicate: &Expr, of_side: &dyn Fn(usize) -> bool) -> bool {
    let is_column = |expr: &Expr| matches!(expr, Expr::Column { position, .. } if of_side(*position));
    match predicate {
        Expr::Compare { operator, left, right } => {
            !matches!(operator, Comparison::DistinctFrom | Comparison::NotDistinctFrom)
                && (is_column(left) || is_column(right))
        }
        Expr::InList { operand, .. } | Expr::InSorted { operand, .. } => is_column(operand),
        Expr::IsNull { operand, negated: true } => is_column(operand),
        Expr::And(parts) => parts.iter().any(|part| refuses_nulls(part, of_side)),
        Expr::Or(parts) => parts.iter().all(|part| refuses_nulls(part, of_side)),
        Expr::Column { .. } => is_column(predicate),
        _ => false,
    }
}
