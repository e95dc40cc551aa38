//! Row 6: the control plane: membership, replica placement, the timestamp oracle and the distribution of the catalog.
//!
//! [`Control`] composes the parts below. Its methods work on a single node and in a cluster alike.
//!
//! | File | Mechanism |
//! |---|---|
//! | `bootstrap.rs`, [`join`] | how a new cluster's nodes meet, and how a node joins a running cluster |
//! | [`baseline`] | how a member from before release 0.4 waits for the upgrade of the others |
//! | `promotion.rs` | the system tablet of a single node that grows into a cluster |
//! | `topology.rs`, [`topology_file`] | changes of the topology, and their distribution |
//! | `heartbeat.rs`, `ping.rs` | failure detection at the system tablet, and between neighbours |
//! | `locator.rs` | finds members whose addresses have changed |
//! | `placement.rs` | moves replicas to where the topology wants them |
//! | `handover.rs` | planned changes of leaders, which keep the open transactions |
//! | `removal.rs` | keeps a node that has hints from being removed |
//! | `renewal.rs` | rebuilds the replicas of an older copy of the data directory |
//! | `failover.rs` | epochs and leaders of leader-follower tablets |
//! | `repair.rs` | gets damaged replicas a sound copy, and announces a full disk |
//! | `oracle.rs`, `clock_poll.rs`, `epochs.rs` | the timestamp oracle and its client |
//! | `seals.rs` | keeps later commits out of a snapshot |
//! | `sequence_leader.rs`, `sequence_draws.rs` | ordered sequences at the system tablet's leader, and their client |
//! | `horizon.rs` | the oldest snapshot of any live node, below which old versions are removed |
//! | `compaction.rs` | compaction on request, on all cores |
//! | `fences.rs` | table locks on all tablets of a core at once |
//! | `survivors.rs` | what the surviving replicas of a lost tablet know |
//! | `takeover.rs` | what an elected replica learns before it serves |
//! | `catalog_sync.rs` | stores, distributes and refreshes the catalog |
//! | `catalog_file.rs` | the node's own copy of the catalog, for multi-leader tables |
//!
//! It does not know SQL, and does not touch user transactions.

pub mod baseline;
mod bootstrap;
pub mod catalog_file;
mod catalog_sync;
mod clock_poll;
mod compaction;
pub(crate) mod disk_watch;
mod epochs;
mod failover;
mod fences;
mod handover;
mod heartbeat;
mod horizon;
pub mod join;
mod locator;
mod oracle;
mod ping;
mod placement;
mod promotion;
mod removal;
mod renewal;
mod repair;
mod seals;
mod sequence_draws;
mod sequence_leader;
pub mod survivors;
mod takeover;
#[cfg(test)]
mod tests;
mod topology;
pub mod topology_file;

pub use bootstrap::unless_shut_down;
pub use epochs::OVERDUE;
pub(crate) use heartbeat::topology_fits_catalog;
pub use ping::Pulse;
pub use promotion::SystemRows;
pub use seals::Seals;

