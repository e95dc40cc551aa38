//! Planned changes of a tablet's leader: to balance the nodes, before the leader's replica moves, and before its node stops.
//!
//! 1. The leader offers the tablet to a replica. One whose node is stopping declines.
//! 2. It pauses (`txn/handover.rs`), and waits until every commit in flight is committed, so that none ends with an unknown outcome.
//! 3. It makes the successor lead: by Raft's leadership transfer, or by a vacancy of a leader-follower tablet.
//! 4. Before the successor serves, it fetches the open transactions.
//!
//! Every step has a time limit. After a failure the leader resumes, or the successor serves without the transactions.

use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TabletId},
        join::join_all,
        sqlstate::SqlState,
    },
    cluster::{
        Topology,
        proto::{LeaderState, LeaderStatePart, LeaderStateRequest, LeadershipOffer, Proto},
    },
    env::{Env, TaskClass},
    error::{Error, Result},
    replication::raft::{ReplicaId, Term},
    rpc::{Router, calls},
    tablet::{
        Tablet,
        leader::Appointee,
        raft::{Replica, Replicas},
    },
    txn::{Broken, Transactions},
};
use bytes::Bytes;
use prost::Message;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

const POLL: Duration = Duration::from_millis(10);
/// Handovers of one core at the same time.
const RUNNING_MAX: usize = 64;
/// How long a paused leader waits for the packs of bulk loads, and for its log.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// For how long the successor is asked to lead. Raft gives a transfer up after an election timeout, so the pause lasts longer.
const TRANSFER_MAX: Duration = Duration::from_secs(2);
const TRANSFER_EXPIRY: Duration = Duration::from_secs(1);
/// How long the open transactions may take to reach the successor, and the bytes of one reply.
const FETCH_MAX: Duration = Duration::from_secs(3);
const PART_BYTES: usize = 1 << 20;
/// For how long scans that began before a handover keep the replica from being removed.
const READERS_MAX: Duration = Duration::from_secs(10);
/// The pause between two handovers of a core that only balance the load, and after an offer that was declined.
const BALANCE_EVERY: Duration = Duration::from_secs(2);
/// The pause after a handover that stalled the tablet in vain.
const AFTER_FAILURE: Duration = Duration::from_secs(10);
/// How long a stopping node still answers after it has told the others: their calls may be on the way.
const LINGER: Duration = Duration::from_millis(150);

/// Why a leader gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Another replica should lead. This waits as long as any transaction would fail.
    Balance,
    /// The replica is to be removed, or an operator has named another leader.
    Move,
    /// The node is stopping, or the replica is unsound.
    Urgent,
}

impl Reason {
    /// How long transactions that cannot be handed over may take to end.
    fn wait_max(self) -> Duration {
        match self {
            Reason::Balance => Duration::ZERO,
            Reason::Move => Duration::from_secs(10),
            Reason::Urgent => Duration::from_secs(2),
        }
    }
}

/// A leader of this core that is handing over, or has.
struct Outgoing {
    tablet: TabletId,
    term: Term,
    transactions: Transactions,
    /// Its encoded [`LeaderState`], from the first request for it to the last.
    encoded: RefCell<Option<Bytes>>,
    is_fetched: Cell<bool>,
}

/// An offer that this core has accepted.
#[derive(Clone, Copy)]
struct Accepted {
    term: Term,
    leader: Seat,
    at: Duration,
}

/// The handovers from and to one core.
pub(super) struct Handovers {
    router: Router,
    is_stopping: Cell<bool>,
    running: RefCell<BTreeSet<TabletId>>,
    /// Until when a tablet is not offered again.
    resting: RefCell<BTreeMap<TabletId, Duration>>,
    next_balance: Cell<Duration>,
    outgoing: RefCell<Vec<Rc<Outgoing>>>,
    accepted: RefCell<BTreeMap<TabletId, Accepted>>,
}

/// Waits for a condition; false if the time is up before.
async fn poll_until(env: &Env, limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let until = env.now() + limit;
    while !is_done() {
        if env.now() >= until {
            return false;
        }
        env.sleep(POLL).await;
    }
    true
}

impl Handovers {
    pub fn new(router: Router) -> Rc<Handovers> {
        let (is_stopping, running, resting, next_balance, outgoing, accepted) = Default::default();
        Rc::new(Handovers { router, is_stopping, running, resting, next_balance, outgoing, accepted })
    }

