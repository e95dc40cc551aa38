//! How a node of a new cluster meets the others, before any of them serves.
//!
//! Each connects to all others again and again, and looks at what they said first, until [`Topology::begin`] is satisfied.

use super::{Nodes, kept};
use crate::{
    base::ids::{NodeId, ShardId},
    cluster::{Met, Topology},
    env::Env,
    error::Result,
    transport::{LinkState, LinkStatus},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// How soon it is looked again who is there.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Nodes {
    /// Waits until the cluster has begun. If it is new, the first core has the nodes meet, and tells the others by `begun`.
    pub async fn until_begun(&self, env: &Env, core: ShardId, begun: &OnceLock<Arc<Topology>>) -> Result<()> {
        if self.topology().has_begun() {
            return Ok(());
        }
        if core == ShardId(0) {
            let first = self.meet_all(env).await?;
            kept::write(env, self.folder(), &first).await?;
            begun.get_or_init(|| Arc::new(first));
        }
        loop {
            if let Some(first) = begun.get() {
                self.install(first.clone());
                return Ok(());
            }
            env.sleep(LOOK_EVERY).await;
        }
    }

    async fn meet_all(&self, env: &Env) -> Result<Topology> {
        let (plan, mut told) = (self.topology(), String::new());
        loop {
            self.greet_all();
            // Of one that is gone it is not known whether it comes back with the same folder.
            let met = self.met(|link| link.state == LinkState::Connected);
            if let Some(begun) = plan.begin(&met)? {
                tracing::info!("the cluster {} begins: {}", begun.id, begun.list());
                return Ok(begun);
            }
            let awaited = plan.awaited(&met);
            if awaited != told {
                tracing::info!("waiting for other nodes of the new cluster: {awaited}");
                told = awaited;
            }
            env.sleep(LOOK_EVERY).await;
        }
    }

    /// Fails if so many nodes are of other clusters that this one can have no majority.
    pub fn check_company(&self) -> Result<()> {
        self.topology().check_company(&self.met(|_| true))
    }

    /// What other nodes said first, when this core last connected to them by one of these ways.
    fn met(&self, counts: impl Fn(&LinkStatus) -> bool) -> BTreeMap<NodeId, Met> {
        let topology = self.topology();
        let met = topology.members.keys().filter_map(|node| {
            let links = self.0.transport.status(*node).into_iter();
            let peer = links.filter(&counts).find_map(|link| link.peer)?;
            let is_waiting = !peer.affiliation.terms.is_empty();
            Some((*node, Met { folder: peer.folder, cluster: peer.affiliation.cluster, is_waiting }))
        });
        met.collect()
    }
}
