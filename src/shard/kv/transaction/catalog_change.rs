//! Committing and rolling back a change of the catalog.
//!
//! Such a commit always has two phases: every core installs the new catalog between the decision and its delivery, so that none
//! admits a writer with the old one. If the outcome is unknown, the table locks stay until the system tablet has resolved it.
//!
//! Oids and storages that a rolled-back change has allocated should not be reused: clients may have seen the oids, and the trees may hold
//! aborted rows of the storages. So the catalog's counters alone are committed before its id slot is released. That needs a majority.

use super::{
    CatalogChange, CatalogLocks, Savepoint, Transaction, all,
    catalog_copy::CatalogCopy,
    commit::{
        decide, dismiss_bystanders, log_undelivered, outcome_unknown, prepare, prepare_some, resolve_in_background,
    },
    table_lock::{CATALOG, check_still_held, unlock},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{TabletId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, Catalog, system_tablet},
    env::TaskClass,
    error::{Effect, Error, Result},
    kv::Kv,
    rpc::calls,
    txn::{Decision, Expected, ReadView},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// How long until the system tablet is asked again.
const RESOLVE_DELAY: Duration = Duration::from_secs(1);
/// How long a commit waits for the commit lock if its caller has not taken it, and so cannot be interrupted.
const COMMIT_LOCK_WAIT: Duration = Duration::from_secs(10);

/// Commits a transaction that changed the catalog.
pub(super) async fn commit(transaction: &mut Transaction) -> Result<()> {
    let env = transaction.kv.router().env().clone();
    let timeout = async {
        env.sleep(COMMIT_LOCK_WAIT).await;
        Error::new(SqlState::LOCK_NOT_AVAILABLE, "another change of the catalog is still being committed")
    };
    let locked = CatalogLocks(transaction).before_commit(None, timeout).await;
    // Without the lock its ids cannot be issued either, so the rollback must not find the change.
    let Some(change) = transaction.catalog_change.take().filter(|_| locked.is_ok()) else {
        transaction.abort().await;
        return locked;
    };
    let committed = commit_locked(transaction, change.into_inner()).await;
    CatalogLocks(transaction).release_layout().await;
    committed
}

async fn commit_locked(transaction: &mut Transaction, change: CatalogChange) -> Result<()> {
    let (kv, id) = (&transaction.kv.clone(), transaction.id);
    let mut catalog = change.current.without_overlay();
    catalog::remove_unused_keyspaces(&change.base, &mut catalog);
    catalog.advance();
    if change.is_exclusive {
        catalog.mark_exclusive();
    }
    let prepared = prepare_catalog(kv, transaction, &change, &catalog).await;
    dismiss_bystanders(transaction);
    let participants: Vec<TabletId> = transaction.participants.iter().copied().collect();
    match prepared {
        Ok(at) => {
            let involved = transaction.table_locks.tablets() | &transaction.participants;
            if has_streams(kv) {
                boxed(advance_clocks(kv, at, &involved)).await;
            }
            let catalog = Arc::new(catalog);
            let installed = kv.control().install_catalog(&catalog, &involved).await;
            decide(kv, id, &participants, Decision::Commit(at), true).await;
            match installed {
                Ok(()) => unlock(kv, id, transaction.table_locks.tablets(), None).await,
                Err(_) => install_and_unlock(kv, id, &catalog, transaction.table_locks.tablets()).await,
            }
            installed.map_err(|error| outcome_unknown(error.with_effect(Effect::Unknown)))
        }
        Err(error) => {
            if error.effect() == Effect::NotDone {
                decide(kv, id, &participants, Decision::Abort, true).await;
                unlock(kv, id, transaction.table_locks.tablets(), None).await;
            } else {
                resolve_in_background(kv, id, participants);
                let (kv, involved) = (kv.clone(), transaction.table_locks.tablets() | &transaction.participants);
                let env = kv.router().env().clone();
                let resolving = async move { resolve(&kv, id, catalog.version(), &involved).await };
                env.spawn(TaskClass::Background, resolving).detach();
            }
            Err(outcome_unknown(error))
        }
    }
}

fn has_streams(kv: &Kv) -> bool {
    kv.router().leaders_can_change() && kv.router().topology().settings.slots.generation().is_some()
}

/// Makes the writes that follow a change commit after it, as a change stream decodes each with the catalog of its timestamp. Many
/// writes ask for no epoch. A leader that this node cannot reach may be reached through another, and a new one begins with an epoch.
async fn advance_clocks(kv: &Kv, at: Timestamp, involved: &BTreeSet<TabletId>) {
    kv.router().note_commit(at);
    // The reads make up for the tablets that this leaves out.
    let _ = kv.control().seals().seal_at(at).await;
    let topology = kv.router().topology();
    let read =
        |tablet: &TabletId| kv.router().call(*tablet, calls::GetMany { view: ReadView::at(at), keys: Vec::new() });
    if let Err(error) = all(involved.iter().filter(|tablet| !topology.is_multi(**tablet)).map(read).collect()).await {
        log_undelivered(&error, format_args!("a leader has not heard the time of a schema change"));
    }
}

/// Writes the catalog's rows and prepares everywhere.
async fn prepare_catalog(
    kv: &Kv,
    transaction: &mut Transaction,
    change: &CatalogChange,
    catalog: &Catalog,
) -> Result<Timestamp> {
    let rows = catalog::differences(Some(&change.base), catalog)?;
    let kind = |value: Option<Vec<u8>>| value.map_or(WriteKind::Delete, WriteKind::Put);
    let mut writes: Vec<Write> = rows.into_iter().map(|(key, value)| Write { key, kind: kind(value) }).collect();
    let retiring = Box::pin(super::retire::writes(kv, &change.base, catalog));
    writes.extend(retiring.await.map_err(|error| error.with_effect(Effect::NotDone))?);
    let system = system_tablet(catalog);
    transaction.participants.insert(system);
    kv.router().call(system, write(transaction, read_at(change)?, writes)).await?;
    if kv.router().leaders_can_change() {
        return prepare_guarded(kv, transaction, change, system).await;
    }
    let participants: Vec<TabletId> = transaction.participants.iter().copied().collect();
    super::serializable::validate(transaction).await?;
    prepare(kv, transaction.id, &participants).await
}

fn read_at(change: &CatalogChange) -> Result<Timestamp> {
    let snapshot = change.read_at.as_ref().ok_or_else(|| Error::internal("the catalog is written without its lock"))?;
    Ok(snapshot.timestamp())
}

/// Of the catalog's rows; also tells a tablet of the transaction.
fn write(transaction: &Transaction, snapshot: Timestamp, writes: Vec<Write>) -> calls::BufferWrites {
    let statement = transaction.statement + 1;
    calls::BufferWrites {
        transaction: transaction.id,
        snapshot,
        statement,
        writes,
        tables: Default::default(),
        lock_timeout: None,
        expected: Expected::Nothing,
    }
}

/// Prepares such that nobody has written to a table by the old catalog, though leaders lose their locks when others take over.
///
/// The system tablet prepares first. A leader that is elected after that finds the change in flight and admits no new writer until
/// it is decided; one that was elected before has lost the lock, which is checked next. Only then do the other participants
/// prepare, so there must be at least one.
async fn prepare_guarded(
    kv: &Kv,
    transaction: &mut Transaction,
    change: &CatalogChange,
    system: TabletId,
) -> Result<Timestamp> {
    let has_rows = transaction.participants.len() > 1;
    if !has_rows
        && let Some(witness) = kv.tablets_for_change(None, &change.base).into_iter().find(|tablet| *tablet != system)
    {
        transaction.participants.insert(witness);
        kv.router().call(witness, write(transaction, read_at(change)?, Vec::new())).await?;
    }
    let participants: Vec<TabletId> = transaction.participants.iter().copied().collect();
    let others: Vec<TabletId> = participants.iter().copied().filter(|tablet| *tablet != system).collect();
    super::serializable::validate(transaction).await?;
    let first = prepare_some(kv, transaction.id, &[system], &participants).await?;
    check_still_held(transaction, &change.base).await?;
    if let Some(&other) = others.first().filter(|_| has_rows) {
        // It proposes a later time than it was read at: a node that cannot ask the system tablet must find the commit's time elsewhere.
        kv.router().tablets().clock().shared().observe(first);
        let read = calls::GetMany { view: ReadView::at(first), keys: Vec::new() };
        kv.router().call(other, read).await.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(first.max(prepare_some(kv, transaction.id, &others, &participants).await?))
}

/// Finds out whether a change that leads to this version of the catalog was committed, and goes on from there.
async fn resolve(kv: &Kv, id: TransactionId, version: u64, involved: &BTreeSet<TabletId>) {
    let catalog = loop {
        match decided_catalog(kv, id).await {
            Ok(catalog) => break catalog,
            Err(error) => tracing::warn!(%error, transaction = %id, "whether the catalog has changed is not known yet"),
        }
        kv.router().env().sleep(RESOLVE_DELAY).await;
    };
    // Nobody else has changed it: the lock of the catalog is still ours.
    let committed = catalog.version() >= version;
    tracing::info!(transaction = %id, committed, "a change of the catalog is resolved");
    if has_streams(kv) && kv.catch_up().await.is_ok() {
        boxed(advance_clocks(kv, kv.router().tablets().clock().now(), involved)).await;
    }
    match kv.control().install_catalog(&catalog, involved).await {
        Ok(()) => unlock(kv, id, involved, None).await,
        Err(_) => install_and_unlock(kv, id, &catalog, involved).await,
    }
}

/// After a failed installation: releases the table locks only on the tablets whose leaders take the catalog now. Any other leader
/// would admit writers by the old one. It keeps the locks until it finds them orphaned and fetches the catalog (`kv/orphans.rs`).
async fn install_and_unlock(kv: &Kv, transaction: TransactionId, catalog: &Arc<Catalog>, tablets: &BTreeSet<TabletId>) {
    let release = |tablet: TabletId| async move {
        kv.router().call(tablet, calls::InstallLeaderCatalog { catalog: catalog.clone() }).await?;
        kv.router().call(tablet, calls::UnlockTable { transaction, only: None }).await
    };
    if let Err(error) = all(tablets.iter().copied().map(release).collect()).await {
        log_undelivered(&error, format_args!("tables stay locked until their leader has the new catalog"));
    }
}

/// The catalog that holds once a transaction is decided on the system tablet: reading its rows waits for that.
async fn decided_catalog(kv: &Kv, id: TransactionId) -> Result<Arc<Catalog>> {
    let system = system_tablet(&kv.router().catalog());
    // If it has not prepared there, it never will.
    kv.router().call(system, calls::GetOutcome { transaction: id }).await?;
    kv.router().call(system, calls::LoadCatalog).await
}

/// Drops all of a transaction's changes of the catalog and releases its locks. Its writes were discarded before.
pub(super) async fn undo(transaction: &mut Transaction) {
    discard_change(transaction).await;
    if !transaction.table_locks.is_empty() {
        transaction.table_locks.release(&transaction.kv, transaction.id, None).await;
    }
}

/// Returns to the catalog of a savepoint and releases the locks taken since. The writes were discarded before.
pub(super) async fn undo_to_savepoint(transaction: &mut Transaction, savepoint: Savepoint) {
    let (Some(saved), Some(copy)) = (&savepoint.catalog_change, &mut transaction.catalog_change) else {
        discard_change(transaction).await;
        return super::table_lock::unlock_since(transaction, savepoint.statement).await;
    };
    let change = copy.get_mut();
    let undone = change.current.clone();
    change.return_to(saved);
    for table in transaction.table_locks.since(savepoint.statement) {
        // A table that the transaction created has no lock on the tablets.
        if change.base.table(table).is_some() || undone.table(table).is_none() {
            unlock(&transaction.kv, transaction.id, transaction.table_locks.tablets(), Some(table)).await;
        }
        transaction.table_locks.remove(table);
    }
}

/// If this future is dropped, the next call does the rest.
async fn discard_change(transaction: &mut Transaction) {
    // A failed commit may have left the commit lock, which the commit of the counters needs.
    if transaction.table_locks.contains(CATALOG) && transaction.catalog_change().is_some_and(|it| it.read_at.is_none())
    {
        boxed(CatalogLocks(transaction).release_commit_lock()).await;
    }
    if transaction.catalog_change.is_some() || transaction.layout_holder.is_some() {
        retire_in_task(transaction);
    }
    transaction.undoing.finish().await;
}

fn retire_in_task(transaction: &mut Transaction) {
    let (kv, copy, holder) =
        (transaction.kv.clone(), transaction.catalog_change.take(), transaction.layout_holder.take());
    let retiring = async move {
        if let Some(copy) = copy {
            retire_ids(&kv, copy).await;
        }
        if let Some(holder) = holder {
            holder.rollback().await;
        }
    };
    transaction.undoing.push(transaction.kv.router().env(), boxed(retiring));
}

/// Commits the counters of a change that is rolled back. The caller's transaction still holds its slot, or the whole catalog.
async fn retire_ids(kv: &Kv, copy: CatalogCopy) {
    let Some(counters) = copy.into_inner().only_counters() else { return };
    if kv.0.is_stopping.get() {
        return;
    }
    let mut transaction = Transaction::begin(kv);
    transaction.catalog_change = Some(CatalogCopy::new(counters));
    if let Err(error) = transaction.commit().await {
        // Nothing stored or cached refers to them.
        tracing::warn!(%error, "the ids of a rolled-back change of the catalog may be given out again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::{DatabaseId, TableId},
        catalog::Database,
        shard::{
            Shard,
            tests::{fence, together},
        },
    };

    /// The version of the catalog on each of two cores.
    async fn versions(shard: &Shard) -> [u64; 2] {
        let mut versions = [0; 2];
        for (core, version) in shard.router().cores().zip(&mut versions) {
            *version = shard.router().call_core(core, calls::GetStatus).await.unwrap().catalog_version;
        }
        versions
    }

    /// A change of the catalog that has transaction, with the lock that keeps others out.
    async fn begin(shard: &Shard, name: &str) -> (Transaction, CatalogChange, Catalog) {
        let transaction = Transaction::begin(shard.kv());
        let lock = fence(TableId(0), transaction.id());
        shard.router().call(system_tablet(&shard.catalog()), lock).await.unwrap();
        let base = shard.catalog();
        let mut catalog = Catalog::clone(&base);
        catalog.put_database(Database::new(DatabaseId(77), name));
        let mut change = CatalogChange::new(base, Some(shard.begin_snapshot()));
        change.current = Arc::new(catalog.clone());
        catalog.advance();
        // These tests end it themselves.
        (Transaction::empty(shard.kv(), transaction.id(), None), change, catalog)
    }

    #[test]
    fn a_change_whose_end_is_not_known_is_settled_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, |shard| async move {
            let kv = shard.kv();
            shard.control().start_node().await.unwrap();
            for (prepares, name) in [(true, "new"), (false, "never")] {
                let (mut transaction, change, catalog) = begin(&shard, name).await;
                let (id, base) = (transaction.id(), change.base.clone());
                if prepares {
                    // Nobody passes the decision on.

                    prepare_catalog(kv, &mut transaction, &change, &catalog).await.unwrap();
                    assert_eq!(versions(&shard).await, [base.version(); 2]);
                }
                resolve(kv, id, catalog.version(), &[TabletId(0)].into()).await;
                let now = if prepares { catalog.version() } else { base.version() };
                assert_eq!(versions(&shard).await, [now; 2]);
                assert_eq!(shard.catalog().database(name).is_some(), prepares);
                // The next one may change it.
                let (next, ..) = begin(&shard, "next").await;
                unlock(kv, next.id(), &[TabletId(0)].into(), None).await;
            }
        });
    }

    #[test]
    fn a_leader_that_has_missed_the_catalog_gets_it_before_its_tables_are_unlocked() {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, |shard| async move {
            shard.control().start_node().await.unwrap();
            let (transaction, change, catalog) = begin(&shard, "new").await;
            let (table, id, tablets) = (TableId(7), transaction.id(), [TabletId(0), TabletId(1)]);
            for tablet in tablets {
                shard.router().call(tablet, fence(table, id)).await.unwrap();
            }
            assert_eq!(versions(&shard).await, [change.base.version(); 2]);

            // One more tablet cannot be reached.
            let (catalog, involved) = (Arc::new(catalog), [TabletId(0), TabletId(1), TabletId(9)].into());
            install_and_unlock(shard.kv(), id, &catalog, &involved).await;
            assert_eq!(versions(&shard).await, [catalog.version(); 2]);
            for tablet in tablets {
                shard.router().call(tablet, calls::DrainWriters { table, transaction: id }).await.unwrap_err();
            }
        });
    }

    #[test]
    fn who_waits_for_a_change_sees_it_however_late_its_time_is() {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, |shard| async move {
            let kv = shard.kv();
            shard.control().start_node().await.unwrap();
            let (mut transaction, change, catalog) = begin(&shard, "new").await;
            let (id, participants) = (transaction.id(), [system_tablet(&catalog)]);

            prepare_catalog(kv, &mut transaction, &change, &catalog).await.unwrap();
            let deciding = async {
                // Another participant was asked later.
                let at = shard.sequencer().next();
                decide(kv, id, &participants, Decision::Commit(at), true).await;
            };
            let (seen, ()) = futures_lite::future::zip(decided_catalog(kv, id), deciding).await;
            assert_eq!(seen.unwrap().version(), catalog.version());
            unlock(kv, id, &[TabletId(0)].into(), None).await;
        });
    }
}
