//! What one core does, from its start to its end.

use super::{
    Report,
    at_work::AtWork,
    call::{self, Command},
    certificate_watch::CertificateWatch,
    cluster::{Cluster, Identity},
    cores::Resizer,
    door::{self, Stage},
    drivers::DriverListener,
    folder, ports,
    recorder::{self, DivergentRows, Recorder},
    security,
};
use crate::{
    base::{ids::ShardId, limits},
    catalog::{Catalog, Preset},
    cluster::Change,
    config::NodeConfig,
    control::unless_shut_down,
    coordinator::{Coordinator, Metrics, NodeAccess, TransactionRegistry},
    env::{
        Env, LocalPart, TaskClass,
        queue::{Receiver, Sender},
    },
    error::{Error, Result},
    observe::metrics::Registry,
    rpc::Mailbox,
    server::{Security, http, pg},
    shard::{self, Shard},
    sql,
    storage::log,
    txn::{self, Sequencer},
};
use futures_lite::future::{or, zip};
use std::{
    cell::RefCell,
    collections::VecDeque,
    net::SocketAddr,
    rc::Rc,
    sync::{Arc, mpsc},
    time::Duration,
};

/// How long statements and open transactions may go on after the node was told to stop.
const GRACE: Duration = Duration::from_secs(5);

/// What a core is started with.
pub struct Start {
    pub id: ShardId,
    /// Its `cores` is the number of shards that are opened.
    pub config: NodeConfig,
    /// The number of cores that the node shall have. The shards beyond it are drained, and take no clients.
    pub cores: u16,
    /// Whether rows have yet to move to those cores.
    pub is_resizing: bool,
    pub first: FirstStart,
    /// The random number of the data directory, which the backups of a single node record.
    pub directory: u64,
    pub sequencer: Arc<Sequencer>,
    pub cluster: Option<Arc<Cluster>>,
    pub registry: Registry,
    pub certificates: CertificateWatch,
    pub security: Security,
    /// Of all cores, by number.
    pub commands: Vec<Sender<Command>>,
    pub receiver: Receiver<Command>,
    pub reports: mpsc::Sender<Report>,
    pub at_work: AtWork,
    pub transactions: TransactionRegistry,
    pub access: NodeAccess,
    /// `None` in the simulator, which runs no recorder because that reads the real process and disks.
    pub divergent: Option<DivergentRows>,
    /// Its part of the clients that come by the Unix socket.
    pub local: Option<LocalPart>,
}

/// What a node has to store before it serves for the first time.
#[derive(Clone, Copy, Default)]
pub struct FirstStart {
    /// Whether its data directory was restored.
    pub is_restored: bool,
    /// That setting of a new single node. A cluster has it in its first topology.
    pub hot_spot_interval: Option<u64>,
    /// The defaults to assume, if the folder may be that of a founder.
    pub defaults: Option<Preset>,
}

/// What a core is told, in order.
struct Orders {
    receiver: Receiver<Command>,
    waiting: VecDeque<Command>,
}

impl Orders {
    /// The next one; `None` when nobody can give any more.
    async fn next(&mut self) -> Option<Command> {
        if self.waiting.is_empty() {
            self.hear().await;
        }
        self.waiting.pop_front()
    }

    async fn hear(&mut self) -> bool {
        let mut commands = Vec::new();
        let is_open = self.receiver.recv_many(&mut commands).await;
        self.waiting.extend(commands);
        is_open
    }

    /// Does something that may wait for other cores, unless this one is told to stop: another may have failed, and never answer.
    async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let stopped = async {
            while !self.waiting.iter().any(|command| matches!(command, Command::Stop)) && self.hear().await {}
            None
        };
        or(async { Some(work.await) }, stopped).await
    }
}

