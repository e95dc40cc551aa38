//! Other nodes of the cluster, as one core reaches them.
//!
//! Requests and fragments for a tablet that is led elsewhere travel in the wire form to the node that leads it, and are
//! carried out there as if its own cores had asked. Who leads is not known for certain by anybody: what was found last is
//! tried first. Who does not lead answers with its entry of the map ([`NotOwner`](crate::error::NotOwner)), and the leader that it
//! names is next; then the other replicas in turn, and nodes that may reach those that this one does not (`way.rs`), until one
//! takes the request or time is up.
//!
//! Which nodes there are and where replicas shall be stands in the topology ([`crate::cluster`]), of which every core knows
//! the newest it has heard of. One that is older does no harm: who has no replica any more says where they are now.
//!
//! What it does not do: it repeats nothing of which it is not certain that nothing was done.
//!
//! Start with [`Nodes::call`]; `stream.rs` is the reader's end of a fragment on another node, `serve.rs` what comes in.
//! `founding.rs` is how a cluster begins, `topology.rs` how the topology changes and spreads, `settle.rs` how replicas follow it, `newcomer.rs` how nodes join.
//! `deadlocks.rs` ends what transactions on several nodes would wait for for ever, `ping.rs` is the heartbeat.

mod deadlocks;
mod founding;
pub mod kept;
mod known;
pub mod newcomer;
mod patience;
mod ping;
mod serve;
mod settle;
mod stream;
mod topology;
mod way;

pub use known::{Options, SignOfLife};
pub use ping::Pulse;
pub use serve::Server;
pub(super) use stream::Distant;
pub(super) use way::Asker;

use super::{
    FragmentRequest, Request, Response, Shard,
    replicas::{Kind, Link},
    wire,
};
use crate::{
    base::{
        hash::HashMap,
        ids::{NodeId, ShardId, TabletId},
        sqlstate::SqlState,
    },
    catalog::{CLUSTER_SYSTEM_TABLET, Catalog},
    cluster::{Seat, Topology},
    env::TaskClass,
    error::{Effect, Error, Result},
    replication::raft::ReplicaId,
    transport::{Class, Transport},
};
use bytes::Bytes;
use known::Known;
use patience::Patience;
use std::{cell::RefCell, pin::Pin, rc::Rc, sync::Arc, time::Duration};
use way::{Way, Ways};

/// How long a request may be under way before its end counts as not known, besides the time that it may wait for locks.
const CALL_MAX: Duration = Duration::from_secs(30);
/// How long a piece of a snapshot may take.
const PART_MAX: Duration = Duration::from_secs(60);
/// How long a node has to take what is new.
const TELL_MAX: Duration = Duration::from_secs(2);
/// How long to wait before a node that did not take it is told again.
const TELL_PAUSE: Duration = Duration::from_millis(200);
/// How long to look for a leader.
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// How soon others are asked for help again. As a rule it is a new leader that is waited for, and they find none either.
const HELP_AGAIN: Duration = Duration::from_millis(500);
/// How long to wait when no replica would take a request.
const SEARCH_PAUSE: Duration = Duration::from_millis(20);

/// Where a fragment runs.
pub(super) enum Found {
    /// On a core of this node.
    Here(ShardId),
    There(Distant),
}

/// See the module. Cheap to clone.
#[derive(Clone)]
pub struct Nodes(Rc<Inner>);

struct Inner {
    transport: Transport,
    known: Known,
    patience: Patience,
    pings: RefCell<ping::Pings>,
    /// On which way the last request for a tablet was taken.
    leaders: RefCell<HashMap<TabletId, Way>>,
}

impl Nodes {
    /// The way to other nodes by a transport.
    pub fn new(transport: Transport, topology: Arc<Topology>, options: Options) -> Nodes {
        let nodes = Nodes(Rc::new(Inner {
            transport,
            known: Known::new(options),
            patience: Patience::default(),
            pings: RefCell::default(),
            leaders: RefCell::default(),
        }));
        nodes.install(topology);
        nodes
    }

    /// Takes no more requests and lets those under way end.
    pub async fn close(&self) {
        self.0.transport.close().await;
    }

    fn found(&self, tablet: TabletId, way: Way) {
        self.0.leaders.borrow_mut().insert(tablet, way);
    }

    fn missed(&self, tablet: TabletId, way: Way) {
        let mut leaders = self.0.leaders.borrow_mut();
        if leaders.get(&tablet) == Some(&way) {
            leaders.remove(&tablet);
        }
    }

