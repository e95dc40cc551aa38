//! The statistics views show the sessions, locks and statements of all nodes, and stop a session of any.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    sql::{rows, state},
};
use postgres::Client;
use std::{
    thread::{sleep, spawn},
    time::{Duration, Instant},
};

fn value(client: &mut Client, text: &str) -> String {
    rows(client, text).concat().join("|")
}

fn wait_for(client: &mut Client, text: &str, expected: &str) {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        let found = value(client, text);
        if found == expected {
            return;
        }
        assert!(Instant::now() < until, "{text} gives {found}, not {expected}");
        sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_node_shows_its_activity() {
    let folder = Folder::hashed();
    let node = folder.start();
    check([&node, &node, &node]);
}

#[test]
fn any_node_shows_the_activity_of_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check([&nodes[0], &nodes[1], &nodes[2]]);
}

fn check(nodes: [&Node; 3]) {
    let mut watcher = nodes[0].connect();
    watcher
        .batch_execute("CREATE TABLE watched (id int PRIMARY KEY, n int); INSERT INTO watched VALUES (1, 0)")
        .unwrap();
    waits_are_shown_and_stopped(&mut watcher, nodes);
    a_table_lock_that_waits_for_a_writer_is_shown(&mut watcher, nodes);
    statements_are_added_up(&mut watcher, nodes);
    secrets_are_hidden(&mut watcher, nodes);
}

fn waits_are_shown_and_stopped(watcher: &mut Client, nodes: [&Node; 3]) {
    let (mut holder, mut waiter) = (nodes[1].connect(), nodes[2].connect());
    let [holds, waits] = [&mut holder, &mut waiter].map(|client| value(client, "SELECT pg_backend_pid()"));
    holder.batch_execute("SET application_name = holder; BEGIN; UPDATE watched SET n = 1 WHERE id = 1").unwrap();
    let shown = format!("SELECT application_name, state, query FROM pg_stat_activity WHERE pid = {holds}");
    assert_eq!(value(watcher, &shown), "holder|idle in transaction|UPDATE watched SET n = 1 WHERE id = 1");

    let waiting = spawn(move || state(&mut waiter, "UPDATE watched SET n = 2 WHERE id = 1"));
    let blocked =
        format!("SELECT state, wait_event_type, pg_blocking_pids(pid) FROM pg_stat_activity WHERE pid = {waits}");
    wait_for(watcher, &blocked, &format!("active|Lock|{{{holds}}}"));
    assert_eq!(
        value(watcher, "SELECT pid, relation::regclass FROM pg_locks WHERE NOT granted"),
        format!("{waits}|watched")
    );
    let listed: serde_json::Value = serde_json::from_str(&nodes[0].http("GET", "/activity?limit=1").1).unwrap();
    assert_eq!(listed["sessions"][0]["blocked_by"].to_string(), format!("[{holds}]"));
    assert_eq!(value(watcher, &format!("SELECT pg_cancel_backend({waits})")), "t");
    assert_eq!(waiting.join().unwrap(), "57014");

    assert_eq!(state(&mut holder, "SELECT 1 / 0"), "22012");
    let holder_state = format!("SELECT state FROM pg_stat_activity WHERE pid = {holds}");
    assert_eq!(value(watcher, &holder_state), "idle in transaction (aborted)");
    let terminate = format!("/actions/terminate_session?pid={holds}");
    assert!(nodes[0].http("POST", &terminate).0.contains("200"));
    wait_for(watcher, &holder_state, "");
    assert!(holder.simple_query("ROLLBACK").is_err());
    assert!(nodes[0].http("POST", &terminate).0.contains("404"));
}