/// The life of a core. What goes wrong while starting is reported, later failures are the result.
pub async fn run(env: Env, start: Start, options: shard::Options) -> Result<()> {
    let Start { id, config, cores, cluster, registry, commands, receiver, reports, at_work, security, .. } = start;
    let mut orders = Orders { receiver, waiting: VecDeque::new() };
    let stage = Rc::new(RefCell::new(Stage::default()));
    let identity = cluster.as_ref().map(|cluster| &cluster.identity);
    let answers = http_answers(&env, &config, identity, &registry, &stage, &commands, start.directory);
    let answers = start.certificates.attach(&env, id, &registry, answers);
    let (http, answers) = match id {
        ShardId(0) => (listen_http(&env, &config, &security, answers).await, None),
        _ => (Ok(None), (id.0 < cores).then(|| door::forward_commands(answers, commands[0].clone()))),
    };
    let http = match http {
        Ok(http) => http,
        Err(error) => return report_failure(&reports, error),
    };
    let waits = id == ShardId(0) && cluster.is_some();
    let refusing = match if waits { refuse_with(&env, &config, &security, &stage).await } else { Ok(None) } {
        Ok(refusing) => refusing,
        Err(error) => return report_failure(&reports, error),
    };
    let shard = match orders.unless_stopped(open_shard(env.clone(), options)).await {
        Some(Ok(shard)) => shard,
        Some(Err(error)) => return report_failure(&reports, error),
        None => return Ok(()),
    };
    if let Some(cluster) = &cluster {
        stage.replace(Stage::Meeting(cluster.nodes()));
        let connecting = unless_shut_down(&env, cluster.connect(&env, &shard, &config, &registry, &start.certificates));
        match orders.unless_stopped(connecting).await {
            Some(Ok(())) => {}
            Some(Err(error)) => return report_failure(&reports, error),
            None => return Ok(()),
        }
    }
    let coordinator = Coordinator::new(shard.clone(), register_metrics(&shard, &registry));
    coordinator.share_transactions(start.transactions);
    coordinator.share_access(start.access);
    stage.replace(Stage::Waiting(shard.clone()));
    let mut core = Core { env, config, shard, coordinator, security, stage, http, recorder: None };
    if id == ShardId(0)
        && let Some(Err(error)) = orders.unless_stopped(core.lead_start(&commands, start.first)).await
    {
        return report_failure(&reports, error);
    }
    let Some(Command::Serve) = orders.next().await else { return core.shard.close().await };
    core.shard.tablets().own().lsm().memory().load_resident().await;
    core.start_jobs(start.divergent);
    if id == ShardId(0) {
        core.resize(cores, start.is_resizing);
    }
    let pg = match if id.0 < cores { core.open_pg(start.local).await } else { Ok(None) } {
        Ok(pg) => pg,
        Err(error) => {
            report_failure(&reports, error)?;
            return core.shard.close().await;
        }
    };
    let drivers = core.open_drivers(cores, &registry, &start.certificates).await;
    stop_refusing(refusing).await;
    core.announce_serving(&commands).await;
    // The starter may have given up meanwhile; then a stop command follows.
    let _ = reports.send(Report::Serving);
    drop(reports);
    or(drain_before_removal(core.coordinator.clone(), pg.as_ref()), core.serve(&mut orders, answers)).await;
    core.close(pg, drivers, at_work).await
}

/// Opens a shard that keeps all row versions, until the node knows its history settings and checkpoints.
fn open_shard(env: Env, options: shard::Options) -> impl Future<Output = Result<Shard>> {
    options.sequencer.history().hold();
    options.sequencer.newest_catalog().hold();
    Shard::open(env, options)
}

/// Registers the metrics of a core's router and log, and returns those of its coordinator.
fn register_metrics(shard: &Shard, registry: &Registry) -> Metrics {
    let registry = registry.shard(shard.id().0);
    shard.router().traffic().expose(&registry);
    let syncs = shard.tablets().log().sync_latency().clone();
    registry.histogram("distdb_log_sync_seconds", "Time of a synchronous write to the log", &[], syncs);
    Metrics::new(&registry)
}

