//! Row 11: a node: one shard per core, the doors on every core, and the order in which they start and stop.
//!
//! It owns threads and folders and nothing of the data. Starting: the data folder is locked and its identity checked; the door
//! for HTTP opens, so that it can be asked how far the rest is; every core opens its shard (which replays its log); the first
//! core reads the catalog, or writes the first one, and hands it to all; only then do the doors for statements open. Stopping is
//! the reverse: the doors take no more clients; statements and open
//! transactions may finish for a while, then they end with 57P01; when all cores are through with that the shards close, and
//! memtables stay in the log.
//!
//! Start with [`Node::start`] or [`Client::open`]; `serve.rs` is what one core does from its start to its end.
//!
//! ```
//! use distdb::{Client, Config, Node};
//!
//! # let folder = std::env::temp_dir().join(format!("distdb-example-{}", std::process::id()));
//! // A node in this process, with everything in one folder and no ports.
//! let mut client = Client::open(&folder)?;
//! client.create_table("users", &[("id", "INT"), ("name", "STRING"), ("age", "INT")], &["id"])?;
//! client.insert("users", &[("id", 1.into()), ("name", "Ann".into()), ("age", 36.into())])?;
//! for row in client.query("SELECT name, age FROM users WHERE age > $1", &[30.into()])? {
//!     let name: String = row.get("name")?;
//!     let age: Option<i32> = row.get("age")?;
//!     println!("{name}: {age:?}");
//! }
//! client.close()?;
//!
//! // One for several clients and threads, which is also a store of keys and values.
//! let node = Node::start(Config::embedded(&folder))?;
//! let rows = node.client()?.select("users", &[("name", "Ann".into())])?;
//! assert_eq!(rows.len(), 1);
//! node.put("greeting", "hello")?;
//! node.batch([("greeting", None), ("a", Some("1")), ("b", Some("2"))])?;
//! assert_eq!(node.scan("", 10)?, [(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), b"2".to_vec())]);
//!
//! // Many operations at once.
//! let writes: Vec<_> = (0..100).map(|number| node.put_async(format!("key {number}"), "value")).collect();
//! writes.into_iter().try_for_each(distdb::Call::wait)?;
//! assert_eq!(node.get_many(["a", "c"])?, [Some(b"1".to_vec()), None]);
//!
//! // A read on the core that owns the key: no hop, no copy, no serialisation.
//! let length = node.run_on(node.owner_of(b"a"), |coordinator| async move {
//!     coordinator.shard().local_get_with(b"a", |value| value.len()).await
//! })??;
//! assert_eq!(length, Some(1));
//!
//! // A range of keys is gone at once, however many there are; of one partition, as keys are spread by their hash.
//! node.run_on(node.owner_of(b"a"), |coordinator| async move {
//!     let shard = coordinator.shard();
//!     shard.local_delete_range(shard.key_value_partition(b"a"), b"a", Some(b"b")).await
//! })??;
//! assert_eq!(node.get("a")?, None);
//! node.stop()?;
//! # std::fs::remove_dir_all(&folder).ok();
//! # Ok::<(), distdb::Error>(())
//! ```

#[doc(hidden)]
pub mod at_work;
mod availability;
pub mod backup;
#[doc(hidden)]
pub mod call;
pub(crate) mod certificate_watch;
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod cluster;
mod cores;
mod defaults;
mod door;
mod drivers;
#[doc(hidden)]
pub mod folder;
#[doc(hidden)]
pub mod grow;
mod grow_multi;
pub mod inspect;
mod key_value;
mod label;
#[doc(hidden)]
pub mod layout;
pub mod local;
mod local_cluster;
#[doc(hidden)]
pub mod manage;
mod metrics;
#[doc(hidden)]
pub mod migrate;
#[doc(hidden)]
pub mod offline;
mod pinning;
mod ports;
mod progress;
#[doc(hidden)]
pub mod rebuild;
mod recorder;
#[doc(hidden)]
pub mod recover;
mod repair;
mod replication_health;
mod routes;
mod row;
mod security;
mod serial_values;
#[doc(hidden)]
pub mod serve;
mod slots;
mod table_rows;
mod tables;
mod transaction;
mod zone_health;

