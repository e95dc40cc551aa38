//! The calls that a tablet executes. `call.rs` explains the table, and `execute.rs` has the handlers.

use super::{call::define_calls, raft::FollowerTerm};
use crate::{
    base::{
        ids::{TableId, TabletId, TransactionId},
        pack::Pack,
        time::Timestamp,
        write::Write,
    },
    catalog::Catalog,
    cluster::proto::{Median, MedianRequest, Proto},
    txn::{
        Decision, Expected, KeyState, LoadStep, LockRequest, MigrationToken, Outcome, Ownership, Page, ReadView, Span,
        TableUse, TableUses, Wanted,
    },
};
use std::{ops::RangeInclusive, sync::Arc, time::Duration};

/// Passes the table to a macro: here it declares the types, and in `rpc` their encoding.
macro_rules! tablet_calls {
    ($apply:ident) => { $apply! {
        TabletRequest => TabletReply;

        /// Reads a user key.
        1 Get { view: ReadView, key: Vec<u8> } -> Lookup, repeatable;
        /// [`Get`] from a core that has a follower of the tablet, whose term may stand for the read barrier.
        63 GetVouched { view: ReadView, key: Vec<u8>, follower: FollowerTerm } -> Lookup, repeatable;
        /// Reads several, in order. Long values end the reply early.
        2 GetMany { view: ReadView, keys: Vec<Vec<u8>> } -> Vec<Option<Vec<u8>>>, idempotent;
        /// Runs a whole transaction on one tablet in one hop.
        ///
        /// With `snapshot` = [`Timestamp::MAX`] the writes are blind: they are ordered after the existing versions, and fail only
        /// where an insert meets a live version, or where a large transaction in flight has written.
        3 CommitOne { snapshot: Timestamp, writes: Vec<Write>, tables: TableUses } -> CommitResult, once;
        /// [`CommitOne`] for a new row whose foreign keys refer to the user keys `parents` of the same tablet. It gives the writes back
        /// if a constraint may be violated.
        76 CommitChild { snapshot: Timestamp, writes: Vec<Write>, tables: TableUses, parents: Vec<Vec<u8>> } -> CommitResult, once;
        /// Locks keys and buffers writes of an open transaction. The first call registers the transaction with the tablet.
        4 BufferWrites {
            transaction: TransactionId,
            snapshot: Timestamp,
            /// Not lower than in any earlier call.
            statement: u32,
            writes: Vec<Write>,
            tables: TableUses,
            /// Longest wait for a row lock before the write fails with 55P03. `None` waits without limit.
            lock_timeout: Option<Duration>,
            /// Set by the router. It must be the last field: its default takes no bytes.
            expected: Expected,
        } -> (), once;
        /// [`BufferWrites`] as the only call of its statement. A duplicate key that the snapshot sees rolls the statement back here,
        /// which saves a [`Rollback`].
        106 TryWrites {
            transaction: TransactionId,
            snapshot: Timestamp,
            statement: u32,
            writes: Vec<Write>,
            tables: TableUses,
            lock_timeout: Option<Duration>,
            expected: Expected,
        } -> (), once;
        /// Takes bulk writes of keys that nothing else in the statement writes. Any step may report duplicates and conflicts, and
        /// the last one does.
        5 Load {
            transaction: TransactionId,
            snapshot: Timestamp,
            statement: u32,
            writes: Pack,
            tables: TableUses,
            step: LoadStep,
            /// As in [`BufferWrites`].
            lock_timeout: Option<Duration>,
            expected: Expected,
        } -> (), once;
        /// Discards the writes of these statements, and releases their locks unless the statement is about to run again. Calls of
        /// statements up to the last one that are still in flight have no effect.
        6 Rollback { transaction: TransactionId, statements: RangeInclusive<u32>, keep_locks: bool } -> (), copied;
        /// Commits a transaction that has written to this tablet only. It may have no writes left.
        8 CommitTransaction { transaction: TransactionId } -> Timestamp, copied;
        /// The first phase of two-phase commit. A participant without writes prepares too, but only if the transaction
        /// is open there: this call and [`CommitTransaction`] always expect that.
        9 Prepare { transaction: TransactionId, participants: Vec<TabletId> } -> Timestamp, copied;
        /// Ends a transaction, prepared or not, and replies once the decision is durable. Without `flush` that is with the next
        /// write or tick. Aborting an unknown transaction or repeating a decision is no error.
        10 Decide { transaction: TransactionId, decision: Decision, flush: bool } -> (), repeatable;
        /// [`Prepare`] for those of `tablets` that the same core leads. Replies with those that have prepared; the others are
        /// to be asked one by one. If all participants have, the core commits the transaction too, and replies true.
        60 PrepareMany { transaction: TransactionId, tablets: Vec<TabletId>, participants: Vec<TabletId> }
            -> (Vec<(TabletId, Timestamp)>, bool), once;
        /// A [`Decide`] to commit, for those of `tablets` that the same core leads. Replies with those that have it durably.
        61 CommitMany { transaction: TransactionId, tablets: Vec<TabletId>, at: Timestamp } -> Vec<TabletId>, repeatable;
        /// A [`Decide`] to commit for each of several transactions.
        88 ConfirmCommits { commits: Vec<(TransactionId, Timestamp)> } -> (), repeatable;
        /// [`BufferWrites`] and [`Prepare`] in one, as the only call of a transaction. It fails instead of waiting.
        62 PrepareWrites {
            transaction: TransactionId,
            snapshot: Timestamp,
            writes: Vec<Write>,
            tables: TableUses,
            participants: Vec<TabletId>,
        } -> Timestamp, once;
        /// Inserts a row without a key for a transaction that is open here, and prepares it. The only participant commits instead.
        105 PrepareWithRow {
            transaction: TransactionId,
            statement: u32,
            write: Write,
            table: TableUse,
            participants: Vec<TabletId>,
        } -> Timestamp, copied;
        /// Drops decisions that are durable on all participants.
        11 Forget { transactions: Vec<TransactionId> } -> (), idempotent;
        /// The state of a transaction here. One that has not prepared yet never will after this call.
        12 GetOutcome { transaction: TransactionId } -> Outcome, idempotent;
        /// Releases the transaction's lock of one table or of all, and withdraws its waiting requests for them. After a commit it
        /// is sent once the new catalog is installed.
        15 UnlockTable { transaction: TransactionId, only: Option<TableId> } -> (), idempotent;
        /// Fails with 40001 if the transaction's writes here are lost, or their partition has moved.
        186 CheckOwnWrites { transaction: TransactionId, expected: Expected } -> (), idempotent;
        /// Locks keys without writing them, in order. The other fields are as in [`BufferWrites`].
        51 LockKeys {
            transaction: TransactionId,
            snapshot: Timestamp,
            statement: u32,
            keys: Vec<Vec<u8>>,
            request: LockRequest,
            tables: TableUses,
            lock_timeout: Option<Duration>,
            expected: Expected,
        } -> Vec<KeyState>, repeatable;
        /// Gives back what one [`LockKeys`] has newly locked of these keys.
        144 UnlockKeys { transaction: TransactionId, statement: u32, keys: Vec<Vec<u8>> } -> (), repeatable;
        /// Marks the keys that [`LockKeys`] would skip, and locks none. The reply ends after `free_max` other keys.
        145 FindSkippedKeys {
            transaction: TransactionId,
            snapshot: Timestamp,
            keys: Vec<Vec<u8>>,
            request: LockRequest,
            free_max: u32,
        } -> Vec<KeyState>, repeatable;
        /// Marks those of some locked keys as skipped that may have changed since the snapshot.
        146 FindChangedKeys { snapshot: Timestamp, keys: Vec<Vec<u8>> } -> Vec<KeyState>, repeatable;
        /// The same for rows that may have been deleted, even if their keys are in use again.
        147 FindDeletedKeys { snapshot: Timestamp, keys: Vec<Vec<u8>> } -> Vec<KeyState>, repeatable;
        /// Whether a transaction still has its locks here. It counts as used.
        52 RenewLocks { transaction: TransactionId } -> bool, repeatable;
        /// Reserves the timestamp that the transaction's [`Prepare`] will propose, or raises it to `least`.
        53 ReserveCommit { transaction: TransactionId, least: Timestamp } -> Timestamp, repeatable;
        /// Writes all memtables to SSTables.
        18 Flush -> (), once;
        /// Lets transactions that have written to a locked table on some tablet write to it on this one.
        21 AdmitWriters { table: TableId, transaction: TransactionId, holders: Vec<TransactionId> } -> (), idempotent;
        /// Succeeds only at the tablet's current leader, and not while that hands over.
        24 ReadBarrier -> (), idempotent;
        /// What the tablet owns (`None` if that has never changed), and a timestamp before any later change of it.
        31 GetOwnership -> (Option<Ownership>, Timestamp), idempotent;
        /// Reads current rows and index entries for a split or merge.
        32 ReadPage { wanted: Wanted } -> Page, idempotent;
        /// Stores rows that the tablet does not own yet.
        33 Fill { token: MigrationToken, writes: Vec<Write> } -> Timestamp, once;
        /// Removes some rows that the tablet does not own. Replies with the key to continue from.
        34 Sweep { span: Span, from: Vec<u8> } -> Option<Vec<u8>>, once;
        /// Samples the rows of a partition for a place to split it.
        121 FindMedian { request: Proto<MedianRequest> } -> Proto<Median>, idempotent;
        /// A timestamp after everything the tablet has committed or proposed, at which all acknowledged writes of `key` are visible.
        37 LatestTimestamp { key: Option<Vec<u8>> } -> Timestamp, idempotent;
        /// The timestamp of the latest commit of a leader-follower tablet.
        201 GetNewestCommit -> Timestamp, repeatable;
        /// Installs a newer catalog on the core that leads the tablet.
        40 InstallLeaderCatalog { catalog: Arc<Catalog> } -> (), idempotent;
        /// Reads the first user keys from `start` up to `end`, exclusive, with their values. Long values end the reply before
        /// `limit`; it is empty only at the end of the range. Fails unless the tablet owned the positions `owned` at the
        /// snapshot; entries at other positions are not filtered out.
        41 ScanRange { view: ReadView, start: Vec<u8>, end: Option<Vec<u8>>, limit: u32, owned: Option<Span> } -> Vec<KeyValue>, idempotent;
        /// Reads the committed value of a user key, with the timestamp of its commit.
        160 GetVersion { view: ReadView, key: Vec<u8> } -> Option<(Vec<u8>, Timestamp)>, repeatable;
        /// [`ScanRange`] with the timestamp of each value.
        161 ScanVersions { view: ReadView, start: Vec<u8>, end: Vec<u8>, limit: u32, owned: Span } -> Vec<Version>, idempotent;
    } };
}

