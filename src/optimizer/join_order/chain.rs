//! Orders in which each relation is joined with all before it.

use super::{Goal, Relation, graph::Graph};
use crate::{
    base::fiber,
    sql::{optimize::scan_cost, plan::statistics::Statistics},
};

/// Whether a relation may come next after those that are joined.
fn is_ready(graph: &Graph, place: usize, is_joined: &[bool]) -> bool {
    !is_joined[place] && graph.nodes[place].needs.iter().flatten().all(|&needed| is_joined[needed])
}

/// From the smallest relation on, always the connected relation that gives the fewest rows next.
pub fn greedy(graph: &Graph) -> Vec<usize> {
    let count = graph.nodes.len();
    let (mut order, mut is_joined) = (Vec::with_capacity(count), vec![false; count]);
    // By relation: the selectivity of the conditions that connect it with those joined so far, if any does.
    let mut connected: Vec<Option<f64>> = graph.nodes.iter().map(|node| node.needs.as_ref().map(|_| 1.0)).collect();
    loop {
        fiber::charge(20 * (count + graph.edges.len()));
        let may_begin = |place: usize| !order.is_empty() || graph.nodes[place].needs.is_none();
        let ready = (0..count).filter(|&place| is_ready(graph, place, &is_joined) && may_begin(place));
        let growth = |place: usize| graph.nodes[place].factor * connected[place].unwrap_or(1.0);
        let best = ready.min_by(|&one, &other| {
            let is_product = |place: usize| connected[place].is_none();
            is_product(one).cmp(&is_product(other)).then(growth(one).total_cmp(&growth(other)))
        });
        let Some(next) = best else { return order };
        order.push(next);
        is_joined[next] = true;
        for edge in graph.edges.iter().filter(|edge| edge.relations.contains(&next)) {
            let mut missing = edge.relations.iter().filter(|&&place| !is_joined[place]);
            if let (Some(&last), None) = (missing.next(), missing.next()) {
                *connected[last].get_or_insert(1.0) *= edge.link.selectivity;
            }
        }
    }
}

/// An order that reads one table in the order of the goal and looks all others up, so that it can stop after the wanted rows; and
/// what it costs until then.
pub(super) fn in_order(
    graph: &Graph,
    relations: &[Relation],
    goal: Goal<'_>,
    known: &dyn Statistics,
) -> Option<(Vec<usize>, f64)> {
    let part = (goal.rows / graph.rows(&|_| true)).min(1.0);
    let starting_from = |first: usize| {
        let node = Some(&graph.nodes[first]).filter(|node| node.needs.is_none())?;
        let mut cost = scan_cost::in_order(&relations[first].plan, goal.keys, part * node.rows, known)?;
        let (mut order, mut is_joined, mut rows) = (vec![first], vec![false; relations.len()], node.rows);
        is_joined[first] = true;
        while order.len() < relations.len() {
            let step = |place: usize| {
                let lookup = graph.lookup(place, &|other| is_joined[other])?;
                Some((place, lookup, graph.rows(&|other| is_joined[other] || other == place)))
            };
            let steps = (0..relations.len()).filter(|&place| is_ready(graph, place, &is_joined)).filter_map(step);
            let (next, lookup, after) = steps.min_by(|one, other| one.2.total_cmp(&other.2))?;
            (cost, rows, is_joined[next]) = (cost + rows * lookup, after, true);
            order.push(next);
        }
        Some((order, cost * part))
    };
    (0..relations.len()).filter_map(starting_from).min_by(|one, other| one.1.total_cmp(&other.1))
}
