//! Row 3: transactions over the keys of one core, and their part in transactions over several.
//!
//! What it is: snapshot isolation on the versions of the LSM tree. A transaction reads as of its snapshot; its writes are
//! buffered on the core that owns the key and spilled into the tree as *provisional* versions when they grow large; bulk
//! loads go there past the log. A write takes its key's lock first and waits for whoever has it, or has an *open* version of
//! it in the tree (a provisional one whose transaction has not ended); a key that was changed since the snapshot is refused
//! with 40001, marked as *stale* so that the coordinator may run the statement again at a later snapshot. A transaction on
//! one core commits with one log record; one on several with a prepare on each, and is committed the moment all prepares are
//! durable (parallel commit): the decision itself needs no record to be safe.
//!
//! What it does not do: it does not talk to other cores (the shard carries requests) and does not know SQL (a duplicate key
//! is named by its bytes). Readers neither take locks nor wait for any.
//!
//! Invariants:
//! - Between a transaction's write of a key and its commit nobody else commits the key: its lock keeps others off, and a
//!   commit that takes none dooms it. Locks only spare conflicts; they may be lost.
//! - The same holds for a key that a transaction has locked without writing it (`row_locks.rs`), and for the entries of a complete
//!   local index, which only the writer of their row writes (`entries.rs`).
//! - Who commits gives its locks back in the step in which its keys become pending: the next holder waits for the commit
//!   to be durable before it reads or writes the key. Only an autocommit change may build on it earlier (`row_commit.rs`).
//! - Who changes a table waits for those who have written to it, and keeps others from beginning to (`fence.rs`).
//! - A key is read and written only where its partition is held at that time (`guard.rs`).
//! - A circle of waits is refused when it would close, over all cores of the node (`waits.rs`). One over several nodes is found
//!   from outside, and ended by [`Transactions::give_way`].
//! - A commit's timestamp is drawn in the same step in which its keys become pending. So a reader whose snapshot is at or
//!   after it, on any core, finds the key pending and waits; nobody sees half of a transaction.
//! - Nothing is visible to others before it is durable, but for writes ahead (`blind.rs`): a commit may be in the tree before,
//!   but its keys are pending until the log has synced it.
//! - Writes are applied in log order (`applying.rs`), but for decisions, which are safe to apply at once.
//! - A prepare is remembered until every participant has the decision durable (`attachment.rs`).
//! - A transaction that has lost writes or locks here cannot read, write or prepare here any more (`aborted.rs`).
//! - No borrow of the state is held across an await.
//!
//! Start with [`Transactions`], then `write.rs`, `load.rs`, `locks.rs`, `commit.rs`, `two_phase.rs`, `read.rs` and `recover.rs`;
//! `journal.rs`, `follower.rs` and `image.rs` are what replication needs.

mod abandon;
mod aborted;
mod applying;
mod attachment;
mod blind;
mod buffer;
mod changed;
mod claim;
mod commit;
mod confirmed;
mod controls;
mod delete_range;
pub(crate) mod deletions;
mod demand;
mod drain;
mod entries;
mod failure;
mod fence;
mod follower;
#[cfg(test)]
mod follower_tests;
#[cfg(test)]
mod forgetting_tests;
mod gate;
mod guard;
mod handover;
mod history_floor;
mod horizons;
mod image;
mod ingest;
mod journal;
pub(crate) mod latest;
mod leases;
mod load;
mod load_buffer;
mod lock_keys;
mod lock_names;
mod locks;
mod long_values;
pub(crate) mod new_rows;
mod newest_catalog;
mod obstacle;
mod offline;
mod one_round;
mod ownership;
mod pages;
mod partition_maps;
mod peer_clocks;
mod pending;
#[cfg(test)]
mod pending_tests;
mod read;
mod record;
mod recover;
mod reserve;
mod row_change;
mod row_commit;
#[cfg(test)]
mod row_lock_tests;
mod row_locks;
mod sample;
mod scan;
#[cfg(test)]
mod scan_tests;
mod schema;
mod sequencer;
pub(crate) mod skipping;
mod spill;
mod state;
mod step_down;
#[cfg(test)]
mod takeover_tests;
mod topology_lease;
mod two_phase;
mod undo;
mod unlocked;
pub(crate) mod versions;
mod waits;
mod write;
mod write_lock;

