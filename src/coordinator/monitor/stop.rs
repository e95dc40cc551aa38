//! Whether this node may be stopped: every tablet in use with a replica here must stay available without it.

use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, TabletId},
    },
    cluster::{Mode, Place, Tablet},
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ClusterReport, ask_all_cores},
    },
    replication::multi::AppliedSet,
    rpc::calls,
    tablet::raft::Ailment,
    txn::Broken,
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Under load every follower trails a little. It gets so many chances, a pause apart, to reach where its leader was at first.
const ROUNDS: usize = 5;
const PAUSE: Duration = Duration::from_millis(300);

/// The answer of `GET /cluster/safe_to_stop`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StopCheck {
    pub node: String,
    pub safe_to_stop: bool,
    /// Empty if it is safe.
    pub reasons: Vec<String>,
}

/// Why a tablet would be unavailable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Silent(NodeId),
    Unhealthy(NodeId, Ailment),
    Behind(NodeId),
    NoLeader,
    TooFewReplicas,
}

/// The state of all replicas at one time.
struct Survey {
    report: ClusterReport,
    /// What each core that has answered says of its own replicas.
    ailments: BTreeMap<Seat, BTreeMap<TabletId, Ailment>>,
    /// Of the multi-leader replicas that serve reads.
    applied: BTreeMap<(TabletId, Seat), AppliedSet>,
    unused: BTreeSet<TabletId>,
}

pub(super) async fn check(core: &Core) -> StopCheck {
    let (own, topology) = (core.shard.router().node(), core.shard.control().topology());
    let node = topology.name_of(own);
    if topology.members.len() <= 1 {
        return StopCheck { safe_to_stop: false, reasons: vec![format!("{node} is the only node")], node };
    }
    // A node that has just started may not know all tables, and would take their tablets for unused.
    boxed(core.shard.control().try_refresh_catalog()).await;
    let first = Survey::collect(core).await;
    let mut obstacles = first.obstacles(&first, own);
    for _ in 1..ROUNDS {
        if obstacles.is_empty() || obstacles.keys().any(|obstacle| !matches!(obstacle, Obstacle::Behind(_))) {
            break;
        }
        core.shard.env().sleep(PAUSE).await;
        obstacles = Survey::collect(core).await.obstacles(&first, own);
    }
    let reason = |(obstacle, tablets): (&Obstacle, &BTreeSet<TabletId>)| {
        let cause = match *obstacle {
            Obstacle::Silent(other) => format!("{} does not answer", topology.name_of(other)),
            Obstacle::Unhealthy(other, Ailment::DiskFull) => format!("the disk of {} is full", topology.name_of(other)),
            Obstacle::Unhealthy(other, Ailment::Damaged | Ailment::Repairing) => {
                format!("{} has damaged replicas", topology.name_of(other))
            }
            Obstacle::Unhealthy(other, _) => format!("{} has replicas out of service", topology.name_of(other)),
            Obstacle::Behind(other) => format!("{} is behind", topology.name_of(other)),
            Obstacle::NoLeader => "no leader answers".into(),
            Obstacle::TooFewReplicas => "there are too few replicas".into(),
        };
        let partitions = if tablets.len() == 1 { "1 tablet".into() } else { format!("{} tablets", tablets.len()) };
        format!("{cause}: {partitions} would be unavailable without {node}")
    };
    let reasons: Vec<String> = obstacles.iter().map(reason).collect();
    StopCheck { safe_to_stop: reasons.is_empty(), reasons, node }
}

impl Survey {
    async fn collect(core: &Core) -> Survey {
        let topology = core.shard.control().topology();
        let statuses = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetStatus);
        let multi = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetMultiStatus);
        let both = futures_lite::future::zip(statuses, multi);
        let (report, (statuses, multi)) = futures_lite::future::zip(ClusterReport::collect(core), both).await;
        let ailments = statuses.into_iter().filter_map(|(seat, status)| {
            let own = status?.ailing.into_iter().filter(|one| one.node == seat.node);
            Some((seat, own.map(|one| (one.tablet, one.ailment)).collect()))
        });
        let mut applied = BTreeMap::new();
        for (seat, status) in multi {
            for replica in status.into_iter().flat_map(|status| status.0.replicas).filter(|it| !it.needs_sync) {
                applied.insert((TabletId(replica.tablet), seat), AppliedSet::from_runs(&replica.applied));
            }
        }
        let unused = match core.shard.transactions().is_broken(Broken::NeedsUnusedTablets) {
            true => BTreeSet::new(),
            false => report.topology.unused_tablets(&core.shard.catalog().tablets()),
        };
        Survey { report, ailments: ailments.collect(), applied, unused }
    }

    /// The tablets that need the node `own`, by the reason. Replicas must have what was committed at the time of `first`.
    fn obstacles(&self, first: &Survey, own: NodeId) -> BTreeMap<Obstacle, BTreeSet<TabletId>> {
        let (topology, mut all) = (&self.report.topology, BTreeMap::<Obstacle, BTreeSet<TabletId>>::new());
        let used = topology.tablets.iter().filter(|(id, _)| !self.unused.contains(id));
        for (&id, tablet) in used.filter(|(_, it)| it.places().any(|at| at.seat.node == own)) {
            // A tablet that is moving needs its old replicas and its new ones.
            for places in [&topology.established(id), &tablet.wanted] {
                let needed = match tablet.mode {
                    Mode::Leader => 1 + tablet.sync_followers(),
                    _ => places.len() / 2 + 1,
                };
                let others: Vec<&Place> = places.iter().filter(|place| place.seat.node != own).collect();
                let found: Vec<_> =
                    others.iter().filter_map(|it| self.obstacle(first, (id, tablet), it, own)).collect();
                let causes = match others.len() - found.len() >= needed {
                    true => Vec::new(),
                    false if others.len() < needed => vec![Obstacle::TooFewReplicas],
                    false => found,
                };
                for cause in causes {
                    all.entry(cause).or_default().insert(id);
                }
            }
        }
        all
    }

    /// Why a replica on another node cannot be counted on.
    fn obstacle(
        &self,
        first: &Survey,
        (id, tablet): (TabletId, &Tablet),
        place: &Place,
        own: NodeId,
    ) -> Option<Obstacle> {
        let (seat, node) = (place.seat, place.seat.node);
        let Some(ailments) = self.ailments.get(&seat) else { return Some(Obstacle::Silent(node)) };
        if let Some(ailment) = ailments.get(&id).filter(|it| !matches!(it, Ailment::Behind | Ailment::Leaderless)) {
            return Some(Obstacle::Unhealthy(node, *ailment));
        }
        let is_current = if tablet.mode == Mode::Multi {
            let here = tablet.places().filter(|it| it.seat.node == own);
            let mut here = here.filter_map(|it| first.applied.get(&(id, it.seat)));
            self.applied.get(&(id, seat)).is_some_and(|applied| here.all(|here| applied.covers(here)))
        } else {
            let Some((_, leader)) = first.report.leader(id) else { return Some(Obstacle::NoLeader) };
            let is_in_sync =
                tablet.leadership.as_ref().is_none_or(|it| it.leader == place.id() || it.in_sync.contains(&place.id()));
            self.report.replicas.get(&(id, seat)).is_some_and(|it| {
                is_in_sync && !it.is_out_of_service && it.term >= leader.term && it.last_index >= leader.commit_index
            })
        };
        (!is_current).then_some(Obstacle::Behind(node))
    }
}
