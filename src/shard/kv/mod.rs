//! Row 7: transactions over several tablets.
//!
//! [`Kv`] holds one core's part of them. A [`Transaction`] reads, writes and commits through it (`transaction/`).
//! It registers the transactions that the core coordinates (`rpc/registry.rs`), resolves in-doubt
//! transactions (`in_doubt.rs`), aborts orphaned ones (`liveness.rs`, `orphans.rs`), and detects deadlocks that span nodes
//! (`deadlocks.rs`). [`quorum`] coordinates multi-leader tables, and [`records`] has the key-value calls. It does not know SQL.

pub mod closed;
pub mod conflicts;
mod deadlocks;
pub mod expiry_clock;
pub mod exports;
pub mod followers;
pub mod history;
mod in_doubt;
mod liveness;
mod locks;
mod notifications;
mod ops;
mod orphans;
pub mod outcomes;
pub mod quorum;
pub mod reads;
pub mod records;
pub mod slots;
mod transaction;
pub mod versions;
pub mod vouched;

pub use crate::rpc::Registration;
pub use crate::txn::{AdvisoryKey, KeyState, LockInfo, LockTarget};
pub use locks::{Link, SessionId};
pub use ops::{DistinctKeys, OpCounts};
pub use transaction::write_unrouted;
pub use transaction::{
    AfterLock, CatalogAccess, CatalogChange, CatalogLocks, Fencing, FullScans, InFlight, InnerReads, Level, Loader,
    Mark, ReadSet, Recorder, Scan, Transaction, UndoTask, WatchedReads, WriteBatch, concurrent_change, is_conflict,
};
pub use transaction::{DeferredRow, LockPass, RecheckLocks, await_table_writers, outcome_unknown, retired_storage};

use self::{
    liveness::Liveness,
    orphans::Orphans,
    quorum::HintStore,
    records::RecordCache,
    transaction::{Forgettable, Unconfirmed, all},
};
use crate::{
    base::{
        ids::{ShardId, TableId, TabletId, TransactionId},
        time::Timestamp,
        write::Write,
    },
    catalog::Catalog,
    catalog::system_tablet,
    cluster::Pool,
    control::Control,
    env::{TaskClass, Tasks},
    error::Result,
    rpc::{Network, Router, calls},
    transport::Peer,
    txn::{ReadView, SchemaVersion, TableUse, Transactions, WaitsFor},
};
use std::{cell::Cell, collections::BTreeSet, rc::Rc};

/// One core's part of distributed transactions. Cheap to clone.
#[derive(Clone)]
pub struct Kv(Rc<Inner>);

struct Inner {
    router: Router,
    control: Control,
    liveness: Liveness,
    notification_gaps: notifications::Gaps,
    orphans: Orphans,
    ops: OpCounts,
    forgettable: Forgettable,
    unconfirmed: Unconfirmed,
    is_stopping: Cell<bool>,
    records: RecordCache,
    hints: HintStore,
    leader_clocks: reads::LeaderClocks,
    closed: closed::ClosedReads,
    exports: exports::Exports,
    slots: slots::CoreSlots,
}

impl Kv {
    /// Starts nothing yet: see [`Kv::watch_cluster`].
    pub fn new(router: Router, control: Control) -> Kv {
        let orphans = Orphans::new(router.clone(), control.clone());
        Kv(Rc::new(Inner {
            hints: HintStore::new(router.clone()),
            router,
            control,
            liveness: Liveness::default(),
            notification_gaps: notifications::Gaps::default(),
            ops: OpCounts::default(),
            orphans,
            forgettable: Forgettable::default(),
            unconfirmed: Unconfirmed::default(),
            is_stopping: Cell::new(false),
            records: RecordCache::default(),
            leader_clocks: reads::LeaderClocks::default(),
            closed: closed::ClosedReads::default(),
            exports: exports::Exports::default(),
            slots: slots::CoreSlots::default(),
        }))
    }

