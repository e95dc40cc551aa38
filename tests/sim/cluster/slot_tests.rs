//! Replication slots: what they keep, their one reader, and their invalidation.

use super::{
    clock_tests::{pass, run_on},
    commit_tests::small,
    cost::{Shape, with_meter_of},
    history_tests::{set_retention, small_plan},
    recover_tests::recover_machines,
    statement_tests::{ask, session, shard},
    tests::with_table_of,
    workload::read,
    *,
};
use distdb::{
    base::{key, limits::DELETED_RANGES_MAX, sqlstate::SqlState, system_time::show, time::Timestamp},
    catalog,
    cluster::Change,
    error::Result,
    kv::slots::{self, Invalidation, NewSlot, SlotReader, SlotStatus},
    node::{backup::Holds, manage},
    rpc::{calls, past_catalog::catalog_rows},
    server::http::{Command, RebuildOptions},
    txn::{Broken, ReadView},
};

async fn create(machine: &Machine, name: &str) -> Timestamp {
    let shard = shard(machine);
    let database = shard.catalog().database("distdb").map(|it| it.id);
    let new = NewSlot { name: name.into(), database, is_temporary: false, client: Default::default() };
    slots::create(shard.kv(), new).await.unwrap().position
}

async fn acquire(machine: &Machine, name: &str) -> Result<SlotReader> {
    let shard = shard(machine);
    slots::acquire(shard.kv(), name, shard.catalog().database("distdb").map(|it| it.id), Default::default()).await
}

async fn status(machine: &Machine, name: &str) -> Option<SlotStatus> {
    slots::list(shard(machine).kv()).await.unwrap().into_iter().find(|slot| slot.name == name)
}

async fn invalidation(machine: &Machine, name: &str) -> Option<Invalidation> {
    status(machine, name).await.expect("it exists").invalidation
}

async fn set(machine: &Machine, name: &str, value: Option<u64>) {
    shard(machine).control().change_topology(Change::Set { name: name.into(), value }).await.unwrap();
}

fn state<T>(outcome: Result<T>) -> Option<SqlState> {
    outcome.err().map(|error| error.state())
}

async fn restart_all(scenario: &Scenario) {
    scenario.machines.all.iter().for_each(|machine| scenario.machines.stop(machine, true));
    scenario.begin_with_table().await;
    pass(&scenario.env, 3).await;
}

/// Keeps a slot at the present for so many seconds.
async fn keep_up(Scenario { env, machines, .. }: &Scenario, reader: &SlotReader, seconds: u64) {
    for _ in 0..seconds {
        reader.confirm(slots::position(shard(&machines.all[0]).kv()).await.unwrap());
        pass(env, 1).await;
    }
}

/// The rows of all tables at a position, by the catalog of that position.
async fn rows_at(machine: &Machine, position: Timestamp) -> Result<usize> {
    let (shard, mut count) = (shard(machine), 0);
    let then = catalog::from_rows(catalog_rows(shard.router(), position).await?)?;
    for table in then.tables() {
        for (tablet, _) in then.keyspace(table.keyspace).expect("a keyspace").tablets() {
            let start = table.storage.0.to_be_bytes().to_vec();
            let (view, end) = (ReadView::at(position), key::prefix_end(&start));
            count += shard
                .router()
                .call(tablet, calls::ScanRange { view, start, end, limit: 1000, owned: None })
                .await?
                .len();
        }
    }
    Ok(count)
}

fn check_kept(nodes: u32, adjust: Adjust, is_sound: bool) {
    with_table_of(Plan { adjust, ..small_plan(1, nodes) }, move |scenario| async move {
        let (Scenario { env, machines, .. }, mut client) = (&scenario, scenario.client(100));
        let (first, last) = (&machines.all[0], machines.all.last().unwrap());
        for (name, options) in [("deleted", ""), ("truncated", ""), ("dropped", "WITH (rf = 1)")] {
            read(&mut client, &format!("CREATE TABLE {name} (k INT PRIMARY KEY) {options}")).await;
            read(&mut client, &format!("INSERT INTO {name} SELECT generate_series(1, 10)")).await;
        }
        let (position, time) = (create(last, "s").await, show(env.wall_micros()));
        let tablets = || shard(first).control().topology().tablets.len();
        let with_pool = tablets();
        read(&mut client, "DELETE FROM deleted; TRUNCATE truncated; DROP TABLE dropped").await;
        restart_all(&scenario).await;
        for _ in 0..2 {
            pass(env, 15).await;
            read(&mut client, "VACUUM FULL").await;
        }
        let rows = rows_at(first, position).await;
        assert_eq!(matches!(rows, Ok(30)), is_sound, "{rows:?}");
        if !is_sound {
            return;
        }
        let past = ask(&mut session(first), &format!("SELECT * FROM deleted AS OF SYSTEM TIME '{time}'")).await;
        assert_eq!(state(past), Some(SqlState::SNAPSHOT_TOO_OLD));
        let reader = acquire(first, "s").await.unwrap();
        assert!(reader.confirmed() == position && shard(first).transactions().begin_past_snapshot(position).is_some());

        keep_up(&scenario, &reader, 30).await;
        assert!(shard(last).sequencer().shared().horizon() > position && (nodes == 1 || tablets() < with_pool));
        reader.release().await.unwrap();
        slots::drop(shard(last).kv(), "s", 0).await.unwrap();
        pass(env, 8).await;
        assert!(machines.all.iter().all(|it| shard(it).sequencer().shared().kept_from() == Timestamp::MAX));
    });
}

