//! Sealing: keeps the commits that are sent later out of a snapshot that outlives its statement.
//!
//! A leader commits at its own clock, which may still be in an earlier epoch than a snapshot S (`oracle.rs`). A read at S moves that
//! clock past S, but only when it arrives. A tablet is *sealed* at S once none of its leaders can draw a timestamp up to S any more. A
//! commit draws its timestamp after it was sent, and one on several tablets takes the latest. So a commit that is sent after the seal,
//! and writes to a sealed tablet, is not in S. Writers do nothing for that.
//!
//! The first core of a node seals for all its sessions, in one round at a time. A round sends the node's clock to all members. Then:
//!
//! - **A tablet is sealed if all its replicas have answered.** Their clocks never go back, and a replica that restarts or is added
//!   leads only after a new epoch, which is later than S (`takeover.rs`). A reply brings any newer topology, whose members are asked too.
//! - **So is a leader-follower tablet whose leader has answered.** Its next leader begins with an epoch as well.
//! - **Any other is read at S**, if a majority of its replicas has answered. After the barrier of that read no earlier leader commits
//!   anything, and later ones start above S (`txn/confirmed.rs`).
//! - **The rest is unsealed.** A leader that this node does not hear may go on committing below S. A successor has those commits and
//!   cannot tell them from earlier ones, so the tablet stays unsealed for S. Readers check [`Snapshot::check_sealed`].
//!
//! A round waits [`BRIEF_WAIT`] for a node or a tablet. After that it is *late*: rounds skip it, until it has answered a background
//! task in time. Timeouts decide only which tablets are unsealed, never what a read returns.

use super::horizon::{BRIEF_WAIT, Horizon};
use crate::{
    base::{
        features::Feature,
        ids::{NodeId, Seat, ShardId, TabletId},
        join::{join_all, try_join_all},
        time::Timestamp,
    },
    cluster::{Mode, Topology},
    env::{TaskClass, signal::Signal},
    error::Result,
    rpc::{Router, calls},
    txn::{Broken, ReadView, Snapshot},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Between two attempts to reach what is late.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Node(NodeId),
    Tablet(TabletId),
}

/// One core's access to the seals of its node. Only the first core has any state.
pub struct Seals {
    router: Router,
    horizon: Rc<Horizon>,
    /// The timestamp of the last round that has ended, and the tablets that it has left unsealed.
    last: RefCell<(Timestamp, Vec<TabletId>)>,
    is_busy: Cell<bool>,
    late: RefCell<BTreeSet<Target>>,
    round_ended: Signal,
}

impl Seals {
    pub(super) fn new(router: Router, horizon: Rc<Horizon>) -> Rc<Seals> {
        let (last, is_busy, late, round_ended) = Default::default();
        Rc::new(Seals { router, horizon, last, is_busy, late, round_ended })
    }

    /// Seals all tablets at a timestamp that this node's clock has reached, and returns those that stay unsealed. If it was drawn
    /// for this call, the clock is afterwards past all that the sealed tablets had acknowledged.
    pub async fn seal_at(self: &Rc<Self>, at: Timestamp) -> Result<Vec<TabletId>> {
        let (router, topology) = (&self.router, self.router.topology());
        let is_alone =
            topology.members.len() == 1 && router.tablets().clock().shared().is_alone_since(topology.version);
        if !router.has_other_nodes() || is_alone || router.tablets().own().is_broken(Broken::UnsealedSnapshots) {
            return Ok(Vec::new());
        }
        if router.core() != ShardId(0) {
            return router.call_core(ShardId(0), calls::RelaySeal { at }).await;
        }
        router.tablets().clock().shared().saw(at);
        while self.last.borrow().0 < at {
            let ended = self.round_ended.wait();
            if !self.is_busy.replace(true) {
                router.env().spawn(TaskClass::Query, self.clone().run_round()).detach();
            }
            ended.await;
        }
        Ok(self.last.borrow().1.clone())
    }

    /// Seals a snapshot, unless that is done, and records the result in it.
    pub async fn seal(self: &Rc<Self>, snapshot: &Snapshot) -> Result<()> {
        if !snapshot.is_sealed() {
            snapshot.note_sealed(self.seal_at(snapshot.timestamp()).await?);
        }
        Ok(())
    }

    /// For a caller that cannot do without some unsealed tablets: waits for them as any read does.
    pub async fn seal_tablets(&self, at: Timestamp, tablets: impl Iterator<Item = TabletId>) -> Result<()> {
        try_join_all(tablets.map(|tablet| Box::pin(self.ask(Target::Tablet(tablet), at))).collect()).await.map(drop)
    }

