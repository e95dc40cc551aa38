//! Joins in an order that keeps intermediate results small and avoids products where a condition connects.
//!
//! A group is a tree of inner joins together with the left, semi and anti joins on their rows. The right side of one of those may be
//! joined anywhere after the relations that its condition reads. Up to [`EXACT_MAX`] relations every order is weighed (`search.rs`);
//! beyond it, the order is greedy (`chain.rs`). Full joins, and joins on a volatile condition, are not taken apart.

mod chain;
pub(super) mod graph;
pub(super) mod search;

use super::{
    Planner, descend,
    equality::Classes,
    estimate::{LIMIT_GUESS, literal_count, locks_rows},
    physical::sum_of_limits,
    tree::{Operator, Plan},
};
use crate::{
    base::{fiber, limits::JOINED_RELATIONS_MAX},
    sql::{
        expr::Expr,
        plan::{
            JoinKind, SortKey,
            expressions::{is_volatile, needs_coordinator},
        },
    },
};
use graph::{Edge, Graph};
use search::Tree;
use std::collections::BTreeSet;

/// Relations for which every order is weighed.
const EXACT_MAX: usize = 10;

/// Only so many rows are read, in the order of some keys.
#[derive(Clone, Copy)]
struct Goal<'a> {
    rows: f64,
    keys: &'a [SortKey],
}

/// Reorders every group of three relations or more.
pub fn rule(plan: &mut Plan, planner: &Planner<'_>) {
    reorder(plan, None, planner);
}

fn reorder(plan: &mut Plan, goal: Option<Goal<'_>>, planner: &Planner<'_>) {
    // It stays on top, where it gets only the rows that the limit leaves.
    if goal.is_some_and(|goal| is_limited_left_join(plan, goal)) {
        descend(|| reorder(&mut plan.inputs[0], goal, planner));
        descend(|| reorder(&mut plan.inputs[1], None, planner));
        return;
    }
    if is_group(plan) {
        let mut group = Group::default();
        group.collect(std::mem::take(plan));
        group.relations.iter_mut().for_each(|relation| descend(|| reorder(&mut relation.plan, None, planner)));
        *plan = group.ordered(goal, planner);
        return;
    }
    let below = match &plan.operator {
        Operator::Limit { limit, offset } => sum_of_limits(limit.as_ref(), offset.as_ref()).map(|most| {
            let rows = literal_count(Some(&most));
            Goal { rows: if rows.is_finite() { rows } else { LIMIT_GUESS }, keys: &[] }
        }),
        Operator::Sort(keys) => goal.map(|goal| Goal { rows: goal.rows, keys }),
        Operator::Compute(_) => goal,
        Operator::Filter(_) if locks_rows(plan) => goal,
        _ => None,
    };
    plan.inputs.iter_mut().for_each(|input| descend(|| reorder(input, below, planner)));
}

/// Whether [`limit_through_join`](super::limit_through_join) can limit the left side of a plan.
fn is_limited_left_join(plan: &Plan, goal: Goal<'_>) -> bool {
    matches!(plan.operator, Operator::Join { kind: JoinKind::Left, .. }) && {
        let right = plan.inputs[1].defined();
        goal.keys
            .iter()
            .all(|key| matches!(key.expression, Expr::Column { position, .. } if !right.contains(&position)))
    }
}

/// The inputs that belong to the same group as the operator; none if it is a relation of a group.
fn members(plan: &Plan) -> &[Plan] {
    let is_movable = |part: &Expr| !is_volatile(part) && !needs_coordinator(part);
    match &plan.operator {
        Operator::Join { kind, condition } if *kind != JoinKind::Full && !condition.iter().any(is_volatile) => {
            if *kind == JoinKind::Inner { &plan.inputs[..] } else { &plan.inputs[..1] }
        }
        Operator::Filter(predicate)
            if matches!(plan.inputs[0].operator, Operator::Join { .. })
                && !members(&plan.inputs[0]).is_empty()
                && predicate.iter().all(is_movable) =>
        {
            &plan.inputs[..]
        }
        _ => &[],
    }
}

