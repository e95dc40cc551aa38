//! Tables of every kind follow the cores of a cluster, and replicas follow load, bytes and free space.

use super::{
    leader_tests::set_paused,
    statement_tests::shard,
    tests::{plan, with_machines_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::ids::{NodeId, TabletId},
    cluster::{Change, Settings, Topology, jobs},
    txn::Broken,
};
use std::{collections::BTreeSet, sync::Arc};

const ROWS: i64 = 1000;
const TABLES: [(&str, &str); 7] = [
    ("raft", ""),
    ("two", "WITH (rf = 2)"),
    ("eight", "WITH (partitions = 8)"),
    ("ranged", "PARTITION BY RANGE (k) WITH (bounds = '{100,200,300,400,500,600,700,800,900}')"),
    ("ring", "WITH (partitioning = 'ring')"),
    ("leader", "WITH (replication = 'leader', partitions = 8)"),
    ("multi", "WITH (replication = 'multi')"),
];
const GROW: Restart = Restart { cores: 1, grows: true, stop_at: None, awaits_resize: true };

fn topology(scenario: &Scenario) -> Arc<Topology> {
    shard(&scenario.machines.all[0]).control().topology()
}

async fn change(scenario: &Scenario, change: Change) {
    shard(&scenario.machines.all[0]).control().change_topology(change).await.unwrap();
}

/// A client of the first node, which is a member from the beginning.
fn first(scenario: &Scenario) -> Client {
    let mut client = scenario.client(1);
    client.only = Some(NodeId(1));
    client
}

/// Turns balancing by load on, as in a new cluster of servers, but with no check during a test.
async fn balance_by_load(scenario: &Scenario) {
    change(scenario, Change::Set { name: "hot_spot_interval".into(), value: Some(86_400) }).await;
    until(scenario, "the setting does not arrive", |it| it.settings.hot_spot_interval.is_some()).await;
}

async fn execute(scenario: &Scenario, text: &str) {
    first(scenario).run(text).await.unwrap_or_else(|failure| panic!("{text}: {failure}"));
}

async fn count(scenario: &Scenario, query: &str) -> i64 {
    number(&read(&mut first(scenario), query).await[0], 0)
}

async fn create(scenario: &Scenario, name: &str, options: &str) {
    execute(scenario, &format!("CREATE TABLE {name} (k int, n int, PRIMARY KEY (k, n)) {options}")).await;
    execute(scenario, &format!("INSERT INTO {name} SELECT 10 * k, 0 FROM generate_series(0, 99) k")).await;
}

async fn rest(scenario: &Scenario) {
    scenario.operator(6).await_rest().await;
    assert_eq!(scenario.trace.take().1, [""; 0]);
}

async fn until(scenario: &Scenario, what: &str, is_so: impl Fn(&Topology) -> bool) {
    let deadline = scenario.env.now() + Duration::from_secs(200);
    while !is_so(&topology(scenario)) {
        assert!(scenario.env.now() < deadline, "{what}: {:?}", topology(scenario));
        scenario.env.sleep(Duration::from_millis(200)).await;
    }
}

/// The leaderships follow some seconds after the last replica has moved, and no job shows that.
async fn await_preferred_leaders(scenario: &Scenario) {
    let leads =
        |node: NodeId, tablet| shard(&scenario.machines.all[node.0 as usize - 1]).tablets().peek(tablet).is_some();
    let is_settled = |it: &Topology| it.tablets.iter().all(|(id, tablet)| leads(tablet.wanted[0].seat.node, *id));
    until(scenario, "a tablet is not led by its first replica", is_settled).await;
}

/// Writes uniformly to every table. Returns those of which a node serves over 1.5 times the mean, and checks that no row is lost.
async fn uneven_tables(scenario: &Scenario, round: i64) -> Vec<String> {
    let (nodes, mut uneven) = (topology(scenario).members.len() as i64, Vec::new());
    for (name, _) in TABLES {
        let servers = if name == "multi" { "replicas" } else { "ARRAY[owner]" };
        let served = format!(
            "SELECT sum(ops)::bigint FROM system.partitions, unnest({servers}) n WHERE table_name = '{name}' GROUP BY n ORDER BY n"
        );
        let before = first(scenario).run(&served).await.unwrap().0;
        execute(scenario, &format!("INSERT INTO {name} SELECT k, {round} FROM generate_series(0, {ROWS} - 1) k")).await;
        let after = first(scenario).run(&served).await.unwrap().0;
        let ops =
            Vec::from_iter(after.iter().zip(before.iter()).map(|(after, before)| number(after, 0) - number(before, 0)));
        let total: i64 = ops.iter().sum();
        println!("{name} on {nodes} nodes: {ops:?}");
        assert!(total >= ROWS, "{name}: {ops:?}");
        assert_eq!(count(scenario, &format!("SELECT count(*) FROM {name}")).await, 100 + round * ROWS, "{name}");
        uneven.extend(ops.iter().any(|own| 2 * own * nodes > 3 * total).then(|| name.to_owned()));
    }
    uneven
}

/// The number of nodes that lead the tables `single0` and so on.
async fn leaders_of_singles(scenario: &Scenario) -> i64 {
    count(scenario, "SELECT count(DISTINCT owner) FROM system.partitions WHERE table_name LIKE 'single%'").await
}

async fn grow_to_five(scenario: &Scenario) {
    scenario.begin_with_table().await;
    balance_by_load(scenario).await;
    for (name, options) in TABLES.into_iter().chain([("six", "WITH (partitions = 6)")]) {
        create(scenario, name, options).await;
    }
    for number in 0..5 {
        create(scenario, &format!("single{number}"), "WITH (replication = 'leader')").await;
    }
    assert!(restarts::run(&scenario.env, &scenario.machines, &[GROW], Random::new(1, 12)).await);
    scenario.operator(5).run(4, Vec::new(), Rc::default()).await;
    rest(scenario).await;
}

#[test]
fn every_table_follows_a_cluster_from_one_node_to_five_and_to_four() {
    with_machines_of(Plan { nodes: 5, restarts: vec![GROW], ..plan(1) }, |scenario| async move {
        grow_to_five(&scenario).await;
        assert_eq!(uneven_tables(&scenario, 1).await, [""; 0]);
        assert_eq!(leaders_of_singles(&scenario).await, 5);
        let six = "FROM system.partitions WHERE table_name = 'six'";
        assert_eq!(count(&scenario, &format!("SELECT count(DISTINCT owner) {six}")).await, 5);
        assert_eq!(count(&scenario, &format!("SELECT count(*) {six}")).await, 6, "a declared number stays");

        scenario.machines.all[2].part.set(Part::Leaving);
        change(&scenario, Change::Leave { name: scenario.machines.all[2].name() }).await;
        rest(&scenario).await;
        await_preferred_leaders(&scenario).await;
        assert_eq!(uneven_tables(&scenario, 2).await, [""; 0]);
        assert_eq!(leaders_of_singles(&scenario).await, 4);
        until(&scenario, "surplus tablets stay", |it| it.tablets.values().all(|tablet| !tablet.is_surplus)).await;
    });
}

#[test]
fn without_spreading_the_load_stays_on_few_nodes() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::SkipsSpreading);
    let settings = Settings { tablets_per_core: 1, ..Settings::default() };
    with_machines_of(Plan { nodes: 5, restarts: vec![GROW], adjust, settings, ..plan(1) }, |scenario| async move {
        grow_to_five(&scenario).await;
        let uneven = uneven_tables(&scenario, 1).await;
        assert!(uneven.iter().any(|name| name == "multi"), "{uneven:?}");
        assert!(leaders_of_singles(&scenario).await < 5);
    });
}