    async fn run_round(self: Rc<Self>) {
        let at = self.router.tablets().clock().now();
        let (topology, silent) = self.ask_members(at).await;
        let mut unsealed = Vec::new();
        if !silent.is_empty() && !self.router.tablets().own().is_broken(Broken::TrustsSilentNodes) {
            unsealed = self.ask_tablets(&topology, &silent, at).await;
        }
        self.last.replace((at, unsealed));
        self.is_busy.set(false);
        self.round_ended.set();
    }

    /// Returns the newest topology that any member has, and the members that have not answered.
    async fn ask_members(&self, at: Timestamp) -> (Arc<Topology>, BTreeSet<NodeId>) {
        let mut topology = self.router.topology();
        let (mut asked, mut silent) = (BTreeSet::from([self.router.node()]), BTreeSet::new());
        loop {
            let nodes = Vec::from_iter(topology.members.keys().copied().filter(|node| asked.insert(*node)));
            if nodes.is_empty() {
                return (topology, silent);
            }
            let asking = nodes.iter().map(|node| Box::pin(self.ask_unless_late(Target::Node(*node), at)));
            for (node, reply) in nodes.iter().zip(join_all(asking.collect()).await) {
                match reply {
                    Some(newer) => topology = newer.filter(|it| it.version > topology.version).unwrap_or(topology),
                    None => _ = silent.insert(*node),
                }
            }
        }
    }

    /// Returns the tablets that one of the silent nodes may lead.
    async fn ask_tablets(&self, topology: &Topology, silent: &BTreeSet<NodeId>, at: Timestamp) -> Vec<TabletId> {
        let doubtful = topology.tablets.iter().filter(|(_, tablet)| match &tablet.leadership {
            Some(state) => silent.contains(&state.leader.0),
            None => tablet.mode != Mode::Multi && tablet.places().any(|place| silent.contains(&place.seat.node)),
        });
        let asking = doubtful.map(|(id, tablet)| {
            let may_answer = tablet.is_available(|place| !silent.contains(&place.seat.node));
            Box::pin(async move {
                let is_sealed = may_answer && self.ask_unless_late(Target::Tablet(*id), at).await.is_some();
                (!is_sealed).then_some(*id)
            })
        });
        join_all(asking.collect()).await.into_iter().flatten().collect()
    }

    async fn ask_unless_late(&self, target: Target, at: Timestamp) -> Option<Option<Arc<Topology>>> {
        if self.late.borrow().contains(&target) || matches!(target, Target::Node(node) if self.misses(node)) {
            return None;
        }
        // In two halves: if this core stands still during the first, it has the second to read the replies that wait for it.
        let (env, mut asking) = (self.router.env(), pin!(self.ask(target, at)));
        let mut reply = env.timeout(BRIEF_WAIT / 2, asking.as_mut()).await;
        if reply.is_none() {
            reply = env.timeout(BRIEF_WAIT / 2, asking).await;
        }
        if reply.is_none() {
            self.late.borrow_mut().insert(target);
        }
        reply?.ok()
    }

    /// A node replies with its topology if that is newer.
    async fn ask(&self, target: Target, at: Timestamp) -> Result<Option<Arc<Topology>>> {
        let router = &self.router;
        match target {
            Target::Tablet(tablet) => {
                router.call(tablet, calls::GetMany { view: ReadView::at(at), keys: Vec::new() }).await.map(|_| None)
            }
            Target::Node(node) if router.is_enabled(Feature::CorrectedResults) => {
                let call = calls::ExchangeClocks { clock: at, topology: router.topology().version };
                let (newer, clock) = router.call_urgent(Seat { node, core: ShardId(0) }, call).await??;
                router.tablets().clock().shared().saw(clock);
                Ok(newer)
            }
            // It carries the clocks too, beside a report of every node.
            Target::Node(node) => self.horizon.exchange(node).await.map(|_| None),
        }
    }

    fn misses(&self, node: NodeId) -> bool {
        self.router.network().is_none_or(|network| network.misses(node))
    }

    /// Whether a round would ask it if it were not late.
    fn is_within_reach(&self, target: Target) -> bool {
        let topology = self.router.topology();
        match target {
            Target::Node(node) => topology.members.contains_key(&node) && !self.misses(node),
            Target::Tablet(id) => {
                topology.tablets.get(&id).is_some_and(|it| it.is_available(|place| !self.misses(place.seat.node)))
            }
        }
    }

    /// Asks what is late until it answers in time. It runs until it is cancelled.
    pub(super) async fn watch(self: Rc<Self>) {
        loop {
            let late = self.late.borrow().clone();
            if late.is_empty() {
                self.round_ended.wait().await;
            } else {
                join_all(late.into_iter().map(|target| Box::pin(self.retry(target))).collect()).await;
                self.router.env().sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn retry(&self, target: Target) {
        let asking = self.router.env().timeout(BRIEF_WAIT, self.ask(target, self.router.tablets().clock().now()));
        if !self.is_within_reach(target) || matches!(asking.await, Some(Ok(_))) {
            self.late.borrow_mut().remove(&target);
        }
    }
}
