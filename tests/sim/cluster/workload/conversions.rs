//! A table that goes through all replication modes while its rows are inserted, updated and deleted. Each of its options keeps
//! acknowledged writes, so every row must end as its client left it. The Raft tables of the other workloads change their
//! replication factors meanwhile, under their own checks.

use super::{Told, Workload, number, read};
use crate::cluster::{HEALED_MAX, client::Client, connection::Failure};
use distdb::base::{join::join_all, sqlstate::SqlState};
use futures_lite::future::zip;
use std::{collections::BTreeMap, rc::Rc, time::Duration};

const SETUP: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS converted (k INT PRIMARY KEY, v INT)",
    "CREATE INDEX IF NOT EXISTS converted_v ON converted (v)",
];
const OPTIONS: [&str; 8] = [
    "replication = 'raft', rf = 3",
    "replication = 'leader', rf = 3, sync_followers = 1",
    "replication = 'multi', rf = 3",
    "replication = 'multi', rf = 3, conflict = 'vector'",
    "replication = 'multi', rf = 3, conflict = 'crdt'",
    "rf = 4",
    "replication = 'raft', partitioning = 'auto'",
    "replication = 'raft', partitioning = 'range', bounds = '{100}'",
];
const RAFT_TABLES: [&str; 5] = ["registers", "lists", "accounts", "events", "generations"];
const PAUSE: Duration = Duration::from_millis(200);

/// For each key, the values that its row may have; `None` is no row.
type Possible = BTreeMap<i64, Vec<Option<i64>>>;

/// Runs until the workload stops, and then checks the table. The first client changes the options.
pub async fn run(workload: Rc<Workload>, [mut operator, writers @ ..]: [Client; 3]) {
    for statement in SETUP {
        read(&mut operator, statement).await;
    }
    let writing = join_all(writers.into_iter().map(|client| Box::pin(write(&workload, client))).collect());
    let (written, ()) = zip(writing, alter(&workload, &mut operator)).await;
    let ending = async {
        while !read(&mut operator, "SELECT job, state FROM system.jobs WHERE job LIKE 'change %'").await.is_empty() {
            workload.env.sleep(PAUSE).await;
        }
        read(&mut operator, "ALTER TABLE converted SET (replication = 'raft')").await;
        read(&mut operator, "SELECT k, v FROM converted").await
    };
    let Some(rows) = workload.env.timeout(2 * HEALED_MAX, ending).await else {
        return workload.trace.violation("a change of replication does not end");
    };
    let rows = BTreeMap::from_iter(rows.iter().map(|row| (number(row, 0), number(row, 1))));
    for (key, possible) in written.into_iter().flatten() {
        let found = rows.get(&key).copied();
        if !possible.contains(&found) {
            workload.trace.violation(format!("row {key} of converted is {found:?}, and not one of {possible:?}"));
        }
    }
}

async fn alter(workload: &Workload, client: &mut Client) {
    while !workload.stopped.get() {
        workload.env.sleep(PAUSE).await;
        client.disconnect();
        let statement = if client.random.one_in(4) {
            let table = RAFT_TABLES[client.random.below(RAFT_TABLES.len() as u64) as usize];
            format!("ALTER TABLE {table} SET (rf = {})", 3 + client.random.below(2))
        } else {
            format!("ALTER TABLE converted SET ({})", OPTIONS[client.random.below(OPTIONS.len() as u64) as usize])
        };
        // A job that waits for a node must not keep the others from starting.
        let _ = client.run("SET statement_timeout = '3s'").await;
        match client.run(&statement).await {
            Ok(_) => workload.trace.count("replication changes", 1),
            Err(Failure::Refused(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why)) => workload.trace.violation(why),
            Err(_) => {}
        }
    }
    client.disconnect();
}

/// A key is left alone after a write with an unknown outcome.
async fn write(workload: &Workload, mut client: Client) -> Possible {
    let (mut possible, mut live) = (Possible::new(), Vec::new());
    while !workload.stopped.get() {
        workload.env.sleep(Duration::from_millis(1 + client.random.below(60))).await;
        if client.random.one_in(10) {
            client.disconnect();
        }
        let value = workload.next();
        let is_new = live.is_empty() || client.random.one_in(2);
        let key = if is_new { value } else { live.swap_remove(client.random.below(live.len() as u64) as usize) };
        let (statement, new) = match is_new {
            true => (format!("INSERT INTO converted VALUES ({key}, {value})"), Some(value)),
            false if client.random.one_in(2) => (format!("DELETE FROM converted WHERE k = {key}"), None),
            false => (format!("UPDATE converted SET v = {value} WHERE k = {key}"), Some(value)),
        };
        let (answer, values) = (client.run(&statement).await, possible.entry(key).or_insert_with(|| vec![None]));
        match Told::of(&answer) {
            // A deposed leader may lack the row. If it is lost, the last read shows that.
            Told::Done if answer.as_ref().is_ok_and(|(_, tag)| tag.ends_with(" 0")) => {}
            Told::Done => *values = vec![new],
            Told::Unknown => values.push(new),
            Told::NotDone => {}
        }
        if matches!(values[..], [Some(_)]) {
            live.push(key);
        }
    }
    possible
}
