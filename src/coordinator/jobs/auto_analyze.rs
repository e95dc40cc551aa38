//! Automatic ANALYZE.
//!
//! The first core gathers the statistics of a table anew when enough of its rows have changed (`state/activity/live.rs`): one table at a
//! time, each at most once in [`PAUSE`], in the background class. Tables without statistics are analyzed when the node starts.

use super::analyze::analyze;
use crate::{
    base::{
        hash::HashMap,
        ids::{ShardId, TableId},
    },
    catalog::Table,
    coordinator::{
        execution::{Execution, StatementState},
        state::{
            access::identity::Principal,
            activity::live::report_row_counts,
            connection::{Connection, Startup},
            shared::Core,
        },
    },
    env::TaskClass,
    error::Result,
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
    core.live.start(&catalog);
    let live = core.live.clone();
    core.shard.on_row_counts(Rc::new(move |counts| live.add(counts)));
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

/// Analyzes tables that have changed much. `unknown` have never been analyzed.
async fn keep_statistics(core: Weak<Core>, mut unknown: Vec<TableId>) {
    let mut analyzed: HashMap<TableId, Duration> = HashMap::default();
    loop {
        let Some(here) = core.upgrade().filter(|core| !core.stopping.get()) else { return };
        let (env, live) = (here.shard.env().clone(), here.live.clone());
        let reported = live.reported.wait();
        let catalog = here.shard.catalog();
        let now = env.now();
        let is_due = |table: &&Arc<Table>| unknown.contains(&table.id) || live.is_due(&catalog, table);
        let due: Vec<TableId> = catalog.user_tables().filter(is_due).map(|table| table.id).collect();
        let pauses = |table: &TableId| analyzed.get(table).is_some_and(|at| now < *at + PAUSE);
        let (later, ready): (Vec<TableId>, Vec<TableId>) = due.into_iter().partition(pauses);
        for table in ready {
            unknown.retain(|other| *other != table);
            analyzed.insert(table, env.now());
            if let Err(error) = analyze_in_background(&here, table).await {
                tracing::debug!(%error, %table, "a table was not analyzed; it will be tried again");
            }
        }
        analyzed.retain(|table, _| catalog.table(*table).is_some());
        drop(here);
        match later.is_empty() {
            true => reported.await,
            false => env.sleep(PAUSE / 4).await,
        }
    }
}

async fn analyze_in_background(core: &Rc<Core>, table: TableId) -> Result<()> {
    let catalog = core.shard.catalog();
    let schema = catalog.table(table).and_then(|table| catalog.schema(table.schema));
    let mut databases = catalog.databases();
    let database = schema.and_then(|schema| databases.find(|database| database.id == schema.database));
    let Some(database) = database else { return Ok(()) };
    let startup = Startup { user: "distdb".into(), database: database.name.clone(), ..Startup::default() };
    let mut connection = Connection::open(core.clone(), &Principal::trusted(), startup)?;
    let mut state = StatementState { in_background: true, ..StatementState::default() };
    let mut execution = Execution { connection: &mut connection, state: &mut state };
    let outcome = analyze(&mut execution, &[AnalyzeTable { table, columns: Vec::new() }], false).await;
    if outcome.is_ok() {
        return connection.commit().await;
    }
    connection.roll_back().await;
    outcome
}
