//! Row 8: one core of a node, assembled from the layers below.
//!
//! [`Shard`] holds the core's [`TabletSet`], [`Router`], [`Control`], [`Kv`] and [`Fragments`], and opens and closes them. None of
//! them refers back to it. `dispatch.rs` hands the requests of other cores to the right part, `server.rs` those of other nodes, and
//! `local.rs` has the library's key-value calls.
//!
//! Invariant: a shard and all its parts stay on one thread. Only calls and replies cross.
//!
//! Start with [`Shard::open`].

mod demand;
mod dispatch;
mod listeners;
#[cfg(test)]
mod load_tests;
mod local;
#[cfg(test)]
mod lock_tests;
mod monitor;
mod partition_size;
mod pauses;
#[doc(hidden)]
pub mod row_counts;
mod server;
#[cfg(test)]
pub(crate) mod tests;

pub use dispatch::RowCountsHandler;
pub use listeners::{Inbox, Listeners};
pub use monitor::NodeReporter;
pub use monitor::node_links;
pub use server::Server;

use self::dispatch::Dispatch;
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{ShardId, TabletId},
        time::Timestamp,
    },
    catalog::Catalog,
    cluster::Topology,
    control::{Control, disk_watch},
    env::{Env, TaskClass, Tasks},
    error::{Error, Result},
    fragment::{Fragments, scratch::Scratch},
    kv::Kv,
    rpc::{Dispatcher, Mailbox, NodeOptions, Router, Status, calls},
    sql::{execute::memory::Budget, expr::system_catalog::SystemCatalog, modify::Layout},
    storage::{
        log::{self, Log},
        lsm,
    },
    tablet::{
        self, Clock, TabletSet, Upkeep,
        multi::{BindRules, IndexKey},
        raft,
    },
    transport::Transport,
    txn::{self, Sequencer, Snapshot, Transactions},
};
use std::{
    cell::RefCell,
    path::PathBuf,
    rc::{Rc, Weak},
    sync::{Arc, OnceLock},
    time::Duration,
};

/// How often a core does its periodic maintenance.
const TICK: Duration = Duration::from_millis(500);

/// The settings of a core.
pub struct Options {
    pub id: ShardId,
    /// The node's name in the topology of a single node.
    pub node_name: String,
    pub zone: Option<crate::base::zone::Zone>,
    /// Its ends of the queues that [`connect`](crate::rpc::connect) made for all cores.
    pub mailbox: Mailbox,
    /// One for all cores of the node.
    pub sequencer: Arc<Sequencer>,
    pub log: log::Options,
    pub lsm: lsm::Options,
    pub transactions: txn::Options,
    /// Where its temporary files go; emptied when the shard is opened.
    pub temporary_folder: PathBuf,
    /// Memory of all statements, beside the buffers of the transactions.
    pub statements_bytes_max: usize,
    /// `None` on a node that is alone.
    pub replication: Option<raft::Options>,
    /// The catalog until a stored one is installed.
    pub catalog: Arc<Catalog>,
    /// The catalog functions. The shard installs them before it decodes a call.
    pub system_catalog: &'static SystemCatalog,
    /// Binds the CHECK constraints and generated columns of a multi-leader table.
    pub bind_rules: BindRules,
    /// Other cores are asked and answered in the wire form, as if they were other nodes: shows that nothing is missing in it.
    #[doc(hidden)]
    pub encode_all: bool,
}

/// A core. Cheap to clone; never leaves its thread.
#[derive(Clone)]
pub struct Shard(Rc<Parts>);

struct Parts {
    tablets: TabletSet,
    router: Router,
    control: Control,
    kv: Kv,
    fragments: Fragments,
    listeners: Listeners,
    dispatch: Dispatch,
    job_troubles: RefCell<Vec<Error>>,
    /// Cancelled when the shard is closed.
    tasks: Tasks,
}

