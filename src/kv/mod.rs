//! Row 7: transactions over several tablets.
//!
//! [`Kv`] holds one core's part of them. It registers the transactions that the core coordinates (`registry.rs`), resolves in-doubt
//! transactions (`in_doubt.rs`), aborts orphaned ones (`liveness.rs`, `orphans.rs`), and detects deadlocks that span nodes
//! (`deadlocks.rs`). It does not know SQL.

mod deadlocks;
mod in_doubt;
mod liveness;
mod ops;
mod orphans;
mod registry;

pub use ops::OpCounts;
pub use registry::Registration;

use self::{liveness::Liveness, orphans::Orphans, registry::Registry};
use crate::{
    base::ids::{ShardId, TabletId, TransactionId},
    control::Control,
    env::{TaskClass, Tasks},
    error::Result,
    rpc::{Network, Router},
    transport::Peer,
    txn::{ReadView, Transactions, WaitsFor},
};
use std::rc::Rc;

/// One core's part of distributed transactions. Cheap to clone.
#[derive(Clone)]
pub struct Kv(Rc<Inner>);

struct Inner {
    router: Router,
    control: Control,
    registry: Rc<Registry>,
    liveness: Liveness,
    orphans: Orphans,
    ops: OpCounts,
}

impl Kv {
    /// Starts nothing yet: see [`Kv::watch_cluster`].
    pub fn new(router: Router, control: Control) -> Kv {
        let orphans = Orphans::new(router.clone(), control.clone());
        Kv(Rc::new(Inner {
            router,
            control,
            registry: Rc::default(),
            liveness: Liveness::default(),
            ops: OpCounts::default(),
            orphans,
        }))
    }

    /// Starts the tasks that deal with the transactions of other nodes.
    pub fn watch_cluster(&self, network: Network, tasks: &Tasks) {
        tasks.spawn(TaskClass::Background, self.0.orphans.clone().sweep());
        if self.router().core() == ShardId(0) {
            tasks.spawn(TaskClass::Background, deadlocks::run(self.router().clone(), network));
        }
    }

    /// The core's router.
    pub fn router(&self) -> &Router {
        &self.0.router
    }

    /// The operations by key that this core has coordinated.
    pub fn ops(&self) -> &OpCounts {
        &self.0.ops
    }

    /// The core's control plane.
    pub fn control(&self) -> &Control {
        &self.0.control
    }

    /// Allocates the id of a transaction that this core coordinates. It counts as open until the result is dropped.
    pub fn begin_transaction(&self) -> Registration {
        self.0.registry.register(TransactionId(self.router().tablets().clock().next().0))
    }

    /// Those of the transactions that this core does not have open.
    pub fn find_ended(&self, transactions: Vec<TransactionId>) -> Vec<TransactionId> {
        self.0.registry.find_ended(transactions)
    }

    /// Makes all participants of a transaction end it in the same way. Fails if one cannot be reached: try again then.
    pub async fn resolve(&self, transaction: TransactionId, participants: &[TabletId]) -> Result<()> {
        in_doubt::resolve(self.router(), transaction, participants).await
    }

    /// Decides the transactions that the replay of the core's own tree has left in doubt.
    pub async fn recover(&self) -> Result<()> {
        in_doubt::recover(self.router()).await
    }

    /// Ends the orphaned and in-doubt transactions of a tablet that is led here. Called periodically.
    pub fn clean_up(&self, transactions: &Transactions) {
        let now = self.router().env().now();
        self.0.orphans.abort(transactions, |transaction, used| self.0.liveness.has_left(transaction, used, now));
        in_doubt::resolve_overdue(self.router(), transactions);
    }

    /// Records that a core of another node has sent something.
    pub fn note_peer(&self, from: &Peer) {
        let has_restarted = self.0.liveness.note((from.node, from.core), from.boot, self.router().env().recently());
        if let Some(replicas) = self.router().tablets().raft().filter(|_| has_restarted) {
            replicas.has_restarted(from.node);
        }
    }

    /// Fails these lock waits on the tablets that are led here.
    pub fn abort_waits(&self, waits: &[WaitsFor]) {
        for tablet in self.router().tablets().led() {
            waits.iter().for_each(|wait| tablet.transactions.give_way(wait));
        }
    }

    /// Reads keys of any tablets, in order. Long values arrive in several rounds; `charge` gets the bytes of each and may refuse them.
    pub async fn get_many(
        &self,
        view: ReadView,
        keys: &[(TabletId, Vec<u8>)],
        mut charge: impl FnMut(usize) -> Result<()>,
    ) -> Result<Vec<Option<Vec<u8>>>> {
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            let more = self.router().get_prefix(view, &keys[values.len()..]).await?;
            charge(more.iter().flatten().map(Vec::len).sum())?;
            values.extend(more);
        }
        Ok(values)
    }
}
