//! The start of a simulated machine's node, from its folder to its doors, as `distdb start` does it.

use super::{
    machines::{Adjust, Door, Part},
    trace::Trace,
};
use distdb::{
    base::{
        features::Build,
        ids::{NodeId, ShardId},
    },
    cluster::Settings,
    config::NodeConfig,
    control::topology_file,
    coordinator::TransactionRegistry,
    env::{
        Env, TaskClass,
        queue::{self, Sender},
        sim::Node,
    },
    error::{Error, Result},
    node::{
        Report,
        at_work::AtWork,
        call::{Command, Work},
        cluster::{Cluster, Identity, baseline, entry, names},
        folder, grow, layout,
        offline::Offline,
        serve::{self, Start},
    },
    observe::metrics::Registry,
    rpc, shard,
    storage::{log, lsm},
    txn::{self, Sequencer},
};
use send_wrapper::SendWrapper;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, mpsc},
    time::Duration,
};

const COMMANDS_MAX: usize = 64;
/// How often it is looked whether a node serves.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// What all nodes' certificates would name.
const CLUSTER: &str = "simulated";

/// A process that begins.
#[derive(Clone)]
pub struct Boot {
    pub node: Node,
    pub id: NodeId,
    pub config: NodeConfig,
    pub build: Build,
    /// Those of a cluster that it begins.
    pub settings: Settings,
    /// See [`Plan::grows_without_flush`](super::Plan::grows_without_flush).
    pub grows_without_flush: bool,
    pub sleep_ticks: u32,
    pub limits: super::Limits,
    pub adjust: Adjust,
    pub trace: Trace,
    pub part: Rc<Cell<Part>>,
    pub is_tainted: Rc<Cell<bool>>,
    /// Filled once the node serves.
    pub doors: Rc<RefCell<Vec<Door>>>,
    /// All cores have served, and so many of them have ended since.
    pub has_served: Rc<Cell<bool>>,
    pub ended: Rc<Cell<u16>>,
    /// Of every shard, once the folder is ready. The node lives as long as they do.
    pub commands: Rc<RefCell<Vec<Sender<Command>>>>,
}

impl Boot {
    /// Runs the start. A failure ends the process.
    pub async fn run(self) {
        if let Err(error) = self.start().await {
            self.give_up(&error).await;
        }
    }

    async fn start(&self) -> Result<()> {
        let env = self.node.env();
        let config = &names::with_advertised_ip(&env, self.config.clone()).await?;
        folder::make_folders(&env, config).await?;
        let mut label = folder::identify(&env, config).await?;
        if let Some(topology) = baseline::older_topology(&env, config, &label).await? {
            baseline::adopt(&env, config, &self.identity(label.folder), topology, &mut label, |_| {}).await?;
        }
        if self.grows_without_flush && config.names_a_cluster() && !label.is_member {
            (label.is_member, label.growth) = (true, Some(grow::Step::Trees));
        }
        layout::prepare(&Offline { env: &env, config, adjust: &make_small }, &mut label, self.settings).await?;
        let config = NodeConfig { cores: label.shards.into(), ..config.clone() };
        let cluster = if label.is_member { Some(self.find_cluster(&env, &config, label.folder).await?) } else { None };
        self.begin(config, &label, cluster.map(Arc::new));
        Ok(())
    }

    fn identity(&self, folder: u64) -> Identity {
        Identity { cluster: CLUSTER.into(), folder, credentials: None, build: self.build.clone() }
    }

    /// The cluster that the node is a member of; it joins or begins one if need be.
    async fn find_cluster(&self, env: &Env, config: &NodeConfig, folder: u64) -> Result<Cluster> {
        let identity = self.identity(folder);
        let topology = match topology_file::read(env, &config.data_dir).await? {
            Some(topology) => topology,
            None if config.join.is_empty() => entry::listed(config, folder, self.settings)?,
            None => entry::by_addresses(env, config, &identity, self.settings).await?,
        };
        let cluster = Cluster::new(config, identity, topology)?;
        if cluster.own() != self.id {
            return Err(Error::internal(format!("it is node {} for the cluster", cluster.own())));
        }
        if self.part.get() == Part::Joining {
            self.trace.note(format!("n{} has joined", self.id));
            self.part.set(Part::Member);
        }
        Ok(cluster)
    }

