//! What is under way, in words.

use super::{Change, Place, Seat, Tablet, Topology, replace::LOST_SUFFIX};
use crate::base::ids::{NodeId, TabletId};
use serde::Serialize;

/// Something that takes a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Job {
    pub job: String,
    pub state: String,
}

impl Topology {
    /// What people call a node.
    pub fn name_of(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    pub(super) fn describe(&self, seat: Seat) -> String {
        format!("{}/{}", self.name_of(seat.node), seat.core)
    }

    /// A change, in words.
    pub fn describe_change(&self, change: &Change) -> String {
        match change {
            Change::Move { tablet, from, to } => {
                format!("partition {tablet} moves from {} to {}", self.describe(*from), self.describe(*to))
            }
            Change::Copy { tablet, to } => {
                format!("partition {tablet} gets one more replica, on {}", self.describe(*to))
            }
            Change::Split { tablet, .. } => format!("partition {tablet} is split"),
            Change::Merge { tablet, into } => format!("partition {tablet} goes into partition {into}"),
            Change::Lead { tablet, node } => format!("partition {tablet} is led by {}", self.name_of(*node)),
            Change::Reshaped { tablet, other } => format!("partitions {tablet} and {other} have their rows"),
            Change::Settle { tablet, .. } => format!("partition {tablet} has its replicas"),
            Change::Relocate { node, .. } => format!("{} listens elsewhere", self.name_of(*node)),
            Change::Describe { node, .. } => format!("{} announces its version", self.name_of(*node)),
            Change::SetZone { node, .. } => format!("{} announces its zone", self.name_of(*node)),
            Change::Enable(features) => format!("the cluster enables {features}"),
            Change::Join(newcomer) => format!("{} joins", newcomer.member.name),
            Change::Leave { name } => format!("{name} leaves"),
            Change::Replace { name, .. } => format!("{name} is replaced"),
            Change::Renew(replicas) => format!("{} replicas are rebuilt", replicas.len()),
            Change::ShrinkSystem { node } => format!("{} leaves the system partition", self.name_of(*node)),
            Change::Name(id) => format!("the cluster gets the number {id}"),
            Change::Set { name, .. } => format!("{name} is set"),
            Change::ClaimPool(_) => "tablets are provided for a table".into(),
            Change::RemoveTablets { tablets, .. } => format!("{} unused tablets are removed", tablets.len()),
            Change::Transfer { tablet, to, .. } => format!("partition {tablet} moves to {}", self.name_of(*to)),
            Change::Leadership(_) => "leaders or followers change".into(),
            Change::Unpin => "all replicas may be balanced".into(),
            Change::Resize { node, cores, .. } => format!("{} has {cores} cores", self.name_of(*node)),
            Change::Invite { .. } => "a node may join".into(),
        }
    }
}

/// All that is under way.
pub fn jobs(topology: &Topology) -> Vec<Job> {
    let there = |place: &Place| topology.describe(place.seat);
    let left = |id: &TabletId| topology.tablets.get(id).map_or(0, |tablet: &Tablet| tablet.partitions);
    let leaving = topology.members.iter().filter(|(_, member)| member.is_leaving).map(|(node, member)| {
        let places = topology.tablets.values().flat_map(|tablet| tablet.places());
        let left = places.filter(|place| place.seat.node == *node).count();
        let state = if left == 1 { "1 replica is".to_owned() } else { format!("{left} replicas are") };
        match member.name.strip_suffix(LOST_SUFFIX) {
            None => Job { job: format!("remove node {}", member.name), state: format!("{state} still there") },
            Some(name) => {
                let waiting = if topology.member(name).is_none() { "; waiting for the new node" } else { "" };
                Job { job: format!("replace node {name}"), state: format!("{state} not rebuilt yet{waiting}") }
            }
        }
    });
    let moving = topology.tablets.iter().filter(|(_, tablet)| tablet.is_moving()).map(|(id, tablet)| {
        let newest = tablet.wanted.iter().filter(|place| place.incarnation > 0).max_by_key(|place| place.incarnation);
        let from: Vec<String> = tablet.going.iter().map(there).collect();
        let to = newest.map(there).unwrap_or_default();
        if newest.is_none() {
            return Job {
                job: format!("remove a replica of partition {id}"),
                state: format!("from {}", from.join(", ")),
            };
        }
        if from.is_empty() {
            return Job { job: format!("copy partition {id}"), state: format!("to {to}") };
        }
        Job { job: format!("move partition {id}"), state: format!("from {} to {to}", from.join(", ")) }
    });
    let filled = topology.tablets.iter().filter_map(|(id, tablet)| Some((id, tablet, tablet.filled_from?)));
    let splitting = filled.map(|(id, tablet, from)| Job {
        job: format!("split partition {from}"),
        state: format!("{} of its {} parts go to partition {id}", tablet.partitions, tablet.partitions + left(&from)),
    });
    let emptied = topology.tablets.iter().filter_map(|(id, tablet)| Some((id, tablet.emptied_into?)));
    let merging = emptied.map(|(id, into)| Job {
        job: format!("merge partition {id}"),
        state: format!("all its parts go to partition {into}"),
    });
    leaving.chain(moving).chain(splitting).chain(merging).collect()
}
