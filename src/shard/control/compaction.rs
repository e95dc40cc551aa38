//! Compaction on request, on every core of every node: VACUUM and the `compact` action.
//!
//! A compaction may outlast any call between nodes. So the origin repeats one idempotent call until the core replies that it is
//! done, and the core cancels a compaction that nobody asks about any more.

use super::horizon::{Horizon, decode, encode};
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, StorageId},
        join::try_join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::proto::{CompactionRequest, Proto},
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::{Router, calls},
    tablet::TabletSet,
};
use futures_lite::future;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// The longest that one call waits for the compaction.
const POLL: Duration = Duration::from_secs(1);
/// A compaction that nobody has asked about for so long is cancelled, and its result forgotten.
const ABANDONED: Duration = Duration::from_secs(10);
/// Calls in a row without a reply after which a node counts as unreachable.
const TRIES_MAX: u32 = 2;
/// Requested compactions per core.
const JOBS_MAX: usize = 256;

#[derive(Default)]
struct Job {
    outcome: RefCell<Option<Result<()>>>,
    finished: Signal,
    asked_at: Cell<Duration>,
}

/// The requested compactions of one core, by id.
#[derive(Default)]
pub(super) struct Compactions(Rc<RefCell<BTreeMap<u64, Rc<Job>>>>);

impl Compactions {
    /// Starts the compaction unless it is known, and waits a moment for it. Returns whether it is done.
    pub async fn poll(&self, router: &Router, request: CompactionRequest) -> Result<bool> {
        let (env, id) = (router.env(), request.id);
        let known = self.0.borrow().get(&id).cloned();
        let job = known.map_or_else(|| self.start(router, request), Ok)?;
        job.asked_at.set(env.now());
        if job.outcome.borrow().is_none() {
            env.timeout(POLL, job.finished.wait()).await;
        }
        let outcome = job.outcome.borrow().clone();
        let Some(outcome) = outcome else { return Ok(false) };
        self.0.borrow_mut().remove(&id);
        outcome.map(|()| true)
    }

    fn start(&self, router: &Router, request: CompactionRequest) -> Result<Rc<Job>> {
        if self.0.borrow().len() >= JOBS_MAX {
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many compactions are running")
                .with_hint("Wait for other VACUUM statements to end."));
        }
        let (job, jobs, tablets) = (Rc::<Job>::default(), self.0.clone(), router.tablets().clone());
        jobs.borrow_mut().insert(request.id, job.clone());
        tablets.clock().shared().advance_horizon(Timestamp(request.horizon));
        request.databases.iter().for_each(|sent| tablets.clock().shared().advance_horizons(&decode(sent)));
        let running = job.clone();
        let work = async move {
            let compact = async {
                running.outcome.replace(Some(run(&tablets, &request).await));
                running.finished.set();
                future::pending().await
            };
            let abandoned = async {
                while tablets.env().now().saturating_sub(running.asked_at.get()) < ABANDONED {
                    tablets.env().sleep(POLL).await;
                }
            };
            future::or(compact, abandoned).await;
            jobs.borrow_mut().retain(|_, job| !Rc::ptr_eq(job, &running));
        };
        job.asked_at.set(router.env().now());
        router.env().spawn(TaskClass::Background, work).detach();
        Ok(job)
    }
}

async fn run(tablets: &TabletSet, request: &CompactionRequest) -> Result<()> {
    let [storages, awaited] =
        [&request.storages, &request.awaited].map(|ids| Vec::from_iter(ids.iter().copied().map(StorageId)));
    if !awaited.is_empty() {
        tablets.release_indexes(&awaited, request.catalog_version).await?;
    }
    tablets.vacuum((!request.all).then_some(&storages)).await
}

/// Waits until all reachable cores confirm that their next compaction removes the dropped indexes of these storages.
pub(super) async fn release_indexes(router: &Router, storages: &[StorageId]) -> Result<()> {
    let request = CompactionRequest {
        id: router.tablets().clock().next().0,
        awaited: storages.iter().map(|storage| storage.0).collect(),
        catalog_version: router.catalog().version(),
        ..CompactionRequest::default()
    };
    send_to_all(router, &request).await.map(drop)
}

/// Compacts on all cores at once. Returns the nodes that could not be reached.
pub(super) async fn on_all_cores(
    router: &Router,
    horizon: &Horizon,
    storages: Option<&[StorageId]>,
) -> Result<BTreeSet<NodeId>> {
    let id = router.tablets().clock().next().0;
    let horizons = horizon.exchange_with_all().await.unwrap_or_default();
    let request = CompactionRequest {
        id,
        horizon: horizons.least().0,
        databases: encode(NodeId(0), &horizons),
        all: storages.is_none(),
        storages: storages.into_iter().flatten().map(|storage| storage.0).collect(),
        ..CompactionRequest::default()
    };
    send_to_all(router, &request).await
}

/// Returns the nodes that could not be reached.
async fn send_to_all(router: &Router, request: &CompactionRequest) -> Result<BTreeSet<NodeId>> {
    let topology = router.topology();
    let others = topology.members.iter().filter(|(node, _)| **node != router.node());
    let seats =
        others.flat_map(|(&node, member)| (0..member.cores).map(move |core| Seat { node, core: ShardId(core) }));
    let seats = seats.chain(router.cores().map(|core| Seat { node: router.node(), core }));
    let unreachable = try_join_all(seats.map(|seat| Box::pin(on_core(router, seat, request))).collect()).await?;
    Ok(unreachable.into_iter().flatten().collect())
}

/// Returns the core's node if it does not reply.
async fn on_core(router: &Router, seat: Seat, request: &CompactionRequest) -> Result<Option<NodeId>> {
    let mut failures = 0;
    while failures < TRIES_MAX {
        let call = calls::Compact { request: Proto(request.clone()) };
        let reply = match seat.node == router.node() {
            true => Ok(router.call_core(seat.core, call).await),
            false => router.call_urgent(seat, call).await,
        };
        failures = match reply {
            Ok(Ok(true)) => return Ok(None),
            Ok(Ok(false)) => 0,
            Ok(Err(error)) => return Err(error),
            Err(_) => failures + 1,
        };
    }
    Ok(Some(seat.node))
}