    fn carries_transactions(&self) -> bool {
        !self.router.tablets().own().is_broken(Broken::BareHandover)
    }

    /// Whether a replica should lead nothing.
    pub fn must_yield(&self, replica: &Replica) -> bool {
        self.is_stopping.get() || replica.must_yield.get()
    }

    /// The replicas that could take over from a leader here, in the order of the topology's preference.
    pub fn successors(&self, replicas: &Replicas, replica: &Replica) -> Vec<ReplicaId> {
        let able = match Appointee::of(replicas, replica.tablet) {
            Some(appointee) => appointee.successors(),
            None => {
                let group = replica.group.borrow();
                let lagging = group.lagging_replicas();
                group.membership().voters.iter().copied().filter(|id| !lagging.contains(id)).collect()
            }
        };
        let topology = self.router.topology();
        let wanted = topology.places(replica.tablet).map(|place| place.id());
        let wanted = wanted.map(|(node, incarnation)| ReplicaId { node, incarnation });
        let is_lost = |node| node != self.router.node() && self.router.network().is_some_and(|it| it.has_lost(node));
        wanted
            .filter(|id| {
                *id != replica.id && able.contains(id) && !is_lost(id.node) && replicas.may_succeed(replica, *id)
            })
            .collect()
    }

    /// Begins to hand a tablet to the first of some replicas that accepts it, unless that is under way or was just tried.
    pub fn start(self: &Rc<Self>, replica: &Rc<Replica>, successors: Vec<ReplicaId>, reason: Reason) {
        let (id, now) = (replica.tablet, self.router.env().now());
        self.resting.borrow_mut().retain(|_, until| now < *until);
        let is_free = !self.resting.borrow().contains_key(&id) && self.running.borrow().len() < RUNNING_MAX;
        if !is_free || successors.is_empty() || self.running.borrow().contains(&id) {
            return;
        }
        let Some((tablet, term)) = self.router.tablets().get(id).zip(replica.leads()) else { return };
        if reason == Reason::Balance {
            if now < self.next_balance.get() || !self.spares_all(&tablet.transactions) {
                return;
            }
            self.next_balance.set(now + BALANCE_EVERY);
        }
        self.running.borrow_mut().insert(id);
        let (encoded, is_fetched) = Default::default();
        let transactions = tablet.transactions.clone();
        let outgoing = Rc::new(Outgoing { tablet: id, term, transactions, encoded, is_fetched });
        self.outgoing.borrow_mut().push(outgoing.clone());
        let handing = self.clone().run(tablet, outgoing, successors, reason);
        self.router.env().spawn(TaskClass::Replication, handing).detach();
    }

    /// Begins to hand a tablet to any replica.
    pub fn give_way(self: &Rc<Self>, replicas: &Replicas, replica: &Rc<Replica>) {
        self.start(replica, self.successors(replicas, replica), Reason::Urgent);
    }

    /// Whether a handover now would fail no transaction.
    fn spares_all(&self, transactions: &Transactions) -> bool {
        if self.carries_transactions() { transactions.is_transferable() } else { transactions.is_quiet() }
    }

    async fn run(self: Rc<Self>, tablet: Tablet, outgoing: Rc<Outgoing>, successors: Vec<ReplicaId>, reason: Reason) {
        let (env, transactions) = (self.router.env(), &tablet.transactions);
        // A node that has begun to stop meanwhile has no time for the longer waits.
        let hurry_at = env.now() + Reason::Urgent.wait_max();
        let may_begin = || self.spares_all(transactions) || self.is_stopping.get() && env.now() >= hurry_at;
        poll_until(env, reason.wait_max(), may_begin).await;
        let rest = match self.offer(&outgoing, &successors).await {
            None => BALANCE_EVERY,
            Some(to) => match self.transfer(&tablet, outgoing.term, to).await {
                Ok(()) => {
                    tracing::info!(tablet = %tablet.id, to = self.router.topology().name_of(to.node), "hands over");
                    poll_until(env, FETCH_MAX, || outgoing.is_fetched.get() || !self.carries_transactions()).await;
                    Duration::ZERO
                }
                Err(error) => {
                    tracing::warn!(tablet = %tablet.id, %error, "a handover has failed");
                    if self.is_stopping.get() { Duration::ZERO } else { AFTER_FAILURE }
                }
            },
        };
        self.resting.borrow_mut().insert(tablet.id, env.now() + rest);
        self.running.borrow_mut().remove(&tablet.id);
        poll_until(env, READERS_MAX, || transactions.check_leads().is_ok() || !transactions.has_readers()).await;
        self.outgoing.borrow_mut().retain(|other| !Rc::ptr_eq(other, &outgoing));
    }

