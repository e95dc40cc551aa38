//! AS OF SYSTEM TIME and backups of a past time under faults, schema changes, partition moves, compactions and wrong clocks.

use super::{
    backup_tests::{Backup, export_with, restore},
    clock_tests::{pass, run_on},
    statement_tests::{session, shard},
    tests::{plan, with_machines_of, with_table_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::{system_time::show, time::Timestamp},
    cluster::{Change, Settings, jobs},
    coordinator::ExportOptions,
    node::{
        backup::Holds,
        client::run_script,
        manage::{self, check_majorities},
    },
    server::http::Command,
    txn::Broken,
};
use std::{cell::RefCell, collections::BTreeSet};

const DAY: i64 = 86_400;

/// A wall time, and the last step of [`write_steps`] that had begun by then.
type Mark = (i64, i64);

fn as_of(micros: i64) -> String {
    format!("AS OF SYSTEM TIME '{}'", show(micros))
}

pub(super) fn small_plan(seed: u64, nodes: u32) -> Plan {
    let restarts = if nodes == 1 { Restart::draw(&mut Random::new(seed, 11), 1) } else { Vec::new() };
    Plan { nodes, restarts, settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(seed) }
}

pub(super) async fn set_retention(scenario: &Scenario, seconds: u64) {
    let (shard, until) = (shard(&scenario.machines.all[0]), scenario.env.now() + HEALED_MAX);
    let change = Change::Set { name: "history_retention".into(), value: Some(seconds) };
    while let Err(error) = shard.control().change_topology(change.clone()).await {
        assert!(scenario.env.now() < until, "{error:?}");
        pass(&scenario.env, 1).await;
    }
    pass(&scenario.env, 3).await;
}

/// Cuts the power of all nodes, and then removes every version that they do not keep.
async fn restart_and_compact(scenario: &Scenario) {
    let Scenario { env, machines, .. } = scenario;
    machines.all.iter().for_each(|machine| machines.stop(machine, true));
    scenario.begin_with_table().await;
    for _ in 0..2 {
        read(&mut scenario.client(102), "VACUUM FULL").await;
        pass(env, 12).await;
    }
}

/// The first row of a query as numbers, or the error that retries do not cure.
async fn answer(client: &mut Client, query: &str) -> Result<Vec<i64>, String> {
    let until = client.env.now() + HEALED_MAX;
    loop {
        match client.run(query).await {
            Ok((rows, _)) => return Ok((0..rows[0].len()).map(|column| number(&rows[0], column)).collect()),
            Err(Failure::Refused(state, why)) if ["0A", "22", "42", "72"].contains(&&state.as_str()[..2]) => {
                return Err(why);
            }
            Err(failure) if client.env.now() >= until => return Err(failure.to_string()),
            Err(_) => client.env.sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Sets all rows of `steps` to the number of the step, by UPDATE or by replacing the storage or the table.
async fn write_steps(mut client: Client, machines: Rc<Machines>, marks: Rc<RefCell<Vec<Mark>>>) {
    for step in 1..i64::MAX {
        client.env.sleep(Duration::from_millis(client.random.below(400))).await;
        let clocks = machines.all.iter().flat_map(|machine| machine.doors()).map(|door| door.env.wall_micros());
        marks.borrow_mut().extend(clocks.min().map(|micros| (micros, step - 1)));
        let fill = format!("INSERT INTO steps SELECT g, {step} FROM generate_series(1, 8) g");
        let change = match client.random.below(8) {
            0 => format!("TRUNCATE steps; {fill}"),
            1 => format!(
                "DROP TABLE steps; CREATE TABLE steps (id INT PRIMARY KEY, n INT) WITH (partitions = 3); {fill}"
            ),
            2 => format!("ALTER TABLE steps DROP COLUMN n; ALTER TABLE steps ADD COLUMN n INT DEFAULT {step}"),
            _ => format!("UPDATE steps SET n = {step}"),
        };
        let _ = client.run(&change).await;
    }
}

/// The step that a mark shows. `None` if the cluster was too disturbed then to record it.
async fn check(client: &mut Client, (micros, begun): Mark) -> Result<Option<i64>, String> {
    let then = as_of(micros);
    let query = format!(
        "SELECT count(*), coalesce(min(n), -1), coalesce(max(n), -1), (SELECT count(*) FROM accounts a {then} WHERE balance = 100 \
         + (SELECT coalesce(sum(amount), 0) FROM receipts {then} WHERE payee = a.id) \
         - (SELECT coalesce(sum(amount), 0) FROM receipts {then} WHERE payer = a.id)) FROM steps {then}"
    );
    match answer(client, &query).await.as_deref() {
        Ok(&[8, least, most, 8]) if least == most && most <= begun => Ok(Some(most)),
        Err(why) if why.contains("was unavailable at") || why.contains("no history was recorded") => Ok(None),
        Err(why) if why.contains("on nodes that cannot be reached") => Ok(None),
        other => Err(format!("{then}, when step {begun} had begun: {other:?}")),
    }
}

async fn check_during_faults(mut client: Client, marks: Rc<RefCell<Vec<Mark>>>, trace: Trace) {
    loop {
        pass(&client.env, 1).await;
        let chosen = marks.borrow().get(client.random.below(marks.borrow().len().max(1) as u64) as usize).copied();
        let Some(mark) = chosen else { continue };
        // The clock of the reader's node may have been set back.
        if let Some(violation) = check(&mut client, mark).await.err().filter(|why| !why.contains("in the future")) {
            trace.violation(violation);
        }
    }
}

/// Numbers that each step and each transfer changes. `then` is the clause of a past time, or empty.
async fn digest(client: &mut Client, then: &str) -> Result<Vec<i64>, String> {
    let query = format!(
        "SELECT count(*), coalesce(min(n), -1), (SELECT count(*) FROM receipts {then}), \
         (SELECT sum(balance * balance)::BIGINT FROM accounts {then}) FROM steps {then}"
    );
    answer(client, &query).await
}

/// A backup of a past time, with the digest that a query of that time gives.
async fn back_up(scenario: &Scenario, micros: i64) -> Result<(Backup, Vec<i64>), String> {
    let mut client = scenario.client(193);
    let expected = digest(&mut client, &as_of(micros)).await?;
    if digest(&mut client, "").await.as_ref() == Ok(&expected) {
        return Err(format!("a backup of the present would pass too: {expected:?}"));
    }
    let door = scenario.machines.all[0].door(0).expect("it serves");
    let options = ExportOptions { skips_unavailable: true, as_of_micros: Some(micros) };
    let backup = door.env.clone().spawn(TaskClass::Query, export_with(door, options)).await.expect("it runs");
    Ok((backup.map_err(|error| format!("a backup {}: {error:?}", as_of(micros)))?, expected))
}

fn check_restore(seed: u64, backup: Backup, expected: Vec<i64>) {
    with_machines_of(small_plan(seed, 1), move |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        env.spawn(TaskClass::Query, restore(scenario.client(100), backup)).await.expect("the restore ends");
        assert_eq!(digest(&mut scenario.client(101), "").await, Ok(expected), "seed {seed}");
    });
}

fn violations_under_faults(seed: u64, faults: u64, adjust: Adjust) -> Vec<String> {
    let tables = [Tables::Range, Tables::Ring, Tables::Default][seed as usize % 3];
    let plan = Plan { tables, faults, adjust, clients: 2, haste: 2, ..small_plan(seed, 3 + seed as u32 % 2) };
    let violations = Rc::<RefCell<Vec<String>>>::default();
    let made = Rc::<RefCell<Option<(Backup, Vec<i64>)>>>::default();
    let (found, backup) = (violations.clone(), made.clone());
    with_machines_of(plan, move |scenario| async move {
        let Scenario { env, machines, trace, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let mut setup = Workload::setup(tables);
        setup.push("CREATE TABLE IF NOT EXISTS steps (id INT PRIMARY KEY, n INT)".into());
        setup.push("INSERT INTO steps SELECT g, 0 FROM generate_series(1, 8) g".into());
        assert!(scenario.within(START_MAX, &setup, "the tables").await, "{:#?}", trace.take());
        set_retention(&scenario, 3600).await;
        // Longer than the faults set a clock back.
        pass(env, 11).await;
        let marks = Rc::<RefCell<Vec<Mark>>>::default();
        let mut tasks = scenario.start_clients(&Rc::new(Workload::new(env, trace))).await.expect("the tables");
        tasks.extend([
            env.spawn(TaskClass::Query, faults::reshape(env.clone(), machines.clone(), Random::new(seed, 3))),
            env.spawn(TaskClass::Query, repartition::run(env.clone(), machines.clone(), scenario.plan.clone())),
            env.spawn(TaskClass::Query, write_steps(scenario.client(190), machines.clone(), marks.clone())),
            env.spawn(TaskClass::Query, check_during_faults(scenario.client(191), marks.clone(), trace.clone())),
        ]);
        pass(env, 3).await;
        scenario.strike().await;
        for task in tasks {
            task.cancel().await;
        }
        pass(env, 12).await;
        let (marks, mut client, mut before) = (marks.take(), scenario.client(192), Vec::new());
        for mark in &marks {
            before.push(check(&mut client, *mark).await);
        }
        restart_and_compact(&scenario).await;
        for (mark, before) in marks.iter().zip(&before) {
            let after = check(&mut client, *mark).await;
            if after.is_err() || after != *before {
                trace.violation(format!("{mark:?}: {before:?}, and after a compaction {after:?}"));
            }
        }
        if BTreeSet::from_iter(before.iter().flatten().flatten()).len() < 2 {
            trace.violation(format!("too few steps can be read: {before:?}"));
        }
        let readable = Vec::from_iter(marks.iter().zip(&before).filter(|(_, step)| matches!(step, Ok(Some(_)))));
        if let Some(((micros, _), _)) = readable.get(readable.len() / 2) {
            made.replace(back_up(&scenario, *micros).await.map_err(|why| trace.violation(why)).ok());
        }
        violations.replace(trace.take().1);
    });
    if let Some((backup, expected)) = backup.take() {
        check_restore(seed, backup, expected);
    }
    found.take()
}

/// `DISTDB_HISTORY_SEEDS=N` runs more.
#[test]
fn the_past_outlasts_faults_moves_and_schema_changes() {
    for seed in 0..std::env::var("DISTDB_HISTORY_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number")) {
        assert_eq!(violations_under_faults(seed, 6, |_| {}), [""; 0], "seed {seed}");
    }
}

#[test]
fn history_that_is_collected_early_is_caught() {
    let violations =
        violations_under_faults(0, 0, |options| options.transactions.broken = Some(Broken::CollectsHistory));
    assert!(violations.iter().any(|violation| violation.contains("72000")), "{violations:#?}");
}

/// Inserts a row into `late`, and returns a time of a machine between that and the next change.
async fn insert_and_mark(scenario: &Scenario, key: i64, machine: usize) -> i64 {
    read(&mut scenario.client(100), &format!("INSERT INTO late VALUES ({key}) ON CONFLICT DO NOTHING")).await;
    pass(&scenario.env, 1).await;
    shard(&scenario.machines.all[machine]).env().wall_micros()
}

async fn count_at(scenario: &Scenario, table: &str, micros: i64) -> Result<i64, String> {
    answer(&mut scenario.client(101), &format!("SELECT count(*) FROM {table} {}", as_of(micros)))
        .await
        .map(|row| row[0])
}

fn shift_clock(machine: &Machine, seconds: i64) {
    machine.set_clock(WallClock { ahead_micros: seconds * 1_000_000, gains_micros: 0 });
}

#[test]
fn the_time_of_a_fast_clock_shows_no_later_commit() {
    let runs: [(Adjust, i64); 2] =
        [(|_| {}, 1), (|options| options.transactions.broken = Some(Broken::UnsealedHistory), 2)];
    for (adjust, rows) in runs {
        with_table_of(Plan { adjust, ..small_plan(1, 3) }, move |scenario| async move {
            pass(&scenario.env, 15).await;
            let follows =
                |it: &Machine| shard(it).tablets().peek(shard(it).router().topology().system_tablet()).is_none();
            let fast = scenario.machines.all.iter().position(follows).expect("a follower");
            shift_clock(&scenario.machines.all[fast], 5);
            set_retention(&scenario, 600).await;
            let mark = insert_and_mark(&scenario, 1, fast).await;
            insert_and_mark(&scenario, 2, fast).await;
            pass(&scenario.env, 6).await;
            assert_eq!(count_at(&scenario, "late", mark).await, Ok(rows));
        });
    }
}

#[test]
fn jumps_of_the_clock_erase_no_history() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        set_retention(&scenario, 600).await;
        let mut marks = Vec::new();
        for (key, shift) in (1..).zip([0, 365 * DAY, 0, -DAY, 0]) {
            shift_clock(&scenario.machines.all[0], shift);
            pass(&scenario.env, 12).await;
            marks.push((key, insert_and_mark(&scenario, key, 0).await));
        }
        restart_and_compact(&scenario).await;
        for (rows, mark) in marks {
            assert_eq!(count_at(&scenario, "late", mark).await, Ok(rows));
        }
    });
}