#[test]
fn tables_reach_a_new_node_while_a_member_is_down() {
    let settings = Settings { tablets_per_core: 1, replace_after: Some(3600), ..Settings::default() };
    with_machines_of(Plan { nodes: 4, errands: vec![Errand::Join], settings, ..plan(1) }, |scenario| async move {
        let machines = &scenario.machines;
        scenario.begin_with_table().await;
        for (name, options) in TABLES {
            create(&scenario, name, options).await;
        }
        machines.stop(&machines.all[3], false);
        scenario.env.sleep(Duration::from_secs(10)).await;
        scenario.operator(5).run(1, Vec::new(), Rc::default()).await;
        until(&scenario, "spreading stalls", |it| it.members.len() == 5 && !it.spread.is_due()).await;
        scenario.env.sleep(Duration::from_secs(20)).await;
        for name in ["raft", "two", "leader", "multi"] {
            let there = format!("table_name = '{name}' AND '{}' = ANY (replicas)", machines.all[4].name());
            assert!(
                count(&scenario, &format!("SELECT count(*) FROM system.partitions WHERE {there}")).await > 0,
                "{name}"
            );
        }
        machines.start(&machines.all[3]).unwrap();
        until(&scenario, "it is not repeated", |it| it.spread.absent.is_empty()).await;
        rest(&scenario).await;
        assert_eq!(uneven_tables(&scenario, 1).await, [""; 0]);
    });
}

