//! Replicas with a damaged LSM tree, and the handover of leaders that are damaged or out of disk space.
//!
//! The Raft log and the vote are in the core's log, not in the tree. So a damaged replica goes on voting and acknowledging entries,
//! even if its tree cannot be opened, and only avoids leading until `rebuild.rs` has replaced the tree. While another replica can
//! take over, a read that meets the damage fails with 57P03, which routers and sessions retry. The last copy keeps serving, and
//! fails with XX001 only for the damaged blocks.

use super::{Replica, Replicas, WeakReplicas, rebuild::Transfers};
use crate::{
    base::ids::TabletId,
    env::signal::Signal,
    error::Error,
    replication::raft::{FollowerProgress, ReplicaId, RoleName, Term},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// How often damaged replicas and the disk are checked.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// How long a damaged leader may take to hand over with its open transactions.
const GRACE: Duration = Duration::from_millis(1500);
/// A successor that has not taken over after so long is passed over for [`PASS_OVER_FOR`].
const HANDOVER_MAX: Duration = Duration::from_secs(6);
const PASS_OVER_FOR: Duration = Duration::from_secs(30);
/// A follower counts as damaged for so long after it has asked for a copy. It asks more often than that.
const DAMAGED_FOR: Duration = Duration::from_secs(3);

/// Which requests a damaged multi-leader replica leaves to the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// None.
    #[default]
    Full,
    /// Scans.
    NoScans,
    /// All.
    Withdrawn,
}

/// What a replica knows of damage, its own and that of its followers. None of it is on disk: after a restart it is found again.
#[derive(Default)]
pub struct Integrity {
    /// The first finding.
    damage: RefCell<Option<Error>>,
    pub service: Cell<Service>,
    /// Until when followers count as damaged.
    damaged_followers: RefCell<BTreeMap<ReplicaId, Duration>>,
    /// Until when followers are passed over as successors.
    passed_over: RefCell<BTreeMap<ReplicaId, Duration>>,
    /// The handover in flight: the term, the successor, and when it began.
    handover: Cell<Option<(Term, ReplicaId, Duration)>>,
    /// The follower that a leader-follower tablet is to be vacated for (`leader/duties.rs`). No record is taken meanwhile.
    pub forced_successor: Cell<Option<ReplicaId>>,
    pub(super) transfers: Transfers,
}

impl Integrity {
    /// Whether the replica's tree is damaged or missing.
    pub fn is_damaged(&self) -> bool {
        self.damage.borrow().is_some()
    }

    /// The first finding.
    pub fn damage(&self) -> Option<Error> {
        self.damage.borrow().clone()
    }

    pub(super) fn note_damaged_follower(&self, id: ReplicaId, now: Duration) {
        mark(&self.damaged_followers, id, now, DAMAGED_FOR);
    }

    pub(super) fn damaged_followers(&self, now: Duration) -> Vec<ReplicaId> {
        self.damaged_followers.borrow().iter().filter(|(_, until)| now < **until).map(|(id, _)| *id).collect()
    }
}

fn mark(marks: &RefCell<BTreeMap<ReplicaId, Duration>>, id: ReplicaId, now: Duration, time: Duration) {
    let mut marks = marks.borrow_mut();
    marks.retain(|_, until| now < *until);
    marks.insert(id, now + time);
}

/// The damaged replicas of a core.
#[derive(Default)]
pub struct Repairs {
    /// The replicas that are damaged, or are giving way.
    watched: RefCell<BTreeSet<TabletId>>,
    found: Cell<u64>,
    done: Cell<u64>,
    /// Has the check done now.
    pub(super) wake: Signal,
}

impl Repairs {
    /// How many replicas were found damaged since the start.
    pub fn found(&self) -> u64 {
        self.found.get()
    }

    /// How many were rebuilt.
    pub fn done(&self) -> u64 {
        self.done.get()
    }

    /// Counts a replica whose damaged tree was replaced.
    pub fn count_done(&self) {
        self.done.update(|done| done + 1);
    }
}

impl Replicas {
    /// The counters of damage and repairs.
    pub fn repairs(&self) -> &Repairs {
        &self.0.repairs
    }

    /// The replicas whose tree is damaged or missing.
    pub fn damaged(&self) -> Vec<Rc<Replica>> {
        let replicas = self.0.repairs.watched.borrow().iter().filter_map(|id| self.replica(*id)).collect::<Vec<_>>();
        replicas.into_iter().filter(|replica| replica.integrity.is_damaged()).collect()
    }

    /// Has the replica's current tree, which is new to it, report its damage.
    pub(super) fn watch_tree(&self, replica: &Rc<Replica>) {
        let Some(lsm) = replica.lsm() else { return };
        if clear_damage(replica) {
            tracing::info!(tablet = %replica.tablet, "the damaged replica was rebuilt from the leader's copy");
            self.0.repairs.count_done();
        }
        let (replicas, weak) = (WeakReplicas(Rc::downgrade(&self.0)), Rc::downgrade(replica));
        lsm.on_damage(Rc::new(move |error: Error| match replicas.upgrade().zip(weak.upgrade()) {
            Some((replicas, replica)) => replicas.note_damage(&replica, error),
            None => error,
        }));
    }

