//! Calls to multi-leader tablets, which have no leader to look for: any live replica will do, the nearest first.

use super::{
    Request, Response, Router,
    calls::{self, MultiRequest},
    search::{self, is_elsewhere},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, StorageId, TabletId},
        sqlstate::SqlState,
    },
    cluster::proto::Proto,
    error::{Effect, Error, Result},
    replication::multi::proto::{DigestRequest, Freshness, RepairRequest, ReplicaStatus},
    tablet::{Call, Family, multi::records_of},
    transport::Class,
};
use std::time::Duration;

/// How long a replica on another node has to reply. A write waits five seconds for its quorum.
const CALL_MAX: Duration = Duration::from_secs(10);
/// The same for a page of a repair, which may move many records at the transfer rate.
const REPAIR_MAX: Duration = Duration::from_secs(120);
/// How long to wait for a replica that is starting or being moved, and how often to ask.
const START_WAIT_MAX: Duration = Duration::from_secs(5);
const START_PAUSE: Duration = Duration::from_millis(20);
/// How long a core has to report the state of its replicas.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The result of [`Router::anti_entropy`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AntiEntropy {
    /// Records that have changed, over all replicas.
    pub repaired: u64,
    /// The hash of each replica's live records; `None` if it does not answer.
    pub fingerprints: Vec<(NodeId, Option<u128>)>,
}

impl Router {
    /// The replicas that take the reads and writes of a multi-leader tablet: the nearest first, and unreachable ones last.
    pub fn replicas_of(&self, tablet: TabletId) -> Vec<Seat> {
        let mut seats: Vec<Seat> = self.topology().established(tablet).iter().map(|place| place.seat).collect();
        // Nodes without a replica do not all choose the same one.
        let first = (self.node().0 as usize).checked_rem(seats.len()).unwrap_or(0);
        seats.rotate_left(first);
        seats.sort_by_key(|seat| (!self.is_reachable(*seat), seat.node != self.node()));
        seats
    }

    /// False while the connection to a core is known to be broken. Asking has it tried again.
    pub fn is_reachable(&self, seat: Seat) -> bool {
        let Some(network) = self.network().filter(|network| seat.node != network.own()) else { return true };
        let is_near = network.is_near(seat);
        if !is_near {
            network.dial(seat);
        }
        is_near
    }

    /// Whether this node's writes may go to a replica: it is reachable, and neither node is known to be paused.
    pub fn takes_writes(&self, seat: Seat) -> bool {
        let multi = self.tablets().multi();
        seat.node == self.node() || self.is_reachable(seat) && !multi.is_paused() && !multi.is_node_paused(seat.node)
    }

    /// The state of a core's multi-leader replicas; none if the core does not answer soon.
    pub async fn multi_status(&self, seat: Seat) -> Vec<ReplicaStatus> {
        if self.network().is_some_and(|network| network.misses(seat.node)) {
            return Vec::new();
        }
        let reply = self.env().timeout(STATUS_WAIT_MAX, self.call_seat(seat, calls::GetMultiStatus)).await;
        reply.and_then(Result::ok).map(|status| status.0.replicas).unwrap_or_default()
    }

    /// Calls one replica of a multi-leader tablet.
    pub async fn call_replica<C: Call<Family = MultiRequest>>(
        &self,
        seat: Seat,
        tablet: TabletId,
        call: C,
    ) -> Result<C::Reply> {
        send_to(self, seat, tablet, call.into_family()).await?.into_reply::<C>()
    }

    /// Waits, for a few seconds at most, until all reachable replicas of a new tablet serve: a quorum read does not.
    pub async fn await_replicas(&self, tablet: TabletId) {
        let waiting = async {
            while self.replicas_of(tablet).is_empty() {
                self.env().sleep(START_PAUSE).await;
            }
            for seat in self.replicas_of(tablet) {
                let ask = || self.call_replica(seat, tablet, calls::CatchUp { request: Proto::default() });
                while self.is_reachable(seat) && ask().await.is_err_and(|error| error.not_owner().is_some()) {
                    self.env().sleep(START_PAUSE).await;
                }
            }
        };
        self.env().timeout(START_WAIT_MAX, waiting).await;
    }

