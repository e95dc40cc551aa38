//! Replica placement: moves the replicas of a core to where the topology wants them.
//!
//! One task a core: it begins replicas that shall be here and are not, removes those that have gone elsewhere, and for each
//! tablet that is led here takes the next step (`cluster::next_step`). The core that leads the system tablet also chooses
//! what moves next (`cluster::plan`). Nothing of this is remembered anywhere but in the topology and in the groups' logs.

use super::{
    handover::{Handovers, Reason},
    topology::TopologyStore,
};
use crate::{
    base::{
        ids::{ClusterId, NodeId, TabletId},
        sqlstate::SqlState,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::{self, Change, Seat, Standing, Step, Topology},
    error::{Error, Result},
    replication::raft::{self, ReplicaId},
    rpc::{Network, Router},
    tablet::{
        leader::Appointee,
        raft::{Replica, Replicas, placed_incarnation, survivor},
    },
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How often a core looks around while replicas are on their way, and while none are.
const BUSY: Duration = Duration::from_millis(50);
const IDLE: Duration = Duration::from_millis(500);
/// How long the system tablet may take to hear that a move is through, before others get their turn.
const TELL_MAX: Duration = Duration::from_secs(2);
/// For how long a leader whose replica is to go tries to hand over. Then it removes itself, which fails its open transactions.
const HAND_OVER_MAX: Duration = Duration::from_secs(20);

/// The tablets that a core leads and that another replica should lead.
struct Successions {
    handovers: Rc<Handovers>,
    /// Since when the leaders whose replicas are to go have tried to hand over.
    going: BTreeMap<TabletId, Duration>,
}

/// Runs for as long as the core is there.
pub(super) async fn run(store: Rc<TopologyStore>, network: Network, handovers: Rc<Handovers>) {
    let router = &store.router;
    let Some(replicas) = router.tablets().raft().cloned() else { return };
    let mut successions = Successions { handovers, going: BTreeMap::new() };
    let seat = Seat { node: network.own(), core: router.core() };
    // Replicas come and go by the topology alone.
    let (mut placed, mut failed) = (None, None);
    while !network.has_left() {
        let topology = network.topology();
        if placed != Some(topology.version) && !successions.handovers.delays_removal(&topology, seat) {
            let was_waiting = has_unsaved_rows(router, &replicas);
            match place(router, &replicas, &network, &topology, seat).await {
                Ok(()) => placed = (!was_waiting && !has_unsaved_rows(router, &replicas)).then_some(topology.version),
                Err(_) if failed.replace(topology.version) == Some(topology.version) => {}
                Err(error) => tracing::warn!(%error, "replicas of this core are not where they shall be"),
            }
        }
        let is_busy = lead(&store, &replicas, &topology, &mut successions).await;
        if let Err(error) = plan(&store, &network).await {
            tracing::debug!(%error, "nothing is moved for now");
        }
        if network.topology().version == topology.version {
            let pause = if is_busy { BUSY } else { IDLE };
            router.env().timeout(pause, router.topology_changed()).await;
        }
    }
}

/// Hosts the replicas that belong on a core when it starts.
pub(super) async fn host_initial(router: &Router, network: &Network) -> Result<()> {
    let Some(replicas) = router.tablets().raft() else { return Ok(()) };
    let (topology, seat) = (network.topology(), Seat { node: network.own(), core: router.core() });
    match place(router, replicas, network, &topology, seat).await {
        // A full disk does not keep the other replicas from serving, and `run` tries again.
        Err(error) if error.state() == SqlState::DISK_FULL && !lacks_initial_replicas(replicas, &topology, seat) => {
            tracing::warn!(%error, "replicas of this core are not where they shall be");
            Ok(())
        }
        placed => placed,
    }
}

/// Whether a diverged or evicted replica waits for its rows to be saved. It is not removed until then.
fn has_unsaved_rows(router: &Router, replicas: &Replicas) -> bool {
    Appointee::all(replicas).iter().any(is_unsaved) || router.tablets().multi().salvage().has_evicted()
}

fn is_unsaved(appointee: &Appointee) -> bool {
    appointee.divergence().is_some_and(|divergence| !divergence.is_saved)
}

fn id_of((node, incarnation): (NodeId, u32)) -> ReplicaId {
    ReplicaId { node, incarnation }
}

/// Begins the replicas that shall be on a core, and removes those that are there no more.
async fn place(router: &Router, replicas: &Replicas, network: &Network, topology: &Topology, seat: Seat) -> Result<()> {
    let well = replicas.all().into_iter().map(|replica| (replica.tablet, Some(replica.id.incarnation)));
    let others = replicas.out_of_service().into_iter().map(|(tablet, out)| (tablet, out.incarnation));
    for (tablet, incarnation) in well.chain(others) {
        let mut here = topology.places(tablet).filter(|place| place.seat == seat);
        // Of one that is so damaged that it has forgotten its name, any may be it.
        let is_wanted =
            here.any(|place| incarnation.is_none_or(|stored| placed_incarnation(stored) == place.incarnation));
        let appointee = Appointee::of(replicas, tablet).inspect(|appointee| appointee.follow(topology));
        let is_gone = topology.tablets.contains_key(&tablet) && !is_wanted || topology.is_removed(tablet);
        if is_gone && !appointee.as_ref().is_some_and(is_unsaved) && router.tablets().multi().salvage().evict(tablet) {
            tracing::info!(%tablet, "the replica has moved away and is removed");
            router.tablets().multi().remove(tablet);
            replicas.remove(tablet).await?;
        }
    }
    for (id, tablet, place) in topology.places_at(seat) {
        if let Some(order) = tablet.forced_voter {
            survivor::take_over(replicas, id, order);
        }
        if replicas.replica(id).is_some() || network.has_left() {
            continue;
        }
        if topology.is_multi(id) {
            replicas.host_private(id, place.incarnation).await?;
            continue;
        }
        if tablet.leadership.is_some() {
            replicas.host_appointed(id, place.incarnation).await?;
            Appointee::of(replicas, id).iter().for_each(|appointee| appointee.follow(topology));
            continue;
        }
        if tablet.founders().any(|founder| founder == place) {
            let founders: Vec<ReplicaId> = tablet.founders().map(|founder| id_of(founder.id())).collect();
            replicas.host(id, &founders).await?;
            // Else who started first would lead nearly all, and handing over is slow on purpose.
            if let Some(replica) = replicas.replica(id).filter(|_| tablet.wanted.first() != Some(place)) {
                replica.group.borrow_mut().hold_back();
            }
            continue;
        }
        // Who comes later must not take itself for a voter before the group says so.
        let others: Vec<ReplicaId> =
            tablet.places().filter(|other| *other != place).map(|other| id_of(other.id())).collect();
        replicas.host_learner(id, place.incarnation, &others).await?;
    }
    Ok(())
}

/// Whether a replica is not there that a cluster began with: if it is not made while its first topology is known, it has no part
/// in what its group decides.
fn lacks_initial_replicas(replicas: &Replicas, topology: &Topology, seat: Seat) -> bool {
    let out_of_service = replicas.out_of_service();
    let is_here = |id: &TabletId| replicas.replica(*id).is_some() || out_of_service.contains_key(id);
    topology.places_at(seat).any(|(id, tablet, _)| tablet.is_as_founded() && !is_here(&id))
}

/// Takes a step for each tablet that is led here; tells whether some are on their way.
async fn lead(store: &TopologyStore, replicas: &Replicas, topology: &Topology, successions: &mut Successions) -> bool {
    successions.going.retain(|tablet, _| replicas.replica(*tablet).is_some_and(|replica| replica.leads().is_some()));
    let mut is_busy = false;
    for replica in replicas.all() {
        let Some(tablet) = topology.tablets.get(&replica.tablet).filter(|_| replica.leads().is_some()) else {
            continue;
        };
        is_busy |= !tablet.going.is_empty();
        if replica.is_private() {
            if let Err(error) = tend_multi(store, replicas, replica.tablet, tablet).await {
                tracing::debug!(%error, tablet = %replica.tablet, "a multi-leader replica does not move on yet");
            }
            continue;
        }
        let own = (replica.id.node, replica.id.incarnation);
        let (handovers, first) = (&successions.handovers, tablet.wanted.first().map(|first| id_of(first.id())));
        if handovers.must_yield(&replica) {
            handovers.give_way(replicas, &replica);
        } else if replica.appointment.is_some() && first != Some(replica.id) {
            let successors = handovers.successors(replicas, &replica).into_iter().filter(|id| Some(*id) == first);
            handovers.start(&replica, successors.collect(), Reason::Move);
        }
        if replica.appointment.is_some() || !tablet.is_moving() && first == Some(replica.id) {
            // That is nearly always so, and there may be thousands.
            successions.going.remove(&replica.tablet);
            continue;
        }
        let Some(standing) = standing(&replica) else { continue };
        let step = cluster::next_step(tablet, &standing, own);
        let step = successions.amend(replicas, &replica, step, store.router.env().now());
        if let Err(error) = take(store, replicas, replica.tablet, step, standing).await {
            tracing::debug!(%error, tablet = %replica.tablet, "a replica does not move on yet");
        }
    }
    is_busy
}

/// Keeps a multi-leader replica running, and reports the end of its tablet's move.
async fn tend_multi(store: &TopologyStore, replicas: &Replicas, id: TabletId, tablet: &cluster::Tablet) -> Result<()> {
    let (router, version) = (&store.router, store.router.topology().version);
    let is_complete = router.tablets().multi().tend(id, replace_after(router.require_network()?)).await?;
    // The replica judges by the newest topology, which may have another move.
    let is_current = router.topology().version == version && router.topology().tablets.get(&id) == Some(tablet);
    if !is_complete || !is_current {
        return Ok(());
    }
    let voters = tablet.wanted.iter().map(cluster::Place::id).collect();
    take(store, replicas, id, Step::Settle, Standing { voters, ..Standing::default() }).await
}

/// The silence after which a node counts as dead.
pub(super) fn replace_after(network: &Network) -> Duration {
    network.topology().settings.replace_after.map_or(network.options.replace_after, Duration::from_secs)
}

impl Successions {
    /// Starts the handover that a step needs, and returns what is left to do now. A leader does not remove itself: it would not
    /// learn the outcome of its last commits. Its successor removes it.
    fn amend(&mut self, replicas: &Replicas, replica: &Rc<Replica>, step: Step, now: Duration) -> Step {
        let own = (replica.id.node, replica.id.incarnation);
        match step {
            Step::HandOver(to) => {
                let fit = self.handovers.successors(replicas, replica).into_iter().filter(|id| *id == id_of(to.id()));
                self.handovers.start(replica, fit.collect(), Reason::Balance);
                Step::Wait
            }
            Step::Switch { come, mut go }
                if go.contains(&own) && now < *self.going.entry(replica.tablet).or_insert(now) + HAND_OVER_MAX =>
            {
                let stays = |id: &ReplicaId| !go.contains(&(id.node, id.incarnation));
                if replica.group.borrow().membership().voters.iter().any(stays) {
                    let successors = self.handovers.successors(replicas, replica).into_iter().filter(stays);
                    self.handovers.start(replica, successors.collect(), Reason::Move);
                    return Step::Wait;
                }
                // No voter stays, so the new replicas must become voters first.
                go.retain(|id| *id != own);
                Step::Switch { come, go }
            }
            step => step,
        }
    }
}

fn standing(replica: &Replica) -> Option<Standing> {
    let group = replica.group.borrow();
    let members = group.settled_membership()?;
    let plain = |id: &ReplicaId| (id.node, id.incarnation);
    Some(Standing {
        voters: members.voters.iter().map(plain).collect(),
        learners: members.learners.iter().map(plain).collect(),
        complete: group.complete_replicas().map(|id| plain(&id)).collect(),
    })
}

async fn take(
    store: &TopologyStore,
    replicas: &Replicas,
    tablet: TabletId,
    step: Step,
    standing: Standing,
) -> Result<()> {
    match step {
        Step::Wait => Ok(()),
        Step::Learn(place) => replicas.change_members(tablet, &[raft::Change::AddLearner(id_of(place.id()))]),
        Step::Switch { come, go } => {
            let come = come.into_iter().map(|id| raft::Change::AddVoter(id_of(id)));
            let go = go.into_iter().map(|id| raft::Change::Remove(id_of(id)));
            replicas.change_members(tablet, &come.chain(go).collect::<Vec<_>>())
        }
        Step::Settle => {
            let telling = store.request(Change::Settle { tablet, voters: standing.voters });
            let told = store.router.env().timeout(TELL_MAX, telling).await;
            told.unwrap_or_else(|| Err(Error::internal("the system tablet does not answer"))).map(drop)
        }
        Step::HandOver(place) => replicas.hand_over(tablet, id_of(place.id())),
    }
}

/// If the system tablet is led here: makes the next change that is due.
async fn plan(store: &TopologyStore, network: &Network) -> Result<()> {
    let Some(system) = store.router.tablets().get(CLUSTER_SYSTEM_TABLET) else {
        store.heartbeats.clear();
        return Ok(());
    };
    let now = store.router.env().now();
    let topology = store.stored(&system, system.transactions.sequencer().last()).await?;
    if topology.id == ClusterId::default() {
        return store.apply(&system, &Change::Name(ClusterId(store.router.env().random_u64()))).await.map(drop);
    }
    let new_features = store.heartbeats.common_features(&topology, now).without(topology.features);
    if !new_features.is_empty() {
        tracing::info!("all nodes are upgraded: the cluster enables {new_features}");
        return store.apply(&system, &Change::Enable(new_features)).await.map(drop);
    }
    // A new leader has not had a heartbeat from every zone yet, and would crowd replicas into the first that report.
    if cluster::zones::are_used(&topology) && store.heartbeats.expects_some(&topology, network.own(), now) {
        return Ok(());
    }
    let mut topology = topology;
    if store.router.tablets().own().is_broken(crate::txn::Broken::IgnoresZones) {
        std::sync::Arc::make_mut(&mut topology).members.values_mut().for_each(|member| member.zone = None);
    }
    let silent = store.heartbeats.silent(&topology, network.own(), now);
    let replace_after = replace_after(network);
    let others = topology.members.keys().copied().filter(|node| *node != network.own());
    let gone = others.filter(|node| store.heartbeats.silence_of(*node, now) >= replace_after).collect();
    match cluster::plan(&topology, &gone, &silent) {
        Some(change) => {
            tracing::info!("replicas are spread anew: {}", topology.describe_change(&change));
            store.apply(&system, &change).await.map(drop)
        }
        None => Ok(()),
    }
}
