//! Self-repair: gets damaged replicas a sound copy, and tells the other nodes of a full disk.
//!
//! A follower of a Raft or leader-follower tablet replaces its tree in place (`tablet/raft/rebuild.rs`). A multi-leader replica is
//! replaced by a new incarnation on the same core, which copies the tablet like any new replica. Its data is discarded only after
//! another replica has read all of its own records without an error, and every sound replica has all operations of the damaged one.

use super::topology::TopologyStore;
use crate::{
    base::{
        ids::{Seat, ShardId, StorageId, TabletId},
        join::join_all,
        sqlstate::SqlState,
    },
    catalog::RECORDS_STORAGE,
    cluster::{Change, failover::Action, proto::Proto},
    env::{Task, TaskClass, Tasks},
    error::{Error, Result},
    replication::multi::{AppliedSet, proto::DigestRequest},
    rpc::{Router, calls},
    tablet::{
        multi::records_of,
        raft::{Rebuild, Replica, Replicas, Service},
    },
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How often damaged replicas are looked for, a copy's progress is asked for, and a full disk is announced.
const POLL: Duration = Duration::from_millis(250);
/// The pause after an attempt has failed. A leader forgets a follower's damage after three seconds.
const RETRY: Duration = Duration::from_secs(1);
/// How often a multi-leader replica has a whole copy read, or is withdrawn in vain, at most.
const RENEW_RETRY: Duration = Duration::from_secs(60);
/// How long a multi-leader replica waits for the others to pull its operations. It takes no writes meanwhile.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// A repair that makes no progress for so long is logged, once.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Starts the tasks of a core.
pub(super) fn start(store: &Rc<TopologyStore>, tasks: &Tasks) {
    let Some(replicas) = store.router.tablets().raft() else { return };
    tasks.spawn(TaskClass::Replication, supervise(store.clone(), replicas.clone()));
    tasks.spawn(TaskClass::Replication, announce_full_disk(store.router.clone(), replicas.clone()));
}

async fn announce_full_disk(router: Router, replicas: Replicas) {
    loop {
        replicas.await_full_disk().await;
        for (&node, member) in router.topology().members.iter().filter(|(node, _)| **node != router.node()) {
            for core in (0..member.cores).map(ShardId) {
                let (sender, call) = (router.clone(), calls::ReportFullDisk { node: router.node() });
                // A report that is lost is made up for by the next.
                let sending = async move { drop(sender.call_urgent(Seat { node, core }, call).await) };
                router.env().spawn(TaskClass::Replication, sending).detach();
            }
        }
        router.env().sleep(POLL).await;
    }
}

/// Keeps one task for each damaged replica.
async fn supervise(store: Rc<TopologyStore>, replicas: Replicas) {
    let env = store.router.env();
    let mut running: BTreeMap<(TabletId, u32), Task<()>> = BTreeMap::new();
    loop {
        let mut before = std::mem::take(&mut running);
        for replica in replicas.damaged() {
            let key = (replica.tablet, replica.id.incarnation);
            let spawn = || env.spawn(TaskClass::Background, repair(store.clone(), replicas.clone(), replica));
            running.insert(key, before.remove(&key).unwrap_or_else(spawn));
        }
        drop(before);
        env.sleep(POLL).await;
    }
}

/// Tries until it is cancelled.
async fn repair(store: Rc<TopologyStore>, replicas: Replicas, replica: Rc<Replica>) {
    let env = store.router.env();
    let mut warn_at = Some(env.now() + WARN_AFTER);
    let mut renewal =
        Renewal { store: &store, replica: &replica, verified: None, resume_at: env.now(), is_asked: false };
    loop {
        let outcome = match replica.is_private() {
            _ if !replica.integrity.is_damaged() => Ok(()),
            true => renewal.attempt().await,
            false => rebuild(&store.router, &replicas, &replica).await,
        };
        if let Err(error) =
            outcome.inspect_err(|error| tracing::debug!(tablet = %replica.tablet, %error, "a repair is put off"))
            && warn_at.take_if(|at| env.now() >= *at).is_some()
        {
            tracing::warn!(tablet = %replica.tablet, %error, "a damaged replica cannot be rebuilt yet, and keeps trying");
        }
        env.sleep(RETRY).await;
    }
}

async fn rebuild(router: &Router, replicas: &Replicas, replica: &Rc<Replica>) -> Result<()> {
    let rebuild = Rebuild::begin(replicas, replica)?;
    loop {
        let call = calls::RequestCopy { request: Proto(rebuild.request) };
        if let Some(index) = router.call_seat(rebuild.leader, call).await?.0.index {
            return rebuild.finish(index).await;
        }
        router.env().sleep(POLL).await;
    }
}

fn put_off(why: &str) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, why)
}

/// The replacement of a damaged multi-leader replica.
struct Renewal<'a> {
    store: &'a TopologyStore,
    replica: &'a Replica,
    /// The replica that has read all of its records, and until when that counts.
    verified: Option<(Seat, Duration)>,
    /// The earliest time to withdraw the replica again.
    resume_at: Duration,
    /// A request for the replacement may still take effect, so the replica must take no more writes.
    is_asked: bool,
}

