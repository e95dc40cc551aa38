//! Finds the core that serves a tablet, and delivers calls to it.

use super::{
    Handling, NodeOptions, Routed, ToTablet,
    calls::{self, ControlRequest, CoreRequest, MultiReply, MultiRequest},
    mailbox::{Answer, Ask},
    multi,
    peer::Peer,
    registry::Registry,
    search::{self, Interrupt, Location, is_elsewhere},
    topology::TopologyCache,
    traffic::Traffic,
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        features::{Build, Feature},
        ids::{NodeId, Seat, ShardId, TabletId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Catalog,
    cluster::{Member, Topology},
    env::{Env, queue::Sender},
    error::{Error, Result},
    rpc::{FragmentRequest, Network, Origin, Request, Response},
    sql::execute::memory::Budget,
    storage::lsm::ValueRef,
    tablet::{Call, LocalRead, Started, Tablet, TabletSet, multi::Peers},
    transport::{Class, Transport},
    txn::{Broken, ReadView},
};
use bytes::Bytes;
use std::{
    cell::OnceCell,
    pin::Pin,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

/// Fills the envelope's tablet field for a call that is addressed to a core. The receiver ignores it.
const NO_TABLET: TabletId = TabletId(0);

/// How long a call waits for the first epoch of a node that has begun to serve without one, once a majority is back.
const EPOCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a node is avoided after it has said that it stops. By then it refuses calls, or has started again.
const STOP_MAX: Duration = Duration::from_secs(1);

/// Executes the calls that need more than the tablets. The part of a call that must keep its order is done before a method returns.
pub trait Dispatcher {
    /// Starts a call on this core. `tablet` has no meaning for a core call.
    fn dispatch(self: Rc<Self>, tablet: TabletId, request: Request) -> Handling<Response>;
}

/// One core's access to all tablets and cores. Cheap to clone.
#[derive(Clone)]
pub struct Router(Rc<Inner>);

struct Inner {
    tablets: TabletSet,
    /// By core. The own core's entry is unused.
    peers: Vec<Rc<Peer>>,
    topology: Rc<TopologyCache>,
    /// Set once the node has met its cluster.
    network: OnceCell<Network>,
    dispatcher: Weak<dyn Dispatcher>,
    traffic: Traffic,
    registry: Rc<Registry>,
}

impl Router {
    /// `queues` lead to the cores of the node, in order. With `encode_all`, calls between cores are encoded too.
    pub(crate) fn new(
        tablets: TabletSet,
        queues: impl Iterator<Item = (Sender<Ask>, Sender<Answer>)>,
        encode_all: bool,
        topology: Topology,
        dispatcher: Weak<dyn Dispatcher>,
    ) -> Router {
        let traffic = Traffic::default();
        let peer = |(requests, answers)| Rc::new(Peer::new(requests, answers, encode_all, traffic.clone()));
        let peers = queues.map(peer).collect();
        let topology = Rc::new(TopologyCache::new(topology));
        let (network, registry) = Default::default();
        let router = Router(Rc::new(Inner { tablets, peers, topology, network, dispatcher, traffic, registry }));
        router.tablets().multi().connect(Box::new(WeakRouter(Rc::downgrade(&router.0))));
        router
    }

    /// Calls a tablet, wherever it is served. Dropping the future does not withdraw the call: it may still take effect.
    pub async fn call<C: Call<Family: ToTablet>>(&self, tablet: TabletId, call: C) -> Result<C::Reply> {
        let (opens, waiting) = {
            let request = self.request_for(tablet, call);
            match (request.opens(), self.start(tablet, request)) {
                (opens, Handling::Done(response)) => return self.take_reply::<C>(response?, tablet, opens),
                (opens, Handling::Pending(waiting)) => (opens, waiting),
            }
        };
        self.take_reply::<C>(waiting.await?, tablet, opens)
    }

    /// The same for a call that carries a whole transaction. An error of `interrupt` means that nothing was committed.
    pub async fn call_until<C: Call<Family = calls::TabletRequest>>(
        &self,
        tablet: TabletId,
        call: C,
        interrupt: Interrupt<'_>,
    ) -> Result<C::Reply> {
        let waiting = self.start_until(tablet, self.request_for(tablet, call), interrupt);
        waiting.await?.into_reply::<C>()
    }

    fn start_until<'a>(&'a self, tablet: TabletId, call: Request, stop: Interrupt<'a>) -> Boxed<'a, Result<Response>> {
        match self.network().filter(|_| self.local_core(tablet).is_none()) {
            Some(network) if self.needs_only_search(tablet) => {
                self.0.traffic.tablet_calls.increment();
                Box::pin(search::call(self, network, tablet, Origin::ThisNode, call, stop))
            }
            Some(_) => Box::pin(self.send(tablet, Origin::ThisNode, call, stop)),
            None => match self.start(tablet, call) {
                Handling::Pending(waiting) => waiting,
                done => Box::pin(done.finish()),
            },
        }
    }

    /// Whether a plain call of a replicated tablet can skip the checks of [`Router::send`].
    fn needs_only_search(&self, tablet: TabletId) -> bool {
        tablet.as_follower().is_none() && self.floor() == Timestamp::MIN && self.0.tablets.get(tablet).is_none()
    }

    fn take_reply<C: Call<Family: Routed>>(
        &self,
        response: Response,
        tablet: TabletId,
        opens: Option<TransactionId>,
    ) -> Result<C::Reply> {
        let reply = response.into_reply::<C>()?;
        opens.into_iter().for_each(|transaction| self.note_open(transaction, tablet));
        Ok(reply)
    }

    /// Starts a call, and boxes only the future that its route needs. An unreplicated tablet needs no search and no retry.
    fn start(&self, tablet: TabletId, request: Request) -> Handling<Response> {
        let is_plain = matches!(request, Request::Tablet(_) | Request::Fragment(_));
        let Some(core) = self.local_core(tablet).filter(|_| is_plain) else {
            let router = self.clone();
            if is_plain && self.needs_only_search(tablet) {
                self.0.traffic.tablet_calls.increment();
                return Handling::Pending(Box::pin(async move {
                    search::call(&router, router.require_network()?, tablet, Origin::ThisNode, request, None).await
                }));
            }
            let origin = Origin::ThisNode;
            return Handling::Pending(Box::pin(async move { router.send(tablet, origin, request, None).await }));
        };
        self.0.traffic.tablet_calls.increment();
        if core == self.core() {
            return self.start_here(tablet, request);
        }
        match self.peer(core) {
            Ok(peer) => Handling::Pending(peer.call(self.tablets(), tablet, request)),
            Err(error) => Handling::Done(Err(error)),
        }
    }

    /// Starts a call on this core.
    pub fn start_here(&self, tablet: TabletId, request: Request) -> Handling<Response> {
        let Request::Tablet(request) = request else { return self.dispatch(tablet, request) };
        let here = match self.0.tablets.require(tablet) {
            Ok(here) => here,
            Err(error) => return Handling::Done(Err(error)),
        };
        match here.start(request) {
            Started::Done(reply) => Handling::Done(reply.map(Response::Tablet)),
            started => Handling::Pending(Box::pin(async move { here.finish(started).await.map(Response::Tablet) })),
        }
    }

    /// [`Tablet::try_read`] if this core serves the tablet, or has a copy of the reader's own write (`own_rows.rs`).
    #[inline]
    pub fn try_read<R>(
        &self,
        tablet: TabletId,
        view: &ReadView,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> R,
    ) -> Result<LocalRead<R>> {
        let here = self.serving(tablet);
        if view.transaction.is_some()
            && here.as_ref().is_none_or(Tablet::is_replicated)
            && let Some(row) = self.0.registry.own_row(view, key)
        {
            return Ok(LocalRead::Own(Some(read(&row))));
        }
        let Some(here) = here else { return Ok(LocalRead::WouldWait) };
        let mut view = *view;
        if view.transaction.is_some() {
            self.set_expected(&mut view, tablet);
        }
        let read = here.try_read(&view, key, read)?;
        self.0.traffic.tablet_calls.add(u64::from(!matches!(read, LocalRead::WouldWait)));
        Ok(read)
    }

    /// [`Tablet::try_read_version`] if this core serves the tablet.
    #[inline]
    pub fn try_read_version(&self, tablet: TabletId, view: &ReadView, key: &[u8]) -> Result<Option<Option<ValueRef>>> {
        let Some(here) = self.serving(tablet) else { return Ok(None) };
        Ok(here.try_read_version(view, key)?.inspect(|_| self.0.traffic.tablet_calls.increment()))
    }

    /// A tablet that this core can read without the checks and retries of a call.
    fn serving(&self, tablet: TabletId) -> Option<Tablet> {
        let is_plain = tablet.as_follower().is_none() && self.floor() != Timestamp::MAX;
        self.0.tablets.get(tablet).filter(|here| is_plain && !here.transactions.is_paused())
    }

    /// Wraps a call, and states in it what its transaction has left on the tablet.
    fn request_for<C: Call<Family: Routed>>(&self, tablet: TabletId, call: C) -> Request {
        let mut request = Request::of(call);
        if let Request::Tablet(calls::TabletRequest::Rollback(call)) = &request
            && !self.0.tablets.own().is_broken(Broken::KeepsUndoneRows)
        {
            self.0.registry.drop_rows(call.transaction);
        }
        self.0.registry.mark(&mut request, tablet);
        request
    }

    /// The same for the view of a fragment.
    pub(crate) fn set_expected(&self, view: &mut ReadView, tablet: TabletId) {
        self.0.registry.mark_view(view, [tablet]);
    }

    /// Notes that a tablet has acknowledged a write or a lock.
    pub fn note_open(&self, transaction: TransactionId, tablet: TabletId) {
        self.0.registry.note_open(transaction, tablet);
    }

    /// Moves this node's clock up to a commit before its client is answered. The client's next change may ask for no epoch, and must
    /// still commit later, on any tablet.
    #[inline]
    pub fn note_commit(&self, at: Timestamp) {
        self.0.tablets.clock().shared().saw(at);
    }

    /// The transactions that this core coordinates.
    pub fn registry(&self) -> &Rc<Registry> {
        &self.0.registry
    }

    /// Calls a core of this node.
    pub async fn call_core<C: Call<Family = CoreRequest>>(&self, core: ShardId, call: C) -> Result<C::Reply> {
        self.send_to_core(core, NO_TABLET, Request::of(call)).await?.into_reply::<C>()
    }

    /// Calls a core of any node, once. Another node has two seconds to reply.
    pub async fn call_seat<C: Call<Family = CoreRequest>>(&self, seat: Seat, call: C) -> Result<C::Reply> {
        self.call_at(seat, NO_TABLET, call).await
    }

    /// The same on the connection's control stream, which other traffic does not delay.
    /// The outer result tells whether the other node has replied at all.
    pub async fn call_urgent<C: Call<Family = CoreRequest>>(&self, seat: Seat, call: C) -> Result<Result<C::Reply>> {
        let body = search::encode(self, NO_TABLET, &Request::of(call))?;
        Ok(self.require_network()?.call(seat, Class::Control, body).await?.and_then(Response::into_reply::<C>))
    }

    /// Calls a tablet on one particular core, without looking for its leader.
    pub async fn call_at<C: Call<Family: Routed>>(&self, seat: Seat, tablet: TabletId, call: C) -> Result<C::Reply> {
        let request = self.request_for(tablet, call);
        let response = match seat.node == self.node() {
            true => boxed(self.send_to_core(seat.core, tablet, request)).await?,
            false => {
                self.require_network()?.call(seat, Class::Operations, search::encode(self, tablet, &request)?).await??
            }
        };
        response.into_reply::<C>()
    }

    /// Delivers a request to the core that serves a tablet.
    pub(crate) async fn send(
        &self,
        tablet: TabletId,
        origin: Origin,
        mut request: Request,
        interrupt: Interrupt<'_>,
    ) -> Result<Response> {
        self.0.traffic.tablet_calls.increment();
        if matches!(request, Request::Control(ControlRequest::AllocateEpoch(_) | ControlRequest::AllocateEpochWith(_)))
        {
            self.0.traffic.oracle_calls.increment();
        }
        if let Request::Multi(request) = request {
            return boxed(multi::send(self, tablet, request)).await;
        }
        if let Some((_, core)) = tablet.as_follower() {
            return boxed(self.send_to_core(core, tablet, request)).await;
        }
        if self.floor() != Timestamp::MIN && origin == Origin::ThisNode && request.needs_epoch() {
            boxed(self.check_floor(tablet, request.writer())).await?;
        }
        // A paused leader may refuse the request, and only a search can send any request again.
        if let Some(here) = self.0.tablets.get(tablet).filter(|here| !here.transactions.is_paused()) {
            let copy = if here.is_replicated() { request.copy_for_retry() } else { None };
            let response = match request {
                Request::Tablet(request) => here.finish(here.start(request)).await.map(Response::Tablet),
                other => self.dispatch(tablet, other).finish().await,
            };
            request = match (response, copy) {
                // Another replica has taken over meanwhile.
                (Err(error), Some(copy)) if is_elsewhere(&error, !copy.is_idempotent()) => copy,
                (response, _) => return response,
            };
        } else if let Some(core) = self.local_core(tablet) {
            return self.peer(core)?.call(&self.0.tablets, tablet, request).await;
        }
        boxed(search::call(self, self.require_network()?, tablet, origin, request, interrupt)).await
    }

    /// Delivers a request to a core of this node.
    pub(crate) async fn send_to_core(&self, core: ShardId, tablet: TabletId, request: Request) -> Result<Response> {
        match core == self.core() {
            true => self.start_here(tablet, request).finish().await,
            false => self.peer(core)?.call(&self.0.tablets, tablet, request).await,
        }
    }

    fn dispatch(&self, tablet: TabletId, request: Request) -> Handling<Response> {
        match self.0.dispatcher.upgrade() {
            Some(dispatcher) => dispatcher.dispatch(tablet, request),
            None => Handling::Done(Err(super::peer::stopping())),
        }
    }

    /// Finds the core of this node that serves a fragment's tablet, or starts the fragment on another node.
    pub(crate) async fn locate_fragment(
        &self,
        tablet: TabletId,
        origin: Origin,
        request: &FragmentRequest,
        budget: &Budget,
    ) -> Result<Location> {
        if let Some(core) = self.local_core(tablet).or(tablet.as_follower().map(|(_, core)| core)) {
            return Ok(Location::Core(core));
        }
        if self.floor() != Timestamp::MIN && origin == Origin::ThisNode {
            boxed(self.check_floor(tablet, request.modify.as_ref().map(|modify| modify.transaction))).await?;
        }
        if let Some(here) = self.0.tablets.get(tablet) {
            let accepts = |()| here.transactions.check_accepts().map_err(|failure| here.error(failure));
            match here.read_barrier().await.and_then(accepts) {
                Ok(()) => return Ok(Location::Core(self.core())),
                // Another replica has just taken over.
                Err(error) if is_elsewhere(&error, false) => {}
                Err(error) => return Err(error),
            }
        }
        boxed(search::fragment(self, self.require_network()?, (tablet, origin), request, budget)).await
    }

    /// The same for one particular replica.
    pub(crate) async fn locate_fragment_at(
        &self,
        (seat, tablet): (Seat, TabletId),
        request: &FragmentRequest,
        budget: &Budget,
    ) -> Result<Location> {
        if seat.node == self.node() {
            return Ok(Location::Core(seat.core));
        }
        let time = request.time_left.unwrap_or(Duration::MAX);
        search::start_fragment(self, (tablet, request), |body| (seat.node, seat.core, body), time, budget).await
    }

    fn floor(&self) -> Timestamp {
        self.0.tablets.clock().shared().floor()
    }

    /// Keeps a node that began to serve without an epoch from using any but multi-leader tablets with the timestamps of that time.
    async fn check_floor(&self, tablet: TabletId, writer: Option<TransactionId>) -> Result<()> {
        if self.0.topology.with(|topology| topology.is_multi(tablet)) {
            return Ok(());
        }
        let has_majority = || {
            let members = &self.topology().members;
            2 * members.keys().filter(|node| self.is_reachable(Seat { node: **node, core: ShardId(0) })).count()
                > members.len()
        };
        let until = self.env().recently() + EPOCH_WAIT_MAX;
        while self.floor() == Timestamp::MAX && has_majority() && self.env().now() < until {
            self.env().sleep(EPOCH_WAIT_MAX / 100).await;
        }
        let floor = self.floor();
        if floor == Timestamp::MAX {
            let message = "the node has not reached a majority of the cluster since it started";
            Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
                .with_hint("Until then it serves only multi-leader tables."))
        } else if writer.is_some_and(|writer| writer.0 < floor.0) {
            let message = "the transaction began before the node had reached the cluster";
            Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again."))
        } else {
            Ok(())
        }
    }

    /// Succeeds if a core of this node leads a tablet.
    pub(crate) async fn check_leader(&self, core: ShardId, tablet: TabletId) -> Result<()> {
        self.send_to_core(core, tablet, Request::of(calls::ReadBarrier)).await.map(drop)
    }

    /// Hands a batch of Raft messages to a core of this node. It may be lost, and Raft then sends it again.
    pub(crate) fn deliver(&self, core: ShardId, messages: Bytes) {
        if core == self.core() {
            let Some(replicas) = self.0.tablets.raft() else { return };
            replicas.receive(messages);
        } else if let Ok(peer) = self.peer(core) {
            self.0.traffic.core_messages.increment();
            let _ = peer.requests.try_send(Ask::Deliver(messages));
        }
    }

    pub(crate) fn peer(&self, core: ShardId) -> Result<&Rc<Peer>> {
        self.0.peers.get(usize::from(core.0)).ok_or_else(|| Error::internal(format!("there is no shard {core}")))
    }

    /// The core that serves an unreplicated tablet for good. `None` if the tablet's leader can change.
    pub fn local_core(&self, tablet: TabletId) -> Option<ShardId> {
        self.0.topology.with(|topology| topology.local_core(tablet))
    }

    /// Whether a tablet may get another leader, which loses the locks and the fragments of the previous one.
    pub fn leaders_can_change(&self) -> bool {
        self.0.topology.with(Topology::is_replicated)
    }

    /// Whether other nodes may run sessions and serve tablets.
    pub fn has_other_nodes(&self) -> bool {
        self.network().is_some()
    }

    /// The newest topology that this core has seen.
    #[inline]
    pub fn topology(&self) -> Arc<Topology> {
        self.0.topology.get()
    }

    /// Whether all nodes support a feature. A single node has them all.
    #[inline]
    pub fn is_enabled(&self, feature: Feature) -> bool {
        self.0.topology.with(|topology| topology.is_enabled(feature))
    }

    /// Fails with 0A000 unless a feature is enabled. The hint names the nodes to upgrade.
    pub fn require_feature(&self, feature: Feature) -> Result<()> {
        self.0.topology.with(|topology| topology.require(feature, |node, member| self.build_of(node, member).features))
    }

    /// The program that a member runs, as far as this core knows.
    pub fn build_of(&self, node: NodeId, member: &Member) -> Build {
        self.network().map_or_else(|| member.build.clone(), |network| network.build_of(node, member))
    }

    /// Resolves when the topology changes.
    pub async fn topology_changed(&self) {
        self.0.topology.changed.wait().await;
    }

    /// Routes by this topology from now on.
    pub fn install_topology(&self, topology: Arc<Topology>) {
        match self.network() {
            Some(network) => network.install(topology),
            None => drop(self.0.topology.replace(topology)),
        }
    }

    /// Opens the connections to the members of a topology. Calls use them only after [`Router::attach`].
    pub fn open_network(&self, transport: Transport, topology: Arc<Topology>, options: NodeOptions) -> Network {
        let network = Network::new(transport, self.0.topology.clone(), options);
        network.install(topology);
        network
    }

    /// Routes calls and Raft messages over a network from now on.
    pub fn attach(&self, network: Network) {
        let network = self.0.network.get_or_init(|| network);
        if let Some(replicas) = self.0.tablets.raft() {
            replicas.connect(Rc::new(network.clone()));
        }
    }

    /// The connections to other nodes, for the code that manages them.
    pub fn network(&self) -> Option<&Network> {
        self.0.network.get()
    }

    pub(crate) fn require_network(&self) -> Result<&Network> {
        self.network().ok_or_else(|| Error::internal("the request needs another node, and this node is in no cluster"))
    }

    /// Handles [`calls::AnnounceStop`]: no route leads to the node until its connections are closed.
    pub fn avoid(&self, node: NodeId) {
        let Some(network) = self.network().cloned() else { return };
        network.leaders.forget_node(node);
        if !network.stopping.borrow_mut().insert(node) {
            return;
        }
        let env = self.env().clone();
        let expiring = async move {
            env.sleep(STOP_MAX).await;
            network.stopping.borrow_mut().remove(&node);
        };
        self.env().spawn(crate::env::TaskClass::Replication, expiring).detach();
    }

    /// Closes the connections to other nodes, after the calls in flight.
    pub async fn disconnect(&self) {
        if let Some(network) = self.network() {
            network.transport.close().await;
        }
    }

    /// This node's number. A single node has 0.
    pub fn node(&self) -> NodeId {
        self.network().map_or(NodeId::default(), Network::own)
    }

    /// This core's number.
    pub fn core(&self) -> ShardId {
        self.0.tablets.core()
    }

    /// All cores of this node.
    pub fn cores(&self) -> impl ExactSizeIterator<Item = ShardId> + use<> {
        (0..self.0.peers.len() as u16).map(ShardId)
    }

    /// The tablets of this core.
    pub fn tablets(&self) -> &TabletSet {
        &self.0.tablets
    }

    /// The counts of this core's calls and messages.
    pub fn traffic(&self) -> &Traffic {
        &self.0.traffic
    }

    /// The core's environment.
    pub fn env(&self) -> &Env {
        self.0.tablets.env()
    }

    /// The newest catalog that this core knows.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.tablets.catalog()
    }

    /// Its version.
    pub fn catalog_version(&self) -> u64 {
        self.0.tablets.own().with_catalog(Catalog::version)
    }
}

/// The router as the core's multi-leader replicas hold it. It owns them, so the reference is weak.
struct WeakRouter(Weak<Inner>);

impl Peers for WeakRouter {
    fn topology(&self) -> Arc<Topology> {
        self.0.upgrade().map(|router| router.topology.get()).unwrap_or_default()
    }

    fn is_reachable(&self, seat: Seat) -> bool {
        self.0.upgrade().is_some_and(|router| Router(router).is_reachable(seat))
    }

    fn call(
        &self,
        seat: Seat,
        tablet: TabletId,
        request: MultiRequest,
    ) -> Pin<Box<dyn Future<Output = Result<MultiReply>>>> {
        let router = self.0.upgrade().map(Router);
        Box::pin(async move {
            let response = multi::send_to(&router.ok_or_else(super::peer::stopping)?, seat, tablet, request).await?;
            <MultiRequest as Routed>::reply(response)
                .ok_or_else(|| Error::internal("a replica has answered another call"))
        })
    }
}
