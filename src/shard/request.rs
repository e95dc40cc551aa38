//! What cores ask of each other, and the answers.
//!
//! Plain data (but for [`Request::Run`]): between cores the values themselves travel, between nodes their form in bytes
//! ([`wire`](super::wire)).

use crate::{
    base::{
        batch::Batch,
        ids::{ShardId, TableId, TabletId, TransactionId},
        pack::Pack,
        time::Timestamp,
        write::Write,
    },
    catalog::Catalog,
    cluster::{Change, Topology},
    error::Error,
    shard::{FragmentRequest, Shard, Summary, nodes::SignOfLife},
    sql::{expr::Context, plan::Node},
    txn::{self, Courier, Holdings, Page, Wanted},
};
use std::{future::Future, ops::RangeInclusive, pin::Pin, sync::Arc, time::Duration};

pub use crate::txn::{Decision, LoadStep, Outcome, ReadView, TableUse};

/// A closure that runs on the core that owns something.
pub type Closure = Box<dyn FnOnce(&Shard) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// A request to one shard.
pub enum Request {
    /// The value of a user key → [`Response::Value`], or [`Response::OwnValue`].
    Get { view: ReadView, key: Vec<u8> },
    /// The values of several → [`Response::Values`], in the same order.
    GetMany { view: ReadView, keys: Vec<Vec<u8>> },
    /// A whole transaction on one shard in one hop → [`Response::Committed`], or [`Response::Locked`] if it would have to
    /// wait for an open transaction.
    ///
    /// With `snapshot` = [`Timestamp::MAX`] the writes are blind: they are ordered after what is there and fail only where
    /// an insert meets a live version, or where a large transaction under way has written.
    CommitOne { snapshot: Timestamp, writes: Vec<Write>, tables: Vec<TableUse> },
    /// Buffers writes of an open transaction, waiting for the locks of their keys; the first one makes the transaction known
    /// to the shard → [`Response::Done`]. `statement` must not be lower than any before.
    Write {
        transaction: TransactionId,
        snapshot: Timestamp,
        statement: u32,
        writes: Vec<Write>,
        tables: Vec<TableUse>,
        /// How long it may wait for a lock (55P03).
        patience: Option<Duration>,
    },
    /// Changes the row with this user key as a fragment that reads it alone would do → [`Response::Changed`]. Like the first
    /// write, it makes the transaction known to the shard.
    ChangeRow { key: Vec<u8>, change: Box<FragmentRequest> },
    /// Takes writes that a statement makes in bulk, of keys that nothing else in the statement writes → [`Response::Done`].
    /// Duplicates and conflicts may be found by any step, and are found by the last.
    Load {
        transaction: TransactionId,
        snapshot: Timestamp,
        statement: u32,
        writes: Pack,
        tables: Vec<TableUse>,
        step: LoadStep,
        /// As of [`Request::Write`].
        patience: Option<Duration>,
    },
    /// Forgets the writes of these statements → [`Response::Done`]. Their locks are given back, unless the statement is about
    /// to be run again. Statements up to the last of them have no effect any more, should something of them be under way.
    Rollback { transaction: TransactionId, statements: RangeInclusive<u32>, keep_locks: bool },
    /// Whether these reads give the same at both snapshots, own writes aside → [`Response::Unchanged`].
    Reread { reads: Vec<Reread>, from: Timestamp, to: Timestamp },
    /// Commits a transaction that has written on this shard alone → [`Response::Committed`]. One without any write left is
    /// no error.
    CommitTransaction { transaction: TransactionId },
    /// First phase of a commit over several shards → [`Response::Prepared`]. A participant without writes promises, too.
    Prepare { transaction: TransactionId, participants: Vec<TabletId> },
    /// Ends a transaction, prepared or not → [`Response::Done`] once the decision is durable here; without `hurry` that is
    /// when something else is written, or at the next tick. To abort an unknown transaction, or to repeat a decision, is no
    /// error.
    Decide { transaction: TransactionId, decision: Decision, hurry: bool },
    /// All participants have the decisions durable: they need not be remembered any more → [`Response::Done`].
    Forget { transactions: Vec<TransactionId> },
    /// What became of a transaction here → [`Response::Outcome`]. One that has not prepared here never will after this.
    Outcome { transaction: TransactionId },
    /// Answered with [`Response::Done`] when this shard has decided all that its log left undecided.
    Recovered,
    /// Lets only `transaction` begin to write to the table, until [`Request::Unfence`] → [`Response::Holders`], when no other
    /// transaction has its fence. The table need not be in the catalog.
    Fence { table: TableId, transaction: TransactionId },
    /// Transactions that have written to a fenced table on some shard may do so on all → [`Response::Done`].
    LetFinish { table: TableId, transaction: TransactionId, holders: Vec<TransactionId> },
    /// Answered with [`Response::Done`] when no other transaction that has written to the fenced table is under way here.
    Drain { table: TableId, transaction: TransactionId },
    /// Takes the transaction's fence of one table or of all away, and takes back what it still waits for of [`Request::Fence`]
    /// and [`Request::Drain`] → [`Response::Done`]. After a commit: when the new catalog was installed.
    Unfence { transaction: TransactionId, only: Option<TableId> },
    /// Makes a newer catalog the current one → [`Response::Done`].
    InstallCatalog(Arc<Catalog>),
    /// The catalog as its rows are now → [`Response::Catalog`]. To the system tablet; that of a cluster makes the first one
    /// if there is none.
    LoadCatalog,
    /// The version of the stored catalog; to the system tablet → [`Response::CatalogVersion`].
    CatalogVersion,
    /// Notes that a node lives, and where; to the system tablet → [`Response::Topology`], as it is now.
    Announce(SignOfLife),
    /// The heartbeat of a node that has this version of the topology; to a home tablet → [`Response::Done`], or
    /// [`Response::Topology`] with a newer one.
    Ping { topology: u64 },
    /// Changes which nodes there are and where replicas shall be; to the system tablet → [`Response::Topology`].
    ChangeTopology(Change),
    /// Makes a newer topology the current one on all cores of the node, and keeps it; to the first core's home →
    /// [`Response::Done`].
    InstallTopology(Arc<Topology>),
    /// Which partitions the tablet holds, if that has ever changed → [`Response::Holdings`].
    Holdings,
    /// Rows and index entries of a partition, as they are now → [`Response::Page`].
    Page(Wanted),
    /// Takes rows of a partition that this tablet does not hold yet → [`Response::Committed`].
    Fill { courier: Courier, writes: Vec<Write> },
    /// Removes some rows of a partition that the tablet does not hold, from a key on → [`Response::Value`], where to go on.
    Sweep { span: txn::Span, from: Vec<u8> },
    /// Makes sure that who answers leads the tablet → [`Response::Done`].
    Confirm,
    /// A time after all that were drawn before, of the system tablet → [`Response::Epoch`].
    Draw,
    /// A time after all that the tablet has committed or proposed, at which all is seen that was acknowledged of one user key →
    /// [`Response::Drawn`].
    TimeOf { key: Option<Vec<u8>> },
    /// A piece of a snapshot of a replicated tablet → [`Response::TookPart`]. To the home tablet of the core that keeps it.
    TakePart(Vec<u8>),
    /// Writes all memtables out → [`Response::Done`].
    Flush,
    /// Which of some transactions no session of the core has open → [`Response::Over`]. To its home tablet.
    Over { transactions: Vec<TransactionId> },
    /// Which transaction waits for which, on all cores of the node → [`Response::Waits`], the longest waits first.
    Waits,
    /// Figures of the shard → [`Response::Status`].
    Status,
    /// Stops what a session of that core runs, or ends it, through the handler of [`Shard::on_cancel`] → [`Response::Found`].
    Cancel { session: u32, how: Stop },
    /// Runs a closure there → [`Response::Done`] when its future is done. What it finds it sends home by itself.
    Run(Closure),
}

