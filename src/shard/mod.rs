//! Row 4: one core of a node: its log and tree, its transactions, and its dealings with the other cores.
//!
//! What it is: [`Shard`], the handle of a core. Everything above asks a shard for keys, scans and commits through
//! [`Shard::call`] and [`Shard::fragment`], naming the shard that owns the data; on its own core that is a direct call, to
//! another core it goes through bounded queues (`mailbox.rs`). Fragments of plans run here, where the rows are.
//!
//! What it does not do: it does not know which shard owns what (the catalog does), does not plan, and does not decide when
//! transactions begin and end (the coordinator does).
//!
//! Invariants:
//! - A shard and all that hangs on it stay on one thread; only requests and answers cross.
//! - Requests of one core to another take effect in the order they were sent: what a request changes before its first
//!   wait is changed when it is taken from the queue.
//! - No answer to a write before the log is durable.
//!
//! Start with [`Shard::open`] and [`Shard::call`]; then `handle.rs`, `fragment/`, `local.rs` (calls without a hop), `wire/`
//! (all that cores ask of each other, in bytes).

mod call;
mod catalog_sync;
mod doubt;
pub mod fragment;
mod gone;
mod handle;
mod heard;
mod local;
mod mailbox;
pub mod nodes;
mod open;
mod oracle;
mod recovery;
pub mod replicas;
mod request;
pub mod scratch;
mod sessions;
mod slots;
mod succession;
mod tablet;
mod upkeep;
mod values;
pub mod wire;

pub(crate) use catalog_sync::{refresh_catalog, try_refresh_catalog};
pub use fragment::{FragmentRequest, FragmentStream, Modify, ModifyKind, Summary};
pub use mailbox::{Mailbox, connect};
pub use open::Options;
pub use oracle::OVERDUE;
pub use recovery::tree_missing;
pub use request::{Closure, Decision, LoadStep, Outcome, ReadView, Request, Reread, Response, Status, Stop, TableUse};
pub use sessions::Begun;
pub use txn::{Scan, SchemaVersion, Sequencer, Snapshot, Step};

use crate::{
    base::{
        ids::{NodeId, ShardId, TabletId},
        time::Timestamp,
    },
    catalog::Catalog,
    env::{Env, Task, signal::Signal},
    error::Error,
    storage::log::Log,
    txn::{self, Failure, Transactions},
};
#[cfg(test)]
mod load_tests;
#[cfg(test)]
mod lock_tests;
#[cfg(test)]
pub(crate) mod tests;

use call::Peer;
use scratch::Scratch;
use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

/// A core. Cheap to clone; never leaves its thread.
#[derive(Clone)]
pub struct Shard(Rc<Inner>);

struct Inner {
    id: ShardId,
    env: Env,
    log: Log,
    transactions: Transactions,
    scratch: Scratch,
    /// On a node of a cluster.
    replicas: Option<replicas::Replicas>,
    nodes: RefCell<Option<nodes::Nodes>>,
    heard: heard::Heard,
    sessions: sessions::Sessions,
    oracle: oracle::Oracle,
    catching_up: oracle::CatchingUp,
    clock: Clock,
    /// By shard; its own place is never used.
    peers: Vec<Peer>,
    /// Fragments that run here for other cores.
    producers: RefCell<fragment::Producers>,
    /// True once recovery has decided everything.
    recovered: Cell<bool>,
    on_recovered: Signal,
    extension: RefCell<Option<Rc<dyn Any>>>,
    on_cancel: RefCell<Option<Rc<dyn Fn(u32, Stop) -> bool>>>,
    /// Names the next fragment on another core.
    next_serial: Cell<u64>,
    /// Run until the shard is closed.
    tasks: RefCell<Vec<Task<()>>>,
    requests: Cell<u64>,
    running: Cell<u64>,
    fragments: Cell<u64>,
}

/// The node's sequencer with this core's clock.
pub struct Clock {
    sequencer: Arc<Sequencer>,
    env: Env,
}

impl Clock {
    /// Draws a new timestamp, for example as a transaction's id.
    pub fn next(&self) -> Timestamp {
        self.sequencer.draw(self.env.wall_micros())
    }

    /// The last timestamp drawn: what a snapshot taken now would see.
    pub fn now(&self) -> Timestamp {
        self.sequencer.last()
    }

    /// What all cores share.
    pub fn shared(&self) -> &Arc<Sequencer> {
        &self.sequencer
    }
}

impl Shard {
    /// Which core it is.
    pub fn id(&self) -> ShardId {
        self.0.id
    }

    /// The node's number in its cluster; 0 if it is alone.
    pub fn node(&self) -> NodeId {
        self.nodes().map_or(NodeId::default(), |nodes| nodes.own())
    }