    /// The first replica that accepts the tablet.
    async fn offer(&self, outgoing: &Outgoing, successors: &[ReplicaId]) -> Option<ReplicaId> {
        let (tablet, topology) = (outgoing.tablet, self.router.topology());
        let (node, core) = (self.router.node().0, self.router.core().0.into());
        for to in successors {
            let Some(place) = topology.places(tablet).find(|place| place.id() == (to.node, to.incarnation)) else {
                continue;
            };
            let offer = Proto(LeadershipOffer { tablet: tablet.0, term: outgoing.term.0, node, core });
            if matches!(self.router.call_seat(place.seat, calls::OfferLeadership { offer }).await, Ok(true)) {
                return Some(*to);
            }
        }
        None
    }

    /// Pauses the leader until it has stepped down.
    async fn transfer(&self, tablet: &Tablet, term: Term, to: ReplicaId) -> Result<()> {
        let (env, transactions) = (self.router.env(), &tablet.transactions);
        let replicas = self.router.tablets().raft().ok_or_else(|| Error::internal("a single node hands over"))?;
        let late = |what: &str| Error::new(SqlState::CANNOT_CONNECT_NOW, what);
        transactions.check_leads().map_err(|failure| tablet.error(failure))?;
        let _pause = transactions.pause();
        poll_until(env, SETTLE_MAX, || !transactions.is_loading()).await;
        let settling = async {
            let journal = transactions.journal();
            journal.write_out();
            journal.durable(journal.end()).await?;
            // Calls that wait for an earlier barrier get through with this one.
            tablet.durable_barrier().await
        };
        env.timeout(SETTLE_MAX, settling).await.ok_or_else(|| late("the replicas do not answer"))??;
        let has_stepped_down = || tablet.term() != term.0;
        let appointee = Appointee::of(replicas, tablet.id);
        let ask = || match &appointee {
            Some(appointee) => appointee.set_successor(Some(to)),
            // A refusal shows in that the leader stays.
            None => drop(replicas.hand_over(tablet.id, to)),
        };
        let asking = || {
            has_stepped_down() || {
                ask();
                false
            }
        };
        let is_done =
            poll_until(env, TRANSFER_MAX, asking).await || poll_until(env, TRANSFER_EXPIRY, has_stepped_down).await;
        appointee.iter().for_each(|appointee| appointee.set_successor(None));
        if is_done { Ok(()) } else { Err(late("the successor has not taken over")) }
    }

    /// Handles [`calls::OfferLeadership`].
    pub fn consider(&self, offer: &LeadershipOffer) -> bool {
        let tablet = TabletId(offer.tablet);
        let replicas = self.router.tablets().raft().filter(|replicas| replicas.disk_failure().is_none());
        let replica = replicas.and_then(|replicas| replicas.replica(tablet));
        let (Some(_), Ok(core)) = (replica.filter(|it| !self.must_yield(it)), u16::try_from(offer.core)) else {
            return false;
        };
        let leader = Seat { node: NodeId(offer.node), core: ShardId(core) };
        let accepted = Accepted { term: Term(offer.term), leader, at: self.router.env().now() };
        self.accepted.borrow_mut().insert(tablet, accepted);
        true
    }

