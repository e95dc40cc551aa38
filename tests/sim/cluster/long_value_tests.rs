//! Rows whose long values are stored under keys of their own.

use super::{
    backup_tests::{export_with, restore},
    commit_tests::{seeds, strike, with_faults},
    cost::{Meter, Shape, with_meter_of},
    history_tests::small_plan,
    recover_tests::recover_machines,
    statement_tests::ask,
    tests::with_machines_of,
    workload::{number, read},
    *,
};
use distdb::{
    base::{row::long, system_time::show, time::Timestamp},
    cluster::Change,
    coordinator::ExportOptions,
    env::sim::Faults,
    shard,
    storage::lsm::{Compression, Direction, Lsm, View},
    txn::Broken,
};
use std::{collections::BTreeSet, ops::Bound};

const SINGLE: Shape = Shape::Single { cores: 2 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const TABLE: &str = "CREATE TABLE doc (id int PRIMARY KEY, views int, kind int, body text, extra text)";

/// A row's kind decides its values: NULL for 0, short for 1, and long otherwise.
fn body(kind: &str) -> String {
    format!("repeat(md5(nullif({kind}, 0)::text), CASE {kind} WHEN 1 THEN 1 ELSE 520 END)")
}

fn set_kind(kind: u64) -> String {
    format!("kind = {kind}, body = {}, extra = {}", body(&kind.to_string()), body(&(kind / 2).to_string()))
}

fn insert(first: u64, last: u64) -> String {
    format!(
        "INSERT INTO doc SELECT g, 0, g % 6, {}, {} FROM generate_series({first}, {last}) g",
        body("g % 6"),
        body("g % 6 / 2")
    )
}

fn is_right() -> String {
    format!("(body IS NOT DISTINCT FROM {} AND extra IS NOT DISTINCT FROM {})", body("kind"), body("kind / 2"))
}

async fn count(meter: &Meter, query: &str) -> i64 {
    number(&read(&mut meter.scenario.client(1), query).await[0], 0)
}

async fn run(meter: &Meter, script: &str) {
    ask(&mut meter.session(0, 0), script).await.unwrap_or_else(|error| panic!("{script}: {error:?}"));
}

fn trees(meter: &Meter) -> Vec<Lsm> {
    let of_shard = |shard: shard::Shard| match shard.tablets().raft() {
        Some(replicas) => replicas.all().iter().filter_map(|replica| replica.lsm()).collect(),
        None => vec![shard.tablets().own().lsm().clone()],
    };
    meter.shards().flat_map(of_shard).collect()
}

/// The number of live long keys on all replicas; `None` unless they are exactly those that rows refer to.
async fn long_keys(meter: &Meter) -> Option<usize> {
    let mut total = 0;
    for tree in trees(meter) {
        let (mut stored, mut wanted) = (BTreeSet::new(), BTreeSet::new());
        let range = (Bound::Included(distdb::catalog::FIRST_USER_STORAGE.0.to_be_bytes().to_vec()), Bound::Unbounded);
        let mut cursor = tree.cursor(View::at(Timestamp::MAX), range, Direction::Forward);
        while cursor.next().await.unwrap() {
            if long::column_of(cursor.key()).is_some() {
                stored.insert(cursor.key().to_vec());
            } else if long::storage_of_row(cursor.key()).is_some() {
                wanted.extend(
                    long::references(cursor.value()).unwrap().iter().map(|it| long::long_key(cursor.key(), it.column)),
                );
            }
        }
        total += (stored == wanted).then_some(stored.len())?;
    }
    Some(total)
}

/// Gives garbage collection time to remove the storages that a schema change has replaced.
async fn await_long_keys(meter: &Meter, wanted: usize) {
    let until = meter.scenario.env.now() + 2 * HEALED_MAX;
    while long_keys(meter).await != Some(wanted) && meter.scenario.env.now() < until {
        meter.setup(&["VACUUM"]).await;
    }
}

/// Rows stay in their transaction's buffer, so commits and prepares split them. Otherwise spills and bulk loads do.
fn buffered(options: &mut shard::Options) {
    (options.transactions.buffer_bytes_max, options.transactions.load_bytes_min) = (1 << 20, 1 << 19);
    for lsm in options.replication.iter_mut().map(|it| &mut it.lsm).chain([&mut options.lsm]) {
        (lsm.memtable_bytes, lsm.compression) = (256 << 10, Compression::None);
    }
}

fn plan_with(seed: u64, adjust: Adjust) -> Plan {
    Plan { adjust, ..small_plan(seed, 3) }
}

#[test]
fn a_small_column_is_changed_and_scanned_without_the_long_one() {
    for shape in [SINGLE, THREE] {
        with_meter_of(plan_with(1, buffered), shape, |meter| async move {
            let fill = "INSERT INTO doc SELECT g, 0, g, repeat(md5(g::text), 3200) FROM generate_series(1, 24) g";
            meter.setup(&[TABLE, "CREATE INDEX ON doc (kind)", fill, "VACUUM doc"]).await;
            let blocks = || trees(&meter).iter().map(|tree| tree.statistics().disk_bytes_read).sum::<u64>();
            let before = blocks();
            for filter in ["true", "id BETWEEN 5 AND 9", "kind BETWEEN 2 AND 4"] {
                run(&meter, &format!("SELECT sum(views) FROM doc WHERE {filter}")).await;
            }
            assert!(blocks() - before < 100_000, "{}", blocks() - before);
            assert_eq!(count(&meter, "SELECT sum(octet_length(body)) FROM doc").await, 24 * 102_400);
            assert!(blocks() - before > 1_000_000, "the control");
            let logged = async |statement: &str| {
                // Each sync is padded by less than a block.
                let (mut client, total) =
                    (meter.scenario.client(2), "SELECT (wal_bytes - 4096 * wal_sync)::bigint FROM pg_stat_wal");
                let before = number(&read(&mut client, total).await[0], 0);
                client.run(statement).await.unwrap();
                meter.scenario.env.sleep(Duration::from_millis(50)).await;
                number(&read(&mut client, total).await[0], 0) - before
            };
            for (statement, rows) in [
                ("UPDATE doc SET views = views + 1 WHERE id = 1", 1),
                ("UPDATE doc SET kind = 0 WHERE kind = 2", 1),
                ("BEGIN; UPDATE doc SET views = 7 WHERE id = 3; UPDATE doc SET body = body WHERE id = 3; COMMIT", 1),
                ("INSERT INTO doc VALUES (4) ON CONFLICT (id) DO UPDATE SET views = 9", 1),
                ("UPDATE doc SET views = views + 1", 24),
            ] {
                let bytes = logged(statement).await;
                assert!(bytes <= 2000 * rows, "{statement}: {bytes}");
            }
            assert!(logged("UPDATE doc SET body = body || 'x' WHERE id = 1").await > 60_000, "the control");
        });
    }
}

/// Changes rows in every way. It counts the increments of the row 0 that were acknowledged, and those that may have happened.
async fn work(mut client: Client, trace: Trace, increments: Rc<Cell<(i64, i64)>>, pause_millis: u64) {
    loop {
        client.env.sleep(Duration::from_millis(client.random.below(pause_millis))).await;
        let (id, set, choice) = (1 + client.random.below(6), set_kind(client.random.below(6)), client.random.below(10));
        let touch = format!("UPDATE doc SET views = views + 1 WHERE id >= {id}");
        let statement = match choice {
            0 => "UPDATE doc SET views = views + 1 WHERE id = 0".into(),
            1 => format!("UPDATE doc SET {set} WHERE id = 0"),
            2 => format!("UPDATE doc SET {set} WHERE id >= {id}"),
            3 => format!("DELETE FROM doc WHERE id IN ({id}, {id} + 3)"),
            4 => format!("{} ON CONFLICT DO NOTHING", insert(id, id + 2)),
            5 => format!("DELETE FROM doc WHERE id >= {id}; {}; {touch}", insert(id, 6)),
            6 => format!("UPDATE doc SET id = id + 1 WHERE id = {id}"),
            7 => format!("BEGIN; {touch}; SAVEPOINT s; UPDATE doc SET {set}; ROLLBACK TO s; {touch}; COMMIT"),
            8 => format!("SELECT id FROM doc WHERE id = {id} AND NOT {}", is_right()),
            _ => format!("SELECT id FROM doc WHERE NOT {} ORDER BY id DESC", is_right()),
        };
        increments.update(|(least, most)| (least, most + i64::from(choice == 0)));
        match client.run(&statement).await {
            Ok((rows, _)) if !rows.is_empty() => trace.violation(format!("wrong values: {rows:?}")),
            Ok(_) => increments.update(|(least, most)| (least + i64::from(choice == 0), most)),
            Err(_) => client.disconnect(),
        }
    }
}

/// Runs the workload while `meanwhile` does, checks the rows, and returns [`long_keys`].
async fn under_load(meter: &Meter, pause_millis: u64, meanwhile: impl Future<Output = ()>) -> Option<usize> {
    load_table(meter, TABLE, pause_millis, meanwhile).await;
    long_keys(meter).await
}

async fn load_table(meter: &Meter, table: &str, pause_millis: u64, meanwhile: impl Future<Output = ()>) {
    let (Scenario { env, trace, machines, .. }, increments) = (&meter.scenario, Rc::new(Cell::new((0, 0))));
    meter.setup(&[table, "CREATE INDEX ON doc (kind)", &insert(0, 6)]).await;
    let start = |it| {
        env.spawn(TaskClass::Query, work(meter.scenario.client(it), trace.clone(), increments.clone(), pause_millis))
    };
    let clients = [10, 11, 12].map(start);
    meanwhile.await;
    while trace.counted("statements done") < 40 {
        env.sleep(Duration::from_millis(50)).await;
    }
    for client in clients {
        client.cancel().await;
    }
    assert_eq!(count(meter, &format!("SELECT count(*) FROM doc WHERE NOT {}", is_right())).await, 0);
    let (views, (least, most)) = (count(meter, "SELECT sum(views) FROM doc WHERE id = 0").await, increments.get());
    assert!((least..=most).contains(&views), "{views} of {least} to {most}");
    meter.settle().await;
    verify::check(machines).await;
    assert!(!trace.has_violations(), "{:#?}", trace.take().1);
}

fn adjustments() -> [(u64, Adjust); 2] {
    [(1, buffered), (2, |_| {})]
}

#[test]
fn rows_stay_whole_under_faults() {
    for (seed, adjust) in adjustments() {
        let kinds = &[Fault::PowerLost, Fault::CutOff];
        with_meter_of(Plan { faults: 3, haste: 2, kinds, ..plan_with(seed, adjust) }, THREE, |meter| async move {
            assert!(under_load(&meter, 100, meter.scenario.strike()).await.is_some());
        });
    }
}

/// With all kinds of faults, while tablets and partitions are split, merged and moved.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn long_values_outlast_faults_and_moves() {
    for seed in seeds(1..5) {
        let plan = Plan { adjust: adjustments()[seed as usize / 2 % 2].1, ..with_faults(seed) };
        with_meter_of(plan, THREE, move |meter| async move {
            let table = format!("{TABLE} WITH (partitions = 3)");
            load_table(&meter, &table, 400, strike(&meter.scenario, "doc", &Cell::new(false))).await;
            let values = "SELECT count(*) FILTER (WHERE kind > 1) + count(*) FILTER (WHERE kind > 3) FROM doc";
            let wanted = 3 * count(&meter, values).await as usize;
            await_long_keys(&meter, wanted).await;
            assert_eq!(long_keys(&meter).await, Some(wanted), "seed {seed}");
        });
    }
}

