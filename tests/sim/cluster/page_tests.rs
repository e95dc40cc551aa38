//! Read programs for pages and indexes: what they cost, and that they read one snapshot and are checked like other reads.

use super::{
    Adjust, Plan,
    cost::{Meter, Shape, with_meter, with_meter_of},
    statement_tests::ask,
    tests::plan,
    workload::number,
};
use distdb::{
    base::sqlstate::SqlState, coordinator::Fetch, env::sim::NetworkFaults, node::client::run_script, txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::Cell, rc::Rc, time::Duration};

const TWO_CORES: Shape = Shape::Single { cores: 2 };
const THREE_NODES: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const TABLES: [&str; 7] = [
    "CREATE TABLE users (id INT PRIMARY KEY, v BIGINT, code INT UNIQUE, team INT)",
    "CREATE INDEX ON users (team)",
    "CREATE TABLE posts (id INT PRIMARY KEY, author INT, v BIGINT)",
    "INSERT INTO users SELECT g, 0, g, g / 5 FROM generate_series(0, 599) g",
    "INSERT INTO posts SELECT g, g, 0 FROM generate_series(0, 599) g",
    "ANALYZE users",
    "ANALYZE posts",
];
const PAGE: &str = "SELECT id FROM posts WHERE id >= 7 ORDER BY id LIMIT 20";
const JOIN: &str = "SELECT p.v, u.v FROM posts p JOIN users u ON u.id = p.author ORDER BY p.id LIMIT 5";
const BY_INDEX: &str = "SELECT v, v FROM users WHERE team = 0";
const BY_UNIQUE: &str = "SELECT p.v, u.v FROM users u JOIN posts p ON p.id = u.team + 1 WHERE u.code = 3";

#[test]
fn a_page_takes_one_call_to_each_core_and_a_join_one_more() {
    with_meter(TWO_CORES, |meter| async move {
        meter.setup(&TABLES).await;
        let mut session = meter.session(0, 0);
        let mut cost = async |text: &str| {
            let cost = meter.statements(&mut session, 20, |_| text.to_owned()).await;
            (cost.core_messages.round(), cost.fragments.round())
        };
        assert_eq!(cost(PAGE).await, (2.0, 2.0));
        assert_eq!(cost(JOIN).await, (4.0, 2.0));
        assert_eq!(cost(BY_INDEX).await, (2.0, 2.0));
        assert_eq!(cost(BY_UNIQUE).await.1, 0.0);
        // The controls: with a computed limit they take the general path.
        let computed = "LIMIT pg_backend_pid() * 0 +";
        assert!(cost(&PAGE.replace("LIMIT", computed)).await.0 > 2.0);
        assert!(cost(&JOIN.replace("LIMIT", computed)).await.1 > 2.0);
    });
}

/// Queries that take turns, each with the number of its rows.
type Queries = &'static [(&'static str, usize)];

/// How many results of a query are stale or torn while both tables change together. Not every schedule has a commit between the
/// two reads of a page.
fn wrong_pages(shape: Shape, adjust: Adjust, queries: Queries) -> u32 {
    (1..=6).map(|seed| wrong_pages_of(Plan { adjust, ..plan(seed) }, shape, queries, 0)).sum()
}

