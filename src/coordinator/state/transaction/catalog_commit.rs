//! The end of a transaction that changed the catalog.
//!
//! It always prepares: between the decision and its being passed on, every core installs the new catalog, so that no core
//! lets a writer in with the old one. If the end is not known, the fences stay until it is: the first core, where the
//! catalog's rows lie, is asked for the catalog as it is once the shards have settled what became of the transaction.

use super::{
    Definition, Transaction,
    commit::{decide, dismiss_bystanders, end_unknown, every_tablet, find_out, prepare, prepare_some},
    table_lock::{check_fences, unfence},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, Catalog, system_tablet},
    coordinator::state::shared::Core,
    env::TaskClass,
    error::{Effect, Result},
    rpc::calls,
    txn::{Decision, ReadView},
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// How long until the first core is asked again.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Commits a transaction that changed the catalog.
pub async fn commit_definition(core: &Rc<Core>, mut transaction: Transaction, definition: Definition) -> Result<()> {
    let id = transaction.id;
    let mut catalog = Catalog::clone(&definition.current);
    catalog.advance();
    let prepared = prepare_catalog(core, &mut transaction, &definition, &catalog).await;
    dismiss_bystanders(core, &transaction);
    let participants: Vec<TabletId> = transaction.writers.iter().copied().collect();
    match prepared {
        Ok(at) => {
            let installed = install(core, &Arc::new(catalog)).await;
            decide(core, id, &participants, Decision::Commit(at), true).await;
            unfence(core, id, None).await;
            installed.map_err(|error| error.with_effect(Effect::Unknown))
        }
        Err(error) => {
            if error.effect() == Effect::NotDone {
                decide(core, id, &participants, Decision::Abort, true).await;
                unfence(core, id, None).await;
            } else {
                find_out(core, id, participants);
                let core = core.clone();
                let env = core.shard.env().clone();
                let settling = async move { settle(&core, id, catalog.version()).await };
                env.spawn(TaskClass::Background, settling).detach();
            }
            Err(end_unknown(error))
        }
    }
}

/// Writes the catalog's rows and prepares everywhere.
async fn prepare_catalog(
    core: &Rc<Core>,
    transaction: &mut Transaction,
    definition: &Definition,
    catalog: &Catalog,
) -> Result<Timestamp> {
    let rows = catalog::differences(Some(&definition.base), catalog)?;
    let kind = |value: Option<Vec<u8>>| value.map_or(WriteKind::Delete, WriteKind::Put);
    let writes: Vec<Write> = rows.into_iter().map(|(key, value)| Write { key, kind: kind(value) }).collect();
    let system = system_tablet(catalog);
    transaction.writers.insert(system);
    core.shard.router().call(system, write(transaction, definition.read_at, writes)).await?;
    if core.shard.router().leaders_can_change() {
        return prepare_guarded(core, transaction, definition, system).await;
    }
    let participants: Vec<TabletId> = transaction.writers.iter().copied().collect();
    prepare(core, transaction.id, &participants).await
}

/// Of the catalog's rows; also tells a tablet of the transaction.
fn write(transaction: &Transaction, snapshot: Timestamp, writes: Vec<Write>) -> calls::BufferWrites {
    let statement = transaction.statement + 1;
    calls::BufferWrites {
        transaction: transaction.id,
        snapshot,
        statement,
        writes,
        tables: Vec::new(),
        lock_timeout: None,
    }
}