#[test]
fn leader_tables_are_dealt_apart_and_commit_together() {
    with_machines_of(plan(1), |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        scenario.begin_with_table().await;
        balance_by_load(&scenario).await;
        for (name, more) in [("single0", ""), ("single1", ""), ("single2", ""), ("child", "REFERENCES single1")] {
            execute(
                &scenario,
                &format!("CREATE TABLE {name} (k int PRIMARY KEY {more}) WITH (replication = 'leader')"),
            )
            .await;
        }
        assert_eq!(leaders_of_singles(&scenario).await, 3);
        let family = "SELECT count(DISTINCT tablet) FROM system.partitions WHERE table_name IN ('single1', 'child')";
        assert_eq!(count(&scenario, family).await, 1);

        let (mut client, mut acknowledged) = (scenario.client(2), BTreeSet::<i64>::new());
        for (k, victim) in (0..6_i64).zip(machines.all.iter().cycle()) {
            let text = format!("BEGIN; INSERT INTO single0 VALUES ({k}); INSERT INTO single1 VALUES ({k}); COMMIT");
            let failing = async {
                env.sleep(Duration::from_micros(300 << (2 * k))).await;
                machines.stop(victim, true);
            };
            acknowledged.extend(futures_lite::future::zip(client.run(&text), failing).await.0.is_ok().then_some(k));
            client.disconnect();
            env.sleep(Duration::from_secs(5)).await;
            machines.start(victim).unwrap();
            rest(&scenario).await;
        }
        let mut stored = Vec::new();
        for query in ["SELECT k FROM single0", "SELECT k FROM single1"] {
            stored.push(BTreeSet::from_iter(read(&mut client, query).await.iter().map(|row| number(row, 0))));
        }
        assert!(stored[0] == stored[1] && stored[0].is_superset(&acknowledged), "{stored:?} {acknowledged:?}");
        assert!(!acknowledged.is_empty());
    });
}

/// Programs of earlier releases rely on that, and an upgrade leaves balancing by load off.
#[test]
fn leader_tables_commit_together_without_followers_unless_load_is_balanced() {
    for is_balanced in [false, true] {
        with_machines_of(plan(1), move |scenario| async move {
            scenario.begin_with_table().await;
            if is_balanced {
                balance_by_load(&scenario).await;
            }
            for name in ["single0", "single1"] {
                create(&scenario, name, "WITH (replication = 'leader')").await;
            }
            rest(&scenario).await;
            scenario.machines.all.iter().for_each(|machine| set_paused(machine, true));
            scenario.env.sleep(Duration::from_secs(1)).await;
            let text = "BEGIN; INSERT INTO single0 VALUES (1, 1); INSERT INTO single1 VALUES (1, 1); COMMIT";
            let failure = first(&scenario).run(text).await.err().map(|failure| failure.to_string());
            assert_eq!(failure.is_some(), is_balanced, "{failure:?}");
        });
    }
}

/// Makes a range table with one key for each tablet, and returns the keys and tablets that a predicate selects.
async fn keys_by_tablet(
    scenario: &Scenario,
    selects: impl Fn(&distdb::cluster::Tablet) -> bool,
) -> Vec<(i64, TabletId)> {
    scenario.begin_with_table().await;
    rest(scenario).await;
    let topology = topology(scenario);
    let bounds = Vec::from_iter((1..topology.tablets.len() - 1).map(|bound| bound.to_string())).join(",");
    let columns = "(k int, n int, v text, PRIMARY KEY (k, n))";
    execute(scenario, &format!("CREATE TABLE t {columns} PARTITION BY RANGE (k) WITH (bounds = '{{{bounds}}}')")).await;
    let rows = read(&mut first(scenario), "SELECT pid, tablet FROM system.partitions WHERE table_name = 't'").await;
    let all = rows.iter().map(|row| (number(row, 0), TabletId(number(row, 1) as u32)));
    all.filter(|(_, tablet)| selects(&topology.tablets[tablet])).collect()
}

