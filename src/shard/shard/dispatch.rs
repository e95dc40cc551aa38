//! Takes requests and replies from the core's mailbox, hands each to the part that it is for, and executes the core calls.

use super::{NodeReporter, Parts, Shard, demand, monitor, partition_size::Sizes, pauses};
use crate::{
    base::{
        boxed::boxed,
        ids::{ShardId, StorageId, TabletId},
    },
    cluster::{
        Topology,
        proto::{CoreMetrics, Proto, RowCounts, StorageRowCounts},
    },
    control::disk_watch,
    env::{TaskClass, queue::Receiver, signal::Signal},
    error::{Error, Result},
    rpc::{
        Dispatcher, Handling, Request, Response,
        activity::{ActivityReport, ActivityRequest},
        calls::{self, CoreReply, CoreRequest, TabletRequest},
        codec::{self, Place, Refused},
        decisions,
        mailbox::{Answer, Ask, NO_REPLY, Parcel},
    },
    tablet::{TabletSet, inspect},
    txn::Counts,
};
use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
};

/// Receives the rows that some core has written, by storage.
pub type RowCountsHandler = Rc<dyn Fn(&[(StorageId, Counts)])>;
/// Takes the number of a session, its cancel key unless the caller needs none, and whether the session ends.
type CancelHandler = Rc<dyn Fn(u32, Option<&[u8]>, bool) -> bool>;
type ActivityHandler = Rc<dyn Fn(ActivityRequest) -> ActivityReport>;
type MetricsHandler = Rc<dyn Fn() -> Option<CoreMetrics>>;

/// The counters of the mailbox, and the state that core calls need.
#[derive(Default)]
pub(super) struct Dispatch {
    /// Calls of other cores so far.
    pub requests: Cell<u64>,
    /// Calls of other cores that are running now.
    pub running: Cell<u64>,
    is_recovered: Cell<bool>,
    recovered: Signal,
    on_cancel: RefCell<Option<CancelHandler>>,
    on_activity: RefCell<Option<ActivityHandler>>,
    on_pause: RefCell<Option<pauses::PauseHandler>>,
    on_metrics: RefCell<Option<MetricsHandler>>,
    node_reporter: RefCell<Option<Rc<dyn NodeReporter>>>,
    on_row_counts: RefCell<Option<RowCountsHandler>>,
    sizes: Sizes,
}

impl Dispatch {
    pub fn set_recovered(&self) {
        self.is_recovered.set(true);
        self.recovered.set();
    }
}

impl Dispatcher for Parts {
    fn dispatch(self: Rc<Self>, tablet: TabletId, request: Request) -> Handling<Response> {
        let started = match request {
            Request::Core(request) => return Shard(self).start_core_call(request),
            Request::Fragment(call) => self.tablets.require(tablet).map(|tablet| self.fragments.handle(tablet, call)),
            Request::Control(call) => self.tablets.require(tablet).map(|tablet| self.control.handle(tablet, call)),
            Request::Multi(call) => {
                Ok(Handling::pending(async move { self.tablets.multi().execute(tablet, call).await }, Response::Multi))
            }
            Request::Tablet(_) => Err(Error::internal("a tablet call was passed to the dispatcher")),
        };
        started.unwrap_or_else(|error| Handling::Done(Err(error)))
    }
}

impl Shard {
    /// Sets the handler of [`calls::CancelSession`].
    pub fn on_cancel(&self, handler: CancelHandler) {
        *self.0.dispatch.on_cancel.borrow_mut() = Some(handler);
    }

    fn cancel(&self, session: u32, key: Option<&[u8]>, ends: bool) -> bool {
        let handler = self.0.dispatch.on_cancel.borrow().clone();
        handler.is_some_and(|handler| handler(session, key, ends))
    }

    /// Sets the handler of [`calls::GetActivity`].
    pub fn on_activity(&self, handler: ActivityHandler) {
        *self.0.dispatch.on_activity.borrow_mut() = Some(handler);
    }

    /// Sets the handler of [`calls::PauseSessions`].
    pub fn on_pause(&self, handler: pauses::PauseHandler) {
        *self.0.dispatch.on_pause.borrow_mut() = Some(handler);
    }

