//! The labels of the surviving directories, and whether they belong together.

use super::refused;
use crate::{
    base::ids::{NodeId, ShardId},
    cluster::{Member, Topology},
    control::topology_file,
    env::Env,
    error::Result,
    node::{
        folder::{Identity, of_shard},
        inspect::{Core, Folders},
    },
    storage::log::LogPosition,
};

/// A stopped member of the old cluster.
pub(super) struct Survivor {
    pub folders: Folders,
    pub identity: Identity,
    /// The last one that it has stored.
    pub topology: Topology,
    pub node: NodeId,
    pub member: Member,
}

impl Survivor {
    /// The files of one of its cores, without the list of replicas.
    pub fn core(&self, shard: ShardId) -> Core {
        let (home, log) = (self.folders.data.join(of_shard(shard)), self.folders.logs.join(of_shard(shard)));
        Core { shard, log, log_end: LogPosition::default(), home, replicas: Vec::new() }
    }
}

/// Reads at least one directory. Refuses those of different clusters, and two of one node.
pub(super) async fn read_all(env: &Env, directories: &[Folders]) -> Result<Vec<Survivor>> {
    let mut survivors: Vec<Survivor> = Vec::new();
    for folders in directories {
        let new = read(env, folders).await?;
        for other in &survivors {
            let both = format!("{} and {}", other.folders.data.display(), folders.data.display());
            if other.topology.id.differs(new.topology.id) {
                let message =
                    format!("{both} belong to different clusters, {} and {}", other.topology.id, new.topology.id);
                return Err(refused(message, "Give the directories of one cluster."));
            }
            if other.member.name == new.member.name || other.node == new.node {
                return Err(refused(
                    format!("{both} both belong to node \"{}\"", new.member.name),
                    "Give only the newer one.",
                ));
            }
        }
        survivors.push(new);
    }
    if survivors.is_empty() {
        return Err(refused("there is no directory to recover", "Name the survivors with --data-dir."));
    }
    Ok(survivors)
}

async fn read(env: &Env, folders: &Folders) -> Result<Survivor> {
    let (identity, shown) = (Identity::read(env, &folders.data).await?, folders.data.display());
    if !identity.is_member || identity.growth.is_some() {
        let hint = "It needs no majority: start it with `distdb start`.";
        return Err(refused(format!("the data directory {shown} belongs to a single node"), hint));
    }
    let topology = topology_file::read(env, &folders.data).await?.unwrap_or_default();
    let Some((node, member)) = topology.member(&identity.node_id).filter(|(_, it)| it.has(identity.folder)) else {
        let message = format!("the node in {shown} has not joined a cluster, or was removed from it");
        return Err(refused(message, "Leave this directory out."));
    };
    topology.check_build(&identity.node_id, &crate::base::features::Build::current())?;
    if env.list(&folders.logs.join(of_shard(ShardId(0)))).await.is_err() {
        let message = format!("the logs of the data directory {shown} are not in {}", folders.logs.display());
        return Err(refused(message, "Give one --wal-dir for each --data-dir, in the same order."));
    }
    let member = member.clone();
    Ok(Survivor { folders: folders.clone(), identity, topology, node, member })
}
