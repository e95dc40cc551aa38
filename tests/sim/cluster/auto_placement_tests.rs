//! How `auto` tables place themselves: by size, by load, and by making indexes global.

use super::{
    Adjust, Plan,
    auto_placement::{set, settle, tiny},
    cost::{Meter, Shape, with_meter_of},
    job_tests::{keyspace, small, sql},
    statement_tests::ask,
};
use distdb::{
    base::generate::Random,
    catalog::Index,
    cluster::proto::WeightedPosition,
    rpc::calls,
    txn::{Broken, SHORT_BOUND_BYTES, even_pieces_within},
};
use std::{collections::BTreeSet, ops::Range, time::Duration};

const ROWS: u64 = 960;
const NODE: Shape = Shape::Single { cores: 4 };
const CLUSTER: Shape = Shape::Cluster { nodes: 3, cores: 2 };

/// Only the load splits tables, from 40 operations a second.
fn by_load() -> Plan {
    let mut plan = tiny(small(1));
    (plan.settings.auto_split_bytes, plan.settings.auto_split_ops) = (None, Some(40));
    plan
}

async fn create(meter: &Meter, name: &str, rows: u64) {
    let columns = "k INT PRIMARY KEY, a INT, b INT, c INT, d INT, pad TEXT";
    sql(&meter.scenario, &format!("CREATE TABLE {name} ({columns}) WITH (partitioning = 'auto')")).await;
    sql(&meter.scenario, &insert(name, 0..rows)).await;
}

fn insert(name: &str, Range { start, end }: Range<u64>) -> String {
    format!("INSERT INTO {name} SELECT g, g, g, g, g, 'padding' FROM generate_series({start}, {end} - 1) g")
}

fn page(name: &str, key: u64) -> String {
    format!("SELECT pad FROM {name} WHERE k >= {key} ORDER BY k LIMIT 2")
}

fn by_column(column: &str, key: u64) -> String {
    format!("SELECT pad FROM t WHERE {column} = {key}")
}

fn partitions(meter: &Meter, name: &str) -> usize {
    keyspace(&meter.scenario, name).partitions().len()
}

fn index(meter: &Meter, name: &str) -> Index {
    let catalog = meter.door(0, 0).coordinator.shard().catalog();
    catalog.tables().flat_map(|table| &table.indexes).find(|index| index.name == name).expect("it exists").clone()
}

async fn idle(meter: &Meter, seconds: u64) {
    meter.scenario.env.sleep(Duration::from_secs(seconds)).await;
    settle(meter).await;
}

/// Runs scripts for uniformly random keys at a rate. Gives the rows that the busiest core has scanned, as a multiple of the mean.
async fn work(meter: &Meter, seconds: u32, rate: u32, mut text: impl FnMut(u64) -> String) -> f64 {
    let scanned = || Vec::from_iter(meter.shards().map(|shard| shard.router().traffic().scanned_rows.get()));
    let (env, before, mut session) = (&meter.scenario.env, scanned(), meter.session(0, 0));
    let (began, mut random) = (env.now(), Random::new(env.now().as_secs(), 1));
    for number in 1..=seconds * rate {
        let script = text(random.below(ROWS));
        ask(&mut session, &script).await.unwrap_or_else(|error| panic!("{script}: {error:?}"));
        env.sleep((began + Duration::from_secs(1) * number / rate).saturating_sub(env.now())).await;
    }
    let served = Vec::from_iter(scanned().into_iter().zip(before).map(|(after, before)| (after - before) as f64));
    served.iter().copied().fold(0.0, f64::max) * served.len() as f64 / served.iter().sum::<f64>()
}

async fn assert_even(meter: &Meter, text: impl FnMut(u64) -> String) {
    let busiest = work(meter, 1, 25 * meter.shards().count() as u32, text).await;
    println!("the busiest of {} cores serves {busiest:.2} times the mean", meter.shards().count());
    assert!(busiest <= 2.0, "{busiest} in {:?}", keyspace(&meter.scenario, "t"));
}