pub(crate) use tablet_calls;

tablet_calls!(define_calls);

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// A key and its value, and when that was committed.
pub type Version = (KeyValue, Timestamp);

/// Tablets that have prepared, each with the commit timestamp that it proposes.
pub type Proposals = Vec<(TabletId, Timestamp)>;

/// The reply to [`Get`]. `None` means that the key has no value.
#[derive(Debug)]
pub enum Lookup {
    Committed(Option<Vec<u8>>),
    /// Written by the reading transaction itself.
    Own(Option<Vec<u8>>),
}

impl Lookup {
    /// The value, whichever transaction wrote it.
    pub fn into_value(self) -> Option<Vec<u8>> {
        let (Lookup::Committed(value) | Lookup::Own(value)) = self;
        value
    }
}

/// The reply to [`CommitOne`].
#[derive(Debug)]
pub enum CommitResult {
    Committed(Timestamp),
    /// An open transaction holds one of the keys. Nothing was committed, and the writes are returned.
    Locked(Vec<Write>),
}

impl TabletRequest {
    /// Whether the call leaves no log record, so that only a read barrier proves the leadership. Reads of rows overlap theirs.
    pub(super) fn needs_barrier(&self) -> bool {
        matches!(
            self,
            Self::GetOutcome(_)
                | Self::GetOwnership(_)
                | Self::ReadPage(_)
                | Self::Sweep(_)
                | Self::LatestTimestamp(_)
                | Self::ReadBarrier(_)
                | Self::RenewLocks(_)
                | Self::FindSkippedKeys(_)
                | Self::FindChangedKeys(_)
                | Self::FindDeletedKeys(_)
        )
    }

