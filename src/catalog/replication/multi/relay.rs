//! Topologies: to which replicas a replica pushes operations.
//!
//! A topology is a graph over nodes, and a tablet has replicas on only some of them. So a path may lead through nodes that have
//! no replica or are down, and the live replicas stay strongly connected if the graph is.

use crate::base::modes::{Graph, Links};
use std::collections::BTreeSet;

/// The topology of a table over the nodes of a cluster.
pub struct Relay<'a> {
    pub links: Links,
    /// The declared graph, if `links` is one.
    pub graph: Option<&'a Graph>,
    /// The names of all members, by node number.
    pub members: Vec<&'a str>,
}

impl<'a> Relay<'a> {
    /// The live replicas that a path from `own` reaches before any other.
    pub fn targets(&self, own: &'a str, is_live_replica: impl Fn(&str) -> bool) -> BTreeSet<&'a str> {
        let (mut reached, mut pending, mut targets) = (BTreeSet::from([own]), vec![own], BTreeSet::new());
        while let Some(node) = pending.pop() {
            for next in self.edges(node).into_iter().filter(|next| reached.insert(next)) {
                if is_live_replica(next) {
                    targets.insert(next);
                } else {
                    pending.push(next);
                }
            }
        }
        targets
    }

    fn edges(&self, node: &str) -> Vec<&'a str> {
        let (members, at) = (&self.members, self.members.iter().position(|member| *member == node));
        match (self.links, self.graph, at) {
            (Links::Ring, _, Some(at)) => vec![members[(at + 1) % members.len()]],
            (Links::Star, _, Some(1..)) => vec![members[0]],
            // A node that the graph does not name is linked with all others.
            (Links::Graph(_), Some(graph), _) if graph.nodes().contains(node) => {
                let (named, declared) = (graph.nodes(), graph.0.get(node).into_iter().flatten());
                let unnamed = members.iter().copied().filter(|member| !named.contains(member));
                declared.map(String::as_str).chain(unnamed).collect()
            }
            _ => members.clone(),
        }
    }
}
