//! Orders a write after all that were acknowledged before it began, whatever the wall clocks say.
//!
//! Before the origin stamps a write at W > 1, it reads the hybrid logical clocks of W - 1 other replicas. A replica's clock is above
//! every stamp that it has synced, so if the two write quorums overlap, the new stamp is the greater one. This is the first phase of
//! a write in Attiya, Bar-Noy and Dolev (1995). A write is stamped and applied only once.
//!
//! One request is in flight to each peer, and serves all writes that arrived before it was sent.

use super::{
    calls::{FetchUpdates, ReadRecords},
    peer::Peer,
    push::Quorum,
    replica::Replica,
    unavailable,
};
use crate::{
    base::{boxed::boxed, ids::NodeId, limits::CLOCK_OFFSET_MAX, merge, time::Timestamp},
    cluster::proto::Proto,
    env::signal::Signal,
    error::Result,
    replication::multi::proto::{FetchRequest, MutateRequest, ReadRequest, Summary},
};
use bytes::Bytes;
use std::{cell::Cell, cmp::Reverse, rc::Rc, time::Duration};

/// How long a write waits for the clocks of its quorum.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// After so long without an answer all peers are asked. A node that has just died is not suspected yet.
const HEDGE_AFTER: Duration = Duration::from_millis(20);
/// The pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The writes of a replica that wait for clocks. They are numbered in the order of their arrival.
#[derive(Default)]
pub(super) struct Arrivals {
    last: Cell<u64>,
    answered: Signal,
}

/// The requests for one peer's clock.
#[derive(Default)]
pub(super) struct ClockReads {
    /// The last write that wants the clock, and the last one that had arrived when an answered request was sent.
    wanted: Cell<u64>,
    served: Cell<u64>,
    /// The peer's clock in that answer.
    stamp: Cell<Timestamp>,
    asked: Signal,
}

/// Reads a peer's clock whenever a write wants it, until it is cancelled.
pub(super) async fn run(replica: Rc<Replica>, peer: Rc<Peer>) {
    let reads = &peer.clock_reads;
    loop {
        if reads.wanted.take() <= reads.served.get() {
            reads.asked.wait().await;
            continue;
        }
        let arrived = replica.arrivals.last.get();
        let request = Proto(FetchRequest { sender: Some(replica.summary()), wanted: Vec::new(), wants_all: false });
        let summary = replica.call(peer.place.seat, FetchUpdates { request }).await.ok().and_then(|it| it.0.summary);
        // A peer that knows of a replica which this one does not may belong to no quorum any more.
        let counts = |summary: &Summary| {
            (NodeId(summary.node), summary.incarnation) == peer.place.id()
                && summary.newest_replica <= replica.layout().newest
        };
        match summary.filter(counts) {
            Some(summary) => {
                reads.served.set(arrived);
                reads.stamp.set(Timestamp(summary.promise));
                replica.arrivals.answered.set();
            }
            None => replica.env().sleep(RETRY_PAUSE).await,
        }
    }
}

/// A stamp that is not below any which a write quorum had for the request's keys when this was called. Fails with 57P03 if too
/// few replicas answer, unless the write is sloppy.
pub(super) async fn latest_of_quorum(replica: &Rc<Replica>, request: &MutateRequest) -> Result<Timestamp> {
    let (env, number) = (replica.env(), replica.arrivals.last.get() + 1);
    replica.arrivals.last.set(number);
    let has_answered = |peer: &Peer| peer.clock_reads.served.get() >= number;
    let (began, mut asks_all) = (env.recently(), request.is_sloppy);
    let layout = loop {
        let quorum = Quorum::of(replica, request);
        let mut live = Vec::from_iter(quorum.layout.peers.iter().filter(|peer| quorum.is_live(peer)).cloned());
        let is_hopeless = env.recently() >= began + WAIT_MAX || live.iter().all(|peer| has_answered(peer));
        if quorum.is_met(has_answered) || request.is_sloppy && is_hopeless {
            break quorum.layout;
        } else if is_hopeless {
            return Err(quorum.too_few(has_answered));
        }
        // The peers that have answered last are the quickest.
        live.sort_by_key(|peer| Reverse(peer.clock_reads.served.get()));
        let needed = if asks_all || !quorum.layout.next.is_empty() { live.len() } else { quorum.wanted() - 1 };
        for reads in live.iter().take(needed).map(|peer| &peer.clock_reads) {
            reads.wanted.update(|wanted| wanted.max(number));
            reads.asked.set();
        }
        asks_all |= env.timeout(HEDGE_AFTER, replica.arrivals.answered.wait()).await.is_none();
    };
    let mut latest = Timestamp::MIN;
    for peer in layout.peers.iter().filter(|peer| has_answered(peer)) {
        latest = latest.max(match peer.clock_reads.stamp.get() {
            stamp if replica.is_ahead(stamp) => boxed(latest_of_keys(replica, peer, request)).await?,
            stamp => stamp,
        });
    }
    Ok(latest)
}

/// The greatest stamp that a peer has for the request's keys. It stands for a clock that is too far ahead to be followed.
async fn latest_of_keys(replica: &Replica, peer: &Peer, request: &MutateRequest) -> Result<Timestamp> {
    let mutations = merge::decode_mutations(&request.mutations)?;
    let keys = Vec::from_iter(mutations.into_iter().map(|mutation| Bytes::from(mutation.key)));
    let (mut latest, mut read) = (Timestamp::MIN, 0);
    while let Some(rest @ [_, ..]) = keys.get(read..) {
        let (table, version) = (request.table, request.version);
        let request = Proto(ReadRequest { table, version, keys: rest.to_vec(), ..ReadRequest::default() });
        let records = replica.call(peer.place.seat, ReadRecords { request }).await?.0.records;
        for record in records.iter().filter(|record| !record.is_empty()) {
            latest = latest.max(merge::latest_stamp(record)?);
        }
        read += records.len().max(1);
    }
    if replica.is_ahead(latest) {
        let error = unavailable("a row was written by a clock that is more than a minute ahead");
        return Err(
            error.with_hint("Check the clocks of all nodes. The row can be written when its _timestamp has passed.")
        );
    }
    Ok(latest)
}

/// Fails with 57P03 if most live peers would hold back this replica's next operation, because it has stamped a write while its
/// wall clock was far ahead. A hybrid logical clock never goes back, so another replica must be the origin until then.
pub(super) fn check_not_ahead(replica: &Replica, peers: &[Rc<Peer>]) -> Result<()> {
    let (own, now, mut known, mut behind) = (replica.host.sequencer.last().millis(), replica.env().recently(), 0, 0);
    for peer in peers {
        // The clock is unknown until the peer has sent a summary.
        let clock = Timestamp(peer.summary.borrow().clock);
        if clock != Timestamp::MIN && replica.host.is_live(peer.place.seat) {
            let margin = now.saturating_sub(peer.heard_at.get()) + CLOCK_OFFSET_MAX;
            known += 1;
            behind += usize::from(own > clock.millis() + margin.as_millis() as u64);
        }
    }
    if 2 * behind <= known || !replica.host.is_ahead_of_wall() {
        return Ok(());
    }
    Err(unavailable("this node has stamped multi-leader writes while its clock was far ahead")
        .with_hint("Other replicas stamp its writes, and hold those rows back, until their timestamps have passed."))
}