#[test]
fn dropped_tables_stay_for_the_window_and_expired_history_never_returns() {
    for nodes in [1, 3] {
        with_table_of(small_plan(1, nodes), move |scenario| async move {
            let (env, mut client) = (&scenario.env, scenario.client(103));
            let tablets = || shard(&scenario.machines.all[0]).router().topology().tablets.len();
            let horizon = || shard(&scenario.machines.all[0]).sequencer().shared().horizon();
            let is_refused =
                |outcome: Result<i64, String>| outcome.is_err_and(|why| why.contains("oldest time available"));
            set_retention(&scenario, 600).await;
            read(&mut client, "CREATE TABLE IF NOT EXISTS own (k INT PRIMARY KEY) WITH (partitioning = 'ring')").await;
            read(&mut client, "INSERT INTO own SELECT generate_series(1, 50) ON CONFLICT DO NOTHING").await;
            let mark = insert_and_mark(&scenario, 1, 0).await;
            read(&mut client, "DROP TABLE IF EXISTS own; DELETE FROM late").await;
            let (with_pool, dropped_at) = (tablets(), shard(&scenario.machines.all[0]).sequencer().now());
            restart_and_compact(&scenario).await;
            assert_eq!(count_at(&scenario, "own", mark).await, Ok(50));
            assert_eq!(count_at(&scenario, "late", mark).await, Ok(1));

            set_retention(&scenario, 2).await;
            pass(env, 30).await;
            assert!(horizon() > dropped_at && (nodes == 1 || tablets() < with_pool), "{nodes}: {}", tablets());
            set_retention(&scenario, 600).await;
            assert!(is_refused(count_at(&scenario, "late", mark).await));

            let mark = insert_and_mark(&scenario, 2, 0).await;
            assert_eq!(count_at(&scenario, "late", mark).await, Ok(1));
            set_retention(&scenario, 0).await;
            assert!(
                scenario.machines.all.iter().all(|it| shard(it).sequencer().shared().history().get() == Timestamp::MAX)
            );
            set_retention(&scenario, 600).await;
            assert!(is_refused(count_at(&scenario, "late", mark).await));
        });
    }
}

