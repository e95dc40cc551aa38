//! Summaries and `FetchUpdates`: how a replica gets the operations that no push has brought.
//!
//! A task for each peer exchanges summaries with it, and pulls what has been missing since the round before. After a start, an
//! outage or a pause it pulls at once. Reads pull in the foreground.

use super::{
    batch::storage_of,
    calls::FetchUpdates,
    oplog,
    peer::Peer,
    repair,
    replica::Replica,
    unavailable,
    writer::{Source, Work},
};
use crate::{
    base::{boxed::boxed, hash, ids::StorageId, join::join_all, system_time, time::Timestamp},
    cluster::proto::Proto,
    error::{Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{FetchReply, FetchRequest, Freshness, Operation, OperationId},
    },
};
use std::{collections::BTreeSet, rc::Rc, time::Duration};

/// The time between two rounds, and so the time that a push has to arrive.
const ROUND: Duration = Duration::from_secs(1);
/// The same while a replica is being moved.
const MOVING_ROUND: Duration = Duration::from_millis(100);
/// A replica that has seen no change for so long exchanges summaries only once in this time.
const IDLE: Duration = Duration::from_secs(5);
/// How long a read waits for the replica to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// How long a new replica waits for another source before it copies a peer whose clock is far ahead.
const SOUND_SOURCE_WAIT: Duration = Duration::from_secs(5);

/// The result of one `FetchUpdates`.
pub(super) struct Fetched {
    /// The peer's applied set.
    pub applied: AppliedSet,
    has_progressed: bool,
    is_truncated: bool,
    /// The operations of the page that are too far ahead to be applied, each with the storages of its rows.
    ahead: Vec<(OperationId, BTreeSet<StorageId>)>,
}

/// Exchanges summaries, and applies one page of the wanted operations. `None` wants all.
pub(super) async fn fetch(replica: &Rc<Replica>, peer: &Peer, wanted: Option<&AppliedSet>) -> Result<Fetched> {
    let runs = wanted.into_iter().flat_map(AppliedSet::runs).collect();
    let request = Proto(FetchRequest { sender: Some(replica.summary()), wanted: runs, wants_all: wanted.is_none() });
    let FetchReply { summary, operations, is_truncated } =
        replica.call(peer.place.seat, FetchUpdates { request }).await?.0;
    let summary = summary.ok_or_else(|| Error::internal("a replica has sent no summary"))?;
    if replica.hear(&summary)?.place != peer.place {
        return Err(unavailable("another replica has taken the peer's place"));
    }
    let (applied, first) = (AppliedSet::from_runs(&summary.applied), operations.first().and_then(|first| first.id));
    let ahead = operations.iter().filter(|operation| replica.is_ahead(Timestamp(operation.stamp)));
    let storages =
        |it: &Operation| it.entries.iter().map(|entry| storage_of(&entry.key)).collect::<Result<BTreeSet<_>>>();
    let ahead = ahead.filter_map(|it| Some((it.id?, storages(it).ok()?))).collect();
    let mut has_progressed = false;
    if let Some(first) = first {
        replica.glimpsed.borrow_mut().union(&applied);
        let changed = replica.queue.submit(Work::Receive(operations, Source::Pull)).await?.changed;
        has_progressed = changed > 0 || replica.state.borrow().applied.contains(first);
    }
    Ok(Fetched { applied, has_progressed, is_truncated, ahead })
}

