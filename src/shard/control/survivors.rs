//! Surveys the surviving replicas of a lost tablet, to choose the source of its rebuild and to resolve in-doubt transactions.
//!
//! Without a quorum their logs no longer change. Every survey therefore picks the same replica, and a transaction that is resolved
//! before the rebuild ends as it would after it.

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{TabletId, TransactionId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::{
        Mode, Place, Tablet, Topology,
        proto::{Proto, SurvivorReport, SurvivorRequest},
        rebuild::{Rebuild, Source, is_lost_node, seat_for_empty},
    },
    error::{Error, Result},
    rpc::{Router, calls},
    txn::{Broken, Outcome},
};
use std::{cmp::Reverse, time::Duration};

const REPORT_MAX: Duration = Duration::from_secs(10);
/// How far a rebuilt group's term is raised, so that no election of the old group reaches it.
const TERM_GAP: u64 = 1000;

/// The replicas of a tablet that have data, the most recent log first.
struct Survey {
    survivors: Vec<(Place, SurvivorReport)>,
    /// Every acknowledged write is on one of them.
    is_complete: bool,
}

/// Fails unless all replicas on nodes that are not lost answer: a silent one may have the most recent log.
fn survey<'a>(
    router: &'a Router,
    topology: &'a Topology,
    id: TabletId,
    about: Option<TransactionId>,
) -> Boxed<'a, Result<Survey>> {
    boxed(async move {
        let ask = |place: Place| async move {
            let transaction = about.map(|transaction| transaction.0);
            let request = Proto(SurvivorRequest { tablet: id.0, incarnation: place.incarnation, transaction });
            match router
                .env()
                .timeout(REPORT_MAX, router.call_seat(place.seat, calls::InspectSurvivor { request }))
                .await
            {
                Some(Ok(Proto(report))) => Ok((place, report)),
                Some(Err(error)) => Err(no_answer(topology, id, place).with_detail(error.message().to_owned())),
                None => Err(no_answer(topology, id, place)),
            }
        };
        let replies = join_all(live_places(topology, id).into_iter().map(|place| Box::pin(ask(place))).collect()).await;
        let mut survivors = replies.into_iter().collect::<Result<Vec<_>>>()?;
        survivors.retain(|(_, report)| report.last_index > 0);
        survivors.sort_by_key(|(place, report)| (Reverse((report.last_term, report.last_index)), *place));
        if router.tablets().own().is_broken(Broken::RebuildsFromOldestLog) {
            survivors.reverse();
        }
        let is_complete =
            topology.tablets.get(&id).is_some_and(|tablet| meets_every_quorum(topology, tablet, &survivors));
        Ok(Survey { survivors, is_complete })
    })
}

fn live_places(topology: &Topology, id: TabletId) -> Vec<Place> {
    topology.places(id).filter(|place| !is_lost_node(topology, place.seat.node)).copied().collect()
}

/// Whether the replicas that are lost or damaged are too few to have committed anything by themselves.
fn meets_every_quorum(topology: &Topology, tablet: &Tablet, survivors: &[(Place, SurvivorReport)]) -> bool {
    let established = tablet.established();
    let may_have_voted = |place: &&Place| established.contains(place) || is_lost_node(topology, place.seat.node);
    let missing = tablet.places().filter(may_have_voted).filter(|place| survivors.iter().all(|(it, _)| it != *place));
    tablet.mode == Mode::Raft && tablet.forced_voter.is_none() && missing.count() <= established.len() / 2
}

fn no_answer(topology: &Topology, id: TabletId, place: Place) -> Error {
    let node = topology.name_of(place.seat.node);
    let message = format!("the replica of tablet {id} on {node} does not answer");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint(format!("Start {node}. If its data is lost too, run `distdb node replace {node}` first."))
}

/// What the survivors of a lost tablet know of a transaction, and whether they have all that the tablet has acknowledged.
pub async fn outcome(router: &Router, topology: &Topology, id: TabletId, of: TransactionId) -> Result<(Outcome, bool)> {
    let Survey { survivors, is_complete } = survey(router, topology, id, Some(of)).await?;
    let report = survivors.first().map(|(_, report)| *report).unwrap_or_default();
    let outcome = match (report.committed_at, report.prepared_at) {
        _ if report.has_quorum => {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("tablet {id} may still elect a leader")));
        }
        _ if router.tablets().own().is_broken(Broken::IgnoresSurvivors) => Outcome::Unknown,
        (Some(at), _) => Outcome::Committed(Timestamp(at)),
        (None, Some(at)) => Outcome::Prepared(Timestamp(at)),
        (None, None) => Outcome::Unknown,
    };
    Ok((outcome, is_complete))
}

/// How to rebuild a tablet; `None` if it needs no rebuild.
pub async fn plan_rebuild(router: &Router, topology: &Topology, id: TabletId) -> Result<Option<Rebuild>> {
    let Some(tablet) = topology.tablets.get(&id).filter(|_| id != topology.system_tablet()) else { return Ok(None) };
    // During a move only the logs tell which replicas vote.
    let has_lost_some = live_places(topology, id).len() < tablet.places().count();
    let is_suspect = tablet.mode == Mode::Raft && tablet.is_moving() && has_lost_some;
    let Survey { survivors, is_complete } = match topology.is_lost(id) {
        true if tablet.mode != Mode::Multi => survey(router, topology, id, None).await?,
        true if !has_multi_copy(router, topology, id).await? => Survey { survivors: Vec::new(), is_complete: false },
        false if is_suspect && let Ok(survey) = survey(router, topology, id, None).await => survey,
        _ => return Ok(None),
    };
    let source = match survivors.split_first() {
        Some(((_, report), _)) if report.has_quorum => return Ok(None),
        Some(((first, _), others)) => Source::Survivor {
            first: *first,
            others: others.iter().map(|(place, _)| *place).collect(),
            term: survivors.iter().map(|(_, report)| report.term).max().unwrap_or(0) + TERM_GAP,
        },
        None if !topology.is_lost(id) => return Ok(None),
        None => {
            let is_up = |node| node == router.node() || router.network().is_some_and(|network| network.reaches(node));
            Source::Empty(seat_for_empty(topology, id, is_up)?)
        }
    };
    let incomplete_before = (!is_complete).then(|| router.tablets().clock().now());
    Ok(Some(Rebuild { tablet: id, surveyed: tablet.places().copied().collect(), source, incomplete_before }))
}

/// Whether a replica that a move has added to a multi-leader tablet got its copy in time. That move ends by itself.
async fn has_multi_copy(router: &Router, topology: &Topology, id: TabletId) -> Result<bool> {
    for place in live_places(topology, id) {
        let status = router.call_seat(place.seat, calls::GetMultiStatus).await;
        let Proto(core) = status.map_err(|cause| no_answer(topology, id, place).with_cause(cause))?;
        if core.replicas.iter().any(|replica| replica.tablet == id.0 && !replica.needs_sync) {
            return Ok(true);
        }
    }
    Ok(false)
}
