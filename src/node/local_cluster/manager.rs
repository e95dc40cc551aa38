//! A leader with asynchronous followers, in one process.

use super::{ClusterOptions, NodeCluster, options::invalid, records};
use crate::{
    catalog::ReplicationMode,
    client::Driver,
    error::{Error, Result},
};
use std::{
    ops::{Deref, DerefMut},
    path::Path,
};

/// The next follower in order takes over, whether or not another has more.
const TABLE_OPTIONS: [(&str, &str); 1] = [("failover", "sequential")];
const FOLLOWERS_MAX: usize = 8;

/// A [`NodeCluster`] whose namespace has one partition with a leader, and a follower on every other node.
///
/// The leader acknowledges a write without waiting for the followers. Its driver spreads reads over all nodes.
///
/// ```no_run
/// let cluster = distdb::node::ReplicationManager::temporary(2)?;
/// let driver = cluster.driver();
/// driver.put("alice", "k", "v")?;
/// assert_eq!(driver.get("alice", "k")?, Some(b"v".to_vec()));
/// let new_leader = cluster.simulate_leader_failure()?;
/// cluster.shutdown()?;
/// # Ok::<(), distdb::Error>(())
/// ```
pub struct ReplicationManager(NodeCluster);

impl ReplicationManager {
    /// Starts or resumes a leader and up to 8 followers. It overrides `num_nodes`, `replication`, `replication_factor` and
    /// `num_partitions` of the options.
    pub fn start(path: impl AsRef<Path>, num_followers: usize, options: ClusterOptions) -> Result<ReplicationManager> {
        NodeCluster::start_with(path.as_ref(), with_followers(num_followers, options)?, &TABLE_OPTIONS)
            .map(ReplicationManager)
    }

    /// Starts them with the default options, in a directory that is removed with them.
    pub fn temporary(num_followers: usize) -> Result<ReplicationManager> {
        let options = with_followers(num_followers, ClusterOptions::default())?;
        NodeCluster::temporary_with(options, &TABLE_OPTIONS).map(ReplicationManager)
    }

    /// The cluster's driver, with balanced reads.
    pub fn driver(&self) -> Driver {
        self.0.driver().with_load_balance_reads(true)
    }

    /// The index of the leader's node.
    pub fn leader(&self) -> Result<usize> {
        let owner = self.0.get_partition_map()?.into_values().next();
        self.0.index_of(&owner.ok_or_else(|| Error::internal("a namespace has no partition"))?)
    }

    /// The indexes of the other nodes.
    pub fn followers(&self) -> Result<Vec<usize>> {
        let leader = self.leader()?;
        Ok((0..self.0.nodes().len()).filter(|node| *node != leader).collect())
    }

    /// What a node's own replica has for a key now, which on a follower may be outdated.
    pub fn get_from_replica(&self, node: usize, key: &str) -> Result<Option<Vec<u8>>> {
        let client = self.0.member(node)?.client().with_load_balance_reads(true);
        // A user of its own, whom nothing that others have seen keeps from reading a follower that lags.
        client.user(&format!("replica {node}")).get(key)
    }

    /// Deposes the leader as if it had died, and returns the index of its successor once that serves. The old leader becomes a
    /// follower; the writes that only it had go to `system.divergent_ops`. [`NodeCluster::stop_node`] stops it for real.
    pub fn simulate_leader_failure(&self) -> Result<usize> {
        let leaders = self.0.run(async |it| it.partitions().fail_over(&records(), None).await)?;
        self.0.index_of(&leaders.first().ok_or_else(|| Error::internal("a namespace has no tablet"))?.leader)
    }

    /// Stops all nodes, and waits for their end.
    pub fn shutdown(self) -> Result<()> {
        self.0.shutdown()
    }
}

impl Deref for ReplicationManager {
    type Target = NodeCluster;

    fn deref(&self) -> &NodeCluster {
        &self.0
    }
}

impl DerefMut for ReplicationManager {
    fn deref_mut(&mut self) -> &mut NodeCluster {
        &mut self.0
    }
}

fn with_followers(num_followers: usize, options: ClusterOptions) -> Result<ClusterOptions> {
    if num_followers > FOLLOWERS_MAX {
        return Err(invalid(
            format!("a leader cannot have {num_followers} followers"),
            format!("Give 0 to {FOLLOWERS_MAX}."),
        ));
    }
    Ok(ClusterOptions {
        num_nodes: num_followers + 1,
        replication: Some(ReplicationMode::Leader),
        replication_factor: Some(num_followers as u8 + 1),
        num_partitions: Some(1),
        ..options
    })
}
