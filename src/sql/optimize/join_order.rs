//! Inner joins in an order that keeps intermediate results small and avoids products where a condition connects.
//!
//! Up to [`EXACT_MAX`] relations every order is weighed, with joins of joins among them (`search.rs`); beyond it, greedily:
//! from the smallest relation on, always the connected relation that gives the fewest rows next. Outer joins, and joins
//! on a volatile condition, are units that are not taken apart.

mod search;

use super::{descend, estimate, map_inputs};
use crate::base::{fiber, limits::JOINED_RELATIONS_MAX};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{column, columns_of, is_volatile, move_columns},
        logical::Logical,
        statistics::Statistics,
    },
};
use search::{Links, Tree};
use std::collections::BTreeSet;

/// Relations for which every order is weighed.
const EXACT_MAX: usize = 10;

/// Reorders every group of inner joins of three relations or more.
pub fn rule(plan: Logical, known: &dyn Statistics) -> Logical {
    match plan {
        plan if is_reorderable(&plan) => {
            let mut group = Group::default();
            collect(plan, &mut group);
            let relations = std::mem::take(&mut group.relations);
            group.relations =
                relations.into_iter().map(|(start, plan)| (start, descend(|| rule(plan, known)))).collect();
            if group.relations.len() < 3 { group.unordered() } else { group.ordered(known) }
        }
        plan => map_inputs(plan, &mut |input| rule(input, known)),
    }
}

fn is_reorderable(plan: &Logical) -> bool {
    matches!(plan, Logical::Join { kind: JoinKind::Inner, condition, .. } if !condition.iter().any(is_volatile))
}

/// Relations that are joined with each other, and all conditions, over the columns as written.
#[derive(Default)]
struct Group {
    /// With the position at which each one's columns start as written.
    relations: Vec<(usize, Logical)>,
    conditions: Vec<Expr>,
    width: usize,
    joins: usize,
}

fn collect(plan: Logical, group: &mut Group) {
    // Inlined WITH queries can put more joins in a row than one FROM clause may have.
    let is_taken_apart = is_reorderable(&plan) && group.joins < JOINED_RELATIONS_MAX;
    match plan {
        Logical::Join { left, right, condition, .. } if is_taken_apart => {
            group.joins += 1;
            let start = group.width;
            descend(|| collect(*left, group));
            descend(|| collect(*right, group));
            group.conditions.extend(condition.into_iter().map(|mut part| {
                move_columns(&mut part, &|position| position + start);
                part
            }));
        }
        plan => {
            let width = plan.width();
            group.relations.push((group.width, plan));
            group.width += width;
        }
    }
}

impl Group {
    /// The joins in the order in which they were written.
    fn unordered(self) -> Logical {
        let order: Vec<usize> = (0..self.relations.len()).collect();
        self.in_order(&Tree::one_by_one(&order)).0
    }

    fn ordered(self, known: &dyn Statistics) -> Logical {
        let sizes: Vec<f64> = self.relations.iter().map(|(_, plan)| estimate::rows(plan, known)).collect();
        let tree = if sizes.len() <= EXACT_MAX {
            search::cheapest(&sizes, &self.links(known))
        } else {
            Tree::one_by_one(&Group::greedy(&sizes, &self.links(known)))
        };
        let types: Vec<_> = self.relations.iter().flat_map(|(_, plan)| plan.types()).collect();
        let (joined, places) = self.in_order(&tree);
        if places.iter().enumerate().all(|(old, &new)| old == new) {
            return joined;
        }
        let expressions = places.iter().zip(types).map(|(&place, data_type)| column(place, data_type));
        joined.projected(expressions.collect())
    }

    /// Which relations each condition connects, and the part of their pairs that it keeps.
    fn links(&self, known: &dyn Statistics) -> Vec<Links> {
        let link = |condition: &Expr| {
            let relations: BTreeSet<usize> =
                columns_of(condition).into_iter().filter_map(|place| self.owner(place)).collect();
            Links { relations, selectivity: self.condition_selectivity(condition, known) }
        };
        self.conditions.iter().map(link).collect()
    }

