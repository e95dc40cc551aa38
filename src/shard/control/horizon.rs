//! The MVCC horizon of a cluster: the oldest snapshot of any live node.
//!
//! Once a second the first core of each node exchanges reports with the first cores of its neighbours (`cluster/mesh.rs`). A report
//! is a lower bound of a node's open and future snapshots, so it stays true however late it arrives. The exchange also carries the
//! clock, which lets the bound of an idle node advance, and the reports of all third nodes. A node whose reports stop arriving that
//! way is asked directly in every round. So it is given up only if no route at all leads to it, and its failure is noticed by all.
//!
//! A node that has been silent for [`SILENT_ROUNDS`] no longer holds the horizon, and its readers get 72000. Silence is counted in
//! rounds and only while a majority is heard, so a node that was paused or cut off does not take the others for dead.
//!
//! A node whose databases differ also reports a bound for each (`txn/horizons.rs`). These bounds never give up a silent member:
//! trees do not store them, so a restarted replica could not refuse that member's readers.

use crate::{
    base::{
        ids::{DatabaseId, NodeId, Seat, ShardId},
        join::join_all,
        time::Timestamp,
    },
    cluster::proto::{DatabaseHorizons, Proto, SnapshotReport, SnapshotReports},
    env::TaskClass,
    error::Result,
    rpc::{Router, calls},
    txn::{Broken, Horizons},
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

const ROUND: Duration = Duration::from_secs(1);
const SILENT_ROUNDS: u32 = 30;
/// A node that was heard within so many rounds counts towards the majority. Any other is asked directly.
const RECENT_ROUNDS: u32 = 3;
/// How long a client may be held up by a node that has just failed.
pub(super) const BRIEF_WAIT: Duration = Duration::from_millis(500);

/// `None` if the least bound says it all.
pub(super) fn encode(node: NodeId, horizons: &Horizons) -> Option<DatabaseHorizons> {
    let (databases, oldest) = horizons.held().map(|(database, oldest)| (database.0, oldest.0)).unzip();
    (!horizons.is_uniform()).then_some(DatabaseHorizons {
        node: node.0,
        common: horizons.common().0,
        databases,
        oldest,
    })
}

/// A database that is listed without a bound keeps all its versions.
pub(super) fn decode(sent: &DatabaseHorizons) -> Horizons {
    let oldest = sent.oldest.iter().copied().map(Timestamp).chain(std::iter::repeat(Timestamp::MIN));
    Horizons::new(Timestamp(sent.common), sent.databases.iter().copied().map(DatabaseId).zip(oldest))
}

#[derive(Debug, Default)]
struct Peer {
    oldest: Horizons,
    serial: u64,
    silent_rounds: u32,
}

/// The latest report of each other node.
#[derive(Default)]
struct Peers(BTreeMap<NodeId, Peer>);

impl Peers {
    /// A direct report always shows that its node is alive: serials may start lower after a restart.
    fn record(&mut self, report: &SnapshotReport, is_direct: bool) {
        let peer = self.0.entry(NodeId(report.node)).or_default();
        peer.oldest = peer.oldest.later(&Horizons::uniform(Timestamp(report.oldest)));
        if is_direct || report.serial > peer.serial {
            (peer.serial, peer.silent_rounds) = (peer.serial.max(report.serial), 0);
        }
    }

    fn live(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.0.iter().filter(|(_, peer)| peer.silent_rounds < SILENT_ROUNDS).map(|(node, peer)| (*node, peer))
    }

    /// The bounds of each database for this node and all others, silent or not.
    fn by_database(&self, own: Horizons) -> Horizons {
        self.0.values().fold(own, |all, peer| all.earlier(&peer.oldest))
    }

    fn is_overdue(&self, node: NodeId) -> bool {
        self.0.get(&node).is_none_or(|peer| peer.silent_rounds >= RECENT_ROUNDS)
    }

    /// Ends a round, and returns the least bound of the live nodes. A member that has never reported holds it at the beginning.
    fn end_round(&mut self, others: &[NodeId]) -> Timestamp {
        for node in others {
            self.0.entry(*node).or_default();
        }
        let recent = others.iter().filter(|node| self.0[*node].silent_rounds < RECENT_ROUNDS).count();
        let has_majority = 2 * (recent + 1) > others.len() + 1;
        for peer in self.0.values_mut().filter(|peer| has_majority || peer.silent_rounds < RECENT_ROUNDS) {
            peer.silent_rounds = peer.silent_rounds.saturating_add(1);
        }
        self.0.retain(|node, peer| peer.silent_rounds < SILENT_ROUNDS || others.contains(node));
        self.live().map(|(_, peer)| peer.oldest.least()).min().unwrap_or(Timestamp::MAX)
    }
}

/// One core's part in the exchange. Only the first core is called, and only its reports of other nodes are used.
pub(super) struct Horizon {
    router: Router,
    peers: RefCell<Peers>,
}

impl Horizon {
    pub fn new(router: Router) -> Rc<Horizon> {
        Rc::new(Horizon { router, peers: RefCell::default() })
    }

    /// Advances the node's horizon until it is cancelled.
    pub async fn run(self: Rc<Self>) {
        let (env, sequencer) = (self.router.env(), self.router.tablets().clock().shared());
        loop {
            let others = self.others();
            let bound = self.peers.borrow_mut().end_round(&others).min(sequencer.oldest_snapshot());
            let by_database = self.peers.borrow().by_database(sequencer.oldest_snapshots());
            let neighbours = self.router.topology().neighbours(self.router.node());
            let is_asked = |node: &NodeId| neighbours.contains(node) || self.peers.borrow().is_overdue(*node);
            for node in others.into_iter().filter(is_asked) {
                let horizon = self.clone();
                env.spawn(TaskClass::Replication, async move { horizon.exchange(node).await }).detach();
            }
            env.sleep(ROUND).await;
            // A round late, so that a timestamp taken from any node's clock stays readable for a moment without a snapshot guard.
            sequencer.advance_horizon(bound);
            sequencer.advance_horizons(&by_database);
        }
    }

    /// Exchanges reports with all other nodes now, which also brings their clocks up to this node's. Returns the horizon that
    /// follows from their replies, unless one of them does not reply.
    pub async fn exchange_with_all(&self) -> Option<Horizons> {
        let exchanges = self.others().into_iter().map(|node| Box::pin(self.exchange(node)));
        let bounds = join_all(exchanges.collect()).await;
        let own = self.router.tablets().clock().shared().oldest_snapshots();
        let peers = self.peers.borrow();
        bounds
            .into_iter()
            .try_fold(own, |all, report| Some(all.earlier(&peers.0.get(&NodeId(report.ok()?.node))?.oldest)))
    }

    /// The same for the nodes that are not known to be unreachable, with a short wait for their replies. Returns their wall clocks.
    pub async fn exchange_with_reachable(&self) -> Vec<(NodeId, i64)> {
        let Some(network) = self.router.network() else { return Vec::new() };
        let reachable = self.others().into_iter().filter(|node| !network.misses(*node));
        let clock_of = |node: NodeId| async move {
            let report = self.router.env().timeout(BRIEF_WAIT, self.exchange(node)).await?.ok()?;
            Some((node, i64::try_from(report.serial).ok()?))
        };
        join_all(reachable.map(|node| Box::pin(clock_of(node))).collect()).await.into_iter().flatten().collect()
    }

    fn others(&self) -> Vec<NodeId> {
        self.router.topology().members.keys().copied().filter(|node| *node != self.router.node()).collect()
    }

    /// Returns the other node's own report, whose serial is its wall clock.
    pub async fn exchange(&self, node: NodeId) -> Result<SnapshotReport> {
        let call = calls::ExchangeSnapshotReports { reports: Proto(self.reports()) };
        let Proto(reply) = self.router.call_urgent(Seat { node, core: ShardId(0) }, call).await??;
        self.record(&reply);
        Ok(reply.nodes.into_iter().next().unwrap_or_default())
    }

    /// Takes in another node's reports.
    pub fn record(&self, reports: &SnapshotReports) {
        self.router.tablets().clock().shared().saw(Timestamp(reports.clock));
        let is_other = |report: &SnapshotReport| {
            NodeId(report.node) != self.router.node() && u64::from(report.node) < Timestamp::NODES_MAX
        };
        let (mut peers, topology) = (self.peers.borrow_mut(), self.router.topology());
        for (number, report) in reports.nodes.iter().enumerate().filter(|(_, report)| is_other(report)) {
            // Nodes forget a removed node at different times. Its last report would look new to each in turn, without end.
            if number == 0 || !topology.has_left(NodeId(report.node)) {
                peers.record(report, number == 0);
            }
        }
        let forgets = self.router.tablets().own().is_broken(Broken::ForgetsDatabaseReaders);
        for sent in &reports.databases {
            if let Some(peer) = peers.0.get_mut(&NodeId(sent.node)) {
                let misplaced = || Horizons::new(Timestamp(sent.common), [(DatabaseId(0), peer.oldest.least())]);
                peer.oldest = peer.oldest.later(&if forgets { misplaced() } else { decode(sent) });
            }
        }
    }

    /// This node's report, and those that it relays.
    pub fn reports(&self) -> SnapshotReports {
        let sequencer = self.router.tablets().clock().shared();
        let serial = u64::try_from(self.router.env().wall_micros()).unwrap_or(0);
        let own = Peer { oldest: sequencer.oldest_snapshots(), serial, silent_rounds: 0 };
        let peers = self.peers.borrow();
        let all = || std::iter::once((self.router.node(), &own)).chain(peers.live());
        let nodes = all().map(|(node, peer)| SnapshotReport {
            node: node.0,
            oldest: peer.oldest.least().0,
            serial: peer.serial,
        });
        let databases = all().filter_map(|(node, peer)| encode(node, &peer.oldest)).collect();
        SnapshotReports { clock: sequencer.last().0, nodes: nodes.collect(), databases }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    fn report(node: u32, oldest: u64, serial: u64) -> SnapshotReport {
        SnapshotReport { node, oldest, serial }
    }

    /// The bound after 40 rounds in which node 2 reports 100 and relays what `relayed` gives for node 3.
    fn bound_after(relayed: impl Fn(u64) -> Option<SnapshotReport>) -> Timestamp {
        let mut peers = Peers::default();
        let rounds = (1..=40).map(|round| {
            peers.record(&report(2, 100, round), true);
            relayed(round).iter().for_each(|report| peers.record(report, false));
            peers.end_round(&OTHERS)
        });
        let bounds: Vec<Timestamp> = rounds.collect();
        assert!(bounds[..25].iter().all(|bound| *bound <= Timestamp(7)), "{bounds:?}");
        bounds[39]
    }

    #[test]
    fn a_node_holds_the_horizon_as_long_as_new_reports_of_it_arrive() {
        assert_eq!(bound_after(|round| Some(report(3, 7, round))), Timestamp(7));
        assert_eq!(bound_after(|_| Some(report(3, 7, 1))), Timestamp(100), "the same report again is no sign of life");
        assert_eq!(bound_after(|_| None), Timestamp(100));
    }

    #[test]
    fn a_node_that_hears_no_majority_gives_nobody_up() {
        let mut peers = Peers::default();
        peers.record(&report(2, 100, 1), true);
        peers.record(&report(3, 7, 1), true);
        assert!((0..100).all(|_| peers.end_round(&OTHERS) == Timestamp(7)));
        peers.record(&report(2, 200, 2), true);
        assert_eq!(peers.end_round(&OTHERS), Timestamp(7), "node 3 gets time to be heard, too");
    }
}
