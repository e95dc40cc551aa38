//! What a replica asks the system tablet to record: a leader's followers in sync, the end of a move, a handover, a new epoch
//! after a restart, and the replacement of a diverged replica.
//!
//! A request may take effect although its answer is lost. So the leader tightens its own rules before it asks, and relaxes them
//! only when it sees the result in a topology.

use super::{Appointee, id_of, key_of};
use crate::{
    cluster::{
        Place, Tablet,
        failover::{Action, Leadership, Vacancy},
    },
    replication::raft::{FollowerProgress, Index, ReplicaId, RoleName},
};
use std::{collections::BTreeMap, time::Duration};

/// A follower that has been silent for so long is no longer in sync. The failure detector has waited a second before.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// How many entries a follower may lack when the leader begins to wait for it.
const JOIN_LAG_MAX: u64 = 256;

/// The state of one epoch. A follower uses only `in_sync`.
#[derive(Default)]
pub(super) struct Leading {
    epoch: u64,
    revision: u64,
    pub sync_followers: usize,
    /// The topology's followers in sync, and those in `joining`.
    pub in_sync: Vec<ReplicaId>,
    /// Followers that are in sync once they have an index.
    joining: Vec<(ReplicaId, Index)>,
    /// The replicas that a move removes, whose acknowledgements no longer count, and the last index for which they may have.
    retiring: Option<(Vec<Place>, Index)>,
    /// The greatest index and round that a barrier has waited for.
    barrier: (Index, u64),
    silent_since: BTreeMap<ReplicaId, Duration>,
}

impl Leading {
    /// Adopts a newer topology.
    pub fn follow(&mut self, tablet: &Tablet, leadership: &Leadership) {
        if self.epoch != leadership.epoch {
            *self = Leading { epoch: leadership.epoch, ..Leading::default() };
        }
        if std::mem::replace(&mut self.revision, leadership.revision) != leadership.revision {
            self.joining.clear();
        }
        self.retiring.take_if(|(going, _)| *going != tablet.going || !tablet.is_moving());
        let joining = self.joining.iter().map(|(id, _)| *id);
        self.in_sync = leadership.in_sync.iter().copied().map(id_of).chain(joining).collect();
        self.sync_followers =
            if self.retiring.is_some() { tablet.settled_sync_followers() } else { tablet.sync_followers() };
    }

    pub fn is_retiring(&self, id: ReplicaId) -> bool {
        self.retiring.as_ref().is_some_and(|(going, _)| going.iter().any(|place| place.id() == key_of(id)))
    }

    pub fn note_barrier(&mut self, index: Index, round: u64) {
        self.barrier = (self.barrier.0.max(index), self.barrier.1.max(round));
    }
}

impl Appointee {
    /// What should be recorded next. `tablet` is of the topology that the replica has followed last.
    pub fn next_action(&self, tablet: &Tablet) -> Option<Action> {
        let (leadership, status) = (tablet.leadership.as_ref()?, self.replica.group.borrow().status());
        if leadership.current_leader()? != self.key() {
            let is_listed = tablet.places().any(|place| place.id() == self.key());
            return self.divergence().filter(|it| it.is_saved && is_listed).map(|_| Action::Renew(self.key()));
        }
        if status.role != RoleName::Leader {
            return Some(Action::Vacate(Vacancy::Failure));
        }
        let followers: Vec<FollowerProgress> = self.replica.group.borrow().followers().collect();
        let (last, now) = (status.last.index, self.replicas.env().now());
        self.next_in_sync(leadership, &followers, last, now)
            .or_else(|| self.hand_over(&followers, last))
            .or_else(|| self.settle(tablet, &followers, last))
    }

    /// The followers that could lead without a loss.
    pub fn successors(&self) -> Vec<ReplicaId> {
        let (leading, group) = (self.state.leading.borrow(), self.replica.group.borrow());
        let able = group.followers().filter(|it| leading.in_sync.contains(&it.id) && self.is_available(it));
        able.map(|follower| follower.id).collect()
    }

    /// Makes the leader refuse all records and give way to a follower, or with `None` go on. The caller has paused its transactions,
    /// and has confirmed the leadership since.
    pub fn set_successor(&self, successor: Option<ReplicaId>) {
        self.state.successor.set(successor);
        self.replicas.push(&self.replica);
    }