fn is_group(plan: &Plan) -> bool {
    match plan.operator {
        Operator::Filter(_) => members(plan).iter().any(is_group),
        _ => members(plan).iter().any(|input| !members(input).is_empty()),
    }
}

/// An input of a group, and how it is joined. Those of inner joins have no condition of their own.
struct Relation {
    plan: Plan,
    kind: JoinKind,
    condition: Vec<Expr>,
}

#[derive(Default)]
struct Group {
    relations: Vec<Relation>,
    /// Those of inner joins and filters.
    conditions: Vec<Expr>,
    joins: usize,
}

impl Group {
    fn collect(&mut self, mut plan: Plan) {
        // Inlined WITH queries can put more joins in a row than one FROM clause may have.
        if members(&plan).is_empty() || self.joins >= JOINED_RELATIONS_MAX {
            self.relations.push(Relation { plan, kind: JoinKind::Inner, condition: Vec::new() });
            return;
        }
        self.joins += 1;
        let (left, right) = (plan.take_input(0), plan.take_input(1));
        descend(|| self.collect(left));
        match plan.operator {
            Operator::Join { kind: JoinKind::Inner, condition } => {
                descend(|| self.collect(right));
                self.conditions.extend(condition);
            }
            Operator::Join { kind, condition } => self.relations.push(Relation { plan: right, kind, condition }),
            Operator::Filter(predicate) => self.conditions.extend(predicate),
            _ => {}
        }
    }

    fn ordered(mut self, goal: Option<Goal<'_>>, planner: &Planner<'_>) -> Plan {
        let is_exact = self.relations.len() <= EXACT_MAX;
        let graph = Graph::new(&mut self.relations, self.conditions, is_exact, planner);
        let tree = if is_exact {
            let (tree, cost) = search::cheapest(&graph);
            let in_order = goal.and_then(|goal| chain::in_order(&graph, &self.relations, goal, planner.known));
            in_order.filter(|(_, own)| *own < cost).map_or(tree, |(order, _)| Tree::one_by_one(&order))
        } else {
            Tree::one_by_one(&chain::greedy(&graph))
        };
        Building { relations: self.relations, edges: graph.edges, applied: Classes::default() }.joined(&tree).0
    }
}

struct Building {
    relations: Vec<Relation>,
    /// Those that have no place yet.
    edges: Vec<Edge>,
    /// The equalities that have one.
    applied: Classes,
}

impl Building {
    /// The joins of a tree, each condition at the first join that has all it reads; and the tree's relations.
    fn joined(&mut self, tree: &Tree) -> (Plan, BTreeSet<usize>) {
        let (left, right) = match tree {
            Tree::Relation(place) => return (std::mem::take(&mut self.relations[*place].plan), [*place].into()),
            Tree::Join(left, right) => (&**left, &**right),
        };
        let (kind, own) = match right {
            Tree::Relation(place) => {
                (self.relations[*place].kind, std::mem::take(&mut self.relations[*place].condition))
            }
            Tree::Join(..) => (JoinKind::Inner, Vec::new()),
        };
        let (left, mut inside) = descend(|| self.joined(left));
        let (right, of_right) = descend(|| self.joined(right));
        inside.extend(of_right);
        fiber::charge(20 * self.edges.len());
        let ready = self.edges.extract_if(.., |edge| edge.relations.is_subset(&inside));
        let new = ready.filter(|edge| edge.link.columns.is_none_or(|columns| self.applied.unite(columns)));
        let ready: Vec<Expr> = new.map(|edge| edge.condition).collect();
        let joined = match kind {
            JoinKind::Inner => left.joined(right, kind, ready),
            _ => left.joined(right, kind, own).filtered(ready),
        };
        (joined, inside)
    }
}
