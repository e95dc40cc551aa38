//! Converts the folder of a single node into that of a cluster of one, before the node starts. No row is copied, except
//! those of multi-leader tables (`grow_multi.rs`).
//!
//! 1. The node recovers and flushes its trees. It is still a single node, and any failure leaves it one.
//! 2. `NODE` says [`Step::Trees`]. From here on every start finishes the conversion.
//! 3. The tree of core `n` is renamed to be the replica of tablet `n`. The system tablet gets a tree of its own with the catalog, the
//!    topology and a reservation of epochs, and `CLUSTER` is written.
//! 4. `NODE` says [`Step::Logs`].
//! 5. Tablet 0 deletes its copy of the system rows. Each core gets a new log that starts its Raft groups (`tablet/raft/adopt.rs`).
//! 6. `NODE` says that nothing is left to do.
//!
//! Invariant: a step destroys only what earlier steps have made unnecessary, so it can start over after a crash.

use super::{
    cluster::entry,
    folder::Identity,
    grow_multi,
    offline::{Offline, system_rows},
};
use crate::{
    base::{
        ids::{ClusterId, NodeId, Seat, ShardId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::{Member, Settings, Topology, slots::HoldChange},
    config::NodeConfig,
    control::topology_file,
    env::Env,
    error::{Error, Result},
    replication::raft::ReplicaId,
    shard,
    storage::{log::LogPosition, lsm},
    tablet::{
        self,
        raft::{adopt, private_incarnation},
    },
    txn::Follower,
};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The step of an unfinished conversion that is to be done next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    Trees,
    Logs,
}

/// The cluster that a node grows into.
pub(super) struct NewCluster {
    /// With that node as its only member.
    pub topology: Topology,
    /// Further members, which begin without replicas.
    pub others: Vec<(NodeId, Member)>,
    /// Its epochs start above this, and above the node's clock.
    pub clock_floor: Timestamp,
}

/// Whether this start begins or continues a conversion.
pub fn is_due(config: &NodeConfig, identity: &Identity) -> bool {
    identity.growth.is_some() || (config.names_a_cluster() && !identity.is_member)
}

/// Refuses to start a single node with settings that name a cluster other than itself.
pub fn check(config: &NodeConfig, identity: &Identity) -> Result<()> {
    if identity.is_member || !config.names_a_cluster() {
        return Ok(());
    }
    let own = config.peer_address();
    let mut names_only_itself = config.token.is_empty() && !config.join.is_empty();
    for address in &config.join {
        names_only_itself = names_only_itself && entry::look_up(config, address)? == own;
    }
    if names_only_itself {
        return Ok(());
    }
    let message = format!("the data directory {} belongs to a single node", config.data_dir.display());
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("Its rows cannot be merged with those of other nodes.")
        .with_hint(format!(
            "To grow it into a cluster, start it with --join {own} alone, and have the others join it with a token \
             (`distdb token create`). To join another cluster, use an empty --data-dir."
        )))
}

/// Does what is left of the conversion. `settings` are those of a new cluster; what was set on the single node overrides them.
pub async fn run(node: &Offline<'_>, identity: &mut Identity, settings: Settings) -> Result<()> {
    run_into(node, identity, None, settings).await
}

/// The same into a given cluster. `None` stands for the cluster of one that the node's settings describe.
pub(super) async fn run_into(
    node: &Offline<'_>,
    identity: &mut Identity,
    cluster: Option<NewCluster>,
    settings: Settings,
) -> Result<()> {
    let (env, folder) = (node.env, &node.config.data_dir);
    if identity.growth.is_none() {
        tracing::info!("growing the single node into a cluster of one");
        node.checkpoint(identity.shards).await?.catalog()?;
        (identity.growth, identity.is_member) = (Some(Step::Trees), true);
        identity.write(env, folder).await?;
    }
    if identity.growth == Some(Step::Trees) {
        convert_trees(node, identity, cluster, settings).await?;
        identity.growth = Some(Step::Logs);
        identity.write(env, folder).await?;
    }
    replace_logs(node, identity).await?;
    identity.growth = None;
    identity.write(env, folder).await
}

