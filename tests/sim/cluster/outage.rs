//! The system tablet has no majority, and all others have theirs: as in a large cluster that has lost the wrong three nodes.

use super::machines::Machines;
use bytes::Bytes;
use distdb::{
    base::ids::{NodeId, ShardId, TabletId},
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::Seat,
    env::Env,
    error::Result,
    replication::raft::ReplicaId,
    rpc::Network,
    tablet::raft::{Kind, Link},
};
use std::{pin::Pin, rc::Rc, time::Duration};

/// How soon a node that has started is silenced, too.
const AGAIN: Duration = Duration::from_millis(50);

/// Does not know where the replicas of the system tablet are, so that they hear nothing of each other.
struct Silencer(Network);

impl Link for Silencer {
    fn name_of(&self, node: NodeId) -> String {
        Link::name_of(&self.0, node)
    }

    fn transfer_bytes_per_second_max(&self) -> Option<u64> {
        self.0.transfer_bytes_per_second_max()
    }

    fn seats(&self, tablet: TabletId) -> Vec<Seat> {
        self.0.seats(tablet)
    }

    fn core_of(&self, replica: ReplicaId, tablet: TabletId) -> Option<ShardId> {
        self.0.core_of(replica, tablet).filter(|_| tablet != CLUSTER_SYSTEM_TABLET)
    }

    fn send(&self, node: NodeId, core: ShardId, kind: Kind, message: Bytes) {
        self.0.send(node, core, kind, message);
    }

    fn ask(&self, node: NodeId, core: ShardId, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes>>>> {
        Link::ask(&self.0, node, core, request)
    }
}

/// Begins an outage on the nodes that serve, or ends it.
pub fn set(machines: &Machines, is_out: bool) {
    let doors = machines.all.iter().flat_map(|machine| machine.doors());
    for door in doors {
        let shard = door.coordinator.shard();
        if let Some((replicas, nodes)) = shard.tablets().raft().zip(shard.router().network().cloned()) {
            replicas.connect(if is_out { Rc::new(Silencer(nodes)) } else { Rc::new(nodes) });
        }
    }
}

/// Begins one after some time, and keeps it up for as long as this runs.
pub async fn keep_up(env: Env, machines: Rc<Machines>, after: Duration) {
    env.sleep(after).await;
    machines.trace.note("FAULT the system partition falls silent");
    machines.trace.count("outages of the system partition", 1);
    loop {
        set(&machines, true);
        env.sleep(AGAIN).await;
    }
}