    fn greedy(sizes: &[f64], links: &[Links]) -> Vec<usize> {
        let mut order: Vec<usize> = Vec::with_capacity(sizes.len());
        let mut is_joined = vec![false; sizes.len()];
        // By relation: the selectivity of the conditions that connect it with those joined so far, if any does.
        let mut connected: Vec<Option<f64>> = vec![None; sizes.len()];
        loop {
            fiber::charge(10 * (sizes.len() + links.len()));
            let left = (0..sizes.len()).filter(|&relation| !is_joined[relation]);
            let growth = |relation: usize| sizes[relation] * connected[relation].unwrap_or(1.0);
            let best = left.min_by(|&one, &other| {
                let is_product = |relation: usize| connected[relation].is_none();
                is_product(one).cmp(&is_product(other)).then(growth(one).total_cmp(&growth(other)))
            });
            let Some(next) = best else { return order };
            order.push(next);
            is_joined[next] = true;
            for link in links.iter().filter(|link| link.relations.contains(&next)) {
                let mut missing = link.relations.iter().filter(|&&relation| !is_joined[relation]);
                if let (Some(&last), None) = (missing.next(), missing.next()) {
                    *connected[last].get_or_insert(1.0) *= link.selectivity;
                }
            }
        }
    }

    fn condition_selectivity(&self, condition: &Expr, known: &dyn Statistics) -> f64 {
        let side = |expr: &Expr| {
            let owner = columns_of(expr).first().and_then(|&place| self.owner(place))?;
            let (start, plan) = self.relations.get(owner)?;
            let mut moved = expr.clone();
            move_columns(&mut moved, &|position| position.saturating_sub(*start));
            Some((plan, moved))
        };
        if let Expr::Compare { operator: crate::sql::expr::Comparison::Equal, left, right } = condition
            && let (Some(left), Some(right)) = (side(left), side(right))
        {
            return estimate::equal_selectivity((left.0, &left.1), (right.0, &right.1), known);
        }
        let facts = |place: usize| {
            let (start, plan) = self.owner(place).and_then(|owner| self.relations.get(owner))?;
            estimate::facts(plan, place - start, known)
        };
        super::selectivity::of_all(std::slice::from_ref(condition), &facts)
    }

    /// The relation that a column as written belongs to.
    fn owner(&self, place: usize) -> Option<usize> {
        self.relations.partition_point(|(start, _)| *start <= place).checked_sub(1)
    }

    /// The joins of a tree, each condition at the first join that has all it reads; and for each column as written the
    /// place where it stands now.
    fn in_order(self, tree: &Tree) -> (Logical, Vec<usize>) {
        let mut places = vec![0; self.width];
        let mut next = 0;
        for relation in tree.leaves() {
            let Some((start, plan)) = self.relations.get(relation) else { continue };
            for offset in 0..plan.width() {
                if let Some(place) = places.get_mut(start + offset) {
                    *place = next + offset;
                }
            }
            next += plan.width();
        }
        let mut conditions: Vec<Expr> = self.conditions;
        conditions.iter_mut().for_each(|part| {
            move_columns(part, &|position| places.get(position).copied().unwrap_or(position));
        });
        let mut relations: Vec<Option<Logical>> = self.relations.into_iter().map(|(_, plan)| Some(plan)).collect();
        let joined = joined(tree, &mut relations, &mut conditions, 0);
        (joined.filtered(conditions), places)
    }
}

/// The joins of a tree whose first column stands at `start`; takes the conditions that read nothing else.
fn joined(tree: &Tree, relations: &mut [Option<Logical>], conditions: &mut Vec<Expr>, start: usize) -> Logical {
    match tree {
        Tree::Relation(relation) => {
            relations.get_mut(*relation).and_then(Option::take).unwrap_or_else(Logical::one_row)
        }
        Tree::Join(left, right) => {
            let left = descend(|| joined(left, relations, conditions, start));
            let right = descend(|| joined(right, relations, conditions, start + left.width()));
            let end = start + left.width() + right.width();
            let ready = |part: &Expr| columns_of(part).iter().all(|place| (start..end).contains(place));
            let (mut condition, later): (Vec<Expr>, Vec<Expr>) =
                std::mem::take(conditions).into_iter().partition(ready);
            *conditions = later;
            condition.iter_mut().for_each(|part| move_columns(part, &|place| place - start));
            Logical::Join { left: Box::new(left), right: Box::new(right), kind: JoinKind::Inner, condition }
        }
    }
}