pub use aborted::Expected;
pub use applying::Changes;
pub use blind::flush_when_durable;
pub use changed::{Changed, Counts};
pub(crate) use claim::{Claim, RowState};
pub use commit::Whole;
#[doc(hidden)]
pub use controls::Broken;
pub use demand::Demand;
pub(crate) use demand::Interval;
pub use drain::Drain;
pub(crate) use failure::out_of_timestamps;
pub use failure::{Failure, RECORDS_MOVED, interrupted, is_interrupted, is_misrouted, is_moved, stale_snapshot};
pub use fence::Waiting;
pub use follower::Follower;
pub use guard::Writers;
pub use handover::{Pause, Readers};
pub use history_floor::HistoryFloor;
pub use horizons::Horizons;
pub use journal::{Acknowledgement, Group, HAS_MESSAGES, Journal, Replicated};
pub use load::LoadStep;
pub use lock_keys::{KeyState, LockRequest};
pub use lock_names::{AdvisoryKey, LockInfo, LockTarget};
pub use newest_catalog::NewestCatalog;
pub use offline::OfflineReplica;
pub use ownership::{MigrationToken, Ownership, Span};
pub use pages::{Page, Wanted};
pub use partition_maps::PartitionMap;
pub use peer_clocks::PeerClocks;
pub use read::Look;
pub use record::Encoder;
pub use record::{Decision, Record, Writes};
pub use recover::{needed_from, release_when_flushed};
pub(crate) use row_change::RowChange;
pub(crate) use row_commit::{RowCommit, RowOutcome};
pub use sample::{
    PositionSample, SHORT_BOUND_BYTES, bound_excess, bound_room, even_pieces, even_pieces_within, excess_of_pieces,
    median,
};
pub use scan::{Scan, Step};
pub use schema::SchemaVersion;
pub use sequencer::{Sequencer, Snapshot, Snapshots};
pub use state::Statistics;
pub use two_phase::{InDoubt, Outcome};
pub use unlocked::{UnlockedCommit, UnlockedWriter};
pub use waits::WaitsFor;
pub use write::Writer;
pub(crate) use write_lock::WriteLock;

use crate::{
    base::{
        ids::{KeyspaceId, NodeId, ShardId, StorageId, TableId, TransactionId},
        limits,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, Engine},
    env::{Env, signal::Signal},
    error::Error,
    storage::lsm::{Lsm, RecentWrites},
};
use applying::Applying;
use attachment::Retained;
use obstacle::Edge;
use state::State;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// What a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadView {
    /// Everything committed up to here.
    pub snapshot: Timestamp,
    /// The reader's own transaction, if it may have written.
    pub transaction: Option<TransactionId>,
    /// Of its own writes it sees those of statements before this one. `u32::MAX`: all.
    pub statement: u32,
    /// What the read was planned with. `None` for reads that do not depend on a table's definition.
    pub schema: Option<SchemaVersion>,
    /// Set by the router for the tablet that it sends the read to.
    pub expected: Expected,
}

impl ReadView {
    /// The view of a reader that has written nothing.
    pub fn at(snapshot: Timestamp) -> ReadView {
        ReadView { snapshot, transaction: None, statement: 0, schema: None, expected: Expected::Nothing }
    }
}

/// A table that a write was planned with. It fails with 40001 if the table is another version by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TableUse {
    pub table: TableId,
    pub version: u32,
}

/// The tables of a call that writes or locks rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableUses {
    pub uses: Vec<TableUse>,
    /// See [`Writer::follows_locks`].
    pub follows_locks: bool,
    /// The catalog version for [`Transactions::check_plan`], or 0. Only protobuf carries it.
    pub planned_with: u32,
}

impl TableUses {
    /// The tables of a call that reads no rows.
    #[inline]
    pub fn planned(uses: Vec<TableUse>, planned_with: u32) -> TableUses {
        TableUses { uses, follows_locks: false, planned_with }
    }
}

impl From<Vec<TableUse>> for TableUses {
    fn from(uses: Vec<TableUse>) -> TableUses {
        TableUses::planned(uses, 0)
    }
}

/// Settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// Buffered writes of one transaction, in bytes; beyond it they are spilled.
    pub buffer_bytes_max: usize,
    /// Buffered writes of all transactions of the core; beyond it whoever writes next is spilled early.
    pub buffers_bytes_max: usize,
    /// The longest row or value that is written.
    pub row_bytes_max: usize,
    /// What a statement loads in bulk becomes ordinary writes if it is no more than this, in bytes.
    pub load_bytes_min: usize,
    /// What is loaded in bulk goes into the tree when it is more than this, in bytes.
    pub load_bytes_max: usize,
    /// A transaction that nobody has used for so long is rolled back, as its session must be gone.
    pub idle_max: Duration,
    /// The most aborted transactions in each of a tablet's two lists (`aborted.rs`).
    pub aborts_remembered_max: usize,
    /// A prepared transaction that waits so long for its decision is settled with the other participants.
    pub in_doubt_after: Duration,
    /// How long a partition move waits for a moment without transactions that have spilled, which it would abort.
    pub large_writers_wait: Duration,
    /// The rule that a test breaks. Release builds ignore it.
    #[doc(hidden)]
    pub broken: Option<Broken>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            buffer_bytes_max: limits::TRANSACTION_BUFFER_BYTES_MAX,
            buffers_bytes_max: 64 * limits::TRANSACTION_BUFFER_BYTES_MAX,
            row_bytes_max: limits::ROW_BYTES_MAX,
            load_bytes_min: limits::TRANSACTION_BUFFER_BYTES_MAX / 2,
            load_bytes_max: 16 * limits::TRANSACTION_BUFFER_BYTES_MAX,
            idle_max: Duration::from_secs(24 * 3600),
            aborts_remembered_max: limits::ABORTED_REMEMBERED_MAX,
            in_doubt_after: Duration::from_secs(10),
            large_writers_wait: Duration::from_secs(600),
            broken: None,
        }
    }
}

/// What everything on a core shares.
#[derive(Clone)]
pub struct Common {
    pub env: Env,
    pub shard: ShardId,
    pub options: Options,
    pub sequencer: Arc<Sequencer>,
    pub snapshots: Rc<Snapshots>,
    /// The newest catalog the core knows.
    pub catalog: Rc<RefCell<Arc<Catalog>>>,
    moves: Rc<partition_maps::Moves>,
    readable: Rc<schema::ReadableVersions>,
    /// Of all tablets together, so that the counts outlast a change of leaders.
    counters: Rc<state::Counters>,
    changed: Rc<Changed>,
}

impl Common {
    /// A core that reads nothing yet.
    pub fn new(env: Env, shard: ShardId, options: Options, sequencer: Arc<Sequencer>, catalog: Arc<Catalog>) -> Common {
        let snapshots = Snapshots::new(sequencer.clone(), shard);
        let catalog = Rc::new(RefCell::new(catalog));
        Common {
            env,
            shard,
            options,
            sequencer,
            snapshots,
            changed: Rc::new(Changed::new(catalog.clone())),
            catalog,
            moves: Rc::default(),
            readable: Rc::default(),
            counters: Rc::default(),
        }
    }

    /// The same with a sequencer of this core alone, which needs no epochs and puts the node's number in its timestamps.
    pub fn with_own_clock(&self, node: NodeId) -> Common {
        let sequencer = Arc::new(Sequencer::hybrid(self.shard.0 + 1, node.0));
        Common { snapshots: Snapshots::new(sequencer.clone(), self.shard), sequencer, ..self.clone() }
    }
}

/// Transactions over the keys of one tree. Cheap to clone.
#[derive(Clone)]
pub struct Transactions(Rc<Inner>);

struct Inner {
    env: Env,
    shard: ShardId,
    options: Options,
    journal: Journal,
    lsm: Lsm,
    sequencer: Arc<Sequencer>,
    snapshots: Rc<Snapshots>,
    retained: Rc<Retained>,
    catalog: Rc<RefCell<Arc<Catalog>>>,
    moves: Rc<partition_maps::Moves>,
    readable: Rc<schema::ReadableVersions>,
    state: RefCell<State>,
    /// Where log records are put together.
    record: RefCell<Vec<u8>>,
    /// The empty list of own versions, which nearly every view has.
    no_versions: Rc<[Timestamp]>,
    statistics: Rc<state::Counters>,
    changed: Rc<Changed>,
    /// Versions in the tree that were open are so no more, or a statement that waits for one is over.
    settled: Signal,
    /// Who waits for which of them.
    edges: RefCell<Vec<Rc<Edge>>>,
    closed: Cell<bool>,
    handover: handover::Handover,
    /// The positions that take no new writers for now, and the gate that opens afterwards (`drain.rs`).
    draining: RefCell<Option<(Span, gate::Gate)>>,
    /// Of a replicated tablet: transactions that began before, and are not open here, may have lost writes with an earlier leader.
    led_from: Timestamp,
    /// It only reads a follower's tree, whose horizon may be far behind the node's.
    is_reader: bool,
}

