//! Heartbeats between all pairs of nodes, whether they have replicas in common or not.
//!
//! The first core of each node sends [`Request::Ping`] to every core of every other one. These so know that its sessions live
//! (`shard/heard.rs`), and it knows how they are. A ping names the topology that its sender has, and who has a newer one answers with
//! that: news gets round without the system tablet, too.

use super::{Nodes, TELL_MAX, body_of, wire};
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, ShardId, TabletId},
    },
    cluster::detector::{self, Detector},
    env::TaskClass,
    error::Result,
    shard::{Request, Response, Shard},
    transport::Class,
};
use std::time::Duration;

const PINGING: detector::Options = detector::Options {
    every: Duration::from_millis(500),
    silence_min: Duration::from_millis(1500),
    silence_max: Duration::from_secs(5),
};

/// What the pings to the first cores of other nodes have shown.
pub(super) struct Pings {
    detector: Detector,
    round_trips: HashMap<NodeId, Duration>,
}

impl Default for Pings {
    fn default() -> Pings {
        Pings { detector: Detector::new(PINGING), round_trips: HashMap::default() }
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

/// Pings for as long as this node is a member.
pub(super) async fn run(shard: Shard, nodes: Nodes) {
    while !nodes.has_left() {
        let topology = nodes.topology();
        for (&node, member) in topology.members.iter().filter(|(node, _)| **node != nodes.own()) {
            for core in (0..member.cores).map(ShardId) {
                let (env, shard, nodes) = (shard.env(), shard.clone(), nodes.clone());
                // None waits for another, and each has its time limit. One that fails shows as silence.
                env.spawn(TaskClass::Replication, async move { nodes.ping(&shard, node, core).await }).detach();
            }
        }
        shard.env().sleep(PINGING.every).await;
        let mut pings = nodes.0.pings.borrow_mut();
        pings.round_trips.retain(|node, _| topology.members.contains_key(node));
        pings.detector.keep(&topology.members.keys().copied().collect());
        pings.detector.check(shard.env().now());
    }
}

impl Nodes {
    /// How a node answers, if it ever has. Only the first core knows.
    pub fn pulse(&self, node: NodeId, now: Duration) -> Option<Pulse> {
        let Pings { detector, round_trips } = &*self.0.pings.borrow();
        let (round_trip, phi) = (*round_trips.get(&node)?, detector.phi(node, now)?);
        Some(Pulse { round_trip, phi, is_suspected: detector.suspects(node) })
    }

    /// The answer to a ping of a node that has this version of the topology.
    pub(in crate::shard) fn pong(&self, core: ShardId, known: u64) -> Response {
        match self.topology() {
            newer if newer.version > known && core == ShardId(0) => Response::Topology(newer),
            _ => Response::Done,
        }
    }

    async fn ping(&self, shard: &Shard, node: NodeId, core: ShardId) -> Result<()> {
        let (ping, began) = (Request::Ping { topology: self.topology().version }, shard.env().now());
        let body = body_of(TabletId::home(core), &ping, &shard.catalog())?;
        let answer = self.0.transport.call(node, core, Class::Control, body, TELL_MAX).await?;
        if core == ShardId(0) {
            let (mut pings, now) = (self.0.pings.borrow_mut(), shard.env().now());
            pings.detector.hear(node, now);
            pings.round_trips.insert(node, now.saturating_sub(began));
        }
        match wire::decode::<Result<Response>>(&answer, None)?? {
            Response::Topology(newer) if !self.is_keeping() => shard.install_topology(newer).await,
            _ => Ok(()),
        }
    }
}