/// What a shard is made of: its folders, and its part of the node's memory. Of that part the trees get
/// [`NodeConfig::tree_bytes`], buffered writes of open transactions an eighth, what statements are made of and the rows that they
/// hold a fifth, and the rest is for connections and the allocator's waste.
pub fn shard_options(
    config: &NodeConfig,
    id: ShardId,
    sequencer: &Arc<Sequencer>,
    cluster: Option<&Cluster>,
    mailbox: Mailbox,
) -> shard::Options {
    let share = config.memory_bytes as usize / config.cores;
    let folder = folder::of_shard(id);
    let buffers_bytes_max = share / 8;
    // Replicas also keep Raft entries in memory.
    let trees_bytes = if cluster.is_some() { share / 20 * 9 } else { config.tree_bytes() };
    let mut lsm = config.lsm_options(config.data_dir.join(&folder), trees_bytes);
    let replication = cluster.map(|cluster| cluster.replication(config, id, &lsm, trees_bytes));
    lsm.log_bytes_max = lsm.memtable_bytes as u64 * 4;
    let transactions = txn::Options {
        buffer_bytes_max: txn::Options::default().buffer_bytes_max.min(buffers_bytes_max / 4),
        buffers_bytes_max,
        row_bytes_max: limits::ROW_BYTES_MAX.min(config.memory_bytes as usize / limits::ROW_MEMORY_SHARE),
        // While one is filled another is written out, in a memtable's place.
        load_bytes_max: lsm.memtable_bytes.min(buffers_bytes_max),
        ..txn::Options::default()
    };
    shard::Options {
        id,
        node_name: config.node_id.clone(),
        zone: config.parsed_zone(),
        mailbox,
        sequencer: sequencer.clone(),
        log: log::Options {
            segment_bytes: segment_bytes(lsm.memtable_bytes),
            ..log::Options::new(config.wal_dir().join(&folder))
        },
        lsm,
        transactions,
        temporary_folder: folder::temporary(config, id),
        statements_bytes_max: share / 5,
        replication,
        catalog: Arc::new(cluster.map_or_else(Catalog::default, Cluster::first_catalog)),
        system_catalog: &sql::system::SYSTEM_CATALOG,
        bind_rules: sql::bind::multi_rules::bind_rules,
        encode_all: config.encode_all,
    }
}

/// A memtable's worth of log is let go at a time. Several segments hold it, so that a small node does not keep a large log.
fn segment_bytes(memtable_bytes: usize) -> u64 {
    const ROUND: u64 = 64 << 10;
    (memtable_bytes as u64 / 4).clamp(2 << 20, 32 << 20).next_multiple_of(ROUND)
}

/// A node that the cluster has let go has nothing to serve.
async fn stop_when_removed(shard: Shard, commands: Vec<Sender<Command>>) {
    shard.control().removed().await;
    tracing::warn!("this node was removed from the cluster: it stops; its data directory cannot be used again");
    for core in commands {
        let _ = core.send(Command::Stop).await;
    }
}

/// Refuses new transactions while the last replicas of a node that is being removed move away: once it is no member, it cannot
/// commit. Never returns, because a move can be taken back.
async fn drain_before_removal(coordinator: Coordinator, pg: Option<&pg::Server>) {
    let router = coordinator.shard().router();
    loop {
        let (topology, node) = (router.topology(), router.node());
        let mut wanted = topology.tablets.values().flat_map(|tablet| &tablet.wanted);
        let is_leaving = router.has_other_nodes() && topology.members.get(&node).is_none_or(|member| member.is_leaving);
        let is_draining = is_leaving && wanted.all(|place| place.seat.node != node);
        if is_draining != coordinator.is_draining() {
            coordinator.set_draining(is_draining);
            pg.iter().for_each(|pg| pg.set_draining(is_draining));
        }
        router.topology_changed().await;
    }
}

fn report_failure(reports: &mpsc::Sender<Report>, error: Error) -> Result<()> {
    let _ = reports.send(Report::Failed(error));
    Ok(())
}

/// The HTTP listener of a node whose cores do not run yet.
pub(super) async fn open_http(
    env: &Env,
    config: &NodeConfig,
    identity: Option<&Identity>,
    registry: &Registry,
    stage: &Rc<RefCell<Stage>>,
) -> Result<Option<http::Server>> {
    let security = security::open(config, &CertificateWatch::default())?;
    listen_http(env, config, &security, http_answers(env, config, identity, registry, stage, &[], 0)).await
}

fn http_answers(
    env: &Env,
    config: &NodeConfig,
    identity: Option<&Identity>,
    registry: &Registry,
    stage: &Rc<RefCell<Stage>>,
    cores: &[Sender<Command>],
    directory: u64,
) -> http::Answers {
    let certificate_until = identity.and_then(|identity| identity.certificate_until(env, &config.node_id));
    door::answers(stage, env, registry.clone(), config, certificate_until, cores, directory)
}

/// Opens nothing if the port is 0: a node inside another program needs no listener.
async fn listen_http(
    env: &Env,
    config: &NodeConfig,
    security: &Security,
    answers: http::Answers,
) -> Result<Option<http::Server>> {
    if config.http_port == 0 {
        return Ok(None);
    }
    let defaults = http::Options::at(SocketAddr::new(config.listen_host(), config.http_port));
    let descriptors = crate::env::probe::open_files_max() as usize / 8 / config.cores;
    let options = http::Options {
        connections_max: descriptors.clamp(64, 1024),
        body_bytes_max: config.memory_bytes as usize / config.cores / 8,
        security: security.clone(),
        ..defaults
    };
    http::Server::open(env, answers, options).await.map(Some)
}

