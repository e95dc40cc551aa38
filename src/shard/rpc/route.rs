//! The routes from a core to a tablet's leader.
//!
//! Links break one by one, so another node may reach a replica that this one cannot. When no reachable replica leads, other nodes
//! are asked to forward the request. They forward it only to a replica that they reach directly, and their reply or silence means
//! the same as that replica's.
//!
//! Forwarding bridges short outages only: the leader hears nothing from the origin, and aborts its transactions once they are idle
//! for two seconds (`kv/liveness.rs`).

use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId, TabletId},
    },
    error::NotOwner,
    rpc::Network,
};
use bytes::Bytes;
use std::cell::RefCell;

/// Where to send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// A core that has a replica.
    To(Seat),
    /// A node that may forward it.
    By(NodeId),
}

impl Route {
    /// The core that the route leads to, if it is on this node.
    pub(super) fn core_on(self, node: NodeId) -> Option<ShardId> {
        match self {
            Route::To(seat) if seat.node == node => Some(seat.core),
            _ => None,
        }
    }

    /// The next hop, and the bytes to send there.
    pub(super) fn address(self, body: Bytes) -> (NodeId, ShardId, Bytes) {
        match self {
            Route::To(seat) => (seat.node, seat.core, body),
            Route::By(node) => (node, ShardId(0), super::codec::forwarded(&body)),
        }
    }
}

/// The route on which each tablet last accepted a request.
#[derive(Default)]
pub(super) struct LeaderCache(RefCell<HashMap<TabletId, Route>>);

impl LeaderCache {
    fn get(&self, tablet: TabletId) -> Option<Route> {
        self.0.borrow().get(&tablet).copied()
    }

    pub(super) fn record(&self, tablet: TabletId, route: Route) {
        self.0.borrow_mut().insert(tablet, route);
    }

    /// Forgets the routes to a node and through it.
    pub(super) fn forget_node(&self, node: NodeId) {
        self.0.borrow_mut().retain(|_, route| route.core_on(node).is_none() && *route != Route::By(node));
    }

    pub(super) fn forget(&self, tablet: TabletId, route: Route) {
        if self.get(tablet) == Some(route) {
            self.0.borrow_mut().remove(&tablet);
        }
    }
}

/// Routes in the order to try them, each once.
pub(super) struct Routes {
    /// Nearly always it is the only one that is needed.
    usual: Option<Route>,
    all: Vec<Route>,
    tried: usize,
}

impl Routes {
    pub(super) fn usual(usual: Option<Route>) -> Routes {
        Routes { usual, all: Vec::new(), tried: 0 }
    }

    pub(super) fn next(&mut self, all: impl FnOnce() -> Vec<Route>) -> Option<Route> {
        let next = self.usual.filter(|_| self.tried == 0).or_else(|| {
            self.complete(all);
            self.all.get(self.tried).copied()
        });
        next.inspect(|_| self.tried += 1)
    }

    /// Finds the others, unless it has.
    pub(super) fn complete(&mut self, all: impl FnOnce() -> Vec<Route>) {
        if self.all.is_empty() {
            let others = all().into_iter().filter(|route| Some(*route) != self.usual);
            self.all = self.usual.into_iter().chain(others).collect();
        }
    }

    /// Puts the leader first that somebody has named, and then replicas that were not known here.
    pub(super) fn follow(&mut self, entry: &NotOwner, is_near: impl Fn(Seat) -> bool) {
        for &seat in entry.replicas.iter().chain(&entry.leader).filter(|seat| is_near(**seat)) {
            match self.all.iter().position(|route| *route == Route::To(seat)) {
                None => self.all.insert(self.tried, Route::To(seat)),
                Some(at) if at > self.tried && entry.leader == Some(seat) => self.all[self.tried..=at].rotate_right(1),
                Some(_) => {}
            }
        }
    }
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The search may wait for an election, and may ask other nodes to forward.
    ThisNode,
    /// This node forwards the request.
    OtherNode,
}

impl Network {
    /// Remembers the route on which a tablet has accepted a request. A multi-leader tablet is always asked nearby first.
    pub(super) fn note_route(&self, tablet: TabletId, route: Route) {
        if self.leaders.get(tablet) != Some(route) && !self.is_multi(tablet) {
            self.leaders.record(tablet, route);
        }
    }

