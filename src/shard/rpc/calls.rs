//! Every call, in five families. `tablet/call.rs` explains the tables.
//!
//! | Family | Addressed to | Table | Handlers |
//! |---|---|---|---|
//! | tablet | a tablet | `tablet/calls.rs` | `tablet/execute.rs` |
//! | multi | a replica of a multi-leader tablet | `tablet/multi/calls.rs` | `tablet/multi/mod.rs` |
//! | fragment | a tablet | below | `fragment/owner.rs` |
//! | control | a tablet, usually the system tablet | below | `control/mod.rs` |
//! | core | a core | below | `shard/dispatch.rs` |

pub use crate::catalog::sequence::SequenceRun;
pub use crate::tablet::{
    calls::{CommitResult, KeyValue, Lookup, Version},
    multi::calls::{
        CatchUp, Digest, FetchUpdates, MergeRecords, MultiReply, MultiRequest, Mutate, PushBatch, PushOperations,
        ReadChanges, ReadRecords, Repair, ScanRecords, SetFence,
    },
};

use super::codec::encode_calls;
use crate::{
    base::{
        batch::Batch,
        features::Build,
        ids::{DatabaseId, IndexId, NodeId, Seat, StorageId, TableId, TabletId, TransactionId},
        lock_mode::LockMode,
        position::Intervals,
        time::Timestamp,
    },
    catalog::{Catalog, Delta},
    cluster::{
        Change, Topology,
        proto::{
            CompactionRequest, CopyProgress, CopyRequest, CoreMetrics, CoreReport, CutRequest, DemandReport, Hint,
            HintCounts, History, HistoryRequest, HotKeys, LeaderStatePart, LeaderStateRequest, LeadershipOffer,
            LoadReport, LogListing, LogReport, LogReportRequest, MemtableListing, NodeLinks, OpsFilter, Pieces, Proto,
            RepairStatus, RowCounts, SnapshotReports, SstableListing, SurvivorReport, SurvivorRequest,
        },
    },
    env::queue::{Receiver, Sender},
    replication::multi::proto::CoreStatus,
    rpc::{
        FragmentRequest, Reread, Status,
        activity::{ActivityReport, ActivityRequest, PauseReport, PauseRequest},
        batch::{BatchPart, PartOutcome},
        row_change::{ClaimOutcome, RowStep, RowWriter, StepOutcome},
    },
    sql::program::change::Applied,
    storage::lsm::{VersionCursor, VersionPage, VersionQuery},
    tablet::{
        backup::HoldReport,
        call::define_calls,
        calls::tablet_calls,
        multi::calls::multi_calls,
        raft::FollowerTerm,
        reads::{BatchView, TabletKeys, TabletValues},
        versions::WrittenStorages,
    },
    txn::{Expected, LockInfo, ReadView, WaitsFor},
};
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// Declares a family with its encoding.
macro_rules! family {
    ($($table:tt)*) => {
        define_calls! { $($table)* }
        encode_calls! { $($table)* }
    };
}