    /// Tries way after way until somebody does what is tried, or it is not certain that nothing was done. For another node each is
    /// tried once.
    async fn search<T, F: Future<Output = Result<T>>>(
        &self,
        shard: &Shard,
        (tablet, asker): (TabletId, Asker),
        changes: bool,
        attempt: impl Fn(Way) -> F,
    ) -> Result<T> {
        let began = shard.env().recently();
        let (until, mut help_at) = (began + SEARCH_MAX, began);
        loop {
            let (mut last, now) = (None, shard.env().recently());
            let needs_help = now >= help_at;
            if needs_help {
                help_at = now + HELP_AGAIN;
            }
            let mut ways = Ways::usual(self.usual_way(tablet));
            while let Some(way) = ways.next(|| self.ways(tablet, asker, needs_help)) {
                match attempt(way).await {
                    Err(error) if is_elsewhere(&error, changes) => {
                        self.missed(tablet, way);
                        if let Some(entry) = error.not_owner() {
                            ways.complete(|| self.ways(tablet, asker, needs_help));
                            ways.follow(entry, |seat| self.is_near(seat));
                        }
                        last = Some(error);
                    }
                    outcome => {
                        self.found(tablet, way);
                        return outcome;
                    }
                }
            }
            if asker == Asker::Other || shard.env().now() >= until {
                return Err(nobody_leads(tablet, last));
            }
            shard.env().sleep(SEARCH_PAUSE).await;
        }
    }

    /// Asks the leader of a tablet, wherever it is.
    pub(super) async fn call(
        &self,
        shard: &Shard,
        tablet: TabletId,
        asker: Asker,
        request: Request,
    ) -> Result<Response> {
        let catalog = shard.catalog();
        let body = body_of(tablet, &request, &catalog)?;
        let patience = self.0.patience.grant(request.patience(), body.len());
        let (changes, time) = (request.changes(), CALL_MAX.saturating_add(patience.time));
        let first = RefCell::new(Some(request));
        let attempt = |way: Way| {
            let (catalog, body, request) = (catalog.clone(), body.clone(), first.borrow_mut().take());
            async move {
                if let Some(seat) = self.seat_here(way) {
                    let request = match request {
                        Some(request) => request,
                        None => wire::decode(&body[4..], Some(&catalog))?,
                    };
                    // Boxed: every call to another node would have to have room for it.
                    return Box::pin(shard.call_core(seat.core, tablet, request)).await;
                }
                let (node, core, body) = Nodes::sent(way, body);
                let answer = self.0.transport.call(node, core, Class::Operations, body, time).await?;
                wire::decode::<Result<Response>>(&answer, None).and_then(|answer| answer)
            }
        };
        self.search(shard, (tablet, asker), changes, attempt).await
    }

    /// The core that a way leads to, if it is one of this node.
    fn seat_here(&self, way: Way) -> Option<Seat> {
        match way {
            Way::To(seat) if seat.node == self.own() => Some(seat),
            _ => None,
        }
    }

    /// Starts a fragment with the leader of a tablet on another node, or finds that this node leads it.
    pub(super) async fn fragment(
        &self,
        shard: &Shard,
        tablet: TabletId,
        asker: Asker,
        request: &FragmentRequest,
    ) -> Result<Found> {
        let body = body_of(tablet, request, &shard.catalog())?;
        let deadline = shard.env().now().saturating_add(request.time_left.unwrap_or(Duration::MAX));
        let attempt = |way: Way| {
            let (body, time) = (body.clone(), deadline.saturating_sub(shard.env().now()));
            async move {
                if let Some(seat) = self.seat_here(way) {
                    shard.call_core(seat.core, tablet, Request::Confirm).await?;
                    return Ok(Found::Here(seat.core));
                }
                let (node, core, body) = Nodes::sent(way, body);
                let answer = self.0.transport.stream(node, core, Class::Fragments, body, time).await?;
                Distant::open(shard, answer).await.map(Found::There)
            }
        };
        self.search(shard, (tablet, asker), request.modify.is_some(), attempt).await
    }

    /// Hands a new catalog to all cores of all other nodes. False if some do not answer: they get it later, unless a newer
    /// one has come by then.
    pub(super) async fn tell_of_catalog(&self, shard: &Shard, catalog: &Arc<Catalog>) -> bool {
        let others: Vec<NodeId> = self.topology().members.keys().copied().filter(|node| *node != self.own()).collect();
        let mut all_know = true;
        for node in others {
            if !self.0.transport.has_lost(node, ShardId(0))
                && self.tell_node_of_catalog(shard, node, catalog).await.is_ok()
            {
                continue;
            }
            tracing::warn!(node = self.name_of(node), "a node has not heard of a change of the catalog yet");
            all_know = false;
            let (nodes, shard, catalog) = (self.clone(), shard.clone(), catalog.clone());
            let env = shard.env().clone();
            let telling = async move {
                while shard.catalog().version() <= catalog.version()
                    && nodes.topology().members.contains_key(&node)
                    && nodes.tell_node_of_catalog(&shard, node, &catalog).await.is_err()
                {
                    shard.env().sleep(TELL_PAUSE).await;
                }
            };
            env.spawn(TaskClass::Background, telling).detach();
        }
        all_know
    }

