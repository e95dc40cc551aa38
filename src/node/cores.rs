//! A restart with another `--cores`.
//!
//! New shards start empty. Surplus shards are opened as before, but take no clients. Once the node serves, a background task moves
//! partitions (on a single node) or replicas (in a cluster) until exactly the wanted cores have them, and notes that in `NODE`. The
//! next start removes drained shards.
//!
//! Invariant: a shard is removed only if `NODE` says that it was drained, and the catalog or the topology on disk confirms it.

use super::{
    folder::{self, Identity, of_shard},
    offline::Offline,
};
use crate::{
    base::{
        ids::{NodeId, ShardId},
        sqlstate::SqlState,
    },
    cluster::{Change, Topology},
    config::{Machine, NodeConfig},
    control::topology_file,
    coordinator::Coordinator,
    env::{self, Env},
    error::{Error, Result},
    kv::{history, slots},
};
use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::Duration,
};

/// The pause before a failed step of the background task is repeated.
const RETRY: Duration = Duration::from_secs(1);
/// Levels of directories in a shard's: its own, that of the replicas, and that of one replica.
const DEPTH_MAX: usize = 3;

/// Gives settings without a chosen number of cores that of their data folder, so that a node restarts under another CPU quota.
pub fn of_folder(config: NodeConfig) -> NodeConfig {
    if config.has_chosen_cores() {
        return config;
    }
    // What is wrong with the folder is reported when it is opened.
    if folder::is_new(&config).unwrap_or(true) {
        let cores = config.cpus.default_cores(&Machine::read());
        return config.with_stored_cores(cores);
    }
    let folder = config.data_dir.clone();
    match env::glommio::block_on(move |env| async move { Identity::read(&env, &folder).await }) {
        Ok(identity) => config.with_stored_cores(identity.cores().into()),
        Err(_) => config,
    }
}

/// Whether this start changes the number of cores, or continues such a change.
pub fn is_due(config: &NodeConfig, identity: &Identity) -> bool {
    identity.target_cores.is_some() || config.cores != usize::from(identity.shards)
}

/// The number of shards that this start opens, unless a drained one turns out to be in use again.
pub fn shards_to_open(config: &NodeConfig, identity: &Identity) -> u16 {
    let in_use = if identity.is_drained { identity.cores() } else { identity.shards };
    in_use.max(config.cores as u16)
}

/// Refuses a number of cores that the node cannot change to.
pub async fn check(env: &Env, config: &NodeConfig, identity: &Identity) -> Result<()> {
    let (folder, before, wanted) = (config.data_dir.display(), identity.cores(), config.cores);
    let refused = |message: String| Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    if wanted == usize::from(before) {
        return Ok(());
    }
    // The other nodes may already count on the number that this one has told them.
    if identity.is_member && identity.growth.is_none() && topology_file::read(env, &config.data_dir).await?.is_none() {
        return Err(refused(format!("the node in {folder} has not finished joining its cluster with {before} cores"))
            .with_hint(format!("Start it with --cores {before} until it serves, or use an empty --data-dir.")));
    }
    for dir in (identity.shards + identity.obsolete_shards..wanted as u16).flat_map(|shard| shard_dirs(config, shard)) {
        if !list(env, &dir)
            .await
            .map_err(|error| Error::io(format!("cannot read {}", dir.display()), error))?
            .is_empty()
        {
            return Err(refused(format!("the directory {} is not empty, and no shard of this node", dir.display()))
                .with_hint("Move it away, or put back the file NODE that belongs to it."));
        }
    }
    Ok(())
}

/// Adds the directories of new shards and removes those of drained ones. Afterwards `identity.shards` is the number to open.
pub async fn prepare(node: &Offline<'_>, identity: &mut Identity) -> Result<()> {
    let Offline { env, config, .. } = *node;
    remove_obsolete(env, config, identity).await?;
    if !is_due(config, identity) {
        return Ok(());
    }
    let mut shards = shards_to_open(config, identity);
    if shards < identity.shards {
        shards = shards_in_use(node, identity).await?.clamp(shards, identity.shards);
    }
    for dir in (identity.shards..shards).flat_map(|shard| shard_dirs(config, shard)) {
        let made = env.create_dir_all(&dir).await;
        made.map_err(|error| Error::io(format!("cannot create the directory {}", dir.display()), error))?;
    }
    let (target_cores, obsolete_shards) = (Some(config.cores as u16), identity.shards.saturating_sub(shards));
    let next = Identity { shards, target_cores, obsolete_shards, is_drained: false, ..identity.clone() };
    // A node with a full disk must still start with the cores that it had.
    if next != *identity {
        next.write(env, &config.data_dir).await?;
        *identity = next;
    }
    remove_obsolete(env, config, identity).await
}

/// One more than the highest shard that has a partition or a replica, or is to get one.
async fn shards_in_use(node: &Offline<'_>, identity: &Identity) -> Result<u16> {
    if identity.is_member {
        let topology = topology_file::read(node.env, &node.config.data_dir).await?;
        let member = topology.as_ref().and_then(|topology| topology.member(&identity.node_id));
        return Ok(member.map_or(identity.shards, |(_, member)| member.cores));
    }
    // The checkpoint also ends the transactions that the remaining shards would ask the others about.
    let catalog = node.checkpoint(identity.shards).await?.catalog()?;
    let partitions = catalog.keyspaces().flat_map(|keyspace| keyspace.partitions());
    let highest = partitions.map(|partition| partition.tablet.max(partition.destination())).max();
    Ok(highest.and_then(|tablet| u16::try_from(tablet.0 + 1).ok()).unwrap_or(identity.shards))
}