    /// Compares the records of some storages on all replicas of a tablet; with `repair`, after merging what differs.
    pub async fn anti_entropy(&self, tablet: TabletId, storages: &[StorageId], repair: bool) -> Result<AntiEntropy> {
        let (mut seats, mut result) = (self.replicas_of(tablet), AntiEntropy::default());
        seats.sort_unstable();
        let reachable: Vec<Seat> = seats.iter().copied().filter(|seat| repair && self.is_reachable(*seat)).collect();
        for &seat in &reachable {
            for &peer in reachable.iter().filter(|peer| **peer != seat) {
                // The fingerprints show a replica that has failed.
                if let Err(error) = repair_from(self, tablet, [seat, peer], storages, &mut result.repaired).await {
                    tracing::debug!(%tablet, %error, "a replica was not repaired");
                }
            }
            let request = Proto(Freshness { others: reachable.len() as u32 - 1, ..Freshness::default() });
            let _ = self.call_replica(seat, tablet, calls::CatchUp { request }).await;
        }
        for seat in seats {
            result.fingerprints.push((seat.node, fingerprint(self, tablet, seat, storages).await.ok()));
        }
        Ok(result)
    }
}

async fn repair_from(
    router: &Router,
    tablet: TabletId,
    [seat, peer]: [Seat; 2],
    storages: &[StorageId],
    repaired: &mut u64,
) -> Result<()> {
    for keys in storages.iter().copied().map(records_of) {
        let mut next = Some(keys.start);
        while let Some(start) = next {
            let request =
                Proto(RepairRequest { node: peer.node.0, core: peer.core.0.into(), start, end: keys.end.clone() });
            let Proto(reply) = router.call_replica(seat, tablet, calls::Repair { request }).await?;
            *repaired += reply.repaired;
            next = reply.next;
        }
    }
    Ok(())
}

/// Leaves out all tombstones, because replicas purge them at different times.
async fn fingerprint(router: &Router, tablet: TabletId, seat: Seat, storages: &[StorageId]) -> Result<u128> {
    let mut sum = 0u128;
    for keys in storages.iter().copied().map(records_of) {
        let mut next = Some(keys.start);
        while let Some(start) = next {
            let request =
                DigestRequest { start, end: keys.end.clone(), span: u32::MAX, mark: u64::MAX, keys: Vec::new() };
            let Proto(reply) = router.call_replica(seat, tablet, calls::Digest { request: Proto(request) }).await?;
            sum = reply.segments.iter().fold(sum, |sum, segment| sum.wrapping_add(segment.range_hash().sum));
            next = reply.next;
        }
    }
    Ok(sum)
}

/// Delivers a request to one replica.
pub(super) async fn send_to(router: &Router, seat: Seat, tablet: TabletId, request: MultiRequest) -> Result<Response> {
    let time = if matches!(request, MultiRequest::Repair(_)) { REPAIR_MAX } else { CALL_MAX };
    let request = Request::Multi(request);
    if seat.node == router.node() {
        return boxed(router.send_to_core(seat.core, tablet, request)).await;
    }
    let body = search::encode(router, tablet, &request)?;
    let answer = router.require_network()?.transport.call(seat.node, seat.core, Class::Operations, body, time).await?;
    super::codec::decode::<Result<Response>>(&answer, None)?
}

/// Delivers a request to the nearest replica that takes it.
pub(super) async fn send(router: &Router, tablet: TabletId, request: MultiRequest) -> Result<Response> {
    let (env, is_write, changes) = (router.env(), matches!(request, MultiRequest::Mutate(_)), !request.is_idempotent());
    let until = env.recently() + START_WAIT_MAX;
    loop {
        let (seats, mut refusal) = (router.replicas_of(tablet), None);
        // The catalog may name a new tablet before the topology does.
        let mut may_pass = seats.is_empty();
        for seat in seats {
            if !(if is_write { router.takes_writes(seat) } else { router.is_reachable(seat) }) {
                continue;
            }
            let copy = request.copy_for_retry().ok_or_else(|| Error::internal("a replica's call cannot be copied"))?;
            match send_to(router, seat, tablet, copy).await {
                Err(error) if is_elsewhere(&error, changes) => {
                    may_pass |= error.not_owner().is_some();
                    refusal = refusal.or(Some(error).filter(|error| error.state() == SqlState::CANNOT_CONNECT_NOW));
                }
                // Another replica may have room.
                Err(error) if error.state() == SqlState::DISK_FULL && error.effect() == Effect::NotDone => {
                    refusal = refusal.or(Some(error));
                }
                outcome => return outcome,
            }
        }
        if !may_pass || env.now() >= until {
            return Err(refusal.unwrap_or_else(|| no_replica(tablet)));
        }
        env.sleep(START_PAUSE).await;
    }
}

pub(super) fn no_replica(tablet: TabletId) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this node reaches no replica of tablet {tablet}"))
        .with_hint("Start or resume a node that has one; system.partitions shows them.")
}