    fn next_in_sync(
        &self,
        leadership: &Leadership,
        followers: &[FollowerProgress],
        last: Index,
        now: Duration,
    ) -> Option<Action> {
        let mut leading = self.state.leading.borrow_mut();
        let is_listed = |follower: &FollowerProgress| leadership.in_sync.contains(&key_of(follower.id));
        let has_available = followers.iter().any(|follower| is_listed(follower) && self.is_available(follower));
        let (mut next, mut is_changed) = (Vec::new(), false);
        leading.silent_since.retain(|id, _| followers.iter().any(|it| it.id == *id && self.is_silent(it)));
        for follower in followers {
            let joins_at = leading.joining.iter().find(|(id, _)| *id == follower.id).map(|(_, index)| *index);
            let blocks = follower.matched < leading.barrier.0 || follower.round < leading.barrier.1;
            let stays = match joins_at {
                // A new revision also releases the leader from waiting for one that has failed meanwhile.
                Some(index) if follower.matched >= index || !self.is_available(follower) => {
                    is_changed = true;
                    follower.matched >= index
                }
                Some(_) => false,
                None if !is_listed(follower) => {
                    if self.is_available(follower) && follower.matched.0 > last.0.saturating_sub(JOIN_LAG_MAX) {
                        leading.joining.push((follower.id, last));
                        leading.in_sync.push(follower.id);
                    }
                    false
                }
                None if self.is_silent(follower) => {
                    !blocks && now < *leading.silent_since.entry(follower.id).or_insert(now) + SILENCE_MAX
                }
                None => self.is_available(follower) || !has_available || follower.matched >= leading.barrier.0,
            };
            is_changed |= is_listed(follower) && !stays;
            next.extend(stays.then_some(key_of(follower.id)));
        }
        is_changed.then_some(Action::SetInSync { revision: leadership.revision, followers: next })
    }

    /// Gives way to the successor once that has the whole log, and no reply waits for a follower.
    fn hand_over(&self, followers: &[FollowerProgress], last: Index) -> Option<Action> {
        if let Some(forced) = self.replica.integrity.forced_successor.get() {
            let has_all = followers.iter().any(|it| it.id == forced && it.matched == last);
            return has_all.then_some(Action::Vacate(Vacancy::Handover(key_of(forced))));
        }
        let (successor, round) = (self.state.successor.get()?, self.state.leading.borrow().barrier.1);
        let has_all = |follower: &FollowerProgress| follower.matched == last && follower.round >= round;
        let is_ready = followers.iter().any(|it| it.id == successor && has_all(it)) && self.all_in_sync(has_all);
        is_ready.then_some(Action::Vacate(Vacancy::Handover(key_of(successor))))
    }

    /// Ends a move once the wanted replicas have everything that was acknowledged with the help of the others.
    fn settle(&self, tablet: &Tablet, followers: &[FollowerProgress], last: Index) -> Option<Action> {
        let in_sync = &tablet.leadership.as_ref()?.in_sync;
        let wanted: Vec<_> = tablet.wanted.iter().map(Place::id).collect();
        let newest = wanted.iter().map(|(_, incarnation)| *incarnation).max().filter(|newest| *newest > 0);
        // An old replica that is down does not hold up the move of another.
        let is_ready = |follower: &FollowerProgress| {
            let key = key_of(follower.id);
            !wanted.contains(&key) || in_sync.contains(&key) || self.is_silent(follower) && Some(key.1) != newest
        };
        if !tablet.is_moving() || !wanted.contains(&self.key()) || !followers.iter().all(is_ready) {
            return None;
        }
        let index = {
            let mut leading = self.state.leading.borrow_mut();
            leading.sync_followers = tablet.settled_sync_followers();
            leading.retiring.get_or_insert_with(|| (tablet.going.clone(), last)).1
        };
        let is_covered = self.has_sync_followers(|follower| follower.matched >= index)
            && self.all_in_sync(|follower| follower.matched >= index || !wanted.contains(&key_of(follower.id)));
        is_covered.then_some(Action::Settle(wanted))
    }
}
