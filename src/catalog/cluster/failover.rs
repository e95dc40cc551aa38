//! Who leads a leader-follower tablet: epochs, the followers in sync, and the choice of a successor.
//!
//! A failover is two changes of the topology. [`Action::Vacate`] raises the epoch, which fences every replica that learns of it.
//! The fenced replicas then report their logs, and [`Action::Appoint`] names the new leader. Every change names the epoch that it
//! was planned in and does nothing in another, so it may be repeated or delayed.
//!
//! Invariants:
//! - An epoch has at most one leader, which leads it from one process only.
//! - A follower in `in_sync` has every record of two-phase commit that the tablet has confirmed.
//! - `history` says where each recent epoch's log begins, so a replica can tell whether its own log has forked.

use super::{Place, Seat, Tablet, Topology};
use crate::base::{
    ids::{NodeId, TabletId},
    modes::Failover,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Epochs whose beginning is remembered. A replica that has missed more cannot tell where its log has forked.
const HISTORY_MAX: usize = 32;

/// A replica's node and incarnation.
pub type ReplicaKey = (NodeId, u32);

/// The end of a log. Of two logs, the one with the greater epoch and index is the fresher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    pub epoch: u64,
    pub index: u64,
    /// The latest commit timestamp up to here. Later single-tablet commits of the same log have greater ones.
    pub newest: Timestamp,
}

impl LogEnd {
    fn rank(&self) -> (u64, u64) {
        (self.epoch, self.index)
    }
}

/// An epoch that had a leader, and the log that the leader began with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PastEpoch(u64, ReplicaKey, LogEnd);

/// Why an epoch waits for a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vacancy {
    /// The leader is silent, has restarted or cannot write. It stays the leader if it answers.
    Failure,
    /// The leader gives way to a follower, provided that this has its whole log.
    Handover(ReplicaKey),
    /// An operator wants this follower to lead, or any.
    Requested(Option<ReplicaKey>),
}

/// The state of a leader-follower tablet in the topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    pub epoch: u64,
    /// During a vacancy, the previous leader.
    pub leader: ReplicaKey,
    pub vacancy: Option<Vacancy>,
    pub in_sync: Vec<ReplicaKey>,
    /// Grows with each [`Action::SetInSync`].
    pub revision: u64,
    /// The last epoch in which a replica has discarded its log, and with it maybe writes that it had acknowledged.
    renewed_in: u64,
    /// Ascending.
    history: Vec<PastEpoch>,
}

/// What a fenced replica reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub replica: ReplicaKey,
    pub last: LogEnd,
    /// The epoch and index of its last committed entry, which it cannot take back.
    pub committed: (u64, u64),
}

/// A change of one tablet's [`Leadership`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Vacate(Vacancy),
    Appoint {
        leader: ReplicaKey,
        base: LogEnd,
        in_sync: Vec<ReplicaKey>,
    },
    /// Replaces the followers in sync, if they are still those of `revision`. Only the leader asks for it.
    SetInSync {
        revision: u64,
        followers: Vec<ReplicaKey>,
    },
    /// Replaces a diverged replica by an empty one on the same core. It also replaces a damaged multi-leader replica, with the
    /// tablet's newest incarnation in place of an epoch.
    Renew(ReplicaKey),
    /// Ends a move, if these are still the wanted replicas.
    Settle(Vec<ReplicaKey>),
}

impl Leadership {
    /// The first epoch of a new tablet, led by its first replica.
    pub(super) fn first(places: &[Place]) -> Option<Leadership> {
        let (leader, followers) = places.split_first()?;
        Some(Leadership {
            epoch: 1,
            leader: leader.id(),
            vacancy: None,
            in_sync: followers.iter().map(Place::id).collect(),
            revision: 0,
            renewed_in: 0,
            history: vec![PastEpoch(1, leader.id(), LogEnd::default())],
        })
    }

    /// The leader of the current epoch, if it has one.
    pub fn current_leader(&self) -> Option<ReplicaKey> {
        self.vacancy.is_none().then_some(self.leader)
    }

    /// Whether a replica led an epoch, as far as that is remembered.
    pub fn has_led(&self, replica: ReplicaKey, epoch: u64) -> bool {
        self.past(epoch).is_some_and(|PastEpoch(_, leader, _)| *leader == replica)
    }

    /// The ends of the logs that the epochs after this one began with, as far as they are remembered.
    pub fn bases_after(&self, epoch: u64) -> impl Iterator<Item = LogEnd> {
        self.history.iter().filter(move |past| past.0 > epoch).map(|past| past.2)
    }

    fn past(&self, epoch: u64) -> Option<&PastEpoch> {
        self.history.iter().find(|past| past.0 == epoch)
    }

