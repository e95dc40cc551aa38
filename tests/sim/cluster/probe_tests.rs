//! Probes: they find what the general plan finds, ask only the cores that they need, and read one current snapshot.

use super::{
    Adjust, Plan,
    cost::{Meter, Shape, with_meter, with_meter_of},
    statement_tests::ask,
    tests::plan,
    workload::number,
};
use distdb::{
    coordinator::{PartitionAction, Session, TableName},
    env::sim::NetworkFaults,
    node::client::run_script,
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::Cell, rc::Rc, time::Duration};

const FOUR_CORES: Shape = Shape::Single { cores: 4 };
const THREE_NODES: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const RANGES: &str = "PARTITION BY RANGE (a) WITH (bounds = '{10,20,30}')";
const GLOBAL: &str = "WITH (placement = 'global')";

/// Makes a table of 400 rows. Five adjacent ones have the same `near`, and five scattered ones the same `far`.
async fn create(meter: &Meter, partitioning: &str, placement: &str) {
    let table = format!(
        "CREATE TABLE t (a int, b int, code int, near int, far int, v bigint, PRIMARY KEY (a, b)) {partitioning}"
    );
    let indexes = format!(
        "CREATE UNIQUE INDEX by_code ON t (code) {placement}; CREATE INDEX by_near ON t (near) {placement}; \
         CREATE INDEX by_far ON t (far DESC) {placement}"
    );
    let fill = "INSERT INTO t SELECT g / 10, g % 10, nullif(g, 7), g / 5, g % 80, 0 FROM generate_series(0, 399) g";
    meter.setup(&["DROP TABLE IF EXISTS t", &table, &indexes, fill, "ANALYZE t"]).await;
}

async fn split(meter: &Meter, name: &str, pid: usize, key: Option<&str>) {
    let action = PartitionAction::Split { pid, key: key.map(str::to_owned) };
    meter.door(0, 0).coordinator.partitions().run(&TableName::table(name), action, true).await.unwrap();
}

async fn split_indexes(meter: &Meter) {
    split(meter, "by_code", 0, Some("200")).await;
    split(meter, "by_near", 0, Some("41")).await;
    split(meter, "by_far", 0, None).await;
}

async fn open(meter: &Meter, node: usize) -> Session {
    let mut session = meter.session(node, 0);
    ask(&mut session, "SET enable_seqscan = off").await.unwrap();
    session
}

/// Those without ORDER BY are compared in any order.
const QUERIES: [&str; 17] = [
    "* FROM t WHERE near = 40",
    "* FROM t WHERE far = 39",
    "* FROM t WHERE code = 201",
    "* FROM t WHERE near IN (41, 3, NULL, 3, 40, 900)",
    "a, b FROM t WHERE far = ANY ('{39,40,2}')",
    "* FROM t WHERE code IN (399, 7, 5, 199, 200, 201)",
    "* FROM t WHERE code IN (399, 7, 5, 199, 200, 201) ORDER BY code DESC LIMIT 3",
    "* FROM t WHERE a IN (31, 9, 20) AND b > 6",
    "* FROM t WHERE a IN (31, 9, 20) ORDER BY a, b LIMIT 14",
    "* FROM t WHERE a IN (31, 9, 20) ORDER BY a DESC, b DESC LIMIT 14",
    "* FROM t WHERE a >= 19 ORDER BY a, b LIMIT 12",
    "* FROM t WHERE a <= 20 ORDER BY a DESC, b DESC LIMIT 12",
    "* FROM t WHERE a >= 9 ORDER BY a, b LIMIT 150",
    "* FROM t WHERE code >= 195 ORDER BY code LIMIT 10",
    "* FROM t ORDER BY code DESC LIMIT 4",
    "a, count(*), sum(v) FROM t WHERE near BETWEEN 39 AND 41 GROUP BY a",
    "DISTINCT near FROM t WHERE a BETWEEN 17 AND 22 ORDER BY near DESC LIMIT 11",
];
const OWN_WRITES: &str = "BEGIN; DELETE FROM t WHERE code IN (5, 202); UPDATE t SET v = 9 WHERE code IN (39, 201); \
                          INSERT INTO t VALUES (20, 11, 7, 3, 2, 1)";