/// Prepares such that nobody has written to a table by the old catalog, though leaders lose their fences when others take over.
///
/// The system tablet goes first. Who is elected from then on finds the change under way and lets nobody begin to write before it
/// is decided; who was elected before has lost the fence, which is seen now. Only then does the rest promise, so there must be
/// one.
async fn prepare_guarded(
    core: &Rc<Core>,
    transaction: &mut Transaction,
    definition: &Definition,
    system: TabletId,
) -> Result<Timestamp> {
    let has_rows = transaction.writers.len() > 1;
    if !has_rows && let Some(witness) = every_tablet(core).into_iter().find(|tablet| *tablet != system) {
        transaction.writers.insert(witness);
        core.shard.router().call(witness, write(transaction, definition.read_at, Vec::new())).await?;
    }
    let participants: Vec<TabletId> = transaction.writers.iter().copied().collect();
    let others: Vec<TabletId> = participants.iter().copied().filter(|tablet| *tablet != system).collect();
    let first = prepare_some(core, transaction.id, &[system], &participants).await?;
    check_fences(core, transaction, &definition.base).await?;
    if let Some(&other) = others.first().filter(|_| has_rows) {
        // It proposes a later time than it was read at: who cannot ask the system tablet must find the commit's time elsewhere.
        core.shard.sequencer().shared().observe(first);
        let read = calls::GetMany { view: ReadView::at(first), keys: Vec::new() };
        core.shard.router().call(other, read).await.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(first.max(prepare_some(core, transaction.id, &others, &participants).await?))
}

/// Every core goes on with this catalog.
async fn install(core: &Core, catalog: &Arc<Catalog>) -> Result<()> {
    core.shard.control().install_catalog(catalog).await
}

/// Finds out whether a change that leads to this version of the catalog was committed, and goes on from there.
async fn settle(core: &Rc<Core>, id: TransactionId, version: u64) {
    let catalog = loop {
        match decided_catalog(core, id).await {
            Ok(catalog) => break catalog,
            Err(error) => tracing::warn!(%error, transaction = %id, "whether the catalog has changed is not known yet"),
        }
        core.shard.env().sleep(SETTLE_DELAY).await;
    };
    // Nobody else has changed it: the fence of the catalog is still ours.
    let committed = catalog.version() >= version;
    tracing::info!(transaction = %id, committed, "a change of the catalog is settled");
    if let Err(error) = install(core, &catalog).await {
        tracing::error!(%error, "a core has an old catalog until the next start");
    }
    unfence(core, id, None).await;
}

/// The catalog that holds once a transaction is decided on the first core: reading its rows waits for that.
async fn decided_catalog(core: &Core, id: TransactionId) -> Result<Arc<Catalog>> {
    let system = system_tablet(&core.shard.catalog());
    // If it has not prepared there, it never will.
    core.shard.router().call(system, calls::GetOutcome { transaction: id }).await?;
    core.shard.router().call(system, calls::LoadCatalog).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::{DatabaseId, TableId},
        catalog::Database,
        coordinator::{Coordinator, Metrics},
        kv::Registration,
        observe::metrics::Registry,
        shard::{Shard, tests::together},
    };

    /// The version of the catalog on each of two cores.
    async fn versions(shard: &Shard) -> [u64; 2] {
        let mut versions = [0; 2];
        for (core, version) in shard.router().cores().zip(&mut versions) {
            *version = shard.router().call_core(core, calls::GetStatus).await.unwrap().catalog_version;
        }
        versions
    }

    /// A change of the catalog that has begun, with the fence that keeps others out.
    async fn begin(shard: &Shard, name: &str) -> (Registration, Definition, Catalog) {
        let begun = shard.kv().begin_transaction();
        let fence = calls::LockTable { table: TableId(0), transaction: begun.id() };
        shard.router().call(system_tablet(&shard.catalog()), fence).await.unwrap();
        let base = shard.catalog();
        let mut catalog = Catalog::clone(&base);
        catalog.put_database(Database { id: DatabaseId(77), name: name.into() });
        let (read_at, current) = (shard.sequencer().now(), Arc::new(catalog.clone()));
        catalog.advance();
        (begun, Definition { base, current, read_at }, catalog)
    }

    #[test]
    fn a_change_whose_end_is_not_known_is_settled_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, |shard| async move {
            let Coordinator(core) = Coordinator::new(shard.clone(), Metrics::new(&Registry::new().shard(0)));
            shard.control().start_node().await.unwrap();
            for (prepares, name) in [(true, "new"), (false, "never")] {
                let (begun, definition, catalog) = begin(&shard, name).await;
                let (id, base) = (begun.id(), definition.base.clone());
                if prepares {
                    // Nobody passes the decision on.
                    let mut transaction = Transaction::new(begun, false, 0);
                    prepare_catalog(&core, &mut transaction, &definition, &catalog).await.unwrap();
                    assert_eq!(versions(&shard).await, [base.version(); 2]);
                }
                settle(&core, id, catalog.version()).await;
                let now = if prepares { catalog.version() } else { base.version() };
                assert_eq!(versions(&shard).await, [now; 2]);
                assert_eq!(shard.catalog().database(name).is_some(), prepares);
                // The next one may change it.
                let (next, ..) = begin(&shard, "next").await;
                unfence(&core, next.id(), None).await;
            }
        });
    }

    #[test]
    fn who_waits_for_a_change_sees_it_however_late_its_time_is() {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, |shard| async move {
            let Coordinator(core) = Coordinator::new(shard.clone(), Metrics::new(&Registry::new().shard(0)));
            shard.control().start_node().await.unwrap();
            let (begun, definition, catalog) = begin(&shard, "new").await;
            let (id, participants) = (begun.id(), [system_tablet(&catalog)]);
            let mut transaction = Transaction::new(begun, false, 0);
            prepare_catalog(&core, &mut transaction, &definition, &catalog).await.unwrap();
            let deciding = async {
                // Another participant was asked later.
                let at = shard.sequencer().next();
                decide(&core, id, &participants, Decision::Commit(at), true).await;
            };
            let (seen, ()) = futures_lite::future::zip(decided_catalog(&core, id), deciding).await;
            assert_eq!(seen.unwrap().version(), catalog.version());
            unfence(&core, id, None).await;
        });
    }
}
