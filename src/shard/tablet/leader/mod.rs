//! Leader-follower replication: Raft's log and driver, with a leader that the topology appoints and that commits alone.
//!
//! The topology (`cluster::failover`) names the epoch, which is the group's term. [`Appointee::follow`] brings a replica in line
//! with it. A commit is visible once the leader has synced it; only the acknowledgement waits for followers (`waits.rs`). The
//! leader decides which followers are in sync and when a move ends (`duties.rs`), and `control/failover.rs` records that.
//!
//! Invariants:
//! - A replica follows a leader only if its committed entries are a prefix of that leader's log. Otherwise it has *diverged*: it
//!   takes nothing, and is replaced once its extra rows are saved.
//! - A leader waits for at least the followers that the stored topology calls in sync.
//! - A leader's tree keeps every tombstone that a follower in sync may lack, so that a lost DELETE can be reported.

mod duties;
mod waits;

pub(super) use waits::LeaderJournal;

use super::raft::{Replica, Replicas};
use crate::{
    base::{ids::TabletId, time::Timestamp},
    cluster::{
        self, Topology,
        failover::{Candidate, Leadership, LogEnd, ReplicaKey},
    },
    env::signal::Signal,
    replication::raft::{Entry, Group, Index, Payload, ReplicaId, RoleName, Term},
    txn::{Decision, Record, Transactions},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// For how long a follower keeps the versions that a statement reads there, at least.
const PIN_TIME: Duration = Duration::from_secs(30);

/// What a replica of a leader-follower tablet keeps beside its group. None of it is on disk.
#[derive(Default)]
pub struct Appointment {
    /// The version of the topology that it has followed last.
    version: Cell<u64>,
    /// The vacant epoch for which this process has reported its log. It may lead no other.
    candidacy: Cell<Option<u64>>,
    divergence: Cell<Option<Divergence>>,
    leading: RefCell<duties::Leading>,
    /// The greatest id of the transactions that it has accepted without confirming its leadership.
    unconfirmed: Cell<Timestamp>,
    /// See [`Appointee::set_successor`].
    successor: Cell<Option<ReplicaId>>,
    /// A log index and the newest timestamp up to it, until the followers in sync have that index.
    sample: Cell<Option<(Index, Timestamp)>>,
    /// The oldest snapshots of follower reads in the current and the previous [`PIN_TIME`], and when the current one began.
    pins: Cell<([Option<Timestamp>; 2], Duration)>,
    /// Set when a follower has answered, and when the role or the topology has changed.
    progress: Signal,
}

/// A log that is no prefix of the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The epoch of its last entry.
    pub epoch: u64,
    /// Commits after this time may be lost.
    pub since: Timestamp,
    pub is_saved: bool,
}

impl Appointment {
    pub(super) fn note_progress(&self) {
        self.progress.set();
    }

    /// Whether a statement may be reading the replica as a follower.
    pub(super) fn is_pinned(&self) -> bool {
        self.pins.get().0.iter().any(Option::is_some)
    }

    /// Whether its leader waits for a follower.
    pub(super) fn is_in_sync(&self, id: ReplicaId) -> bool {
        self.leading.borrow().in_sync.contains(&id)
    }

    /// Whether the replica has diverged.
    pub(super) fn has_diverged(&self) -> bool {
        self.divergence.get().is_some()
    }

    /// Ends a leadership. The transactions that were not confirmed must not go on with another leader.
    pub(super) fn step_down(&self, transactions: &Transactions) {
        let unconfirmed = self.unconfirmed.take();
        // A handover has confirmed all of them.
        if self.successor.take().is_none() {
            transactions.sequencer().note_deposed(unconfirmed);
        }
        self.sample.set(None);
        self.progress.set();
    }