pub use crate::{
    base::modes::{Conflict, CrdtKind},
    catalog::ReplicationMode,
};
pub use call::Call;
pub use client::Client;
pub use local_cluster::{ClusterMember, ClusterOptions, NodeCluster, PartitionStrategy, ReplicationManager};
pub use progress::{Progress, Watch};
pub use row::Row;
pub use table_rows::Table;
pub use transaction::{LockStrategy, Transaction, TransactionOptions};

use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    config::{Cpus, NodeConfig},
    coordinator::{Coordinator, NodeAccess, TransactionRegistry},
    env::{
        self,
        glommio::ShardThread,
        lock::FolderLock,
        queue::{self, Sender},
    },
    error::{Error, Result},
    observe::metrics::Registry,
    rpc::{self, Mailbox},
    txn::Sequencer,
};
use at_work::AtWork;
use call::Command;
use cluster::entry::Host;
use std::{
    future::Future,
    path::Path,
    sync::{Arc, mpsc},
};

/// Commands that may wait for one core.
const COMMANDS_MAX: usize = 1024;

/// A running node.
pub struct Node {
    config: NodeConfig,
    cpus: Cpus,
    commands: Vec<Sender<Command>>,
    /// By core.
    in_flight: Vec<Arc<call::InFlight>>,
    threads: Vec<ShardThread<Result<()>>>,
    routes: Arc<routes::Routes>,
    _lock: Arc<FolderLock>,
}

/// What a core tells while it starts.
#[doc(hidden)]
pub enum Report {
    Serving,
    Failed(Error),
}

impl Node {
    /// Starts a node; returns when it serves statements, or says why it cannot.
    pub fn start(config: NodeConfig) -> Result<Node> {
        Node::start_observed(config, Host::Library, &|_| {})
    }

    /// The same for a node of the `distdb` program, which begins with other settings than an embedded one.
    pub(crate) fn start_server(config: NodeConfig) -> Result<Node> {
        Node::start_observed(config, Host::Server, &|_| {})
    }

    /// `launched` gets the queues of the cores before they serve, through which another thread can stop the start.
    fn start_observed(config: NodeConfig, host: Host, launched: &dyn Fn(&[Sender<Command>])) -> Result<Node> {
        // All that can be told without changing anything comes first.
        let _backend = config.select_io_backend()?;
        let config = cores::of_folder(config);
        config.check()?;
        pinning::check(&config)?;
        let _until_it_serves = ports::claim(&config)?;
        folder::check(&config)?;
        security::check(&config)?;
        let config = cluster::names::resolve_own(config)?;
        if folder::is_new(&config)? {
            cluster::founder::check_empty(&config)?;
        }
        probe(&config)?;
        crate::config::time_zones::load();
        let (lock, identity) = folder::open(&config)?;
        layout::check(&config, &identity)?;
        let identity = cluster::baseline::ensure(&config, identity)?;
        let (lock, mut identity) = (Arc::new(lock), folder::upgrade(&config.data_dir, identity)?);
        if layout::is_changing(&config, &identity) {
            if identity.is_migrating {
                // The migration reads the trees of a single node, as format 1 has laid them out.
                let single = NodeConfig { cores: identity.shards.into(), pg_port: 0, http_port: 0, ..config.clone() };
                Node::launch(single, host, &identity, lock.clone(), &|_| {})?.stop()?;
                identity.is_migrating = false;
            }
            let config = config.clone();
            identity = env::glommio::block_on(move |env| async move {
                let node = offline::Offline { env: &env, config: &config, adjust: &|_| {} };
                layout::prepare(&node, &mut identity, cluster::entry::settings(&config)).await.map(|()| identity)
            })?;
        }
        match Node::launch(config.clone(), host, &identity, lock.clone(), launched) {
            Err(refusal) if cluster::entry::join_as_replacement(&config, identity.folder, &refusal) => {
                Node::launch(config, host, &identity, lock, launched)
            }
            started => started,
        }
    }