    /// Its own tablet, which is not replicated.
    pub fn home(&self) -> TabletId {
        TabletId::home(self.0.id)
    }

    /// Lets this core reach other nodes, and be reached.
    pub fn join(&self, nodes: nodes::Nodes) {
        if let Some(replicas) = &self.0.replicas {
            replicas.connect(Rc::new(nodes.clone()));
            let shard = Rc::downgrade(&self.0);
            replicas.before_leading(Rc::new(move |tablet| {
                let shard = shard.upgrade().map(Shard);
                Box::pin(async move {
                    let Some(shard) = shard else { return Ok(replicas::Tables::Known) };
                    shard.before_leading(tablet).await
                })
            }));
        }
        *self.0.nodes.borrow_mut() = Some(nodes);
    }

    /// Other nodes, if the node is one of a cluster.
    pub fn nodes(&self) -> Option<nodes::Nodes> {
        self.0.nodes.borrow().clone()
    }

    /// The home tablets of all cores of the node.
    pub fn homes(&self) -> impl Iterator<Item = TabletId> + use<> {
        (0..self.count()).map(|shard| TabletId::home(ShardId(shard)))
    }

    /// Replicas of tablets on this core, if the node is one of a cluster.
    pub fn replicas(&self) -> Option<&replicas::Replicas> {
        self.0.replicas.as_ref()
    }

    /// Replicated tablets that are led on this core.
    pub fn led(&self) -> Vec<TabletId> {
        let all = self.0.replicas.iter().flat_map(|replicas| replicas.all());
        all.filter(|replica| replica.transactions().is_some()).map(|replica| replica.tablet).collect()
    }

    /// What a tablet holds that is led here, as far as that has ever changed, and is known without asking anybody.
    pub fn holdings_here(&self, tablet: TabletId) -> Option<Rc<txn::Holdings>> {
        self.0.replicas.as_ref()?.transactions(tablet).ok()?.ownership_now()
    }

    /// How many the node has.
    pub fn count(&self) -> u16 {
        self.0.peers.len() as u16
    }

    /// The core's door to the outside.
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// The node's clock for transactions.
    pub fn sequencer(&self) -> &Clock {
        &self.0.clock
    }

    /// The newest catalog this core knows.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.transactions.catalog()
    }

    /// Opens a snapshot of now; it sees all that was acknowledged before, on any core.
    pub fn begin_snapshot(&self) -> Snapshot {
        self.0.transactions.begin_snapshot()
    }

    /// Moves a transaction's snapshot to a later time that one of its statements has read at.
    pub fn move_snapshot(&self, snapshot: &Snapshot, to: Timestamp) -> Snapshot {
        self.0.transactions.move_snapshot(snapshot, to)
    }

    /// The transactions of this core.
    pub fn transactions(&self) -> &Transactions {
        &self.0.transactions
    }

    /// Its log, which its home tablet and all replicas share.
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    /// The temporary files of this core's statements, and the memory they may hold.
    pub fn scratch(&self) -> &Scratch {
        &self.0.scratch
    }

    /// Hangs something of a row above on this core, so that closures sent here by [`Request::Run`] find it.
    pub fn set_extension(&self, extension: Rc<dyn Any>) {
        *self.0.extension.borrow_mut() = Some(extension);
    }

    /// What [`Shard::set_extension`] put here, if it is a `T`.
    pub fn extension<T: 'static>(&self) -> Option<Rc<T>> {
        self.0.extension.borrow().clone()?.downcast().ok()
    }

    /// Who carries out [`Request::Cancel`].
    pub fn on_cancel(&self, handler: Rc<dyn Fn(u32, Stop) -> bool>) {
        *self.0.on_cancel.borrow_mut() = Some(handler);
    }

    /// Figures as of now.
    pub fn status(&self) -> Status {
        Status {
            shard: self.id(),
            catalog_version: self.catalog().version(),
            transactions: self.0.transactions.statistics(),
            requests: self.0.requests.get(),
            requests_running: self.0.running.get(),
            fragments: self.0.fragments.get(),
            scratch: self.0.scratch.statistics(),
            ailing: self.replicas().map(replicas::Replicas::ailing).unwrap_or_default(),
            log: self.0.log.statistics(),
            lsm: self.tree_statistics(),
            troubles: self.troubles(),
        }
    }

    /// A failure of the transaction layer as clients see it: a duplicate key is named by its constraint.
    fn error(&self, failure: Failure) -> Error {
        match failure {
            Failure::Duplicate { key, is_newer } => {
                let duplicate = crate::catalog::duplicate_key(&self.catalog(), &key);
                if is_newer { duplicate.with_stale_snapshot() } else { duplicate }
            }
            Failure::Error(error) => error,
            Failure::OfRow(row, failure) => self.error(*failure).with_row(row),
        }
    }
}