/// Answers PostgreSQL clients with 57P03 while the node waits for its cluster, which can take any time. A single node does not:
/// scripts may take its open port for readiness.
pub(super) async fn refuse_clients(
    env: &Env,
    config: &NodeConfig,
    stage: &Rc<RefCell<Stage>>,
) -> Result<Option<pg::Server>> {
    refuse_with(env, config, &security::open(config, &CertificateWatch::default())?, stage).await
}

async fn refuse_with(
    env: &Env,
    config: &NodeConfig,
    security: &Security,
    stage: &Rc<RefCell<Stage>>,
) -> Result<Option<pg::Server>> {
    if config.pg_port == 0 {
        return Ok(None);
    }
    let (address, stage) = (SocketAddr::new(config.listen_host(), config.pg_port), stage.clone());
    let reason = Box::new(move || stage.borrow().describe());
    pg::Server::open_refusing(env, reason, pg::Options { security: security.clone(), ..pg::Options::at(address) })
        .await
        .map(Some)
}

/// Closes the listener of [`refuse_clients`].
pub(super) async fn stop_refusing(refusing: Option<pg::Server>) {
    if let Some(server) = refusing {
        server.stop(Duration::ZERO, || ()).await;
    }
}

struct Core {
    env: Env,
    config: NodeConfig,
    shard: Shard,
    coordinator: Coordinator,
    security: Security,
    /// How far it has come.
    stage: Rc<RefCell<Stage>>,
    http: Option<http::Server>,
    recorder: Option<Rc<Recorder>>,
}

impl Core {
    /// The first core's part of the start: when every shard has recovered, the catalog goes to all, and then they serve.
    async fn lead_start(&self, commands: &[Sender<Command>], first: FirstStart) -> Result<()> {
        let FirstStart { is_restored, hot_spot_interval, defaults } = first;
        self.shard.control().start_node().await?;
        Box::pin(super::migrate::run(&self.shard)).await?;
        if is_restored {
            self.coordinator.pause_row_expiry().await?;
            Box::pin(super::slots::invalidate_restored(&self.shard, &self.config.data_dir)).await?;
        }
        if hot_spot_interval.is_some() {
            let change = Change::Set { name: "hot_spot_interval".into(), value: hot_spot_interval };
            Box::pin(self.shard.control().change_topology(change)).await?;
        }
        Box::pin(super::defaults::settle(&self.coordinator, &self.config, defaults)).await?;
        Box::pin(security::settle(&self.security, &self.config, &self.coordinator)).await?;
        for core in commands {
            // A core that failed has reported it; its queue is closed.
            let _ = core.send(Command::Serve).await;
        }
        let leaving = stop_when_removed(self.shard.clone(), commands.to_vec());
        self.shard.tasks().spawn(TaskClass::Background, leaving);
        Ok(())
    }

    /// From now on requests are served. The first core then has the others open their HTTP listeners.
    async fn announce_serving(&self, commands: &[Sender<Command>]) {
        self.stage.replace(Stage::Serving(self.coordinator.clone()));
        if self.shard.id() == ShardId(0) {
            for other in commands.iter().skip(1) {
                // A core that failed has reported it; its queue is closed.
                let _ = other.send(Command::ListenHttp).await;
            }
        }
    }

    fn start_jobs(&mut self, divergent: Option<DivergentRows>) {
        self.coordinator.keep_figures();
        self.coordinator.reshape();
        if let Some(divergent) = divergent {
            self.recorder = recorder::start(&self.coordinator, &self.config, divergent);
        }
    }

    fn resize(&self, cores: u16, is_pending: bool) {
        let (coordinator, folder) = (self.coordinator.clone(), self.config.data_dir.clone());
        self.shard.tasks().spawn(TaskClass::Background, Resizer { coordinator, folder, cores, is_pending }.run());
    }

    async fn open_drivers(&self, cores: u16, registry: &Registry, certificates: &CertificateWatch) -> DriverListener {
        DriverListener::open(&self.coordinator, &self.config, cores, registry, certificates, self.security.clone())
            .await
    }

