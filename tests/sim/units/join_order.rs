//! The search for the cheapest order of joins.

use distdb::sql::{
    optimize::for_tests::{Edge, Graph, Link, Node, Tree, cheapest, equal},
    plan::expressions::{BOOL, column},
};
use std::collections::BTreeMap;

fn graph(sizes: &[f64], edges: &[(usize, usize, f64)]) -> Graph {
    let node = |&rows: &f64| Node { rows, cost: rows, factor: rows, needs: None, lookups: BTreeMap::new() };
    let edge = |&(one, other, selectivity): &(usize, usize, f64)| Edge {
        condition: equal(column(one, BOOL), column(other, BOOL)),
        relations: [one, other].into(),
        link: Link { selectivity, columns: None, scans: None },
    };
    Graph { nodes: sizes.iter().map(node).collect(), edges: edges.iter().map(edge).collect() }
}

fn shown(tree: &Tree) -> String {
    match tree {
        Tree::Relation(place) => place.to_string(),
        Tree::Join(left, right) => format!("({} {})", shown(left), shown(right)),
    }
}

fn best(graph: &Graph) -> String {
    shown(&cheapest(graph).0)
}

#[test]
fn a_chain_begins_where_it_is_narrow_and_makes_no_products() {
    let chain = graph(&[1e6, 1e6, 1e6, 10.0], &[(0, 1, 1e-6), (1, 2, 1e-6), (2, 3, 1e-6)]);
    assert_eq!(best(&chain), "(0 (1 (2 3)))");
}

#[test]
fn the_small_sides_of_a_star_come_together_only_when_nothing_connects() {
    let sizes = [1e6, 10.0, 20.0];
    assert_eq!(best(&graph(&sizes, &[(0, 1, 0.001), (0, 2, 0.05)])), "((0 1) 2)");
    assert_eq!(best(&graph(&sizes, &[])), "(0 (2 1))");
    assert_eq!(best(&graph(&[5.0], &[])), "0");
}

#[test]
fn two_joins_are_joined_when_that_keeps_results_small() {
    let pairs = graph(&[1e5; 4], &[(0, 1, 1e-9), (2, 3, 1e-9), (1, 2, 1.0)]);
    assert_eq!(best(&pairs), "((0 1) (2 3))");
}

#[test]
fn a_semi_join_comes_as_early_as_the_relations_that_it_reads_allow() {
    let mut graph = graph(&[1e6, 1e6, 100.0], &[(0, 1, 1e-6)]);
    (graph.nodes[2].needs, graph.nodes[2].factor) = (Some([1].into()), 1e-4);
    assert_eq!(best(&graph), "(0 (1 2))");
    graph.nodes[2].needs = Some([0, 1].into());
    assert_eq!(best(&graph), "((0 1) 2)");
}