/// Flips a bit in each SSTable that is large enough for a long value, except in the system tablet.
fn damage_values(meter: &Meter, node: usize) {
    let disk = meter.scenario.machines.all[node].disk();
    let replicas = meter.door(node, 0).coordinator.shard().tablets().raft().unwrap().all();
    for tree in replicas.iter().filter_map(|it| it.lsm()).filter(|tree| !tree.long_columns().is_empty()) {
        for (path, _) in disk.files() {
            let is_sstable = path.parent() == Some(tree.dir()) && path.extension().is_some_and(|it| it == "table");
            if is_sstable && disk.read(&path).unwrap().len() > long::INLINE_BYTES_MAX {
                assert!(disk.flip_bit(&path, 9000, 1));
            }
        }
    }
}

#[test]
fn a_replica_gets_the_values_from_the_log_a_snapshot_and_a_repair() {
    let short_log: Adjust = |options| {
        buffered(options);
        options.replication.iter_mut().for_each(|it| it.kept_bytes_max = 512 << 10);
    };
    for mode in ["raft", "leader"] {
        with_meter_of(plan_with(1, short_log), THREE, move |meter| async move {
            let Scenario { env, machines, trace, .. } = &meter.scenario;
            let _listening = trace.listen(tracing::Level::INFO);
            let has_logged = |text: &str| trace.take().0.iter().any(|line| line.contains(text));
            let sql = async |text: &str| job_tests::sql(&meter.scenario, text).await;
            let check = async |values: usize| {
                meter.settle().await;
                assert_eq!(long_keys(&meter).await, Some(3 * values), "{mode}");
                assert_eq!(count(&meter, &format!("SELECT count(*) FROM doc WHERE {}", is_right())).await, 6);
                verify::check(machines).await;
                assert!(!trace.has_violations(), "{mode}: {:#?}", trace.take().1);
            };
            meter.setup(&[&format!("{TABLE} WITH (replication = '{mode}', partitions = 3)"), &insert(0, 5)]).await;
            for (kinds, needs_snapshot) in [(&[2][..], false), (&[4, 6, 4, 6, 3], true)] {
                trace.take();
                machines.stop(&machines.all[2], true);
                for kind in kinds {
                    sql(&format!("UPDATE doc SET {}", set_kind(*kind))).await;
                }
                sql("UPDATE doc SET views = views + 1").await;
                env.sleep(Duration::from_secs(if needs_snapshot { 20 } else { 0 })).await;
                machines.start(&machines.all[2]).unwrap();
                env.sleep(Duration::from_secs(10)).await;
                check(6).await;
                assert_eq!(has_logged("takes its state from a snapshot"), needs_snapshot, "{mode}");
            }
            sql("VACUUM doc").await;
            damage_values(&meter, 2);
            machines.stop(&machines.all[2], true);
            machines.start(&machines.all[2]).unwrap();
            env.sleep(Duration::from_secs(60)).await;
            check(6).await;
            assert!(has_logged("the damaged replica was rebuilt"), "{mode}");
            // The copies must know their long columns, or they would not delete these values.
            sql(&format!("UPDATE doc SET {}", set_kind(1))).await;
            check(0).await;
        });
    }
}