fn wrong_pages_of(plan: Plan, shape: Shape, queries: Queries, delayed: u32) -> u32 {
    let wrong = Rc::new(Cell::new(0));
    let count = wrong.clone();
    with_meter_of(plan, shape, move |meter| async move {
        meter.setup(&TABLES).await;
        if delayed > 0 {
            let faults = NetworkFaults { delayed, delay_max: Duration::from_millis(15), ..NetworkFaults::default() };
            meter.scenario.machines.simulation.set_network_faults(faults);
        }
        let (acknowledged, is_done, env) = (Cell::new(0), Cell::new(false), &meter.scenario.env);
        let write = async {
            let mut session = meter.session(0, 0);
            let change = |table: &str| format!("UPDATE {table} SET v = v + 1 WHERE id < 5;");
            for round in 1..=40 {
                ask(&mut session, &(change("posts") + &change("users"))).await.unwrap();
                acknowledged.set(i64::from(round));
                env.sleep(Duration::from_micros(25) * round).await;
            }
            is_done.set(true);
        };
        let read = async {
            let mut session = meter.session(meter.scenario.machines.all.len() - 1, 0);
            for (query, expected) in queries.iter().cycle().take_while(|_| !is_done.get()) {
                let least = acknowledged.get();
                let (rows, _) = run_script(&mut session, query).await.unwrap();
                let seen: Vec<i64> = rows.iter().flat_map(|row| [number(row, 0), number(row, 1)]).collect();
                let is_right = rows.len() == *expected && seen.iter().all(|value| *value == seen[0] && *value >= least);
                count.update(|count| count + u32::from(!is_right));
                env.sleep(Duration::from_micros(50)).await;
            }
        };
        zip(write, read).await;
    });
    wrong.get()
}

#[test]
fn a_joined_page_is_one_current_snapshot() {
    let queries: Queries = &[(JOIN, 5), (BY_INDEX, 5), (BY_UNIQUE, 1)];
    assert_eq!([TWO_CORES, THREE_NODES].map(|shape| wrong_pages(shape, plan(1).adjust, queries)), [0, 0]);
}

#[test]
fn control_a_page_that_is_joined_to_the_latest_rows_is_torn() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresNewerRows);
    assert!(wrong_pages(THREE_NODES, adjust, &[(JOIN, 5)]) > 0);
}

/// Reads by key wait for no commit, so a whole one has to fit between two of them. That takes delayed frames.
#[test]
fn rows_by_unique_keys_are_torn_only_if_newer_rows_are_accepted() {
    let queries: Queries = &[
        ("SELECT a.v, b.v FROM users a, users b WHERE a.code = 0 AND b.code = 1", 1),
        ("SELECT a.v, b.v FROM users a, users b WHERE a.code = 2 AND b.code = 3", 1),
        ("SELECT a.v, b.v FROM users a, users b WHERE a.code = 1 AND b.code = 4", 1),
    ];
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresNewerRows);
    let wrong = |plan| wrong_pages_of(plan, THREE_NODES, queries, 20_000);
    let seed = (1..=20).find(|seed| wrong(Plan { adjust, ..plan(*seed) }) > 0).expect("the control was not noticed");
    assert_eq!(wrong(plan(seed)), 0);
}

#[test]
fn a_range_that_has_not_changed_needs_no_oracle() {
    with_meter(THREE_NODES, |meter| async move {
        meter.setup(&TABLES).await;
        let mut session = meter.session(2, 0);
        for (text, needs_oracle) in [(PAGE, false), (BY_INDEX, false), (JOIN, true)] {
            meter.statements(&mut session, 20, |_| text.to_owned()).await;
            let cost = meter.statements(&mut session, 20, |_| text.to_owned()).await;
            assert_eq!(cost.oracle_calls > 0.3, needs_oracle, "{text}: {cost:?}");
        }
    });
}

/// How many ranges lack a change that another node has just acknowledged. Delayed frames keep the reader's clock behind.
fn stale_ranges(adjust: Adjust) -> u32 {
    let stale = Rc::new(Cell::new(0));
    let count = stale.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, THREE_NODES, move |meter| async move {
        meter.setup(&TABLES).await;
        let faults =
            NetworkFaults { delayed: 20_000, delay_max: Duration::from_millis(15), ..NetworkFaults::default() };
        meter.scenario.machines.simulation.set_network_faults(faults);
        let (mut writer, mut reader) = (meter.session(0, 0), meter.session(2, 0));
        // Each text has a plan of its own, so no earlier failure makes it ask the oracle.
        for team in 0..108 {
            let (first, last) = (5 * team, 5 * team + 4);
            let change = ["UPDATE users SET v = 1", "UPDATE users SET v = 1, team = -1", "DELETE FROM users"][team % 3];
            let ranges = [
                format!("team = {team}"),
                format!("id BETWEEN {first} AND {last}"),
                format!("id BETWEEN {first} AND {last} ORDER BY id DESC LIMIT 9"),
            ];
            ask(&mut writer, &format!("{change} WHERE id = {}", first + team % 5)).await.unwrap();
            let query = format!("SELECT v AS v{team} FROM users WHERE {}", ranges[team / 3 % 3]);
            let (rows, _) = run_script(&mut reader, &query).await.unwrap();
            count.update(|count| count + u32::from(rows.iter().filter(|row| number(row, 0) == 0).count() != 4));
        }
    });
    stale.get()
}