/// The rows of `late` at a time, and the statement's warnings. It reads the table twice.
async fn count_with_warnings(machine: &Machine, micros: i64) -> (i64, Vec<String>) {
    let (mut reader, then) = (session(machine), as_of(micros));
    let query = format!("SELECT count(*) FROM late a {then} FULL JOIN late b {then} USING (k)");
    let (rows, _) = run_script(&mut reader, &query).await.unwrap();
    (number(&rows[0], 0), reader.take_notices().iter().map(|notice| notice.error.message().to_owned()).collect())
}

#[test]
fn reads_around_a_jump_of_the_clock_are_exact_or_warn() {
    with_table_of(small_plan(1, 1), |scenario| async move {
        let (machine, mut marks) = (&scenario.machines.all[0], Vec::new());
        set_retention(&scenario, 600).await;
        for key in 1..=40 {
            shift_clock(machine, if (3..7).contains(&key) { 20 } else { 0 });
            marks.push(insert_and_mark(&scenario, key, 0).await);
        }
        let repeated = marks[2] - 1_500_000..marks[5] + 1_000_000;
        for (key, mark) in (1..).zip(&marks) {
            match count_with_warnings(machine, *mark).await {
                (rows, warnings) if warnings.is_empty() => assert_eq!(rows, key),
                (rows, warnings) => assert!(rows <= key && repeated.contains(mark), "{key}: {rows}, {warnings:?}"),
            }
        }
        let (rows, warnings) = count_with_warnings(machine, marks[1] + 2_000_000).await;
        assert!(rows == 2 && warnings.len() == 1 && warnings[0].contains("no history"), "{rows}, {warnings:?}");
    });
}