fn measuring(nodes: u32, is_control: bool) -> Plan {
    let adjust: Adjust = match is_control {
        true => |options| options.transactions.broken = Some(Broken::IgnoresUsage),
        false => |_| {},
    };
    let settings = Settings {
        hot_spot_interval: Some(1),
        split_bytes: Some(64 << 10),
        tablets_per_core: 3,
        ..Settings::default()
    };
    Plan { nodes, adjust, settings, ..plan(1) }
}

#[test]
fn hot_tablets_get_different_leaders_and_keep_them() {
    for (is_control, expected) in [(false, 3), (true, 1)] {
        with_machines_of(measuring(3, is_control), move |scenario| async move {
            let hot = keys_by_tablet(&scenario, |tablet| tablet.first_node() == Some(NodeId(2))).await;
            let (mut client, mut versions) = (scenario.client(2), Vec::new());
            for seconds in [55, 30] {
                let end = scenario.env.now() + Duration::from_secs(seconds);
                while scenario.env.now() < end {
                    // One key of each partition, so that no split by load can help.
                    let rows =
                        Vec::from_iter(hot.iter().flat_map(|(k, _)| (0..100).map(move |n| format!("({k}, {n})"))));
                    read(&mut client, &format!("INSERT INTO t VALUES {} ON CONFLICT DO NOTHING", rows.join(","))).await;
                    scenario.env.sleep(Duration::from_secs(1)).await;
                }
                versions.push(topology(&scenario).version);
            }
            let leaders = BTreeSet::from_iter(hot.iter().map(|(_, id)| topology(&scenario).tablets[id].first_node()));
            assert_eq!((leaders.len(), versions[0]), (expected, versions[1]), "{hot:?}");
        });
    }
}

#[test]
fn large_replicas_leave_a_node_that_has_most_bytes_or_little_space() {
    for is_control in [false, true] {
        with_machines_of(measuring(5, is_control), move |scenario| async move {
            let Scenario { env, machines, .. } = &scenario;
            let is_there = |tablet: &distdb::cluster::Tablet| tablet.places().any(|it| it.seat.node == NodeId(2));
            let large = keys_by_tablet(&scenario, is_there).await;
            for (k, _) in &large {
                let text = "(SELECT string_agg(md5((n * 100 + g)::text), '') FROM generate_series(1, 30) g)";
                execute(&scenario, &format!("INSERT INTO t SELECT {k}, n, {text} FROM generate_series(1, 100) n"))
                    .await;
            }
            let held = || large.iter().filter(|(_, id)| is_there(&topology(&scenario).tablets[id])).count();
            env.sleep(Duration::from_secs(60)).await;
            let (balanced, version) = (held(), topology(&scenario).version);
            assert_eq!(balanced == large.len(), is_control, "{balanced} of {}", large.len());
            env.sleep(Duration::from_secs(30)).await;
            assert_eq!(topology(&scenario).version, version, "replicas go on moving");

            for machine in &machines.all {
                machine.disk().set_size(if machine.id == NodeId(2) { 200 << 20 } else { 100 << 30 });
            }
            env.sleep(Duration::from_secs(60)).await;
            assert_eq!(
                held() == balanced,
                is_control,
                "{:?} {:?}",
                topology(&scenario).spread,
                jobs(&topology(&scenario))
            );
            assert_eq!(count(&scenario, "SELECT count(*) FROM t").await, 100 * large.len() as i64);
        });
    }
}

/// `DISTDB_LARGE` adds seeds.
#[test]
fn all_modes_grow_and_shrink_under_faults_and_schema_changes() {
    for seed in 1..=if std::env::var_os("DISTDB_LARGE").is_some() { 12 } else { 1 } {
        let outcome = run(&Plan {
            nodes: 5,
            restarts: vec![GROW],
            errands: vec![Errand::Remove],
            clients: 2,
            multi_clients: 2,
            leader_tables: true,
            migration_clients: 1,
            repartitions: true,
            faults: 6,
            settings: Settings { tablets_per_core: 1, ..Settings::default() },
            ..plan(seed)
        });
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
        assert!(outcome.trace.iter().any(|line| line.contains("a tablet is added for a new core")), "seed {seed}");
    }
}
