//! Changes of the topology, and their distribution.
//!
//! The topology is one row of the system tablet, so of two concurrent changes the second is applied again on top of the first. The
//! leader sends each new version to the first core of every node. In a cluster that core writes it to disk before any core of its
//! node acts on it. A node that misses it gets it with the reply to its next heartbeat.

use super::{
    catalog_sync::CatalogSync,
    heartbeat::{self, Heartbeats},
    removal, topology_file,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{PartitionId, Seat, ShardId},
        key,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    cluster::{Change, Topology, encoding},
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::{Heartbeat, Router, calls},
    tablet::Tablet,
    txn::{ReadView, Whole},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    sync::Arc,
};

/// How many concurrent changes a change may lose against.
const TRIES_MAX: usize = 50;
const LOCKED_PAUSE: std::time::Duration = std::time::Duration::from_millis(10);
/// How many leaders are asked to replace a node.
const REPLACE_TRIES_MAX: u32 = 3;

pub(super) fn row_key() -> Vec<u8> {
    [&key::prefix(SYSTEM_STORAGE, key::system::TOPOLOGY, PartitionId(0)), &b"topology"[..]].concat()
}

/// A core's access to the stored topology.
pub(super) struct TopologyStore {
    pub router: Router,
    catalogs: CatalogSync,
    /// Filled only on the core that leads the system tablet.
    pub heartbeats: Heartbeats,
    /// The row that was decoded last, which is read far more often than it changes.
    decoded: RefCell<(Vec<u8>, Arc<Topology>)>,
    is_installing: Cell<bool>,
    /// The node's file lags behind the installed topology, because the disk was full.
    is_unsaved: Cell<bool>,
    installed: Signal,
}

/// The exclusive right to install a topology on the node.
struct InstallGuard<'a>(&'a TopologyStore);

impl Drop for InstallGuard<'_> {
    fn drop(&mut self) {
        self.0.is_installing.set(false);
        self.0.installed.set();
    }
}

impl TopologyStore {
    pub fn new(router: Router, catalogs: CatalogSync) -> TopologyStore {
        let (heartbeats, decoded, is_installing, is_unsaved, installed) = Default::default();
        TopologyStore { router, catalogs, heartbeats, decoded, is_installing, is_unsaved, installed }
    }

    /// The stored topology. Before the first change, that is the one the node started with.
    pub async fn stored(&self, system: &Tablet, at: Timestamp) -> Result<Arc<Topology>> {
        let row =
            system.transactions.get(&ReadView::at(at), &row_key()).await.map_err(|failure| system.error(failure))?;
        let Some(row) = row else { return Ok(self.router.topology()) };
        let mut decoded = self.decoded.borrow_mut();
        if decoded.0 != row {
            let stored = encoding::from_row(&row)?;
            *decoded = (row, Arc::new(self.router.topology().restored(stored)));
        }
        Ok(decoded.1.clone())
    }

    /// Installs a single node's stored topology at its start.
    pub async fn restore(&self) -> Result<()> {
        let system = self.router.tablets().require(self.router.topology().system_tablet())?;
        self.install(self.stored(&system, Timestamp::MAX).await?).await?;
        self.configure_history(&self.router.topology());
        Ok(())
    }

    /// Makes the node keep history or release it, as a topology says. Only the first core calls it.
    pub fn configure_history(&self, topology: &Topology) {
        let sequencer = self.router.tablets().clock().shared();
        sequencer.slot_floor().configure(topology.settings.slots.generation());
        sequencer.history().configure(topology.settings.history());
    }