    /// How far the tree's horizon may advance now; `None` leaves the limit as it is. `newest` is the tree's latest commit.
    pub(super) fn horizon_limit(&self, group: &Group, newest: Timestamp, now: Duration) -> Option<Timestamp> {
        let (mut pins, mut since) = self.pins.get();
        if now >= since + PIN_TIME {
            (pins, since) = ([None, pins[0]], now);
            self.pins.set((pins, since));
        }
        let limit = match group.status() {
            status if status.role == RoleName::Leader => {
                let in_sync = &self.leading.borrow().in_sync;
                let matched = group.followers().filter(|it| in_sync.contains(&it.id)).map(|it| it.matched).min();
                let is_safe = |(index, _): &(Index, Timestamp)| matched.is_none_or(|matched| matched >= *index);
                let (older, current) = (self.sample.get(), (status.last.index, newest));
                self.sample.set(older.filter(|older| !is_safe(older)).or(Some(current)));
                [Some(current), older].into_iter().flatten().find(is_safe)?.1
            }
            _ if group.is_following() => newest,
            _ => return None,
        };
        Some(pins.into_iter().flatten().fold(limit, Timestamp::min))
    }
}

/// A replica of a leader-follower tablet, with its core's driver. Cheap to clone.
#[derive(Clone)]
pub struct Appointee {
    replicas: Replicas,
    replica: Rc<Replica>,
    state: Rc<Appointment>,
}

fn id_of((node, incarnation): ReplicaKey) -> ReplicaId {
    ReplicaId { node, incarnation }
}

fn key_of(id: ReplicaId) -> ReplicaKey {
    (id.node, id.incarnation)
}

fn record_of(entry: &Entry) -> Option<Record<'_>> {
    if let Payload::Command(bytes) = &entry.payload { Record::decode(bytes).ok() } else { None }
}

impl Appointee {
    /// The core's replica of a tablet, if it has one in this mode.
    pub fn of(replicas: &Replicas, tablet: TabletId) -> Option<Appointee> {
        Appointee::new(replicas, replicas.replica(tablet)?)
    }

    /// All replicas of the core in this mode.
    pub fn all(replicas: &Replicas) -> Vec<Appointee> {
        replicas.all().into_iter().filter_map(|replica| Appointee::new(replicas, replica)).collect()
    }

    fn new(replicas: &Replicas, replica: Rc<Replica>) -> Option<Appointee> {
        Some(Appointee { state: replica.appointment.clone()?, replicas: replicas.clone(), replica })
    }

    /// Its tablet.
    pub fn tablet(&self) -> TabletId {
        self.replica.tablet
    }

    /// What the topology calls it.
    pub fn key(&self) -> ReplicaKey {
        key_of(self.replica.id)
    }

    /// Enters the topology's epoch and takes the role that it has there. Outdated topologies are ignored.
    pub fn follow(&self, topology: &Topology) {
        let Some(tablet) = topology.tablets.get(&self.tablet()) else { return };
        let Some(leadership) = tablet.leadership.as_ref().filter(|_| topology.version > self.state.version.get())
        else {
            return;
        };
        self.state.version.set(topology.version);
        self.take_role(&mut self.replica.group.borrow_mut(), tablet, leadership);
        self.state.leading.borrow_mut().follow(tablet, leadership);
        self.state.progress.set();
        self.replicas.push(&self.replica);
    }

    fn take_role(&self, group: &mut Group, tablet: &cluster::Tablet, leadership: &Leadership) {
        let (before, term, leader) = (group.status(), Term(leadership.epoch), leadership.current_leader());
        // The node could not store the newer topology before a restart, and will get it again.
        if before.term > term {
            return;
        }
        group.fence(term);
        if leadership.has_led(self.key(), before.last.term.0) {
            group.commit_all();
        }
        let followers = tablet.places().map(cluster::Place::id).filter(|other| Some(*other) != leader);
        if group.set_members(leader.map(id_of), &followers.map(id_of).collect::<Vec<_>>()) {
            self.replicas.note_members_changed();
        }
        if leader == Some(self.key()) {
            self.state.divergence.set(None);
            // A process that has written in an epoch may have sent entries that it has lost since, so it never resumes one.
            let is_founder = term == Term(1) && before.term == Term(0);
            if self.state.candidacy.take() == Some(term.0) || is_founder {
                group.appoint(term);
            }
        } else if leader.is_some() && !group.is_following() {
            let (committed, known) = (group.committed(), self.state.divergence.get());
            let divergence = leadership.fork((committed.term.0, committed.index.0)).map(|since| Divergence {
                epoch: committed.term.0,
                since,
                is_saved: known.is_some_and(|known| known.is_saved && known.since <= since),
            });
            self.state.divergence.set(divergence);
            match divergence {
                None => group.follow(term),
                Some(_) if known.is_none() => {
                    tracing::warn!(tablet = %self.tablet(), "a failover has lost writes that this replica has");
                }
                Some(_) => {}
            }
        }
    }