/// Handles [`FetchUpdates`].
pub(super) async fn serve(replica: &Rc<Replica>, request: FetchRequest) -> Result<FetchReply> {
    let sender = request.sender.ok_or_else(|| Error::internal("a replica has sent no summary"))?;
    let was_paused = replica.host.paused_nodes.borrow().iter().any(|node| node.0 == sender.node);
    let peer = replica.hear(&sender)?;
    if was_paused && !sender.is_paused {
        peer.wake.set();
    }
    let (logged, is_truncated) = {
        let state = replica.state.borrow();
        let wanted = match request.wants_all {
            true => state.applied.difference(&AppliedSet::from_runs(&sender.applied)),
            false if replica.host.is_paused.get() => AppliedSet::default(),
            false => state.applied.intersection(&AppliedSet::from_runs(&request.wanted)),
        };
        // The request may be older than a summary by which the log was truncated.
        let wanted = wanted.difference(&peer.applied.borrow());
        (wanted.intersection(&state.logged), !state.logged.covers(&wanted))
    };
    let (operations, is_too_large) = oplog::read(replica, &logged).await?;
    Ok(FetchReply { summary: Some(replica.summary()), operations, is_truncated: is_truncated || is_too_large })
}

/// Tells all peers the replica's state now, and has the pulling tasks look again.
pub(super) async fn announce(replica: &Rc<Replica>) {
    let (layout, nothing) = (replica.layout(), AppliedSet::default());
    let reachable = layout.peers.iter().filter(|peer| replica.host.is_reachable(peer.place.seat));
    join_all(reachable.map(|peer| Box::pin(fetch(replica, peer, Some(&nothing)))).collect()).await;
    layout.peers.iter().for_each(|peer| peer.wake.set());
}

/// Pulls until the replica has all that a peer had when this began, but for held-back operations that the caller does not need.
/// False if the replica cannot take some of them yet.
pub(super) async fn pull_all(replica: &Rc<Replica>, peer: &Peer, freshness: &Freshness) -> Result<bool> {
    let mut fetched = fetch(replica, peer, None).await?;
    let (target, mut skipped, mut rounds_in_vain) = (fetched.applied.clone(), AppliedSet::default(), 0);
    loop {
        let skipped_before = skipped.len();
        let unneeded = fetched.ahead.iter().filter(|(_, all)| !all.iter().any(|it| is_needed(replica, freshness, *it)));
        unneeded.for_each(|(id, _)| skipped.insert(*id));
        let missing = target.difference(&replica.state.borrow().applied).difference(&skipped);
        if missing.is_empty() {
            return Ok(true);
        }
        // The first summary may list an operation that was committed after the page was read.
        rounds_in_vain += u32::from(!fetched.has_progressed && skipped.len() == skipped_before);
        if rounds_in_vain > 1 {
            peer.wake.set();
            return Ok(false);
        }
        // The skipped operations could fill every page.
        fetched = fetch(replica, peer, (!skipped.is_empty()).then_some(&missing)).await?;
    }
}

/// Whether a caller needs the operations on a storage. One that this replica does not know may be in any keyspace.
fn is_needed(replica: &Replica, freshness: &Freshness, storage: StorageId) -> bool {
    let keyspace = replica.transactions().catalog().table_of_storage(storage).map(|table| table.keyspace.0);
    (freshness.storage == 0 || freshness.storage == storage.0)
        && (freshness.keyspace == 0 || keyspace.is_none_or(|own| own == freshness.keyspace))
}

/// The error for the operations that a node has stamped with a wrong clock, up to `latest`.
pub fn held_back_writes(node: &str, latest: Timestamp) -> Error {
    let until = system_time::show((latest.millis() / 1000 * 1_000_000) as i64);
    unavailable(format!("writes that node {node} made while its clock was far ahead are held back until {until}"))
        .with_hint("Wait until then, or truncate or drop the table that has these rows.")
}