fn a_table_lock_that_waits_for_a_writer_is_shown(watcher: &mut Client, nodes: [&Node; 3]) {
    for (mode, name) in [("SHARE", "ShareLock"), ("ACCESS EXCLUSIVE", "AccessExclusiveLock")] {
        let (mut writer, mut locker) = (nodes[1].connect(), nodes[2].connect());
        let pid = value(&mut locker, "SELECT pg_backend_pid()");
        let shown = format!("SELECT mode, granted FROM pg_locks WHERE pid = {pid} AND relation = 'watched'::regclass");
        writer.batch_execute("BEGIN; UPDATE watched SET n = 1 WHERE id = 1").unwrap();
        let locking =
            spawn(move || locker.batch_execute(&format!("BEGIN; LOCK watched IN {mode} MODE")).map(|()| locker));
        wait_for(watcher, &shown, &format!("{name}|f"));
        wait_for(watcher, &format!("SELECT wait_event FROM pg_stat_activity WHERE pid = {pid}"), "relation");
        writer.batch_execute("ROLLBACK").unwrap();
        let mut locker = locking.join().unwrap().unwrap();
        wait_for(watcher, &shown, &format!("{name}|t"));
        locker.batch_execute("ROLLBACK").unwrap();
    }
}

fn statements_are_added_up(watcher: &mut Client, nodes: [&Node; 3]) {
    watcher.batch_execute("SELECT pg_stat_statements_reset(), pg_stat_reset()").unwrap();
    for (id, node) in (2..).zip(nodes) {
        let mut client = node.connect();
        client.batch_execute(&format!("INSERT INTO watched VALUES ({id}, -{id})")).unwrap();
        let read = client.prepare("SELECT n FROM watched WHERE id = $1").unwrap();
        (0..10).for_each(|_| assert_eq!(client.query(&read, &[&id]).unwrap().len(), 1));
    }
    let counted = "SELECT query, calls, rows FROM pg_stat_statements WHERE query ~ 'watched' ORDER BY 1";
    assert_eq!(
        value(watcher, counted),
        "INSERT INTO watched VALUES ($1, $2)|3|3|SELECT n FROM watched WHERE id = $1|30|30"
    );
    let of_table = "SELECT seq_scan, idx_scan, n_tup_ins, n_tup_del FROM pg_stat_user_tables WHERE relname = 'watched'";
    assert_eq!(value(watcher, of_table), "0|30|3|0");
    assert_eq!(
        value(watcher, "SELECT xact_commit >= 33 FROM pg_stat_database WHERE datname = current_database()"),
        "t"
    );
}

fn secrets_are_hidden(watcher: &mut Client, nodes: [&Node; 3]) {
    let mut other = nodes[1].connect();
    let process = value(&mut other, "SELECT pg_backend_pid()");
    other.batch_execute("CREATE ROLE guest PASSWORD 'open sesame'").unwrap();
    let text = format!("SELECT query FROM pg_stat_activity WHERE pid = {process}");
    assert_eq!(value(watcher, &text), "CREATE ROLE guest PASSWORD '********'");
    assert_eq!(
        value(watcher, "SELECT query FROM pg_stat_statements WHERE query ~ 'guest'"),
        "CREATE ROLE guest PASSWORD $1"
    );
    watcher.batch_execute("SET ROLE guest").unwrap();
    assert_eq!(value(watcher, &text), "<insufficient privilege>");
    assert_eq!(value(watcher, "SELECT count(*) FROM pg_stat_statements WHERE query ~ 'watched'"), "0");
    for role in ["pg_read_all_stats", "pg_monitor"] {
        let script = format!("RESET ROLE; CREATE ROLE in_{role} IN ROLE {role}; SET ROLE in_{role}");
        watcher.batch_execute(&script).unwrap();
        assert_eq!(value(watcher, &text), "CREATE ROLE guest PASSWORD '********'");
        assert_eq!(value(watcher, "SELECT count(*) FROM pg_stat_statements WHERE query ~ '^CREATE ROLE guest'"), "1");
    }
    assert_eq!(state(watcher, &format!("SELECT pg_terminate_backend({process})")), "42501");
    assert_eq!(state(watcher, "SELECT pg_stat_statements_reset()"), "42501");
}