/// Exports the types of the tablet family beside those of the others.
macro_rules! export_calls {
    (
        $request:ident => $replies:ident;
        $($(#[$doc:meta])* $number:literal $name:ident $({ $($fields:tt)* })? -> $reply:ty, $retry:ident;)*
    ) => {
        pub use crate::tablet::calls::{$request, $replies};
        $(pub use crate::tablet::calls::$name;)*
    };
}

tablet_calls!(export_calls);
tablet_calls!(encode_calls);
multi_calls!(encode_calls);

// The calls that evaluate SQL on a tablet and have a single reply. A fragment that streams batches is no call.
family! {
    FragmentCall => FragmentReply;

    /// Whether these reads give the same result at both snapshots, ignoring the transaction's own writes.
    7 ValidateReads { reads: Vec<Reread>, from: Timestamp, to: Timestamp } -> bool, idempotent;
    /// The same for the commit of a serializable transaction: without a bound, and also for all rows of some storages.
    54 ValidateCommit {
        transaction: TransactionId,
        reads: Vec<Reread>,
        storages: Vec<StorageId>,
        from: Timestamp,
        to: Timestamp,
    } -> bool, repeatable;
    /// [`ValidateCommit`] that compares only the first rows of a scan under a LIMIT.
    197 ValidateFirstRows { transaction: TransactionId, reads: Vec<Reread>, from: Timestamp, to: Timestamp } -> bool, repeatable;
    /// Locks a row and runs a write program on it, and registers the transaction with the tablet.
    84 ChangeByProgram { step: RowStep, writer: Box<RowWriter>, wants_row: bool } -> StepOutcome, once;
    /// Runs a write program on the latest version of a row, and commits later than the caller's `clock`. Replies with the tablet's
    /// clock too. `None` if nothing was done, because the change needs a transaction or a newer `catalog` version.
    85 CommitByProgram {
        step: RowStep,
        clock: Timestamp,
        catalog: u64,
        lock_timeout: Option<Duration>,
    } -> Option<(Applied, Timestamp)>, once;
    /// Runs statements on the tablets that the core leads, of which the first is addressed. Each tablet stops at the first that
    /// fails, changes no row or would wait for a lock.
    86 ChangeBatch { parts: Vec<BatchPart> } -> Vec<PartOutcome>, once;
    /// [`CommitByProgram`] for the first of the step's row and `others` that can be locked in `mode` at once, and has not changed since
    /// the snapshot. [`Applied::Unchanged`] if there is none.
    87 ClaimRow {
        step: RowStep,
        others: Vec<Vec<u8>>,
        /// Only so many first rows may be changed. The rest count towards [`ClaimOutcome::skipped`].
        offered: u32,
        mode: LockMode,
        snapshot: Timestamp,
        catalog: u64,
    } -> ClaimOutcome, once;
    /// Runs a fragment that is expected to read few rows over this tablet and `others`, which the same core leads. `None` if that
    /// fails or takes long: the caller then runs a fragment on each tablet.
    70 ReadShort { others: Vec<(TabletId, Intervals)>, followers: Vec<(TabletId, FollowerTerm)>, request: Box<FragmentRequest> } -> Option<Vec<Batch>>, idempotent;
    /// The first entries of an index in some ranges, over all buckets of tablets that the same core leads (`rpc/probe.rs`). `None` if
    /// that fails or proves long. A GIN index is read forward, and its entries of the empty token come first.
    82 Probe {
        view: ReadView,
        storage: StorageId,
        index: IndexId,
        parts: Vec<(TabletId, Intervals)>,
        followers: Vec<(TabletId, FollowerTerm)>,
        /// Of encoded key columns. They are disjoint, and in the order of reading.
        ranges: Vec<u8>,
        limit: u32,
        reverse: bool,
        /// An entry comes with its row, if its tablet has that.
        wants_rows: bool,
        /// An entry comes with its timestamp, and a long reply ends before the limit instead of being `None`.
        wants_versions: bool,
        /// The reply is `None` if what it reads may have changed after the snapshot.
        must_be_latest: bool,
        /// The statement reads nothing else, so the latest entries may be those of a later snapshot.
        is_alone: bool,
        /// A bit for each column of the rows that the caller reads, or 0. The reply may lack the others.
        columns: u64,
    } -> Option<Vec<u8>>, idempotent;
}

// The calls that the control plane executes at a tablet's leader. Unless stated otherwise, that is the system tablet.
family! {
    ControlRequest => ControlReply;

    /// Waits until no other transaction that has written to a locked table is open. Sent to any tablet. It is a control call
    /// because the leader first records the lock for its successors.
    22 DrainWriters { table: TableId, transaction: TransactionId } -> (), repeatable;
    /// Takes a table lock on the addressed tablet, and then on those of `others` that the same core leads. Until [`UnlockTable`], no
    /// other transaction begins to write to the table, which need not be in the catalog. Replies with the tablets that have the lock.
    /// This call and the next three are sent to any tablet.
    100 FenceTablets {
        table: TableId,
        transaction: TransactionId,
        others: Vec<TabletId>,
        is_shared: bool,
        spares_key_share: bool,
        /// `Open` if the transaction upgrades a shared lock, which must still be held.
        expected: Expected,
    } -> Vec<(TabletId, Undrained)>, repeatable;
    /// Fails with 40001 if one of these table locks is lost, and records them for later leaders. Replies with the tablets checked.
    101 ConfirmFences { tables: Vec<TableId>, transaction: TransactionId, others: Vec<TabletId> } -> Vec<TabletId>, repeatable;
    /// [`UnlockTable`], also for those of `others` that the same core leads. Replies with the tablets unlocked.
    102 UnfenceTablets { transaction: TransactionId, only: Option<TableId>, others: Vec<TabletId> } -> Vec<TabletId>, repeatable;
    /// Waits for the transactions that have written to a table so far, and keeps no writer out. [`UnlockTable`] withdraws it.
    103 AwaitWriters { table: TableId, transaction: TransactionId, spares_key_share: bool } -> (), repeatable;
    /// The stored catalog. A new cluster stores its first one.
    23 LoadCatalog -> Arc<Catalog>, repeatable;
    /// A timestamp after all that were drawn so far, as a rule by starting an epoch.
    25 AllocateEpoch -> Epoch, repeatable;
    /// Records that a node is alive, and where. Replies with the current topology.
    27 Announce { heartbeat: Heartbeat } -> Arc<Topology>, idempotent;
    /// Changes the members, the replica placement or a setting.
    28 ChangeTopology { change: Change } -> Arc<Topology>, copied;
    /// The version of the stored catalog.
    39 GetCatalogVersion -> u64, repeatable;
    /// What leads from this version to the stored catalog; `None` if that is no newer.
    131 FetchCatalogDelta { base: u64 } -> Option<Delta>, repeatable;
    /// [`InstallCatalogDelta`] for the core that leads a tablet. Sent to any tablet.
    132 InstallLeaderDelta { delta: Delta } -> u64, idempotent;
    /// Promises that the tablet commits nothing more up to a timestamp, and replies with a log index that covers all such commits.
    /// Sent to any Raft tablet.
    212 CloseTimestamp { at: Timestamp } -> u64, repeatable;
    /// Closes `until` on those of `tablets` that the same core leads. Replies for those that know what was written after `since`. This
    /// call and the next are sent to any Raft tablet.
    89 FindWrittenStorages { tablets: Vec<TabletId>, since: Timestamp, until: Timestamp } -> Vec<WrittenStorages>, repeatable;
    /// Closes the end of the query, whose sources ascend, and reads a page of it. Of a very long version and its previous value, the
    /// reply has only one.
    90 ReadVersions { query: VersionQuery, from: Option<VersionCursor>, is_for_previous: bool } -> VersionPage, repeatable;
    /// Closes `until`, and replies with the tablet's last commit of rows or definitions, which may be later. Sent to any Raft tablet.
    /// Needs the feature `exact_changes`.
    92 FindLastCommit { until: Timestamp } -> Timestamp, repeatable;
    /// [`AllocateEpoch`] from a core that has a follower of the system tablet, whose term may stand for the read barrier.
    213 AllocateEpochWith { follower: FollowerTerm } -> Epoch, repeatable;
    /// Draws up to `count` values of an ordered sequence, as this `catalog` version or a later one defines it. `None` leaves that to
    /// the caller (`control/sequence_leader.rs`). A repetition only leaves a gap.
    216 DrawSequence { oid: u32, generation: u64, catalog: u64, count: u32, follower: Option<FollowerTerm> } -> Option<SequenceRun>, repeatable;
}

/// The open writers of a table that a tablet has locked. `None` if no commit is in flight either, so it needs no [`DrainWriters`].
pub type Undrained = Option<Vec<TransactionId>>;

/// The reply to [`AllocateEpoch`].
#[derive(Clone, Copy, Debug)]
pub struct Epoch {
    /// The epoch's first timestamp, or a later one in it after a poll of the clocks.
    pub at: Timestamp,
    /// The version of the catalog at the system tablet's leader.
    pub catalog: u64,
}

/// What a node reports to the system tablet once a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub node: NodeId,
    pub host: IpAddr,
    pub port: u16,
    /// Names its data folder.
    pub folder: u64,
    /// The versions of the catalog and of the topology that it knows.
    pub catalog: u64,
    pub topology: u64,
    #[serde(default)]
    pub build: Box<Build>,
    /// The name that it advertises.
    #[serde(default)]
    pub hostname: Option<String>,
}

// The calls that are addressed to a core, whichever tablets it serves.
family! {
    CoreRequest => CoreReply;

    /// Waits until the core has resolved the in-doubt transactions of its log.
    13 AwaitRecovery -> (), once;
    /// Makes a newer catalog the core's current one.
    16 InstallCatalog { catalog: Arc<Catalog> } -> (), idempotent;
    /// Applies a delta if the node has its base. Replies with the version that all cores of the node then have.
    133 InstallCatalogDelta { delta: Delta } -> u64, idempotent;
    /// The core's statistics.
    19 GetStatus -> Box<Status>, idempotent;
    /// Cancels a session's statement or ends the session. Replies whether the session exists.
    20 CancelSession { session: u32, how: Stop } -> bool, once;
    /// [`CancelSession`] with the long key of protocol 3.2.
    226 CancelWithKey { session: u32, key: Vec<u8> } -> bool, once;
    /// Delivers a part of a tablet snapshot.
    26 InstallSnapshotPart { part: Vec<u8> } -> Vec<u8>, once;
    /// Makes a newer topology the current one. The first core stores it and passes it on to the others.
    29 InstallTopology { topology: Arc<Topology> } -> (), idempotent;
    /// The wait-for graph of the whole node, longest waits first.
    30 GetWaits -> Vec<WaitsFor>, idempotent;
    /// Those of the transactions that no session of the core has open.
    35 FindEnded { transactions: Vec<TransactionId> } -> Vec<TransactionId>, idempotent;
    /// A ping from a node with this topology version. The first core replies with its topology if that is newer.
    38 Ping { topology: u64 } -> Option<Arc<Topology>>, idempotent;
    /// [`Ping`] to the first core, which also replies with its wall clock in microseconds.
    185 PingWithClock { topology: u64 } -> (Option<Arc<Topology>>, i64), idempotent;
    /// Makes the core get an epoch for the caller, which shares its clock. Replies with the version of the catalog at the oracle,
    /// or `None` if the core has not joined its cluster yet.
    249 RelayEpoch -> Option<u64>, idempotent;
    /// The node's clock, for an oracle with this version of the topology (`Sequencer::polled`).
    217 PollClock { topology: u64 } -> Option<Timestamp>, idempotent;
    /// [`Ping`] that advances the node's clock, and also replies with it. Needs the feature `corrected_results`.
    218 ExchangeClocks { clock: Timestamp, topology: u64 } -> (Option<Arc<Topology>>, Timestamp), idempotent;
    /// Makes the first core seal a timestamp for the caller, which shares its clock. Replies with the tablets that stay unsealed.
    219 RelaySeal { at: Timestamp } -> Vec<TabletId>, idempotent;
    /// Fails these lock waits with 40P01.
    42 AbortWaits { waits: Vec<WaitsFor> } -> (), once;
    /// Tells each of `tablets` of the commit at the same position. It travels as a message without a reply.
    104 AnnounceCommits { tablets: Vec<TabletId>, commits: Vec<(TransactionId, Timestamp)> } -> (), idempotent;
    /// Delivers the rows that a core has written, for the planner's estimates.
    43 AddRowCounts { counts: Proto<RowCounts> } -> (), once;
    /// Makes the core send [`AddRowCounts`] to all cores now.
    44 ReportRowCounts -> (), once;
    /// Starts [`TabletSet::hold_files`](crate::tablet::TabletSet::hold_files).
    46 HoldFiles { orders: NodeLocal<Receiver<()>>, reports: NodeLocal<Sender<HoldReport>> } -> (), once;
    /// Makes the core use another address for a member (`control/locator.rs`).
    239 RedirectPeer { peer: NodeLocal<(NodeId, SocketAddr)> } -> (), idempotent;
    /// The state of the core's replicas, and its operations by partition.
    120 GetReport -> Proto<CoreReport>, idempotent;
    /// Delivers what a node knows of all nodes' snapshots to the first core, which replies with what it knows.
    140 ExchangeSnapshotReports { reports: Proto<SnapshotReports> } -> Proto<SnapshotReports>, idempotent;
    /// Flushes and compacts the core's trees. Replies within a second whether that is done; if not, it is to be sent again.
    141 Compact { request: Proto<CompactionRequest> } -> bool, idempotent;
    /// The state of the core's connections to all members. Only the first core pings them.
    150 GetNodeLinks -> Proto<NodeLinks>, idempotent;
    /// The core's counters and gauges for the dashboard.
    151 GetMetrics -> Box<Proto<CoreMetrics>>, idempotent;
    /// The samples and events of a node, from its first core.
    110 GetHistory { request: Proto<HistoryRequest> } -> Proto<History>, idempotent;
    /// The newest records of the core's log.
    152 ListLog { limit: usize } -> Proto<LogListing>, idempotent;
    /// The newest versions in the core's memtables.
    153 ListMemtables { limit: usize } -> Proto<MemtableListing>, idempotent;
    /// The core's SSTables.
    154 ListSstables { limit: usize } -> Proto<SstableListing>, idempotent;
    /// The operations by key that the core has coordinated, by partition and as a sample of positions.
    155 GetLoad { filter: Proto<OpsFilter> } -> Proto<LoadReport>, idempotent;
    /// The `auto` partitions that the core leads, and what it has served since the last call.
    158 GetDemand -> Proto<DemandReport>, once;
    /// Where to cut one of those partitions.
    159 FindPieces { request: Proto<CutRequest> } -> Proto<Pieces>, idempotent;
    /// Has the first core keep an operation for a replica that is down. Replies when that is durable.
    190 StoreHint { hint: Proto<Hint> } -> (), idempotent;
    /// For each user key, the merge of the records in the first core's hints.
    191 ReadHints { keys: Vec<Vec<u8>> } -> Vec<Option<Vec<u8>>>, idempotent;
    /// The hints that the first core has not delivered yet.
    192 GetHintCounts -> Proto<HintCounts>, idempotent;
    /// Their number. If there are none, the first core takes no more for a while.
    193 CloseHints -> u64, idempotent;
    /// The keys that the core has used most.
    156 GetHotKeys { filter: Proto<OpsFilter> } -> Proto<HotKeys>, idempotent;
    /// Fences a replica of a leader-follower tablet for a vacant epoch, and reports its log.
    200 ReportLog { request: Proto<LogReportRequest> } -> Proto<LogReport>, idempotent;
    /// The log of a replica whose tablet is lost.
    142 InspectSurvivor { request: Proto<SurvivorRequest> } -> Proto<SurvivorReport>, idempotent;
    /// The snapshot at which the core's follower of a tablet may be read, if it may.
    202 PinFollower { tablet: TabletId } -> Option<Timestamp>, idempotent;
    /// Reads keys of tablets that the core leads, with a reply for each of them in the same order.
    210 ReadKeys { view: BatchView, tablets: Vec<TabletKeys> } -> Vec<Option<TabletValues>>, idempotent;
    /// Whether the core's replica of a Raft tablet may be read at a timestamp that was closed with this index.
    211 HasApplied { tablet: TabletId, index: u64, at: Timestamp } -> bool, idempotent;
    /// Has a leader send a damaged follower a copy of its tree. It is repeated until the reply has an index.
    229 RequestCopy { request: Proto<CopyRequest> } -> Proto<CopyProgress>, idempotent;
    /// Says that the disk of a node is full. It is repeated as long as that lasts.
    230 ReportFullDisk { node: NodeId } -> (), idempotent;
    /// Says that a node has only its disk reserve left. It is repeated as long as that lasts.
    163 ReportReserveUse { node: NodeId, is_half_used: bool } -> (), idempotent;
    /// The state of the core's scrub, repairs and disk.
    231 GetRepairStatus -> Proto<RepairStatus>, idempotent;
    /// Asks whether the core's replica will take a tablet over. If so, it fetches the leader's transactions once it is elected.
    234 OfferLeadership { offer: Proto<LeadershipOffer> } -> bool, idempotent;
    /// A part of the transactions that were open when a leader on the core stepped down.
    235 FetchLeaderState { request: Proto<LeaderStateRequest> } -> Proto<LeaderStatePart>, idempotent;
    /// The node is about to close its connections, and should get no more calls for tablets.
    236 AnnounceStop { node: NodeId } -> (), idempotent;
    /// The locks on the tablets that the core leads, and the sessions of its transactions.
    55 ListLocks -> LockReport, idempotent;
    /// Queues notifications for the core's listening sessions. An empty list says that the core has missed some.
    56 Notify { notifications: Vec<Notification> } -> (), once;
    /// The core's sessions, or its statistics of statements, tables and databases.
    57 GetActivity { request: Proto<ActivityRequest> } -> Proto<ActivityReport>, idempotent;
    /// A step of the pause of a node's READ COMMITTED sessions.
    246 PauseSessions { request: Proto<PauseRequest> } -> Proto<PauseReport>, idempotent;
    /// Makes the node drop its values of a sequence, if it has reserved them before this epoch. Replies with the last value that the
    /// node has given out of the block, if it knows that.
    227 ReleaseSequenceBlock { oid: u32, generation: u64, epoch: u64 } -> Option<i64>, idempotent;
    /// Takes up to `count` values of the node's block of a sequence, if this version of the counter has reserved it. Replies with the
    /// last value that was given out before.
    215 ShareSequenceBlock { oid: u32, generation: u64, version: u64, count: u32 } -> Option<i64>, once;
    /// Those of the storages of temporary tables that no session of the node has.
    59 FindUnusedStorages { storages: Vec<StorageId> } -> Vec<StorageId>, idempotent;
    /// The timestamp of a snapshot that the core exports, which it then keeps open until the transaction has ended.
    91 ImportSnapshot { token: u64, database: DatabaseId, importer: Seat, transaction: TransactionId } -> Option<Timestamp>, idempotent;
    /// Forgets these operations.
    157 ResetOps { filter: Proto<OpsFilter> } -> (), idempotent;
    /// The state of the core's multi-leader replicas.
    179 GetMultiStatus -> Proto<CoreStatus>, idempotent;
    /// Pauses or resumes the core's background replication. Raft is not affected.
    180 SetPaused { is_paused: bool } -> (), idempotent;
}

/// The reply to [`ListLocks`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LockReport {
    pub locks: Vec<LockInfo>,
    /// The wait-for graph of the node, from its first core.
    pub waits: Vec<WaitsFor>,
    /// The process id of each transaction that a session of the core has open.
    pub sessions: Vec<(TransactionId, i32)>,
}

/// What NOTIFY sends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Notification {
    pub database: DatabaseId,
    pub channel: String,
    pub payload: String,
    /// The process id of the sender.
    pub sender: i32,
}

impl Notification {
    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Notification>() + self.channel.len() + self.payload.len()
    }
}

/// A field that has no encoding, so that its call cannot leave the node.
pub struct NodeLocal<T>(pub T);

/// How a session is stopped.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// That of the session; `None` from somebody who needs no proof.
    pub secret: Option<i32>,
    /// Its connection ends, and not only the statement that runs.
    pub ends: bool,
}