    /// Starts the tasks that deal with the transactions of other nodes.
    pub fn watch_cluster(&self, network: Network, tasks: &Tasks) {
        tasks.spawn(TaskClass::Background, self.0.orphans.clone().sweep());
        if self.router().core() == ShardId(0) {
            tasks.spawn(TaskClass::Background, deadlocks::run(self.router().clone(), network));
            let kv = self.clone();
            tasks.spawn(TaskClass::Background, async move { kv.hints().run().await });
        }
    }

    /// The core's router.
    pub fn router(&self) -> &Router {
        &self.0.router
    }

    /// The operations by key that this core has coordinated.
    pub fn ops(&self) -> &OpCounts {
        &self.0.ops
    }

    /// The hints that this node keeps for other nodes, if this is its first core.
    pub fn hints(&self) -> &HintStore {
        &self.0.hints
    }

    fn record_cache(&self) -> &RecordCache {
        &self.0.records
    }

    /// The core's control plane.
    pub fn control(&self) -> &Control {
        &self.0.control
    }

    /// Allocates the id of a transaction that this core coordinates. It counts as open until the result is dropped.
    pub fn begin_transaction(&self) -> Registration {
        self.router().registry().register(TransactionId(self.router().tablets().clock().next().0))
    }

    /// Those of the transactions that this core does not have open.
    pub fn find_ended(&self, transactions: Vec<TransactionId>) -> Vec<TransactionId> {
        self.router().registry().find_ended(transactions)
    }

    /// Makes all participants of a transaction end it in the same way. Fails if one cannot be reached: try again then.
    pub async fn resolve(&self, transaction: TransactionId, participants: &[TabletId]) -> Result<()> {
        in_doubt::resolve(self.router(), transaction, participants).await
    }

    /// Decides the transactions that the replay of the core's own tree has left in doubt.
    pub async fn recover(&self) -> Result<()> {
        in_doubt::recover(self.router()).await
    }

    /// Ends the orphaned and in-doubt transactions of a tablet that is led here. Called periodically.
    pub fn clean_up(&self, transactions: &Transactions) {
        liveness::check(self, transactions);
        in_doubt::resolve_overdue(self.router(), transactions);
    }

    /// Records that a core of another node has sent something.
    pub fn note_peer(&self, from: &Peer) {
        let has_restarted = self.0.liveness.note((from.node, from.core), from.boot, self.router().env().recently());
        if let Some(replicas) = self.router().tablets().raft().filter(|_| has_restarted) {
            replicas.has_restarted(from.node);
        }
    }

    /// Fails these lock waits on the tablets that are led here.
    pub fn abort_waits(&self, waits: &[WaitsFor]) {
        for tablet in self.router().tablets().led() {
            waits.iter().for_each(|wait| tablet.transactions.give_way(wait));
        }
    }

    /// The node is stopping: a rollback commits nothing any more, not even the counters of the catalog.
    pub fn begin_shutdown(&self) {
        self.0.is_stopping.set(true);
    }

    /// The tablets that a schema change has to reach: those of the default pool, and of the pools in which a table lies. So a
    /// table that has lost its only replica does not block changes of other tables.
    pub fn tablets_for_change(&self, table: Option<TableId>, catalog: &Catalog) -> BTreeSet<TabletId> {
        let topology = self.router().topology();
        let table = table.and_then(|table| catalog.table(table));
        let tablets = table.into_iter().flat_map(|table| crate::catalog::index_keyspace::tablets_of(catalog, table));
        let own = tablets.map(|tablet| topology.pool_of(tablet));
        // Multi-leader replicas know no table locks, and some of them may be down.
        let pools: BTreeSet<Pool> =
            own.filter(|pool| pool.mode != crate::cluster::Mode::Multi).chain([Pool::default()]).collect();
        let all = topology.local_tablets().into_iter().chain(catalog.tablets());
        // A lost tablet has no writers, and its next leader fetches the catalog before it serves.
        all.filter(|tablet| pools.contains(&topology.pool_of(*tablet)) && !topology.is_lost(*tablet)).collect()
    }