    /// `None` if the log that ends with this epoch and index is a prefix of the leader's. Otherwise the timestamp after which
    /// its commits may be missing there.
    pub fn fork(&self, end: (u64, u64)) -> Option<Timestamp> {
        self.fork_from(LogEnd { epoch: self.epoch, index: u64::MAX, newest: Timestamp::MAX }, end)
    }

    /// Walks both logs back, epoch by epoch, to the last epoch that they share.
    fn fork_from(&self, mut theirs: LogEnd, (epoch, index): (u64, u64)) -> Option<Timestamp> {
        let mut own = LogEnd { epoch, index, newest: Timestamp::MAX };
        while index > 0 && own.epoch != theirs.epoch {
            let later = if own.epoch > theirs.epoch { &mut own } else { &mut theirs };
            let Some(PastEpoch(_, _, base)) = self.past(later.epoch) else { return Some(Timestamp::MIN) };
            *later = *base;
        }
        let has_forked = own.epoch != epoch || own.index > theirs.index;
        has_forked.then_some(if own.index < theirs.index { own.newest } else { theirs.newest })
    }
}

impl Topology {
    /// The state of a leader-follower tablet; `None` for other modes.
    pub fn leadership(&self, tablet: TabletId) -> Option<&Leadership> {
        self.tablets.get(&tablet)?.leadership.as_ref()
    }

    /// Whether requests for a tablet may go to a core. A deposed leader that has not heard of it yet would serve them.
    pub fn may_lead(&self, tablet: TabletId, seat: Seat) -> bool {
        self.leadership(tablet).is_none_or(|state| {
            self.places(tablet).any(|place| place.seat == seat && Some(place.id()) == state.current_leader())
        })
    }
}

impl Tablet {
    /// How many other nodes must have a write before it is acknowledged. A replica that is being added does not raise it yet.
    pub fn sync_followers(&self) -> usize {
        self.settled_sync_followers().min(self.wanted.len().saturating_sub(1 + usize::from(self.is_growing)))
    }

    /// The same once the tablet has its wanted replicas.
    pub fn settled_sync_followers(&self) -> usize {
        usize::from(self.pool.sync_followers).min(self.wanted.len().saturating_sub(1))
    }

    /// Applies an action that was planned in `epoch`, unless it is outdated.
    pub(super) fn change_leadership(&mut self, epoch: u64, action: &Action) {
        if let (super::Mode::Multi, Action::Renew(replica)) = (self.mode, action) {
            return self.renew_multi(epoch, *replica);
        }
        let Some(mut state) = self.leadership.take_if(|state| state.epoch == epoch) else { return };
        match (action, state.vacancy) {
            (Action::Vacate(why), None) | (Action::Vacate(why @ Vacancy::Requested(_)), Some(_)) => {
                state.epoch += u64::from(state.vacancy.is_none());
                state.vacancy = Some(*why);
                if let Vacancy::Requested(Some(named)) = why {
                    self.rotate_to(*named);
                }
            }
            (Action::Appoint { leader, base, in_sync }, Some(why)) => {
                // The first wanted replica should lead. A named one stays first, and gets the tablet once it has caught up.
                // So does a leader that has handed over because its node stops.
                let keeps_order = matches!(why, Vacancy::Requested(Some(_))) || why == Vacancy::Handover(*leader);
                if *leader != state.leader && !keeps_order {
                    self.rotate_to(*leader);
                }
                (state.leader, state.vacancy, state.in_sync) = (*leader, None, in_sync.clone());
                state.history.push(PastEpoch(epoch, *leader, *base));
                state.history.drain(..state.history.len().saturating_sub(HISTORY_MAX));
            }
            (Action::SetInSync { revision, followers }, None) if *revision == state.revision => {
                (state.revision, state.in_sync) = (revision + 1, followers.clone());
            }
            (Action::Renew(replica), None) if *replica != state.leader => {
                let incarnation = self.next_incarnation;
                if let Some(place) = self.wanted.iter_mut().chain(&mut self.going).find(|it| it.id() == *replica) {
                    (place.incarnation, state.renewed_in) = (incarnation, epoch);
                    self.next_incarnation += 1;
                }
            }
            (Action::Settle(wanted), None) if self.wanted.iter().map(Place::id).eq(wanted.iter().copied()) => {
                self.going.clear();
                (self.is_growing, self.is_in_first_move) = (false, false);
            }
            _ => {}
        }
        state.in_sync.retain(|replica| self.places().any(|place| place.id() == *replica));
        self.leadership = Some(state);
    }

    /// Replaces a damaged multi-leader replica, unless the tablet has got a replica after the incarnation `newest`.
    fn renew_multi(&mut self, newest: u64, replica: ReplicaKey) {
        let is_current = !self.is_moving() && self.places().all(|place| u64::from(place.incarnation) <= newest);
        if let Some(place) = self.wanted.iter_mut().find(|place| is_current && place.id() == replica) {
            place.incarnation = self.next_incarnation;
            self.next_incarnation += 1;
        }
    }

