//! Reads of Raft tables on this node's replicas, at a closed timestamp (`distdb.read_from = 'closed'`).
//!
//! A core takes a snapshot with a new epoch and shares it among the statements that accept its age. The first of them to need a
//! tablet asks the leader to close the timestamp. The leader notes it, waits for the commits that are pending up to it, and passes a
//! read barrier, after which no leader of the tablet commits anything more up to it. It replies with a committed log index. Any
//! replica that has applied this index has exactly the rows of the snapshot, and is read without a message from then on.
//!
//! A tablet without such a replica on this node is read at its leader. All tablets are read at the same timestamp, so a statement
//! sees whole transactions. The core's monotonic clock decides only how old the snapshot may get, never whether it is consistent.

use super::{Kv, reads};
use crate::{
    base::{boxed::boxed, ids::TabletId, time::Timestamp},
    control::OVERDUE,
    env::TaskClass,
    rpc::calls,
    txn::Snapshot,
};
use futures_lite::future;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

/// No snapshot is shared for longer, because it keeps old versions from being collected on all nodes.
const SHARED_MAX: Duration = Duration::from_secs(10);
/// How long a leader may take to close a timestamp before it is read itself.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The snapshot that a core shares at present.
#[derive(Default)]
pub(super) struct ClosedReads(Rc<RefCell<Option<Rc<ClosedSnapshot>>>>);

/// A snapshot, and where each tablet is read at it.
pub struct ClosedSnapshot {
    snapshot: Rc<Snapshot>,
    /// It has everything that was acknowledged before this time, on the core's clock.
    taken: Duration,
    /// It has the rows of all tables and indexes of this version of the catalog.
    catalog: u64,
    tablets: RefCell<BTreeMap<TabletId, Closure>>,
}

#[derive(Clone, Copy)]
enum Closure {
    /// Closed at this index, which the local replica may not have applied yet.
    Closed(u64),
    /// The address to read at.
    Routed(TabletId),
}

/// A snapshot for a plan of this version of the catalog that is at most so old. `None` if a new one is needed and the timestamp
/// oracle does not answer.
pub async fn snapshot(kv: &Kv, staleness: Duration, catalog: u64) -> Option<Rc<ClosedSnapshot>> {
    let (env, shared, staleness) = (kv.router().env(), &kv.0.closed.0, staleness.min(SHARED_MAX));
    let taken = env.now();
    let usable = || shared.borrow().clone().filter(|it| it.catalog == catalog && taken <= it.taken + staleness);
    if let Some(closed) = usable() {
        return Some(closed);
    }
    if !reads::is_available(kv) {
        return None;
    }
    let overdue = async {
        kv.control().without_epoch_for(OVERDUE).await;
        false
    };
    future::or(async { kv.control().catch_up().await.is_ok() }, overdue).await.then_some(())?;
    // Another statement may have waited for the same epoch.
    if let Some(closed) = usable() {
        return Some(closed);
    }
    let snapshot = Rc::new(kv.router().tablets().own().begin_snapshot());
    let closed = Rc::new(ClosedSnapshot { snapshot, taken, catalog, tablets: RefCell::default() });
    shared.replace(Some(closed.clone()));
    let (timer, shared, this) = (env.clone(), Rc::downgrade(shared), Rc::downgrade(&closed));
    let expiring = async move {
        timer.sleep(staleness).await;
        if let Some(shared) = shared.upgrade() {
            shared.borrow_mut().take_if(|current| Rc::as_ptr(current) == this.as_ptr());
        }
    };
    env.spawn(TaskClass::Query, expiring).detach();
    Some(closed)
}

/// Makes the next statement take a new snapshot and find its replicas anew.
pub fn forget(kv: &Kv) {
    kv.0.closed.0.take();
}

impl ClosedSnapshot {
    /// The snapshot itself.
    pub fn snapshot(&self) -> &Rc<Snapshot> {
        &self.snapshot
    }

    /// The closed timestamp.
    pub fn timestamp(&self) -> Timestamp {
        self.snapshot.timestamp()
    }

    /// The address of this node's replica of a tablet if that has the snapshot, else the tablet's own id.
    pub async fn route(&self, kv: &Kv, tablet: TabletId) -> TabletId {
        let known = self.tablets.borrow().get(&tablet).copied();
        let closure = match known {
            Some(Closure::Routed(address)) => return address,
            Some(Closure::Closed(index)) => boxed(self.advance(kv, tablet, Some(index))).await,
            None => boxed(self.advance(kv, tablet, None)).await,
        };
        let closure = closure.unwrap_or(Closure::Routed(tablet));
        self.tablets.borrow_mut().insert(tablet, closure);
        if let Closure::Routed(address) = closure { address } else { tablet }
    }

    /// Closes the timestamp unless `index` has, and asks the local replica. `None` if there is none, or the leader fails.
    async fn advance(&self, kv: &Kv, tablet: TabletId, index: Option<u64>) -> Option<Closure> {
        let (router, at) = (kv.router(), self.timestamp());
        let core = router.topology().places(tablet).find(|place| place.seat.node == router.node())?.seat.core;
        let address = tablet.follower_on(core)?;
        let index = match index {
            Some(index) => index,
            None => {
                let closing = router.call(tablet, calls::CloseTimestamp { at });
                router.env().timeout(CLOSE_WAIT_MAX, closing).await?.ok()?
            }
        };
        let is_ready = router.call_core(core, calls::HasApplied { tablet, index, at }).await.ok()?;
        Some(if is_ready { Closure::Routed(address) } else { Closure::Closed(index) })
    }
}
