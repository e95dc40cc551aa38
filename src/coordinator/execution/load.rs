//! Bulk loads: writes on their way to their shards in packs, while more of them are made.
//!
//! Packs are sent without waiting for the answers, up to a bound. The first failure stops the load. A load must be brought
//! to its end, or declared failed, before its statement is over: what is under way could otherwise arrive after the
//! statement was taken back.

use super::Execution;
use crate::{
    base::{
        ids::TabletId,
        limits::{LOAD_PACK_BYTES, LOAD_PACKS_MAX},
        pack::Pack,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Table},
    coordinator::state::{connection::Connection, shared::all},
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::calls,
    txn::{LoadStep, TableUse},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

/// Room that a pack has for the write that fills it.
const LAST_WRITE_BYTES: usize = 4 << 10;

/// The writes of one statement.
pub struct Loader {
    catalog: Arc<Catalog>,
    tables: Vec<TableUse>,
    /// What is not sent yet of each shard that has any part in it.
    packs: BTreeMap<TabletId, Pack>,
    /// Shards whose pack is to be sent.
    full: Vec<TabletId>,
    flight: Rc<Flight>,
}

/// Packs that are not answered yet.
#[derive(Default)]
pub struct Flight {
    packs: Cell<usize>,
    bytes: Cell<usize>,
    failure: RefCell<Option<Error>>,
    answered: Signal,
}

impl Loader {
    /// A load into these tables.
    pub fn new(catalog: Arc<Catalog>, tables: Vec<TableUse>) -> Loader {
        Loader { catalog, tables, packs: BTreeMap::new(), full: Vec::new(), flight: Rc::default() }
    }

    /// Takes a write, of a row of the statement's input (0 if nobody asks).
    pub fn push_write(&mut self, write: &Write, row: u64) -> Result<()> {
        let shard = self.catalog.tablet_of_key(&write.key);
        let shard = shard.ok_or_else(|| Error::internal("a write without a shard"))?;
        self.push(shard, |pack| pack.push_write(write, row));
        Ok(())
    }

    /// Adds to a shard's pack.
    #[inline]
    pub fn push(&mut self, shard: TabletId, add: impl FnOnce(&mut Pack)) {
        let pack = self.packs.entry(shard).or_insert_with(new_pack);
        let had_room = pack.bytes() < LOAD_PACK_BYTES;
        add(pack);
        if had_room && pack.bytes() >= LOAD_PACK_BYTES {
            self.full.push(shard);
        }
    }

    /// Whether there is a pack to be sent before more is taken.
    pub fn is_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// What is under way: for [`fail_load`].
    pub fn flight(&self) -> Rc<Flight> {
        self.flight.clone()
    }
}

fn new_pack() -> Pack {
    Pack::with_capacity(LOAD_PACK_BYTES + LAST_WRITE_BYTES)
}

impl Flight {
    /// Waits until at most `packs` are unanswered, or fewer if long rows have made them large; fails if one has failed.
    async fn at_most(&self, packs: usize) -> Result<()> {
        while self.packs.get() > packs || self.bytes.get() > 2 * packs * LOAD_PACK_BYTES {
            self.answered.wait().await;
        }
        match self.failure.borrow_mut().take() {
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}

/// A load of a table by the running statement. A fenced table needs no version check.
pub fn loader_for(connection: &Connection, table: &Table) -> Loader {
    let used = TableUse::of(table);
    Loader::new(connection.catalog(), if connection.is_fenced(table.id) { Vec::new() } else { vec![used] })
}

/// Sends the packs that are full.
pub async fn send_packs(execution: &mut Execution<'_>, loader: &mut Loader) -> Result<()> {
    while let Some(shard) = loader.full.pop() {
        let (cancel, flight) = (execution.connection.cancel.clone(), loader.flight.clone());
        cancel.race(flight.at_most(LOAD_PACKS_MAX - 1)).await.map_err(|error| execution.connection.named(error))?;
        if let Some(pack) = loader.packs.insert(shard, new_pack()) {
            launch(execution, loader, shard, pack, LoadStep::More);
        }
    }
    Ok(())
}

/// Sends what is left, and waits until all of it is checked and kept.
pub async fn end_load(execution: &mut Execution<'_>, loader: &mut Loader) -> Result<()> {
    answered(execution, loader).await?;
    let mut rest = std::mem::take(&mut loader.packs);
    let shards: Vec<TabletId> = rest.keys().copied().collect();
    if shards.len() > 1 {
        for (shard, pack) in std::mem::take(&mut rest) {
            launch(execution, loader, shard, pack, LoadStep::Ready);
        }
        answered(execution, loader).await?;
    }
    for shard in shards {
        launch(execution, loader, shard, rest.remove(&shard).unwrap_or_default(), LoadStep::Keep);
        answered(execution, loader).await?;
    }
    Ok(())
}

/// Waits until nothing is under way.
async fn answered(execution: &mut Execution<'_>, loader: &Loader) -> Result<()> {
    let (cancel, flight) = (execution.connection.cancel.clone(), loader.flight.clone());
    cancel.race(flight.at_most(0)).await.map_err(|error| execution.connection.named(error))
}

fn launch(execution: &mut Execution<'_>, loader: &Loader, shard: TabletId, writes: Pack, step: LoadStep) {
    let (snapshot, patience) = (execution.read_view().snapshot, execution.connection.lock_timeout());
    let transaction = execution.connection.open_transaction();
    transaction.writers.insert(shard);
    let (id, statement) = (transaction.id, transaction.statement);
    let (tables, bytes) = (loader.tables.clone(), writes.bytes());
    let request = calls::Load { transaction: id, snapshot, statement, writes, tables, step, lock_timeout: patience };
    let (core, flight) = (execution.connection.core.clone(), loader.flight.clone());
    flight.packs.set(flight.packs.get() + 1);
    flight.bytes.set(flight.bytes.get() + bytes);
    let sending = async move {
        let answer = core.shard.router().call(shard, request).await;
        flight.packs.set(flight.packs.get() - 1);
        flight.bytes.set(flight.bytes.get() - bytes);
        if let Err(error) = answer {
            flight.failure.borrow_mut().get_or_insert(error);
        }
        flight.answered.set();
    };
    execution.connection.core.shard.env().spawn(TaskClass::Load, sending).detach();
}

/// Ends the load of a statement that has failed; gives the error to answer with.
pub async fn fail_load(execution: &mut Execution<'_>, flight: &Flight, error: Error) -> Error {
    give_up_load(execution, flight).await;
    match error.key().map(<[u8]>::to_vec) {
        Some(key) if error.state() == SqlState::DEADLOCK_DETECTED => after_deadlock(execution, error, key).await,
        _ => error,
    }
}

/// Ends what is under way, which may wait for locks: after that nothing of the load arrives any more.
async fn give_up_load(execution: &mut Execution<'_>, flight: &Flight) {
    if let Some(transaction) = &execution.connection.transaction {
        let (id, statement) = (transaction.id, transaction.statement);
        let roll_back = || calls::Rollback { transaction: id, statements: statement..=statement, keep_locks: false };
        let calls = transaction
            .known_at()
            .into_iter()
            .map(|shard| execution.connection.core.shard.router().call(shard, roll_back()));
        if let Err(error) = all(calls.collect()).await {
            tracing::warn!(%error, "a load that was given up is waited for");
        }
    }
    // The load has failed for another reason already.
    let _ = flight.at_most(0).await;
}

/// Two loads of the same keys are a deadlock if each comes first on another core, as large ones may (they are kept piece by
/// piece while they come in). The one that was told so has given its
/// keys up; it is a duplicate, as it would be had it come second everywhere, if the other one commits. Inserting the
/// key by itself waits for that.
async fn after_deadlock(execution: &mut Execution<'_>, deadlock: Error, key: Vec<u8>) -> Error {
    let Some(shard) = execution.connection.catalog().tablet_of_key(&key) else { return deadlock };
    execution.connection.begin_statement();
    let (snapshot, patience) = (execution.read_view().snapshot, execution.connection.lock_timeout());
    let transaction = execution.connection.open_transaction();
    transaction.writers.insert(shard);
    let (transaction, statement) = (transaction.id, transaction.statement);
    let writes = vec![Write { key, kind: WriteKind::Insert(Vec::new()) }];
    let request =
        calls::BufferWrites { transaction, snapshot, statement, writes, tables: Vec::new(), lock_timeout: patience };
    let (cancel, core) = (execution.connection.cancel.clone(), execution.connection.core.clone());
    // If it can be written, that is taken back with all else of the statement.
    match cancel.race(core.shard.router().call(shard, request)).await.map_err(|error| execution.connection.named(error))
    {
        Err(error) if error.state() == SqlState::UNIQUE_VIOLATION => match deadlock.row() {
            Some(row) => error.with_row(row),
            None => error,
        },
        _ => deadlock,
    }
}