    /// Starts the shards.
    fn begin(&self, config: NodeConfig, label: &folder::Identity, cluster: Option<Arc<Cluster>>) {
        let cores = label.shards;
        let (commands, receivers): (Vec<_>, Vec<_>) = (0..cores).map(|_| queue::bounded(COMMANDS_MAX)).unzip();
        self.commands.replace(commands.clone());
        let sequencer = Arc::new(match &cluster {
            None => Sequencer::new(cores),
            Some(cluster) => Sequencer::following(cores, cluster.own().0 as u16),
        });
        let (reports, reported) = mpsc::channel();
        let (mut envs, transactions) = (Vec::new(), TransactionRegistry::default());
        let each = receivers.into_iter().zip(AtWork::of_cores(cores));
        for ((id, mailbox), (receiver, at_work)) in rpc::connect(cores).into_iter().enumerate().zip(each) {
            let start = Start {
                certificates: Default::default(),
                transactions: transactions.clone(),
                access: Default::default(),
                id: ShardId(id as u16),
                config: config.clone(),
                cores: label.cores(),
                is_resizing: label.target_cores.is_some(),
                first: serve::FirstStart { is_restored: label.is_restored, ..Default::default() },
                directory: label.folder,
                sequencer: sequencer.clone(),
                cluster: cluster.clone(),
                registry: Registry::new(),
                security: Default::default(),
                commands: commands.clone(),
                receiver,
                reports: reports.clone(),
                at_work,
                divergent: None,
                local: None,
            };
            let mut options = serve::shard_options(&config, start.id, &sequencer, cluster.as_deref(), mailbox);
            make_small(&mut options);
            if let Some(replication) = &mut options.replication {
                Arc::make_mut(&mut replication.raft).sleep_ticks = self.sleep_ticks;
            }
            self.limits.apply(&mut options);
            (self.adjust)(&mut options);
            let (env, boot) = (self.node.env(), self.clone());
            envs.push(env.clone());
            let life = async move {
                if let Err(error) = serve::run(env, start, options).await {
                    boot.trace.note(format!("n{} core {id} ended: {error:?}", boot.id));
                }
                // Nobody listens any more.
                boot.doors.borrow_mut().clear();
                boot.ended.set(boot.ended.get() + 1);
            };
            self.node.env().spawn(TaskClass::Query, life).detach();
        }
        let boot = self.clone();
        let opening = async move {
            if let Err(error) = until_serving(&envs, reported).await {
                return boot.give_up(&error).await;
            }
            boot.has_served.set(true);
            envs.truncate(boot.config.cores);
            match open_doors(envs, commands).await {
                Some(found) => {
                    boot.trace.note(format!("n{} serves", boot.id));
                    *boot.doors.borrow_mut() = found;
                }
                None => boot.trace.note(format!("n{} ends as soon as it serves", boot.id)),
            }
        };
        self.node.env().spawn(TaskClass::Query, opening).detach();
    }

    /// Ends the node with all its cores, as `distdb start` ends when it fails.
    async fn give_up(&self, error: &Error) {
        let is_leaving = self.part.get() == Part::Leaving && is_removal(error.message());
        if !self.is_tainted.get() && !is_leaving {
            self.trace.violation(format!("n{} does not start: {error:?}", self.id));
        }
        self.node.env().halt(&format!("it could not start: {error:?}")).await;
    }
}

/// Whether a node has ended because it is no member any more.
pub fn is_removal(reason: &str) -> bool {
    reason.contains("was removed from the cluster")
}

async fn until_serving(envs: &[Env], reported: mpsc::Receiver<Report>) -> Result<()> {
    let mut serving = 0;
    while serving < envs.len() {
        match reported.try_recv() {
            Ok(Report::Serving) => serving += 1,
            Ok(Report::Failed(error)) => return Err(error),
            Err(mpsc::TryRecvError::Disconnected) => return Err(Error::internal("a core ended while it was starting")),
            // Reports are for a thread that waits; here there is none.
            Err(mpsc::TryRecvError::Empty) => envs[0].sleep(LOOK_EVERY).await,
        }
    }
    Ok(())
}

/// Fetches the coordinators of cores that serve; `None` if one has ended since.
async fn open_doors(envs: Vec<Env>, commands: Vec<Sender<Command>>) -> Option<Vec<Door>> {
    let found = Rc::new(RefCell::new(Vec::new()));
    for (env, commands) in envs.iter().zip(&commands) {
        let (found, env) = (SendWrapper::new(found.clone()), SendWrapper::new(env.clone()));
        let work: Work = Box::new(move |coordinator| {
            found.borrow_mut().push(Door { env: env.take(), coordinator });
            Box::pin(std::future::ready(()))
        });
        commands.send(Command::Run(work)).await.ok()?;
    }
    while found.borrow().len() < envs.len() {
        envs[0].sleep(LOOK_EVERY).await;
    }
    Some(found.take())
}

/// Sizes at which a few hundred statements fill segments, memtables and tables.
fn make_small(options: &mut shard::Options) {
    let small = |lsm: &mut lsm::Options| {
        lsm.memtable_bytes = 24 << 10;
        lsm.table_bytes = 64 << 10;
        lsm.level_one_bytes = 128 << 10;
        lsm.block_bytes = 1 << 10;
    };
    options.log = log::Options { segment_bytes: 64 << 10, ..log::Options::new(options.log.dir.clone()) };
    small(&mut options.lsm);
    if let Some(replication) = &mut options.replication {
        small(&mut replication.lsm);
        replication.kept_bytes_max = 1 << 20;
    }
    options.transactions = txn::Options {
        buffer_bytes_max: 8 << 10,
        load_bytes_min: 4 << 10,
        load_bytes_max: 8 << 10,
        ..options.transactions.clone()
    };
}