#[test]
fn a_slot_keeps_the_past_across_a_power_failure_until_it_is_confirmed() {
    check_kept(1, |_| {}, true);
    check_kept(3, |_| {}, true);
}

#[test]
fn a_floor_that_passes_a_slot_is_caught() {
    check_kept(1, |options| options.transactions.broken = Some(Broken::CollectsHistory), false);
}

#[test]
fn a_slot_that_is_created_while_the_hold_ends_is_kept() {
    with_table_of(small_plan(1, 1), |Scenario { env, machines, .. }| async move {
        let only = &machines.all[0];
        for pause in (3800..6200).step_by(200) {
            let position = create(only, "s").await;
            pass(&env, 3).await;
            assert_eq!(shard(only).sequencer().shared().horizon(), position);
            slots::drop(shard(only).kv(), "s", 0).await.unwrap();
            env.sleep(Duration::from_millis(pause)).await;
        }
    });
}

#[test]
fn a_slot_has_one_reader_through_any_node() {
    with_table_of(small_plan(1, 3), |Scenario { env, machines, .. }| async move {
        let [first, second, third] = &machines.all[..] else { panic!("three nodes") };
        pass(&env, 5).await;
        let start = create(first, "s").await;
        let reader = acquire(second, "s").await.unwrap();
        assert_eq!(state(acquire(third, "s").await), Some(SqlState::OBJECT_IN_USE));
        assert_eq!(state(slots::drop(shard(first).kv(), "s", 0).await), Some(SqlState::OBJECT_IN_USE));
        reader.confirm(Timestamp::MAX);
        let confirmed = reader.confirmed();
        assert!(start < confirmed && confirmed <= slots::position(shard(first).kv()).await.unwrap());
        drop(reader);
        let cut_off = acquire(third, "s").await.unwrap();
        assert_eq!(cut_off.confirmed(), confirmed);

        let mut owner = session(third);
        let temporary = "SELECT pg_create_logical_replication_slot('t', 'pgoutput', true)";
        ask(&mut owner, temporary).await.unwrap();
        assert_eq!(state(acquire(first, "t").await), Some(SqlState::OBJECT_IN_USE));
        for other in [first, second] {
            machines.simulation.cut(third.address, other.address);
            machines.simulation.cut(other.address, third.address);
        }
        let until = env.now() + Duration::from_secs(20);
        let _successor = loop {
            match acquire(second, "s").await {
                Ok(reader) => break reader,
                Err(error) => assert!(env.now() < until, "{error:?}"),
            }
        };
        assert_eq!(state(cut_off.check()), Some(SqlState::OBJECT_IN_USE));
        cut_off.confirm(Timestamp::MAX);
        machines.simulation.mend_all();
        pass(&env, 5).await;
        assert!(cut_off.release().await.is_err() && status(first, "t").await.is_none());
        assert_eq!(status(first, "s").await.unwrap().confirmed, confirmed);

        run_on(first, &[temporary]).await;
        assert!(status(second, "t").await.is_none(), "its session has ended");
        machines.stop(second, true);
        machines.start(second).expect("it starts");
        pass(&env, 4).await;
        assert_eq!(acquire(first, "s").await.unwrap().confirmed(), confirmed);
    });
}