    async fn tell_node_of_catalog(&self, shard: &Shard, node: NodeId, catalog: &Arc<Catalog>) -> Result<()> {
        let cores = self.topology().members.get(&node).map_or(0, |member| member.cores);
        for core in (0..cores).map(ShardId) {
            self.tell(shard, node, core, &Request::InstallCatalog(catalog.clone())).await?;
        }
        Ok(())
    }

    /// Has a core of another node take something that is new.
    async fn tell(&self, shard: &Shard, node: NodeId, core: ShardId, request: &Request) -> Result<Response> {
        self.ask(shard, node, core, TabletId::home(core), request).await
    }

    pub(super) async fn ask(
        &self,
        shard: &Shard,
        node: NodeId,
        core: ShardId,
        tablet: TabletId,
        request: &Request,
    ) -> Result<Response> {
        let body = body_of(tablet, request, &shard.catalog())?;
        let answer = self.0.transport.call(node, core, Class::Operations, body, TELL_MAX).await?;
        wire::decode::<Result<Response>>(&answer, None)?
    }

    /// Lets every core of every other node hear of this one.
    fn greet_all(&self) {
        let topology = self.topology();
        for (node, member) in topology.members.iter().filter(|(node, _)| **node != self.own()) {
            (0..member.cores).for_each(|core| self.greet(Seat { node: *node, core: ShardId(core) }));
        }
    }

    /// Connects to a core, if there is no connection and it is time to try again.
    fn greet(&self, seat: Seat) {
        self.0.transport.send(seat.node, seat.core, Class::Operations, Bytes::new());
    }

    /// Asks the other nodes for something of the system tablet, one after the other, until one knows an answer.
    async fn ask_anybody(&self, shard: &Shard, request: &Request) -> Result<Response> {
        let mut last = Error::internal("there is no other node");
        for node in self.topology().members.keys().copied().filter(|node| *node != self.own()) {
            match self.ask(shard, node, ShardId(0), CLUSTER_SYSTEM_TABLET, request).await {
                Ok(answer) => return Ok(answer),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl Link for Nodes {
    fn name_of(&self, node: NodeId) -> String {
        self.topology().name_of(node)
    }

    fn transfer_bytes_per_second_max(&self) -> Option<u64> {
        let topology = self.topology();
        topology.settings.max_transfer_rate?.checked_div(topology.members.get(&self.own())?.cores.into())
    }

    fn seats(&self, tablet: TabletId) -> Vec<Seat> {
        self.topology().places(tablet).map(|place| place.seat).collect()
    }

    fn core_of(&self, replica: ReplicaId, tablet: TabletId) -> Option<ShardId> {
        let topology = self.topology();
        let id = (replica.node, replica.incarnation);
        topology.places(tablet).find(|place| place.id() == id).map(|place| place.seat.core)
    }

    fn send(&self, node: NodeId, core: ShardId, kind: Kind, message: Bytes) {
        let class = match kind {
            Kind::Signal => Class::Control,
            Kind::Entries => Class::Entries,
        };
        self.0.transport.send(node, core, class, message);
    }

    fn ask(&self, node: NodeId, core: ShardId, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes>>>> {
        let transport = self.0.transport.clone();
        Box::pin(async move { transport.call(node, core, Class::Bulk, request, PART_MAX).await })
    }
}

/// A request as it travels; see `serve.rs`.
fn body_of(tablet: TabletId, request: &impl wire::Message, catalog: &Arc<Catalog>) -> Result<Bytes> {
    /// Enough for most that are about one row.
    const USUAL_BYTES: usize = 256;
    let mut body = Vec::with_capacity(USUAL_BYTES);
    body.extend(tablet.0.to_le_bytes());
    wire::encode(request, Some(catalog), &mut body)?;
    Ok(body.into())
}

/// The end of a search (57P03). Nothing was done, or nothing that makes a difference: it may be tried again.
fn nobody_leads(tablet: TabletId, last: Option<Error>) -> Error {
    let partition = match tablet {
        CLUSTER_SYSTEM_TABLET => "the partition that holds the catalog, the nodes and the time".to_string(),
        _ => format!("partition {tablet}"),
    };
    let error = Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this node reaches no leader of {partition}"));
    let error = error.with_hint("A majority of its replicas must be up, and within reach. Try again then.");
    match last {
        Some(last) => error.with_detail(last.message().to_string()).with_cause(last),
        None => error,
    }
}

/// Whether another replica may do what this one did not. What changes nothing may be asked for again in any case.
pub(super) fn is_elsewhere(error: &Error, changes: bool) -> bool {
    let state = error.state();
    let refused =
        state == SqlState::CANNOT_CONNECT_NOW || state.as_str().starts_with("08") || state == SqlState::ADMIN_SHUTDOWN;
    refused && (error.effect() == Effect::NotDone || !changes)
}