#[test]
fn a_read_warns_if_the_clocks_were_apart_at_its_time() {
    with_table_of(small_plan(1, 3), |scenario| async move {
        let (all, mut marks) = (&scenario.machines.all, Vec::new());
        all.iter().for_each(|machine| shift_clock(machine, 0));
        set_retention(&scenario, 600).await;
        // The shift of the third clock, and the node that the time is taken from.
        for (key, (shift, source)) in (1..).zip([(0, 0), (5, 0), (0, 0), (-3, 2), (0, 2)]) {
            shift_clock(&all[2], shift);
            pass(&scenario.env, 7).await;
            marks.push((key, shift, insert_and_mark(&scenario, key, source).await));
        }
        for (key, shift, mark) in marks {
            let (rows, warnings) = count_with_warnings(&all[1], mark).await;
            assert_eq!((rows, warnings.len()), if shift == 0 { (key, 0) } else { (key - 1, 1) }, "{warnings:?}");
            assert!(warnings.iter().all(|it| it.contains("seconds apart")), "{warnings:?}");
        }
    });
}

/// Leaves tablets with one and with four replicas that no table uses. Returns a time at which `one` and `four` had 50 rows in them.
async fn leave_unused_tablets(scenario: &Scenario) -> i64 {
    let first = &scenario.machines.all[0];
    set_retention(scenario, DAY as u64).await;
    let tables = [
        "CREATE TABLE one (k INT PRIMARY KEY) WITH (rf = 1)",
        "CREATE TABLE four (k INT PRIMARY KEY) WITH (rf = 4)",
        "CREATE TABLE multi (k INT PRIMARY KEY) WITH (rf = 4, replication = 'multi')",
        "CREATE TABLE led (k INT PRIMARY KEY) WITH (rf = 4, replication = 'leader')",
        "INSERT INTO one SELECT generate_series(1, 50); INSERT INTO four TABLE one",
    ];
    run_on(first, &tables).await;
    let mark = insert_and_mark(scenario, 1, 0).await;
    assert!(!is_safe_to_stop(&scenario.machines.all[3]).await);
    let refused = shard(first).control().change_topology(Change::Leave { name: "n4".into() }).await.unwrap_err();
    assert!(refused.message().contains("for 4 replicas"), "{refused:?}");
    run_on(first, &["ALTER TABLE one SET (rf = 3)", "DROP TABLE four, multi, led"]).await;
    assert!(is_safe_to_stop(&scenario.machines.all[3]).await);
    mark
}

