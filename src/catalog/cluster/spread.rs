//! The state of spreading: after the cores of a cluster have changed, its pools get a tablet for each core, and the partitions of
//! all tables are dealt over them again.
//!
//! That happens once for each change, so it never undoes a split by load, a failover or an operator's choice in between. It does
//! not wait for a member that is down, and is repeated when that member is back or its replicas are rebuilt.

use super::{Change, Pool, Seat, Topology, change::refused, weigh};
use crate::{
    base::ids::{NodeId, TabletId},
    error::Result,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The part of the topology that spreading and balancing keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spread {
    /// The version of the topology whose change the tables have yet to follow; 0 if there is none.
    pub due_since: u64,
    /// The members that were down when the tables were last spread.
    pub absent: BTreeSet<NodeId>,
    /// The members that are short of disk space. They get a replica only if no other node can take it.
    pub short_of_space: BTreeSet<NodeId>,
}

impl Spread {
    /// Whether the tables have yet to follow a change of the cores.
    pub fn is_due(&self) -> bool {
        self.due_since > 0
    }
}

/// A step of spreading or balancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpreadChange {
    /// A pool that lacks a tablet gets an empty one, with replicas on these cores.
    AddTablet { pool: Pool, seats: Vec<Seat> },
    /// A tablet gives its partitions to the others of its pool, and is then removed.
    RetireTablet(TabletId),
    /// The moves that the change in version `since` calls for are in the catalog, but for those that need an absent member.
    Finish { since: u64, absent: BTreeSet<NodeId> },
    /// An absent member is back.
    Repeat,
    /// Exactly these members are short of disk space.
    ShortOfSpace(BTreeSet<NodeId>),
    /// Two cores exchange their parts in two tablets: the replica, or only the leadership if both have one. If that moves just one
    /// replica, a replica of `follower` moves the other way.
    Swap { tablets: [TabletId; 2], follower: Option<TabletId>, seats: [Seat; 2] },
}

impl SpreadChange {
    pub(super) fn apply(&self, topology: &mut Topology) -> Result<()> {
        let outdated = || refused("the tablets have changed since this step was planned", "It is planned again.");
        match self {
            SpreadChange::AddTablet { pool, seats } => {
                let usable = topology.usable_seats();
                let is_needed = has_pool(topology, *pool) && !topology.missing_tablets(*pool).is_empty();
                if !is_needed || seats.is_empty() || !seats.iter().all(|seat| usable.contains(seat)) {
                    return Err(outdated());
                }
                // A removal of the pool that was planned before would leave this tablet behind.
                topology.claims += 1;
                topology.add_pool_tablet(*pool, seats)?;
            }
            SpreadChange::RetireTablet(id) => {
                let pool = topology.pool_of(*id);
                let has_others = topology.open_tablets(pool).iter().any(|(other, _)| other != id);
                if pool == Pool::default() || !has_others || topology.is_reshaped(*id) {
                    return Err(outdated());
                }
                topology.tablets.entry(*id).and_modify(|tablet| tablet.is_surplus = true);
            }
            SpreadChange::Finish { since, absent } if *since == topology.spread.due_since => {
                (topology.spread.due_since, topology.spread.absent) = (0, absent.clone());
            }
            SpreadChange::Finish { .. } => {}
            SpreadChange::Repeat => make_due(topology),
            SpreadChange::ShortOfSpace(nodes) => topology.spread.short_of_space = nodes.clone(),
            SpreadChange::Swap { tablets, follower, seats } => {
                for step in weigh::swap_steps(topology, *tablets, *follower, *seats).ok_or_else(outdated)? {
                    let next = topology.changed(&step.change(), 0)?.ok_or_else(outdated)?;
                    topology.tablets = next.tablets;
                }
            }
        }
        Ok(())
    }

    pub(super) fn describe(&self, topology: &Topology) -> String {
        match self {
            SpreadChange::AddTablet { .. } => "a tablet is added for a new core".into(),
            SpreadChange::RetireTablet(id) => format!("tablet {id} is emptied, since there are fewer cores"),
            SpreadChange::Finish { .. } => "the tables are spread over the cores".into(),
            SpreadChange::Repeat => "the tables are spread again, since a node is back".into(),
            SpreadChange::ShortOfSpace(nodes) if nodes.is_empty() => "no node is short of disk space".into(),
            SpreadChange::ShortOfSpace(nodes) => {
                let names = Vec::from_iter(nodes.iter().map(|node| topology.name_of(*node)));
                format!("short of disk space: {}", names.join(", "))
            }
            SpreadChange::Swap { tablets: [heavy, light], seats, .. } => {
                let [from, to] = seats.map(|seat| topology.describe(seat));
                format!("{from} gives tablet {heavy} to {to} in exchange for tablet {light}")
            }
        }
    }
}

fn has_pool(topology: &Topology, pool: Pool) -> bool {
    topology.tablets.values().any(|tablet| tablet.pool == pool)
}

fn make_due(topology: &mut Topology) {
    topology.spread.due_since = topology.version + 1;
    topology.spread.absent.clear();
}

/// Makes spreading due if a change calls for it. `next` still has the version of `before`.
pub(super) fn follow(before: &Topology, change: &Change, next: &mut Topology) {
    let Topology { spread, members, .. } = &mut *next;
    spread.short_of_space.retain(|node| members.contains_key(node));
    if !next.is_replicated() {
        return;
    }
    let has_grown = match change {
        Change::ClaimPool(pool) | Change::Spread(SpreadChange::AddTablet { pool, .. }) => {
            has_pool(before, *pool) && next.tablets.len() > before.tablets.len()
        }
        _ => false,
    };
    let has_rows = |topology: &Topology, node: &NodeId| {
        let mut tablets = topology.tablets.iter().filter(|(id, _)| **id != TabletId::FIRST_REPLICATED);
        tablets.any(|(_, tablet)| tablet.places().any(|place| place.seat.node == *node))
    };
    let is_rebuilt = before.spread.absent.iter().any(|node| has_rows(before, node) && !has_rows(next, node));
    let has_other_cores = before.members.len() != next.members.len() || before.usable_seats() != next.usable_seats();
    if has_grown || is_rebuilt || has_other_cores {
        make_due(next);
    }
}
