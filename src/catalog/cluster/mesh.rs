//! Which nodes talk to each other while a cluster is idle.
//!
//! In a small cluster all do. In a larger one, each node has at most six neighbours, so that its idle traffic does not grow with
//! the cluster: the members lie on a ring, and a node's neighbours are 1, r and r² places away in both directions, where r³ is
//! about the number of members. News then reaches every node in few steps: 6 for 100 nodes.

use super::Topology;
use crate::base::{ids::NodeId, limits::LINKS_PER_PEER_MAX};
use std::collections::BTreeSet;

/// Up to so many members, all are neighbours.
const FULL_MESH_MAX: usize = 7;

impl Topology {
    /// Whether nodes talk only to their neighbours.
    pub fn is_sparse(&self) -> bool {
        self.members.len() > FULL_MESH_MAX
    }

    /// The nodes that a member pings and exchanges snapshot reports with. The relation is symmetric.
    pub fn neighbours(&self, node: NodeId) -> BTreeSet<NodeId> {
        let ring: Vec<NodeId> = self.live_members().map(|(node, _)| node).collect();
        match ring.iter().position(|member| *member == node).filter(|_| self.is_sparse()) {
            Some(own) => ring_neighbours(own, ring.len()).map(|place| ring[place]).collect(),
            None => self.members.keys().copied().filter(|other| *other != node).collect(),
        }
    }

    /// Whether every core of a member hears the pings of all other nodes. A core connects to only a few cores of a large node.
    pub fn is_pinged_by_all(&self, node: NodeId) -> bool {
        !self.is_sparse() && self.members.get(&node).is_none_or(|member| member.cores <= LINKS_PER_PEER_MAX)
    }
}

/// The neighbours of one of `count` places on the ring. Some may come twice.
fn ring_neighbours(own: usize, count: usize) -> impl Iterator<Item = usize> {
    let root = (1..count).find(|root| root.pow(3) >= count).unwrap_or(1);
    let steps = [1, root, root * root].map(|step| step % count);
    let places = steps.into_iter().flat_map(move |step| [(own + step) % count, (own + count - step) % count]);
    places.filter(move |place| *place != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps in which news of place 0 reaches all places that are up; `None` if it does not.
    fn steps_to_all(count: usize, is_up: impl Fn(usize) -> bool) -> Option<usize> {
        let mut reached = BTreeSet::from([0]);
        (1..=count).find(|_| {
            let next: Vec<usize> = reached.iter().flat_map(|place| ring_neighbours(*place, count)).collect();
            reached.extend(next.into_iter().filter(|place| is_up(*place)));
            reached.len() == (0..count).filter(|place| is_up(*place)).count()
        })
    }

    #[test]
    fn few_neighbours_connect_all_nodes_in_few_steps() {
        for count in 1..=130 {
            for own in 0..count {
                assert!(ring_neighbours(own, count).all(|other| ring_neighbours(other, count).any(|it| it == own)));
            }
            assert!(steps_to_all(count, |_| true).is_some_and(|steps| steps <= 6), "{count}");
        }
        assert!(steps_to_all(100, |place| place % 7 != 3).is_some(), "with a seventh of the nodes down");
        let around: Vec<usize> = ring_neighbours(0, 100).collect();
        assert_eq!((around.len(), steps_to_all(100, |place| !around.contains(&place))), (6, None));
    }
}