    /// Records damage, and returns the error for the reader that has met it.
    pub(super) fn note_damage(&self, replica: &Replica, error: Error) -> Error {
        let Integrity { damage, service, .. } = &replica.integrity;
        if !replica.integrity.is_damaged() {
            damage.replace(Some(error.clone()));
            replica.must_yield.set(true);
            self.0.repairs.watched.borrow_mut().insert(replica.tablet);
            self.0.repairs.found.update(|found| found + 1);
            self.0.repairs.wake.set();
            let copies = self.0.link.borrow().as_ref().map_or(0, |link| link.seats(replica.tablet).len());
            if replica.is_private() && copies > 1 {
                service.set(Service::NoScans);
            }
        }
        let has_substitute = match replica.is_private() {
            true => service.get() != Service::Full,
            false => replica.group.borrow().status().role != RoleName::Leader || self.successor(replica).is_some(),
        };
        if has_substitute { Error::damaged_replica(&error) } else { error }
    }

    /// Whether a follower of a leader here is fit to lead: it is alive, has disk space, and is not known to be damaged.
    pub fn may_succeed(&self, replica: &Replica, id: ReplicaId) -> bool {
        let is_damaged = replica.integrity.damaged_followers(self.env().now()).contains(&id);
        !is_damaged && !self.is_disk_full(id.node) && !self.suspects(id.node)
    }

    /// The follower that should take over from a leader that is damaged or has a full disk. `None` for other replicas.
    pub(in crate::tablet) fn successor(&self, replica: &Replica) -> Option<ReplicaId> {
        // Without a majority that has room no leader could write, and an election would only interrupt the reads.
        let could_write =
            || if replica.appointment.is_some() { self.system_has_room() } else { self.has_room(replica) };
        let is_full = self.disk_failure().is_some() && could_write();
        if !is_full && !replica.integrity.is_damaged() {
            return None;
        }
        let (group, now) = (replica.group.borrow(), self.env().now());
        let (lagging, passed_over) = (group.lagging_replicas(), replica.integrity.passed_over.borrow());
        let is_eligible = |id: ReplicaId| match &replica.appointment {
            Some(appointment) => appointment.is_in_sync(id) && !self.is_paused_with(id.node),
            None => group.membership().voters.contains(&id),
        };
        let is_fit = |FollowerProgress { id, .. }: &FollowerProgress| {
            is_eligible(*id)
                && self.may_succeed(replica, *id)
                && !lagging.contains(id)
                && passed_over.get(id).is_none_or(|until| now >= *until)
        };
        let chosen = replica.integrity.handover.get().map(|(_, to, _)| to);
        group.followers().filter(is_fit).max_by_key(|it| (Some(it.id) == chosen, it.matched)).map(|it| it.id)
    }

    /// Checks the disk and the damaged replicas, for as long as the core runs.
    pub(super) async fn guard(&self) {
        loop {
            self.env().timeout(CHECK_EVERY, self.0.repairs.wake.wait()).await;
            self.check_disk();
            let watched = self.0.repairs.watched.take().into_iter().filter_map(|id| self.replica(id));
            for replica in if self.disk_failure().is_some() { self.all() } else { watched.collect() } {
                if !replica.is_private() {
                    let is_sound = replica.lsm().is_some_and(|lsm| lsm.damage().is_empty());
                    // The damaged file held only data that has been dropped since.
                    if is_sound && clear_damage(&replica) {
                        tracing::info!(tablet = %replica.tablet, "the damaged file is no longer needed");
                    }
                    self.give_way(&replica);
                }
                if replica.integrity.is_damaged() || replica.integrity.handover.get().is_some() {
                    self.0.repairs.watched.borrow_mut().insert(replica.tablet);
                }
            }
        }
    }

    /// Hands the leadership to the successor without the open transactions. A damaged leader first gets some time to hand them
    /// over too (`control/handover.rs`), which needs a tree and room in the log.
    fn give_way(&self, replica: &Rc<Replica>) {
        let (integrity, now, term) = (&replica.integrity, self.env().now(), replica.group.borrow().status().term);
        let (successor, known) = (self.successor(replica), integrity.handover.take());
        integrity.forced_successor.set(None);
        let Some(to) = successor else { return };
        let began = known.filter(|known| (known.0, known.1) == (term, to)).map(|known| known.2);
        if began.is_some_and(|began| now >= began + HANDOVER_MAX) {
            return mark(&integrity.passed_over, to, now, PASS_OVER_FOR);
        }
        if began.is_none() {
            let why = if integrity.is_damaged() { "its replica is damaged" } else { "its disk is full" };
            tracing::warn!(tablet = %replica.tablet, "the leader gives way: {why}");
        }
        let began = began.unwrap_or(now);
        integrity.handover.set(Some((term, to, began)));
        if now < began + GRACE && replica.lsm().is_some() && self.disk_failure().is_none() {
            return;
        }
        if replica.appointment.is_some() {
            return integrity.forced_successor.set(Some(to));
        }
        // If it cannot now, it is asked again.
        let _ = replica.group.borrow_mut().transfer_leadership(to);
        self.push(replica);
    }
}

/// Whether the replica was damaged.
fn clear_damage(replica: &Replica) -> bool {
    replica.integrity.damage.take().inspect(|_| replica.must_yield.set(false)).is_some()
}
