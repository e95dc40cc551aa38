//! What the search for a join order knows of the relations of a group and of the conditions between them.

use super::Relation;
use crate::sql::{
    expr::Expr,
    optimize::{
        Planner,
        equality::{Classes, equal, operands},
        estimate::{Estimator, Link, combined},
        key_value::column_of,
        scan_cost,
        tree::Id,
    },
    plan::{JoinKind, expressions::columns_of},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Columns that are equal to each other, up to which each pair of them counts as a condition.
const CLASS_MAX: usize = 6;

/// A relation.
pub struct Node {
    pub rows: f64,
    /// Of reading it.
    pub cost: f64,
    /// By how much joining it multiplies the rows, before the edges count.
    pub factor: f64,
    /// For the right side of a left, semi or anti join: the relations that must be joined before it.
    pub needs: Option<BTreeSet<usize>>,
    /// By other relation, the cost of looking up this one's rows for one row of that.
    pub lookups: BTreeMap<usize, f64>,
}

/// A condition of an inner join or a filter.
pub struct Edge {
    pub condition: Expr,
    pub relations: BTreeSet<usize>,
    pub link: Link,
}

pub struct Graph {
    pub nodes: Vec<Node>,
    /// Of equalities that follow from each other, the first ones are used.
    pub edges: Vec<Edge>,
}

impl Graph {
    /// With `is_thorough`, it has the equalities that the conditions imply, and the costs of scans and lookups.
    pub(super) fn new(
        relations: &mut [Relation],
        conditions: Vec<Expr>,
        is_thorough: bool,
        planner: &Planner<'_>,
    ) -> Graph {
        let (mut estimator, mut owners) = (Estimator::new(planner.known), BTreeMap::new());
        relations.iter().for_each(|relation| estimator.note_tables(&relation.plan));
        for (place, relation) in relations.iter_mut().enumerate() {
            estimator.annotate(&mut relation.plan);
            owners.extend(relation.plan.defined().into_iter().map(|id| (id, place)));
        }
        let edge = |condition: Expr| Edge {
            relations: read_by(&condition, &owners),
            link: estimator.link(&condition),
            condition,
        };
        let mut edges: Vec<Edge> = conditions.into_iter().map(&edge).collect();
        if is_thorough {
            let implied = implied(&edges, &owners).into_iter();
            edges.extend(implied.map(|(one, other)| edge(equal(planner.column(one), planner.column(other)))));
            keys_first(&mut edges);
        }
        let node = |(place, relation): (usize, &Relation)| {
            let Relation { plan, kind, condition } = relation;
            let needs = condition.iter().flat_map(|part| read_by(part, &owners)).filter(|&other| other != place);
            let mut node = Node {
                rows: plan.rows.max(1.0),
                cost: 0.0,
                factor: plan.rows.max(1.0),
                needs: (*kind != JoinKind::Inner).then(|| needs.collect()),
                lookups: BTreeMap::new(),
            };
            if node.needs.is_some() {
                node.factor = estimator.factor(*kind, condition, plan);
            }
            if is_thorough {
                let of_edges = edges.iter().filter(|_| *kind == JoinKind::Inner).map(|edge| &edge.condition);
                let conditions: Vec<&Expr> = condition.iter().chain(of_edges).collect();
                let keys = keys_by_relation(conditions.iter().copied(), place, &owners).into_iter();
                let lookup =
                    |(other, keys): (usize, Vec<Id>)| Some((other, scan_cost::of_lookup(plan, &keys, planner.known)?));
                (node.cost, node.lookups) = (scan_cost::of_all(plan, planner.known), keys.filter_map(lookup).collect());
                for (other, conditions) in searches_by_relation(&conditions, place, &owners) {
                    if let Some(cost) = scan_cost::of_search(plan, &conditions, planner.known)
                        && cost < node.cost
                    {
                        node.lookups.entry(other).or_insert(cost);
                    }
                }
            }
            node
        };
        let nodes = relations.iter().enumerate().map(node).collect();
        Graph { nodes, edges }
    }

    /// Rows of the join of two relations or more, whatever its order.
    pub fn rows(&self, is_inside: &dyn Fn(usize) -> bool) -> f64 {
        let all: f64 =
            (0..self.nodes.len()).filter(|&place| is_inside(place)).map(|place| self.nodes[place].factor).product();
        let inside = self.edges.iter().filter(|edge| edge.relations.iter().all(|&place| is_inside(place)));
        (all.min(f64::MAX) * combined(inside.map(|edge| edge.link))).max(1.0)
    }

    /// The cost of the cheapest lookup of a relation for one row of some others.
    pub fn lookup(&self, place: usize, is_outer: &dyn Fn(usize) -> bool) -> Option<f64> {
        self.nodes[place].lookups.iter().filter(|(other, _)| is_outer(**other)).map(|(_, cost)| *cost).reduce(f64::min)
    }
}

fn read_by(expr: &Expr, owners: &BTreeMap<Id, usize>) -> BTreeSet<usize> {
    columns_of(expr).iter().filter_map(|id| owners.get(id).copied()).collect()
}

/// The pairs of columns of different relations that are equal although no condition says so: `a = b` and `b = c` make `a = c`.
fn implied(edges: &[Edge], owners: &BTreeMap<Id, usize>) -> Vec<(Id, Id)> {
    let (mut classes, mut stated) = (Classes::default(), BTreeSet::new());
    for (one, other) in edges.iter().filter_map(|edge| edge.link.columns) {
        classes.unite((one, other));
        stated.insert((one.min(other), one.max(other)));
    }
    let mut members: BTreeMap<Id, BTreeSet<Id>> = BTreeMap::new();
    stated.iter().for_each(|&(one, other)| members.entry(classes.root(one)).or_default().extend([one, other]));
    let mut pairs = Vec::new();
    for class in members.values().filter(|class| class.len() <= CLASS_MAX) {
        for &one in class {
            pairs.extend(class.range(one + 1..).map(|&other| (one, other)));
        }
    }
    pairs.retain(|(one, other)| !stated.contains(&(*one, *other)) && owners.get(one) != owners.get(other));
    pairs
}

/// Puts the equalities of keys with several columns first, so that they are estimated and looked up together.
fn keys_first(edges: &mut [Edge]) {
    let mut widths: BTreeMap<BTreeSet<usize>, usize> = BTreeMap::new();
    for edge in edges.iter().filter(|edge| edge.link.columns.is_some()) {
        *widths.entry(edge.relations.clone()).or_default() += 1;
    }
    let width = |edge: &Edge| edge.link.columns.and(widths.get(&edge.relations).copied()).unwrap_or(1);
    edges.sort_by_key(|edge| Reverse(width(edge)));
}

/// By other relation, the columns of one relation that conditions equate with its values.
fn keys_by_relation<'e>(
    conditions: impl Iterator<Item = &'e Expr>,
    place: usize,
    owners: &BTreeMap<Id, usize>,
) -> BTreeMap<usize, Vec<Id>> {
    let mut keys: BTreeMap<usize, Vec<Id>> = BTreeMap::new();
    for (own, value) in conditions.filter_map(operands).flat_map(|(left, right)| [(left, right), (right, left)]) {
        if let Some(id) = column_of(own).filter(|id| owners.get(id) == Some(&place))
            && let [other] = Vec::from_iter(read_by(value, owners))[..]
            && other != place
        {
            keys.entry(other).or_default().push(id);
        }
    }
    keys
}

/// By other relation, the conditions that read only that one and the relation at `place`, but for equalities of its columns.
fn searches_by_relation<'e>(
    conditions: &[&'e Expr],
    place: usize,
    owners: &BTreeMap<Id, usize>,
) -> BTreeMap<usize, Vec<&'e Expr>> {
    let mut searches: BTreeMap<usize, Vec<&Expr>> = BTreeMap::new();
    let is_own = |operand: &Expr| column_of(operand).is_some_and(|id| owners.get(&id) == Some(&place));
    let is_key = |condition: &Expr| operands(condition).is_some_and(|(left, right)| is_own(left) || is_own(right));
    for &condition in conditions.iter().filter(|condition| !is_key(condition)) {
        let mut others = read_by(condition, owners);
        if others.remove(&place)
            && let [other] = Vec::from_iter(others)[..]
        {
            searches.entry(other).or_default().push(condition);
        }
    }
    searches
}
