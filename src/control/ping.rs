//! Pings between all pairs of nodes, whether they share replicas or not.
//!
//! The first core of each node pings every core of every other node. The receivers learn that its transactions are alive
//! (`kv/liveness.rs`), and the sender feeds its failure detector. The reply carries a newer topology if there is one, so topologies
//! also spread without the system tablet.

use super::topology::TopologyStore;
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, Seat, ShardId},
    },
    cluster::detector::{self, Detector},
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
        while !network.has_left() {
            let topology = network.topology();
            for (&node, member) in topology.members.iter().filter(|(node, _)| **node != network.own()) {
                for core in (0..member.cores).map(ShardId) {
                    // No ping waits for another. A failed one shows as silence.
                    env.spawn(TaskClass::Replication, self.clone().ping(store.clone(), Seat { node, core })).detach();
                }
            }
            env.sleep(PINGING.every).await;
            self.round_trips.borrow_mut().retain(|node, _| topology.members.contains_key(node));
            let mut detector = self.detector.borrow_mut();
            detector.keep(&topology.members.keys().copied().collect());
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
