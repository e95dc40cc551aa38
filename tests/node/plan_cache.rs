//! The plan cache: sessions share a plan only if each would make the same one. Also the sizes of a session's futures.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    memory::figure,
    partitions::eventually,
    plans::rows,
    repair::metric,
    sql::state,
};
use distdb::coordinator::Session;
use postgres::{Client, error::ErrorPosition, types::Type};

const READ: &str = "SELECT * FROM t WHERE k = 1";

/// A node whose sessions all share one cache, with the table `t`.
fn start(folder: &Folder) -> Node {
    let node = folder.start_with(&["--memory", "64MiB", "--cores", "1"]).unwrap_or_else(|log| panic!("{log}"));
    rows(&mut node.connect(), "CREATE TABLE t (k int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'shared')");
    node
}

fn hits_of(node: &Node, work: impl FnOnce()) -> u64 {
    let before = metric(node, "plan_cache_hits_total");
    work();
    metric(node, "plan_cache_hits_total") - before
}

/// Runs a query until its plan comes from the cache, and gives its rows.
fn cached(node: &Node, client: &mut Client, text: &str) -> Vec<String> {
    eventually("a hit", || hits_of(node, || (0..3).for_each(|_| drop(rows(client, text)))) > 0);
    rows(client, text)
}

#[test]
fn sessions_share_the_plans_of_each_protocol() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let text = "SELECT v FROM t WHERE k = $1";
    let simple = |client: &mut Client| assert_eq!(rows(client, READ), ["1|shared"]);
    let named = |client: &mut Client| assert_eq!(client.query(text, &[&1]).unwrap().len(), 1);
    let unnamed = |client: &mut Client| assert_eq!(client.query_typed(text, &[(&1, Type::INT4)]).unwrap().len(), 1);
    let wider = |client: &mut Client| assert!(client.query_typed(text, &[(&i64::MAX, Type::INT8)]).unwrap().is_empty());
    for ask in [&simple as &dyn Fn(&mut Client), &named, &unnamed, &wider] {
        assert_eq!(hits_of(&node, || (0..5).for_each(|_| ask(&mut node.connect()))), 3);
    }
    let calls = format!("SELECT sum(calls) FROM pg_stat_statements WHERE query = '{text}'");
    assert_eq!(rows(&mut node.connect(), &calls), ["15"]);
}

#[test]
fn a_plan_follows_the_role_the_search_path_and_the_style() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let (mut first, mut second) = (node.connect(), node.connect());
    rows(&mut first, "CREATE ROLE guest; CREATE SCHEMA s; CREATE TABLE s.t AS SELECT 1 k, 'other' v");
    let date = "SELECT extract(month FROM date '01/02/2020'), extract(epoch FROM timestamptz '1970-01-01')::int";
    assert_eq!(cached(&node, &mut first, READ), ["1|shared"]);
    assert_eq!(cached(&node, &mut first, date), ["1|0"]);
    for (setting, text, expected) in [
        ("search_path = s", READ, "1|other"),
        ("datestyle = 'ISO, DMY'", date, "2|0"),
        ("timezone = 'Asia/Tokyo'", date, "1|-32400"),
        ("distdb.row_programs = off", READ, "1|shared"),
    ] {
        rows(&mut second, &format!("RESET ALL; SET {setting}"));
        assert_eq!(hits_of(&node, || assert_eq!(rows(&mut second, text), [expected])), 0, "{setting}");
    }
    for identity in ["ROLE", "SESSION AUTHORIZATION"] {
        rows(&mut second, &format!("RESET ALL; RESET ROLE; SET {identity} guest"));
        (0..3).for_each(|_| assert_eq!(state(&mut second, READ), "42501"));
    }
    rows(&mut first, "GRANT SELECT ON t TO guest");
    assert_eq!(cached(&node, &mut second, READ), ["1|shared"]);
    rows(&mut first, "REVOKE SELECT ON t FROM guest");
    assert_eq!(state(&mut second, READ), "42501");
}

#[test]
fn a_plan_follows_the_database_and_the_login() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut first = node.connect();
    rows(&mut first, "CREATE DATABASE other");
    rows(&mut first, "CREATE ROLE guest");
    let config = || node.door.parse::<postgres::Config>().unwrap();
    cached(&node, &mut first, READ);
    assert_eq!(state(&mut config().dbname("other").connect(postgres::NoTls).unwrap(), READ), "42P01");
    for user in ["ann", "bob"] {
        let mut client = config().user(user).dbname("distdb").connect(postgres::NoTls).unwrap();
        rows(&mut client, "SET ROLE guest");
        assert_eq!(cached(&node, &mut client, "SELECT session_user"), [user]);
    }
}