    /// Makes a wanted replica the first, and keeps the cyclic order that sequential failover follows.
    fn rotate_to(&mut self, replica: ReplicaKey) {
        let at = self.wanted.iter().position(|place| place.id() == replica);
        self.wanted.rotate_left(at.unwrap_or(0));
    }
}

/// The appointment that ends a vacancy, or `None` if more replicas have to answer.
pub fn choose(tablet: &Tablet, answers: &[Candidate], is_leader_silent: bool) -> Option<Action> {
    let state = tablet.leadership.as_ref()?;
    let answer = |replica: ReplicaKey| answers.iter().find(|answer| answer.replica == replica);
    // A leader that lacks what its followers have committed was started on an older copy of its disk.
    let in_sync = || answers.iter().filter(|follower| state.in_sync.contains(&follower.replica));
    let previous =
        answer(state.leader).filter(|leader| in_sync().all(|follower| follower.committed <= leader.last.rank()));
    let by_policy = best_follower(tablet, state, answers);
    let safest = previous.or(by_policy);
    let has_all = |named: &&Candidate| safest.is_some_and(|safest| named.last.rank() >= safest.last.rank());
    let chosen = match state.vacancy? {
        Vacancy::Failure => safest,
        Vacancy::Handover(to) => answer(to).filter(has_all).or(safest),
        Vacancy::Requested(None) => by_policy.or(previous),
        Vacancy::Requested(Some(to)) => {
            let may_lose = tablet.sync_followers() == 0 || tablet.pool.failover == Failover::Sequential;
            // The only way out when the leader is gone for good and no follower qualifies.
            let is_forced = safest.is_none() && is_leader_silent;
            answer(to).filter(|named| has_all(named) || may_lose && state.in_sync.contains(&to) || is_forced).or(safest)
        }
    }?;
    let stays_in_sync = |other: &&Candidate| {
        (other.replica == state.leader || state.in_sync.contains(&other.replica))
            && other.replica != chosen.replica
            && state.fork_from(chosen.last, other.committed).is_none()
    };
    let in_sync = answers.iter().filter(stays_in_sync).map(|other| other.replica).collect();
    Some(Action::Appoint { leader: chosen.replica, base: chosen.last, in_sync })
}