#[test]
fn only_the_tables_of_the_key_value_calls_stay_whole() {
    for (shape, copies) in [(Shape::Single { cores: 1 }, 1), (THREE, 3)] {
        with_meter_of(plan_with(1, buffered), shape, move |meter| async move {
            let fill = |table: &str| {
                format!(
                    "INSERT INTO {table} SELECT k::bytea, '', repeat(k, 17000)::bytea FROM unnest('{{a,b,c}}'::text[]) k"
                )
            };
            let create = |table: &str| {
                let columns = "partition_key bytea, clustering_key bytea, value bytea";
                format!(
                    "CREATE TABLE {table} ({columns}, PRIMARY KEY (partition_key, clustering_key)) PARTITION BY RANGE (partition_key)"
                )
            };
            let refill = format!("BEGIN; TRUNCATE kv.records; {}; COMMIT", fill("kv.records"));
            meter
                .setup(&[&refill, "UPDATE kv.records SET value = value", &create("kv.other"), &fill("kv.other")])
                .await;
            assert_eq!(long_keys(&meter).await, Some(0));
            let own = format!("BEGIN; {}; {}; COMMIT", create("records"), fill("records"));
            for script in
                [&own, "UPDATE records SET value = value", "DROP TABLE kv.records; ALTER TABLE records SET SCHEMA kv"]
            {
                meter.setup(&[script]).await;
                assert_eq!(long_keys(&meter).await, Some(3 * copies), "{script}");
            }
            // Only the tablet's leader serves these calls.
            for shard in meter.shards() {
                let Ok(value) = shard.local_get(b"a").await else { continue };
                assert_eq!(value, Some(vec![b'a'; 17_000]));
                shard.local_batch_unsynced([(&b"a"[..], None)]).await.unwrap();
                let short = [(&b"c"[..], Some(&b"short"[..]))];
                shard.local_replace_range(shard.key_value_partition(b"b"), b"b", Some(b"c"), short).await.unwrap();
            }
            meter.settle().await;
            let bytes = count(&meter, "SELECT sum(length(value)) FROM kv.records").await;
            assert_eq!((bytes, long_keys(&meter).await), (5, Some(0)));
        });
    }
}