async fn compare_with_general_plans(meter: &Meter) {
    let mut session = open(meter, 0).await;
    for before in ["SELECT count(*) FROM t", OWN_WRITES] {
        ask(&mut session, before).await.unwrap();
        for query in QUERIES {
            let mut answers = Vec::new();
            for shortcuts in ["off", "on"] {
                ask(&mut session, &format!("SET distdb.shortcuts = {shortcuts}")).await.unwrap();
                let (rows, _) = run_script(&mut session, &format!("SELECT {query}")).await.unwrap();
                let mut lines = Vec::from_iter(rows.iter().map(|row| format!("{row:?}")));
                if !query.contains("ORDER BY") {
                    lines.sort();
                }
                answers.push(lines);
            }
            assert!(!answers[0].is_empty(), "{query}");
            assert_eq!(answers[0], answers[1], "{query} after {before}");
            let plan = ask(&mut session, &format!("EXPLAIN SELECT {query}")).await.unwrap();
            assert!(plan.contains("Row Program"), "{query}: {plan}");
        }
    }
    ask(&mut session, "ROLLBACK").await.unwrap();
}

/// With `HASH (a)`, the rows of a page are on few cores, which exceed their shares.
#[test]
fn probes_find_what_general_plans_find() {
    for shape in [FOUR_CORES, THREE_NODES] {
        with_meter(shape, |meter| async move {
            for (partitioning, placement) in [("PARTITION BY HASH (a)", ""), ("", GLOBAL), (RANGES, GLOBAL)] {
                create(&meter, partitioning, placement).await;
                if placement == GLOBAL {
                    split_indexes(&meter).await;
                }
                compare_with_general_plans(&meter).await;
            }
        });
    }
}

#[test]
fn a_page_of_a_hash_table_reads_only_a_share_on_each_core() {
    with_meter(FOUR_CORES, |meter| async move {
        create(&meter, "", "").await;
        let scanned = || meter.shards().map(|shard| shard.router().traffic().scanned_rows.get()).sum::<u64>();
        let (before, page) = (scanned(), |a| format!("SELECT v FROM t WHERE a >= {a} ORDER BY a, b LIMIT 20"));
        let cost = meter.statements(&mut open(&meter, 0).await, 30, page).await;
        assert!(cost.hops() <= 3.2 && scanned() - before <= 30 * 42, "{} rows, {cost:?}", scanned() - before);
    });
}

#[test]
fn a_global_index_asks_its_tablet_and_those_of_its_rows_but_no_oracle() {
    for shape in [FOUR_CORES, THREE_NODES] {
        with_meter(shape, move |meter| async move {
            create(&meter, RANGES, GLOBAL).await;
            split_indexes(&meter).await;
            let mut session = open(&meter, meter.scenario.machines.all.len() - 1).await;
            for (query, hops) in [
                ("SELECT v FROM t WHERE near = 4 * #", 2.0),
                ("SELECT v FROM t WHERE far = 4 * #", 4.0),
                ("SELECT a FROM t WHERE far = 4 * #", 1.0),
                ("SELECT v FROM t WHERE code = 20 * #", 2.0),
                ("SELECT v FROM t WHERE a >= 2 * # ORDER BY a, b LIMIT 20", 1.0),
                ("SELECT a FROM t WHERE near IN (#, 30)", 1.0),
            ] {
                let text = |number: u64| query.replace('#', &number.to_string());
                meter.statements(&mut session, 20, text).await;
                let cost = meter.statements(&mut session, 20, text).await;
                assert!(cost.hops() <= hops + 0.1 && cost.oracle_calls < 0.3, "{shape:?}, {query}: {cost:?}");
            }
        });
    }
}

#[test]
fn one_call_reads_an_index_and_the_rows_in_its_tablet() {
    with_meter(Shape::Single { cores: 2 }, |meter| async move {
        create(&meter, "WITH (partitioning = 'auto')", GLOBAL).await;
        for column in ["code", "far"] {
            let (text, mut hops) = (|number| format!("SELECT v FROM t WHERE {column} = {number}"), 0.0);
            for core in 0..2 {
                hops += meter.statements(&mut meter.session(0, core), 20, text).await.hops();
            }
            assert!((1.0..1.2).contains(&hops), "{column}: {hops}");
        }
    });
}