    /// Sets the source of the client metrics in [`calls::GetMetrics`].
    pub fn on_metrics(&self, handler: MetricsHandler) {
        *self.0.dispatch.on_metrics.borrow_mut() = Some(handler);
    }

    /// Sets the handler of [`calls::GetHistory`], and the source of the node's part of [`calls::GetMetrics`].
    pub fn set_node_reporter(&self, reporter: Rc<dyn NodeReporter>) {
        *self.0.dispatch.node_reporter.borrow_mut() = Some(reporter);
    }

    pub(super) fn node_reporter(&self) -> Option<Rc<dyn NodeReporter>> {
        self.0.dispatch.node_reporter.borrow().clone()
    }

    /// Sets the handler of [`calls::AddRowCounts`].
    pub fn on_row_counts(&self, handler: RowCountsHandler) {
        *self.0.dispatch.on_row_counts.borrow_mut() = Some(handler);
    }

    /// Takes the requests of other cores until it is cancelled.
    pub(super) async fn take_requests(self, mut requests: Receiver<Ask>) {
        let mut batch = Vec::new();
        while requests.yield_and_recv(&mut batch).await {
            let is_alone = batch.len() == 1;
            for ask in batch.drain(..) {
                // A handler that panics is answered by its `Responder`, and later requests are unaffected.
                if catch_unwind(AssertUnwindSafe(|| self.take_ask(ask))).is_err() {
                    tracing::error!("a request of another core failed inside the server");
                }
                if !is_alone {
                    self.env().yield_if_needed().await;
                }
            }
        }
    }

    /// Takes the replies of other cores until it is cancelled.
    pub(super) async fn take_answers(self, mut answers: Receiver<Answer>) {
        let mut batch = Vec::new();
        while answers.yield_and_recv(&mut batch).await {
            for answer in batch.drain(..) {
                if let Err(error) = self.take_answer(answer) {
                    tracing::error!(%error, "an answer of another core was dropped");
                }
            }
        }
    }

    fn take_answer(&self, answer: Answer) -> Result<()> {
        match answer {
            Answer::Reply { from, number, parcel } => self.router().peer(from)?.take_reply(number, parcel),
            Answer::Batch { from, number, batch } => self.fragments().take_batch(from, number, batch)?,
            Answer::End { from, number, result } => self.fragments().take_end(from, number, result)?,
            Answer::Credit { from, serial, batches } => self.fragments().take_credit(from, serial, batches),
            Answer::Encoded(bytes) => self.take_answer(codec::decode_answer(&bytes)?)?,
        }
        Ok(())
    }

    fn take_ask(&self, ask: Ask) {
        match ask {
            Ask::Call { from, number, tablet, parcel } => self.take_call(from, number, tablet, parcel),
            Ask::Fragment { from, number, serial, tablet, request } => {
                self.fragments().produce(from, number, serial, tablet, *request);
            }
            Ask::Cancel { from, serial } => self.fragments().cancel(from, serial),
            Ask::Deliver(messages) => self.router().deliver(self.id(), messages),
            Ask::Encoded(bytes) => match codec::decode_ask(&bytes, &self.catalog()) {
                Ok(ask) => self.take_ask(ask),
                Err(refused) => self.refuse(refused),
            },
        }
    }

    /// Tells the sender that its request cannot be decoded.
    fn refuse(&self, refused: Refused) {
        let Refused { place, error } = refused;
        let own = self.id();
        let (to, answer) = match place {
            Some(Place::Call { from, number }) => {
                (from, Answer::Reply { from: own, number, parcel: Parcel::of_reply(Err(error)) })
            }
            Some(Place::Stream { from, number }) => (from, Answer::End { from: own, number, result: Err(error) }),
            None => return tracing::error!(%error, "a request of another core was dropped"),
        };
        match self.router().peer(to) {
            Ok(peer) => peer.answer(answer),
            Err(error) => tracing::error!(%error, "a request came from nowhere"),
        }
    }

