//! Failover of leader-follower tablets. `cluster/failover.rs` has the decisions, and `tablet/leader` the replicas.
//!
//! Each core runs three tasks, so that none waits for another's messages: one applies new topologies to the core's replicas, one
//! has the system tablet record what they ask for, and on the core that leads the system tablet one fills vacancies. They are idle
//! in a cluster without such tablets.

use super::topology::TopologyStore;
use crate::{
    base::{
        ids::{NodeId, Seat, TabletId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::{
        Change, Place, Tablet, Topology,
        failover::{self, Action, Candidate, Leadership, LogEnd, Vacancy},
        proto::{LogReport, LogReportRequest, Proto},
    },
    env::{TaskClass, Tasks},
    error::{Error, Result},
    rpc::{Router, calls},
    tablet::{leader::Appointee, raft::Replicas},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

const POLL: Duration = Duration::from_millis(100);
/// A leader whose node has sent no heartbeat for so long is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long the system tablet may take to record a request before it is made again.
const REQUEST_MAX: Duration = Duration::from_secs(2);
/// How long a replica may take to report its log, and how long if its node is silent anyway.
const REPORT_MAX: Duration = Duration::from_millis(1500);
const SILENT_REPORT_MAX: Duration = Duration::from_millis(250);

/// Starts the tasks of a core.
pub(super) fn start(store: &Rc<TopologyStore>, tasks: &Tasks) {
    let Some(replicas) = store.router.tablets().raft() else { return };
    tasks.spawn(TaskClass::Replication, follow(store.router.clone(), replicas.clone()));
    tasks.spawn(TaskClass::Replication, request(store.clone(), replicas.clone()));
    tasks.spawn(TaskClass::Replication, supervise(store.clone()));
}

fn leader_tablets(topology: &Topology) -> impl Iterator<Item = (TabletId, &Tablet, &Leadership)> {
    topology.tablets.iter().filter_map(|(id, tablet)| Some((*id, tablet, tablet.leadership.as_ref()?)))
}

/// Waits for a newer topology than `seen`, or for [`POLL`] if that has leader-follower tablets.
async fn next_round(router: &Router, seen: &Topology) -> Arc<Topology> {
    if router.topology().version == seen.version {
        match leader_tablets(seen).next() {
            Some(_) => drop(router.env().timeout(POLL, router.topology_changed()).await),
            None => router.topology_changed().await,
        }
    }
    router.topology()
}

async fn follow(router: Router, replicas: Replicas) {
    let mut topology = router.topology();
    loop {
        for appointee in Appointee::all(&replicas) {
            appointee.follow(&topology);
        }
        topology = next_round(&router, &topology).await;
    }
}

async fn request(store: Rc<TopologyStore>, replicas: Replicas) {
    let router = &store.router;
    loop {
        let (topology, out_of_service) = (router.topology(), replicas.out_of_service());
        let own = Seat { node: router.node(), core: router.core() };
        let action = |(id, tablet, leadership): (TabletId, &Tablet, &Leadership)| {
            let action = match Appointee::of(&replicas, id) {
                Some(appointee) => {
                    appointee.follow(&topology);
                    appointee.next_action(tablet)?
                }
                None => {
                    let is_leader =
                        |place: &Place| place.seat == own && Some(place.id()) == leadership.current_leader();
                    let has_failed = out_of_service.contains_key(&id) && tablet.places().any(is_leader);
                    has_failed.then_some(Action::Vacate(Vacancy::Failure))?
                }
            };
            Some((id, leadership.epoch, action))
        };
        let actions: Vec<_> = leader_tablets(&topology).filter_map(action).collect();
        if !actions.is_empty()
            && let Some(Err(error)) =
                router.env().timeout(REQUEST_MAX, store.request(Change::Leadership(actions))).await
        {
            tracing::debug!(%error, "the system tablet has not recorded a change of leaders or followers");
        }
        next_round(router, &topology).await;
    }
}

/// When each vacant epoch was first seen.
type Vacancies = BTreeMap<(TabletId, u64), Duration>;

async fn supervise(store: Rc<TopologyStore>) {
    let mut vacancies = Vacancies::new();
    loop {
        let (topology, now) = (store.router.topology(), store.router.env().now());
        let leads = store.router.tablets().peek(CLUSTER_SYSTEM_TABLET).is_some();
        let vacant = leader_tablets(&topology).filter(|(_, _, state)| leads && state.vacancy.is_some());
        let vacant = vacant.map(|(id, _, state)| (id, state.epoch));
        vacancies = vacant.map(|key| (key, vacancies.get(&key).copied().unwrap_or(now))).collect();
        if leads && let Err(error) = fail_over(&store, &topology, &vacancies).await {
            tracing::debug!(%error, "the failover step failed, and is tried again");
        }
        next_round(&store.router, &topology).await;
    }
}

/// At the system tablet's leader: deposes silent leaders, and appoints leaders where enough replicas answer.
async fn fail_over(store: &TopologyStore, topology: &Topology, vacancies: &Vacancies) -> Result<()> {
    let (router, now) = (&store.router, store.router.env().now());
    let is_silent = |node: NodeId| node != router.node() && store.heartbeats.silence_of(node, now) >= SILENCE_MAX;
    let steps = leader_tablets(topology).filter(|(_, _, state)| state.vacancy.is_some() || is_silent(state.leader.0));
    let steps = steps.map(|(id, tablet, state)| {
        let is_silent = &is_silent;
        Box::pin(async move {
            if state.vacancy.is_none() {
                let node = topology.name_of(state.leader.0);
                tracing::warn!(tablet = %id, node, "the leader is silent, and its epoch ends");
                return Some((id, state.epoch, Action::Vacate(Vacancy::Failure)));
            }
            let asking =
                tablet.places().map(|place| Box::pin(ask(router, id, state, place, is_silent(place.seat.node))));
            let answers: Vec<Candidate> = join_all(asking.collect()).await.into_iter().flatten().collect();
            // An answer counts as a heartbeat, or a leader whose heartbeats are lost would be deposed again at once.
            answers.iter().for_each(|answer| store.heartbeats.record_answer(answer.replica.0, router.env().now()));
            // A leader that has just restarted may not be connected yet, and passing it over would lose writes.
            let is_awaited = answers.iter().all(|answer| answer.replica != state.leader)
                && !is_silent(state.leader.0)
                && vacancies.get(&(id, state.epoch)).is_some_and(|since| now < *since + SILENCE_MAX);
            if is_awaited {
                return None;
            }
            Some((id, state.epoch, failover::choose(tablet, &answers, is_silent(state.leader.0))?))
        })
    });
    let actions: Vec<_> = join_all(steps.collect()).await.into_iter().flatten().collect();
    if !actions.is_empty() {
        store.apply(&router.tablets().require(CLUSTER_SYSTEM_TABLET)?, &Change::Leadership(actions)).await?;
    }
    Ok(())
}

/// Asks a replica for its log in a vacant epoch.
async fn ask(
    router: &Router,
    tablet: TabletId,
    state: &Leadership,
    place: &Place,
    is_silent: bool,
) -> Option<Candidate> {
    let request = Proto(LogReportRequest { tablet: tablet.0, incarnation: place.incarnation, epoch: state.epoch });
    let asking = router.call_seat(place.seat, calls::ReportLog { request });
    let Proto(log) =
        router.env().timeout(if is_silent { SILENT_REPORT_MAX } else { REPORT_MAX }, asking).await?.ok()?;
    let last = LogEnd { epoch: log.last_epoch, index: log.last_index, newest: Timestamp(log.newest) };
    Some(Candidate { replica: place.id(), last, committed: (log.committed_epoch, log.committed_index) })
}

/// Handles [`calls::ReportLog`]. It waits for the topology with the vacancy, and until the fence survives a restart.
pub(super) async fn report_log(router: &Router, request: LogReportRequest) -> Result<LogReport> {
    let tablet = TabletId(request.tablet);
    let state = |topology: &Topology| {
        let state = topology.leadership(tablet)?;
        Some((state.epoch, state.vacancy.is_some()))
    };
    let arriving = async {
        while state(&router.topology()).is_none_or(|(epoch, _)| epoch < request.epoch) {
            router.topology_changed().await;
        }
    };
    router.env().timeout(REPORT_MAX, arriving).await;
    let topology = router.topology();
    let appointee = router.tablets().raft().and_then(|replicas| Appointee::of(replicas, tablet));
    let is_asked =
        |it: &Appointee| it.key().1 == request.incarnation && state(&topology) == Some((request.epoch, true));
    let candidate = appointee.filter(is_asked).and_then(|appointee| {
        appointee.follow(&topology);
        appointee.stand(request.epoch)
    });
    let Candidate { last, committed: (committed_epoch, committed_index), .. } = candidate.ok_or_else(|| {
        Error::new(SqlState::CANNOT_CONNECT_NOW, format!("tablet {tablet} has no replica here in a vacant epoch"))
    })?;
    if let Some(replicas) = router.tablets().raft() {
        replicas.sync_state(tablet).await?;
    }
    let (last_epoch, last_index, newest) = (last.epoch, last.index, last.newest.0);
    Ok(LogReport { last_epoch, last_index, newest, committed_epoch, committed_index })
}
