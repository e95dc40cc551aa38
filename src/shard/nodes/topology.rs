//! The topology: changed by the leader of the system tablet, and handed to everybody.
//!
//! It lies in one row, so that of two changes at once the second is made again on top of the first. Whoever has changed it
//! sends it to the first core of each node, which keeps it on disk before any core of the node acts upon it. Each node also
//! says once a second that it lives, and gets the newest one as the answer.

use super::{Nodes, SignOfLife, kept};
use crate::{
    base::{
        ids::{IndexId, NodeId, PartitionId, ShardId, TabletId},
        key,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{CLUSTER_SYSTEM_TABLET, SYSTEM_STORAGE},
    cluster::{Change, Topology},
    env::TaskClass,
    error::{Error, Result},
    shard::{Request, Response, Shard, tablet::Tablet},
    txn::{ReadView, Whole},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// How often a node says that it lives.
const ANNOUNCE: Duration = Duration::from_secs(1);
/// Changes that others may make before one is given up.
const TRIES_MAX: usize = 50;

fn row_key() -> Vec<u8> {
    // Beside the catalog's rows and the promise of epochs.
    [&key::prefix(SYSTEM_STORAGE, IndexId(2), PartitionId(0)), &b"topology"[..]].concat()
}

impl Tablet {
    /// The topology as it is stored; before the first change that is what the cluster began with.
    pub(super) async fn stored_topology(&self, at: Timestamp) -> Result<Arc<Topology>> {
        let stored =
            self.transactions.get(&ReadView::at(at), &row_key()).await.map_err(|failure| self.error(failure))?;
        let nodes = self.shard.reach()?;
        stored.map_or_else(|| Ok(nodes.topology()), |row| nodes.decode_stored(row))
    }

    /// Makes a change, and tells all nodes of it.
    pub(in crate::shard) async fn change_topology(&self, change: &Change) -> Result<Arc<Topology>> {
        if self.id != CLUSTER_SYSTEM_TABLET {
            return Err(Error::internal("a change of the nodes was sent to another tablet than the system's"));
        }
        self.confirm().await?;
        let now = u64::try_from(self.shard.env().wall_micros() / 1_000_000).unwrap_or(0);
        for _ in 0..TRIES_MAX {
            let at = self.transactions.sequencer().last();
            let before = self.stored_topology(at).await?;
            let Some(after) = before.changed(change, now)? else { return Ok(before) };
            let (nodes, env) = (self.shard.reach()?, self.shard.env());
            match after.check_reach(change, &nodes.silent(&before, env.now())) {
                Err(_) if nodes.expects_some(&before, env.now()) => {
                    env.sleep(ANNOUNCE / 4).await;
                    continue;
                }
                checked => checked?,
            }
            let row = rmp_serde::to_vec_named(&after)
                .map_err(|cause| Error::internal("the topology cannot be encoded").with_cause(cause))?;
            let write = Write { key: row_key(), kind: WriteKind::Put(row) };
            match self.transactions.commit_one(at, vec![write], &[]).await.map_err(|failure| self.error(failure)) {
                Ok(Whole::Committed(_)) => {
                    let after = Arc::new(after);
                    let everybody = before.members.keys().chain(after.members.keys()).copied().collect();
                    self.shard.spread(after.clone(), everybody);
                    return Ok(after);
                }
                Ok(Whole::Locked(_)) => return Err(Error::internal("the topology is locked")),
                Err(error) if error.state() == SqlState::SERIALIZATION_FAILURE => {}
                Err(error) => return Err(error),
            }
        }
        let message = "the nodes of the cluster are being changed by others all the time";
        Err(Error::new(SqlState::OBJECT_IN_USE, message).with_hint("Nothing was done: try again."))
    }

    /// Notes that a node lives. What it missed while it could not be reached, it gets.
    pub(in crate::shard) async fn note_alive(&self, sign: SignOfLife) -> Result<Arc<Topology>> {
        self.confirm().await?;
        let (shard, nodes) = (&self.shard, self.shard.reach()?);
        let SignOfLife { node, host, port, folder, catalog, .. } = sign;
        let topology = self.stored_topology(self.transactions.sequencer().last()).await?;
        let known = topology.members.get(&node).filter(|member| member.has(folder));
        let Some(member) = known else { return Ok(topology) };
        nodes.heard_of(node, shard.env().now());
        let current = shard.catalog();
        if catalog < current.version() && node != nodes.own() {
            let (shard, nodes) = (shard.clone(), nodes.clone());
            let telling = async move { nodes.tell_node_of_catalog(&shard, node, &current).await };
            self.shard.env().spawn(TaskClass::Background, telling).detach();
        }
        if (member.host, member.port, member.folder) == (host, port, folder) {
            return Ok(topology);
        }
        self.change_topology(&Change::Relocate { node, host, port, folder }).await
    }
}

impl Shard {
    /// Sends a topology to nodes, without waiting for them.
    fn spread(&self, topology: Arc<Topology>, everybody: BTreeSet<NodeId>) {
        let Ok(nodes) = self.reach() else { return };
        for node in everybody {
            let (shard, nodes, request) = (self.clone(), nodes.clone(), Request::InstallTopology(topology.clone()));
            let telling = async move {
                let first = TabletId::home(ShardId(0));
                let told = match node == nodes.own() {
                    true => shard.call(first, request).await.map(drop),
                    false => nodes.tell(&shard, node, ShardId(0), &request).await.map(drop),
                };
                if let Err(error) = told {
                    let node = nodes.topology().name_of(node);
                    tracing::debug!(%error, node, "a node did not hear of a change of the nodes; it will ask");
                }
            };
            self.env().spawn(TaskClass::Replication, telling).detach();
        }
    }

    /// Takes a topology over if it is newer than the one this core knows.
    pub(in crate::shard) async fn install_topology(&self, topology: Arc<Topology>) -> Result<()> {
        let nodes = self.reach()?;
        if self.id() == ShardId(0) {
            let _turn = nodes.turn_to_keep().await;
            if topology.version <= nodes.topology().version {
                return Ok(());
            }
            kept::write(self.env(), nodes.folder(), &topology).await?;
            for home in self.homes().skip(1) {
                self.call(home, Request::InstallTopology(topology.clone())).await?;
            }
            nodes.install(topology);
        } else if topology.version > nodes.topology().version {
            nodes.install(topology);
        }
        Ok(())
    }

    /// Has the cluster's nodes or the places of replicas changed; gives the topology after it.
    pub async fn change_topology(&self, change: Change) -> Result<Arc<Topology>> {
        if self.nodes().is_none() {
            let message = "this node is not in a cluster";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Bootstrap a cluster with --join and empty data directories; see `distdb start --help`."));
        }
        match self.call(CLUSTER_SYSTEM_TABLET, Request::ChangeTopology(change)).await? {
            Response::Topology(topology) => Ok(topology),
            _ => Err(Error::internal("a change of the nodes was answered with something else")),
        }
    }
}

/// Says again and again that this node lives, as long as it is a member, and takes over what is new.
pub(super) async fn announce(shard: Shard, nodes: Nodes) {
    while !nodes.has_left() {
        let sign = nodes.sign_of_life(shard.catalog().version());
        let heard = match shard.call(CLUSTER_SYSTEM_TABLET, Request::Announce(sign.clone())).await {
            Ok(answer) => Ok(answer),
            // All that this node knows of the system tablet may be long past.
            Err(_) => nodes.ask_anybody(&shard, &Request::Announce(sign)).await,
        };
        let installed = match heard {
            Ok(Response::Topology(topology)) => shard.install_topology(topology).await,
            Ok(_) => Err(Error::internal("a sign of life was answered with something else")),
            Err(error) => Err(error),
        };
        if let Err(error) = installed {
            tracing::debug!(%error, "the cluster does not say which nodes there are");
        }
        shard.env().sleep(ANNOUNCE).await;
    }
}