#[test]
fn rows_stay_whole_at_crash_points() {
    for (seed, adjust) in adjustments() {
        with_meter_of(plan_with(seed, adjust), SINGLE, |meter| async move {
            let Scenario { env, machines, .. } = &meter.scenario;
            let crashes = async {
                let machine = &machines.all[0];
                for point in 0..8 {
                    let stop_at_operation = Some(machine.disk().operations() + 1 + point * 23);
                    machine.set_disk_faults(Faults { stop_at_operation, ..Faults::default() });
                    while machine.halt_reason().is_none() {
                        env.sleep(Duration::from_millis(5)).await;
                    }
                    machines.stop(machine, true);
                    machines.start(machine).unwrap();
                    assert_eq!(count(&meter, &format!("SELECT count(*) FROM doc WHERE NOT {}", is_right())).await, 0);
                }
            };
            assert!(under_load(&meter, 50, crashes).await.is_some());
        });
    }
}

#[test]
fn rows_stay_whole_while_they_move_to_other_cores() {
    with_meter_of(plan_with(3, buffered), SINGLE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        let steps = [(3, false), (1, false), (2, true)].map(|(cores, grows)| Restart {
            cores,
            grows,
            stop_at: None,
            awaits_resize: true,
        });
        let resizing = async { assert!(restarts::run(env, machines, &steps, Random::new(3, 1)).await) };
        assert!(under_load(&meter, 100, resizing).await.is_some());
    });
}

