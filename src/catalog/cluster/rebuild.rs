//! Lost tablets, whose quorum was on nodes that an operator has declared lost, and the change that rebuilds one.
//!
//! Silence never makes a tablet lost. Only `distdb node replace` does, which fences the node's data directory first. So the replicas
//! that a rebuild leaves out cannot return with another history.

use super::{
    Mode, Place, Seat, Tablet, Topology,
    change::refused,
    failover::{Action, Leadership, ReplicaKey, Vacancy},
};
use crate::{
    base::{
        ids::{NodeId, TabletId, TransactionId},
        modes::Failover,
        time::Timestamp,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};

/// The most transactions that [`Rollbacks`] lists, and the most participants of each.
const LISTED_MAX: usize = 20;

/// The order for a survivor to make itself the only voter of its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedVoter {
    pub replica: ReplicaKey,
    /// Above the terms of all survivors. A log that has reached it has carried the order out.
    pub term: u64,
}

/// What a tablet is rebuilt from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The replica with the most recent log. The other survivors catch up with it.
    Survivor { first: Place, others: Vec<Place>, term: u64 },
    /// Nothing: it starts without rows on this core.
    Empty(Seat),
}

/// The rebuild of one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    pub tablet: TabletId,
    /// Its replicas when the source was chosen.
    pub surveyed: Vec<Place>,
    pub source: Source,
    /// The time of the survey, if the source may lack acknowledged writes.
    pub incomplete_before: Option<Timestamp>,
}

/// In-doubt transactions that were rolled back, although a lost replica may have had the record that commits them. Their clients may
/// have seen them commit, so `/health` lists them until an operator dismisses them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollbacks {
    /// Each with its participants.
    pub listed: Vec<(TransactionId, Vec<TabletId>)>,
    /// Further ones are only in the logs.
    pub has_more: bool,
}

impl Rollbacks {
    /// Every participant may report the same transaction.
    pub(super) fn note(&mut self, transaction: TransactionId, participants: &[TabletId]) {
        if self.listed.iter().any(|(listed, _)| *listed == transaction) {
            return;
        }
        match self.listed.len() < LISTED_MAX {
            true => self.listed.push((transaction, participants.iter().copied().take(LISTED_MAX).collect())),
            false => self.has_more = true,
        }
    }
}

/// Whether a node was declared lost.
pub fn is_lost_node(topology: &Topology, node: NodeId) -> bool {
    topology.members.get(&node).is_some_and(|member| member.is_lost)
}

/// Whether the surviving replicas can neither serve a tablet nor replace the lost ones.
pub(super) fn lacks_quorum(topology: &Topology, tablet: &Tablet) -> bool {
    let is_lost = |place: &&Place| is_lost_node(topology, place.seat.node);
    let lost = tablet.places().filter(is_lost).count();
    if lost == 0 {
        return false;
    }
    if let Some(forced) = tablet.forced_voter {
        return is_lost_node(topology, forced.replica.0);
    }
    if let Some(state) = &tablet.leadership {
        let needs_witness = tablet.pool.failover == Failover::Freshest && tablet.sync_followers() > 0;
        let has_no_successor = state.in_sync.iter().all(|(node, _)| is_lost_node(topology, *node));
        return is_lost_node(topology, state.leader.0)
            && (has_no_successor || needs_witness && lost > tablet.sync_followers());
    }
    // A replica that a move has added has no vote, and no data if the move began after the loss.
    let newest = tablet.established().last().map_or(0, |place| place.incarnation);
    let voters = || tablet.places().filter(|place| place.incarnation <= newest);
    let needed = if tablet.mode == Mode::Raft { voters().count() / 2 + 1 } else { 1 };
    voters().filter(|place| !is_lost(place)).count() < needed
}

/// The error (55000) for a request to a lost tablet. It is outside class 40, since no retry can succeed.
pub fn lost_error(topology: &Topology, id: TabletId) -> Error {
    let lost = topology.places(id).filter(|place| is_lost_node(topology, place.seat.node));
    let lost: Vec<String> = lost.map(|place| topology.name_of(place.seat.node)).collect();
    let hint = "Rebuild it with `distdb partition rebuild`, or drop its tables. `distdb status` names them.";
    refused(format!("tablet {id} has lost too many replicas"), hint)
        .with_detail(format!("They were on {}.", lost.join(", ")))
}

/// The core for a tablet that starts empty.
pub fn seat_for_empty(topology: &Topology, id: TabletId, is_up: impl Fn(NodeId) -> bool) -> Result<Seat> {
    // The new replica is a founder, and must not be taken for a damaged one of the same name.
    let has_founder = |node| topology.places(id).any(|place| place.id() == (node, 0));
    let seats = topology.usable_seats().into_iter().filter(|seat| is_up(seat.node) && !has_founder(seat.node));
    let rank = |seat: &Seat| (topology.places(id).any(|it| it.seat == *seat), topology.places_at(*seat).count());
    seats
        .min_by_key(rank)
        .ok_or_else(|| refused(format!("no node can take tablet {id}"), "Start the node that replaces the lost one."))
}

