//! Writes at the origin, and pushing operations along the topology of their table.
//!
//! A push is only the fast path: one that is dropped is made up for by the peer's next pull. One push is in flight to each peer,
//! and what is committed meanwhile forms the next one. Each push costs the peer a commit and a sync, so under load those that no
//! quorum waits for are paced: they are fewer and larger.
//!
//! Long CRDT records travel as deltas. An operation that the peer could not rebuild follows at once with its whole records.

use super::{
    batch::storage_of,
    order,
    peer::Peer,
    pull, push_batch,
    replica::{Layout, Replica},
    unavailable,
    writer::{Source, Work},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, StorageId},
        merge,
        modes::{self, Conflict, Links},
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::Place,
    error::{Effect, Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{
            Freshness, MergeReply, MergeRequest, MutateReply, MutateRequest, Operation, OperationId, PushRequest,
            Summary,
        },
        relay::Relay,
    },
    txn::Broken,
};
use std::{collections::VecDeque, rc::Rc, time::Duration};

/// How long a write waits for its quorum, and a push is repeated.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a write that waits looks whether a peer has failed.
const LIVENESS_CHECK: Duration = Duration::from_millis(100);
/// The pause before a failed push is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A peer gets one push in each such interval, unless a quorum waits for one or it is full.
const PUSH_INTERVAL: Duration = Duration::from_millis(10);

/// A push takes no further operation once it has so many bytes.
const PUSH_BYTES: usize = 1 << 20;
/// An outbox with so many bytes takes no further operation.
const OUTBOX_BYTES_MAX: usize = 4 << 20;

/// What waits to be pushed to one peer.
#[derive(Default)]
pub(super) struct Outbox {
    operations: VecDeque<Operation>,
    bytes: usize,
    wants_pull: bool,
    /// A write's quorum waits for what is queued.
    is_awaited: bool,
}

impl Outbox {
    fn is_urgent(&self) -> bool {
        self.is_awaited || self.wants_pull || self.bytes >= PUSH_BYTES
    }

    fn next_push(&mut self) -> Option<PushRequest> {
        let (mut operations, before) = (Vec::new(), self.bytes);
        while before - self.bytes < PUSH_BYTES
            && let Some(operation) = self.operations.pop_front()
        {
            self.bytes -= operation.bytes();
            operations.push(operation);
        }
        self.is_awaited &= !self.operations.is_empty();
        let wants_pull = std::mem::take(&mut self.wants_pull);
        (wants_pull || !operations.is_empty()).then_some(PushRequest { sender: None, operations, wants_pull })
    }
}

fn storage_in(operation: &Operation) -> Option<StorageId> {
    storage_of(&operation.entries.first()?.key).ok()
}

/// The live peers that this replica has links to in a table's topology. `None` for a mesh.
fn linked(replica: &Replica, layout: &Layout, storage: Option<StorageId>) -> Option<Vec<NodeId>> {
    replica.transactions().with_catalog(|catalog| {
        let table = catalog.table_of_storage(storage?)?;
        let links = Some(catalog.keyspace(table.keyspace)?.replication.links).filter(|links| *links != Links::Mesh)?;
        let (members, graph) = (&layout.topology.members, table.multi.as_ref()?.graph.as_ref());
        let relay = Relay { links, graph, members: members.values().map(|member| member.name.as_str()).collect() };
        let live = || layout.peers.iter().map(|peer| peer.place.seat).filter(|seat| replica.host.is_live(*seat));
        let name = |node: NodeId| members.get(&node).map_or("", |member| member.name.as_str());
        let targets = relay.targets(name(replica.name.0), |other| live().any(|seat| name(seat.node) == other));
        let nodes = live().map(|seat| seat.node);
        Some(nodes.filter(|node| *node == replica.name.0 || targets.contains(name(*node))).collect())
    })
}

/// Queues new operations for the next replicas. `sender` has pushed them here, unless they are this replica's own.
pub(super) fn enqueue(replica: &Rc<Replica>, operations: &[Operation], sender: Option<NodeId>) {
    let layout = replica.layout();
    for run in operations.chunk_by(|left, right| storage_in(left) == storage_in(right)) {
        let targets = linked(replica, &layout, storage_in(&run[0]));
        let is_target = |node: NodeId| targets.as_ref().map_or(sender.is_none(), |all| all.contains(&node));
        for peer in layout.peers.iter().filter(|peer| is_target(peer.place.seat.node)) {
            if sender == Some(peer.place.seat.node) || !replica.host.is_live(peer.place.seat) {
                continue;
            }
            let mut outbox = peer.outbox.borrow_mut();
            let was_empty = outbox.operations.is_empty();
            for operation in run.iter().filter(|it| it.id.is_some_and(|id| id.origin() != peer.place.id())) {
                if outbox.bytes < OUTBOX_BYTES_MAX {
                    outbox.bytes += operation.bytes();
                    outbox.operations.push_back(operation.clone());
                }
            }
            if was_empty || outbox.is_urgent() {
                peer.queued.set();
            }
        }
    }
}