    /// Asks the system tablet's leader for a change.
    pub async fn request(&self, change: Change) -> Result<Arc<Topology>> {
        let topology = self.router.topology();
        if !topology.is_replicated()
            && !matches!(
                change,
                Change::Set { .. }
                    | Change::Resize { .. }
                    | Change::Unpin
                    | Change::Cancel(_)
                    | Change::ExpirePause
                    | Change::Slots(_)
            )
        {
            let message = "this node is not in a cluster";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("To grow it into one, restart it with --certs-dir and --join naming its own address."));
        }
        // The leader waits before it replaces a node, and may hand over meanwhile. Asking again does no harm.
        let mut tries_left = if matches!(change, Change::Replace { .. }) { REPLACE_TRIES_MAX } else { 1 };
        loop {
            tries_left -= 1;
            match self.router.call(topology.system_tablet(), calls::ChangeTopology { change: change.clone() }).await {
                Err(error) if error.state() == SqlState::CANNOT_CONNECT_NOW && self.lacks_majority() => {
                    let hint = "This needs a majority of the nodes. Start those that `distdb status` lists as unreachable. \
                                If they are lost for good, stop the others and run `distdb recover`.";
                    return Err(error.with_hint(hint));
                }
                Err(error) if tries_left > 0 && error.state() == SqlState::CANNOT_CONNECT_NOW => {}
                outcome => return outcome,
            }
        }
    }

    /// Whether this node reaches too few replicas of the system tablet.
    fn lacks_majority(&self) -> bool {
        let (topology, Some(network)) = (self.router.topology(), self.router.network()) else { return false };
        let system = topology.tablets.get(&topology.system_tablet());
        system.is_some_and(|system| !system.is_available(|place| !network.misses(place.seat.node)))
    }

    /// Makes a change at the system tablet's leader, and publishes the result.
    pub async fn apply(&self, system: &Tablet, change: &Change) -> Result<Arc<Topology>> {
        if system.id != self.router.topology().system_tablet() {
            return Err(Error::internal("a change of the nodes was sent to another tablet than the system's"));
        }
        system.read_barrier().await?;
        if let Change::Replace { name, .. } = change {
            self.check_stopped(system, name).await?;
        }
        if let Change::Leave { .. } = change {
            // A new leader may not know all tables yet, and would take their tablets for unused.
            boxed(self.catalogs.refresh()).await?;
        }
        let (env, own) = (self.router.env(), self.router.node());
        let now = u64::try_from(env.wall_micros() / 1_000_000).unwrap_or(0);
        for _ in 0..TRIES_MAX {
            let snapshot = system.transactions.begin_snapshot();
            let at = snapshot.timestamp();
            let before = self.stored(system, at).await?;
            let unused = before.unused_tablets(&self.router.catalog().tablets());
            let Some(after) = before.changed_with(change, now, &unused)? else { return Ok(before) };
            match after.check_reach(change, &self.heartbeats.silent(&before, own, env.now()), &unused) {
                Err(_) if self.heartbeats.expects_some(&before, own, env.now()) => {
                    env.sleep(heartbeat::INTERVAL / 4).await;
                    continue;
                }
                checked => checked?,
            }
            if let Change::Leave { name } = change
                && let Some((node, _)) = before.member(name)
            {
                removal::await_hints(self, node, name).await?;
                self.heartbeats.note_removal(node, env.now());
            }
            let row = encoding::to_row(&after)?;
            let write = Write { key: row_key(), kind: WriteKind::Put(row) };
            match system.transactions.commit_one(at, vec![write], &[]).await.map_err(|failure| system.error(failure)) {
                Ok(Whole::Committed(_)) => {
                    let after = Arc::new(after);
                    return self.publish(&before, &after).await.map(|()| after);
                }
                // A concurrent change holds the row while it reads from the disk.
                Ok(Whole::Locked(_)) => env.sleep(LOCKED_PAUSE).await,
                Err(error) if error.state() == SqlState::SERIALIZATION_FAILURE => {}
                Err(error) => return Err(error),
            }
        }
        let message = "the nodes of the cluster are being changed by others all the time";
        Err(Error::new(SqlState::OBJECT_IN_USE, message).with_hint("Nothing was done: try again."))
    }

    /// Fails if a member still sends heartbeats. One that has just stopped is given the time to be missed.
    async fn check_stopped(&self, system: &Tablet, name: &str) -> Result<()> {
        let topology = self.stored(system, system.transactions.sequencer().last()).await?;
        let Some((node, _)) = topology.member(name) else { return Ok(()) };
        let env = self.router.env();
        let silence = || self.heartbeats.silence_of(node, env.now());
        if node != self.router.node() {
            env.sleep(heartbeat::SILENT.saturating_sub(silence()) + heartbeat::INTERVAL / 10).await;
            // Only the leader gets heartbeats.
            system.read_barrier().await?;
            if silence() >= heartbeat::SILENT {
                return Ok(());
            }
        }
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("\"{name}\" is running with its data"))
            .with_hint("Only a node that is stopped can be replaced. To retire a working one: distdb node remove."))
    }

    /// Records that a node is alive, and sends it what it has missed.
    pub async fn take_heartbeat(&self, system: &Tablet, heartbeat: Heartbeat) -> Result<Arc<Topology>> {
        self.heartbeats.confirm_leadership(&self.router, system).await?;
        let version = heartbeat.topology;
        let Heartbeat { node, host, port, folder, catalog, build, hostname, .. } = heartbeat;
        let topology = self.stored(system, system.transactions.sequencer().last()).await?;
        let known = topology.members.get(&node).filter(|member| member.has(folder) && !member.is_lost);
        let Some(member) = known else { return Ok(topology) };
        topology.check_build(&member.name, &build)?;
        self.heartbeats.record(node, self.router.env().now(), build.features);
        let current = self.router.catalog();
        if catalog < current.version() && node != self.router.node() {
            let catalogs = self.catalogs.clone();
            self.router.env().spawn(TaskClass::Background, async move { catalogs.push(node, &current).await }).detach();
        }
        if (member.host, member.port, member.folder) != (host, port, folder) {
            return self.apply(system, &Change::Relocate { node, host, port, folder }).await;
        }
        if (&member.build, &member.hostname) != (&*build, &hostname) {
            return self.apply(system, &Change::Describe { node, build, hostname }).await;
        }
        // A node ignores the empty topology, and the real one grows with the cluster.
        Ok(if version == topology.version { Arc::default() } else { topology })
    }

    /// Sends a new topology to its members and to those that have just left, without waiting for them.
    async fn publish(&self, before: &Topology, after: &Arc<Topology>) -> Result<()> {
        // No heartbeat would repair a failure on a single node.
        if !after.is_replicated() {
            return self.router.call_core(ShardId(0), calls::InstallTopology { topology: after.clone() }).await;
        }
        for node in before.members.keys().chain(after.members.keys()).copied().collect::<BTreeSet<_>>() {
            let (router, topology) = (self.router.clone(), after.clone());
            let sending = async move {
                if let Err(error) =
                    router.call_seat(Seat { node, core: ShardId(0) }, calls::InstallTopology { topology }).await
                {
                    let node = router.topology().name_of(node);
                    tracing::debug!(%error, node, "a node did not hear of a change of the nodes; it will ask");
                }
            };
            self.router.env().spawn(TaskClass::Replication, sending).detach();
        }
        Ok(())
    }

    /// Adopts a topology if it is newer than this core's. The first core does so for the whole node.
    pub async fn install(&self, topology: Arc<Topology>) -> Result<()> {
        let router = &self.router;
        while self.is_installing.replace(true) {
            self.installed.wait().await;
        }
        let _guard = InstallGuard(self);
        if topology.version <= router.topology().version {
            return if self.is_unsaved.get() { self.save(&router.topology()).await } else { Ok(()) };
        }
        if topology.members.keys().any(|node| *node != router.node()) {
            router.tablets().clock().shared().note_peers(topology.version);
        }
        if router.core() == ShardId(0) {
            if router.network().is_some() {
                self.save(&topology).await?;
            } else if topology.is_replicated() {
                return Err(not_connected());
            }
            self.configure_history(&topology);
            for core in router.cores().skip(1) {
                router.call_core(core, calls::InstallTopology { topology: topology.clone() }).await?;
            }
        } else if topology.is_replicated() && router.network().is_none() {
            // The core must first host its replicas by the topology that it started with.
            return Err(not_connected());
        }
        router.install_topology(topology);
        Ok(())
    }

    /// Writes the node's file. On a full disk that may wait for a later heartbeat if no replica or member has changed, so that
    /// the node still follows failovers: their fence is the term in the replica's log.
    async fn save(&self, topology: &Topology) -> Result<()> {
        let (env, folder) = (self.router.env(), &self.router.require_network()?.options.folder);
        match topology_file::write(env, folder, topology).await {
            Err(error)
                if error.state() == SqlState::DISK_FULL && has_same_layout(topology, &self.router.topology()) =>
            {
                self.is_unsaved.set(true);
                Ok(())
            }
            written => written.map(|()| self.is_unsaved.set(false)),
        }
    }

    /// Whether a topology is being installed right now.
    pub fn is_installing(&self) -> bool {
        self.is_installing.get()
    }
}

/// Whether two topologies have the same members, features and replicas, whichever of them lead.
fn has_same_layout(one: &Topology, other: &Topology) -> bool {
    let replicas = |topology: &Topology| -> Vec<_> {
        let tablets = topology.tablets.iter();
        tablets.map(|(id, it)| (*id, BTreeSet::from_iter(it.wanted.clone()), it.going.clone(), it.is_growing)).collect()
    };
    one.members == other.members && one.features == other.features && replicas(one) == replicas(other)
}

fn not_connected() -> Error {
    Error::internal("a core has not joined its cluster yet")
}