    /// Reports the log for a vacant epoch that it has followed into. The log cannot change until the epoch has a leader.
    pub fn stand(&self, epoch: u64) -> Option<Candidate> {
        let group = self.replica.group.borrow();
        let (status, committed) = (group.status(), group.committed());
        if status.term != Term(epoch) {
            return None;
        }
        let commits = group.unapplied().filter_map(|entry| match record_of(entry)? {
            Record::Commit { at, .. }
            | Record::DeleteRange { at, .. }
            | Record::Decided { decision: Decision::Commit(at), .. } => Some(at),
            _ => None,
        });
        let newest = commits.fold(self.replica.newest_commit(), Timestamp::max);
        self.state.candidacy.set(Some(epoch));
        let last = LogEnd { epoch: status.last.term.0, index: status.last.index.0, newest };
        Some(Candidate { replica: self.key(), last, committed: (committed.term.0, committed.index.0) })
    }

    /// How it has diverged, if it has.
    pub fn divergence(&self) -> Option<Divergence> {
        self.state.divergence.get()
    }

    /// Whether it has lost rows that are not saved yet, or may learn of some: a leader that is cut off does not know its successor.
    pub fn may_have_lost_rows(&self) -> bool {
        match self.divergence() {
            Some(divergence) => !divergence.is_saved,
            None if self.replica.leads().is_some() => !self.all_in_sync(|follower| !self.is_silent(follower)),
            None => !self.replica.group.borrow().is_following(),
        }
    }

    /// Its tree for reading, once all committed entries are applied. `None` while it leads.
    pub fn settled_tree(&self) -> Option<Transactions> {
        let is_applied = self.replica.applied() >= self.replica.group.borrow().committed().index.0;
        self.replicas.reader(self.tablet()).filter(|tree| is_applied && tree.lsm().unwritten_commit().is_none())
    }

    /// Records that the rows of a divergence are saved, unless the fork has moved meanwhile.
    pub fn note_saved(&self, saved: Divergence) {
        let with_mark = |now: Divergence| Divergence { is_saved: now.is_saved || saved.since <= now.since, ..now };
        self.state.divergence.update(|now| now.map(with_mark));
    }

    /// The snapshot at which a follower may be read, whose versions it then keeps for `PIN_TIME`. `None` unless it is in sync
    /// and knows the outcome of every distributed transaction: one may belong to a schema change or a partition move.
    pub fn pin_snapshot(&self) -> Option<Timestamp> {
        let group = self.replica.group.borrow();
        let is_prepare = |entry: &Entry| matches!(record_of(entry), Some(Record::Prepare { .. }));
        let is_in_sync = group.is_following() && self.state.leading.borrow().in_sync.contains(&self.replica.id);
        if !is_in_sync
            || self.replica.integrity.is_damaged()
            || !self.replica.has_decided_all()
            || self.replica.lsm().is_some_and(|lsm| lsm.unwritten_commit().is_some())
            || group.unapplied().any(is_prepare)
        {
            return None;
        }
        let snapshot = self.replica.newest_commit();
        self.state.pins.update(|([current, previous], since)| ([current.or(Some(snapshot)), previous], since));
        Some(snapshot)
    }
}