/// Pulls until the replica has all that `freshness.others` peers have, and the operations of a session.
pub(super) async fn catch_up(replica: &Rc<Replica>, freshness: &Freshness, mut session: AppliedSet) -> Result<()> {
    let (layout, others, mut wrong_clock) = (replica.layout(), freshness.others, None);
    let mut lacking = (others as usize).min(layout.established.len().saturating_sub(1));
    let has_session = |session: &AppliedSet| replica.state.borrow().applied.covers(session);
    let mut peers: Vec<&Rc<Peer>> =
        layout.peers.iter().filter(|peer| replica.host.is_reachable(peer.place.seat)).collect();
    // One that has stopped answering may not count as unreachable yet.
    peers.sort_by_key(|peer| std::cmp::Reverse(peer.heard_at.get()));
    let pulling = async {
        for peer in peers {
            let counts = lacking > 0 && layout.is_established(peer.place.id());
            if !counts && has_session(&session) {
                continue;
            }
            let Ok(has_all) = pull_all(replica, peer, freshness).await else { continue };
            let latest = Timestamp(peer.summary.borrow().promise);
            if has_all && counts && peer.is_ready() {
                lacking -= 1;
            } else if !has_all && replica.is_ahead(latest) {
                wrong_clock = Some(held_back_writes(&layout.topology.name_of(peer.place.seat.node), latest));
            }
        }
    };
    let (until, held_back) = (replica.env().now() + CATCH_UP_MAX, replica.held_back.get());
    let has_asked_all = replica.env().timeout(CATCH_UP_MAX, pulling).await.is_some();
    if lacking > 0 {
        let message =
            format!("too few replicas of tablet {} answer for a read quorum of {}", replica.tablet.id, others + 1);
        let too_few = unavailable(message).with_hint("Start the other nodes, or ask for a lower read quorum.");
        return Err(wrong_clock.unwrap_or(too_few));
    }
    if has_asked_all {
        // What only a removed replica had will never come.
        session.retain_origins(|origin| layout.peer(origin).is_some() || origin.1 > layout.newest);
    }
    // What has left the op logs is on its way by a synchronisation.
    let is_coming = || {
        let live = layout.peers.iter().filter(|peer| replica.host.is_live(peer.place.seat));
        let missing = session.difference(&replica.state.borrow().applied);
        !missing.is_empty() && live.fold(missing, |rest, peer| rest.difference(&peer.applied.borrow())).is_empty()
    };
    // Operations from a clock that was ahead may be held back for hours, and their origin can answer at once.
    while is_coming() && replica.held_back.get() == held_back && replica.env().now() < until {
        layout.peers.iter().for_each(|peer| peer.wake.set());
        replica.env().sleep(MOVING_ROUND).await;
    }
    if !has_session(&session) {
        return Err(unavailable("no replica within reach has all that this session has seen").with_hint(
            "Try again when the other nodes are back, or forget what the session has seen: RESET distdb.session.",
        ));
    }
    Ok(())
}

/// The operations of a session that the replica lacks, if it has to catch up at all.
pub(super) fn lacks(replica: &Replica, freshness: &Freshness) -> Option<AppliedSet> {
    let has_session = freshness.operations.iter().all(|id| replica.state.borrow().applied.covers_up_to(*id));
    (freshness.others > 0 || !has_session).then(|| AppliedSet::up_to(&freshness.operations))
}

/// The background pulls from one peer.
struct Puller {
    replica: Rc<Replica>,
    peer: Rc<Peer>,
    /// What the peer had a round ago. `None` while no push can have been in flight.
    overdue: Option<AppliedSet>,
    /// The op log of the peer has lacked operations in the round before, too. Another peer's may have had them.
    was_truncated: bool,
    /// By the wall clock, in microseconds.
    repaired_at: i64,
    /// When the peer was first passed over as the source of the replica's copy.
    passed_over_at: Option<Duration>,
}

/// The replica's turn to pull in the background.
struct Turn<'a>(&'a Replica);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.is_pulling.set(false);
    }
}

/// Runs the rounds with a peer until it is cancelled.
pub(super) async fn run(replica: Rc<Replica>, peer: Rc<Peer>) {
    let (env, repaired_at) = (replica.env().clone(), replica.env().wall_micros());
    let mut puller = Puller { replica, peer, overdue: None, was_truncated: false, repaired_at, passed_over_at: None };
    let mut exchanged_at = None;
    loop {
        let woken = puller.peer.wake.wait();
        let is_moving = !puller.replica.layout().next.is_empty();
        if is_moving || !puller.is_settled() || exchanged_at.is_none_or(|at| env.now() >= at + IDLE) {
            if let Err(error) = puller.round().await {
                tracing::debug!(tablet = %puller.replica.tablet.id, %error, "a peer's operations are not pulled now");
                puller.overdue = None;
            }
            exchanged_at = Some(env.now());
        }
        if env.timeout(if is_moving { MOVING_ROUND } else { ROUND }, woken).await.is_some() {
            exchanged_at = None;
        }
    }
}