    fn take_call(&self, from: ShardId, number: u32, tablet: TabletId, mut parcel: Box<Parcel>) {
        self.0.dispatch.requests.update(|count| count + 1);
        if let (NO_REPLY, Some(Request::Tablet(TabletRequest::Decide(call)))) = (number, &parcel.request) {
            // The coordinator repeats it with `ConfirmCommits`.
            decisions::apply(self.router(), tablet, call);
            return;
        }
        let request = parcel.request.take();
        let mut responder = Responder { shard: self.clone(), from, number, is_running: false, parcel: Some(parcel) };
        let Some(request) = request else { return };
        let class =
            if matches!(request, Request::Tablet(TabletRequest::Load(_))) { TaskClass::Load } else { TaskClass::Query };
        let seldom_waits = request.seldom_waits();
        let mut handling = self.router().start_here(tablet, request);
        if seldom_waits && matches!(handling, Handling::Pending(_)) {
            handling = handling.advance();
        }
        match handling {
            Handling::Done(reply) => responder.set_reply(reply),
            Handling::Pending(work) => self.env().spawn(class, responder.run(work)).detach(),
        }
    }

    fn start_core_call(self, request: CoreRequest) -> Handling<Response> {
        let reply = match request {
            CoreRequest::InstallCatalog(call) => {
                self.transactions().install_catalog(call.catalog);
                CoreReply::InstallCatalog(())
            }
            CoreRequest::GetStatus(_) => CoreReply::GetStatus(Box::new(self.status())),
            CoreRequest::CancelSession(calls::CancelSession { session, how }) => {
                let key = how.secret.map(|secret| secret.to_be_bytes().to_vec());
                CoreReply::CancelSession(self.cancel(session, key.as_deref(), how.ends))
            }
            CoreRequest::CancelWithKey(it) => CoreReply::CancelWithKey(self.cancel(it.session, Some(&it.key), false)),
            CoreRequest::GetReport(_) => CoreReply::GetReport(Proto(monitor::report(&self))),
            CoreRequest::GetMultiStatus(_) => CoreReply::GetMultiStatus(Proto(self.tablets().multi().status())),
            CoreRequest::GetNodeLinks(_) => CoreReply::GetNodeLinks(Proto(monitor::node_links(&self))),
            CoreRequest::GetLoad(call) => CoreReply::GetLoad(Proto(self.kv().ops().load(call.filter.0))),
            CoreRequest::GetHotKeys(call) => CoreReply::GetHotKeys(Proto(self.kv().ops().hot_keys(call.filter.0))),
            CoreRequest::ResetOps(call) => {
                self.kv().ops().reset(call.filter.0);
                CoreReply::ResetOps(())
            }
            CoreRequest::ReadKeys(_) | CoreRequest::PinFollower(_) | CoreRequest::HasApplied(_) => {
                return start_read(self.tablets(), request);
            }
            CoreRequest::OfferLeadership(call) => {
                CoreReply::OfferLeadership(self.control().consider_offer(&call.offer.0))
            }
            CoreRequest::GetRepairStatus(_) => CoreReply::GetRepairStatus(Proto(self.tablets().repair_status())),
            CoreRequest::PollClock(call) => CoreReply::PollClock(self.sequencer().shared().polled(call.topology)),
            CoreRequest::GetWaits(_) => CoreReply::GetWaits(self.sequencer().shared().waits().oldest()),
            CoreRequest::FindEnded(call) => CoreReply::FindEnded(self.kv().find_ended(call.transactions)),
            CoreRequest::Ping(call) => CoreReply::Ping(self.topology_after(call.topology)),
            CoreRequest::PingWithClock(call) => {
                CoreReply::PingWithClock((self.topology_after(call.topology), self.env().wall_micros()))
            }
            CoreRequest::ExchangeSnapshotReports(call) => {
                CoreReply::ExchangeSnapshotReports(Proto(self.control().exchange_snapshot_reports(&call.reports.0)))
            }
            CoreRequest::AnnounceCommits(call) => {
                decisions::receive(self.router(), self.id(), call);
                CoreReply::AnnounceCommits(())
            }
            CoreRequest::AbortWaits(call) => {
                self.kv().abort_waits(&call.waits);
                CoreReply::AbortWaits(())
            }
            CoreRequest::AddRowCounts(call) => {
                self.add_row_counts(call.counts.0);
                CoreReply::AddRowCounts(())
            }
            CoreRequest::HoldFiles(call) => {
                // All writers wait for it, as they do for the log.
                let holding = self.tablets().clone().hold_files(call.orders.0, call.reports.0);
                self.env().spawn(TaskClass::Log, holding).detach();
                CoreReply::HoldFiles(())
            }
            other => return self.take_peer_report(other),
        };
        Handling::done(Response::Core(reply))
    }

