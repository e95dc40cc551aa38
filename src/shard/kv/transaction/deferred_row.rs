//! Keeps a row without a key at the coordinator, so that it travels with the prepare if its INSERT was the last statement.
//!
//! | What its call would have done | Why nothing changes |
//! | --- | --- |
//! | Lock the key, and look for a duplicate | The row id is new, and the table has no index |
//! | Hold the table, and check its version | The statement does both on a tablet of the table that this core leads. A table lock needs all tablets, so it waits for this transaction and lets it finish (`txn/fence.rs`). The hold ends only after the row has arrived |
//! | Fail the commit if that hold is lost | The row's tablet checks the fence and the version again |
//! | Show the row to later statements | The session sends it before any other statement |
//! | Delay a partition move | No row is deferred while the catalog shows a move. After any change of the catalog the row is routed again, and sent before the prepare |
//! | Wait no longer than `lock_timeout` or `statement_timeout` | A session with either defers no row |
//! | Fail only its own statement | The transaction has no savepoint, so any error ends it |
//!
//! The row's tablet is a participant already. So one that has answered "not prepared" has lost the transaction, and refuses the row.

use super::{
    Level, Transaction,
    by_core::Groups,
    commit::{combine, commit_writes, dismiss_bystanders, finish_in_background, outcome_unknown, prepare_some},
    route,
    second_phase::leader,
};
use crate::{
    base::{boxed::boxed, ids::TabletId, time::Timestamp, write::Write},
    catalog::{Catalog, Engine, Table},
    error::{Effect, Result},
    rpc::calls,
    txn::{Broken, Expected, TableUse, is_interrupted},
};
use futures_lite::future::zip;
use std::time::Duration;

const ROW_BYTES_MAX: usize = 4 << 10;
/// Longer than a partition stays closed for a move. COMMIT cannot be cancelled, so its wait needs a limit.
const SEND_WAIT_MAX: Duration = Duration::from_secs(15);
/// How often, and how soon again, a row follows its partition or its leader.
const SEND_TRIES_MAX: usize = 10;
const SEND_PAUSE: Duration = Duration::from_millis(20);

/// The row of a transaction's last statement, which no tablet has yet.
pub struct DeferredRow {
    pub(super) statement: u32,
    write: Write,
    table: TableUse,
    tablet: TabletId,
    /// The tablet on which the transaction holds the table, and nothing else.
    holder: TabletId,
    /// The version of the catalog that routed it.
    catalog: u64,
}

impl DeferredRow {
    /// Takes the writes of the running statement, which inserts one row. After false the caller sends them. After true it must call
    /// [`DeferredRow::send`] before it does anything with the transaction but end it.
    pub fn keep(
        transaction: &mut Transaction,
        (catalog, table): (&Catalog, &Table),
        tablet: TabletId,
        writes: &mut Vec<Write>,
    ) -> bool {
        let Some(holder) = hold_table(transaction, (catalog, table), tablet, writes) else { return false };
        transaction.contacted.insert(holder);
        let (statement, table, catalog) = (transaction.statement, TableUse::of(table), catalog.version());
        let row = writes.pop().map(|write| Box::new(DeferredRow { statement, write, table, tablet, holder, catalog }));
        *transaction.deferred.get_mut() = row;
        true
    }

    /// Sends the transaction's deferred row as an ordinary write. After an error the transaction must roll back.
    pub async fn send(transaction: &mut Transaction) -> Result<()> {
        let Some(row) = transaction.deferred.take() else { return Ok(()) };
        for tries in 1.. {
            let Err(error) = row.send_once(transaction).await else { break };
            let may_help = error.is_stale_catalog() || error.has_lost_leader() || is_interrupted(&error);
            if !may_help || tries == SEND_TRIES_MAX {
                return Err(error);
            }
            transaction.undo_statements(transaction.statement..=transaction.statement, false).await?;
            transaction.kv.router().env().sleep(SEND_PAUSE).await;
            if error.is_stale_catalog() {
                transaction.kv.control().refresh_catalog().await?;
            }
        }
        release_table(transaction, row.holder);
        Ok(())
    }

