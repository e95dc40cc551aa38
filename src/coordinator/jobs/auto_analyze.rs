//! Automatic ANALYZE.
//!
//! The first core gathers the statistics of a table anew when enough of its rows have changed (`state/activity/live.rs`): one table at a
//! time, each at most once in [`PAUSE`], in the background class. Tables without statistics are analyzed when the node starts.
//!
//! ANALYZE reads all rows, so a tenth more rows can cost as much to analyze as to insert. Tables whose statistics are still about right
//! therefore take turns, with a rest after each.

use super::analyze::analyze;
use crate::{
    base::{
        hash::{HashMap, HashSet},
        ids::{ShardId, TableId},
    },
    catalog::{Catalog, Table},
    coordinator::{
        execution::{Execution, StatementState},
        state::{
            access::identity::Principal,
            activity::live::{is_large_change, report_row_counts},
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    env::TaskClass,
    error::Result,
    kv::CatalogLocks,
    sql::utility::AnalyzeTable,
};
use std::{
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

/// Starts counting the rows written on this core, and on the first core the automatic ANALYZE.
pub fn start_auto_analyze(core: &Rc<Core>) {
    let catalog = core.shard.catalog();
    core.live.start(&catalog, core.shard.tablets().local_id().is_none());
    let receiver = Rc::downgrade(core);
    core.shard.on_row_counts(Rc::new(move |counts| {
        if let Some(core) = receiver.upgrade() {
            core.live.add(&core.shard.catalog(), counts);
        }
    }));
    let env = core.shard.env();
    env.spawn(TaskClass::Background, report_row_counts(Rc::downgrade(core))).detach();
    if core.shard.id() == ShardId(0) {
        let unknown = catalog.user_tables().filter(|table| catalog.statistics(table).is_none());
        let unknown = unknown.map(|table| table.id).collect();
        env.spawn(TaskClass::Background, keep_statistics(Rc::downgrade(core), unknown)).detach();
    }
}

/// Between two times that the same table is analyzed.
const PAUSE: Duration = Duration::from_secs(60);
/// The rest after a routine refresh, as a multiple of its duration. It is at most [`PAUSE`].
const REST_FACTOR: u32 = 30;
/// The longest pause before a retry.
const RETRY_PAUSE_MAX: Duration = Duration::from_mins(32);

/// The tables whose last attempt has stored no statistics. They are tried again whatever their counts say, because a client's ANALYZE
/// may have reset those. An attempt can take ten seconds to fail, so the pause doubles.
#[derive(Default)]
pub struct Retries(HashMap<TableId, Retry>);

struct Retry {
    failed_at: Duration,
    pause: Duration,
}

impl Retries {
    pub fn note_failure(&mut self, table: TableId, now: Duration) {
        let pause = self.0.get(&table).map_or(PAUSE, |last| (2 * last.pause).min(RETRY_PAUSE_MAX));
        self.0.insert(table, Retry { failed_at: now, pause });
    }

    pub fn is_due(&self, table: TableId, now: Duration) -> bool {
        self.0.get(&table).is_some_and(|last| now >= last.failed_at + last.pause)
    }
}

/// Analyzes tables that have changed much. `unknown` have never been analyzed.
async fn keep_statistics(core: Weak<Core>, mut unknown: HashSet<TableId>) {
    let mut analyzed: HashMap<TableId, Duration> = HashMap::default();
    let mut due_since: HashMap<(TableId, Option<u64>), Duration> = HashMap::default();
    let (mut rested_at, mut retries) = (Duration::ZERO, Retries::default());
    loop {
        let Some(here) = core.upgrade().filter(|core| !core.stopping.get()) else { return };
        let (env, live) = (here.shard.env().clone(), here.live.clone());
        let reported = live.reported.wait();
        let catalog = here.shard.catalog();
        let now = env.now();
        let is_pending = |table: TableId| unknown.contains(&table) || retries.is_due(table, now);
        let is_due = |table: &&Arc<Table>| is_pending(table.id) || live.is_due(&catalog, table);
        let due: Vec<TableId> = catalog.user_tables().filter(is_due).map(|table| table.id).collect();
        let key = |id: TableId| (id, catalog.table(id).and_then(|it| catalog.statistics(it)).map(|it| it.version));
        due_since = due.iter().map(|id| (key(*id), due_since.get(&key(*id)).copied().unwrap_or(now))).collect();
        let delay = delay_of_node(&here);
        let pauses = |table: &TableId| {
            analyzed.get(table).is_some_and(|at| now < *at + PAUSE)
                || !is_pending(*table) && due_since.get(&key(*table)).is_some_and(|at| now < *at + delay)
        };
        let (later, mut ready): (Vec<TableId>, Vec<TableId>) = due.into_iter().partition(pauses);
        // Those that have waited longest go first, so that none starves. Retries go last.
        ready.sort_by_key(|table| (retries.0.contains_key(table), analyzed.get(table).copied()));
        let is_routine = |id: TableId| catalog.table(id).is_some_and(|it| !live.is_unlike_statistics(&catalog, it));
        let ready = Vec::from_iter(ready.into_iter().map(|table| (table, is_routine(table))));
        let (mut is_resting, mut has_failed) = (false, false);
        for (table, is_routine) in ready {
            let began = env.now();
            if is_routine && (is_resting || began < rested_at) {
                is_resting = true;
                continue;
            }
            unknown.remove(&table);
            analyzed.insert(table, began);
            has_failed = !analyze_in_background(&here, table).await;
            if is_routine {
                rested_at = env.now() + (env.now().saturating_sub(began) * REST_FACTOR).min(PAUSE);
            }
            if has_failed {
                // Tables that have become due meanwhile must not wait for all other failures.
                retries.note_failure(table, env.now());
                break;
            }
            retries.0.remove(&table);
        }
        analyzed.retain(|table, _| catalog.table(*table).is_some());
        retries.0.retain(|table, _| catalog.table(*table).is_some());
        drop(here);
        match later.is_empty() {
            _ if has_failed => env.yield_if_needed().await,
            _ if is_resting => _ = env.timeout(rested_at.saturating_sub(env.now()), reported).await,
            true if retries.0.is_empty() => reported.await,
            true => _ = env.timeout(PAUSE / 4, reported).await,
            false => env.sleep(PAUSE / 4).await,
        }
    }
}

/// All nodes hear the same counts. The first analyzes at once, and the others only if it has not, as after its restart.
fn delay_of_node(core: &Core) -> Duration {
    let (control, own) = (core.shard.control(), core.shard.router().node());
    let before = control.topology().members.keys().filter(|node| **node < own && !control.misses(**node)).count();
    2 * PAUSE * before as u32
}

/// A client's ANALYZE may commit while this one runs. If the two disagree, either may have the older snapshot, so it samples once more.
/// False if it has stored no statistics.
async fn analyze_in_background(core: &Rc<Core>, table: TableId) -> bool {
    let outcome = match analyze_once(core, table).await {
        Ok(false) => analyze_once(core, table).await,
        outcome => outcome,
    };
    outcome.unwrap_or_else(|error| {
        tracing::debug!(%error, %table, "a table was not analyzed; it will be tried again");
        false
    })
}

/// Whether the committed statistics of a table have changed since `before`, and differ much from those that a transaction has stored.
fn is_contradicted(table: TableId, [before, committed, stored]: [&Catalog; 3]) -> bool {
    let [before, committed, stored] = [before, committed, stored].map(|it| it.statistics(it.table(table)?));
    committed.zip(stored).is_some_and(|(committed, stored)| {
        // Concurrent transactions give their statistics the same version.
        before.is_none_or(|it| (it.version, it.gathered_micros) != (committed.version, committed.gathered_micros))
            && is_large_change((stored.rows - committed.rows).abs(), committed.rows)
    })
}

/// False if it has discarded its result.
async fn analyze_once(core: &Rc<Core>, table: TableId) -> Result<bool> {
    let catalog = core.shard.catalog();
    let schema = catalog.table(table).and_then(|table| catalog.schema(table.schema));
    let mut databases = catalog.databases();
    let database = schema.and_then(|schema| databases.find(|database| database.id == schema.database));
    let Some(database) = database else { return Ok(true) };
    let startup = Startup { user: "distdb".into(), database: database.name.clone(), ..Startup::default() };
    let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
    let mut state = StatementState { in_background: true, ..StatementState::default() };
    let mut execution = Execution { connection: &mut connection, state: &mut state };
    let mut outcome = analyze(&mut execution, &[AnalyzeTable { table, columns: Vec::new() }], false).await;
    if outcome.is_ok() && connection.catalog_change().is_some() {
        // The commit lock keeps other statistics from committing between the comparison and this commit.
        let cancel = connection.cancel.clone();
        outcome = CatalogLocks(&mut connection.open_transaction().kv).before_commit(None, cancel.requested()).await;
    }
    let change = connection.catalog_change();
    let is_discarded = change.is_some_and(|change| is_contradicted(table, [&catalog, &change.base, &change.current]));
    if outcome.is_ok() && !is_discarded {
        return connection.commit().await.map(|()| true);
    }
    connection.roll_back().await;
    outcome.map(|()| false)
}
