//! Pings between neighbours (`cluster/mesh.rs`), whether they share replicas or not.
//!
//! The first core of each node sends them and feeds its failure detector. The reply carries a newer topology if there is one, so
//! topologies also spread without the system tablet. In a small cluster of small nodes every core is pinged, and so learns that the
//! sender's transactions are alive. Elsewhere a core asks when it needs to know (`kv/liveness.rs`).
//!
//! The reply of a first core also has its wall clock, which this node compares its own with (`txn/peer_clocks.rs`).

use super::topology::TopologyStore;
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
    },
    cluster::{
        Topology,
        detector::{self, Detector},
    },
    env::TaskClass,
    error::Result,
    rpc::{Network, Router, calls},
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

const PINGING: detector::Options = detector::Options {
    every: Duration::from_millis(500),
    silence_min: Duration::from_millis(1500),
    silence_max: Duration::from_secs(5),
};
/// A node that has started pings every core of the cluster so many times. That ends its old transactions there, and their
/// back-off towards it.
const FIRST_ROUNDS: u32 = 4;
/// How long a peer's clock counts after the ping that read it was sent. This also bounds the error that a slow reply brings.
const CLOCK_VALID: Duration = Duration::from_secs(3);

/// The cores that a node pings in one round.
fn targets(topology: &Topology, own: NodeId, is_starting: bool) -> Vec<Seat> {
    let neighbours = topology.neighbours(own);
    let seats = topology.members.iter().filter(|(node, _)| **node != own).flat_map(|(&node, member)| {
        let is_whole = is_starting || topology.is_pinged_by_all(node);
        let cores = if is_whole { member.cores } else { u16::from(neighbours.contains(&node)) };
        (0..cores).map(move |core| Seat { node, core: ShardId(core) })
    });
    seats.collect()
}

/// The results of the pings to the first cores of other nodes.
pub(super) struct Pings {
    detector: RefCell<Detector>,
    round_trips: RefCell<HashMap<NodeId, Duration>>,
    /// When each clock was asked for, and its lead over this node's monotonic clock in microseconds.
    clocks: RefCell<BTreeMap<NodeId, (Duration, i64)>>,
}

impl Default for Pings {
    fn default() -> Pings {
        let (round_trips, clocks) = Default::default();
        Pings { detector: RefCell::new(Detector::new(PINGING)), round_trips, clocks }
    }
}

/// How another node answers pings.
#[derive(Clone, Copy, Debug)]
pub struct Pulse {
    /// Of the last one that was answered.
    pub round_trip: Duration,
    /// See [`Detector::phi`].
    pub phi: f64,
    pub is_suspected: bool,
}

impl Pings {
    /// Pings as long as this node is a member.
    pub async fn run(self: Rc<Self>, store: Rc<TopologyStore>, network: Network) {
        let env = store.router.env();
        let mut rounds = 0;
        while !network.has_left() {
            let topology = network.topology();
            for seat in targets(&topology, network.own(), rounds < FIRST_ROUNDS) {
                // No ping waits for another. A failed one shows as silence.
                env.spawn(TaskClass::Replication, self.clone().ping(store.clone(), seat)).detach();
            }
            let has_waited = rounds >= FIRST_ROUNDS || rounds > 0 && !self.clocks.borrow().is_empty();
            self.publish_clocks(&store.router, has_waited);
            rounds = rounds.saturating_add(1);
            env.sleep(PINGING.every).await;
            let neighbours = network.topology().neighbours(network.own());
            self.round_trips.borrow_mut().retain(|node, _| neighbours.contains(node));
            let mut detector = self.detector.borrow_mut();
            detector.keep(&neighbours);
            detector.check(env.now());
        }
    }

    pub fn pulse(&self, node: NodeId, now: Duration) -> Option<Pulse> {
        let detector = self.detector.borrow();
        let (round_trip, phi) = (*self.round_trips.borrow().get(&node)?, detector.phi(node, now)?);
        Some(Pulse { round_trip, phi, is_suspected: detector.suspects(node) })
    }

    /// Gives all cores the clocks of the neighbours that answer. `has_waited`: the others have had time to.
    fn publish_clocks(&self, router: &Router, has_waited: bool) {
        let (neighbours, now) = (router.topology().neighbours(router.node()), router.env().now());
        let (mut clocks, shared) = (self.clocks.borrow_mut(), router.tablets().multi().peer_clocks());
        clocks.retain(|node, (asked_at, _)| neighbours.contains(node) && now < *asked_at + CLOCK_VALID);
        shared.set(clocks.values().map(|(_, lead)| *lead));
        if has_waited || clocks.len() == neighbours.len() {
            shared.settle();
        }
    }

    async fn ping(self: Rc<Self>, store: Rc<TopologyStore>, seat: Seat) -> Result<()> {
        let router = &store.router;
        let (began, topology) = (router.env().now(), router.topology().version);
        let reply = if seat.core == ShardId(0) {
            router.call_urgent(seat, calls::PingWithClock { topology }).await?.map(|(newer, wall_micros)| {
                let read_at = (began + router.env().now()) / 2;
                let clock = (began, wall_micros.saturating_sub(read_at.as_micros() as i64));
                // Replies may overtake each other.
                self.clocks
                    .borrow_mut()
                    .entry(seat.node)
                    .and_modify(|known| *known = clock.max(*known))
                    .or_insert(clock);
                self.publish_clocks(router, false);
                newer
            })
        } else {
            router.call_urgent(seat, calls::Ping { topology }).await?
        };
        // A node that refuses the ping is alive too.
        if seat.core == ShardId(0) {
            let now = router.env().now();
            self.detector.borrow_mut().hear(seat.node, now);
            self.round_trips.borrow_mut().insert(seat.node, now.saturating_sub(began));
        }
        match reply? {
            Some(newer) if !store.is_installing() => store.install(newer).await,
            _ => Ok(()),
        }
    }
}