    /// The route that led straight to a tablet's leader the last time, unless it has broken since.
    pub(super) fn usual_route(&self, tablet: TabletId) -> Option<Route> {
        let last = self.leaders.get(tablet);
        last.filter(|route| matches!(route, Route::To(seat) if self.may_ask(tablet, *seat)))
    }

    /// The core that led a tablet when it was last called, unless the link to it has broken since.
    pub fn usual_leader(&self, tablet: TabletId) -> Option<Seat> {
        if let Some(Route::To(seat)) = self.usual_route(tablet) { Some(seat) } else { None }
    }

    /// The routes to a tablet, in the order to try them; with forwarding nodes if that is allowed, or was used last.
    pub(super) fn routes(&self, tablet: TabletId, origin: Origin, may_forward: bool) -> Vec<Route> {
        let (topology, transport) = (self.topology(), &self.transport);
        let last = self.leaders.get(tablet);
        let seats = topology.places(tablet).map(|place| place.seat).filter(|seat| topology.may_lead(tablet, *seat));
        let seats = seats.filter(|seat| !self.is_stopping(seat.node));
        let is_lost = |seat: &Seat| seat.node != self.own() && transport.has_lost(seat.node, seat.core);
        let (lost, near): (Vec<Seat>, Vec<Seat>) = seats.partition(is_lost);
        let mut routes: Vec<Route> = near.into_iter().map(Route::To).collect();
        // It may be known from a newer map than this core's.
        routes.extend(last.filter(|route| {
            !routes.contains(route) && matches!(route, Route::To(seat) if self.may_ask(tablet, *seat))
        }));
        // A replica on this node names the leader without a message.
        routes.sort_by_key(|route| (Some(*route) != last, route.core_on(self.own()).is_none()));
        if origin == Origin::OtherNode {
            return routes;
        }
        let was_forwarded = matches!(last, Some(Route::By(_)));
        if !lost.is_empty() && (may_forward || was_forwarded) {
            let others =
                topology.members.keys().copied().filter(|node| *node != self.own() && !self.is_stopping(*node));
            let helpers = others.filter(|node| !transport.has_lost(*node, ShardId(0))).map(Route::By);
            let mut helpers: Vec<Route> = helpers.collect();
            helpers.sort_by_key(|route| Some(*route) != last);
            routes.extend(helpers);
        }
        // Who waited for one that may be dead would miss the next leader. It is a route again as soon as it has answered.
        lost.into_iter().for_each(|seat| self.dial(seat));
        routes
    }

    /// Whether a core is near, and may lead a tablet.
    pub(super) fn may_ask(&self, tablet: TabletId, seat: Seat) -> bool {
        self.is_near(seat) && self.topology().may_lead(tablet, seat)
    }

    /// Whether there is such a core, and the link to it is not known to be broken.
    pub(super) fn is_near(&self, seat: Seat) -> bool {
        let is_there = self.topology().members.get(&seat.node).is_some_and(|member| seat.core.0 < member.cores);
        is_there && !self.transport.has_lost(seat.node, seat.core) && !self.is_stopping(seat.node)
    }

    fn is_stopping(&self, node: NodeId) -> bool {
        self.stopping.borrow().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(node: u32) -> Seat {
        Seat { node: NodeId(node), core: ShardId(0) }
    }

    #[test]
    fn the_named_leader_is_tried_next_and_no_route_twice() {
        let lost = 9;
        for (leader, replicas, expected) in [
            (None, [1, 2, 3], &[2, 3][..]),
            (Some(3), [1, 2, 3], &[3, 2]),
            (Some(1), [1, 2, 3], &[2, 3]),
            (Some(4), [4, 5, 3], &[4, 5, 2, 3]),
            (Some(lost), [lost, 2, 3], &[2, 3]),
        ] {
            let mut routes = Routes::usual(Some(Route::To(seat(1))));
            assert_eq!(routes.next(Vec::new), Some(Route::To(seat(1))));
            routes.complete(|| [2, 1, 3].map(seat).map(Route::To).into());
            let entry = NotOwner { leader: leader.map(seat), replicas: replicas.map(seat).into() };
            routes.follow(&entry, |named| named != seat(lost));
            let expected = expected.iter().map(|node| Route::To(seat(*node)));
            assert!(std::iter::from_fn(|| routes.next(Vec::new)).eq(expected), "{entry:?}");
        }
    }
}