#[test]
fn a_session_with_its_own_catalog_or_an_old_snapshot_shares_nothing() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let (mut first, mut second) = (node.connect(), node.connect());
    for (change, expected, undo) in [
        ("BEGIN; ALTER TABLE t ADD w int DEFAULT 7", "1|shared|7", "ROLLBACK"),
        ("CREATE TEMP TABLE t AS SELECT 1 k", "1", "DROP TABLE t"),
    ] {
        cached(&node, &mut first, READ);
        rows(&mut second, change);
        assert_eq!(hits_of(&node, || (0..3).for_each(|_| assert_eq!(rows(&mut second, READ), [expected]))), 0);
        rows(&mut second, undo);
        assert_eq!(rows(&mut first, READ), ["1|shared"]);
    }
    // The new index has no entries at the older snapshot.
    rows(&mut second, "BEGIN; TABLE t");
    rows(&mut first, "CREATE UNIQUE INDEX ON t (v)");
    let by_index = "SELECT k FROM t WHERE v = 'shared'";
    cached(&node, &mut first, by_index);
    assert_eq!(hits_of(&node, || assert_eq!(rows(&mut second, by_index), ["1"])), 0);
}

#[test]
fn a_cached_plan_fixes_no_clock_and_no_random_number() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    for text in ["SELECT (timestamp 'now')::text", "SELECT now()::text", "SELECT random()::text"] {
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..4 {
            seen.insert(client.query_one(text, &[]).unwrap().get::<_, String>(0));
            seen.extend(rows(&mut client, text));
        }
        assert_eq!(seen.len(), 8, "{text}");
    }
}

#[test]
fn a_hit_has_the_notices_and_errors_of_a_miss() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let (sender, notices) = std::sync::mpsc::channel();
    let mut config = node.door.parse::<postgres::Config>().unwrap();
    let mut client = config.notice_callback(move |notice| drop(sender.send(notice))).connect(postgres::NoTls).unwrap();
    let text = format!("/* far */ SELECT v AS {} FROM t", "n".repeat(70));
    let ask = |_| drop((rows(&mut client, &text), client.prepare(&text).unwrap()));
    assert_eq!(hits_of(&node, || (0..4).for_each(ask)), 4);
    assert_eq!(notices.try_iter().count(), 8);
    assert_eq!(state(&mut client, "BEGIN; SELECT 1 / 0"), "22012");
    assert_eq!(state(&mut client, &text), "25P02");
    assert_eq!(client.prepare(&text).unwrap_err().code().unwrap().code(), "25P02");
    rows(&mut client, "ROLLBACK");
    let prepared = client.prepare(&text).unwrap();
    rows(&mut client, "ALTER TABLE t DROP v");
    let error = client.query(&prepared, &[]).unwrap_err();
    assert_eq!(error.as_db_error().unwrap().position(), Some(&ErrorPosition::Original(18)));
}

#[test]
fn a_table_that_has_grown_gets_a_new_plan() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    rows(&mut client, "ANALYZE t");
    cached(&node, &mut client, READ);
    cached(&node, &mut client, "SELECT 1");
    // Too few for an automatic ANALYZE, which would empty the whole cache.
    rows(&mut client, "INSERT INTO t SELECT generate_series(2, 20)");
    eventually("a miss", || hits_of(&node, || drop(rows(&mut client, READ))) == 0);
    assert_eq!(hits_of(&node, || drop(rows(&mut client, "SELECT 1"))), 1);
}

#[test]
fn the_cache_evicts_plans_and_leaves_the_statement_memory_alone() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    let mut ask_all =
        |times: usize| (0..1200 * times).for_each(|n| drop(rows(&mut client, &format!("SELECT {}", n / times))));
    assert_eq!(hits_of(&node, || ask_all(3)), 1200);
    assert!(hits_of(&node, || ask_all(1)) <= 1024);
    assert_eq!(figure(&node, "statement_memory_bytes"), 0);
}

#[test]
fn a_cached_plan_follows_the_schema_changes_of_another_node() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let (mut owner, mut reader) = (nodes[0].connect(), nodes[2].connect());
    rows(&mut owner, "CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)");
    assert_eq!(cached(&nodes[2], &mut reader, READ), ["1"]);
    rows(&mut owner, "ALTER TABLE t ADD w int DEFAULT 7");
    assert_eq!(rows(&mut reader, READ), ["1|7"]);
    cached(&nodes[2], &mut reader, READ);
    rows(&mut owner, "DROP TABLE t");
    assert_eq!(state(&mut reader, READ), "42P01");
}

/// The compiler may copy a future whenever it is made, and every connection has room for the largest.
#[test]
fn the_futures_of_a_session_stay_small() {
    fn bytes<F>(_: impl FnOnce(&'static mut Session) -> F) -> usize {
        size_of::<F>()
    }
    let sizes = [
        ("statement", bytes(|session| session.statement("")), 128),
        ("bind", bytes(|session| session.bind("", "", Vec::new())), 512),
        ("prepare", bytes(|session| session.prepare("", "", &[])), 1024),
        ("start_portal", bytes(|session| session.start_portal("")), 4096),
        ("fetch", bytes(|session| session.fetch(0)), 4096),
        ("end_batch", bytes(Session::end_batch), 2048),
    ];
    assert!(sizes.iter().all(|(_, bytes, limit)| bytes <= limit), "{sizes:?}");
}