async fn convert_trees(
    node: &Offline<'_>,
    identity: &Identity,
    cluster: Option<NewCluster>,
    settings: Settings,
) -> Result<()> {
    let (env, shards) = (node.env, node.shard_options(identity.shards));
    for shard in &shards {
        adopt::move_tree(env, &shard.lsm.dir, TabletId(shard.id.0.into())).await?;
    }
    let first = &shards[0];
    let tree = open_tree(env, first).await?;
    let clock = first.sequencer.last();
    let single = system_rows(tree.lsm(), clock).await;
    tree.lsm().close().await?;
    let mut single = single?;

    let alone = || NewCluster { topology: first_topology(node, identity), others: Vec::new(), clock_floor: clock };
    let NewCluster { mut topology, others, clock_floor } = cluster.unwrap_or_else(alone);
    topology.settings = match single.topology()? {
        Some(stored) => {
            Settings { reads: settings.reads, tablets_per_core: settings.tablets_per_core, ..stored.settings }
        }
        None => Settings { starts_compact: false, ..settings },
    };
    // The new system tablet has no earlier versions of the catalog.
    topology.settings.slots.apply(HoldChange::Restart);
    let catalog = grow_multi::place(&mut single, &mut topology)?;
    let restamper = grow_multi::Restamper::new(env, &shards, &catalog).await?;
    for shard in &shards {
        let seat = Seat { node: topology.own(&identity.node_id, identity.folder)?, core: shard.id };
        grow_multi::copy(env, shard, &catalog, &topology, seat, &restamper).await?;
    }
    topology.members.extend(others);
    let rows = single.promoted(&topology, clock.max(clock_floor))?;
    let options = tree_options(first, CLUSTER_SYSTEM_TABLET);
    lsm::clear(env, &options.dir).await?;
    let system = Follower::open(env, options, first.sequencer.clone()).await?;
    system.lsm().apply(rows.0.iter().map(|(key, value)| (&key[..], Some(&value[..]))), clock, LogPosition(1));
    flush_and_close(system).await?;
    topology_file::write(env, &node.config.data_dir, &topology).await
}

fn first_topology(node: &Offline<'_>, identity: &Identity) -> Topology {
    let member = Member { cores: identity.shards, ..entry::own(node.config, identity.folder) };
    let id = ClusterId(node.env.random_u64().max(1));
    Topology::grown(member, identity.shards, node.config.replication_factor.into(), id)
}

async fn replace_logs(node: &Offline<'_>, identity: &Identity) -> Result<()> {
    let (env, folder) = (node.env, &node.config.data_dir);
    let missing = || Error::corrupt(format!("the file {} is missing", folder.join(topology_file::FILE).display()));
    let topology = topology_file::read(env, folder).await?.ok_or_else(missing)?;
    let own = topology.own(&identity.node_id, identity.folder)?;
    let shards = node.shard_options(identity.shards);
    let system =
        Follower::open(env, tree_options(&shards[0], CLUSTER_SYSTEM_TABLET), shards[0].sequencer.clone()).await?;
    let rows = system_rows(system.lsm(), Timestamp::MAX).await;
    system.lsm().close().await?;
    let catalog = rows?.catalog()?;
    for shard in shards {
        grow_multi::delete_copied(env, &shard, &catalog).await?;
        if shard.id == ShardId(0) {
            delete_system_rows(env, &shard).await?;
        }
        let places = topology.places_at(Seat { node: own, core: shard.id });
        let replicas = places.map(|(tablet, _, place)| {
            let incarnation =
                if topology.is_multi(tablet) { private_incarnation(place.incarnation) } else { place.incarnation };
            (tablet, ReplicaId { node: own, incarnation })
        });
        adopt::replace_log(env, shard.lsm, shard.log, &replicas.collect::<Vec<_>>()).await?;
    }
    Ok(())
}

async fn delete_system_rows(env: &Env, first: &shard::Options) -> Result<()> {
    let tree = open_tree(env, first).await?;
    let rows = system_rows(tree.lsm(), first.sequencer.last()).await?;
    let (at, position) = (first.sequencer.draw(0), LogPosition(tree.lsm().flushed().0 + 1));
    tree.lsm().apply(rows.0.keys().map(|key| (&key[..], None)), at, position);
    flush_and_close(tree).await
}

/// Opens a core's former tree in its new place, and advances the sequencer to the node's clock.
pub(super) async fn open_tree(env: &Env, shard: &shard::Options) -> Result<Follower> {
    let options = tree_options(shard, TabletId::home(shard.id));
    if !lsm::is_tree(env, &options.dir).await? {
        return Err(tablet::tree_missing(&options.dir, &shard.log.dir));
    }
    Follower::open(env, options, shard.sequencer.clone()).await
}

pub(super) fn tree_options(shard: &shard::Options, tablet: TabletId) -> lsm::Options {
    let dir = adopt::tree_dir(&shard.lsm.dir, tablet);
    lsm::Options { dir, retention: Rc::default(), log_bytes_max: u64::MAX, ..shard.lsm.clone() }
}

pub(super) async fn flush_and_close(tree: Follower) -> Result<()> {
    let flushed = tree.lsm().flush_attachment().await;
    flushed.and(tree.lsm().close().await)
}