    /// Records what another node says of itself. All remaining calls have to wait for something.
    fn take_peer_report(self, request: CoreRequest) -> Handling<Response> {
        let reply = match request {
            CoreRequest::ExchangeClocks(call) => {
                self.sequencer().shared().saw(call.clock);
                CoreReply::ExchangeClocks((self.topology_after(call.topology), self.sequencer().now()))
            }
            CoreRequest::AnnounceStop(call) => {
                self.router().avoid(call.node);
                self.kv().note_stopping_sender(call.node);
                CoreReply::AnnounceStop(())
            }
            CoreRequest::ReportFullDisk(call) => {
                self.tablets().raft().iter().for_each(|replicas| replicas.note_full_disk(call.node));
                CoreReply::ReportFullDisk(())
            }
            CoreRequest::ReportReserveUse(call) => {
                disk_watch::receive(self.router(), &call);
                CoreReply::ReportReserveUse(())
            }
            other => return Handling::pending(self.finish_core_call(other), Response::Core),
        };
        Handling::done(Response::Core(reply))
    }

    /// What the first core replies to a ping from a node with this version of the topology.
    fn topology_after(&self, version: u64) -> Option<Arc<Topology>> {
        Some(self.router().topology()).filter(|topology| topology.version > version && self.id() == ShardId(0))
    }

    /// The core calls that may wait.
    async fn finish_core_call(self, request: CoreRequest) -> Result<CoreReply> {
        match request {
            CoreRequest::AwaitRecovery(_) => {
                while !self.0.dispatch.is_recovered.get() {
                    self.0.dispatch.recovered.wait().await;
                }
                Ok(CoreReply::AwaitRecovery(()))
            }
            CoreRequest::InstallTopology(call) => {
                self.control().install_topology(call.topology).await.map(CoreReply::InstallTopology)
            }
            CoreRequest::InstallSnapshotPart(call) => {
                let replicas = self.require_replicas()?;
                replicas.take_part(call.part.into()).await.map(|answer| CoreReply::InstallSnapshotPart(answer.to_vec()))
            }
            CoreRequest::RelayEpoch(_) => self.control().relay_epoch().await.map(CoreReply::RelayEpoch),
            CoreRequest::RelaySeal(call) => self.control().seals().seal_at(call.at).await.map(CoreReply::RelaySeal),
            CoreRequest::Compact(call) => self.control().poll_compaction(call.request.0).await.map(CoreReply::Compact),
            CoreRequest::InstallCatalogDelta(call) => {
                boxed(self.control().install_catalog_delta(call.delta)).await.map(CoreReply::InstallCatalogDelta)
            }
            CoreRequest::SetPaused(call) => {
                self.set_replication_paused(call.is_paused).await;
                Ok(CoreReply::SetPaused(()))
            }
            CoreRequest::RequestCopy(call) => {
                Ok(CoreReply::RequestCopy(Proto(self.require_replicas()?.send_copy(call.request.0)?)))
            }
            CoreRequest::ReportLog(call) => {
                Ok(CoreReply::ReportLog(Proto(self.control().report_log(call.request.0).await?)))
            }
            CoreRequest::InspectSurvivor(call) => {
                let (replicas, topology) = (self.require_replicas()?, self.control().topology());
                let report = crate::tablet::raft::survivor::report(replicas, &topology, call.request.0);
                Ok(CoreReply::InspectSurvivor(Proto(boxed(report).await?)))
            }
            CoreRequest::FetchLeaderState(call) => {
                self.control().leader_state(&call.request.0).map(|part| CoreReply::FetchLeaderState(Proto(part)))
            }
            CoreRequest::RedirectPeer(call) => {
                let (node, address) = call.peer.0;
                self.router().require_network()?.redirect(node, address);
                Ok(CoreReply::RedirectPeer(()))
            }
            CoreRequest::ReportRowCounts(_) => {
                boxed(super::row_counts::report(&self)).await;
                Ok(CoreReply::ReportRowCounts(()))
            }
            CoreRequest::GetMetrics(_) => {
                let of_clients = self.0.dispatch.on_metrics.borrow().as_ref().and_then(|handler| handler());
                monitor::metrics(&self, of_clients).map(|metrics| CoreReply::GetMetrics(Box::new(Proto(metrics))))
            }
            CoreRequest::StoreHint(call) => boxed(self.kv().hints().store(call.hint.0)).await.map(CoreReply::StoreHint),
            CoreRequest::ReadHints(call) => boxed(self.kv().hints().read(call.keys)).await.map(CoreReply::ReadHints),
            CoreRequest::GetHintCounts(_) => Ok(CoreReply::GetHintCounts(Proto(self.kv().hints().counts()))),
            CoreRequest::CloseHints(_) => self.kv().hints().close().map(CoreReply::CloseHints),
            CoreRequest::ListLog(call) => {
                Ok(CoreReply::ListLog(Proto(boxed(inspect::log(self.tablets(), call.limit)).await?)))
            }
            CoreRequest::ListMemtables(call) => {
                Ok(CoreReply::ListMemtables(Proto(boxed(inspect::memtables(self.tablets(), call.limit)).await)))
            }
            CoreRequest::ListSstables(call) => {
                Ok(CoreReply::ListSstables(Proto(boxed(inspect::sstables(self.tablets(), call.limit)).await)))
            }
            other => boxed(self.placement_call(other)).await,
        }
    }

