//! Nodes that change their size: a single node that becomes a cluster, and a member that restarts with other cores.

use super::{Member, Place, Seat, Tablet, Topology, change::refused};
use crate::{
    base::{
        ids::{ClusterId, NodeId, ShardId, TabletId},
        limits::{PARTITIONS_PER_TABLET, SHARDS_MAX},
    },
    error::Result,
};

impl Topology {
    /// The cluster of one that a single node grows into. Its tablets keep their ids and cores, beside a new system tablet.
    pub fn grown(member: Member, tablets: u16, copies: usize, id: ClusterId) -> Topology {
        let mut topology = Topology::first(vec![member], [TabletId::FIRST_REPLICATED], copies);
        for core in 0..tablets {
            let place = Place { seat: Seat { node: NodeId(1), core: ShardId(core) }, incarnation: 0 };
            topology.tablets.insert(TabletId(core.into()), Tablet::new(vec![place], PARTITIONS_PER_TABLET));
        }
        // They have data already, so a replica that is missing must never begin as an empty voter.
        topology.tablets.values_mut().for_each(|tablet| tablet.next_incarnation = 2);
        Topology { id, version: 1, founded: u32::from(tablets) + 1, ..topology }
    }

    /// Whether a core is being emptied so that its node can do without it.
    pub fn is_draining(&self, seat: Seat) -> bool {
        self.members.get(&seat.node).is_some_and(|member| seat.core.0 >= member.cores.saturating_sub(member.draining))
    }

    /// Whether the draining cores of a node have no replicas left.
    pub fn is_drained(&self, node: NodeId) -> bool {
        let mut places = self.tablets.values().flat_map(Tablet::places);
        !places.any(|place| place.seat.node == node && self.is_draining(place.seat))
    }

    pub(super) fn resize(&mut self, node: NodeId, cores: u16, draining: u16) -> Result<()> {
        let mut places = self.tablets.values().flat_map(Tablet::places);
        if places.any(|place| place.seat.node == node && place.seat.core.0 >= cores) {
            let message = format!("\"{}\" still has replicas on cores beyond {cores}", self.name_of(node));
            return Err(refused(message, "Let it run with all its shards until they are drained."));
        }
        let fits = |member: &&mut Member| {
            draining < cores && usize::from(cores) <= SHARDS_MAX && member.port.checked_add(cores - 1).is_some()
        };
        let member = self.members.get_mut(&node).filter(fits);
        let member = member
            .ok_or_else(|| refused(format!("node {node} cannot have {cores} cores"), "Check --cores and --port."))?;
        (member.cores, member.draining) = (cores, draining);
        Ok(())
    }
}
