//! Multi-leader replicas: any of them takes writes, and they converge.
//!
//! A replica stores its data in a [`Transactions`](crate::txn::Transactions) that no other node sees: the local tablet of a single
//! node, or a Raft group with one voter. So the core's log, recovery and garbage collection need nothing new. The value of a row is
//! its record (`base::merge`), and one commit writes records, index entries, the op log and the applied set.
//!
//! | File | Mechanism |
//! |---|---|
//! | `writer.rs`, `batch.rs` | the one task that changes a replica: read, merge, commit |
//! | `state.rs`, `oplog.rs`, `index.rs`, `long_entries.rs` | the replica's own rows |
//! | `push.rs`, `push_batch.rs` | writes at the origin, and pushing along the table's topology |
//! | `order.rs` | stamps a write above all that its quorum has |
//! | `pull.rs` | summaries, `FetchUpdates`, and catching up for a read |
//! | `read.rs` | reads |
//! | `repair.rs` | Merkle anti-entropy, which also fills a new replica |
//! | `vote.rs` | keeps damaged records from being copied |
//! | `collect.rs` | purges tombstones and truncates the op log |
//! | `rules.rs` | CHECK constraints and generated columns |
//! | `losers.rs` | the writes that lose last-write-wins conflicts |
//! | `moves.rs` | when a replica move is complete |
//! | `salvage.rs` | the writes of a replaced replica, and late writes to a truncated or dropped table |
//! | `fence.rs` | the replica's part in moving rows to another tablet |
//!
//! Invariants:
//! - An operation leaves its origin only after the sync, so no sequence number is used twice.
//! - A replica's records include the effect of every operation in its applied set.
//! - Nothing here needs the system tablet.

mod batch;
pub mod calls;
mod collect;
mod fence;
mod index;
mod long_entries;
mod losers;
mod moves;
mod oplog;
mod order;
mod peer;
mod pull;
mod push;
mod push_batch;
mod read;
mod repair;
mod replica;
mod rules;
mod salvage;
mod state;
mod vote;
mod writer;

pub use long_entries::marker as long_entry_marker;
pub use losers::{LoserReport, LostWrite};
pub use pull::held_back_writes;
pub use repair::records_of;
pub use rules::BindRules;
pub use salvage::{Salvage, StoredReplica};
pub use state::StoredState;
pub use vote::{disputed_row, outvote_damage};