    async fn placement_call(self, request: CoreRequest) -> Result<CoreReply> {
        Ok(match request {
            CoreRequest::GetDemand(_) => {
                CoreReply::GetDemand(Proto(demand::report(&self, &self.0.dispatch.sizes).await))
            }
            CoreRequest::FindPieces(it) => {
                CoreReply::FindPieces(Proto(demand::find_pieces(&self, &self.0.dispatch.sizes, it.request.0).await?))
            }
            other => self.session_call(other).await?,
        })
    }

    async fn set_replication_paused(&self, is_paused: bool) {
        if let Some(replicas) = self.tablets().raft() {
            replicas.set_paused(is_paused).await;
        }
        self.tablets().multi().set_paused(is_paused).await;
    }

    /// The storages of the node's temporary tables.
    pub fn temporary_storages(&self) -> &crate::catalog::temporary_rows::TemporaryStorages {
        self.tablets().clock().shared().temporary_storages()
    }

    /// See [`SequenceBlocks::share`](crate::catalog::sequence_blocks::SequenceBlocks::share). Others learn of a new block before
    /// its node has installed it, so this waits for a task that is reserving one.
    pub async fn share_sequence_block(&self, id: (u32, u64), version: u64, count: u32) -> Option<i64> {
        const PAUSE: std::time::Duration = std::time::Duration::from_millis(1);
        const PAUSES_MAX: usize = 1000;
        let blocks = self.tablets().clock().shared().sequence_blocks();
        for _ in 0..PAUSES_MAX {
            let was_claimed = blocks.is_claimed(id);
            let shared = blocks.share(id, version, count);
            if shared.is_some() || !was_claimed && !blocks.is_claimed(id) {
                return shared;
            }
            self.env().sleep(PAUSE).await;
        }
        None
    }

