//! Pings between neighbours (`cluster/mesh.rs`), whether they share replicas or not.
//!
//! The first core of each node sends them and feeds its failure detector. The reply carries a newer topology if there is one, so
//! topologies also spread without the system tablet. In a small cluster of small nodes every core is pinged, and so learns that the
//! sender's transactions are alive. Elsewhere a core asks when it needs to know (`kv/liveness.rs`).

use super::topology::TopologyStore;
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
    },
    cluster::{
        Feature, Topology,
        detector::{self, Detector},
    },
    env::TaskClass,
    error::Result,
    rpc::{Network, calls},
};
use std::{cell::RefCell, rc::Rc, time::Duration};

const PINGING: detector::Options = detector::Options {
    every: Duration::from_millis(500),
    silence_min: Duration::from_millis(1500),
    silence_max: Duration::from_secs(5),
};
/// A node that has started pings every core of the cluster so many times. That ends its old transactions there, and their
/// back-off towards it.
const FIRST_ROUNDS: u32 = 4;

/// The cores that a node pings in one round.
fn targets(topology: &Topology, own: NodeId, is_starting: bool) -> Vec<Seat> {
    let neighbours = topology.neighbours(own);
    let is_upgraded = topology.is_enabled(Feature::BatchedCalls);
    let seats = topology.members.iter().filter(|(node, _)| **node != own).flat_map(|(&node, member)| {
        let is_whole = is_starting || !is_upgraded || topology.is_pinged_by_all(node);
        let cores = if is_whole { member.cores } else { u16::from(neighbours.contains(&node)) };
        (0..cores).map(move |core| Seat { node, core: ShardId(core) })
    });
    seats.collect()
}

/// The results of the pings to the first cores of other nodes.
pub(super) struct Pings {
    detector: RefCell<Detector>,
    round_trips: RefCell<HashMap<NodeId, Duration>>,
}

impl Default for Pings {
    fn default() -> Pings {
        Pings { detector: RefCell::new(Detector::new(PINGING)), round_trips: RefCell::default() }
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

    async fn ping(self: Rc<Self>, store: Rc<TopologyStore>, seat: Seat) -> Result<()> {
        let router = &store.router;
        let began = router.env().now();
        let reply = router.call_urgent(seat, calls::Ping { topology: router.topology().version }).await?;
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
