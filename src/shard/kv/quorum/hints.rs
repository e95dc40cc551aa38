//! Hinted handoff: a node without a replica keeps operations for one that is down, and delivers them when it is back.
//!
//! Hints are rows of the first core's own tree, which is not replicated:
//!
//! ```text
//! SYSTEM_STORAGE · HINTS · node · tablet · number            the operation
//! SYSTEM_STORAGE · HINTS_BY_KEY · key hash · node · tablet · number     empty; lets sloppy reads find it
//! ```
//!
//! Invariant: a hint is synced before it is acknowledged, and removed only after a replica has synced its operation, or
//! after the rows that came too late for that have been saved.

use crate::{
    base::{
        hash,
        ids::{IndexId, NodeId, PartitionId, Seat, ShardId, TabletId},
        join::join_all,
        key::{
            self, PREFIX_BYTES,
            system::{HINTS, HINTS_BY_KEY},
        },
        limits::TRANSACTION_BUFFER_BYTES_MAX,
        merge,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    cluster::proto::{self, Hint, HintCounts, Proto},
    env::signal::Signal,
    error::{Error, Result},
    kv::Kv,
    replication::multi::proto::{Entry, MergeRequest, Operation, OperationId, PushRequest},
    rpc::{
        Router,
        calls::{self, KeyValue},
    },
    storage::lsm::{Direction, Lsm, View},
    txn::ReadView,
};
use prost::Message;
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    ops::Bound,
    pin::Pin,
    time::Duration,
};

/// Rows and bytes that are read, and delivered, at once.
const PAGE_ROWS: usize = 512;
const PAGE_BYTES: usize = TRANSACTION_BUFFER_BYTES_MAX;

/// The pause between two attempts to deliver.
const DELIVERY_PAUSE: Duration = Duration::from_millis(250);
/// How long a node that is about to be removed refuses hints. By then it knows that it is leaving, or the removal has failed.
const CLOSED_FOR: Duration = Duration::from_secs(60);
/// The pause between two attempts to read the stored hints.
const OPEN_PAUSE: Duration = Duration::from_secs(10);

/// The replica that hints are for.
type Target = (NodeId, TabletId);

/// Durably keeps hinted records that no replica takes, because they could undo a delete whose tombstone is purged.
pub type SaveLate = Box<dyn Fn(Vec<Entry>) -> Pin<Box<dyn Future<Output = Result<()>>>>>;

/// A row of `system.hints`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HintCount {
    /// The node that keeps them.
    pub node: NodeId,
    pub hinted_for: NodeId,
    pub tablet: TabletId,
    pub ops: u64,
}

/// The hints of all nodes that answer.
pub async fn hint_counts(kv: &Kv) -> Vec<HintCount> {
    let (router, topology) = (kv.router(), kv.router().topology());
    let seats = topology.members.keys().map(|node| Seat { node: *node, core: ShardId(0) });
    let asking = seats.filter(|seat| router.is_reachable(*seat)).map(|seat| {
        Box::pin(async move {
            let counts = router.call_seat(seat, calls::GetHintCounts).await.map(|reply| reply.0.counts);
            counts.unwrap_or_default().into_iter().map(move |count| HintCount {
                node: seat.node,
                hinted_for: NodeId(count.hinted_for),
                tablet: TabletId(count.tablet),
                ops: count.ops,
            })
        })
    });
    join_all(asking.collect()).await.into_iter().flatten().collect()
}

/// Shows the records of all hints in the first core's tree of a stopped node.
pub async fn read_stored_hints(tree: &Lsm, mut visit: impl FnMut(Entry) -> Result<()>) -> Result<()> {
    let prefix = index_prefix(HINTS);
    let end = key::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded);
    let mut rows = tree.cursor(View::at(Timestamp::MAX), (Bound::Included(prefix), end), Direction::Forward);
    while rows.next().await? {
        decode(rows.value())?.entries.into_iter().try_for_each(&mut visit)?;
    }
    Ok(())
}