async fn is_safe_to_stop(machine: &Machine) -> bool {
    machine.door(0).expect("it serves").coordinator.monitor().safe_to_stop().await.safe_to_stop
}

/// Begins the removal of n4, which has the only replica of some history.
async fn remove_last_node(Scenario { machines, .. }: &Scenario) {
    let (first, command) = (&machines.all[0], Command::RemoveNode { node: "n4".into() });
    let answer = manage::run(&shard(first), &Holds::new(&machines.config(first)), command).await.unwrap();
    assert!(answer["warning"].as_str().is_some_and(|it| it.contains("cannot move without node n4")), "{answer}");
}

async fn set_replace_after(scenario: &Scenario, seconds: u64) {
    let change = Change::Set { name: "replace_after".into(), value: Some(seconds) };
    shard(&scenario.machines.all[0]).control().change_topology(change).await.unwrap();
}

async fn await_removal(scenario: &Scenario) {
    let (first, until) = (shard(&scenario.machines.all[0]), scenario.env.now() + HEALED_MAX);
    while first.control().topology().member("n4").is_some() {
        assert!(scenario.env.now() < until, "{:#?}", jobs(&first.control().topology()));
        pass(&scenario.env, 1).await;
    }
}

#[test]
fn history_stays_readable_when_a_node_leaves_and_restarts_meanwhile() {
    with_table_of(small_plan(1, 4), |scenario| async move {
        let mark = leave_unused_tablets(&scenario).await;
        set_replace_after(&scenario, 3600).await;
        remove_last_node(&scenario).await;
        scenario.machines.stop(&scenario.machines.all[3], true);
        pass(&scenario.env, 40).await;
        scenario.machines.start(&scenario.machines.all[3]).expect("it starts");
        await_removal(&scenario).await;
        scenario.machines.stop(&scenario.machines.all[3], true);
        assert_eq!([count_at(&scenario, "one", mark).await, count_at(&scenario, "four", mark).await], [Ok(50), Ok(50)]);
    });
}