    async fn open_pg(&self, local: Option<LocalPart>) -> Result<Option<pg::Server>> {
        if self.config.pg_port == 0 {
            return Ok(None);
        }
        let address = SocketAddr::new(self.config.listen_host(), self.config.pg_port);
        let message_bytes_max = self.config.memory_bytes as usize / self.config.cores / 8;
        let defaults = pg::Options { security: self.security.clone(), ..pg::Options::at(address) };
        // Half of the descriptors are for files; a few connections beyond the sessions are told that there are too many.
        let descriptors = crate::env::probe::open_files_max() as usize / 2 / self.config.cores;
        let connections_max = defaults.connections_max.min(descriptors);
        let sessions_max = defaults.sessions_max.min(connections_max - connections_max / 8);
        let options = pg::Options { message_bytes_max, sessions_max, connections_max, ..defaults };
        let local = match self.config.socket().zip(local) {
            Some((path, part)) => {
                let listener = self.env.listen_local(&path, part);
                Some(listener.map_err(|cause| ports::no_socket(&path, cause))?)
            }
            None => None,
        };
        pg::Server::open(&self.env, self.coordinator.clone(), options, local).await.map(Some)
    }

    /// Runs commands until the node is told to stop. `answers` are for an HTTP listener that this core has yet to open.
    async fn serve(&mut self, orders: &mut Orders, mut answers: Option<http::Answers>) {
        loop {
            let stopped = async {
                self.env.shutdown_requested().await;
                None
            };
            let command = or(orders.next(), stopped).await;
            match command {
                Some(Command::Run(work)) => {
                    let future = work(self.coordinator.clone());
                    self.env.spawn(TaskClass::Query, future).detach();
                }
                Some(first @ (Command::Get(..) | Command::Write(..))) => {
                    orders.waiting.push_front(first);
                    call::start_key_calls(&self.coordinator, &mut orders.waiting);
                }
                Some(Command::ListenHttp) => {
                    let Some(answers) = answers.take() else { continue };
                    match listen_http(&self.env, &self.config, &self.security, answers).await {
                        Ok(http) => self.http = http,
                        Err(error) => tracing::error!(%error, "this core serves no HTTP"),
                    }
                }
                Some(Command::Manage(command, results)) => {
                    let Some(running) = self.http.as_ref().map(|http| http.run(command)) else { continue };
                    let answering = async move { drop(results.try_send(running.await)) };
                    self.env.spawn(TaskClass::Query, answering).detach();
                }
                Some(Command::Serve) => {}
                Some(Command::Stop) | None => return,
            }
        }
    }

    /// The reverse of the start.
    async fn close(self, pg: Option<pg::Server>, drivers: DriverListener, at_work: AtWork) -> Result<()> {
        self.http.iter().for_each(|http| http.keep_logins(self.coordinator.clone()));
        let (until, control) = (self.env.now() + GRACE, self.shard.control());
        let clients = async {
            pg.iter().for_each(|pg| pg.set_draining(true));
            // Their further calls are requests of their own, which are refused from the next step on.
            self.coordinator.drain_transactions(GRACE).await;
            self.stage.replace(Stage::Stopping(self.shard.clone()));
            drivers.drain(until.saturating_sub(self.env.now())).await;
            if let Some(http) = &self.http {
                http.drain(until.saturating_sub(self.env.now())).await;
            }
            match pg {
                Some(pg) => pg.stop(until.saturating_sub(self.env.now()), || self.coordinator.shut_down()).await,
                None => self.coordinator.shut_down(),
            }
        };
        zip(clients, control.hand_over_all(GRACE)).await;
        if let Some(http) = &self.http {
            http.finish().await;
        }
        drivers.finish().await;
        // The core may have been elected again while it waited for its clients.
        let left = until.saturating_sub(self.env.now());
        if !left.is_zero() {
            control.hand_over_all(left).await;
        }
        // Sessions of other cores may go on reading and writing here.
        at_work.end().await;
        control.announce_stop(|seat| self.shard.kv().owes_notifications(seat)).await;
        // Others learn that this one goes, and do not have to wait until it has been silent for long enough.
        self.shard.router().disconnect().await;
        let closed = self.shard.close().await;
        self.coordinator.access().flush_audit();
        self.recorder.iter().for_each(|recorder| recorder.finish(&self.shard));
        // Last, because `distdb stop` takes the closed port for the end of the node.
        if let Some(http) = self.http {
            http.stop().await;
        }
        closed
    }
}
