//! Causal stability (Baquero et al., 2014): when no operation that is concurrent with a delete can arrive any more.
//!
//! Each summary has a *promise* (its sender originates nothing at or below this stamp any more) and the stamp up to which the sender
//! is *complete* (has every origin's operations). A summary counts once this replica has applied all that it lists. Then:
//!
//! - this replica is complete up to the least promise;
//! - a tombstone at or below the least `complete` is on all replicas, and all that they wrote without knowing it is here.
//!
//! So age plays no part, and a replica that is away holds the mark however long that takes.

use super::{AppliedSet, ReplicaName, proto::Summary};
use crate::base::{ids::NodeId, time::Timestamp};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default)]
struct Claims {
    promise: Timestamp,
    complete: Timestamp,
}

#[derive(Debug, Default)]
struct Peer {
    counted: Claims,
    /// The oldest summary that does not count yet. Under steady writes the newest one never would.
    pending: Option<(AppliedSet, Claims)>,
}

/// What one replica knows of its peers' progress.
#[derive(Debug, Default)]
pub struct Stability(BTreeMap<ReplicaName, Peer>);

impl Stability {
    /// Takes a peer's summary. `applied` is this replica's own set.
    pub fn note(&mut self, summary: &Summary, applied: &AppliedSet) {
        let peer = self.0.entry((NodeId(summary.node), summary.incarnation)).or_default();
        let claims = Claims { promise: Timestamp(summary.promise), complete: Timestamp(summary.complete) };
        peer.count_if_covered(applied);
        peer.pending.get_or_insert_with(|| (AppliedSet::from_runs(&summary.applied), claims));
        peer.count_if_covered(applied);
    }

    /// Forgets replicas that are gone.
    pub fn retain(&mut self, peers: &[ReplicaName]) {
        self.0.retain(|name, _| peers.contains(name));
    }

    /// The stamp up to which this replica, whose own promise is given, has every origin's operations.
    pub fn complete(&self, peers: &[ReplicaName], promise: Timestamp) -> Timestamp {
        self.claims(peers).map(|claims| claims.promise).fold(promise, Timestamp::min)
    }

    /// The purge mark: tombstones up to this stamp are stable.
    pub fn mark(&self, peers: &[ReplicaName], promise: Timestamp) -> Timestamp {
        self.claims(peers).map(|claims| claims.complete).fold(self.complete(peers, promise), Timestamp::min)
    }

    fn claims(&self, peers: &[ReplicaName]) -> impl Iterator<Item = Claims> {
        peers.iter().map(|name| self.0.get(name).map(|peer| peer.counted).unwrap_or_default())
    }
}

impl Peer {
    fn count_if_covered(&mut self, applied: &AppliedSet) {
        if let Some((_, claims)) = self.pending.take_if(|(listed, _)| applied.covers(listed)) {
            self.counted.promise = self.counted.promise.max(claims.promise);
            self.counted.complete = self.counted.complete.max(claims.complete);
        }
    }
}