use self::{
    calls::{MultiReply, MultiRequest},
    replica::Replica,
};
use super::{
    Replication, Tablet,
    raft::{Replicas, Service},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, KeyspaceId, NodeId, Seat, TabletId},
        join::join_all,
        limits::CLOCK_OFFSET_MAX,
        position::Intervals,
        session::SessionToken,
        sqlstate::SqlState,
        time::Timestamp,
        value::Value,
    },
    catalog::{Catalog, Index, Keyspace, RowRules, Table},
    cluster::{Topology, proto::Proto},
    env::Env,
    error::{Error, NotOwner, Result},
    replication::multi::proto::CoreStatus,
    txn::{Broken, PeerClocks, Sequencer, Snapshot},
};
use std::{
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// How long pausing or resuming waits for the peers to hear of it.
const ANNOUNCE_MAX: Duration = Duration::from_secs(1);
/// How long an operation that was held back is reported. It is pulled again every second.
const HELD_BACK_SHOWN: Duration = Duration::from_secs(10);

/// How replicas reach each other.
pub trait Peers {
    /// The newest topology that this core has seen.
    fn topology(&self) -> Arc<Topology>;
    /// False while the connection to a core is known to be broken.
    fn is_reachable(&self, seat: Seat) -> bool;
    /// Calls one replica.
    fn call(
        &self,
        seat: Seat,
        tablet: TabletId,
        request: MultiRequest,
    ) -> Pin<Box<dyn Future<Output = Result<MultiReply>>>>;
}

/// Gives the key of a row's entry in an index, from the row's key and its values by position. It is a part of SQL. If the last
/// argument is true, it fails with 54000 for a key that is too long to be stored.
pub type IndexKey = fn(&Table, &Keyspace, &Index, &[u8], &[Value], bool) -> Result<Vec<u8>>;

/// What the replicas of a core share.
struct Host {
    env: Env,
    /// The hybrid logical clock of the stamps.
    sequencer: Arc<Sequencer>,
    /// The node's, which has the clocks of its peers.
    node_sequencer: Arc<Sequencer>,
    /// When a replica last held back an operation.
    held_back_at: Cell<Option<Duration>>,
    /// The storage of the replicas in a cluster.
    raft: Option<Replicas>,
    peers: OnceCell<Box<dyn Peers>>,
    is_paused: Cell<bool>,
    /// Other nodes whose last summary said that they are paused.
    paused_nodes: RefCell<BTreeSet<NodeId>>,
    replica_count: Cell<usize>,
    index_key: IndexKey,
    rules: rules::RuleCache,
    /// The last-write-wins losers that were counted since the start.
    losers: Cell<u64>,
    broken: Option<Broken>,
    salvage: salvage::Progress,
    pushes: push_batch::Gathered,
}

impl Host {
    fn topology(&self) -> Arc<Topology> {
        self.peers.get().map(|peers| peers.topology()).unwrap_or_default()
    }

    fn is_reachable(&self, seat: Seat) -> bool {
        self.peers.get().is_some_and(|peers| peers.is_reachable(seat))
    }

    /// Whether operations are pushed to another replica now.
    fn is_live(&self, seat: Seat) -> bool {
        !self.is_paused.get() && !self.paused_nodes.borrow().contains(&seat.node) && self.is_reachable(seat)
    }

    /// The damage of a replica's storage, and which requests it leaves to the others.
    fn damage(&self, tablet: TabletId) -> Option<(Error, Service)> {
        let stored = self.raft.as_ref()?.replica(tablet)?;
        Some((stored.integrity.damage()?, stored.integrity.service.get()))
    }

    /// Refuses what a damaged replica leaves to the others, and writes for whose quorum too few disks have room.
    fn admit(&self, tablet: TabletId, request: &MultiRequest) -> Result<()> {
        match (self.damage(tablet), request, &self.raft) {
            // The others need its operations.
            (_, MultiRequest::FetchUpdates(_), _) => Ok(()),
            (Some((damage, Service::Withdrawn)), ..)
            | (Some((damage, Service::NoScans)), MultiRequest::CatchUp(_) | MultiRequest::ScanRecords(_), _) => {
                Err(Error::damaged_replica(&damage))
            }
            (_, MultiRequest::Mutate(call), Some(raft)) if !call.request.0.is_sloppy => {
                raft.check_quorum_space(tablet, call.request.0.acks as usize)
            }
            _ => Ok(()),
        }
    }

    /// The wall clock as a stamp. While this node's is far off, that of its peers.
    fn wall(&self) -> Timestamp {
        stamp_of(self.node_sequencer.peer_clocks().agreed_micros(&self.env))
    }

    /// The time of the hybrid logical clock.
    fn clock(&self) -> Timestamp {
        self.wall().max(self.sequencer.last())
    }

    fn is_ahead_of_wall(&self) -> bool {
        self.sequencer.last().millis() > self.wall().millis() + CLOCK_OFFSET_MAX.as_millis() as u64
    }

    /// Moves the hybrid logical clock up to the wall clock, before it stamps a write. Fails with 57P03 while that is far off.
    fn follow_wall(&self) -> Result<()> {
        // Read first: a jump after the check must not get into a stamp.
        let wall = stamp_of(self.env.wall_micros());
        self.node_sequencer.peer_clocks().check(&self.env).map(|()| self.sequencer.observe(wall))
    }
}

/// The multi-leader replicas of one core.
pub struct Multi {
    host: Rc<Host>,
    /// The mode that stores them.
    storage: Replication,
    /// Those that have been opened.
    replicas: RefCell<BTreeMap<TabletId, Rc<Replica>>>,
    is_closed: Cell<bool>,
}

impl Multi {
    pub(super) fn new(
        storage: Replication,
        node_sequencer: Arc<Sequencer>,
        index_key: IndexKey,
        bind_rules: BindRules,
        broken: Option<Broken>,
    ) -> Multi {
        let env = storage.env().clone();
        let raft = if let Replication::Raft(replicas) = &storage { Some(replicas.clone()) } else { None };
        let sequencer = raft.as_ref().map_or_else(|| node_sequencer.clone(), Replicas::private_sequencer);
        let (peers, is_paused, paused_nodes, replica_count, held_back_at, salvage) = Default::default();
        let host = Host {
            env,
            sequencer,
            node_sequencer,
            held_back_at,
            raft,
            peers,
            is_paused,
            paused_nodes,
            replica_count,
            index_key,
            rules: rules::RuleCache::new(bind_rules),
            losers: Cell::new(0),
            broken,
            salvage,
            pushes: push_batch::Gathered::default(),
        };
        Multi { host: Rc::new(host), storage, replicas: RefCell::default(), is_closed: Cell::new(false) }
    }

    /// Lets the replicas reach their peers.
    pub fn connect(&self, peers: Box<dyn Peers>) {
        self.host.peers.get_or_init(|| peers);
    }

    /// The replica that is stored in a tablet. It is opened if it is not yet.
    async fn replica(&self, id: TabletId) -> Result<Rc<Replica>> {
        let name = Replica::name_in(&self.host, id)?;
        let transactions = self.storage.transactions(id).ok_or_else(|| not_yet("the replica does not serve yet"))?;
        let find = || self.replicas.borrow().get(&id).filter(|open| open.name == name).cloned();
        if let Some(open) = find() {
            return Ok(open);
        }
        let tablet = Tablet { id, transactions, replication: self.storage.clone() };
        let loaded = boxed(Replica::load(self.host.clone(), tablet, name)).await?;
        if self.is_closed.get() || Replica::name_in(&self.host, id)? != name {
            return Err(not_yet("the replica has stopped"));
        }
        // Another call may have opened it meanwhile.
        Ok(find().unwrap_or_else(|| {
            let replica = loaded.start();
            self.replicas.borrow_mut().insert(id, replica.clone()).inspect(|old| old.stop());
            self.host.replica_count.set(self.replicas.borrow().len());
            replica
        }))
    }

    fn all(&self) -> Vec<Rc<Replica>> {
        self.replicas.borrow().values().cloned().collect()
    }

    /// Opens the replica of a tablet, so that it catches up without waiting for a call. Tells whether a move of it is complete.
    pub async fn tend(&self, tablet: TabletId, replace_after: Duration) -> Result<bool> {
        Ok(moves::is_complete(&self.replica(tablet).await?, replace_after))
    }

    /// Stops the replica of a tablet, before its storage is removed.
    pub fn remove(&self, tablet: TabletId) {
        self.stop(tablet);
        self.host.salvage.forget(tablet);
    }

    /// The CHECK constraints and generated columns of a multi-leader table, if it has any. `catalog` must be a committed one.
    pub fn rules(&self, catalog: &Catalog, table: &Table) -> Result<Option<Arc<dyn RowRules>>> {
        self.host.rules.get(catalog, table)
    }

    /// A stored row of any table as readers see it: with its [computed columns](Table::is_computed).
    pub fn complete<'r>(&self, catalog: &Catalog, table: &Table, row: &'r [u8]) -> Result<Cow<'r, [u8]>> {
        self.host.rules.complete(catalog, table, row, true)
    }

    /// The same with NULL for those that cannot be computed, as indexes have them.
    pub fn complete_or_null<'r>(&self, catalog: &Catalog, table: &Table, row: &'r [u8]) -> Result<Cow<'r, [u8]>> {
        self.host.rules.complete(catalog, table, row, false)
    }

    /// The last-write-wins losers that this core has counted since it started.
    pub fn losers(&self) -> u64 {
        self.host.losers.get()
    }

    /// Access to the writes that replication can no longer deliver.
    pub fn salvage(&self) -> Salvage<'_> {
        Salvage(self)
    }

    fn stop(&self, tablet: TabletId) {
        self.replicas.borrow_mut().remove(&tablet).inspect(|replica| replica.stop());
        self.host.replica_count.set(self.replicas.borrow().len());
    }

    pub(super) fn close(&self) {
        self.is_closed.set(true);
        self.replicas.take().values().for_each(|replica| replica.stop());
    }

    /// Executes a call. Rare ones are boxed, or every call would pay for their size.
    pub async fn execute(&self, tablet: TabletId, request: MultiRequest) -> Result<MultiReply> {
        use {MultiReply as Reply, MultiRequest as Request};
        // The tablet only names the core, and its replica's state must not fail the pushes to others.
        if let Request::PushBatch(call) = request {
            return Ok(Reply::PushBatch(Proto(push_batch::receive(self, call.request.0).await)));
        }
        self.host.admit(tablet, &request)?;
        let replica = &self.replica(tablet).await?;
        Ok(match request {
            Request::Mutate(call) => Reply::Mutate(Proto(push::mutate(replica, call.request.0).await?)),
            Request::ReadRecords(call) => Reply::ReadRecords(Proto(read::records(replica, call.request.0).await?)),
            Request::PushOperations(call) => {
                Reply::PushOperations(Proto(push::receive(replica, call.request.0).await?))
            }
            Request::PushBatch(_) => return Err(Error::internal("a batch of pushes was sent to one replica")),
            Request::ScanRecords(call) => Reply::ScanRecords(Proto(boxed(read::scan(replica, call.request.0)).await?)),
            Request::CatchUp(call) => {
                read::prepare(replica, Some(&call.request.0)).await?;
                Reply::CatchUp(Proto(replica.position()))
            }
            Request::MergeRecords(call) => Reply::MergeRecords(Proto(push::merge(replica, call.request.0).await?)),
            Request::FetchUpdates(call) => {
                Reply::FetchUpdates(Proto(boxed(pull::serve(replica, call.request.0)).await?))
            }
            Request::SetFence(call) => Reply::SetFence(boxed(fence::set(replica, call.request.0)).await?),
            Request::ReadChanges(call) => Reply::ReadChanges(boxed(read::changes(replica, call)).await?),
            Request::Digest(call) => Reply::Digest(Proto(boxed(repair::digest(replica, call.request.0)).await?)),
            Request::Repair(call) => Reply::Repair(Proto(boxed(repair::page(replica, call.request.0)).await?)),
        })
    }

    /// Reads one record from this core's replica without a call. `None` if there is no such replica, or it cannot answer at once.
    pub async fn read_local(
        &self,
        tablet: TabletId,
        table: &Table,
        key: &[u8],
        session: &RefCell<SessionToken>,
    ) -> Option<Option<Vec<u8>>> {
        let replica = self.replicas.borrow().get(&tablet).cloned()?;
        let is_current = Replica::name_in(&self.host, tablet).is_ok_and(|name| name == replica.name);
        // A withdrawn replica has stopped pulling. The call that follows `None` is refused by `Host::admit`, and goes to another.
        let is_withdrawn = matches!(self.host.damage(tablet), Some((_, Service::Withdrawn)));
        self.storage.transactions(tablet).filter(|_| is_current && !is_withdrawn)?;
        read::point(&replica, table, key, session).await
    }

    /// The snapshot at which a fragment reads one index of a table, once the replica has built that index, and whether the
    /// fragment must filter by its positions. Fails with 40001 if they have moved to another tablet.
    pub async fn begin_scan(
        &self,
        tablet: TabletId,
        table: &Table,
        index: IndexId,
        positions: &Intervals,
    ) -> Result<(Snapshot, bool)> {
        let replica = self.replica(tablet).await?;
        read::prepare(&replica, None).await?;
        index::ensure_built(&replica, table.storage, index).await?;
        fence::await_open(&replica, table.storage).await?;
        if table.has_enums() {
            // The coordinator must know all labels that this node does.
            read::check_table(&replica.transactions().catalog(), table.id.0, table.version, table.storage)?;
        }
        let check =
            |catalog: &Catalog| replica.state.borrow().fences.check_scan(catalog, tablet, table.storage, positions);
        Ok((replica.transactions().begin_snapshot(), replica.transactions().with_catalog(check)?))
    }

    /// The selected entries of an index that are too long to be stored in it, at the snapshot of [`Multi::begin_scan`].
    pub async fn long_entries(
        &self,
        tablet: TabletId,
        index: (&Table, IndexId),
        snapshot: Timestamp,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<Vec<u8>>> {
        long_entries::read(&*self.replica(tablet).await?, index, snapshot, is_wanted).await
    }

    /// The stamp up to which a replica may lack purged tombstones of a keyspace.
    pub async fn purged(&self, tablet: TabletId, keyspace: KeyspaceId) -> Result<Timestamp> {
        Ok(self.replica(tablet).await?.state.borrow().purged(keyspace))
    }

    /// Whether some replica waits for a newer version of the catalog, which a move of rows was about to commit.
    pub fn is_waiting_for(&self, catalog: &Catalog) -> bool {
        self.replicas.borrow().values().any(|replica| replica.state.borrow().fences.any_closed(catalog))
    }

    /// Whether this node's replicas neither send nor take operations in the background.
    pub fn is_paused(&self) -> bool {
        self.host.is_paused.get()
    }

    /// Whether another node was paused when it was last heard of.
    pub fn is_node_paused(&self, node: NodeId) -> bool {
        self.host.paused_nodes.borrow().contains(&node)
    }

    /// Pauses or resumes replication, and tells the peers.
    pub async fn set_paused(&self, is_paused: bool) {
        self.host.is_paused.set(is_paused);
        let replicas = self.all();
        let announcing = join_all(replicas.iter().map(|replica| Box::pin(pull::announce(replica))).collect());
        self.host.env.timeout(ANNOUNCE_MAX, announcing).await;
    }

    /// A new stamp of this node. Fails with 57P03 while its clock is far off.
    pub fn stamp(&self) -> Result<Timestamp> {
        self.host.follow_wall().map(|()| self.host.sequencer.draw(self.host.env.wall_micros()))
    }

    /// About the stamp that a write would get now, unless the others could not follow that. It does not move the clock.
    pub fn now(&self) -> Timestamp {
        if self.host.is_ahead_of_wall() { self.host.wall() } else { self.host.clock() }
    }

    /// The wall clocks of the other nodes.
    pub fn peer_clocks(&self) -> &PeerClocks {
        self.host.node_sequencer.peer_clocks()
    }

    /// What wrong clocks do to the core's replicas. The first core also reports the node's wall clock.
    pub(super) fn clock_troubles(&self, is_first_core: bool) -> Vec<Error> {
        let env = &self.host.env;
        let mut troubles = Vec::from_iter(self.peer_clocks().check(env).err().filter(|_| is_first_core));
        troubles.extend(self.all().iter().find_map(|it| order::check_not_ahead(it, &it.layout().peers).err()));
        if self.host.held_back_at.get().is_some_and(|at| env.now() < at + HELD_BACK_SHOWN) {
            let error = unavailable("multi-leader writes from a clock that was far ahead are held back");
            troubles.push(
                error.with_hint("Check the clocks of all nodes. The rows arrive when their timestamps have passed."),
            );
        }
        troubles
    }

    /// The most operations that a peer lacks, going by its last summary.
    pub fn lag(&self) -> u64 {
        let mut most: u64 = 0;
        for replica in self.all() {
            let layout = replica.layout();
            for peer in layout.peers.iter().filter(|peer| peer.is_ready()) {
                most = most.max(replica.state.borrow().applied.difference(&peer.applied.borrow()).len());
            }
        }
        most
    }

    /// The operations in the op logs of all replicas.
    pub fn logged_operations(&self) -> u64 {
        self.all().iter().map(|replica| replica.state.borrow().logged.len()).sum()
    }

    /// The state of the open replicas.
    pub fn status(&self) -> CoreStatus {
        CoreStatus {
            replicas: self.all().iter().map(|replica| replica.status()).collect(),
            is_paused: self.is_paused(),
            has_storage: self.host.raft.iter().flat_map(Replicas::all).any(|stored| stored.is_private()),
        }
    }
}

fn stamp_of(wall_micros: i64) -> Timestamp {
    Timestamp::from_millis(u64::try_from(wall_micros / 1000).unwrap_or(0))
}

/// A refusal (57P03) that another replica may not have.
fn unavailable(message: impl Into<String>) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, message)
}

/// The same for a reason that soon passes, so that the router tries again.
fn not_yet(message: &str) -> Error {
    unavailable(message).with_hint("Try again.").with_not_owner(NotOwner { leader: None, replicas: Vec::new() })
}