    /// Makes new snapshots see everything that was acknowledged before this call, and fetches a catalog that this core has missed.
    pub async fn catch_up(&self) -> Result<()> {
        if !self.control().is_clock_current() {
            self.control().catch_up().await?;
        }
        if self.control().has_missed_catalog() {
            self.control().refresh_catalog().await?;
        }
        Ok(())
    }

    /// Commits one write after whatever its key holds, in one hop. `None` if nothing was done, because the key or its table is
    /// locked, or its partition is closed.
    pub async fn commit_blind(&self, tablet: TabletId, table: TableUse, write: Write) -> Result<Option<Timestamp>> {
        let call = calls::CommitOne { snapshot: Timestamp::MAX, writes: vec![write], tables: vec![table].into() };
        Ok(match self.router().call(tablet, call).await.map_err(outcome_unknown)? {
            calls::CommitResult::Committed(at) => Some(at),
            calls::CommitResult::Locked(_) => None,
        })
    }

    /// Advances the clock without the system tablet, so that new snapshots see what these tablets have acknowledged, each of one key
    /// if that is given.
    pub async fn catch_up_with(&self, asked: impl IntoIterator<Item = (TabletId, Option<Vec<u8>>)>) -> Result<()> {
        // The clock of a multi-leader replica is not the cluster's.
        let topology = self.router().topology();
        let calls = asked
            .into_iter()
            .filter(|(tablet, _)| !topology.is_multi(*tablet))
            .map(|(tablet, key)| self.router().call(tablet, calls::LatestTimestamp { key }));
        for at in all(calls.collect()).await? {
            self.router().tablets().clock().shared().observe(at);
        }
        Ok(())
    }

    /// The same for all tablets of rows. A commit has the latest timestamp that one of its tablets has proposed, so this also covers
    /// those whose decision is not delivered yet.
    pub async fn catch_up_with_all(&self) -> Result<()> {
        self.catch_up_with(self.row_tablets().into_iter().map(|tablet| (tablet, None))).await
    }

    /// All tablets but the system tablet.
    pub fn row_tablets(&self) -> Vec<TabletId> {
        let catalog = self.router().catalog();
        catalog.tablets().into_iter().filter(|tablet| *tablet != system_tablet(&catalog)).collect()
    }

    /// Fails if the leader of one of these tablets knows that some node has missed a change after this version of the catalog.
    /// Leaders check that for reads of the latest version, so this reads no keys there.
    pub async fn check_catalog_at(&self, tablets: Vec<TabletId>, catalog: u64) -> Result<()> {
        let view = ReadView { schema: Some(SchemaVersion { catalog, table: None }), ..ReadView::at(Timestamp::MAX) };
        let topology = self.router().topology();
        let calls = tablets
            .into_iter()
            .filter(|tablet| !topology.is_multi(*tablet))
            .map(|tablet| self.router().call(tablet, calls::GetMany { view, keys: Vec::new() }));
        all(calls.collect()).await.map(drop)
    }

    /// The newest committed value of a user key, read outside of any transaction.
    pub async fn get_latest(
        &self,
        tablet: TabletId,
        key: Vec<u8>,
        schema: Option<SchemaVersion>,
    ) -> Result<Option<Vec<u8>>> {
        // Keeps the version from being collected during the read.
        let snapshot = self.router().tablets().own().begin_snapshot();
        let view = ReadView { schema, ..ReadView::at(self.control().read_timestamp_for_latest(snapshot.timestamp())) };
        Ok(vouched::get(self, tablet, view, key).await?.into_value())
    }

    /// Reads keys of any tablets, in order. Long values arrive in several rounds; `charge` gets the bytes of each and may refuse them.
    pub async fn get_many(
        &self,
        view: ReadView,
        keys: &[(TabletId, Vec<u8>)],
        mut charge: impl FnMut(usize) -> Result<()>,
    ) -> Result<Vec<Option<Vec<u8>>>> {
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            let more = self.router().get_prefix(view, &keys[values.len()..]).await?;
            charge(more.iter().flatten().map(Vec::len).sum())?;
            values.extend(more);
        }
        Ok(values)
    }
}