#[test]
fn a_large_table_and_its_global_index_spread_evenly_and_small_ones_stay_together() {
    for shape in [Shape::Single { cores: 16 }, CLUSTER] {
        with_meter_of(tiny(small(1)), shape, |meter| async move {
            let (meter, scenario) = (&meter, &meter.scenario);
            create(meter, "few", 5).await;
            create(meter, "t", 0).await;
            sql(scenario, "CREATE INDEX t_a ON t (a) INCLUDE (pad) WITH (placement = 'global')").await;
            let home = keyspace(scenario, "few").only_tablet();
            sql(scenario, &insert("t", 0..ROWS)).await;
            // Old versions make no table large.
            work(meter, 1, 30, |_| "UPDATE few SET a = a + 1".into()).await;
            settle(meter).await;
            let spread = keyspace(scenario, "t");
            assert_eq!([spread.partitions().len(), spread.tablets().len()], [meter.shards().count(); 2]);
            assert_even(meter, |key| page("t", key)).await;
            assert_even(meter, |key| by_column("a", key)).await;
            idle(meter, 5).await;
            assert_eq!(keyspace(scenario, "t"), spread);
            assert_eq!((partitions(meter, "few"), keyspace(scenario, "few").only_tablet()), (1, home));

            sql(scenario, "DELETE FROM t WHERE k % 200 > 0").await;
            idle(meter, 10).await;
            assert_eq!((partitions(meter, "t"), keyspace(scenario, "t").only_tablet()), (1, home));
            assert_eq!(sql(scenario, "SELECT count(*) FROM t WHERE a >= 0").await, "Int8(5)\nSELECT 1");
        });
    }
}

#[test]
fn the_rows_of_one_partition_key_are_not_searched_for_a_bound_until_they_change() {
    with_meter_of(tiny(small(1)), NODE, |meter| async move {
        let (scenario, options) = (&meter.scenario, "PARTITION BY RANGE (p) WITH (partitioning = 'auto')");
        sql(scenario, &format!("CREATE TABLE t (p INT, k INT, PRIMARY KEY (p, k)) {options}")).await;
        sql(scenario, "INSERT INTO t SELECT 1, generate_series(1, 300)").await;
        settle(&meter).await;
        idle(&meter, 2).await;
        let shard = meter.door(0, 0).coordinator.shard().clone();
        let tablet = keyspace(scenario, "t").only_tablet().expect("it is whole");
        let seat = shard.control().topology().places(tablet).next().expect("it has a replica").seat;
        let report = shard.router().call_seat(seat, calls::GetDemand).await.expect("the core answers").0;
        assert_eq!(Vec::from_iter(report.partitions.iter().map(|it| it.is_divisible)), [false]);

        sql(scenario, "INSERT INTO t SELECT 2, generate_series(1, 300)").await;
        idle(&meter, 2).await;
        assert_eq!(partitions(&meter, "t"), 2);
    });
}

#[test]
fn splits_by_size_add_long_bounds_only_while_the_keyspace_has_room() {
    with_meter_of(tiny(small(1)), Shape::Single { cores: 1 }, |meter| async move {
        let (scenario, long) = (&meter.scenario, "x".repeat(16_000));
        set(&meter, "split_bytes", 1 << 20).await;
        // They leave room for two more.
        let bounds = Vec::from_iter((10..74).map(|number| format!("{number}{long}"))).join(",");
        let options = format!("WITH (partitioning = 'range', bounds = '{{{bounds}}}')");
        sql(scenario, &format!("CREATE TABLE t (k TEXT PRIMARY KEY) {options}")).await;
        sql(scenario, &format!("INSERT INTO t SELECT g || '{long}' FROM generate_series(800, 999) g")).await;
        idle(&meter, 5).await;
        assert_eq!(partitions(&meter, "t"), 67);
    });
}

