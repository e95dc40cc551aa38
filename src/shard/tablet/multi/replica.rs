//! One multi-leader replica: its durable state as of the last commit, and its peers.

use super::{
    Host,
    calls::MultiRequest,
    collect, fence,
    index::{self, Indexes},
    losers,
    moves::{self, Handover},
    not_yet,
    order::{self, Arrivals},
    peer::Peer,
    pull, push,
    state::State,
    unavailable,
    writer::{self, Queue},
};
use crate::{
    base::{
        ids::{NodeId, Seat, StorageId, TabletId},
        limits::CLOCK_OFFSET_MAX,
        time::Timestamp,
    },
    catalog::Catalog,
    cluster::{Place, Topology},
    env::{Env, Task, TaskClass, signal::Signal},
    error::{Error, Result},
    replication::multi::{
        AppliedSet, ReplicaName, Stability,
        proto::{LinkStatus, Position, Promise, ReplicaStatus, Run, Summary},
    },
    storage::log::LogPosition,
    tablet::{Call, Tablet},
    txn::Transactions,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How often a replica does its maintenance.
const TICK: Duration = Duration::from_secs(1);
/// How long a stable tombstone stays, for read repairs that are in flight.
const PURGE_DELAY: Duration = Duration::from_secs(5);
/// The same in a sloppy table, for blind writes that wait on a node without a replica.
const SLOPPY_PURGE_DELAY: Duration = Duration::from_secs(3 * 3600);

/// The stamp up to which a table's tombstones are old enough to be purged at a time.
pub(super) fn purgeable_at(now: Timestamp, options: Option<&crate::catalog::MultiOptions>) -> Timestamp {
    let delay = if options.is_some_and(|options| !options.sloppy) { PURGE_DELAY } else { SLOPPY_PURGE_DELAY };
    Timestamp::from_millis(now.millis().saturating_sub(delay.as_millis() as u64))
}

/// The replicas of the tablet in one version of the topology.
#[derive(Default)]
pub(super) struct Layout {
    pub topology: Arc<Topology>,
    pub peers: Vec<Rc<Peer>>,
    /// The replicas that take reads and writes, this one included. Others are still being added.
    pub established: Vec<Place>,
    /// During a move, the replicas that there will be after it; else none.
    pub next: Vec<Place>,
    /// The highest incarnation.
    pub newest: u32,
}

impl Layout {
    pub fn peer(&self, name: ReplicaName) -> Option<&Rc<Peer>> {
        self.peers.iter().find(|peer| peer.place.id() == name)
    }

    pub fn peer_names(&self) -> Vec<ReplicaName> {
        self.peers.iter().map(|peer| peer.place.id()).collect()
    }

    pub fn is_established(&self, name: ReplicaName) -> bool {
        self.established.iter().any(|place| place.id() == name)
    }

    /// Whether the peers that a move adds have copied the tablet.
    pub fn are_added_ready(&self) -> bool {
        let added = self.next.iter().filter(|place| !self.is_established(place.id()));
        added.filter_map(|place| self.peer(place.id())).all(|peer| peer.is_ready())
    }
}

/// A replica.
pub(super) struct Replica {
    pub host: Rc<Host>,
    pub tablet: Tablet,
    pub name: ReplicaName,
    pub state: RefCell<State>,
    /// When the state last changed, or a peer last had something new.
    pub active_at: Cell<Duration>,
    /// The applied set of the commit in flight. Readers see its rows a moment before the writer publishes its state.
    pub committing: RefCell<Option<(LogPosition, AppliedSet)>>,
    /// Operations whose effects may have arrived within the records of others.
    pub glimpsed: RefCell<AppliedSet>,
    pub queue: Queue,
    pub arrivals: Arrivals,
    pub indexes: RefCell<Indexes>,
    pub stability: RefCell<Stability>,
    pub handover: RefCell<Handover>,
    layout: RefCell<Rc<Layout>>,
    /// A summary has arrived.
    pub heard: Signal,
    /// Has the maintenance done now.
    pub wake: Signal,
    /// One peer at a time is pulled from in the background, or each would send the same operations.
    pub is_pulling: Cell<bool>,
    needs_sync: Cell<bool>,
    pub read_repairs: Cell<u64>,
    pub held_back: Cell<u64>,
    /// The counts of losers that the conflict log is known to have.
    pub reported_losers: RefCell<BTreeMap<StorageId, u64>>,
    is_stopped: Cell<bool>,
    tasks: RefCell<Vec<Task<()>>>,
}

impl Replica {
    /// The name of this core's replica of a tablet.
    pub fn name_in(host: &Host, tablet: TabletId) -> Result<ReplicaName> {
        let Some(raft) = &host.raft else { return Ok(ReplicaName::default()) };
        let stored = raft.replica(tablet).filter(|stored| stored.is_private() && !host.salvage.is_evicted(tablet));
        stored.map(|stored| stored.name()).ok_or_else(|| not_yet("this core has no multi-leader replica of the tablet"))
    }

    /// Reads the replica's state. Nothing runs before [`Replica::start`].
    pub async fn load(host: Rc<Host>, tablet: Tablet, name: ReplicaName) -> Result<Replica> {
        let lsm = tablet.transactions.lsm();
        let (state, indexes) = (State::read(lsm).await?, Indexes::read(lsm).await?);
        Ok(Replica {
            active_at: Cell::new(host.env.now()),
            host,
            tablet,
            name,
            state: RefCell::new(state),
            committing: RefCell::default(),
            glimpsed: RefCell::default(),
            queue: Queue::default(),
            arrivals: Arrivals::default(),
            indexes: RefCell::new(indexes),
            stability: RefCell::default(),
            handover: RefCell::default(),
            layout: RefCell::default(),
            heard: Signal::new(),
            wake: Signal::new(),
            is_pulling: Cell::new(false),
            needs_sync: Cell::new(false),
            read_repairs: Cell::new(0),
            held_back: Cell::new(0),
            reported_losers: RefCell::default(),
            is_stopped: Cell::new(false),
            tasks: RefCell::default(),
        })
    }

    pub fn start(self) -> Rc<Replica> {
        let replica = Rc::new(self);
        let writing = replica.env().spawn(TaskClass::Query, writer::run(replica.clone()));
        let maintaining = replica.env().spawn(TaskClass::Background, replica.clone().maintain());
        replica.tasks.replace(vec![writing, maintaining]);
        replica.layout();
        replica
    }

    /// Ends its tasks. Calls that wait for them fail.
    pub fn stop(&self) {
        self.is_stopped.set(true);
        self.queue.close();
        drop(self.tasks.take());
        self.layout.take().peers.iter().for_each(|peer| drop(peer.tasks.take()));
    }

    async fn maintain(self: Rc<Self>) {
        loop {
            self.env().timeout(TICK, self.wake.wait()).await;
            let round = async {
                moves::retire_if_due(&self).await?;
                fence::sweep_all(&self).await?;
                collect::run(&self).await?;
                index::build_all(&self).await
            };
            if let Err(error) = round.await {
                tracing::debug!(tablet = %self.tablet.id, %error, "a replica's maintenance is put off");
            }
        }
    }

    pub fn env(&self) -> &Env {
        &self.host.env
    }

    pub fn transactions(&self) -> &Transactions {
        &self.tablet.transactions
    }

    /// The tablet's replicas by the newest topology. Starts and ends the tasks of peers that have come and gone.
    pub fn layout(self: &Rc<Self>) -> Rc<Layout> {
        let (topology, old) = (self.host.topology(), self.layout.borrow().clone());
        if old.topology.version == topology.version || self.is_stopped.get() {
            return old;
        }
        let places: Vec<Place> = topology.places(self.tablet.id).copied().collect();
        let others = places.iter().filter(|place| place.id() != self.name);
        let peers =
            others.map(|place| old.peer(place.id()).cloned().unwrap_or_else(|| self.start_peer(*place))).collect();
        let moving = topology.tablets.get(&self.tablet.id).filter(|tablet| tablet.is_moving());
        let layout = Rc::new(Layout {
            peers,
            established: topology.established(self.tablet.id),
            next: moving.map(|tablet| tablet.wanted.clone()).unwrap_or_default(),
            newest: places.iter().map(|place| place.incarnation).max().unwrap_or(0),
            topology,
        });
        self.layout.replace(layout.clone());
        old.peers.iter().filter(|peer| layout.peer(peer.place.id()).is_none()).for_each(|peer| drop(peer.tasks.take()));
        self.stability.borrow_mut().retain(&layout.peer_names());
        if (&old.established, &old.next) != (&layout.established, &layout.next) {
            self.handover.replace(Handover::since(layout.topology.version));
            layout.peers.iter().for_each(|peer| peer.wake.set());
        }
        self.publish_readiness();
        layout
    }

    fn start_peer(self: &Rc<Self>, place: Place) -> Rc<Peer> {
        let (env, peer) = (self.env(), Rc::new(Peer::new(place, self.env().now())));
        let pushing = env.spawn(TaskClass::Replication, push::run(self.clone(), peer.clone()));
        let pulling = env.spawn(TaskClass::Replication, pull::run(self.clone(), peer.clone()));
        let ordering = env.spawn(TaskClass::Replication, order::run(self.clone(), peer.clone()));
        peer.tasks.replace(vec![pushing, pulling, ordering]);
        peer
    }

    /// Calls the tablet's replica on another core.
    pub async fn call<C: Call<Family = MultiRequest>>(&self, seat: Seat, call: C) -> Result<C::Reply> {
        // A replica whose storage is out of service must fall silent, or a move would wait for it.
        Replica::name_in(&self.host, self.tablet.id)?;
        let peers = self.host.peers.get().ok_or_else(|| not_yet("the node has just started"))?;
        let reply = peers.call(seat, self.tablet.id, call.into_family()).await?;
        C::reply(reply).ok_or_else(|| Error::internal("a replica has answered another call"))
    }

    /// False until a replica that was added later has copied the tablet.
    pub fn is_ready(&self) -> bool {
        self.name.1 == 0 || self.state.borrow().has_copied
    }

    /// Whether it has the data to answer reads. One that has fallen behind has, also while it is synchronised: records only grow.
    pub fn is_readable(&self) -> bool {
        self.is_ready()
    }

    pub fn set_needs_sync(&self, needs_sync: bool) {
        self.needs_sync.set(needs_sync);
        self.publish_readiness();
    }

    /// Lets read barriers fail while it is not readable, so that fragments go to another replica.
    pub fn publish_readiness(&self) {
        let stored = self.host.raft.as_ref().and_then(|raft| raft.replica(self.tablet.id));
        stored.filter(|stored| stored.name() == self.name).inspect(|stored| stored.is_readable.set(self.is_readable()));
    }

    pub fn summary(self: &Rc<Self>) -> Summary {
        let (layout, is_ready) = (self.layout(), self.is_ready());
        let state = self.state.borrow();
        let promise = if is_ready { state.promise } else { Timestamp::MIN };
        Summary {
            node: self.name.0.0,
            incarnation: self.name.1,
            applied: state.applied.runs().collect(),
            promise: promise.0,
            complete: self.stability.borrow().complete(&layout.peer_names(), promise).0,
            is_ready,
            is_paused: self.host.is_paused.get(),
            // A move waits for this, and so for the replica's losers.
            is_retired: state.is_retired && !losers::has_unreported(self),
            newest_replica: layout.newest,
            topology: layout.topology.version,
            clock: self.host.clock().0,
        }
    }

    /// Takes a peer's summary. Fails if its sender is no replica of the tablet: its operations may be below the purge mark.
    pub fn hear(self: &Rc<Self>, summary: &Summary) -> Result<Rc<Peer>> {
        let (layout, name) = (self.layout(), (NodeId(summary.node), summary.incarnation));
        let peer = layout.peer(name).ok_or_else(|| unavailable("the sender is no replica of the tablet"))?;
        let applied = AppliedSet::from_runs(&summary.applied);
        self.stability.borrow_mut().note(summary, &self.state.borrow().applied);
        self.handover.borrow_mut().note(&layout, summary);
        if !peer.applied.borrow().covers(&applied) {
            peer.applied.borrow_mut().union(&applied);
            self.active_at.set(self.env().now());
        }
        peer.summary.replace(Summary { applied: Vec::new(), ..*summary });
        peer.heard_at.set(self.env().now());
        match summary.is_paused {
            true => self.host.paused_nodes.borrow_mut().insert(name.0),
            false => self.host.paused_nodes.borrow_mut().remove(&name.0),
        };
        self.heard.set();
        Ok(peer.clone())
    }

    /// An upper bound of the operations that reads have reflected so far.
    pub fn position(&self) -> Position {
        let mut seen = AppliedSet::default();
        self.for_each_seen(|run| seen.insert_run(run));
        let core = self.transactions().shard().0.into();
        Position { node: self.name.0.0, core, operations: seen.highest(), catalog: self.last_move() }
    }

    /// The least version of the catalog by which a node finds the rows that the replica has served.
    pub fn last_move(&self) -> u64 {
        self.transactions().with_catalog(|catalog| self.state.borrow().fences.last_move(catalog))
    }

    /// Visits the runs of operations that [`Replica::position`] sums up. They may overlap.
    pub fn for_each_seen(&self, visit: impl FnMut(Run)) {
        let (state, glimpsed, committing) = (self.state.borrow(), self.glimpsed.borrow(), self.committing.borrow());
        let durable = committing.iter().filter(|(end, _)| *end <= self.transactions().journal().durable_end());
        let sets = [&state.applied, &*glimpsed].into_iter().chain(durable.map(|(_, applied)| applied));
        sets.flat_map(AppliedSet::runs).for_each(visit);
    }

    /// Whether a stamp is too far in the future for the clock to follow it. Ordinary skew is followed: a write that was held back
    /// would fail its quorum, and still win over the writes made meanwhile.
    pub fn is_ahead(&self, stamp: Timestamp) -> bool {
        stamp > self.host.sequencer.last()
            && stamp.millis() > self.host.clock().millis() + CLOCK_OFFSET_MAX.as_millis() as u64
    }

    /// The stamp up to which tombstones of a storage count as purged, given that of causal stability.
    pub fn purge_mark(&self, catalog: &Catalog, storage: StorageId, stable: Timestamp) -> Timestamp {
        if self.state.borrow().fences.holds_tombstones(catalog, storage) {
            return Timestamp::MIN;
        }
        self.delayed(catalog, storage, stable)
    }

    /// A stamp, or the age at which a storage's tombstones may be purged if that is earlier.
    pub fn delayed(&self, catalog: &Catalog, storage: StorageId, stable: Timestamp) -> Timestamp {
        let options = match catalog.table_of_storage(storage) {
            // Copies of tombstones are old when they arrive, and a repeated copy of their rows may follow.
            Some(table) if table.replaces.is_some() => return Timestamp::MIN,
            table => table.and_then(|table| table.multi.as_ref()),
        };
        stable.min(purgeable_at(self.host.wall(), options))
    }

    pub fn status(self: &Rc<Self>) -> ReplicaStatus {
        let layout = self.layout();
        let needs_sync = !self.is_ready() || self.needs_sync.get() || self.host.damage(self.tablet.id).is_some();
        let link = |peer: &Rc<Peer>| LinkStatus { target: peer.place.seat.node.0, ops_pushed: peer.ops_pushed.get() };
        let state = self.state.borrow();
        let heard = |peer: &Rc<Peer>| Promise { node: peer.place.seat.node.0, stamp: peer.summary.borrow().promise };
        let own = Promise { node: self.name.0.0, stamp: state.promise.0 };
        ReplicaStatus {
            promises: layout.peers.iter().map(heard).chain([own]).collect(),
            tablet: self.tablet.id.0,
            applied: state.applied.runs().collect(),
            needs_sync,
            op_log: state.logged.len(),
            tombstones: state.tombstones.values().sum(),
            read_repairs: self.read_repairs.get(),
            held_back: self.held_back.get(),
            links: layout.peers.iter().map(link).filter(|link| link.ops_pushed > 0).collect(),
        }
    }
}
