//! Maintenance work that changes the catalog: ANALYZE, and splitting and merging partitions.
//!
//! Each core moves the partitions of the tablets that it leads.

pub mod analyze;
pub mod auto_analyze;
mod auto_placement;
mod balance;
pub mod cancel;
mod catalog_transaction;
mod cleanup;
pub(super) mod core_load;
pub mod defaults;
pub mod home;
pub mod hot_spots;
pub mod load;
pub(super) mod load_splits;
pub mod lost_tablets;
mod meters;
mod migration;
mod multi_migration;
mod outcomes;
pub mod pause;
pub mod placement;
mod postponed;
pub mod replication;
pub mod sizes;
pub mod spread;
mod tablet;
mod temporary;

use super::state::shared::Core;
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, Seat, TabletId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, repartition, replacement},
    cluster::{Change, JobId, Topology},
    env::TaskClass,
    error::{Error, Result},
    tablet::{raft::Turn, transfers::Meter},
    txn::{Span, Transactions},
};
pub(super) use catalog_transaction::CatalogTransaction;
pub use catalog_transaction::{await_catalog_commit, change_metadata};
use migration::Migration;
use std::{
    collections::BTreeSet,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};
use tablet::TabletClient;

/// How often a core looks for work.
pub(super) const POLL: Duration = Duration::from_millis(250);

/// How long until a job that has failed is tried again.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// A long schema change must not keep a job from being tried again.
const CATALOG_LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The obstacle of a job that has not got that lock in time.
const CATALOG_LOCKED: &str = "a schema change is open";

/// Longer than a move keeps a multi-leader keyspace closed.
const REOPEN_AFTER: Duration = Duration::from_secs(4);