/// Sends what is queued for a peer, until it is cancelled.
pub(super) async fn run(replica: Rc<Replica>, peer: Rc<Peer>) {
    let (env, seat) = (replica.env(), peer.place.seat);
    let mut due = Duration::ZERO;
    loop {
        if !peer.outbox.borrow().is_urgent() && env.now() < due {
            env.timeout(due.saturating_sub(env.recently()), peer.queued.wait()).await;
            continue;
        }
        let next = peer.outbox.borrow_mut().next_push();
        let Some(mut push) = next else {
            peer.queued.wait().await;
            continue;
        };
        let until = env.now() + QUORUM_WAIT_MAX;
        // All replicas of the core use the same intervals, so that their pushes share calls and the peer's syncs.
        let now = env.recently();
        due = now + PUSH_INTERVAL - Duration::from_nanos((now.as_nanos() % PUSH_INTERVAL.as_nanos()) as u64);
        while replica.host.is_live(seat) {
            let operations = push.operations.iter().map(Operation::with_deltas_only).collect();
            let request = PushRequest { sender: Some(replica.summary()), operations, wants_pull: push.wants_pull };
            match push_batch::send(&replica, seat, request).await.and_then(|summary| replica.hear(&summary)) {
                Ok(_) => {
                    let (sent, applied) = (push.operations.len(), peer.applied.borrow());
                    let is_refused =
                        |it: &Operation| !it.deltas.is_empty() && !applied.contains(it.id.unwrap_or_default());
                    push.operations =
                        push.operations.into_iter().filter(is_refused).map(Operation::without_deltas).collect();
                    peer.ops_pushed.update(|count| count + (sent - push.operations.len()) as u64);
                    if push.operations.is_empty() {
                        break;
                    }
                }
                Err(_) if env.now() < until => env.sleep(RETRY_PAUSE).await,
                Err(error) => {
                    tracing::debug!(tablet = %replica.tablet.id, %error, "a push is given up");
                    break;
                }
            }
        }
    }
}

/// Handles [`PushOperations`](super::calls::PushOperations).
pub(super) async fn receive(replica: &Rc<Replica>, request: PushRequest) -> Result<Summary> {
    let PushRequest { sender, operations, wants_pull } = request;
    let Some(sender) = sender else { return receive_hint(replica, operations).await };
    let peer = replica.hear(&sender)?;
    if replica.host.is_paused.get() {
        return Ok(replica.summary());
    }
    // A record that is left out for its delta has no header.
    let has_history = |record: &[u8]| !merge::header(record).is_ok_and(|header| header.conflict == Conflict::Lww);
    if operations.iter().filter_map(|operation| operation.entries.first()).any(|entry| has_history(&entry.record)) {
        let mut others = AppliedSet::from_runs(&sender.applied);
        others.retain_origins(|origin| origin != peer.place.id());
        replica.glimpsed.borrow_mut().union(&others);
    }
    if !operations.is_empty() {
        replica.queue.submit(Work::Receive(operations, Source::Push(peer.place.seat.node))).await?;
    }
    if wants_pull {
        // The summary tells the sender how far that has come.
        let _ = boxed(pull::pull_all(replica, &peer, &Freshness::default())).await;
    }
    Ok(replica.summary())
}

async fn receive_hint(replica: &Rc<Replica>, operations: Vec<Operation>) -> Result<Summary> {
    if replica.host.is_paused.get() {
        return Err(paused());
    }
    let ids: Vec<OperationId> = operations.iter().filter_map(|operation| operation.id).collect();
    replica.queue.submit(Work::Receive(operations, Source::Hint)).await?;
    if !ids.iter().all(|id| replica.state.borrow().applied.contains(*id)) {
        return Err(unavailable("the operation is ahead of this replica's clock"));
    }
    Ok(replica.summary())
}

