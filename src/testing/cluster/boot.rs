//! The start of a simulated machine's node, from its folder to its doors, as `distdb start` does it.

use super::{
    machines::{Adjust, Door, Part},
    trace::Trace,
};
use crate::{
    base::ids::{NodeId, ShardId},
    cluster::{Settings, Topology},
    config::NodeConfig,
    env::{
        Env, TaskClass,
        queue::{self, Receiver, Sender},
        sim::Node,
    },
    error::{Error, Result},
    node::{
        Report,
        at_work::AtWork,
        call::{Command, Work},
        cluster::{Cluster, Identity, entry},
        serve::{self, Start},
    },
    observe::metrics::Registry,
    shard,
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

/// What a node is told, core by core.
pub struct Mailboxes {
    pub senders: Vec<Sender<Command>>,
    receivers: Vec<Receiver<Command>>,
}

impl Mailboxes {
    pub fn new(cores: u16) -> Mailboxes {
        let (senders, receivers) = (0..cores).map(|_| queue::bounded::<Command>(COMMANDS_MAX)).unzip();
        Mailboxes { senders, receivers }
    }
}

/// A process that begins.
#[derive(Clone)]
pub struct Boot {
    pub node: Node,
    pub id: NodeId,
    pub config: NodeConfig,
    /// Names the data folder.
    pub folder: u64,
    pub sleep_ticks: u32,
    pub adjust: Adjust,
    pub trace: Trace,
    pub part: Rc<Cell<Part>>,
    pub is_tainted: Rc<Cell<bool>>,
    /// Filled once the node serves.
    pub doors: Rc<RefCell<Vec<Door>>>,
    /// All cores have served, and so many of them have ended since.
    pub has_served: Rc<Cell<bool>>,
    pub ended: Rc<Cell<u16>>,
}

impl Boot {
    fn identity(&self) -> Identity {
        Identity { cluster: CLUSTER.into(), folder: self.folder, credentials: None }
    }

    /// Finds the cluster by the addresses of its nodes, and then starts the cores. A new one has these settings.
    pub async fn join(self, settings: Settings, mailboxes: Mailboxes) {
        let env = self.node.env();
        let joining = async {
            let folder = env.create_dir_all(&self.config.data_dir).await;
            folder.map_err(|error| Error::io("the data folder cannot be made", error))?;
            let topology = entry::by_addresses(&env, &self.config, &self.identity(), settings).await?;
            self.begin(topology, mailboxes)
        };
        if let Err(error) = joining.await {
            self.give_up(&error).await;
        }
    }

    /// Starts the cores of a member.
    pub fn begin(&self, topology: Topology, mailboxes: Mailboxes) -> Result<()> {
        let Mailboxes { senders: commands, receivers } = mailboxes;
        let cores = self.config.cores as u16;
        let cluster = Arc::new(Cluster::new(&self.config, self.identity(), topology)?);
        if cluster.own() != self.id {
            return Err(Error::internal(format!("it is node {} for the cluster", cluster.own())));
        }
        if self.part.get() == Part::Joining {
            self.trace.note(format!("n{} has joined", self.id));
            self.part.set(Part::Member);
        }
        let sequencer = Arc::new(Sequencer::following(cores, cluster.own().0 as u16));
        let (reports, reported) = mpsc::channel();
        let mut envs = Vec::new();
        let each = receivers.into_iter().zip(AtWork::of_cores(cores));
        for ((id, mailbox), (receiver, at_work)) in shard::connect(cores).into_iter().enumerate().zip(each) {
            let start = Start {
                id: ShardId(id as u16),
                config: self.config.clone(),
                sequencer: sequencer.clone(),
                cluster: Some(cluster.clone()),
                registry: Registry::new(),
                commands: commands.clone(),
                receiver,
                reports: reports.clone(),
                at_work,
                local: None,
            };
            let mut options = serve::shard_options(&start, mailbox);
            make_small(&mut options);
            if let Some(replication) = &mut options.replication {
                Arc::make_mut(&mut replication.raft).sleep_ticks = self.sleep_ticks;
            }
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
            match open_doors(envs, commands).await {
                Some(found) => {
                    boot.trace.note(format!("n{} serves", boot.id));
                    *boot.doors.borrow_mut() = found;
                }
                None => boot.trace.note(format!("n{} ends as soon as it serves", boot.id)),
            }
        };
        self.node.env().spawn(TaskClass::Query, opening).detach();
        Ok(())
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