    /// The core calls that concern its sessions and their monitoring.
    async fn session_call(&self, request: CoreRequest) -> Result<CoreReply> {
        Ok(match request {
            CoreRequest::GetActivity(call) => {
                let handler = self.0.dispatch.on_activity.borrow().clone();
                CoreReply::GetActivity(Proto(handler.map(|handler| handler(call.request.0)).unwrap_or_default()))
            }
            CoreRequest::PauseSessions(call) => {
                let handler = self.0.dispatch.on_pause.borrow().clone();
                CoreReply::PauseSessions(Proto(boxed(pauses::answer(self, handler, call.request.0)).await?))
            }
            CoreRequest::GetHistory(call) => {
                let history = self.node_reporter().map(|reporter| reporter.history(&call.request.0));
                CoreReply::GetHistory(Proto(history.unwrap_or_default()))
            }
            CoreRequest::ReleaseSequenceBlock(call) => CoreReply::ReleaseSequenceBlock(
                self.tablets().clock().shared().sequence_blocks().void((call.oid, call.generation), call.epoch),
            ),
            CoreRequest::ShareSequenceBlock(call) => CoreReply::ShareSequenceBlock(
                self.share_sequence_block((call.oid, call.generation), call.version, call.count).await,
            ),
            CoreRequest::FindUnusedStorages(mut call) => {
                call.storages.retain(|storage| !self.temporary_storages().is_in_use(*storage));
                CoreReply::FindUnusedStorages(call.storages)
            }
            CoreRequest::ImportSnapshot(call) => CoreReply::ImportSnapshot(crate::kv::exports::lend(self.kv(), call)?),
            CoreRequest::ListLocks(_) => CoreReply::ListLocks(self.kv().report_locks()),
            CoreRequest::Notify(call) => {
                self.listeners().deliver(call.notifications, self.scratch().budget(), self.env()).await;
                CoreReply::Notify(())
            }
            _ => return Err(Error::internal("a core call has no handler")),
        })
    }

    fn require_replicas(&self) -> Result<&crate::tablet::raft::Replicas> {
        self.tablets().raft().ok_or_else(|| Error::internal("a single node was sent a call for replicas"))
    }

    fn add_row_counts(&self, counts: RowCounts) {
        let Some(handler) = self.0.dispatch.on_row_counts.borrow().clone() else { return };
        let counts = counts.storages.into_iter().map(|StorageRowCounts { storage, inserted, updated, deleted }| {
            (StorageId(storage), Counts { inserted, updated, deleted })
        });
        handler(&counts.collect::<Vec<_>>());
    }
}

/// The core calls that read rows, or find a replica to read them on.
fn start_read(tablets: &TabletSet, request: CoreRequest) -> Handling<Response> {
    let reply = match request {
        CoreRequest::ReadKeys(call) => {
            let tablets = tablets.clone();
            let reading = async move { Ok(tablets.read_keys(call.view, &call.tablets).await) };
            return Handling::pending(reading, |values| Response::Core(CoreReply::ReadKeys(values)));
        }
        CoreRequest::PinFollower(call) => CoreReply::PinFollower(tablets.pin_follower(call.tablet)),
        CoreRequest::HasApplied(calls::HasApplied { tablet, index, at }) => {
            CoreReply::HasApplied(tablets.raft().is_some_and(|replicas| replicas.has_applied(tablet, index, at)))
        }
        _ => return Handling::Done(Err(Error::internal("a core call has no handler"))),
    };
    Handling::done(Response::Core(reply))
}

/// Sends the reply when it is dropped, so that the caller gets one even if the handler panics.
struct Responder {
    shard: Shard,
    from: ShardId,
    number: u32,
    /// It is counted in [`Dispatch::running`].
    is_running: bool,
    /// Present until it is sent.
    parcel: Option<Box<Parcel>>,
}

impl Responder {
    #[inline]
    fn set_reply(&mut self, reply: Result<Response>) {
        if let Some(parcel) = &mut self.parcel {
            parcel.reply = Some(reply);
        }
    }

    async fn run(mut self, work: impl Future<Output = Result<Response>>) {
        self.shard.0.dispatch.running.update(|count| count + 1);
        self.is_running = true;
        self.set_reply(work.await);
        drop(self);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.shard.0.dispatch.running.update(|count| count - u64::from(self.is_running));
        if let (Some(parcel), Ok(peer)) = (self.parcel.take(), self.shard.router().peer(self.from)) {
            peer.answer(Answer::Reply { from: self.shard.id(), number: self.number, parcel });
        }
    }
}