/// Handles [`MergeRecords`](super::calls::MergeRecords).
pub(super) async fn merge(replica: &Rc<Replica>, request: MergeRequest) -> Result<MergeReply> {
    if request.is_operation && replica.host.is_paused.get() {
        return Err(paused());
    }
    let has_delete = || request.entries.iter().any(|it| merge::is_purgeable(&it.record, Timestamp::MAX));
    if request.is_salvaged && has_delete() {
        // The delete gets a new stamp if it wins here, so later writes must arrive first. A peer that is down must not block it.
        let from_all = Freshness { others: u32::MAX - 1, ..Freshness::default() };
        let _ = boxed(pull::catch_up(replica, &from_all, AppliedSet::default())).await;
    }
    replica.glimpsed.borrow_mut().union(&AppliedSet::up_to(&request.operations));
    let is_repair = !request.is_operation;
    let outcome = replica.queue.submit(Work::Merge(request, Timestamp::MIN)).await?;
    if is_repair {
        replica.read_repairs.update(|count| count + u64::from(outcome.changed));
    }
    Ok(MergeReply { changed: outcome.changed, too_old: outcome.too_old.len() as u32, dropped: outcome.too_old })
}

fn paused() -> Error {
    unavailable("replication is paused on the replica's node").with_hint("Resume it with POST /nodes/{id}/replication.")
}

/// The replicas that count for one write.
pub(super) struct Quorum<'a> {
    replica: &'a Replica,
    pub layout: Rc<Layout>,
    /// W by the coordinator's topology, which may be older.
    acks: usize,
    rule: modes::Quorum,
}