/// Leaves a tablet with its survivors. The planner then adds the replicas that it lacks.
pub(super) fn apply(topology: &mut Topology, rebuild: &Rebuild) -> Result<()> {
    let Rebuild { tablet: id, surveyed, source, incomplete_before } = rebuild;
    let Some(tablet) = topology.tablets.get_mut(id).filter(|tablet| tablet.places().eq(surveyed)) else {
        let message = format!("the replicas of tablet {id} have changed since its rebuild was planned");
        return Err(refused(message, "Run the command again."));
    };
    tablet.incomplete_before = tablet.incomplete_before.max(*incomplete_before);
    if incomplete_before.is_some() && tablet.mode == Mode::Raft {
        topology.settings.slots.apply(super::slots::HoldChange::Restart);
    }
    match (source, tablet.leadership.as_ref().map(|state| state.epoch)) {
        (Source::Survivor { first, .. }, Some(epoch)) => {
            tablet.change_leadership(epoch, &Action::Vacate(Vacancy::Requested(Some(first.id()))));
            return Ok(());
        }
        (Source::Survivor { first, others, term }, None) => {
            let mut wanted = vec![*first];
            for other in others {
                if wanted.len() < tablet.wanted.len() && wanted.iter().all(|it| it.seat.node != other.seat.node) {
                    wanted.push(*other);
                }
            }
            tablet.forced_voter = Some(ForcedVoter { replica: first.id(), term: *term });
            // The survivors are no founders: one that had to start anew would begin a second group.
            tablet.next_incarnation += 1;
            (tablet.wanted, tablet.is_in_first_move) = (wanted, false);
        }
        (Source::Empty(seat), epoch) => {
            tablet.wanted = vec![Place { seat: *seat, incarnation: 0 }];
            tablet.leadership = epoch.and(Leadership::first(&tablet.wanted));
            (tablet.forced_voter, tablet.is_in_first_move) = (None, true);
        }
    }
    (tablet.going, tablet.is_growing) = (Vec::new(), false);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::ShardId,
        cluster::{Change, Member},
    };

    #[test]
    fn rollbacks_are_listed_once_and_within_a_bound() {
        let (mut rollbacks, participants) = (Rollbacks::default(), Vec::from_iter((0..100).map(TabletId)));
        (0..2 * LISTED_MAX as u64).for_each(|number| rollbacks.note(TransactionId(number / 2), &participants));
        assert_eq!(
            (rollbacks.listed.len(), rollbacks.listed[0].1.len(), rollbacks.has_more),
            (LISTED_MAX, LISTED_MAX, false)
        );
        rollbacks.note(TransactionId(1000), &participants);
        assert_eq!((rollbacks.listed.len(), rollbacks.has_more), (LISTED_MAX, true));
    }

    #[test]
    fn a_move_that_began_after_the_loss_does_not_hide_it() {
        let (id, member) = (TabletId(70_000), |name| Member::new(name, ([10, 0, 0, 1], 5000).into(), 1));
        let changed = |topology: &Topology, change| topology.changed(&change, 0).unwrap().unwrap();
        let [from, to] = [2, 3].map(|node| Seat { node: NodeId(node), core: ShardId(0) });
        let pair = Topology::first(["a", "b", "c"].map(member).into(), [id], 2);
        let moving = changed(&pair, Change::Move { tablet: id, from, to });
        let lost = changed(&moving, Change::Replace { name: "b".into(), until: 1 });
        assert!(!moving.is_lost(id) && lost.is_lost(id));
        assert!(!changed(&moving, Change::Replace { name: "c".into(), until: 1 }).is_lost(id));

        let surveyed = Vec::from_iter(lost.places(id).copied());
        let source = Source::Survivor { first: surveyed[0], others: Vec::new(), term: 9 };
        let rebuild = Change::Rebuild(vec![Rebuild { tablet: id, surveyed, source, incomplete_before: None }]);
        let rebuilt = changed(&lost, rebuild.clone());
        assert!(!rebuilt.is_lost(id) && rebuilt.has_left(from.node) && rebuilt.tablets[&id].is_moving());
        assert!(rebuilt.changed(&rebuild, 0).is_err(), "a delayed copy of the change");
        let settled = changed(&rebuilt, Change::Settle { tablet: id, voters: vec![(NodeId(1), 0)] });
        assert!(!settled.tablets[&id].is_moving());
    }
}