#[test]
fn a_leaked_value_is_caught() {
    let leaks: Adjust = |options| options.transactions.broken = Some(Broken::LeaksLongValues);
    with_meter_of(plan_with(1, leaks), SINGLE, |meter| async move {
        let emptying = async {
            meter.scenario.env.sleep(Duration::from_millis(500)).await;
            read(&mut meter.scenario.client(3), &format!("{}; DELETE FROM doc WHERE id = 20", insert(20, 20))).await;
        };
        assert_eq!(under_load(&meter, 50, emptying).await, None);
    });
}

#[test]
fn a_change_is_compared_with_the_pending_version_of_its_row() {
    let broken: Adjust = |options| {
        buffered(options);
        options.transactions.broken = Some(Broken::KeepsReplacedValues);
    };
    for (adjust, is_sound) in [(buffered as Adjust, true), (broken, false)] {
        with_meter_of(plan_with(1, adjust), Shape::Single { cores: 1 }, move |meter| async move {
            let set = |letter: &str| format!("UPDATE doc SET body = '{}' WHERE id = 0", letter.repeat(17_000));
            let (mut first, mut second, old, new) = (meter.session(0, 0), meter.session(0, 0), set("a"), set("b"));
            meter.setup(&[TABLE, &insert(0, 0), &old]).await;
            let mut is_whole = true;
            for _ in 0..10 {
                let (one, other) = futures_lite::future::zip(ask(&mut first, &new), ask(&mut second, &old)).await;
                is_whole &= one.and(other).and(ask(&mut first, "SELECT length(body) FROM doc").await).is_ok();
            }
            assert_eq!(is_whole, is_sound);
        });
    }
}