#[test]
fn a_cut_has_fewer_pieces_if_their_bounds_are_too_long() {
    let sample = |number: u8| {
        let position = vec![number; if number == 5 { 1 } else { SHORT_BOUND_BYTES + 100 }];
        WeightedPosition { position: position.into(), weight: 1 }
    };
    let weights = |room: usize| {
        Vec::from_iter(even_pieces_within((0..8).map(sample).collect(), 4, room).iter().map(|piece| piece.weight))
    };
    assert_eq!([weights(300), weights(299), weights(0)], [vec![2; 4], vec![4, 4], vec![5, 3]]);
}

#[test]
fn a_table_that_grows_at_its_end_stays_even() {
    with_meter_of(tiny(small(1)), Shape::Single { cores: 8 }, |meter| async move {
        create(&meter, "t", 0).await;
        for first in (0..ROWS).step_by(60) {
            sql(&meter.scenario, &insert("t", first..first + 60)).await;
            settle(&meter).await;
        }
        assert_even(&meter, |key| page("t", key)).await;
        assert!(partitions(&meter, "t") <= 32);
    });
}

#[test]
fn scans_spread_a_small_table_until_they_end() {
    for shape in [NODE, CLUSTER] {
        with_meter_of(by_load(), shape, move |meter| async move {
            create(&meter, "t", ROWS).await;
            settle(&meter).await;
            let whole = keyspace(&meter.scenario, "t");
            assert!(work(&meter, 5, 15, |key| page("t", key)).await > 2.0);
            assert_eq!(keyspace(&meter.scenario, "t"), whole, "the load is below the setting");
            work(&meter, 6, 120, |key| page("t", key)).await;
            settle(&meter).await;
            assert_even(&meter, |key| page("t", key)).await;
            if shape == NODE {
                idle(&meter, 70).await;
                assert_eq!(keyspace(&meter.scenario, "t"), whole);
            }
        });
    }
}

#[test]
fn whole_tables_move_before_any_is_split() {
    with_meter_of(by_load(), NODE, |meter| async move {
        let (names, mut turn) = (["t", "u", "v", "w"], 0);
        for name in names {
            create(&meter, name, 100).await;
        }
        settle(&meter).await;
        let read = |key: u64| {
            turn += 1;
            format!("SELECT pad FROM {} WHERE k = {}", names[turn % 4], key % 100)
        };
        work(&meter, 8, 80, read).await;
        assert_eq!(names.map(|name| partitions(&meter, name)), [1; 4]);
        assert_eq!(BTreeSet::from(names.map(|name| keyspace(&meter.scenario, name).only_tablet())).len(), 4);
    });
}

#[test]
fn ascending_keys_and_one_hot_key_are_split_only_by_the_control() {
    let (whole, broken): (Adjust, Adjust) = (|_| {}, |it| it.transactions.broken = Some(Broken::SplitsMovingLoad));
    for (adjust, splits) in [(whole, false), (broken, true)] {
        with_meter_of(Plan { adjust, ..by_load() }, NODE, move |meter| async move {
            create(&meter, "t", 10).await;
            settle(&meter).await;
            let (before, mut end) = (keyspace(&meter.scenario, "t"), 10);
            work(&meter, 5, 50, |_| by_column("k", 5)).await;
            assert_eq!(keyspace(&meter.scenario, "t"), before);
            let append = |_| {
                end += 30;
                insert("t", end - 30..end)
            };
            work(&meter, 6, 4, append).await;
            assert_eq!(partitions(&meter, "t") > 1, splits);
        });
    }
}

/// Spreads a table with these indexes. Five saved hops a second are then enough for a conversion.
async fn spread_with(meter: &Meter, indexes: &[&str]) {
    create(meter, "t", ROWS).await;
    for index in indexes {
        sql(&meter.scenario, &format!("CREATE INDEX {index}")).await;
    }
    sql(&meter.scenario, "ANALYZE t").await;
    set(meter, "auto_split_ops", 500).await;
    settle(meter).await;
}