    /// Whether other tablets act on the reply, so that a leader-follower tablet must not take it back in a failover.
    pub(super) fn must_survive_failover(&self) -> bool {
        matches!(
            self,
            Self::Prepare(_)
                | Self::Decide(Decide { decision: Decision::Commit(_), .. })
                | Self::GetOutcome(_)
                | Self::GetOwnership(_)
                | Self::ReadPage(_)
                | Self::Fill(_)
        )
    }

    /// The transaction whose writes the call expects here. A deposed leader without them would report success.
    pub(super) fn needs_barrier_for(&self) -> Option<TransactionId> {
        match self {
            Self::Rollback(Rollback { transaction, .. })
            | Self::CommitTransaction(CommitTransaction { transaction })
            | Self::Decide(Decide { transaction, decision: Decision::Commit(_), .. }) => Some(*transaction),
            _ => None,
        }
    }

    /// The latest timestamp that the call reads at, or that names a transaction which no later leader may accept.
    pub fn timestamp(&self) -> Timestamp {
        match self {
            Self::Get(Get { view, .. })
            | Self::GetVouched(GetVouched { view, .. })
            | Self::GetMany(GetMany { view, .. })
            | Self::GetVersion(GetVersion { view, .. })
            | Self::ScanVersions(ScanVersions { view, .. })
            | Self::ScanRange(ScanRange { view, .. }) => view.snapshot,
            Self::ReserveCommit(call) => call.least,
            Self::ConfirmCommits(call) => Timestamp(call.commits.iter().map(|(id, _)| id.0).max().unwrap_or_default()),
            Self::BufferWrites(BufferWrites { transaction, .. })
            | Self::TryWrites(TryWrites { transaction, .. })
            | Self::LockKeys(LockKeys { transaction, .. })
            | Self::PrepareWrites(PrepareWrites { transaction, .. })
            | Self::CommitMany(CommitMany { transaction, .. })
            | Self::GetOutcome(GetOutcome { transaction })
            | Self::Load(Load { transaction, .. }) => Timestamp(transaction.0),
            _ => self.needs_barrier_for().map_or(Timestamp::MIN, |transaction| Timestamp(transaction.0)),
        }
    }

    /// How long the call may wait for other transactions. `None` waits without limit.
    pub fn lock_timeout(&self) -> Option<Duration> {
        match self {
            Self::BufferWrites(BufferWrites { lock_timeout, .. }) | Self::Load(Load { lock_timeout, .. }) => {
                *lock_timeout
            }
            Self::TryWrites(call) => call.lock_timeout,
            Self::LockKeys(call) => call.lock_timeout,
            _ => Some(Duration::ZERO),
        }
    }
}