#[test]
fn cursors_history_backups_and_recovery_keep_the_values() {
    let made = Rc::new(Cell::new(None));
    let (slot, right_rows) = (made.clone(), || format!("SELECT count(*) FROM doc WHERE {}", is_right()));
    with_meter_of(plan_with(1, |_| {}), THREE, move |meter| async move {
        let retention = Change::Set { name: "history_retention".into(), value: Some(3600) };
        meter.door(0, 0).coordinator.shard().control().change_topology(retention).await.unwrap();
        meter.setup(&[TABLE, &insert(0, 11), "UPDATE doc SET views = 1"]).await;
        let (then, mut reader) = (show(meter.door(0, 0).env.wall_micros()), meter.session(1, 0));
        let declare = format!("BEGIN; DECLARE c CURSOR FOR SELECT id FROM doc WHERE {}; FETCH c", is_right());
        ask(&mut reader, &declare).await.unwrap();
        slot.set(Some(export_with(meter.door(0, 0), ExportOptions::default()).await.unwrap()));
        meter.settle().await;
        meter.setup(&[&format!("UPDATE doc SET {}", set_kind(5)), "DELETE FROM doc WHERE id > 3", "VACUUM doc"]).await;
        assert!(ask(&mut reader, "FETCH ALL c").await.unwrap().ends_with("FETCH 11"));
        ask(&mut reader, "COMMIT").await.unwrap();
        drop(reader);
        let past = format!("SELECT count(*) FROM doc AS OF SYSTEM TIME '{then}' WHERE {}", is_right());
        assert_eq!((count(&meter, &past).await, long_keys(&meter).await), (12, Some(3 * 8)));
        recover_machines(&meter.scenario, &[0]).await;
        assert_eq!(count(&meter, &right_rows()).await, 4);
    });
    with_machines_of(small_plan(1, 1), move |scenario| async move {
        scenario.machines.start(&scenario.machines.all[0]).unwrap();
        restore(scenario.client(100), made.take().unwrap()).await;
        let meter = Meter { scenario };
        assert_eq!((count(&meter, &right_rows()).await, long_keys(&meter).await), (12, Some(12)));
    });
}

#[test]
fn values_follow_schema_changes_and_go_with_their_table() {
    with_meter_of(plan_with(1, buffered), THREE, |meter| async move {
        meter.setup(&[TABLE, &insert(0, 5)]).await;
        for (change, values) in [
            ("ALTER TABLE doc SET (replication = 'multi')", 0),
            ("ALTER TABLE doc SET (replication = 'leader')", 6),
            ("CREATE INDEX ON doc (md5(body)); ALTER TABLE doc ALTER views TYPE numeric", 6),
        ] {
            meter.setup(&[change]).await;
            await_long_keys(&meter, 3 * values).await;
            let rows = count(&meter, &format!("SELECT count(*) FROM doc WHERE {}", is_right())).await;
            assert_eq!((rows, long_keys(&meter).await), (6, Some(3 * values)), "{change}");
        }
        meter.setup(&["ALTER TABLE doc DROP extra", "VACUUM FULL doc"]).await;
        assert_eq!(long_keys(&meter).await, Some(3 * 4));
        meter.setup(&["TRUNCATE doc"]).await;
        await_long_keys(&meter, 0).await;
        assert_eq!(long_keys(&meter).await, Some(0));
    });
}

#[test]
fn a_spilled_row_keeps_a_value_that_is_newer_than_the_snapshot() {
    let spilling: Adjust = |options| {
        buffered(options);
        options.transactions.buffer_bytes_max = 1 << 10;
    };
    with_meter_of(plan_with(1, spilling), Shape::Single { cores: 1 }, |meter| async move {
        meter.setup(&[TABLE, &insert(2, 3)]).await;
        let (tree, mut session) = (trees(&meter).remove(0), meter.session(0, 0));
        let range = (Bound::Included(distdb::catalog::FIRST_USER_STORAGE.0.to_be_bytes().to_vec()), Bound::Unbounded);
        let mut cursor = tree.cursor(View::at(Timestamp::MAX), range, Direction::Forward);
        assert!(cursor.next().await.unwrap() && long::is_split(cursor.value()));
        let (key, snapshot) = (cursor.key().to_vec(), cursor.timestamp());
        run(&meter, &format!("UPDATE doc SET {}", set_kind(4))).await;
        let committed = tree.get(&View::at(Timestamp::MAX), &key).await.unwrap().unwrap().timestamp();
        for statement in ["BEGIN", "UPDATE doc SET views = 1", "UPDATE doc SET views = 2"] {
            ask(&mut session, statement).await.unwrap();
        }
        let own = tree.provisionals().into_iter().filter(|at| *at > committed).collect();
        let row = tree.get(&View { snapshot, own }, &key).await.unwrap().unwrap();
        assert!(row.timestamp() > committed && row.len() > 2 * long::INLINE_BYTES_MAX);
        ask(&mut session, "ROLLBACK").await.unwrap();
    });
}