async fn write_rows(scenario: &Scenario, count: u32) -> Result<()> {
    let mut writer = session(&scenario.machines.all[0]);
    ask(&mut writer, "CREATE TABLE IF NOT EXISTS wide (v TEXT)").await?;
    for _ in 0..count {
        let text: String = (0..1000).map(|_| format!("{:016x}", scenario.env.random_u64())).collect();
        ask(&mut writer, &format!("INSERT INTO wide VALUES ('{text}')")).await?;
        scenario.env.sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

#[test]
fn a_slot_beyond_a_limit_is_invalid_for_good() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        let (env, only) = (&scenario.env, &scenario.machines.all[0]);
        set(only, "slot_retention", Some(60)).await;
        let start = create(only, "old").await;
        create(only, "current").await;
        let (slow, current) = (acquire(only, "old").await.unwrap(), acquire(only, "current").await.unwrap());
        keep_up(&scenario, &current, 20).await;
        let middle = current.confirmed();
        // Timestamps jump by a week.
        shard(only).sequencer().shared().observe(Timestamp::from_millis(start.millis() + 7 * 86_400_000));
        keep_up(&scenario, &current, 20).await;
        let lag = async |name: &str| status(only, name).await.unwrap().lag.as_secs();
        assert!((39..=42).contains(&lag("old").await) && lag("current").await <= 3);
        slow.confirm(middle);
        keep_up(&scenario, &current, 2).await;
        assert!((20..=28).contains(&lag("old").await));
        keep_up(&scenario, &current, 45).await;
        assert_eq!(slow.failed().await.state(), SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
        assert!(shard(only).sequencer().shared().horizon() > middle);
        current.release().await.unwrap();

        set(only, "slot_retention", None).await;
        set(only, "slot_bytes", Some(1 << 20)).await;
        pass(env, 3).await;
        assert_eq!(invalidation(only, "current").await, None);
        write_rows(&scenario, 120).await.unwrap();
        pass(env, 8).await;
        set(only, "slot_bytes", None).await;
        restart_all(&scenario).await;
        create(only, "new").await;
        for (name, cause) in [("old", Invalidation::TooOld), ("current", Invalidation::TooLarge)] {
            assert_eq!(invalidation(only, name).await, Some(cause));
            assert_eq!(state(acquire(only, name).await), Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
        }
    });
}

#[test]
fn time_spares_a_slot_only_while_its_reader_has_all_changes() {
    for nodes in [1, 3] {
        with_table_of(small_plan(1, nodes), |Scenario { env, machines, .. }| async move {
            let (first, last) = (&machines.all[0], machines.all.last().unwrap());
            set(first, "slot_retention", Some(20)).await;
            create(first, "served").await;
            create(first, "behind").await;
            let (served, behind) = (acquire(last, "served").await.unwrap(), acquire(last, "behind").await.unwrap());
            for _ in 0..60 {
                served.served();
                pass(&env, 1).await;
            }
            assert_eq!(state(behind.check()), Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
            served.release().await.unwrap();
            pass(&env, 10).await;
            let spared = status(first, "served").await.unwrap();
            assert!(spared.invalidation.is_none() && spared.lag.as_secs() >= 60, "{spared:?}");
            pass(&env, 20).await;
            assert_eq!(invalidation(first, "served").await, Some(Invalidation::TooOld));
        });
    }
}

async fn end_of_stream(machine: &Machine) -> Timestamp {
    let shard = shard(machine);
    slots::end_of_stream(shard.kv(), slots::present(shard.kv()).await.unwrap()).await.unwrap()
}

#[test]
fn the_end_of_the_stream_moves_only_with_commits_and_never_back() {
    for nodes in [1, 3] {
        with_table_of(small_plan(1, nodes), |scenario| async move {
            let (Scenario { env, machines, .. }, mut last_end) = (&scenario, Timestamp::MIN);
            let (first, last) = (&machines.all[0], machines.all.last().unwrap());
            // Its clock samples are commits of the system tablet.
            set_retention(&scenario, 3600).await;
            run_on(first, &["CREATE TABLE marks (k INT PRIMARY KEY)"]).await;
            create(first, "s").await;
            for (number, machine) in machines.all.iter().enumerate() {
                let reader = acquire(last, "s").await.unwrap();
                keep_up(&scenario, &reader, 2).await;
                run_on(machine, &[format!("INSERT INTO marks VALUES ({number})").as_str()]).await;
                assert!(end_of_stream(last).await > reader.confirmed().max(last_end));
                // Long enough for the jobs that follow a start or a new table.
                keep_up(&scenario, &reader, 90).await;
                last_end = end_of_stream(first).await;
                keep_up(&scenario, &reader, 10).await;
                assert!(end_of_stream(last).await == last_end && last_end <= reader.confirmed());
                reader.release().await.unwrap();
                restart_all(&scenario).await;
                pass(env, 5).await;
                assert!(end_of_stream(machine).await >= last_end);
            }
        });
    }
}

#[test]
fn a_full_disk_invalidates_only_the_slots_that_lag() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        let only = &scenario.machines.all[0];
        set(only, "disk_reserve", Some(4 << 20)).await;
        create(only, "stalled").await;
        create(only, "current").await;
        only.disk().set_size(only.disk_bytes() + (5 << 20));
        pass(&scenario.env, 3).await;
        assert_eq!(state(write_rows(&scenario, 500).await), Some(SqlState::DISK_FULL));
        run_on(only, &["TRUNCATE wide"]).await;
        let current = acquire(only, "current").await.unwrap();
        keep_up(&scenario, &current, 60).await;
        assert_eq!(invalidation(only, "stalled").await, Some(Invalidation::DiskFull));
        current.check().unwrap();
        write_rows(&scenario, 1).await.unwrap();
    });
}