/// The follower that the table's `failover` option picks.
fn best_follower<'a>(tablet: &Tablet, state: &Leadership, answers: &'a [Candidate]) -> Option<&'a Candidate> {
    let answer = |replica: ReplicaKey| answers.iter().find(|answer| answer.replica == replica);
    let mut order: Vec<ReplicaKey> = tablet.wanted.iter().map(Place::id).collect();
    let after_leader = order.iter().position(|replica| *replica == state.leader).unwrap_or(0);
    order.rotate_left(after_leader);
    order.extend(tablet.going.iter().map(Place::id));
    order.retain(|replica| *replica != state.leader);
    let followers = || order.iter().filter_map(|replica| answer(*replica));
    let next_in_sync = followers().find(|follower| state.in_sync.contains(&follower.replica))?;
    if tablet.pool.failover == Failover::Sequential {
        return Some(next_in_sync);
    }
    let freshest = followers().fold(next_in_sync, |best, it| if it.last.rank() > best.last.rank() { it } else { best });
    // An acknowledged write is on `sync_followers` other nodes, so it is among the answers if fewer than that are missing.
    let silent = order.iter().filter(|replica| answer(**replica).is_none()).map(|(node, _)| *node);
    let silent: BTreeSet<NodeId> = silent.filter(|node| *node != state.leader.0).collect();
    let has_quorum = silent.len() < tablet.sync_followers() && freshest.last.epoch >= state.renewed_in;
    let matches_leader = answer(state.leader).is_some_and(|leader| freshest.last.rank() >= leader.last.rank());
    (tablet.sync_followers() == 0 || has_quorum || matches_leader).then_some(freshest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::ShardId,
        cluster::{Mode, Pool},
    };

    fn key(node: u32) -> ReplicaKey {
        (NodeId(node), 0)
    }

    fn tablet(sync_followers: u8, failover: Failover) -> Tablet {
        let place = |node| Place { seat: Seat { node: NodeId(node), core: ShardId(0) }, incarnation: 0 };
        let wanted: Vec<Place> = (1..=3).map(place).collect();
        let pool = Pool { mode: Mode::Leader, sync_followers, failover, ..Pool::default() };
        Tablet { pool, leadership: Leadership::first(&wanted), ..Tablet::new(wanted, 1) }
    }

    fn state(tablet: &Tablet) -> &Leadership {
        tablet.leadership.as_ref().unwrap()
    }

    /// Answers are (node, epoch, index), and an entry's timestamp is ten times its index. Returns the new leader's node.
    fn fail_over(tablet: &mut Tablet, why: Vacancy, answers: &[(u32, u64, u64)]) -> Option<u32> {
        tablet.change_leadership(state(tablet).epoch, &Action::Vacate(why));
        let candidate = |&(node, epoch, index): &(u32, u64, u64)| Candidate {
            replica: key(node),
            last: LogEnd { epoch, index, newest: Timestamp(10 * index) },
            committed: (epoch, index),
        };
        let is_silent = answers.iter().all(|(node, ..)| key(*node) != state(tablet).leader);
        let action = choose(tablet, &answers.iter().map(candidate).collect::<Vec<_>>(), is_silent)?;
        tablet.change_leadership(state(tablet).epoch, &action);
        state(tablet).current_leader().map(|(node, _)| node.0)
    }

    #[test]
    fn each_policy_picks_its_follower() {
        use {Failover::*, Vacancy::*};
        let (both, all) = (&[(2, 1, 5), (3, 1, 7)][..], &[(1, 1, 9), (2, 1, 5), (3, 1, 7)][..]);
        for (sync_followers, policy, why, answers, expected) in [
            (0, Sequential, Failure, both, Some(2)),
            (0, Freshest, Failure, both, Some(3)),
            (0, Freshest, Failure, &both[..1], Some(2)),
            (0, Freshest, Failure, all, Some(1)),
            (1, Freshest, Failure, both, Some(3)),
            (1, Freshest, Failure, &both[..1], None),
            (2, Freshest, Failure, &both[..1], Some(2)),
            (0, Freshest, Handover(key(3)), all, Some(1)),
            (0, Freshest, Handover(key(3)), &[(1, 1, 7), (3, 1, 7)], Some(3)),
            (0, Freshest, Requested(None), all, Some(3)),
            (0, Freshest, Requested(Some(key(2))), all, Some(2)),
            (1, Freshest, Requested(Some(key(2))), all, Some(1)),
            (1, Freshest, Requested(Some(key(2))), &both[..1], Some(2)),
        ] {
            let chosen = fail_over(&mut tablet(sync_followers, policy), why, answers);
            assert_eq!(chosen, expected, "{sync_followers} {policy:?} {why:?} {answers:?}");
        }
    }

    #[test]
    fn only_followers_in_sync_vouch_for_a_failover() {
        let mut tablet = tablet(0, Failover::Sequential);
        tablet.change_leadership(1, &Action::SetInSync { revision: 0, followers: vec![key(3)] });
        tablet.change_leadership(1, &Action::SetInSync { revision: 0, followers: vec![key(2), key(3)] });
        assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(2, 1, 9)]), None);
        assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(2, 1, 9), (3, 1, 5)]), Some(3));
        assert_eq!((state(&tablet).epoch, &state(&tablet).in_sync[..]), (2, &[][..]));
    }

    #[test]
    fn a_renewed_replica_does_not_vouch_for_what_it_has_discarded() {
        let mut tablet = tablet(1, Failover::Freshest);
        assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(2, 1, 7), (3, 1, 5)]), Some(2));
        tablet.change_leadership(2, &Action::Renew(key(1)));
        tablet.change_leadership(2, &Action::Vacate(Vacancy::Failure));
        let empty = Candidate { replica: (NodeId(1), 1), last: LogEnd::default(), committed: (0, 0) };
        let third = |epoch, index| Candidate { replica: key(3), last: LogEnd { epoch, index, ..empty.last }, ..empty };
        assert_eq!(choose(&tablet, &[empty, third(1, 5)], true), None);
        assert!(choose(&tablet, &[empty, third(2, 8)], true).is_some());
    }

    #[test]
    fn a_fork_is_found_across_epochs() {
        let mut tablet = tablet(0, Failover::Freshest);
        assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(2, 1, 7), (3, 1, 5)]), Some(2));
        assert_eq!([(1, 7), (1, 8), (2, 9)].map(|end| state(&tablet).fork(end)), [None, Some(Timestamp(70)), None]);
        assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(3, 1, 5)]), Some(3));
        let forks = [(0, 0), (1, 5), (1, 8), (2, 9), (3, 6)].map(|end| state(&tablet).fork(end));
        assert_eq!(forks, [None, None, Some(Timestamp(50)), Some(Timestamp(50)), None]);
        for epoch in 3..3 + HISTORY_MAX as u64 {
            assert_eq!(fail_over(&mut tablet, Vacancy::Failure, &[(3, epoch, epoch + 3)]), Some(3));
        }
        assert_eq!([(1, 5), (0, 0)].map(|end| state(&tablet).fork(end)), [Some(Timestamp::MIN), None]);
    }
}