/// How many results are stale or torn while five scattered rows change together. With `has_faults`, their partitions and those of
/// their entries move meanwhile, and a cluster loses a node.
fn wrong_results(shape: Shape, adjust: Adjust, has_faults: bool) -> u32 {
    let wrong = Rc::new(Cell::new(0));
    let count = wrong.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, shape, move |meter| async move {
        create(&meter, RANGES, GLOBAL).await;
        let (env, machines) = (&meter.scenario.env, &meter.scenario.machines);
        let faults =
            NetworkFaults { delayed: 20_000, delay_max: Duration::from_millis(15), ..NetworkFaults::default() };
        machines.simulation.set_network_faults(faults);
        let (acknowledged, is_done, turn) = (Cell::new(0), Cell::new(false), Cell::new(0));
        let write = async {
            let mut session = open(&meter, 0).await;
            for round in 1..=24 {
                let change = async {
                    let text = format!("UPDATE t SET v = {round} WHERE far = 0");
                    while ask(&mut session, &text).await.inspect_err(|error| assert!(has_faults, "{error:?}")).is_err()
                    {
                        env.sleep(Duration::from_millis(100)).await;
                    }
                    acknowledged.set(round);
                    turn.set(0);
                };
                let disturb = async {
                    match round {
                        _ if !has_faults => {}
                        4 => split(&meter, "t", 0, Some("5")).await,
                        8 => split(&meter, "by_far", 0, None).await,
                        12 => split(&meter, "t", 2, Some("15")).await,
                        16 => machines.all.get(1).into_iter().for_each(|machine| machines.stop(machine, true)),
                        _ => {}
                    }
                };
                zip(change, disturb).await;
                env.sleep(Duration::from_micros(40) * round as u32).await;
            }
            is_done.set(true);
        };
        let read = async {
            let (mut session, mut reads) = (open(&meter, machines.all.len() - 1).await, 0);
            while !is_done.get() {
                let condition =
                    ["far = 0", "a IN (0, 8, 16, 24, 32) AND b < 1", "code IN (0, 80, 160, 240, 320)"][reads % 3];
                // Each text has a plan of its own, so no earlier failure makes it ask the oracle.
                let (least, query) = (acknowledged.get(), format!("SELECT v AS v{reads} FROM t WHERE {condition}"));
                let (rows, _) = run_script(&mut session, &query).await.unwrap();
                let seen = Vec::from_iter(rows.iter().map(|row| number(row, 0)));
                let is_right = seen.len() == 5 && seen.iter().all(|value| *value == seen[0] && *value >= least);
                count.update(|count| count + u32::from(!is_right));
                reads += 1;
                // It slows down while the writer waits for a move or an election.
                env.sleep(Duration::from_micros(20) * turn.replace(turn.get() + 1_u32).pow(2).min(500)).await;
            }
            assert!(reads >= 12, "{reads} reads");
        };
        zip(write, read).await;
    });
    wrong.get()
}

#[test]
fn probes_read_one_current_snapshot_through_commits_moves_and_a_failover() {
    assert_eq!([FOUR_CORES, THREE_NODES].map(|shape| wrong_results(shape, plan(1).adjust, true)), [0, 0]);
    assert_eq!(wrong_results(THREE_NODES, plan(1).adjust, false), 0);
}

#[test]
fn control_a_probe_that_passes_pending_commits_is_wrong() {
    assert!(
        wrong_results(THREE_NODES, |options| options.transactions.broken = Some(Broken::ProbesPastCommits), false) > 0
    );
}

/// How many reads through a global index lack a change that another node has just acknowledged. Delayed frames keep the reader's
/// clock behind.
fn stale_results(adjust: Adjust) -> u32 {
    let stale = Rc::new(Cell::new(0));
    let count = stale.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, THREE_NODES, move |meter| async move {
        create(&meter, RANGES, GLOBAL).await;
        split_indexes(&meter).await;
        let faults =
            NetworkFaults { delayed: 200_000, delay_max: Duration::from_millis(15), ..NetworkFaults::default() };
        meter.scenario.machines.simulation.set_network_faults(faults);
        let (mut writer, mut reader) = (open(&meter, 0).await, open(&meter, 2).await);
        for near in (0..80).step_by(2) {
            let row = 5 * near + near % 5;
            let change = if near % 8 == 0 { "DELETE FROM t" } else { "UPDATE t SET v = 1" };
            ask(&mut writer, &format!("{change} WHERE a = {} AND b = {}", row / 10, row % 10)).await.unwrap();
            let (rows, _) =
                run_script(&mut reader, &format!("SELECT v AS v{near} FROM t WHERE near = {near}")).await.unwrap();
            count.update(|count| count + u32::from(rows.iter().filter(|row| number(row, 0) == 0).count() != 4));
        }
    });
    stale.get()
}

#[test]
fn a_global_index_without_the_oracle_is_stale_only_if_newer_rows_are_ignored() {
    assert_eq!(stale_results(plan(1).adjust), 0);
    assert!(stale_results(|options| options.transactions.broken = Some(Broken::IgnoresNewerRows)) > 0);
}