impl Request {
    /// Whether it must be certain that the tablet is led here: nothing is written that would show it.
    pub(super) fn needs_leader(&self) -> bool {
        matches!(
            self,
            Request::Get { .. }
                | Request::GetMany { .. }
                | Request::Reread { .. }
                | Request::Outcome { .. }
                | Request::Holdings
                | Request::Page(_)
                | Request::Sweep { .. }
                | Request::TimeOf { .. }
                | Request::CatalogVersion
                | Request::Confirm
        )
    }

    /// The transaction whose writes must be here if they are anywhere: who has none would say "done", and write nothing.
    pub(super) fn needs_leader_of(&self) -> Option<TransactionId> {
        match self {
            Request::Rollback { transaction, .. }
            | Request::CommitTransaction { transaction }
            | Request::Decide { transaction, decision: Decision::Commit(_), .. } => Some(*transaction),
            _ => None,
        }
    }

    /// The latest time that it reads at, or that names a transaction which no later leader may take.
    pub(super) fn time(&self) -> Timestamp {
        match self {
            Request::Get { view, .. } | Request::GetMany { view, .. } => view.snapshot,
            Request::Reread { to, .. } => *to,
            Request::Write { transaction, .. } | Request::Load { transaction, .. } => Timestamp(transaction.0),
            Request::ChangeRow { change, .. } => change.time(),
            _ => self.needs_leader_of().map_or(Timestamp::MIN, |transaction| Timestamp(transaction.0)),
        }
    }