#[test]
fn a_range_without_the_oracle_is_stale_only_if_newer_rows_are_ignored() {
    assert_eq!(stale_ranges(plan(1).adjust), 0);
    assert!(stale_ranges(|options| options.transactions.broken = Some(Broken::IgnoresNewerRows)) > 0);
}

/// Whether a transaction that reads a page and then writes may commit after another one has made a change meanwhile.
async fn commits_after(meter: &Meter, read: &str, change: &str) -> bool {
    let (mut reader, mut writer) = (meter.session(0, 0), meter.session(0, 0));
    ask(&mut reader, "BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
    ask(&mut reader, read).await.unwrap();
    ask(&mut writer, change).await.unwrap();
    match ask(&mut reader, "UPDATE users SET v = v + 1 WHERE id = 500; COMMIT").await {
        Ok(_) => true,
        Err(error) => {
            assert_eq!(error.state(), SqlState::SERIALIZATION_FAILURE, "{error:?}");
            ask(&mut reader, "ROLLBACK").await.unwrap();
            false
        }
    }
}

#[test]
fn a_serializable_transaction_is_checked_for_the_rows_of_a_page_and_their_partners() {
    for shape in [TWO_CORES, THREE_NODES] {
        with_meter(shape, |meter| async move {
            meter.setup(&TABLES).await;
            assert!(!commits_after(&meter, PAGE, "DELETE FROM posts WHERE id = 9").await);
            assert!(!commits_after(&meter, JOIN, "UPDATE users SET v = 1 WHERE id = 3").await);
            assert!(!commits_after(&meter, BY_INDEX, "INSERT INTO users VALUES (700, 0, 700, 0)").await);
            assert!(!commits_after(&meter, BY_UNIQUE, "UPDATE users SET v = 2 WHERE id = 3").await);
            let absent = "SELECT v FROM users WHERE code = 701";
            assert!(!commits_after(&meter, absent, "INSERT INTO users VALUES (701, 0, 701, 9)").await);
            // The controls: these rows were not read.
            assert!(commits_after(&meter, BY_INDEX, "UPDATE users SET v = 2 WHERE id = 5").await);
            assert!(commits_after(&meter, BY_UNIQUE, "UPDATE users SET v = 2 WHERE id = 4").await);
            assert!(commits_after(&meter, PAGE, "UPDATE posts SET v = 1 WHERE id = 6").await);
            assert!(commits_after(&meter, JOIN, "UPDATE users SET v = 1 WHERE id = 30").await);
        });
    }
}

#[test]
fn the_tag_of_a_page_that_was_suspended_counts_the_last_rows() {
    with_meter(TWO_CORES, |meter| async move {
        meter.setup(&TABLES).await;
        let mut session = meter.session(0, 0);
        session.prepare("", PAGE, &[]).await.unwrap();
        session.bind("", "", Vec::new()).await.unwrap();
        let mut seen = Vec::new();
        for _ in 0..2 {
            session.start_portal("").await.unwrap();
            for _ in 0..2 {
                seen.push(match session.fetch(15).await.unwrap() {
                    Fetch::Batch(batch) => format!("{} from {}", batch.rows, number(&batch.row(0), 0)),
                    Fetch::Complete(tag) => tag.to_string(),
                    Fetch::Suspended => "suspended".into(),
                    Fetch::CopyData(_) => panic!("no COPY"),
                });
            }
        }
        assert_eq!(seen, ["15 from 7", "suspended", "5 from 22", "SELECT 5"]);
    });
}