fn shard_dirs(config: &NodeConfig, shard: u16) -> [PathBuf; 2] {
    [config.data_dir.clone(), config.wal_dir()].map(|folder| folder.join(of_shard(ShardId(shard))))
}

async fn remove_obsolete(env: &Env, config: &NodeConfig, identity: &mut Identity) -> Result<()> {
    if identity.obsolete_shards == 0 {
        return Ok(());
    }
    for shard in identity.shards..identity.shards + identity.obsolete_shards {
        for dir in shard_dirs(config, shard).into_iter().chain([folder::temporary(config, ShardId(shard))]) {
            let removed = remove_dir(env, &dir, DEPTH_MAX).await;
            removed.map_err(|error| Error::io(format!("cannot remove {}", dir.display()), error))?;
        }
        tracing::info!("removed the drained shard {shard}");
    }
    identity.obsolete_shards = 0;
    identity.write(env, &config.data_dir).await
}

/// The names in a directory, which may be missing. It may also be the root of a file system.
pub(super) async fn list(env: &Env, dir: &Path) -> io::Result<Vec<String>> {
    match env.list(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        names => Ok(names?.into_iter().filter(|name| name != "lost+found").collect()),
    }
}

/// Removes a directory with its contents. One that is a link or a mount point stays, empty.
pub(super) async fn remove_dir(env: &Env, dir: &Path, depth: usize) -> io::Result<()> {
    if !env.exists(dir).await? {
        return Ok(());
    }
    for name in list(env, dir).await? {
        let path = dir.join(name);
        match env.remove(&path).await {
            Err(_) if depth > 1 && env.list(&path).await.is_ok() => Box::pin(remove_dir(env, &path, depth - 1)).await?,
            removed => removed?,
        }
    }
    env.sync_dir(dir).await?;
    if let Err(error) = env.remove_dir(dir).await {
        tracing::warn!(%error, "the empty directory {} stays", dir.display());
    }
    Ok(())
}

/// The background task that brings the rows of a node to the cores that it shall have. It runs on the first core.
pub struct Resizer {
    pub coordinator: Coordinator,
    /// The data directory.
    pub folder: PathBuf,
    pub cores: u16,
    /// `NODE` says that a change is in progress.
    pub is_pending: bool,
}

impl Resizer {
    /// Runs until it is cancelled, or nothing can be left to do.
    pub async fn run(mut self) {
        let shard = self.coordinator.shard().clone();
        let is_member = shard.control().topology().is_replicated();
        while self.is_pending || is_member {
            let step = if is_member { self.step_in_cluster().await } else { self.spread().await };
            if let Err(error) = step {
                tracing::debug!(%error, "the change of cores is tried again");
                shard.env().sleep(RETRY).await;
            }
        }
    }

    async fn spread(&mut self) -> Result<()> {
        self.coordinator.partitions().spread(self.cores).await?;
        // The next start removes the drained shards with their history, and a later one may put empty shards in their place.
        let shard = self.coordinator.shard();
        if shard.router().cores().count() > usize::from(self.cores) {
            history::sampler::discard(shard.kv()).await?;
            slots::invalidate_all(shard.kv()).await?;
        }
        self.finish().await
    }

    /// Proposes the next change or waits for the planner. It goes on after the end, because a proposal of the process before this
    /// one may still arrive.
    async fn step_in_cluster(&mut self) -> Result<()> {
        let shard = self.coordinator.shard().clone();
        let (node, known) = (shard.router().node(), shard.control().topology());
        let change = next_change(&known, node, self.cores);
        if let Some(change) = change.filter(|change| self.is_pending || !matches!(known.changed(change, 0), Ok(None))) {
            let current = shard.control().change_topology(change).await?;
            shard.control().install_topology(current.clone()).await?;
            if self.is_pending
                && current.members.get(&node).is_some_and(|it| (it.cores, it.draining) == (self.cores, 0))
            {
                self.await_handover().await?;
                self.finish().await?;
            }
        }
        while shard.control().topology().version == known.version {
            shard.router().topology_changed().await;
        }
        Ok(())
    }

    /// Waits until the surplus cores store no multi-leader replica. One that was replaced may have writes that no other has.
    async fn await_handover(&self) -> Result<()> {
        let router = self.coordinator.shard().router();
        for core in router.cores().skip(usize::from(self.cores)) {
            while router.call_core(core, crate::rpc::calls::GetMultiStatus).await?.0.has_storage {
                router.env().sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        let (env, cores) = (self.coordinator.shard().env(), self.cores);
        let mut identity = Identity::read(env, &self.folder).await?;
        identity.is_drained = identity.shards > cores;
        identity.target_cores = identity.is_drained.then_some(cores);
        identity.write(env, &self.folder).await?;
        self.is_pending = false;
        match identity.is_drained {
            true => tracing::info!("the shards from {cores} on are drained; the next start removes them"),
            false => tracing::info!("the node's number of cores is now {cores}"),
        }
        Ok(())
    }
}

/// What a member that shall have `wanted` cores tells the cluster next. `None` if it is no member any more.
fn next_change(topology: &Topology, node: NodeId, wanted: u16) -> Option<Change> {
    let member = topology.members.get(&node)?;
    let surplus = member.cores.saturating_sub(wanted);
    Some(match surplus == 0 || (member.draining == surplus && topology.is_drained(node)) {
        true => Change::Resize { node, cores: wanted, draining: 0 },
        false => Change::Resize { node, cores: member.cores, draining: surplus },
    })
}
