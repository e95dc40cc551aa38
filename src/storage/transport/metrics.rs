//! What is counted, for each peer.

use super::Class;
use crate::observe::metrics::{Counter, Gauge, Histogram, ShardRegistry};
use std::rc::Rc;

/// What a core has received in one class of traffic, from all peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Requests, replies, chunks, credit and one-way messages.
    pub frames: u64,
    pub requests: u64,
}

/// Counts [`Received`]. All peers of a core share the counters of a class.
pub(super) struct ClassMetrics {
    pub frames: Counter,
    pub requests: Counter,
}

impl ClassMetrics {
    pub fn new(registry: &ShardRegistry, class: Class) -> ClassMetrics {
        let labels: &[(&str, &str)] = &[("class", class.name())];
        ClassMetrics {
            frames: registry.counter("transport_received_frames", "Frames of any kind from nodes and drivers", labels),
            requests: registry.counter("transport_received_requests", "Requests from nodes and drivers", labels),
        }
    }

    pub fn read(&self) -> Received {
        Received { frames: self.frames.get(), requests: self.requests.get() }
    }
}

/// Of one peer, by name.
pub(super) struct Metrics {
    pub call_time: Histogram,
    pub calls_failed: Counter,
    pub messages: Counter,
    pub messages_dropped: Counter,
    pub sent_bytes: Counter,
    pub received_bytes: Counter,
    pub connects: Counter,
    pub connects_failed: Counter,
    pub connections_lost: Counter,
    pub restarts: Counter,
    pub links: Gauge,
    pub unknown_frames: Counter,
    pub violations: Counter,
    /// By [`Class::index`].
    pub classes: [ClassMetrics; Class::ALL.len()],
}

impl Metrics {
    pub fn new(registry: &ShardRegistry, peer: &str) -> Rc<Metrics> {
        let labels: &[(&str, &str)] = &[("peer", peer)];
        let counter = |name: &str, help: &str| registry.counter(&format!("transport_{name}"), help, labels);
        Rc::new(Metrics {
            call_time: registry.duration_histogram(
                "transport_call_seconds",
                "Time from a request to a node to its answer",
                labels,
            ),
            calls_failed: counter("calls_failed", "Requests to a node that ended with an error"),
            messages: counter("messages", "One-way messages to a node"),
            messages_dropped: counter("messages_dropped", "One-way messages that found no connection or no room"),
            sent_bytes: counter("sent_bytes", "Bytes of frames sent to a node"),
            received_bytes: counter("received_bytes", "Bytes of frames received from a node"),
            connects: counter("connects", "Connections made to a node"),
            connects_failed: counter("connects_failed", "Connections to a node that could not be made"),
            connections_lost: counter("connections_lost", "Connections to a node that broke"),
            restarts: counter("restarts", "Times that a node was found to have restarted"),
            links: registry.gauge("transport_links", "Connections with a node that are open, both ways", labels),
            unknown_frames: counter("unknown_frames", "Frames of a kind that this version does not know"),
            violations: counter("violations", "Connections closed because a node broke the protocol"),
            classes: Class::ALL.map(|class| ClassMetrics::new(registry, class)),
        })
    }
}