impl Transactions {
    /// The core's shard.
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// Rows written on this core lately.
    pub fn changed(&self) -> &Changed {
        &self.0.changed
    }

    /// The settings.
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Whether a test has left a rule out.
    #[inline]
    pub fn is_broken(&self, rule: Broken) -> bool {
        rule.is_selected(self.0.options.broken)
    }

    /// The tree below.
    pub fn lsm(&self) -> &Lsm {
        &self.0.lsm
    }

    /// Fails with 53100 if the writes would use a disk reserve.
    #[inline]
    fn check_reserve<'w>(&self, writes: impl Iterator<Item = (&'w [u8], Option<&'w [u8]>)>) -> Result<(), Failure> {
        let reserve = self.0.lsm.memory().disk_reserve();
        if reserve.is_any_reached() { Ok(self.0.journal.check_reserve(reserve, writes)?) } else { Ok(()) }
    }

    /// Where records go.
    pub fn journal(&self) -> &Journal {
        &self.0.journal
    }

    /// The node's clock.
    pub fn sequencer(&self) -> &Arc<Sequencer> {
        &self.0.sequencer
    }

    /// The catalog that writes are checked against.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalog.borrow().clone()
    }

    /// Looks at the catalog without taking a share of it.
    pub fn with_catalog<R>(&self, look: impl FnOnce(&Catalog) -> R) -> R {
        look(&self.0.catalog.borrow())
    }

    /// The version of the newest catalog in which a partition may have changed its tablet.
    pub fn last_move(&self) -> u64 {
        self.0.moves.last()
    }

    /// The partition maps that a keyspace has had lately, newest first.
    pub fn partition_maps(&self, keyspace: KeyspaceId) -> Vec<PartitionMap> {
        self.0.moves.maps(&self.0.catalog.borrow(), keyspace)
    }

    /// Makes a catalog the current one, unless the current one is newer.
    pub fn install_catalog(&self, catalog: Arc<Catalog>) {
        self.0.sequencer.newest_catalog().offer(&catalog);
        let mut current = self.0.catalog.borrow_mut();
        if catalog.version() >= current.version() {
            // A copy of the core's own: every statement takes and gives back shares of it, and of one for all cores each would
            // count them in the same cache line.
            let before = std::mem::replace(&mut *current, Arc::new(Catalog::clone(&catalog)));
            self.0.moves.note(&before, &catalog);
            if self.0.moves.last() > before.version() || topology_lease::replaces_storage(&before, &catalog) {
                self.0.sequencer.newest_catalog().topology_lease.note_catalog(self.0.env.now());
            }
            self.0.readable.note(&before, &catalog);
            // A storage keeps its engine, and its number is never used again: only the new ones need a look.
            let memory = self.0.lsm.memory();
            let new = catalog
                .header()
                .issued_since(before.header(), crate::catalog::IdKind::Storage)
                .flatten()
                .map(StorageId);
            let is_resident = |storage: &StorageId| {
                catalog.table_of_storage(*storage).is_some_and(|table| table.engine == Engine::Memory)
            };
            memory.set_resident(memory.resident_storages().into_iter().chain(new).filter(is_resident).collect());
        }
    }

    /// Opens a snapshot of now.
    pub fn begin_snapshot(&self) -> Snapshot {
        self.0.snapshots.begin()
    }

    /// The open snapshots of the core.
    #[inline]
    pub fn snapshots(&self) -> &Rc<Snapshots> {
        &self.0.snapshots
    }

    /// Opens a snapshot of the past, if the node keeps that history.
    pub fn begin_past_snapshot(&self, at: Timestamp) -> Option<Snapshot> {
        self.0.snapshots.begin_past(at)
    }

    /// Opens a snapshot of a later time than an open one, but not later than now. Now is at least what another node has read at.
    pub fn move_snapshot(&self, snapshot: &Snapshot, to: Timestamp) -> Snapshot {
        self.0.sequencer.saw(to);
        self.0.snapshots.begin_later(snapshot, to.min(self.0.sequencer.last()))
    }

    /// Draws a new timestamp, for example as a transaction's id.
    pub fn draw(&self) -> Timestamp {
        self.0.sequencer.draw(self.0.env.wall_micros())
    }

    /// Notes that a reader or writer of this snapshot has come. Fails if what it must see may be gone (72000).
    pub(super) fn admit_snapshot(&self, snapshot: Timestamp) -> Result<(), Failure> {
        if self.0.is_reader && self.0.lsm.unwritten_commit().is_some_and(|at| at <= snapshot) {
            let error = Error::new(SqlState::CANNOT_CONNECT_NOW, "the follower is still writing a bulk load");
            return Err(error.with_hint("Run the statement again.").into());
        }
        if !self.0.sequencer.follows() {
            return Ok(());
        }
        // The tree's is later if its files came from another replica; the node's is later until the next tick.
        let of_node = if self.0.is_reader { Timestamp::MIN } else { self.0.sequencer.horizon() };
        if snapshot < self.0.retained.retention.horizon.get().max(of_node) {
            return Err(failure::snapshot_too_old());
        }
        self.0.sequencer.saw(snapshot);
        Ok(())
    }

    /// Fails with 72000 if the horizon of a key's database has passed the snapshot.
    #[inline]
    pub(super) fn admit_key(&self, snapshot: Timestamp, key: &[u8]) -> Result<(), Failure> {
        if snapshot < self.0.retained.retention.later.applied(key) { Err(failure::snapshot_too_old()) } else { Ok(()) }
    }

    /// Fails when no timestamp can be drawn for a write.
    fn check_clock(&self) -> Result<(), Failure> {
        if self.0.sequencer.has_ended() { Err(out_of_timestamps().into()) } else { self.check_epoch() }
    }

    /// Fails when no timestamp can be drawn before a later time was heard of.
    fn check_epoch(&self) -> Result<(), Failure> {
        if !self.0.sequencer.is_exhausted(|| self.0.env.now()) {
            return Ok(());
        }
        let message = "no timestamps are left: the system tablet has not been heard of for a while";
        let error = Error::new(SqlState::CANNOT_CONNECT_NOW, message);
        Err(error.with_hint("Run the transaction again.").into())
    }

    /// Housekeeping, to be called about ten times a second: moves the horizon, forgets what the tree has let go of, and
    /// rolls back transactions whose session is gone.
    pub fn tick(&self) {
        // A commit whose caller was dropped while it waited has nobody else to apply it.
        self.apply_durable();
        self.forget_collected();
        // Decisions that nothing came after.
        self.0.journal.write_out();
        self.0.retained.move_horizon();
        RecentWrites::tick(&self.0.lsm);
        self.0.retained.forget_provisional(&self.0.lsm);
        // The record buffer would otherwise stay as large as the longest row ever written.
        self.0.record.borrow_mut().clear();
        self.0.record.borrow_mut().shrink_to(2 * limits::TRANSACTION_BUFFER_BYTES_MAX);
        let now = self.0.env.now();
        let idle = self.0.state.borrow().idle_since(now.saturating_sub(self.0.options.idle_max));
        for transaction in idle {
            tracing::warn!(%transaction, "rolling back a transaction that nobody has used for long");
            self.abort_unilaterally(transaction);
        }
    }

    /// Keeps the tree's horizon from advancing beyond a time.
    pub fn limit_horizon(&self, limit: Timestamp) {
        self.0.retained.horizon_limit.set(limit);
    }

    /// Fails further reads of a [`Follower::reader`] whose tree is replaced.
    pub fn close_reader(&self) {
        self.0.closed.set(true);
    }

    /// Fails once the replica leads no more ([`Transactions::step_down`]).
    #[inline]
    pub fn check_leads(&self) -> Result<(), Failure> {
        if self.0.closed.get() { Err(journal::leads_no_more().into()) } else { Ok(()) }
    }
}

/// Names the queue type for the state.
type Queue = Applying;