#[test]
fn a_removal_ends_without_the_history_of_a_node_that_dies_meanwhile() {
    with_table_of(small_plan(1, 4), |scenario| async move {
        let mark = leave_unused_tablets(&scenario).await;
        set_replace_after(&scenario, 5).await;
        remove_last_node(&scenario).await;
        scenario.machines.stop(&scenario.machines.all[3], true);
        pass(&scenario.env, 40).await;
        assert!(count_at(&scenario, "one", mark).await.is_err_and(|why| why.contains("was removed")));
        await_removal(&scenario).await;
    });
}

#[test]
fn history_on_a_dead_node_holds_up_neither_readiness_nor_jobs() {
    with_table_of(small_plan(1, 4), |scenario| async move {
        let (mark, all) = (leave_unused_tablets(&scenario).await, &scenario.machines.all);
        set_replace_after(&scenario, 10).await;
        scenario.machines.stop(&all[3], true);
        let refusal = count_at(&scenario, "one", mark).await.unwrap_err();
        assert!(refusal.contains("72000") && refusal.contains("reached: n4"), "{refusal}");
        pass(&scenario.env, 30).await;
        for survivor in all[..3].iter().map(shard) {
            assert_eq!(check_majorities(&survivor, &[survivor.status()]).await, Ok(()));
            assert_eq!(jobs(&survivor.control().topology()), []);
        }
        let recent = insert_and_mark(&scenario, 2, 0).await;
        assert_eq!(count_with_warnings(&all[0], recent).await, (2, Vec::new()));
        let door = all[0].door(0).expect("it serves");
        let options = ExportOptions { skips_unavailable: false, as_of_micros: Some(mark) };
        let backup = door.env.clone().spawn(TaskClass::Query, export_with(door, options)).await.expect("it runs");
        let refusal = backup.map(drop).unwrap_err();
        assert!(refusal.state().as_str() == "72000" && refusal.message().contains("reached: n4"), "{refusal:?}");
        set_replace_after(&scenario, 3600).await;
        remove_last_node(&scenario).await;
        await_removal(&scenario).await;
        assert!(count_at(&scenario, "one", mark).await.is_err_and(|why| why.contains("was removed")));
        assert_eq!(count_at(&scenario, "four", mark).await, Ok(50));
    });
}

#[test]
fn a_dead_node_leaves_although_a_table_uses_the_pool_of_its_history() {
    with_table_of(small_plan(1, 4), |scenario| async move {
        let (mark, all) = (leave_unused_tablets(&scenario).await, &scenario.machines.all);
        // The two get different nodes, so at least one stays.
        for name in ["a", "b"] {
            let create = format!("CREATE TABLE {name} (k INT PRIMARY KEY) PARTITION BY RANGE (k) WITH (rf = 1)");
            run_on(&all[0], &[&create]).await;
        }
        for name in ["a", "b"] {
            let owner = format!("SELECT owner FROM system.partitions WHERE table_name = '{name}'");
            if run_on(&all[0], &[&owner]).await.contains("n4") {
                run_on(&all[0], &[&format!("DROP TABLE {name}")]).await;
            }
        }
        set_replace_after(&scenario, 3600).await;
        scenario.machines.stop(&all[3], true);
        pass(&scenario.env, 30).await;
        remove_last_node(&scenario).await;
        await_removal(&scenario).await;
        assert!(count_at(&scenario, "one", mark).await.is_err_and(|why| why.contains("was removed")));
    });
}

#[test]
fn a_table_on_a_dead_node_holds_up_both_and_the_job_names_the_node() {
    with_table_of(small_plan(1, 4), |Scenario { env, machines, .. }| async move {
        let first = shard(&machines.all[0]);
        run_on(&machines.all[0], &["CREATE TABLE one (k INT PRIMARY KEY) WITH (rf = 1)"]).await;
        machines.stop(&machines.all[3], true);
        pass(&env, 15).await;
        assert!(check_majorities(&first, &[first.status()]).await.is_err());
        first.control().change_topology(Change::Leave { name: "n4".into() }).await.unwrap();
        pass(&env, 5).await;
        let state = run_on(&machines.all[0], &["SELECT state FROM system.jobs WHERE id LIKE 'node-%'"]).await;
        assert!(state.contains("needs node n4, which does not answer"), "{state}");
    });
}