    /// Starts the shards of a folder that is ready for them.
    fn launch(
        wanted: NodeConfig,
        host: Host,
        folder: &folder::Identity,
        lock: Arc<FolderLock>,
        launched: &dyn Fn(&[Sender<Command>]),
    ) -> Result<Node> {
        let (shards, cores) = (folder.shards, wanted.cores);
        let config = NodeConfig { cores: usize::from(shards), ..wanted.clone() };
        let (registry, certificates) = (Registry::new(), certificate_watch::CertificateWatch::default());
        let security = security::open(&config, &certificates)?;
        let cluster = cluster::Cluster::of(&config, folder, host)?.map(Arc::new);
        let sequencer = Arc::new(match &cluster {
            None => Sequencer::new(shards),
            Some(cluster) => Sequencer::following(shards, cluster.own().0 as u16),
        });
        let (commands, receivers): (Vec<_>, Vec<_>) =
            (0..shards).map(|_| queue::bounded::<Command>(COMMANDS_MAX)).unzip();
        let mut node = Node {
            config: wanted,
            cpus: Cpus::Unpinned,
            commands,
            in_flight: (0..shards).map(|_| Arc::default()).collect(),
            threads: Vec::new(),
            routes: Arc::new(routes::Routes::new(sequencer.clone())),
            _lock: lock,
        };
        let (mut clients, transactions) = (env::local_parts(cores).into_iter(), TransactionRegistry::default());
        let (access, divergent) = (NodeAccess::new(&config.data_dir), recorder::DivergentRows::default());
        let (each, (reports, reported)) = (receivers.into_iter().zip(AtWork::of_cores(shards)), mpsc::channel());
        let (cpus, is_crowded) = pinning::choose(&config, cores, cluster.as_deref())?;
        for ((number, mailbox), (receiver, at_work)) in (0..shards).zip(rpc::connect(shards)).zip(each) {
            let start = serve::Start {
                id: ShardId(number),
                config: NodeConfig { cpus: cpus.clone(), ..config.clone() },
                cores: cores as u16,
                is_resizing: folder.target_cores.is_some(),
                first: first_start(folder, host),
                directory: folder.folder,
                sequencer: sequencer.clone(),
                cluster: cluster.clone(),
                registry: registry.clone(),
                certificates: certificates.clone(),
                security: security.clone(),
                commands: node.commands.clone(),
                receiver,
                reports: reports.clone(),
                at_work,
                transactions: transactions.clone(),
                access: access.clone(),
                divergent: Some(divergent.clone()),
                local: clients.next(),
            };
            node.spawn(cpus.of_shard(number.into()), is_crowded, start, mailbox)?;
        }
        drop(reports);
        launched(&node.commands);
        node.await_serving(&reported)?;
        if folder.is_migrating {
            folder::finish_migration(&node.config.data_dir)?;
        }
        let routes = node.routes.clone();
        node.cpus = node.run_on(ShardId(0), |core| async move {
            core.shard().tasks().spawn(env::TaskClass::Query, routes.follow(core.shard().router().clone()));
            pinning::in_effect(&cpus)
        })?;
        Ok(node)
    }

    fn spawn(&mut self, cpu: Option<usize>, is_crowded: bool, start: serve::Start, mailbox: Mailbox) -> Result<()> {
        let name = format!("shard-{}", start.id);
        let thread = env::glommio::start_shard(cpu, &name, move |env| {
            if is_crowded {
                env.take_turns();
            }
            let options =
                serve::shard_options(&start.config, start.id, &start.sequencer, start.cluster.as_deref(), mailbox);
            serve::run(env, start, options)
        });
        match thread {
            Ok(thread) => {
                self.threads.push(thread);
                Ok(())
            }
            Err(error) => {
                self.tell_all_to_stop();
                Err(Error::io(format!("cannot start {name}"), error))
            }
        }
    }

    /// Waits until every core serves; if one fails, all stop.
    fn await_serving(&mut self, reported: &mpsc::Receiver<Report>) -> Result<()> {
        let mut serving = 0;
        while serving < self.threads.len() {
            match reported.recv() {
                Ok(Report::Serving) => serving += 1,
                Ok(Report::Failed(error)) => {
                    self.tell_all_to_stop();
                    return Err(error);
                }
                Err(_) => {
                    self.tell_all_to_stop();
                    return Err(Error::internal("a core ended while it was starting; the log says why"));
                }
            }
        }
        Ok(())
    }

    /// Number of shards. After a restart with fewer cores it includes those that are being drained.
    pub fn shards(&self) -> u16 {
        self.commands.len() as u16
    }

    /// The core to give to [`Node::run_on`] for the shard-local calls on a key: the one that leads the key's tablet, if this node
    /// does. The answer changes when partitions or replicas move. It asks no core, so any thread may call it.
    pub fn owner_of(&self, key: &[u8]) -> ShardId {
        self.routes.core_of(key).unwrap_or_default()
    }