impl<'a> Quorum<'a> {
    pub fn of(replica: &'a Rc<Replica>, request: &MutateRequest) -> Quorum<'a> {
        let rule = match request.is_majority {
            true => modes::Quorum::Majority,
            false => modes::Quorum::Count(u8::try_from(request.uncapped_acks).unwrap_or(u8::MAX)),
        };
        Quorum { replica, layout: replica.layout(), acks: request.acks as usize, rule }
    }

    /// W. A tablet that gets one more replica needs the larger quorum once that has its copy: the move may end at any time then.
    pub fn wanted(&self) -> usize {
        let Layout { established, next, .. } = &*self.layout;
        let has_grown = next.len() > established.len() && self.layout.are_added_ready();
        self.acks.max(self.rule.of(if has_grown { next.len() } else { established.len() }))
    }

    fn count(&self, places: &[Place], selects: impl Fn(&Peer) -> bool) -> usize {
        let peer = |place: &Place| self.layout.peer(place.id());
        places.iter().filter(|place| peer(place).is_none_or(|peer| selects(peer))).count()
    }

    /// Whether this replica and the selected peers are a quorum. During a move they must be one before and after it.
    pub fn is_met(&self, selects: impl Fn(&Peer) -> bool) -> bool {
        let sets = [&self.layout.established, &self.layout.next];
        sets.into_iter().all(|places| self.count(places, &selects) >= self.wanted().min(places.len()))
    }

    pub fn is_live(&self, peer: &Peer) -> bool {
        self.replica.host.is_live(peer.place.seat)
    }

    /// A peer that knows of a replica which this one does not may have declared a move complete without this write.
    fn has_synced(&self, peer: &Peer, id: OperationId) -> bool {
        peer.applied.borrow().contains(id) && peer.summary.borrow().newest_replica <= self.layout.newest
    }

    pub fn too_few(&self, is_live: impl Fn(&Peer) -> bool) -> Error {
        let (Layout { established, next, .. }, tablet) = (&*self.layout, self.replica.tablet.id);
        let all = if self.wanted() > established.len() && !next.is_empty() { next } else { established };
        let live = self.count(all, is_live);
        unavailable(format!(
            "{live} of {} replicas of tablet {tablet} are live, and the write needs {}",
            all.len(),
            self.wanted()
        ))
        .with_hint("Nothing was written. Start or resume the other nodes, or ask for a lower write quorum.")
    }

    /// Has an operation pushed at once to as many peers as the quorum needs. Each origin begins with the next node, which spreads
    /// these pushes. If that peer is slow, the paced push to another one completes the quorum.
    fn hurry(&self, operation: &Operation) {
        let (peers, own) = (&self.layout.peers, self.replica.name.0);
        let linked = linked(self.replica, &self.layout, storage_in(operation));
        let is_linked = |peer: &Peer| linked.as_ref().is_none_or(|nodes| nodes.contains(&peer.place.seat.node));
        let mut targets = Vec::from_iter(peers.iter().filter(|peer| self.is_live(peer) && is_linked(peer)));
        targets.sort_by_key(|peer| peer.place.seat.node.0.wrapping_sub(own.0));
        let needed = if self.layout.next.is_empty() { self.wanted().saturating_sub(1) } else { peers.len() };
        for peer in targets.into_iter().take(needed) {
            let mut outbox = peer.outbox.borrow_mut();
            if !outbox.operations.is_empty() && !std::mem::replace(&mut outbox.is_awaited, true) {
                peer.queued.set();
            }
        }
    }

    /// Has peers pull that the quorum needs and that this replica has no link to.
    fn ask_unlinked(&self, operation: &Operation) {
        let Some(linked) = linked(self.replica, &self.layout, storage_in(operation)) else { return };
        if !self.is_met(|peer| linked.contains(&peer.place.seat.node)) {
            for peer in self.layout.peers.iter().filter(|peer| !linked.contains(&peer.place.seat.node)) {
                peer.outbox.borrow_mut().wants_pull = true;
                peer.queued.set();
            }
        }
    }
}

/// Handles [`Mutate`](super::calls::Mutate).
pub(super) async fn mutate(replica: &Rc<Replica>, mut request: MutateRequest) -> Result<MutateReply> {
    let MutateRequest { is_sloppy, wants_records, coordinator, .. } = request;
    if replica.host.is_paused.get() && NodeId(coordinator) != replica.name.0 {
        return Err(paused());
    }
    let clocks = replica.host.node_sequencer.peer_clocks();
    clocks.settled(replica.env()).await;
    let mut quorum = Quorum::of(replica, &request);
    if !is_sloppy && !quorum.is_met(|peer| quorum.is_live(peer)) {
        return Err(quorum.too_few(|peer| quorum.is_live(peer)));
    }
    let follows_read = request.follows_read && quorum.wanted() == quorum.acks;
    if quorum.wanted() > 1 && !follows_read && !Broken::StampsAlone.is_selected(replica.host.broken) {
        request.after = request.after.max(order::latest_of_quorum(replica, &request).await?.0);
    }
    if quorum.wanted() > 1 {
        clocks.compared(replica.env()).await;
    }
    let mut outcome = replica.queue.submit(Work::Mutate(request)).await?;
    let operation = outcome.operations.pop().ok_or_else(|| Error::internal("a write has made no operation"))?;
    let (env, id) = (replica.env(), operation.id.unwrap_or_default());
    let until = env.recently() + QUORUM_WAIT_MAX;
    if quorum.wanted() > 1 {
        quorum.hurry(&operation);
    }
    let is_met = loop {
        quorum.layout = replica.layout();
        let may_sync = |peer: &Peer| quorum.has_synced(peer, id) || quorum.is_live(peer);
        if quorum.is_met(|peer| quorum.has_synced(peer, id)) {
            break true;
        }
        let waits = quorum.layout.peers.iter().any(|peer| may_sync(peer) && !quorum.has_synced(peer, id));
        if env.recently() >= until || is_sloppy && !waits {
            break false;
        }
        quorum.ask_unlinked(&operation);
        env.timeout(LIVENESS_CHECK, replica.heard.wait()).await;
    };
    let acks = quorum.count(&quorum.layout.established, |peer| quorum.has_synced(peer, id)) as u32;
    if !is_met && !is_sloppy {
        let message = format!("{acks} replicas have synced the write in time, and it needs {}", quorum.wanted());
        return Err(Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
            .with_hint("The write is not undone, and may still reach the other replicas.")
            .with_effect(Effect::Unknown));
    }
    let is_down = |peer: &&Rc<Peer>| is_sloppy && !quorum.has_synced(peer, id) && !(is_met && quorum.is_live(peer));
    let down = quorum.layout.peers.iter().filter(|peer| quorum.layout.is_established(peer.place.id())).filter(is_down);
    let down: Vec<u32> = down.map(|peer| peer.place.seat.node.0).collect();
    let stamps = outcome.records.iter().map(|record| merge::latest_stamp(record).map(|stamp| stamp.0));
    Ok(MutateReply {
        id: Some(id),
        stamps: stamps.collect::<Result<_>>()?,
        records: if wants_records { outcome.records } else { Vec::new() },
        acks,
        operation: (!down.is_empty()).then(|| operation.without_deltas()),
        down,
        catalog: replica.last_move(),
    })
}