    async fn send_once(&self, transaction: &mut Transaction) -> Result<()> {
        transaction.begin_statement();
        let tablet = route(&transaction.catalog(), &self.write.key)?;
        transaction.contacted.insert(tablet);
        let call = calls::BufferWrites {
            transaction: transaction.id,
            snapshot: Timestamp::MAX,
            statement: transaction.statement,
            writes: vec![self.write.clone()],
            tables: vec![self.table].into(),
            lock_timeout: Some(SEND_WAIT_MAX),
            expected: Expected::Nothing,
        };
        transaction.kv.router().call(tablet, call).await?;
        transaction.participants.insert(tablet);
        Ok(())
    }
}

/// Makes the transaction a writer of the table on a tablet of this core, if deferring the writes is safe and saves a hop.
fn hold_table(
    transaction: &Transaction,
    (catalog, table): (&Catalog, &Table),
    tablet: TabletId,
    writes: &[Write],
) -> Option<TabletId> {
    let (router, [write]) = (transaction.kv.router(), writes) else { return None };
    let own = router.tablets().own();
    let is_possible = table.primary_key.is_none()
        && router.tablets().peek(tablet).is_none()
        // A full memory table refuses the statement.
        && table.engine != Engine::Memory
        && write.value()?.len() <= ROW_BYTES_MAX.min(own.row_bytes_max())
        && transaction.participants.contains(&tablet)
        && transaction.savepoints.is_empty()
        && transaction.table_locks.is_empty()
        && transaction.catalog_change.is_none()
        && transaction.level != Level::Serializable
        && !transaction.relies_on_names
        && !transaction.has_deferred_row()
        && leader(router, tablet).is_some();
    let keyspace = catalog.keyspace(table.keyspace).filter(|keyspace| is_possible && !keyspace.is_changing())?;
    let is_unused = |id: &TabletId| !transaction.contacted.contains(id) && !transaction.participants.contains(id);
    let holder = keyspace.tablets().map(|(id, _)| id).filter(is_unused).find_map(|id| router.tablets().get(id))?;
    let is_held = own.is_broken(Broken::DefersWithoutLock)
        || holder.transactions.hold_table((transaction.id, transaction.statement), TableUse::of(table));
    is_held.then_some(holder.id)
}

/// Ends the hold without a call. If its tablet has another leader by now, it ends with the transaction.
fn release_table(transaction: &mut Transaction, holder: TabletId) {
    let here = transaction.kv.router().tablets().peek(holder).filter(|_| !transaction.participants.contains(&holder));
    if here.is_some_and(|here| here.release_table(transaction.id)) {
        transaction.contacted.remove(&holder);
    }
}

/// Commits a transaction that has a deferred row.
pub(super) async fn commit(transaction: &mut Transaction) -> Result<Timestamp> {
    let (kv, id) = (transaction.kv.clone(), transaction.id);
    let (router, participants) = (kv.router(), Vec::from_iter(transaction.participants.iter().copied()));
    // Participants that share a core save as much by their common call.
    let is_plain = Groups::of(router, &participants).is_none();
    let row = transaction.deferred.get_mut().take_if(|row| is_plain && row.catalog == router.catalog_version());
    let Some(DeferredRow { write, table, tablet, holder, .. }) = row.map(|row| *row) else {
        if let Err(error) = boxed(DeferredRow::send(transaction)).await {
            boxed(transaction.abort()).await;
            return Err(error.with_effect(Effect::NotDone));
        }
        return boxed(commit_writes(transaction)).await;
    };
    let others = Vec::from_iter(participants.iter().copied().filter(|other| *other != tablet));
    let statement = transaction.statement;
    let call = calls::PrepareWithRow { transaction: id, statement, write, table, participants: participants.clone() };
    let (own, rest) = zip(router.call(tablet, call), prepare_some(&kv, id, &others, &participants)).await;
    let committed = combine([own, rest]);
    if !others.is_empty() || committed.is_err() {
        finish_in_background(&kv, id, participants, &committed);
    }
    release_table(transaction, holder);
    dismiss_bystanders(transaction);
    committed.inspect(|at| router.note_commit(*at)).map_err(outcome_unknown)
}