use self::{
    catalog_sync::CatalogSync, compaction::Compactions, epochs::Epochs, handover::Handovers, horizon::Horizon,
    oracle::Oracle, ping::Pings, sequence_draws::SequenceDraws, takeover::Takeover, topology::TopologyStore,
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::TabletId,
    },
    base::{
        ids::{NodeId, Seat, ShardId, StorageId},
        time::Timestamp,
    },
    catalog::{Catalog, Delta},
    cluster::{
        Change, Reads, Topology,
        proto::{
            CompactionRequest, LeaderStatePart, LeaderStateRequest, LeadershipOffer, LogReport, LogReportRequest,
            SnapshotReports,
        },
    },
    env::{TaskClass, Tasks},
    error::{Error, Result},
    rpc::{
        Handling, Network, Response, Router,
        calls::{self, ControlReply, ControlRequest, Epoch},
    },
    tablet::{Tablet, versions},
    txn::Waiting,
};
use std::{
    collections::BTreeSet,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// How long a requested compaction waits for the system tablet.
const COMPACTION_EPOCH_WAIT: Duration = Duration::from_secs(2);

/// One core's part of the control plane. Cheap to clone.
#[derive(Clone)]
pub struct Control(Rc<Inner>);

struct Inner {
    router: Router,
    catalogs: CatalogSync,
    oracle: Oracle,
    epochs: Rc<Epochs>,
    sequences: Rc<SequenceDraws>,
    takeover: Rc<Takeover>,
    handovers: Rc<Handovers>,
    topology: Rc<TopologyStore>,
    pings: Rc<Pings>,
    horizon: Rc<Horizon>,
    seals: Rc<Seals>,
    compactions: Compactions,
}

impl Control {
    /// Starts nothing yet: see [`Control::join`] and [`Control::start_node`].
    pub fn new(router: Router) -> Control {
        let (catalogs, epochs) = (CatalogSync::new(router.clone()), Rc::new(Epochs::new(router.clone())));
        let handovers = Handovers::new(router.clone());
        let takeover =
            Rc::new(Takeover::new(router.tablets().clone(), epochs.clone(), catalogs.clone(), handovers.clone()));
        let topology = Rc::new(TopologyStore::new(router.clone(), catalogs.clone()));
        let horizon = Horizon::new(router.clone());
        let seals = Seals::new(router.clone(), horizon.clone());
        let (oracle, sequences, pings, compactions) = Default::default();
        Control(Rc::new(Inner {
            router,
            catalogs,
            oracle,
            epochs,
            sequences,
            takeover,
            handovers,
            topology,
            pings,
            horizon,
            seals,
            compactions,
        }))
    }

    /// Makes this core part of a cluster: waits for its bootstrap, hosts the core's replicas and starts the background tasks. The
    /// first core publishes a new cluster's topology to the others through `first`.
    pub async fn join(&self, network: Network, first: &OnceLock<Arc<Topology>>, tasks: &Tasks) -> Result<()> {
        let Inner { router, takeover, topology, pings, .. } = &*self.0;
        bootstrap::wait(router, &network, first).await?;
        // Before a newer topology can arrive: only the first one tells which replicas a cluster starts with.
        placement::host_initial(router, &network).await?;
        if router.core() == ShardId(0) {
            topology.configure_history(&router.topology());
        }
        router.attach(network.clone());
        takeover.register();
        tasks.spawn(TaskClass::Background, placement::run(topology.clone(), network.clone(), self.0.handovers.clone()));
        tasks.spawn(TaskClass::Background, renewal::run(topology.clone()));
        tasks.spawn(TaskClass::Replication, network.clone().close_unused(router.env().clone()));
        failover::start(topology, tasks);
        repair::start(topology, tasks);
        if router.topology().settings.reads != Reads::Lease {
            tasks.spawn(TaskClass::Background, takeover.clone().stay_informed());
        }
        if router.core() == ShardId(0) {
            tasks.spawn(TaskClass::Background, heartbeat::run(topology.clone(), network.clone()));
            tasks.spawn(
                TaskClass::Background,
                locator::run(router.env().clone(), network.clone(), Some(router.clone())),
            );
            tasks.spawn(TaskClass::Background, catalog_file::run(router.clone(), network.clone()));
            tasks.spawn(TaskClass::Replication, self.0.horizon.clone().run());
            tasks.spawn(TaskClass::Replication, self.0.seals.clone().watch());
            tasks.spawn(TaskClass::Replication, pings.clone().run(topology.clone(), network));
        }
        Ok(())
    }

    /// The first core's part of a node's start: once all cores have recovered, it gives them the stored catalog and topology.
    pub fn start_node(&self) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let Inner { router, catalogs, epochs, topology, .. } = &*self.0;
            for core in router.cores() {
                router.call_core(core, calls::AwaitRecovery).await?;
            }
            let catalog = match router.network() {
                Some(network) => {
                    unless_shut_down(router.env(), bootstrap::first_catalog(router, network, epochs)).await?
                }
                None => {
                    topology.restore().await?;
                    catalogs.load_or_create().await?
                }
            };
            catalogs.install_on_node(&catalog).await?;
            let (now, newest) = (router.env().now(), router.tablets().clock().shared().newest_catalog());
            if self.is_provisional() && newest.version() == catalog.version() {
                // The node's own copy was stored after a topology that fits it.
                newest.topology_lease.extend(now);
            }
            Ok(())
        })
    }

    /// Whether the node serves by its own copy of the catalog, and has not reached the system tablet since it started.
    pub fn is_provisional(&self) -> bool {
        self.0.router.tablets().clock().shared().floor() == Timestamp::MAX
    }

    /// Starts a control call at a tablet that is led here.
    pub fn handle(&self, tablet: Tablet, request: ControlRequest) -> Handling<Response> {
        let control = self.clone();
        match request {
            ControlRequest::DrainWriters(call) => match tablet.transactions.ask(call.table, call.transaction) {
                Err(failure) => Handling::Done(Err(tablet.error(failure))),
                Ok(waiting) => {
                    let draining = async move { control.drain_writers(&tablet, waiting).await };
                    Handling::pending(draining, |()| Response::Control(ControlReply::DrainWriters(())))
                }
            },
            ControlRequest::FenceTablets(call) => fences::fence(self.0.router.tablets(), tablet, call),
            ControlRequest::ConfirmFences(call) => {
                fences::confirm(self.0.router.tablets(), self.0.takeover.clone(), tablet, call)
            }
            ControlRequest::UnfenceTablets(call) => fences::unfence(self.0.router.tablets(), tablet, &call),
            ControlRequest::AwaitWriters(call) => fences::await_writers(tablet, &call),
            request => Handling::pending(async move { control.execute(&tablet, request).await }, Response::Control),
        }
    }

    /// Rare calls with large futures are boxed, or every request for an epoch would pay for their size.
    async fn execute(&self, system: &Tablet, request: ControlRequest) -> Result<ControlReply> {
        let Inner { router, oracle, topology, .. } = &*self.0;
        let epoch = |at| Epoch { at, catalog: router.catalog().version() };
        match request {
            ControlRequest::AllocateEpoch(_) => {
                oracle.allocate(router, system, None).await.map(epoch).map(ControlReply::AllocateEpoch)
            }
            ControlRequest::AllocateEpochWith(call) => oracle
                .allocate(router, system, Some(call.follower))
                .await
                .map(epoch)
                .map(ControlReply::AllocateEpochWith),
            ControlRequest::DrawSequence(call) => {
                boxed(sequence_leader::draw(router, &self.0.epochs, system, call)).await.map(ControlReply::DrawSequence)
            }
            // Only release 0.4 sends it, before it has its first catalog.
            ControlRequest::GetCatalogVersion(_) => {
                catalog_sync::stored_version(system).await.map(ControlReply::GetCatalogVersion)
            }
            ControlRequest::CloseTimestamp(call) => {
                boxed(system.close_timestamp(call.at)).await.map(ControlReply::CloseTimestamp)
            }
            ControlRequest::FindWrittenStorages(call) => {
                let (topology, interval) = (router.topology(), (call.since, call.until));
                let finding = versions::find_written(router.tablets(), &topology, &call.tablets, interval);
                Ok(ControlReply::FindWrittenStorages(boxed(finding).await))
            }
            ControlRequest::ReadVersions(call) => {
                let topology = router.topology();
                boxed(versions::read(system, &topology, call.query, call.from, call.is_for_previous))
                    .await
                    .map(ControlReply::ReadVersions)
            }
            ControlRequest::FindLastCommit(call) => {
                boxed(versions::last_commit(system, call.until)).await.map(ControlReply::FindLastCommit)
            }
            ControlRequest::LoadCatalog(_) => boxed(catalog_sync::load(system)).await.map(ControlReply::LoadCatalog),
            ControlRequest::FetchCatalogDelta(call) => {
                boxed(self.0.catalogs.stored_since(system, call.base)).await.map(ControlReply::FetchCatalogDelta)
            }
            ControlRequest::InstallLeaderDelta(call) => {
                self.0.catalogs.apply_on_core(call.delta).map(ControlReply::InstallLeaderDelta)
            }
            ControlRequest::Announce(call) => {
                boxed(topology.take_heartbeat(system, call.heartbeat)).await.map(ControlReply::Announce)
            }
            ControlRequest::ChangeTopology(call) => {
                boxed(topology.apply(system, &call.change)).await.map(ControlReply::ChangeTopology)
            }
            ControlRequest::DrainWriters(_)
            | ControlRequest::FenceTablets(_)
            | ControlRequest::ConfirmFences(_)
            | ControlRequest::UnfenceTablets(_)
            | ControlRequest::AwaitWriters(_) => Err(Error::internal("a control call has no handler")),
        }
    }

    async fn drain_writers(&self, tablet: &Tablet, waiting: Waiting) -> Result<()> {
        // This comes first: it may take so long that the leadership moves away and back, and the lock is lost.
        self.0.takeover.record_table_lock(tablet.id).await?;
        let drained = tablet.transactions.drain(waiting).await;
        tablet.durable_barrier().await?;
        drained.map_err(|failure| tablet.error(failure))
    }

    /// The newest topology that this core has seen.
    pub fn topology(&self) -> Arc<Topology> {
        self.0.router.topology()
    }

    /// Changes the members, the replica placement or a setting, and returns the new topology. A single node has settings only.
    pub fn change_topology(&self, change: Change) -> Boxed<'_, Result<Arc<Topology>>> {
        boxed(self.0.topology.request(change))
    }

    /// Adopts a topology if it is newer than this core's.
    pub fn install_topology(&self, topology: Arc<Topology>) -> Boxed<'_, Result<()>> {
        boxed(self.0.topology.install(topology))
    }

    /// Resolves when this node has been removed from its cluster.
    pub async fn removed(&self) {
        while !self.0.router.network().is_some_and(Network::has_left) {
            self.0.router.topology_changed().await;
        }
    }

    /// Whether this core is connected to a node, or runs on it.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.0.router.network().map_or(node == self.0.router.node(), |network| network.reaches(node))
    }

    /// Whether this core tries to reach a node and fails.
    pub fn misses(&self, node: NodeId) -> bool {
        self.0.router.network().is_some_and(|network| network.misses(node))
    }

    /// The members that send no heartbeats. Only the leader of the system tablet knows, and not right after its election.
    pub fn silent_members(&self) -> Option<BTreeSet<NodeId>> {
        let (heartbeats, topology) = (&self.0.topology.heartbeats, self.topology());
        let (own, now) = (self.0.router.node(), self.0.router.env().now());
        (!heartbeats.expects_some(&topology, own, now)).then(|| heartbeats.silent(&topology, own, now))
    }

    /// Whether a node is not expected back, unlike one that restarts. Only the leader of the system tablet knows.
    pub fn is_dead(&self, node: NodeId) -> bool {
        let (heartbeats, now) = (&self.0.topology.heartbeats, self.0.router.env().now());
        let network = self.0.router.network();
        network.is_some_and(|it| it.misses(node) && heartbeats.is_dead(node, now, placement::replace_after(it)))
    }

    /// How a node answers pings, if it ever has. Only the first core knows.
    pub fn pulse(&self, node: NodeId) -> Option<Pulse> {
        self.0.pings.pulse(node, self.0.router.env().now())
    }

    /// Makes snapshots that begin from now on see everything that any node acknowledged before the call.
    pub async fn catch_up(&self) -> Result<()> {
        self.0.epochs.catch_up().await
    }

    /// Up to `count` values of an ordered sequence in this core's catalog, by [`calls::DrawSequence`].
    pub async fn draw_sequence(&self, id: (u32, u64), count: u32) -> Result<Option<calls::SequenceRun>> {
        self.0.sequences.draw(&self.0.router, id, count).await
    }

    /// Brings the clocks of all reachable nodes up to this node's. A snapshot that is open here then also keeps the versions of
    /// any timestamp that one of them hands out later.
    pub async fn share_clock(&self) {
        self.0.horizon.exchange_with_all().await;
    }

    /// Keeps later commits out of snapshots.
    pub fn seals(&self) -> &Rc<Seals> {
        &self.0.seals
    }

    /// [`Control::share_clock`] with a short wait. Returns the wall clock of each node that has answered, in microseconds.
    pub async fn seal_and_read_clocks(&self) -> Vec<(NodeId, i64)> {
        self.0.horizon.exchange_with_reachable().await
    }

    /// Handles [`calls::ExchangeSnapshotReports`].
    pub fn exchange_snapshot_reports(&self, reports: &SnapshotReports) -> SnapshotReports {
        self.0.horizon.record(reports);
        self.0.horizon.reports()
    }

    /// Flushes and compacts these storages, or everything, on every replica, and waits for it. What no snapshot can see is removed.
    /// Returns the nodes that could not be reached.
    pub fn compact<'a>(&'a self, storages: Option<&'a [StorageId]>) -> Boxed<'a, Result<BTreeSet<NodeId>>> {
        boxed(async move {
            // Without a new epoch the horizon may stay behind the latest writes, which is no reason to fail.
            let caught_up = async { self.catch_up().await.is_ok() };
            let overdue = async {
                self.without_epoch_for(COMPACTION_EPOCH_WAIT).await;
                false
            };
            futures_lite::future::or(caught_up, overdue).await;
            compaction::on_all_cores(&self.0.router, &self.0.horizon, storages).await
        })
    }

    /// Waits until [`Control::compact`] would remove the dropped indexes of these storages. Fails with 55006 if a snapshot keeps one.
    pub fn release_indexes<'a>(&'a self, storages: &'a [StorageId]) -> Boxed<'a, Result<()>> {
        boxed(compaction::release_indexes(&self.0.router, storages))
    }

    /// Before the node stops: hands the tablets that this core leads to other nodes, and takes no others. It may be called again.
    pub fn hand_over_all(&self, limit: Duration) -> Boxed<'_, ()> {
        boxed(async move {
            self.0.handovers.leave(limit).await;
        })
    }

    /// Directly before the node closes its connections: makes the other nodes send their calls elsewhere. A core that is left
    /// out takes the stop for a failure.
    pub async fn announce_stop(&self, is_left_out: impl Fn(Seat) -> bool) {
        self.0.handovers.announce_stop(is_left_out).await;
    }

    /// Handles [`calls::RelayEpoch`].
    pub async fn relay_epoch(&self) -> Result<Option<u64>> {
        self.0.epochs.relay().await
    }

    /// Handles [`calls::OfferLeadership`].
    pub fn consider_offer(&self, offer: &LeadershipOffer) -> bool {
        self.0.handovers.consider(offer)
    }

    /// Handles [`calls::FetchLeaderState`].
    pub fn leader_state(&self, request: &LeaderStateRequest) -> Result<LeaderStatePart> {
        self.0.handovers.give_state(request)
    }

    /// Handles [`calls::ReportLog`].
    pub async fn report_log(&self, request: LogReportRequest) -> Result<LogReport> {
        failover::report_log(&self.0.router, request).await
    }

    /// Handles [`calls::Compact`].
    pub async fn poll_compaction(&self, request: CompactionRequest) -> Result<bool> {
        self.0.compactions.poll(&self.0.router, request).await
    }

    /// Whether a snapshot may miss acknowledged writes unless [`Control::catch_up`] precedes it.
    #[inline]
    pub fn clock_may_lag(&self) -> bool {
        self.0.epochs.are_needed()
    }

    /// Whether a snapshot that is taken now sees everything acknowledged, without [`Control::catch_up`]: on a single node, and
    /// mostly on the only node of a cluster.
    #[inline]
    pub fn is_clock_current(&self) -> bool {
        self.0.epochs.is_clock_current()
    }

    /// The timestamp at which a read of one key sees its latest acknowledged value without [`Control::catch_up`]. `snapshot` is
    /// that of a snapshot just opened.
    #[inline]
    pub fn read_timestamp_for_latest(&self, snapshot: Timestamp) -> Timestamp {
        if self.clock_may_lag() { Timestamp::MAX } else { snapshot }
    }

    /// Resolves when epochs have been requested in vain for so long. To be raced against [`Control::catch_up`].
    pub async fn without_epoch_for(&self, time: Duration) {
        self.0.epochs.missing_for(time).await;
    }

    /// Resolves to 57P03 once the system tablet is known to have no majority. To be raced against [`Control::catch_up`].
    pub async fn without_system_majority(&self) -> Error {
        self.0.epochs.majority_lost().await
    }

    /// Whether the last epoch named a newer catalog than this core's, and the system tablet has not been overdue since.
    #[inline]
    pub fn has_missed_catalog(&self) -> bool {
        self.0.epochs.has_missed_catalog()
    }

    /// Installs a catalog on every core that can be reached; the others get it later. On return the leaders of
    /// the default pool's tablets have it, and those of the tablets that the change involves.
    pub async fn install_catalog(
        &self,
        catalog: &Arc<Catalog>,
        involved: &std::collections::BTreeSet<TabletId>,
    ) -> Result<()> {
        self.0.catalogs.install(catalog, involved).await
    }

    /// After this core has committed a change that takes access away: the client's warning, if some nodes have not confirmed it.
    pub fn revocation_warning(&self) -> Option<Error> {
        self.0.catalogs.revocation_warning()
    }

    /// Installs a catalog that this core has, or a newer one, on all cores of one node.
    pub fn push_catalog<'a>(&'a self, node: NodeId, catalog: &'a Arc<Catalog>) -> Boxed<'a, Result<()>> {
        boxed(self.0.catalogs.push(node, catalog))
    }

    /// Handles [`calls::InstallCatalogDelta`].
    pub(crate) async fn install_catalog_delta(&self, delta: Delta) -> Result<u64> {
        self.0.catalogs.apply_on_node(delta).await
    }

    /// Installs the stored catalog on this core. Waits for a change that is being committed.
    pub fn fetch_catalog(&self) -> Boxed<'_, Result<()>> {
        boxed(async move { self.0.catalogs.fetch().await })
    }

    /// Makes this core's catalog at least as new as every change that was acknowledged before the call.
    pub async fn refresh_catalog(&self) -> Result<()> {
        self.0.catalogs.refresh().await
    }

    /// The same, as far as the system tablet replies in time.
    pub async fn try_refresh_catalog(&self) {
        self.0.catalogs.try_refresh().await;
    }
}