/// The hints that this node keeps. Only that of the first core is used.
pub struct HintStore {
    router: Router,
    /// The stored hints have been counted. No new ones are taken before.
    is_open: Cell<bool>,
    /// See [`HintStore::close`].
    closed_until: Cell<Duration>,
    counts: RefCell<BTreeMap<Target, u64>>,
    bytes: Cell<u64>,
    arrived: Signal,
    save_late: OnceCell<SaveLate>,
}

impl HintStore {
    pub(in crate::kv) fn new(router: Router) -> HintStore {
        let (is_open, closed_until, counts, bytes, arrived, save_late) = Default::default();
        HintStore { router, is_open, closed_until, counts, bytes, arrived, save_late }
    }

    /// Sets where records go that come too late. Their hints stay until then.
    pub fn save_late_with(&self, save: SaveLate) {
        self.save_late.get_or_init(|| save);
    }

    /// Lists records in `system.divergent_ops`. It works on every core.
    pub async fn save_late(&self, records: Vec<Entry>) -> Result<()> {
        self.save_late.get().ok_or_else(|| Error::internal("the node has not started yet"))?(records).await
    }

    /// Handles [`calls::StoreHint`]. The hints of a node may take as many bytes as an op log (53400).
    pub async fn store(&self, hint: Hint) -> Result<()> {
        // A tablet that this node has not heard of yet would be taken for one that is gone.
        let is_known = !self.router.replicas_of(TabletId(hint.tablet)).is_empty();
        let is_staying = self.router.topology().members.get(&self.router.node()).is_some_and(|own| !own.is_leaving);
        let is_open = self.is_open.get() && self.router.env().now() >= self.closed_until.get();
        if !is_known || !is_staying || !is_open || self.router.tablets().multi().is_paused() {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "this node takes no hints now"));
        }
        let bytes = hint.operation.len();
        if self.bytes.get() + bytes as u64 > self.router.topology().settings.op_log_bytes() {
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "the hint store of this node is full")
                .with_hint("Start the nodes that system.hints names, or raise op-log-bytes."));
        }
        let target = (NodeId(hint.hinted_for), TabletId(hint.tablet));
        let row_key = [prefix_of(target), self.router.tablets().clock().next().0.to_be_bytes().to_vec()].concat();
        let pointers = pointers_to(&row_key, &decode(&hint.operation)?);
        let rows = pointers.into_iter().map(|key| (key, Vec::new())).chain([(row_key, Vec::from(hint.operation))]);
        // Counted first, so that concurrent hints keep to the quota, and a delivery never finds one that is not counted.
        self.add(target, bytes);
        let stored = self.commit(rows.map(|(key, value)| Write { key, kind: WriteKind::Put(value) }).collect()).await;
        stored.inspect_err(|_| self.subtract(target, bytes))
    }

    /// Handles [`calls::ReadHints`].
    pub async fn read(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>> {
        let (tablets, mut records, mut bytes) = (self.router.tablets(), Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let (mut pages, mut record) = (Pages::of(pointer_prefix(&key)), None::<Vec<u8>>);
            while let Some(pointers) = pages.next(&self.router).await? {
                for (pointer, _) in pointers {
                    let row_key = [&index_prefix(HINTS)[..], &pointer[pages.prefix.len()..]].concat();
                    let snapshot = tablets.own().begin_snapshot();
                    let row = tablets.own().get(&ReadView::at(snapshot.timestamp()), &row_key).await;
                    let operation = decode(&row.map_err(|failure| tablets.error(failure))?.unwrap_or_default())?;
                    for entry in operation.entries.iter().filter(|entry| entry.key == key) {
                        record = match record {
                            Some(known) => merge::merge(&known, &entry.record)?.or(Some(known)),
                            None => Some(entry.record.to_vec()),
                        };
                    }
                }
            }
            if bytes > PAGE_BYTES {
                return Err(Error::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    "the hinted records are too long for one read",
                ));
            }
            bytes += record.as_ref().map_or(0, Vec::len);
            records.push(record);
        }
        Ok(records)
    }

    /// Handles [`calls::GetHintCounts`].
    pub fn counts(&self) -> HintCounts {
        let count = |((node, tablet), ops): (&Target, &u64)| proto::HintCount {
            hinted_for: node.0,
            tablet: tablet.0,
            ops: *ops,
        };
        HintCounts { counts: self.counts.borrow().iter().map(count).collect() }
    }

    /// Handles [`calls::CloseHints`], which precedes the removal of this node. The count includes hints that are being stored.
    pub fn close(&self) -> Result<u64> {
        if !self.is_open.get() {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "this node has not counted its hints yet"));
        }
        let hints: u64 = self.counts.borrow().values().sum();
        if hints == 0 {
            self.closed_until.set(self.router.env().now() + CLOSED_FOR);
        }
        Ok(hints)
    }

    /// Counts the stored hints, and then delivers hints until it is cancelled.
    pub(in crate::kv) async fn run(&self) {
        while let Err(error) = self.open().await {
            tracing::error!(%error, "the stored hints cannot be read, so this node takes none for now");
            self.counts.take();
            self.bytes.take();
            self.router.env().sleep(OPEN_PAUSE).await;
        }
        loop {
            while self.counts.borrow().is_empty() {
                self.arrived.wait().await;
            }
            self.router.env().sleep(DELIVERY_PAUSE).await;
            let targets = Vec::from_iter(self.counts.borrow().keys().copied());
            for target in targets {
                if let Err(error) = self.deliver(target).await {
                    tracing::debug!(%error, node = %target.0, tablet = %target.1, "hints were not delivered");
                }
            }
        }
    }

    async fn open(&self) -> Result<()> {
        let mut pages = Pages::of(index_prefix(HINTS));
        while let Some(rows) = pages.next(&self.router).await? {
            for (row_key, operation) in rows {
                let target = row_key[PREFIX_BYTES..].first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
                let target = target.ok_or_else(|| Error::corrupt("the key of a hint is too short"))?;
                self.add((NodeId((target >> 32) as u32), TabletId(target as u32)), operation.len());
            }
        }
        self.is_open.set(true);
        Ok(())
    }

    async fn deliver(&self, (node, tablet): Target) -> Result<()> {
        // If the replica has moved, any other takes the hints.
        let replicas = self.router.replicas_of(tablet);
        let replica = replicas.iter().find(|seat| seat.node == node).or(replicas.first()).copied();
        let mut pages = Pages::of(prefix_of((node, tablet)));
        while !self.router.tablets().multi().is_paused()
            && replica.is_none_or(|replica| self.router.is_reachable(replica))
            && let Some(rows) = pages.next(&self.router).await?
        {
            let operations = rows.iter().map(|(_, operation)| decode(operation)).collect::<Result<Vec<_>>>()?;
            let mut keys = Vec::from_iter(rows.iter().map(|(row_key, _)| row_key.clone()));
            keys.extend(rows.iter().zip(&operations).flat_map(|((row_key, _), it)| pointers_to(row_key, it)));
            self.hand_over(replica, tablet, operations).await?;
            self.commit(keys.into_iter().map(|key| Write { key, kind: WriteKind::Delete }).collect()).await?;
            rows.iter().for_each(|(_, operation)| self.subtract((node, tablet), operation.len()));
        }
        Ok(())
    }

    async fn hand_over(&self, replica: Option<Seat>, tablet: TabletId, operations: Vec<Operation>) -> Result<()> {
        let topology = self.router.topology();
        let has_origin = |id: OperationId| topology.places(tablet).any(|place| place.id() == id.origin());
        // Causal stability has not waited for the operations of a removed origin, so they may be too old as well.
        let is_orphan = |it: &&Operation| it.id.is_none_or(|id| !has_origin(id));
        let orphans = Vec::from_iter(operations.iter().filter(is_orphan).flat_map(|it| it.entries.clone()));
        let operations = Vec::from_iter(operations.into_iter().filter(|it| it.id.is_some()));
        // If the tablet is gone, all are orphans: an origin may have been lost before it could hand its rows on.
        if let Some(replica) = replica.filter(|_| !operations.is_empty()) {
            let call = calls::PushOperations { request: Proto(PushRequest { operations, ..PushRequest::default() }) };
            self.router.call_replica(replica, tablet, call).await?;
        }
        // No origin will pass the others on, so each goes to the tablet that has its key now.
        let (catalog, mut by_tablet) = (self.router.catalog(), BTreeMap::<TabletId, Vec<_>>::new());
        let mut retired = Vec::new();
        for entry in orphans {
            match key::split(&entry.key).is_some_and(|(storage, ..)| !catalog.is_gone(storage)) {
                true => by_tablet.entry(catalog.tablet_of_key(&entry.key).unwrap_or(tablet)).or_default().push(entry),
                false => retired.push(entry),
            }
        }
        if !retired.is_empty() {
            self.save_late(retired).await?;
        }
        for (tablet, entries) in by_tablet {
            let request =
                Proto(MergeRequest { entries: entries.clone(), is_operation: true, ..MergeRequest::default() });
            let reply = self.router.call(tablet, calls::MergeRecords { request }).await?.0;
            if reply.too_old > 0 {
                let late =
                    (0..).zip(entries).filter(|(position, _)| reply.dropped.contains(position)).map(|(_, entry)| entry);
                self.save_late(late.collect()).await?;
                tracing::warn!(rows = reply.too_old, %tablet, "hinted writes came too late, and are in system.divergent_ops");
            }
        }
        Ok(())
    }

    async fn commit(&self, writes: Vec<Write>) -> Result<()> {
        let tablets = self.router.tablets();
        tablets.own().commit_blind(writes).await.map_err(|failure| tablets.error(failure))
    }

    fn add(&self, target: Target, bytes: usize) {
        *self.counts.borrow_mut().entry(target).or_default() += 1;
        self.bytes.update(|all| all + bytes as u64);
        self.arrived.set();
    }

    fn subtract(&self, target: Target, bytes: usize) {
        let mut counts = self.counts.borrow_mut();
        if let Some(left @ 2..) = counts.remove(&target) {
            counts.insert(target, left - 1);
        }
        self.bytes.update(|all| all.saturating_sub(bytes as u64));
    }
}