    /// Handles [`calls::FetchLeaderState`].
    pub fn give_state(&self, request: &LeaderStateRequest) -> Result<LeaderStatePart> {
        let all = self.outgoing.borrow();
        let outgoing = all.iter().find(|it| (it.tablet.0, it.term.0) == (request.tablet, request.term));
        let outgoing = outgoing.ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the former leader has no transactions to hand over")
        })?;
        let encode = || Some(Bytes::from(outgoing.transactions.leader_state()?.encode_to_vec()));
        let Some(encoded) = outgoing.encoded.take().or_else(encode) else { return Ok(LeaderStatePart::default()) };
        let start = usize::try_from(request.offset).unwrap_or(usize::MAX).min(encoded.len());
        let end = encoded.len().min(start + PART_BYTES);
        let part = LeaderStatePart { bytes: encoded.slice(start..end), is_last: end == encoded.len() };
        outgoing.is_fetched.set(part.is_last);
        outgoing.encoded.replace((!part.is_last).then_some(encoded));
        Ok(part)
    }

    /// Precedes the service of a replica that was elected: fetches its predecessor's transactions, if that has offered the tablet.
    pub async fn inherit(&self, tablet: TabletId) {
        let Some(Accepted { term, leader, at }) = self.accepted.borrow_mut().remove(&tablet) else { return };
        let (env, replicas) = (self.router.env(), self.router.tablets().raft());
        let Some(replica) = replicas.and_then(|replicas| replicas.replica(tablet)) else { return };
        // After an offer that came to nothing, the leader may have failed, and asking it would delay the failover.
        if env.now() > at + AFTER_FAILURE || !replica.follows_directly(term) || !self.carries_transactions() {
            return;
        }
        match env.timeout(FETCH_MAX, self.fetch(leader, tablet, term)).await {
            Some(Ok(state)) => replica.inherit(term, state),
            Some(Err(error)) => tracing::warn!(%tablet, %error, "the former leader's transactions are lost"),
            None => tracing::warn!(%tablet, "the former leader's transactions are lost: it is too slow"),
        }
    }

    async fn fetch(&self, leader: Seat, tablet: TabletId, term: Term) -> Result<LeaderState> {
        let mut bytes = Vec::new();
        loop {
            let request = Proto(LeaderStateRequest { tablet: tablet.0, term: term.0, offset: bytes.len() as u64 });
            let Proto(part) = self.router.call_seat(leader, calls::FetchLeaderState { request }).await?;
            bytes.extend_from_slice(&part.bytes);
            if part.is_last {
                return LeaderState::decode(Bytes::from(bytes)).map_err(|cause| {
                    Error::new(SqlState::PROTOCOL_VIOLATION, "a leader's state cannot be decoded").with_cause(cause)
                });
            }
            if part.bytes.is_empty() {
                self.router.env().sleep(POLL).await;
            }
        }
    }

    /// Whether scans still run on a former leader here whose replica has moved away.
    pub fn delays_removal(&self, topology: &Topology, seat: Seat) -> bool {
        let has_moved = |tablet| topology.places(tablet).all(|place| place.seat != seat);
        self.outgoing.borrow().iter().any(|it| has_moved(it.tablet) && it.transactions.has_readers())
    }

    /// Hands over all tablets that the core leads, and takes no others. Returns when nothing more can be handed over and the scans
    /// of the former leaders have ended, or after `limit`.
    pub async fn leave(self: &Rc<Self>, limit: Duration) {
        let Some(replicas) = self.router.tablets().raft() else { return };
        if !self.is_stopping.replace(true) {
            self.resting.borrow_mut().clear();
        }
        let env = self.router.env();
        let is_done = || {
            for replica in replicas.all().iter().filter(|replica| replica.leads().is_some() && !replica.is_private()) {
                self.give_way(replicas, replica);
            }
            let is_arriving = |accepted: &Accepted| env.now() < accepted.at + SETTLE_MAX;
            self.outgoing.borrow().is_empty() && !self.accepted.borrow().values().any(is_arriving)
        };
        poll_until(env, limit, is_done).await;
    }

    /// Tells all other nodes to send no more calls here. One that arrived while the connections close would have an unknown outcome.
    pub async fn announce_stop(&self, is_left_out: impl Fn(Seat) -> bool) {
        let Some(network) = self.router.network().filter(|_| self.carries_transactions()) else { return };
        let (topology, node) = (self.router.topology(), self.router.node());
        let others = topology.members.iter().filter(|(other, _)| **other != node && network.reaches(**other));
        let seats = others
            .flat_map(|(other, member)| (0..member.cores).map(move |core| Seat { node: *other, core: ShardId(core) }));
        let seats = seats.filter(|seat| !is_left_out(*seat));
        let calls = seats.map(|seat| Box::pin(self.router.call_seat(seat, calls::AnnounceStop { node })));
        if join_all(calls.collect()).await.iter().any(Result::is_ok) {
            self.router.env().sleep(LINGER).await;
        }
    }
}