impl Shard {
    /// Opens the core's log and trees, and recovers. All cores of a node must be opened concurrently: they resolve in-doubt
    /// transactions together, and this returns when all have.
    pub fn open(env: Env, options: Options) -> Boxed<'static, Result<Shard>> {
        boxed(async move {
            options.system_catalog.install();
            let Options { id, node_name, mailbox, sequencer, log, lsm, transactions, replication, catalog, .. } =
                options;
            let Mailbox { requests_to, answers_to, requests, answers } = mailbox;
            let index_key: IndexKey = |table, keyspace, index, key, values, is_limited| match is_limited {
                true => Layout::new(table, keyspace).index_entry(index, key, values).map(|(entry, _)| entry),
                false => Layout::new(table, keyspace).long_index_entry(index, key, values),
            };
            let storage = tablet::Options {
                index_key,
                bind_rules: options.bind_rules,
                core: id,
                sequencer,
                log,
                lsm,
                transactions,
                raft: replication,
                catalog,
            };
            let tablets = TabletSet::open(env.clone(), storage).await?;
            let budget = Budget::new(options.statements_bytes_max);
            budget.install();
            let scratch = Scratch::open(env.clone(), options.temporary_folder, budget).await?;
            // A member gets its topology in `join`.
            let mut topology =
                tablets.local_id().map(|_| Topology::single(&node_name, requests_to.len() as u16)).unwrap_or_default();
            topology.members.values_mut().for_each(|member| member.zone = options.zone);
            let shard = Shard(Rc::new_cyclic(|parts: &Weak<Parts>| {
                let (queues, dispatcher) =
                    (requests_to.into_iter().zip(answers_to), parts.clone() as Weak<dyn Dispatcher>);
                let router = Router::new(tablets.clone(), queues, options.encode_all, topology, dispatcher);
                let control = Control::new(router.clone());
                let (kv, fragments) =
                    (Kv::new(router.clone(), control.clone()), Fragments::new(router.clone(), scratch));
                let (listeners, dispatch, job_troubles) = Default::default();
                Parts {
                    tablets,
                    router,
                    control,
                    kv,
                    fragments,
                    listeners,
                    dispatch,
                    job_troubles,
                    tasks: Tasks::new(env),
                }
            }));
            shard.tasks().spawn(TaskClass::Query, shard.clone().take_requests(requests));
            shard.tasks().spawn(TaskClass::Query, shard.clone().take_answers(answers));
            shard.recover().await?;
            shard.tasks().spawn(TaskClass::Background, shard.clone().tick());
            shard.tasks().spawn(TaskClass::Background, shard.tablets().clone().collect_dropped_data());
            let router = shard.router().clone();
            let scrubbing = shard.tablets().clone().scrub(move || router.topology().settings, shard.count());
            shard.tasks().spawn(TaskClass::Background, scrubbing);
            shard.tasks().spawn(TaskClass::Replication, disk_watch::run(shard.router().clone()));
            Ok(shard)
        })
    }

    /// Resolves what the log has left in doubt, and waits for the other cores to do the same.
    async fn recover(&self) -> Result<()> {
        self.log().set_starting(true);
        self.kv().recover().await?;
        self.0.dispatch.set_recovered();
        for core in self.router().cores().filter(|core| *core != self.id()) {
            self.router().call_core(core, calls::AwaitRecovery).await?;
        }
        self.transactions().forget_all();
        self.log().set_starting(false);
        Ok(())
    }

    async fn tick(self) {
        let mut upkeep = Upkeep::default();
        loop {
            self.env().sleep(TICK).await;
            self.fragments().tick();
            self.kv().report_missed_notifications();
            if self.kv().has_lost_sender(!self.listeners().is_empty()) {
                self.listeners().disconnect_all();
            }
            crate::kv::slots::keeper::start_if_needed(self.kv(), self.tasks());
            upkeep.tick(self.tablets()).await.iter().for_each(|transactions| self.kv().clean_up(transactions));
        }
    }

    /// Makes this core part of a cluster. The transport's handler is a [`Server`]; for `first` see [`Control::join`].
    pub fn join<'a>(
        &'a self,
        transport: Transport,
        topology: Arc<Topology>,
        options: NodeOptions,
        first: &'a OnceLock<Arc<Topology>>,
    ) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let network = self.router().open_network(transport, topology, options);
            self.control().join(network.clone(), first, self.tasks()).await?;
            self.kv().watch_cluster(network, self.tasks());
            Ok(())
        })
    }

    /// Stops taking requests, and closes the trees and the log. Everything acknowledged is durable, and the next start rolls back
    /// what is open. All sessions must have ended.
    pub fn close(&self) -> Boxed<'_, Result<()>> {
        boxed(async move {
            self.tasks().cancel().await;
            self.tablets().close().await
        })
    }

    /// The tablets of this core.
    pub fn tablets(&self) -> &TabletSet {
        &self.0.tablets
    }

    /// Calls tablets and cores.
    pub fn router(&self) -> &Router {
        &self.0.router
    }

    /// The topology, timestamps and the distribution of the catalog.
    pub fn control(&self) -> &Control {
        &self.0.control
    }

    /// Distributed transactions.
    pub fn kv(&self) -> &Kv {
        &self.0.kv
    }

    /// Runs plans on tablets.
    pub fn fragments(&self) -> &Fragments {
        &self.0.fragments
    }

    /// The background tasks that end when the shard is closed.
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Which core it is.
    pub fn id(&self) -> ShardId {
        self.tablets().core()
    }

    /// How many cores the node has.
    pub fn count(&self) -> u16 {
        self.router().cores().len() as u16
    }

    /// The id of this core's tablet on a single node.
    #[doc(hidden)]
    pub fn home(&self) -> TabletId {
        TabletId::home(self.id())
    }

    /// The core's environment.
    pub fn env(&self) -> &Env {
        self.tablets().env()
    }

    /// The node's clock for transactions.
    pub fn sequencer(&self) -> &Clock {
        self.tablets().clock()
    }

    /// The newest catalog this core knows.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.tablets().catalog()
    }

    /// Opens a snapshot of now; it sees all that was acknowledged before, on any core.
    #[inline]
    pub fn begin_snapshot(&self) -> Snapshot {
        self.transactions().begin_snapshot()
    }

    /// Moves a transaction's snapshot to a later time that one of its statements has read at.
    pub fn move_snapshot(&self, snapshot: &Snapshot, to: Timestamp) -> Snapshot {
        self.transactions().move_snapshot(snapshot, to)
    }

    /// The transactions of the core's own tree.
    pub fn transactions(&self) -> &Transactions {
        self.tablets().own()
    }

    /// The log that all tablets of the core share.
    pub fn log(&self) -> &Log {
        self.tablets().log()
    }

    /// The temporary files of this core's statements, and their memory budget.
    pub fn scratch(&self) -> &Scratch {
        self.fragments().scratch()
    }

    /// The sessions of this core that wait for notifications.
    pub fn listeners(&self) -> &Listeners {
        &self.0.listeners
    }

    /// The problems of the coordinator's jobs, which [`Shard::status`] adds to the core's own.
    #[doc(hidden)]
    pub fn job_troubles(&self) -> &RefCell<Vec<Error>> {
        &self.0.job_troubles
    }

    /// The current statistics.
    pub fn status(&self) -> Status {
        let Parts { tablets, fragments, dispatch, .. } = &*self.0;
        // The counters are the core's, but each replicated tablet has its own locks.
        let mut transactions = tablets.own().statistics();
        for led in tablets.raft().into_iter().flat_map(|raft| raft.all()).filter_map(|it| it.transactions()) {
            let figures = led.statistics();
            transactions.locks += figures.locks;
            transactions.lock_waiters += figures.lock_waiters;
        }
        Status {
            shard: self.id(),
            catalog_version: self.catalog().version(),
            transactions,
            requests: dispatch.requests.get(),
            requests_running: dispatch.running.get(),
            fragments: fragments.started(),
            scratch: fragments.scratch().statistics(),
            ailing: tablets.unhealthy_replicas(),
            log: tablets.log().statistics(),
            lsm: tablets.tree_statistics(),
            troubles: [tablets.troubles(), self.job_troubles().borrow().clone()].concat(),
        }
    }
}