    /// How long it may wait for other transactions.
    pub(super) fn patience(&self) -> Duration {
        let patience = match self {
            Request::Write { patience, .. } | Request::Load { patience, .. } => *patience,
            Request::ChangeRow { change, .. } => change.modify.as_ref().and_then(|modify| modify.patience),
            Request::Fence { .. } | Request::Drain { .. } => None,
            _ => Some(Duration::ZERO),
        };
        patience.unwrap_or(Duration::MAX)
    }

    /// The same once more, of what is small and may be done twice.
    pub(super) fn to_repeat(&self) -> Option<Request> {
        match self {
            Request::Get { view, key } => Some(Request::Get { view: *view, key: key.clone() }),
            Request::Draw => Some(Request::Draw),
            &Request::Decide { transaction, decision, hurry } => Some(Request::Decide { transaction, decision, hurry }),
            &Request::Fence { table, transaction } => Some(Request::Fence { table, transaction }),
            &Request::Drain { table, transaction } => Some(Request::Drain { table, transaction }),
            &Request::Rollback { transaction, ref statements, keep_locks } => {
                Some(Request::Rollback { transaction, statements: statements.clone(), keep_locks })
            }
            Request::LoadCatalog => Some(Request::LoadCatalog),
            Request::CatalogVersion => Some(Request::CatalogVersion),
            _ => None,
        }
    }

    /// Whether it makes a difference if it is carried out twice.
    pub(super) fn changes(&self) -> bool {
        !matches!(
            self,
            Request::Get { .. }
                | Request::GetMany { .. }
                | Request::Reread { .. }
                | Request::Decide { .. }
                | Request::Forget { .. }
                | Request::Outcome { .. }
                | Request::Fence { .. }
                | Request::LetFinish { .. }
                | Request::Drain { .. }
                | Request::Unfence { .. }
                | Request::LoadCatalog
                | Request::CatalogVersion
                | Request::InstallCatalog(_)
                | Request::Announce(_)
                | Request::Ping { .. }
                | Request::InstallTopology(_)
                | Request::Holdings
                | Request::Page(_)
                | Request::Confirm
                | Request::Draw
                | Request::TimeOf { .. }
                | Request::Over { .. }
                | Request::Waits
                | Request::Status
        )
    }
}

/// How a session is stopped.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// That of the session; `None` from somebody who needs no proof.
    pub secret: Option<i32>,
    /// Its connection ends, and not only the statement that runs.
    pub ends: bool,
}

/// Something that a transaction has read.
#[derive(Clone, Debug)]
pub enum Reread {
    /// The value of a user key.
    Key(Vec<u8>),
    /// What the scans of a fragment read on the shard.
    Scans { plan: Arc<Node>, context: Arc<Context> },
}

/// The answer to a request.
#[derive(Debug)]
pub enum Response {
    Value(Option<Vec<u8>>),
    /// The same, written by the transaction that asks.
    OwnValue(Option<Vec<u8>>),
    Values(Vec<Option<Vec<u8>>>),
    Committed(Timestamp),
    /// Nothing was committed; the writes come back.
    Locked(Vec<Write>),
    Prepared(Timestamp),
    /// What was done, and what RETURNING asks for.
    Changed {
        summary: Box<Summary>,
        returned: Option<Batch>,
    },
    Outcome(Outcome),
    Unchanged(bool),
    /// Whether there is such a session.
    Found(bool),
    Drawn(Timestamp),
    /// The first timestamp of a new epoch, and the version of the catalog that the system tablet's leader has.
    Epoch {
        at: Timestamp,
        catalog: u64,
    },
    CatalogVersion(u64),
    TookPart(Vec<u8>),
    /// `None`: it holds what it began with. Whoever changes them later does so after `at`.
    Holdings {
        holdings: Option<Holdings>,
        at: Timestamp,
    },
    Page(Page),
    Catalog(Arc<Catalog>),
    Topology(Arc<Topology>),
    /// Open transactions that have written to a table, ascending.
    Holders(Vec<TransactionId>),
    Over(Vec<TransactionId>),
    Waits(Vec<txn::WaitsFor>),
    Status(Box<Status>),
    Done,
}

/// Figures of one shard.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub shard: ShardId,
    /// Version of the catalog in use.
    pub catalog_version: u64,
    pub transactions: txn::Statistics,
    /// Requests of other cores handled so far.
    pub requests: u64,
    /// Requests of other cores being handled now.
    pub requests_running: u64,
    /// Fragments started so far.
    pub fragments: u64,
    /// Temporary files, and the memory of statements.
    pub scratch: super::scratch::Statistics,
    /// Replicas that do not do their part, here and as leaders here know.
    pub ailing: Vec<super::replicas::Ailing>,
    pub log: crate::storage::log::Statistics,
    /// Of all trees on the core.
    pub lsm: crate::storage::lsm::Statistics,
    /// What keeps it from working as it should: a full disk, damaged tables.
    pub troubles: Vec<Error>,
}
