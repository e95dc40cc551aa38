//! What a driver needs in order to send each call to a node that serves its key: the members, the partition map of a namespace,
//! and corrections when it has picked the wrong node.

use super::{RecordKey, Records};
use crate::{
    base::ids::{Seat, TabletId},
    catalog::ReplicationMode,
    cluster::Topology,
    coordinator::Coordinator,
    coordinator::state::cold_sort,
    error::Result,
    transport::kv,
};

/// The partition maps as one core knows them.
#[derive(Clone, Copy)]
pub struct Routes<'a>(pub(in crate::coordinator) &'a Coordinator);

impl Routes<'_> {
    /// It grows with every change of a partition map or of the membership.
    pub fn version(self) -> u64 {
        let router = self.0.shard().router();
        router.catalog_version() + router.topology().version
    }

    /// This node's id among the members.
    pub fn own_id(self) -> u32 {
        self.0.shard().router().node().0
    }

    /// All nodes. The topology of a single node has no address, so its port is 0.
    pub fn members(self) -> kv::Members {
        let topology = self.0.shard().router().topology();
        let nodes = topology.live_members().map(|(id, member)| kv::Member {
            id: id.0,
            name: member.name.clone(),
            host: member.host.to_string(),
            port: member.port.into(),
            cores: member.cores.into(),
        });
        kv::Members { nodes: nodes.collect(), is_router: false }
    }

    /// Fetches the current catalog, if the system tablet answers in time.
    pub async fn refresh(self) {
        self.0.shard().control().try_refresh_catalog().await;
    }

    /// The map of a namespace.
    pub async fn partition_map(self, namespace: &str) -> Result<kv::PartitionMap> {
        let namespace = Records(self.0).namespace(namespace).await?;
        let (keyspace, topology) = (&namespace.keyspace, self.0.shard().router().topology());
        let partitions = keyspace.partitions().iter();
        let partitioner = keyspace.partitioner();
        Ok(kv::PartitionMap {
            members: Some(self.members()),
            replication: keyspace.replication.mode.name().into(),
            buckets: if partitioner.is_ordered() { 0 } else { partitioner.buckets().into() },
            includes_clustering_key: namespace.table.partition_columns != Some(1),
            partitions: partitions
                .map(|it| kv::Partition { start: it.start.clone().into(), tablet: it.tablet.0 })
                .collect(),
            tablets: keyspace
                .tablets()
                .map(|(id, _)| kv::Tablet { id: id.0, replicas: replicas(&topology, id) })
                .collect(),
        })
    }

    /// `None` if this node serves a key without forwarding. With `from_follower`, a follower of a leader-follower tablet does.
    pub async fn redirect(
        self,
        namespace: &str,
        key: RecordKey<'_>,
        from_follower: bool,
    ) -> Result<Option<kv::NotOwner>> {
        let router = self.0.shard().router();
        if !router.has_other_nodes() {
            return Ok(None);
        }
        let namespace = Records(self.0).namespace(namespace).await?;
        let (tablet, mode) = (namespace.tablet_of(&namespace.stored_key(key)?)?, namespace.keyspace.replication.mode);
        if mode == ReplicationMode::Multi || (mode == ReplicationMode::Leader && from_follower) {
            let has_replica = router.topology().places(tablet).any(|place| place.seat.node == router.node());
            return Ok((!has_replica).then_some(kv::NotOwner { leader: None }));
        }
        let Err(error) = router.tablets().require(tablet) else { return Ok(None) };
        Ok(match error.not_owner().and_then(|entry| entry.leader) {
            Some(leader) if leader.node == router.node() => None,
            leader => Some(kv::NotOwner { leader: leader.map(encode_seat) }),
        })
    }
}

fn replicas(topology: &Topology, tablet: TabletId) -> Vec<kv::Seat> {
    let mut seats: Vec<Seat> = topology.places(tablet).map(|place| place.seat).collect();
    cold_sort::by_key(&mut seats, |seat| !topology.may_lead(tablet, *seat));
    seats.into_iter().map(encode_seat).collect()
}

fn encode_seat(seat: Seat) -> kv::Seat {
    kv::Seat { node: seat.node.0, core: seat.core.0.into() }
}