async fn assert_lost(machine: &Machine, name: &str) {
    assert_eq!(invalidation(machine, name).await, Some(Invalidation::HistoryLost), "{name}");
    assert_eq!(state(acquire(machine, name).await), Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
}

#[test]
fn giving_up_cores_growing_and_recovering_invalidate_slots() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        let (Scenario { env, machines, .. }, only) = (&scenario, &scenario.machines.all[0]);
        for (name, cores, grows) in [("more", 3, false), ("fewer", 1, false), ("kept", 1, false), ("grown", 1, true)] {
            create(only, name).await;
            let restart = Restart { cores, grows, stop_at: None, awaits_resize: true };
            assert!(restarts::run(env, machines, &[restart], Random::new(1, 1)).await);
            match name {
                "fewer" | "grown" => assert_lost(only, name).await,
                _ => assert_eq!(invalidation(only, name).await, None),
            }
        }
        create(only, "recovered").await;
        pass(env, 3).await;
        assert_eq!(invalidation(only, "recovered").await, None);
        recover_machines(&scenario, &[0]).await;
        assert_lost(only, "recovered").await;
    });
}

#[test]
fn a_rebuilt_or_removed_tablet_invalidates_slots() {
    for rebuilds in [true, false] {
        with_table_of(small_plan(1, 4), move |Scenario { env, machines, .. }| async move {
            let (first, last) = (&machines.all[0], &machines.all[3]);
            pass(&env, 5).await;
            run_on(first, &["CREATE TABLE one (k INT PRIMARY KEY) WITH (rf = 1)"]).await;
            create(first, "s").await;
            let commands = if rebuilds {
                let options = RebuildOptions { accepts_data_loss: true, ..RebuildOptions::default() };
                vec![Command::ReplaceNode { node: last.name() }, Command::RebuildPartitions(options)]
            } else {
                run_on(first, &["DROP TABLE one"]).await;
                vec![Command::RemoveNode { node: last.name() }]
            };
            let before = shard(first).control().topology();
            machines.stop(last, true);
            for command in commands {
                pass(&env, 10).await;
                assert_eq!(invalidation(first, "s").await, None);
                manage::run(&shard(first), &Holds::new(&machines.config(first)), command).await.unwrap();
            }
            let (until, topology) = (env.now() + 2 * HEALED_MAX, || shard(first).control().topology());
            let is_intact = |id| topology().tablets.get(id).is_some_and(|it| it.incomplete_before.is_none());
            while before.tablets.keys().all(is_intact) {
                assert!(env.now() < until, "{rebuilds}: {:?}", topology());
                pass(&env, 1).await;
            }
            assert_lost(first, "s").await;
        });
    }
}

async fn delete_more_ranges_than_a_tree_keeps(machine: &Machine) {
    let shard = shard(machine);
    let bucket = shard.key_value_partition(b"");
    let all = (0_u32..).map(u32::to_be_bytes);
    let keys = Vec::from_iter(all.filter(|key| shard.key_value_partition(key) == bucket).take(4));
    for round in 0..=DELETED_RANGES_MAX {
        let (old, new) = (round.to_be_bytes(), (round + 1).to_be_bytes());
        shard.local_batch(keys.iter().map(|key| (&key[..], Some(&old[..])))).await.unwrap();
        let changes = [(&keys[2][..], Some(&new[..]))];
        shard.local_replace_range(bucket, &keys[1], Some(&keys[3][..]), changes).await.unwrap();
        for (key, expected) in keys.iter().zip([Some(old), None, Some(new), Some(old)]) {
            let found = shard.local_get_with(key, |value| value.to_vec()).await.unwrap();
            assert_eq!(found, expected.map(Vec::from), "round {round}");
        }
    }
}

#[test]
fn history_fails_no_deletion_of_a_range() {
    with_meter_of(small(1), Shape::Single { cores: 1 }, |meter| async move {
        set_retention(&meter.scenario, 3600).await;
        delete_more_ranges_than_a_tree_keeps(&meter.scenario.machines.all[0]).await;
    });
}

#[test]
fn a_lagging_slot_fails_no_deletion_of_a_range() {
    with_meter_of(small(1), Shape::Single { cores: 1 }, |meter| async move {
        let machine = &meter.scenario.machines.all[0];
        create(machine, "s").await;
        delete_more_ranges_than_a_tree_keeps(machine).await;
        assert_eq!(invalidation(machine, "s").await, None);
    });
}