impl Puller {
    fn is_settled(&self) -> bool {
        let Puller { replica, peer, .. } = self;
        self.overdue.is_some()
            && replica.env().now() >= replica.active_at.get() + IDLE
            && *peer.applied.borrow() == replica.state.borrow().applied
    }

    /// Intervals are counted on the wall clock, or a node that restarts often would never reach the end of one. Each pair of
    /// replicas has its own phase, so that they do not all scan at once.
    fn is_repair_due(&self) -> bool {
        let Puller { replica, peer, .. } = self;
        let interval = (replica.layout().topology.settings.anti_entropy_interval().as_micros() as u64).max(1);
        let pair = [replica.tablet.id.0, replica.name.0.0, peer.place.seat.node.0].map(u32::to_le_bytes);
        let phase = hash::bytes(pair.as_flattened()) % interval;
        let number = |micros: i64| micros.unsigned_abs().saturating_add(phase) / interval;
        number(replica.env().wall_micros()) != number(self.repaired_at)
    }

    /// A new replica takes over the clock of its source, so one that is far ahead would spread from node to node.
    fn awaits_sound_source(&mut self) -> bool {
        let (now, promise) = (self.replica.env().now(), Timestamp(self.peer.summary.borrow().promise));
        !self.replica.is_ready()
            && self.replica.is_ahead(promise)
            && now < *self.passed_over_at.get_or_insert(now) + SOUND_SOURCE_WAIT
    }

    async fn round(&mut self) -> Result<()> {
        let (replica, peer) = (self.replica.clone(), self.peer.clone());
        if !replica.host.is_reachable(peer.place.seat) {
            return Err(unavailable("the peer cannot be reached"));
        }
        // What it pulls counts towards write quorums.
        if let Some((damage, super::Service::Withdrawn)) = replica.host.damage(replica.tablet.id) {
            return Err(damage);
        }
        let now = fetch(&replica, &peer, Some(&AppliedSet::default())).await?.applied;
        let overdue = self.overdue.replace(now.clone()).unwrap_or(now);
        if !replica.host.is_live(peer.place.seat) {
            self.overdue = None;
            return Ok(());
        }
        let is_repair_due = self.is_repair_due();
        let missing = || overdue.difference(&replica.state.borrow().applied);
        let has_work = !replica.is_ready() || is_repair_due || !missing().is_empty();
        if !has_work || replica.is_pulling.replace(true) {
            self.was_truncated &= has_work;
            return Ok(());
        }
        let (_turn, mut is_truncated) = (Turn(&replica), false);
        while replica.is_ready() && !missing().is_empty() && replica.host.is_live(peer.place.seat) {
            let fetched = fetch(&replica, &peer, Some(&missing())).await?;
            is_truncated = fetched.is_truncated;
            if !fetched.has_progressed || is_truncated && self.was_truncated {
                break;
            }
        }
        let needs_sync = std::mem::replace(&mut self.was_truncated, is_truncated) && is_truncated;
        if peer.is_ready() && (needs_sync || !replica.is_ready()) && !self.awaits_sound_source() {
            boxed(repair::sync(&replica, &peer)).await?;
            (self.was_truncated, self.repaired_at) = (false, replica.env().wall_micros());
        } else if is_repair_due && peer.is_ready() && replica.is_ready() {
            self.repaired_at = replica.env().wall_micros();
            boxed(repair::check(&replica, &peer)).await?;
        }
        Ok(())
    }
}