/// What the replicas of a multi-leader tablet have applied.
#[derive(Default)]
struct Survey {
    /// Empty if the replica cannot be opened.
    own: AppliedSet,
    sound: BTreeMap<Seat, AppliedSet>,
    /// A core has not answered.
    is_incomplete: bool,
}

impl Renewal<'_> {
    async fn attempt(&mut self) -> Result<()> {
        let (router, id) = (&self.store.router, self.replica.tablet);
        let (topology, service) = (router.topology(), &self.replica.integrity.service);
        if topology.places(id).all(|place| place.id() != self.replica.name()) {
            return Ok(());
        }
        // If it can be opened, it must be: it may have operations that no other replica has.
        let _ = router.tablets().multi().tend(id, Duration::MAX).await;
        let survey = self.survey().await;
        if !self.is_asked {
            service.set(if survey.sound.is_empty() { Service::Full } else { Service::NoScans });
        }
        let source = *survey.sound.keys().next().ok_or_else(|| put_off("no other replica is sound"))?;
        let is_moving = topology.tablets.get(&id).is_none_or(|tablet| tablet.is_moving());
        if survey.is_incomplete || is_moving {
            return Err(put_off("another replica does not answer, or is being moved"));
        }
        if router.env().now() < self.resume_at {
            return Err(put_off("the other replicas or the system tablet have not done their part"));
        }
        if self.verified.is_none_or(|(seat, until)| seat != source || router.env().now() >= until) {
            verify(router, id, source).await?;
            self.verified = Some((source, router.env().now() + RENEW_RETRY));
        }
        service.set(Service::Withdrawn);
        let Some(drained) = router.env().timeout(DRAIN_MAX, self.drain(source)).await else {
            self.resume_at = router.env().now() + RENEW_RETRY;
            return Err(put_off("the other replicas do not get all operations of this one"));
        };
        drained?;
        // The newest incarnation stands for the replicas that were surveyed.
        let newest = topology.places(id).map(|place| place.incarnation).max().unwrap_or(0);
        let change = Change::Leadership(vec![(id, newest.into(), Action::Renew(self.replica.name()))]);
        self.is_asked = true;
        let after = self.store.request(change).await?;
        if after.places(id).any(|place| place.id() == self.replica.name()) {
            // Another replica was replaced first, or the system tablet's leader is of an older version.
            self.is_asked = false;
            if after.places(id).all(|place| place.incarnation <= newest) {
                self.resume_at = router.env().now() + RENEW_RETRY;
            }
            return Err(put_off("the system tablet has not replaced the replica"));
        }
        tracing::info!(tablet = %id, "the damaged multi-leader replica is replaced by a new one");
        Ok(())
    }

    /// Waits until the sound replicas have all operations that this one has, or may have acknowledged.
    async fn drain(&self, source: Seat) -> Result<()> {
        let mut wanted = None;
        loop {
            // Writes in flight end first.
            self.store.router.env().sleep(RETRY).await;
            let survey = self.survey().await;
            if survey.is_incomplete || !survey.sound.contains_key(&source) {
                return Err(put_off("another replica has failed meanwhile"));
            }
            let wanted = wanted.get_or_insert_with(|| {
                let mut all = AppliedSet::default();
                survey.sound.values().for_each(|applied| all.union(applied));
                all
            });
            if survey.sound.values().all(|applied| applied.covers(wanted) && applied.covers(&survey.own)) {
                return Ok(());
            }
        }
    }

    async fn survey(&self) -> Survey {
        let (router, id) = (&self.store.router, self.replica.tablet);
        let seats: Vec<Seat> = router.topology().places(id).map(|place| place.seat).collect();
        let replies =
            join_all(seats.iter().map(|seat| Box::pin(router.call_seat(*seat, calls::GetMultiStatus))).collect());
        let mut survey = Survey::default();
        for (seat, reply) in seats.iter().zip(replies.await) {
            survey.is_incomplete |= reply.is_err();
            let status = reply.ok().and_then(|Proto(core)| core.replicas.into_iter().find(|it| it.tablet == id.0));
            let Some(status) = status else { continue };
            if *seat == (Seat { node: router.node(), core: router.core() }) {
                survey.own = AppliedSet::from_runs(&status.applied);
            } else if !status.needs_sync {
                survey.sound.insert(*seat, AppliedSet::from_runs(&status.applied));
            }
        }
        survey
    }
}

/// Has a replica read all of its records.
async fn verify(router: &Router, tablet: TabletId, seat: Seat) -> Result<()> {
    let (mut next, end) = (Some(records_of(RECORDS_STORAGE).start), records_of(StorageId(u32::MAX)).start);
    while let Some(start) = next {
        let request =
            Proto(DigestRequest { start, end: end.clone(), span: u32::MAX, mark: u64::MAX, keys: Vec::new() });
        next = router.call_replica(seat, tablet, calls::Digest { request }).await?.0.next;
    }
    Ok(())
}