    /// The core to give to [`Node::run_on`] for a primary key or partition key of a table, which is named as for
    /// [`local::LocalTable::open`]. `None` if no core of this node owns the key now.
    ///
    /// It waits for up to two cores, so it is not to be called from one. [`local::LocalTable::owns`] is the fast way to test many keys.
    pub fn owner_of_row(&self, table: &str, key: &[crate::base::value::Value]) -> Result<Option<ShardId>> {
        let (table, key) = (table.to_owned(), key.to_vec());
        let locate =
            move |core: Coordinator| async move { local::LocalTable::open(&core, &table).await?.tablet_of(&key) };
        let tablet = self.run_on(ShardId(0), locate)??;
        let Some(owner) = self.routes.core_of_tablet(tablet) else { return Ok(None) };
        self.run_on(owner, move |core| async move { core.shard().tablets().peek(tablet).map(|_| owner) })
    }

    /// The CPUs that its shards are pinned to. Never [`Cpus::Auto`].
    pub fn cpus(&self) -> &Cpus {
        &self.cpus
    }

    /// The settings it runs with.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// A client in this process: SQL without a socket. Clients may be made and used on any thread.
    pub fn client(&self) -> Result<Client> {
        self.client_of("distdb")
    }

    /// The same for another database.
    pub fn client_of(&self, database: &str) -> Result<Client> {
        // Sessions spread over the cores.
        let core = call::next_core(self.config.cores);
        Client::connect(self.commands[core].clone(), database)
    }

    /// Runs a closure on a shard's core and waits for its result. Inside, [`local::LocalTable`] gives shard-local reads and
    /// writes without a hop. Not to be called from a core: it would wait for itself.
    pub fn run_on<T, F>(&self, shard: ShardId, body: impl FnOnce(Coordinator) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let commands = self.commands.get(usize::from(shard.0)).ok_or_else(|| {
            let message = format!("there is no shard {shard}; this node has {}", self.commands.len());
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        call::run_blocking(commands, body)
    }

    /// Stops in good order and waits for the end.
    pub fn stop(mut self) -> Result<()> {
        self.tell_all_to_stop();
        self.join()
    }

    /// Waits until the node ends by itself or by a signal.
    pub fn join(&mut self) -> Result<()> {
        let mut outcome = Ok(());
        for thread in std::mem::take(&mut self.threads) {
            let ended = thread.join().map_err(|error| Error::io("a core ended badly", error)).and_then(|ended| ended);
            if outcome.is_ok() {
                outcome = ended;
            }
        }
        outcome
    }

    fn tell_all_to_stop(&self) {
        for commands in &self.commands {
            // A core that is gone needs no telling; a full queue is drained by a core that lives.
            let _ = commands.try_send(Command::Stop);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tell_all_to_stop();
        if let Err(error) = self.join() {
            tracing::error!(%error, "the node did not shut down cleanly");
        }
    }
}

fn first_start(folder: &folder::Identity, host: Host) -> serve::FirstStart {
    serve::FirstStart {
        is_restored: folder.is_restored,
        hot_spot_interval: host.hot_spot_interval().filter(|_| folder.is_founding && !folder.is_member),
        defaults: folder.is_founding.then(|| host.first_defaults()),
    }
}

/// Runs a node until SIGINT or SIGTERM.
pub fn run(config: NodeConfig) -> Result<()> {
    env::shutdown::install().map_err(|error| Error::io("cannot wait for signals", error))?;
    let _glommio = env::backend::select_glommio();
    let mut node = match Node::start_server(config) {
        Err(error) if error.state() == SqlState::ADMIN_SHUTDOWN => {
            tracing::info!("{error}");
            return Ok(());
        }
        started => started?,
    };
    security::announce(&node.config, node.shards(), node.cpus());
    if let Some(folder) = &node.config.socket_dir {
        tracing::info!("serving on a Unix socket: psql -h {} -p {} distdb", folder.display(), node.config.pg_port);
    }
    node.join()
}

/// Checks what the machine must offer, and says how to mend what is missing.
fn probe(config: &NodeConfig) -> Result<()> {
    let folders: [&Path; 2] = [&config.data_dir, &config.wal_dir()];
    let Err(problems) = env::probe::check(&folders, folder::is_new(config)?) else { return Ok(()) };
    let told = problems.iter().map(ToString::to_string);
    let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "this machine cannot run a node yet");
    Err(error.with_detail(told.collect::<Vec<_>>().join("\n")))
}