/// Starts the partition jobs of a core; they run until it stops. They also call `on_poll`, for jobs that need no timer while idle.
pub fn start_partition_jobs(core: &Rc<Core>, on_poll: impl Fn(&Rc<Core>) + 'static) {
    let env = core.shard.env();
    env.spawn(TaskClass::Background, move_partitions(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, clean_tablets(Rc::downgrade(core), on_poll)).detach();
    env.spawn(TaskClass::Background, replication::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, temporary::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, outcomes::run(Rc::downgrade(core))).detach();
    core.shard.tasks().spawn(TaskClass::Query, crate::kv::history::sampler::run(core.shard.kv().clone()));
    env.spawn(TaskClass::Background, sizes::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, load_splits::run(Rc::downgrade(core))).detach();
    env.spawn(TaskClass::Background, placement::run(Rc::downgrade(core))).detach();
}

pub(super) fn running(core: &Weak<Core>) -> Option<Rc<Core>> {
    core.upgrade().filter(|core| !core.stopping.get())
}

/// The transactions of a tablet that this core leads. The jobs of a multi-leader tablet run on its oldest replica.
fn led_here(core: &Core, tablet: TabletId) -> Option<Transactions> {
    let (router, transactions) = (core.shard.router(), core.shard.tablets().peek(tablet)?);
    let (topology, own) = (router.topology(), Seat { node: router.node(), core: router.core() });
    let is_oldest = || topology.established(tablet).first().is_some_and(|oldest| oldest.seat == own);
    (!topology.is_multi(tablet) || is_oldest()).then_some(transactions)
}

/// A task of its own, so that a long copy does not keep the writers of another tablet waiting.
async fn clean_tablets(core: Weak<Core>, on_poll: impl Fn(&Rc<Core>)) {
    let mut turn = Turn::default();
    while let Some(core) = running(&core) {
        on_poll(&core);
        for tablet in core.shard.tablets().due(&mut turn) {
            let Some(cached) = led_here(&core, tablet).map(|led| led.ownership_now()) else { continue };
            let client = TabletClient { core: &core, tablet };
            let cleaned = match (client.unreconciled_rebuild(cached.as_deref()), cached) {
                (Some(rebuilt), _) => boxed(client.reconcile(rebuilt)).await,
                (None, Some(cached)) => cleanup::clean(client, &cached).await,
                (None, None) => continue,
            };
            if let Err(error) = cleaned {
                tracing::debug!(%tablet, %error, "the remains of a partition move stay for now");
            }
        }
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(2 * POLL).await;
    }
}

async fn move_partitions(core: Weak<Core>) {
    let (mut moves, mut version, mut closed_since) = (BTreeSet::new(), None, None);
    let (mut meters, mut postponed) = (meters::Meters::default(), postponed::Postponed::default());
    while let Some(core) = running(&core) {
        let mut outcome = resize_tablets(&core).await;
        let catalog = core.shard.catalog();
        if version.replace(catalog.version()) != Some(catalog.version()) {
            moves = repartition::pending_moves(&catalog);
            moves.retain(|(keyspace, ..)| !replacement::is_copied_from(&catalog, *keyspace));
        }
        outcome = outcome.and(reopen_multi(&core, &mut closed_since).await);
        meters.follow(&core, &moves).await;
        postponed.retain(|own| moves.contains(own));
        for &(keyspace, source, target) in &moves {
            // A multi-leader replica has one fence for each keyspace, so its moves take turns.
            let is_first = || moves.iter().find(|(own, ..)| *own == keyspace) == Some(&(keyspace, source, target));
            if core.shard.control().topology().is_multi(source) && !is_first() {
                continue;
            }
            let (own, env) = ((keyspace, source, target), core.shard.env());
            let Some(mut attempts) = postponed.take_due(own, env.now()) else { continue };
            let Some(meter) = meters.take(own) else { continue };
            let moved = migrate(&core, keyspace, source, target, &meter, &mut attempts).await;
            match moved.inspect_err(|error| note_failure(&core, JobId::Rows(keyspace, source, target), error)) {
                Err(error) if pause::has_given_way(&error) => postponed.put(own, attempts, env.now()),
                moved => outcome = outcome.and(moved),
            }
        }
        let pause = outcome.map_or_else(|error| retry_after(&core, &error), |()| POLL);
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(pause).await;
    }
}

/// Shows the error of an attempt as the job's obstacle, unless the job has only lost a race.
fn note_failure(core: &Core, job: JobId, error: &Error) {
    let note = |cause: &str| core.shard.tablets().transfers().note_obstacle(core.shard.env(), job, cause);
    if error.state() == SqlState::LOCK_NOT_AVAILABLE {
        note(CATALOG_LOCKED);
        note_obstacle_of_moves(core, CATALOG_LOCKED);
    } else if error.message() != tablet::changed().message() {
        note(error.message());
    }
}

/// A core makes one move at a time, so what one waits for holds up all.
fn note_obstacle_of_moves(core: &Core, cause: &str) {
    for (keyspace, source, target) in repartition::pending_moves(&core.shard.catalog()) {
        if led_here(core, source).is_some() {
            let job = JobId::Rows(keyspace, source, target);
            core.shard.tablets().transfers().note_obstacle(core.shard.env(), job, cause);
        }
    }
}

/// Commits a new version of the catalog for multi-leader replicas that were closed by a move whose core has died.
async fn reopen_multi(core: &Rc<Core>, closed_since: &mut Option<Duration>) -> Result<()> {
    let (is_closed, now) =
        (|| core.shard.tablets().multi().is_waiting_for(&core.shard.catalog()), core.shard.env().now());
    *closed_since = is_closed().then(|| closed_since.unwrap_or(now));
    if closed_since.is_some_and(|since| now >= since + REOPEN_AFTER) {
        core.shard.control().refresh_catalog().await?;
        if is_closed() {
            change_catalog(core, |_| Ok(())).await?;
        }
    }
    Ok(())
}

/// The pause after a failure. It varies, so that two jobs that collide do not do so for ever.
pub(super) fn retry_after(core: &Core, error: &Error) -> Duration {
    if !core.stopping.get() && !error.is_retryable() {
        tracing::warn!(%error, "a partition job has failed and will be tried again");
    }
    RETRY / 100 * (25 + (core.shard.env().random_u64() % 100) as u32)
}

/// Moves the partitions of a keyspace that are to go from one tablet to another, if this core leads the first.
async fn migrate(
    core: &Rc<Core>,
    keyspace: KeyspaceId,
    source: TabletId,
    target: TabletId,
    meter: &Meter,
    attempts: &mut postponed::Attempts,
) -> Result<()> {
    let Some(transactions) = led_here(core, source) else { return Ok(()) };
    core.shard.control().refresh_catalog().await?;
    let moving = core.shard.catalog().keyspace(keyspace).map(|keyspace| keyspace.moving(source, target));
    let Some(positions) = moving.filter(|positions| !positions.is_empty()) else { return Ok(()) };
    let span = Span { keyspace, positions };
    if core.shard.control().topology().is_multi(source) {
        // The token of an attempt must be above those of other nodes before it.
        core.shard.control().catch_up().await?;
        boxed(multi_migration::MultiMigration::new(core, span, [source, target], transactions, meter).run()).await?;
    } else {
        let [from, to] = [source, target].map(|tablet| TabletClient { core, tablet });
        Migration { core, span, source: from, target: to, meter, gave_way_at: attempts.since }.run(attempts).await?;
    }
    tracing::info!(%keyspace, %source, %target, "partitions have moved to another tablet");
    Ok(())
}

/// Whether the core's catalog no longer has a move, as after a cancellation.
fn is_withdrawn(core: &Core, span: &Span, source: TabletId, target: TabletId) -> bool {
    core.shard.catalog().keyspace(span.keyspace).is_none_or(|it| !it.moving(source, target).covers(&span.positions))
}

/// Turns the topology's splits and merges of whole tablets into partition moves, and reports their end.
async fn resize_tablets(core: &Rc<Core>) -> Result<()> {
    let topology = core.shard.control().topology();
    for (&id, tablet) in &topology.tablets {
        let (source, target, other) = match (tablet.filled_from, tablet.emptied_into) {
            (Some(from), _) => (from, id, from),
            (_, Some(into)) => (id, into, into),
            (None, None) => continue,
        };
        if led_here(core, source).is_none() {
            continue;
        }
        let plan = if source == id { repartition::empty_tablet } else { repartition::halve_tablet };
        core.shard.control().refresh_catalog().await?;
        // A cancellation holds the catalog's lock, but this core may not have its topology yet.
        let is_running = |latest: Arc<Topology>| {
            let state = latest.tablets.get(&id).map(|it| (it.filled_from, it.emptied_into));
            state == Some((tablet.filled_from, tablet.emptied_into))
        };
        if !plan(&core.shard.catalog(), source, target).is_empty() {
            let job = if source == id { JobId::Merge(id) } else { JobId::Split(id) };
            let locked = CatalogTransaction::begin(core, CATALOG_LOCK_TIMEOUT).await;
            let mut transaction = locked.inspect_err(|error| note_failure(core, job, error))?;
            if !is_running(cancel::latest_topology(core).await?) {
                transaction.rollback().await;
                continue;
            }
            let catalog = transaction.catalog_mut()?;
            plan(catalog, source, target).into_iter().for_each(|keyspace| catalog.put_keyspace(keyspace));
            transaction.commit().await?;
        } else if !repartition::pending_moves(&core.shard.catalog()).iter().any(|(_, from, _)| *from == source)
            && is_running(cancel::latest_topology(core).await?)
        {
            core.shard.control().change_topology(Change::Reshaped { tablet: id, other }).await?;
        }
    }
    Ok(())
}

/// Changes the catalog in a transaction of its own; an error changes nothing.
pub async fn change_catalog<T>(core: &Rc<Core>, change: impl FnOnce(&mut Catalog) -> Result<T>) -> Result<T> {
    let mut transaction = CatalogTransaction::begin(core, CATALOG_LOCK_TIMEOUT).await?;
    match transaction.catalog_mut().and_then(change) {
        Ok(outcome) => transaction.commit().await.map(|()| outcome),
        Err(error) => {
            transaction.rollback().await;
            Err(error)
        }
    }
}
