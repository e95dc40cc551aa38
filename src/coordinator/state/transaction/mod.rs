//! A session's open transaction: what it reads at, which shards it wrote on, its savepoints and its changed catalog.
//!
//! The writes themselves lie on the shards that own the keys (see `txn`); here is only what the coordinator must know to
//! end them. Invariants: `writers` and `touched` name every shard that may hold a write of this transaction; a savepoint's
//! number is the first statement after it; the catalog overlay is `Some` once the transaction changed the catalog.

pub mod catalog_commit;
pub mod commit;
pub mod table_lock;
pub mod undo;

use super::{
    refresh::Reads,
    shared::{Core, all},
    visibility::Made,
};
use crate::{
    base::{
        ids::{TableId, TabletId, TransactionId},
        time::Timestamp,
    },
    catalog::Catalog,
    error::Result,
    kv::Registration,
    rpc::calls,
    txn::Snapshot,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    rc::Rc,
    sync::Arc,
};

/// An open transaction.
pub struct Transaction {
    pub id: TransactionId,
    /// As long as it is there, nobody takes the transaction for one that is over.
    _begun: Registration,
    /// What it reads; drawn by the first statement that needs one.
    pub snapshot: Option<Rc<Snapshot>>,
    /// What the snapshot shows; see [`Made`].
    pub made: Made,
    /// What it has read there.
    pub reads: Reads,
    /// Begun by BEGIN, so that it lasts until COMMIT or ROLLBACK.
    pub explicit: bool,
    /// A statement failed: only ROLLBACK (also to a savepoint) is taken.
    pub failed: bool,
    /// Shards that hold writes: they take part in the commit.
    pub writers: BTreeSet<TabletId>,
    /// Other shards that may know the transaction: they hear of its end, but have no say in it.
    pub touched: BTreeSet<TabletId>,
    /// Number of the running statement.
    pub statement: u32,
    /// Earlier runs of it, by their numbers: taken back, but for their locks (`refresh.rs`).
    pub earlier_runs: Option<RangeInclusive<u32>>,
    pub savepoints: Vec<Savepoint>,
    pub definition: Option<Definition>,
    /// Tables fenced on every shard against other writers, each with the statement that took the fence; includes those made in
    /// this transaction.
    pub fences: BTreeMap<TableId, u32>,
    /// What now() says, in microseconds since the Unix epoch.
    pub started_micros: i64,
}

/// A named point to go back to.
pub struct Savepoint {
    pub name: String,
    /// The first statement after it.
    pub statement: u32,
    /// Portals made since this mark end with it.
    pub portals: u64,
    /// The catalog overlay at that time.
    pub definition: Option<Definition>,
}

/// What a transaction changed in the catalog.
#[derive(Clone)]
pub struct Definition {
    /// The catalog that it was made from.
    pub base: Arc<Catalog>,
    /// Drawn when `base` was read: a later change of the catalog by another transaction is a conflict.
    pub read_at: Timestamp,
    /// The catalog as this transaction sees it.
    pub current: Arc<Catalog>,
}

impl Transaction {
    /// A transaction that has done nothing yet.
    pub fn new(begun: Registration, explicit: bool, started_micros: i64) -> Transaction {
        Transaction {
            id: begun.id(),
            _begun: begun,
            snapshot: None,
            made: Made::default(),
            reads: Reads::default(),
            explicit,
            failed: false,
            writers: BTreeSet::new(),
            touched: BTreeSet::new(),
            statement: 0,
            earlier_runs: None,
            savepoints: Vec::new(),
            definition: None,
            fences: BTreeMap::new(),
            started_micros,
        }
    }

    /// The catalog as changed by this transaction, if it was.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.definition.as_ref().map(|definition| &definition.current)
    }

    /// Whether this transaction alone may write a table now.
    pub fn has_fenced(&self, table: TableId) -> bool {
        self.fences.contains_key(&table)
    }

    /// The running statement has taken a table's fence, or has made the table.
    pub fn note_fence(&mut self, table: TableId) {
        self.fences.insert(table, self.statement);
    }

    /// Every shard that may know the transaction.
    pub fn known_at(&self) -> Vec<TabletId> {
        self.writers.union(&self.touched).copied().collect()
    }

    /// Takes back what some of its statements have written, and their locks too unless they are to be kept.
    pub async fn take_back(&self, core: &Core, statements: RangeInclusive<u32>, keep_locks: bool) -> Result<()> {
        let take_back = |shard| {
            let statements = statements.clone();
            core.shard.router().call(shard, calls::Rollback { transaction: self.id, statements, keep_locks })
        };
        all(self.known_at().into_iter().map(take_back).collect()).await.map(drop)
    }

    /// Position of the newest savepoint of a name.
    pub fn savepoint(&self, name: &str) -> Option<usize> {
        self.savepoints.iter().rposition(|savepoint| savepoint.name == name)
    }
}