/// The rows of the core's own tree that have a prefix, a page at a time.
struct Pages {
    prefix: Vec<u8>,
    from: Bound<Vec<u8>>,
}

impl Pages {
    fn of(prefix: Vec<u8>) -> Pages {
        Pages { from: Bound::Included(prefix.clone()), prefix }
    }

    async fn next(&mut self, router: &Router) -> Result<Option<Vec<KeyValue>>> {
        router.env().yield_if_needed().await;
        let (tablets, end) =
            (router.tablets(), key::prefix_end(&self.prefix).map_or(Bound::Unbounded, Bound::Excluded));
        let snapshot = tablets.own().begin_snapshot();
        let view = ReadView::at(snapshot.timestamp());
        let mut scan = tablets.own().scan(view, (self.from.clone(), end), Direction::Forward).await;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < PAGE_ROWS && bytes < PAGE_BYTES && scan.next().await.map_err(|it| tablets.error(it))? {
            bytes += scan.value().len();
            rows.push((scan.key().to_vec(), scan.value().to_vec()));
        }
        let Some((last, _)) = rows.last() else { return Ok(None) };
        self.from = Bound::Included(key::successor(last));
        Ok(Some(rows))
    }
}

fn index_prefix(index: IndexId) -> Vec<u8> {
    key::prefix(SYSTEM_STORAGE, index, PartitionId(0)).to_vec()
}

fn prefix_of((node, tablet): Target) -> Vec<u8> {
    [&index_prefix(HINTS)[..], &node.0.to_be_bytes(), &tablet.0.to_be_bytes()].concat()
}

fn pointer_prefix(user_key: &[u8]) -> Vec<u8> {
    [&index_prefix(HINTS_BY_KEY)[..], &hash::bytes(user_key).to_be_bytes()].concat()
}

/// The keys of the rows that point from an operation's user keys to its hint.
fn pointers_to(row_key: &[u8], operation: &Operation) -> Vec<Vec<u8>> {
    operation.entries.iter().map(|entry| [&pointer_prefix(&entry.key)[..], &row_key[PREFIX_BYTES..]].concat()).collect()
}

fn decode(operation: &[u8]) -> Result<Operation> {
    Operation::decode(operation).map_err(|cause| Error::corrupt("a hint cannot be decoded").with_cause(cause))
}
