//! The cheapest order of joins among all there are: dynamic programming over sets of relations.

use super::graph::Graph;
use crate::{
    base::fiber,
    sql::optimize::{cost, equality::operands},
};
use std::collections::{BTreeMap, BTreeSet};

/// Costs that differ by less are the same but for rounding.
const SAME_COST: f64 = 1.0 + 1e-9;

/// Which joins are made of which.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    Relation(usize),
    Join(Box<Tree>, Box<Tree>),
}

impl Tree {
    /// Each relation joined with all before it.
    pub fn one_by_one(order: &[usize]) -> Tree {
        let mut leaves = order.iter().map(|&relation| Tree::Relation(relation));
        let first = leaves.next().unwrap_or(Tree::Relation(0));
        leaves.fold(first, |joined, next| Tree::Join(Box::new(joined), Box::new(next)))
    }
}

/// Relations, a bit for each.
type Set = u32;

fn set_of(relations: &BTreeSet<usize>) -> Set {
    relations.iter().fold(0, |set, relation| set | (1 << relation))
}

/// The only relation of a set.
fn only(set: Set) -> Option<usize> {
    set.is_power_of_two().then_some(set.trailing_zeros() as usize)
}

/// The best that is known for a set of relations.
#[derive(Clone, Copy)]
struct Best {
    /// Pairs without a condition between them: as few as can be.
    products: u32,
    cost: f64,
    rows: f64,
    /// The left part; the set itself for one relation.
    left: Set,
}

struct Search<'a> {
    graph: &'a Graph,
    /// The sets of relations that conditions read, each once, and whether one of those conditions is an equality.
    connections: Vec<(Set, bool)>,
    /// By set; `None` if it lacks something that one of its relations needs.
    best: Vec<Option<Best>>,
}

/// The cheapest tree over a graph of few relations, and its cost.
pub fn cheapest(graph: &Graph) -> (Tree, f64) {
    let mut connections: BTreeMap<Set, bool> = BTreeMap::new();
    for edge in &graph.edges {
        *connections.entry(set_of(&edge.relations)).or_default() |= operands(&edge.condition).is_some();
    }
    let all: Set = (1 << graph.nodes.len()) - 1;
    let mut search = Search { graph, connections: connections.into_iter().collect(), best: vec![None] };
    for set in 1..=all {
        let best = search.best_of(set);
        search.best.push(best);
    }
    (search.tree(all), search.best[all as usize].map_or(0.0, |best| best.cost))
}

impl Search<'_> {
    fn best_of(&self, set: Set) -> Option<Best> {
        if let Some(node) = only(set).map(|place| &self.graph.nodes[place]) {
            return Some(Best { products: 0, cost: node.cost, rows: node.rows, left: set });
        }
        let rows = self.graph.rows(&|place| set & (1 << place) != 0);
        let mut best: Option<Best> = None;
        // Each split once, with the lowest relation in `part`. Of equal ones the later wins, which is nearer to the written order.
        let mut part = (set - 1) & set;
        while part != 0 {
            fiber::charge(10 + self.connections.len());
            if part & set & set.wrapping_neg() != 0
                && let Some(found) = self.join(part, set ^ part, rows)
                && best.is_none_or(|best| (found.products, found.cost) <= (best.products, best.cost * SAME_COST))
            {
                best = Some(found);
            }
            part = (part - 1) & set;
        }
        best
    }

    /// The join of two sets, which has so many rows.
    fn join(&self, one: Set, other: Set, rows: f64) -> Option<Best> {
        let (of_one, of_other) = (self.best[one as usize]?, self.best[other as usize]?);
        let needs = |set: Set| self.graph.nodes[only(set)?].needs.as_ref().map(set_of);
        let reads_both = |read: Set| read & one != 0 && read & other != 0 && read & !(one | other) == 0;
        let (left, has_equality) = match (needs(one), needs(other)) {
            (None, None) => {
                let connecting = self.connections.iter().filter(|(read, _)| reads_both(*read));
                (
                    if of_one.rows >= of_other.rows { one } else { other },
                    connecting.map(|(_, is_equality)| *is_equality).max(),
                )
            }
            (None, Some(needed)) if needed & !one == 0 => (one, Some(true)),
            (Some(needed), None) if needed & !other == 0 => (other, Some(true)),
            _ => return None,
        };
        let (small, large) = (of_one.rows.min(of_other.rows), of_one.rows.max(of_other.rows));
        let own = match has_equality {
            Some(true) => small * cost::HASHED + large * cost::PROBED,
            _ => small * large * cost::PAIR,
        };
        let by_lookup = |outer: Set, of_outer: Best, inner: Set| {
            let place = only(inner).filter(|_| needs(outer).is_none())?;
            Some(of_outer.cost + of_outer.rows * self.graph.lookup(place, &|place| outer & (1 << place) != 0)?)
        };
        let lookups = [by_lookup(one, of_one, other), by_lookup(other, of_other, one)];
        let cheapest = lookups.into_iter().flatten().fold(of_one.cost + of_other.cost + own, f64::min);
        let products = of_one.products + of_other.products + u32::from(has_equality.is_none());
        Some(Best { products, cost: cheapest + rows * (cost::PASSED + cost::SENT), rows, left })
    }

    fn tree(&self, set: Set) -> Tree {
        match self.best[set as usize] {
            Some(found) if found.left != set => {
                Tree::Join(Box::new(self.tree(found.left)), Box::new(self.tree(set ^ found.left)))
            }
            _ => Tree::Relation(set.trailing_zeros() as usize),
        }
    }
}
