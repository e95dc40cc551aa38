//! Predicates sink to where their rows come from; outer joins whose missing side a predicate refuses become inner.

use super::{
    barriers, descend,
    equal_values::treats_alike,
    equality::with_constant,
    key_value::column_of,
    substitution::Definitions,
    tree::{Id, Operator, Plan},
};
use crate::{
    base::limits::PLAN_COPIED_NODES_MAX,
    sql::{
        expr::{Comparison, Expr},
        plan::{
            JoinKind,
            coordinated::Operation,
            expressions::{columns_of, effects, is_volatile, move_columns, size},
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Pushes all predicates of a plan down.
pub fn rule(plan: &mut Plan) {
    push(plan, Vec::new(), &mut Budget(PLAN_COPIED_NODES_MAX));
}

/// Expression nodes that may still be copied. When they are used up, predicates stay where they are.
struct Budget(usize);

impl Budget {
    fn take(&mut self, nodes: usize) -> bool {
        self.0.checked_sub(nodes).map(|left| self.0 = left).is_some()
    }
}

/// Puts predicates over the output of a plan on it, as far down as they go.
fn push(plan: &mut Plan, predicates: Vec<Expr>, budget: &mut Budget) {
    let above = descend(|| sink(plan, predicates, budget));
    if !above.is_empty() {
        plan.replace(|plan| plan.filtered(above));
    }
}

/// Gives back the predicates that stay above the operator.
fn sink(plan: &mut Plan, mut predicates: Vec<Expr>, budget: &mut Budget) -> Vec<Expr> {
    let ids = plan.ids.as_slice();
    let (mut below, above): (Vec<Expr>, Vec<Expr>) = match &mut plan.operator {
        Operator::Filter(own) => {
            // A lock is taken for the rows that reach the filter, and in their order.
            let (staying, moving): (Vec<Expr>, Vec<Expr>) =
                std::mem::take(own).into_iter().chain(predicates).partition(|part| effects(part) > 0);
            *plan = plan.take_input(0);
            push(plan, moving, budget);
            return staying;
        }
        Operator::Scan(scan) => {
            scan.filter.append(&mut predicates);
            return predicates;
        }
        Operator::Join { .. } => return into_join(plan, predicates, budget),
        Operator::Append { sources } => {
            let copies = sources.len().saturating_sub(1);
            let (below, above): (Vec<Expr>, Vec<Expr>) =
                predicates.into_iter().partition(|predicate| budget.take(size(predicate) * copies));
            for (input, source) in plan.inputs.iter_mut().zip(sources.iter()) {
                let mut own = below.clone();
                own.iter_mut().for_each(|part| to_source(part, ids, source));
                push(input, own, budget);
            }
            return above;
        }
        Operator::Sort(_) => (predicates, Vec::new()),
        Operator::Barrier(_) => {
            // The policies come first in the scan.
            push(&mut plan.inputs[0], Vec::new(), budget);
            barriers::split(predicates, &plan.inputs[0], |nodes| budget.take(nodes))
        }
        Operator::Distinct => on_keys(predicates, |_| true),
        Operator::Compute(expressions) => substituted(predicates, Definitions { ids, expressions }, budget),
        Operator::Aggregate { groups, .. } if !groups.is_empty() => {
            let (of_groups, mut above) = on_keys(predicates, |id| ids[..groups.len()].contains(&id));
            let (below, others) = substituted(of_groups, Definitions { ids, expressions: groups }, budget);
            above.extend(others);
            (below, above)
        }
        Operator::Sequential(operation) => match &**operation {
            Operation::Window(window) => on_keys(predicates, |id| {
                window
                    .partition
                    .iter()
                    .any(|key| matches!(key.expression, Expr::Column { position, .. } if position == id))
            }),
            _ => reading_only(predicates, |id| !ids.contains(&id)),
        },
        Operator::Lateral(lateral) if lateral.is_gate => {
            let (inner, above) = reading_only(predicates, |_| true);
            push(&mut plan.inputs[0], Vec::new(), budget);
            push(&mut plan.inputs[1], inner, budget);
            return above;
        }
        Operator::Lateral(_) => {
            let inner = plan.inputs[1].defined();
            reading_only(predicates, |id| !inner.contains(&id))
        }
        _ => (Vec::new(), predicates),
    };
    plan.inputs.iter_mut().for_each(|input| push(input, std::mem::take(&mut below), budget));
    above
}

/// Rewrites an expression over the columns `ids` of a union for one of its inputs.
pub fn to_source(expr: &mut Expr, ids: &[Id], source: &[Id]) {
    move_columns(expr, &|id| ids.iter().position(|&own| own == id).map_or(id, |place| source[place]));
}

/// The predicates that read only certain columns and may be evaluated more or less often, and the others.
fn reading_only(predicates: Vec<Expr>, is_allowed: impl Fn(Id) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    predicates
        .into_iter()
        .partition(|predicate| !is_volatile(predicate) && columns_of(predicate).into_iter().all(&is_allowed))
}

/// The same for the keys of groups or partitions. Whole ones may go, but no single rows of one.
fn on_keys(predicates: Vec<Expr>, is_key: impl Fn(Id) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    let (mut below, mut above) = reading_only(predicates, is_key);
    above.extend(below.extract_if(.., |predicate| !treats_alike(predicate)));
    (below, above)
}

/// The predicates that can be written without some defined columns, so rewritten, and the others.
fn substituted(predicates: Vec<Expr>, defined: Definitions<'_>, budget: &mut Budget) -> (Vec<Expr>, Vec<Expr>) {
    let sinks = |predicate: &Expr| {
        let read = columns_of(predicate).into_iter().filter_map(|id| defined.get(id));
        defined.may_substitute(predicate) && budget.take(read.map(|expr| size(expr) - 1).sum())
    };
    let (mut below, above): (Vec<Expr>, Vec<Expr>) = predicates.into_iter().partition(sinks);
    below.iter_mut().for_each(|predicate| defined.substitute(predicate));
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

fn reads(expr: &Expr, of_right: &BTreeSet<Id>) -> Reads {
    let columns = columns_of(expr);
    match (!columns.is_subset(of_right), !columns.is_disjoint(of_right)) {
        (false, false) => Reads::Nothing,
        (true, false) => Reads::Left,
        (false, true) => Reads::Right,
        (true, true) => Reads::Both,
    }
}

fn into_join(plan: &mut Plan, predicates: Vec<Expr>, budget: &mut Budget) -> Vec<Expr> {
    let Operator::Join { kind, condition } = &mut plan.operator else { return predicates };
    let mut right = plan.inputs[1].defined();
    *kind = strengthen(*kind, &predicates, &right);
    if *kind == JoinKind::Right {
        plan.inputs.swap(0, 1);
        (*kind, right) = (JoinKind::Left, plan.inputs[1].defined());
    }
    let kind = *kind;
    let (mut to_left, mut to_right, mut above) = (Vec::new(), Vec::new(), Vec::new());
    for part in std::mem::take(condition) {
        match (kind, reads(&part, &right)) {
            _ if kind == JoinKind::Full || is_volatile(&part) => condition.push(part),
            (JoinKind::Inner, Reads::Left | Reads::Nothing) | (JoinKind::Semi, Reads::Left) => to_left.push(part),
            (_, Reads::Right) => to_right.push(part),
            _ => condition.push(part),
        }
    }
    for part in predicates {
        match (kind, reads(&part, &right)) {
            _ if kind == JoinKind::Full || is_volatile(&part) => above.push(part),
            (_, Reads::Left | Reads::Nothing) => to_left.push(part),
            (JoinKind::Inner, Reads::Right) => to_right.push(part),
            (JoinKind::Inner, Reads::Both) => condition.push(part),
            _ => above.push(part),
        }
    }
    // Others may compare two columns of one side.
    let joined: Vec<&Expr> = condition.iter().filter(|part| reads(part, &right) == Reads::Both).collect();
    derive(&joined, &to_left, &mut to_right, budget);
    if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
        derive(&joined, &to_right, &mut to_left, budget);
    }
    push(&mut plan.inputs[0], to_left, budget);
    push(&mut plan.inputs[1], to_right, budget);
    above
}

/// A column that is compared with a constant passes it on to the columns that the join compares it with: `a = b` and
/// `a = 1` make `b = 1`.
fn derive(joined: &[&Expr], from: &[Expr], to: &mut Vec<Expr>, budget: &mut Budget) {
    // The first constant of each column.
    let constants: BTreeMap<usize, &Expr> = from.iter().rev().filter_map(with_constant).collect();
    let mut bound: BTreeSet<usize> = to.iter().filter_map(with_constant).map(|(position, _)| position).collect();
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

/// An outer join turns into a stronger one when a predicate above is never true for the NULLs that it would make.
fn strengthen(kind: JoinKind, predicates: &[Expr], of_right: &BTreeSet<Id>) -> JoinKind {
    let refuses = |right: bool| {
        predicates.iter().any(|predicate| refuses_nulls(predicate, &|id| of_right.contains(&id) == right))
    };
    match kind {
        JoinKind::Left if refuses(true) => JoinKind::Inner,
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
pub fn refuses_nulls(predicate: &Expr, of_side: &dyn Fn(usize) -> bool) -> bool {
    let is_column = |expr: &Expr| column_of(expr).is_some_and(of_side);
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