#[test]
fn only_an_index_whose_reads_pay_for_it_becomes_global() {
    let (whole, broken): (Adjust, Adjust) = (|_| {}, |it| it.transactions.broken = Some(Broken::IgnoresIndexWrites));
    for (adjust, ignores_writes) in [(whole, false), (broken, true)] {
        with_meter_of(Plan { adjust, ..tiny(small(1)) }, NODE, move |meter| async move {
            let meter = &meter;
            let declared = "declared ON t (d) WITH (placement = 'local')";
            spread_with(meter, &["only_read ON t (a)", "mixed ON t (b)", "only_written ON t (c)", declared]).await;
            let global = || ["only_read", "mixed", "only_written", "declared"].map(|it| index(meter, it).is_global());
            let script = |key| {
                let reads = ["a", "b", "d"].map(|column| by_column(column, key)).join("; ");
                format!("{reads}; UPDATE t SET b = b + 1, c = c + 1 WHERE k = {key}")
            };
            work(meter, 1, 10, script).await;
            settle(meter).await;
            assert_eq!(global(), [false; 4], "a brief load changes nothing");
            work(meter, 7, 10, script).await;
            settle(meter).await;
            assert_eq!(global(), [true, ignores_writes, false, false]);
            work(meter, 5, 10, |key| format!("UPDATE t SET a = a + 1 WHERE k = {key}")).await;
            let shown = "SELECT state || ': ' || reason FROM system.index_conversions WHERE index_name = 'only_read'";
            assert!(sql(&meter.scenario, shown).await.contains("global: its reads would save"));
        });
    }
}

#[test]
fn a_conversion_goes_on_after_its_node_has_lost_power() {
    for shape in [NODE, CLUSTER] {
        with_meter_of(tiny(small(1)), shape, |meter| async move {
            let (meter, scenario, env) = (&meter, &meter.scenario, &meter.scenario.env);
            spread_with(meter, &["t_a ON t (a)"]).await;
            // An open writer holds the job up.
            let mut writer = meter.session(0, 0);
            ask(&mut writer, "BEGIN ISOLATION LEVEL REPEATABLE READ; DELETE FROM t WHERE k = 0").await.unwrap();
            work(meter, 5, 10, |key| format!("SELECT max(pad) FROM t WHERE a = {key}")).await;
            let job = sql(scenario, "SELECT job || ': ' || state FROM system.jobs WHERE id LIKE 'index-%'").await;
            assert!(job.contains("make index t_a of table t global: its reads would save"), "{job}");
            ask(&mut writer, "ROLLBACK").await.unwrap();
            drop(writer);

            let indexes = || {
                let catalog = meter.door(0, 0).coordinator.shard().catalog();
                catalog.tables().filter(|table| table.name == "t").map(|table| table.indexes.len()).sum::<usize>()
            };
            let deadline = env.now() + Duration::from_secs(30);
            while indexes() == 1 {
                assert!(env.now() < deadline, "no copy of the index is built");
                env.sleep(Duration::from_micros(200)).await;
            }
            let leader = meter.shards().find(|it| it.tablets().peek(it.control().topology().system_tablet()).is_some());
            let node = leader.expect("the system tablet has a leader").router().node();
            let machine = scenario.machines.all.iter().find(|it| it.id == node).unwrap_or(&scenario.machines.all[0]);
            scenario.machines.stop(machine, true);
            env.sleep(Duration::from_secs(5)).await;
            scenario.machines.start(machine).expect("it starts");
            env.sleep(Duration::from_secs(5)).await;
            settle(meter).await;
            assert_eq!((index(meter, "t_a").is_global(), indexes()), (true, 1));
            let count = "SET enable_seqscan = off; SELECT count(pad) FROM t WHERE a >= 0";
            assert_eq!(sql(scenario, count).await, format!("Int8({ROWS})\nSELECT 1"));
        });
    }
}
